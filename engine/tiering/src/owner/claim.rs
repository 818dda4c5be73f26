//! Counts the records that a partition loses in the bucket when another cluster claims it.
//!
//! While a cluster is fenced, its deletions and settings do not reach the bucket. After its claim they all
//! do. Records that the owner's own retention would remove now are not counted.

use std::ops::Range;

use futures_util::{StreamExt, stream};
use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;
use highwater_base::{Now, Timestamp};
use highwater_store::Retention;

use crate::bucket::{Bucket, TierError};
use crate::chain::Version;
use crate::format::{FOOTER, Prefix, batch_bytes};
use crate::head::{self, Head, Span, Trim};
use crate::object::Node;

/// Each may hold one chunk.
const PARTITIONS_AT_ONCE: usize = 16;

/// Why a claim removes records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    DeletedRecords,
    Retention,
    /// The claimant's log replaces the backup. The count is an upper bound.
    Compaction,
    /// The claimant has a `tier accept-loss` that has not reached the bucket.
    AcceptedLoss,
    DeletedTopic,
    TieringOff,
    /// The claimant has never had the partition, so its catalogs will not list it.
    MissingPartition,
}

impl Cause {
    /// The name in responses, and in the JSON of `tier claim`.
    pub fn name(self) -> &'static str {
        match self {
            Cause::DeletedRecords => "deleted_records",
            Cause::Retention => "retention",
            Cause::Compaction => "compaction",
            Cause::AcceptedLoss => "accepted_loss",
            Cause::DeletedTopic => "deleted_topic",
            Cause::TieringOff => "tiering_off",
            Cause::MissingPartition => "missing_partition",
        }
    }
}

/// The claimant's log of a partition that it goes on uploading.
#[derive(Clone, Debug)]
pub struct Continuation {
    /// From the first offset that is not deleted to the high-water mark.
    pub offsets: Range<i64>,
    pub retention: Retention,
    pub is_compacted: bool,
    /// Compaction has rewritten the offsets before this one since the claimant last owned the bucket.
    pub compacted_below: i64,
    /// When the claimant last owned the bucket.
    pub renewed_ms: Timestamp,
    /// The time of its last `tier accept-loss`, or 0.
    pub accepted_ms: Timestamp,
    /// The uploaded offsets that conflict with the log. `None` until its leader has compared them.
    pub conflicting: Option<u64>,
}

/// What the claimant has of a partition.
#[derive(Clone, Debug)]
pub enum Claimant {
    Continues(Continuation),
    Abandons(Cause),
}

/// The offsets that one partition loses. None counts twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    pub causes: Vec<(Cause, u64)>,
    /// Those among them that the owner's floor protects.
    pub protected: u64,
}

/// One partition of the bucket's catalog.
#[derive(Clone, Debug)]
pub struct Question {
    pub prefix: Prefix,
    /// The retention under which the bucket's owner keeps it.
    pub owner: Retention,
    /// `None` if the claimant has the partition, but no leader has reported its log.
    pub claimant: Option<Claimant>,
}

/// Why the loss of a partition is unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Uncounted {
    #[error("it has no leader")]
    NoLeader,
    #[error(transparent)]
    Bucket(#[from] TierError),
}

/// Counts the loss of each partition. The results have the order of the questions.
pub async fn count_all(
    bucket: &dyn Bucket,
    questions: &[Question],
    now: Now,
) -> Vec<Result<Loss, Uncounted>> {
    let counts = stream::iter(questions).map(|question| count(bucket, question, now));
    counts.buffered(PARTITIONS_AT_ONCE).collect().await
}

async fn count(bucket: &dyn Bucket, question: &Question, now: Now) -> Result<Loss, Uncounted> {
    let Question { prefix, owner, .. } = *question;
    let claimant = question.claimant.as_ref().ok_or(Uncounted::NoLeader)?;

    // Most partitions cannot lose anything, and a cluster may have too many to read all heads.
    if let Claimant::Continues(log) = claimant
        && (log.offsets.start, log.accepted_ms) == (0, 0)
        && log.retention == owner
        && !log.is_compacted
    {
        return Ok(Loss::default());
    }

    let head = head::read(bucket, prefix).await?;
    let span = head.body.complete();
    let uploaded = Uploaded {
        bucket,
        prefix,
        span,
    };
    let removed = match claimant {
        Claimant::Abandons(cause) => vec![(*cause, 0..span.end)],
        Claimant::Continues(log) => vec![
            (Cause::DeletedRecords, 0..log.offsets.start),
            (
                Cause::Retention,
                0..uploaded.start_under(log.retention, now).await?,
            ),
            (Cause::Compaction, 0..log.replaced_end(&head)),
            (Cause::AcceptedLoss, log.accepted_cut(&head)..span.end),
        ],
    };

    let mut loss = Loss::default();
    let mut counted_end = uploaded.start_under(owner, now).await?;
    for (cause, offsets) in removed {
        let offsets = offsets.start.max(counted_end)..offsets.end.min(span.end);
        if offsets.is_empty() {
            continue;
        }
        counted_end = offsets.end;
        loss.causes
            .push((cause, offsets.end.abs_diff(offsets.start)));

        if owner.floor_ms > 0 && !mutant("O77") {
            let young = uploaded.first_since(&offsets, owner.kept_from_ms(now));
            loss.protected += offsets.end.abs_diff(young.await?);
        }
    }
    Ok(loss)
}

