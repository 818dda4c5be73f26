//! The head of a partition names its objects. An object counts once a committed head leads to it.
//!
//! Extents in the middle of the list are folded into pages, so a head grows with the logarithm of the
//! partition. The first extent is always one object, which is what retention removes next.

use highwater_base::Timestamp;
use highwater_base::mutants::mutant;
use highwater_base::prng::Prng;
use serde::{Deserialize, Serialize};

use crate::bucket::{Bucket, TierError};
use crate::catalog;
use crate::chain::{Author, Body, Version};
use crate::format::{Extent, FOOTER, Name, Prefix, seal};
use crate::object::Node;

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

/// The records that the last unclean election has dropped. They are garbage, but a restore can read them.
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
}

impl Body for Head {
    const KEPT: u64 = 4;

    fn is_valid(&self) -> bool {
        let is_ordered = |span: &Span| {
            (0..=span.end).contains(&span.start)
                && span.extents.is_sorted_by(|a, b| a.to <= b.from)
                && span.extents.last().is_none_or(|it| it.to <= span.end)
        };
        self.previous.iter().chain([&self.span]).all(is_ordered)
            && self
                .cut
                .iter()
                .all(|it| is_ordered(&it.span) && it.span.extents.iter().all(Extent::is_valid))
            && self.roots().all(|it| it.is_valid() && it.level >= FOOTER)
    }
}

impl Head {
    /// What a restore gets.
    pub fn complete(&self) -> &Span {
        self.previous.as_ref().unwrap_or(&self.span)
    }

    /// What a restore of an earlier moment gets.
    pub fn as_of(&self, moment_ms: Timestamp) -> Span {
        let Some(Cut { span: cut, .. }) = self.cut.as_ref().filter(|it| moment_ms < it.at_ms)
        else {
            return self.complete().clone();
        };
        let shared = self
            .span
            .extents
            .iter()
            .filter(|it| it.from < cut.start)
            .map(|it| Extent {
                to: it.to.min(cut.start),
                ..*it
            });
        Span {
            start: self.span.start.min(cut.start),
            end: cut.end,
            extents: shared.chain(cut.extents.iter().copied()).collect(),
        }
    }

    /// All extents that keep objects alive.
    pub fn roots(&self) -> impl Iterator<Item = &Extent> {
        let spans = self.previous.iter().chain([&self.span]);
        spans
            .flat_map(|it| &it.extents)
            .chain(self.garbage.iter().map(|it| &it.page))
    }
}

/// The newest head of a partition.
pub async fn read(bucket: &dyn Bucket, prefix: Prefix) -> Result<Version<Head>, TierError> {
    let head = Version::latest(bucket, &prefix.heads()).await?;
    // A head precedes the first object. An empty one in place of a lost one would make all objects garbage.
    if head.sequence == 0 && !bucket.list(&prefix.objects()).await?.is_empty() {
        let again = Version::latest(bucket, &prefix.heads()).await?;
        return Some(again)
            .filter(|it| it.sequence > 0)
            .ok_or(TierError::Missing(prefix.heads()));
    }
    Ok(head)
}

/// Fences all earlier writers, and with them every request whose outcome is unknown.
pub async fn take_over(
    bucket: &dyn Bucket,
    prefix: Prefix,
    head: &Version<Head>,
    author: Author,
) -> Result<Version<Head>, TierError> {
    let body = Head {
        takeover: head.sequence + 1,
        ..head.body.clone()
    };
    head.commit(bucket, &prefix.heads(), author, body).await
}

/// A leader's takeover. `seen` gets the head that it has read, which serves consumers even if this fails.
pub async fn open(
    bucket: &dyn Bucket,
    prefix: Prefix,
    author: Author,
    seen: &mut Option<Version<Head>>,
) -> Result<Version<Head>, TierError> {
    let owner = catalog::owner(bucket).await?;
    let head = read(bucket, prefix).await?;
    // In the bucket of an unrelated cluster, the lack of a head says nothing about this partition.
    *seen = (head.sequence > 0).then(|| head.clone());
    owner.admits(author).and(head.admits(author))?;
    take_over(bucket, prefix, &head, author).await
}

/// What retention and DeleteRecords remove.
#[derive(Clone, Copy, Debug)]
pub struct Trim {
    pub before: i64,
    pub older_than_ms: Timestamp,
    pub excess_bytes: u64,
}

impl Trim {
    pub const NOTHING: Trim = Trim {
        before: 0,
        older_than_ms: Timestamp::MIN,
        excess_bytes: 0,
    };

