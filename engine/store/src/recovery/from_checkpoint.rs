//! Taking a log from the checkpoint of a clean stop: only sidecars are read, and what is missing of
//! those is rebuilt from the batches.
//!
//! A checkpoint can be an old one that somebody put back. So before it is believed the directory is
//! held against it: the segments it names and no others, each of its size and with its own header
//! block, the last batches of the last one where they should be, and nothing behind them.

use highwater_base::disk::{DirectoryEntry, DiskError, FileId};
use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::zeros::is_zero;
use highwater_base::{Epoch, Offset};

use super::segment_scan::leads_to_end;
use super::walk::Walk;
use super::{RecoverError, at, index_entry};
use crate::batch_scan::BatchScan;
use crate::checkpoint::{LogImage, SegmentImage, read_whole};
use crate::index::SparseIndex;
use crate::log::{Ends, Epochs};
use crate::log_file::LogFile;
use crate::segment::{FileState, HEADER_BLOCK_BYTES, Segment, SegmentFile, Stage};
use crate::sidecar;
use crate::unchecked::Unchecked;

/// The file of a segment.
fn entry_of(entries: &[DirectoryEntry], base: Offset, epoch: Epoch) -> Option<&DirectoryEntry> {
    let wanted = Some(LogFile::Segment(base, epoch));
    entries
        .iter()
        .find(|entry| LogFile::parse(&entry.name) == wanted)
}

