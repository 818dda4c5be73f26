//! Handshakes in memory, for what no stock client does. `tests/security` has the certificates of
//! OpenSSL.

use std::sync::Arc;

use highwater_base::prng::Prng;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::client::UnbufferedClientConnection;
use rustls::crypto::aws_lc_rs::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::server::UnbufferedServerConnection;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, Tls12CipherSuite};

use crate::client_verifier::ClientVerifier;
use crate::key_store::KeyStore;
use crate::pem::Pem;
use crate::server_verifier::ServerVerifier;
use crate::session::Side;
use crate::trust::Trust;
use crate::{KeyWear, Session, provider};

const TLS_12: SupportedCipherSuite = TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;

/// Self-signed and marked as a CA, with its key.
fn identity(host: &str, last_year: i32) -> Pem {
    let mut parameters = CertificateParams::new([host.into()]).expect("a valid name");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    let key = KeyPair::generate().expect("a key");
    Pem::new(
        host,
        &(parameters.self_signed(&key).expect("signed").pem() + &key.serialize_pem()),
    )
}

fn pair(identity: &Pem) -> CertifiedKey {
    identity.with_key(identity).expect("they match")
}

/// Returns the server's session.
fn handshake(
    suite: SupportedCipherSuite,
    trusted: &Pem,
    client: CertifiedKey,
    server: CertifiedKey,
) -> Result<Session, Box<dyn std::error::Error>> {
    Ok(connect(suite, trusted, client, server)?.1)
}

/// Returns the two sessions. Both ends trust `trusted`, and the client expects the name `host`.
fn connect(
    suite: SupportedCipherSuite,
    trusted: &Pem,
    client: CertifiedKey,
    server: CertifiedKey,
) -> Result<(Session, Session), Box<dyn std::error::Error>> {
    let provider = Arc::new(CryptoProvider {
        cipher_suites: vec![suite],
        ..(*provider()).clone()
    });
    let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[suite.version()])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(Some(trusted))?))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client)));
    let server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[suite.version()])?
        .with_client_cert_verifier(Arc::new(ClientVerifier::new(
            Trust::load(trusted, &None, None)?,
            true,
        )))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(server)));
    let client = UnbufferedClientConnection::new(client.into(), "host".try_into()?)?;
    let mut client = Session::new(Side::Client(client));
    let mut server = Session::new(Side::Server(UnbufferedServerConnection::new(
        server.into(),
    )?));
    while server.is_handshaking() {
        client.receive(&mut std::mem::take(&mut server.output), &mut |_| {})?;
        server.receive(&mut std::mem::take(&mut client.output), &mut |_| {})?;
    }
    client.receive(&mut std::mem::take(&mut server.output), &mut |_| {})?;
    Ok((client, server))
}

#[test]
fn records_are_taken_one_by_one_however_the_stream_is_cut() {
    let trusted = identity("host", 3000);
    let records = [1, 16_384, 300, 2, 9_000].map(|len| vec![len as u8; len]);
    for suite in [TLS_12, provider().cipher_suites[0]] {
        let (mut client, mut server) =
            connect(suite, &trusted, pair(&trusted), pair(&trusted)).expect("it is trusted");
        for read_bytes in (2..40).chain([5_000, 100_000]) {
            records
                .iter()
                .for_each(|it| client.queue(it).expect("it is open"));
            let mut received = Vec::new();
            for mut read in std::mem::take(&mut client.output).chunks_mut(read_bytes) {
                while !read.is_empty() {
                    let mut record = Vec::new();
                    let count = server.receive_record(read, &mut |it| record.extend_from_slice(it));
                    read = &mut read[count.expect("it is intact")..];
                    received.extend((!record.is_empty()).then_some(record));
                }
            }
            assert!(received == records, "reads of {read_bytes} bytes");
        }
    }
}

#[test]
fn a_certificate_from_the_trust_file_needs_its_key() {
    let trusted = identity("host", 3000);
    let other = identity("host", 3000);
    for suite in [TLS_12, provider().cipher_suites[0]] {
        handshake(suite, &trusted, pair(&trusted), pair(&trusted)).expect("it is trusted");
        for wrong in [
            CertifiedKey::new(pair(&trusted).cert, pair(&other).key),
            pair(&other),
        ] {
            handshake(suite, &trusted, wrong.clone(), pair(&trusted)).expect_err("a false client");
            handshake(suite, &trusted, pair(&trusted), wrong).expect_err("a false server");
        }
    }
}

#[test]
fn a_client_checks_the_dates_and_the_name_of_a_certificate_from_its_trust_file() {
    for (trusted, reason) in [
        (
            identity("host", 2001),
            "invalid peer certificate: certificate expired",
        ),
        (identity("other", 3000), "not valid for name"),
    ] {
        let error = handshake(TLS_12, &trusted, pair(&trusted), pair(&trusted)).expect_err(reason);
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn a_worn_key_is_reported_before_rustls_ends_the_session() {
    let SupportedCipherSuite::Tls12(real) = TLS_12 else {
        unreachable!()
    };
    assert_eq!(real.common.confidentiality_limit, 1 << 24);
    let common = CipherSuiteCommon {
        confidentiality_limit: 640,
        ..real.common
    };
    let suite =
        SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite { common, ..*real })));
    let trusted = identity("host", 3000);
    let mut session =
        handshake(suite, &trusted, pair(&trusted), pair(&trusted)).expect("it is trusted");
    let two_records = vec![0; 16 * 1024 + 1];
    let wear = std::iter::from_fn(|| {
        session
            .queue(&two_records)
            .ok()
            .map(|()| session.key_wear())
    });
    let wear = Vec::from_iter(wear.take(1000));
    let runs = Vec::from_iter(wear.chunk_by(PartialEq::eq).map(|run| (run[0], run.len())));
    assert_eq!(
        runs,
        [
            (KeyWear::Low, 299),
            (KeyWear::High, 10),
            (KeyWear::Critical, 10)
        ]
    );
}

/// The store has a throwaway CA, which the list revokes.
#[test]
fn a_corrupt_store_or_list_is_rejected_or_means_the_same() {
    let store = include_bytes!("../samples/store.p12");
    let list = include_bytes!("../samples/revoked.crl");
    let open = |bytes: &[u8]| KeyStore::new("", bytes).open(b"sample", "");
    let pem = open(store).unwrap();
    let certificate = &pair(&pem).cert[0];
    let revokes = |bytes: &[u8]| {
        let trust = Trust::load(&pem, &Some(Ok(KeyStore::new("", bytes))), None).unwrap();
        match trust.problem() {
            Some(why) => Err(why.to_owned()),
            None => Ok(trust
                .verify(certificate, &[], 0)
                .is_err_and(|why| why.contains("is revoked"))),
        }
    };
    assert_eq!(revokes(list), Ok(true));
    for seed in 0..500 {
        let mut random = Prng::new(seed);
        let mut corrupt = |intact: &[u8]| {
            let mut bytes = intact.to_vec();
            let at = random.below(bytes.len() as u64) as usize;
            bytes[at] ^= 1 << random.below(8);
            if seed % 4 == 0 {
                bytes.truncate(at);
            }
            bytes
        };
        assert_ne!(revokes(&corrupt(list)), Ok(false), "seed {seed}");
        assert!(
            open(&corrupt(store))
                .ok()
                .is_none_or(|it| it == pem || it.certificates().is_err()),
            "seed {seed}"
        );
    }
}
