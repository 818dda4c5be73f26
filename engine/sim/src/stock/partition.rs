//! The pending batches of one producer for one partition: which to send, and what a response means.

use std::collections::VecDeque;
use std::ops::Range;

use highwater_base::{ErrorCode, Now};

const IN_FLIGHT_MAX: usize = 5;
/// The default `retry.backoff.ms` of both libraries.
const BACKOFF_MS: u64 = 100;

/// Whose rules a producer follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// Waits for all responses after an error or a leader change, then resends its batches together.
    Librdkafka,
    /// Sends new batches to a new leader at once, and resends one batch at a time.
    Java,
}

/// One transmission of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub tokens: Range<u64>,
    pub timestamp_ms: i64,
    pub epoch: i16,
    pub sequence: i32,
}

/// The result of an attempt.
#[derive(Clone, Copy, Debug)]
pub enum Reply {
    /// With the base offset.
    Stored(i64),
    Error(ErrorCode),
    /// The connection broke or timed out.
    Lost,
}

/// What a reply causes outside the partition.
#[derive(Debug, PartialEq, Eq)]
pub enum Report {
    Acknowledged(Range<u64>, i64),
    /// Acknowledged without an offset: a later batch was, or the broker calls it a duplicate.
    ImplicitlyAcknowledged(Range<u64>),
    NotStored(Range<u64>),
    WantsMetadata,
    /// All partitions of the producer are to start a new epoch.
    DrainsForBump,
}

#[derive(Debug)]
struct Batch {
    /// Its next transmission.
    attempt: Attempt,
    /// The broker at which it is in flight.
    broker: Option<i32>,
    was_sent: bool,
    may_be_stored: bool,
}

/// See the module.
#[derive(Debug)]
pub struct Partition {
    library: Library,
    batches: VecDeque<Batch>,
    epoch: i16,
    next_sequence: i32,
    /// The sequence after the highest acknowledged one.
    next_to_acknowledge: i32,
    is_draining: bool,
    retry_at_ns: u64,
}

fn count(tokens: &Range<u64>) -> i32 {
    (tokens.end - tokens.start) as i32
}

