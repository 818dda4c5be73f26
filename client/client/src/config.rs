//! The settings of a client, read under the names that Java, librdkafka, kcat and Spring have for them.
//!
//! A key that matters is applied or rejected. A known key that changes nothing here is ignored, and an
//! unknown one gets a suggestion. The keys of every [`Role`] are applied, because one client makes both
//! producers and consumers. A wrong value for another role is rejected only when that role starts, so one
//! file serves all.

mod dialect;
mod keys;
mod source;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeMap;
use std::path::Path;

use highwater_base::mutants::mutant;

use self::dialect::Dialect;
use self::keys::{Key, Row, Scope};
pub use self::source::Source;
pub(crate) use self::values::COMMIT_INTERVAL_MS;
pub use self::values::{isolation_named, protocol_named};
use crate::ClientError;
use crate::calls::OffsetSpec;
use crate::consumer::ConsumerSettings;
use crate::driver::{ClientSettings, GroupProtocol, TransactionSettings};
use crate::group::GroupSettings;
use crate::producer::{Acks, ProducerSettings};
use crate::properties::Entry;
pub use crate::properties::Role;
use crate::security::{self, Security};

/// Everything that a properties file can set.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The kind of client whose settings are checked at once. It also selects the section of a Spring file.
    pub role: Role,
    /// Empty if no source names a broker.
    pub bootstrap_servers: String,
    pub client_id: String,
    /// These three are the timeouts of [`ClientSettings`].
    pub connect_timeout_ms: u64,
    pub request_timeout_ms: u64,
    pub call_timeout_ms: u64,
    /// See [`ClientSettings::call_limit_ms`]. `default.api.timeout.ms` sets it too.
    pub call_limit_ms: Option<u64>,
    /// `metadata.max.age.ms`.
    pub metadata_age_ms_max: u64,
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
    dialect: Dialect,
    rejections: Vec<Rejection>,
}

/// A setting that keeps another role than that of its [`Config`] from starting.
#[derive(Clone, Debug)]
struct Rejection {
    scope: Scope,
    /// The first name of the key. Empty for a whole section of a Spring file.
    key: &'static str,
    message: String,
}

