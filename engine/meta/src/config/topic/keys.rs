//! The table of topic keys, under Kafka's names: type, default, what is accepted, and what it does here.

use super::{ConfigKey, ConfigType, Rule, key};

const LONG_MAX: i64 = i64::MAX;
const INT_MAX: i64 = i32::MAX as i64;

/// Every key, in name order.
pub const KEYS: &[ConfigKey] = &[
    key(
        "cleanup.policy",
        ConfigType::List,
        "delete",
        Rule::CleanupPolicy,
        "delete removes old segments by retention, compact keeps the last record of each key, and an \
         empty list keeps everything. Both may be listed.",
    ),
    key(
        "compression.gzip.level",
        ConfigType::Int,
        "-1",
        Rule::RangeOr(1, 9, -1),
        "The level at which compression.type=gzip compresses; -1 is 6.",
    ),
    key(
        "compression.lz4.level",
        ConfigType::Int,
        "9",
        Rule::Range(1, 17),
        "No effect: the broker compresses with the only level of its lz4 library.",
    ),
    key(
        "compression.type",
        ConfigType::String,
        "producer",
        Rule::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        "The codec of stored batches. The broker compresses a batch again if it arrives with another; \
         producer keeps each as it is.",
    ),
    key(
        "compression.zstd.level",
        ConfigType::Int,
        "3",
        Rule::Range(-131_072, 22),
        "The level at which compression.type=zstd compresses.",
    ),
    key(
        "delete.retention.ms",
        ConfigType::Long,
        "86400000",
        Rule::Range(0, LONG_MAX),
        "How long every replica keeps a tombstone after it was first compacted.",
    ),
    key(
        "file.delete.delay.ms",
        ConfigType::Long,
        "60000",
        Rule::Range(0, LONG_MAX),
        "No effect: a file being read stays readable until its last reader is done.",
    ),
    key(
        "flush.messages",
        ConfigType::Long,
        "1",
        Rule::Range(1, LONG_MAX),
        "No effect: a node syncs every record before it acknowledges it.",
    ),
    key(
        "flush.ms",
        ConfigType::Long,
        "0",
        Rule::Range(0, LONG_MAX),
        "No effect: a node syncs every record before it acknowledges it.",
    ),
    key(
        "index.interval.bytes",
        ConfigType::Int,
        "4096",
        Rule::Range(0, INT_MAX),
        "Bytes of log between two entries of the offset index. Less than 512 counts as 512, more \
         than 1048576 as 1048576.",
    ),
    key(
        "local.retention.bytes",
        ConfigType::Long,
        "-2",
        Rule::Range(-2, LONG_MAX),
        "No effect: it belongs to tiered storage.",
    ),
    key(
        "local.retention.ms",
        ConfigType::Long,
        "-2",
        Rule::Range(-2, LONG_MAX),
        "No effect: it belongs to tiered storage.",
    ),
    key(
        "max.message.bytes",
        ConfigType::Int,
        "1048588",
        Rule::Range(0, INT_MAX),
        "Largest record batch accepted, in bytes, header included. More than 104857600 counts as \
         104857600.",
    ),
    key(
        "message.timestamp.after.max.ms",
        ConfigType::Long,
        "3600000",
        Rule::Range(0, LONG_MAX),
        "How far a record's timestamp may lie ahead of the broker's clock.",
    ),
    key(
        "message.timestamp.before.max.ms",
        ConfigType::Long,
        "9223372036854775807",
        Rule::Range(0, LONG_MAX),
        "How far a record's timestamp may lie behind the broker's clock.",
    ),
    key(
        "message.timestamp.type",
        ConfigType::String,
        "CreateTime",
        Rule::OneOf(&["CreateTime", "LogAppendTime"]),
        "Whether records carry the producer's time or the broker's append time.",
    ),
    key(
        "min.insync.replicas",
        ConfigType::Int,
        "1",
        Rule::Range(1, INT_MAX),
        "Replicas that must have a record on disk before acks=all is acknowledged. A majority is \
         needed anyway; a value above the number of replicas counts as that number.",
    ),
    key(
        "preallocate",
        ConfigType::Boolean,
        "true",
        Rule::Boolean,
        "No effect: segments are always prepared ahead.",
    ),
    key(
        "record.validation",
        ConfigType::String,
        "full",
        Rule::OneOf(&["full", "uncompressed"]),
        "Whether the broker validates the records of compressed batches. uncompressed skips \
         decompression and trusts the batch header: a wrong header misleads retention and \
         timestamp lookups, and unreadable batches are stored.",
    ),
    key(
        "retention.bytes",
        ConfigType::Long,
        "-1",
        Rule::Range(i64::MIN, LONG_MAX),
        "Bytes a partition keeps; older segments are deleted. -1 keeps all.",
    ),
    key(
        "retention.ms",
        ConfigType::Long,
        "604800000",
        Rule::Range(-1, LONG_MAX),
        "How long records are kept, in milliseconds. -1 keeps all.",
    ),
    key(
        "segment.bytes",
        ConfigType::Int,
        "1073741824",
        Rule::Range(1 << 20, INT_MAX),
        "Largest size of one segment file.",
    ),
    key(
        "segment.index.bytes",
        ConfigType::Int,
        "10485760",
        Rule::Range(4, INT_MAX),
        "No effect: index files grow as needed.",
    ),
    key(
        "segment.jitter.ms",
        ConfigType::Long,
        "0",
        Rule::Range(0, LONG_MAX),
        "No effect: rolling a segment causes no burst of I/O.",
    ),
    key(
        "segment.ms",
        ConfigType::Long,
        "604800000",
        Rule::Range(1, LONG_MAX),
        "Age after which a segment is closed even if it is not full.",
    ),
    key(
        "verify.on.fetch",
        ConfigType::Boolean,
        "false",
        Rule::Boolean,
        "Whether every fetch from a file reads the device and sends from memory, instead of verifying the \
         page cache and using sendfile. Slower, but corruption never closes a connection.",
    ),
    key(
        "min.cleanable.dirty.ratio",
        ConfigType::Double,
        "0.5",
        Rule::Ratio,
        "The share of a partition that must be uncompacted before a pass begins.",
    ),
    key(
        "min.compaction.lag.ms",
        ConfigType::Long,
        "0",
        Rule::Range(0, LONG_MAX),
        "Records younger than this are not compacted.",
    ),
    key(
        "max.compaction.lag.ms",
        ConfigType::Long,
        "9223372036854775807",
        Rule::Range(1, LONG_MAX),
        "A pass begins once a record has stayed uncompacted for this long, whatever the dirty ratio is.",
    ),
    key(
        "unclean.leader.election.enable",
        ConfigType::Boolean,
        "false",
        Rule::Boolean,
        "Whether the best running replica becomes leader after 10 s without one, which may lose \
         acknowledged records.",
    ),
    key(
        "leader.replication.throttled.replicas",
        ConfigType::List,
        "",
        Rule::Replicas,
        "Leaders to which leader.replication.throttled.rate applies during a reassignment, as \
         PARTITION:BROKER, or * for all.",
    ),
    key(
        "follower.replication.throttled.replicas",
        ConfigType::List,
        "",
        Rule::Replicas,
        "Replicas to which follower.replication.throttled.rate applies during a reassignment, as \
         PARTITION:BROKER, or * for all.",
    ),
    key(
        "remote.log.copy.disable",
        ConfigType::Boolean,
        "false",
        Rule::Boolean,
        "No effect: it belongs to tiered storage.",
    ),
    key(
        "remote.log.delete.on.disable",
        ConfigType::Boolean,
        "false",
        Rule::Boolean,
        "No effect: it belongs to tiered storage.",
    ),
    key(
        "remote.storage.enable",
        ConfigType::Boolean,
        "false",
        Rule::Off,
        "Tiered storage is not supported.",
    ),
];
