//! The rules about the copies outside the cluster: the bucket and mirrors.

use highwater_health::Severity::{Critical, Notice, Warning};
use highwater_health::names;

use super::{Evidence, Finding, Rule, counted, listed, rule, some_names, when};
use crate::node::MirrorFigures;

const UPLOAD_LAG_MS_MAX: u64 = 3_600_000;
const DISK_SECONDS_MIN: u64 = 6 * 3600;
const BUCKET_ERRORS_MAX: u64 = 10;
const MIRROR_LAG_MS_MAX: i64 = 60_000;

/// Every node has the figures of all mirrors, so only the controller reports on them.
fn mirrors(it: &Evidence<'_>, is_affected: fn(&MirrorFigures) -> bool) -> Vec<MirrorFigures> {
    let is_controller = it.cluster.coordinator == Some(it.now.node.node_id);
    let all = it.now.node.mirrors.lock().ok().filter(|_| is_controller);
    let affected = all
        .iter()
        .flat_map(|all| all.iter())
        .filter(|it| is_affected(it));
    affected.cloned().collect()
}

fn named(what: &str, mirrors: &[MirrorFigures]) -> Option<Finding> {
    listed(what, mirrors.iter().map(|mirror| &mirror.name))
}

pub(super) const RULES: &[Rule] = &[
    rule(
        "bucket-failing",
        Warning,
        "Records stay on the disk, and older ones may be unreadable. `highwater topic describe` or the \
         node's log has the reason.",
        |it| {
            if let Some(core) = it.now.cores.iter().find(|core| core.tier.catalog_fails) {
                // A topic without new records makes no request that could fail, but cannot be read either.
                return Some(Finding {
                    topics: some_names(core.tier.cut_off_topics.iter().map(String::as_str)),
                    ..when(true, "It cannot use its bucket.")?
                });
            }
            let cause = "It cannot read or write some objects of its bucket.";
            let named = it.of_topics(cause, |topic| topic.tier_failing > 0);
            named.or(when(it.sum(|core| core.tier.failing_partitions) > 0, cause))
        },
    ),
    rule(
        "partitions-held",
        Critical,
        "`highwater topic describe` has the reason.",
        |it| {
            let count = it.sum(|core| core.tier.blocked_partitions);
            let found = counted("Partitions that wait for their bucket", count)?;
            it.of_topics(&found.cause, |topic| topic.tier_blocked > 0)
                .or(Some(found))
        },
    ),
    rule(
        names::BUCKET_READ_ONLY,
        Warning,
        "`highwater cluster status` has the reason, and `highwater tier claim` takes the bucket over.",
        |it| {
            let core = it.now.cores.iter().find(|core| core.tier.is_read_only)?;
            Some(Finding {
                topics: some_names(core.tier.cut_off_topics.iter().map(String::as_str)),
                ..when(
                    true,
                    "The cluster may not write to its bucket, so nothing is uploaded.",
                )?
            })
        },
    ),
    rule(
        "bucket-outage-fills-disk",
        Critical,
        "Make the bucket reachable, or enlarge the volume.",
        |it| {
            let seconds = it
                .now
                .cores
                .iter()
                .filter_map(|core| core.tier.disk_seconds_left);
            let cause = "Uploads fail, so its disk fills within six hours.";
            when(seconds.min()? < DISK_SECONDS_MIN, cause)
        },
    ),
    rule(
        "uploads-lagging",
        Warning,
        "A restore would lack the records that are not uploaded. Check the link to the bucket.",
        |it| {
            let lag_ms = it.now.cores.iter().map(|core| core.tier.lag_ms).max()?;
            when(
                lag_ms > UPLOAD_LAG_MS_MAX,
                "Its uploads have been behind for an hour.",
            )
        },
    ),
    rule(
        "checkpoint-stale",
        Warning,
        "A restore would lose or tear transactions. The node's log has the reason.",
        |it| {
            let last = it.now.cores.first()?.tier.checkpoint?;
            let is_stale = last.is_overdue || last.left_out_partitions > 0;
            when(
                is_stale,
                "The checkpoint in the bucket is old or incomplete.",
            )
        },
    )
    .after_minutes(2),
    rule(
        "bucket-errors",
        Notice,
        "Its log names the partition, and any missing or corrupt object.",
        |it| {
            let cause = "Many of its recent requests to the bucket have failed.";
            when(it.recent.bucket_errors > BUCKET_ERRORS_MAX, cause)
        },
    ),
    rule(
        "mirror-failing",
        Warning,
        "`highwater mirror list` shows them, and `mirror describe` has the cause and the remedy.",
        |it| {
            let failing = mirrors(it, |mirror| {
                mirror.failing > 0 || mirror.faults > 0 && !mirror.is_paused
            });
            let topics = failing.iter().flat_map(|mirror| &mirror.failing_topics);
            Some(Finding {
                topics: some_names(topics.map(String::as_str)),
                // Whoever may describe one of the topics gets the cause, so it names no mirror.
                ..counted("Mirrors that do not copy everything", failing.len() as u64)?
            })
        },
    ),
    rule(
        "mirror-lagging",
        Warning,
        "A failover would lose the records of that time. See `highwater mirror describe`.",
        |it| {
            let lagging = mirrors(it, |mirror| {
                mirror.lag_ms > Some(MIRROR_LAG_MS_MAX) && !mirror.is_paused
            });
            named("Mirrors that are more than a minute behind", &lagging)
        },
    ),
    rule(
        "mirror-paused",
        Notice,
        "`highwater mirror resume` continues the copy.",
        |it| named("Paused mirrors", &mirrors(it, |mirror| mirror.is_paused)),
    ),
];
