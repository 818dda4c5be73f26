//! What retention removes from the bucket, now or under other settings.

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset, Timestamp};
use highwater_store::{LogId, Retention, Store};

use crate::format::{FOOTER, batch_bytes};
use crate::head::{Span, Trim};
use crate::host::Tiering;
use crate::host::cache::{Miss, Search};

/// The trim that applies the retention of both tiers to a log's records in the bucket.
pub(super) fn expiry(store: &Store, log: LogId, span: &Span, total: Retention, now: Now) -> Trim {
    let bytes = batch_bytes(&span.extents).saturating_add(store.bytes_from(log, Offset(span.end)));
    Trim::expiry(total, bytes, now)
}

impl Trim {
    /// The trim that applies a retention to a partition with so many `bytes` in both tiers.
    pub(crate) fn expiry(total: Retention, bytes: u64, now: Now) -> Trim {
        Trim {
            older_than_ms: total.oldest_ms(now),
            excess_bytes: u64::try_from(total.bytes).map_or(0, |max| bytes.saturating_sub(max)),
            kept_from_ms: if mutant("O68") {
                Timestamp::MAX
            } else {
                total.kept_from_ms(now)
            },
            ..Trim::NOTHING
        }
    }
}

impl Tiering {
    /// The first offset that the bucket would keep under a retention, or `None` if it would keep nothing.
    pub fn start_under(
        &mut self,
        store: &Store,
        log: LogId,
        total: Retention,
        now: Now,
    ) -> Result<Option<Offset>, Miss> {
        let leader = self.work.logs.leader(log).ok_or(Miss::Pending)?;
        let span = leader.span().ok_or(Miss::Pending)?;
        let mut trim = expiry(store, log, span, total, now);
        let search = Search {
            log,
            source: leader.settings.source(span.start),
            extents: &span.extents,
            from: span.start,
            timestamp: Timestamp::MIN,
        };

        let mut remaining = Vec::from_iter(span.extents.iter().rev().copied());
        while let Some(oldest) = remaining.pop() {
            if trim.removes(&oldest) {
                trim.excess_bytes = trim.excess_bytes.saturating_sub(oldest.batch_bytes);
            } else if oldest.level <= FOOTER {
                return Ok(Some(Offset(oldest.from)));
            } else {
                // Retention may still remove the first objects of this page.
                let page = self.cache.get(&search, oldest, &mut self.outputs)?;
                remaining.extend(page.children().iter().rev());
            }
        }
        Ok(None)
    }
}
