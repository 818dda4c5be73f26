//! Security settings under the names of Java's clients and of librdkafka.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use highwater_security::sasl::{Mechanism, Protocol};

use super::keys::{HARMLESS, MECHANISM_KEYS, Settings, TOKEN_URL, UNSUPPORTED};
#[cfg(feature = "tls")]
use super::tls::tls_of;
#[cfg(feature = "oauth")]
use super::{ClientCredentials, keys::secret, tls::open};
use crate::ClientError;
use crate::file::{self, SETTINGS_BYTES_MAX};
use crate::properties::{Document, Role, is_listed};
use crate::security::{Sasl, Secret, Security};

#[cfg(not(all(feature = "kerberos", feature = "oauth", feature = "scram")))]
fn missing<T>(what: &str, feature: &str) -> Result<T, String> {
    Err(format!(
        "this program cannot use {what}; build it with the feature `{feature}`"
    ))
}

#[cfg(not(feature = "tls"))]
fn tls_of(_: &Settings) -> Result<super::ClientTls, String> {
    missing("TLS", "tls")
}

#[cfg(not(feature = "kerberos"))]
fn kerberos_of(_: &Settings) -> Result<Sasl, String> {
    missing("GSSAPI", "kerberos")
}

#[cfg(not(feature = "oauth"))]
fn credentials_of(_: &Settings, _url: &str) -> Result<Sasl, String> {
    missing("an issuer of tokens", "oauth")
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

/// The value of a key, or else of an option in `sasl.jaas.config`.
fn setting(settings: &Settings, key: &str, option: &str) -> Option<String> {
    settings
        .get(key)
        .cloned()
        .or_else(|| jaas_option(settings.get("sasl.jaas.config")?, option))
}

#[cfg(feature = "kerberos")]
fn kerberos_of(settings: &Settings) -> Result<Sasl, String> {
    let get = |key, option| {
        setting(settings, &format!("sasl.kerberos.{key}"), option).filter(|it| !it.is_empty())
    };
    Ok(Sasl::Gssapi(super::Kerberos {
        service: get("service.name", "serviceName").unwrap_or("kafka".into()),
        principal: get("principal", "principal"),
        keytab: get("keytab", "keyTab")
            .map(|it| file::expand_home(it.as_ref()))
            .transpose()?,
        cache: get("ticket.cache", "ticketCache"),
    }))
}

#[cfg(feature = "oauth")]
fn credentials_of(settings: &Settings, url: &str) -> Result<Sasl, String> {
    const CLIENT: &str = "sasl.oauthbearer.client";
    let of_java = |name, option| {
        setting(
            settings,
            &format!("{CLIENT}.credentials.client.{name}"),
            option,
        )
        .ok_or(format!(
            "{TOKEN_URL} needs {CLIENT}.{name}, or {option} in sasl.jaas.config"
        ))
    };
    let id = settings
        .get(&format!("{CLIENT}.id"))
        .cloned()
        .map_or_else(|| of_java("id", "clientId"), Ok)?;
    let secret = secret(settings, &format!("{CLIENT}.secret"))?
        .map_or_else(|| of_java("secret", "clientSecret").map(Secret::new), Ok)?;
    let scope = setting(settings, "sasl.oauthbearer.scope", "scope").unwrap_or_default();
    // Java has the trust store for the issuer among the options of the login module.
    let [location, password] = ["ssl.truststore.location", "ssl.truststore.password"];
    let options = [location, password].into_iter().filter_map(|it| {
        Some((
            it.to_owned(),
            jaas_option(settings.get("sasl.jaas.config")?, it)?,
        ))
    });
    let trusted = open(
        settings,
        &["https.ca.location", "https.ca.pem"],
        &[password],
    )?
    .or(open(&options.collect(), &[location], &[password])?);
    let credentials = ClientCredentials::new(url, &id, secret, &scope, trusted.as_ref())?;
    Ok(Sasl::ClientCredentials(credentials.into()))
}

fn sasl_of(settings: &Settings) -> Result<Sasl, String> {
    // GSSAPI is the default of stock clients, so files for Kerberos often name no mechanism.
    let is_kerberos = settings
        .iter()
        .any(|(key, value)| key.starts_with("sasl.kerberos.") || value.contains("Krb5LoginModule"));
    let name = MECHANISM_KEYS
        .iter()
        .find_map(|key| settings.get(*key))
        .map_or(if is_kerberos { "GSSAPI" } else { "" }, |it| it);
    let mechanism = Mechanism::named(name).ok_or_else(|| {
        format!(
            "sasl.mechanism is {name:?}; allowed is {}",
            Mechanism::ALLOWED
        )
    })?;
    let option = |name: &str| {
        setting(settings, &format!("sasl.{name}"), name).ok_or_else(|| {
            format!(
                "{} needs sasl.{name}, or {name} in sasl.jaas.config",
                mechanism.name()
            )
        })
    };
    let (user, password) = (option("username"), option("password").map(Secret::new));
    Ok(match mechanism {
        #[cfg(not(feature = "scram"))]
        Mechanism::Scram(_) => missing("SCRAM", "scram")?,
        #[cfg(feature = "scram")]
        Mechanism::Scram(hash) => Sasl::Scram {
            hash,
            user: user?,
            password: password?,
        },
        Mechanism::Plain => Sasl::Plain {
            user: user?,
            password: password?,
        },
        Mechanism::Gssapi => kerberos_of(settings)?,
        Mechanism::OauthBearer => {
            let url = settings.get(TOKEN_URL).ok_or(format!(
                "OAUTHBEARER needs {TOKEN_URL}: a URL, or file:PATH for a file with a token"
            ))?;
            let Some(path) = url.strip_prefix("file:").map(PathBuf::from) else {
                return credentials_of(settings, url);
            };
            Sasl::OauthBearer(Arc::new(move || {
                match file::read_bytes(&path, SETTINGS_BYTES_MAX).and_then(|it| file::decode(&it)) {
                    Ok(text) => Ok(Secret::new(text.trim_ascii())),
                    Err(why) => Err(format!(
                        "cannot read the token in {}: {why}",
                        path.display()
                    )),
                }
            }))
        }
    })
}

impl Security {
    /// From the text of a properties file for Java, librdkafka or Spring. Keys of other kinds are ignored.
    ///
    /// # Errors
    /// See [`Security::from_settings`].
    pub fn from_properties(text: &str) -> Result<Security, ClientError> {
        let document = Document::parse(text, Role::Admin).map_err(ClientError::Usage)?;
        let foreign = document.foreign.into_iter().flatten();
        let entries = foreign
            .filter(|it| Security::knows(&it.key))
            .chain(document.entries);
        Security::from_settings(&entries.map(|it| (it.key, it.value)).collect())
    }

    /// From keys and values. It reads the certificates that they name.
    ///
    /// # Errors
    /// A security setting is unknown, invalid or missing. No message quotes a secret.
    pub fn from_settings(settings: &BTreeMap<String, String>) -> Result<Security, ClientError> {
        Security::of(settings).map_err(ClientError::Usage)
    }

    fn of(settings: &Settings) -> Result<Security, String> {
        let mut ours = settings
            .iter()
            .filter(|(key, _)| Security::resembles(key) && !is_listed(HARMLESS, key));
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
        let is_rejected = |key: &str, value: &str| {
            let is_in_use = if key.starts_with("ssl.") {
                protocol.has_tls
            } else {
                protocol.has_sasl
            };
            !Security::knows(key) || is_in_use && !value.is_empty() && is_listed(UNSUPPORTED, key)
        };
        if let Some((key, _)) = ours.find(|(key, value)| is_rejected(key, value)) {
            return Err(format!(
                "{key:?} is not supported; docs/security.md lists the settings of clients"
            ));
        }
        Ok(Security {
            tls: protocol.has_tls.then(|| tls_of(settings)).transpose()?,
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
