//! The node's configuration: one commented TOML whose text is also the source of the defaults.
//!
//! `layers` reads it. Here are the keys, and the ranges of their values.

mod ranges;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use highwater_base::{ClusterId, NodeId};
use highwater_store::journal;
use highwater_store::store::BARRIERS_IN_FLIGHT_MAX;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::layers::{Layers, Origin, Origins};
use super::listeners::ListenerSettings;
use super::replica_selector::ReplicaSelector;
use super::topic::TopicConfig;
use super::{advertised, log_level, replica_selector};

/// The commented defaults, as shipped.
pub const DEFAULTS_TOML: &str = include_str!("../../highwater.toml");

/// Largest `delete_retention_hours`: ten years.
pub(super) const DELETE_RETENTION_HOURS_MAX: u64 = 87_600;

/// What a core does when idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IdlePolicy {
    Spin,
    Adaptive,
    Sleep,
}

/// How cores wait for sockets and disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IoDriverChoice {
    Auto,
    IoUring,
    Epoll,
}

/// How metadata shows the cores to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Advertise {
    Node,
    Core,
}

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Auto,
    Human,
    Json,
}

/// Every setting of a node; `highwater.toml` documents each.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    pub node_id: i32,
    /// As written; [`NodeConfig::cluster_id`] returns the parsed id.
    pub cluster_id: String,
    pub cluster_name: String,
    pub seeds: Vec<String>,
    pub peer_address: String,
    pub data_dir: PathBuf,
    pub listen: String,
    pub ops_listen: String,
    pub metrics_topics_max: usize,
    pub advertised: String,
    pub advertise: Advertise,
    pub rack: String,
    pub replica_selector_class: String,
    pub watchdog: bool,
    pub node_timeout_ms: usize,
    pub controller_election_timeout_ms: usize,
    pub replication_window_mb: usize,
    pub balancer_mode: String,
    pub balancer_bytes_per_second: u64,
    pub balancer_delay_ms: u64,
    pub healing_mode: String,
    pub healing_delay_ms: u64,
    pub direct_cores_max: usize,
    pub steering: bool,
    pub cores: usize,
    pub pin_cores: bool,
    pub first_core: usize,
    pub io_driver: IoDriverChoice,
    pub idle: IdlePolicy,
    pub idle_spin_us: u64,
    pub lock_memory: bool,
    pub tail_cache_mb: usize,
    /// -1 leaves the size to the memory budget.
    pub read_cache_mb: i64,
    pub connections_max: usize,
    pub connections_per_address_max: usize,
    pub connections_per_principal_max: usize,
    pub connections_max_idle_ms: i64,
    pub frame_bytes_max: usize,
    pub send_queue_bytes_max: usize,
    pub open_files_max: usize,
    pub receive_buffers_mb: usize,
    pub frame_receive_timeout_ms: usize,
    pub connection_requests_max: usize,
    pub fetch_sessions_max: usize,
    pub cold_reads_in_flight_max: usize,
    pub cold_read_ahead_bytes: usize,
    pub cold_read_share_percent: usize,
    pub scrub_mb_per_second: usize,
    pub scrub_interval_hours: usize,
    pub compaction_map_bytes: usize,
    pub log_cleaner_backoff_ms: usize,
    #[serde(default)]
    pub bucket: BTreeMap<String, BTreeMap<String, String>>,
    pub tier_url: String,
    pub tier_endpoint: String,
    pub tier_region: String,
    pub tier_credentials: String,
    pub tier_ca_file: String,
    pub tier_proxy: String,
    pub tier_addressing: String,
    pub tier_checksum: String,
    pub tier_kms_key: String,
    pub tier_storage_class: String,
    pub tier_upload_bytes_per_second: u64,
    pub tier_object_bytes: usize,
    pub tier_upload_interval_ms: u64,
    pub tier_memory_mb: usize,
    pub auto_create_topics: bool,
    pub num_partitions: i32,
    /// 0 chooses by the size of the cluster.
    pub default_replication_factor: u16,
    pub topics_max: usize,
    pub partitions_max: usize,
    pub partition_memory_bytes: usize,
    pub delete_retention_hours: u64,
    pub allow_no_barrier: bool,
    pub ledger_lag_ms: u64,
    pub ledger_lag_bytes: u64,
    pub barriers_in_flight_max: usize,
    pub journal_bytes: u64,
    pub journal_logs_min: usize,
    pub journal_settle_ms: u64,
    pub journal_dir: String,
    pub accept_lost_journal: u64,
    pub large_write_bytes: usize,
    pub first_segment_bytes: u64,
    pub log_retention_check_interval_ms: usize,
    pub producer_id_expiration_ms: i64,
    pub fetch_bytes_max: usize,
    pub offsets_topic_partitions: u32,
    pub group_consumer_session_timeout_ms: i64,
    pub group_consumer_heartbeat_interval_ms: i64,
    pub group_share_session_timeout_ms: i64,
    pub group_share_heartbeat_interval_ms: i64,
    pub group_share_record_lock_duration_ms: i64,
    pub group_share_delivery_count_limit: i64,
    pub group_share_partition_max_record_locks: i64,
    pub group_share_redelivery_backoff_ms: i64,
    pub group_share_redelivery_backoff_max_ms: i64,
    pub group_streams_session_timeout_ms: i64,
    pub group_streams_heartbeat_interval_ms: i64,
    pub group_streams_num_standby_replicas: i64,
    pub group_streams_initial_rebalance_delay_ms: i64,
    pub group_share_max_size: i64,
    pub group_share_max_share_sessions: i64,
    pub group_consumer_migration_policy: String,
    pub group_coordinator_rebalance_protocols: String,
    pub transaction_state_log_num_partitions: u32,
    pub transaction_max_timeout_ms: i64,
    pub transactional_id_expiration_ms: i64,
    pub transactional_ids_max: u32,
    pub group_memory_bytes: usize,
    pub producer_memory_bytes: usize,
    pub aborted_transaction_memory_bytes: usize,
    pub transactional_id_memory_bytes: usize,
    pub offsets_retention_minutes: u64,
    pub offset_metadata_bytes_max: usize,
    pub group_session_timeout_min_ms: i32,
    pub group_session_timeout_max_ms: i32,
    pub group_initial_rebalance_delay_ms: u64,
    pub group_members_max: usize,
    pub groups_max: usize,
    pub group_bytes_max: usize,
    pub tls_cert_file: String,
    pub tls_key_file: String,
    pub tls_ca_file: String,
    pub tls_key_password_file: String,
    pub tls_ca_password_file: String,
    pub tls_crl_file: String,
    pub tls_min_version: String,
    pub tls_cipher_suites: Vec<String>,
    pub tls_principal_rules: String,
    pub tls_principal_from: Vec<String>,
    pub tls_group_rules: String,
    pub peer_tls: String,
    pub peer_cert_file: String,
    pub peer_key_file: String,
    pub peer_ca_file: String,
    pub peer_key_password_file: String,
    pub peer_ca_password_file: String,
    pub peer_crl_file: String,
    pub peer_secret_file: String,
    pub oauth_keys: String,
    pub oauth_ca_file: String,
    pub oauth_proxy: String,
    pub oauth_issuer: String,
    pub oauth_audience: String,
    pub oauth_audience_required: bool,
    pub oauth_principal_claim: String,
    pub oauth_principal_prefix: String,
    pub oauth_groups_claim: String,
    pub oauth_groups_prefix: String,
    #[serde(default)]
    pub issuer: BTreeMap<String, BTreeMap<String, String>>,
    pub kerberos_keytab: String,
    pub kerberos_service_name: String,
    pub kerberos_principal_rules: String,
    pub authorization_mode: String,
    pub allow_anonymous: bool,
    pub first_user_file: String,
    pub audit_log_file: String,
    pub audit_log_mb: u32,
    pub super_users: Vec<String>,
    pub connections_max_reauth_ms: u32,
    pub logins_pending_max: usize,
    pub logins_pending_per_address_max: usize,
    pub ops_tls: bool,
    pub ops_login: super::OpsLogin,
    pub ops_hosts: Vec<String>,
    pub ops_console: String,
    pub ops_sso_client_id: String,
    pub ops_sso_client_secret_file: String,
    pub ops_sso_url: String,
    pub ops_sso_issuer: String,
    pub ops_sso_scopes: String,
    pub ops_sso_idle_ms: u32,
    pub schema_registry_url: String,
    pub schema_registry_file: String,
    pub schema_dir: String,
    pub mirror_dir: String,
    pub mirror_memory_mb: usize,
    pub mirror_threads: usize,
    #[serde(default)]
    pub listener: BTreeMap<String, ListenerSettings>,
    /// `NAME://HOST:PORT` of each listener, once they are bound.
    #[serde(skip)]
    pub advertised_listeners: String,
    /// An earlier release has used the data directory since this one last did.
    #[serde(skip)]
    pub follows_earlier_release: bool,
    pub log_level: String,
    pub log_format: LogFormat,
    /// Defaults of topic configurations by Kafka's names.
    pub topic: BTreeMap<String, String>,
    /// Where the keys that were written come from; all others have their defaults.
    #[serde(skip)]
    pub origins: Origins,
    /// `HIGHWATER_*` variables that name no key, for the log.
    #[serde(skip)]
    pub unknown_variables: Vec<String>,
    /// Accepted input that is probably a mistake, for the log.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// A configuration that cannot be used, in a sentence.
