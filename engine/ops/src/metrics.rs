//! Turns the figures of all cores into the samples of each metric in the catalog.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::catalog;
use crate::collect::Topics;
use crate::figures::compaction::TopicCompaction;
use crate::figures::tier::CheckpointFigures;
use crate::figures::transactions::TopicTransactions;
use crate::figures::{
    BoundFigure, BoundScope, ClientSoftware, ClusterFigures, CommittedOffset, CoreFigures,
    DamageFigures, Distribution, GroupFigures, ProcessFigures, QuarantineFigures, Times,
    TopicFigures,
};
use crate::group_walk::Groups;
use crate::health::{self, History};
use crate::node::{MemoryPool, NodeFacts};
use crate::text::{Exposition, Labels};

/// Client software exported by name; connections of others are added up.
const CLIENTS_MAX: usize = 64;
/// Groups of each core exported by name.
pub const GROUPS_MAX: usize = 1000;
/// Committed offsets exported, each with its lag.
pub const LAGS_MAX: usize = 10_000;

/// Kafka's names of what a group can be in.
const GROUP_STATES: [&str; 4] = [
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Stable",
];

/// Everything that is exported.
#[derive(Debug)]
pub struct Snapshot<'a> {
    pub node: &'a NodeFacts,
    pub uptime_ms: u64,
    pub is_ready: bool,
    /// By listener: seconds until its certificate expires.
    pub certificates: &'a [crate::access::Expiry<'a>],
    pub process: ProcessFigures,
    pub cores: &'a [CoreFigures],
    pub topics: &'a Topics,
    pub groups: &'a Groups,
    /// By core.
    pub damage: &'a [DamageFigures],
    pub quarantine: &'a [QuarantineFigures],
}

impl Snapshot<'_> {
    pub(crate) fn disk_seconds_left(&self) -> f64 {
        self.cores
            .iter()
            .filter_map(|it| it.tier.disk_seconds_left)
            .min()
            .map_or(-1.0, |it| it as f64)
    }

    /// A standalone node counts as a cluster of one.
    pub(crate) fn cluster(&self) -> ClusterFigures {
        let known = crate::cluster::known(self.cores).cloned();
        known.unwrap_or_else(|| ClusterFigures {
            joined: true,
            coordinator: Some(self.node.node_id),
            ..ClusterFigures::default()
        })
    }

    /// The pools of the configuration, and the metadata at its present size.
    pub(crate) fn budget(&self) -> impl Iterator<Item = MemoryPool> {
        let metadata = MemoryPool {
            pool: "metadata",
            bytes_max: self.cores.first().map_or(0, |core| core.metadata_bytes),
        };
        let replicas = MemoryPool {
            pool: "replicas",
            bytes_max: self.cores.iter().map(|core| core.replica_bytes).sum(),
        };
        self.node
            .memory_budget
            .iter()
            .cloned()
            .chain([metadata, replicas])
    }

    pub(crate) fn aggregated_topics(&self) -> u64 {
        let all = self.cores.first().map_or(0, |core| core.topics_of_node);
        all.saturating_sub(self.topics.topics.len() as u64)
    }

    pub(crate) fn series_left_out(&self) -> u64 {
        let listed = &self.groups.listed;
        let groups: u64 = self.groups.states.values().sum();
        let offsets: u64 = listed.iter().map(|it| it.committed_count).sum();
        groups.saturating_sub(listed.len() as u64)
            + offsets.saturating_sub(self.offsets().count() as u64)
    }

    /// The named topics, and then the sum of all others under the empty name.
    pub(crate) fn topics(&self) -> impl Iterator<Item = (&str, &TopicFigures)> {
        let named = self.topics.topics.iter().map(|(name, it)| (&name[..], it));
        named.chain([("", &self.topics.rest)])
    }

    fn offsets(&self) -> impl Iterator<Item = (&str, &CommittedOffset)> {
        let groups = self.groups.listed.iter();
        let all = groups.flat_map(|it| it.committed.iter().map(|offset| (&it.group[..], offset)));
        all.take(LAGS_MAX)
    }
}

/// The exposition.
#[must_use]
pub fn expose(snapshot: &Snapshot<'_>, history: &History) -> String {
    let text = Exposition::default();
    let mut samples = Samples {
        of: snapshot,
        history,
        text,
    };
    for metric in catalog::ALL {
        samples.text.family(*metric);
        (metric.write)(&mut samples);
    }
    samples.text.finish()
}

