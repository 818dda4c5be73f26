use super::*;

/// A node that uses every feature with a guard, and has each guard at its default.
const FEATURES: &str = "tls_cert_file=c tls_key_file=k tls_ca_file=ca kerberos_keytab=keytab \
    listener.A.address=h:1 listener.A.protocol=SASL_SSL listener.B.address=h:2 listener.B.protocol=SSL \
    listener.B.client_auth=requested oauth_keys=keys oauth_issuer=i oauth_audience=a \
    issuer.two.oauth_keys=keys issuer.two.oauth_issuer=j issuer.two.oauth_audience=a \
    ops_sso_client_id=id ops_sso_url=https://h/ tier_url=s3://b tier_endpoint=https://s \
    tier_credentials=environment audit_log_file=audit \
    peer_tls=require peer_cert_file=p peer_key_file=p peer_ca_file=p peer_secret_file=s";
const SASL: &str = "listener.A.address=h:1 listener.A.protocol=SASL_PLAINTEXT";
const TLS: &str = "listener.A.address=h:1 listener.A.protocol=SSL tls_cert_file=c tls_key_file=k";
const PEER_FILES: &str = "peer_cert_file=p peer_key_file=p peer_ca_file=p peer_secret_file=s";

fn config(settings: &str) -> NodeConfig {
    let pairs = settings.split_whitespace().map(|pair| {
        let (key, value) = pair.split_once('=').expect("KEY=VALUE");
        (key.to_owned(), value.to_owned())
    });
    NodeConfig::load(None, [], &pairs.collect::<Vec<_>>()).expect(settings)
}

/// The error of a startup with the settings `now`, after one with the settings `former`.
fn refusal(former: &str, now: &str) -> Option<String> {
    let omissions = config(now).omissions(&config(former).protections());
    omissions.map(|it| it.to_string())
}

#[test]
fn each_guard_knows_the_default_of_its_key() {
    for settings in ["", FEATURES] {
        for guard in config(settings).omitted_guards() {
            assert!(!guard.protects, "{guard:?}");
            let is_unset_field = guard.key.ends_with("client_auth") && guard.value == "";
            assert!(guard.value == guard.default || is_unset_field, "{guard:?}");
        }
    }
}

#[test]
fn an_omitted_protection_is_refused_and_its_explicit_default_is_accepted() {
    for (base, key, strict, default) in [
        ("", "authorization_mode", "enforce", "off"),
        ("", "audit_log_file", "audit", ""),
        ("", "super_users", "User:admin", ""),
        ("", "ops_login", "true", "false"),
        ("", "ops_console", "describe", "auto"),
        (FEATURES, "audit_log_mb", "0", "1024"),
        (FEATURES, "ops_tls", "true", "false"),
        (FEATURES, "ops_sso_idle_ms", "60000", "1800000"),
        (FEATURES, "peer_crl_file", "list", ""),
        (FEATURES, "tls_crl_file", "list", ""),
        (FEATURES, "tls_min_version", "TLSv1.3", "TLSv1.2"),
        (FEATURES, "tls_cipher_suites", "TLS_AES_256_GCM_SHA384", ""),
        (FEATURES, "tls_group_rules", "RULE:OU=(.*)/$1/", ""),
        (FEATURES, "tls_principal_from", "uri", "subject"),
        (FEATURES, "listener.A.client_auth", "required", "none"),
        (FEATURES, "listener.A.sasl_mechanisms", "GSSAPI", ""),
        (FEATURES, "listener.B.tls_ca_file", "own", ""),
        (FEATURES, "listener.B.tls_crl_file", "list", ""),
        (FEATURES, "connections_max_reauth_ms", "1000", "0"),
        (FEATURES, "oauth_groups_claim", "groups", ""),
        (FEATURES, "oauth_ca_file", "ca", ""),
        (FEATURES, "issuer.two.oauth_principal_claim", "email", "sub"),
        (FEATURES, "tier_kms_key", "key", ""),
    ] {
        let former = format!("{base} {key}={strict}");
        let error = refusal(&former, base).expect(key);
        assert!(error.contains(&format!("omits {key} = ")), "{error}");
        assert_eq!(refusal(&former, &former), None);
        assert_eq!(refusal(&former, &format!("{base} {key}={default}")), None);
    }
}

#[test]
fn a_value_that_admits_more_than_the_default_may_be_omitted() {
    for setting in ["ops_console=write", "audit_log_mb=1", "ops_login=false"] {
        assert_eq!(refusal(&format!("{FEATURES} {setting}"), FEATURES), None);
    }
}

#[test]
fn only_allow_anonymous_drops_the_last_secure_listener() {
    for former in [SASL, TLS] {
        for now in ["", "listen=0.0.0.0:9092", "authorization_mode=off"] {
            let error = refusal(former, now).expect(now);
            assert!(error.contains("allow_anonymous = true"), "{error}");
        }
        assert_eq!(refusal(former, "allow_anonymous=true"), None);
    }
    assert_eq!(refusal(SASL, &SASL.replace(".A.", ".RENAMED.")), None);
    assert!(refusal(SASL, TLS).is_some(), "TLS alone admits everyone");
}

#[test]
fn a_new_member_with_logins_needs_peer_tls_or_an_explicit_off() {
    let check = |settings: &str| config(settings).check_new_member().is_ok();
    assert!(check("") && check(TLS));
    assert!(!check(SASL));
    assert!(!check(&format!("{SASL} listen=127.0.0.1:9092")));
    assert!(!check(&format!(
        "{TLS} tls_ca_file=ca listener.A.client_auth=required"
    )));
    for (step, is_accepted) in [
        ("accept", false),
        ("dial", false),
        ("require", true),
        ("off", true),
    ] {
        let settings = format!("{SASL} {PEER_FILES} peer_tls={step}");
        assert_eq!(check(&settings), is_accepted, "{step}");
    }
}
