//! A record to send.

use std::time::SystemTime;

use crate::record::timestamp_of;
use crate::threaded::OwnedRecord;

/// A record to send. Text and bytes convert into one that has only a value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Record(pub(super) OwnedRecord);

impl Record {
    /// A record with this value.
    pub fn new(value: impl Into<Vec<u8>>) -> Record {
        Record(OwnedRecord {
            value: Some(value.into()),
            ..OwnedRecord::default()
        })
    }

    /// A record without a value, which deletes its key from a compacted topic.
    pub fn tombstone(key: impl Into<Vec<u8>>) -> Record {
        Record(OwnedRecord::default()).key(key)
    }

    /// Sets the key. Records with the same key go to the same partition.
    pub fn key(mut self, key: impl Into<Vec<u8>>) -> Record {
        self.0.key = Some(key.into());
        self
    }

    /// Adds a header. A name may repeat.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Vec<u8>>) -> Record {
        self.0.headers.push((name.into(), Some(value.into())));
        self
    }

    /// Sets the partition, whatever the key is.
    pub fn partition(mut self, partition: i32) -> Record {
        self.0.partition = Some(partition);
        self
    }

    /// Sets the timestamp, in whole milliseconds. The default is the time of sending.
    pub fn timestamp(mut self, time: SystemTime) -> Record {
        self.0.timestamp = Some(timestamp_of(time));
        self
    }
}

impl<V: Into<Vec<u8>>> From<V> for Record {
    fn from(value: V) -> Record {
        Record::new(value)
    }
}
