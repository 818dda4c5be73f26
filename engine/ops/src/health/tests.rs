//! Every alert has a condition, which appears with its cause and clears with it.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use highwater_health::{Verdict, names};

use super::*;
use crate::access::Expiry;
use crate::figures::compaction::TopicCompaction;
use crate::figures::tier::CheckpointFigures;
use crate::figures::{
    BoundFigure, BoundScope, CommittedOffset, ControllerFigures, GroupFigures, ProcessFigures,
    QuarantineFigures,
};
use crate::node::{MemoryPool, MirrorFigures, NodeFacts};

const ALERTS: &str = include_str!("../../../../deploy/monitoring/alerts/highwater.rules.yml");
const MINUTE_MS: u64 = 60_000;

/// The figures of a node of one core, which is the controller.
struct Figures {
    node: NodeFacts,
    minute: u64,
    core: CoreFigures,
    process: ProcessFigures,
    expiry: Expiry<'static>,
    topic: TopicFigures,
    group: GroupFigures,
    damage: DamageFigures,
    quarantine: QuarantineFigures,
}

impl Figures {
    fn healthy() -> Figures {
        let cluster = ClusterFigures {
            joined: true,
            coordinator: Some(1),
            controller: Some(ControllerFigures::default()),
            ..ClusterFigures::default()
        };
        Figures {
            node: NodeFacts {
                node_id: 1,
                memory_budget: vec![MemoryPool {
                    pool: "process",
                    bytes_max: 1000,
                }],
                mirrors: std::sync::Mutex::new(vec![MirrorFigures::default()]).into(),
                ..NodeFacts::default()
            },
            minute: 0,
            core: CoreFigures {
                cluster: Some(cluster),
                ..CoreFigures::default()
            },
            process: ProcessFigures {
                resident_bytes: 1250,
                open_descriptors: 90,
                descriptors_max: 100,
                ..ProcessFigures::default()
            },
            expiry: Expiry {
                listener: "SECURE",
                chain_s: 3 * 86_400,
                lifetime_s: 9 * 86_400,
                authorities_s: None,
                revocations_s: Some(0),
            },
            topic: TopicFigures::default(),
            group: GroupFigures {
                group: "billing".to_owned(),
                committed: vec![CommittedOffset {
                    topic: "orders".to_owned(),
                    ..CommittedOffset::default()
                }],
                ..GroupFigures::default()
            },
            damage: DamageFigures::default(),
            quarantine: QuarantineFigures {
                reason: "unknown",
                ..QuarantineFigures::default()
            },
        }
    }

    /// Ends every fault. Counters keep their values.
    fn recover(self) -> Figures {
        let mut next = Figures::healthy();
        next.minute = self.minute;
        next.node.follows_unclean_stop = self.node.follows_unclean_stop;
        let unchecked = self.node.security.login_health.unchecked.load(Relaxed);
        next.node
            .security
            .login_health
            .unchecked
            .store(unchecked, Relaxed);
        next.process.log_lines_lost = self.process.log_lines_lost;
        next.group.generation = self.group.generation;
        next.cluster().elections_in_doubt = self.core.cluster.as_ref().unwrap().elections_in_doubt;
        next.core.times = self.core.times;
        next.core.deferrals = self.core.deferrals;
        next.core.groups.writes_failed = self.core.groups.writes_failed;
        next.core.tier.errors = self.core.tier.errors;
        next.core.bounds = self.core.bounds;
        next.core.bounds.iter_mut().for_each(|it| it.used = Some(0));
        next
    }

    fn cluster(&mut self) -> &mut ClusterFigures {
        self.core.cluster.as_mut().unwrap()
    }

    fn controller(&mut self) -> &mut ControllerFigures {
        self.cluster().controller.as_mut().unwrap()
    }

    fn mirror(&mut self, change: fn(&mut MirrorFigures)) {
        change(&mut self.node.mirrors.lock().unwrap()[0]);
    }

