//! Broker configuration under Kafka's names: which keys there are, what each stands for, and the
//! layers that change some of them while the node runs.
//!
//! Changeable are the keys that Kafka marks dynamic and that have a counterpart here: the defaults
//! of topics, and how long silent producers are remembered; and beside them which replicas consumers
//! read. Everything else comes from the configuration file. A layer holds texts that were checked before
//! they were logged; a broker's own layer wins over that of the whole cluster, and both over the file.

use std::sync::LazyLock;

use highwater_wire::{OPS_LISTENER, SCRUB_REQUESTED};

pub use super::dynamic::{DynamicConfig, Layer, Pairs};
use super::node::{NodeConfig, REPLICATION_FACTOR_ALLOWED};
use super::replica_selector::{self, ReplicaSelector};
use super::throttle::{FOLLOWER_RATE, LEADER_RATE};
use super::topic::{self, ConfigKey, ConfigType, TopicConfig, TopicConfigError};
use super::{balancer, units};

/// What a broker key stands for.
#[derive(Clone, Copy, Debug)]
pub enum Setting {
    /// The default of this topic key.
    TopicDefault(&'static str),
    /// `producer_id_expiration_ms`.
    ProducerIdExpiration,
    /// `default_replication_factor`.
    ReplicationFactor,
    /// A rate for replicas that move, in bytes a second.
    Throttle,
    /// `replica_selector_class`.
    ReplicaSelector,
    /// When a scrub of everything was last requested.
    ScrubRequested,
    /// One of some words, with the value at startup.
    Choice(&'static [&'static str], fn(&NodeConfig) -> String),
    /// A positive number, with the value at startup.
    Positive(fn(&NodeConfig) -> String),
    /// A number from the first to the second.
    Within(i64, i64, fn(&NodeConfig) -> i64),
    /// Something of the configuration file.
    Fixed(fn(&NodeConfig) -> String),
    /// The address that clients connect to, which is known only when the node listens.
    AdvertisedListeners,
}

/// One key of a broker.
#[derive(Clone, Copy, Debug)]
pub struct BrokerKey {
    pub name: &'static str,
    pub kind: ConfigType,
    pub documentation: &'static str,
    pub setting: Setting,
}

/// Kafka's coarser spellings, which it does not change at run time either.
pub(super) const COARSER: [(&str, &str); 4] = [
    ("log.retention.hours", "log.retention.ms"),
    ("log.retention.minutes", "log.retention.ms"),
    ("log.roll.hours", "log.roll.ms"),
    ("log.roll.jitter.hours", "log.roll.jitter.ms"),
];

pub(super) const REPLICATION_FACTOR: &str = "default.replication.factor";
pub(super) const PRODUCER_ID_EXPIRATION: &str = "producer.id.expiration.ms";
pub(super) const UNDO_HOURS: &str = "delete.retention.hours";
pub(super) const REPLICA_SELECTOR: &str = "replica.selector.class";

/// A key of the configuration file, with Kafka's name, type and meaning.
type FixedRow = (
    &'static str,
    ConfigType,
    &'static str,
    fn(&NodeConfig) -> String,
);

