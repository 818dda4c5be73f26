//! Worlds with transactions: their clients, the faults of calls, and the checks in the end.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_base::record_batch::BatchHeader;
use highwater_base::transaction::{Marker, Outcome};
use highwater_base::{CoreId, NodeId, Offset};
use highwater_broker::shard::Shard;
use highwater_sim_disk::SimDisk;
use highwater_sim_machines::Place;
use highwater_store::{LogId, Store};

use super::{MS, World};
use crate::node::machine_of;
use crate::programs::transactional::{Habit, audit, pay, process, watch};
use crate::programs::{cuts, jobs, workers};

/// By arrival, with sender and receiver.
pub(super) type CallsInFlight = BTreeMap<u64, Vec<(NodeId, NodeId, Vec<u8>)>>;

impl World {
    pub(super) fn invite_transactional(&mut self, prng: &mut Prng) {
        let Some(shape) = self.shape.transactions else {
            return;
        };
        if shape.has_jobs {
            let mut own = || Prng::new(prng.next_u64());
            (0..2).for_each(|_| self.add_program("worker", |it| jobs::work(it, own())));
            return self.add_program("producer of jobs", |it| jobs::produce(it, own()));
        }

        let rack = self
            .shape
            .rack_of(prng.below(self.shape.nodes as u64) as usize);
        let mut own = || Prng::new(prng.next_u64());
        for habit in [Habit::Reliable, Habit::Erratic, Habit::Erratic] {
            self.add_program("payer", |it| pay(it, habit, own()));
        }
        (0..2).for_each(|_| self.add_program("processor", |it| process(it, own())));
        self.add_program("watcher", |it| watch(it, rack, own()));
        (0..2).for_each(|_| self.add_program("worker", |it| workers::work(it, own())));
        self.add_program("queue watcher", |it| workers::watch_starts(it, own()));
        if self.shape.tiered.is_some() {
            self.add_program("job without transactions", |it| cuts::remind(it, own()));
            self.add_program("inspector of checkpoints", |it| cuts::inspect(it, own()));
        }
    }

    pub(super) fn prepare_for_transactions(&mut self, shards: &mut [Shard]) {
        let Some(shape) = self.shape.transactions else {
            return;
        };
        if self.shape.nodes == 1 {
            // The calls of a standalone node never leave its process.
            self.calls.clear();
        }
        for shard in shards {
            shard.shorten_transaction_cycles(shape.cycle);
            shard.shorten_snapshot_slices();
            shard.shorten_call_slices();
            if shape.disturbs_calls {
                shard.intercept_calls();
            }
        }
    }

    /// Loses, delays and repeats intercepted calls. They also cross partitions of the network, so that
    /// replaced coordinators are heard. Returns when the next one arrives.
    pub(super) fn carry_calls(&mut self) -> Option<u64> {
        self.shape.transactions.filter(|it| it.disturbs_calls)?;
        let (now_ns, is_busy) = (self.now_ns(), self.scene.borrow().is_busy);
        for (from, to, bytes) in self
            .calls
            .extract_if(..=now_ns, |_, _| true)
            .flat_map(|it| it.1)
        {
            self.machines.step(
                Place {
                    machine: machine_of(to.0),
                    core: CoreId(0),
                },
                |shard, now, out| shard.deliver_call(now, from, &bytes, out),
            );
        }
        for place in Vec::from_iter(
            self.machines
                .services()
                .filter(|it| it.1.has_intercepted_calls())
                .map(|it| it.0),
        ) {
            for (to, bytes) in self
                .machines
                .step(place, |shard, _, _| shard.intercept_calls())
                .unwrap_or_default()
            {
                let delays_ms: &[u64] = match self.prng.below(100) {
                    _ if !is_busy => &[1],
                    0 => &[],
                    1..5 => &[200],
                    5..40 => &[1, 50, 600],
                    _ => &[1],
                };
                for delay_ms in delays_ms {
                    self.calls
                        .entry(now_ns + 1 + self.prng.below(delay_ms * MS))
                        .or_default()
                        .push((NodeId(place.machine as i32 + 1), to, bytes.clone()));
                }
            }
        }
        self.calls.keys().next().copied()
    }

    pub(super) fn settle_transactions(&mut self) {
        if self.shape.transactions.is_none() {
            return;
        }
        // Abandoned transactions without records time out too, and write markers.
        self.pass(1_000 * MS);
        self.settle("no transaction is open", World::are_logs_stable);
    }

    /// Whether the last stable offset of every replica is its end.
    pub(super) fn are_logs_stable(&self) -> bool {
        let is_stable = |shard: &Shard| {
            shard
                .replicated_logs()
                .iter()
                .all(|(_, log)| shard.store().stable_end(*log) == shard.store().log_end(*log))
        };
        self.are_all_ready()
            && self.calls.is_empty()
            && self.machines.services().all(|it| is_stable(it.1))
    }

    /// After the disks were compared, so every batch is in its segment or in the journal.
    pub(super) fn audit_transactions(&mut self) {
        if self.shape.transactions.is_none() {
            return;
        }
        for node in 0..self.shape.nodes {
            let disk = self.replayed_disk(node);
            for (_, shard) in self.machines.services().filter(|it| it.0.machine == node) {
                shard
                    .replicated_logs()
                    .iter()
                    .for_each(|it| compare_with_replay(shard.store(), it.1, &disk));
            }
        }
        if self.shape.transactions.is_some_and(|it| it.has_jobs) {
            let prng = Prng::new(self.plan.seed);
            self.add_program("auditor of jobs", |it| jobs::audit(it, prng));
        } else {
            self.add_program("transaction auditor", audit);
            self.add_program("last worker", workers::drain);
        }
        self.settle("all transactions are audited", |it| {
            it.scene.borrow().unfinished.is_empty()
        });
    }
}

/// The store hides exactly the batches that an abort marker follows, and no batch follows a later epoch.
fn compare_with_replay(store: &Store, log: LogId, disk: &SimDisk) {
    // The segment of an empty log may have deleted batches, which no replica repairs.
    if store.live_start(log) == store.log_end(log) {
        return;
    }

    let mut producers = BTreeMap::<i64, (i16, Vec<Offset>)>::new();
    let mut visit = |header: &BatchHeader, batch: &[u8]| {
        if !header.is_transactional() {
            return;
        }
        let (epoch, open) = producers.entry(header.producer_id).or_default();
        assert!(
            std::mem::replace(epoch, header.producer_epoch) <= header.producer_epoch,
            "a fenced producer has written {header:?}"
        );
        let Some(marker) = Marker::parse(header, batch) else {
            return open.push(header.last_offset());
        };
        for offset in open.drain(..) {
            let is_hidden = store
                .aborted_in(log, offset, offset.plus(1))
                .any(|it| it.producer_id == header.producer_id);
            assert_eq!(
                is_hidden,
                marker.outcome == Outcome::Abort,
                "offset {offset} before {marker:?}"
            );
        }
    };
    store
        .scan(disk, log, store.live_start(log), &mut visit)
        .expect("all of it is on disk");
    assert!(
        producers.values().all(|it| it.1.is_empty()),
        "a transaction has no marker: {producers:?}"
    );
}
