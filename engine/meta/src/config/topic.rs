//! Topic configuration under Kafka's names: one table that gives each key its type, default,
//! range and documentation, and the parsed form the data path reads.
//!
//! Every key that a topic of Kafka 4.2 has is here, with the values that Kafka takes, so that
//! scripts and copies of topics work. The documentation of keys marked "no effect" has the reason.

pub mod keys;
mod retention;
mod tiers;

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::str::FromStr;
use std::sync::Arc;

use highwater_store::LogConfig;
use highwater_wire::compression::Codec;
use highwater_wire::writer::STRING_BYTES_MAX;

pub use self::keys::KEYS;
pub use self::retention::{RETENTION_FLOOR, Tightening};

/// Kafka's type numbers in DescribeConfigs answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigType {
    Boolean = 1,
    String = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
}

/// What values a key accepts.
#[derive(Clone, Copy, Debug)]
enum Rule {
    Range(i64, i64),
    /// A range, and one value outside of it.
    RangeOr(i64, i64, i64),
    OneOf(&'static [&'static str]),
    /// A list of `compact` and `delete`, which may be empty.
    CleanupPolicy,
    Boolean,

    Ratio,
    /// `*`, or a list of PARTITION:BROKER.
    Replicas,
    /// A list of topic keys, which may be empty.
    Keys,
    /// A list of different names of racks, which may be empty.
    Racks,
}

/// One key of the table.
#[derive(Debug)]
pub struct ConfigKey {
    pub name: &'static str,
    pub kind: ConfigType,
    pub default: &'static str,
    /// The broker key that sets its default.
    pub broker_name: Option<&'static str>,
    pub documentation: &'static str,
    rule: Rule,
    /// Copies its value into the fields that the data path reads.
    set_fields: fn(&mut TopicConfig),
}

/// A key of the table whose values are of type `T`, for [`TopicConfig::get`].
pub struct TypedKey<T> {
    name: &'static str,
    default: &'static str,
    value: PhantomData<T>,
}

/// The keys that list replicas whose filling is bounded: by their leaders, and by themselves.
pub const THROTTLED_REPLICAS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// The key that lists the settings of a mirror's copy which do not follow the source.
pub const MIRROR_LOCAL_KEYS_NAME: &str = keys::MIRROR_LOCAL_KEYS.name;

/// The key that lists the racks which should lead a topic's partitions, the best first.
pub const LEADER_RACKS_NAME: &str = keys::LEADER_RACKS.name;
const LEADER_RACKS_MAX: usize = 16;

/// How Kafka configures `__consumer_offsets`.
pub const OFFSETS_TOPIC_CONFIG: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "producer"),
    ("segment.bytes", "104857600"),
];

/// Looks a key up.
#[must_use]
pub fn find(name: &str) -> Option<&'static ConfigKey> {
    KEYS.iter().find(|key| key.name == name)
}

/// The parsed configuration of one topic, with the overrides it came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    pub max_message_bytes: usize,
    pub log_append_time: bool,
    pub timestamp_before_max_ms: i64,
    pub timestamp_after_max_ms: i64,
    pub retention_ms: i64,
    pub retention_bytes: i64,
    /// `retention.floor.ms`: no younger record is deleted. 0 is no floor.
    pub floor_ms: i64,
    pub segment_bytes: u64,
    pub segment_ms: i64,
    pub index_interval_bytes: usize,
    pub verify_on_fetch: bool,
    /// Whether `cleanup.policy` has old segments deleted at all.
    pub deletes: bool,
    /// Whether it keeps only the last record of each key. The topic of offsets is not compacted that way.
    pub compacts: bool,
    /// What `compression.type` turns batches into; `None` keeps the producer's codec.
    pub codec: Option<Codec>,
    /// The records of compressed batches are looked at as well (`record.validation`).
    pub walks_compressed: bool,
    /// `remote.storage.enable`
    pub is_tiered: bool,
    /// A restore or a mirror is filling the topic, which accepts only batches that bring their offsets.
    pub imports: bool,
    /// The name of that mirror.
    pub mirror: Option<Box<str>>,
    /// The topic serves the records of a bucket, and accepts none.
    pub is_attached: bool,
    /// `leader.racks`
    pub leader_racks: Vec<String>,
    /// Shared with the defaults until the first override.
    values: Arc<BTreeMap<&'static str, Arc<str>>>,
}