const FIXED: [FixedRow; 24] = [
    (
        "auto.create.topics.enable",
        ConfigType::Boolean,
        "Whether a request for a topic that does not exist creates it.",
        |node| node.auto_create_topics.to_string(),
    ),
    ("broker.id", ConfigType::Int, "This node's id.", |node| {
        node.node_id.to_string()
    }),
    (
        "broker.rack",
        ConfigType::String,
        "This node's rack.",
        |node| node.rack.clone(),
    ),
    (
        "connections.max.idle.ms",
        ConfigType::Long,
        "Time after which an idle client connection is closed; -1 for never.",
        |node| node.connections_max_idle_ms.to_string(),
    ),
    (
        UNDO_HOURS,
        ConfigType::Int,
        "How long the quarantine and the bucket keep deleted data, so that a deletion can be undone.",
        |node| node.delete_retention_hours.to_string(),
    ),
    (
        "delete.topic.enable",
        ConfigType::Boolean,
        "Whether topics can be deleted.",
        |_| "true".to_string(),
    ),
    (
        "fetch.max.bytes",
        ConfigType::Int,
        "Largest response to one fetch request.",
        |node| node.fetch_bytes_max.to_string(),
    ),
    (
        "group.initial.rebalance.delay.ms",
        ConfigType::Int,
        "How long a new group waits for further members before its first rebalance.",
        |node| node.group_initial_rebalance_delay_ms.to_string(),
    ),
    (
        "group.max.session.timeout.ms",
        ConfigType::Int,
        "Longest session timeout a member may request.",
        |node| node.group_session_timeout_max_ms.to_string(),
    ),
    (
        "group.max.size",
        ConfigType::Int,
        "Members a group may have.",
        |node| node.group_members_max.to_string(),
    ),
    (
        "group.min.session.timeout.ms",
        ConfigType::Int,
        "Shortest session timeout a member may request.",
        |node| node.group_session_timeout_min_ms.to_string(),
    ),
    (
        "listeners",
        ConfigType::String,
        "Where the node listens.",
        |node| {
            Vec::from_iter(
                node.listeners()
                    .map(|it| format!("{}://{}", it.0, it.1.address)),
            )
            .join(",")
        },
    ),
    (
        "log.dirs",
        ConfigType::String,
        "The data directory.",
        |node| node.data_dir.display().to_string(),
    ),
    (
        "log.retention.check.interval.ms",
        ConfigType::Long,
        "Interval of retention checks. A log with a shorter retention.ms is checked at that \
         interval.",
        |node| node.log_retention_check_interval_ms.to_string(),
    ),
    (
        "max.connections",
        ConfigType::Int,
        "Connections the node accepts at once.",
        |node| node.connections_max.to_string(),
    ),
    (
        "max.connections.per.ip",
        ConfigType::Int,
        "Connections the node accepts from one address.",
        |node| node.connections_per_address_max.to_string(),
    ),
    (
        "max.incremental.fetch.session.cache.slots",
        ConfigType::Int,
        "Incremental fetch sessions the node keeps.",
        |node| node.fetch_sessions_max.to_string(),
    ),
    ("node.id", ConfigType::Int, "This node's id.", |node| {
        node.node_id.to_string()
    }),
    (
        "num.partitions",
        ConfigType::Int,
        "Partitions of a new topic.",
        |node| node.num_partitions.to_string(),
    ),
    (
        "offset.metadata.max.bytes",
        ConfigType::Int,
        "Largest metadata string of a committed offset.",
        |node| node.offset_metadata_bytes_max.to_string(),
    ),
    (
        "offsets.retention.minutes",
        ConfigType::Int,
        "How long committed offsets outlive the last member of their group.",
        |node| node.offsets_retention_minutes.to_string(),
    ),
    (
        "offsets.topic.num.partitions",
        ConfigType::Int,
        "Partitions of __consumer_offsets, when it is created.",
        |node| node.offsets_topic_partitions.to_string(),
    ),
    (
        "socket.request.max.bytes",
        ConfigType::Int,
        "Largest request.",
        |node| node.frame_bytes_max.to_string(),
    ),
    (
        OPS_LISTENER,
        ConfigType::String,
        "HTTP address of metrics and health checks; empty if disabled.",
        |node| node.ops_listen.clone(),
    ),
];

fn topic_default_key(name: &'static str, of: &'static ConfigKey) -> BrokerKey {
    BrokerKey {
        name,
        kind: of.kind,
        documentation: of.documentation,
        setting: Setting::TopicDefault(of.name),
    }
}

/// Kafka's tool for moving partitions sets and clears these.
fn throttle_key(name: &'static str, documentation: &'static str) -> BrokerKey {
    BrokerKey {
        name,
        kind: ConfigType::Long,
        documentation,
        setting: Setting::Throttle,
    }
}

