//! Takes a bucket from its former cluster: the owner, the checkpoint, the catalog and each head, in that
//! order. The checkpoint is final before any head is cut, so a repeated restore makes the same cut.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::prng::Prng;
use highwater_client::driver::Runtime;
use highwater_meta::change::RestoreStep;
use highwater_tiering::catalog::{CATALOG, Catalog};
use highwater_tiering::chain::{Author, Version, sequences};
use highwater_tiering::checkpoint::{self, Checkpoint};
use highwater_tiering::head::{Edit, Writer};
use highwater_tiering::{Bucket, TierError, owner};

use crate::calls::Destination;
use crate::checks::Context;
use crate::error::{RestoreError, retried};
use crate::options::REQUESTS_AT_ONCE;
use crate::partition::{Partition, Role};
use crate::source::Source;
use crate::topics::settings_of;

/// More leader epochs and tier numbers than the lost cluster can have used after its last write.
const JUMP: u32 = 1 << 20;
const PAGE_EXTENTS: usize = 32;

fn first_step(source: &Source) -> RestoreStep {
    let catalog = &source.catalog;
    let epochs = source.partitions().map(|(_, it)| it.head.author.epoch);
    let last_epoch = epochs.fold(catalog.first_epoch, u32::max);
    RestoreStep::Begin {
        next_producer_id: if mutant("O11") {
            1
        } else {
            catalog.next_producer_id
        },
        has_checked_settings: true,
        last_number: catalog.last_number.saturating_add(JUMP),
        first_epoch: if mutant("O10") {
            0
        } else {
            last_epoch.saturating_add(JUMP)
        },
    }
}

/// Repeats the newest catalog under the new owner, or `checked` in place of a corrupt one.
async fn adopt_catalog(
    bucket: &dyn Bucket,
    author: Author,
    checked: &Catalog,
) -> Result<(), TierError> {
    let known = match Version::<Catalog>::latest(bucket, CATALOG).await {
        Err(TierError::Corrupt { .. }) => Version {
            sequence: sequences(bucket, CATALOG).await?.pop().unwrap_or(0),
            author: Author::default(),
            body: checked.clone(),
        },
        other => other?,
    };
    if known.author.owner != author.owner {
        known
            .commit(bucket, CATALOG, author, known.body.clone())
            .await?;
    }
    Ok(())
}

/// The edits that leave a head as the restored partition needs it.
fn edits_of(partition: &Partition, is_adopted: bool) -> Vec<Edit> {
    let (head, kept) = (&partition.head.body, &partition.kept);
    match partition.role {
        Role::History | Role::Awaited => kept.edits(head),
        // An interrupted restore may have adopted the backup for a leader to copy, and left it in place.
        Role::Compacted if !is_adopted || !head.span.extents.is_empty() => {
            let mut edits = if partition.keeps_current_backup() {
                kept.edits(head)
            } else {
                Vec::new()
            };
            // The import makes other batches, so the new leader uploads the log anew.
            edits.push(Edit::Restart {
                complete_at: partition.offsets().end,
            });
            edits
        }
        Role::Compacted | Role::Offsets => Vec::new(),
    }
}