impl Partition {
    pub fn new(library: Library) -> Partition {
        Partition {
            library,
            batches: VecDeque::new(),
            epoch: 0,
            next_sequence: 0,
            next_to_acknowledge: 0,
            is_draining: false,
            retry_at_ns: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether a batch waits to be sent again.
    pub fn has_retry(&self) -> bool {
        self.batches
            .iter()
            .any(|it| it.was_sent && it.broker.is_none())
    }

    /// Queues a batch of the records with these tokens.
    pub fn push(&mut self, tokens: Range<u64>, timestamp_ms: i64) {
        let sequence = self.next_sequence;
        self.next_sequence += count(&tokens);
        self.batches.push_back(Batch {
            attempt: Attempt {
                tokens,
                timestamp_ms,
                epoch: self.epoch,
                sequence,
            },
            broker: None,
            was_sent: false,
            may_be_stored: false,
        });
    }

    /// Renumbers all pending batches from 0 under a new epoch.
    pub fn bump_epoch(&mut self) {
        self.epoch += 1;
        (self.next_sequence, self.next_to_acknowledge) = (0, 0);
        for Batch { attempt, .. } in &mut self.batches {
            (attempt.epoch, attempt.sequence) = (self.epoch, self.next_sequence);
            self.next_sequence += count(&attempt.tokens);
        }
    }

    /// The next batch to send to the leader, if any may be sent now.
    pub fn next_attempt(&mut self, now: Now, leader: i32) -> Option<Attempt> {
        let brokers = self.batches.iter().filter_map(|it| it.broker);
        let in_flight = brokers.clone().count();
        let at_leader = brokers.filter(|it| *it == leader).count();
        self.is_draining &= in_flight > 0;
        let at = self.batches.iter().position(|it| it.broker.is_none())?;
        let batch = &mut self.batches[at];
        let waits = match self.library {
            Library::Librdkafka => self.is_draining || at_leader < in_flight,
            Library::Java => batch.was_sent && at > 0,
        };
        if waits || at_leader >= IN_FLIGHT_MAX || (batch.was_sent && !now.reached(self.retry_at_ns))
        {
            return None;
        }
        (batch.broker, batch.was_sent) = (Some(leader), true);
        Some(batch.attempt.clone())
    }

    /// Handles the result of an attempt.
    ///
    /// # Panics
    /// When the library would fail the producer or the batch.
    pub fn handle(&mut self, now: Now, attempt: &Attempt, reply: Reply) -> Vec<Report> {
        let at = self
            .batches
            .iter()
            .position(|it| it.attempt.tokens == attempt.tokens);
        let at = at.expect("a batch in flight is pending");
        self.batches[at].broker = None;
        let (may_be_stored, wants_metadata) = match reply {
            Reply::Stored(base_offset) => return self.acknowledge(at, attempt, Some(base_offset)),
            Reply::Error(ErrorCode::DuplicateSequenceNumber) => {
                return self.acknowledge(at, attempt, None);
            }
            Reply::Lost => (true, true),
            Reply::Error(ErrorCode::RequestTimedOut) => (true, false),
            Reply::Error(ErrorCode::NotEnoughReplicas | ErrorCode::OutOfOrderSequenceNumber) => {
                (false, false)
            }
            Reply::Error(
                ErrorCode::NotLeaderOrFollower
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::KafkaStorageError,
            ) => (false, true),
            Reply::Error(error) => panic!("{:?} fails {attempt:x?}: {error:?}", self.library),
        };
        self.batches[at].may_be_stored |= may_be_stored;
        self.is_draining = true;
        self.retry_at_ns = now.plus_ms(BACKOFF_MS);
        match reply {
            Reply::Error(ErrorCode::OutOfOrderSequenceNumber) => {
                Vec::from_iter(self.out_of_order(attempt))
            }
            _ => Vec::from_iter(wants_metadata.then_some(Report::WantsMetadata)),
        }
    }

    fn acknowledge(
        &mut self,
        at: usize,
        attempt: &Attempt,
        base_offset: Option<i64>,
    ) -> Vec<Report> {
        self.batches.remove(at);
        if attempt.epoch == self.epoch {
            let next = attempt.sequence + count(&attempt.tokens);
            self.next_to_acknowledge = self.next_to_acknowledge.max(next);
        }
        let mut reports = Vec::new();
        if self.library == Library::Librdkafka {
            // Responses come in order, so none of the earlier batches is in flight.
            let earlier = self.batches.drain(..at);
            reports.extend(earlier.map(|it| Report::ImplicitlyAcknowledged(it.attempt.tokens)));
        }
        reports.push(match base_offset {
            Some(offset) => Report::Acknowledged(attempt.tokens.clone(), offset),
            None => Report::ImplicitlyAcknowledged(attempt.tokens.clone()),
        });
        reports
    }

    fn out_of_order(&mut self, attempt: &Attempt) -> Option<Report> {
        let is_later = attempt.sequence > self.next_to_acknowledge;
        match self.library {
            Library::Librdkafka => {
                assert!(
                    is_later,
                    "librdkafka fails fatally: its oldest batch {attempt:x?} is out of order"
                );
                Some(Report::DrainsForBump)
            }
            Library::Java if is_later || attempt.epoch != self.epoch => None,
            Library::Java if attempt.sequence == self.next_to_acknowledge => {
                self.bump_epoch();
                None
            }
            Library::Java => panic!("Java retries {attempt:x?} in vain until its delivery timeout"),
        }
    }

    /// The application closes the producer with batches pending. Only librdkafka says which are not stored.
    pub fn close(self) -> impl Iterator<Item = Report> {
        let is_definite =
            move |it: &Batch| self.library == Library::Librdkafka && !it.may_be_stored;
        let batches = self.batches.into_iter().filter(is_definite);
        batches.map(|it| Report::NotStored(it.attempt.tokens))
    }
}