/// A value of a key that is not about security.
struct Setting<'a> {
    row: &'static Row,
    source: &'a Source,
    entry: &'a Entry,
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
            call_limit_ms: client.call_limit_ms,
            metadata_age_ms_max: client.metadata_age_ms_max,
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
            dialect: Dialect::Java,
            rejections: Vec::new(),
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
            call_limit_ms: self.call_limit_ms,
            metadata_age_ms_max: self.metadata_age_ms_max,
            security: self.security.clone(),
        }
    }

    /// Reads a properties file of up to 1 MiB, and the certificates that it names.
    ///
    /// ```no_run
    /// use highwater_client::{Config, Role};
    ///
    /// let mut config = Config::from_file("client.properties", Role::Producer)?;
    /// config.client_id = "billing".to_owned();
    /// # Ok::<(), highwater_client::ClientError>(())
    /// ```
    ///
    /// # Errors
    /// See [`Source::file`] and [`Config::apply`].
    pub fn from_file(path: impl AsRef<Path>, role: Role) -> Result<Config, ClientError> {
        Config::new(role).apply(&[Source::file(path.as_ref(), role)?])
    }

    /// Applies the sources; a later one overrides an earlier one. Credentials do not mix: a source with
    /// `security.protocol` discards the TLS and SASL settings of those before it.
    ///
    /// The last file that is recognizably for Java or for librdkafka decides whose defaults count.
    ///
    /// # Errors
    /// A key is unknown, or a value is invalid or not supported. No message quotes a secret.
    pub fn apply(mut self, sources: &[Source]) -> Result<Config, ClientError> {
        if let Some(dialect) = sources.iter().rev().find_map(|it| it.dialect) {
            self.dialect = dialect;
            if dialect == Dialect::Librdkafka && !mutant("U51") {
                self.take_defaults_of_librdkafka();
            }
        }
        if let Some(group) = sources.iter().rev().find_map(|it| it.get("group.id")) {
            self.group.group = group.to_owned();
        }

        let (mut secure, mut general) = (BTreeMap::new(), Vec::new());
        for source in sources {
            let layer = self.sort_out(source, &mut general)?;
            security::overlay(&mut secure, layer);
        }
        // Only the last value of a key is checked, so that an argument can override one that is rejected.
        let last = BTreeMap::from_iter(
            general
                .iter()
                .zip(0..)
                .map(|(it, at)| (it.row.names[0], at)),
        );
        for (setting, at) in general.iter().zip(0..) {
            if last[setting.row.names[0]] == at {
                self.apply_one(setting)?;
            }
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

    /// Appends a source's general settings in the order of their rows, and returns those about security.
    fn sort_out<'a>(
        &mut self,
        source: &'a Source,
        general: &mut Vec<Setting<'a>>,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        if source.warns_of_unknown_keys {
            source.require_known_key()?;
        }
        for (role, message) in &source.unusable_sections {
            self.rejections.push(Rejection {
                scope: Scope::Only(*role),
                key: "",
                message: message.clone(),
            });
        }

        let (mut secure, first) = (BTreeMap::new(), general.len());
        for entry in source.entries.iter().chain(&source.of_other_roles) {
            match keys::find(&entry.key) {
                Key::Security => drop(secure.insert(entry.key.clone(), entry.value.clone())),
                Key::General(row) => general.push(Setting { row, source, entry }),
                Key::Ignored => {}
                Key::Unknown => self.warnings.push(source.tolerate(entry)?),
            }
        }
        general[first..].sort_by_cached_key(|setting| setting.row.position());
        Ok(secure)
    }

    fn apply_one(
        &mut self,
        Setting { row, source, entry }: &Setting<'_>,
    ) -> Result<(), ClientError> {
        let is_member = !self.group.group.is_empty();
        let is_own = entry.line.is_none() || row.scope.includes(self.role, is_member);
        if !is_own && mutant("U52") {
            return Ok(());
        }

        let key = row.names[0];
        self.rejections.retain(|rejection| rejection.key != key);
        let applied = (row.apply)(self, &entry.value).and_then(|()| self.check_acks(source, key));
        let located = |allowed: &str| {
            let message = format!("{} is {:?}; {allowed}", entry.key, entry.value);
            source.locate(entry, &message)
        };
        let (scope, message) = match applied {
            Err(allowed) if is_own => return Err(ClientError::Usage(located(&allowed))),
            Err(allowed) => (row.scope, located(&allowed)),
            // The group may come later, as an argument.
            Ok(()) if key == "auto.offset.reset" && self.consumer.out_of_range.is_none() => {
                (Scope::Member, located(values::RESETS_ALLOWED))
            }
            Ok(()) => return Ok(()),
        };
        self.rejections.push(Rejection {
            scope,
            key,
            message,
        });
        Ok(())
    }

    /// A source that asks for both idempotence and fewer acks cannot have what it wants.
    fn check_acks(&self, source: &Source, key: &str) -> values::Applied {
        let is_on = |key: &&str| {
            source
                .get(key)
                .is_some_and(|it| values::truth(it) == Ok(true))
        };
        if key == "acks"
            && self.producer.acks != Acks::All
            && let Some(key) = ["enable.idempotence", "enable.gapless.guarantee"]
                .into_iter()
                .find(is_on)
        {
            return Err(format!("{key}=true needs acks=all"));
        }
        Ok(())
    }

    /// Whether a producer can have these settings. With [`Role::Producer`], that is already checked.
    ///
    /// # Errors
    /// The first setting that a producer cannot honour.
    pub fn check_producer(&self) -> Result<(), ClientError> {
        self.check(Role::Producer, false)
    }

    /// The same for a consumer, which may be a member of a group.
    ///
    /// # Errors
    /// The first setting that such a consumer cannot honour.
    pub fn check_consumer(&self, is_member: bool) -> Result<(), ClientError> {
        self.check(Role::Consumer, is_member)
    }

    fn check(&self, role: Role, is_member: bool) -> Result<(), ClientError> {
        let mut rejections = self.rejections.iter();
        match rejections.find(|it| it.scope.includes(role, is_member)) {
            Some(rejection) => Err(ClientError::Usage(rejection.message.clone())),
            None => Ok(()),
        }
    }
}
