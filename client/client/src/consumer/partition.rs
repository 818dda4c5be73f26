//! One assigned partition: where it stands and what was fetched for it.

use std::collections::VecDeque;
use std::rc::Rc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now};

use super::aborted::Aborted;
use super::batches::{Unpacked, whole_batches};
use super::bodies::Piece;
use super::nearest::{Nearest, Source};
use super::{ConsumerSettings, FetchedBatch, Position, ResetCause};
use crate::calls::OffsetSpec;
use crate::error::{Action, ClientError, Setback};

/// Answers kept per partition: the one the caller works on and the next.
const CHUNKS_MAX: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The caller has yet to say where it starts.
    Reserved,
    /// The start offset is to be looked up.
    LookingUp(OffsetSpec),
    Fetching,
    /// Cannot go on, and the caller knows.
    Failed,
    /// Taken away; its place may be used again.
    Released,
}

#[derive(Debug)]
struct Chunk {
    unread: Piece,
    aborted: Aborted,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub topic: Rc<str>,
    pub index: i32,
    pub stage: Stage,
    /// What the caller sees next, and what is fetched next. Both count only once the start is known.
    pub place: Position,
    pub fetch_offset: i64,
    /// From this offset up to `place`, all records are known to be of its epoch.
    epoch_start: i64,
    /// The position that it was given or has looked up last.
    pub origin: Option<Position>,
    /// While a reset looks up an offset: the one that was reached, and what has become of it.
    pub left: Option<(i64, ResetCause)>,
    /// A request that concerns it is outstanding.
    pub requested: bool,
    pub is_paused: bool,
    /// The leader epoch that the last request named.
    pub leader_epoch: i32,
    /// The leader epoch in whose log the position is known to be valid.
    verified_in: i32,
    pub high_water_mark: Option<i64>,
    /// The broker that the last fetch went to.
    pub broker: Option<i32>,
    /// Another replica than the leader that it is read from.
    pub nearest: Option<Nearest>,
    pub setback: Setback,
    /// Why it cannot go on; returned when the caller has seen what was fetched before.
    failure: Option<ClientError>,
    chunks: VecDeque<Chunk>,
}

impl Partition {
    pub fn reserved(topic: &str, index: i32) -> Partition {
        Partition {
            topic: Rc::from(topic),
            index,
            stage: Stage::Reserved,
            place: Position::at(0),
            fetch_offset: 0,
            epoch_start: 0,
            origin: None,
            left: None,
            requested: false,
            is_paused: false,
            leader_epoch: -1,
            verified_in: -1,
            high_water_mark: None,
            broker: None,
            nearest: None,
            setback: Setback::default(),
            failure: None,
            chunks: VecDeque::new(),
        }
    }

