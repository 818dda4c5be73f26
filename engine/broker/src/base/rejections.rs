//! The retriable rejections that one connection's idempotent producers have not retried yet.
//!
//! A client has up to five batches of a partition in flight. After a rejection it resends them in order,
//! beginning with the oldest one that has no final result. Two rules follow (`docs/clients.md`):
//!
//! * A gap that a rejection has left is no OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka would bump its epoch
//!   and resend every unacknowledged batch under new sequences, including those that are stored.
//! * A partition that does not know a producer cannot tell whether it has forgotten the earlier batches
//!   or has never received them. A rejected batch that returns with none before it is the producer's
//!   oldest, so it may start the sequence.
//!
//! The state belongs to the connection, because a client that reconnects resends from its oldest batch,
//! and because only the connection's core sees the rejections of all cores.

use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, ErrorCode, LookupMap};

/// Producers and partitions tracked per connection. At the limit all are dropped.
const TRACKED_MAX: usize = 16_384;

/// The batches of one producer for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Stream {
    /// A hash of the topic's name or id: a rejected request may name an unknown topic.
    pub topic: u64,
    pub partition: i32,
    pub producer_id: i64,
}

/// The producer id, epoch and first sequence of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Sequenced {
    pub producer_id: i64,
    pub epoch: i16,
    pub sequence: i32,
}

impl Sequenced {
    /// Reads an unchecked batch. `None` when it has no sequence.
    #[inline]
    pub fn of(records: &[u8]) -> Option<Sequenced> {
        let header = BatchHeader::parse(records).ok()?;
        (header.is_idempotent() && header.base_sequence >= 0).then_some(Sequenced {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            sequence: header.base_sequence,
        })
    }
}

/// The first sequences of the oldest and the newest rejected batch.
#[derive(Clone, Copy, Debug)]
struct Rejected {
    epoch: i16,
    oldest: i32,
    newest: i32,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Rejections {
    streams: LookupMap<Stream, Rejected>,
}

/// Whether a sequence comes after another one. Sequences wrap from 2^31-1 to 0.
fn is_after(sequence: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(sequence.wrapping_sub(other) & i32::MAX))
}

/// Whether clients resend a batch with the same sequence after this error.
pub fn is_retried(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CorruptMessage
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::KafkaStorageError
    )
}

impl Rejections {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// A batch arrives. True when it is the retry of the oldest rejected one.
    pub fn arrived(&mut self, stream: Stream, batch: Sequenced) -> bool {
        let Some(&rejected) = self.streams.get(&stream) else {
            return false;
        };
        let is_same_epoch = rejected.epoch == batch.epoch;
        if is_same_epoch && is_after(batch.sequence, rejected.newest) {
            // The client may have sent it before it saw the rejections.
            return mutant("B32");
        }
        // The client has started over, perhaps after another node has accepted the oldest batches.
        self.streams.remove(&stream);
        is_same_epoch && batch.sequence == rejected.oldest
    }

    /// Whether an earlier batch was rejected and has not returned.
    pub fn has_earlier(&self, stream: Stream, batch: Sequenced) -> bool {
        let rejected = self.streams.get(&stream);
        rejected.is_some_and(|it| it.epoch == batch.epoch && is_after(batch.sequence, it.oldest))
    }

    /// A batch got an error after which the client resends it.
    pub fn rejected(&mut self, stream: Stream, batch: Sequenced) {
        if self.streams.len() >= TRACKED_MAX && !self.streams.contains_key(&stream) {
            self.streams.clear();
        }
        let alone = Rejected {
            epoch: batch.epoch,
            oldest: batch.sequence,
            newest: batch.sequence,
        };
        let rejected = self.streams.entry(stream).or_insert(alone);
        if batch.epoch > rejected.epoch {
            *rejected = alone;
        } else if batch.epoch == rejected.epoch && is_after(rejected.oldest, batch.sequence) {
            rejected.oldest = batch.sequence;
        } else if batch.epoch == rejected.epoch && is_after(batch.sequence, rejected.newest) {
            rejected.newest = batch.sequence;
        }
    }

    /// A batch is stored, and so are all earlier ones.
    pub fn stored(&mut self, stream: Stream, batch: Sequenced) {
        let is_resolved = |it: &Rejected| {
            it.epoch < batch.epoch
                || (it.epoch == batch.epoch && !is_after(it.newest, batch.sequence))
        };
        if self.streams.get(&stream).is_some_and(is_resolved) {
            self.streams.remove(&stream);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: Stream = Stream {
        topic: 1,
        partition: 0,
        producer_id: 7,
    };

    fn batch(epoch: i16, sequence: i32) -> Sequenced {
        Sequenced {
            producer_id: STREAM.producer_id,
            epoch,
            sequence,
        }
    }

    fn with_rejected(sequences: &[i32]) -> Rejections {
        let mut rejections = Rejections::default();
        for &sequence in sequences {
            rejections.rejected(STREAM, batch(0, sequence));
        }
        rejections
    }

    #[test]
    fn only_the_oldest_rejected_batch_returns_as_the_oldest() {
        let last = i32::MAX;
        for (rejected, arriving, is_oldest, is_dropped) in [
            ([6, 5], batch(0, 5), true, true),
            ([5, 6], batch(0, 7), false, false),
            ([5, 6], batch(0, 6), false, true),
            ([5, 6], batch(0, 4), false, true),
            ([5, 6], batch(1, 5), false, true),
            ([last, 0], batch(0, 1), false, false),
            ([0, last], batch(0, last), true, true),
        ] {
            let mut rejections = with_rejected(&rejected);
            let seen = (rejections.arrived(STREAM, arriving), rejections.is_empty());
            assert_eq!(seen, (is_oldest, is_dropped), "{rejected:?} {arriving:?}");
        }
    }

    #[test]
    fn a_stored_batch_resolves_only_earlier_rejections() {
        let mut rejections = with_rejected(&[5]);
        rejections.stored(STREAM, batch(0, 4));
        assert!(rejections.has_earlier(STREAM, batch(0, 6)));
        assert!(!rejections.has_earlier(STREAM, batch(1, 6)));
        rejections.stored(STREAM, batch(0, 6));
        assert!(rejections.is_empty());
    }

    #[test]
    fn the_number_of_streams_is_limited() {
        let mut rejections = Rejections::default();
        for topic in 0..=TRACKED_MAX as u64 {
            rejections.rejected(Stream { topic, ..STREAM }, batch(0, 1));
        }
        assert_eq!(rejections.streams.len(), 1);
    }
}
