//! The leader of an attached log: it only reads heads, and its local log follows their end (`resuming`).

use std::sync::Arc;

use highwater_base::Timestamp;
use highwater_base::record_batch::batches_in;

use super::{Context, Leader, Role};
use crate::bucket::{Bucket, BucketId, TierError};
use crate::chain::Version;
use crate::format::{Extent, Prefix};
use crate::head::{self, Head, Span};
use crate::host::jobs::{Done, Job, Output, job};
use crate::moment::{Moment, TransactionCut};
use crate::object::Node;
use crate::owner;

/// What an attached log serves.
#[derive(Debug)]
pub struct View {
    head: Version<Head>,
    span: Span,
    hidden: Option<HiddenEnd>,
    cut: Option<TransactionCut>,
}

/// An archived extent that may have the last records of the moment.
#[derive(Clone, Debug)]
pub struct HiddenEnd {
    extent: Extent,
    error: TierError,
    /// The records before this offset surely belong to the moment.
    known: i64,
}

impl HiddenEnd {
    pub fn problem(&self) -> String {
        format!(
            "the records from offset {} on are not served: {}",
            self.known, self.error
        )
    }

    /// The log includes the first archived offset, so that consumers get an error instead of a false end.
    /// A log that is long enough stays: an earlier leader may have read the extent.
    fn log_end(&self, present: i64) -> i64 {
        if present > 0 && present >= self.known {
            present
        } else {
            self.extent.from + 1
        }
    }
}

/// The end of a moment within a span, as far as it is known.
async fn find_end(
    bucket: &dyn Bucket,
    prefix: Prefix,
    span: &Span,
    until_ms: Timestamp,
    earlier: Option<HiddenEnd>,
) -> Result<(i64, Option<HiddenEnd>), TierError> {
    // A new search would download the object before it again.
    if let Some(hidden) = earlier
        && let Err(TierError::Archived(_)) = Node::load(bucket, prefix, hidden.extent).await
    {
        return Ok((hidden.known, Some(hidden)));
    }

    let mut archived = None;
    let end = end_by(bucket, prefix, &span.extents, until_ms, &mut archived).await?;
    let known = end.unwrap_or(0).max(span.start);
    Ok((
        known,
        archived.map(|(extent, error)| HiddenEnd {
            extent,
            error,
            known,
        }),
    ))
}

/// The offset after the last batch that begins by a moment, if there is one.
///
/// An extent has only its largest timestamp, which one wrong clock can raise. So the search goes on until
/// an extent has no such batch, or is `archived`.
async fn end_by(
    bucket: &dyn Bucket,
    prefix: Prefix,
    extents: &[Extent],
    until_ms: Timestamp,
    archived: &mut Option<(Extent, TierError)>,
) -> Result<Option<i64>, TierError> {
    let last_whole = extents
        .iter()
        .rposition(|extent| extent.youngest_ms <= until_ms);
    let mut end = last_whole.map(|at| extents[at].to);

    for extent in &extents[last_whole.map_or(0, |at| at + 1)..] {
        let within = match Node::load(bucket, prefix, *extent).await {
            Ok(Node::List(children)) => {
                Box::pin(end_by(bucket, prefix, &children, until_ms, archived)).await?
            }
            Ok(Node::Chunk(chunk)) => batches_in(chunk.batches.bytes())
                .filter(|(header, _)| {
                    (0..=until_ms).contains(&header.base_timestamp.min(header.max_timestamp))
                })
                .last()
                .map(|(header, _)| header.next_offset().0),
            // The lost records may belong to the moment, so consumers get their error.
            Err(error) if error.is_loss() => Some(extent.to),
            // It may come back, and later records must not be served then.
            Err(error @ TierError::Archived(_)) => {
                *archived = Some((*extent, error));
                None
            }
            Err(error) => return Err(error),
        };
        end = within.map(|it| it.clamp(extent.from, extent.to)).or(end);
        if within.is_none() || archived.is_some() {
            break;
        }
    }
    Ok(end)
}

