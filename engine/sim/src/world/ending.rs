//! The end of a run: the faults stop, clients finish, replicas converge, and everything that is stored is
//! compared with what clients were told.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_base::{BatchHeader, Offset};
use highwater_broker::shard::Shard;
use highwater_consensus::Partition;
use highwater_meta::METADATA_TOPIC;
use highwater_sim_disk::SimDisk;
use highwater_sim_machines::Place;
use highwater_store::{LedgerImage, journal};

use super::{MS, World};
use crate::client::TOPIC;
use crate::client::auditor::Auditor;
use crate::client::reader::Follower;
use crate::durable::logs_of;
use crate::oracle::records::{Records, Totals};
use crate::programs::transactional::STATE_TOPIC;

/// Within this time nodes delete what has expired.
const RETENTION_LAG_MS: u64 = 500;

impl World {
    pub(super) fn end(&mut self) -> Totals {
        self.heal();
        self.settle("all nodes are ready", |world| {
            world.are_all_ready() || world.replaced.is_some()
        });
        self.settle("a record is acknowledged", |it| it.acknowledged() > 0);
        self.pass(100 * MS);
        self.scene.borrow_mut().is_busy = false;
        self.stop_wall_clocks();
        self.settle("all clients are done", World::are_clients_done);
        self.scene.borrow_mut().dismiss_clients();
        self.replace_again_if_rejected();
        self.settle_balance();
        self.settle_transactions();
        self.settle_uploads();
        if self.shape.retention_ms.is_some() {
            self.pass(RETENTION_LAG_MS * MS);
        }
        self.settle("replicas are equal and in sync", |world| {
            world.are_all_ready() && world.are_replicas_equal() && world.are_in_sync()
        });
        self.pass_metadata_on();
        self.settle_generations();
        let totals = self.read_all();
        if self.corrupted.is_some() || self.shape.scrubs {
            self.scrub();
        }
        self.compare_disks();
        self.compare_generations();
        self.audit_transactions();
        self.count_the_rest();
        totals
    }

    /// Waits until every node has applied the metadata that any node has now.
    fn pass_metadata_on(&mut self) {
        let applied = |world: &World| {
            Vec::from_iter(
                world
                    .machines
                    .services()
                    .filter_map(|it| Some(it.1.metadata_applied_and_durable()?.0)),
            )
        };
        let newest = applied(self).into_iter().max();
        self.settle("all nodes have the metadata", |world| {
            world.are_all_ready() && applied(world).into_iter().min() >= newest
        });
    }

    /// No further record expires, so that the last reader finds a fixed set of them.
    fn stop_wall_clocks(&mut self) {
        let wall_ms = self.machines.now().wall_ms;
        self.machines.wall_ms_max = wall_ms;
        // The scrub moves the clocks by a millisecond.
        self.scene.borrow_mut().oracle.records.age(wall_ms + 1);
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.scene.borrow().oracle.records.acknowledged_count()
    }

    pub(super) fn are_all_ready(&self) -> bool {
        let machines = &self.machines;
        let is_ready = |node| match self.shape.is_standalone() {
            true => machines.is_running(node),
            false => machines.is_ready(node),
        };
        !machines.is_any_stopping() && (0..self.shape.nodes).all(is_ready)
    }

    pub(super) fn are_clients_done(&self) -> bool {
        let scene = self.scene.borrow();
        let partitions = self.shape.partitions as usize;
        scene.unfinished.is_empty() && scene.oracle.groups.are_settled(partitions)
    }

    /// The replicas of each partition: where each begins, is committed and ends.
    pub(super) fn logs(&self) -> BTreeMap<Partition, Vec<(Place, [Offset; 3])>> {
        let mut logs: BTreeMap<Partition, Vec<(Place, [Offset; 3])>> = BTreeMap::new();
        for (place, shard) in self.machines.services() {
            for (partition, log) in shard.replicated_logs() {
                let store = shard.store();
                let ends = [
                    store.log_start(log),
                    store.committed_end(log),
                    store.log_end(log),
                ];
                logs.entry(partition).or_default().push((place, ends));
            }
        }
        logs
    }