impl Default for TopicConfig {
    fn default() -> TopicConfig {
        let mut config = TopicConfig {
            max_message_bytes: 0,
            log_append_time: false,
            timestamp_before_max_ms: 0,
            timestamp_after_max_ms: 0,
            retention_ms: 0,
            retention_bytes: 0,
            floor_ms: 0,
            segment_bytes: 0,
            segment_ms: 0,
            index_interval_bytes: 0,
            verify_on_fetch: false,
            deletes: false,
            compacts: false,
            codec: None,
            walks_compressed: false,
            is_tiered: false,
            imports: false,
            mirror: None,
            is_attached: false,
            leader_racks: Vec::new(),
            values: Arc::default(),
        };
        KEYS.iter().for_each(|key| (key.set_fields)(&mut config));
        config
    }
}

/// A key or value that is refused: names the key, the value and what is allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TopicConfigError(pub String);

impl TopicConfig {
    /// Sets one key.
    ///
    /// # Errors
    /// Unknown key, or a value outside what the key allows.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), TopicConfigError> {
        let known = find(name)
            .ok_or_else(|| TopicConfigError(format!("unknown topic configuration {name}")))?;
        self.put(known, &known.parse(name, value)?);
        Ok(())
    }

    /// What holds between keys.
    ///
    /// # Errors
    /// Two values that contradict each other.
    pub fn check_together(&self) -> Result<(), TopicConfigError> {
        let [least, most] =
            [keys::MIN_COMPACTION_LAG_MS, keys::MAX_COMPACTION_LAG_MS].map(|key| self.get(key));
        if least > most {
            return Err(TopicConfigError(format!(
                "min.compaction.lag.ms is {least}; allowed is 0 to max.compaction.lag.ms, {most}"
            )));
        }
        if self.is_tiered {
            self.check_tiers()
        } else {
            Ok(())
        }
    }

    /// The configuration of the topic of offsets: it is shown as compacted, as tools expect,
    /// though its coordinator does that. The store keeps everything that the coordinator does not
    /// delete, whatever the node's defaults are.
    pub fn set_offsets_topic(&mut self) {
        for (name, value) in OFFSETS_TOPIC_CONFIG {
            self.put(find(name).expect("it is one of Kafka's keys"), value);
        }
        self.compacts = false;
        self.is_tiered = false;
        self.retention_ms = -1;
        self.retention_bytes = -1;
    }

    fn put(&mut self, key: &ConfigKey, value: &str) {
        Arc::make_mut(&mut self.values).insert(key.name, value.into());
        (key.set_fields)(self);
    }

    /// The value of a key as text: what was set, else the built-in default.
    #[must_use]
    pub fn value(&self, key: &ConfigKey) -> String {
        let text = self.values.get(key.name);
        text.map_or(key.default, Arc::as_ref).to_owned()
    }

    /// The value of a key: what was set, else the built-in default.
    #[must_use]
    pub fn get<T: FromStr<Err: std::fmt::Debug>>(&self, key: TypedKey<T>) -> T {
        let text = self.values.get(key.name).map_or(key.default, Arc::as_ref);
        text.parse().expect("the key's rule has checked the value")
    }

    /// `min.insync.replicas`.
    #[must_use]
    pub fn min_insync(&self) -> usize {
        self.get(keys::MIN_INSYNC_REPLICAS) as usize
    }

    /// The level for [`TopicConfig::codec`], if that has levels.
    #[must_use]
    pub fn compression_level(&self) -> Option<i32> {
        match self.codec? {
            Codec::Gzip => Some(self.get(keys::COMPRESSION_GZIP_LEVEL)),
            Codec::Zstd => Some(self.get(keys::COMPRESSION_ZSTD_LEVEL)),
            Codec::None | Codec::Snappy | Codec::Lz4 => None,
        }
    }

    /// `unclean.leader.election.enable`.
    #[must_use]
    pub fn allows_unclean(&self) -> bool {
        self.get(keys::UNCLEAN_LEADER_ELECTION_ENABLE)
    }

    /// What the store needs of it.
    #[must_use]
    pub fn log_config(&self) -> LogConfig {
        // The leader of a tiered log applies retention itself, as far as the records are uploaded.
        let deletes =
            self.deletes && (self.compacts || !self.is_tiered) && !self.is_being_restored();
        LogConfig {
            segment_bytes: self.segment_bytes,
            segment_ms: self.segment_ms,
            retention_ms: if deletes { self.retention_ms } else { -1 },
            retention_bytes: if deletes { self.retention_bytes } else { -1 },
            floor_ms: self.floor_ms,
            index_interval_bytes: self.index_interval_bytes,
            verify_on_fetch: self.verify_on_fetch,
        }
    }
}

