//! Reads a log over both tiers. Fetches, queues and look-ups ask here, and know nothing of the bucket.
//!
//! For local records the result is only the offset, because each caller needs the store's bytes in another
//! form: file ranges, a buffer that it keeps, or a search by the index.

use std::ops::Range;
use std::sync::Arc;

use highwater_base::account::Account;
use highwater_base::{
    BatchHeader, BufferSlice, Epoch, ErrorCode, Now, Offset, SharedSlice, Timestamp,
};
use highwater_store::{LogId, Retention};
use highwater_tiering::host::{Miss, Records};
use highwater_tiering::object::Chunk;
use highwater_wire::fetch::AbortedTransaction;

use crate::core::Core;

/// Which batches a read wants, from its offset on.
#[derive(Clone, Copy, Debug)]
pub enum Seek {
    /// The first batch, and more up to this many bytes.
    Bytes(usize),
    /// The first ones that may have this timestamp or a later one.
    Time(Timestamp),
    /// Only those that need no request to the bucket. Others are [`Read::Pending`], and nothing follows.
    Local,
}

/// The result of [`read`].
#[derive(Debug)]
pub enum Read {
    /// The store has the records, from this offset on.
    Local(Offset),
    /// Batches and the offset after them.
    Ready(Batches, Offset),
    /// The log is touched when another attempt may succeed.
    Pending,
}

/// Whole batches of either tier. They reach a response only through [`Batches::lend`].
#[derive(Clone, Debug)]
pub struct Batches(Source);

#[derive(Clone, Debug)]
enum Source {
    Store(BufferSlice),
    /// The chunk knows the aborted batches in place of the local log.
    Bucket(SharedSlice, Arc<Chunk>),
}

impl Batches {
    pub fn local(bytes: BufferSlice) -> Batches {
        Batches(Source::Store(bytes))
    }

    pub fn bytes(&self) -> &[u8] {
        match &self.0 {
            Source::Store(slice) => slice.bytes(),
            Source::Bucket(slice, _) => slice.bytes(),
        }
    }

    /// A part of the bytes that a client may leave unread for any time. It is either within what the tail
    /// cache lends, or charged to the client's party. The caller has checked
    /// [`Account::may_borrow_records`].
    pub fn lend(
        &self,
        core: &mut Core,
        log: LogId,
        part: Range<usize>,
        account: &Account,
    ) -> SharedSlice {
        match &self.0 {
            Source::Store(slice) if core.store.lend_found(log, slice) => {
                slice.lend().slice(part.start, part.len())
            }
            Source::Store(slice) => {
                SharedSlice::from(slice.bytes()[part].to_vec()).charged_to(account)
            }
            Source::Bucket(slice, _) => slice.slice(part.start, part.len()).charged_to(account),
        }
    }

    /// Whether one of these batches belongs to an aborted transaction.
    pub fn is_aborted(&self, core: &Core, log: LogId, header: &BatchHeader) -> bool {
        let mut is_aborted = false;
        if header.is_transactional() {
            let offsets = header.last_offset()..header.next_offset();
            visit_aborted(core, log, Some(self), offsets, |it| {
                is_aborted |= it.producer_id == header.producer_id
            });
        }
        is_aborted
    }
}

/// Reads the tier that has `from`.
///
/// # Errors
/// KAFKA_STORAGE_ERROR if the records are missing or corrupt in the bucket.
#[inline]
pub fn read(core: &mut Core, log: LogId, from: Offset, seek: Seek) -> Result<Read, ErrorCode> {
    match only_in_bucket(core, log, from) {
        None => Ok(Read::Local(from)),
        Some(offsets) => read_bucket(core, log, offsets, seek),
    }
}

#[cold]
fn read_bucket(
    core: &mut Core,
    log: LogId,
    offsets: Range<i64>,
    seek: Seek,
) -> Result<Read, ErrorCode> {
    core.check_leads(log)?;
    let local_start = Offset(offsets.end);
    let found = match seek {
        Seek::Bytes(bytes_max) => core.tiers.read(log, offsets, bytes_max).map(Some),
        Seek::Time(timestamp) => core.tiers.find_timestamp(log, offsets, timestamp),
        Seek::Local => Err(Miss::Pending),
    };

    match found {
        Ok(Some(Records { bytes, next, chunk })) => Ok(Read::Ready(
            Batches(Source::Bucket(bytes, chunk)),
            Offset(next),
        )),
        Ok(None) => Ok(Read::Local(local_start)),
        Err(Miss::Pending) => Ok(Read::Pending),
        Err(Miss::Lost) => Err(ErrorCode::KafkaStorageError),
    }
}