    fn compaction(&mut self) -> &mut TopicCompaction {
        self.topic.compaction.get_or_insert_default()
    }

    fn bound(&mut self, name: &'static str, percent: u64, met: u64) {
        self.core.bounds = vec![BoundFigure {
            name,
            limit: 100,
            used: Some(percent),
            met: Some(met),
            scope: BoundScope::Process,
        }];
    }

    /// A minute passes. Returns the conditions at its end, after checking that the metric agrees.
    fn pass_minute(&mut self, history: &mut History) -> Vec<Condition> {
        self.minute += 1;
        let topics = Topics {
            topics: [("orders".to_owned(), self.topic.clone())].into(),
            ..Topics::default()
        };
        let groups = Groups {
            listed: vec![self.group.clone()],
            ..Groups::default()
        };
        let now = Snapshot {
            node: &self.node,
            uptime_ms: self.minute * MINUTE_MS,
            is_ready: true,
            certificates: std::slice::from_ref(&self.expiry),
            process: self.process,
            cores: std::slice::from_ref(&self.core),
            topics: &topics,
            groups: &groups,
            damage: std::slice::from_ref(&self.damage),
            quarantine: &[self.quarantine],
        };
        history.add(&now);
        let found = conditions(&now, history);

        if self.minute % 16 == 1 {
            let metrics = crate::metrics::expose(&now, history);
            let is_set = |line: &&str| {
                line.starts_with("highwater_health_condition{") && line.ends_with(" 1")
            };
            assert_eq!(
                metrics.lines().filter(is_set).count(),
                found.len(),
                "{found:?}"
            );
        }
        found
    }
}

fn slow(times: &mut Distribution, ns: u64) {
    times.add(ns + 1, 2);
    times.add(ns, 98);
}

fn kept(topic: &str, partition: u32) -> crate::figures::KeptPartition {
    crate::figures::KeptPartition {
        topic: topic.to_owned(),
        partition,
        end: 120,
    }
}

/// The alert, its condition, and what happens in each minute of the fault.
type Case = (&'static str, &'static str, fn(&mut Figures));

