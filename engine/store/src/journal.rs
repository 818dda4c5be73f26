//! The journal of a core: one durable write for the small appends of many logs.
//!
//! ```text
//! append ──> tail window ──one write for all logs──> journal          durable: acknowledged
//!                └─────────later, in larger writes──> segment          settled: the blocks are released
//! ```
//! It is a redo log of bytes. An entry says what belongs at a position of a segment's file, and a start
//! puts it there before anything else looks at that file. So recovery knows nothing of the journal: what
//! is missing of it is a hole or a torn tail, by the marks, as what is missing of a segment.
//!
//! An entry may also begin a segment, so that no acknowledgement waits for a file: see `owed_files`.
//!
//! Nothing waits for room in it. An append that it does not take goes straight into its segment.
//!
//! | file | what |
//! |---|---|
//! | `block` | its bytes |
//! | `ring` | its file, and which blocks of that are in use |
//! | `entries` | which appends it takes |
//! | `writing` | its writes |
//! | `settling` | when they go into their segments, and when blocks are released |
//! | `wiping` | how released blocks are overwritten, when their records have to be gone |
//! | `owner` | which node and run it belongs to |
//! | `image` | what a process that did not stop cleanly has left |
//! | `targets` | which files that belongs in |
//! | `replay` | how that gets into the segments |

pub mod block;
mod entries;
mod image;
mod owner;
mod replay;
mod ring;
mod settling;
mod targets;
mod wiping;
mod writing;

use crate::config::StoreConfig;
use crate::store::Store;

pub use image::{JournalError, JournalImage};
pub use owner::{Mismatch, Owner, begin_run, find_mismatch, is_needed};
pub use replay::{Replayed, replay};
pub(crate) use settling::Journalled;
pub(crate) use writing::SMALL_BATCH_BYTES_MAX;
pub use writing::URGENT_BYTES_MAX;

/// Where the journals are in a data directory.
pub const DIRECTORY: &str = "journal";
/// The size of the smallest journal.
pub const BYTES_MIN: u64 = 32 << 10;

/// See the module.
#[derive(Debug)]
pub(crate) struct Journal {
    ring: ring::Ring,
    writes: writing::Writes,
    pub settling: settling::Settling,
}

/// What a core's journal holds and has held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalFigures {
    /// Bytes of batches that it has taken since the start.
    pub journalled_bytes: u64,
    /// Those of them that are not in their segments yet.
    pub unsettled_bytes: u64,
    /// Since when the oldest of those has waited, by the monotonic clock.
    pub unsettled_since_ns: Option<u64>,
    /// The size of its file, and the bytes that are not released.
    pub size_bytes: u64,
    pub used_bytes: u64,
    /// Memory of the tail cache that holds what is not settled, and the bound of that.
    pub pinned_bytes: usize,
    pub pinned_bytes_max: usize,
}

impl Journal {
    pub fn new(config: &StoreConfig) -> Journal {
        Journal {
            ring: ring::Ring::new(config.journal_bytes),
            writes: writing::Writes::default(),
            settling: settling::Settling::new(config.tail_cache_bytes),
        }
    }

    /// Whether nothing needs it, and nothing is under way for it.
    pub fn is_idle(&self) -> bool {
        self.ring.is_idle() && self.writes.waiting.is_empty()
    }

    /// Whether a log waits for its next write.
    pub fn awaits(&self, log: crate::LogId) -> bool {
        self.writes.waiting.contains(log)
    }

    /// When its oldest write was issued that is under way.
    pub fn oldest_issued_ns(&self) -> Option<u64> {
        self.writes.oldest().map(|flight| flight.issued_ns)
    }

    pub fn retain(&mut self, keeps: impl Fn(&crate::LogId) -> bool) {
        self.writes.waiting.retain(&keeps);
        self.settling.due.retain(&keeps);
    }
}

impl Store {
    /// See [`JournalFigures`].
    #[must_use]
    pub fn journal_figures(&self) -> JournalFigures {
        JournalFigures {
            size_bytes: self.config.journal_bytes,
            used_bytes: self.journal.ring.used_bytes(),
            ..self.journal.settling.figures()
        }
    }
}
