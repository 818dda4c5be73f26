//! TLS under the keys of Java's clients and of librdkafka.

use super::keys::{AUTHORITY_KEYS, Settings, TLS_VERSIONS, secret};
use super::{ClientTls, KeyStore, Pem, TlsPolicy};
use crate::file;

const KEY_PASSWORDS: [&str; 2] = ["ssl.key.password", "ssl.keystore.password"];

/// Opens what the first of `keys` names, with the first of `passwords` that fits.
pub(super) fn open(
    settings: &Settings,
    keys: &[&str],
    passwords: &[&str],
) -> Result<Option<Pem>, String> {
    // To librdkafka, `probe` means the CAs of the operating system.
    let is_set = |(_, value): &(&String, &String)| !matches!(&value[..], "" | "probe");
    let Some((key, value)) = keys
        .iter()
        .find_map(|key| settings.get_key_value(*key).filter(is_set))
    else {
        return Ok(None);
    };
    let explain = |why| format!("{key}: {why}");
    let store = if key.ends_with(".location") {
        file::expand_home(value.as_ref())
            .and_then(KeyStore::read)
            .map_err(explain)?
    } else {
        KeyStore::new(key, value.as_bytes())
    };
    let mut opened = None;
    for name in passwords {
        if let Some(password) = secret(settings, name)?
            && !matches!(opened, Some(Ok(_)))
        {
            opened = Some(store.open(password.expose(), name));
        }
    }
    opened
        .unwrap_or_else(|| store.open(b"", &passwords.join(" or ")))
        .map(Some)
        .map_err(explain)
}

fn policy_of(settings: &Settings) -> Result<TlsPolicy, String> {
    let list = |key: &str| {
        Vec::from_iter(
            settings
                .get(key)
                .map_or("", |it| it)
                .split([',', ':', ' '])
                .filter(|it| !it.is_empty())
                .map(String::from),
        )
    };
    let versions = list(TLS_VERSIONS);
    let allows =
        |name| versions.is_empty() || versions.iter().any(|it| it.eq_ignore_ascii_case(name));
    if !allows("TLSv1.2") && !allows("TLSv1.3") {
        return Err(format!(
            "{TLS_VERSIONS} is {versions:?}; add TLSv1.2 or TLSv1.3"
        ));
    }
    Ok(TlsPolicy {
        requires_1_3: !allows("TLSv1.2"),
        cipher_suites: list("ssl.cipher.suites"),
    })
}

pub(super) fn tls_of(settings: &Settings) -> Result<ClientTls, String> {
    let authorities = open(settings, &AUTHORITY_KEYS, &["ssl.truststore.password"])?;
    let chain = [
        "ssl.certificate.location",
        "ssl.certificate.pem",
        "ssl.keystore.location",
        "ssl.keystore.certificate.chain",
    ];
    let key = [
        "ssl.key.location",
        "ssl.key.pem",
        "ssl.keystore.location",
        "ssl.keystore.key",
    ];
    let chain = open(settings, &chain, &KEY_PASSWORDS)?;
    let key = open(settings, &key, &KEY_PASSWORDS)?;
    if chain.is_some() != key.is_some() {
        return Err(
            "a client certificate needs both ssl.certificate.location and ssl.key.location".into(),
        );
    }
    ClientTls::with_policy(
        authorities.as_ref(),
        chain.as_ref().zip(key.as_ref()),
        &policy_of(settings)?,
    )
}