#[derive(Debug, thiserror::Error)]
#[error("{text}{origin}")]
pub struct ConfigError {
    /// What it is about, where that is one key.
    key: Option<String>,
    text: String,
    origin: String,
}

impl ConfigError {
    pub fn new(text: String) -> ConfigError {
        ConfigError {
            key: None,
            text,
            origin: String::new(),
        }
    }

    /// A key whose value is not allowed. Texts are shown in quotes.
    pub(super) fn of(key: &str, value: &Value, allowed: &str) -> ConfigError {
        ConfigError {
            key: Some(key.to_owned()),
            ..ConfigError::new(format!("{key} is {value}; allowed is {allowed}"))
        }
    }

    /// Adds where the value was written; without an origin it is the default.
    pub(super) fn from(self, origin: Option<&Origin>) -> ConfigError {
        let origin = match (&self.key, origin) {
            (None, _) => String::new(),
            (Some(_), Some(origin)) => format!(" ({origin})"),
            (Some(_), None) => " (the default)".to_owned(),
        };
        ConfigError { origin, ..self }
    }
}

/// What `listen` may be.
pub const LISTEN_ALLOWED: &str =
    "HOST:PORT with a host that resolves; 0.0.0.0:PORT is every interface";
/// What `ops_listen` may be.
pub const OPS_LISTEN_ALLOWED: &str = "HOST:PORT, or \"\" for no endpoint";

