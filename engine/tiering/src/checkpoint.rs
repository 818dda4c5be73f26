//! A checkpoint is one cut through all tiered partitions, at which every transaction is whole or open, and
//! no group is ahead of its output. This file has its format, and the rule by which a restore applies it.
//!
//! | the partition | a restore keeps |
//! |---|---|
//! | has no transaction that is open at its end, or uploaded after it | all that is uploaded |
//! | has one, or belongs to `__consumer_offsets` | the records before its end, without open transactions |
//! | was created later | the same, with the end 0 |
//! | was left out, was tiered later, or has lost the sampled records | all uploads, with a warning |
//!
//! docs/internals/checkpoints.md has the design.

use std::collections::BTreeMap;
use std::fmt;

use highwater_base::Timestamp;
use highwater_base::mutants::mutant;
use serde::{Deserialize, Serialize};

use crate::bucket::{Bucket, TierError};
use crate::chain::{Author, Body, Version, sequences};
use crate::format::Prefix;
use crate::head::{Edit, Head, Reason, Span};
use crate::lineage::Note;
use crate::object::Aborted;
use crate::owner;

pub const CHECKPOINTS: &str = "checkpoints";

/// The body of the chain [`CHECKPOINTS`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Whatever was acknowledged before this time of the controller's clock precedes the cut.
    pub taken_ms: Timestamp,
    /// The catalog's field of this name. Each restore raises it, which outdates the checkpoint.
    pub first_epoch: u32,
    /// Every topic of the cluster by its id, so a topic that is missing was created later.
    pub topics: BTreeMap<[u8; 16], TopicCut>,
    /// The partitions of `__transaction_state` that were unavailable. Their transactions may be torn.
    pub coordinators_left_out: Vec<u32>,
}

/// One topic in a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicCut {
    /// The number of its directory in the bucket. `None` if it was not being uploaded.
    pub number: Option<u32>,
    /// By partition, if it has a number. `None` stands for one that was left out.
    pub partitions: Vec<Option<PartitionCut>>,
}

/// One partition in a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionCut {
    /// The committed end of the log.
    pub end: i64,
    /// The [number](crate::lineage::Lineage::number) of the span that has the records before `end`.
    /// `None` if there were no records.
    pub lineage: Option<u32>,
    pub open: Vec<OpenTransaction>,
}

/// A transaction without a marker before the cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
}

impl PartitionCut {
    pub fn is_valid(&self) -> bool {
        let precedes_end = |open: &OpenTransaction| (0..self.end).contains(&open.first_offset);
        self.end >= 0 && self.open.iter().all(precedes_end)
    }
}

impl Body for Checkpoint {
    const KEPT: u64 = 4;

    fn is_valid(&self) -> bool {
        let partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        partitions.flatten().all(PartitionCut::is_valid)
    }
}

/// The newest checkpoint, unless the bucket has none since its last restore. `first_epoch` is the newest
/// catalog's.
pub async fn last(bucket: &dyn Bucket, first_epoch: u32) -> Result<Option<Checkpoint>, TierError> {
    let newest = Version::<Checkpoint>::latest(bucket, CHECKPOINTS).await?;
    let is_current = newest.body.first_epoch == first_epoch || mutant("O53");
    Ok((newest.sequence > 0 && is_current).then_some(newest.body))
}

/// Makes `checkpoint` the newest one, unless another cluster or a later controller has taken over.
pub async fn publish(
    bucket: &dyn Bucket,
    author: Author,
    checkpoint: Checkpoint,
) -> Result<(), TierError> {
    // The chain is read first. A restore changes the owner and then extends the chain, so one of the next
    // two steps notices it.
    let known = newest_to_replace(bucket).await?;
    owner::read(bucket).await?.admits(author)?;
    if known.author.owner == author.owner {
        known.admits(author)?;
    }
    known
        .commit(bucket, CHECKPOINTS, author, checkpoint)
        .await?;
    Ok(())
}

/// Fences a publication of the former owner that is under way. `author` owns the bucket already.
pub async fn adopt(bucket: &dyn Bucket, author: Author) -> Result<(), TierError> {
    let known = newest_to_replace(bucket).await?;
    if known.sequence > 0 && known.author.owner != author.owner {
        let body = known.body.clone();
        known.commit(bucket, CHECKPOINTS, author, body).await?;
    }
    Ok(())
}

