//! What a core remembers of a produce request, to explain why it was slow.

use highwater_base::{CoreId, ErrorCode, TopicId};
use highwater_ops::figures::slow::Stages;

use super::turns::Turn;

/// What a request has appended, and what ran ahead of it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trace {
    pub bytes: u64,
    /// The most bytes of pending disk writes that a core had when it appended a batch of the request.
    pub write_bytes_ahead: u64,
    pub longest_turn: Option<(CoreId, Turn)>,
}

impl Trace {
    /// Counts batches that were appended while `write_bytes_ahead` were pending.
    #[inline]
    pub fn add_append(&mut self, bytes: u64, write_bytes_ahead: u64) {
        self.bytes += bytes;
        self.write_bytes_ahead = self.write_bytes_ahead.max(write_bytes_ahead);
    }

    /// Adds the part of the request that another core has handled.
    #[inline]
    pub fn merge(&mut self, other: &Trace) {
        self.add_append(other.bytes, other.write_bytes_ahead);
        if let Some((core, turn)) = other.longest_turn {
            self.add_turn(core, turn);
        }
    }

    /// Keeps the turn if it is the longest so far.
    #[inline]
    pub fn add_turn(&mut self, core: CoreId, turn: Turn) {
        if self
            .longest_turn
            .is_none_or(|(_, it)| it.took_ns < turn.took_ns)
        {
            self.longest_turn = Some((core, turn));
        }
    }
}

/// A [`highwater_ops::figures::slow::SlowRequest`] in a form that needs no allocation.
#[derive(Clone, Copy, Debug)]
pub struct SlowProduce {
    pub answered_ms: i64,
    pub topic_id: TopicId,
    pub partition: i32,
    pub partitions: usize,
    pub error: ErrorCode,
    pub total_ns: u64,
    pub unread_ns: u64,
    pub stages: Option<Stages>,
    pub trace: Trace,
}