impl<R: Runtime> Context<'_, R> {
    /// Makes the cluster the owner of the bucket, and returns the author of its writes.
    pub async fn fence(&self, checked: &Source) -> Result<Author, RestoreError> {
        let author = Author {
            owner: self.step(first_step(checked)).await?.0,
            epoch: 0,
            at_ms: self.client.now().wall_ms,
        };
        let former = checked.owner.as_ref().ok().map(|it| it.owner);
        retried::<R, _>(async || {
            owner::hand_over(self.bucket, author, former).await?;
            checkpoint::adopt(self.bucket, author).await?;
            Ok(adopt_catalog(self.bucket, author, &checked.sealed_catalog.body).await?)
        })
        .await?;
        Ok(author)
    }

    /// Fences the former cluster and cuts the heads. Returns what that cluster has written until then.
    pub async fn take_over(
        &self,
        checked: &Source,
        destination: &Destination,
    ) -> Result<Source, RestoreError> {
        let author = self.fence(checked).await?;
        // Only now can an exact copy of the bucket be told from the bucket.
        for (node, state) in self.inspect_nodes(destination).await {
            if state?.owner != Some(author.owner) {
                return Err(RestoreError::Other(format!(
                    "{node} has a copy of this command's bucket; correct its tier_url and repeat the \
                     restore, or undo the fence with `highwater tier claim` on the former cluster"
                )));
            }
        }

        let mut source = Source::read_for::<R>(self.bucket, self.options).await?;
        let examined = BTreeMap::from_iter(checked.partitions().map(|(_, it)| (it.prefix, it)));
        let deferred: Vec<_> = (checked.topics.iter())
            .filter(|topic| topic.is_copied_by_leaders())
            .collect();
        let mut work = Vec::new();
        for topic in &mut source.topics {
            if let Some(same) = deferred.iter().find(|it| it.listed.id == topic.listed.id) {
                topic.defer_like(same);
            }

            // Once a topic exists, its heads belong to its leaders.
            let keep_ms = (!destination.sources.contains_key(&topic.listed.name)).then(|| {
                settings_of(&topic.listed, &source.catalog)
                    .0
                    .floor_ms
                    .max(destination.keep_ms)
            });
            for partition in &mut topic.partitions {
                let same = examined
                    .get(&partition.prefix)
                    .filter(|it| it.kept == partition.kept);
                partition.selection = same.and_then(|it| it.selection.clone());
                work.push((partition, keep_ms));
            }
        }

        let checkpoint = source.checkpoint.as_ref();
        let adopt = async |(partition, keep_ms): (&mut Partition, Option<i64>)| match keep_ms {
            Some(keep_ms) => {
                self.adopt_head(partition, checkpoint, author, keep_ms)
                    .await
            }
            None => {
                partition
                    .examine::<R>(self.bucket, checkpoint, self.options)
                    .await
            }
        };
        self.options
            .progress
            .each("taking over heads", REQUESTS_AT_ONCE, work, adopt)
            .await?;
        Ok(source)
    }

    async fn adopt_head(
        &self,
        partition: &mut Partition,
        checkpoint: Option<&Checkpoint>,
        author: Author,
        keep_ms: i64,
    ) -> Result<(), RestoreError> {
        let mut is_stale = false;
        retried::<R, _>(async || {
            // After a failure, the former leader or this command may have written the next head.
            if std::mem::replace(&mut is_stale, true) {
                partition.read_head::<R>(self.bucket).await?;
            }
            partition
                .examine::<R>(self.bucket, checkpoint, self.options)
                .await?;
            self.check_late_loss(partition)?;

            let is_adopted = partition.head.author.owner == author.owner;
            let edits = edits_of(partition, is_adopted);
            if is_adopted && edits.is_empty() {
                return Ok(());
            }
            let now = self.client.now();
            let writer = Writer {
                prefix: partition.prefix,
                author: Author {
                    at_ms: now.wall_ms,
                    ..author
                },
                nonces: Prng::new(u128::from_le_bytes(author.owner) as u64 ^ now.monotonic_ns),
                page_extents: PAGE_EXTENTS,
                grace_ms: keep_ms,
                keep_ms,
            };
            writer.commit(self.bucket, &partition.head, edits).await?;
            Ok(())
        })
        .await
    }

    /// Stops at a loss in what the former cluster has written since the checks.
    fn check_late_loss(&self, partition: &Partition) -> Result<(), RestoreError> {
        if partition.role == Role::Awaited && !partition.keeps_current_backup() {
            return Err(RestoreError::Other(format!(
                "the former cluster has replaced the backup in {} meanwhile; repeat the restore",
                partition.prefix
            )));
        }

        let unreadable = partition.selection.iter().flat_map(|it| it.unreadable());
        let mut losses = unreadable
            .map(ToString::to_string)
            .chain(partition.flaw.clone());
        match losses.next().filter(|_| !self.options.accepts_loss) {
            Some(loss) => Err(RestoreError::Other(format!(
                "{} has lost {loss}; repeat the restore with --accept-loss",
                partition.prefix
            ))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::TopicId;
    use highwater_tiering::format::Prefix;

    use super::*;
    use crate::source::SourceTopic;

    const NEXT_PRODUCER_ID: i64 = 5000;
    const LAST_EPOCH: u32 = 40;

    /// The first producer id and the first leader epoch of a cluster that is restored from one partition.
    fn first_id_and_epoch() -> (i64, u32) {
        let prefix = Prefix {
            topic: TopicId::ZERO,
            number: 1,
            partition: 0,
        };
        let mut partition = Partition::unread(prefix, Role::History);
        partition.head.author.epoch = LAST_EPOCH;
        let source = Source {
            owner: Ok(Author::default()),
            sealed_catalog: Version::default(),
            catalog: highwater_meta::catalog::Catalog {
                next_producer_id: NEXT_PRODUCER_ID,
                ..Default::default()
            },
            metadata: Default::default(),
            corrupt_catalogs: Vec::new(),
            checkpoint: None,
            corrupt_checkpoint: None,
            offsets_topic: None,
            topics: vec![SourceTopic {
                listed: Default::default(),
                is_tiered_later: false,
                partitions: vec![partition],
            }],
        };

        match first_step(&source) {
            RestoreStep::Begin {
                next_producer_id,
                first_epoch,
                ..
            } => (next_producer_id, first_epoch),
            other => panic!("a restore begins with {other:?}"),
        }
    }

    #[test]
    fn a_restored_cluster_reuses_no_producer_id() {
        assert_eq!(first_id_and_epoch().0, NEXT_PRODUCER_ID);
    }

    /// The lost cluster may have had elections after its last upload.
    #[test]
    fn a_restored_cluster_reuses_no_leader_epoch() {
        assert_eq!(first_id_and_epoch().1, LAST_EPOCH + JUMP);
    }
}
