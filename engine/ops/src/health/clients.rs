//! The rules about the work of clients: producers, groups, queues and transactions.

use highwater_health::Severity::{Critical, Notice, Warning};

use super::history::Progress;
use super::{Evidence, Finding, Rule, counted, is_slow, rule, some_names, when};
use crate::figures::TopicFigures;

const PRODUCE_NS_MAX: u64 = 500_000_000;
const TRANSACTION_MS_MAX: u64 = 20 * 60_000;
const ABORTED_MAX: u64 = 800_000;
const REBALANCES_MAX: i32 = 10;
/// A group's trouble counts once it has lasted for so many samples.
const TREND_SAMPLES: usize = 15;

pub(super) fn has_old_transaction(topic: &TopicFigures) -> bool {
    topic.transactions.oldest_open_ms > TRANSACTION_MS_MAX
}

pub(super) fn has_many_aborted(topic: &TopicFigures) -> bool {
    topic.transactions.aborted_max > ABORTED_MAX
}

/// A finding that names groups and their topics, if there are any.
fn of_pairs(cause: &str, pairs: &[(&str, &str)]) -> Option<Finding> {
    Some(Finding {
        groups: some_names(pairs.iter().map(|(group, _)| *group)),
        topics: some_names(pairs.iter().map(|(_, topic)| *topic)),
        ..when(!pairs.is_empty(), cause)?
    })
}

fn of_progress(it: &Evidence<'_>, cause: &str, samples: fn(&Progress) -> usize) -> Option<Finding> {
    let pairs = it.trends.iter().flat_map(|(group, trend)| {
        let topics = trend.topics.iter();
        let affected = topics.filter(move |(_, progress)| samples(progress) >= TREND_SAMPLES);
        affected.map(move |(topic, _)| (&group[..], &topic[..]))
    });
    of_pairs(cause, &Vec::from_iter(pairs))
}

pub(super) const RULES: &[Rule] = &[
    rule(
        "produce-slow",
        Notice,
        "`highwater top` shows where they waited.",
        |it| {
            let cause = "More than 1% of its recent produce requests took over 500 ms.";
            when(is_slow(&it.recent.produce, PRODUCE_NS_MAX), cause)
        },
    ),
    rule(
        "back-pressure",
        Notice,
        "That loses nothing; a faster disk ends it.",
        |it| {
            let is_frequent = it.recent.deferrals > it.recent.ms / 1000;
            when(
                is_frequent,
                "It slows producers down, because they are faster than its disk.",
            )
        },
    )
    .after_minutes(15),
    rule(
        "groups-loading",
        Warning,
        "Consumers of the groups in them wait. The node's log has the reason.",
        |it| {
            let count = it.sum(|core| core.groups.partitions_loading);
            counted(
                "Partitions of __consumer_offsets that it still loads",
                count,
            )
        },
    )
    .after_minutes(2),
    rule(
        "offsets-corrupt",
        Critical,
        "Consumers whose last commit may be lost wait; see `highwater group accept-loss`.",
        |it| {
            let count =
                it.sum(|core| core.groups.partitions_damaged + core.groups.partitions_unavailable);
            counted("Partitions of __consumer_offsets with lost commits", count)
        },
    ),
    rule(
        "transactions-corrupt",
        Critical,
        "Producers whose transactional ids are in them are rejected; see docs/transactions.md.",
        |it| {
            let count = it.sum(|core| core.transactions.corrupt_partitions);
            counted("Corrupt partitions of __transaction_state", count)
        },
    ),
    rule(
        "group-writes-failed",
        Notice,
        "Those commits and rebalances were rejected; the disk may have been full.",
        |it| {
            counted(
                "Recent writes of consumer groups that it aborted",
                it.recent.group_writes_failed,
            )
        },
    ),
    rule(
        "group-rebalancing",
        Notice,
        "Members time out, restart or cannot agree, and consume nothing meanwhile.",
        |it| {
            let restless = it
                .trends
                .iter()
                .filter(|(_, trend)| trend.rebalances() > REBALANCES_MAX);
            let pairs = Vec::from_iter(restless.map(|(group, _)| (&group[..], "")));
            of_pairs(
                "A group has rebalanced more than ten times in ten minutes.",
                &pairs,
            )
        },
    ),
    rule(
        "group-lag-growing",
        Notice,
        "Its consumers are too slow, or hang.",
        |it| {
            of_progress(it, "A group's lag has grown for 15 minutes.", |it| {
                it.growing
            })
        },
    ),
    rule(
        "group-stuck",
        Notice,
        "Its consumers have stopped, or hang.",
        |it| {
            let cause = "Records wait, but a group has committed nothing for 15 minutes.";
            of_progress(it, cause, |it| it.stuck)
        },
    ),
    rule(
        "dead-letters-waiting",
        Warning,
        "The queue stops when they fill its window. Check the group's errors.deadletterqueue.topic.name; \
         the node's log has the reason.",
        |it| {
            let stalled = it.now.cores.iter().flat_map(|core| &core.stalled_letters);
            let pairs = Vec::from_iter(stalled.map(|(group, topic)| (&group[..], &topic[..])));
            of_pairs("Dead letters cannot be written to their topic.", &pairs)
        },
    ),
    rule(
        "jobs-near-removal",
        Notice,
        "Add workers, raise the topic's retention, or delete the group if it is unused.",
        |it| {
            let near = it.now.cores.iter().flat_map(|core| &core.jobs_near_removal);
            let pairs = Vec::from_iter(near.map(|(group, topic)| (&group[..], &topic[..])));
            of_pairs(
                "Retention will soon remove jobs that a queue has not finished.",
                &pairs,
            )
        },
    ),
    rule(
        "transaction-open-too-long",
        Warning,
        "Consumers with read_committed wait for it. See `highwater transaction list`.",
        |it| {
            it.of_topics(
                "A transaction has been open for over 20 minutes.",
                has_old_transaction,
            )
        },
    ),
    rule(
        "many-aborted-transactions",
        Warning,
        "At 1,000,000 it rejects new transactions. Shorten the topic's retention.",
        |it| {
            it.of_topics(
                "A partition retains over 800,000 aborted transactions.",
                has_many_aborted,
            )
        },
    ),
];
