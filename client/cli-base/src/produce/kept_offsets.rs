//! `produce --raw --keep-offsets`: a copy whose records have the offsets of the original.
//!
//! Kafka's protocol cannot ask for an offset. So a batch is sent only where its partition will end at its
//! offset, and the ends are checked afterwards. An empty partition is moved up to the first offset, or
//! to the end of an emptied original, with empty records, which are deleted again.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use highwater_base::BatchHeader;
use highwater_client::RecordToSend;
use highwater_client::calls::{ConfigResource, DeleteRecords, DescribeConfigs, OffsetSpec, Target};
use highwater_client::driver::on_tokio::{Client, ProducerHandle};
use highwater_client::producer::ProducerSettings;

use super::deliveries::{Deliveries, Reports};
use crate::CommandError;
use crate::offsets::{all_offsets, chosen_partitions, offset_ranges};
use crate::output::{grouped, warn};

/// Empty records for one partition at most; each takes about 10 bytes until it is deleted.
const FILLERS_MAX: i64 = 100_000_000;

pub(super) struct KeptOffsets<'a> {
    client: &'a Client,
    topic: &'a str,
    /// Where each partition ends when all that was sent is stored.
    ends: BTreeMap<i32, i64>,
}

impl<'a> KeptOffsets<'a> {
    pub fn new(client: &'a Client, topic: &'a str) -> Self {
        let ends = BTreeMap::new();
        KeptOffsets {
            client,
            topic,
            ends,
        }
    }

    /// Makes sure that this batch, if it is sent next, gets its offset.
    pub async fn prepare(
        &mut self,
        partition: i32,
        header: &BatchHeader,
    ) -> Result<(), CommandError> {
        let (topic, wanted) = (self.topic, header.base_offset);
        let end = self.move_up(partition, wanted).await?;
        if end != wanted {
            return Err(CommandError::Failed(format!(
                "{topic}-{partition} would give offset {end} to the record that had {wanted}; copy to \
                 a new topic, or read the original with --offset {end}, or omit --keep-offsets"
            )));
        }
        self.ends.insert(partition, header.next_offset().0);
        Ok(())
    }

    /// Gives an empty partition the end offset of its original, and reports any other that differs.
    pub async fn end_at(&self, partition: i32, wanted: i64) -> Result<(), CommandError> {
        let end = self.move_up(partition, wanted).await?;
        if end != wanted {
            warn(&format!(
                "{}-{partition} ends at offset {end}, but the original was read up to {wanted}; only \
                 an empty partition can skip offsets, so later records cannot keep theirs",
                self.topic
            ));
        }
        Ok(())
    }

    /// Where the partition ends, after it was moved up if it is empty.
    async fn move_up(&self, partition: i32, wanted: i64) -> Result<i64, CommandError> {
        if let Some(end) = self.ends.get(&partition) {
            return Ok(*end);
        }
        let (client, topic) = (self.client, self.topic);
        let partitions = chosen_partitions(client, topic, &[partition]).await?;
        let mut ranges = offset_ranges(client, topic, &partitions, OffsetSpec::End).await?;
        let Range { start, end } = ranges.pop().unwrap_or(wanted..wanted);
        if start != end || end >= wanted {
            return Ok(end);
        }
        if wanted - end > FILLERS_MAX {
            return Err(CommandError::Failed(format!(
                "{topic}-{partition} would have to advance from offset {end} to {wanted}, but the \
                 limit is {} offsets; omit --keep-offsets",
                grouped(FILLERS_MAX as u64)
            )));
        }
        self.check_no_floor().await?;

        let deliveries = Rc::new(RefCell::new(Deliveries::new(Reports::None)));
        let counted = Rc::clone(&deliveries);
        let count = move |delivery: &_| counted.borrow_mut().count(delivery);
        let producer = ProducerHandle::start(client, ProducerSettings::default(), count);
        let filler = RecordToSend {
            partition: Some(partition),
            ..RecordToSend::default()
        };
        for _ in end..wanted {
            producer.send(topic, &filler).await?;
        }
        producer.flush().await;
        deliveries.borrow().require_all(producer.trouble())?;
        let call = DeleteRecords {
            topic: topic.to_string(),
            partition,
            before: wanted,
        };
        Ok(client.call_leader(topic, partition, &call).await?)
    }

    /// A retention floor would keep the empty records from being deleted again.
    async fn check_no_floor(&self) -> Result<(), CommandError> {
        let resource = ConfigResource::Topic(self.topic.to_owned());
        // A user who may not read the settings learns of a floor from the deletion.
        let settings = self
            .client
            .call(Target::Any, &DescribeConfigs { resource })
            .await;
        let floor = settings
            .iter()
            .flatten()
            .find(|entry| entry.name == "retention.floor.ms");
        if floor.is_some_and(|entry| entry.value.as_deref() != Some("0")) {
            return Err(CommandError::Failed(format!(
                "{} has a retention floor, so it cannot skip offsets; set retention.floor.ms after the \
                 copy, or omit --keep-offsets",
                self.topic
            )));
        }
        Ok(())
    }

    /// After all is delivered: whether nobody else has written in between.
    pub async fn check(&self) -> Result<(), CommandError> {
        let partitions: Vec<i32> = self.ends.keys().copied().collect();
        let found = all_offsets(self.client, self.topic, &partitions, OffsetSpec::End).await?;
        match self
            .ends
            .iter()
            .zip(found)
            .find(|((_, end), found)| *end != found)
        {
            None => Ok(()),
            Some(((partition, end), found)) => Err(CommandError::Failed(format!(
                "{}-{partition} ends at offset {found} instead of {end}: another producer has written \
                 to it, \
                 and offsets may differ from the original",
                self.topic
            ))),
        }
    }
}
