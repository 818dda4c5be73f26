//! The settings of a client, read under the names that Java, librdkafka, kcat and Spring have for them.
//!
//! A key that matters is applied or rejected. A known key that changes nothing here is ignored, and an
//! unknown one gets a suggestion. The keys of another [`Role`] are skipped, so one file serves all.

mod keys;
mod source;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeMap;
use std::path::Path;

use self::keys::{Key, Scope};
pub use self::source::Source;
pub(crate) use self::values::COMMIT_INTERVAL_MS;
pub use self::values::{isolation_named, protocol_named};
use crate::ClientError;
use crate::calls::OffsetSpec;
use crate::consumer::ConsumerSettings;
use crate::driver::{ClientSettings, GroupProtocol, TransactionSettings};
use crate::group::GroupSettings;
use crate::producer::ProducerSettings;
pub use crate::properties::Role;
use crate::security::{self, Security};

/// Everything that a properties file can set.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    pub role: Role,
    /// Empty if no source names a broker.
    pub bootstrap_servers: String,
    pub client_id: String,
    /// These three are the timeouts of [`ClientSettings`].
    pub connect_timeout_ms: u64,
    pub request_timeout_ms: u64,
    pub call_timeout_ms: u64,
    pub security: Security,
    pub producer: ProducerSettings,
    /// Its id is empty outside a transaction.
    pub transaction: TransactionSettings,
    pub consumer: ConsumerSettings,
    /// Where a consumer starts without a committed offset.
    pub start: OffsetSpec,
    /// Its name is empty outside a group.
    pub group: GroupSettings,
    pub protocol: GroupProtocol,
    /// `group.remote.assignor`. It is also in `protocol`, if that is the consumer protocol.
    pub remote_assignor: Option<String>,
    /// `None` with `enable.auto.commit=false`.
    pub commit_interval_ms: Option<u64>,
    /// For the user: settings that were accepted, but do not have the effect that they ask for.
    pub warnings: Vec<String>,
}

/// The names of each setting that is applied. The first name is Java's, if Java has the setting.
pub fn applied_keys() -> impl Iterator<Item = &'static [&'static str]> {
    let of_security = security::KEYS.iter().chain(&security::SECRET_KEYS);
    let general = keys::APPLIED.iter().map(|it| it.names);
    general.chain(of_security.chain(security::ADDED).map(std::slice::from_ref))
}

impl Config {
    /// The defaults.
    #[must_use]
    pub fn new(role: Role) -> Config {
        let client = ClientSettings::default();
        let producer = ProducerSettings::default();
        Config {
            role,
            bootstrap_servers: String::new(),
            client_id: client.client_id,
            connect_timeout_ms: client.connect_timeout_ms,
            request_timeout_ms: client.request_timeout_ms,
            call_timeout_ms: client.call_timeout_ms,
            security: client.security,
            producer: ProducerSettings {
                record_bytes_max: Some(producer.batch_bytes_max),
                ..producer
            },
            transaction: TransactionSettings::new(""),
            consumer: ConsumerSettings::default(),
            start: OffsetSpec::End,
            group: GroupSettings::new(""),
            protocol: GroupProtocol::default(),
            remote_assignor: None,
            commit_interval_ms: Some(COMMIT_INTERVAL_MS),
            warnings: Vec::new(),
        }
    }

    /// The settings for `connect` of the driver's client, with TLS and SASL.
    #[must_use]
    pub fn client_settings(&self) -> ClientSettings {
        ClientSettings {
            client_id: self.client_id.clone(),
            connect_timeout_ms: self.connect_timeout_ms,
            request_timeout_ms: self.request_timeout_ms,
            call_timeout_ms: self.call_timeout_ms,
            security: self.security.clone(),
        }
    }

    /// Reads a properties file of up to 1 MiB, and the certificates that it names.
    ///
    /// # Errors
    /// See [`Source::file`] and [`Config::apply`].
    pub fn from_file(path: impl AsRef<Path>, role: Role) -> Result<Config, ClientError> {
        Config::new(role).apply(&[Source::file(path.as_ref(), role)?])
    }

    /// Applies the sources; a later one overrides an earlier one. Credentials do not mix: a source with
    /// `security.protocol` discards the TLS and SASL settings of those before it.
    ///
    /// # Errors
    /// A key is unknown, or a value is invalid or not supported. No message quotes a secret.
    pub fn apply(mut self, sources: &[Source]) -> Result<Config, ClientError> {
        let mut secure = BTreeMap::new();
        let mut general = Vec::new();
        for source in sources {
            let mut layer = BTreeMap::new();
            for entry in &source.entries {
                match keys::find(&entry.key) {
                    Key::Security => {
                        layer.insert(entry.key.clone(), entry.value.clone());
                    }
                    Key::General(row) => general.push((row, source, entry)),
                    Key::Ignored => {}
                    Key::Unknown => self.warnings.push(source.tolerate(entry)?),
                }
            }
            security::overlay(&mut secure, layer);
        }
        // Only the last value of a key is checked, so that an argument can override one that is rejected.
        let last = BTreeMap::from_iter(
            general
                .iter()
                .zip(0..)
                .map(|((row, ..), at)| (row.names[0], at)),
        );
        if let Some(group) = sources.iter().rev().find_map(|it| it.get("group.id")) {
            self.group.group = group.to_owned();
        }
        let is_member = !self.group.group.is_empty();
        for ((row, source, entry), at) in general.into_iter().zip(0..) {
            let is_needed = match row.scope {
                Scope::All => true,
                Scope::Only(role) => role == self.role,
                Scope::Member => self.role == Role::Consumer && is_member,
            };
            if last[row.names[0]] != at || !is_needed && entry.line.is_some() {
                continue;
            }
            (row.apply)(&mut self, &entry.value).map_err(|allowed| {
                let message = format!("{} is {:?}; {allowed}", entry.key, entry.value);
                ClientError::Usage(source.locate(entry, &message))
            })?;
        }
        if let GroupProtocol::Consumer { assignor } = &mut self.protocol {
            assignor.clone_from(&self.remote_assignor);
        }
        if !secure.is_empty() {
            self.security = Security::from_settings(&secure)?;
        }
        if self.security.tls.is_some() {
            self.warnings
                .extend(security::verification_warning(&secure));
        }
        Ok(self)
    }
}
