//! Counts the records that this cluster keeps, and that the source would delete after a rollback.
//!
//! | the source has | lost | count |
//! |---|---|---|
//! | a shorter `retention.ms` | the records that are older | exact |
//! | a smaller `retention.bytes` | all but the newest that fit, uncompressed | upper bound |
//! | compaction, and this cluster has none | any record | upper bound |

use highwater_client::driver::Runtime;
use highwater_meta::mirror::settings::Settings;

use super::losses::{Amount, Loss};
use super::records::{Log, Records};
use crate::MirrorError;
use crate::bulk::partitions::offsets_since;
use crate::bulk::take;
use crate::sites::Sites;

/// The most that a record takes beside its key, value and headers: its length, attributes and two deltas.
const RECORD_OVERHEAD_BYTES: i64 = 21;
const BATCH_HEADER_BYTES: i64 = 61;

fn has_policy(settings: &Settings, policy: &str) -> bool {
    let policies = settings.get("cleanup.policy");
    policies.is_some_and(|it| it.contains(policy))
}

/// The source's value of `retention.ms` or `retention.bytes`, if it keeps less than this cluster's.
fn stricter_limit(log: &Log<'_>, key: &str) -> Option<i64> {
    let limit = |settings: &Settings| {
        let value: i64 = settings.get(key)?.parse().ok()?;
        (value >= 0 && has_policy(settings, "delete")).then_some(value)
    };
    let here = limit(&log.topic.local_settings);
    limit(&log.topic.settings).filter(|theirs| here.is_none_or(|here| here > *theirs))
}

impl<R: Runtime> Sites<R> {
    /// The first offset whose record is younger than `limit_ms`, or the end.
    async fn first_recent(&self, log: &Log<'_>, limit_ms: i64) -> Result<i64, MirrorError> {
        let cutoff_ms = self.local.now().wall_ms.saturating_sub(limit_ms);
        let cutoff = [(log.at.clone(), cutoff_ms)].into();
        Ok(
            match take(&mut offsets_since(&self.local, &cutoff).await, &log.at)? {
                ..0 => log.offsets.end,
                found => found.min(log.offsets.end),
            },
        )
    }

    /// Reads from an offset on until the records take `bytes_max` or end. Returns their size, and the next
    /// offset. The size is without compression, because the source may store them so.
    async fn read_size(
        &self,
        log: &Log<'_>,
        from: i64,
        bytes_max: i64,
    ) -> Result<(i64, i64), MirrorError> {
        let mut records =
            Records::open(&self.local, (&log.at, log.topic.id), from..log.offsets.end).await?;
        let mut bytes = 0;
        while let Some(batch) = records.next::<R>().await? {
            bytes += BATCH_HEADER_BYTES;
            for record in batch {
                bytes += record.fields.len() as i64 + RECORD_OVERHEAD_BYTES;
                if bytes >= bytes_max {
                    return Ok((bytes, record.offset + 1));
                }
            }
        }
        Ok((bytes, log.offsets.end))
    }

    /// The losses of a partition whose log begins at `start`, and whose records from `unsent` on go back.
    pub(super) async fn deleted_at_source(
        &self,
        log: &Log<'_>,
        start: i64,
        unsent: i64,
    ) -> Result<Vec<Loss>, MirrorError> {
        let (end, mut losses) = (log.offsets.end, Vec::new());
        if unsent >= end {
            return Ok(losses);
        }

        // The new records may also displace those that an earlier command has copied.
        let mut first_kept = start.max(log.written_from());
        if let Some(limit_ms) = stricter_limit(log, "retention.ms")
            && !log.is_stamped_by_source()
            && let recent = self.first_recent(log, limit_ms).await?
            && recent > unsent
        {
            let count = recent - unsent;
            let text = format!(
                "{count} offsets are older than retention.ms at the source, which is {limit_ms}; \
                 raise it there"
            );
            losses.push(Loss::at(&log.at, Amount::Offsets(count as u64), &text));
            first_kept = recent;
        }
        if first_kept >= end {
            return Ok(losses);
        }

        let (theirs, ours) = (&log.topic.settings, &log.topic.local_settings);
        if has_policy(theirs, "compact") && !has_policy(ours, "compact") {
            let count = end - first_kept;
            let text = format!(
                "up to {count} offsets are lost, because only the source compacts this topic; give it the \
                 same cleanup.policy in both clusters"
            );
            losses.push(Loss::at(
                &log.at,
                Amount::OffsetsAtMost(count as u64),
                &text,
            ));
        } else if let Some(limit) = stricter_limit(log, "retention.bytes")
            && let (bytes, _) = self.read_size(log, first_kept, i64::MAX).await?
            && bytes > limit
        {
            let (_, first_fitting) = self.read_size(log, first_kept, bytes - limit).await?;
            let count = first_fitting - first_kept;
            let text = format!(
                "up to {count} offsets exceed retention.bytes at the source, which is {limit}; raise it \
                 there to at least {bytes}"
            );
            losses.push(Loss::at(
                &log.at,
                Amount::OffsetsAtMost(count as u64),
                &text,
            ));
        }
        Ok(losses)
    }
}
