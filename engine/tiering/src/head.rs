//! The head of a partition names its objects. An object counts once a committed head leads to it.
//!
//! Extents in the middle of the list are folded into pages, so a head grows with the logarithm of the
//! partition. The first extent is always one object, which is what retention removes next.

mod edits;
mod history;

use std::ops::Range;

use highwater_base::record_batch::batches_in;
use highwater_base::{BatchHeader, Timestamp};
use serde::{Deserialize, Serialize};

use crate::bucket::{Bucket, Names, TierError};
use crate::chain::{Body, Version};
use crate::format::{Extent, FOOTER, Prefix};
use crate::object::Node;

pub use self::edits::{Edit, Trim, Writer};
pub use self::history::{BACKUPS_MAX, DROPS_MAX, Dropped, History, Reason};

/// Retention waits while a head has this many entries of garbage that are due within an interval.
pub const GARBAGE_MAX: usize = 64;

/// The records of a partition in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// Earlier records are deleted. Never beyond `end`.
    pub start: i64,
    /// The first offset that is not uploaded.
    pub end: i64,
    /// Ascending. A gap after `start` has records that were lost before their upload.
    pub extents: Vec<Extent>,
}

impl Span {
    /// The extents that overlap `offsets`, limited to them.
    pub fn clipped(&self, offsets: Range<i64>) -> impl Iterator<Item = Extent> {
        let limited = self.extents.iter().map(move |extent| Extent {
            from: extent.from.max(offsets.start),
            to: extent.to.min(offsets.end),
            ..*extent
        });
        limited.filter(|extent| extent.from < extent.to)
    }

    /// The header of the uploaded batch with an offset. `None` if the span has no readable one.
    pub(crate) async fn batch_at(
        &self,
        bucket: &dyn Bucket,
        prefix: Prefix,
        offset: i64,
    ) -> Result<Option<BatchHeader>, TierError> {
        let mut node = Node::List(self.extents[..].into());
        while let Some(&extent) = node
            .children()
            .iter()
            .find(|it| (it.from..it.to).contains(&offset))
        {
            node = match Node::load(bucket, prefix, extent).await {
                Ok(Node::Chunk(chunk)) => {
                    let mut headers = batches_in(chunk.batches.bytes()).map(|(header, _)| header);
                    return Ok(headers.find(|header| header.next_offset().0 > offset));
                }
                Err(error) if error.is_loss() => break,
                other => other?,
            };
        }
        Ok(None)
    }

    fn is_valid(&self) -> bool {
        (0..=self.end).contains(&self.start)
            && self.extents.is_sorted_by(|a, b| a.to <= b.from)
            && self.extents.last().is_none_or(|it| it.to <= self.end)
            && self.extents.iter().all(is_root)
    }
}

fn is_root(extent: &Extent) -> bool {
    extent.is_valid() && extent.level >= FOOTER
}

/// Identifies the last uploaded batch, so that a new leader can compare it with its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBatch {
    pub epoch: i32,
    /// `None` if compaction has rewritten the batch.
    pub crc: Option<u32>,
}

/// A page of extents that no longer count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Garbage {
    pub page: Extent,
    pub due_ms: Timestamp,
}

/// The records that 0.3.0 has dropped after an unclean election. They are garbage, but can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    pub at_ms: Timestamp,
    pub due_ms: Timestamp,
    pub span: Span,
}

/// The state of one partition in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The sequence at which the current writer took over.
    pub takeover: u64,
    pub span: Span,
    pub last: Option<LastBatch>,
    /// While a rewritten log is uploaded anew: its last complete copy.
    pub previous: Option<Span>,
    /// The end from which `span` replaces `previous`.
    pub complete_at: i64,
    pub garbage: Vec<Garbage>,
    pub cut: Option<Cut>,
    /// `None` in format 1.
    pub history: Option<History>,
}

impl Body for Head {
    const KEPT: u64 = 4;

    fn is_valid(&self) -> bool {
        self.spans().all(Span::is_valid)
            && self.cut.iter().all(|cut| cut.span.is_valid())
            && self.drops().iter().all(Dropped::is_valid)
            && self.garbage.iter().all(|entry| is_root(&entry.page))
    }
}

impl Head {
    /// What a restore gets.
    pub fn complete(&self) -> &Span {
        self.previous.as_ref().unwrap_or(&self.span)
    }

    /// The spans whose records can be read or restored.
    pub fn spans(&self) -> impl Iterator<Item = &Span> {
        let dropped = self.drops().iter().map(|dropped| &dropped.span);
        self.previous.iter().chain([&self.span]).chain(dropped)
    }

    /// All extents that keep objects alive.
    pub fn roots(&self) -> impl Iterator<Item = &Extent> {
        self.spans()
            .flat_map(|it| &it.extents)
            .chain(self.garbage.iter().map(|it| &it.page))
    }
}

/// The newest head of a partition.
pub async fn read(bucket: &dyn Bucket, prefix: Prefix) -> Result<Version<Head>, TierError> {
    read_since(bucket, prefix, 0).await
}

/// The same for a caller that has seen the sequence `known`.
pub(crate) async fn read_since(
    bucket: &dyn Bucket,
    prefix: Prefix,
    known: u64,
) -> Result<Version<Head>, TierError> {
    let head = Version::latest_since(bucket, &prefix.heads(), known).await?;
    // A head precedes the first object. An empty one in place of a lost one would make all objects garbage.
    if head.sequence == 0
        && !bucket
            .list_some(&prefix.objects(), Names::First(1))
            .await?
            .is_empty()
    {
        let again = Version::latest(bucket, &prefix.heads()).await?;
        return Some(again)
            .filter(|it| it.sequence > 0)
            .ok_or(TierError::Missing(prefix.heads()));
    }
    Ok(head)
}
