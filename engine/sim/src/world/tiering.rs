//! Worlds with a bucket: runs the jobs of the nodes, checks both tiers, and restores a second cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::sync::Weak;

use highwater_base::prng::Prng;
use highwater_broker::message::Message;
use highwater_client::driver::Runtime;
use highwater_sim_machines::Place;
use highwater_tiering::format::Prefix;
use highwater_tiering::host::{Done, Role};

use super::{MS, World};
use crate::bucket::{Jobs, Link};
use crate::client::TOPIC;
use crate::counts::Counts;
use crate::lan::Lan;
use crate::oracle::bucket::WatchedBucket;
use crate::plan::Kind;
use crate::programs::restorer::{self, Contents};
use crate::scene::Shared;
use crate::shape::{DiskFate, Shape, pick};

/// More than `delete_retention_hours`, and than any error of a clock.
const SKIPPED_MS: i64 = 5 * 3_600_000;

type Results = Vec<(Place, Weak<Jobs>, Done)>;

#[derive(Default)]
pub(super) struct Tiers {
    results: Rc<RefCell<Results>>,
    /// The highest offset below which a node has known the records to be deleted or uploaded.
    covered: BTreeMap<Prefix, i64>,
    /// The bucket at the moment of a disaster.
    pub copy: Option<WatchedBucket>,
}

impl World {
    /// After a turn: starts its jobs, and checks that each record is in one of the tiers.
    pub(super) fn watch_tiers(&mut self, place: Place) {
        let process = &self.nodes[place.machine].jobs;
        for (core, job) in process.upgrade().map(|it| it.take()).unwrap_or_default() {
            let running = job(Rc::new(Link::new(
                &self.scene,
                Some(process.clone()),
                self.prng.next_u64(),
            )));
            let (results, process) = (Rc::clone(&self.tiers.results), process.clone());
            Lan::spawn(async move {
                let done = running.await;
                results
                    .borrow_mut()
                    .push((Place { core, ..place }, process, done));
            });
        }
        // An operator's mistakes may leave a log that starts beyond the bucket's end.
        if self.scene.borrow().archive.is_some() {
            return;
        }
        let Some(shard) = self.machines.service(place) else {
            return;
        };
        for (_, log) in shard.replicated_logs() {
            let Some(settings) = shard
                .tiers()
                .settings(log)
                .filter(|it| matches!(it.role, Role::History { .. }))
            else {
                continue;
            };
            let (start, prefix) = (shard.store().log_start(log).0, settings.prefix);
            let covered = self.tiers.covered.entry(prefix).or_default();
            *covered = settings.first_kept.max(*covered);
            if start > *covered {
                *covered = self
                    .scene
                    .borrow()
                    .bucket
                    .partitions
                    .get(&prefix.to_string())
                    .map_or(0, |it| it.head.body.span.end);
                assert!(
                    start <= *covered,
                    "{place:?} starts {prefix} at {start}, but the bucket ends at {covered}"
                );
            }
        }
    }

    pub(super) fn deliver_results(&mut self) {
        for (place, process, done) in self.tiers.results.take() {
            if process.strong_count() > 0 {
                self.machines.post(place, Message::Bucket(Box::new(done)));
            }
        }
    }

    pub(super) fn settle_uploads(&mut self) {
        let Some(tiered) = self.shape.tiered else {
            return;
        };
        self.settle("everything is uploaded", |world| {
            world.are_all_ready()
                && world.machines.services().all(|(_, it)| {
                    it.tiers()
                        .statuses(it.store())
                        .all(|it| it.lag_bytes == 0 && it.problem.is_none())
                })
        });
        self.pass((4 * tiered.interval_ms + 1_000) * MS);
        self.settle_checkpoints();
    }

    pub(super) fn run_to_end<T: 'static, F: Future<Output = T> + 'static>(
        &mut self,
        name: &'static str,
        program: impl FnOnce(Shared) -> F,
        faults_ms: u64,
    ) -> T {
        let result = Rc::new(RefCell::new(None));
        let (slot, running) = (Rc::clone(&result), program(Rc::clone(&self.scene)));
        self.add_program(name, |_| async move {
            slot.replace(Some(running.await));
        });
        if faults_ms > 0 {
            self.fail_for(faults_ms);
            self.heal();
            self.scene.borrow_mut().is_busy = false;
        }
        self.settle(name, |_| result.borrow().is_some());
        result.take().expect("it has ended")
    }

