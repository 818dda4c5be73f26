//! The batches of one partition, in the order of their records.
//!
//! Order is everything here: batches are sent from the front, and after any failure nothing is sent
//! until all that is in flight has been answered; then the failed ones go again, oldest first, with
//! the sequences they had. A batch that the broker refused because an older one failed has no
//! sequence until the partition has another identity; those that still have one are settled before
//! that.

use std::collections::VecDeque;

use highwater_base::limits::PRODUCER_BATCHES_MAX;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::renew_crc;

use super::batch::{Batch, OpenBatch, sequence_after};
use crate::calls::ProducerIdentity;
use crate::error::ClientError;

/// Waits before a retry, doubled up to the maximum.
const BACKOFF_MIN_MS: u64 = 50;
const BACKOFF_MAX_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct Queue {
    pub batches: VecDeque<Batch>,
    pub open: Option<OpenBatch>,
    pub in_flight: usize,
    /// `None` before the first batch, and without idempotence.
    pub identity: Option<ProducerIdentity>,
    /// Which of the producer's identities that is.
    pub identity_generation: u64,
    /// The broker has acknowledged a batch of the current identity.
    pub acknowledged: bool,
    /// The broker that has what is in flight.
    pub leader: i32,
    /// A failure was seen: wait until nothing is in flight, then send again in order.
    draining: bool,
    /// A batch failed for good, so the broker will refuse the later sequences of this identity.
    pub gap: bool,
    sequence_next: i32,
    ordinal_next: u64,
    backoff_ms: u64,
    pub retry_at_ns: u64,
    /// The offset that the next new batch expects, or the failure that has ended the conditional appends.
    pub condition: Option<Result<i64, ClientError>>,
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.open.is_none()
    }

    /// Whether a batch could be sent now, if the identity allows new sequences (`may_assign`).
    pub fn sendable(&self, now_ns: u64, in_flight_max: usize, may_assign: bool) -> bool {
        if self.in_flight >= in_flight_max || self.draining || now_ns < self.retry_at_ns {
            return false;
        }
        let may_assign = may_assign && self.is_in_window(self.ordinal_next);
        match self.waiting().map(|at| &self.batches[at]) {
            Some(batch) if batch.sequence.is_some() => {
                self.is_in_window(batch.ordinal) || mutant("U41")
            }
            Some(_) => may_assign,
            None => self.open.is_some() && may_assign,
        }
    }

    /// Whether the broker would still know the oldest batch after the one with this ordinal. The oldest may
    /// have to be sent again although those behind it are acknowledged, and no longer in flight.
    fn is_in_window(&self, ordinal: u64) -> bool {
        let oldest = self.batches.front().filter(|it| it.sequence.is_some());
        oldest.is_none_or(|it| ordinal - it.ordinal < PRODUCER_BATCHES_MAX as u64)
    }

    /// How many batches may be in flight, in a topic that has stored one of `accepted_bytes`.
    pub fn in_flight_allowed(&self, max: usize, accepted_bytes: usize) -> usize {
        let may_be_overtaken = if self.identity.is_some() {
            // Apache Kafka and earlier Highwater releases accept an unknown producer at any sequence, so a
            // second batch could overtake a first one that the broker rejects, for example while it becomes
            // the leader of a new topic.
            !self.acknowledged
        } else {
            // Without sequences, a later batch would overtake the parts of one that turns out too large.
            let may_be_split = |it: &Batch| it.tokens.len() > 1 && it.bytes.len() > accepted_bytes;
            self.sent_before().any(may_be_split) && !mutant("U44")
        };
        if may_be_overtaken { max.min(1) } else { max }
    }

    /// The front of the queue, where all batches with a sequence are. The backlog behind it can be long.
    fn sent_before(&self) -> impl Iterator<Item = &Batch> {
        self.batches.iter().take_while(|batch| batch.was_sent)
    }

    /// Position of the batch to send next: the oldest that has a sequence and is not in flight,
    /// else the oldest that is not in flight.
    pub fn waiting(&self) -> Option<usize> {
        let again = |batch: &Batch| !batch.in_flight && batch.sequence.is_some();
        let again = self.sent_before().position(again);
        again.or_else(|| self.batches.iter().position(|batch| !batch.in_flight))
    }

    /// Marks a waiting batch as sent to `leader`; gives it a sequence if it has none.
    pub fn send(&mut self, at: usize, leader: i32) {
        let batch = &mut self.batches[at];
        assert!(!batch.in_flight, "a batch is in flight once");
        if let (None, Some(identity)) = (batch.sequence, self.identity) {
            batch.stamp(identity, self.sequence_next);
            self.sequence_next = sequence_after(self.sequence_next, batch.tokens.len());
            batch.ordinal = self.ordinal_next;
            self.ordinal_next += 1;
        } else if batch.sequence.is_none() {
            renew_crc(&mut batch.bytes);
        }
        if let Some(Ok(next)) = &mut self.condition
            && batch.expected_offset < 0
        {
            batch.expected_offset = *next;
            *next = next.saturating_add(batch.tokens.len() as i64);
        }
        batch.in_flight = true;
        batch.was_sent = true;
        self.in_flight += 1;
        self.leader = leader;
    }

    /// A batch that was in flight is not any more. Returns where it stands, unless it has timed out.
    pub fn answered(&mut self, batch_id: u64) -> Option<usize> {
        let at = self.sent_before().position(|batch| batch.id == batch_id)?;
        let batch = &mut self.batches[at];
        assert!(batch.in_flight, "only what is in flight is answered");
        batch.in_flight = false;
        self.in_flight -= 1;
        if self.in_flight == 0 {
            self.draining = false;
        }
        Some(at)
    }

    /// Takes out a batch that has failed for good, also one in flight.
    pub fn remove_failed(&mut self, at: usize) -> Option<Batch> {
        let failed = self.batches.get(at)?;
        if failed.in_flight {
            self.answered(failed.id);
        }
        let failed = self.batches.remove(at)?;

        if failed.sequence.is_some() {
            for later in self.batches.range_mut(at..).take_while(|it| it.was_sent) {
                later.follows_failure = true;
                // The broker does not have it, and would reject its sequence.
                if !later.in_flight && !later.may_be_stored {
                    later.sequence = None;
                }
            }
        }
        Some(failed)
    }

    /// Puts the parts of a batch in its place, and returns the batch.
    pub fn replace(&mut self, at: usize, parts: Vec<Batch>) -> Batch {
        let whole = self.batches.remove(at).expect("the batch is queued");
        assert!(!whole.in_flight, "a batch in flight stays whole");

        // Each part takes a place in the broker's window.
        if whole.sequence.is_some() {
            let added = parts.len() as u64 - 1;
            self.ordinal_next += added;
            for later in self.batches.range_mut(at..).take_while(|it| it.was_sent) {
                later.ordinal += added;
            }
        }
        for (index, mut part) in parts.into_iter().enumerate() {
            part.ordinal = whole.ordinal + index as u64;
            self.batches.insert(at + index, part);
        }
        whole
    }

    /// The broker has stored a part of this batch, which it would not have done beside the whole.
    pub fn whole_is_not_stored(&mut self, whole: u64) {
        for part in &mut self.batches {
            part.uncertain_whole.take_if(|id| *id == whole);
        }
    }

    /// Something went well: the next failure waits only briefly, and more may be in flight.
    pub fn went_well(&mut self) {
        self.acknowledged = true;
        self.backoff_ms = 0;
    }

    /// Another leader is known, so there is nothing to wait for but what is in flight.
    pub fn end_backoff(&mut self) {
        (self.backoff_ms, self.retry_at_ns) = (0, 0);
    }

    /// Keeps everything back until nothing is in flight.
    pub fn drain(&mut self) {
        self.draining = self.in_flight > 0;
    }

    /// Whether the last result that was no success has made the partition wait.
    pub fn has_backed_off(&self) -> bool {
        self.backoff_ms > 0
    }

    /// Keeps everything back until nothing is in flight and the backoff has passed. `at` is the position of
    /// the batch that has failed.
    pub fn back_off(&mut self, now_ns: u64, at: usize) {
        self.drain();

        // The batches in flight fail together. Counting each would make one setback cost the longest wait.
        if at == 0 || mutant("U76") {
            self.backoff_ms *= 2;
        }
        self.backoff_ms = self.backoff_ms.clamp(BACKOFF_MIN_MS, BACKOFF_MAX_MS);
        self.retry_at_ns = now_ns.saturating_add(self.backoff_ms * 1_000_000);
    }

    /// Whether the broker may still have to sort out batches of the current identity.
    fn has_sequenced(&self) -> bool {
        self.sent_before().any(|batch| batch.sequence.is_some())
    }

    /// Whether the partition can go on only under a new identity, and has settled the batches of the old.
    pub fn needs_identity(&self) -> bool {
        self.identity.is_none() || self.gap && !self.has_sequenced()
    }

    /// Starts counting anew under a new identity.
    pub fn renew(&mut self, identity: ProducerIdentity, generation: u64) {
        assert!(
            !self.has_sequenced(),
            "batches of the old identity were settled"
        );
        (self.identity, self.identity_generation) = (Some(identity), generation);
        self.sequence_next = 0;
        self.acknowledged = false;
        self.gap = false;
    }
}
