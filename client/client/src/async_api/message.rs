//! A record that was received, and the batch whose memory it shares.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::Record;
use crate::FetchedRecord;
use crate::consumer::FetchedBatch;
use crate::group::TopicPartition;

/// A part of [`Batch::bytes`], or null.
type Span = Option<Range<usize>>;

struct Entry {
    offset: i64,
    timestamp: i64,
    key: Span,
    value: Span,
    /// A part of [`Batch::headers`].
    headers: Range<usize>,
}

/// Records of one partition, in a form that can cross threads without an allocation for each.
pub(super) struct Batch {
    pub place: TopicPartition,
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    headers: Vec<(String, Span)>,
    /// How many of its records the application has finished with.
    finished: AtomicUsize,
}

impl Batch {
    fn with_capacity(place: TopicPartition, (records, bytes): (usize, usize)) -> Batch {
        Batch {
            place,
            bytes: Vec::with_capacity(bytes),
            entries: Vec::with_capacity(records),
            headers: Vec::new(),
            finished: AtomicUsize::new(0),
        }
    }

    pub fn copy_of(fetched: &FetchedBatch) -> Batch {
        let place = TopicPartition::new(&fetched.topic, fetched.partition);
        let mut batch = Batch::with_capacity(place, fetched.records_and_bytes());
        for record in fetched.records() {
            let headers = record.headers().map(|it| (it.key.into_owned(), it.value));
            batch.push(
                (record.offset, record.timestamp),
                record.key,
                record.value,
                headers,
            );
        }
        batch
    }

    fn store(&mut self, bytes: Option<&[u8]>) -> Span {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes?);
        Some(start..self.bytes.len())
    }

    fn push<'a>(
        &mut self,
        (offset, timestamp): (i64, i64),
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = (String, Option<&'a [u8]>)>,
    ) {
        let first_header = self.headers.len();
        for (name, value) in headers {
            let value = self.store(value);
            self.headers.push((name, value));
        }

        let entry = Entry {
            offset,
            timestamp,
            key: self.store(key),
            value: self.store(value),
            headers: first_header..self.headers.len(),
        };
        self.entries.push(entry);
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// The offset of the first record that the application has not finished with.
    pub fn first_unfinished(&self) -> Option<i64> {
        let entry = self.entries.get(self.finished.load(Ordering::Acquire))?;
        Some(entry.offset)
    }
}

/// A record that was received. Clones are cheap, and each keeps the record's whole batch in memory.
#[derive(Clone)]
pub struct Message {
    pub(super) batch: Arc<Batch>,
    pub(super) index: usize,
}

impl Message {
    pub(super) fn copy_of(place: TopicPartition, record: &FetchedRecord) -> Message {
        let mut batch = Batch::with_capacity(place, (1, 0));
        let headers = record.headers.iter();
        batch.push(
            (record.offset, record.timestamp),
            record.key.as_deref(),
            record.value.as_deref(),
            headers.map(|(name, value)| (name.clone(), value.as_deref())),
        );
        Message {
            batch: Arc::new(batch),
            index: 0,
        }
    }

    /// Lets commits pass this record.
    pub(super) fn finish(&self) {
        self.batch.finished.store(self.index + 1, Ordering::Release);
    }

    fn entry(&self) -> &Entry {
        &self.batch.entries[self.index]
    }

    fn bytes(&self, span: &Span) -> Option<&[u8]> {
        span.clone().map(|range| &self.batch.bytes[range])
    }

    /// The name of its topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.batch.place.topic
    }

    /// The number of its partition.
    #[must_use]
    pub fn partition(&self) -> i32 {
        self.batch.place.partition
    }

    /// Its position in the partition.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.entry().offset
    }

    /// Its timestamp, unless the producer gave none.
    #[must_use]
    pub fn timestamp(&self) -> Option<SystemTime> {
        let millis = u64::try_from(self.entry().timestamp).ok()?;
        UNIX_EPOCH.checked_add(Duration::from_millis(millis))
    }

    /// Its key, if it has one.
    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        self.bytes(&self.entry().key)
    }

    /// Its value, unless it is a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<&[u8]> {
        self.bytes(&self.entry().value)
    }

    /// The name and the value of each header, in their order.
    pub fn headers(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
        let headers = self.batch.headers[self.entry().headers.clone()].iter();
        headers.map(|(name, value)| (name.as_str(), self.bytes(value)))
    }

    /// A copy of its key, value, headers and timestamp, for sending it to another topic.
    pub fn to_record(&self) -> Record {
        let copy = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        Record {
            key: copy(self.key()),
            value: copy(self.value()),
            headers: Vec::from_iter(
                self.headers()
                    .map(|(name, value)| (name.to_owned(), copy(value))),
            ),
            timestamp: Some(self.entry().timestamp),
            partition: None,
        }
    }
}

impl std::fmt::Debug for Message {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Message")
            .field("topic", &self.topic())
            .field("partition", &self.partition())
            .field("offset", &self.offset())
            .finish_non_exhaustive()
    }
}