/// The value of a sample.
pub(crate) trait Number: Default {
    fn real(self) -> f64;
}

macro_rules! numbers {
    ($($type:ty $(as $via:ty)?),*) => {
        $(impl Number for $type { fn real(self) -> f64 { self $(as $via)? as f64 } })*
    };
}
numbers!(bool as u8, u16, u64, usize, i64, f64);

/// Writes the samples of one metric. Each method stands for one set of labels.
pub(crate) struct Samples<'a> {
    of: &'a Snapshot<'a>,
    history: &'a History,
    text: Exposition,
}

impl Samples<'_> {
    fn put(&mut self, labels: Labels<'_>, value: impl Number) {
        self.text.sample(labels, value.real());
    }

    pub fn node<N: Number>(&mut self, value: fn(&Snapshot<'_>) -> N) {
        self.put(&[], value(self.of));
    }

    /// An unknown value has no sample.
    pub fn if_known<N: Number>(&mut self, value: fn(&Snapshot<'_>) -> Option<N>) {
        if let Some(value) = value(self.of) {
            self.put(&[], value);
        }
    }

    /// For what every core knows of the node; core 0 knows it first.
    pub fn first_core<N: Number>(&mut self, value: fn(&CoreFigures) -> N) {
        self.put(&[], self.of.cores.first().map(value).unwrap_or_default());
    }

    pub fn core<N: Number>(&mut self, value: fn(&CoreFigures) -> N) {
        for it in self.of.cores {
            self.put(&[("core", &it.core.to_string())], value(it));
        }
    }

    pub fn times(&mut self, times: fn(&Times) -> &Distribution) {
        for it in self.of.cores {
            self.text
                .distribution(&[("core", &it.core.to_string())], times(&it.times));
        }
    }

    pub fn damage<N: Number>(&mut self, value: fn(&DamageFigures) -> N) {
        for (core, it) in self.of.damage.iter().enumerate() {
            self.put(&[("core", &core.to_string())], value(it));
        }
    }

    pub fn quarantine(&mut self, value: fn(&QuarantineFigures) -> u64) {
        for it in self.of.quarantine {
            self.put(&[("reason", it.reason)], value(it));
        }
    }

    /// A value with the scope of the process is exported once.
    pub fn bound(&mut self, value: fn(&BoundFigure) -> (Option<u64>, BoundScope)) {
        for (at, figures) in self.of.cores.iter().enumerate() {
            let core = figures.core.to_string();
            for bound in &figures.bounds {
                let labels = [("bound", bound.name), ("core", &core)];
                match value(bound) {
                    (Some(value), BoundScope::Process) if at == 0 => self.put(&labels[..1], value),
                    (None, _) | (_, BoundScope::Process) => {}
                    (Some(value), _) => self.put(&labels, value),
                }
            }
        }
    }

    pub fn topic(&mut self, value: fn(&TopicFigures) -> u64) {
        for (name, it) in self.of.topics() {
            if !name.is_empty() || self.of.aggregated_topics() > 0 {
                self.put(&[("topic", name)], value(it));
            }
        }
    }

    pub fn compacted(&mut self, value: fn(&TopicCompaction) -> u64) {
        for (name, topic) in self.of.topics() {
            if let Some(it) = &topic.compaction {
                self.put(&[("topic", name)], value(it));
            }
        }
    }

    pub fn delayed_purges(&mut self) {
        for (name, topic) in self.of.topics() {
            for (node, count) in topic.compaction.iter().flat_map(|it| &it.purge_waits_for) {
                self.put(&[("topic", name), ("node", &node.to_string())], *count);
            }
        }
    }

    pub fn transactional(&mut self, value: fn(&TopicTransactions) -> f64) {
        for (name, it) in self.of.topics() {
            if name.is_empty() || it.transactions != TopicTransactions::default() {
                self.put(&[("topic", name)], value(&it.transactions));
            }
        }
    }

    pub fn group(&mut self, value: fn(&GroupFigures) -> f64) {
        for it in &self.of.groups.listed {
            self.put(&[("group", &it.group)], value(it));
        }
    }

    pub fn offset(&mut self, value: fn(&CommittedOffset) -> Option<f64>) {
        for (group, it) in self.of.offsets() {
            let Some(value) = value(it) else { continue };
            let partition = ("partition", &*it.partition.to_string());
            self.put(&[("group", group), ("topic", &it.topic), partition], value);
        }
    }

    pub fn group_states(&mut self) {
        for state in GROUP_STATES {
            let count = self.of.groups.states.get(state).copied();
            self.put(&[("state", state)], count.unwrap_or(0));
        }
    }

    pub fn info(&mut self) {
        let node = self.of.node;
        let labels = [
            ("version", &node.version[..]),
            ("node_id", &node.node_id.to_string()),
            ("cluster_id", &node.cluster_id),
        ];
        self.put(&labels, true);
    }

    pub fn conditions(&mut self) {
        let holding = health::conditions(self.of, self.history);
        for rule in health::rules() {
            let labels = [("condition", rule.name), ("severity", rule.severity.name())];
            self.put(&labels, holding.iter().any(|it| it.name == rule.name));
        }
    }

    pub fn drivers(&mut self) {
        self.put(&[("driver", "io_uring")], self.of.process.uses_io_uring);
        self.put(&[("driver", "epoll")], self.of.process.uses_epoll);
    }

    pub fn budget(&mut self) {
        for it in self.of.budget() {
            self.put(&[("pool", it.pool)], it.bytes_max);
        }
    }

    pub fn requests(&mut self) {
        for figures in self.of.cores {
            let core = figures.core.to_string();
            for it in &figures.requests {
                self.put(&[("core", &core), ("api", &it.api)], it.requests);
            }
        }
    }

    pub fn closed(&mut self) {
        for figures in self.of.cores {
            let core = figures.core.to_string();
            for it in &figures.closed {
                self.put(&[("core", &core), ("reason", &it.reason)], it.connections);
            }
        }
    }

    pub fn clients(&mut self) {
        let mut clients: BTreeMap<&ClientSoftware, u64> = BTreeMap::new();
        for client in self.of.cores.iter().flat_map(|core| &core.clients) {
            *clients.entry(&client.software).or_default() += client.connections;
        }
        for (software, connections) in clients.iter().take(CLIENTS_MAX) {
            let [name, version] = [&software.name, &software.version].map(|it| or_unknown(it));
            self.put(&[("software", name), ("version", version)], *connections);
        }
        if let others @ 1.. = clients.values().skip(CLIENTS_MAX).sum::<u64>() {
            self.put(&[("software", "(others)"), ("version", "(others)")], others);
        }
    }

    pub fn holders(&mut self) {
        for holder in self.of.cores.iter().flat_map(|core| &core.holders) {
            self.put(
                &[("party", &holder.party), ("resource", &holder.resource)],
                holder.amount,
            );
        }
    }

    /// The denials of HTTP requests count on core 0.
    pub fn denials(&mut self) {
        let of_http = self.of.node.security.denials.load(Ordering::Relaxed);
        for it in self.of.cores {
            let denials = it.security.denials + if it.core == 0 { of_http } else { 0 };
            self.put(&[("core", &it.core.to_string())], denials);
        }
    }

    pub fn mirror(&mut self, value: fn(&crate::node::MirrorFigures) -> Option<f64>) {
        for it in self.of.node.mirrors.lock().iter().flat_map(|it| it.iter()) {
            let Some(value) = value(it) else { continue };
            self.put(&[("mirror", &it.name)], value);
        }
    }

    pub fn certificates(&mut self) {
        for it in self.of.certificates {
            self.put(&[("listener", it.listener)], it.chain_s);
            if let Some(seconds) = it.authorities_s {
                self.put(&[("listener", &format!("{}:ca", it.listener))], seconds);
            }
        }
    }

    pub fn revocation_lists(&mut self) {
        for it in self.of.certificates {
            if let Some(seconds) = it.revocations_s {
                self.put(&[("listener", it.listener)], seconds);
            }
        }
    }

    /// Only the node that takes the checkpoints has a sample.
    pub fn checkpoint<N: Number>(&mut self, value: fn(&CheckpointFigures) -> N) {
        if let Some(figures) = self.of.cores.first().and_then(|it| it.tier.checkpoint) {
            self.put(&[], value(&figures));
        }
    }

    pub fn bucket_requests(&mut self) {
        for (operation, count) in self
            .of
            .cores
            .iter()
            .take(1)
            .flat_map(|it| &it.tier.node_requests)
        {
            self.put(&[("operation", operation)], *count);
        }
    }
}

/// An empty label is none to Prometheus.
fn or_unknown(text: &str) -> &str {
    match text {
        "" => "(unknown)",
        known => known,
    }
}

#[cfg(test)]
mod tests;
