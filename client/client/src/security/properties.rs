//! Security settings under the names of Java's clients and of librdkafka.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_security::sasl::{Mechanism, Protocol};
use java_properties::{LineContent, PropertiesIter};

use crate::ClientError;
use crate::security::{ClientTls, Pem, Sasl, Secret, Security};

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
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

type Settings = BTreeMap<String, String>;

/// The line number, key and value of each setting in a text with the syntax of Java properties.
///
/// # Errors
/// An escape is invalid.
pub fn parse_properties(text: &str) -> Result<Vec<(usize, String, String)>, String> {
    let mut found = Vec::new();
    for line in PropertiesIter::new_with_encoding(text.as_bytes(), encoding_rs::UTF_8) {
        let line = line.map_err(|error| error.to_string())?;
        if let LineContent::KVPair(key, value) = line.content() {
            found.push((line.line_number(), key.clone(), value.trim().to_owned()));
        }
    }
    Ok(found)
}

/// The value of an option in `sasl.jaas.config`.
fn jaas_option(config: &str, name: &str) -> Option<String> {
    let mut rest = config;
    loop {
        let (before, after) = rest.split_once('=')?;
        let quote = after
            .trim_start()
            .chars()
            .next()
            .filter(|it| matches!(it, '"' | '\''));
        let (mut characters, mut value) = (
            after.trim_start()[usize::from(quote.is_some())..].chars(),
            String::new(),
        );
        while let Some(character) = characters.next() {
            match (character, quote) {
                (' ' | '\t' | ';', None) => break,
                _ if Some(character) == quote => break,
                ('\\', Some(_)) => value.extend(characters.next()),
                _ => value.push(character),
            }
        }
        if before.split_whitespace().next_back() == Some(name) {
            return Some(value);
        }
        rest = characters.as_str();
    }
}

fn tls_of(settings: &Settings) -> Result<ClientTls, String> {
    let pem = |keys: [&str; 4]| {
        let found = keys.into_iter().find_map(|key| settings.get_key_value(key));
        found
            .map(|(key, value)| {
                if key.ends_with(".location") {
                    Pem::read(value).map_err(|why| format!("{key}: {why}"))
                } else {
                    Ok(Pem::new(key, value))
                }
            })
            .transpose()
    };
    let authorities = pem([
        "ssl.ca.location",
        "ssl.ca.pem",
        "ssl.truststore.location",
        "ssl.truststore.certificates",
    ])?;
    let chain = pem([
        "ssl.certificate.location",
        "ssl.certificate.pem",
        "ssl.keystore.location",
        "ssl.keystore.certificate.chain",
    ])?;
    let key = pem([
        "ssl.key.location",
        "ssl.key.pem",
        "ssl.keystore.location",
        "ssl.keystore.key",
    ])?;
    if chain.is_some() != key.is_some() {
        return Err(
            "a client certificate needs both ssl.certificate.location and ssl.key.location".into(),
        );
    }
    ClientTls::new(authorities.as_ref(), chain.as_ref().zip(key.as_ref()))
}

fn sasl_of(settings: &Settings) -> Result<Sasl, String> {
    let name = settings
        .get("sasl.mechanism")
        .or(settings.get("sasl.mechanisms"))
        .map_or("", |it| it);
    let mechanism = Mechanism::named(name).ok_or_else(|| {
        format!(
            "sasl.mechanism is {name:?}; allowed is {}",
            Mechanism::ALLOWED
        )
    })?;
    let option = |name: &str| {
        let value = settings
            .get(&format!("sasl.{name}"))
            .cloned()
            .or_else(|| jaas_option(settings.get("sasl.jaas.config")?, name));
        value.ok_or_else(|| {
            format!(
                "{} needs sasl.{name}, or {name} in sasl.jaas.config",
                mechanism.name()
            )
        })
    };
    let (user, password) = (option("username"), option("password").map(Secret::new));
    Ok(match mechanism {
        Mechanism::Scram(hash) => Sasl::Scram {
            hash,
            user: user?,
            password: password?,
        },
        Mechanism::Plain => Sasl::Plain {
            user: user?,
            password: password?,
        },
        Mechanism::OauthBearer => {
            let path = settings
                .get(TOKEN_URL)
                .and_then(|it| it.strip_prefix("file:"));
            let path = path
                .ok_or(format!(
                    "OAUTHBEARER needs {TOKEN_URL}=file:PATH, a file with a token"
                ))?
                .to_owned();
            Sasl::OauthBearer(Arc::new(move || match std::fs::read(&path) {
                Ok(bytes) => Ok(Secret::new(bytes.trim_ascii())),
                Err(error) => Err(format!("cannot read the token in {path}: {error}")),
            }))
        }
    })
}

