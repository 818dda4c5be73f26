//! What the store tells its host, in the order in which it happened.

use highwater_base::disk::DiskError;
use highwater_base::{BufferSlice, Digest, Epoch, Offset};

use crate::generation::PieceError;
use crate::log::{Hole, LogId};
use crate::segment::SegmentHeaderError;
use crate::store::TruncatedBytes;

/// What the store tells its host.
#[derive(Clone, Debug)]
pub enum StoreEvent {
    /// Producers or aborted ranges are near their memory limit. At most once a minute.
    ProducerMemoryShort,
    /// Everything before `durable` survives a power loss, everything before `committed` (the high-water
    /// mark) stays for good. One of them has moved, or both.
    Advanced {
        log: LogId,
        durable: Offset,
        committed: Offset,
    },
    /// The beginning of an epoch is durable: this replica may say that it has it.
    EpochBegun { log: LogId, epoch: Epoch },
    /// A truncation is durable, and the log takes appends again.
    Truncated { log: LogId, end: Offset },
    /// All that was appended is durable, and nothing is being written.
    Quiet { log: LogId, end: Offset },
    /// Appends from `from` on were dropped before they were durable.
    Discarded {
        log: LogId,
        from: Offset,
        error: DiskError,
    },
    /// The read a pending lookup waited for.
    LookupRead {
        lookup: u64,
        result: Result<BufferSlice, DiskError>,
    },
    /// A read that met [`crate::ReadError::Locating`] or the last stable offset may be tried again.
    Located { log: LogId },
    /// Batches turned out to be damaged: a new hole, or more of one that was known.
    Damaged { log: LogId, hole: Hole },
    /// Batches that were missing are there again, durably.
    Repaired {
        log: LogId,
        /// The offsets that they have.
        hole: Hole,
        batches: usize,
        bytes: usize,
    },
    /// They could not be put into their place.
    NotRepaired { log: LogId, error: DiskError },
    /// The scrubber has read committed batches of a replicated log: for [`crate::Store::compare`].
    Digested { log: LogId, digest: Digest },
    /// This log has other batches than the replica whose digest this is.
    Differs {
        log: LogId,
        digest: Digest,
        own_checksum: u32,
    },
    /// The index or the snapshot of producers beside a segment was damaged. It is written anew, or removed.
    DamagedSidecar { path: String },
    /// The header block of a segment file is damaged, and its batches are not.
    DamagedHeader {
        log: LogId,
        path: String,
        error: SegmentHeaderError,
    },
    /// A new log start is durable.
    LogStart { log: LogId, offset: Offset },
    /// The log has another generation, or none any more.
    Compacted { log: LogId },
    /// [`crate::Store::draft_state`] has changed.
    Drafted { log: LogId },
    /// A piece of a generation was read and verified.
    PieceRead {
        ticket: u64,
        bytes: Result<BufferSlice, PieceError>,
    },
    /// The data directory has this format from now on, unless the write failed.
    FormatRaised(Result<u32, DiskError>),
    /// Bytes were truncated: the path of their copy in quarantine, or why there is none.
    Quarantined(Box<(TruncatedBytes, Result<String, String>)>),
    /// What no log needs any more could not be moved or removed.
    StaysBehind { path: String, error: DiskError },
    /// The journal's file could not be created. It is reported once, and the store keeps trying.
    NoJournal { path: String, error: DiskError },
    /// What the host wanted written with [`crate::Store::write_file`] is durable, or could not be written.
    FileWritten {
        ticket: u32,
        result: Result<(), DiskError>,
    },
    /// The clean stop is complete.
    ShutdownComplete,
    /// A write or flush failed: what is on disk is unknown. The host ends the process.
    Fatal { path: String, error: DiskError },
}

impl StoreEvent {
    /// The log that it names.
    pub(crate) fn subject(&self) -> Option<LogId> {
        match self {
            StoreEvent::EpochBegun { log, .. }
            | StoreEvent::Truncated { log, .. }
            | StoreEvent::Quiet { log, .. }
            | StoreEvent::DamagedHeader { log, .. } => Some(*log),
            _ => self.log(),
        }
    }

    /// The log whose records it is about.
    #[must_use]
    pub fn log(&self) -> Option<LogId> {
        match self {
            StoreEvent::Advanced { log, .. }
            | StoreEvent::Discarded { log, .. }
            | StoreEvent::LogStart { log, .. }
            | StoreEvent::Damaged { log, .. }
            | StoreEvent::Repaired { log, .. }
            | StoreEvent::NotRepaired { log, .. }
            | StoreEvent::Digested { log, .. }
            | StoreEvent::Differs { log, .. }
            | StoreEvent::Compacted { log }
            | StoreEvent::Drafted { log }
            | StoreEvent::Located { log } => Some(*log),
            StoreEvent::EpochBegun { .. }
            | StoreEvent::Truncated { .. }
            | StoreEvent::Quiet { .. }
            | StoreEvent::LookupRead { .. }
            | StoreEvent::DamagedHeader { .. }
            | StoreEvent::DamagedSidecar { .. }
            | StoreEvent::ProducerMemoryShort
            | StoreEvent::PieceRead { .. }
            | StoreEvent::FormatRaised(_)
            | StoreEvent::Quarantined(_)
            | StoreEvent::StaysBehind { .. }
            | StoreEvent::NoJournal { .. }
            | StoreEvent::FileWritten { .. }
            | StoreEvent::ShutdownComplete
            | StoreEvent::Fatal { .. } => None,
        }
    }
}
