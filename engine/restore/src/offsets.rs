//! Replays the backup of `__consumer_offsets`, and commits its offsets in the new cluster.

use std::collections::BTreeMap;

use highwater_base::TopicId;
use highwater_client::ClientError;
use highwater_client::calls::{
    CommittedOffset, FetchShareOffsets, OffsetCommit, OffsetFetch, ResetShareOffsets,
};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_groups::{DeliveryState, LogKey, StoredOffset, decode_log_key, delivery_partition};
use highwater_wire::reader::Reader;
use highwater_wire::record_stream::RawRecord;

use crate::error::{RestoreError, retried};
use crate::options::{Progress, READERS_AT_ONCE};
use crate::records::{Chunks, Entry};
use crate::selection::Selection;

/// A group's offset in each partition.
type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

/// The groups of one partition of the topic.
#[derive(Default)]
pub(crate) struct Groups {
    consumers: BTreeMap<String, Offsets>,
    queues: BTreeMap<String, Offsets>,
}

fn value_of<'a>(record: &RawRecord<'a>) -> Option<&'a [u8]> {
    let mut reader = Reader::new(record.tail);
    let mut field = || {
        let len = reader.varlong("length").ok()?.try_into().ok()?;
        reader.take(len, "bytes").ok()
    };
    field().and(field())
}

impl Groups {
    /// The state after the selected records. If the backup begins later, each offset is its first one.
    pub async fn read<R: Runtime>(
        mut chunks: Chunks<'_>,
        names: &BTreeMap<TopicId, &str>,
        selection: &Selection,
    ) -> Result<Groups, RestoreError> {
        let mut groups = Groups::default();
        while let Some(piece) = chunks.next::<R>().await {
            let offsets = piece.offsets.clone();
            let read = piece.visit(|header, entry| {
                if let Entry::Record(record, _) = entry {
                    let is_selected = selection.takes(header, &record);
                    if is_selected || selection.begins_later() {
                        groups.apply(&record, names, is_selected);
                    }
                }
                Ok(())
            });
            selection.excuse(&offsets, read)?;
        }
        Ok(groups)
    }

    fn apply(
        &mut self,
        record: &RawRecord<'_>,
        names: &BTreeMap<TopicId, &str>,
        replaces: bool,
    ) -> Option<()> {
        let value = value_of(record);
        let (offsets, partition, offset) = match decode_log_key(record.key?).ok()? {
            LogKey::Offset {
                group,
                topic,
                partition,
            } => {
                let stored = value.map(StoredOffset::decode).transpose().ok()?;
                (
                    self.consumers.entry(group.into()),
                    TopicPartition::new(topic, partition),
                    stored.map(|it| CommittedOffset {
                        metadata: Some(it.metadata.to_string()),
                        ..CommittedOffset::at(it.offset)
                    }),
                )
            }
            LogKey::Consumer { group, .. } => {
                let (topic, partition) = delivery_partition(record.key?)?;
                let state = value.map(DeliveryState::decode).transpose().ok()?;
                (
                    self.queues.entry(group.into()),
                    TopicPartition::new(names.get(&topic)?, partition),
                    state
                        .filter(|it| it.start >= 0)
                        .map(|it| CommittedOffset::at(it.start)),
                )
            }
            LogKey::Group { .. } | LogKey::Other(_) => return None,
        };
        let offsets = offsets.or_default();
        if replaces {
            offsets.remove(&partition);
        }
        offsets.entry(partition).or_insert(offset?);
        Some(())
    }

    /// Commits what the groups have not committed yet, at most the `ends`. Returns each group's result.
    pub async fn commit<R: Runtime>(
        self,
        client: &Client<R>,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<Vec<(String, Result<(), RestoreError>)>, RestoreError> {
        let mut all = Vec::new();
        for (groups, is_queue) in [(self.consumers, false), (self.queues, true)] {
            for (group, mut offsets) in groups {
                offsets.retain(|at, it| {
                    ends.get(at)
                        .inspect(|end| it.offset = it.offset.min(**end))
                        .is_some()
                });
                if !offsets.is_empty() {
                    all.push((group, offsets, is_queue));
                }
            }
        }

        let restore = async |(group, offsets, is_queue): (String, Offsets, bool)| {
            let attempt = async || match is_queue {
                true => Ok(start_queue(client, &group, &offsets).await?),
                false => Ok(commit(client, &group, offsets.clone()).await?),
            };
            match retried::<R, _>(attempt).await {
                Err(error) if error.is_retriable() => Err(error),
                result => Ok((group, result)),
            }
        };
        Progress::default()
            .each("", READERS_AT_ONCE, all, restore)
            .await
    }
}

async fn commit<R: Runtime>(
    client: &Client<R>,
    group: &str,
    mut offsets: Offsets,
) -> Result<(), ClientError> {
    let known = client
        .call_coordinator(
            group,
            &OffsetFetch {
                group: group.into(),
                partitions: None,
                require_stable: false,
            },
        )
        .await?;
    offsets.retain(|at, _| !known.contains_key(at));
    if offsets.is_empty() {
        return Ok(());
    }
    let call = OffsetCommit {
        group: group.into(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        offsets,
    };
    client
        .call_coordinator(group, &call)
        .await?
        .into_values()
        .collect()
}

async fn start_queue<R: Runtime>(
    client: &Client<R>,
    group: &str,
    offsets: &Offsets,
) -> Result<(), ClientError> {
    match client
        .call_coordinator(
            group,
            &FetchShareOffsets {
                group: group.into(),
            },
        )
        .await
    {
        Ok(known) if !known.is_empty() => return Ok(()),
        Err(error) if error.code() != Some(highwater_base::ErrorCode::GroupIdNotFound) => {
            return Err(error);
        }
        Ok(_) | Err(_) => {}
    }
    client
        .call_coordinator(
            group,
            &ResetShareOffsets {
                group: group.into(),
                offsets: offsets
                    .iter()
                    .map(|(at, it)| (at.clone(), it.offset))
                    .collect(),
            },
        )
        .await
}
