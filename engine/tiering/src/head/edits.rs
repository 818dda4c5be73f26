//! The changes of a head. Records leave its span only through [`Editor::drop_records`].

use highwater_base::Timestamp;
use highwater_base::mutants::mutant;
use highwater_base::prng::Prng;

use super::{Dropped, Garbage, Head, History, LastBatch, Reason, Span};
use crate::bucket::{Bucket, TierError};
use crate::chain::{Author, Version};
use crate::format::{Extent, FOOTER, Name, Prefix, seal};
use crate::lineage::{Lineage, Note};
use crate::object::{Chunk, Node, put_object};

/// A drop with more extents has some of them folded into a page.
const DROPPED_EXTENTS_MAX: usize = 16;
const FOLDED_MIN: usize = 4;
/// A replaced backup stays for at least so many intervals, because the last checkpoint may end in it.
const BACKUP_INTERVALS_MIN: i64 = 8;

/// What retention and DeleteRecords remove.
#[derive(Clone, Copy, Debug)]
pub struct Trim {
    pub before: i64,
    pub older_than_ms: Timestamp,
    pub excess_bytes: u64,
    /// Retention spares objects with a record from this time on.
    pub kept_from_ms: Timestamp,
}

impl Trim {
    pub const NOTHING: Trim = Trim {
        before: 0,
        older_than_ms: Timestamp::MIN,
        excess_bytes: 0,
        kept_from_ms: Timestamp::MAX,
    };

    pub(crate) fn removes(&self, extent: &Extent) -> bool {
        let is_expired =
            extent.youngest_ms < self.older_than_ms || extent.batch_bytes <= self.excess_bytes;
        let is_spared =
            self.kept_from_ms < Timestamp::MAX && extent.youngest_ms >= self.kept_from_ms;
        extent.to <= self.before || is_expired && !is_spared
    }

    pub fn changes(&self, span: &Span) -> bool {
        span.extents
            .first()
            .is_some_and(|it| self.before > span.start || self.removes(it))
    }
}

/// One change of a head.
#[derive(Clone, Debug)]
pub enum Edit {
    /// Fences all earlier writers, and with them every request whose outcome is unknown.
    TakeOver {
        accepted_ms: Timestamp,
    },
    Append(Extent, LastBatch),
    Note(Note),
    Trim(Trim),
    /// The records from this offset on no longer count.
    Cut(i64, Reason),
    /// Reverses a cut at the span's end: the first restore's, or the last conflict's before this commit.
    Uncut(Reason),
    /// The records from the end up to this offset are in neither tier.
    Skip(i64),
    /// The drops that are due become garbage.
    Expire,
    /// The drops up to an operator's request become garbage at once.
    Purge {
        requested_ms: Timestamp,
    },
    /// The same for all drops, after a backup has been replaced for that request.
    PurgeAll {
        requested_ms: Timestamp,
    },
    /// A sweep has found these objects, which no head names.
    Orphans(Vec<Name>),
    /// The objects of this page of garbage are deleted.
    Forget(Name),
    /// The log was rewritten, so it is uploaded anew.
    Restart {
        complete_at: i64,
    },
}

/// What a commit needs beside its edits.
#[derive(Debug)]
pub struct Writer {
    pub prefix: Prefix,
    pub author: Author,
    pub nonces: Prng,
    pub page_extents: usize,
    /// How long garbage stays for the readers of an earlier head.
    pub grace_ms: i64,
    /// How long dropped records stay restorable.
    pub keep_ms: i64,
}

struct Editor<'a> {
    bucket: &'a dyn Bucket,
    writer: Writer,
    head: Head,
    /// The head before this commit.
    known: &'a Version<Head>,
    garbage: Vec<Extent>,
}

impl Writer {
    /// Writes the head that follows `known`.
    pub async fn commit(
        self,
        bucket: &dyn Bucket,
        known: &Version<Head>,
        edits: Vec<Edit>,
    ) -> Result<Version<Head>, TierError> {
        let Writer {
            prefix,
            author,
            grace_ms,
            ..
        } = self;
        let mut head = known.body.clone();
        head.cut.take_if(|cut| cut.due_ms <= author.at_ms);
        if head.history.is_none() {
            let is_whole = head.is_whole_as_of(Timestamp::MIN);
            head.history = Some(History {
                since_ms: if is_whole {
                    Timestamp::MIN
                } else {
                    known.author.at_ms
                },
                ..History::default()
            });
        }

        let mut editor = Editor {
            bucket,
            writer: self,
            head,
            known,
            garbage: Vec::new(),
        };
        for edit in edits {
            editor.apply(edit).await?;
        }
        let starts = editor.head.spans().map(|span| span.start);
        let start = starts.min().unwrap_or(0);
        editor.change_lineage(|lineage| lineage.forget_before(start));
        editor.fold().await?;
        editor.fold_drops().await?;

        let garbage = std::mem::take(&mut editor.garbage);
        if let Some(first) = garbage.first().filter(|_| mutant("O06")) {
            bucket.delete(vec![prefix.key(first.name)]).await?;
        }
        editor.discard(garbage, grace_ms).await?;
        known
            .commit(bucket, &prefix.heads(), author, editor.head)
            .await
    }
}

