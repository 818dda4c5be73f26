//! Reads a partition from its start to its end into the coordinator.
//!
//! A load completes only when the whole log is committed and durable here. A leader that was isolated
//! resumes in the same epoch, and its log may end with its own uncommitted writes, which the state must
//! include. Failed reads are retried, and the coordinator learns of records that are lost for good.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, Now, Offset};
use highwater_port::Outbox;
use highwater_store::{LogId, Lookup};

use super::pending_writes::PendingWrites;
use super::{Coordinator, Host, Input};
use crate::message::Message;
use crate::query::pending::PendingRead;
use crate::shard::core::Core;

/// No further load starts while this many have a read in flight.
const LOADS_AT_ONCE: usize = 8;
/// The delay before a stalled load is retried.
const RETRY_MS: u64 = 100;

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
}

impl Loads {
    pub fn forget(&mut self, partition: u32) {
        self.queued.retain(|it| *it != partition);
        self.reading.remove(&partition);
        self.stalled.remove(&partition);
        self.failed.remove(&partition);
    }

    fn stall(&mut self, now: Now, partition: u32) {
        self.stalled.insert(partition);
        self.retry_at_ns.get_or_insert(now.plus_ms(RETRY_MS));
    }
}

impl<C: Coordinator> Host<C> {
    pub(super) fn begin_load(&mut self, now: Now, partition: u32, log: LogId) {
        self.logs.insert(partition, PendingWrites::new(log));
        self.step(now, Input::Loading(partition));
        self.loads.queued.push_back(partition);
    }

    /// Loads a partition again after a pause, since the cause may persist.
    pub(super) fn reload(&mut self, core: &Core, now: Now, partition: u32) {
        let Some(log) = self.logs.get(&partition).map(|it| it.log) else {
            return;
        };
        self.resign(now, partition);
        self.begin_load(now, partition, log);
        self.loads.forget(partition);
        self.loads
            .reading
            .insert(partition, core.store.log_start(log));
        self.loads.stall(now, partition);
    }

    pub(super) fn start_loads(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        // A partition that waits for a commit or a repair must not hold up the others.
        while self.loads.reading.len() - self.loads.stalled.len() < LOADS_AT_ONCE
            && let Some(partition) = self.loads.queued.pop_front()
        {
            let from = core.store.log_start(self.logs[&partition].log);
            self.loads.reading.insert(partition, from);
            self.load(core, now, partition, out);
        }
    }

    pub(super) fn retry_loads(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        if self
            .loads
            .retry_at_ns
            .take_if(|at_ns| now.reached(*at_ns))
            .is_some()
        {
            for partition in std::mem::take(&mut self.loads.stalled) {
                self.load(core, now, partition, out);
            }
            self.start_loads(core, now, out);
        }
    }

    /// Reads until the load completes or has to wait.
    pub(super) fn load(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        out: &mut Outbox<Message>,
    ) {
        let log = self.logs[&partition].log;
        while let Some(&from) = self.loads.reading.get(&partition) {
            if from < core.store.log_start(log) {
                // An earlier rewrite has taken effect meanwhile. That is no loss.
                self.step(now, Input::Loading(partition));
                self.loads
                    .reading
                    .insert(partition, core.store.log_start(log));
                continue;
            }
            let store = &mut core.store;
            let end = match mutant("B57") {
                true => store.committed_end(log),
                false => store.log_end(log),
            };
            // A hole may hide the newest state, and another replica may still have it.
            let awaits_repair =
                !store.holes(log).is_empty() && store.awaits_repair(log) && !mutant("B53");
            if awaits_repair || (store.committed_durable_end(log)..end).contains(&from) {
                return self.loads.stall(now, partition);
            }
            let key = core
                .reads
                .insert(PendingRead::Coordinator(C::tenant(partition), from));
            let lookup = store.read_batches(log, from, key.to_ticket(), out.disk());
            if matches!(lookup, Lookup::Pending) {
                return;
            }
            core.reads.remove(key);
            match lookup {
                Lookup::Ready(slice) => self.load_batches(core, now, partition, slice.bytes()),
                Lookup::Busy | Lookup::Pending => return self.loads.stall(now, partition),
                Lookup::Empty if self.skip_lost(core, now, partition, from) => {}
                Lookup::Empty => self.finish_load(core, now, partition, out),
            }
        }
    }

    /// A read from `from` on has ended.
    pub fn read_done(
        &mut self,
        core: &mut Core,
        now: Now,
        (partition, from): (u32, Offset),
        bytes: Result<&[u8], DiskError>,
        out: &mut Outbox<Message>,
    ) {
        // The read may belong to an earlier leadership.
        if self.loads.reading.get(&partition) != Some(&from)
            || self.loads.stalled.contains(&partition)
        {
            return;
        }
        match bytes {
            Ok(bytes) => {
                self.load_batches(core, now, partition, bytes);
                self.load(core, now, partition, out);
            }
            Err(error) => {
                if self.loads.failed.insert(partition) {
                    tracing::error!(%error, partition, "cannot read a partition of {}; its coordinator is \
                        unavailable until a retry succeeds", C::TOPIC);
                }
                self.loads.stall(now, partition);
            }
        }
        self.start_loads(core, now, out);
    }

    /// Passes on whole batches, except those before the next offset.
    fn load_batches(&mut self, core: &Core, now: Now, partition: u32, mut bytes: &[u8]) {
        let before = self.loads.reading[&partition];
        let mut next = before;
        while let Ok(header) = BatchHeader::parse(bytes)
            && let Some((batch, rest)) = bytes.split_at_checked(header.total_bytes())
        {
            bytes = rest;
            let (from, to) = (Offset(header.base_offset), header.next_offset());
            if to <= next {
                continue;
            }
            if from > next {
                self.step(now, Input::Lost(partition, next, from));
            }
            next = to;
            match header.verify_crc(batch) {
                Ok(()) => self.step(now, Input::Batch(partition, &header, batch)),
                Err(error) => {
                    tracing::error!(%error, partition, %from, "records of {} are lost", C::TOPIC);
                    self.step(now, Input::Lost(partition, from, to));
                }
            }
        }
        self.loads.reading.insert(partition, next);
        if next == before {
            self.skip_lost(core, now, partition, before);
        }
    }

    /// Skips unreadable records up to the next segment or the end. Returns false at the end.
    fn skip_lost(&mut self, core: &Core, now: Now, partition: u32, from: Offset) -> bool {
        let log = self.logs[&partition].log;
        let end = core.store.committed_durable_end(log);
        if from >= end {
            return false;
        }
        let bases = core.store.segments(log).map(|segment| segment.base_offset);
        let to = bases.filter(|base| *base > from).fold(end, Offset::min);
        self.step(now, Input::Lost(partition, from, to));
        self.loads.reading.insert(partition, to);
        true
    }

    fn finish_load(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        out: &mut Outbox<Message>,
    ) {
        let log = self.logs[&partition].log;
        self.loads.forget(partition);
        if core.is_unverified(log) {
            // The marks were lost, so the log may have had more records.
            let end = core.store.committed_end(log);
            self.step(now, Input::Lost(partition, end, end));
        }
        core.store.allow_appends_behind_holes(log);
        self.step(
            now,
            Input::Loaded(partition, core.store.epoch(log), &core.image),
        );
        self.drive(core, now, out);
        if !core.store.holes(log).is_empty() {
            // The store may have found the hole after its records were read.
            self.corrupted(core, now, partition);
            self.drive(core, now, out);
        }
    }
}