/// The alert for the conditions that have none of their own.
const OTHERS: &str = "Condition";

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("Restarted", "restarted", |it| it.node.follows_unclean_stop = true),
    ("NotJoined", "node-not-joined", |it| it.cluster().joined = false),
    ("ActiveControllers", "no-controller", |it| it.cluster().coordinator = None),
    ("ControllerUnknown", "no-controller", |it| it.cluster().coordinator = None),
    ("NodesUnreachable", "nodes-down", |it| it.cluster().unreachable = vec![3]),
    ("PartitionsWithoutLeader", "partitions-unavailable", |it| it.damage.replicas.without_leader = 1),
    ("Deadlocked", "partitions-deadlocked", |it| it.cluster().deadlocked = 1),
    ("ElectionInDoubt", "election-in-doubt", |it| it.cluster().elections_in_doubt += 1),
    ("NodeUnfit", "node-unfit", |it| it.cluster().ailment = Some("its disk is stalled")),
    ("ReplicasDiffer", "replicas-differ", |it| it.core.scrub.digests_different = 1),
    ("UnderMinIsr", "partitions-under-min-isr", |it| it.damage.replicas.under_min_isr = 1),
    ("UnderReplicated", "partitions-under-replicated", |it| it.damage.replicas.under_replicated = 1),
    ("DiskFull", "disk-full", |it| it.damage.disk_full = 1),
    ("DiskNearlyFull", "disk-filling", |it| it.core.is_disk_filling = true),
    ("LogLost", "log-lines-lost", |it| it.process.log_lines_lost += 1),
    ("BarrierSlow", "disk-slow", |it| slow(&mut it.core.times.barrier, 250_000_000)),
    ("ProduceSlow", "produce-slow", |it| slow(&mut it.core.times.produce, 500_000_000)),
    ("TurnLong", "turns-long", |it| slow(&mut it.core.times.turn, 100_000_000)),
    ("BoundNear", "limit-near", |it| it.bound("topics", 91, 0)),
    ("BoundNear", "limit-reached", |it| it.bound("topics", 100, 0)),
    ("ClientStateHigh", "client-state-high", |it| it.bound("producer_memory_bytes", 71, 0)),
    ("ConnectionsRefused", "connections-rejected", |it| it.bound("connections", 0, it.minute + 1)),
    ("BackPressure", "back-pressure", |it| it.core.deferrals += 61),
    ("Memory", "memory-over-budget", |it| it.process.resident_bytes = 1251),
    ("Descriptors", "descriptors-low", |it| it.process.open_descriptors = 91),
    ("GroupsLoading", "groups-loading", |it| it.core.groups.partitions_loading = 1),
    ("OffsetsDamaged", "offsets-corrupt", |it| it.core.groups.partitions_damaged = 1),
    ("GroupWritesFail", "group-writes-failed", |it| it.core.groups.writes_failed += 1),
    ("GroupRebalances", "group-rebalancing", |it| it.group.generation += 2),
    ("GroupLagGrows", "group-lag-growing", |it| {
        it.group.committed[0].offset += 1;
        it.group.committed[0].lag = Some(10_001 + it.minute as i64);
    }),
    ("GroupStuck", "group-stuck", |it| it.group.committed[0].lag = Some(1)),
    ("JobsNearRemoval", "jobs-near-removal", |it| {
        it.core.jobs_near_removal = vec![("g".into(), "orders".into())];
    }),
    ("Damage", "partitions-corrupt", |it| it.damage.with_holes = 1),
    ("CertificateExpiresSoon", "certificate-expiring", |it| it.expiry.authorities_s = Some(86_400)),
    ("CertificateExpiresSoon", "certificate-expiring", |it| it.expiry.lifetime_s = 365 * 86_400),
    ("CertificateExpiresSoon", "certificate-expired", |it| it.expiry.chain_s = -1),
    ("RevocationListOverdue", "revocation-list-overdue", |it| it.expiry.revocations_s = Some(-1)),
    ("KeyReloadFailing", "key-reload-failing", |it| it.node.security.failing_reloads.store(1, Relaxed)),
    ("CannotCheckLogins", "logins-unchecked", |it| {
        it.node.security.login_health.unchecked.fetch_add(1, Relaxed);
    }),
    ("AuthorizationModeConflict", "authorization-mode-conflict", |it| {
        it.core.authorization.conflict = Some("The files differ.".to_owned());
    }),
    ("TransactionOpenTooLong", "transaction-open-too-long", |it| {
        it.topic.transactions.oldest_open_ms = 21 * MINUTE_MS;
    }),
    ("ManyAbortedTransactions", "many-aborted-transactions", |it| {
        it.topic.transactions.aborted_max = 800_001;
    }),
    ("CompactionBlocked", "compaction-blocked", |it| it.compaction().blocked = 1),
    ("PurgeDelayed", "purge-delayed", |it| it.compaction().purge_waits_for = [(3, 1)].into()),
    ("MirrorFailing", "mirror-failing", |it| it.mirror(|mirror| mirror.failing = 1)),
    ("MirrorFailing", "mirror-failing", |it| it.mirror(|mirror| mirror.faults = 1)),
    ("MirrorLagging", "mirror-lagging", |it| it.mirror(|mirror| mirror.lag_ms = Some(60_001))),
    ("TierFailing", "bucket-failing", |it| it.topic.tier_failing = 1),
    ("TierFailing", "bucket-failing", |it| it.core.tier.catalog_fails = true),
    ("TierDiskFilling", "bucket-outage-fills-disk", |it| it.core.tier.disk_seconds_left = Some(3600)),
    ("TierLagging", "uploads-lagging", |it| it.core.tier.lag_ms = 61 * MINUTE_MS),
    ("TierCheckpointStale", "checkpoint-stale", |it| {
        it.core.tier.checkpoint = Some(CheckpointFigures { is_overdue: true, ..Default::default() });
    }),
    ("TierErrors", "bucket-errors", |it| it.core.tier.errors += 3),
    ("Unvouched", "partitions-unverified", |it| it.damage.unvouched = 1),
    ("UnknownTopics", "unknown-topics", |it| it.quarantine.topics = 1),
    (OTHERS, "replacement-unfinished", |it| it.cluster().refills_left = 1),
    (OTHERS, "internal-topics-under-replicated", |it| it.controller().weak_internal_partitions = 1),
    (OTHERS, "node-rejected", |it| it.controller().rejections = vec!["node 3 has another disk".into()]),
    (OTHERS, "peer-port-open", |it| it.core.exposure.peer_port = true),
    (OTHERS, "listeners-open", |it| it.core.exposure.listeners = true),
    (OTHERS, "protections-omitted", |it| it.core.exposure.omitted_keys = vec!["tls_crl_file".into()]),
    (OTHERS, "retention-unconfirmed", |it| it.core.is_retention_unconfirmed = true),
    (OTHERS, "voter-never-joined", |it| it.controller().voters_never_joined = vec![3]),
    (OTHERS, "voters-in-one-rack", |it| it.controller().rack_of_majority = Some("a".into())),
    (OTHERS, "healing-held-back", |it| it.controller().is_healing_held_back = true),
    (OTHERS, "healing-without-leader", |it| it.controller().unhealable_without_leader = 1),
    (OTHERS, "healing-without-space", |it| it.controller().unhealable_without_space = 1),
    (OTHERS, "transactions-corrupt", |it| it.core.transactions.corrupt_partitions = 1),
    (OTHERS, "dead-letters-waiting", |it| it.core.stalled_letters = vec![("g".into(), "orders".into())]),
    (OTHERS, "partitions-held", |it| it.core.tier.blocked_partitions = 1),
    (OTHERS, "bucket-read-only", |it| it.core.tier.is_read_only = true),
    (OTHERS, "no-memory-for-appends", |it| it.core.lacks_memory = true),
    ("", "replicas-in-one-rack", |it| it.controller().crowded_partitions = 1),
    ("", "leader-rack-empty", |it| it.controller().empty_leader_racks = vec!["typo".into()]),
    ("", "settings-differ", |it| it.cluster().differing_settings = vec!["retention".into()]),
    ("", "retention-delayed", |it| it.damage.kept_by_future = vec![kept("orders", 0)]),
    ("", "mirror-paused", |it| it.mirror(|mirror| mirror.is_paused = true)),
];

