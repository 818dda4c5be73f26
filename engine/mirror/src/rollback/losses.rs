//! Counts what the applications have written here, and a rollback can no longer bring to the source.
//!
//! Deleted records show in the log start, and [`cleanup`](super::cleanup) counts those that the source
//! would delete. A purged tombstone leaves no trace, because a gap may as well be a transaction marker or a
//! replaced value. But its key then has a value at the source, and no record here.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::{StreamExt, stream};
use highwater_base::mutants::mutant;
use highwater_client::calls::{DescribeCompaction, DescribeLogDirs};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::account::{Entry, Subject, Weight};

use super::records::{Log, Records};
use super::{PARTITIONS_AT_ONCE, failure, marks};
use crate::MirrorError;
use crate::bulk::partitions::{Bound, bounds};
use crate::bulk::{pipelined, take};
use crate::sites::{Sites, offset};
use crate::topics::delete_retention_ms;

/// The keys of one partition that are compared. Each takes about 15 bytes.
const KEYS_MAX: usize = 10_000_000;

/// How much is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amount {
    /// Offsets whose records the source does not get.
    Offsets(u64),
    /// An upper bound of the offsets whose records the source takes and then deletes.
    OffsetsAtMost(u64),
    /// Keys that this cluster has deleted, and that keep a value at the source.
    Keys(u64),
    Unknown,
}

/// Something that the source lacks after the rollback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    pub topic: String,
    /// `None` for the whole topic.
    pub partition: Option<i32>,
    pub amount: Amount,
    /// The cause, and the remedy if there is one.
    pub text: String,
}

impl Loss {
    pub(super) fn at(at: &TopicPartition, amount: Amount, text: &str) -> Loss {
        Loss {
            topic: at.topic.clone(),
            partition: Some(at.partition),
            amount,
            text: format!("partition {}: {text}", at.partition),
        }
    }

    pub(super) fn entry(&self, is_accepted: bool) -> Entry {
        let weight = if is_accepted {
            Weight::Note
        } else {
            Weight::Fault
        };
        Entry {
            is_unknown: self.amount == Amount::Unknown,
            ..Entry::new(Subject::History, weight, &self.text).of_topic(&self.topic)
        }
    }
}

/// How far each partition was compacted, and when. A partition is missing if its leader has not said so.
pub(super) type Passes = BTreeMap<TopicPartition, (Option<i64>, Option<i64>)>;

/// The losses of all partitions at one moment.
#[derive(Debug, Default)]
pub(super) struct Count {
    pub losses: Vec<Loss>,
    /// The entries of the partitions that could not be counted.
    pub failures: Vec<Entry>,
    /// The count holds while the log starts and the passes stay like this.
    pub starts: BTreeMap<TopicPartition, i64>,
    pub passes: Passes,
}

impl Count {
    /// Replaces the results of an earlier comparison of keys with those of this count.
    pub fn replace_keys_in(&mut self, earlier: &mut Vec<Loss>) {
        let is_of_keys = |loss: &Loss| {
            loss.partition.is_some() && matches!(loss.amount, Amount::Keys(_) | Amount::Unknown)
        };
        earlier.retain(|loss| !is_of_keys(loss));
        earlier.extend(self.losses.drain(..).filter(is_of_keys));
    }
}

impl<R: Runtime> Sites<R> {
    pub(super) async fn passes(&self, logs: &[Log<'_>]) -> Passes {
        let found = pipelined(logs, async |Log { at, .. }: &Log<'_>| {
            let call = DescribeCompaction(DescribeLogDirs {
                topic: at.topic.clone(),
                partitions: vec![at.partition],
            });
            let mut states = self
                .local
                .call_leader(&at.topic, at.partition, &call)
                .await
                .ok()?;
            let state = states.remove(&at.partition)?;
            Some((at.clone(), (state.compacted_below, state.last_pass_ms)))
        });
        found.await.into_iter().flatten().collect()
    }

