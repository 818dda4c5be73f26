//! A record to send.

use std::time::SystemTime;

use highwater_base::Timestamp;

use crate::record::{RecordToSend, timestamp_of};

/// A record to send. Text and bytes convert into one that has only a value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Record {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
    pub(super) timestamp: Option<Timestamp>,
    pub(super) partition: Option<i32>,
}

pub(super) type BorrowedHeader<'a> = (&'a str, Option<&'a [u8]>);

pub(super) fn borrow_headers(headers: &[(String, Option<Vec<u8>>)]) -> Vec<BorrowedHeader<'_>> {
    headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_deref()))
        .collect()
}

impl Record {
    fn with_value(value: Option<Vec<u8>>) -> Record {
        Record {
            key: None,
            value,
            headers: Vec::new(),
            timestamp: None,
            partition: None,
        }
    }

    /// A record with this value.
    pub fn new(value: impl Into<Vec<u8>>) -> Record {
        Record::with_value(Some(value.into()))
    }

    /// A record without a value, which deletes its key from a compacted topic.
    pub fn tombstone(key: impl Into<Vec<u8>>) -> Record {
        Record::with_value(None).key(key)
    }

    /// Sets the key. Records with the same key go to the same partition.
    pub fn key(mut self, key: impl Into<Vec<u8>>) -> Record {
        self.key = Some(key.into());
        self
    }

    /// Adds a header. A name may repeat.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Vec<u8>>) -> Record {
        self.headers.push((name.into(), Some(value.into())));
        self
    }

    /// Adds a header without a value, which differs from an empty one.
    pub fn null_header(mut self, name: impl Into<String>) -> Record {
        self.headers.push((name.into(), None));
        self
    }

    /// Sets the partition, whatever the key is.
    pub fn partition(mut self, partition: i32) -> Record {
        self.partition = Some(partition);
        self
    }

    /// Sets the timestamp, in whole milliseconds. The default is the time of sending.
    pub fn timestamp(mut self, time: SystemTime) -> Record {
        self.timestamp = Some(timestamp_of(time));
        self
    }

    /// Lends the record to `send`.
    pub(super) async fn lend<T>(&self, send: impl AsyncFnOnce(&RecordToSend<'_>) -> T) -> T {
        send(&RecordToSend {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &borrow_headers(&self.headers),
            timestamp: self.timestamp,
            partition: self.partition,
        })
        .await
    }
}

impl<V: Into<Vec<u8>>> From<V> for Record {
    fn from(value: V) -> Record {
        Record::new(value)
    }
}