impl Walk<'_> {
    /// Takes everything from the checkpoint, if the directory is as it says. Otherwise and after an
    /// error the walk has to begin anew.
    pub(super) fn take_checkpoint(&mut self, image: LogImage) -> Result<bool, RecoverError> {
        let entries = match self.boot.list(&self.directory) {
            Ok(entries) => entries,
            Err(DiskError::NotFound) => Vec::new(),
            Err(error) => return Err(at(&self.directory)(error)),
        };
        if image.log_start > image.end || !self.fits_directory(&image, &entries)? {
            return Ok(false);
        }
        self.report.from_checkpoint = true;
        self.log.segments.next_prepared_number = image.next_prepared_number;
        let epochs = image.epochs.iter();
        self.log.epochs = Epochs::of(epochs.map(|at| (Epoch(at.0), Offset(at.1))).collect());
        for saved in &image.segments {
            let (base, epoch) = (Offset(saved.base_offset), Epoch(saved.epoch));
            let index = self.read_index(base, epoch).filter(|(image, _)| {
                image.end_position == saved.end_position && image.next_offset == saved.next_offset
            });
            let index = match index {
                Some((_, index)) => index,
                None => self.rebuild_index(base, epoch, saved.end_position)?,
            };
            let is_last = saved.next_offset == image.end;
            if is_last && !self.has_its_last_batches(saved, &index)? {
                return Ok(false);
            }
            let Some(entry) = entry_of(&entries, base, epoch) else {
                return Ok(false);
            };
            let mut file = SegmentFile::absent(FileId(0), saved.size_bytes);
            file.state = FileState::Ready;
            self.log.segments.push(Segment {
                base_offset: base,
                epoch,
                file,
                end_position: saved.end_position,
                next_offset: Offset(saved.next_offset),
                first_timestamp: saved.first_timestamp,
                max_timestamp: saved.max_timestamp,
                opened_ms: self.now_ms,
                last_append_ms: entry.modified_ms,
                index,
                hole_positions: Vec::new(),
                unchecked: Unchecked::upto(saved.end_position),
                stage: match (saved.sealed, saved.finalized) {
                    // The file has lost its reserved space, so the next append needs a new one.
                    (false, _) if entry.size_bytes < saved.size_bytes => Stage::Closing,
                    (false, _) => Stage::Active,
                    (true, false) => Stage::Sealed,
                    (true, true) => Stage::Finalized,
                },
            });
        }
        let end = Offset(image.end);
        let start = Offset(image.log_start);
        if !self.take_producers_at((end, Epoch(image.epoch)), start)? {
            return Ok(false);
        }
        self.log.ends = Ends::recovered(start, self.log.end_at(end));
        Ok(true)
    }

    /// Takes the producers that the clean stop has saved. False if aborted ranges are missing.
    fn take_producers_at(
        &mut self,
        (end, epoch): (Offset, Epoch),
        start: Offset,
    ) -> Result<bool, RecoverError> {
        let names = Vec::from_iter(
            self.log
                .segments
                .iter()
                .map(|it| (it.base_offset, it.epoch)),
        );
        // If retention has taken every segment, the snapshot at the log's end has stayed.
        let (base, epoch) = names.last().copied().unwrap_or((end, epoch));
        match self.read_producers(base, epoch) {
            Some((offset, mut table)) if offset == end => {
                if !self.collect_aborted(&mut table, (base, &names), start, &mut None) {
                    return Ok(false);
                }
                self.take_producers(table, base);
            }
            _ => self.replay_all()?,
        }
        Ok(true)
    }

    /// Whether the directory is as the checkpoint says.
    fn fits_directory(
        &self,
        image: &LogImage,
        entries: &[DirectoryEntry],
    ) -> Result<bool, RecoverError> {
        let mut files = 0;
        for entry in entries.iter().filter(|entry| !entry.is_directory) {
            let named = match LogFile::parse(&entry.name) {
                Some(LogFile::Segment(base_offset, epoch)) => (base_offset, epoch),
                Some(LogFile::Prepared(_)) => return Ok(false),
                Some(_) | None => continue,
            };
            let is_this = |it: &&SegmentImage| (Offset(it.base_offset), Epoch(it.epoch)) == named;
            let saved = image.segments.iter().find(is_this);
            // A finalized segment may have been shortened after its size was noted.
            if saved.is_none_or(|saved| entry.size_bytes < saved.end_position) {
                return Ok(false);
            }
            files += 1;
        }
        if files != image.segments.len() {
            return Ok(false);
        }
        for saved in &image.segments {
            let (base, epoch) = (Offset(saved.base_offset), Epoch(saved.epoch));
            let path = LogFile::Segment(base, epoch).path(&self.directory);
            let header = self.read_header(&path)?;
            let is_itself = header.is_ok_and(|header| {
                self.is_of_this_log(&header) && (header.base_offset, header.epoch) == (base, epoch)
            });
            if !is_itself {
                return Ok(false);
            }
        }
        self.ends_as_saved(image)
    }

    /// Whether the batches from the last index entry on lead to where the segment ended.
    fn has_its_last_batches(
        &self,
        saved: &SegmentImage,
        index: &SparseIndex,
    ) -> Result<bool, RecoverError> {
        let (base, epoch) = (Offset(saved.base_offset), Epoch(saved.epoch));
        let path = LogFile::Segment(base, epoch).path(&self.directory);
        let end = (saved.end_position, Offset(saved.next_offset));
        let mut batches = BatchScan::new(&path, saved.end_position);
        leads_to_end(&mut batches, &*self.boot, (base, epoch), index, end).map_err(at(&path))
    }

    /// Whether no batch follows the last one that the checkpoint knows.
    fn ends_as_saved(&self, image: &LogImage) -> Result<bool, RecoverError> {
        let Some(last) = image.segments.last() else {
            return Ok(true);
        };
        let (base, epoch) = (Offset(last.base_offset), Epoch(last.epoch));
        let path = LogFile::Segment(base, epoch).path(&self.directory);
        let mut behind = [0; HEADER_BYTES];
        let got = self.boot.read(&path, last.end_position, &mut behind);
        let got = got.map_err(at(&path))?;
        Ok(is_zero(&behind[..got]))
    }

    pub(super) fn read_small(&self, path: &str) -> Option<Vec<u8>> {
        // Sizes of sidecars are not known without listing: read in growing steps.
        let mut size = 64 * 1024;
        loop {
            let bytes = read_whole(self.boot, path, size).ok()?;
            if (bytes.len() as u64) < size {
                return Some(bytes);
            }
            size *= 4;
        }
    }

    pub(super) fn read_index(
        &self,
        base: Offset,
        epoch: Epoch,
    ) -> Option<(sidecar::IndexImage, SparseIndex)> {
        let path = LogFile::Index(base, epoch).path(&self.directory);
        let (image, index) = sidecar::decode_index(&self.read_small(&path)?)?;
        (image.base_offset == base.0 && image.epoch == epoch.0).then_some((image, index))
    }

    /// The index of a segment that is known to be whole.
    pub(super) fn rebuild_index(
        &mut self,
        base: Offset,
        epoch: Epoch,
        end_position: u64,
    ) -> Result<SparseIndex, RecoverError> {
        let path = LogFile::Segment(base, epoch).path(&self.directory);
        let interval_bytes = self.log.config.index_interval_bytes;
        let mut index = SparseIndex::default();
        let mut batches = BatchScan::new(&path, end_position);
        let (mut position, mut max_timestamp_before) = (HEADER_BLOCK_BYTES, -1);
        while position < end_position {
            let found = batches
                .batch_at(&*self.boot, position, epoch)
                .map_err(at(&path))?;
            let Some((header, _)) = found else {
                return Err(RecoverError::Damaged { path, position });
            };
            let entry = index_entry(base, &header, position, max_timestamp_before);
            index.note(entry, interval_bytes);
            max_timestamp_before = max_timestamp_before.max(header.max_timestamp);
            position += header.total_bytes() as u64;
        }
        Ok(index)
    }

    pub(super) fn replay_all(&mut self) -> Result<(), RecoverError> {
        for at_segment in 0..self.log.segments.len() {
            let segment = &self.log.segments[at_segment];
            let (base, epoch) = (segment.base_offset, segment.epoch);
            let end_position = segment.end_position;
            let path = LogFile::Segment(base, epoch).path(&self.directory);
            let (position, _) = self.replay(&path, epoch, end_position)?;
            if position < end_position {
                return Err(RecoverError::Damaged { path, position });
            }
        }
        Ok(())
    }
}
