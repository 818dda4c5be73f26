//! Loading: a partition of the log of offsets is read from its start to its durable end and handed
//! to the coordinator, batch by batch, while requests for its groups get COORDINATOR_LOAD_IN_PROGRESS.
//!
//! At most [`LOADS_AT_ONCE`] partitions are read at a time; each has one read under way. What cannot
//! be read is tried again: groups without their offsets would start over. Of what is lost for good (a
//! hole in the log, a batch that is damaged or not understood) the coordinator learns, and answers with
//! no offset that may be older than what was lost. A partition whose log was not recovered is
//! unavailable.

use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, Now, Offset};
use highwater_groups::OFFSETS_TOPIC;
use highwater_port::Outbox;
use highwater_store::{LogId, Lookup};

use crate::groups::host::GroupHost;
use crate::machine_log::MachineLog;
use crate::message::Message;
use crate::query::pending::PendingRead;
use crate::shard::core::{Core, Tenant};

/// Partitions read at once.
const LOADS_AT_ONCE: usize = 8;
/// How long a partition waits that could not be read, or had no memory to be read into.
const RETRY_MS: u64 = 100;

impl GroupHost {
    /// Partitions of the topic of offsets are on this core now.
    pub fn open_logs(
        &mut self,
        core: &mut Core,
        now: Now,
        partitions_total: u32,
        opened: &[(u32, LogId)],
        out: &mut Outbox<Message>,
    ) {
        self.configure(|config| config.offsets_partitions = partitions_total);
        for (partition, log) in opened {
            core.logs[*log].tenant = Tenant::Offsets(*partition);
            core.store.allow_appends_behind_holes(*log);
            self.load(*partition, *log);
        }
        self.note_unavailable(core, partitions_total);
        self.start_loads(core, now, out);
    }

    fn load(&mut self, partition: u32, log: LogId) {
        self.logs.insert(partition, MachineLog::new(log));
        self.coordinator.begin_loading(partition);
        self.loads.waiting.push_back(partition);
    }

    /// In a cluster: replicas of partitions of the topic of offsets are here. Their groups are, once they
    /// are led here.
    pub fn host(&mut self, core: &mut Core, partitions_total: u32, opened: &[(u32, LogId)]) {
        self.configure(|config| config.offsets_partitions = partitions_total);
        for (partition, log) in opened {
            core.logs[*log].tenant = Tenant::Offsets(*partition);
        }
    }

    /// A partition is led here from now on, and its end is known.
    pub fn begin_to_lead(
        &mut self,
        core: &mut Core,
        now: Now,
        (partition, log): (u32, LogId),
        out: &mut Outbox<Message>,
    ) {
        self.load(partition, log);
        self.start_loads(core, now, out);
    }

    /// It is not any more: its groups are elsewhere.
    pub fn cease_to_lead(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        out: &mut Outbox<Message>,
    ) {
        if self.logs.remove(&partition).is_some() {
            self.loads.forget(partition);
            self.coordinator.resign(partition, &mut self.outbox);
            self.release_unconfirmed(now, partition);
            self.drive(core, now, out);
            self.start_loads(core, now, out);
        }
    }

    /// Partitions of this core that have no log here were not recovered.
    fn note_unavailable(&mut self, core: &Core, partitions_total: u32) {
        let topic = core.image.topic_by_name(OFFSETS_TOPIC);
        let topic = topic.expect("its partitions have just been opened");
        for partition in 0..partitions_total {
            let is_here = core.image.core_of(topic, partition, core.cores) == Some(core.id);
            if is_here && !self.logs.contains_key(&partition) {
                tracing::error!(
                    partition,
                    "a partition of __consumer_offsets is offline; its groups have no coordinator"
                );
                self.coordinator.unavailable(partition);
            }
        }
    }

    fn start_loads(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        while self.loads.reading.len() < LOADS_AT_ONCE {
            let Some(partition) = self.loads.waiting.pop_front() else {
                return;
            };
            let from = core.store.log_start(self.logs[&partition].id());
            self.loads.reading.insert(partition, from);
            self.load_on(core, now, partition, out);
        }
    }

    /// Reads on until the disk has to be waited for, or the end is reached.
    fn load_on(&mut self, core: &mut Core, now: Now, partition: u32, out: &mut Outbox<Message>) {
        let log = self.logs[&partition].id();
        while let Some(&from) = self.loads.reading.get(&partition) {
            // Other replicas may have committed what is still on its way to this disk: it is not lost.
            if (core.store.durable_end(log)..core.store.committed_end(log)).contains(&from) {
                return self.stall_load(now, partition);
            }
            // A hole may hide the newest generation of a group, and another replica may still have it.
            let has_holes = !core.store.holes(log).is_empty();
            if has_holes && core.store.awaits_repair(log) && !mutant("B53") {
                return self.stall_load(now, partition);
            }
            let key = core.reads.insert(PendingRead::Offsets(partition, from));
            let ticket = key.to_ticket();
            let lookup = core.store.read_batches(log, from, ticket, out.disk());
            if matches!(lookup, Lookup::Pending) {
                return;
            }
            core.reads.remove(key);
            match lookup {
                Lookup::Ready(slice) => self.load_bytes(core, partition, slice.bytes()),
                Lookup::Busy | Lookup::Pending => return self.stall_load(now, partition),
                Lookup::Empty if self.skip_lost(core, log, partition, from) => {}
                Lookup::Empty => self.finish_load(core, now, partition, out),
            }
        }
    }