impl Continuation {
    /// The end of the offsets at which a new backup from this log may lack records of the present one.
    fn replaced_end(&self, head: &Version<Head>) -> i64 {
        // The owner has uploaded compacted batches since, so no checksum shows that the log has the same
        // records. The new leader replaces such a backup, unless its log is shorter.
        let end = head.body.complete().end;
        let is_rewritten = head.body.last.is_some_and(|last| last.crc.is_none());
        let is_incomparable = is_rewritten && head.author.at_ms > self.renewed_ms;
        if self.is_compacted && is_incomparable && end <= self.offsets.end {
            end
        } else {
            self.compacted_below
        }
    }

    /// The offset from which the new leader cuts the bucket because of an earlier `tier accept-loss`.
    fn accepted_cut(&self, head: &Version<Head>) -> i64 {
        let end = head.body.complete().end;
        let used_ms = head.body.history.as_ref().map_or(0, |it| it.accepted_ms);
        // A later write of the owner voids an acceptance.
        if self.accepted_ms <= used_ms || self.accepted_ms < head.author.at_ms {
            return end;
        }

        let cut = self
            .conflicting
            .map_or(0, |count| end.saturating_sub_unsigned(count));
        if self.is_compacted {
            // The acceptance also ends the copy from the backup into a short log.
            cut.min(self.offsets.end)
        } else {
            cut
        }
    }
}

/// The records of a partition in the bucket.
struct Uploaded<'a> {
    bucket: &'a dyn Bucket,
    prefix: Prefix,
    span: &'a Span,
}

impl Uploaded<'_> {
    /// The first offset that a retention keeps. It removes whole objects.
    async fn start_under(&self, retention: Retention, now: Now) -> Result<i64, TierError> {
        let bytes = batch_bytes(&self.span.extents);
        let mut trim = Trim::expiry(retention, bytes, now);

        let mut remaining: Vec<_> = self.span.extents.iter().rev().copied().collect();
        // Without a limit, opening the first page would only show that nothing is removed.
        let has_limit = retention.ms >= 0 || trim.excess_bytes > 0;
        while let Some(oldest) = remaining.pop() {
            if trim.removes(&oldest) {
                trim.excess_bytes = trim.excess_bytes.saturating_sub(oldest.batch_bytes);
            } else if oldest.level <= FOOTER || !has_limit {
                return Ok(oldest.from.max(self.span.start));
            } else {
                let page = Node::load(self.bucket, self.prefix, oldest).await?;
                remaining.extend(page.children().iter().rev());
            }
        }
        Ok(self.span.end)
    }

    /// The first of `offsets` whose batch has a record from `since_ms` on, or else their end.
    async fn first_since(
        &self,
        offsets: &Range<i64>,
        since_ms: Timestamp,
    ) -> Result<i64, TierError> {
        let mut remaining: Vec<_> = self.span.extents.iter().rev().copied().collect();
        while let Some(extent) = remaining.pop() {
            let overlaps = extent.from < offsets.end && offsets.start < extent.to;
            if !overlaps || extent.youngest_ms < since_ms {
                continue;
            }

            let young = match Node::load(self.bucket, self.prefix, extent).await {
                Ok(Node::List(children)) => {
                    remaining.extend(children.iter().rev());
                    None
                }
                // A batch without a timestamp is as young as its upload.
                Ok(Node::Chunk(chunk)) => batches_in(chunk.batches.bytes())
                    .map(|(header, _)| header)
                    .filter(|header| header.next_offset().0 > offsets.start)
                    .find(|header| !(0..since_ms).contains(&header.max_timestamp))
                    .map(|header| header.base_offset),
                // The extent has a young record, and nothing shows which one.
                Err(error) if error.is_unreadable() => Some(extent.from),
                Err(error) => return Err(error),
            };
            if let Some(offset) = young {
                return Ok(offset.clamp(offsets.start, offsets.end));
            }
        }
        Ok(offsets.end)
    }
}
