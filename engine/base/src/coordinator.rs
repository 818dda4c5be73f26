//! What a coordinator, such as that of consumer groups, asks of the broker that hosts it.

use std::convert::Infallible;

use crate::{ErrorCode, Offset};

/// The host's name for a request; comes back with its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A write to one partition of the coordinator's topic; grows by one with each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub u64);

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