/// The offsets from `from` on that only the bucket has, if there are any.
#[inline]
fn only_in_bucket(core: &Core, log: LogId, from: Offset) -> Option<Range<i64>> {
    let local_start = core.tiers.local_start(&core.store, log)?;
    (from < local_start).then_some(from.0..local_start.0)
}

/// Whether the local log has an offset. Followers serve only those.
#[inline]
pub fn is_local(core: &Core, log: LogId, offset: Offset) -> bool {
    only_in_bucket(core, log, offset).is_none()
}

/// Visits the aborted transactions within `offsets`: those of `batches`, or else of the local log.
#[inline]
pub fn visit_aborted(
    core: &Core,
    log: LogId,
    batches: Option<&Batches>,
    offsets: Range<Offset>,
    mut visit: impl FnMut(AbortedTransaction),
) {
    let mut visit = |producer_id, first_offset| {
        visit(AbortedTransaction {
            producer_id,
            first_offset,
        })
    };
    if let Some(Batches(Source::Bucket(_, chunk))) = batches {
        for range in chunk.aborted_in(offsets.start.0..offsets.end.0) {
            visit(range.producer_id, range.first);
        }
    } else if core.store.aborted_count(log) > 0 {
        for range in core.store.aborted_in(log, offsets.start, offsets.end) {
            visit(range.producer_id, range.first_offset);
        }
    }
}

/// The first offset that is not uploaded. `None` for a log that has nothing in a bucket.
///
/// # Errors
/// OFFSET_NOT_AVAILABLE, which clients retry, until the leader has read the head.
pub fn uploaded_end(core: &Core, log: LogId) -> Result<Option<Offset>, ErrorCode> {
    match core.tiers.span(log) {
        None if core.tiers.serves(log) => Err(ErrorCode::OffsetNotAvailable),
        span => Ok(span.map(|it| Offset(it.end))),
    }
}

/// Where a log would start under a retention of both tiers.
///
/// # Errors
/// OFFSET_NOT_AVAILABLE while a page is being loaded from the bucket, and KAFKA_STORAGE_ERROR if it is
/// lost.
pub fn start_under(
    core: &mut Core,
    log: LogId,
    retention: Retention,
    now: Now,
) -> Result<Offset, ErrorCode> {
    let local = core.store.expired_end(now, log, retention);
    if !core.tiers.serves(log) {
        return Ok(local.unwrap_or(core.store.log_start(log)));
    }

    match core.tiers.start_under(&core.store, log, retention, now) {
        Ok(Some(start)) => Ok(start),
        Ok(None) => {
            let uploaded_end = Offset(core.tiers.span(log).map_or(0, |span| span.end));
            Ok(local.unwrap_or_default().max(uploaded_end))
        }
        Err(Miss::Pending) => Err(ErrorCode::OffsetNotAvailable),
        Err(Miss::Lost) => Err(ErrorCode::KafkaStorageError),
    }
}

/// The largest timestamp that either tier is known to have, and at least 0.
pub fn largest_timestamp(core: &Core, log: LogId) -> Timestamp {
    let span = core.tiers.span(log).filter(|_| core.tiers.serves(log));
    let uploaded = span
        .into_iter()
        .flat_map(|it| &it.extents)
        .map(|it| it.max_timestamp);
    uploaded.fold(core.store.largest_timestamp(log).max(0), i64::max)
}

/// Whether followers have, or will get, the records from an offset on.
pub fn is_replicated(core: &Core, log: LogId, offset: Offset) -> bool {
    is_local(core, log, offset) && !core.tiers.settings(log).is_some_and(|it| it.is_attached())
}

/// The largest epoch up to `epoch` that the log has, and where it ends.
pub fn epoch_end(core: &Core, log: LogId, epoch: Epoch) -> Option<(Epoch, Offset)> {
    let (found, end) = core.store.epoch_end(log, epoch)?;
    // The local log does not know the epochs of the records that it has skipped, but none of them is lost.
    let resumed_at = Offset(core.tiers.settings(log).map_or(0, |it| it.resumes_at));
    Some(if end < resumed_at {
        (epoch, resumed_at)
    } else {
        (found, end)
    })
}