/// What `default_replication_factor` may be.
pub(super) const REPLICATION_FACTOR_ALLOWED: &str =
    "1 to 32767, or 0 to choose by the size of the cluster";
const CLUSTER_ID_ALLOWED: &str = "the 22 characters that `highwater cluster format` was given as \
                                  --cluster-id, or \"\" for a standalone node";

pub(super) fn has_port(address: &str) -> bool {
    let port = address
        .rsplit_once(':')
        .map(|(_, port)| port.parse::<u16>());
    port.is_some_and(|port| port.is_ok())
}

/// A configuration file as it was read.
#[derive(Clone, Debug)]
pub struct ConfigFile {
    pub path: PathBuf,
    pub text: String,
}

pub(super) fn wrong(key: &str, value: impl Into<Value>, allowed: &str) -> Result<(), ConfigError> {
    Err(ConfigError::of(key, &value.into(), allowed))
}

impl NodeConfig {
    /// The size of a core's read cache. It has none until the memory budget has replaced the default.
    #[must_use]
    pub fn read_cache_bytes(&self) -> usize {
        usize::try_from(self.read_cache_mb).unwrap_or(0) << 20
    }

    /// The part of it that is set aside for sending records without a copy.
    #[must_use]
    pub fn splice_bytes(&self) -> usize {
        (self.read_cache_bytes() / 16).min(128 << 20)
    }

    /// Reads all layers. `environment` are variables with their values, `sets` the `--set` pairs and
    /// the flags translated into pairs.
    ///
    /// # Errors
    /// A file that is no TOML, an unknown key, a value of the wrong type or out of its range.
    pub fn load(
        file: Option<&ConfigFile>,
        environment: impl IntoIterator<Item = (String, String)>,
        sets: &[(String, String)],
    ) -> Result<NodeConfig, ConfigError> {
        let mut layers = Layers::new();
        if let Some(file) = file {
            layers.file(file)?;
        }
        layers.environment(environment)?;
        layers.command_line(sets)?;
        let config = layers.finish()?;
        config.check().map_err(|error| {
            let origin = error.key.as_ref().and_then(|key| config.origins.get(key));
            error.from(origin)
        })?;
        Ok(config)
    }

