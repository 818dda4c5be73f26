//! Reads batches into memory, because a queue has to see their headers. What comes from a file is kept
//! briefly, for the next workers.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;
use highwater_base::{BufferSlice, Epoch, ErrorCode, Now, Offset};
use highwater_store::{LogId, Lookup};

use crate::base::envelope::Address;
use crate::base::reads::PendingRead;
use crate::core::Core;
use crate::core::reader::{self, Batches, Read, Seek};
use crate::parts::queues::mail::QueueContext;

const READS_MAX: usize = 8;
const CHUNKS_MAX: usize = 64;
const KEPT_MS: u64 = 500;
/// Chunks are buffers of the tail cache, and hold about this share of it at most.
const CACHE_SHARES: usize = 16;
const READ_BYTES: usize = 128 << 10;

/// A queue never passes records that are lost; an operator has to.
pub fn check_whole(core: &Core, log: LogId, offsets: Range<i64>) -> Result<(), ErrorCode> {
    if core
        .store
        .all_holes(log)
        .iter()
        .any(|it| it.from < offsets.end && offsets.start < it.to)
    {
        return Err(ErrorCode::KafkaStorageError);
    }
    Ok(())
}

/// A chunk is valid while this stays the same. When the live log starts later, the store forgets which
/// batches before it were aborted. In another epoch the log may have been truncated.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Source {
    partition: Address,
    epoch: Epoch,
    live_start: Offset,
}

struct Chunk {
    source: Source,
    offsets: Range<i64>,
    bytes: Result<BufferSlice, ErrorCode>,
    until_ns: u64,
}

#[derive(Default)]
pub struct Chunks {
    kept: VecDeque<Chunk>,
    /// What each queue is reading.
    reading: BTreeMap<u64, (Source, i64)>,
}

impl Chunks {
    /// Batches from about `offset` on. With `None` the queue has to ask again.
    pub fn read(
        &mut self,
        cx: &mut QueueContext<'_>,
        queue: u64,
        (log, partition): (LogId, Address),
        offset: i64,
    ) -> Result<Option<Batches>, ErrorCode> {
        match reader::read(cx.core, log, Offset(offset), Seek::Bytes(READ_BYTES))? {
            Read::Local(_) => {
                let bytes = self.read_local(cx, queue, (log, partition), offset)?;
                Ok(bytes.map(Batches::local))
            }
            Read::Ready(batches, _) => Ok(Some(batches)),
            Read::Pending => Ok(None),
        }
    }

    fn read_local(
        &mut self,
        cx: &mut QueueContext<'_>,
        queue: u64,
        (log, partition): (LogId, Address),
        offset: i64,
    ) -> Result<Option<BufferSlice>, ErrorCode> {
        check_whole(cx.core, log, offset..offset + 1)?;
        let source = Source {
            partition,
            epoch: cx.core.store.epoch(log),
            live_start: cx.core.store.live_start(log),
        };
        if let Some(it) = self.kept.iter().rfind(|it| {
            (it.source == source || mutant("Q12") && it.source.partition == partition)
                && it.offsets.contains(&offset)
        }) {
            return it.bytes.clone().map(Some);
        }
        if self.reading.contains_key(&queue)
            || self.reading.len() >= READS_MAX && !cx.core.store.is_cached(log, Offset(offset))
            || !cx.core.stop.is_active()
        {
            return Ok(None);
        }
        let key = cx.core.reads.insert(PendingRead::Queue(queue));
        let found =
            match cx
                .core
                .store
                .read_batches(log, Offset(offset), key.to_ticket(), cx.out.disk())
            {
                Lookup::Pending => {
                    self.reading.insert(queue, (source, offset));
                    return Ok(None);
                }
                Lookup::Ready(bytes) => Some(bytes),
                Lookup::Busy | Lookup::Empty => None,
            };
        cx.core.reads.remove(key);
        Ok(found)
    }

    pub fn read_done(
        &mut self,
        core: &Core,
        now: Now,
        queue: u64,
        result: Result<BufferSlice, DiskError>,
    ) {
        let (source, from) = self.reading.remove(&queue).expect("the queue was reading");
        let last = result.iter().flat_map(|it| batches_in(it.bytes())).last();
        let offsets = from..last.map_or(from + 1, |(header, _)| header.next_offset().0);
        let bytes = result.map_err(|error| {
            tracing::error!(%error, ?source.partition, from, "a share group could not read its segment");
            ErrorCode::KafkaStorageError
        });
        let bytes_max = (core.node.config.tail_cache_mb << 20) / CACHE_SHARES;
        while self.kept.len() >= CHUNKS_MAX
            || self
                .kept
                .iter()
                .flat_map(|it| &it.bytes)
                .map(BufferSlice::len)
                .sum::<usize>()
                > bytes_max
        {
            self.kept.pop_front();
        }
        self.kept.push_back(Chunk {
            source,
            offsets,
            bytes,
            until_ns: now.plus_ms(KEPT_MS),
        });
    }

    pub fn expire(&mut self, now: Now) {
        while self
            .kept
            .pop_front_if(|it| now.reached(it.until_ns))
            .is_some()
        {}
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        self.kept.front().map(|it| it.until_ns)
    }
}
