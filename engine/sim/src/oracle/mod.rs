//! What must hold, whatever happens to the nodes. Clients report what they send and what they are told.

pub mod archive;
pub mod bucket;
pub mod cut;
pub mod endurance;
pub mod groups;
pub mod jobs;
pub mod offsets;
pub mod queues;
pub mod records;
pub mod topics;
pub mod transactions;

use std::collections::BTreeSet;

use groups::Groups;
use offsets::Offsets;
use records::Records;
use topics::Topics;

/// See the module.
#[derive(Debug, Default)]
pub struct Oracle {
    pub records: Records,
    pub offsets: Offsets,
    pub groups: Groups,
    pub topics: Topics,
    pub queues: queues::Queues,
    pub jobs: jobs::Jobs,
    pub promises: endurance::Promises,
    pub transactions: transactions::Transactions,
    producer_ids: BTreeSet<i64>,
}

impl Oracle {
    /// A node has issued an id to a new producer.
    ///
    /// # Panics
    /// When another producer has that id: the records of one would pass for duplicates of the other's.
    pub fn producer_id_issued(&mut self, id: i64) {
        assert!(
            self.producer_ids.insert(id),
            "producer id {id} is issued twice"
        );
    }
}