/// Every key, in name order.
pub static KEYS: LazyLock<Vec<BrokerKey>> = LazyLock::new(|| {
    let defaults = topic::KEYS
        .iter()
        .filter_map(|of| Some(topic_default_key(of.broker_name?, of)));
    let fixed = FIXED
        .iter()
        .map(|(name, kind, documentation, read)| BrokerKey {
            name,
            kind: *kind,
            documentation,
            setting: Setting::Fixed(*read),
        });
    let others = [
        BrokerKey {
            name: "advertised.listeners",
            kind: ConfigType::String,
            documentation: "The address that clients connect to.",
            setting: Setting::AdvertisedListeners,
        },
        BrokerKey {
            name: PRODUCER_ID_EXPIRATION,
            kind: ConfigType::Int,
            documentation: "Time after which an idle producer id expires.",
            setting: Setting::ProducerIdExpiration,
        },
        BrokerKey {
            name: REPLICATION_FACTOR,
            kind: ConfigType::Int,
            documentation: "Replicas of a new topic whose creator names no number. Creation fails \
                            while the cluster has fewer nodes.",
            setting: Setting::ReplicationFactor,
        },
        BrokerKey {
            name: REPLICA_SELECTOR,
            kind: ConfigType::String,
            documentation: "Which replicas consumers read: the leaders, or with \
                            RackAwareReplicaSelector those in their rack.",
            setting: Setting::ReplicaSelector,
        },
        throttle_key(
            FOLLOWER_RATE,
            "Bytes per second that the broker receives for throttled replicas during a \
             reassignment. Voting replicas are not throttled.",
        ),
        throttle_key(
            LEADER_RATE,
            "Bytes per second that the broker sends to throttled replicas during a reassignment. \
             Voting replicas are not throttled.",
        ),
        throttle_key(
            "replica.alter.log.dirs.io.max.bytes.per.second",
            "No effect: a node has one data directory.",
        ),
        BrokerKey {
            name: SCRUB_REQUESTED,
            kind: ConfigType::Long,
            documentation: "Requests a scrub of all data, unless one began at or after this time, \
                            in milliseconds since 1970.",
            setting: Setting::ScrubRequested,
        },
    ];
    let mut keys: Vec<BrokerKey> = defaults.chain(fixed).chain(others).collect();
    keys.extend(balancer::KEYS.into_iter().chain(super::coordinators::KEYS));
    keys.extend(super::security::KEYS);
    keys.extend(super::group::broker_keys());
    keys.sort_by_key(|key| key.name);
    keys
});

/// The values without a file.
pub(super) static BUILT_IN: LazyLock<NodeConfig> = LazyLock::new(|| {
    NodeConfig::load(None, [], &[]).expect("the shipped defaults are a valid configuration")
});

/// The key with this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static BrokerKey> {
    KEYS.iter().find(|key| key.name == name)
}

/// The broker key that is the default of a topic key, where Kafka has one.
#[must_use]
pub fn key_of_default(topic_key: &str) -> Option<&'static BrokerKey> {
    KEYS.iter()
        .find(|key| matches!(key.setting, Setting::TopicDefault(of) if of == topic_key))
}

/// Why a broker key cannot be changed so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokerConfigError {
    #[error("unknown broker configuration {0}")]
    Unknown(String),
    #[error("cannot update {0} dynamically: it comes from the configuration file, with a restart")]
    Fixed(&'static str),
    #[error("cannot update {0} dynamically; set {1}, which can be changed at run time")]
    Coarser(&'static str, &'static str),
    #[error("{0}")]
    Value(TopicConfigError),
}

impl BrokerKey {
    /// Whether an empty value means that the key is not set, which Kafka describes as null.
    #[must_use]
    pub fn is_optional(&self) -> bool {
        matches!(self.setting, Setting::Throttle) || self.name == "broker.rack"
    }

    /// Whether it can be changed while the node runs.
    #[must_use]
    pub fn is_dynamic(&self) -> bool {
        match self.setting {
            Setting::TopicDefault(_)
            | Setting::ProducerIdExpiration
            | Setting::ReplicationFactor
            | Setting::Throttle
            | Setting::ReplicaSelector
            | Setting::Choice(..)
            | Setting::Positive(_)
            | Setting::Within(..)
            | Setting::ScrubRequested => true,
            Setting::Fixed(_) | Setting::AdvertisedListeners => false,
        }
    }

