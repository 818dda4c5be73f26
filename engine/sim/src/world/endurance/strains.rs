//! Work that has to end although the load never does.

use highwater_base::prng::Prng;
use highwater_client::calls::ConfigResource;

use super::{GAUGE_NS, PARTITIONS};
use crate::node::{id_of, machine_of};
use crate::oracle::endurance::Address;
use crate::programs::endurance::load::BYTES_PER_SECOND;
use crate::programs::endurance::writer::{Producer, SMALL_BYTES, Transactor};
use crate::programs::endurance::{EVENTS, STATE};
use crate::shape::{Strain, pick};
use crate::world::World;

const MIB: u64 = 1 << 20;
/// The value of a record that is written to fill a disk.
const GARBAGE_BYTES: u64 = 200_000;

impl World {
    pub(super) fn strain(&mut self, strain: Strain, detail: &mut Prng) {
        match strain {
            Strain::Balancer => self.balance_unequal_disks(detail),
            Strain::Faults => self.move_during_faults(detail),
            Strain::ThrottledMove => self.move_with_throttle(detail),
            Strain::Garbage => self.fill_with_garbage(detail),
            Strain::Quarantine => self.return_to_full_disk(detail),
        }
    }

    /// All machines in random order.
    pub(super) fn shuffled_nodes(&self, detail: &mut Prng) -> Vec<usize> {
        let mut nodes = Vec::from_iter(0..self.shape.nodes);
        nodes.sort_by_cached_key(|_| detail.next_u64());
        nodes
    }

    pub(super) fn start_move(&mut self, address: Address, to: &[usize]) {
        self.note(|| format!("{address:?} moves to machines {to:?}"));
        let ids = Vec::from_iter(to.iter().copied().map(id_of));
        let to = to.to_vec();
        self.perform("a move is accepted", async move |it| {
            it.reassign(address, &to).await
        });
        self.settle("the move is known", |world| {
            world
                .assignment_of(address)
                .is_some_and(|it| it.target.nodes == ids)
        });
    }

    fn move_during_faults(&mut self, detail: &mut Prng) {
        for _ in 0..3 {
            if !self.shape.is_standalone() {
                let to = self.shuffled_nodes(detail);
                self.start_move(pick(detail, &PARTITIONS), &to[..pick(detail, &[2, 3, 3])]);
            }
            self.fail_for(self.shape.faults_ms / 3);
        }
        self.heal();
    }

    /// A new replica of the compacted partition copies at 1.5 times the produce rate. Its copy takes
    /// longer than the time between two passes.
    fn move_with_throttle(&mut self, detail: &mut Prng) {
        self.counts().throttled_moves += 1;
        let nodes = self.shuffled_nodes(detail);
        self.start_move(STATE, &nodes[..2]);
        self.settle_moves();
        self.throttle("*", 3 * BYTES_PER_SECOND / 2);
        self.start_move(STATE, &nodes[..3]);
        self.fail_sometimes(detail);
        self.settle_moves();
        // The rate also applies to the refill of a replaced node.
        self.throttle("", 100 * MIB);
    }

    fn throttle(&mut self, replicas: &'static str, bytes_per_second: u64) {
        self.perform("the throttle is set", async move |session| {
            let rate = bytes_per_second.to_string();
            session
                .set(
                    ConfigResource::AllBrokers,
                    "leader.replication.throttled.rate",
                    &rate,
                )
                .await;
            let topic = ConfigResource::Topic(STATE.0.to_owned());
            session
                .set(topic, "leader.replication.throttled.replicas", replicas)
                .await;
        });
    }

    pub(super) fn fail_sometimes(&mut self, detail: &mut Prng) {
        if detail.chance(1, 3) {
            self.fail_for(self.shape.faults_ms / 2);
            self.heal();
        }
    }

    /// Other programs take all but so much of a disk.
    fn leave_free(&mut self, node: usize, bytes: u64) {
        self.note(|| format!("node {} has {bytes} bytes free", node + 1));
        // The marks and the journal of a further core would need space that no garbage can free.
        self.nodes[node].cores_max = self.shards_on(node).count() as u64;
        let disk = self.machines.disk(node);
        let taken = disk.usable_bytes().saturating_sub(bytes);
        disk.volume
            .as_mut()
            .expect("the disk is finite")
            .foreign_bytes += taken;
    }

    fn remove_foreign_files(&mut self, node: usize) {
        self.machines
            .disk(node)
            .volume
            .as_mut()
            .expect("the disk is finite")
            .foreign_bytes = 0;
    }

