//! The table of topic keys, under Kafka's names. A row has the type, the default, the allowed values, the
//! broker key for its default, the fields of [`TopicConfig`] that it sets, and its documentation.

use std::marker::PhantomData;

use highwater_base::limits::FRAME_BYTES_MAX;
use highwater_wire::compression::Codec;

use super::{ConfigKey, ConfigType, Rule, TopicConfig, TypedKey};

// The Rust type for each variant of `ConfigType`.
type Boolean = bool;
type Int = i32;
type Long = i64;
type Double = f64;
type List = String;

const LONG_MAX: i64 = i64::MAX;
const INT_MAX: i64 = i32::MAX as i64;

macro_rules! keys {
    ($($constant:ident: $kind:ident $name:literal = $default:literal, $rule:expr,
        $(broker $broker:literal,)? $(sets $sets:expr,)? $documentation:literal;)*) => {
        $(#[doc = $documentation]
        pub const $constant: TypedKey<$kind> = TypedKey {
            name: $name,
            default: $default,
            value: PhantomData,
        };)*

        /// Every key, in the order of DescribeConfigs.
        pub const KEYS: &[ConfigKey] = &[$(ConfigKey {
            name: $name,
            kind: ConfigType::$kind,
            default: $default,
            broker_name: [$($broker)?].first().copied(),
            documentation: $documentation,
            rule: $rule,
            set_fields: |_config| {$(
                let sets: fn(&mut TopicConfig, $kind) = $sets;
                sets(_config, _config.get($constant));
            )?},
        }),*];
    };
}

/// `None` for `producer`.
fn codec_of(name: &str) -> Option<Codec> {
    if name == "uncompressed" {
        return Some(Codec::None);
    }
    Codec::ALL.into_iter().find(|codec| codec.name() == name)
}

