//! Reads a partition from its start to its end into the coordinator.
//!
//! A load completes only when the whole log is committed and durable here. A leader that was isolated
//! resumes in the same epoch, and its log may end with its own uncommitted writes, which the state must
//! include. Failed reads are retried, and the coordinator learns of records that are lost for good.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_base::disk::DiskError;
use highwater_base::gap::is_filler;
use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, Now, Offset};
use highwater_store::{LogId, Lookup};

use super::pending_writes::PendingWrites;
use super::{Coordinator, Host, Input};
use crate::base::jobs::HostJob;
use crate::base::log_facts::Tenant;
use crate::base::reads::PendingRead;
use crate::parts::host::HostContext;

/// No further load starts while this many have a read in flight.
const LOADS_AT_ONCE: usize = 8;
/// The delay before a stalled load is retried.
const RETRY_MS: u64 = 100;
/// A slice ends with the batch that reaches so many bytes, of all partitions together.
const SLICE_BYTES: usize = 16 << 10;

/// The batches of one read. They are copied once, when the first slice leaves some of them.
#[derive(Debug)]
struct Read<'a> {
    bytes: Cow<'a, [u8]>,
    /// The position in `bytes`, and the offset, at which the load continues.
    at: usize,
    from: Offset,
}

impl Read<'_> {
    fn new(from: Offset, bytes: &[u8]) -> Read<'_> {
        Read {
            bytes: Cow::Borrowed(bytes),
            at: 0,
            from,
        }
    }
}

/// The partitions that are being loaded.
#[derive(Debug, Default)]
pub(super) struct Loads {
    queued: VecDeque<u32>,
    /// The next offset, by partition.
    reading: BTreeMap<u32, Offset>,
    /// Those of `reading` without a read in flight.
    pub stalled: BTreeSet<u32>,
    /// Those whose read error has been logged.
    failed: BTreeSet<u32>,
    pub retry_at_ns: Option<u64>,
    /// Each read that did not fit a slice. Its load waits as if the read were still in flight.
    postponed: BTreeMap<u32, Read<'static>>,
    /// What has been loaded since the last slice of [`HostJob::Load`].
    slice_bytes: usize,
}

impl Loads {
    pub fn forget(&mut self, partition: u32) {
        self.queued.retain(|it| *it != partition);
        self.reading.remove(&partition);
        self.stalled.remove(&partition);
        self.failed.remove(&partition);
        self.postponed.remove(&partition);
    }

    /// Whether a load waits for the read from this offset. A read may belong to an earlier leadership.
    fn awaits(&self, partition: u32, from: Offset) -> bool {
        self.reading.get(&partition) == Some(&from)
            && !self.stalled.contains(&partition)
            && !self.postponed.contains_key(&partition)
    }

    fn stall(&mut self, now: Now, partition: u32) {
        self.stalled.insert(partition);
        self.retry_at_ns.get_or_insert(now.plus_ms(RETRY_MS));
    }
}

impl<C: Coordinator> Host<C> {
    pub(super) fn begin_load(&mut self, cx: &mut HostContext<'_>, partition: u32, log: LogId) {
        self.logs.insert(partition, PendingWrites::new(log));
        self.step(cx.now, Input::Loading(partition));
        self.loads.queued.push_back(partition);
    }

    /// Loads a partition again after a pause, since the cause may persist.
    pub(super) fn reload(&mut self, cx: &mut HostContext<'_>, partition: u32) {
        let Some(log) = self.logs.get(&partition).map(|it| it.log) else {
            return;
        };
        self.resign(cx, partition);
        self.begin_load(cx, partition, log);
        self.loads.forget(partition);
        self.loads
            .reading
            .insert(partition, cx.core.store.log_start(log));
        self.loads.stall(cx.now, partition);
    }

    pub(super) fn start_loads(&mut self, cx: &mut HostContext<'_>) {
        // A partition that waits for a commit or a repair must not hold up the others.
        while self.loads.reading.len() - self.loads.stalled.len() < LOADS_AT_ONCE
            && let Some(partition) = self.loads.queued.pop_front()
        {
            let from = cx.core.store.log_start(self.logs[&partition].log);
            self.loads.reading.insert(partition, from);
            self.load(cx, partition);
        }
    }

    pub(super) fn retry_loads(&mut self, cx: &mut HostContext<'_>) {
        if self
            .loads
            .retry_at_ns
            .take_if(|at_ns| cx.now.reached(*at_ns))
            .is_some()
        {
            for partition in std::mem::take(&mut self.loads.stalled) {
                self.load(cx, partition);
            }
            self.start_loads(cx);
        }
    }

