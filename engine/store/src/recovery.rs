//! Recovery of one partition before its shard serves: what is on disk against what the marks ledger
//! says was acknowledged.
//!
//! D is the ledger's `persisted_end`. The first byte that is not a valid next batch, at offset x:
//!
//! | case | verdict |
//! |---|---|
//! | x < D | rot: a hole up to where the log is proven to go on (`resume`); log offline |
//! | x >= D | torn: truncated at x, whatever follows was never acknowledged |
//! | x >= D, unreadable | not decided: the partition is not served |
//! | a segment missing below D | hole |
//! | zeros to the end of the last segment, x >= D | the normal end |
//!
//! After a clean stop D is where the log ended, and the marks of that stop are believed only as long
//! as nothing of the log lies behind it. A log's end is never beyond the larger of D and the end of
//! the batches that follow each other up to it and on. Of a log with a hole nothing is ever cut.
//!
//! Where marks may be missing, D says nothing about what lies behind it: the log begins with the
//! first segment there is, and it is cut only where nothing valid follows. A partition that a
//! readable ledger does not hold is either new, and then cut like others as long as little lies
//! behind the bad byte, or has lost its marks.
//!
//! Header fields outside Kafka's CRC are redundant: the base offset by continuity, the epoch by the
//! segment, the length by the CRC. A sealed segment whose sidecar fits the next segment and lies
//! below D is not scanned: its batches carry CRCs that readers check.
//!
//! Truncation leaves zeros behind, up to [`STALE_REACH_BYTES`]: a stale batch behind the new end
//! would be valid again once an equally long batch is written before it.

mod aborted;
mod cut;
mod doubt;
mod find;
mod from_checkpoint;
pub(crate) mod generation;
mod segment_scan;
mod uncommitted;
mod walk;

use highwater_base::disk::{BootDisk, DiskError, DiskRequest};
use highwater_base::limits::{BLOCK_BYTES, FRAME_BYTES_MAX};
use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, Now, Offset, Position};

use crate::batch_scan::BatchScan;
use crate::checkpoint::LogImage;
use crate::config::BARRIERS_IN_FLIGHT_MAX;
use crate::index::IndexEntry;
use crate::log::{Hole, Log, LogId, PartitionSpec, Quorum};
use crate::log_file::LogFile;
use crate::producer_state::ProducerTable;
use crate::segment::{HEADER_BLOCK_BYTES, SegmentHeaderError};
use crate::store::Store;
use crate::tail::WINDOW_BYTES_MAX;
use crate::{LedgerImage, Mark, PartitionKey, PartitionMarks};
pub(crate) use walk::Trust;
use walk::Walk;

/// Bytes of one write: at most a window or one batch.
const WRITE_BYTES_MAX: u64 = (WINDOW_BYTES_MAX + FRAME_BYTES_MAX + BLOCK_BYTES) as u64;
/// How far behind the end bytes of unacknowledged writes can lie: a log has one write in each group,
/// under way or waiting for its barrier; one group settles.
pub const STALE_REACH_BYTES: u64 = (BARRIERS_IN_FLIGHT_MAX as u64 + 1) * WRITE_BYTES_MAX;
/// How much may lie behind the first bad byte of a partition without marks for it to be a torn tail:
/// what a partition gets in its first moments.
pub(crate) const UNMARKED_REACH_BYTES: u64 = 2 * WINDOW_BYTES_MAX as u64;

/// What recovery found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    pub log_start: Offset,
    pub end: Offset,
    pub holes: Vec<Hole>,
    /// Bytes behind the last valid batch were dropped.
    pub torn: bool,
    /// The checkpoint of a clean stop was used; nothing was scanned.
    pub from_checkpoint: bool,
    /// False when marks of some core are unreadable: what was acknowledged is not known.
    pub vouch: bool,
    pub segments: usize,
    pub scanned_bytes: u64,
    /// Files in the partition's directory that are kept and are no part of the log.
    pub set_aside: Vec<String>,
}

/// Why a partition could not be recovered. None of these is decided by deleting anything.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    #[error("{path}: {error}")]
    Disk { path: String, error: DiskError },
    #[error(
        "{path}: its header says that it belongs elsewhere (another cluster, topic, partition or \
         offset), and the log would need its name; put the right file back, or move this one away"
    )]
    Foreign { path: String },
    #[error("{path}: {error}")]
    Header {
        path: String,
        error: SegmentHeaderError,
    },
    #[error("{path}: segment begins at offset {base}, but the log before it ends at {end}")]
    Overlap {
        path: String,
        base: Offset,
        end: Offset,
    },
    #[error("{path}: batch at position {position} is corrupt")]
    Damaged { path: String, position: u64 },
}

