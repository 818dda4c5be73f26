//! The node's limits on the state that clients leave behind.

use highwater_base::allowance::{NodeLimit, Total};
use highwater_groups::GroupMemory;
use highwater_meta::config::NodeConfig;
use highwater_store::Store;

use crate::base::memory_budget::MemoryBudget;

/// The memory of one subscribed partition, with its watch, spare capacity and watches that await a sweep.
const SUBSCRIBED_BYTES: usize = 1024;

/// The counters that the cores of a node share.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    groups: Total,
    share_sessions: Total,
    group_bytes: Total,
    group_partitions: Total,
    transactional_ids: Total,
    transactional_id_bytes: Total,
    producer_bytes: Total,
    aborted_bytes: Total,
    subscribed_partitions: Total,
}

/// Each of the [`Totals`] with its configured limit.
#[derive(Debug)]
pub struct Limits {
    pub groups: NodeLimit,
    pub share_sessions: NodeLimit,
    pub group_bytes: NodeLimit,
    /// The partitions of `__consumer_offsets` that the node leads. They are only counted.
    pub group_partitions: NodeLimit,
    pub transactional_ids: NodeLimit,
    pub transactional_id_bytes: NodeLimit,
    pub producer_bytes: NodeLimit,
    pub aborted_bytes: NodeLimit,
    pub subscribed_partitions: NodeLimit,
}

impl Totals {
    #[must_use]
    pub fn limits(&self, config: &NodeConfig, cores: usize) -> Limits {
        let budget = MemoryBudget::of(config, cores);
        let limit = |total: &Total, max| NodeLimit {
            total: total.clone(),
            max,
            cores,
        };
        Limits {
            groups: limit(&self.groups, config.groups_max),
            share_sessions: limit(
                &self.share_sessions,
                config.group_share_max_share_sessions as usize,
            ),
            group_partitions: limit(&self.group_partitions, 0),
            group_bytes: limit(&self.group_bytes, budget.groups_bytes),
            transactional_ids: limit(
                &self.transactional_ids,
                config.transactional_ids_max as usize,
            ),
            transactional_id_bytes: limit(
                &self.transactional_id_bytes,
                budget.transactional_ids_bytes,
            ),
            producer_bytes: limit(&self.producer_bytes, budget.producers_bytes),
            aborted_bytes: limit(&self.aborted_bytes, budget.aborted_bytes),
            subscribed_partitions: limit(
                &self.subscribed_partitions,
                budget.subscriptions_bytes / SUBSCRIBED_BYTES,
            ),
        }
    }
}

pub(crate) fn warn_of_groups(memory: &GroupMemory) {
    tracing::warn!(
        groups = memory.groups.used(),
        groups_max = memory.groups.max(),
        bytes = memory.bytes_with_reserve(),
        group_memory_bytes = memory.bytes.max(),
        "groups are near a limit, and the node rejects new ones at groups_max or 90% of \
         group_memory_bytes; delete unused groups, lower offsets_retention_minutes or raise the limit"
    );
}

pub(crate) fn warn_of_producers(store: &Store) {
    let memory = store.producer_memory();
    if memory.aborted.excess() > 0 {
        tracing::warn!(
            bytes = memory.aborted.used(),
            aborted_transaction_memory_bytes = memory.aborted.max(),
            "the logs retain many aborted transactions, and reject new transactions from 90% of \
             aborted_transaction_memory_bytes; shorten the retention, delete records or raise the limit"
        );
    }
    if memory.evicted == 0 && !memory.producers.is_tight() {
        return;
    }
    tracing::warn!(
        evicted = memory.evicted,
        bytes = memory.producers.used(),
        producer_memory_bytes = memory.producers.max(),
        "the node evicts idle producers, and delays new ones from 90% of producer_memory_bytes; \
         reuse producers or raise the limit"
    );
}