    /// Reads until the load completes or has to wait.
    pub(super) fn load(&mut self, cx: &mut HostContext<'_>, partition: u32) {
        let log = self.logs[&partition].log;
        while let Some(&from) = self.loads.reading.get(&partition)
            && !self.loads.postponed.contains_key(&partition)
        {
            if from < cx.core.store.log_start(log) {
                // An earlier rewrite has taken effect meanwhile. That is no loss.
                self.step(cx.now, Input::Loading(partition));
                self.loads
                    .reading
                    .insert(partition, cx.core.store.log_start(log));
                continue;
            }
            let store = &mut cx.core.store;
            let end = match mutant("B57") {
                true => store.committed_end(log),
                false => store.log_end(log),
            };
            // A hole may hide the newest state, and another replica may still have it.
            let awaits_repair =
                !store.holes(log).is_empty() && store.awaits_repair(log) && !mutant("B53");
            if awaits_repair || (store.committed_durable_end(log)..end).contains(&from) {
                return self.loads.stall(cx.now, partition);
            }
            let key = cx.core.reads.insert(PendingRead::Coordinator(
                Tenant::Coordinator(C::TOPIC, partition),
                from,
            ));
            let lookup = store.read_batches(log, from, key.to_ticket(), cx.out.disk());
            if matches!(lookup, Lookup::Pending) {
                return;
            }
            cx.core.reads.remove(key);
            match lookup {
                Lookup::Ready(slice) => {
                    self.load_batches(cx, partition, Read::new(from, slice.bytes()))
                }
                Lookup::Busy | Lookup::Pending => return self.loads.stall(cx.now, partition),
                Lookup::Empty if self.skip_lost(cx, partition, from) => {}
                Lookup::Empty => self.finish_load(cx, partition),
            }
        }
    }

    /// A read from `from` on has ended.
    pub(super) fn read_done(
        &mut self,
        cx: &mut HostContext<'_>,
        (partition, from): (u32, Offset),
        bytes: Result<&[u8], DiskError>,
    ) {
        if !self.loads.awaits(partition, from) {
            return;
        }
        match bytes {
            Ok(bytes) => {
                self.load_batches(cx, partition, Read::new(from, bytes));
                self.load(cx, partition);
            }
            Err(error) => {
                if self.loads.failed.insert(partition) {
                    tracing::error!(%error, partition, "cannot read a partition of {}; its coordinator is \
                        unavailable until a retry succeeds", C::TOPIC.name);
                }
                self.loads.stall(cx.now, partition);
            }
        }
        self.start_loads(cx);
    }

    /// Runs a slice of [`HostJob::Load`].
    pub(super) fn load_slice(&mut self, cx: &mut HostContext<'_>) {
        self.loads.slice_bytes = 0;
        if let Some((partition, read)) = self.loads.postponed.pop_first()
            && self.loads.awaits(partition, read.from)
        {
            self.load_batches(cx, partition, read);
            self.load(cx, partition);
            self.start_loads(cx);
        }
        if !self.loads.postponed.is_empty() {
            Self::request_slice(cx, HostJob::Load);
        }
    }

    /// Passes on whole batches, except those before the next offset, until the slice is full.
    fn load_batches(&mut self, cx: &mut HostContext<'_>, partition: u32, read: Read<'_>) {
        let mut bytes = &read.bytes[read.at..];
        let before = self.loads.reading[&partition];
        let mut next = before;
        while let Ok(header) = BatchHeader::parse(bytes)
            && let Some((batch, rest)) = bytes.split_at_checked(header.total_bytes())
        {
            let unloaded = std::mem::replace(&mut bytes, rest);
            let (from, to) = (Offset(header.base_offset), header.next_offset());
            if to <= next {
                continue;
            }

            if self.loads.slice_bytes >= SLICE_BYTES {
                self.loads.reading.insert(partition, next);
                let rest = Read {
                    at: read.bytes.len() - unloaded.len(),
                    bytes: Cow::Owned(read.bytes.into_owned()),
                    from: next,
                };
                self.loads.postponed.insert(partition, rest);
                return Self::request_slice(cx, HostJob::Load);
            }
            self.loads.slice_bytes += batch.len();

            if from > next {
                self.step(cx.now, Input::Lost(partition, next, from));
            }
            next = to;
            match header.verify_crc(batch) {
                // The records are still lost, until the coordinator has accepted that too.
                Ok(()) if is_filler(&header) && !mutant("J28") => {
                    self.step(cx.now, Input::Lost(partition, from, to));
                }
                Ok(()) => self.step(cx.now, Input::Batch(partition, &header, batch)),
                Err(error) => {
                    tracing::error!(%error, partition, %from, "records of {} are lost", C::TOPIC.name);
                    self.step(cx.now, Input::Lost(partition, from, to));
                }
            }
        }
        self.loads.reading.insert(partition, next);
        if next == before {
            self.skip_lost(cx, partition, before);
        }
    }

    /// Skips unreadable records up to the next segment or the end. Returns false at the end.
    fn skip_lost(&mut self, cx: &mut HostContext<'_>, partition: u32, from: Offset) -> bool {
        let log = self.logs[&partition].log;
        let end = cx.core.store.committed_durable_end(log);
        if from >= end {
            return false;
        }
        let bases = cx
            .core
            .store
            .segments(log)
            .map(|segment| segment.base_offset);
        let to = bases.filter(|base| *base > from).fold(end, Offset::min);
        self.step(cx.now, Input::Lost(partition, from, to));
        self.loads.reading.insert(partition, to);
        true
    }

    fn finish_load(&mut self, cx: &mut HostContext<'_>, partition: u32) {
        let log = self.logs[&partition].log;
        self.loads.forget(partition);
        if cx.core.is_unverified(log) {
            // The marks were lost, so the log may have had more records.
            let end = cx.core.store.committed_end(log);
            self.step(cx.now, Input::Lost(partition, end, end));
        }
        cx.core.store.allow_appends_behind_holes(log);
        self.step(
            cx.now,
            Input::Loaded(partition, cx.core.store.epoch(log), &cx.core.image),
        );
        self.drive(cx);
        if !cx.core.store.holes(log).is_empty() {
            // The store may have found the hole after its records were read.
            self.corrupted(cx, partition);
            self.drive(cx);
        }
    }
}
