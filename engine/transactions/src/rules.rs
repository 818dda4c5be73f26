//! The state table of one transactional id. A rejected action leaves the record as it is.
//!
//! EndTxn, where *retry* means that it names the producer as it was before the last change:
//!
//! | state | V1 | V2 | V2, retry |
//! |---|---|---|---|
//! | Empty | invalid | commit: invalid; abort: new epoch | fenced |
//! | Ongoing | prepare | prepare, new epoch | fenced |
//! | Prepare | same outcome: done; else invalid | wait | as V1 |
//! | Complete | same outcome: done; else invalid | as Empty | as V1 |

use std::ops::Range;

use highwater_base::limits::PARTITIONS_PER_TRANSACTION_MAX;
use highwater_base::mutants::mutant;
use highwater_base::transaction::{Outcome, ProducerEpoch, Protocol};
use highwater_base::{ErrorCode, Timestamp};

use crate::record::{Record, State, TopicPartitions};
use crate::request::Action;

/// The action has to be tried again: after the markers, or with more producer ids.
pub(crate) const WAIT: ErrorCode = ErrorCode::ConcurrentTransactions;

/// What an action has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Applied {
    Unchanged,
    Changed,
    /// It has begun to abort the transaction of an earlier producer, and has to be tried again.
    Fenced,
}

/// What the rules need beside the record.
pub(crate) struct Rules<'a> {
    pub now_ms: Timestamp,
    pub epoch_max: i16,
    pub producer_ids: &'a mut Range<i64>,
}

impl Rules<'_> {
    /// The record of a new transactional id.
    pub fn create(
        &mut self,
        timeout_ms: i32,
        resumes: Option<ProducerEpoch>,
    ) -> Result<Record, ErrorCode> {
        Ok(Record {
            producer: self.new_producer()?,
            next_producer_id: None,
            former: resumes,
            timeout_ms,
            state: State::Empty,
            partitions: TopicPartitions::new(),
            metadata_end: 0,
            updated_ms: self.now_ms,
            started_ms: -1,
            last_aborted: ProducerEpoch::NONE,
            is_retired: false,
        })
    }

    pub fn apply(&mut self, record: &mut Record, action: &Action) -> Result<Applied, ErrorCode> {
        match *action {
            Action::Init {
                timeout_ms,
                resumes,
            } => self.init(record, timeout_ms, resumes),
            Action::Add {
                producer,
                ref partitions,
                metadata_end,
            } => {
                self.check(record, producer)?;
                self.add(record, partitions, metadata_end)
            }
            Action::Verify {
                producer,
                ref partitions,
            } => {
                self.check(record, producer)?;
                let is_added =
                    record.state == State::Ongoing && record.count_missing(partitions) == 0;
                is_added
                    .then_some(Applied::Unchanged)
                    .ok_or(ErrorCode::TransactionAbortable)
            }
            Action::End {
                producer,
                outcome,
                protocol: Protocol::V2,
            } if record.former == Some(producer) => self.end_again(record, outcome),
            Action::End {
                producer,
                outcome,
                protocol,
            } => {
                self.check(record, producer)?;
                self.end(record, outcome, protocol)
            }
            Action::Describe => Ok(Applied::Unchanged),
        }
    }

    fn new_producer(&mut self) -> Result<ProducerEpoch, ErrorCode> {
        Ok(ProducerEpoch::new(self.producer_ids.next().ok_or(WAIT)?, 0))
    }

    fn successor(&mut self, of: ProducerEpoch) -> Result<ProducerEpoch, ErrorCode> {
        match of.epoch < self.epoch_max {
            true => Ok(ProducerEpoch::new(of.id, of.epoch + 1)),
            false => self.new_producer(),
        }
    }

    fn check(&self, record: &Record, producer: ProducerEpoch) -> Result<(), ErrorCode> {
        if record.is_retired {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if producer == record.current() && producer.epoch <= self.epoch_max {
            Ok(())
        } else if producer.id == record.current().id
            || record.former.is_some_and(|it| it.id == producer.id)
        {
            Err(ErrorCode::ProducerFenced)
        } else {
            Err(ErrorCode::InvalidProducerIdMapping)
        }
    }

    fn init(
        &mut self,
        record: &mut Record,
        timeout_ms: i32,
        resumes: Option<ProducerEpoch>,
    ) -> Result<Applied, ErrorCode> {
        if record.is_retired {
            if record.state.is_open() {
                return Err(WAIT);
            }
            *record = self.create(timeout_ms, resumes)?;
            return Ok(Applied::Changed);
        }
        let is_retry = resumes.is_some() && resumes == record.former;
        if !is_retry && resumes.is_some_and(|it| it != record.current()) {
            return Err(ErrorCode::ProducerFenced);
        }
        match record.state {
            State::Prepare(_) => Err(WAIT),
            State::Ongoing => {
                record.fence(resumes);
                Ok(Applied::Fenced)
            }
            State::Empty if is_retry => Ok(Applied::Unchanged),
            State::Empty | State::Complete(_) => {
                record.producer = self.successor(record.producer)?;
                (
                    record.state,
                    record.former,
                    record.timeout_ms,
                    record.started_ms,
                ) = (State::Empty, resumes, timeout_ms, -1);
                Ok(Applied::Changed)
            }
        }
    }

    fn add(
        &self,
        record: &mut Record,
        partitions: &TopicPartitions,
        metadata_end: u64,
    ) -> Result<Applied, ErrorCode> {
        match (record.state, record.count_missing(partitions)) {
            (State::Prepare(_), _) => return Err(WAIT),
            (_, 0) => return Ok(Applied::Unchanged),
            (_, more) if record.partition_count() + more > PARTITIONS_PER_TRANSACTION_MAX => {
                return Err(ErrorCode::PolicyViolation);
            }
            (State::Ongoing, _) => {}
            (State::Empty | State::Complete(_), _) => {
                (record.state, record.former, record.started_ms) =
                    (State::Ongoing, None, self.now_ms)
            }
        }
        for (topic, numbers) in partitions {
            record
                .partitions
                .entry(topic.clone())
                .or_default()
                .extend(numbers);
        }
        record.metadata_end = record.metadata_end.max(metadata_end);
        Ok(Applied::Changed)
    }

    fn end(
        &mut self,
        record: &mut Record,
        outcome: Outcome,
        protocol: Protocol,
    ) -> Result<Applied, ErrorCode> {
        let former = record.producer;
        match (record.state, protocol) {
            (State::Ongoing, Protocol::V1) => record.state = State::Prepare(outcome),
            (State::Ongoing, Protocol::V2) => {
                record.next_producer_id =
                    Some(self.successor(former)?.id).filter(|id| *id != former.id);
                record.producer.epoch += 1;
                (record.state, record.former) = (State::Prepare(outcome), Some(former));
            }
            (State::Prepare(decided) | State::Complete(decided), Protocol::V1)
                if decided == outcome =>
            {
                return Ok(Applied::Unchanged);
            }
            (State::Prepare(_), Protocol::V2) => return Err(WAIT),
            // The new epoch fences batches that are still on their way.
            (State::Empty | State::Complete(_), Protocol::V2) if outcome == Outcome::Abort => {
                record.producer = self.successor(former)?;
                (record.state, record.former, record.started_ms) =
                    (State::Complete(outcome), Some(former), self.now_ms);
            }
            (State::Empty | State::Prepare(_) | State::Complete(_), _) => {
                return Err(ErrorCode::InvalidTxnState);
            }
        }
        if record.state == State::Prepare(Outcome::Abort) {
            record.last_aborted = former;
        }
        Ok(Applied::Changed)
    }

    fn end_again(&mut self, record: &mut Record, outcome: Outcome) -> Result<Applied, ErrorCode> {
        match record.state {
            State::Empty | State::Ongoing => Err(ErrorCode::ProducerFenced),
            State::Prepare(decided) | State::Complete(decided) if decided != outcome => {
                Err(ErrorCode::InvalidTxnState)
            }
            _ if record.current().epoch <= self.epoch_max => Ok(Applied::Unchanged),
            // A timeout has taken the last epoch.
            State::Prepare(_) => Err(WAIT),
            State::Complete(_) => {
                record.producer = self.new_producer()?;
                Ok(Applied::Changed)
            }
        }
    }
}

