//! The marks of a rollback. A command stores one before each batch, so after an interruption only that
//! batch is in doubt.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_base::ErrorCode;
use highwater_client::calls::Target;
use highwater_client::driver::Runtime;
use highwater_meta::change::Changed;
use highwater_meta::mirror::returns::{Mark, SPANS_MAX, Span};
use highwater_meta::mirror::{Key, PAGE_MAX, Step};

use crate::MirrorError;
use crate::calls::Request;
use crate::sites::Sites;

/// The batch in doubt, and the checksum of its last record.
pub(super) fn in_doubt(mark: &Mark) -> Option<(Span, u32)> {
    mark.spans.last().copied().zip(mark.unconfirmed)
}

/// The batch in doubt has arrived at this offset, or has not.
pub(super) fn settle(mark: &mut Mark, source_start: Option<i64>) {
    let batch = mark.unconfirmed.take().and_then(|_| mark.spans.pop());
    let Some((batch, source_start)) = batch.zip(source_start) else {
        return;
    };

    match mark.spans.last_mut() {
        Some(last) if last.source_end() == source_start => {
            (last.end, last.count) = (batch.end, last.count + batch.count);
        }
        _ => mark.spans.push(Span {
            source_start,
            ..batch
        }),
    }
    // The records of the dropped span then count as those of others, which no group skips.
    if mark.spans.len() == SPANS_MAX {
        mark.spans[0].end = mark.spans.remove(1).end;
    }
}

/// The offsets of the source in this range that no span covers.
pub(super) fn foreign(mark: &Mark, offsets: Range<i64>) -> Vec<Range<i64>> {
    let starts = [offsets.start]
        .into_iter()
        .chain(mark.spans.iter().map(Span::source_end));
    let ends = mark
        .spans
        .iter()
        .map(|it| it.source_start)
        .chain([offsets.end]);
    let gaps = starts.zip(ends).map(|(start, end)| start..end);
    gaps.filter(|it| !it.is_empty()).collect()
}

impl<R: Runtime> Sites<R> {
    pub(super) async fn marks(&self, keys: &[Key]) -> Result<BTreeMap<Key, Mark>, MirrorError> {
        let mut marks = BTreeMap::new();
        for page in keys.chunks(PAGE_MAX) {
            let request = Request(&self.mirror.name, Step::Marks(page.to_vec()));
            match self.local.call(Target::Any, &request).await? {
                (Changed::Mirrors(found), _) => marks.extend(found.marks),
                _ => {
                    return Err(MirrorError::Other(
                        "this cluster has not sent the marks".into(),
                    ));
                }
            }
        }
        Ok(marks)
    }

    /// Stores the next version of a mark.
    pub(super) async fn store_mark(&self, key: Key, mark: &mut Mark) -> Result<(), MirrorError> {
        mark.version += 1;
        match self.change(Step::Mark(key, mark.clone())).await {
            Err(error) if error.code() == Some(ErrorCode::InvalidUpdateVersion) => Err(
                MirrorError::Other("another rollback is copying it; let that one finish".into()),
            ),
            result => Ok(result?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each batch has two records, and arrives at its offset or not at all.
    fn after(arrivals: impl IntoIterator<Item = Option<i64>>) -> Mark {
        let mut mark = Mark::default();
        for arrival in arrivals {
            let end = mark.spans.last().map_or(0, |it| it.end) + 2;
            mark.spans.push(Span {
                end,
                source_start: -1,
                count: 2,
            });
            mark.unconfirmed = Some(0);
            assert!(mark.spans.len() <= SPANS_MAX);
            settle(&mut mark, arrival);
        }
        mark
    }

    #[test]
    fn batches_share_a_span_unless_others_have_written_between_them() {
        let mark = after([Some(1), None, Some(3), Some(8), None]);
        let spans = Vec::from_iter(
            mark.spans
                .iter()
                .map(|it| (it.end, it.source_start, it.count)),
        );
        assert_eq!(spans, [(4, 1, 4), (6, 8, 2)]);
        assert_eq!(foreign(&mark, 0..11), [0..1, 5..8, 10..11]);
        assert_eq!(in_doubt(&mark), None);
    }

    #[test]
    fn a_full_mark_forgets_no_record_of_others() {
        let mark = after((0..40).map(|it| Some(it * 3)));
        let gaps = foreign(&mark, 0..120);
        assert!((0..40).all(|it| gaps.iter().any(|gap| gap.contains(&(it * 3 + 2)))));
        assert_eq!(mark.spans.last().map(|it| it.end), Some(80));
    }
}
