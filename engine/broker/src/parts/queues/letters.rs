//! Builds a batch for the dead-letter topic, with the headers of KIP-1191.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::Timestamp;
use highwater_groups::{Cause, DeadLetter};
use highwater_wire::records::{Record, RecordBatchBuilder};

use crate::base::envelope::Address;

/// A batch takes no further letter beyond this size.
const BATCH_BYTES: usize = 256 << 10;
/// What the headers take, beside the names of group and topic.
const HEADERS_BYTES: usize = 320;

pub struct Letters {
    pub to: Address,
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub partition: i32,
    pub now_ms: Timestamp,
    /// `max.message.bytes` of the dead-letter topic.
    pub bytes_max: usize,
    /// Ascending.
    pub open: VecDeque<DeadLetter>,
    pub written: Vec<i64>,
    pub batch: RecordBatchBuilder,
}

impl Letters {
    /// Writes the next letter, and returns false if there is none or no room. `original` is its record with
    /// the size. A record that is too large for the topic is left out.
    pub fn write(&mut self, original: Option<(Record<'_>, usize)>) -> bool {
        let needed = self.batch.bytes()
            + HEADERS_BYTES
            + self.group.len()
            + self.topic.len()
            + original.map_or(0, |(_, bytes)| bytes);
        let Some(letter) = self
            .open
            .pop_front_if(|_| self.written.is_empty() || needed <= self.bytes_max.min(BATCH_BYTES))
        else {
            return false;
        };
        let original = original
            .filter(|_| needed <= self.bytes_max)
            .map(|(record, _)| record);
        let [partition, offset, deliveries] = [
            self.partition.into(),
            letter.offset,
            letter.deliveries.into(),
        ]
        .map(|it: i64| it.to_string());
        let why = match letter.cause {
            Cause::Rejected => "a worker rejected the record",
            Cause::Exhausted => "the record reached share.delivery.count.limit",
        };
        let ours = [
            ("__dlq.errors.topic", &*self.topic),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", &self.group),
            ("__dlq.errors.delivery.count", &deliveries),
            ("__dlq.errors.message", why),
        ];
        // A producer must not be able to forge the origin.
        let theirs = Vec::from_iter(
            original
                .iter()
                .flat_map(Record::headers)
                .filter(|it| ours.iter().all(|(key, _)| *key != it.key)),
        );
        let headers = Vec::from_iter(
            theirs
                .iter()
                .map(|it| (&*it.key, it.value))
                .chain(ours.map(|(key, value)| (key, Some(value.as_bytes())))),
        );
        self.batch.append(
            self.now_ms,
            original.and_then(|it| it.key),
            original.and_then(|it| it.value),
            &headers,
        );
        self.written.push(letter.offset);
        true
    }

    /// Writes the letters before an offset without their records, and returns whether all had room.
    pub fn write_before(&mut self, offset: i64) -> bool {
        while self.open.front().is_some_and(|it| it.offset < offset) {
            if !self.write(None) {
                return false;
            }
        }
        true
    }
}
