//! The web console's questions to a core, and their answers. Each takes a bounded time.

use std::sync::Arc;

use highwater_health::Condition;
use serde::Serialize;

use crate::figures::{GroupPlace, TopicFigures};

/// Partitions or groups after which a core ends a page.
pub const PAGE_MAX: usize = 256;
/// The longest message between the consoles of two nodes.
pub const RELAYED_BYTES_MAX: usize = 64 * 1024;
/// The parts of a produce, in the order of [`Readings::latencies`].
pub const STAGES: [&str; 5] = ["total", "queue", "disk", "replication", "reply"];

/// A question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Inspect {
    /// For core 0.
    Nodes,
    /// A page of all partitions of the cluster, from this topic and index on.
    Placements(String, u32),
    /// For core 0 of the controller.
    Elections,
    Readings,
    /// The core's share of these topics.
    Shares(Vec<String>),
    /// A page of the core's groups: all, or those with an offset in this topic.
    GroupNames(Option<GroupPlace>, Option<String>),
    /// Sends a message to the console of a node.
    Relay(i32, Vec<u8>),
    /// The core answers when another node has sent a message, or a client wants the node's conditions.
    Inbox,
    /// The conditions, as evaluated after this time of the cores' clock.
    HealthReport(u64, Arc<[Condition]>),
}

/// The answer to the question of the same name.
#[derive(Clone, Debug)]
pub enum Found {
    Nodes(Nodes),
    /// By topic, with the start of the next page.
    Placements(Vec<(String, Vec<Placement>)>, Option<(String, u32)>),
    Elections(Vec<ElectionFigures>),
    Readings(Box<Readings>),
    Shares(Vec<TopicFigures>),
    GroupNames(Vec<String>, Option<GroupPlace>),
    /// False without a link to the node.
    Relay(bool),
    Inbox(i32, Vec<u8>),
    /// In place of a message: a client wants a report from this time on.
    HealthWanted(u64),
    HealthReport,
}

/// The cluster as this node sees it.
#[derive(Clone, Debug)]
pub struct Nodes {
    pub all: Vec<NodeFigures>,
    pub controller: Option<i32>,
    pub is_standalone: bool,
    /// It changes with the metadata, the links and the replicas in sync.
    pub version: (i64, u64),
}

/// One node.
#[derive(Clone, Debug, Serialize)]
pub struct NodeFigures {
    pub id: i32,
    pub address: String,
    pub rack: Option<String>,
    pub up: bool,
    pub mode: &'static str,
}

/// The nodes of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Placement {
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    /// The replicas before and after a reassignment in progress.
    pub moving: Option<(Vec<i32>, Vec<i32>)>,
}

/// Elections with the same cause that ended close together.
#[derive(Clone, Debug, Serialize, serde::Deserialize)]
pub struct ElectionFigures {
    pub ago_ms: u64,
    pub former_leader: Option<i32>,
    pub cause: String,
    pub partitions: u32,
    pub longest_us: u64,
}

/// The counters of a core since its start, and its gauges.
#[derive(Clone, Debug, Default)]
pub struct Readings {
    /// Records and bytes in, then out.
    pub traffic: [u64; 4],
    pub connections: usize,
    pub partitions: u64,
    pub latencies: [Latencies; STAGES.len()],
}

/// Counts of durations from 1 microsecond to a minute, in eight steps per doubling.
#[derive(Clone, Debug)]
pub struct Latencies(pub [u64; 208]);

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies([0; _])
    }
}

impl Latencies {
    /// Durations outside the range count at its ends.
    #[inline]
    pub fn add(&mut self, ns: u64, count: u64) {
        let ns = ns.clamp(1 << 10, (1 << 36) - 1);
        let power = ns.ilog2() as usize;
        self.0[(power - 10) * 8 + (ns >> (power - 3) & 7) as usize] += count;
    }

    /// The middle of the step that holds this quantile; `None` if nothing was counted.
    #[must_use]
    pub fn quantile_us(&self, per_mille: u64) -> Option<u32> {
        let (rank, mut seen) = (
            (self.0.iter().sum::<u64>() * per_mille)
                .div_ceil(1000)
                .max(1),
            0,
        );
        let step = self.0.iter().position(|count| {
            seen += count;
            seen >= rank
        })? as u64;
        Some((((17 + 2 * (step % 8)) << (step / 8 + 6)) / 1000) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_within_seven_percent() {
        assert_eq!(Latencies::default().quantile_us(500), None);
        for us in (100..50_000_000).step_by(99_991) {
            let mut times = Latencies::default();
            for (ns, count) in [(0, 980), (u64::from(us) * 1000, 18), (u64::MAX, 2)] {
                times.add(ns, count);
            }
            let [p50, p99, p999] = [500, 990, 999].map(|it| times.quantile_us(it).unwrap());
            assert!(
                p50 == 1 && p99.abs_diff(us) <= us * 7 / 100 && p999 > 60_000_000,
                "{us}: {p99}"
            );
        }
    }
}
