//! What a stranger can send outside TLS records: the three requests before a login, SASL messages, tokens,
//! HTTP credentials and sealed datagrams. Also the texts that configure logins.

#![no_main]

use std::sync::LazyLock;

use highwater_client::security::Security;
use highwater_security::principal_rules::PrincipalRules;
use highwater_security::scram::{Client, Credential, Hash, Server};
use highwater_security::seal::Seal;
use highwater_security::token::{Issuers, TokenVerifier};
use highwater_security::{Secret, sasl};
use highwater_wire::header::RequestHeader;
use highwater_wire::{api_versions, sasl_authenticate, sasl_handshake};
use libfuzzer_sys::fuzz_target;

static TOKENS: LazyLock<Issuers> = LazyLock::new(|| {
    let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
    let keys = format!(r#"{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "x": "{x}"}}]}}"#);
    let tokens = TokenVerifier::default();
    tokens.set_keys(keys.as_bytes()).expect("a valid key");
    Issuers(vec![tokens])
});

fn requests(bytes: &[u8]) {
    if let Ok((header, at)) = RequestHeader::parse(bytes) {
        let (version, body) = (header.api_version, &bytes[at..]);
        let _ = api_versions::ApiVersionsRequest::parse(version, body);
        let _ = sasl_handshake::SaslHandshakeRequest::parse(version, body);
        let _ = sasl_authenticate::SaslAuthenticateRequest::parse(version, body);
    }
}

fn scram(bytes: &[u8], secret: &Secret) {
    let begin = |first| {
        Server::begin(first, secret, |_| {
            Credential::new(Hash::Sha256, secret, b"salt", 4096)
        })
    };
    let _ = begin(bytes);
    let (server, challenge) = begin(b"n,,n=a,r=b").expect("valid");
    let nonce = challenge.split(',').next().unwrap_or_default();
    assert!(server.finish(bytes).is_err());
    assert!(
        server
            .finish(&[b"c=biws,", nonce.as_bytes(), bytes].concat())
            .is_err()
    );
    let _ = Client::begin(Hash::Sha256, "a", secret)
        .0
        .respond(bytes, secret);
}

fuzz_target!(|input: &[u8]| {
    let Some((kind, bytes)) = input.split_first() else {
        return;
    };
    let (secret, text) = (Secret::new("secret"), String::from_utf8_lossy(bytes));
    match kind {
        0..32 => requests(bytes),
        32..96 => scram(bytes, &secret),
        96..128 => drop((
            sasl::decode_plain(bytes),
            sasl::decode_bearer(bytes),
            sasl::decode_basic(bytes),
        )),
        128..192 => {
            for header in ["", "eyJhbGciOiJFZERTQSJ9."] {
                assert!(
                    TOKENS
                        .verify(&Secret::new(format!("{header}{text}")), None, 0, None)
                        .is_err()
                );
            }
        }
        192..224 => assert!(Seal::new(vec![secret], [0; 16]).open(0, bytes).is_err()),
        224 => drop(TokenVerifier::default().set_keys(bytes)),
        // Longer patterns only exercise the regular expression library.
        225 if bytes.len() < 16 => {
            drop(PrincipalRules::parse(&format!("RULE:{text}")).map(|it| it.apply("CN=a")))
        }
        // The last line keeps the input from naming files.
        _ => drop(Security::from_properties(&format!(
            "sasl.mechanism=PLAIN\nsasl.jaas.config={text}\n\nsecurity.protocol=SASL_PLAINTEXT"
        ))),
    }
});