    /// Whether every replica has all of its log, and knows that it is committed.
    pub(super) fn are_replicas_equal(&self) -> bool {
        let shards: Vec<&Shard> = self.machines.services().map(|it| it.1).collect();
        self.logs().iter().all(|(partition, replicas)| {
            // A node may not have heard of the topic, nor that a partition has moved, and moved back.
            let known = |shard: &Shard| {
                let it = shard.assignment(*partition)?;
                Some((it.epoch, it.version, it.replicas().count()))
            };
            let first = known(shards[0]);
            let are_there = first.is_some_and(|it| it.2 == replicas.len())
                && shards.iter().all(|shard| known(shard) == first);
            let leader = self.leader_of(*partition).map(|it| it.0);
            let leading = replicas.iter().find(|it| Some(it.0.machine) == leader);
            let [first_start, _, first_end] = leading.unwrap_or(&replicas[0]).1;
            // A former leader may have deleted expired records before any follower heard of it. The next
            // one has other segments or another clock, and deletes them after the end of the run.
            // `__transaction_state` is likewise cut only after its next rewrite.
            let is_rewritten = shards[0].topic_id(STATE_TOPIC) == Some(partition.0);
            let may_be_ahead =
                self.shape.retention_ms.is_some() || self.shape.tiered.is_some() || is_rewritten;
            let is_same = |(_, [start, committed, end]): &(Place, [Offset; 3])| {
                (*start == first_start || (*start > first_start && may_be_ahead))
                    && [*committed, *end] == [first_end; 2]
            };
            (are_there || self.shape.is_standalone()) && replicas.iter().all(is_same)
        })
    }

    /// Whether every node shows all replicas of the topic in sync.
    pub(super) fn are_in_sync(&self) -> bool {
        let shards = self.machines.services();
        let mut missing = shards.map(|(_, shard)| shard.replicas_out_of_sync(TOPIC));
        self.shape.is_standalone() || missing.all(|missing| missing == Some(0))
    }

    /// Replaces the oracle of records by one that knows only what was sent, and returns the former one.
    pub(super) fn forget_offsets(&mut self) -> Records {
        let mut scene = self.scene.borrow_mut();
        scene.dismiss_clients();
        let fresh = scene.oracle.records.afresh();
        std::mem::replace(&mut scene.oracle.records, fresh)
    }

    /// New clients read all records, and ask every node for its topics and the groups for their offsets.
    fn read_all(&mut self) -> Totals {
        let promised = self.forget_offsets();
        let mut prng = Prng::new(self.plan.seed);
        let auditor = Auditor::new(&self.scene.borrow());
        self.add_role("auditor", auditor, Prng::new(prng.next_u64()));
        self.add_role("last reader", Follower::new(&mut prng), prng);
        self.settle("all is read", |it| it.scene.borrow().unfinished.is_empty());
        let mut scene = self.scene.borrow_mut();
        scene.dismiss_clients();
        let totals = scene.oracle.records.verify(&promised);
        scene.counts.expired_records += totals.expired as u64;
        totals
    }

    /// Every node reads its disk once more, and repairs what is corrupt.
    fn scrub(&mut self) {
        self.machines.wall_ms_max += 1;
        self.pass(MS);
        let places: Vec<Place> = self.machines.services().map(|it| it.0).collect();
        let asked_ms = self.machines.now().wall_ms;
        for place in places {
            let machines = &mut self.machines;
            machines.step(place, |shard, _, _| shard.scrub(asked_ms));
        }
        self.settle("all is scrubbed and repaired", |world| {
            let is_intact = |(place, shard): (Place, &Shard)| {
                let (store, logs) = (shard.store(), shard.replicated_logs());
                // A core without logs has no passes. Core 0 always has the metadata log.
                let is_idle = logs.is_empty() && place.core.0 != 0;
                let is_read = is_idle || store.scrub_progress().last_pass_began_ms == asked_ms;
                is_read
                    && logs.iter().all(|(_, log)| {
                        store.all_holes(*log).is_empty()
                            && store.generation(*log).is_none_or(|it| !it.is_corrupt)
                    })
            };
            world.are_all_ready() && world.machines.services().all(is_intact)
        });
    }