    /// The leader epochs and producer ids in the logs of clients.
    fn epochs_and_producers(&self) -> [BTreeSet<i64>; 2] {
        let (mut epochs, mut producers) = (BTreeSet::new(), BTreeSet::new());
        for (_, shard) in self.machines.services() {
            for (_, log) in shard
                .replicated_logs()
                .into_iter()
                .filter(|((topic, _), _)| shard.topic_id(TOPIC) == Some(*topic))
            {
                epochs.extend(shard.store().last_epoch(log).map(|it| i64::from(it.0)));
                producers.extend(
                    shard
                        .store()
                        .describe_producers(log)
                        .iter()
                        .map(|it| it.producer.id),
                );
            }
        }
        [epochs, producers]
    }

    fn settle_garbage(&mut self) {
        let shards = self.machines.services();
        let live = BTreeSet::from_iter(shards.flat_map(|(_, it)| {
            it.replicated_logs()
                .into_iter()
                .filter_map(|(_, log)| Some(it.tiers().settings(log)?.prefix.to_string()))
        }));
        let mut scene = self.scene.borrow_mut();
        scene.bucket.retired = scene
            .bucket
            .partitions
            .keys()
            .filter(|it| !live.contains(*it))
            .cloned()
            .collect();
        drop(scene);
        self.machines.wall_ms_max = i64::MAX;
        let is_clean = (0..200).any(|round| {
            // What a sweep finds meanwhile waits as long as dropped records do.
            if round % 10 == 0 {
                self.machines.skipped_ms += SKIPPED_MS;
            }
            self.pass(200 * MS);
            self.scene.borrow().bucket.garbage().is_empty()
        });
        assert!(
            is_clean,
            "the bucket keeps garbage: {:?}",
            self.scene.borrow().bucket.garbage()
        );
    }

    /// Ends this world. Another one restores its bucket as it was under load, or as it is in the end.
    pub(super) fn end_with_restore(mut self, prng: &mut Prng) -> Counts {
        self.settle_uploads();
        let original = self.run_to_end("the original is read", Contents::read, 0);
        let used = self.epochs_and_producers();
        let early = self.tiers.copy.take().filter(|_| prng.chance(2, 3));
        let is_complete = early.is_none();
        let bucket = early.unwrap_or_else(|| self.scene.borrow().bucket.clone());
        let bucket_reads = self
            .machines
            .services()
            .map(|(_, it)| it.tiers().totals().served_bytes)
            .sum();
        self.settle_garbage();
        let shape = Shape {
            nodes: pick(prng, &[1, 3]),
            founders: 3,
            disk_fate: DiskFate::Intact,
            compacted: None,
            transactions: None,
            short_default: None,
            situation: None,
            ..self.shape.clone()
        };
        let mut plan = self.plan.clone();
        // Nothing expires in the second world, whose clocks begin where those of the first one did.
        plan.without.insert(Kind::ClockJumps);
        let transactions = std::mem::take(&mut self.scene.borrow_mut().oracle.transactions);
        let had_wrong_clock = self.counts().wrong_clocks > 0;
        drop(self);
        let mut world = World::new(&plan, shape, prng);
        world.machines.wall_ms_max = world.machines.now().wall_ms;
        world.scene.borrow_mut().bucket = bucket;
        world.scene.borrow_mut().bucket.down_until_ns = 0;
        world.note(|| format!("a new cluster restores the bucket; complete: {is_complete}"));
        world.heal();
        let seed = prng.next_u64();
        let restored_records = world
            .run_to_end(
                "the bucket is restored",
                |it| restorer::restore(it, seed, had_wrong_clock),
                1 + prng.below(1_500),
            )
            .map_or(0, |report| {
                let restored = world.run_to_end("the restored cluster is read", Contents::read, 0);
                world.check_cut(&report, &transactions);
                world.run_to_end(
                    "the restored cluster accepts records",
                    restorer::continue_topic,
                    0,
                );
                for (before, after) in used.iter().zip(world.epochs_and_producers()) {
                    assert!(
                        after.first().is_none_or(|it| Some(it) > before.last()),
                        "{after:?} follow {before:?}"
                    );
                }
                world.settle_uploads();
                restored.compare(&original, &report, is_complete)
            });
        assert!(
            restored_records > 0 || !is_complete || original.is_empty(),
            "nothing was restored"
        );
        Counts {
            restored_records,
            bucket_reads,
            ..Counts::default()
        }
    }
}
