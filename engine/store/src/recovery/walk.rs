//! The walk over a partition's segments: which are left over, what producers were known, where the
//! log ends. Which files there are to walk is `find`'s.

use highwater_base::disk::BootDisk;
use highwater_base::mutants::mutant;
use highwater_base::transaction::Marker;
use highwater_base::{BatchHeader, ClusterId, Epoch, Offset};

use super::{RecoverError, RecoveryReport, at};
use crate::batch_scan::BatchScan;
use crate::checkpoint::LogImage;
use crate::log::{Ends, Epochs, Holes, Log, Quorum, Segments};
use crate::log_file::LogFile;
use crate::producer_state::ProducerTable;
use crate::segment::{HEADER_BLOCK_BYTES, SegmentHeader, SegmentHeaderError, Stage};
use crate::transactions::Event;
use crate::truncate::quarantine::Quarantine;
use crate::{LedgerImage, PartitionKey, PartitionMarks, sidecar};

/// A segment file found in the partition's directory.
#[derive(Debug)]
pub(super) struct Found {
    pub base: Offset,
    pub epoch: Epoch,
    pub path: String,
    pub prepared_number: Option<u32>,
    pub size_bytes: u64,
    pub modified_ms: i64,
    pub header: Result<SegmentHeader, SegmentHeaderError>,
}

/// The walk over a partition's segments.
pub(super) struct Walk<'a> {
    pub boot: &'a mut dyn BootDisk,
    pub directory: String,
    pub log: Log,
    /// Everything below was acknowledged, as far as the ledger knows.
    pub durable: Offset,
    /// Where the log ended at the clean stop before this start, if that is what it was.
    pub clean_end: Option<Offset>,
    pub trust: Trust,
    /// See [`crate::PartitionSpec::has_peers`].
    pub has_peers: bool,
    /// By the superblock.
    pub stopped_cleanly: bool,
    /// Everything below is committed, as far as the ledger knows.
    pub committed: Offset,
    /// Durable ends that the ledger tells, and their positions.
    pub boundaries: &'a [(Offset, u64)],
    /// Made ready ahead, not blank, and nothing of the log that could be read.
    pub leftovers: Vec<(String, u64)>,
    pub log_start: Offset,
    /// The names of all producer snapshots, whether a segment begins there or not.
    pub snapshots: Vec<(Offset, Epoch)>,
    /// Where the log goes on.
    pub expected: Offset,
    pub producers: ProducerTable,
    /// The segment beside which the snapshot is that producers were taken from.
    pub snapshot: Option<(Offset, Epoch)>,
    pub replay_from: Offset,
    /// Producers found in the log count as used when recovery ran.
    pub now_ms: i64,
    pub report: RecoveryReport,
    pub cluster_id: ClusterId,
    /// Gets copies of the bytes that are cut, if those are kept.
    pub quarantine: Option<&'a mut Quarantine>,
}

/// What the marks ledger says of the partition: it decides what may be cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// It holds the partition: behind D nothing was acknowledged, but for its lag.
    Marked,
    /// It is readable and does not hold the partition, which is new, or its marks were lost.
    Unmarked,
    /// Marks may be missing: nothing valid is cut.
    Unreadable,
}

impl Trust {
    pub fn of(marks: &LedgerImage, key: &PartitionKey) -> Trust {
        match marks.get(key) {
            _ if !marks.is_readable() => Trust::Unreadable,
            Some(_) => Trust::Marked,
            None => Trust::Unmarked,
        }
    }
}

/// Whether the walk goes on behind a segment.
#[derive(PartialEq, Eq)]
pub(super) enum Step {
    GoOn,
    /// The log ends here: later files hold nothing that was acknowledged.
    Stop,
    /// The log ends before this segment, which holds nothing that was acknowledged either.
    Cut,
}

