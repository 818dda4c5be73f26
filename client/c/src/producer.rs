//! The producer's functions.

use std::ffi::{CString, c_char};
use std::ptr::{self, NonNull};
use std::time::Duration;

use highwater_client::config::Role;
use highwater_client::polling::{Claim, Delivery, Producer};
use highwater_client::{ClientError, RecordToSend};

use crate::arguments::{array, config, hw_bytes, hw_header, object, output, topic_name, utf8};
use crate::status::{Failure, Guarded, Outcome, c_string, guarded, hw_status};

/// Leaves the partition to the key, or to the producer if there is no key.
pub const HW_ANY_PARTITION: i32 = -1;

/// A record to send. With all fields zero it has no key, value or headers.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct hw_record {
    pub key: hw_bytes,
    pub value: hw_bytes,
    pub headers: *const hw_header,
    pub header_count: usize,
    /// Milliseconds since the Unix epoch, or 0 for the present.
    pub timestamp_ms: i64,
}

/// The result of one record.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct hw_delivery {
    /// What `hw_producer_commit` or `hw_producer_send` gave it.
    pub token: u64,
    /// -1 after an error, and if the broker did not name it, as with `acks=0`.
    pub offset: i64,
    pub partition: i32,
    pub status: hw_status,
    /// The text of the error, or NULL.
    pub error: *const c_char,
}

/// A producer. With the default `acks=all` it is idempotent.
pub struct hw_producer(Guarded<State>);

type Headers = Vec<(&'static str, Option<&'static [u8]>)>;

struct State {
    /// It is owned, and used only while there is no claim, which borrows it.
    producer: NonNull<Producer>,
    claim: Option<Claim<'static>>,
    /// Memory for the headers of one call. They are stale after it, and never read then.
    headers: Headers,
    deliveries: Vec<hw_delivery>,
    /// The texts to which `deliveries` point.
    errors: Vec<(ClientError, CString)>,
}

impl Drop for State {
    fn drop(&mut self) {
        self.claim = None;
        // SAFETY: it comes from a box, and its only borrower has just been dropped.
        drop(unsafe { Box::from_raw(self.producer.as_ptr()) });
    }
}

impl State {
    /// Only a claim may keep the result beyond the call.
    fn producer(&mut self) -> Outcome<&'static mut Producer> {
        if self.claim.is_some() {
            return Err(Failure::state("a claim is open; commit or abort it first"));
        }
        // SAFETY: without a claim nothing borrows it, and it lives as long as `self`.
        Ok(unsafe { self.producer.as_mut() })
    }

    fn take_claim(&mut self) -> Outcome<Claim<'static>> {
        self.claim
            .take()
            .ok_or_else(|| Failure::state("no claim is open"))
    }

    /// `record` is NULL or valid, as are its pointers.
    unsafe fn record(
        &mut self,
        partition: i32,
        record: *const hw_record,
    ) -> Outcome<RecordToSend<'_>> {
        let partition = Some(partition).filter(|it| *it != HW_ANY_PARTITION);
        // SAFETY: as stated above.
        let Some(record) = (unsafe { record.as_ref() }) else {
            return Ok(RecordToSend {
                partition,
                ..RecordToSend::default()
            });
        };
        if record.timestamp_ms < 0 {
            let time = record.timestamp_ms;
            return Err(Failure::argument(format!(
                "timestamp_ms is {time}; allowed is 0 or more"
            )));
        }

        self.headers.clear();
        // SAFETY: as stated above.
        unsafe {
            for header in array(record.headers, record.header_count, "headers")? {
                let name = header.name.get("a header's name")?.unwrap_or_default();
                let value = header.value.get("a header's value")?;
                self.headers.push((utf8(name, "a header's name")?, value));
            }
            Ok(RecordToSend {
                key: record.key.get("key")?,
                value: record.value.get("value")?,
                headers: &self.headers,
                timestamp: Some(record.timestamp_ms).filter(|time| *time > 0),
                partition,
            })
        }
    }

    fn report(&mut self, delivery: &Delivery) {
        let mut reported = hw_delivery {
            token: delivery.token,
            offset: -1,
            partition: delivery.partition,
            status: hw_status::HW_OK,
            error: ptr::null(),
        };
        match &delivery.offset {
            Ok(offset) => reported.offset = offset.unwrap_or(-1),
            Err(error) => {
                // The records of a batch share one text.
                if self.errors.last().is_none_or(|(last, _)| last != error) {
                    self.errors
                        .push((error.clone(), c_string(&error.to_string())));
                }
                reported.status = hw_status::of(error);
                reported.error = self
                    .errors
                    .last()
                    .map_or(ptr::null(), |(_, text)| text.as_ptr());
            }
        }
        self.deliveries.push(reported);
    }
}

/// `producer` is NULL, or comes from [`hw_producer_new`] and is not in use.
unsafe fn with(producer: *mut hw_producer, body: impl FnOnce(&mut State) -> Outcome) -> hw_status {
    // SAFETY: as stated above.
    guarded(|| unsafe { object(producer, "producer") }?.0.with(body))
}

