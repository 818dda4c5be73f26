//! What the workers of a share group get and are told, against the promises of queues.

use std::collections::{BTreeMap, BTreeSet};

use super::transactions::Payment;

#[derive(Debug, Default)]
pub struct Queues {
    /// Grows with every confirmed acknowledgement.
    pub clock: u64,
    /// Whether a worker has tried to accept each delivered record.
    delivered: BTreeMap<Payment, bool>,
    /// When its acceptance or rejection was confirmed.
    confirmed: BTreeMap<Payment, u64>,
    accepted: BTreeSet<Payment>,
    starts: BTreeMap<i32, i64>,
}

impl Queues {
    /// A worker that was started at `since` gets a record.
    pub fn delivered(&mut self, payment: Payment, since: u64) {
        assert!(
            self.confirmed.get(&payment).is_none_or(|at| *at > since),
            "{payment:?} returns after its acknowledgement was confirmed"
        );
        self.delivered.entry(payment).or_default();
    }

    pub fn accepting(&mut self, payment: Payment) {
        self.delivered.insert(payment, true);
    }

    pub fn confirmed(&mut self, payment: Payment, is_accepted: bool) {
        self.clock += 1;
        assert!(
            self.confirmed.insert(payment, self.clock).is_none(),
            "two holders have finished {payment:?}"
        );
        self.accepted.extend(is_accepted.then_some(payment));
    }

    pub fn starts_at(&mut self, partition: i32, offset: i64) {
        let before = self.starts.insert(partition, offset);
        assert!(
            before <= Some(offset),
            "a start offset falls from {before:?} to {offset}"
        );
    }

    /// The group has no backlog.
    pub fn verify(&self, committed: &[Payment], letters: &[Payment]) {
        let letters = BTreeSet::from_iter(letters.iter().copied());
        assert_eq!(
            &letters & &self.accepted,
            BTreeSet::new(),
            "accepted records are dead letters"
        );
        let accepted = self
            .delivered
            .iter()
            .filter(|(_, it)| **it)
            .map(|(payment, _)| *payment);
        let rejected =
            |it: &Payment| self.confirmed.contains_key(it) && !self.accepted.contains(it);
        let finished = BTreeSet::from_iter(accepted.filter(|it| !rejected(it)).chain(letters));
        assert_eq!(
            &finished ^ &committed.iter().copied().collect(),
            BTreeSet::new(),
            "exactly the committed records end accepted or as dead letters"
        );
    }
}