impl Walk<'_> {
    /// Finds what there is of the log: as a checkpoint says where that can be taken, else by its batches.
    pub(super) fn find_log(
        &mut self,
        known: &PartitionMarks,
        image: Option<LogImage>,
        quorum: Quorum,
    ) -> Result<(), RecoverError> {
        self.begin(known);
        // Whatever is wrong with a checkpoint, the batches tell as well.
        let is_taken = image.is_some_and(|image| self.take_checkpoint(image) == Ok(true));
        if !is_taken {
            self.begin(known);
            self.run()?;
        }
        self.complete_epochs();
        match quorum {
            Quorum::OfOne => Ok(()),
            Quorum::OfSeveral => self.find_batch_ends(),
        }
    }

    /// The log as the ledger knows it, and nothing found yet.
    fn begin(&mut self, known: &PartitionMarks) {
        self.expected = known.log_start;
        self.log_start = known.log_start;
        self.log.epochs = Epochs::of(known.epochs.clone());
        self.log.segments = Segments::default();
        self.log.holes = Holes::default();
        self.leftovers.clear();
        self.snapshots.clear();
        self.take_producers(ProducerTable::default(), Offset::ZERO);
        self.snapshot = None;
        self.report = RecoveryReport {
            vouch: self.trust != Trust::Unreadable,
            ..RecoveryReport::default()
        };
    }

    /// Walks the files that are there.
    fn run(&mut self) -> Result<(), RecoverError> {
        let mut found = self.find_segments()?;
        self.choose_producers(&found);
        if self.has_lost_first_files(&found) {
            self.lose_producers_before_start(self.log.epochs.current())?;
        }
        self.remove_below_start(&mut found)?;
        let mut kept = found.len();
        for at in 0..found.len() {
            match self.segment(&found[at..])? {
                Step::GoOn => continue,
                Step::Stop => kept = at + 1,
                Step::Cut => kept = at,
            }
            break;
        }
        if let Some(first) = found.first().filter(|_| kept == 0)
            && self.expected.max(self.replay_from) < self.log_start
            && !mutant("T26")
        {
            // Its snapshot may have an open transaction whose marker was in this segment.
            self.lose_producers_before_start(first.epoch)?;
        }
        self.remove_behind_end(found, kept)?;
        self.remove_what_ended()?;
        let found_end = self.expected.max(self.log_start);
        if found_end < self.durable {
            self.declare_hole(found_end, self.durable);
        }
        let end = self.log.end_at(found_end.max(self.durable));
        self.log.ends = Ends::recovered(self.log_start, end);
        self.refuse_taken_names()?;
        self.remove_leftovers()?;
        self.remove_stale_snapshots()?;
        if let Some(last) = self.log.segments.last_mut()
            && self.log.holes.is_empty()
        {
            last.stage = Stage::Active;
        }
        Ok(())
    }

    /// Whether a replica lacks the segment with its log start and every snapshot, as after a rebuild. A
    /// repair brings back the batches, but not the producers that wrote before the start.
    fn has_lost_first_files(&self, found: &[Found]) -> bool {
        self.log.ends.quorum() == Quorum::OfSeveral
            && self.log_start < self.durable
            && self.snapshot.is_none()
            && found.first().is_none_or(|it| it.base > self.log_start)
            && !mutant("J14")
    }

    /// Takes away what lies behind the end of the log, the last one first: what an interruption
    /// leaves is still the front of a log. That is a second line of defence: the next recovery ends
    /// the log in the same segment, whatever follows. Where damage was met nothing goes, and only
    /// the names are given up: the log will need them.
    fn remove_behind_end(
        &mut self,
        mut found: Vec<Found>,
        kept: usize,
    ) -> Result<(), RecoverError> {
        if !self.log.holes.is_empty() {
            return found[kept..]
                .iter()
                .try_for_each(|it| self.supersede(&it.path));
        }
        self.report.torn |= kept < found.len();
        for gone in &found[kept..] {
            self.copy_to_quarantine(gone, (HEADER_BLOCK_BYTES, gone.base));
        }
        if !mutant("S28") {
            found[kept..].reverse();
        }
        for gone in found.drain(kept..) {
            self.remove(&gone)?;
        }
        Ok(())
    }

    /// A snapshot after the end of the log tells of batches that a crash has taken. Other batches will get
    /// their offsets. One before both the first segment and the chosen snapshot is obsolete.
    fn remove_stale_snapshots(&mut self) -> Result<(), RecoverError> {
        let (end, is_whole) = (self.log.ends.end(), self.log.holes.is_empty());
        let first = self
            .log
            .segments
            .iter()
            .next()
            .map_or(end, |it| it.base_offset);
        let needed = self.snapshot.map_or(Offset::ZERO, |it| it.0.min(first));
        let is_stale = |it: &(Offset, Epoch)| is_whole && (it.0 > end || it.0 < needed);
        for (base, epoch) in self.snapshots.drain(..).filter(is_stale) {
            let path = LogFile::Producers(base, epoch).path(&self.directory);
            self.boot.remove(&path).map_err(at(&path))?;
        }
        Ok(())
    }

    /// Segments that a crash left between a durable log start and their removal.
    pub(super) fn remove_below_start(
        &mut self,
        found: &mut Vec<Found>,
    ) -> Result<(), RecoverError> {
        let is_below = |pair: &&[Found]| pair[1].base <= self.log_start;
        let count = found.windows(2).take_while(is_below).count();
        let (gone, kept) = found.split_at(count);
        if let Some(next) = kept.first().filter(|_| count > 0) {
            self.save_producers_of(gone, next)?;
        }
        for gone in found.drain(..count) {
            self.remove(&gone)?;
        }
        Ok(())
    }

    /// The last segment may have ended in front of the log's start: a removal has left it. What it tells of
    /// producers is older than what they did since, so it is not known.
    fn remove_what_ended(&mut self) -> Result<(), RecoverError> {
        let start = self.log_start;
        let last = self.log.segments.last();
        let Some(last) = last.filter(|last| last.next_offset < start && !mutant("S43")) else {
            return Ok(());
        };
        if start < self.durable && self.log.ends.quorum() == Quorum::OfOne {
            // It has not ended there but is damaged, and is the only copy of what lies behind.
            return Ok(());
        }
        let (base, epoch) = (last.base_offset, last.epoch);
        if start < self.durable && self.log.epochs.last() < Some(epoch) && !mutant("J16") {
            // The marks have lost this epoch, and without it the log accepts no repair.
            self.log.epochs.note(epoch, base);
        }
        self.log.segments.pop_from(base);
        self.lose_producers_before_start(epoch)?;
        let path = LogFile::Segment(base, epoch).path(&self.directory);
        self.remove_files(&path, base, epoch)
    }

    /// Batches before the log start are gone, and no replay has seen them.
    fn lose_producers_before_start(&mut self, epoch: Epoch) -> Result<(), RecoverError> {
        let start = self.log_start;
        if self.producers.saved.upto() < start {
            self.lose_producers(start);
            // The snapshot may have reached further, and a repair has to replay those batches.
            if !mutant("J17") {
                self.replay_from = self.replay_from.min(start);
            }
            self.snapshot = None;
            if self.producers.is_incomplete() {
                // The next startup no longer finds this segment.
                self.save_producers((start, self.log.epochs.at(start).unwrap_or(epoch)))?;
            }
        }
        Ok(())
    }

    /// Saves what segments that go tell of producers, where no snapshot has it, beside the next one. Where
    /// they do not lead to that one the log was emptied in between, and they tell nothing of it.
    fn save_producers_of(&mut self, gone: &[Found], next: &Found) -> Result<(), RecoverError> {
        if self.producers.saved.upto() >= next.base {
            return Ok(());
        }
        let mut end = gone.first().map_or(next.base, |first| first.base);
        for gone in gone {
            let (_, reached) = self.replay(&gone.path, gone.epoch, gone.size_bytes)?;
            if gone.base == end {
                end = reached.unwrap_or(end);
            }
        }
        if end < next.base && !mutant("S49") {
            self.lose_producers(next.base);
        }
        self.replay_from = next.base;
        self.producers.saved.note(next.base);
        self.save_producers((next.base, next.epoch))
    }

    /// Writes the table as the snapshot beside a segment that begins there.
    fn save_producers(&mut self, (base, epoch): (Offset, Epoch)) -> Result<(), RecoverError> {
        self.snapshot = Some((base, epoch));
        let path = LogFile::Producers(base, epoch).path(&self.directory);
        let bytes = sidecar::encode_producers(base, &self.producers);
        self.boot.write_whole(&path, &bytes).map_err(at(&path))
    }

    /// Notes what the batches at the front of a file tell of producers. Their end, as a position and as the
    /// offset behind the last one.
    pub(super) fn replay(
        &mut self,
        path: &str,
        epoch: Epoch,
        size_bytes: u64,
    ) -> Result<(u64, Option<Offset>), RecoverError> {
        let mut batches = BatchScan::new(path, size_bytes);
        let (mut position, mut end) = (HEADER_BLOCK_BYTES, None);
        while position < size_bytes {
            let found = batches.batch_at(&*self.boot, position, epoch);
            let Some((header, batch)) = found.map_err(at(path))? else {
                break;
            };
            self.replay_batch(&header, Marker::parse(&header, batch));
            position += header.total_bytes() as u64;
            end = Some(header.next_offset());
        }
        Ok((position, end))
    }

    /// Notes what a batch tells of its producer, unless the snapshot knows.
    pub(super) fn replay_batch(&mut self, header: &BatchHeader, marker: Option<Marker>) {
        if header.is_idempotent() && header.base_offset >= self.replay_from.0 {
            let base = Offset(header.base_offset);
            self.producers.replay(header, base, self.now_ms);
            if let Some(event) = Event::of(header, marker, base, self.now_ms) {
                let known = self.log.holes.replayed_upto(self.committed);
                self.producers.note_event(event).apply_before(known);
            }
        }
    }

    pub(super) fn remove(&mut self, gone: &Found) -> Result<(), RecoverError> {
        self.remove_files(&gone.path, gone.base, gone.epoch)
    }

    /// Removes a segment's file, which may not have its final name, and those beside it. The snapshot that
    /// producers were taken from stays: what retention took in front of it, nothing else tells.
    fn remove_files(&mut self, path: &str, base: Offset, epoch: Epoch) -> Result<(), RecoverError> {
        self.boot.remove(path).map_err(at(path))?;
        let [index, producers] = LogFile::sidecar_paths(&self.directory, base, epoch);
        self.boot.remove(&index).map_err(at(&index))?;
        if self.snapshot != Some((base, epoch)) || mutant("S46") {
            self.boot.remove(&producers).map_err(at(&producers))?;
            self.snapshots.retain(|it| *it != (base, epoch));
        }
        Ok(())
    }

    /// The newest producer snapshot that acknowledged data covers; replay begins there.
    pub(super) fn choose_producers(&mut self, found: &[Found]) {
        let mut places: Vec<(Offset, Epoch)> = found.iter().map(|it| (it.base, it.epoch)).collect();
        // Retention that takes every segment leaves one where the log starts now, whatever files are left.
        places.extend(self.snapshots.iter().filter(|it| it.0 == self.log_start));
        places.sort();
        places.dedup();
        let certain = self.durable.min(self.committed).max(self.log_start);
        self.replay_from = Offset::ZERO;
        let first = places.first().copied().filter(|it| it.0 > Offset::ZERO);
        // A segment that ended at the log start may have been continued after a restart, and the start have
        // moved on. The snapshot from then may be the only one.
        let is_inside = |it: &(Offset, Epoch)| {
            first.is_some_and(|first| first.0 < it.0) && it.0 < self.log_start
        };
        let inside = self.snapshots.iter().copied().filter(is_inside).max();
        // Without marks or peers, the log starts with its first segment.
        let start = first
            .filter(|_| self.trust != Trust::Marked && !self.has_peers)
            .map_or(self.log_start, |it| it.0);
        let mut missing = None;
        for (base, epoch) in places
            .iter()
            .copied()
            .rev()
            .chain(inside.filter(|_| !mutant("K10")))
        {
            let Some((offset, mut table)) = self.read_producers(base, epoch) else {
                continue;
            };
            // One that reaches behind its place was written by a clean stop, when all of the log was
            // durable. The marks may not say so yet, and it has replaced the one that knew what retention
            // took.
            let covered = match offset > base {
                true => certain.max(self.committed),
                false => certain,
            };
            if (offset <= covered || mutant("S17")) && offset >= base {
                if !self.collect_aborted(&mut table, (base, &places), start, &mut missing) {
                    continue;
                }
                self.take_producers(table, base);
                self.snapshot = Some((base, epoch));
                self.replay_from = offset;
                return;
            }
        }
        // Only the first snapshot knows the batches of removed segments.
        if let Some((base, epoch)) = first {
            let path = LogFile::Producers(base, epoch).path(&self.directory);
            let bytes = self.read_small(&path);
            if bytes.is_some_and(|it| sidecar::decode_producers(&it).is_none())
                || missing.is_some_and(|it| it < base)
            {
                self.lose_producers(base);
            }
        }
    }

    /// Goes on from what is known of producers: from a snapshot that stays as long as a segment that begins
    /// at `saved`. What committed batches add to it is never taken back.
    pub(super) fn take_producers(&mut self, table: ProducerTable, saved: Offset) {
        self.producers = table;
        self.producers.commit(self.committed);
        self.producers.saved.note(saved);
    }

    /// Nothing is known of the batches before `offset`. Another replica may know them.
    fn lose_producers(&mut self, offset: Offset) {
        self.take_producers(ProducerTable::default(), offset);
        if self.log.ends.quorum() == Quorum::OfSeveral {
            self.producers.mark_incomplete(offset);
        }
    }

    /// Completes the epochs that the ledger knows from the segments, and leaves out what began behind the
    /// end that was found: this log does not have it.
    fn complete_epochs(&mut self) {
        for segment in self.log.segments.iter() {
            self.log.epochs.note(segment.epoch, segment.base_offset);
        }
        let (last, end) = (self.log.epochs.current(), self.log.ends.end());
        if mutant("S58") {
            self.log.epochs.take_back(end);
        }
        self.log.epochs.cut(end, last);
    }

    pub(super) fn read_producers(
        &self,
        base: Offset,
        epoch: Epoch,
    ) -> Option<(Offset, ProducerTable)> {
        let path = LogFile::Producers(base, epoch).path(&self.directory);
        sidecar::decode_producers(&self.read_small(&path)?)
    }

    pub(super) fn declare_hole(&mut self, from: Offset, to: Offset) {
        if let Some(last) = self.log.segments.last_mut() {
            let boundary = (last.end_position, from);
            if last.next_offset == from && !last.hole_positions.contains(&boundary) {
                last.hole_positions.push(boundary);
            }
        }
        self.log.holes.declare(from, to);
        if to > self.replay_from && !mutant("T07") {
            self.log
                .holes
                .note_unreplayed(from.max(self.replay_from), to);
        }
        if to > self.replay_from && self.log.ends.quorum() == Quorum::OfSeveral && !mutant("S80") {
            self.log.holes.note_unseen(to);
        }
    }

    /// Whether what lies at `offset` was acknowledged.
    pub(super) fn was_durable(&self, offset: Offset) -> bool {
        offset < self.durable && !mutant("S14")
    }

    /// The log goes on behind the end it had at its clean stop: ledger and checkpoint are older than
    /// the log, and what was acknowledged since then is not known.
    pub(super) fn distrust_clean_stop(&mut self) {
        if self.clean_end.take().is_some() {
            self.trust = Trust::Unreadable;
            self.report.vouch = false;
        }
    }
}
