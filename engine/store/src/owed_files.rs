//! Files that the store *owes*: the journal acknowledges the first records of a segment while its file is
//! still being made.
//!
//! Those records cannot be taken back, so the file has to find space even if the disk fills up meanwhile:
//!
//! * Every byte of the segment counts against a part of the node's reserve, until the file exists. An
//!   append beyond that part begins another segment, which waits for its file.
//! * If the disk is full, the file is made with just the size of its records, from the reserve.
//! * A log owes one file at most, and none is owed while the disk is nearly full.

use highwater_base::disk::DiskError;
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset};

use crate::log::{Log, LogId};
use crate::segment::block_ceil;
use crate::shutdown::Shutdown;
use crate::store::Store;

/// The owed files of all cores may take this fraction of the reserve.
const RESERVE_SHARES: u64 = 4;
/// A file may need new directories too.
const DIRECTORY_BYTES: usize = 2 * BLOCK_BYTES;

/// The file that a log owes.
#[derive(Debug)]
pub(crate) struct OwedFile {
    pub segment_base: Offset,
    /// Its part of the node's total.
    bytes: usize,
    /// An attempt has found the disk full.
    pub needs_reserve: bool,
}

impl Log {
    pub(crate) fn owes(&self, segment_base: Offset) -> bool {
        self.owed_file
            .as_ref()
            .is_some_and(|it| it.segment_base == segment_base)
    }

    /// Whether every segment with records before `offset` has its file and its header. Otherwise a replay
    /// could not tell a file that was deleted from one that was never made.
    pub(crate) fn has_files_before(&self, offset: Offset) -> bool {
        let last = self.segments.holding(offset.plus(-1));
        last.is_none_or(|it| it.base_offset < self.ends.settled().offset) || mutant("J09")
    }
}

impl Store {
    /// Owes the file of the active segment from now on, if the reserve covers it.
    pub(crate) fn owe_file(&mut self, now: Now, log: LogId) -> bool {
        let state = &self.logs[log];
        assert!(state.owed_file.is_none(), "a log owes one file at most");
        if self.is_space_low() || self.full_disk.was_full_lately(now) || state.room.is_short() {
            return false;
        }

        let active = state.segments.last().expect("it has appends");
        let bytes = block_ceil(active.end_position) as usize + DIRECTORY_BYTES;
        let owed = OwedFile {
            segment_base: active.base_offset,
            bytes,
            needs_reserve: false,
        };
        let is_covered = self.add_owed_bytes(bytes);
        self.logs[log].owed_file = is_covered.then(|| Box::new(owed));
        is_covered
    }

    /// Whether the active segment of a log that owes a file may take another batch.
    #[cold]
    pub(crate) fn cover_append(&mut self, log: LogId, batch_bytes: usize) -> bool {
        let state = &self.logs[log];
        let active = state
            .segments
            .last()
            .filter(|it| state.owes(it.base_offset));
        let (Some(active), Some(owed)) = (active, &state.owed_file) else {
            return true;
        };

        let needed =
            block_ceil(active.end_position + batch_bytes as u64) as usize + DIRECTORY_BYTES;
        let more = needed.saturating_sub(owed.bytes);
        let is_covered = more == 0 || self.add_owed_bytes(more);
        if let Some(owed) = self.logs[log].owed_file.as_mut().filter(|_| is_covered) {
            owed.bytes += more;
        }
        is_covered
    }

    fn add_owed_bytes(&self, bytes: usize) -> bool {
        let bytes_max = (self.config.volume.reserve_bytes() / RESERVE_SHARES) as usize;
        self.config
            .owed_bytes
            .try_add(bytes, if mutant("J10") { usize::MAX } else { bytes_max })
    }

    /// The file of a segment exists now. Returns whether it was owed.
    pub(crate) fn release_owed_file(&mut self, log: LogId, segment_base: Offset) -> bool {
        let owed = self.logs[log]
            .owed_file
            .take_if(|it| it.segment_base == segment_base);
        owed.inspect(|it| self.config.owed_bytes.subtract(it.bytes))
            .is_some()
    }

    /// The owed file has found the disk full. Returns false if the log has to wait for space.
    pub(crate) fn retry_owed_file(&mut self, log: LogId) -> bool {
        let owed = self.logs[log].owed_file.as_mut().expect("it owes one");
        if !std::mem::replace(&mut owed.needs_reserve, true) {
            self.resume_writes(log);
            return true;
        }

        // A clean stop would give up the journal, which has the only copy.
        let is_stopping = self.shutdown != Shutdown::Serving;
        if is_stopping {
            self.fail(self.logs[log].directory(), DiskError::Full);
        }
        is_stopping
    }

    /// A clean stop begins: owed files that wait for space get a last attempt.
    pub(crate) fn hurry_owed_files(&mut self) {
        for log in self.logs.ids() {
            if self.logs.live(log).is_some_and(|it| it.owed_file.is_some()) {
                self.resume_writes(log);
            }
        }
    }
}
