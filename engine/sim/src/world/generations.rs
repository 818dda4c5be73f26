//! Checks the generations of a compacted topic on disk: each one when a replica starts with it or swaps to
//! it, and in the end that all replicas have the same bytes.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::disk::BootDisk;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{GenerationId, Offset};
use highwater_client::FetchedRecord;
use highwater_consensus::Partition;
use highwater_sim_disk::SimDisk;
use highwater_sim_machines::Place;
use highwater_store::LogId;
use highwater_store::segment::HEADER_BLOCK_BYTES;
use highwater_wire::compression::{Codec, decompress};
use highwater_wire::records::RecordIterator;

use super::{MS, World};
use crate::client::TOPIC;
use crate::durable::{Stretch, generation_of, stretch_of};
use crate::node::machine_of;
use crate::plan::Kind;

/// What was seen of the replicas, by node and partition.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    /// The generation of each running replica, and the end of its log.
    current: BTreeMap<(usize, Partition), (Option<GenerationId>, Offset)>,
    /// Each base that a replica has had, and a time of day before it had it.
    reached: BTreeMap<(usize, Partition), Vec<(Offset, i64)>>,
    all: BTreeSet<GenerationId>,
    last_look_ms: i64,
    last_change_ns: u64,
}

/// The segments of a generation with records from `start` on, and their bytes.
fn files_of(disk: &SimDisk, id: GenerationId, start: Offset) -> Vec<(Stretch, Vec<u8>)> {
    let mut paths = disk.paths(&format!("topics/{TOPIC}/"));
    paths.retain(|path| generation_of(path) == Some(id) && path.ends_with(".log"));
    let stretches = paths
        .into_iter()
        .filter_map(|path| stretch_of(disk, path, id.base));
    let with_bytes = |stretch: Stretch| {
        let mut bytes = vec![0; (stretch.end_position - HEADER_BLOCK_BYTES) as usize];
        disk.read(&stretch.path, HEADER_BLOCK_BYTES, &mut bytes)
            .expect("the file is there");
        (stretch, bytes)
    };
    stretches
        .filter(|it| it.offsets.end > start.0)
        .map(with_bytes)
        .collect()
}

/// The records of a generation from `start` on, which must cover all offsets up to its base.
fn records_of(disk: &SimDisk, id: GenerationId, start: Offset) -> Vec<FetchedRecord> {
    let (mut records, mut next, mut epochs) = (Vec::new(), start.0, BTreeSet::new());
    for (stretch, bytes) in files_of(disk, id, start) {
        assert!(
            stretch.offsets.start <= next,
            "{id:?} has nothing at offset {next}"
        );
        next = stretch.offsets.end;
        let mut rest = &bytes[..];
        for header in &stretch.batches {
            let batch = rest.split_off(..header.total_bytes()).expect("it was read");
            let codec = Codec::from_attributes(header.attributes).expect("a known codec");
            let body = match codec {
                Codec::None => batch[HEADER_BYTES..].to_vec(),
                _ => {
                    decompress(codec, &batch[HEADER_BYTES..], usize::MAX).expect("it decompresses")
                }
            };
            records.extend(RecordIterator::new(header, &body).map(|record| {
                let record = record.expect("it decodes");
                FetchedRecord {
                    offset: record.offset,
                    timestamp: record.timestamp,
                    key: record.key.map(Vec::from),
                    value: record.value.map(Vec::from),
                    headers: record
                        .headers()
                        .map(|it| (it.key.into_owned(), it.value.map(Vec::from)))
                        .collect(),
                }
            }));
            let last = records.last().map(|it| it.offset);
            assert_eq!(
                last,
                Some(header.last_offset().0),
                "a batch ends with a record"
            );
            assert_eq!(header.producer_id, -1, "a compacted batch has no producer");
            epochs.insert(header.partition_leader_epoch);
        }
    }
    assert_eq!(
        (next, epochs.len()),
        (id.base.0, 1),
        "{id:?} ends at its base and has one epoch"
    );
    records.retain(|it| it.offset >= start.0);
    records
}

impl World {
    /// The replicas of the topic on a core.
    fn replicas_on(&self, place: Place) -> Vec<(Partition, LogId)> {
        let topic = self.scene.borrow().oracle.topics.id_of(TOPIC);
        let mut logs = self
            .machines
            .service(place)
            .map_or(Vec::new(), |it| it.replicated_logs());
        // The world may not have heard of the topic yet. The oracle has no other one's records.
        logs.retain(|it| topic.is_none_or(|topic| it.0.0 == topic));
        logs
    }

    /// A node has started, so its generations are checked again.
    pub(super) fn watch_restart(&mut self, node: usize) {
        self.sightings.current.retain(|it, _| it.0 != node);
        let places = Vec::from_iter(
            self.machines
                .services()
                .map(|it| it.0)
                .filter(|it| it.machine == node),
        );
        places
            .into_iter()
            .for_each(|place| self.watch_generations(place));
    }

