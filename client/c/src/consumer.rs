//! The consumer's functions.

use std::borrow::Cow;
use std::ffi::{CString, c_char};
use std::ptr::{self, NonNull};
use std::time::Duration;

use highwater_client::calls::OffsetSpec;
use highwater_client::config::Role;
use highwater_client::consumer::{FetchedBatch, Start};
use highwater_client::polling::Consumer;

use crate::arguments::{config, hw_bytes, hw_header, object, output, topic_name};
use crate::status::{Failure, Guarded, Outcome, c_string, guarded, hw_status};

/// Starts after the newest record.
pub const HW_OFFSET_END: i64 = -1;
/// Starts at the oldest record.
pub const HW_OFFSET_BEGINNING: i64 = -2;

/// A record that was received.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct hw_message {
    pub topic: *const c_char,
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since the Unix epoch, or -1.
    pub timestamp_ms: i64,
    pub key: hw_bytes,
    pub value: hw_bytes,
    pub headers: *const hw_header,
    pub header_count: usize,
}

/// A consumer of assigned partitions. It joins no group, and commits nothing.
pub struct hw_consumer(Guarded<State>);

struct State {
    consumer: Consumer,
    returned: Returned,
}

/// The result of the last poll, and all to which it points.
#[derive(Default)]
struct Returned {
    messages: Vec<hw_message>,
    batch: Option<FetchedBatch>,
    topic: CString,
    headers: Vec<hw_header>,
    /// Names of headers that were not UTF-8, with replacement characters.
    mended_names: Vec<String>,
}

impl Returned {
    fn clear(&mut self) {
        self.messages.clear();
        self.batch = None;
        self.headers.clear();
        self.mended_names.clear();
    }

    fn fill(&mut self, batch: FetchedBatch) {
        if self.topic.as_bytes() != batch.topic.as_bytes() {
            self.topic = c_string(&batch.topic);
        }

        let batch = &*self.batch.insert(batch);
        for record in batch.records() {
            let before = self.headers.len();
            for header in record.headers() {
                self.headers.push(hw_header {
                    name: hw_bytes::of(Some(header.key.as_bytes())),
                    value: hw_bytes::of(header.value),
                });
                if let Cow::Owned(name) = header.key {
                    self.mended_names.push(name);
                }
            }
            self.messages.push(hw_message {
                topic: self.topic.as_ptr(),
                partition: batch.partition,
                offset: record.offset,
                timestamp_ms: record.timestamp,
                key: hw_bytes::of(record.key),
                value: hw_bytes::of(record.value),
                headers: ptr::null(),
                header_count: self.headers.len() - before,
            });
        }

        // The headers have their final address only now.
        let mut rest = &self.headers[..];
        for message in &mut self.messages {
            message.headers = rest.as_ptr();
            rest = &rest[message.header_count..];
        }
    }
}

/// `consumer` is NULL, or comes from [`hw_consumer_new`] and is not in use.
unsafe fn with(consumer: *mut hw_consumer, body: impl FnOnce(&mut State) -> Outcome) -> hw_status {
    // SAFETY: as stated above.
    guarded(|| unsafe { object(consumer, "consumer") }?.0.with(body))
}

fn not_negative<T: Copy + Into<i64>>(value: T, name: &str) -> Outcome<T> {
    match value.into() {
        0.. => Ok(value),
        wrong => Err(Failure::argument(format!(
            "{name} is {wrong}; allowed is 0 or more"
        ))),
    }
}

/// Creates a consumer; see `hw_producer_new`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_consumer_new(
    properties: *const c_char,
    consumer: *mut *mut hw_consumer,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    guarded(|| unsafe {
        let result = output(consumer, ptr::null_mut(), "consumer")?;
        let state = State {
            consumer: Consumer::with_config(&config(properties, Role::Consumer)?)?,
            returned: Returned::default(),
        };
        *result = Box::into_raw(Box::new(hw_consumer(Guarded::new(state))));
        Ok(())
    })
}

