//! Key stores, revocation lists, Kerberos names and rules, the claims of tokens, and the cookie of a login.

#![no_main]

use highwater_security::Secret;
use highwater_security::kerberos_rules::KerberosRules;
use highwater_security::token::TokenRules;
use highwater_security::token::openid::Attempt;
use highwater_tls::key_store::KeyStore;
use highwater_tls::trust::Trust;
use libfuzzer_sys::fuzz_target;

const STORE: &[u8] = include_bytes!("../../net/tls/samples/store.p12");
const LIST: &[u8] = include_bytes!("../../net/tls/samples/revoked.crl");

fuzz_target!(|input: &[u8]| run(input));

fn run(input: &[u8]) {
    let [kind, at, bytes @ ..] = input else {
        return;
    };
    let text = String::from_utf8_lossy(bytes);
    let over = |valid: &[u8]| {
        let at = usize::from(*at) * valid.len() / 256;
        KeyStore::new(
            "",
            &[
                &valid[..at],
                bytes,
                valid.get(at + bytes.len()..).unwrap_or_default(),
            ]
            .concat(),
        )
    };
    match kind % 6 {
        0 => drop(over(STORE).open(b"sample", "")),
        1 => {
            let pem = KeyStore::new("", STORE).open(b"sample", "").expect("valid");
            let certificate = &pem.certificates().expect("valid")[0];
            let trust = Trust::load(&pem, &Some(Ok(over(LIST))), None).expect("valid");
            let why = trust.verify(certificate, &[], 0).err().unwrap_or_default();
            assert!(trust.problem().is_some() || why.contains("is revoked"));
        }
        // Longer patterns only exercise the regular expression library.
        2 if bytes.len() < 24 => drop(
            KerberosRules::parse(&format!("RULE:[{text}"))
                .map(|it| (it.apply("a/b@C"), it.apply("a@C"))),
        ),
        3 => drop(
            KerberosRules::parse("RULE:[2:$2$0]/U,DEFAULT")
                .expect("valid")
                .apply(&text),
        ),
        4 => {
            let rules = TokenRules {
                claim: "sub".into(),
                groups_claim: "a.b".into(),
                ..Default::default()
            };
            let by_input = TokenRules {
                groups_claim: text.to_string(),
                ..rules.clone()
            };
            let nested =
                serde_json::json!({"iss": "", "sub": "a", "exp": 9, "a": {"b.c": {"": []}}});
            drop(by_input.holder(&nested, 0));

            if let Ok(claims) = serde_json::from_str(&format!(
                r#"{{"iss":"","sub":"a","exp":9,"a":{{"b":{text}}}}}"#
            )) && let Ok(holder) = rules.holder(&claims, 0)
            {
                assert!(
                    holder
                        .groups
                        .principals()
                        .all(|it| it.starts_with("Group:"))
                );
            }
        }
        _ => assert!(Attempt::resume(&Secret::new("key"), &text, &text, 0).is_err()),
    }
}
