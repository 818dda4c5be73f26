//! What coordinators and partitions report about transactions.

use serde::Serialize;

/// Of one core's coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TransactionFigures {
    pub ids: u64,
    pub committed: u64,
    pub aborted: u64,
    pub timed_out: u64,
    pub corrupt_partitions: u64,
}

/// Of a topic's replicas on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TopicTransactions {
    pub open: u64,
    pub oldest_open_ms: u64,
    /// Aborted transactions of the partition that retains the most.
    pub aborted_max: u64,
}

impl TopicTransactions {
    pub fn add(&mut self, other: &TopicTransactions) {
        self.open += other.open;
        self.oldest_open_ms = self.oldest_open_ms.max(other.oldest_open_ms);
        self.aborted_max = self.aborted_max.max(other.aborted_max);
    }
}
