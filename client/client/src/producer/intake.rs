//! What a producer is given: records, or whole batches that were read elsewhere. Either is queued in its
//! partition, or refused without a trace.

use std::ops::Range;
use std::rc::Rc;

use highwater_base::Now;

use super::batch::{Batch, OpenBatch};
use super::keyless::Keyless;
use super::queue::Queue;
use super::split::SizeLimit;
use super::{Key, Producer, ProducerSettings, Topic};
use crate::error::ClientError;
use crate::metadata::MetadataCache;
use crate::record::RecordToSend;

pub(super) fn existing(topic: &str, partition: i32, partitions: i32) -> Result<i32, ClientError> {
    match (0..partitions).contains(&partition) {
        true => Ok(partition),
        false => Err(ClientError::UnknownPartition {
            topic: topic.to_string(),
            partition,
            last: partitions - 1,
        }),
    }
}

impl Producer {
    /// Queues a record; `token` comes back in its delivery. Returns the partition it goes to.
    ///
    /// # Errors
    /// The topic or partition is unknown to `metadata`, the record is too large, or the buffer is
    /// full: then nothing was queued.
    pub fn send(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        topic: &str,
        record: &RecordToSend<'_>,
        token: u64,
    ) -> Result<i32, ClientError> {
        let key = self.place_for(now, metadata, (topic, record), record.bytes_max())?;
        let time = record.timestamp.unwrap_or(now.wall_ms);
        self.add_to_open(key, |open| {
            open.append(now.monotonic_ns, time, record, token)
        });
        Ok(key.1 as i32)
    }

    /// Chooses the queue for a record of at most `bytes`, and closes its open batch if that is too full.
    pub(super) fn place_for(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        (topic, record): (&str, &RecordToSend<'_>),
        bytes: usize,
    ) -> Result<Key, ClientError> {
        let partitions = metadata.partition_count(topic)?;
        self.require_room(OpenBatch::default().bytes().saturating_add(bytes))?;
        let at = self.topic_at(topic);
        let max = self.batch_bytes_max(at);
        let partition = match record.partition {
            Some(partition) => existing(topic, partition, partitions)?,
            None => {
                let by_key = self.settings.partitioner;
                by_key
                    .partition_of(record.key, partitions)
                    .unwrap_or_else(|| {
                        self.keyless_partition(now, metadata, (at, partitions), bytes)
                    })
            }
        };
        let key = self.key_of(at, partition);
        if self
            .queue(key)
            .open
            .as_ref()
            .is_some_and(|open| !open.has_room(bytes, max))
        {
            self.close(key);
        }
        Ok(key)
    }

    /// Lets `add` put one record into a queue's open batch. Also returns what that takes of the buffer.
    pub(super) fn add_to_open<T>(
        &mut self,
        key: Key,
        add: impl FnOnce(&mut OpenBatch) -> T,
    ) -> (T, usize) {
        let open = self.topics[key.0].queues[key.1]
            .open
            .get_or_insert_with(|| {
                OpenBatch::reusing(self.spare_bytes.take(), self.spare_tokens.take())
            });
        let before = if open.is_empty() { 0 } else { open.bytes() };
        let added = add(open);

        let budget_bytes = open.bytes() - before;
        self.queued_bytes += budget_bytes;
        self.queued_records += 1;
        if before == 0 {
            self.ready.insert(key);
            self.has_new_batch = true;
        }
        (added, budget_bytes)
    }

    /// Whether a record has begun a batch since the last call. One that joins a batch changes nothing about
    /// what [`Producer::poll_request`] and [`Producer::next_deadline_ns`] return.
    pub fn take_new_batch(&mut self) -> bool {
        std::mem::take(&mut self.has_new_batch)
    }

    /// Adds every topic to [`Producer::take_metadata_wanted`].
    pub fn want_all_metadata(&mut self) {
        self.metadata_wanted.extend(self.by_name.keys().cloned());
    }

    pub(super) fn topic_at(&mut self, name: &str) -> usize {
        if let Some(at) = self.by_name.get(name) {
            return *at;
        }
        let name: Rc<str> = Rc::from(name);
        let keyless = Keyless::starting_at(match self.settings.sticky_start {
            // Only a driver has a source of randomness.
            ProducerSettings::RANDOM_START => 0,
            start => start,
        });
        self.topics.push(Topic {
            name: Rc::clone(&name),
            keyless,
            size_limit: SizeLimit::UNKNOWN,
            queues: Vec::new(),
        });
        self.by_name.insert(name, self.topics.len() - 1);
        self.topics.len() - 1
    }

    /// Queues a whole record batch of format 2 behind what its partition has. Its records and their
    /// compression stay as they are, unless the topic finds it too large; offset, producer and sequence
    /// become this producer's. Returns the tokens of its records, which count from `first_token`.
    ///
    /// # Errors
    /// As [`Producer::send`], or the bytes are not one batch with a valid CRC.
    pub fn send_batch(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        (topic, partition): (&str, i32),
        bytes: &[u8],
        first_token: u64,
    ) -> Result<Range<u64>, ClientError> {
        existing(topic, partition, metadata.partition_count(topic)?)?;
        self.require_room(bytes.len())?;
        let batch = Batch::copy_of(bytes, self.batch_next, first_token, now.monotonic_ns)?;
        self.batch_next += 1;
        let at = self.topic_at(topic);
        let key = self.key_of(at, partition);
        self.close(key);
        let records = batch.tokens.len();
        self.queued_bytes += batch.budget_bytes;
        self.queued_records += records;
        self.queue(key).batches.push_back(batch);
        self.ready.insert(key);
        Ok(first_token..first_token + records as u64)
    }

    /// Whether a batch of this size may be sent at all, and queued now.
    fn require_room(&mut self, bytes: usize) -> Result<(), ClientError> {
        self.require_running()?;
        let settings = &self.settings;
        let (setting, max) = match settings.record_bytes_max {
            Some(max) => ("record_bytes_max", max),
            None => ("batch_bytes_max", settings.batch_bytes_max),
        };
        if bytes > max {
            let error = ClientError::RecordTooLarge {
                bytes,
                setting,
                max,
            };
            self.handle_rejection(&error);
            return Err(error);
        }
        // What is larger than the whole buffer would wait for ever.
        let max = settings.buffer_bytes_max;
        match self.queued_bytes > 0 && self.queued_bytes + bytes > max {
            true => Err(ClientError::BufferFull { max }),
            false => Ok(()),
        }
    }

    /// The place of a partition's queue, which is there afterwards.
    pub(super) fn key_of(&mut self, topic: usize, partition: i32) -> Key {
        let (queues, partition) = (&mut self.topics[topic].queues, partition as usize);
        if queues.len() <= partition {
            queues.resize_with(partition + 1, Queue::default);
        }
        (topic, partition)
    }
}