/// Frees a consumer. NULL is allowed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_consumer_free(consumer: *mut hw_consumer) {
    guarded(|| {
        // SAFETY: it comes from `hw_consumer_new`, and the caller gives it up.
        drop(NonNull::new(consumer).map(|it| unsafe { Box::from_raw(it.as_ptr()) }));
        Ok(())
    });
}

/// Adds a partition, or moves to another offset in one. `offset` may be `HW_OFFSET_BEGINNING` or
/// `HW_OFFSET_END`. A topic that does not exist is awaited, and named by `hw_consumer_trouble`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_consumer_assign(
    consumer: *mut hw_consumer,
    topic: *const c_char,
    partition: i32,
    offset: i64,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(consumer, |state| {
            let start = match offset {
                HW_OFFSET_BEGINNING => Start::BEGINNING,
                HW_OFFSET_END => Start::END,
                _ => Start::Offset(not_negative(offset, "offset")?),
            };
            state.consumer.assign(
                topic_name(topic)?,
                not_negative(partition, "partition")?,
                start,
            );
            Ok(())
        })
    }
}

/// The same from the first record whose timestamp is not before `timestamp_ms`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_consumer_assign_time(
    consumer: *mut hw_consumer,
    topic: *const c_char,
    partition: i32,
    timestamp_ms: i64,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(consumer, |state| {
            let start = Start::At(OffsetSpec::Timestamp(not_negative(
                timestamp_ms,
                "timestamp_ms",
            )?));
            state.consumer.assign(
                topic_name(topic)?,
                not_negative(partition, "partition")?,
                start,
            );
            Ok(())
        })
    }
}

/// Removes a partition.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_consumer_unassign(
    consumer: *mut hw_consumer,
    topic: *const c_char,
    partition: i32,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(consumer, |state| {
            state.consumer.unassign(topic_name(topic)?, partition);
            Ok(())
        })
    }
}

/// Sends fetches, reads the responses, and returns the records of the next batch, which are valid until
/// the next poll. With nothing to do it sleeps up to `wait_ms`; with 0 it never sleeps. An error ends one
/// partition, and the others go on.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_consumer_poll(
    consumer: *mut hw_consumer,
    wait_ms: u32,
    messages: *mut *const hw_message,
    count: *mut usize,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(consumer, |state| {
            let count = output(count, 0, "count")?;
            let messages = output(messages, ptr::null(), "messages")?;

            // This lets the consumer reuse the memory of the last batch.
            state.returned.clear();
            if let Some(batch) = state
                .consumer
                .poll_waiting(Duration::from_millis(wait_ms.into()))?
            {
                state.returned.fill(batch);
            }
            *messages = state.returned.messages.as_ptr();
            *count = state.returned.messages.len();
            Ok(())
        })
    }
}

/// The offset after the records that were returned. `HW_NOT_READY` means that the start is being looked up,
/// or that the partition is not assigned.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_consumer_position(
    consumer: *mut hw_consumer,
    topic: *const c_char,
    partition: i32,
    offset: *mut i64,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(consumer, |state| {
            let offset = output(offset, -1, "offset")?;
            let position = state.consumer.position(topic_name(topic)?, partition);
            *offset = position.ok_or(Failure::NOT_READY)?;
            Ok(())
        })
    }
}

/// Whether every partition was read up to the end that its last response named. A failed one was not.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_consumer_reached_end(
    consumer: *mut hw_consumer,
    reached: *mut bool,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(consumer, |state| {
            *output(reached, false, "reached")? = state.consumer.reached_end();
            Ok(())
        })
    }
}

/// `HW_OK`, or the error that delays records at the moment and is being retried.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_consumer_trouble(consumer: *mut hw_consumer) -> hw_status {
    // SAFETY: the caller's pointer is valid or NULL.
    unsafe {
        with(consumer, |state| {
            Ok(state.consumer.trouble().map_or(Ok(()), Err)?)
        })
    }
}