    /// The value that a text stands for, where the key is changeable and accepts it.
    ///
    /// # Errors
    /// The key's name, the value and what is allowed.
    pub fn parse(&self, value: &str) -> Result<String, BrokerConfigError> {
        let value = value.trim();
        let within = |low, high| {
            units::number(self.name, value)
                .filter(|it| (low..=high).contains(it))
                .map(|it| it.to_string())
        };
        let range = |low: i64, high: i64| {
            (
                within(low, high),
                format!("{low} to {high}{}", units::hint(self.name, value)),
            )
        };
        let (parsed, allowed) = match self.setting {
            Setting::TopicDefault(of) => {
                let of = topic::find(of)
                    .ok_or_else(|| BrokerConfigError::Unknown(self.name.to_string()))?;
                return of.parse(self.name, value).map_err(BrokerConfigError::Value);
            }
            Setting::ProducerIdExpiration => range(1, i32::MAX.into()),
            Setting::ReplicationFactor => (
                within(0, i16::MAX.into()),
                REPLICATION_FACTOR_ALLOWED.to_owned(),
            ),
            Setting::ReplicaSelector => (
                ReplicaSelector::parse(value).map(|_| value.to_owned()),
                replica_selector::ALLOWED.to_owned(),
            ),
            Setting::Throttle | Setting::ScrubRequested => range(0, i64::MAX),
            Setting::Positive(_) => range(1, i64::MAX),
            Setting::Within(low, high, _) => range(low, high),
            Setting::Choice(words, _) => (
                words.contains(&value).then(|| value.to_owned()),
                format!("one of {}", words.join(", ")),
            ),
            Setting::Fixed(_) | Setting::AdvertisedListeners => {
                return Err(BrokerConfigError::Fixed(self.name));
            }
        };
        let error =
            || TopicConfigError(format!("{} is {value:?}; allowed is {allowed}", self.name));
        parsed.ok_or_else(|| BrokerConfigError::Value(error()))
    }

    /// What the node started with: the file's value, and the built-in one.
    #[must_use]
    pub fn at_start(&self, node: &NodeConfig, file_defaults: &TopicConfig) -> (String, String) {
        match self.setting {
            Setting::TopicDefault(of) => match topic::find(of) {
                Some(of) => (file_defaults.value(of), of.default.to_string()),
                None => (String::new(), String::new()),
            },
            Setting::ProducerIdExpiration => (
                node.producer_id_expiration_ms.to_string(),
                BUILT_IN.producer_id_expiration_ms.to_string(),
            ),
            Setting::ReplicationFactor => (
                node.default_replication_factor.to_string(),
                BUILT_IN.default_replication_factor.to_string(),
            ),
            Setting::Throttle => (String::new(), String::new()),
            Setting::Within(_, _, read) => (read(node).to_string(), read(&BUILT_IN).to_string()),
            Setting::ReplicaSelector => (
                node.replica_selector_class.clone(),
                BUILT_IN.replica_selector_class.clone(),
            ),
            Setting::ScrubRequested => ("0".to_string(), "0".to_string()),
            Setting::Choice(_, read) | Setting::Positive(read) | Setting::Fixed(read) => {
                (read(node), read(&BUILT_IN))
            }
            Setting::AdvertisedListeners => (node.advertised.clone(), BUILT_IN.advertised.clone()),
        }
    }
}

/// A key that may be changed while the node runs.
///
/// # Errors
/// An unknown key, or one of the configuration file.
pub fn find_dynamic(name: &str) -> Result<&'static BrokerKey, BrokerConfigError> {
    if let Some((coarser, finer)) = COARSER.iter().find(|(coarser, _)| *coarser == name) {
        return Err(BrokerConfigError::Coarser(coarser, finer));
    }
    let key = find(name).ok_or_else(|| BrokerConfigError::Unknown(name.to_string()))?;
    match key.is_dynamic() {
        true => Ok(key),
        false => Err(BrokerConfigError::Fixed(key.name)),
    }
}

#[cfg(test)]
mod tests;
