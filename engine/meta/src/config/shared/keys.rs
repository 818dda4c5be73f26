//! The table of shared settings, and which of two values of a key keeps more.

use super::super::broker::{PRODUCER_ID_EXPIRATION, REPLICATION_FACTOR, UNDO_HOURS};
use super::super::coordinators::ID_EXPIRATION;

pub(super) const RETENTION_MS: &str = "log.retention.ms";
pub(super) const OFFSETS_RETENTION: &str = "offsets.retention.minutes";
const INT_MAX: &str = "2147483647";

/// Which of several values of a key is the safest.
#[derive(Clone, Copy, Debug)]
pub(super) enum Safest {
    Largest,
    /// A negative value means no limit; otherwise the largest.
    Unlimited,
    /// The largest number of replicas. 0 is automatic, which is safer than 1.
    Replicas,
    /// The key has two values.
    Value(&'static str),
    /// The cleanup that all policies allow.
    Policy,
    /// No value is safer. Each node uses its own, and a difference is only reported.
    Neither,
}

/// One shared setting.
#[derive(Clone, Copy, Debug)]
pub(super) struct SharedKey {
    /// Its name as a broker key.
    pub name: &'static str,
    pub safest: Safest,
    /// The value that counts for the other nodes until one of them has published its own.
    pub while_unknown: Option<&'static str>,
}

const fn key(name: &'static str, safest: Safest, while_unknown: Option<&'static str>) -> SharedKey {
    SharedKey {
        name,
        safest,
        while_unknown,
    }
}

pub(super) const KEYS: [SharedKey; 15] = [
    key(REPLICATION_FACTOR, Safest::Replicas, None),
    // A deletion stores its due time, so an assumed value must not be far too long.
    key(UNDO_HOURS, Safest::Largest, Some("24")),
    key("group.share.delivery.count.limit", Safest::Largest, None),
    key("log.cleaner.delete.retention.ms", Safest::Largest, None),
    // A short lag removes deleted values sooner, and a long one keeps more.
    key("log.cleaner.max.compaction.lag.ms", Safest::Neither, None),
    key("log.cleaner.min.compaction.lag.ms", Safest::Largest, None),
    key("log.cleanup.policy", Safest::Policy, None),
    // Retention goes by the timestamps, but LogAppendTime overwrites the producer's for good.
    key("log.message.timestamp.type", Safest::Neither, None),
    key("log.retention.bytes", Safest::Unlimited, Some("-1")),
    key(RETENTION_MS, Safest::Unlimited, Some("-1")),
    key("min.insync.replicas", Safest::Largest, None),
    key(OFFSETS_RETENTION, Safest::Largest, Some(INT_MAX)),
    key(PRODUCER_ID_EXPIRATION, Safest::Largest, Some(INT_MAX)),
    key(ID_EXPIRATION, Safest::Largest, None),
    key(
        "unclean.leader.election.enable",
        Safest::Value("false"),
        Some("false"),
    ),
];

impl Safest {
    /// The safer of two values. It is `own` if they are equally safe, or if `other` is malformed.
    pub fn safer<'a>(self, own: &'a str, other: &'a str) -> &'a str {
        if let Safest::Policy = self {
            let in_both = |word| own.contains(word) && other.contains(word);
            return match (in_both("compact"), in_both("delete")) {
                (true, true) => own,
                (true, false) => "compact",
                (false, true) => "delete",
                (false, false) => "",
            };
        }

        if self.rank(other) > self.rank(own) {
            other
        } else {
            own
        }
    }

    /// The value of a node that gives none now, and had `last` before.
    pub fn when_omitted<'a>(self, built_in: &'a str, last: &'a str) -> &'a str {
        match self {
            Safest::Neither => last,
            // The built-in policy would begin to delete by age.
            Safest::Policy if !last.contains("delete") => last,
            _ => self.safer(built_in, last),
        }
    }

    /// Higher is safer; `None` for a value that cannot be ranked.
    fn rank(self, value: &str) -> Option<i64> {
        match (self, value.parse::<i64>().ok()) {
            (Safest::Neither | Safest::Policy, _) => None,
            (Safest::Value(safest), _) => Some((value == safest).into()),
            (Safest::Unlimited, Some(..0)) => Some(i64::MAX),
            (Safest::Replicas, Some(0)) => Some(1),
            (Safest::Replicas, Some(1)) => Some(0),
            (Safest::Unlimited | Safest::Largest | Safest::Replicas, number) => number,
        }
    }
}
