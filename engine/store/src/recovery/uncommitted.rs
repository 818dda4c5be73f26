//! What recovery does for a log whose quorum has other replicas: a truncation that was interrupted is
//! finished, and the ends of batches are found that are not committed yet.

use highwater_base::mutants::mutant;
use std::collections::VecDeque;

use highwater_base::disk::DiskError;
use highwater_base::{Epoch, Offset};

use super::walk::Walk;
use super::{RecoverError, at};
use crate::PartitionMarks;
use crate::batch_scan::BatchScan;
use crate::log::{BatchEnd, LogEnd};
use crate::log_file::LogFile;
use crate::segment::{HEADER_BLOCK_BYTES, Segment};

impl Walk<'_> {
    /// The log ends where the ledger says, whatever its files hold. Whether it was being cut.
    pub(super) fn finish_truncation(
        &mut self,
        known: &mut PartitionMarks,
    ) -> Result<bool, RecoverError> {
        let Some(cut) = known.cut.take().filter(|_| !mutant("S35")) else {
            return Ok(false);
        };
        let entries = match self.boot.list(&self.directory) {
            Ok(entries) => entries,
            Err(DiskError::NotFound) => return Ok(true),
            Err(error) => return Err(at(&self.directory)(error)),
        };
        let mut holds_end: Option<(Offset, Epoch)> = None;
        for entry in entries.iter().filter(|entry| !entry.is_directory) {
            let path = format!("{}/{}", self.directory, entry.name);
            let (base, epoch) = match LogFile::parse(&entry.name) {
                Some(LogFile::Segment(base_offset, epoch)) => (base_offset, Some(epoch)),
                // The snapshot of producers where the log starts tells what retention took in front of it.
                Some(LogFile::Producers(base, _)) if base == known.log_start => continue,
                Some(LogFile::Index(base, _) | LogFile::Producers(base, _)) => (base, None),
                Some(LogFile::Prepared(_)) => match self.read_header(&path)? {
                    Ok(header) => (header.base_offset, Some(header.epoch)),
                    Err(_) => continue,
                },
                Some(LogFile::Manifest | LogFile::CompactionTimes) | None => continue,
            };
            if base >= cut.to {
                self.boot.remove(&path).map_err(at(&path))?;
            } else if let Some(epoch) = epoch {
                holds_end = holds_end.max(Some((base, epoch)));
            }
        }
        if let Some((base, epoch)) = holds_end {
            let index = LogFile::Index(base, epoch).path(&self.directory);
            self.boot.remove(&index).map_err(at(&index))?;
            let path = LogFile::Segment(base, epoch).path(&self.directory);
            let position = u64::from(cut.position);
            self.boot.truncate(&path, position).map_err(at(&path))?;
        }
        Ok(true)
    }

    /// Finds the end of each batch from the committed end on. Where that lies in a hole the log counts as
    /// committed up to there: a leader says soon what more is.
    pub(super) fn find_batch_ends(&mut self) -> Result<(), RecoverError> {
        let end = self.log.memory_end();
        let committed = self.committed.max(self.log.ends.start());
        let is_known = committed >= end.offset || self.report.from_checkpoint;
        let mut ends = VecDeque::new();
        if !is_known {
            let segments = &self.log.segments;
            let first = segments.partition_point(|it| it.next_offset < committed);
            // The committed end may lie in a hole between two of them.
            let first = first.saturating_sub(usize::from(!self.log.holes.is_empty()));
            if segments
                .first()
                .is_none_or(|first| first.base_offset > committed)
            {
                let start = LogEnd::without_segments(committed);
                ends.push_back(BatchEnd {
                    end: start,
                    max_timestamp: -1,
                });
            }
            for at in first..segments.len() {
                let segment = &segments[at];
                self.batch_ends_in(segment, committed, &mut ends)?;
                let next = segments.get(at + 1).map_or(end.offset, |it| it.base_offset);
                if ends.is_empty() && next > committed {
                    let (end, max_timestamp) = (segment.log_end(), segment.max_timestamp);
                    ends.push_back(BatchEnd { end, max_timestamp });
                }
            }
        }
        if ends.back().is_none_or(|last| last.end.offset < end.offset) {
            let last = self.log.segments.last();
            let max_timestamp = last.map_or(-1, |last| last.max_timestamp);
            ends.push_back(BatchEnd { end, max_timestamp });
        }
        // Of a batch that is damaged some records may be deleted.
        let first = ends.front_mut().expect("it was pushed just now");
        first.end.offset = first.end.offset.max(self.log.ends.start());
        self.log.ends.await_quorum(ends);
        Ok(())
    }

    fn batch_ends_in(
        &self,
        segment: &Segment,
        committed: Offset,
        ends: &mut VecDeque<BatchEnd>,
    ) -> Result<(), RecoverError> {
        let (base, epoch) = (segment.base_offset, segment.epoch);
        let path = LogFile::Segment(base, epoch).path(&self.directory);
        let mut batches = BatchScan::new(&path, segment.end_position);
        let before = segment.index.floor_offset(base, Offset(committed.0 - 1));
        let entry = before.map(|at| segment.index.entries()[at]);
        let mut position = entry.map_or(HEADER_BLOCK_BYTES, |entry| u64::from(entry.position));
        let mut max_timestamp = entry.map_or(-1, |entry| entry.max_timestamp_before);
        let mut offset = entry.map_or(base, |entry| base.plus(i64::from(entry.relative_offset)));
        loop {
            // The end of a segment is also where the next one begins, and is there once.
            let is_new = ends.back().is_none_or(|last| last.end.offset < offset);
            let end = LogEnd {
                offset,
                segment_base: base,
                position,
            };
            if offset >= committed && is_new {
                if offset == committed {
                    ends.clear();
                }
                ends.push_back(BatchEnd { end, max_timestamp });
            }
            if position >= segment.end_position {
                return Ok(());
            }
            if segment.hole_positions.iter().any(|at| at.0 == position) {
                if ends.is_empty() {
                    ends.push_back(BatchEnd { end, max_timestamp });
                }
                (position, offset) = segment.boundary_behind(position);
                max_timestamp = segment.max_timestamp_behind(position);
                continue;
            }
            let found = batches.batch_at(&*self.boot, position, epoch);
            let Some((header, _)) = found.map_err(at(&path))? else {
                return Err(RecoverError::Damaged { path, position });
            };
            position += header.total_bytes() as u64;
            offset = header.next_offset();
            max_timestamp = max_timestamp.max(header.max_timestamp);
        }
    }
}
