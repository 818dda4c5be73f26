//! What `top` shows, worked out from samples: rates over the last step, times over the last ten seconds.
//!
//! Percentiles lie within the buckets of the nodes' histograms, and are placed there as Prometheus does it.
//! Means are exact.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use serde::Serialize;

use super::breakdown::{self, PeerView, ReplicasView, TopicView};
use super::endpoint::{Core, Distribution, Sample, SlowRequest, Times};
use crate::group::Summary;

/// The limit of the endpoint's lists.
const LISTED_MAX: usize = 1000;
const WINDOW_NS: u64 = 10_000_000_000;

type Stage = (&'static str, fn(&Times) -> &Distribution);
const STAGES: [Stage; 5] = [
    ("total", |times| &times.produce),
    ("queue", |times| &times.produce_queue),
    ("disk", |times| &times.produce_disk),
    ("replication", |times| &times.produce_replication),
    ("reply", |times| &times.produce_reply),
];

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct View {
    pub cluster_id: String,
    pub timestamp: i64,
    /// What could not be found out, in sentences.
    pub problems: Vec<String>,
    /// The verdict on the cluster's health, the worst first.
    pub conditions: Vec<highwater_health::Condition>,
    pub nodes: Vec<NodeView>,
    pub produce: Vec<StageView>,
    pub slowest: Vec<SlowView>,
    pub slow_requests: Vec<SlowRequest>,
    pub groups: Vec<Summary>,
    pub clients: Vec<ClientView>,
    pub topics: Vec<TopicView>,
    pub peers: Vec<PeerView>,
    pub under_replicated: Vec<ReplicasView>,
    pub holders: Vec<HolderView>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct HolderView {
    pub node: i32,
    pub resource: String,
    pub party: String,
    pub amount: u64,
}

/// The slow requests of all nodes, the slowest first.
fn slow_requests<'a>(samples: impl Iterator<Item = &'a Sample>) -> Vec<SlowRequest> {
    let mut all = Vec::new();
    for sample in samples {
        let node = sample.node.facts.node_id;
        let requests = sample.slow.requests.iter().cloned();
        all.extend(requests.map(|request| SlowRequest { node, ..request }));
    }
    all.sort_by_key(|it| Reverse(it.total_ns.saturating_add(it.unread_ns)));
    all
}

/// The largest holders of each node, by resource and the largest first.
fn holders<'a>(samples: impl Iterator<Item = &'a Sample>) -> Vec<HolderView> {
    let mut all = Vec::new();
    for sample in samples {
        let holders = sample.cores.iter().flat_map(|core| &core.holders);
        all.extend(holders.map(|holder| HolderView {
            node: sample.node.facts.node_id,
            resource: holder.resource.clone(),
            party: holder.party.clone(),
            amount: holder.amount,
        }));
    }
    all.sort_by(|a, b| a.resource.cmp(&b.resource).then(b.amount.cmp(&a.amount)));
    all
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct NodeView {
    pub node: i32,
    pub state: &'static str,
    pub cpu_percent: Option<f64>,
    pub resident_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
    pub cores: Vec<CoreView>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct CoreView {
    pub core: u16,
    pub partitions: u64,
    pub connections: u64,
    pub records_in_per_second: u64,
    pub bytes_in_per_second: u64,
    pub records_out_per_second: u64,
    pub bytes_out_per_second: u64,
    pub produce_p99_ns: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct StageView {
    pub stage: &'static str,
    pub count: u64,
    pub mean_ns: Option<u64>,
    pub p50_ns: Option<u64>,
    pub p99_ns: Option<u64>,
    pub p999_ns: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct SlowView {
    pub topic: String,
    pub partition: u32,
    pub node: i32,
    pub core: u16,
    pub stored_ns: u64,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct ClientView {
    pub software: String,
    pub version: String,
    pub connections: u64,
}

/// The recent samples of one process, oldest first.
#[derive(Debug, Default)]
pub(super) struct History(VecDeque<Sample>);

impl History {
    pub fn push(&mut self, sample: Sample) {
        // Counters begin anew with a process.
        self.0
            .retain(|it| it.node.facts.started_ms == sample.node.facts.started_ms);
        while self.0.len() > 1 && self.0[0].at_ns + WINDOW_NS < sample.at_ns {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// Each core as it is, and as it was at the beginning of the window.
    fn window(&self) -> impl Iterator<Item = (&Core, &Core)> {
        let ends = self.0.back().zip(self.0.front()).into_iter();
        ends.flat_map(|(last, first)| last.cores.iter().zip(&first.cores))
    }

    /// Fills in the figures of its node.
    pub fn describe(&self, node: &mut NodeView) {
        let Some(last) = self.0.back() else { return };
        let before = self.0.iter().nth_back(1).unwrap_or(last);
        let seconds = (last.at_ns - before.at_ns).max(1) as f64 / 1e9;
        let cpu_seconds = last.node.process.cpu_seconds - before.node.process.cpu_seconds;
        node.cpu_percent = Some((cpu_seconds / seconds * 100.0).round());
        node.resident_bytes = Some(last.node.process.resident_bytes);
        node.free_bytes = last.cores.first().map(|core| core.disk_usable_bytes);
        for ((core, first), earlier) in self.window().zip(&before.cores) {
            let rate = |of: fn(&Core) -> u64| {
                (of(core).saturating_sub(of(earlier)) as f64 / seconds) as u64
            };
            let mut produce = Distribution::default();
            produce.add_growth(&core.times.produce, &first.times.produce);
            node.cores.push(CoreView {
                core: core.core,
                partitions: core.partitions,
                connections: core.connections,
                records_in_per_second: rate(|it| it.records_in),
                bytes_in_per_second: rate(|it| it.bytes_in),
                records_out_per_second: rate(|it| it.records_out),
                bytes_out_per_second: rate(|it| it.bytes_out),
                produce_p99_ns: produce.percentile_ns(0.99, &last.bucket_ends_ns),
            });
        }
    }
}

impl Distribution {
    fn add_growth(&mut self, now: &Distribution, before: &Distribution) {
        self.buckets
            .resize(self.buckets.len().max(now.buckets.len()), 0);
        for ((sum, now), before) in self
            .buckets
            .iter_mut()
            .zip(&now.buckets)
            .zip(&before.buckets)
        {
            *sum += now.saturating_sub(*before);
        }
        self.count += now.count.saturating_sub(before.count);
        self.sum_ns += now.sum_ns.saturating_sub(before.sum_ns);
    }

    /// `None` without any time; the end of the last bucket for what is slower than that.
    fn percentile_ns(&self, share: f64, ends_ns: &[u64]) -> Option<u64> {
        if self.count == 0 || self.sum_ns == 0 {
            return (self.count > 0).then_some(0);
        }
        let (mut rank, mut begin_ns) = (share * self.count as f64, 0);
        for (count, end_ns) in self.buckets.iter().map(|it| *it as f64).zip(ends_ns) {
            if rank <= count {
                return Some(
                    begin_ns + (end_ns.saturating_sub(begin_ns) as f64 * rank / count) as u64,
                );
            }
            (rank, begin_ns) = (rank - count, *end_ns);
        }
        Some(begin_ns)
    }
}

impl View {
    /// Fills in the topics and the clients by id.
    pub fn break_down(&mut self, histories: &BTreeMap<i32, History>) {
        let steps = histories
            .values()
            .filter_map(|it| it.0.iter().rev().take(2).next_back().zip(it.0.back()));
        self.topics = breakdown::topics(steps.clone());
        self.peers = breakdown::peers(steps.clone().map(|it| it.1));
        let is_cut = |it: &Sample| {
            it.topics.next.is_some()
                || it.connections.total > it.connections.connections.len().max(LISTED_MAX)
        };
        if steps.map(|it| it.1).any(is_cut) {
            self.problems.push(format!(
                "a node lists only its first {LISTED_MAX} topics and connections"
            ));
        }
    }

    /// Fills in what all nodes have together.
    pub fn add_up(&mut self, histories: &BTreeMap<i32, History>) {
        let newest = || histories.values().filter_map(|history| history.0.back());
        let ends_ns = newest()
            .next()
            .map_or(&[][..], |sample| &sample.bucket_ends_ns);
        for (stage, of) in STAGES {
            let mut times = Distribution::default();
            for (core, first) in histories.values().flat_map(History::window) {
                times.add_growth(of(&core.times), of(&first.times));
            }
            self.produce.push(StageView {
                stage,
                count: times.count,
                mean_ns: times.sum_ns.checked_div(times.count),
                p50_ns: times.percentile_ns(0.5, ends_ns),
                p99_ns: times.percentile_ns(0.99, ends_ns),
                p999_ns: times.percentile_ns(0.999, ends_ns),
            });
        }
        let mut clients: BTreeMap<(&str, &str), u64> = BTreeMap::new();
        for (sample, core) in
            newest().flat_map(|sample| sample.cores.iter().map(move |core| (sample, core)))
        {
            self.slowest
                .extend(core.slowest.iter().map(|slow| SlowView {
                    topic: slow.topic.clone(),
                    partition: slow.partition,
                    node: sample.node.facts.node_id,
                    core: core.core,
                    stored_ns: slow.stored_ns,
                }));
            for client in &core.clients {
                let software = &client.software;
                *clients
                    .entry((&software.name, &software.version))
                    .or_default() += client.connections;
            }
        }
        self.clients.extend(
            clients
                .into_iter()
                .map(|((software, version), connections)| ClientView {
                    software: software.to_string(),
                    version: version.to_string(),
                    connections,
                }),
        );
        self.slow_requests = slow_requests(newest());
        self.holders = holders(newest());
        self.slowest.sort_by_key(|slow| Reverse(slow.stored_ns));
        self.clients
            .sort_by_key(|client| Reverse(client.connections));
        self.groups
            .sort_by_key(|group| Reverse((group.lag_ms, group.lag)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(second: u64, records_in: u64, buckets: [u64; 2]) -> Sample {
        let mut core = Core {
            records_in,
            ..Core::default()
        };
        core.times.produce = Distribution {
            buckets: buckets.to_vec(),
            count: buckets.iter().sum(),
            sum_ns: 50 * buckets[0] + 150 * buckets[1],
        };
        Sample {
            at_ns: second * 1_000_000_000,
            bucket_ends_ns: vec![100, 200],
            cores: vec![core],
            ..Sample::default()
        }
    }

    #[test]
    fn rates_are_of_the_last_step_and_times_of_the_window_and_a_restart_begins_anew() {
        let mut history = History::default();
        history.push(sample(0, 0, [0, 0]));
        history.push(sample(5, 100, [0, 1000]));
        history.push(sample(10, 200, [40, 1000]));
        history.push(sample(12, 300, [80, 1020]));
        let mut node = NodeView::default();
        history.describe(&mut node);
        assert_eq!(node.cores[0].records_in_per_second, 50);
        let (mut view, mut histories) = (View::default(), BTreeMap::from([(1, history)]));
        view.add_up(&histories);
        let total = &view.produce[0];
        assert_eq!((total.count, total.mean_ns), (100, Some(70)));
        assert_eq!((total.p50_ns, total.p99_ns), (Some(62), Some(195)));
        assert_eq!(view.produce[3].p50_ns, None, "nothing was replicated");

        let mut restarted = sample(13, 1, [1, 0]);
        restarted.node.facts.started_ms = 1;
        histories.get_mut(&1).expect("it is there").push(restarted);
        assert_eq!(histories[&1].0.len(), 1);
    }
}
