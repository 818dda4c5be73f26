//! Ends an attached moment between transactions, so that each is whole or absent in all its partitions.
//!
//! All markers of a transaction have one timestamp. The transaction belongs to a moment if that is not
//! later. No offset divides those transactions from the others, because they interleave. So the log ends
//! after the last marker of the moment, and the other transactions before that end are served as aborted.
//!
//! The bucket has no list of open transactions. They are found in the chunks before the end, back to a
//! marker that is older than a transaction can last. The time of a record proves nothing, as its producer
//! chooses it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;
use highwater_base::{BatchHeader, Timestamp};

use crate::bucket::{Bucket, TierError};
use crate::format::{Extent, Prefix};
use crate::head::Span;
use crate::object::{Aborted, Node};

/// A marker may be appended this long after its timestamp, and so after later records.
const MARKER_DELAY_MS: i64 = 60_000;
/// The most unfinished transactions of one partition. Each read looks at all of them.
pub const UNFINISHED_MAX: usize = 1 << 16;

/// A point in time in one partition of a bucket.
#[derive(Clone, Copy)]
pub struct Moment<'a> {
    pub bucket: &'a dyn Bucket,
    pub prefix: Prefix,
    /// The partition as of the moment, with all later uploads.
    pub span: &'a Span,
    pub until_ms: Timestamp,
    /// The longest that a transaction can be open.
    pub transaction_ms_max: i64,
}

/// The end of a [`Moment`], and the transactions before that end which do not belong to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionCut {
    pub end: i64,
    /// The transactions that were open at the moment, or began after it. `None` if they are more than
    /// [`UNFINISHED_MAX`].
    pub unfinished: Option<Vec<Aborted>>,
    /// The span's end, if a later upload may still have a marker of the moment.
    searched_to: Option<i64>,
    /// An extent whose transactions are unknown until the store brings it back.
    archived: Option<Extent>,
}

/// The batch headers of a chunk, each with whether it is aborted. Empty if the chunk cannot be read.
type Headers = Vec<(BatchHeader, bool)>;

/// Visits the chunks of a range of offsets in one direction.
struct Walk<'a> {
    moment: Moment<'a>,
    is_backwards: bool,
    /// The next one is the last.
    extents: Vec<Extent>,
    archived: Option<Extent>,
}