    /// Checks the generations that are new on a core.
    pub(super) fn watch_generations(&mut self, place: Place) {
        if self.shape.compacted.is_none() {
            return;
        }
        let before_ms = std::mem::replace(
            &mut self.sightings.last_look_ms,
            self.machines.now().wall_ms,
        );
        for (partition, log) in self.replicas_on(place) {
            let store = self.machines.service(place).expect("it has logs").store();
            let (id, start, end) = (
                store.generation_id(log),
                store.log_start(log),
                store.log_end(log),
            );
            let former = self
                .sightings
                .current
                .insert((place.machine, partition), (id, end));
            let manifest = id.filter(|_| self.corrupted != Some(place.machine));
            if let Some(id) = manifest.filter(|_| former.is_some() && store.has_draft(log)) {
                self.check_manifest(place.machine, id);
            }
            let Some(id) = id.filter(|_| former.is_none_or(|it| it.0 != id)) else {
                continue;
            };
            self.note(|| {
                format!(
                    "node {} has {id:?} of partition {}",
                    place.machine + 1,
                    partition.1.0
                )
            });
            self.sightings.last_change_ns = self.now_ns();
            let reached = self.sightings.reached.entry((place.machine, partition));
            reached.or_default().push((id.base, before_ms));
            let is_new = self.sightings.all.insert(id);
            let mut counts = self.counts();
            counts.generations += u64::from(is_new);
            counts.copied_generations += u64::from(!is_new && former.is_some());
            counts.resets_to_generations += u64::from(former.is_some_and(|it| it.1 < id.base));
            drop(counts);
            if self.corrupted != Some(place.machine) {
                self.check_generation((place.machine, partition), (id, start), is_new);
            }
        }
    }

    /// A generation keeps its manifest until the mark of the next one is durable.
    fn check_manifest(&mut self, node: usize, id: GenerationId) {
        let paths = self.machines.disk(node).paths(&format!("topics/{TOPIC}/"));
        let is_manifest = |it: &String| it.ends_with("/manifest") && generation_of(it) == Some(id);
        assert!(paths.iter().any(is_manifest), "{id:?} has no manifest");
    }

    fn check_generation(
        &mut self,
        (node, partition): (usize, Partition),
        (id, start): (GenerationId, Offset),
        is_new: bool,
    ) {
        let disk = self.machines.disk(node).after_power_loss();
        let records = records_of(&disk, id, start);
        let mut scene = self.scene.borrow_mut();
        let purged =
            scene
                .oracle
                .records
                .check_generation(partition.1.0, start.0..id.base.0, &records);
        let Some(purged) = purged.filter(|_| is_new && scene.counts.wrong_clocks == 0) else {
            return;
        };
        scene.counts.purging_generations += 1;
        let retention_ms = self
            .shape
            .compacted
            .as_ref()
            .map_or(0, |it| it.delete_retention_ms);
        let expired_ms = self.machines.now().wall_ms - retention_ms;
        // A replica that an operator adds was not there when the tombstone was purged.
        let are_fixed = !(self.shape.clients.contains(&Kind::Movers)
            && self.plan.has(Kind::Movers))
            && self.replaced.is_none();
        let known = self
            .machines
            .services()
            .find_map(|it| it.1.assignment(partition))
            .filter(|_| are_fixed);
        let replicas = known
            .into_iter()
            .flat_map(|it| it.replicas())
            .map(|it| machine_of(it.0));
        for replica in replicas.chain(are_fixed.then_some(node)) {
            let mut reached = self
                .sightings
                .reached
                .get(&(replica, partition))
                .into_iter()
                .flatten();
            assert!(
                reached.any(|(base, since_ms)| base.0 > purged && *since_ms <= expired_ms),
                "{id:?} purges offset {purged} before it has expired on node {}",
                replica + 1
            );
        }
    }

    /// Waits until no pass is due any more, and all replicas have the same generation.
    pub(super) fn settle_generations(&mut self) {
        if self.shape.compacted.is_none()
            && self.shape.transactions.is_none_or(|it| !it.is_compacted)
        {
            return;
        }
        self.sightings.last_change_ns = self.now_ns();
        self.settle("replicas have the same generations", |world| {
            let mut ids = BTreeMap::new();
            let are_equal = world.machines.services().all(|(_, shard)| {
                shard.replicated_logs().into_iter().all(|(partition, log)| {
                    let id = shard.store().generation_id(log);
                    let first = *ids.entry(partition).or_insert(id);
                    // Retention may have removed the generation of one replica, and not yet of another.
                    let may_differ =
                        world.shape.retention_ms.is_some() && (first.is_none() || id.is_none());
                    (first == id || may_differ) && !shard.store().has_draft(log)
                })
            });
            are_equal && world.now_ns() > world.sightings.last_change_ns + 1_200 * MS
        });
    }

    /// Replicas have the same bytes, and no file of another generation.
    pub(super) fn compare_generations(&mut self) {
        self.settle_generations();
        let mut copies: BTreeMap<(GenerationId, i64), Vec<u8>> = BTreeMap::new();
        for node in (0..self.shape.nodes).filter(|_| self.shape.compacted.is_some()) {
            let (disk, mut ids) = (self.machines.disk(node).after_power_loss(), BTreeSet::new());
            for (place, shard) in self.machines.services().filter(|it| it.0.machine == node) {
                for (partition, log) in self.replicas_on(place) {
                    let Some(id) = shard.store().generation_id(log) else {
                        continue;
                    };
                    let start = shard.store().log_start(log);
                    let records = &mut self.scene.borrow_mut().oracle.records;
                    records.check_generation(
                        partition.1.0,
                        start.0..id.base.0,
                        &records_of(&disk, id, start),
                    );
                    for (stretch, bytes) in files_of(&disk, id, start) {
                        let other = copies
                            .entry((id, stretch.offsets.start))
                            .or_insert(bytes.clone());
                        assert!(
                            *other == bytes,
                            "node {} has other bytes in {}",
                            node + 1,
                            stretch.path
                        );
                    }
                    ids.insert(id);
                }
            }
            let mut paths = self.machines.disk(node).paths("topics/");
            paths.retain(|path| generation_of(path).is_some_and(|id| !ids.contains(&id)));
            assert_eq!(
                paths,
                Vec::<String>::new(),
                "node {} has stray files",
                node + 1
            );
        }
    }
}
