//! Which batches of one fetch response belong to aborted transactions.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use highwater_base::record_batch::BatchHeader;
use highwater_wire::fetch::{AbortedTransaction, PartitionData};

#[derive(Debug, Default)]
pub struct Aborted {
    /// The next one is the last.
    ahead: Vec<AbortedTransaction>,
    /// The producers whose aborted transaction has begun, and has not had its marker yet.
    current: BTreeSet<i64>,
}

impl Aborted {
    pub fn of(data: &PartitionData<'_>) -> Aborted {
        let mut ahead = Vec::from_iter(data.aborted_transactions.into_iter().flatten());
        ahead.sort_unstable_by_key(|it| Reverse(it.first_offset));
        Aborted {
            ahead,
            current: BTreeSet::new(),
        }
    }

    /// Takes the batches in order.
    pub fn hides(&mut self, header: &BatchHeader) -> bool {
        while let Some(begun) = self
            .ahead
            .pop_if(|it| it.first_offset <= header.last_offset().0)
        {
            self.current.insert(begun.producer_id);
        }
        if header.is_control() {
            self.current.remove(&header.producer_id);
        }
        header.is_transactional() && self.current.contains(&header.producer_id)
    }
}
