//! One tiered partition: its head, what a restore keeps of it, and what it has lost.

use std::ops::Range;

use highwater_base::Timestamp;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;
use highwater_client::driver::Runtime;
use highwater_tiering::Bucket;
use highwater_tiering::chain::{Author, Version, sequences};
use highwater_tiering::checkpoint::{Checkpoint, Kept, PartitionCut};
use highwater_tiering::format::{Extent, FOOTER, Prefix};
use highwater_tiering::head::{self, Head};
use highwater_tiering::object::Node;

use crate::error::{RestoreError, retried};
use crate::options::Options;
use crate::records::{Chunks, Lost};
use crate::selection::{Horizon, Moment, Selection};

/// What the bucket is for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The restored cluster serves the records from the bucket.
    History,
    Compacted,
    /// A backup of a compacted topic with archived objects. The new leader copies it once they are back.
    Awaited,
    /// A backup of `__consumer_offsets`.
    Offsets,
}

#[derive(Clone, Debug)]
pub(crate) struct Partition {
    pub prefix: Prefix,
    pub role: Role,
    /// The newest head that can be read, under the newest sequence.
    pub head: Version<Head>,
    /// Why the newest head cannot be used, or cut.
    pub flaw: Option<String>,
    pub kept: Kept,
    /// Set once the records that have to be imported were read.
    pub selection: Option<Selection>,
    /// The timestamp of the batch at which a checkpoint ends the partition.
    pub cut_timestamp: Option<Timestamp>,
    /// The offsets for which a partition with [`Role::Awaited`] waits.
    pub archived: Vec<Lost>,
}

impl Partition {
    pub fn unread(prefix: Prefix, role: Role) -> Partition {
        Partition {
            prefix,
            role,
            head: Version::default(),
            flaw: None,
            kept: Kept::all(&Head::default()),
            selection: None,
            cut_timestamp: None,
            archived: Vec::new(),
        }
    }

    pub async fn read_head<R: Runtime>(&mut self, bucket: &dyn Bucket) -> Result<(), RestoreError> {
        let prefix = self.prefix;
        match retried::<R, _>(async || Ok(head::read(bucket, prefix).await?)).await {
            Err(error) if error.is_loss() => {
                self.head = retried::<R, _>(async || last_readable(bucket, prefix).await).await?;
                let end = self.head.body.complete().end;
                self.flaw = Some(format!("any records from offset {end} on: {error}"));
            }
            other => {
                self.head = other?;
                self.flaw = None;
            }
        }
        Ok(())
    }

    /// Whether the bucket has nothing of it. Its first leader writes a head, even without records.
    pub fn is_absent(&self) -> bool {
        self.head.sequence == 0 && self.flaw.is_none()
    }