    /// The keys whose last record at the source has a value that this cluster has had. `None` if there are
    /// too many.
    async fn keys_at_source(
        &self,
        log: &Log<'_>,
        foreign: &[Range<i64>],
    ) -> Result<Option<BTreeSet<u64>>, MirrorError> {
        let end = offset(
            &self.source,
            &log.at.topic,
            log.at.partition,
            Bound::StableEnd,
        )
        .await?;
        let mut records = Records::open(
            &self.source,
            (&log.at, log.topic.source_id),
            0..end.min(log.source_end),
        )
        .await?;

        let mut keys = BTreeSet::new();
        while let Some(batch) = records.next::<R>().await? {
            for record in batch {
                let Some(key) = record.key else { continue };
                if record.is_tombstone || foreign.iter().any(|it| it.contains(&record.offset)) {
                    keys.remove(&key);
                } else {
                    keys.insert(key);
                }
            }
            if keys.len() > KEYS_MAX {
                return Ok(None);
            }
        }
        Ok(Some(keys))
    }

    async fn purged_keys(
        &self,
        log: &Log<'_>,
        foreign: &[Range<i64>],
    ) -> Result<Option<Loss>, MirrorError> {
        let Some(mut keys) = self
            .keys_at_source(log, foreign)
            .await
            .map_err(MirrorError::at_source)?
        else {
            let text = format!(
                "deleted keys may survive at the source, which has more than {KEYS_MAX} to compare"
            );
            return Ok(Some(Loss::at(&log.at, Amount::Unknown, &text)));
        };

        let mut records =
            Records::open(&self.local, (&log.at, log.topic.id), 0..log.offsets.end).await?;
        while !keys.is_empty() {
            let Some(batch) = records.next::<R>().await? else {
                let text = format!(
                    "{} keys that were deleted here keep their values at the source, because their \
                     tombstones are gone; delete the topic there to get it back as it is here",
                    keys.len()
                );
                return Ok(Some(Loss::at(
                    &log.at,
                    Amount::Keys(keys.len() as u64),
                    &text,
                )));
            };
            for key in batch.iter().filter_map(|it| it.key) {
                keys.remove(&key);
            }
        }
        Ok(None)
    }

    async fn losses_of(
        &self,
        log: &Log<'_>,
        start: i64,
        passes: &Passes,
    ) -> Result<Vec<Loss>, MirrorError> {
        let mut mark = log.mark().clone();
        self.settle_doubt(log, &mut mark)
            .await
            .map_err(MirrorError::at_source)?;

        let mut losses = Vec::new();
        let from = log.first_unsent(&mark).max(log.written_from());
        if start > from {
            let count = start - from;
            let text = format!(
                "{count} offsets since the switch ({from} to {}) were deleted here",
                start - 1
            );
            losses.push(Loss::at(&log.at, Amount::Offsets(count as u64), &text));
        }
        losses.extend(self.deleted_at_source(log, start, from.max(start)).await?);

        // Both logs are read in full, so that happens only where compaction may have passed the switch.
        let may_have_purged = match passes.get(&log.at) {
            Some((below, _)) => below.is_some_and(|below| below > log.written_from()),
            None => [&log.topic.local_settings, &log.topic.settings]
                .into_iter()
                .any(|it| delete_retention_ms(it).is_some()),
        };
        if may_have_purged
            && log.source_end > 0
            && log.offsets.end > log.written_from()
            && !mutant("I73")
        {
            let foreign = marks::foreign(&mark, log.offsets.start..log.source_end);
            losses.extend(self.purged_keys(log, &foreign).await?);
        }
        Ok(losses)
    }

    /// It changes nothing.
    pub(super) async fn count_losses(&self, logs: &[Log<'_>]) -> Count {
        let places: Vec<_> = logs.iter().map(|it| it.at.clone()).collect();
        let mut starts = bounds(&self.local, &places, Bound::Start).await;
        let starts: Vec<_> = places.iter().map(|at| take(&mut starts, at)).collect();
        let passes = self.passes(logs).await;

        let results = stream::iter(logs.iter().zip(starts)).map(async |(log, start)| {
            let start = start?;
            Ok((start, self.losses_of(log, start, &passes).await?))
        });
        let results: Vec<Result<_, MirrorError>> =
            results.buffered(PARTITIONS_AT_ONCE).collect().await;

        let mut count = Count {
            passes,
            ..Count::default()
        };
        for (at, result) in places.into_iter().zip(results) {
            match result {
                Ok((start, losses)) => {
                    count.starts.insert(at, start);
                    count.losses.extend(losses);
                }
                Err(error) => count.failures.push(failure(&at, &error)),
            }
        }
        count
    }
}
