//! The rules about the disk and the logs on it.

use highwater_health::Severity::{Critical, Notice, Warning};
use highwater_health::names;

use super::{Finding, Rule, counted, is_slow, listed, rule, some_names, when};
use crate::figures::KeptPartition;

const BARRIER_NS_MAX: u64 = 250_000_000;

pub(super) const RULES: &[Rule] = &[
    rule(
        names::DISK_FULL,
        Critical,
        "Enlarge it, shorten a retention or move partitions away; writes then resume.",
        |it| {
            counted(
                "Partitions that reject records because its disk is full",
                it.damage.disk_full,
            )
        },
    ),
    rule(
        "disk-filling",
        Warning,
        "Producers are rejected when it is full. Enlarge it, shorten a retention or add a node.",
        |it| {
            let deleted = it
                .now
                .quarantine
                .iter()
                .find(|kept| kept.reason == "deleted");
            let cause = match deleted.map_or(0, |kept| kept.bytes.div_ceil(1 << 20)) {
                0 => "Its disk is nearly full.".to_owned(),
                mib => format!(
                    "Its disk is nearly full. Deleted topics take {mib} MiB in quarantine, until the disk \
                     is full."
                ),
            };
            when(it.now.cores.first()?.is_disk_filling, cause)
        },
    ),
    rule(
        "retention-unconfirmed",
        Warning,
        "Check that it has all its former settings, and then set the retention. For the default, run \
         `highwater config set --all-brokers log.retention.ms=7d`.",
        |it| {
            when(
                it.now.cores.first()?.is_retention_unconfirmed,
                "An earlier release has not recorded its retention, so no record expires by a default.",
            )
        },
    ),
    rule(
        "retention-delayed",
        Notice,
        "Correct the producer's clock, and lower message.timestamp.after.max.ms. To free the space now, \
         run `highwater topic delete-records TOPIC --partition P --before OFFSET`.",
        |it| future_timestamps(&it.damage.kept_by_future),
    ),
    rule(
        "disk-slow",
        Notice,
        "The device is slow, shared or failing; `highwater doctor` measures it.",
        |it| {
            let cause = "More than 1% of its recent writes took over 250 ms to become durable.";
            when(is_slow(&it.recent.barrier, BARRIER_NS_MAX), cause)
        },
    ),
    rule(
        names::CORRUPT,
        Critical,
        "No other replica has supplied the records. `highwater topic describe` names the offsets.",
        |it| {
            Some(Finding {
                topics: some_names(it.damage.partitions.iter().map(|one| &one.topic[..])),
                ..counted(
                    "Corrupt partitions",
                    it.damage.offline + it.damage.with_holes,
                )?
            })
        },
    ),
    rule(
        "partitions-unverified",
        Warning,
        "Records at their ends may be missing; see HighwaterUnvouched in docs/runbooks.md.",
        |it| {
            counted(
                "Partitions whose durability marks were lost",
                it.damage.unvouched,
            )
        },
    ),
    rule(
        "unknown-topics",
        Critical,
        "`highwater log quarantine` lists them and restores them.",
        |it| {
            let unknown = it
                .now
                .quarantine
                .iter()
                .find(|kept| kept.reason == "unknown")?;
            counted(
                "Topics on its disk that its metadata does not know",
                unknown.topics,
            )
        },
    ),
    rule(
        "compaction-blocked",
        Warning,
        "Their partitions grow until a pass succeeds. `highwater topic describe` has the reason.",
        |it| {
            it.of_topics("Compaction fails.", |topic| {
                topic.compaction.as_ref().is_some_and(|it| it.blocked > 0)
            })
        },
    ),
    rule(
        "purge-delayed",
        Notice,
        "`highwater topic describe` names the node that has to catch up.",
        |it| {
            it.of_topics(
                "A replica has delayed the purge of tombstones for six hours.",
                |topic| {
                    (topic.compaction.as_ref()).is_some_and(|it| !it.purge_waits_for.is_empty())
                },
            )
        },
    )
    .after_minutes(6 * 60),
];

/// A cause names no topic, so it lists the partitions of only one.
fn future_timestamps(kept: &[KeptPartition]) -> Option<Finding> {
    let topics = some_names(kept.iter().map(|it| &it.topic[..]));
    let first = topics.first()?;
    let partitions = kept.iter().filter(|it| it.topic == *first);
    let finding = listed(
        "A record with a timestamp in the future keeps itself and all later records from expiring. In the \
         first of these topics it is in",
        partitions.map(|it| format!("partition {} before offset {}", it.partition, it.end)),
    )?;
    Some(Finding { topics, ..finding })
}