impl Record {
    pub(crate) fn count_missing(&self, partitions: &TopicPartitions) -> usize {
        let missing = partitions.iter().map(|(topic, numbers)| {
            self.partitions
                .get(topic)
                .map_or(numbers.len(), |known| numbers.difference(known).count())
        });
        missing.sum()
    }

    /// Aborts the transaction without its producer. Only `may_resume` can get the next epoch by naming it.
    pub(crate) fn fence(&mut self, may_resume: Option<ProducerEpoch>) {
        assert_eq!(self.state, State::Ongoing);
        self.last_aborted = self.producer;
        self.producer.epoch = self
            .producer
            .epoch
            .saturating_add(i16::from(!mutant("T17")));
        (self.state, self.former) = (State::Prepare(Outcome::Abort), may_resume);
    }

    /// Later records may be lost, so partitions may hold transactions and epochs unknown to this one.
    pub(crate) fn retire(&mut self) {
        self.is_retired = true;
        // The metadata log may have lost its end too.
        self.metadata_end = 0;
        // Under V1 a commit marker would also commit a later transaction, whose decision is lost.
        if self.state == State::Prepare(Outcome::Commit) && self.former.is_none() && !mutant("T34")
        {
            self.state = State::Ongoing;
        }
        if self.state == State::Ongoing {
            self.fence(None);
        }
    }

    /// The producer in the markers. A retired id's commit keeps its own epoch, so that partitions with a
    /// later transaction ignore it.
    pub(crate) fn marker_producer(&self) -> ProducerEpoch {
        let keeps_epoch =
            self.is_retired && self.state == State::Prepare(Outcome::Commit) && !mutant("T34");
        self.former.filter(|_| keeps_epoch).unwrap_or(self.producer)
    }

    /// The outcome of a decided transaction with this epoch: a commit only if none of them was aborted.
    pub(crate) fn outcome_of(&self, epoch: i16) -> Outcome {
        let is_known =
            epoch < self.producer.epoch || epoch == self.producer.epoch && !self.is_retired;
        let may_be_aborted =
            self.last_aborted.id == self.producer.id && self.last_aborted.epoch >= epoch;
        if is_known && (!may_be_aborted || mutant("T32")) {
            Outcome::Commit
        } else {
            Outcome::Abort
        }
    }

    /// All markers are committed.
    pub(crate) fn complete(&mut self) {
        let State::Prepare(outcome) = self.state else {
            unreachable!("only a prepared transaction has markers");
        };
        (self.producer, self.next_producer_id, self.state) =
            (self.current(), None, State::Complete(outcome));
        self.partitions.clear();
        self.metadata_end = 0;
    }
}
