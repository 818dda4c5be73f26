//! What the rules need of the past: the counters of the last hour, since when conditions have held, and
//! the progress of consumer groups.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Evidence, Rule, rules};
use crate::figures::{CoreFigures, Distribution, GroupFigures, Times};
use crate::metrics::{LAGS_MAX, Snapshot};

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
const SAMPLES_MAX: usize = 62;
/// A lag counts as growing only above this many records.
const LAG_RECORDS_MIN: i64 = 10_000;
/// A group's generations are kept for so many samples.
const GENERATIONS_KEPT: usize = 11;

/// Counters of a node since its start, or their growth in some time.
#[derive(Clone, Debug, Default)]
pub(super) struct Counters {
    pub ms: u64,
    pub log_lines_lost: u64,
    pub elections_in_doubt: u64,
    pub connections_rejected: u64,
    pub deferrals: u64,
    pub group_writes_failed: u64,
    pub logins_unchecked: u64,
    pub bucket_errors: u64,
    pub barrier: Distribution,
    pub produce: Distribution,
    /// By core.
    pub turns: Vec<Distribution>,
}

impl Counters {
    fn of(now: &Snapshot<'_>) -> Counters {
        let sum = |of_core: fn(&CoreFigures) -> u64| now.cores.iter().map(of_core).sum();
        let times = |of_core: fn(&Times) -> &Distribution| {
            let all = now.cores.iter().map(|core| of_core(&core.times));
            all.fold(Distribution::default(), |sum, it| {
                combine(&sum, it, u64::saturating_add)
            })
        };
        let bounds = now.cores.iter().flat_map(|core| &core.bounds);
        let of_connections = bounds.filter(|bound| bound.name == "connections");
        let login_health = &now.node.security.login_health;

        Counters {
            ms: now.uptime_ms,
            log_lines_lost: now.process.log_lines_lost,
            elections_in_doubt: now.cluster().elections_in_doubt,
            connections_rejected: of_connections
                .filter_map(|bound| bound.met)
                .max()
                .unwrap_or(0),
            deferrals: sum(|core| core.deferrals),
            group_writes_failed: sum(|core| core.groups.writes_failed),
            logins_unchecked: login_health.unchecked.load(Ordering::Relaxed),
            bucket_errors: sum(|core| core.tier.errors),
            barrier: times(|times| &times.barrier),
            produce: times(|times| &times.produce),
            turns: now
                .cores
                .iter()
                .map(|core| core.times.turn.clone())
                .collect(),
        }
    }

    fn since(&self, then: &Counters) -> Counters {
        let grown = |of: fn(&Counters) -> u64| of(self).saturating_sub(of(then));
        let newer = |now, then| combine(now, then, u64::saturating_sub);
        let turns = self.turns.iter().zip(&then.turns);
        Counters {
            ms: grown(|it| it.ms),
            log_lines_lost: grown(|it| it.log_lines_lost),
            elections_in_doubt: grown(|it| it.elections_in_doubt),
            connections_rejected: grown(|it| it.connections_rejected),
            deferrals: grown(|it| it.deferrals),
            group_writes_failed: grown(|it| it.group_writes_failed),
            logins_unchecked: grown(|it| it.logins_unchecked),
            bucket_errors: grown(|it| it.bucket_errors),
            barrier: newer(&self.barrier, &then.barrier),
            produce: newer(&self.produce, &then.produce),
            turns: turns.map(|(now, then)| newer(now, then)).collect(),
        }
    }
}

fn combine(
    one: &Distribution,
    other: &Distribution,
    operation: fn(u64, u64) -> u64,
) -> Distribution {
    Distribution {
        buckets: std::array::from_fn(|at| operation(one.buckets[at], other.buckets[at])),
        count: operation(one.count, other.count),
        sum_ns: operation(one.sum_ns, other.sum_ns),
    }
}

/// How one group gets on with one topic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    offsets: i64,
    lag: i64,
    /// For how many samples in a row records have waited without a commit.
    pub stuck: usize,
    /// For how many a large lag has grown.
    pub growing: usize,
}

/// The recent samples of one group.
#[derive(Debug, Default)]
pub(super) struct Trend {
    generations: VecDeque<i32>,
    pub topics: BTreeMap<String, Progress>,
}

/// By group, for those that the metrics list.
pub(super) type Trends = BTreeMap<String, Trend>;

impl Trend {
    /// In the last ten samples.
    pub fn rebalances(&self) -> i32 {
        let ends = self.generations.back().zip(self.generations.front());
        ends.map_or(0, |(last, first)| last.saturating_sub(*first))
    }

    fn add(&mut self, group: &GroupFigures, offsets_max: usize) {
        if self.generations.len() == GENERATIONS_KEPT {
            self.generations.pop_front();
        }
        self.generations.push_back(group.generation);

        let mut topics: BTreeMap<String, Progress> = BTreeMap::new();
        for committed in group.committed.iter().take(offsets_max) {
            let sums = topics.entry(committed.topic.clone()).or_default();
            sums.offsets = sums.offsets.wrapping_add(committed.offset);
            // Only markers of transactions follow the offset, and no consumer commits beyond those.
            if committed.lag_ms != Some(0) {
                sums.lag = sums.lag.saturating_add(committed.lag.unwrap_or(0));
            }
        }
        for (topic, now) in &mut topics {
            let Some(then) = self.topics.get(topic) else {
                continue;
            };
            if now.lag > 0 && then.lag > 0 && now.offsets == then.offsets {
                now.stuck = then.stuck + 1;
            }
            if now.lag > LAG_RECORDS_MIN && now.lag > then.lag {
                now.growing = then.growing + 1;
            }
        }
        self.topics = topics;
    }
}

/// The samples of one node.
#[derive(Debug, Default)]
pub struct History {
    samples: VecDeque<Counters>,
    /// For the rules that wait: the uptime of the first of the last samples in which they held.
    since_ms: BTreeMap<&'static str, u64>,
    pub(super) trends: Trends,
}

impl History {
    pub fn add(&mut self, now: &Snapshot<'_>) {
        let evidence = Evidence::of(now, self);
        let holding = rules().filter(|rule| rule.after_ms > 0 && (rule.find)(&evidence).is_some());
        let since_ms = holding.map(|rule| {
            let known = self.since_ms.get(rule.name);
            (rule.name, known.copied().unwrap_or(now.uptime_ms))
        });
        self.since_ms = since_ms.collect();

        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(Counters::of(now));

        let (mut former, mut offsets_left) = (std::mem::take(&mut self.trends), LAGS_MAX);
        for group in &now.groups.listed {
            let mut trend = former.remove(&group.group).unwrap_or_default();
            trend.add(group, offsets_left);
            offsets_left = offsets_left.saturating_sub(group.committed.len());
            self.trends.insert(group.group.clone(), trend);
        }
    }

    pub(super) fn has_lasted(&self, rule: &Rule, uptime_ms: u64) -> bool {
        let since_ms = self.since_ms.get(rule.name);
        rule.after_ms == 0 || since_ms.is_some_and(|it| uptime_ms >= it + rule.after_ms)
    }

    /// The growth of the counters since the last sample that is this old, or else since the start.
    pub(super) fn growth(&self, now: &Snapshot<'_>, minutes: u64) -> Counters {
        let is_old_enough = |sample: &&Counters| sample.ms + minutes * 60_000 <= now.uptime_ms;
        let counters = Counters::of(now);
        match self.samples.iter().rfind(is_old_enough) {
            Some(then) => counters.since(then),
            None => counters,
        }
    }
}