    fn cut_in<'a>(&self, checkpoint: &'a Checkpoint) -> Option<&'a PartitionCut> {
        let topic = checkpoint.topics.get(&self.prefix.topic.0)?;
        let cut = topic.partitions.get(self.prefix.partition as usize)?;
        cut.as_ref()
            .filter(|_| topic.number == Some(self.prefix.number))
    }

    /// The records that are lost with a head. A checkpoint shows those of one that has vanished.
    pub fn lost_head(&self, checkpoint: Option<&Checkpoint>) -> Option<String> {
        if self.flaw.is_some() {
            return self.flaw.clone();
        }
        let cut = self.cut_in(checkpoint?)?;
        let sampled = self.head.body.span_of_lineage(cut.lineage?);
        let end = if self.is_absent() { 0 } else { sampled?.end };
        (end < cut.end).then(|| {
            format!(
                "offsets {end} to {}: the checkpoint has them, but their head is missing from {}",
                cut.end - 1,
                self.prefix.heads()
            )
        })
    }

    /// Decides on the span, from the head alone.
    pub fn choose(&mut self, checkpoint: Option<&Checkpoint>, options: &Options) {
        let head = &self.head.body;
        let kept = match (options.until, checkpoint) {
            (Some(until), _) if !mutant("O45") => Kept {
                span: head.as_of(until),
                aborted: head.aborted_as_of(until).collect(),
                uncovered: None,
            },
            (None, Some(checkpoint)) if !options.all_uploads && !mutant("O41") => {
                checkpoint.keeps(self.prefix, head)
            }
            _ => Kept::all(head),
        };
        if kept != self.kept {
            self.kept = kept;
            self.selection = None;
        }
    }

    /// Decides on the span, and reads every object that the restore will need.
    pub async fn examine<R: Runtime>(
        &mut self,
        bucket: &dyn Bucket,
        checkpoint: Option<&Checkpoint>,
        options: &Options,
    ) -> Result<(), RestoreError> {
        self.choose(checkpoint, options);
        if options.until.is_none() && self.cut_offsets() > 0 {
            self.examine_cut::<R>(bucket).await?;
        }
        let stays_in_bucket =
            matches!(self.role, Role::History | Role::Awaited) && options.until.is_none();
        if self.selection.is_some() || stays_in_bucket {
            return Ok(());
        }

        let horizon = checkpoint
            .filter(|_| !options.all_uploads)
            .map(|checkpoint| Horizon {
                taken_ms: checkpoint.taken_ms,
                end: self.cut_in(checkpoint).map_or(0, |cut| cut.end),
            });
        let moment = options.until.map(|until_ms| Moment {
            until_ms,
            uploaded_ms: self.head.author.at_ms,
            horizon,
        });
        let mut chunks = self.chunks(bucket, 0..i64::MAX);
        if let Some(since) = options.since.filter(|_| self.role == Role::History) {
            chunks.since = since;
        }
        self.selection = Some(Selection::scan::<R>(chunks, self.kept.span.end, moment).await?);
        Ok(())
    }

    /// A cut has to open the pages that it divides. If one is lost, the cut moves to its start.
    async fn examine_cut<R: Runtime>(&mut self, bucket: &dyn Bucket) -> Result<(), RestoreError> {
        let (prefix, end) = (self.prefix, self.kept.span.end);
        let divided = |extents: &[Extent]| {
            let mut pages = extents.iter().copied().filter(|it| it.level > FOOTER);
            pages.find(|page| page.from < end && end < page.to)
        };

        let mut next = divided(&self.head.body.span.extents);
        while let Some(page) = next {
            match retried::<R, _>(async || Ok(Node::load(bucket, prefix, page).await?)).await {
                Err(error) if error.is_loss() => {
                    self.flaw = Some(format!("offsets {} to {}: {error}", page.from, end - 1));
                    self.kept.span.start = self.kept.span.start.min(page.from);
                    self.kept.span.end = page.from;
                    return Ok(());
                }
                other => next = divided(other?.children()),
            }
        }

        // The time is only shown, so a corrupt chunk leaves it unknown.
        let last = self.chunks(bucket, end - 1..end).next::<R>().await;
        self.cut_timestamp = last.and_then(|piece| {
            let (batch, _) = piece.chunk.ok()?.slice(piece.offsets, 0);
            batches_in(batch.bytes())
                .next()
                .map(|(header, _)| header.max_timestamp)
        });
        Ok(())
    }

    /// Whether the kept records are of the head's own span. A backup that was replaced cannot be cut.
    pub fn keeps_current_backup(&self) -> bool {
        let (head, kept) = (&self.head.body, &self.kept.span);
        head.previous.is_none() && head.span.clipped(0..kept.end).eq(kept.clipped(0..kept.end))
    }

    /// The number of uploaded offsets after the kept ones.
    pub fn cut_offsets(&self) -> i64 {
        (self.head.body.complete().end - self.kept.span.end).max(0)
    }

    /// The offsets of the restored partition.
    pub fn offsets(&self) -> Range<i64> {
        match &self.selection {
            Some(selection) => selection.start..selection.end(),
            None => self.kept.span.start..self.kept.span.end,
        }
    }

    pub fn chunks<'a>(&'a self, bucket: &'a dyn Bucket, offsets: Range<i64>) -> Chunks<'a> {
        let mut chunks = Chunks::new(bucket, self.prefix, &self.kept.span, offsets);
        chunks.aborted = &self.kept.aborted;
        chunks
    }
}

/// The newest intact head, or an empty one. It has no owner, so a restore writes its successor.
async fn last_readable(bucket: &dyn Bucket, prefix: Prefix) -> Result<Version<Head>, RestoreError> {
    let all = sequences(bucket, &prefix.heads()).await?;
    let mut found = Version::default();
    for &sequence in all.iter().rev() {
        let read = Version::read(bucket, &prefix.heads(), sequence).await;
        match read.map_err(RestoreError::from) {
            Err(error) if error.is_loss() => {}
            other => {
                found = other?;
                break;
            }
        }
    }

    found.sequence = all.last().copied().unwrap_or(0);
    found.author.owner = Author::default().owner;
    Ok(found)
}
