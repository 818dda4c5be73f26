//! Records and commands on their way to the client's thread. Records are copied into a shared buffer, so
//! that the thread is woken once for many, and no allocation of theirs crosses it.

use std::ops::Range;
use std::pin::pin;
use std::sync::Mutex;

use highwater_base::Timestamp;
use tokio::sync::{Notify, oneshot};

use super::lock;
use super::results::{DeliveryFuture, Results};
use crate::async_api::RECORDS_WAITING_MAX;
use crate::async_api::record::{BorrowedHeader, Record, borrow_headers};
use crate::{ClientError, RecordToSend};

/// The queue is also full once its keys and values have so many bytes.
const BYTES_WAITING_MAX: usize = 1 << 20;

#[derive(Debug)]
struct Entry {
    /// A place in [`Records::topics`].
    topic: usize,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
    timestamp: Option<Timestamp>,
    partition: Option<i32>,
}

/// Records that follow each other in the queue.
#[derive(Debug, Default)]
pub(super) struct Records {
    topics: Vec<String>,
    bytes: Vec<u8>,
    entries: Vec<Entry>,
}

impl Records {
    fn store(&mut self, bytes: Option<&[u8]>) -> Option<Range<usize>> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes?);
        Some(start..self.bytes.len())
    }

    fn push(&mut self, topic: &str, record: &mut Record) {
        if self.topics.last().is_none_or(|last| last != topic) {
            self.topics.push(topic.to_owned());
        }
        let entry = Entry {
            topic: self.topics.len() - 1,
            key: self.store(record.key.as_deref()),
            value: self.store(record.value.as_deref()),
            headers: std::mem::take(&mut record.headers),
            timestamp: record.timestamp,
            partition: record.partition,
        };
        self.entries.push(entry);
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// A record's topic, the record without its headers, and those.
    pub fn get(&self, index: usize) -> (&str, RecordToSend<'_>, Vec<BorrowedHeader<'_>>) {
        let entry = &self.entries[index];
        let record = RecordToSend {
            key: entry.key.clone().map(|range| &self.bytes[range]),
            value: entry.value.clone().map(|range| &self.bytes[range]),
            headers: &[],
            timestamp: entry.timestamp,
            partition: entry.partition,
        };
        (
            &self.topics[entry.topic],
            record,
            borrow_headers(&entry.headers),
        )
    }
}

#[derive(Debug)]
pub(super) enum Command {
    Send(Records, Results),
    Flush(oneshot::Sender<()>),
    Expect {
        topic: String,
        partition: i32,
        offset: i64,
        done: oneshot::Sender<Result<(), ClientError>>,
    },
}

#[derive(Debug, Default)]
struct Waiting {
    commands: Vec<Command>,
    /// Records and other commands.
    count: usize,
    bytes: usize,
    /// The memory of records that the thread has taken.
    spare: Records,
    /// One of the two ends is gone.
    is_closed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    has_commands: Notify,
    has_room: Notify,
}

impl Queue {
    /// Runs `add` unless the queue is full.
    fn try_add<T>(
        &self,
        add: &mut impl FnMut(&mut Waiting) -> T,
    ) -> Option<Result<T, ClientError>> {
        let mut waiting = lock(&self.waiting);
        if waiting.is_closed {
            return Some(Err(ClientError::Ended));
        }
        if waiting.count >= RECORDS_WAITING_MAX || waiting.bytes >= BYTES_WAITING_MAX {
            return None;
        }

        let added = add(&mut waiting);
        waiting.count += 1;
        let is_first = waiting.count == 1;
        drop(waiting);
        if is_first {
            self.has_commands.notify_one();
        }
        Some(Ok(added))
    }

    /// Runs `add` once, as soon as there is room.
    async fn add<T>(&self, mut add: impl FnMut(&mut Waiting) -> T) -> Result<T, ClientError> {
        if let Some(result) = self.try_add(&mut add) {
            return result;
        }
        loop {
            // It counts from here, so room that is made during the attempt is not missed.
            let room = pin!(self.has_room.notified());
            match self.try_add(&mut add) {
                Some(result) => return result,
                None => room.await,
            }
        }
    }

    pub async fn send(
        &self,
        topic: &str,
        mut record: Record,
    ) -> Result<DeliveryFuture, ClientError> {
        self.add(|waiting| {
            if !matches!(waiting.commands.last(), Some(Command::Send(..))) {
                let records = std::mem::take(&mut waiting.spare);
                waiting
                    .commands
                    .push(Command::Send(records, Results::default()));
            }
            let Some(Command::Send(records, results)) = waiting.commands.last_mut() else {
                unreachable!("it was just added");
            };

            let before = records.bytes.len();
            records.push(topic, &mut record);
            waiting.bytes += records.bytes.len() - before;
            results.future(records.len() - 1)
        })
        .await
    }

    pub async fn command(&self, command: Command) -> Result<(), ClientError> {
        let mut command = Some(command);
        self.add(|waiting| waiting.commands.extend(command.take()))
            .await
    }

    /// Waits for commands and takes them all. It takes none only when the queue is closed and empty.
    pub async fn take_all(&self, commands: &mut Vec<Command>) {
        loop {
            {
                let mut waiting = lock(&self.waiting);
                commands.append(&mut waiting.commands);
                (waiting.count, waiting.bytes) = (0, 0);
                if !commands.is_empty() || waiting.is_closed {
                    break;
                }
            }
            self.has_commands.notified().await;
        }
        self.has_room.notify_waiters();
    }

    pub fn is_empty(&self) -> bool {
        lock(&self.waiting).commands.is_empty()
    }

    pub fn recycle(&self, mut records: Records) {
        // The memory of an unusually large record is freed.
        if records.bytes.capacity() <= 4 * BYTES_WAITING_MAX {
            records.topics.clear();
            records.bytes.clear();
            records.entries.clear();
            lock(&self.waiting).spare = records;
        }
    }

    /// Accepts nothing more. The thread still takes what is waiting.
    pub fn close(&self) {
        lock(&self.waiting).is_closed = true;
        self.has_commands.notify_one();
        self.has_room.notify_waiters();
    }

    /// Closes the queue, and fails what is waiting.
    pub fn abandon(&self) {
        self.close();
        let commands = std::mem::take(&mut lock(&self.waiting).commands);
        drop(commands);
    }
}
