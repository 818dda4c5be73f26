//! The tables `[listener.NAME]`.

use std::net::SocketAddr;

use highwater_security::sasl::{Mechanism, Protocol};
use serde::{Deserialize, Serialize};

use super::advertised;
use crate::config::node::{ConfigError, LISTEN_ALLOWED, NodeConfig, has_port, wrong};

/// The name of the listener that `listen` and `advertised` define.
pub const PLAINTEXT: &str = "PLAINTEXT";
const LISTENERS_MAX: usize = 8;

pub(super) const FIELDS: [&str; 11] = [
    "address",
    "advertised",
    "protocol",
    "sasl_mechanisms",
    "client_auth",
    "tls_cert_file",
    "tls_key_file",
    "tls_ca_file",
    "tls_key_password_file",
    "tls_ca_password_file",
    "tls_crl_file",
];

/// One table. An empty text is the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListenerSettings {
    pub address: String,
    pub advertised: String,
    pub protocol: String,
    pub sasl_mechanisms: String,
    pub client_auth: String,
    pub tls_cert_file: String,
    pub tls_key_file: String,
    pub tls_ca_file: String,
    pub tls_key_password_file: String,
    pub tls_ca_password_file: String,
    pub tls_crl_file: String,
}

impl ListenerSettings {
    /// Host and port for clients, once the listener is bound.
    #[must_use]
    pub fn advertised_address(&self, bound: SocketAddr, machine: &str) -> (String, u16) {
        if let Some((host, port)) = advertised::parse(&self.advertised) {
            return (host, port.unwrap_or(bound.port()));
        }
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let host = match host {
            "" | "0.0.0.0" | "::" => machine.to_string(),
            named => named.to_string(),
        };
        (host, bound.port())
    }

    /// # Panics
    /// The configuration was not checked.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        Protocol::named(&self.protocol).expect("the configuration was checked")
    }

    /// Whether a client without credentials can connect.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.protocol().has_sasl && self.client_auth != "required"
    }

    /// `None` if a name is unknown. The default is every mechanism that the listener can offer, except
    /// PLAIN and OAUTHBEARER without TLS.
    #[must_use]
    pub fn mechanisms(&self, node: &NodeConfig) -> Option<Vec<Mechanism>> {
        let Protocol { has_tls, has_sasl } = self.protocol();
        let may_carry_secrets = has_tls || !self.sasl_mechanisms.is_empty();
        let is_possible = |it: &Mechanism| {
            has_sasl
                && match it {
                    Mechanism::Scram(_) => true,
                    Mechanism::Gssapi => !node.kerberos_keytab.is_empty(),
                    Mechanism::Plain => may_carry_secrets,
                    Mechanism::OauthBearer => may_carry_secrets && !node.issuers().is_empty(),
                }
        };
        match &self.sasl_mechanisms[..] {
            "" => Some(Mechanism::ALL.into_iter().filter(is_possible).collect()),
            names => names
                .split(',')
                .map(|it| Mechanism::named(it.trim()).filter(is_possible))
                .collect(),
        }
    }

    fn check(&self, name: &str, node: &NodeConfig) -> Result<(), ConfigError> {
        let reject = |field: &str, value: &str, allowed: &str| {
            wrong(&format!("listener.{name}.{field}"), value, allowed)
        };
        let Some(Protocol { has_tls, .. }) = Protocol::named(&self.protocol) else {
            return reject("protocol", &self.protocol, Protocol::ALLOWED);
        };
        let (verifies, file) = (
            matches!(&self.client_auth[..], "requested" | "required"),
            "the path of a PEM or PKCS #12 file, here or as a node key",
        );
        let mechanisms = "on a SASL listener SCRAM-SHA-256, SCRAM-SHA-512 and PLAIN, with \
            oauth_keys also OAUTHBEARER, and with kerberos_keytab GSSAPI";
        let checks = [
            (
                "address",
                &self.address,
                has_port(&self.address),
                LISTEN_ALLOWED,
            ),
            (
                "advertised",
                &self.advertised,
                self.advertised.is_empty() || advertised::parse(&self.advertised).is_some(),
                advertised::ALLOWED,
            ),
            (
                "sasl_mechanisms",
                &self.sasl_mechanisms,
                self.mechanisms(node).is_some(),
                mechanisms,
            ),
            (
                "client_auth",
                &self.client_auth,
                verifies && has_tls || matches!(&self.client_auth[..], "" | "none"),
                "none, and with SSL or SASL_SSL also requested or required",
            ),
            (
                "protocol",
                &self.protocol,
                has_tls || self.tls_cert_file.is_empty(),
                "SSL or SASL_SSL, because the listener has a tls_cert_file",
            ),
            (
                "tls_cert_file",
                &self.tls_cert_file,
                !has_tls || !self.tls_cert_file.is_empty(),
                file,
            ),
            (
                "tls_key_file",
                &self.tls_key_file,
                !has_tls || !self.tls_key_file.is_empty(),
                file,
            ),
            (
                "tls_ca_file",
                &self.tls_ca_file,
                !verifies || !self.tls_ca_file.is_empty(),
                file,
            ),
        ];
        checks
            .iter()
            .find(|it| !it.2)
            .map_or(Ok(()), |(field, value, _, allowed)| {
                reject(field, value, allowed)
            })
    }
}

impl NodeConfig {
    pub(super) fn plaintext_listener(&self) -> ListenerSettings {
        ListenerSettings {
            address: self.listen.clone(),
            advertised: self.advertised.clone(),
            protocol: PLAINTEXT.into(),
            ..ListenerSettings::default()
        }
    }

    /// All listeners, with the node's files where they name none. There is at least one.
    pub fn listeners(&self) -> impl Iterator<Item = (&str, ListenerSettings)> {
        let named = self.listener.iter().map(|(name, own)| {
            let (mut it, has_tls) = (
                own.clone(),
                Protocol::named(&own.protocol).is_some_and(|it| it.has_tls),
            );
            for (file, default) in [
                (&mut it.tls_cert_file, &self.tls_cert_file),
                (&mut it.tls_key_file, &self.tls_key_file),
                (&mut it.tls_ca_file, &self.tls_ca_file),
            ] {
                if file.is_empty() && has_tls {
                    file.clone_from(default);
                }
            }
            (&name[..], it)
        });
        (!self.listen.is_empty())
            .then(|| (PLAINTEXT, self.plaintext_listener()))
            .into_iter()
            .chain(named)
    }

    pub(super) fn check_listeners(&self) -> Result<(), ConfigError> {
        let count = self.listeners().count();
        if count > LISTENERS_MAX {
            return Err(ConfigError::new(format!(
                "there are {count} listeners; allowed are {LISTENERS_MAX}"
            )));
        }
        if count > 1 && self.advertise == super::Advertise::Core {
            return wrong(
                "advertise",
                "core",
                "\"node\", because there are several listeners",
            );
        }
        if self.listener.contains_key(PLAINTEXT) && !self.listen.is_empty() {
            return wrong(
                "listen",
                &self.listen[..],
                "\"\", because [listener.PLAINTEXT] defines the same listener",
            );
        }
        self.listeners()
            .try_for_each(|(name, it)| it.check(name, self))
    }
}