impl ConfigKey {
    /// Why the key has no effect here, if it has none.
    #[must_use]
    pub fn why_ineffective(&self) -> Option<&'static str> {
        self.documentation.strip_prefix(highwater_wire::NO_EFFECT)
    }

    /// The value that a text stands for, written as Kafka shows it: without blanks around it, `true`
    /// for `TRUE`. `called` is the key's name where the text was given.
    ///
    /// # Errors
    /// The name, the value and what is allowed.
    pub fn parse(&self, called: &str, value: &str) -> Result<String, TopicConfigError> {
        if value.len() > STRING_BYTES_MAX {
            let bytes = value.len();
            return Err(TopicConfigError(format!(
                "{called} has {bytes} bytes; allowed are {STRING_BYTES_MAX}"
            )));
        }
        let value = value.trim();
        self.parsed(value).ok_or_else(|| {
            let allowed = self.rule.allowed() + super::units::hint(self.name, value);
            TopicConfigError(format!("{called} is {value:?}; allowed is {allowed}"))
        })
    }

    /// The allowed value that is closest to a number outside the key's range.
    #[must_use]
    pub fn nearest(&self, value: &str) -> Option<String> {
        let (Rule::Range(low, high) | Rule::RangeOr(low, high, _)) = self.rule else {
            return None;
        };
        Some(
            value
                .trim()
                .parse::<i64>()
                .ok()?
                .clamp(low, high)
                .to_string(),
        )
    }

    fn parsed(&self, value: &str) -> Option<String> {
        let number = || super::units::number(self.name, value);
        let within = |low, high| number().filter(|number| (low..=high).contains(number));
        match self.rule {
            Rule::Range(low, high) => within(low, high).map(|number| number.to_string()),
            Rule::RangeOr(low, high, other) => within(low, high)
                .or(within(other, other))
                .map(|number| number.to_string()),
            Rule::OneOf(values) => values.contains(&value).then(|| value.to_string()),
            Rule::CleanupPolicy if value.is_empty() => Some(String::new()),
            Rule::CleanupPolicy => {
                let mut policies = Vec::new();
                for policy in value.split(',').map(str::trim) {
                    if !policies.contains(&policy) {
                        policies.push(["compact", "delete"].into_iter().find(|it| *it == policy)?);
                    }
                }
                Some(policies.join(","))
            }
            Rule::Keys if value.is_empty() => Some(String::new()),
            Rule::Keys => {
                let names = value.split(',').map(|name| Some(find(name.trim())?.name));
                let names: BTreeSet<&str> = names.collect::<Option<_>>()?;
                Some(Vec::from_iter(names).join(","))
            }
            Rule::Racks if value.is_empty() => Some(String::new()),
            Rule::Racks => {
                let racks = Vec::from_iter(value.split(',').map(str::trim));
                let is_name = |rack: &&str| !rack.is_empty() && !rack.contains(char::is_control);
                let is_valid = racks.len() <= LEADER_RACKS_MAX
                    && racks.iter().all(is_name)
                    && BTreeSet::from_iter(&racks).len() == racks.len();
                is_valid.then(|| racks.join(","))
            }
            Rule::Boolean => {
                let value = value.to_ascii_lowercase();
                (value == "true" || value == "false").then_some(value)
            }
            Rule::Ratio => {
                let ratio = value.parse::<f64>().ok();
                let is_ratio = ratio.is_some_and(|ratio| (0.0..=1.0).contains(&ratio));
                is_ratio.then(|| value.to_string())
            }
            Rule::Replicas => {
                let is_number =
                    |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
                let is_replica = |replica: &str| {
                    let pair = replica.trim().split_once(':');
                    pair.is_some_and(|(partition, broker)| {
                        is_number(partition) && is_number(broker)
                    })
                };
                let fits = value.is_empty() || value == "*" || value.split(',').all(is_replica);
                fits.then(|| value.to_string())
            }
        }
    }
}

