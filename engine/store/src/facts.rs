//! What the host may know of a log and of the store. Nothing here changes anything.

use highwater_base::disk::FileId;
use highwater_base::{Epoch, Offset};

use crate::{FileName, Hole, LogId, SegmentInfo, Store};

impl Store {
    /// The high-water mark: the first offset that is not committed. Consumers read up to there.
    #[must_use]
    pub fn committed_end(&self, log: LogId) -> Offset {
        self.logs[log].ends.committed().offset
    }

    /// The first offset that a power loss of this replica may take.
    #[must_use]
    pub fn durable_end(&self, log: LogId) -> Offset {
        self.logs[log].ends.durable().offset
    }

    /// The first offset that is not durable in its segment.
    #[must_use]
    pub fn settled_end(&self, log: LogId) -> Offset {
        self.logs[log].ends.settled().offset
    }

    /// The first offset that is not both committed and durable: state machines read their logs up to there.
    #[must_use]
    pub fn committed_durable_end(&self, log: LogId) -> Offset {
        self.committed_end(log).min(self.durable_end(log))
    }

    /// The durable end, or the first offset that is missing: up to there this replica has everything.
    #[must_use]
    pub fn intact_end(&self, log: LogId) -> Offset {
        let state = &self.logs[log];
        let durable = state.ends.durable().offset;
        let hole = self
            .generation_holes(log)
            .first()
            .or(state.holes.as_slice().first());
        hole.map_or(durable, |hole| durable.min(Offset(hole.from)))
    }

    /// First offset that is not deleted. Compaction does not move it.
    #[must_use]
    pub fn log_start(&self, log: LogId) -> Offset {
        self.logs[self.sealed_log(log).unwrap_or(log)].ends.start()
    }

    /// First offset that is neither deleted nor compacted.
    #[must_use]
    pub fn live_start(&self, log: LogId) -> Offset {
        self.logs[log].ends.start()
    }

    /// Where another replica has to begin its live log: at the base, or else at the first batch that is
    /// there, even if records in it or after it were deleted.
    #[must_use]
    pub fn first_offset(&self, log: LogId) -> Offset {
        let state = &self.logs[log];
        match &state.compacted {
            Some(compacted) => compacted.id.base,
            None => state.first_offset(),
        }
    }

    /// Offset of the next append.
    #[must_use]
    pub fn log_end(&self, log: LogId) -> Offset {
        self.logs[log].ends.end()
    }

    /// Epoch that appends are stamped with; 0 where none has begun.
    #[must_use]
    pub fn epoch(&self, log: LogId) -> Epoch {
        self.logs[log].epochs.current()
    }

    /// The last epoch that has begun.
    #[must_use]
    pub fn last_epoch(&self, log: LogId) -> Option<Epoch> {
        self.logs[log].epochs.last()
    }

    /// Bytes of batches, those of the generation included.
    #[must_use]
    pub fn size_bytes(&self, log: LogId) -> u64 {
        self.segments(log).map(|segment| segment.data_bytes).sum()
    }

    /// Bytes of the batches behind the high-water mark.
    #[must_use]
    pub fn uncommitted_bytes(&self, log: LogId) -> usize {
        let state = &self.logs[log];
        state.bytes_between(state.ends.committed(), state.memory_end()) as usize
    }

    /// Bytes of batches from an offset on, to within one interval of the index.
    #[must_use]
    pub fn bytes_from(&self, log: LogId, from: Offset) -> u64 {
        let parts = self.sealed_log(log).into_iter().chain([log]);
        let later = parts.flat_map(|part| {
            self.logs[part]
                .segments
                .iter()
                .rev()
                .take_while(|it| it.next_offset > from)
        });
        later
            .map(|it| match it.index.floor_offset(it.base_offset, from) {
                Some(at) => it.end_position.saturating_sub(it.boundary(at).0),
                None => it.data_bytes(),
            })
            .sum()
    }

    /// The segments of the generation and of the live log, each oldest first.
    pub fn segments(&self, log: LogId) -> impl Iterator<Item = SegmentInfo> {
        let parts = self.sealed_log(log).into_iter().chain([log]);
        parts.flat_map(|part| {
            self.logs[part]
                .segments
                .iter()
                .map(|segment| segment.info())
        })
    }

    /// Declared holes of the live log, ascending.
    #[must_use]
    pub fn holes(&self, log: LogId) -> &[Hole] {
        self.logs[log].holes.as_slice()
    }

    /// Declared holes of the generation, ascending.
    #[must_use]
    pub fn generation_holes(&self, log: LogId) -> &[Hole] {
        self.sealed_log(log)
            .map_or(&[], |sealed| self.holes(sealed))
    }

    /// The holes of both.
    #[must_use]
    pub fn all_holes(&self, log: LogId) -> Vec<Hole> {
        [self.generation_holes(log), self.holes(log)].concat()
    }

    /// Since when a log refuses records because the disk has no room for its next segment.
    ///
    /// A nearly full disk has room for small files and none for large ones, so that records are taken
    /// and refused in turn: it counts as full until none was refused for a while.
    #[must_use]
    pub fn disk_full_since_ms(&self, log: LogId, now_ns: u64) -> Option<i64> {
        let since_ms = self.logs[log].room.short_since_ms(now_ns);
        since_ms.or(self.overdrawn_since_ms(log))
    }

    /// Whether some log waits for room on the disk.
    #[must_use]
    pub fn lacks_room(&self) -> bool {
        self.full_disk.deadline_ns().is_some() || self.config.volume.overdrawn_since_ms().is_some()
    }

    /// When the oldest write of appends was issued that is not durable yet.
    #[must_use]
    pub fn writing_since_ns(&self) -> Option<u64> {
        let oldest = [
            self.group_commit.oldest_issued_ns(),
            self.journal.oldest_issued_ns(),
        ];
        oldest.into_iter().flatten().min()
    }

    /// Each epoch that the log knows and its first offset, ascending.
    #[must_use]
    pub fn epochs(&self, log: LogId) -> &[(Epoch, Offset)] {
        self.logs[log].epochs.starts()
    }

    /// The largest epoch not above `epoch` and the offset where it ends (OffsetForLeaderEpoch,
    /// KIP-320). `None` when every known epoch is larger.
    #[must_use]
    pub fn epoch_end(&self, log: LogId, epoch: Epoch) -> Option<(Epoch, Offset)> {
        let state = &self.logs[log];
        state.epochs.end_of(epoch, state.ends.end())
    }

    /// What the file behind an id of the store is called.
    #[must_use]
    pub fn file_name(&self, file: FileId) -> Option<&FileName> {
        self.files.name(file)
    }

    /// Memory of the buffers: append windows, tail cache, lookups.
    #[must_use]
    pub fn buffer_bytes(&self) -> usize {
        self.buffers.bytes_allocated()
    }

    /// The part of that which holds records that were read from the disk.
    #[must_use]
    pub fn history_bytes(&self) -> usize {
        self.buffers.chunks.bytes()
    }

    /// Memory of one log, buffers aside.
    #[must_use]
    pub fn memory_bytes(&self, log: LogId) -> usize {
        self.logs[log].memory_bytes()
    }
}
