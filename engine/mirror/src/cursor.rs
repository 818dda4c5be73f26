//! The decisions about one partition: where its copy goes on, what is copied, and when it has to stop.

use std::ops::Range;
use std::rc::Rc;

use highwater_base::mutants::mutant;
use highwater_base::{Now, TopicId};
use highwater_client::ClientError;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::{Checkpoint, Key, Loss, Progress};
use highwater_wire::fetch::PartitionData;

use crate::MirrorError;
use crate::batches::{Converter, Position};
use crate::history::Starts;
use crate::turns::Turn;

/// A gap at the end waits this long for a record that covers it.
const GAP_WAIT_MS: u64 = 200;
const RETRY_MS: u64 = 100;
/// After repeated errors, or one that needs an operator.
const SLOW_RETRY_MS: u64 = 2000;
/// The bounds of the interval at which a compacted partition stores how current it is.
const SAVE_INTERVAL_MS: (i64, i64) = (10_000, 3_600_000);
pub(crate) const COPY_ANEW: &str = "keep the topic with `highwater mirror failover`, or delete it here to \
                                    copy it anew, which discards the records that the source lacks";

/// A partition with its leaders on both sides. If any of this changes, the partition gets a new cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    pub topic: String,
    pub key: Key,
    pub leader_epoch: i32,
    pub source_id: TopicId,
    /// `None` while it is not to be copied.
    pub source_leader: Option<i32>,
    pub source_epoch: i32,
    /// Only of a compacted topic.
    pub delete_retention_ms: Option<i64>,
    /// A rule of the mirror lets the copy go on after a loss.
    pub accepts_loss: bool,
}

impl Identity {
    pub fn place(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.key.1)
    }
}

/// What both leaders say before the first fetch.
#[derive(Debug)]
pub(crate) struct Survey {
    pub copy: Range<i64>,
    pub source_start: i64,
    /// The response to `EpochEnds` for the epoch of the checkpoint.
    pub epoch_end: Option<(i32, i64)>,
}

#[derive(Debug, Default)]
pub(crate) struct Cursor {
    pub identity: Rc<Identity>,
    pub checkpoint: Checkpoint,
    /// The checkpoint has to be stored before any further batch.
    pub is_dirty: bool,
    pub progress: Progress,
    /// `None` until the next survey.
    pub position: Option<Position>,
    pub retry_at_ns: u64,
    /// It is fetched alone.
    pub is_suspect: bool,
    pub turn: Turn,
    /// The starts that `progress.history` is about.
    pub judged_starts: Option<Starts>,
    /// The log start of the copy at the last survey.
    start: i64,
    /// The log start, the last stable offset and the high-water mark in the last row since then.
    source_bounds: Option<[i64; 3]>,
    /// A time, and the source's high-water mark at that time or later.
    target: Option<(i64, i64)>,
    gap_due_ns: Option<u64>,
    backoff_ms: u64,
    has_reported_stop: bool,
}

/// Why a copy with batches of `epoch` up to `end` is no longer a prefix of its source.
pub(crate) fn divergence(epoch: i32, end: i64, (found, source_end): (i32, i64)) -> Option<String> {
    ((found != epoch || source_end < end) && !mutant("X08")).then(|| {
        format!(
            "the source has lost records that are copied: the copy has its leader \
                          epoch {epoch} up to offset {end}, but it has epoch {found} up to \
                          {source_end}; {COPY_ANEW}"
        )
    })
}

impl Cursor {
    pub fn new(identity: Identity, progress: Progress) -> Cursor {
        Cursor {
            progress: Progress {
                leader_epoch: identity.leader_epoch,
                problem: String::new(),
                ..progress
            },
            identity: Rc::new(identity),
            ..Cursor::default()
        }
    }

    /// Takes the controller's checkpoint, which may be older than its own.
    pub fn follow(&mut self, stored: &Checkpoint) {
        if !self.is_dirty {
            self.checkpoint = Checkpoint {
                epoch: stored.epoch.max(self.checkpoint.epoch),
                ..stored.clone()
            };
        }
        self.progress.current_ms = self.progress.current_ms.max(stored.current_ms);
    }