pub(crate) fn at(path: &str) -> impl Fn(DiskError) -> RecoverError + '_ {
    move |error| RecoverError::Disk {
        path: path.to_owned(),
        error,
    }
}

/// Whether a checkpoint shows the log that the marks of a clean stop describe.
fn matches_marks(image: &LogImage, clean: Option<Position>, log_start: Offset) -> bool {
    let same_end = |at: Position| at.epoch.0 == image.epoch && at.end.0 == image.end;
    (clean.is_some_and(same_end) || mutant("S20")) && image.log_start >= log_start.0
}

impl Store {
    /// Recovers one partition before serving. An absent directory is an empty partition.
    ///
    /// # Errors
    /// [`RecoverError`]: the partition is not served then, and nothing was deleted.
    pub fn recover(
        &mut self,
        boot: &mut dyn BootDisk,
        spec: PartitionSpec,
        marks: &LedgerImage,
        now: Now,
    ) -> Result<(LogId, RecoveryReport), RecoverError> {
        let (quorum, has_peers) = (spec.quorum, spec.has_peers);
        let log = self.empty_log(spec);
        let mut known = marks.get(&log.key).cloned().unwrap_or_default();
        let trust = Trust::of(marks, &log.key);
        let generation = generation::find(boot, &log, &known, (trust, has_peers))?;
        // The walk is over the live log.
        known.log_start = generation.as_ref().map_or(known.log_start, |it| it.id.base);
        let is_believed = marks.is_readable() && !self.former_checkpoint.is_out_of_date();
        let clean = known.clean.filter(|_| is_believed);
        let checkpoint = &mut self.former_checkpoint;
        let image = checkpoint.take(boot, marks.checkpoint_run(), log.key);
        let image = image.filter(|image| matches_marks(image, clean, known.log_start));
        let mut walk = Walk {
            boot,
            directory: log.directory(),
            durable: clean.map_or(known.persisted_end, |at| at.end.max(known.persisted_end)),
            clean_end: clean.map(|at| at.end),
            trust,
            // A generation proves where the live log begins.
            has_peers: has_peers || generation.is_some(),
            stopped_cleanly: marks.stopped_cleanly(),
            // Of a quorum of one all that is found is committed.
            committed: match quorum {
                Quorum::OfOne => Offset(i64::MAX),
                Quorum::OfSeveral => known.high_watermark,
            },
            boundaries: marks.boundaries(&log.key),
            leftovers: Vec::new(),
            log_start: known.log_start,
            snapshots: Vec::new(),
            expected: known.log_start,
            producers: ProducerTable::default(),
            snapshot: None,
            replay_from: Offset::ZERO,
            now_ms: now.wall_ms,
            report: RecoveryReport::default(),
            cluster_id: self.cluster_id,
            quarantine: (self.config.quarantine_ms > 0).then_some(&mut self.quarantine),
            log,
        };
        let was_being_cut = walk.finish_truncation(&mut known)?;
        walk.find_log(&known, image, quorum)?;
        let Walk {
            mut log,
            producers,
            mut report,
            trust,
            ..
        } = walk;
        report.torn |= was_being_cut;
        self.complete_recovered(now, (&mut log, producers), &known, &mut report);
        if quorum == Quorum::OfSeveral && marks.stopped_uncleanly() {
            self.doubt_tail(log.key);
        }
        self.record_recovered(now, &log, &known, &report, trust);
        self.attach_segments(&mut log);
        let log = self.add_recovered_log(now, log);
        if let Some(generation) = generation {
            self.open_recovered_generation(now, log, generation);
        }
        (report.log_start, report.holes) = (self.log_start(log), self.all_holes(log));
        Ok((log, report))
    }

    fn complete_recovered(
        &self,
        now: Now,
        (log, mut producers): (&mut Log, ProducerTable),
        known: &PartitionMarks,
        report: &mut RecoveryReport,
    ) {
        producers.keep_for_resends(now.wall_ms, self.config.producer_id_expiration_ms);
        if !producers.is_empty() {
            log.producers = Some(Box::new(producers));
            log.note_committed();
        }
        log.forget_deleted_holes();
        report.vouch &= known.unvouched_below <= log.ends.start() || mutant("S68");
        (report.end, report.segments) = (log.ends.end(), log.segments.len());
    }

    pub(crate) fn attach_segments(&mut self, log: &mut Log) {
        let directory = log.directory();
        for segment in log.segments.iter_mut() {
            let path = LogFile::Segment(segment.base_offset, segment.epoch).path(&directory);
            segment.file.file = self.files.attach(path, &mut self.outbox);
        }
    }

