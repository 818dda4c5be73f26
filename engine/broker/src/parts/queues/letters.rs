//! Builds a batch for the dead-letter topic, with the headers of KIP-1191.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::Timestamp;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_groups::{Cause, DeadLetter};
use highwater_wire::compression::Codec;
use highwater_wire::records::{Record, RecordBatchBuilder};

use crate::base::envelope::Address;

/// A batch takes no further letter beyond this size.
const BATCH_BYTES: usize = 256 << 10;
/// What the headers take, beside the names of group and topic.
const HEADERS_BYTES: usize = 448;
/// The largest record that is compressed again to fit its letter.
const UNPACKED_BYTES_MAX: usize = 16 << 20;
/// What a segment needs beside its batch.
const SEGMENT_HEADER_BYTES: usize = 4096;
/// The header of a letter that lacks its record.
const MISSING: &str = "__dlq.errors.record.missing";

/// Why a letter lacks its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    NotCopied,
    Removed,
    TooLarge,
    Unreadable,
}

impl Missing {
    fn text(self) -> &'static str {
        match self {
            Missing::NotCopied => "errors.deadletterqueue.copy.record.enable is false",
            Missing::Removed => "retention, compaction or a deletion has removed it",
            Missing::TooLarge => "it is too large for the dead-letter topic",
            Missing::Unreadable => "its batch cannot be read",
        }
    }
}

/// A record as its topic has it.
pub struct Original<'a> {
    pub record: Record<'a>,
    /// Without compression.
    pub bytes: usize,
    /// That of its batch.
    pub codec: Codec,
}

/// The letters of one batch, and those that may still join it.
pub struct Letters {
    pub to: Address,
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub partition: i32,
    pub now_ms: Timestamp,
    /// `max.message.bytes` and `segment.bytes` of the dead-letter topic.
    pub message_bytes_max: usize,
    pub segment_bytes: usize,
    /// Ascending.
    pub open: VecDeque<DeadLetter>,
    pub written: Vec<DeadLetter>,
    pub batch: RecordBatchBuilder,
    /// The batch has one letter, which fits the topic only with this codec.
    pub needs_codec: Option<Codec>,
    /// The batch with that codec.
    pub packed: Option<Vec<u8>>,
}

impl Letters {
    fn headers_bytes(&self) -> usize {
        HEADERS_BYTES + self.group.len() + self.topic.len()
    }

    /// The largest batch with one letter. The broker's own headers do not count against the topic's limit,
    /// and its compression may be an eighth worse than the producer's.
    pub fn bytes_max(&self, codec: Codec) -> usize {
        let margin = if codec == Codec::None {
            0
        } else {
            self.message_bytes_max / 8
        };
        let bytes = self.message_bytes_max + margin + self.headers_bytes();
        bytes.min(self.segment_bytes.saturating_sub(SEGMENT_HEADER_BYTES))
    }

    /// Whether a record of this size, from a batch with this codec, is worth reading.
    pub fn may_fit(&self, bytes: usize, codec: Codec) -> bool {
        self.fits_plainly(bytes) || codec != Codec::None && bytes <= UNPACKED_BYTES_MAX
    }

    fn fits_plainly(&self, bytes: usize) -> bool {
        HEADER_BYTES + bytes + self.headers_bytes() <= self.bytes_max(Codec::None)
    }

    /// Writes the next letter, and returns false if there is none or no room.
    pub fn write(&mut self, original: Result<Original<'_>, Missing>) -> bool {
        let original = original.and_then(|it| match self.may_fit(it.bytes, it.codec) {
            true => Ok(it),
            false => Err(Missing::TooLarge),
        });
        let needed =
            self.batch.bytes() + self.headers_bytes() + original.as_ref().map_or(0, |it| it.bytes);
        let has_room = self.written.is_empty()
            || needed
                <= self
                    .message_bytes_max
                    .min(BATCH_BYTES)
                    .min(self.bytes_max(Codec::None));
        let Some(letter) = self.open.pop_front_if(|_| has_room) else {
            return false;
        };

        if let Ok(original) = &original
            && !self.fits_plainly(original.bytes)
        {
            self.needs_codec = Some(original.codec);
        }
        self.append(letter, original.map(|it| it.record));
        true
    }

    fn append(&mut self, letter: DeadLetter, record: Result<Record<'_>, Missing>) {
        let numbers = [
            self.partition.into(),
            letter.offset,
            letter.deliveries.into(),
        ];
        let [partition, offset, deliveries] = numbers.map(|it: i64| it.to_string());
        let why = match letter.cause {
            Cause::Rejected => "a worker rejected the record",
            Cause::Exhausted => "the record reached share.delivery.count.limit",
        };
        let ours = [
            ("__dlq.errors.topic", Some(&*self.topic)),
            ("__dlq.errors.partition", Some(&partition)),
            ("__dlq.errors.offset", Some(&offset)),
            ("__dlq.errors.group", Some(&self.group)),
            ("__dlq.errors.delivery.count", Some(&deliveries)),
            ("__dlq.errors.message", Some(why)),
            (MISSING, record.err().map(Missing::text)),
        ];

        // A producer must not be able to forge the origin.
        let record = record.ok();
        let theirs = record.iter().flat_map(Record::headers);
        let theirs = Vec::from_iter(theirs.filter(|it| ours.iter().all(|(key, _)| *key != it.key)));
        let ours = ours
            .into_iter()
            .filter_map(|(key, value)| Some((key, Some(value?.as_bytes()))));
        let headers = Vec::from_iter(theirs.iter().map(|it| (&*it.key, it.value)).chain(ours));

        let (key, value) = record.map_or((None, None), |it| (it.key, it.value));
        self.batch.append(self.now_ms, key, value, &headers);
        self.written.push(letter);
    }

    /// Writes the letters before an offset without their records, and returns whether all had room.
    pub fn write_before(&mut self, offset: i64, why: Missing) -> bool {
        while self.open.front().is_some_and(|it| it.offset < offset) {
            if !self.write(Err(why)) {
                return false;
            }
        }
        true
    }

    /// The only letter does not fit even with compression, so it loses its record.
    pub fn drop_record(&mut self) {
        let letter = self.written.pop().expect("a codec is for one letter");
        self.batch = RecordBatchBuilder::new();
        self.needs_codec = None;
        self.append(letter, Err(Missing::TooLarge));
    }
}