    fn removes(&self, extent: &Extent) -> bool {
        extent.to <= self.before
            || extent.youngest_ms < self.older_than_ms
            || extent.batch_bytes <= self.excess_bytes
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
    Append(Extent, LastBatch),
    Trim(Trim),
    /// The objects of this page of garbage are deleted.
    Forget(Name),
    /// After an unclean election: the records from this offset on no longer count.
    Truncate(i64),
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
    /// How long the objects that it drops stay.
    pub grace_ms: i64,
}

struct Editor<'a> {
    bucket: &'a dyn Bucket,
    writer: Writer,
    head: Head,
    dropped: Vec<Extent>,
}

impl Writer {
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
        let mut it = Editor {
            bucket,
            writer: self,
            head: known.body.clone(),
            dropped: Vec::new(),
        };
        it.head.cut.take_if(|it| it.due_ms <= author.at_ms);
        for edit in edits {
            it.apply(edit).await?;
        }
        it.fold().await?;
        if !it.dropped.is_empty() {
            let page = it.put_page(it.dropped.clone()).await?;
            it.head.garbage.push(Garbage {
                page,
                due_ms: author.at_ms.saturating_add(grace_ms),
            });
            if mutant("O06") {
                bucket.delete(vec![prefix.key(it.dropped[0].name)]).await?;
            }
        }
        known.commit(bucket, &prefix.heads(), author, it.head).await
    }
}

impl Editor<'_> {
    async fn apply(&mut self, edit: Edit) -> Result<(), TierError> {
        let head = &mut self.head;
        match edit {
            Edit::Append(extent, last) => {
                assert!(
                    head.span.end <= extent.from,
                    "objects are appended in order"
                );
                if head.span.extents.is_empty() {
                    head.span.start = extent.from;
                }
                head.span.extents.push(extent);
                (head.span.end, head.last) = (extent.to, Some(last));
                let replaced = head
                    .previous
                    .take_if(|_| extent.to >= head.complete_at || mutant("O16"));
                self.dropped
                    .extend(replaced.into_iter().flat_map(|it| it.extents));
            }
            Edit::Trim(trim) => self.trim(trim).await?,
            Edit::Forget(name) => head.garbage.retain(|it| it.page.name != name),
            Edit::Truncate(to) => self.truncate(to).await?,
            Edit::Restart { complete_at } => {
                let former = std::mem::take(&mut head.span);
                (head.last, head.complete_at) = (None, complete_at);
                match head.previous {
                    Some(_) => self.dropped.extend(former.extents),
                    None => head.previous = Some(former),
                }
            }
        }
        Ok(())
    }

    async fn trim(&mut self, mut trim: Trim) -> Result<(), TierError> {
        while let Some(&first) = self.head.span.extents.first() {
            if trim.removes(&first) {
                trim.excess_bytes = trim.excess_bytes.saturating_sub(first.batch_bytes);
                self.dropped.push(self.head.span.extents.remove(0));
            } else if first.level == FOOTER {
                break;
            } else {
                match self.expand(0).await {
                    // A lost page must not stop uploads. It is removed when all of its records have
                    // expired.
                    Err(error) if error.is_loss() => break,
                    other => other?,
                }
            }
        }
        let span = &mut self.head.span;
        span.start = span
            .extents
            .first()
            .map_or(span.end, |it| it.from.max(trim.before).max(span.start));
        Ok(())
    }

    async fn truncate(&mut self, to: i64) -> Result<(), TierError> {
        let mut span = self.head.span.clone();
        span.extents.retain(|it| it.to > to);
        span.start = to.clamp(span.start, span.end);
        let at_ms = self.writer.author.at_ms;
        self.head.cut = Some(Cut {
            at_ms,
            due_ms: at_ms.saturating_add(self.writer.grace_ms),
            span,
        });
        while let Some(last) = self.head.span.extents.last_mut().filter(|it| it.to > to) {
            if last.from >= to {
                self.dropped.extend(self.head.span.extents.pop());
            } else if last.level == FOOTER {
                last.to = to;
            } else {
                self.expand(self.head.span.extents.len() - 1).await?;
            }
        }
        let head = &mut self.head;
        (head.span.start, head.span.end) = (head.span.start.min(to), head.span.end.min(to));
        head.last = None;
        Ok(())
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
        self.dropped.push(Extent {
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

    async fn put_page(&mut self, extents: Vec<Extent>) -> Result<Extent, TierError> {
        let name = Name {
            takeover: self.head.takeover,
            nonce: self.writer.nonces.next_u64(),
        };
        let bytes = seal(&extents);
        let page = Extent::above(&extents, name, 0, &bytes);
        self.bucket
            .create(self.writer.prefix.key(name), vec![bytes.into()])
            .await
            .and(Ok(page))
    }
}