    fn record_recovered(
        &mut self,
        now: Now,
        log: &Log,
        known: &PartitionMarks,
        report: &RecoveryReport,
        trust: Trust,
    ) {
        let key = log.key;
        let (log_start, end) = (log.ends.start(), log.ends.end());
        if log_start > known.log_start {
            let offset = log_start;
            self.ledger.record(Mark::LogStart { key, offset });
        }
        let has_fewer_epochs = known.epochs.last().map(|at| at.0) > log.epochs.last();
        if report.torn || has_fewer_epochs {
            self.ledger.record(Mark::Truncated {
                key,
                epoch: log.epochs.current(),
                position: 0,
                to: end,
            });
        }
        for &(epoch, start) in log.epochs.starts() {
            if !known.epochs.contains(&(epoch, start)) {
                self.ledger.record(Mark::Epoch { key, epoch, start });
            }
        }
        let epoch = log
            .segments
            .last()
            .map_or(log.epochs.current(), |last| last.epoch);
        if !report.vouch && log.ends.quorum() == Quorum::OfSeveral {
            self.doubt_log(key);
        } else if !report.vouch && known.unvouched_below <= log_start {
            // A log that seems empty may have been anything.
            let upto = end.max(log_start.plus(1));
            self.ledger.record(Mark::Unvouched {
                key,
                upto,
                is_tail_in_doubt: false,
            });
        }
        // A mark does not go over a hole, but where marks were lost: what was kept for that reason
        // must be kept by the next start too, which has these marks and believes them.
        let may_go_over = trust != Trust::Marked || mutant("S30");
        if end != known.persisted_end && (log.holes.is_empty() || may_go_over) {
            self.ledger.record(Mark::Progress {
                key,
                epoch,
                position: log.ends.durable().position as u32,
                persisted_end: end,
                high_watermark: log.ends.committed().offset,
            });
        }
        // What is found here is served: the ledger has to say so even if nothing is appended.
        self.ledger_is_due(now);
    }

    fn ledger_is_due(&mut self, now: Now) {
        if self.ledger.has_pending() {
            let due_at_ns = now.plus_ms(self.config.ledger_lag_ms);
            self.ledger_lag.note_marks(due_at_ns);
        }
    }

    /// Drops the marks of partitions that are no more, before serving.
    pub fn forget_marks(&mut self, now: Now, gone: impl Iterator<Item = PartitionKey>) {
        for key in gone {
            self.ledger.record(Mark::Dropped { key });
        }
        self.ledger_is_due(now);
    }

    /// Hands over the requests that name recovered files, before the first turn: a read may follow.
    pub fn take_attached(&mut self, disk: &mut Vec<DiskRequest>) {
        self.outbox.hand_over_requests(disk);
    }

    /// Walks every batch of a recovered log from the one that holds `from` on, at boot time.
    ///
    /// # Errors
    /// `Damaged` at a batch that is not valid or in front of a hole; `Disk`.
    pub fn scan(
        &self,
        boot: &dyn BootDisk,
        log: LogId,
        from: Offset,
        visit: &mut dyn FnMut(&BatchHeader, &[u8]),
    ) -> Result<(), RecoverError> {
        let segments = &self.logs[log].segments;
        let behind = segments.partition_point(|segment| segment.base_offset <= from);
        for segment in segments.iter().skip(behind.saturating_sub(1)) {
            let path = self
                .files
                .name(segment.file.file)
                .map_or("", |name| name.path.as_str());
            let entry = segment.index.floor_offset(segment.base_offset, from);
            let mut position = entry.map_or(HEADER_BLOCK_BYTES, |at| {
                u64::from(segment.index.entries()[at].position)
            });
            let mut batches = BatchScan::new(path, segment.end_position);
            while position < segment.end_position {
                let found = batches
                    .batch_at(boot, position, segment.epoch)
                    .map_err(at(path))?;
                let Some((header, bytes)) = found else {
                    let path = path.to_owned();
                    return Err(RecoverError::Damaged { path, position });
                };
                position += header.total_bytes() as u64;
                if header.next_offset() > from {
                    visit(&header, bytes);
                }
            }
        }
        Ok(())
    }
}

fn index_entry(
    base: Offset,
    header: &BatchHeader,
    position: u64,
    max_timestamp_before: i64,
) -> IndexEntry {
    IndexEntry {
        relative_offset: (header.base_offset - base.0) as u32,
        position: position as u32,
        max_timestamp_before,
    }
}
