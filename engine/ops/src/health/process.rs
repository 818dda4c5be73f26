//! The rules about the process: its memory, its limits and its cores.

use std::collections::BTreeSet;

use highwater_health::Severity::{Critical, Notice, Warning};

use super::{Evidence, Rule, counted, is_slow, listed, rule, when};

const TURN_NS_MAX: u64 = 100_000_000;
const RESTART_SHOWN_MS: u64 = 3_600_000;
/// At these limits the node rejects new ones.
const COUNTS: &[&str] = &[
    "connections",
    "topics",
    "partitions",
    "groups",
    "node_groups",
];
/// From 80% of these the node evicts idle state, and from 90% it rejects new clients.
const CLIENT_STATE: &[&str] = &[
    "group_memory_bytes",
    "producer_memory_bytes",
    "aborted_transaction_memory_bytes",
    "transactional_id_memory_bytes",
    "transactional_ids",
];

/// Those of the limits of which at least this much is in use.
fn limits(it: &Evidence<'_>, names: &[&str], percent: u64) -> BTreeSet<&'static str> {
    let bounds = it.now.cores.iter().flat_map(|core| &core.bounds);
    let near = bounds.filter(|bound| {
        let is_near = |used: u64| {
            used > 0 && u128::from(used) * 100 >= u128::from(bound.limit) * u128::from(percent)
        };
        names.contains(&bound.name) && bound.used.is_some_and(is_near)
    });
    near.map(|bound| bound.name).collect()
}

pub(super) const RULES: &[Rule] = &[
    rule(
        "restarted",
        Notice,
        "Its log or the kernel's has the reason.",
        |it| {
            let is_recent = it.now.node.follows_unclean_stop && it.now.uptime_ms < RESTART_SHOWN_MS;
            when(
                is_recent,
                "It was restarted within the last hour, after an unclean stop.",
            )
        },
    ),
    rule(
        "no-memory-for-appends",
        Critical,
        "Raise tail_cache_mb.",
        |it| {
            let starved = it.now.cores.iter().filter(|core| core.lacks_memory);
            listed(
                "Cores without memory for appends",
                starved.map(|core| core.core),
            )
        },
    ),
    rule(
        "memory-over-budget",
        Warning,
        "Its replicas use memory outside the budget; if they do not explain it, report a bug.",
        |it| {
            let budget_bytes: u64 = it.now.budget().map(|pool| pool.bytes_max).sum();
            let is_over = it.now.process.resident_bytes > budget_bytes + budget_bytes / 4;
            when(
                is_over,
                "It takes over a quarter more memory than its budget.",
            )
        },
    ),
    rule("descriptors-low", Warning, "Raise LimitNOFILE.", |it| {
        let process = it.now.process;
        let is_near =
            process.open_descriptors > process.descriptors_max - process.descriptors_max / 10;
        when(is_near, "It uses over 90% of its file descriptors.")
    }),
    rule(
        "limit-reached",
        Warning,
        "It rejects new ones. Raise the limit, or see `highwater top` for who uses it.",
        |it| {
            let mut reached = limits(it, COUNTS, 100);
            reached.extend(limits(it, CLIENT_STATE, 90));
            listed("Limits that it has reached", reached)
        },
    ),
    rule(
        "limit-near",
        Notice,
        "At the limit it rejects new ones. `highwater top` shows who uses it.",
        |it| listed("Limits of which 90% are in use", limits(it, COUNTS, 90)),
    ),
    rule(
        "client-state-high",
        Notice,
        "From 80% it evicts idle state, and from 90% it rejects new clients.",
        |it| {
            listed(
                "Limits of which 70% are in use",
                limits(it, CLIENT_STATE, 70),
            )
        },
    ),
    rule(
        "connections-rejected",
        Notice,
        "It had reached connections_max or its limit of open files.",
        |it| {
            counted(
                "Connections that it rejected recently",
                it.recent.connections_rejected,
            )
        },
    ),
    rule(
        "turns-long",
        Notice,
        "They are overloaded, or other processes use their processors.",
        |it| {
            let cores = (0..).zip(&it.recent.turns);
            let slow = cores.filter(|(_, turns)| is_slow(turns, TURN_NS_MAX));
            listed(
                "Cores on which over 1% of the recent turns took 100 ms",
                slow.map(|(core, _)| core),
            )
        },
    ),
    rule(
        "log-lines-lost",
        Notice,
        "The reader of its log has ended or hangs, or the log's disk is full.",
        |it| {
            counted(
                "Recent lines of its log that were lost",
                it.recent.log_lines_lost,
            )
        },
    ),
];
