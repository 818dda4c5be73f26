//! Restores a compacted topic whose backup has objects that the store has archived.
//!
//! The command cannot copy those records, and leaving them out would bring back older values of their keys.
//! So it creates the topic with empty logs. Each leader finds its log shorter than the backup, holds the
//! partition, and copies the records as soon as it can read them. The rest of the cluster does not wait.

use std::time::Duration;

use highwater_base::mutants::mutant;
use highwater_client::calls::{DescribeReplicaLogs, Target};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;

use crate::checks::Context;
use crate::error::{RestoreError, retried};
use crate::partition::{Partition, Role};
use crate::source::SourceTopic;

/// The time that the leaders get to read their heads.
const HOLD_WAIT_MS: u64 = 120_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl SourceTopic {
    /// Whether the topic's leaders copy its records, instead of the command.
    pub fn is_copied_by_leaders(&self) -> bool {
        self.partitions.iter().any(|it| it.role == Role::Awaited)
    }

    /// Leaves the copy to the leaders, if archived objects are all that an examined topic lacks.
    pub fn defer_if_archived(&mut self) {
        let has_archived = |partition: &Partition| {
            (partition.selection.as_ref()).is_some_and(|it| it.unreadable().next().is_some())
        };
        let can_wait = |partition: &Partition| {
            partition.role == Role::Compacted
                && partition.flaw.is_none()
                && partition.keeps_current_backup()
                && (partition.selection.as_ref()).is_some_and(|it| it.lacks_only_archived())
        };
        if !self.partitions.iter().any(has_archived)
            || !self.partitions.iter().all(can_wait)
            || mutant("O81")
        {
            return;
        }

        for partition in &mut self.partitions {
            partition.role = Role::Awaited;
            if let Some(selection) = partition.selection.take() {
                partition.archived = selection.unreadable().cloned().collect();
            }
        }
    }

    /// Repeats the decision that the checks have made for the same topic.
    pub fn defer_like(&mut self, checked: &SourceTopic) {
        if checked.is_copied_by_leaders() {
            for (index, partition) in self.partitions.iter_mut().enumerate() {
                partition.role = Role::Awaited;
                if let Some(examined) = checked.partitions.get(index) {
                    partition.archived.clone_from(&examined.archived);
                }
            }
        }
    }
}

impl<R: Runtime> Context<'_, R> {
    /// Waits until each partition is held or complete. Until then its empty log would accept records.
    pub async fn await_holds(&self, topic: &SourceTopic) -> Result<(), RestoreError> {
        let name = &topic.listed.name;
        let deadline_ns = self.client.now().plus_ms(HOLD_WAIT_MS);
        let mut waiting: Vec<&Partition> = topic.partitions.iter().collect();

        while let Some(first) = waiting.first() {
            if self.client.now().reached(deadline_ns) {
                return Err(RestoreError::Other(format!(
                    "no leader has read {}; see `highwater topic describe {name}`, and repeat the restore",
                    first.prefix
                )));
            }
            R::sleep(POLL_INTERVAL).await;

            retried::<R, _>(async || Ok(self.client.refresh(Some(vec![name.clone()])).await?))
                .await?;
            let index = first.prefix.partition as i32;
            let Ok((leader, _)) = self.client.with_metadata(|known| known.leader(name, index))
            else {
                continue;
            };
            let describe = async || {
                Ok(self
                    .client
                    .call(Target::Broker(leader), &DescribeReplicaLogs)
                    .await?)
            };
            let logs = retried::<R, _>(describe).await?;
            waiting.retain(|partition| {
                let log = logs.get(&TopicPartition::new(
                    name,
                    partition.prefix.partition as i32,
                ));
                !log.is_some_and(|log| log.is_held || log.end >= partition.kept.span.end)
            });
        }
        Ok(())
    }
}
