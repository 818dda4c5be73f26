//! Which replicas of a node are in sync, as the node itself reports it. Commits do not depend on it.

use highwater_consensus::Partition;

/// The exceptions from the rule that voters are in sync and arriving replicas are not. Both are sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncState {
    pub behind: Vec<Partition>,
    /// Replicas that a reassignment adds, and that have caught up.
    pub arrived: Vec<Partition>,
}

impl SyncState {
    /// The longest list. A node with more replicas behind reports none as in sync.
    pub const PARTITIONS_MAX: usize = 4096;

    /// Whether the node's replica of a partition is in sync.
    #[must_use]
    pub fn has(&self, partition: Partition, is_voter: bool) -> bool {
        match is_voter {
            true => self.behind.binary_search(&partition).is_err(),
            false => self.arrived.binary_search(&partition).is_ok(),
        }
    }
}