keys! {
    CLEANUP_POLICY: List "cleanup.policy" = "delete", Rule::CleanupPolicy, broker "log.cleanup.policy",
        sets |it, list| (it.compacts, it.deletes) = (list.contains("compact"), list.contains("delete")),
        "delete removes old segments by retention, compact keeps the last record of each key, and an \
         empty list keeps everything. Both may be listed.";
    COMPRESSION_GZIP_LEVEL: Int "compression.gzip.level" = "-1", Rule::RangeOr(1, 9, -1),
        broker "compression.gzip.level",
        "The level at which compression.type=gzip compresses; -1 is 6.";
    COMPRESSION_LZ4_LEVEL: Int "compression.lz4.level" = "9", Rule::Range(1, 17),
        broker "compression.lz4.level",
        "No effect: the broker compresses with the only level of its lz4 library.";
    COMPRESSION_TYPE: String "compression.type" = "producer",
        Rule::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        broker "compression.type",
        sets |it, name| it.codec = codec_of(&name),
        "The codec of stored batches. The broker compresses a batch again if it arrives with another; \
         producer keeps each as it is.";
    COMPRESSION_ZSTD_LEVEL: Int "compression.zstd.level" = "3", Rule::Range(-131_072, 22),
        broker "compression.zstd.level",
        "The level at which compression.type=zstd compresses.";
    DELETE_RETENTION_MS: Long "delete.retention.ms" = "86400000", Rule::Range(0, LONG_MAX),
        broker "log.cleaner.delete.retention.ms",
        "How long every replica keeps a tombstone after it was first compacted.";
    FILE_DELETE_DELAY_MS: Long "file.delete.delay.ms" = "60000", Rule::Range(0, LONG_MAX),
        broker "log.segment.delete.delay.ms",
        "No effect: a file being read stays readable until its last reader is done.";
    FLUSH_MESSAGES: Long "flush.messages" = "1", Rule::Range(1, LONG_MAX),
        broker "log.flush.interval.messages",
        "No effect: a node syncs every record before it acknowledges it.";
    FLUSH_MS: Long "flush.ms" = "0", Rule::Range(0, LONG_MAX), broker "log.flush.interval.ms",
        "No effect: a node syncs every record before it acknowledges it.";
    INDEX_INTERVAL_BYTES: Int "index.interval.bytes" = "4096", Rule::Range(0, INT_MAX),
        broker "log.index.interval.bytes",
        sets |it, bytes| it.index_interval_bytes = bytes.clamp(512, 1 << 20) as usize,
        "Bytes of log between two entries of the offset index. Less than 512 counts as 512, more \
         than 1048576 as 1048576.";
    LEADER_RACKS: List "leader.racks" = "", Rule::Racks, broker "leader.racks",
        sets |it, list| it.leader_racks = list.split_terminator(',').map(str::to_owned).collect(),
        "The racks that should lead the partitions, the best first. Other racks lead only while none of \
         these has a replica in sync. An empty list spreads the leaders over all racks.";
    LOCAL_RETENTION_BYTES: Long "local.retention.bytes" = "-2", Rule::Range(-2, LONG_MAX),
        broker "log.local.retention.bytes",
        "With remote.storage.enable: bytes that a replica keeps of what is uploaded. -2 is \
         retention.bytes.";
    LOCAL_RETENTION_MS: Long "local.retention.ms" = "-2", Rule::Range(-2, LONG_MAX),
        broker "log.local.retention.ms",
        "With remote.storage.enable: how long a replica keeps uploaded records. -2 is retention.ms.";
    MAX_MESSAGE_BYTES: Int "max.message.bytes" = "1048588", Rule::Range(0, INT_MAX),
        broker "message.max.bytes",
        sets |it, bytes| it.max_message_bytes = (bytes as usize).min(FRAME_BYTES_MAX),
        "Largest record batch accepted, in bytes, header included. More than 104857600 counts as \
         104857600.";
    MESSAGE_TIMESTAMP_AFTER_MAX_MS: Long "message.timestamp.after.max.ms" = "3600000",
        Rule::Range(0, LONG_MAX), broker "log.message.timestamp.after.max.ms",
        sets |it, ms| it.timestamp_after_max_ms = ms,
        "How far a record's timestamp may lie ahead of the broker's clock.";
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS: Long "message.timestamp.before.max.ms" = "9223372036854775807",
        Rule::Range(0, LONG_MAX), broker "log.message.timestamp.before.max.ms",
        sets |it, ms| it.timestamp_before_max_ms = ms,
        "How far a record's timestamp may lie behind the broker's clock.";
    MESSAGE_TIMESTAMP_TYPE: String "message.timestamp.type" = "CreateTime",
        Rule::OneOf(&["CreateTime", "LogAppendTime"]), broker "log.message.timestamp.type",
        sets |it, name| it.log_append_time = name == "LogAppendTime",
        "Whether records carry the producer's time or the broker's append time.";
    MIN_INSYNC_REPLICAS: Int "min.insync.replicas" = "1", Rule::Range(1, INT_MAX),
        broker "min.insync.replicas",
        "Replicas that must have a record on disk before acks=all is acknowledged. A majority is \
         needed anyway; a value above the number of replicas counts as that number.";
    MIRROR_LOCAL_KEYS: List "mirror.local.keys" = "", Rule::Keys,
        "The settings of a mirror's copy that no longer follow the source. A change on the copy and the \
         way back add to it, and a promotion clears it.";
    PREALLOCATE: Boolean "preallocate" = "true", Rule::Boolean, broker "log.preallocate",
        "No effect: segments are always prepared ahead.";
    RECORD_VALIDATION: String "record.validation" = "full", Rule::OneOf(&["full", "uncompressed"]),
        broker "log.record.validation",
        sets |it, name| it.walks_compressed = name == "full",
        "Whether the broker validates the records of compressed batches. uncompressed skips \
         decompression and trusts the batch header: a wrong header misleads retention and \
         timestamp lookups, and unreadable batches are stored.";
    RETENTION_BYTES: Long "retention.bytes" = "-1", Rule::Range(i64::MIN, LONG_MAX),
        broker "log.retention.bytes",
        sets |it, bytes| it.retention_bytes = bytes,
        "Bytes a partition keeps; older segments are deleted. -1 keeps all.";
    RETENTION_FLOOR_MS: Long "retention.floor.ms" = "0", Rule::Range(0, LONG_MAX),
        sets |it, ms| it.floor_ms = ms,
        "No setting or request deletes a record that is younger than this, and the topic cannot be \
         deleted. Only a super user lowers it. 0 is no floor.";
    RETENTION_MS: Long "retention.ms" = "604800000", Rule::Range(-1, LONG_MAX), broker "log.retention.ms",
        sets |it, ms| it.retention_ms = ms,
        "How long records are kept, in milliseconds. -1 keeps all.";
    SEGMENT_BYTES: Int "segment.bytes" = "1073741824", Rule::Range(1 << 20, INT_MAX),
        broker "log.segment.bytes",
        sets |it, bytes| it.segment_bytes = (bytes as u64).next_multiple_of(4096),
        "Largest size of one segment file.";
    SEGMENT_INDEX_BYTES: Int "segment.index.bytes" = "10485760", Rule::Range(4, INT_MAX),
        broker "log.index.size.max.bytes",
        "No effect: index files grow as needed.";
    SEGMENT_JITTER_MS: Long "segment.jitter.ms" = "0", Rule::Range(0, LONG_MAX),
        broker "log.roll.jitter.ms",
        "No effect: rolling a segment causes no burst of I/O.";
    SEGMENT_MS: Long "segment.ms" = "604800000", Rule::Range(1, LONG_MAX), broker "log.roll.ms",
        sets |it, ms| it.segment_ms = ms,
        "Age after which a segment is closed even if it is not full.";
    VERIFY_ON_FETCH: Boolean "verify.on.fetch" = "false", Rule::Boolean,
        sets |it, is_on| it.verify_on_fetch = is_on,
        "Whether every fetch from a file reads the device, instead of using history that is \
         cached. Slower, but corruption never closes a connection.";
    MIN_CLEANABLE_DIRTY_RATIO: Double "min.cleanable.dirty.ratio" = "0.5", Rule::Ratio,
        broker "log.cleaner.min.cleanable.ratio",
        "The share of a partition that must be uncompacted before a pass begins.";
    MIN_COMPACTION_LAG_MS: Long "min.compaction.lag.ms" = "0", Rule::Range(0, LONG_MAX),
        broker "log.cleaner.min.compaction.lag.ms",
        "Records younger than this are not compacted.";
    MAX_COMPACTION_LAG_MS: Long "max.compaction.lag.ms" = "9223372036854775807", Rule::Range(1, LONG_MAX),
        broker "log.cleaner.max.compaction.lag.ms",
        "A pass begins once a record has stayed uncompacted for this long, whatever the dirty ratio is.";
    UNCLEAN_LEADER_ELECTION_ENABLE: Boolean "unclean.leader.election.enable" = "false", Rule::Boolean,
        broker "unclean.leader.election.enable",
        "Whether the best running replica becomes leader after 10 s without one, which may lose \
         acknowledged records.";
    LEADER_REPLICATION_THROTTLED_REPLICAS: List "leader.replication.throttled.replicas" = "",
        Rule::Replicas,
        "Leaders to which leader.replication.throttled.rate applies during a reassignment, as \
         PARTITION:BROKER, or * for all.";
    FOLLOWER_REPLICATION_THROTTLED_REPLICAS: List "follower.replication.throttled.replicas" = "",
        Rule::Replicas,
        "Replicas to which follower.replication.throttled.rate applies during a reassignment, as \
         PARTITION:BROKER, or * for all.";
    REMOTE_LOG_COPY_DISABLE: Boolean "remote.log.copy.disable" = "false", Rule::Boolean,
        "Stops uploads. The bucket still serves what it has.";
    REMOTE_LOG_DELETE_ON_DISABLE: Boolean "remote.log.delete.on.disable" = "false", Rule::Boolean,
        "Allows turning remote.storage.enable off, which deletes the topic's objects.";
    REMOTE_STORAGE_ENABLE: Boolean "remote.storage.enable" = "false", Rule::Boolean,
        sets |it, is_on| it.is_tiered = is_on,
        "Whether the topic is uploaded to the bucket of tier_url. For a compacted topic that is a backup.";
}
