//! Rebuilds a diverged topic. At every step, one of two topics has all of its records and group offsets.
//!
//! 1. The topic is copied into the saved topic, and its groups get the same offsets there.
//! 2. The controller replaces the topic with an empty one, which has the same settings.
//! 3. The common records and the group offsets are copied back.
//! 4. The saved topic drops the common records.

use std::collections::BTreeSet;
use std::ops::Range;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_client::calls::DeleteRecords;
use highwater_client::driver::Runtime;
use highwater_meta::mirror::settings::{FLOOR, floor_ms};
use highwater_meta::mirror::{Checkpoint, Link, Phase, SourceTopic, Step};

use super::filling::Filling;
use super::{Report, Rewind};
use crate::MirrorError;
use crate::bulk::partitions::Bound;
use crate::sites::{Sites, for_partitions, offset};
use crate::topics::{delete_retention_ms, original, set, settings_of};

/// The saved topic inherits its other settings, so an archive passes through the bucket.
const KEEPS_EVERYTHING: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
];

impl<R: Runtime> Sites<R> {
    /// Fails if a rebuild could not keep all that the topic has. It changes nothing.
    pub(super) async fn check_rebuild(&self, topic: &str) -> Result<(), MirrorError> {
        let settings = settings_of(&self.local, topic).await?;
        let is_on = |key: &str| settings.get(key).is_some_and(|value| value == "true");
        if is_on("remote.storage.enable") && is_on("remote.log.copy.disable") {
            return Err(MirrorError::Other(format!(
                "{topic} has to be rebuilt, and its history would not return to the bucket; set \
                 remote.log.copy.disable=false first"
            )));
        }

        if let Some(floor_ms) = floor_ms(&settings) {
            let lowered = set(&self.local, topic, (FLOOR, "0"), true).await;
            match lowered.map_err(MirrorError::Local) {
                Err(error) if !error.is_retriable() => {
                    return Err(MirrorError::Other(format!(
                        "{topic} has to be rebuilt, and has {FLOOR}={floor_ms}; run this command as a \
                         super user ({error})"
                    )));
                }
                other => other?,
            }
        }
        Ok(())
    }

    async fn starts(&self, link: &Link, partitions: usize) -> Result<Vec<i64>, MirrorError> {
        let start = async |index| offset(&self.local, &link.topic, index, Bound::Start).await;
        Ok(for_partitions(partitions, start).await?)
    }

    /// Copies the whole topic into the saved one. Returns that, and where the topic's partitions start.
    async fn save(
        &self,
        rewind: &Rewind,
        ours: &Link,
        ends: &[i64],
        report: Report<'_>,
    ) -> Result<(Link, Vec<i64>), MirrorError> {
        let wanted = SourceTopic {
            name: rewind.saved_topic(),
            id: ours.id,
            starts: self.starts(ours, ends.len()).await?,
            settings: KEEPS_EVERYTHING
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
        };
        self.change(Step::Rebuild(wanted, [0; 16])).await?;
        let saved = self.linked(&rewind.saved_topic()).await?.link;

        let filling = Filling {
            from: ours,
            to: &saved,
            adds_source: false,
            report,
        };
        for (partition, end) in (0..).zip(ends) {
            self.fill(filling, partition, *end).await?;
        }

        // Release 0.3.0 may have begun the saved topic without the history, or an operator has trimmed it.
        let saved_starts = self.starts(&saved, ends.len()).await?;
        let starts = self.starts(ours, ends.len()).await?;
        if saved_starts
            .iter()
            .zip(&starts)
            .any(|(saved, start)| saved > start)
        {
            return Err(MirrorError::Other(format!(
                "{0} lacks the oldest records of {1}; delete {0}, and repeat this command",
                saved.topic, ours.topic
            )));
        }

        self.carry_offsets([ours, &saved], ends, &BTreeSet::new())
            .await?;
        Ok((saved, starts))
    }

