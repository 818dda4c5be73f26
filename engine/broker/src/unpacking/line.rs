//! What a core unpacks at once, and what waits in line for it.

use std::collections::VecDeque;

use highwater_base::{BatchHeader, Now};
use highwater_meta::config::TopicConfig;
use highwater_store::LogId;
use highwater_wire::unpack::Unpacker;

use crate::batch_check::{BatchCheck, Refusal};
use crate::message::ProducePart;
use crate::produce::recompression::{Recompression, Recompressor};
use crate::query::pending::PendingLookup;
use crate::slab::Key;
use crate::timestamp_lookup::BatchSearch;

/// What is unpacked of one batch before it has to wait in line, and then of the line at a time.
pub(crate) const AT_ONCE_BYTES: usize = 4 << 20;

/// What is unpacked of all batches of a turn before the rest has to wait in line.
const TURN_BYTES: usize = 16 << 20;

/// What a core unpacks.
#[derive(Debug, Default)]
pub struct Unpacking {
    /// Of batches that are through at once.
    pub unpacker: Unpacker,
    /// What this turn has unpacked.
    turn_bytes: usize,
    line: VecDeque<Waiting>,
    /// A batch has found the tail cache full, and the line rests until then.
    retry_at_ns: Option<u64>,
    /// Of the first in line.
    pub line_unpacker: Unpacker,
    pub recompressor: Recompressor,
}

/// A batch in line, and what it is unpacked for.
#[derive(Debug)]
pub enum Waiting {
    Produce(Box<WaitingProduce>),
    Search(Box<WaitingSearch>),
}

/// A produced batch whose records are checked before it is appended.
#[derive(Debug)]
pub struct WaitingProduce {
    pub key: Key,
    /// Its place in the request's results.
    pub index: u32,
    pub log: LogId,
    pub part: ProducePart,
    /// Since it is the first in line.
    pub check: Option<BatchCheck>,
    /// The result of the check, while the batch waits for memory.
    pub header: Option<BatchHeader>,
    pub recompression: Option<Recompression>,
}

/// A batch in which a look-up by time goes on.
#[derive(Debug)]
pub struct WaitingSearch {
    pub lookup: PendingLookup,
    pub batch: Vec<u8>,
    pub search: Option<BatchSearch>,
}

impl Unpacking {
    /// Checks a batch if that is through at once; `None` if it has to wait in line.
    pub fn check_at_once(
        &mut self,
        records: &[u8],
        config: &TopicConfig,
        version: i16,
        now: Now,
    ) -> Result<Option<BatchHeader>, Refusal> {
        let unpacker = &mut self.unpacker;
        let mut check = BatchCheck::begin(records, config, version, now, unpacker)?;
        let bytes_max = AT_ONCE_BYTES.min(TURN_BYTES.saturating_sub(self.turn_bytes));
        let is_through = check.walk_on(records, unpacker, bytes_max)?;
        self.turn_bytes += unpacker.unpacked_bytes() as usize;
        match is_through {
            true => check.finish().map(Some),
            false => Ok(None),
        }
    }

    /// Puts a batch behind all others.
    pub fn push(&mut self, waiting: Waiting) {
        self.line.push_back(waiting);
    }

    /// Puts back what is not through.
    pub fn push_front(&mut self, waiting: Waiting) {
        self.line.push_front(waiting);
    }

    /// The first in line.
    pub fn pop(&mut self) -> Option<Waiting> {
        self.line.pop_front()
    }

    /// Whether a produced batch of this partition waits in line: later ones wait behind it.
    pub fn holds(&self, log: LogId) -> bool {
        let mut line = self.line.iter();
        line.any(|waiting| matches!(waiting, Waiting::Produce(produce) if produce.log == log))
    }

    /// Bytes of produced batches in line.
    pub fn produced_bytes(&self) -> usize {
        let bytes = self.line.iter().map(|waiting| match waiting {
            Waiting::Produce(produce) => produce.part.records.bytes().len(),
            Waiting::Search(_) => 0,
        });
        bytes.sum()
    }

    /// A batch has found no memory. It is tried again when writes have had time to complete.
    pub fn await_memory(&mut self, now: Now) {
        self.retry_at_ns = Some(now.plus_ms(1));
    }

    /// Whether a batch waits for memory.
    #[inline]
    pub fn lacks_memory(&self) -> bool {
        self.retry_at_ns.is_some()
    }

    /// Whether the line may go on now.
    pub fn wake(&mut self, now: Now) -> bool {
        self.retry_at_ns.take_if(|at_ns| now.reached(*at_ns));
        !self.lacks_memory()
    }

    /// When the timer has to call.
    pub fn deadline_ns(&self) -> Option<u64> {
        self.retry_at_ns.or(self.is_waiting().then_some(0))
    }

    /// Whether anything is in line.
    pub fn is_waiting(&self) -> bool {
        !self.line.is_empty()
    }

    /// The next turn may unpack as much again.
    pub fn end_turn(&mut self) {
        self.turn_bytes = 0;
    }
}