#[test]
fn each_fault_shows_its_condition_and_then_clears() {
    for (alert, name, fault) in CASES {
        let (mut figures, mut history) = (Figures::healthy(), History::default());
        assert_eq!(figures.pass_minute(&mut history), [], "before {name}");

        let shown = (0..7 * 60).find_map(|_| {
            fault(&mut figures);
            let found = figures.pass_minute(&mut history);
            found.into_iter().find(|it| it.name == *name)
        });
        let shown = shown.unwrap_or_else(|| panic!("{name} never shows for Highwater{alert}"));
        assert!(shown.cause.ends_with('.'), "{shown:?}");

        let mut figures = figures.recover();
        let has_cleared = (0..=61).any(|_| figures.pass_minute(&mut history).is_empty());
        assert!(has_cleared, "{name} does not clear");
    }
}

#[test]
fn a_node_that_lags_in_the_metadata_does_not_judge_leaders() {
    let mut figures = Figures::healthy();
    figures.damage.replicas.without_leader = 1;
    figures.cluster().metadata_lag_records = 1;
    let found = figures.pass_minute(&mut History::default());
    assert!(
        found.iter().all(|it| it.name != names::UNAVAILABLE),
        "{found:?}"
    );
}

#[test]
fn a_future_timestamp_is_named_with_its_partition_and_offset() {
    let mut figures = Figures::healthy();
    figures.damage.kept_by_future = vec![kept("payments", 1), kept("orders", 3), kept("orders", 5)];

    let found = figures.pass_minute(&mut History::default());
    assert_eq!(found[0].topics, ["orders", "payments"]);
    let partitions = ": partition 3 before offset 120, partition 5 before offset 120.";
    assert!(found[0].cause.ends_with(partitions), "{found:?}");
}