/// Creates a producer from the lines of a properties file, such as "bootstrap.servers=HOST:PORT\nacks=all".
/// It reads the certificates that they name, and connects when it is used. After a success,
/// `hw_last_error` has the warnings about the settings, or is empty.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_new(
    properties: *const c_char,
    producer: *mut *mut hw_producer,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    guarded(|| unsafe {
        let result = output(producer, ptr::null_mut(), "producer")?;
        let created = Producer::with_config(&config(properties, Role::Producer)?)?;
        let state = State {
            producer: NonNull::from(Box::leak(Box::new(created))),
            claim: None,
            headers: Vec::new(),
            deliveries: Vec::new(),
            errors: Vec::new(),
        };
        *result = Box::into_raw(Box::new(hw_producer(Guarded::new(state))));
        Ok(())
    })
}

/// Frees a producer, and discards its outstanding records. NULL is allowed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_free(producer: *mut hw_producer) {
    guarded(|| {
        // SAFETY: it comes from `hw_producer_new`, and the caller gives it up.
        drop(NonNull::new(producer).map(|it| unsafe { Box::from_raw(it.as_ptr()) }));
        Ok(())
    });
}

/// The number of a topic's partitions. Poll until it succeeds, and no record has to wait for a look-up.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_partitions(
    producer: *mut hw_producer,
    topic: *const c_char,
    count: *mut i32,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(producer, |state| {
            let count = output(count, 0, "count")?;
            *count = state.producer()?.partitions(topic_name(topic)?)?;
            Ok(())
        })
    }
}

/// Reserves a value of `size` zeros in the next batch, for the caller to write. `record` may be NULL, and
/// must have no value. Only `hw_producer_commit`, `hw_producer_abort` or `hw_producer_free` may follow,
/// and each ends the validity of `*value`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_claim(
    producer: *mut hw_producer,
    topic: *const c_char,
    partition: i32,
    record: *const hw_record,
    size: usize,
    value: *mut *mut u8,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(producer, |state| {
            let value = output(value, ptr::null_mut(), "value")?;
            let producer = state.producer()?;
            let claim =
                producer.claim_with(topic_name(topic)?, &state.record(partition, record)?, size)?;
            *value = state.claim.insert(claim).value().as_mut_ptr();
            Ok(())
        })
    }
}

/// Queues the claimed record for the next poll. Tokens count the producer's records from 0. `token` may be
/// NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_commit(
    producer: *mut hw_producer,
    token: *mut u64,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(producer, |state| {
            let committed = state.take_claim()?.commit();
            NonNull::new(token).inspect(|place| place.write(committed));
            Ok(())
        })
    }
}

/// Removes the claimed record.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_abort(producer: *mut hw_producer) -> hw_status {
    // SAFETY: the caller's pointer is valid or NULL.
    unsafe { with(producer, |state| state.take_claim().map(drop)) }
}

/// Copies a record into the next batch, which the next poll sends. `token` may be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_send(
    producer: *mut hw_producer,
    topic: *const c_char,
    partition: i32,
    record: *const hw_record,
    token: *mut u64,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(producer, |state| {
            if record.is_null() {
                return Err(Failure::argument("record is NULL".to_owned()));
            }
            let producer = state.producer()?;
            let sent = producer.send(topic_name(topic)?, &state.record(partition, record)?)?;
            NonNull::new(token).inspect(|place| place.write(sent));
            Ok(())
        })
    }
}

/// Stores the partition's next record only at `offset`, and each later one only directly after it. If
/// another writer gets in between, they fail with `HW_ERROR_OFFSET` until the next call. The partition
/// must have no outstanding records.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_expect_offset(
    producer: *mut hw_producer,
    topic: *const c_char,
    partition: i32,
    offset: i64,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(producer, |state| {
            Ok(state
                .producer()?
                .expect_offset(topic_name(topic)?, partition, offset)?)
        })
    }
}

/// Sends what is queued, reads the responses, and returns the new results, which are valid until the next
/// poll. With nothing to do it sleeps up to `wait_ms`; with 0 it never sleeps.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_poll(
    producer: *mut hw_producer,
    wait_ms: u32,
    deliveries: *mut *const hw_delivery,
    count: *mut usize,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(producer, |state| {
            let count = output(count, 0, "count")?;
            let deliveries = output(deliveries, ptr::null(), "deliveries")?;
            let polled = state
                .producer()?
                .poll_waiting(Duration::from_millis(wait_ms.into()));

            state.deliveries.clear();
            state.errors.clear();
            polled.iter().for_each(|delivery| state.report(delivery));
            *deliveries = state.deliveries.as_ptr();
            *count = state.deliveries.len();
            Ok(())
        })
    }
}

/// The number of records whose result no poll has returned yet.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_outstanding(
    producer: *mut hw_producer,
    count: *mut usize,
) -> hw_status {
    // SAFETY: the caller's pointers are valid or NULL.
    unsafe {
        with(producer, |state| {
            let count = output(count, 0, "count")?;
            *count = state.producer()?.outstanding();
            Ok(())
        })
    }
}

/// `HW_OK`, or the error that delays records at the moment and is being retried.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn hw_producer_trouble(producer: *mut hw_producer) -> hw_status {
    // SAFETY: the caller's pointer is valid or NULL.
    unsafe {
        with(producer, |state| {
            Ok(state.producer()?.trouble().map_or(Ok(()), Err)?)
        })
    }
}
