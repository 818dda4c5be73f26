//! What producers were told about their transactions, against what `read_committed` consumers see.

use std::collections::BTreeMap;

/// The number of a transaction, and of a record in it.
pub type Payment = (u32, u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Its producer has not asked for a commit.
    Open,
    CommitRequested,
    Committed,
    /// The commit was rejected.
    Aborted,
}

#[derive(Debug, Default)]
pub struct Transactions {
    /// With the number of records.
    all: Vec<(Fate, u32)>,
}

impl Transactions {
    pub fn begin(&mut self, records: u32) -> u32 {
        self.all.push((Fate::Open, records));
        self.all.len() as u32 - 1
    }

    pub fn record_count(&self, number: u32) -> u32 {
        self.all[number as usize].1
    }

    pub fn note(&mut self, number: u32, fate: Fate) {
        let before = std::mem::replace(&mut self.all[number as usize].0, fate);
        let is_possible = match fate {
            Fate::Open | Fate::CommitRequested => before == Fate::Open,
            Fate::Committed | Fate::Aborted => before == Fate::CommitRequested || before == fate,
        };
        assert!(
            is_possible,
            "transaction {number} was {before:?}, and is {fate:?}"
        );
    }

    /// A `read_committed` consumer has got a record.
    pub fn read(&mut self, payment: Payment) {
        self.note(payment.0, Fate::Committed);
    }

    /// These are all records that such a consumer gets in the end.
    pub fn verify(&self, mut payments: Vec<Payment>) {
        payments.sort_unstable();
        let mut read = BTreeMap::<u32, Vec<u32>>::new();
        payments
            .into_iter()
            .for_each(|(number, record)| read.entry(number).or_default().push(record));
        for (number, &(fate, records)) in (0..).zip(&self.all) {
            let expected = Vec::from_iter(0..if fate == Fate::Committed { records } else { 0 });
            assert_eq!(
                read.remove(&number).unwrap_or_default(),
                expected,
                "the records of transaction {number}, which is {fate:?}"
            );
        }
    }
}