#[test]
fn a_node_that_does_not_respond_is_a_fault_until_it_does() {
    let mut verdict = Verdict::default();
    verdict.add_silent(2, &Silent { core: 1 }.to_string());
    assert_eq!(
        Vec::from_iter(verdict.faults().map(|it| &it.name)),
        [names::UNRESPONSIVE]
    );

    let mut verdict = Verdict::default();
    verdict.add_node(2, Figures::healthy().pass_minute(&mut History::default()));
    assert!(verdict.is_healthy());
}

#[test]
fn every_alert_and_every_rule_has_a_case() {
    let lines = ALERTS.lines().map(str::trim);
    let alerts = BTreeSet::from_iter(lines.filter_map(|it| it.strip_prefix("- alert: Highwater")));
    let mut tested = BTreeSet::from_iter(CASES.iter().map(|it| it.0).chain(["Down"]));
    tested.remove("");
    assert_eq!(tested, alerts);

    // A failing login method needs a token issuer; the system tests have one.
    let tested = BTreeSet::from_iter(CASES.iter().map(|it| it.1).chain(["logins-failing"]));
    assert_eq!(tested, rules().map(|it| it.name).collect());

    for (alert, name, _) in CASES {
        let rule = rules().find(|it| it.name == *name).unwrap();
        assert!(
            *alert != OTHERS || ALERTS.contains(name),
            "no alert watches {name}"
        );
        assert!(
            !alert.is_empty() || rule.severity == Severity::Notice,
            "{name} needs an alert"
        );
    }
}

#[test]
fn the_manual_lists_every_rule_with_its_severity() {
    let manual = std::fs::read_to_string("../../docs/health.md").unwrap();
    for rule in rules() {
        let row = format!("| `{}` | {} |", rule.name, rule.severity.name());
        assert!(manual.contains(&row), "docs/health.md lacks {row}");
    }
}

#[test]
fn a_condition_that_is_normal_for_a_while_waits() {
    let (mut figures, mut history) = (Figures::healthy(), History::default());
    let mut shown = Vec::new();
    for loading in [1, 1, 0, 1, 1, 1] {
        figures.core.groups.partitions_loading = loading;
        shown.push(figures.pass_minute(&mut history).len());
    }
    assert_eq!(shown, [0, 0, 0, 0, 0, 1]);
}

#[test]
fn names_stay_out_of_the_cause_so_that_they_can_be_hidden() {
    let mut figures = Figures::healthy();
    figures.topic.tier_failing = 1;
    figures.core.stalled_letters = vec![("billing".into(), "orders".into())];

    let found = figures.pass_minute(&mut History::default());
    assert_eq!(found.len(), 2);
    for condition in found {
        assert_eq!(condition.topics, ["orders"]);
        assert!(!condition.cause.contains("orders") && !condition.cause.contains("billing"));
    }
}

#[test]
fn a_paused_mirror_neither_lags_nor_fails() {
    let mut figures = Figures::healthy();
    figures.mirror(|mirror| {
        mirror.is_paused = true;
        mirror.faults = 1;
        mirror.lag_ms = Some(3_600_000);
    });
    let found = figures.pass_minute(&mut History::default());
    assert_eq!(
        Vec::from_iter(found.iter().map(|it| &it.name)),
        ["mirror-paused"]
    );
}

#[test]
fn a_failing_catalog_names_topics_that_other_nodes_lead() {
    let mut figures = Figures::healthy();
    figures.core.tier.catalog_fails = true;
    figures.core.tier.cut_off_topics = vec!["elsewhere".to_owned()];
    let found = figures.pass_minute(&mut History::default());
    assert_eq!(found[0].topics, ["elsewhere"]);
}