impl Security {
    /// Whether a key of Kafka's clients is about security.
    #[must_use]
    pub fn owns(key: &str) -> bool {
        ["security.", "sasl.", "ssl."]
            .iter()
            .any(|it| key.starts_with(it))
    }

    /// From the text of a properties file for Java or kcat. Keys of other kinds are ignored.
    ///
    /// # Errors
    /// See [`Security::from_settings`].
    pub fn from_properties(text: &str) -> Result<Security, ClientError> {
        let lines = parse_properties(text).map_err(ClientError::Usage)?;
        Security::from_settings(&lines.into_iter().map(|it| (it.1, it.2)).collect())
    }

    /// From keys and values. It reads the certificates that they name.
    ///
    /// # Errors
    /// A security setting is unknown, invalid or missing. No message quotes a secret.
    pub fn from_settings(settings: &BTreeMap<String, String>) -> Result<Security, ClientError> {
        Security::of(settings).map_err(ClientError::Usage)
    }

    fn of(settings: &Settings) -> Result<Security, String> {
        // A pasted file may have invisible characters before a key. Ignoring those keys would mean
        // plaintext.
        let mut ours = settings.iter().filter(|it| {
            Security::owns(it.0.trim_start_matches(|it: char| !it.is_ascii_alphabetic()))
        });
        let name = match settings.get("security.protocol") {
            Some(name) => name,
            None if ours.clone().next().is_none() => "PLAINTEXT",
            None => {
                return Err(format!(
                    "security.protocol is not set; allowed is {}",
                    Protocol::ALLOWED
                ));
            }
        };
        let protocol = Protocol::named(name).ok_or_else(|| {
            format!(
                "security.protocol is {name:?}; allowed is {}",
                Protocol::ALLOWED
            )
        })?;
        let tls = protocol.has_tls.then(|| tls_of(settings)).transpose()?;
        let is_known = |key: &str, value: &str| {
            KEYS.contains(&key)
                || SECRET_KEYS.contains(&key)
                || key == "ssl.endpoint.identification.algorithm"
                    && value.eq_ignore_ascii_case("https")
        };
        if let Some((key, _)) = ours.find(|it| !is_known(it.0, it.1)) {
            return Err(format!(
                "{key:?} is not supported; docs/security.md lists the settings of clients"
            ));
        }
        Ok(Security {
            tls,
            sasl: protocol.has_sasl.then(|| sasl_of(settings)).transpose()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn any_password_survives_both_levels_of_quoting() {
        let pieces = ["a", "\\", "\"", "'", " ", ";", "=", "#", "é", " username=x"];
        for seed in 0..2000 {
            let mut random = Prng::new(seed);
            let secret: String = (0..=random.below(8))
                .map(|_| pieces[random.below(10) as usize])
                .collect();
            let quoted = secret.replace('\\', r"\\\\").replace('"', r#"\\""#);
            let text = format!(
                "security.protocol : sasl_plaintext\r\nsasl.mechanism=PLAIN\n\
                 sasl.jaas.config=Module required \\\n password=\"{quoted}\" username=app;"
            );
            let Some(Sasl::Plain { user, password }) =
                Security::from_properties(&text).unwrap().sasl
            else {
                panic!("{text}")
            };
            assert_eq!(
                (&user[..], password),
                ("app", Secret::new(secret)),
                "{text}"
            );
        }
    }

    #[test]
    fn a_mistyped_protocol_never_means_plaintext() {
        for text in [
            "security.protocl=SSL",
            "\u{200b}security.protocol=SSL",
            "security.protocol=TLS",
            "sasl.username=a",
        ] {
            assert!(Security::from_properties(text).is_err(), "{text}");
        }
    }
}