impl Leader {
    /// The job that reads the head, and finds the records that count.
    pub(super) fn look(&self, cx: &Context<'_>, id: BucketId, until_ms: Option<Timestamp>) -> Job {
        let log_end = cx.store.log_end(self.session.log).0;
        let (session, prefix) = (self.session, self.settings.prefix);
        let moment_ms = until_ms.unwrap_or(Timestamp::MAX);
        let known = self.known_sequence();
        // Once a later record is uploaded, the end of the moment no longer changes.
        let uploaded_end = self.head.as_ref().map(|head| head.body.complete().end);
        let final_end = self
            .span()
            .map(|span| span.end)
            .filter(|end| Some(*end) < uploaded_end && self.hidden_end.is_none());
        let (earlier, earlier_cut) = (self.hidden_end.clone(), self.transaction_cut.clone());
        let transaction_ms_max = cx.config.transaction_ms_max;

        let read = async move |bucket: &dyn Bucket| {
            let bucket = bucket.select(id)?;
            let head = head::read_since(bucket, prefix, known).await?;
            if head.sequence == 0 {
                // An unmounted directory must not look like an empty partition.
                owner::read(bucket).await?;
            }

            let span = head.body.as_of(moment_ms);
            let (mut end, hidden) = match (until_ms, final_end) {
                (None, _) => (span.end, None),
                (Some(_), Some(end)) => (end, None),
                (Some(ms), None) => find_end(bucket, prefix, &span, ms, earlier).await?,
            };

            let mut cut = None;
            if until_ms.is_some() && head.body.lineage().transactional_end > span.start {
                let moment = Moment {
                    bucket,
                    prefix,
                    span: &span,
                    until_ms: moment_ms,
                    transaction_ms_max,
                };
                let found = cut.insert(moment.cut(end, earlier_cut.as_deref()).await?);
                // Without the list of unfinished transactions, any record could be part of one.
                end = found.unfinished.as_ref().map_or(0, |_| found.end);
            }

            let span = Span {
                start: span.start.min(end),
                end: hidden
                    .as_ref()
                    .map_or(end, |it| it.log_end(log_end).min(span.end)),
                extents: span.clipped(0..end).collect(),
            };
            Ok(View {
                head,
                span,
                hidden,
                cut,
            })
        };
        job(async move |bucket| Done::Viewed {
            session,
            result: read(bucket).await,
        })
    }

    pub fn viewed(&mut self, cx: &mut Context<'_>, result: Result<View, TierError>) {
        self.is_writing = false;
        let Role::Attached { until_ms, .. } = self.settings.role else {
            return;
        };
        let View {
            head,
            span,
            hidden,
            cut,
        } = match result {
            Ok(found) => found,
            Err(error) => return self.fail(cx, &error),
        };

        let moment_ms = until_ms.unwrap_or(Timestamp::MAX);
        let log_end = cx.store.log_end(self.session.log).0;
        let problem = if cut.as_ref().is_some_and(|it| it.unfinished.is_none()) {
            Some(
                "too many transactions with records of that moment were committed after it; copy the \
                 moment with `highwater cluster restore --until`",
            )
        } else if span.end < log_end {
            Some(
                "the bucket's owner has deleted or cut the topic, or the moment ends before an object that \
                 was archived; delete this topic, and attach it again",
            )
        } else if until_ms.is_some() && (head.sequence == 0 || !head.body.is_whole_as_of(moment_ms))
        {
            Some(
                "the bucket may no longer have all records of that moment; it keeps dropped ones for \
                 delete_retention_hours",
            )
        } else {
            None
        };
        self.succeed(cx);
        let partial = hidden.as_ref().map(HiddenEnd::problem);
        self.hidden_end = hidden;
        self.transaction_cut = cut.map(Arc::new);
        self.problem = problem.map(str::to_owned).or(partial);
        self.view = Some((span, moment_ms));
        self.head = Some(Arc::new(head));

        // A moment needs new heads too, because the owner deletes the pages that it has replaced.
        self.retry_ns = cx.now.plus_ms(cx.config.interval_ms / 10);
        cx.out.push(Output::Changed(self.session.log));
    }
}
