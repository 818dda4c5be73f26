//! The security keys of Java's clients and of librdkafka.

use std::collections::BTreeMap;

use crate::properties::is_listed;
use crate::security::Security;
#[cfg(feature = "tls")]
use crate::{file, security::Secret};

/// The keys whose values must not be arguments of a process.
pub const SECRET_KEYS: [&str; 4] = [
    "sasl.password",
    "sasl.jaas.config",
    "ssl.key.pem",
    "ssl.keystore.key",
];
/// The other keys.
pub const KEYS: [&str; 17] = [
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.username",
    TOKEN_URL,
    "sasl.login.callback.handler.class",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.truststore.type",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.keystore.type",
    "ssl.keystore.location",
    "ssl.keystore.certificate.chain",
];
/// Further keys. The lengths of the two public arrays are part of their types.
pub(crate) const ADDED: &[&str] = &[
    "https.ca.location",
    "https.ca.pem",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.client.secret.file",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.kerberos.service.name",
    "ssl.cipher.suites",
    TLS_VERSIONS,
    "ssl.key.password",
    "ssl.key.password.file",
    "ssl.keystore.password",
    "ssl.keystore.password.file",
    "ssl.truststore.password",
    "ssl.truststore.password.file",
];
pub(super) const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
pub(super) const TLS_VERSIONS: &str = "ssl.enabled.protocols";
pub(super) const MECHANISM_KEYS: [&str; 2] = ["sasl.mechanism", "sasl.mechanisms"];
#[cfg(any(feature = "driver", feature = "tls"))]
pub(super) const AUTHORITY_KEYS: [&str; 4] = [
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
];

/// Keys that ask for no security by themselves. Those in [`ADDED`] apply where their mechanism
/// or key store is selected.
pub(super) const HARMLESS: &str = "
    enable.ssl.certificate.verification sasl.kerberos.domain.name sasl.kerberos.keytab
    sasl.kerberos.kinit.cmd sasl.kerberos.min.time.before.relogin sasl.kerberos.principal
    sasl.kerberos.principal.to.local.rules sasl.kerberos.service.name sasl.kerberos.ticket.*
    sasl.login.connect.timeout.ms sasl.login.read.timeout.ms sasl.login.refresh.* sasl.login.retry.*
    sasl.oauthbearer.assertion.* sasl.oauthbearer.client.credentials.client.id
    sasl.oauthbearer.client.credentials.client.secret sasl.oauthbearer.client.id
    sasl.oauthbearer.client.secret sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.config
    sasl.oauthbearer.expected.* sasl.oauthbearer.grant.type sasl.oauthbearer.header.urlencode
    sasl.oauthbearer.jwks.* sasl.oauthbearer.jwt.* sasl.oauthbearer.metadata.* sasl.oauthbearer.method
    sasl.oauthbearer.scope sasl.oauthbearer.scope.claim.name sasl.oauthbearer.sub.claim.name
    security.providers ssl.ca.certificate.stores ssl.enabled.protocols
    ssl.endpoint.identification.algorithm ssl.engine.id ssl.key.password ssl.keymanager.algorithm
    ssl.keystore.password ssl.protocol ssl.provider ssl.providers ssl.secure.random.implementation
    ssl.trustmanager.algorithm ssl.truststore.password";
/// Keys that restrict or replace a part of TLS or SASL in a way that this client cannot.
pub(super) const UNSUPPORTED: &str = "
    sasl.client.callback.handler.class sasl.login.class sasl.oauthbearer.extensions
    ssl.crl.location ssl.curves.list ssl.engine.factory.class ssl.engine.location ssl.sigalgs.list";

pub(super) type Settings = BTreeMap<String, String>;

#[cfg(feature = "driver")]
pub(crate) fn known_keys() -> impl Iterator<Item = &'static str> {
    let listed = [HARMLESS, UNSUPPORTED]
        .into_iter()
        .flat_map(str::split_whitespace);
    KEYS.into_iter()
        .chain(SECRET_KEYS)
        .chain(ADDED.iter().copied())
        .chain(listed)
}

/// Puts the settings of a stronger source over those of weaker ones.
#[cfg(feature = "driver")]
pub(crate) fn overlay(settings: &mut Settings, stronger: Settings) {
    if stronger.contains_key("security.protocol") {
        settings.clear();
    }
    for alternatives in [&MECHANISM_KEYS[..], &AUTHORITY_KEYS] {
        if alternatives.iter().any(|key| stronger.contains_key(*key)) {
            settings.retain(|key, _| !alternatives.contains(&&key[..]));
        }
    }
    settings.extend(stronger);
}

/// The warning for settings that turn off a check of the broker's certificate.
#[cfg(feature = "driver")]
pub(crate) fn verification_warning(settings: &Settings) -> Option<String> {
    let checks = [
        ("ssl.endpoint.identification.algorithm", "https"),
        ("enable.ssl.certificate.verification", "true"),
    ];
    let is_off = |(key, on): &(&str, &str)| {
        settings
            .get(*key)
            .is_some_and(|it| !it.eq_ignore_ascii_case(on))
    };
    let (key, _) = checks.into_iter().find(is_off)?;
    Some(format!(
        "{key} has no effect: the broker's certificate and host name are always verified"
    ))
}

impl Security {
    /// Whether a key of Kafka's clients is about security.
    #[must_use]
    pub fn owns(key: &str) -> bool {
        ["security.", "sasl.", "ssl."]
            .iter()
            .any(|it| key.starts_with(it))
    }

    /// Whether the value of a key is a secret, even if this client has no use for it.
    #[must_use]
    pub fn is_secret(key: &str) -> bool {
        let endings = [
            ".password",
            ".secret",
            ".passphrase",
            ".key.pem",
            ".user.info",
        ];
        SECRET_KEYS.contains(&key) || endings.iter().any(|it| key.ends_with(it))
    }

    pub(crate) fn knows(key: &str) -> bool {
        KEYS.contains(&key)
            || SECRET_KEYS.contains(&key)
            || ADDED.contains(&key)
            || is_listed(HARMLESS, key)
            || is_listed(UNSUPPORTED, key)
    }

    /// A pasted file may have invisible characters before a key. Ignoring such a key would mean plaintext.
    pub(crate) fn resembles(key: &str) -> bool {
        Security::owns(key.trim_start_matches(|it: char| !it.is_ascii_alphabetic()))
    }
}

/// The value of `key`, or the first line of the file that `KEY.file` names.
#[cfg(feature = "tls")]
pub(super) fn secret(settings: &Settings, key: &str) -> Result<Option<Secret>, String> {
    let Some(path) = settings.get(&format!("{key}.file")) else {
        return Ok(settings
            .get(key)
            .filter(|it| !it.is_empty())
            .map(|it| Secret::new(&it[..])));
    };
    let text = file::read_bytes(path.as_ref(), file::SETTINGS_BYTES_MAX)
        .and_then(|it| file::decode(&it))
        .map_err(|why| format!("{key}.file: cannot read {path}: {why}"))?;
    Ok(text.lines().next().map(Secret::new))
}
