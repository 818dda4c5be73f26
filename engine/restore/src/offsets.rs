//! Replays the backup of `__consumer_offsets`, and commits its offsets in the new cluster.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_base::{ErrorCode, TopicId};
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

/// The offsets that each restored partition has.
pub(crate) type Spans = BTreeMap<TopicPartition, Range<i64>>;

/// A record of the backup has a key or a value that this release does not know.
struct Undecodable;

/// The groups of one partition of the topic.
#[derive(Default)]
pub(crate) struct Groups {
    consumers: BTreeMap<String, Offsets>,
    queues: BTreeMap<String, Offsets>,
    /// The number of records that could not be applied.
    undecodable: u64,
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
                        let applied = groups.apply(&record, names, is_selected);
                        groups.undecodable += u64::from(applied.is_err());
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
    ) -> Result<(), Undecodable> {
        let (key, value) = (record.key.ok_or(Undecodable)?, value_of(record));
        let (offsets, partition, offset) = match decode_log_key(key).or(Err(Undecodable))? {
            LogKey::Offset {
                group,
                topic,
                partition,
            } => {
                let stored = value
                    .map(StoredOffset::decode)
                    .transpose()
                    .or(Err(Undecodable))?;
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
                // The other records of this kind describe members, or topics that are not restored.
                let Some((name, partition)) = delivery_partition(key)
                    .and_then(|(topic, partition)| Some((names.get(&topic)?, partition)))
                else {
                    return Ok(());
                };
                let state = value
                    .map(DeliveryState::decode)
                    .transpose()
                    .or(Err(Undecodable))?;
                (
                    self.queues.entry(group.into()),
                    TopicPartition::new(name, partition),
                    state
                        .filter(|it| it.start >= 0)
                        .map(|it| CommittedOffset::at(it.start)),
                )
            }
            LogKey::Group { .. } | LogKey::Other(_) => return Ok(()),
        };

        let offsets = offsets.or_default();
        if replaces {
            offsets.remove(&partition);
        }
        if let Some(offset) = offset {
            offsets.entry(partition).or_insert(offset);
        }
        Ok(())
    }

    /// Describes the records that cannot be decoded. Their groups would get older offsets, or none.
    pub fn undecodable(&self) -> Option<String> {
        let count = self.undecodable;
        (count > 0).then(|| format!("the commits that this release cannot decode ({count})"))
    }

    /// The groups with offsets in the restored partitions. No offset is beyond its partition's end.
    pub fn within(self, spans: &Spans) -> Vec<GroupOffsets> {
        let mut all = Vec::new();
        for (groups, is_queue) in [(self.consumers, false), (self.queues, true)] {
            for (id, mut offsets) in groups {
                offsets.retain(|at, committed| {
                    spans
                        .get(at)
                        .inspect(|span| committed.offset = committed.offset.min(span.end))
                        .is_some()
                });
                if !offsets.is_empty() {
                    all.push(GroupOffsets {
                        id,
                        is_queue,
                        offsets,
                    });
                }
            }
        }
        all
    }
}

/// The offsets that one group gets back.
#[derive(Debug)]
pub(crate) struct GroupOffsets {
    pub id: String,
    is_queue: bool,
    offsets: Offsets,
}

impl GroupOffsets {
    /// Leaves out the partitions in which the group has committed since, because that commit is newer.
    pub async fn missing<R: Runtime>(
        &self,
        client: &Client<R>,
        spans: &Spans,
    ) -> Result<Offsets, ClientError> {
        let (group, mut offsets) = (self.id.clone(), self.offsets.clone());
        if !self.is_queue {
            let call = OffsetFetch {
                group,
                partitions: None,
                require_stable: false,
            };
            let known = client.call_coordinator(&self.id, &call).await?;
            offsets.retain(|at, _| !known.contains_key(at));
            return Ok(offsets);
        }

        let known = match client
            .call_coordinator(&self.id, &FetchShareOffsets { group })
            .await
        {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => BTreeMap::new(),
            other => other?,
        };
        // A share group starts by itself at the beginning of a topic that reappears under a known name.
        offsets.retain(|at, wanted| {
            known.get(at).is_none_or(|standing| {
                standing.start < wanted.offset
                    && spans
                        .get(at)
                        .is_some_and(|span| standing.start <= span.start)
            })
        });
        Ok(offsets)
    }

    async fn commit<R: Runtime>(
        &self,
        client: &Client<R>,
        spans: &Spans,
    ) -> Result<(), ClientError> {
        let (group, offsets) = (self.id.clone(), self.missing(client, spans).await?);
        if offsets.is_empty() {
            return Ok(());
        }

        if self.is_queue {
            let offsets = offsets
                .into_iter()
                .map(|(at, it)| (at, it.offset))
                .collect();
            return client
                .call_coordinator(&self.id, &ResetShareOffsets { group, offsets })
                .await;
        }
        let call = OffsetCommit {
            group,
            generation: -1,
            member_id: String::new(),
            instance_id: None,
            offsets,
        };
        let results = client.call_coordinator(&self.id, &call).await?;
        results.into_values().collect()
    }
}

/// Commits what the groups have not committed yet. Returns each group's result, in their order.
pub(crate) async fn commit_all<R: Runtime>(
    client: &Client<R>,
    groups: &[GroupOffsets],
    spans: &Spans,
) -> Result<Vec<Result<(), RestoreError>>, RestoreError> {
    let restore = async |group: &GroupOffsets| match retried::<R, _>(async || {
        Ok(group.commit(client, spans).await?)
    })
    .await
    {
        Err(error) if error.is_retriable() => Err(error),
        result => Ok(result),
    };
    Progress::default()
        .each("", READERS_AT_ONCE, groups, restore)
        .await
}
