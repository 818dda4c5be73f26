//! The profile `endurance`: progress is required while the load continues.
//!
//! | step | file | afterwards |
//! |---|---|---|
//! | one strain | `strains` | every move has ended, and every kind of load is served |
//! | steady operation | `bounds` | disk use and memory are within their bounds; nothing is lost |
//! | one recovery command | `recoveries` | transactions end, aborted ones stay hidden, every id commits |

mod bounds;
mod recoveries;
mod strains;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::rc::Rc;

use highwater_base::PartitionIndex;
use highwater_base::prng::Prng;
use highwater_broker::shard::Shard;
use highwater_consensus::{Assignment, Partition};
use highwater_store::{LogId, Store};

use super::{MS, SETTLE_MS, World};
use crate::oracle::endurance::Address;
use crate::oracle::records::Totals;
use crate::plan::Kind;
use crate::programs::endurance::{BALANCES, EVENTS, OFFSETS, ORDERS, STATE, Session, TRANSACTIONS};
use crate::shape::Endurance;

const PARTITIONS: [Address; 6] = [EVENTS, STATE, ORDERS, BALANCES, OFFSETS, TRANSACTIONS];
/// A node measures its free space at this interval.
const GAUGE_NS: u64 = 1_000 * MS;
/// A node may evict a producer that has been idle for so long.
const IDLE_MS: i64 = 61_000;

fn partition_on(shard: &Shard, (topic, index): Address) -> Option<Partition> {
    Some((shard.topic_id(topic)?, PartitionIndex(index)))
}

impl World {
    pub(super) fn endure(&mut self, shape: Endurance, detail: &mut Prng) -> Totals {
        self.heal();
        self.settle("all nodes are ready", World::are_all_ready);
        self.start_load(shape.keys());
        self.strain(shape.strain, detail);
        self.require_service();
        self.check_steady_state(shape);
        self.perform("all is read under load", async |it| it.audit().await);
        let acknowledged = self
            .scene
            .borrow()
            .oracle
            .promises
            .logs
            .values()
            .map(|it| it.len())
            .sum();
        if self.plan.has(Kind::Situation) {
            self.lose_and_recover(shape.command, detail);
            self.require_service();
        }
        self.scene.borrow_mut().is_busy = false;
        self.settle("all clients are done", |it| {
            it.scene.borrow().unfinished.is_empty()
        });
        self.settle("no transaction is open", World::are_logs_stable);
        self.perform("every transactional id commits", async |it| {
            it.commit_with_every_id().await
        });
        self.perform("all is read", async |it| it.audit().await);
        Totals {
            acknowledged,
            ..Totals::default()
        }
    }

    fn start_load(&mut self, keys: u64) {
        self.perform("the topics are created", async move |session| {
            session.create_topics().await;
            session.fill_state(keys).await;
        });
        self.spawn("plain stream", async |it| it.stream(EVENTS, None).await);
        self.spawn("keyed stream", async move |it| {
            it.stream(STATE, Some(keys)).await
        });
        self.spawn("crash loop", async |it| it.crash_loop().await);
        self.spawn("id churn", async |it| it.churn_transactional_ids().await);
        self.spawn("group churn", async |it| it.churn_groups().await);
        self.require_service();
    }

    /// Every move ends, every replica catches up, and every kind of load makes progress.
    fn require_service(&mut self) {
        let progress = |world: &World| {
            let scene = world.scene.borrow();
            let records = |address| scene.oracle.promises.acknowledged_in(address) as u64;
            [
                records(EVENTS),
                records(STATE),
                scene.counts.abandoned_ids,
                scene.counts.deleted_groups,
            ]
        };
        let before = progress(self);
        self.settle_moves();
        self.settle("every kind of load is served", |world| {
            progress(world)
                .into_iter()
                .zip(before)
                .all(|(now, before)| now > before)
        });
    }

    fn settle_moves(&mut self) {
        self.settle("all moves end and all replicas are in sync", |world| {
            world.are_all_ready()
                && (world.shape.is_standalone()
                    || PARTITIONS.iter().all(|it| world.is_in_place(*it)))
        });
    }

    /// Whether the partition has a leader and exactly its target replicas, all in sync.
    fn is_in_place(&self, address: Address) -> bool {
        let is_complete = |it: &Assignment| {
            it.leader.is_some()
                && it.quorum.voters().len() == it.target.factor()
                && it.replicas().count() == it.target.factor()
        };
        self.assignment_of(address).is_some_and(is_complete)
            && self
                .machines
                .services()
                .all(|(_, shard)| shard.replicas_out_of_sync(address.0) == Some(0))
    }

    /// The latest assignment that any core knows.
    fn assignment_of(&self, address: Address) -> Option<&Assignment> {
        let known = self
            .machines
            .services()
            .filter_map(|(_, shard)| shard.assignment(partition_on(shard, address)?));
        known.max_by_key(|it| (it.epoch, it.version))
    }

    fn replica_on(&self, node: usize, address: Address) -> Option<(&Store, LogId)> {
        self.shards_on(node).find_map(|shard| {
            let wanted = partition_on(shard, address)?;
            let (_, log) = shard
                .replicated_logs()
                .into_iter()
                .find(|(partition, _)| *partition == wanted)?;
            Some((shard.store(), log))
        })
    }

    fn shards_on(&self, node: usize) -> impl Iterator<Item = &Shard> {
        self.machines
            .services()
            .filter(move |(place, _)| place.machine == node)
            .map(|(_, shard)| shard)
    }

    fn spawn(&mut self, name: &'static str, program: impl AsyncFnOnce(&mut Session) + 'static) {
        let prng = Prng::new(self.prng.next_u64());
        self.add_program(name, |scene| async move {
            program(&mut Session::new(scene, prng)).await
        });
    }

    /// Runs a client to its end, which has to come in time.
    fn perform<T: 'static>(
        &mut self,
        what: &'static str,
        program: impl AsyncFnOnce(&mut Session) -> T + 'static,
    ) -> T {
        let result = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&result);
        self.spawn(what, async move |session| {
            slot.replace(Some(program(session).await));
        });
        self.settle(what, |_| result.borrow().is_some());
        result.take().expect("the client has ended")
    }

    /// Repeats a command or a look at a disk until it succeeds, which has to happen in time.
    pub(super) fn repeat(&mut self, what: &str, mut is_done: impl FnMut(&mut World) -> bool) {
        let deadline_ns = self.now_ns() + SETTLE_MS * MS;
        while !is_done(self) {
            assert!(
                self.now_ns() < deadline_ns,
                "it never happens that {what}:\n{self}"
            );
            self.pass(100 * MS);
        }
        self.note(|| what.to_owned());
    }

    /// Nodes learn their free space. The time of day skips ahead if idle producers have to age.
    pub(super) fn measure_resources(&mut self) {
        if self.shape.endurance.is_some() && self.now_ns() >= self.measured_ns + GAUGE_NS {
            self.measured_ns = self.now_ns();
            if self
                .machines
                .services()
                .any(|(_, shard)| shard.store().producer_memory().producers.excess() > 0)
            {
                self.note(|| "the time of day skips ahead".to_owned());
                self.machines.skipped_ms += IDLE_MS;
            }
            for (machine, node) in self.nodes.iter().enumerate() {
                node.measure_volume(self.machines.disk(machine));
            }
        }
    }
}