    fn check(&self) -> Result<(), ConfigError> {
        if !(0..NodeId::LIMIT).contains(&self.node_id) {
            return wrong("node_id", self.node_id, "0 to 1048575");
        }
        if !self.cluster_id.is_empty() && self.cluster_id().is_none() {
            return wrong("cluster_id", self.cluster_id.as_str(), CLUSTER_ID_ALLOWED);
        }
        if self.cores > 1024 {
            return wrong("cores", self.cores, "0 (all) to 1024");
        }
        if self.num_partitions < 1 {
            return wrong("num_partitions", self.num_partitions, "1 or more");
        }
        if i16::try_from(self.default_replication_factor).is_err() {
            let factor = self.default_replication_factor;
            return wrong(
                "default_replication_factor",
                factor,
                REPLICATION_FACTOR_ALLOWED,
            );
        }
        if !(16..=1 << 24).contains(&self.tail_cache_mb) {
            return wrong("tail_cache_mb", self.tail_cache_mb, "16 to 16777216");
        }
        if !(-1..=1 << 24).contains(&self.read_cache_mb) {
            return wrong("read_cache_mb", self.read_cache_mb, "-1 to 16777216");
        }
        if !(1 << 16..=1 << 30).contains(&self.frame_bytes_max) {
            return wrong(
                "frame_bytes_max",
                self.frame_bytes_max,
                "65536 to 1073741824",
            );
        }
        if self.first_segment_bytes < 65_536 || !self.first_segment_bytes.is_multiple_of(4096) {
            let allowed = "a multiple of 4096, at least 65536";
            return wrong("first_segment_bytes", self.first_segment_bytes, allowed);
        }
        if self.delete_retention_hours > DELETE_RETENTION_HOURS_MAX {
            let allowed = format!("0 to {DELETE_RETENTION_HOURS_MAX}");
            return wrong(
                "delete_retention_hours",
                self.delete_retention_hours,
                &allowed,
            );
        }
        if !(1..=BARRIERS_IN_FLIGHT_MAX).contains(&self.barriers_in_flight_max) {
            let allowed = format!("1 to {BARRIERS_IN_FLIGHT_MAX}");
            return wrong(
                "barriers_in_flight_max",
                self.barriers_in_flight_max,
                &allowed,
            );
        }
        self.check_write_path()?;
        self.check_groups()?;
        self.check_bounds()?;
        self.check_cluster()?;
        self.check_texts()?;
        self.check_listeners()?;
        self.check_security()?;
        self.check_tier()?;
        self.topic_defaults()?;
        Ok(())
    }

    fn check_texts(&self) -> Result<(), ConfigError> {
        if log_level::directives(&self.log_level).is_err() {
            return wrong("log_level", self.log_level.as_str(), log_level::ALLOWED);
        }
        if !self.advertised.is_empty() && advertised::parse(&self.advertised).is_none() {
            return wrong("advertised", self.advertised.as_str(), advertised::ALLOWED);
        }
        if ReplicaSelector::parse(&self.replica_selector_class).is_none() {
            let class = self.replica_selector_class.as_str();
            return wrong("replica_selector_class", class, replica_selector::ALLOWED);
        }
        if !(has_port(&self.listen) || self.listen.is_empty() && !self.listener.is_empty()) {
            return wrong("listen", self.listen.as_str(), LISTEN_ALLOWED);
        }
        if !self.ops_listen.is_empty() && !has_port(&self.ops_listen) {
            return wrong("ops_listen", self.ops_listen.as_str(), OPS_LISTEN_ALLOWED);
        }
        Ok(())
    }

    fn check_write_path(&self) -> Result<(), ConfigError> {
        if (1..journal::BYTES_MIN).contains(&self.journal_bytes) {
            let allowed = format!("0, or {} and more", journal::BYTES_MIN);
            return wrong("journal_bytes", self.journal_bytes, &allowed);
        }
        if self.journal_logs_min == 0 {
            return wrong("journal_logs_min", 0, "1 or more");
        }
        if self.large_write_bytes < 8192 {
            return wrong("large_write_bytes", self.large_write_bytes, "8192 or more");
        }
        Ok(())
    }

    /// The cluster that this node belongs to, if the configuration names one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        ClusterId::parse(&self.cluster_id)
    }

    /// What is wrong with the value of a key that reads well: it was tried.
    #[must_use]
    pub fn refusal(&self, key: &str, value: &str, allowed: &str) -> ConfigError {
        ConfigError::of(key, &value.into(), allowed).from(self.origins.get(key))
    }

    /// Host and port that clients connect to, given the port really bound and the name of the
    /// machine.
    #[must_use]
    pub fn advertised_address(&self, bound: SocketAddr, machine: &str) -> (String, u16) {
        self.plaintext_listener().advertised_address(bound, machine)
    }

    /// The topic configuration a new topic starts from.
    ///
    /// # Errors
    /// An unknown key or a value out of range in `[topic]`.
    pub fn topic_defaults(&self) -> Result<TopicConfig, ConfigError> {
        let mut config = TopicConfig::default();
        for (key, value) in &self.topic {
            config
                .set_default(key, value)
                .map_err(|error| ConfigError {
                    key: Some(format!("topic.{key}")),
                    ..ConfigError::new(format!("topic default {error}"))
                })?;
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests;