    /// Saves the topic, and replaces it with an empty one.
    pub(super) async fn replace(
        &self,
        rewind: &Rewind,
        ours: &Link,
        diverged: &[Range<i64>],
        report: Report<'_>,
    ) -> Result<(), MirrorError> {
        // The topic may have diverged only after the plan was made.
        self.check_rebuild(&ours.topic).await?;
        let ends = Vec::from_iter(diverged.iter().map(|offsets| offsets.end));
        let (saved, starts) = self.save(rewind, ours, &ends, report).await?;

        let source = self.source_topics(Some(vec![ours.topic.clone()])).await?;
        let theirs = original((&ours.topic, ours.source_id), &source)?;
        let start = async |index| offset(&self.source, &ours.topic, index, Bound::Start).await;
        let mut wanted = SourceTopic {
            name: theirs.name.clone(),
            id: theirs.id.0,
            starts: for_partitions(theirs.partitions.len(), start)
                .await
                .map_err(MirrorError::Source)?,
            settings: self.mirror.settings.clone(),
        };
        let mut common = Vec::new();
        for ((first, start), diverged) in wanted.starts.iter_mut().zip(starts).zip(diverged) {
            let mut checkpoint = Checkpoint::default();
            if start < diverged.start {
                *first = if mutant("X26") {
                    (*first).clamp(start, diverged.start)
                } else {
                    start
                };
                checkpoint.agreed_end = diverged.start;
            } else {
                // No common record is left here, and none that this site has deleted comes back.
                *first = (*first).max(diverged.start);
            }
            common.push(checkpoint);
        }

        self.save_checkpoints(&saved, common.into_iter()).await?;
        Ok(self.change(Step::Rebuild(wanted, ours.id)).await?)
    }

    /// Moves the common records back, which leaves the diverged ones in the saved topic. Returns where they
    /// end in each partition, or 0 if it has none.
    pub(super) async fn refill(
        &self,
        rewind: &Rewind,
        ours: &Link,
        partitions: usize,
        report: Report<'_>,
    ) -> Result<Vec<i64>, MirrorError> {
        let saved = self.linked(&rewind.saved_topic()).await?;
        let common = Vec::from_iter(saved.partitions.iter().map(|(stored, _)| stored.agreed_end));
        let settings = settings_of(&self.local, &ours.topic).await?;

        let filling = Filling {
            from: &saved.link,
            to: ours,
            // Compaction may have removed a common record in favor of a diverged one.
            adds_source: delete_retention_ms(&settings).is_some() && !mutant("X27"),
            report,
        };
        for (partition, end) in (0..).zip(&common).filter(|(_, end)| **end > 0) {
            self.fill(filling, partition, *end).await?;
        }

        // A group that has read diverged records goes on with those that replace them.
        let ends =
            for_partitions(partitions, async |index| self.fenced_end(ours, index).await).await?;
        let trimmed = self.trimmed(&saved.link, &common).await?;
        self.carry_offsets([&saved.link, ours], &ends, &trimmed)
            .await?;

        self.trim(&saved.link.topic, &common, floor_ms(&settings))
            .await?;
        self.change(Step::SetPhase(vec![saved.link.topic], Phase::Released))
            .await?;
        Ok(common)
    }

    /// The partitions of the saved topic that no longer have their common records.
    async fn trimmed(&self, saved: &Link, common: &[i64]) -> Result<BTreeSet<i32>, MirrorError> {
        let starts = self.starts(saved, common.len()).await?;
        let partitions = (0..).zip(starts.iter().zip(common));
        Ok(partitions
            .filter(|(_, (start, end))| **end > 0 && start >= end)
            .map(|(partition, _)| partition)
            .collect())
    }

    /// Deletes the common records from the saved topic. The rebuilt topic has them under the same floor.
    async fn trim(
        &self,
        saved: &str,
        common: &[i64],
        floor_ms: Option<i64>,
    ) -> Result<(), MirrorError> {
        // After a failure the floor stays lifted, so that the next attempt finds leaders that know it.
        if floor_ms.is_some() {
            set(&self.local, saved, (FLOOR, "0"), false).await?;
        }

        for_partitions(common.len(), async |partition| {
            let call = DeleteRecords {
                topic: saved.into(),
                partition,
                before: common[partition as usize],
            };
            match self.local.call_leader(saved, partition, &call).await {
                Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => Err(
                    MirrorError::later(saved, &format!("its leader still has {FLOOR}")),
                ),
                other => Ok(other?),
            }
        })
        .await?;

        if let Some(floor_ms) = floor_ms {
            set(&self.local, saved, (FLOOR, &floor_ms.to_string()), false).await?;
        }
        Ok(())
    }
}