    /// Nothing that can be read comes from here on, up to the next segment or the end. False at the
    /// end.
    fn skip_lost(&mut self, core: &Core, log: LogId, partition: u32, from: Offset) -> bool {
        let end = core.store.committed_durable_end(log);
        if from >= end {
            return false;
        }
        let bases = core.store.segments(log).map(|segment| segment.base_offset);
        let next = bases.filter(|base| *base > from).min().unwrap_or(end);
        let behind = next.min(end);
        let GroupHost {
            coordinator, loads, ..
        } = self;
        coordinator.lost(partition, from, behind);
        loads.reading.insert(partition, behind);
        true
    }

    fn stall_load(&mut self, now: Now, partition: u32) {
        let loads = &mut self.loads;
        loads.stalled.push(partition);
        loads.retry_at_ns.get_or_insert(now.plus_ms(RETRY_MS));
    }

    /// Partitions that could not be read are tried again.
    pub(super) fn retry_loads(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        let loads = &mut self.loads;
        if loads.retry_at_ns.is_some_and(|at| now.reached(at)) {
            loads.retry_at_ns = None;
            for partition in std::mem::take(&mut loads.stalled) {
                self.load_on(core, now, partition, out);
            }
            self.start_loads(core, now, out);
        }
    }

    /// A read of a partition has ended.
    pub fn log_read(
        &mut self,
        core: &mut Core,
        now: Now,
        (partition, from): (u32, Offset),
        bytes: Result<&[u8], DiskError>,
        out: &mut Outbox<Message>,
    ) {
        if self.loads.reading.get(&partition) != Some(&from) {
            // Another node has its groups now, or they were read a second time.
            return;
        }
        match bytes {
            Ok(bytes) => {
                self.load_bytes(core, partition, bytes);
                self.load_on(core, now, partition, out);
            }
            Err(error) => {
                if self.loads.failed.insert(partition) {
                    tracing::error!(%error, partition, "cannot read a partition of \
                        __consumer_offsets; its groups are unavailable until a retry succeeds");
                }
                self.stall_load(now, partition);
            }
        }
        self.start_loads(core, now, out);
    }

    /// Whole batches of a partition's log; those in front of what comes next are left out.
    fn load_bytes(&mut self, core: &Core, partition: u32, mut bytes: &[u8]) {
        let GroupHost {
            coordinator, loads, ..
        } = self;
        let next = loads.reading.get_mut(&partition);
        let next = next.expect("only what is being read is loaded");
        let before = *next;
        while bytes.len() >= HEADER_BYTES {
            let header = BatchHeader::parse(bytes).ok();
            let found =
                header.and_then(|header| Some((bytes.get(..header.total_bytes())?, header)));
            let Some((batch, header)) = found else {
                break;
            };
            bytes = &bytes[batch.len()..];
            if header.next_offset() <= *next {
                continue;
            }
            let (from, to) = (Offset(header.base_offset), header.next_offset());
            if from > *next {
                coordinator.lost(partition, *next, from);
            }
            *next = to;
            let understood = match header.verify_crc(batch) {
                Ok(()) => coordinator.load_batch(partition, &header, batch),
                Err(error) => {
                    coordinator.lost(partition, from, to);
                    Err(error.to_string())
                }
            };
            if let Err(error) = understood {
                tracing::error!(error, partition, %from, "records of __consumer_offsets are lost");
            }
        }
        if *next == before {
            let log = self.logs[&partition].id();
            self.skip_lost(core, log, partition, before);
        }
    }

    fn finish_load(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        out: &mut Outbox<Message>,
    ) {
        let log = self.logs[&partition].id();
        let GroupHost {
            coordinator,
            loads,
            outbox,
            ..
        } = self;
        loads.reading.remove(&partition);
        loads.failed.remove(&partition);
        if core.is_unvouched(log) {
            // Marks were lost: the log may have gone on behind what is there.
            let end = core.store.committed_end(log);
            coordinator.lost(partition, end, end);
        }
        let image = &core.image;
        // Only a deletion that was read takes committed offsets with it.
        let exists = |topic: &str| !image.was_deleted(topic);
        coordinator.finish_loading(now, partition, &exists, outbox);
        self.drive(core, now, out);
        self.report_damage(partition);
        if !core.store.holes(log).is_empty() {
            // Where nothing is uncertain, the hole was declared behind what had been read.
            self.damaged(core, now, partition, out);
        }
    }
}