    /// A segment that was prepared ahead is renamed in the background, late on a slow disk.
    fn are_segments_named(&self) -> bool {
        let mut shards = self.machines.services();
        shards.all(|(_, shard)| shard.store().are_segments_named())
    }

    fn are_logs_durable(&self) -> bool {
        self.machines.services().all(|(_, shard)| {
            let (store, logs) = (shard.store(), shard.replicated_logs());
            logs.into_iter()
                .all(|(_, log)| store.durable_end(log) >= store.log_end(log))
        })
    }

    /// A copy of a disk, with the journal written to the segments.
    pub(super) fn replayed_disk(&mut self, node: usize) -> SimDisk {
        let mut disk: SimDisk = self.machines.disk(node).clone();
        let ledgers = LedgerImage::read(&disk).expect("the disk can be read");
        journal::replay(&mut disk, &ledgers).expect("the disk can be written");
        disk
    }

    /// Replicas have the same batches on their disks, and all nodes have one metadata history.
    fn compare_disks(&mut self) {
        // Digests are still being compared.
        self.pass(1_100 * MS);
        self.settle("all segments have their names", World::are_segments_named);
        self.settle("replicas are equal", World::are_replicas_equal);
        // A disk's stall may outlast the other faults, while the other replicas commit.
        self.settle("all records are durable", World::are_logs_durable);
        let extents = self.logs();
        let mut logs: BTreeMap<Partition, Vec<BatchHeader>> = BTreeMap::new();
        let mut history: BTreeMap<i64, BatchHeader> = BTreeMap::new();
        for node in 0..self.shape.nodes {
            let disk = self.replayed_disk(node);
            let segments = logs_of(&disk, METADATA_TOPIC).into_values().flatten();
            // Nobody repairs the batches that a snapshot has replaced.
            let mut shards = self.machines.services().filter(|it| it.0.machine == node);
            let start = shards.find_map(|it| it.1.metadata_log_start());
            let start = start.filter(|_| self.corrupted == Some(node));
            let batches = segments.flat_map(|segment| segment.batches);
            for batch in batches.filter(|it| Some(Offset(it.base_offset)) >= start) {
                let other = *history.entry(batch.base_offset).or_insert(batch);
                assert_eq!(
                    other,
                    batch,
                    "node {} has another metadata history",
                    node + 1
                );
            }
            for (_, shard) in self.machines.services().filter(|it| it.0.machine == node) {
                assert_eq!(shard.store().compared().different, 0, "no digest differs");
                for (partition, log) in shard.replicated_logs() {
                    let mut batches = Vec::new();
                    let mut visit = |header: &BatchHeader, _: &[u8]| batches.push(*header);
                    let starts = extents[&partition].iter().map(|it| it.1[0]);
                    let start = starts.max().expect("this replica is one of them");
                    let start = start.max(shard.store().live_start(log));
                    // The segment of an empty log may have deleted batches, which no replica repairs.
                    if start < shard.store().log_end(log) {
                        let scanned = shard.store().scan(&disk, log, start, &mut visit);
                        scanned.expect("all of it is on disk");
                    }
                    let other = logs.entry(partition).or_insert_with(|| batches.clone());
                    assert!(
                        *other == batches,
                        "replicas of {partition:?} differ:\n{self}"
                    );
                }
            }
        }
    }

    fn count_the_rest(&self) {
        let mut counts = self.counts();
        counts.replayed_bytes = self.nodes.iter().map(|it| it.replayed_bytes).sum();
        counts.connection_moves = self.machines.hand_overs;
        counts.mixed_defaults = u64::from(self.shape.short_default.is_some());
        counts.many_partitions = u64::from(self.shape.partitions >= 100);
        for (_, shard) in self.machines.services() {
            counts.read_from_followers += shard.follower_bytes_out();
            counts.digests += shard.store().compared().equal;
            let start = shard.metadata_log_start();
            counts.metadata_snapshots += u64::from(start > Some(Offset::ZERO));
        }
    }
}