impl<'a> Walk<'a> {
    fn new(moment: Moment<'a>, offsets: Range<i64>, is_backwards: bool) -> Walk<'a> {
        let mut walk = Walk {
            moment,
            is_backwards,
            extents: Vec::new(),
            archived: None,
        };
        walk.descend(&moment.span.extents, offsets);
        walk
    }

    fn descend(&mut self, extents: &[Extent], offsets: Range<i64>) {
        let first = self.extents.len();
        let limited = extents.iter().map(|extent| Extent {
            from: extent.from.max(offsets.start),
            to: extent.to.min(offsets.end),
            ..*extent
        });
        self.extents.extend(limited.filter(|it| it.from < it.to));
        if !self.is_backwards {
            self.extents[first..].reverse();
        }
    }

    async fn next(&mut self) -> Result<Option<(Extent, Headers)>, TierError> {
        while let Some(extent) = self.extents.pop() {
            match Node::load(self.moment.bucket, self.moment.prefix, extent).await {
                Ok(Node::List(children)) => self.descend(&children, extent.from..extent.to),
                Ok(Node::Chunk(chunk)) => {
                    let headers = batches_in(chunk.batches.bytes())
                        .map(|(header, _)| (header, chunk.is_aborted(&header)))
                        .filter(|(it, _)| (extent.from..extent.to).contains(&it.last_offset().0));
                    return Ok(Some((extent, headers.collect())));
                }
                // Consumers get the error of such an extent, and the others are still served.
                Err(TierError::Archived(_)) => {
                    self.archived.get_or_insert(extent);
                    return Ok(Some((extent, Vec::new())));
                }
                Err(error) if error.is_loss() => return Ok(Some((extent, Vec::new()))),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

/// Collects the unfinished transactions from batches in descending order.
#[derive(Default)]
struct Unfinished {
    /// The producers with a marker of the moment. Their earlier transactions belong to it too.
    finished: BTreeSet<i64>,
    /// By producer: the last offset of its current transaction, and its index in `ranges` once it has one.
    current: BTreeMap<i64, (i64, Option<usize>)>,
    ranges: Vec<Aborted>,
}

impl Unfinished {
    fn add_marker(&mut self, header: &BatchHeader, until_ms: Timestamp) {
        if header.max_timestamp <= until_ms {
            self.finished.insert(header.producer_id);
        } else {
            self.current
                .insert(header.producer_id, (header.base_offset, None));
        }
    }

    fn add_batch(&mut self, header: &BatchHeader, end: i64) {
        let producer_id = header.producer_id;
        if self.finished.contains(&producer_id) {
            return;
        }

        let (marker, index) = self.current.entry(producer_id).or_insert((end - 1, None));
        let index = *index.get_or_insert(self.ranges.len());
        let range = Aborted {
            marker: *marker,
            first: header.base_offset,
            producer_id,
        };
        match self.ranges.get_mut(index) {
            Some(known) => *known = range,
            None => self.ranges.push(range),
        }
    }
}

impl Moment<'_> {
    /// Cuts at `end`, or after a marker of the moment that follows it. `earlier` is the last result, which
    /// saves the reads as far as it still holds.
    pub async fn cut(
        self,
        end: i64,
        earlier: Option<&TransactionCut>,
    ) -> Result<TransactionCut, TierError> {
        let mut earlier = earlier.filter(|it| it.end <= self.span.end);
        if let Some(extent) = earlier.and_then(|it| it.archived) {
            let loaded = Node::load(self.bucket, self.prefix, extent).await;
            earlier = earlier.filter(|_| matches!(loaded, Err(TierError::Archived(_))));
        }
        if let Some(earlier) = earlier.filter(|it| end <= it.end)
            && earlier.searched_to.is_none_or(|it| it == self.span.end)
        {
            return Ok(earlier.clone());
        }

        let mut cut = self.pass_markers(end).await?;
        match earlier.filter(|it| it.end == cut.end) {
            Some(earlier) => {
                cut.unfinished.clone_from(&earlier.unfinished);
                cut.archived = earlier.archived.or(cut.archived);
            }
            None => self.find_unfinished(&mut cut).await?,
        }
        Ok(cut)
    }

    /// Moves the end past the markers of the moment that were appended after later records.
    async fn pass_markers(self, end: i64) -> Result<TransactionCut, TierError> {
        let mut cut = TransactionCut {
            end,
            searched_to: Some(self.span.end),
            ..TransactionCut::default()
        };
        let mut walk = Walk::new(self, end..self.span.end, false);
        while let Some((extent, headers)) = walk.next().await? {
            for (header, _) in headers {
                if header.is_control() && header.max_timestamp <= self.until_ms && !mutant("U61") {
                    cut.end = header.next_offset().0;
                }
            }
            if extent.youngest_ms > self.until_ms.saturating_add(MARKER_DELAY_MS) {
                cut.searched_to = None;
                break;
            }
        }
        cut.archived = walk.archived;
        Ok(cut)
    }

    async fn find_unfinished(self, cut: &mut TransactionCut) -> Result<(), TierError> {
        let oldest_ms = self
            .until_ms
            .saturating_sub(self.transaction_ms_max + MARKER_DELAY_MS);
        let mut unfinished = Unfinished::default();
        let mut walk = Walk::new(self, self.span.start..cut.end, true);
        while let Some((extent, headers)) = walk.next().await? {
            let mut has_old_marker = mutant("U67") && extent.youngest_ms < oldest_ms;
            for (header, is_aborted) in headers.iter().rev() {
                if header.is_control() {
                    unfinished.add_marker(header, self.until_ms);
                    has_old_marker |= header.is_transactional() && header.max_timestamp < oldest_ms;
                } else if header.is_transactional() && !is_aborted && !mutant("U60") {
                    unfinished.add_batch(header, cut.end);
                }
            }
            if unfinished.ranges.len() > UNFINISHED_MAX {
                return Ok(());
            }
            if has_old_marker {
                break;
            }
        }
        cut.unfinished = Some(unfinished.ranges);
        cut.archived = walk.archived.or(cut.archived);
        Ok(())
    }
}