/// The newest version. In place of a corrupt one it returns one that matches no catalog.
async fn newest_to_replace(bucket: &dyn Bucket) -> Result<Version<Checkpoint>, TierError> {
    match Version::latest(bucket, CHECKPOINTS).await {
        Err(TierError::Corrupt { .. }) => Ok(Version {
            sequence: sequences(bucket, CHECKPOINTS).await?.pop().unwrap_or(0),
            author: Author::default(),
            body: Checkpoint {
                first_epoch: u32::MAX,
                ..Checkpoint::default()
            },
        }),
        other => other,
    }
}

/// What a restore keeps of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    pub span: Span,
    /// For [`crate::lineage::with_aborted`]: the transactions that this restore or an earlier one aborts.
    pub aborted: Vec<Aborted>,
    /// Set if the partition may disagree with the others.
    pub uncovered: Option<Uncovered>,
}

/// Why a checkpoint does not apply to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Uncovered {
    LeftOut,
    TieredLater,
    Replaced,
}

impl fmt::Display for Uncovered {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Uncovered::LeftOut => "it was unavailable or behind with its uploads at the checkpoint",
            Uncovered::TieredLater => "its uploads were off at the checkpoint",
            Uncovered::Replaced => {
                "the bucket no longer has its records as they were at the checkpoint"
            }
        })
    }
}

impl Kept {
    /// All that is uploaded, which is the result without a checkpoint.
    pub fn all(head: &Head) -> Kept {
        Kept {
            span: head.complete().clone(),
            aborted: head.lineage().aborted_by(Timestamp::MAX).collect(),
            uncovered: None,
        }
    }

    fn uncovered(head: &Head, why: Uncovered) -> Kept {
        Kept {
            uncovered: Some(why),
            ..Kept::all(head)
        }
    }

    /// The edits after which the head of a topic that is not compacted serves exactly this. There are none
    /// if it does already, so a restore can be repeated.
    pub fn edits(&self, head: &Head) -> Vec<Edit> {
        let mut edits = Vec::new();
        if self.span.end < head.span.end {
            edits.push(Edit::Cut(self.span.end, Reason::Restore));
        }
        if self.aborted.len() > head.lineage().undone.len() {
            edits.push(Edit::Note(Note::Undo(self.aborted.clone())));
        }
        edits
    }
}

impl Checkpoint {
    /// The partitions that are left out, with those of coordinators.
    pub fn left_out_count(&self) -> usize {
        let partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        partitions.filter(|cut| cut.is_none()).count() + self.coordinators_left_out.len()
    }

    /// Applies the table at the top of this file.
    pub fn keeps(&self, prefix: Prefix, head: &Head) -> Kept {
        let cut = match self.cut_of(prefix) {
            Ok(cut) => cut,
            Err(why) => return Kept::uncovered(head, why),
        };
        let mut kept = Kept::all(head);

        // Only `__consumer_offsets` has the number 0.
        let needs_cut = prefix.number == 0 && kept.span.end > cut.end
            || !cut.open.is_empty()
            || head.lineage().transactional_end > cut.end && !mutant("O54");
        let sampled = match cut.lineage.filter(|_| !mutant("O55")) {
            Some(number) => head.span_of_lineage(number).filter(|it| it.end >= cut.end),
            None => Some(head.complete()),
        };
        match sampled {
            _ if !needs_cut && kept.span.end >= cut.end => return kept,
            Some(span) => kept.span = ended_at(span, cut.end),
            None => return Kept::uncovered(head, Uncovered::Replaced),
        }

        for open in &cut.open {
            let range = Aborted {
                marker: cut.end - 1,
                first: open.first_offset,
                producer_id: open.producer_id,
            };
            if !kept.aborted.contains(&range) {
                kept.aborted.push(range);
            }
        }
        kept
    }

    fn cut_of(&self, prefix: Prefix) -> Result<PartitionCut, Uncovered> {
        let Some(topic) = self.topics.get(&prefix.topic.0) else {
            return Ok(PartitionCut::default());
        };
        if topic.number != Some(prefix.number) {
            return Err(Uncovered::TieredLater);
        }
        match topic.partitions.get(prefix.partition as usize) {
            Some(cut) => cut.clone().ok_or(Uncovered::LeftOut),
            None => Ok(PartitionCut::default()),
        }
    }
}

fn ended_at(span: &Span, end: i64) -> Span {
    Span {
        start: span.start.min(end),
        end: span.end.min(end),
        extents: span.clipped(0..end).filter(|_| span.start < end).collect(),
    }
}
