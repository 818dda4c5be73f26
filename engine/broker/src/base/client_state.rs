//! The node's limits on the state that clients leave behind.

use std::sync::Arc;

use highwater_base::CoreId;
use highwater_base::account::{Accounts, NodeAccounts, Resource};
use highwater_base::allowance::{NodeLimit, Total};
use highwater_groups::GroupMemory;
use highwater_meta::config::NodeConfig;
use highwater_store::Store;

use crate::base::memory_budget::MemoryBudget;

/// The memory of one subscribed partition, with its watch, spare capacity and watches that await a sweep.
pub const SUBSCRIBED_BYTES: usize = 1024;
/// The memory of one partition of a fetch session.
pub const SESSION_PARTITION_BYTES: usize = 256;
/// The holders of a resource that a log line names.
const LOGGED_HOLDERS: usize = 3;

/// The counters that the cores of a node share.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    accounts: Arc<NodeAccounts>,
    groups: Total,
    group_bytes: Total,
    group_partitions: Total,
    transactional_ids: Total,
    transactional_id_bytes: Total,
    producer_bytes: Total,
    aborted_bytes: Total,
}

/// Each of the [`Totals`] with its configured limit.
#[derive(Debug)]
pub struct Limits {
    pub groups: NodeLimit,
    pub group_bytes: NodeLimit,
    /// The partitions of `__consumer_offsets` that the node leads. They are only counted.
    pub group_partitions: NodeLimit,
    pub transactional_ids: NodeLimit,
    pub transactional_id_bytes: NodeLimit,
    pub producer_bytes: NodeLimit,
    pub aborted_bytes: NodeLimit,
    /// It has no total, because the accounts count it.
    pub subscribed_partitions: usize,
}

impl Totals {
    #[must_use]
    pub fn accounts(&self, config: &NodeConfig, core: CoreId, cores: usize) -> Arc<Accounts> {
        let record_bytes_max = MemoryBudget::of(config, cores).unsent_records_bytes;
        Accounts::new(Arc::clone(&self.accounts), core, record_bytes_max)
    }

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
            subscribed_partitions: budget.subscriptions_bytes / SUBSCRIBED_BYTES,
        }
    }
}

/// The largest holders of a resource with their amounts, for a log line.
pub(crate) fn largest_holders(accounts: &Accounts, resource: Resource) -> String {
    let holdings = accounts
        .largest(LOGGED_HOLDERS)
        .into_iter()
        .filter(|it| it.resource == resource);
    Vec::from_iter(holdings.map(|it| format!("{} ({})", it.party, it.amount))).join(", ")
}

pub(crate) fn warn_of_groups(memory: &GroupMemory, accounts: &Accounts) {
    tracing::warn!(
        most_groups = largest_holders(accounts, Resource::Groups),
        most_bytes = largest_holders(accounts, Resource::GroupBytes),
        groups = memory.groups.used(),
        groups_max = memory.groups.max(),
        bytes = memory.bytes_with_reserve(),
        group_memory_bytes = memory.bytes.max(),
        "groups are near a limit, and the node rejects new ones of the largest holders from 90% of \
         groups_max or group_memory_bytes; delete unused groups, lower offsets_retention_minutes or \
         raise the limit"
    );
}

pub(crate) fn warn_of_producers(store: &Store, accounts: &Accounts) {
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
        most_bytes = largest_holders(accounts, Resource::ProducerBytes),
        evicted = memory.evicted,
        bytes = memory.producers.used(),
        producer_memory_bytes = memory.producers.max(),
        "the node evicts idle producers, and delays new ones of the largest holders from 90% of \
         producer_memory_bytes; reuse producers or raise the limit"
    );
}
