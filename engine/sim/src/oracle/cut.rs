//! After a restore each transaction is whole or absent, and no group is ahead of its
//! output.

use std::collections::BTreeMap;

use super::transactions::{Payment, Transactions};

/// What `read_committed` consumers and the groups find after a restore.
#[derive(Debug, Default)]
pub struct Cut {
    /// With their partitions and offsets.
    pub payments: Vec<(i32, i64, Payment)>,
    pub receipts: Vec<Payment>,
    /// The processors' offset in each partition of the payments.
    pub processed: BTreeMap<i32, i64>,
    /// The end of the output of the job without transactions, and that end at the job's last commit.
    pub output_end: i64,
    pub committed_output_end: i64,
}

impl Cut {
    /// `what` names the cut in a failure.
    pub fn verify(mut self, transactions: &Transactions, what: &str) {
        let mut counts = BTreeMap::<u32, u32>::new();
        for (_, _, (number, _)) in &self.payments {
            *counts.entry(*number).or_default() += 1;
        }
        for (number, count) in counts {
            assert_eq!(
                count,
                transactions.record_count(number),
                "{what} tears transaction {number}"
            );
        }

        let processed = self
            .payments
            .iter()
            .filter_map(|(partition, offset, payment)| {
                (Some(offset) < self.processed.get(partition)).then_some(*payment)
            });
        let mut processed = Vec::from_iter(processed);
        processed.sort_unstable();
        self.receipts.sort_unstable();
        assert_eq!(
            self.receipts, processed,
            "{what} has other receipts than processed payments"
        );

        assert!(
            self.committed_output_end <= self.output_end,
            "{what} has a group ahead of its output: it has written {} records, and {} are kept",
            self.committed_output_end,
            self.output_end
        );
    }
}
