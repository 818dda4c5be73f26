//! What a coordinator, such as that of consumer groups, asks of the broker that hosts it, and the books
//! that each keeps of a partition: its [`Phase`], its [`Writes`], a [`Rewrite`] and a [`Loss`].

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;

use crate::{ErrorCode, Offset};

/// The host's name for a request; comes back with its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A write to one partition of the coordinator's topic; grows by one with each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub u64);

/// The keys that a coordinator looks at for one page of a listing, whether or not they pass its filter.
pub const LIST_PAGE_KEYS: usize = 256;

/// The last key that a page of a listing has looked at. Pages go by partition, and then by key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListCursor {
    pub partition: u32,
    pub key: Arc<str>,
}

/// An action for the host, which performs them in order. `R` is a response, and `O` an action that
/// only this coordinator has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output<R, O = Infallible> {
    Answer(Ticket, R),
    Order(O),
    /// Append this batch, and report when it is committed or has failed.
    Append {
        partition: u32,
        write: WriteId,
        batch: Vec<u8>,
    },
    /// The live records before this offset have been written again: delete the log before it.
    TruncateBefore {
        partition: u32,
        offset: Offset,
    },
    /// The state in memory is ahead of the log: load the partition again.
    Reload {
        partition: u32,
    },
    /// The records that accept a loss could not be written.
    LossNotAccepted {
        partition: u32,
        error: ErrorCode,
    },
}

/// Whether a coordinator serves the keys of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Absent,
    Loading,
    Active,
    /// The log cannot be read, or lacks records without which nothing may be served.
    Unavailable,
}

impl Phase {
    /// # Errors
    /// The code for a request, unless the partition is active.
    pub fn check_active(self) -> Result<(), ErrorCode> {
        match self {
            Phase::Active => Ok(()),
            Phase::Absent => Err(ErrorCode::NotCoordinator),
            Phase::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            Phase::Unavailable => Err(ErrorCode::CoordinatorNotAvailable),
        }
    }
}

/// The uncommitted writes to one partition in log order, each with what waits for it.
#[derive(Debug)]
pub struct Writes<W> {
    pub pending: VecDeque<(WriteId, W)>,
    next: u64,
}

impl<W> Default for Writes<W> {
    fn default() -> Writes<W> {
        let pending = VecDeque::new();
        Writes { pending, next: 0 }
    }
}

impl<W> Writes<W> {
    /// The id that [`Writes::push`] returns next.
    #[must_use]
    pub fn next_id(&self) -> WriteId {
        WriteId(self.next)
    }

    pub fn push(&mut self, waiting: W) -> WriteId {
        let id = self.next_id();
        self.next += 1;
        self.pending.push_back((id, waiting));
        id
    }

    /// Removes the oldest write, if the commit of `write` covers it.
    pub fn pop_committed(&mut self, write: WriteId) -> Option<(WriteId, W)> {
        self.pending.pop_front_if(|(id, _)| *id <= write)
    }

    /// Removes the newest write, if it fails together with `write`.
    pub fn pop_failed(&mut self, write: WriteId) -> Option<W> {
        Some(self.pending.pop_back_if(|(id, _)| *id >= write)?.1)
    }
}

/// A rewrite of the live records at the end of a log, in parts. The log before its first part can go.
#[derive(Debug, Default)]
pub struct Rewrite {
    /// The write with the latest part.
    pub in_flight: Option<WriteId>,
    pub first_offset: Option<Offset>,
}

impl Rewrite {
    /// A write is committed. Returns whether it has the latest part.
    pub fn commit(&mut self, write: WriteId, offset: Offset) -> bool {
        let is_part = self.in_flight == Some(write);
        self.first_offset = self.first_offset.or(is_part.then_some(offset));
        is_part
    }

    /// The last part is committed.
    #[must_use]
    pub fn finish<R, O>(self, partition: u32) -> Output<R, O> {
        let offset = self.first_offset.expect("a part is committed");
        Output::TruncateBefore { partition, offset }
    }
}

/// The records that a partition's log has lost.
#[derive(Debug, Default)]
pub struct Loss {
    /// Ascending. Beyond [`Loss::RANGES_MAX`], further ones extend the last.
    pub ranges: Vec<(Offset, Offset)>,
    /// An operator has decided to go on with what is known.
    pub is_accepted: bool,
}

impl Loss {
    pub const RANGES_MAX: usize = 64;

    pub fn add(&mut self, from: Offset, to: Offset) {
        let is_full = self.ranges.len() >= Loss::RANGES_MAX;
        match self.ranges.last_mut() {
            Some(last) if last.1 >= from || is_full => last.1 = last.1.max(to),
            _ => self.ranges.push((from, to)),
        }
    }

    /// The end of the last range; `None` if nothing is lost.
    #[must_use]
    pub fn end(&self) -> Option<Offset> {
        self.ranges.last().map(|(_, to)| *to)
    }

    /// Whether the loss is over now that the log durably starts at `start`.
    #[must_use]
    pub fn is_over(&self, start: Offset) -> bool {
        self.is_accepted && self.end() <= Some(start)
    }
}
