//! Reads a topic to find the records of some keys. Any partition may have them, because keys move when
//! partitions are added, and producers choose their own partitioners.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use highwater_client::calls::OffsetSpec;
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::on_tokio::{Client, ConsumerHandle};
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, Isolation};

use crate::offsets::{chosen_partitions, last_stable_offset, offset_ranges};

/// The records of one key in one partition, those of open and aborted transactions included.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Records {
    pub values: u64,
    /// The key's last record, if that is a committed tombstone.
    pub tombstone: Option<Tombstone>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Tombstone {
    pub offset: i64,
    pub timestamp_ms: i64,
}

impl Records {
    pub fn needs_tombstone(&self) -> bool {
        self.values > 0 && self.tombstone.is_none()
    }
}

/// What one partition has.
#[derive(Debug)]
pub(super) struct Partition {
    /// All of these were read.
    pub offsets: Range<i64>,
    /// Only the keys that have a record.
    pub keys: BTreeMap<Vec<u8>, Records>,
}

pub(super) type Found = BTreeMap<i32, Partition>;

fn settings(isolation: Isolation) -> ConsumerSettings {
    let mut settings = ConsumerSettings::default();
    settings.max_wait_ms = 0;
    settings.isolation = isolation;
    settings.out_of_range = Some(OffsetSpec::Beginning);
    settings
}

pub(super) async fn search(
    client: &Client,
    topic: &str,
    keys: &BTreeSet<Vec<u8>>,
) -> Result<Found, ClientError> {
    client.refresh(Some(vec![topic.to_owned()])).await?;
    let partitions = chosen_partitions(client, topic, &[]).await?;
    let ranges = offset_ranges(client, topic, &partitions, OffsetSpec::End).await?;
    let empty = ranges.into_iter().map(|offsets| Partition {
        offsets,
        keys: BTreeMap::new(),
    });
    let mut found: Found = partitions.iter().copied().zip(empty).collect();

    let settings = settings(Isolation::ReadUncommitted);
    let consumer =
        ConsumerHandle::start(client, settings, topic, &partitions, Start::BEGINNING).await?;
    while let Some(batch) = consumer.next_batch_before_end().await? {
        let Some(partition) = found.get_mut(&batch.partition) else {
            continue;
        };
        let mut next = 0;
        for record in batch.records() {
            next = record.offset + 1;
            if let Some(key) = record.key.filter(|key| keys.contains(*key)) {
                let records = partition.keys.entry(key.to_vec()).or_default();
                records.values += u64::from(record.value.is_some());
                records.tombstone = record.value.is_none().then_some(Tombstone {
                    offset: record.offset,
                    timestamp_ms: record.timestamp,
                });
            }
        }
        // Producers could keep the end out of reach.
        if next >= partition.offsets.end {
            consumer.unassign(topic, batch.partition);
        }
    }

    // Retention may have removed records before they were read.
    let starts = offset_ranges(client, topic, &partitions, OffsetSpec::End).await?;
    for ((index, partition), now) in found.iter_mut().zip(starts) {
        partition.offsets.start = partition.offsets.start.max(now.start);
        let at = TopicPartition::new(topic, *index);
        for records in partition.keys.values_mut() {
            if let Some(tombstone) = records.tombstone
                && !is_committed(client, &at, tombstone.offset).await?
            {
                records.tombstone = None;
            }
        }
    }
    Ok(found)
}

/// A tombstone of an open or aborted transaction removes nothing.
async fn is_committed(
    client: &Client,
    at: &TopicPartition,
    offset: i64,
) -> Result<bool, ClientError> {
    if last_stable_offset(client, at).await? <= Some(offset) {
        return Ok(false);
    }

    let (settings, start) = (settings(Isolation::ReadCommitted), Start::Offset(offset));
    let consumer =
        ConsumerHandle::start(client, settings, &at.topic, &[at.partition], start).await?;
    let batch = consumer.next_batch_before_end().await?;
    Ok(batch.is_some_and(|batch| batch.records().any(|record| record.offset == offset)))
}