impl Editor<'_> {
    async fn apply(&mut self, edit: Edit) -> Result<(), TierError> {
        let head = &mut self.head;
        match edit {
            Edit::TakeOver { accepted_ms } => {
                head.takeover = self.known.sequence + 1;
                if let Some(history) = &mut head.history {
                    history.accepted_ms = history.accepted_ms.max(accepted_ms);
                }
            }
            Edit::Append(extent, last) => self.append(extent, last),
            Edit::Note(note) => {
                let now_ms = self.writer.author.at_ms;
                self.change_lineage(|lineage| lineage.note(note, now_ms));
            }
            Edit::Trim(trim) => self.trim(trim).await?,
            Edit::Cut(to, Reason::Conflict) => self.cut_conflict(to).await?,
            Edit::Cut(to, reason) => self.cut(to, reason).await?,
            Edit::Uncut(reason) => self.uncut(reason).await?,
            Edit::Skip(to) => {
                head.span.end = head.span.end.max(to);
                if head.span.extents.is_empty() {
                    head.span.start = head.span.end;
                }
                head.last = None;
            }
            Edit::Expire => {
                if let Some(history) = &mut head.history {
                    let now_ms = self.writer.author.at_ms;
                    self.garbage
                        .extend(history.expire(|it| it.due_ms <= now_ms));
                }
            }
            Edit::Purge { requested_ms } => {
                // A deletion just before the request reaches the head a little later.
                let until_ms = requested_ms.saturating_add(self.writer.grace_ms);
                self.purge(requested_ms, until_ms).await?;
            }
            Edit::PurgeAll { requested_ms } => self.purge(requested_ms, Timestamp::MAX).await?,
            Edit::Orphans(names) => self.discard_orphans(names).await?,
            Edit::Forget(name) => head.garbage.retain(|it| it.page.name != name),
            Edit::Restart { complete_at } => {
                let former = std::mem::take(&mut head.span);
                head.last = None;
                head.complete_at = complete_at;
                let becomes_previous = head.previous.is_none();
                match head.previous {
                    // An incomplete backup has never counted.
                    Some(_) => self.garbage.extend(former.extents),
                    None => head.previous = Some(former),
                }
                self.change_lineage(|lineage| lineage.advance(becomes_previous));
                // No upload would complete the backup of an empty log.
                if complete_at == 0 && self.head.history.is_some() {
                    self.drop_previous();
                }
            }
        }
        Ok(())
    }

    /// A head of format 1 has no lineage, and its cluster takes no checkpoints.
    fn change_lineage(&mut self, change: impl FnOnce(&mut Lineage)) {
        if let Some(history) = &mut self.head.history {
            change(&mut history.lineage);
        }
    }

    /// Keeps records restorable that have left the span. Format 1 cannot, so they are garbage there.
    fn drop_records(
        &mut self,
        reason: Reason,
        former_start: i64,
        span: Span,
        shared: Option<Extent>,
    ) {
        let Some(history) = self.head.history.as_mut().filter(|_| !mutant("O19")) else {
            return self.garbage.extend(span.extents);
        };

        let at_ms = self.writer.author.at_ms;
        let lineage = (reason == Reason::Replaced).then_some(history.lineage.previous);
        let keep_ms_min = lineage.map_or(0, |_| {
            BACKUP_INTERVALS_MIN.saturating_mul(self.writer.grace_ms)
        });
        self.garbage.extend(history.push(Dropped {
            reason,
            first_ms: at_ms,
            at_ms,
            due_ms: at_ms.saturating_add(self.writer.keep_ms.max(keep_ms_min)),
            lineage,
            former_start,
            span,
            shared,
        }));
    }

    /// Lists objects as garbage, which is deleted after a delay.
    async fn discard(&mut self, extents: Vec<Extent>, delay_ms: i64) -> Result<(), TierError> {
        if !extents.is_empty() {
            let page = self.put_page(extents).await?;
            let due_ms = self.writer.author.at_ms.saturating_add(delay_ms);
            self.head.garbage.push(Garbage { page, due_ms });
        }
        Ok(())
    }

    /// They may be all that is left of a head that was lost, so they stay as long as dropped records.
    async fn discard_orphans(&mut self, names: Vec<Name>) -> Result<(), TierError> {
        let objects = names.into_iter().map(|name| Extent {
            name,
            len: 1,
            level: FOOTER,
            to: 1,
            ..Extent::default()
        });
        let keep_ms = if mutant("O23") {
            0
        } else {
            self.writer.keep_ms
        };
        self.discard(objects.collect(), keep_ms).await
    }

    async fn purge(
        &mut self,
        requested_ms: Timestamp,
        until_ms: Timestamp,
    ) -> Result<(), TierError> {
        let Some(history) = &mut self.head.history else {
            return Ok(());
        };
        history.purged_ms = requested_ms;
        let purged = history.expire(|it| it.first_ms <= until_ms);

        self.head.cut = None;
        for entry in &mut self.head.garbage {
            entry.due_ms = self.writer.author.at_ms;
        }
        self.discard(purged, 0).await
    }

    fn append(&mut self, extent: Extent, last: LastBatch) {
        let head = &mut self.head;
        assert!(
            head.span.end <= extent.from,
            "objects are appended in order"
        );
        if head.span.extents.is_empty() {
            head.span.start = extent.from;
        }
        head.span.extents.push(extent);
        head.span.end = extent.to;
        head.last = Some(last);

        if extent.to >= head.complete_at || mutant("O16") {
            self.drop_previous();
        }
    }

    /// The new backup is complete.
    fn drop_previous(&mut self) {
        if let Some(replaced) = self.head.previous.take() {
            self.drop_records(Reason::Replaced, replaced.start, replaced, None);
        }
    }

    async fn trim(&mut self, mut trim: Trim) -> Result<(), TierError> {
        let start = self.head.span.start;
        let mut extents = Vec::new();
        while let Some(&first) = self.head.span.extents.first() {
            if trim.removes(&first) {
                trim.excess_bytes = trim.excess_bytes.saturating_sub(first.batch_bytes);
                extents.push(self.head.span.extents.remove(0));
            } else if first.level == FOOTER {
                break;
            } else {
                match self.expand(0).await {
                    // An unreadable page must not stop uploads. It is removed when all of its records have
                    // expired.
                    Err(error) if error.is_unreadable() => break,
                    other => other?,
                }
            }
        }

        let span = &mut self.head.span;
        let end = span
            .extents
            .first()
            .map_or(span.end, |it| it.from.max(trim.before).max(start));
        span.start = end;
        if start < end || !extents.is_empty() {
            let reason = if trim.before >= end {
                Reason::Deletion
            } else {
                Reason::Retention
            };
            self.drop_records(
                reason,
                start,
                Span {
                    start,
                    end,
                    extents,
                },
                None,
            );
        }
        Ok(())
    }

    /// The log's offset may lie within a batch of the other history. Consumers get whole batches, so all of
    /// that one is dropped, and its earlier offsets become a gap.
    async fn cut_conflict(&mut self, to: i64) -> Result<(), TierError> {
        let span = &self.head.span;
        let end = span.end.min(to);
        let divided = span.batch_at(self.bucket, self.writer.prefix, to).await?;

        self.cut(divided.map_or(to, |it| it.base_offset), Reason::Conflict)
            .await?;
        self.head.span.end = end;
        Ok(())
    }

    async fn cut(&mut self, to: i64, reason: Reason) -> Result<(), TierError> {
        let Span { start, end, .. } = self.head.span;
        if to >= end {
            return Ok(());
        }

        let (mut extents, mut shared) = (Vec::new(), None);
        while let Some(last) = self.head.span.extents.last_mut().filter(|it| it.to > to) {
            if last.from >= to {
                extents.extend(self.head.span.extents.pop());
            } else if last.level == FOOTER {
                shared = Some(Extent { from: to, ..*last });
                last.to = to;
            } else {
                self.expand(self.head.span.extents.len() - 1).await?;
            }
        }
        extents.reverse();

        self.head.span.start = start.min(to);
        self.head.span.end = to;
        self.head.last = None;
        // A restore cuts where its checkpoint ends, which therefore still applies if it is run again.
        if reason != Reason::Restore {
            self.change_lineage(|lineage| lineage.advance(false));
        }
        self.drop_records(
            reason,
            start,
            Span {
                start: to,
                end,
                extents,
            },
            shared,
        );
        Ok(())
    }

    async fn uncut(&mut self, reason: Reason) -> Result<(), TierError> {
        let end = self.head.span.end;
        self.change_lineage(|lineage| lineage.undone.retain(|it| it.range.marker != end - 1));

        let is_at_end = |it: &Dropped| it.reason == reason && it.span.start == end;
        let mut drops = self.head.drops().iter();
        let at = match reason {
            Reason::Conflict => {
                drops.rposition(|it| is_at_end(it) && self.known.body.drops().contains(it))
            }
            _ => drops.position(is_at_end),
        };
        let Some((history, at)) = self.head.history.as_mut().zip(at) else {
            return Ok(());
        };
        let cut = history.drops.remove(at);

        while self
            .head
            .span
            .extents
            .last()
            .is_some_and(|it| it.level > FOOTER)
        {
            self.expand(self.head.span.extents.len() - 1).await?;
        }
        match (self.head.span.extents.last_mut(), cut.shared) {
            (Some(last), Some(shared)) if last.name == shared.name => last.to = shared.to,
            // A trim has taken the divided object meanwhile, and deletes it when that drop expires.
            (_, Some(shared)) => match self.copy_object(shared).await {
                // A lost object costs only its own records.
                Err(error) if error.is_loss() => {}
                copy => self.head.span.extents.push(copy?),
            },
            (_, None) => {}
        }

        let span = &mut self.head.span;
        span.extents.extend(cut.span.extents);
        span.end = cut.span.end;
        let first = span.extents.first().map_or(span.end, |it| it.from);
        span.start = span.start.max(cut.former_start).max(first);
        Ok(())
    }

    /// Writes the part of an object that counts as a new object.
    async fn copy_object(&mut self, part: Extent) -> Result<Extent, TierError> {
        let (bucket, prefix) = (self.bucket, self.writer.prefix);
        let mut chunks = Vec::new();
        for extent in Node::load(bucket, prefix, part).await?.children() {
            if extent.to > part.from
                && let Node::Chunk(chunk) = Node::load(bucket, prefix, *extent).await?
            {
                chunks.push(Chunk::clone(&chunk));
            }
        }
        if chunks.is_empty() {
            return Err(TierError::Corrupt {
                key: prefix.key(part.name),
                why: "it has other offsets",
            });
        }

        let copy = put_object(
            bucket,
            (prefix, self.new_name()),
            part.from,
            chunks,
            part.youngest_ms,
        )
        .await?;
        Ok(Extent {
            to: part.to,
            ..copy
        })
    }

    /// Replaces a page by its extents.
    async fn expand(&mut self, at: usize) -> Result<(), TierError> {
        let page = self.head.span.extents[at];
        let node = Node::load(self.bucket, self.writer.prefix, page).await?;
        self.head
            .span
            .extents
            .splice(at..=at, node.children().iter().copied());
        // At this level it is deleted without the objects that it lists.
        self.garbage.push(Extent {
            level: FOOTER,
            ..page
        });
        Ok(())
    }

    /// Folds half of each run of two pages' worth. The first extents stay, or retention would expand them
    /// again.
    async fn fold(&mut self) -> Result<(), TierError> {
        let count = self.writer.page_extents;
        let is_run = |run: &[Extent]| run.iter().all(|it| it.level == run[0].level);
        while let Some(at) = self
            .head
            .span
            .extents
            .windows(2 * count)
            .skip(count)
            .position(is_run)
        {
            let folded = at + count..at + 2 * count;
            let page = self
                .put_page(self.head.span.extents[folded.clone()].to_vec())
                .await?;
            self.head.span.extents.splice(folded, [page]);
        }
        Ok(())
    }

    /// Limits the extents of each drop. Folding the lowest ones keeps its tree shallow.
    async fn fold_drops(&mut self) -> Result<(), TierError> {
        let mut history = self.head.history.take();
        for dropped in history.iter_mut().flat_map(|it| &mut it.drops) {
            let extents = &mut dropped.span.extents;
            if extents.len() <= DROPPED_EXTENTS_MAX {
                continue;
            }

            let count = FOLDED_MIN.max(extents.len() + 1 - DROPPED_EXTENTS_MAX);
            let level = |at: &usize| extents[*at..at + count].iter().map(|it| it.level).max();
            let at = (0..=extents.len() - count).min_by_key(level).unwrap_or(0);
            let page = self.put_page(extents[at..at + count].to_vec()).await?;
            extents.splice(at..at + count, [page]);
        }
        self.head.history = history;
        Ok(())
    }

    fn new_name(&mut self) -> Name {
        Name {
            takeover: self.head.takeover,
            nonce: self.writer.nonces.next_u64(),
        }
    }

    async fn put_page(&mut self, extents: Vec<Extent>) -> Result<Extent, TierError> {
        let name = self.new_name();
        let bytes = seal(&extents);
        let page = Extent::above(&extents, name, 0, &bytes);
        self.bucket
            .create(self.writer.prefix.key(name), vec![bytes.into()])
            .await
            .and(Ok(page))
    }
}