    /// An open transaction holds compaction up while replaced records pile up, and the disk of a replica
    /// fills. Once the transaction has ended, the node has to remove them without any help.
    fn fill_with_garbage(&mut self, detail: &mut Prng) {
        self.counts().disks_full_of_garbage += 1;
        let node = self
            .assignment_of(STATE)
            .map_or(0, |it| machine_of(pick(detail, &it.target.nodes).0));
        let mut blocker = self.perform("garbage is written", async |session| {
            session
                .insist(async |session| {
                    let mut blocker = Transactor::start(session, "slow").await?;
                    blocker.send(session, STATE, SMALL_BYTES).await?;
                    let mut producer = Producer::start(session).await?;
                    for _ in 0..3 * MIB / GARBAGE_BYTES {
                        producer
                            .send(session, STATE, Some(0), GARBAGE_BYTES)
                            .await?;
                    }
                    producer.send(session, STATE, Some(0), SMALL_BYTES).await?;
                    Ok(blocker)
                })
                .await
        });
        self.leave_free(node, pick(detail, &[0, MIB / 4, MIB]));
        self.pass(GAUGE_NS);
        self.perform("the transaction ends", async move |session| {
            let outcome = session.any_outcome();
            session
                .attempt(async |session| blocker.end(session, outcome).await)
                .await
        });
        self.fail_sometimes(detail);
        self.settle("the garbage is removed", |world| {
            world
                .replica_on(node, STATE)
                .is_some_and(|(store, log)| store.size_bytes(log) < MIB)
        });
        let durable_end = |world: &World| {
            world
                .replica_on(node, STATE)
                .map(|(store, log)| store.durable_end(log))
        };
        let before = durable_end(self);
        self.settle("the replica takes records", |world| {
            durable_end(world) > before
        });
        self.remove_foreign_files(node);
    }

    /// Partitions leave a node, and its disk fills. One that returns needs the space of their
    /// quarantined copies.
    fn return_to_full_disk(&mut self, detail: &mut Prng) {
        self.counts().disks_full_of_copies += 1;
        let node = self
            .assignment_of(EVENTS)
            .map_or(0, |it| machine_of(pick(detail, &it.target.nodes).0));
        let mut others = self.shuffled_nodes(detail);
        others.retain(|it| *it != node);
        let with_node = [others[0], others[1], node];
        self.start_move(EVENTS, &others[..2]);
        self.start_move(STATE, &others[..2]);
        self.require_service();
        self.leave_free(node, 0);
        self.start_move(EVENTS, &with_node);
        self.fail_sometimes(detail);
        self.repeat("the copies give way", |world| {
            let paths = world.machines.disk(node).paths("quarantine/");
            !paths.iter().any(|it| it.contains("-moved-"))
        });
        self.remove_foreign_files(node);
    }

    /// The balancer finds a node without replicas. It has to leave that node alone while its disk is nearly
    /// full, and otherwise to use it and come to rest.
    fn balance_unequal_disks(&mut self, detail: &mut Prng) {
        let nodes = self.shuffled_nodes(detail);
        let empty = nodes[3];
        let has_room = detail.chance(1, 2);
        if !has_room {
            self.leave_free(empty, 3 * MIB);
        }
        for address in PARTITIONS {
            self.start_move(address, &nodes[..3]);
        }
        self.settle_moves();
        self.perform("the partitions are unpinned", async move |it| {
            it.unpin(&PARTITIONS, &nodes[..3]).await
        });
        self.pass(2 * GAUGE_NS);
        self.set_balancer("on");
        let is_used = |world: &World| {
            PARTITIONS
                .iter()
                .any(|it| world.replica_on(empty, *it).is_some())
        };
        if has_room {
            self.fail_sometimes(detail);
            self.settle(
                "the balancer uses the empty node and comes to rest",
                |world| {
                    is_used(world)
                        && world.machines.services().any(|(_, shard)| {
                            shard
                                .balancer_report(world.machines.now())
                                .is_some_and(|it| it.is_balanced)
                        })
                },
            );
        } else {
            assert!(
                !self.pass_until(2 * GAUGE_NS, is_used),
                "the balancer fills the disk of node {}",
                empty + 1
            );
        }
        self.set_balancer("off");
        self.remove_foreign_files(empty);
    }

    fn set_balancer(&mut self, mode: &'static str) {
        self.perform("the balancer is switched", async move |it| {
            it.set(ConfigResource::AllBrokers, "balancer.mode", mode)
                .await
        });
    }
}