    /// Returns the reason of a stop once, when the controller has stored it.
    ///
    /// The cursor's own verdict is not enough: the controller ignores one from an outdated checkpoint.
    pub fn stop_to_report<'a>(&mut self, stored: &'a Checkpoint) -> Option<&'a str> {
        let is_stopped = !stored.stop.is_empty();
        let was_reported = std::mem::replace(&mut self.has_reported_stop, is_stopped);
        (is_stopped && !was_reported).then_some(&stored.stop)
    }

    pub fn fail(&mut self, now: Now, error: &MirrorError) {
        (self.position, self.progress.problem) = (None, error.for_copier());
        self.backoff_ms = if error.is_retriable() {
            (2 * self.backoff_ms).clamp(RETRY_MS, SLOW_RETRY_MS)
        } else {
            SLOW_RETRY_MS
        };
        self.retry_at_ns = now.plus_ms(self.backoff_ms);
    }

    fn stop(&mut self, loss: Loss, why: String) {
        (
            self.checkpoint.stop,
            self.checkpoint.loss,
            self.is_dirty,
            self.position,
        ) = (why, loss, true, None);
    }

    pub fn begin(
        &mut self,
        now: Now,
        Survey {
            copy,
            source_start,
            epoch_end,
        }: Survey,
    ) {
        (self.start, self.progress.end, self.target) = (copy.start, Some(copy.end), None);
        self.source_bounds = None;
        let is_new = copy.is_empty() && self.checkpoint.current_ms == 0;
        if let Some(why) = self
            .checkpoint
            .epoch
            .zip(epoch_end)
            .and_then(|(epoch, found)| divergence(epoch, copy.end, found))
        {
            return self.stop(Loss::None, why);
        }
        let has_lost = source_start > copy.end && !is_new && self.checkpoint.loss != Loss::Accepted;
        if has_lost && self.identity.accepts_loss {
            self.progress.skipped = self
                .progress
                .skipped
                .saturating_add(source_start - copy.end);
        } else if has_lost && !mutant("X09") {
            return self.stop(
                Loss::Found,
                format!(
                    "the source deleted the offsets {} to {} before they were copied; `highwater \
                     mirror resume --accept-loss` goes on without them",
                    copy.end,
                    source_start - 1
                ),
            );
        }
        if is_new || self.progress.current_ms == 0 {
            self.progress.current_ms = now.wall_ms;
        }
        self.position = Some(Position {
            read: copy.end.max(source_start),
            ..Position::at(copy.end)
        });
    }

    /// The row that a session leaves out, because nothing has changed.
    pub fn last_row(&self) -> Option<PartitionData<'static>> {
        let [log_start_offset, last_stable_offset, high_watermark] = self.source_bounds?;
        Some(PartitionData {
            log_start_offset,
            last_stable_offset,
            high_watermark,
            ..Default::default()
        })
    }

    /// Returns the batches to append for a row of a fetch that was sent at `asked_ms`.
    pub fn fetched(
        &mut self,
        (now, asked_ms): (Now, i64),
        row: &PartitionData<'_>,
        converter: &mut Converter,
    ) -> Result<Vec<Vec<u8>>, MirrorError> {
        let Some(mut position) = self.position else {
            return Ok(Vec::new());
        };
        ClientError::check(&self.identity.topic, row.error_code, None)
            .map_err(MirrorError::Source)?;
        let (from, end) = (position.read, row.last_stable_offset.max(0));
        // The records behind an open transaction are acknowledged too, so the copy is complete only with
        // them.
        let high = if mutant("X35") {
            end
        } else {
            row.high_watermark.max(end)
        };
        self.source_bounds = Some([row.log_start_offset, end, high]);
        self.progress.source_end = Some(end);
        self.progress.source_high = Some(high);
        self.target.get_or_insert((asked_ms, high));

        let mut found = converter.convert(row, &mut position, end).map_err(|why| {
            MirrorError::Other(format!(
                "the source's batch at offset {from} cannot be copied: {why}; the copy waits \
                 until the source has repaired or deleted it"
            ))
        })?;
        if found.is_compacted && from > self.start && self.may_miss_tombstones(now) {
            self.stop(
                Loss::Found,
                format!(
                    "the copy is more than delete.retention.ms behind, and the source has \
                         compacted from offset {from} on, so deleted keys may survive here; \
                         run `highwater mirror resume --accept-loss`, or delete the topic here to copy \
                         it anew, which discards the records that the source lacks"
                ),
            );
            return Ok(Vec::new());
        }
        if !found.batches.is_empty() || position.read == position.written {
            self.gap_due_ns = None;
        } else if now.reached(*self.gap_due_ns.get_or_insert(now.plus_ms(GAP_WAIT_MS))) {
            position
                .cover(position.read, &mut found.batches)
                .map_err(MirrorError::Other)?;
        }
        if found.epoch > self.checkpoint.epoch || self.checkpoint.current_ms == 0 {
            self.checkpoint.epoch = self.checkpoint.epoch.max(found.epoch);
            self.save();
        }
        self.position = Some(position);
        if found.batches.is_empty() {
            self.stored();
        }
        Ok(found.batches)
    }

    fn may_miss_tombstones(&self, now: Now) -> bool {
        self.checkpoint.loss != Loss::Accepted
            && !self.identity.accepts_loss
            && self
                .identity
                .delete_retention_ms
                .is_some_and(|it| now.wall_ms - self.progress.current_ms > it)
            && !mutant("X10")
    }

    fn save(&mut self) {
        (self.checkpoint.current_ms, self.is_dirty) = (self.progress.current_ms, true);
    }

    /// All batches that it has returned are acknowledged.
    pub fn stored(&mut self) {
        let Some(Position { written, .. }) = self.position else {
            return;
        };
        self.progress.end = Some(written);
        self.progress.problem.clear();
        self.backoff_ms = 0;
        if let Some((at_ms, _)) = self.target.take_if(|(_, end)| *end <= written) {
            self.progress.current_ms = self.progress.current_ms.max(at_ms);
            self.progress.complete_ms = at_ms;
            let (least_ms, most_ms) = SAVE_INTERVAL_MS;
            let interval_ms = self
                .identity
                .delete_retention_ms
                .map_or(most_ms, |it| (it / 4).clamp(least_ms, most_ms));
            if self.checkpoint.loss == Loss::Accepted
                || at_ms - self.checkpoint.current_ms > interval_ms
            {
                self.checkpoint.loss = Loss::None;
                self.save();
            }
        }
    }
}