    pub fn subject(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    pub fn position(&self) -> Option<Position> {
        (self.stage == Stage::Fetching).then_some(self.place)
    }

    /// Goes on at an offset that is valid for the leader of the last request, if there was one.
    pub fn go_to(&mut self, offset: i64, epoch: i32) {
        self.stage = Stage::Fetching;
        (self.place.offset, self.place.epoch) = (offset, epoch);
        (self.fetch_offset, self.epoch_start) = (offset, offset);
        self.origin = Some(self.place);
        self.verified_in = self.leader_epoch;
        self.high_water_mark = None;
    }

    /// An earlier offset with this one's epoch and topic id, if the records between share them.
    pub fn position_back_at(&self, offset: i64) -> Option<Position> {
        let known = self
            .position()
            .filter(|it| (self.epoch_start..=it.offset).contains(&offset));
        known.map(|it| Position { offset, ..it })
    }

    pub fn reached_end(&self) -> bool {
        match (self.stage, self.high_water_mark) {
            (Stage::Released, _) => true,
            (Stage::Fetching, Some(end)) => self.place.offset >= end && self.failure.is_none(),
            (Stage::Failed, _) => mutant("U05"),
            _ => false,
        }
    }

    pub fn to_look_up(&self, now: Now) -> Option<OffsetSpec> {
        match self.stage {
            Stage::LookingUp(spec) if self.may_request(now) => Some(spec),
            _ => None,
        }
    }

    pub fn to_fetch(&self, now: Now) -> bool {
        self.stage == Stage::Fetching && self.may_request(now) && !self.is_paused && self.has_room()
    }

    /// Whether another response may be fetched ahead.
    pub fn has_room(&self) -> bool {
        self.chunks.len() < CHUNKS_MAX
    }

    pub fn has_unread(&self) -> bool {
        !self.chunks.is_empty()
    }

    /// Whether the next fetch has to ask the leader if its log still has the position.
    pub fn is_unverified(&self) -> bool {
        self.place.epoch >= 0 && self.verified_in != self.leader_epoch && !mutant("U06")
    }

    /// The next fetch is for a leader of this epoch.
    pub fn follow(&mut self, leader_epoch: i32) {
        self.leader_epoch = leader_epoch;

        // The new leader may lack what was fetched ahead, and only it can tell.
        if self.verified_in != leader_epoch {
            self.chunks.clear();
            self.fetch_offset = self.place.offset;
            self.nearest = None;
        }
    }

    /// Up to where a log in which `epoch` ends at `end` has the records that were read.
    pub fn common_end(&self, epoch: i32, end: i64) -> i64 {
        let lacks_own_epoch = epoch < self.place.epoch;
        match lacks_own_epoch {
            true => end.min(self.epoch_start),
            false => end.min(self.place.offset),
        }
    }

    /// Whom to fetch from now.
    pub fn source(&mut self, now: Now, may_use: &mut dyn FnMut(i32) -> bool) -> Source {
        let source = self.nearest.map(|nearest| nearest.source(now, may_use));
        let source = source.unwrap_or(Source::Leader);
        if source == Source::Leader {
            self.nearest = None;
        }
        source
    }

    fn may_request(&self, now: Now) -> bool {
        !self.requested && self.failure.is_none() && now.reached(self.setback.retry_at_ns)
    }

    pub fn is_released(&self) -> bool {
        self.stage == Stage::Released
    }

    /// It was taken away.
    pub fn release(&mut self) {
        self.stage = Stage::Released;
        self.chunks.clear();
        self.setback = Setback::default();
        self.failure = None;
    }

    /// A fetch has succeeded, so the position is valid in the leader's log.
    pub fn confirm(&mut self) {
        self.setback.succeeded();
        self.verified_in = self.leader_epoch;
        if self.place.epoch < 0 {
            (self.place.epoch, self.epoch_start) = (self.leader_epoch, self.place.offset);
        }
    }

    /// It cannot go on.
    pub fn fail(&mut self, why: ClientError) {
        self.failure = Some(why);
        self.setback.progressed();
    }

    pub fn invalid_position(&self, cause: ResetCause) -> ClientError {
        ClientError::Broker {
            subject: self.subject(),
            code: ErrorCode::OffsetOutOfRange,
            detail: Some(cause.describe().to_owned()),
        }
    }

    /// An answer leaves it out, which must not make us send the request again at once.
    pub fn left_out(&mut self, now: Now) {
        let why = ClientError::NoLeader {
            topic: self.topic.to_string(),
            partition: self.index,
        };
        self.back_off(now, why);
    }

    pub fn back_off(&mut self, now: Now, why: ClientError) {
        self.setback.failed(now, Action::Retry, why);
    }

    /// Keeps the whole batches of an answer.
    pub fn take_in(
        &mut self,
        body: Option<&Rc<Vec<u8>>>,
        bytes: &[u8],
        aborted: Aborted,
    ) -> Result<(), ClientError> {
        self.confirm();
        let corrupt = |reason| ClientError::CorruptBatch {
            subject: self.subject(),
            offset: self.fetch_offset,
            reason,
        };
        let (end, next_offset) = whole_batches(bytes).map_err(corrupt)?;
        let Some(next_offset) = next_offset else {
            if bytes.is_empty() {
                return Ok(());
            }
            return Err(corrupt(format!(
                "{} bytes are not a whole batch",
                bytes.len()
            )));
        };
        // Batches that all end before the wanted offset would be fetched for ever.
        if next_offset <= self.fetch_offset {
            return Err(corrupt(format!(
                "the broker sent batches that end at {next_offset}"
            )));
        }
        let chunk = Chunk {
            unread: Piece::of(body, &bytes[..end]),
            aborted,
        };
        self.chunks.push_back(chunk);
        self.fetch_offset = next_offset;
        Ok(())
    }

    /// The records of the next batch that has any from the position on; then, once, why there are
    /// no more.
    pub fn next_records(
        &mut self,
        settings: &ConsumerSettings,
    ) -> Result<Option<FetchedBatch>, ClientError> {
        match self.unpack_next(settings) {
            Ok(None) => {}
            Ok(Some(fetched)) => return Ok(Some(fetched)),
            // What follows the damage is not shown: it would hide the hole.
            Err(error) => self.failure = Some(error),
        }
        let Some(error) = self.failure.take() else {
            return self.setback.take_report().map(|()| None);
        };
        self.stage = Stage::Failed;
        self.chunks.clear();
        self.setback.trouble = Some(error.clone());
        Err(error)
    }

    fn unpack_next(
        &mut self,
        settings: &ConsumerSettings,
    ) -> Result<Option<FetchedBatch>, ClientError> {
        while let Some(chunk) = self.chunks.front_mut() {
            let from = self.place.offset;
            let unpacked = Unpacked::new(chunk.unread.clone(), from, settings.unpacked_bytes_max);
            let unpacked = unpacked.map_err(|reason| ClientError::CorruptBatch {
                subject: format!("{}-{}", self.topic, self.index),
                offset: from,
                reason,
            })?;
            let header = unpacked.header;
            chunk.unread.range.start += header.total_bytes();
            let is_aborted = chunk.aborted.hides(&header);
            if chunk.unread.range.is_empty() {
                self.chunks.pop_front();
            }

            if header.partition_leader_epoch != self.place.epoch {
                (self.place.epoch, self.epoch_start) = (header.partition_leader_epoch, from);
            }
            self.place.offset = header.next_offset().0.max(from);
            self.fetch_offset = self.fetch_offset.max(self.place.offset);

            if unpacked.count > 0 && !is_aborted {
                return Ok(Some(FetchedBatch {
                    topic: Rc::clone(&self.topic),
                    partition: self.index,
                    end: self.place,
                    unpacked,
                    keeps_batch: settings.keeps_batches,
                }));
            }
        }
        Ok(None)
    }
}