impl Rule {
    /// What is allowed, for the error about another value.
    fn allowed(self) -> String {
        match self {
            Rule::Range(low, high) => format!("{low} to {high}"),
            Rule::RangeOr(low, high, other) => format!("{low} to {high}, or {other}"),
            Rule::OneOf(values) => values.join(", "),
            Rule::CleanupPolicy => {
                "delete, compact, both, or an empty list to keep everything".to_string()
            }
            Rule::Boolean => "true or false".to_string(),

            Rule::Keys => "a list of topic keys".to_string(),
            Rule::Racks => format!("a list of at most {LEADER_RACKS_MAX} different racks"),
            Rule::Ratio => "0.0 to 1.0".to_string(),
            Rule::Replicas => "* or a list of PARTITION:BROKER".to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_passes_its_own_rule() {
        for key in KEYS {
            let parsed = key.parse(key.name, key.default);
            assert_eq!(parsed.as_deref(), Ok(key.default), "{}", key.name);
        }
    }

    #[test]
    fn every_allowed_value_fits_the_type_of_its_key() {
        for key in KEYS {
            let fits = match (key.kind, key.rule) {
                (ConfigType::Int, Rule::Range(low, high) | Rule::RangeOr(low, high, _)) => {
                    i32::try_from(low).is_ok() && i32::try_from(high).is_ok()
                }
                (ConfigType::Long, Rule::Range(..))
                | (ConfigType::Double, Rule::Ratio)
                | (ConfigType::Boolean, Rule::Boolean)
                | (ConfigType::String | ConfigType::List, _) => true,
                _ => false,
            };
            assert!(fits, "{key:?}");
        }
    }

    #[test]
    fn the_policy_decides_on_compaction_and_retention_in_any_order() {
        for (policy, compacts, deletes) in [
            ("delete", false, true),
            ("compact", true, false),
            ("compact,delete", true, true),
            ("delete, compact", true, true),
        ] {
            let mut config = TopicConfig::default();
            config.set("cleanup.policy", policy).expect("allowed");
            let found = (config.compacts, config.log_config().retention_ms >= 0);
            assert_eq!(found, (compacts, deletes), "{policy}");
        }
    }

    #[test]
    fn the_topic_of_offsets_keeps_everything_and_is_shown_as_compacted() {
        let mut config = TopicConfig::default();
        config.set("retention.bytes", "4096").expect("allowed");
        config.set_offsets_topic();
        let log = config.log_config();
        assert_eq!((log.retention_ms, log.retention_bytes), (-1, -1));
        assert_eq!(log.segment_bytes, 104_857_600);
        let policy = find("cleanup.policy").expect("known");
        assert_eq!(config.value(policy), "compact");
    }

    #[test]
    fn values_are_parsed_and_kept_as_text() {
        let mut config = TopicConfig::default();
        config.set("retention.ms", "-1").expect("allowed");
        config
            .set("message.timestamp.type", "LogAppendTime")
            .expect("allowed");
        assert_eq!((config.retention_ms, config.log_append_time), (-1, true));
        let key = find("retention.ms").expect("known");
        assert_eq!(config.value(key), "-1");
        assert!(config.set("segment.bytes", "12").is_err());
        assert!(config.set("segment.colour", "blue").is_err());
    }
    /// Every key that DescribeConfigs of Kafka 4.2.0 shows of a new topic, with its value there.
    const KAFKA_DEFAULTS: [(&str, &str); 37] = [
        ("cleanup.policy", "delete"),
        ("compression.gzip.level", "-1"),
        ("compression.lz4.level", "9"),
        ("compression.type", "producer"),
        ("compression.zstd.level", "3"),
        ("delete.retention.ms", "86400000"),
        ("file.delete.delay.ms", "60000"),
        ("flush.messages", "9223372036854775807"),
        ("flush.ms", "9223372036854775807"),
        ("follower.replication.throttled.replicas", ""),
        ("index.interval.bytes", "4096"),
        ("leader.replication.throttled.replicas", ""),
        ("local.retention.bytes", "-2"),
        ("local.retention.ms", "-2"),
        ("max.compaction.lag.ms", "9223372036854775807"),
        ("max.message.bytes", "1048588"),
        ("message.timestamp.after.max.ms", "3600000"),
        ("message.timestamp.before.max.ms", "9223372036854775807"),
        ("message.timestamp.type", "CreateTime"),
        ("min.cleanable.dirty.ratio", "0.5"),
        ("min.compaction.lag.ms", "0"),
        ("min.insync.replicas", "1"),
        ("mirror.local.keys", ""),
        ("preallocate", "false"),
        ("remote.log.copy.disable", "false"),
        ("remote.log.delete.on.disable", "false"),
        ("record.validation", "full"),
        ("remote.storage.enable", "false"),
        ("retention.bytes", "-1"),
        ("retention.floor.ms", "0"),
        ("retention.ms", "604800000"),
        ("segment.bytes", "1073741824"),
        ("segment.index.bytes", "10485760"),
        ("segment.jitter.ms", "0"),
        ("segment.ms", "604800000"),
        ("unclean.leader.election.enable", "false"),
        ("verify.on.fetch", "false"),
    ];

    #[test]
    fn a_copy_of_a_kafka_topic_is_taken_as_it_is() {
        let mut config = TopicConfig::default();
        for (name, value) in KAFKA_DEFAULTS {
            config.set(name, value).expect("taken");
            assert_eq!(config.value(find(name).expect("known")), value);
        }
        let is_listed = |key: &str| KAFKA_DEFAULTS.iter().any(|(name, _)| *name == key);
        let others = KEYS
            .iter()
            .map(|key| key.name)
            .filter(|key| !is_listed(key));
        assert_eq!(Vec::from_iter(others), ["leader.racks"]);
        config.values = Arc::default();
        assert_eq!(config, TopicConfig::default());
    }

    #[test]
    fn values_are_read_as_kafka_reads_them() {
        let taken = [
            ("compression.type", "uncompressed", "uncompressed"),
            ("compression.gzip.level", "9", "9"),
            ("preallocate", " TRUE ", "true"),
            ("unclean.leader.election.enable", "True", "true"),
            ("min.insync.replicas", "2", "2"),
            ("cleanup.policy", "", ""),
            (
                "mirror.local.keys",
                "segment.ms, flush.ms,segment.ms",
                "flush.ms,segment.ms",
            ),
            ("cleanup.policy", "delete, delete", "delete"),
            ("retention.bytes", "-5", "-5"),
            ("segment.ms", "+60000", "60000"),
            (
                "leader.replication.throttled.replicas",
                "0:1,1:1",
                "0:1,1:1",
            ),
        ];
        for (name, value, shown) in taken {
            let mut config = TopicConfig::default();
            config.set(name, value).expect("taken");
            assert_eq!(config.value(find(name).expect("known")), shown);
        }
        let refused = [
            ("compression.type", "brotli"),
            ("compression.gzip.level", "0"),
            ("cleanup.policy", "compact,squeeze"),
            ("cleanup.policy", "delete,"),
            ("remote.storage.enable", "s3"),
            ("preallocate", "yes"),
            ("mirror.local.keys", "retention"),
            ("leader.replication.throttled.replicas", "1"),
        ];
        for (name, value) in refused {
            let error = TopicConfig::default()
                .set(name, value)
                .expect_err("refused");
            assert!(
                error
                    .0
                    .starts_with(&format!("{name} is {value:?}; allowed is"))
            );
        }
    }

    #[test]
    fn values_beyond_what_the_store_can_do_count_as_the_nearest_it_can() {
        let mut config = TopicConfig::default();
        config.set("max.message.bytes", "209715200").expect("taken");
        config.set("index.interval.bytes", "0").expect("taken");
        assert_eq!(config.max_message_bytes, 104_857_600);
        assert_eq!(config.index_interval_bytes, 512);
        config
            .set("index.interval.bytes", "2147483647")
            .expect("taken");
        assert_eq!(config.index_interval_bytes, 1 << 20);
    }

    #[test]
    fn without_a_cleanup_policy_nothing_is_deleted() {
        let mut config = TopicConfig::default();
        config.set("retention.ms", "5").expect("allowed");
        config.set("retention.bytes", "5").expect("allowed");
        config.set("cleanup.policy", "").expect("allowed");
        let log = config.log_config();
        assert_eq!((log.retention_ms, log.retention_bytes), (-1, -1));
    }
}
