//! The recovery commands. Each one loses a stretch of the history of one partition or of all. Transactions
//! begin and end before, within and after that stretch, and their producers do not know of the loss.

use highwater_base::Offset;
use highwater_base::prng::Prng;
use highwater_broker::boot::restored::put_back;
use highwater_broker::boot::set_aside::entries;
use highwater_broker::quarantine::{Note, Reason};
use highwater_client::calls::ConfigResource;
use highwater_client::{ClientError, Outcome};
use highwater_store::segment::HEADER_BLOCK_BYTES;

use super::PARTITIONS;
use crate::corruption;
use crate::durable::logs_of;
use crate::node::id_of;
use crate::oracle::endurance::Address;
use crate::programs::endurance::writer::Transactor;
use crate::programs::endurance::{BALANCES, OFFSETS, ORDERS, Session, TRANSACTIONS};
use crate::shape::{Command, pick};
use crate::world::{MS, World};

/// The partitions that hold a part of each transaction.
const VICTIMS: [Address; 5] = [ORDERS, BALANCES, OFFSETS, TRANSACTIONS, TRANSACTIONS];
const WITNESSES: usize = 4;

/// Ends the producer's transaction, or begins one.
async fn step(producer: &mut Transactor, session: &mut Session) -> Result<(), ClientError> {
    if !producer.is_open() {
        return producer.send_everywhere(session).await;
    }
    let outcome = session.any_outcome();
    producer.end(session, outcome).await
}

impl World {
    pub(super) fn lose_and_recover(&mut self, command: Command, detail: &mut Prng) {
        self.scene.borrow_mut().oracle.promises.suspend();
        let witnesses = match command {
            Command::RestoreTopic => self.restore_topic(detail),
            Command::AcceptLoss => self.accept_loss(detail),
            Command::RecoverCluster => self.recover_cluster(detail),
            Command::RecoverPartition | Command::ReplaceNode => {
                self.elect_stale_replica(command, detail)
            }
        };
        self.scene.borrow_mut().oracle.promises.resume();
        for mut producer in witnesses.into_iter().filter(|_| detail.chance(3, 4)) {
            self.spawn("witness", async move |session| {
                session
                    .attempt(async |session| {
                        if producer.is_open() {
                            step(&mut producer, session).await?;
                        }
                        producer.send_everywhere(session).await?;
                        producer.end(session, Outcome::Commit).await
                    })
                    .await;
            });
        }
        self.fail_sometimes(detail);
    }

    /// Starts producers, most of them with an open transaction.
    fn call_witnesses(&mut self) -> Vec<Transactor> {
        let witnesses = self.perform("the witnesses start", async |session| {
            let mut witnesses = Vec::new();
            for id in (0..WITNESSES).map(|it| format!("witness-{it}")) {
                witnesses.push(
                    session
                        .insist(async |it| Transactor::start(it, &id).await)
                        .await,
                );
            }
            witnesses
        });
        self.advance(witnesses, &[0, 1, 1, 1, 2])
    }

    /// Each producer takes one of these numbers of steps. Returns those that have had no error.
    fn advance(&mut self, witnesses: Vec<Transactor>, steps: &'static [usize]) -> Vec<Transactor> {
        self.perform("the witnesses take their steps", async move |session| {
            let mut healthy = Vec::new();
            for mut producer in witnesses {
                healthy.extend(
                    session
                        .attempt(async move |session| {
                            for _ in 0..pick(&mut session.prng, steps) {
                                step(&mut producer, session).await?;
                            }
                            Ok(producer)
                        })
                        .await,
                );
            }
            healthy
        })
    }

    /// The part of the history that is going to be lost.
    fn advance_in_vain(
        &mut self,
        witnesses: Vec<Transactor>,
        detail: &mut Prng,
    ) -> Vec<Transactor> {
        let witnesses = self.advance(witnesses, &[0, 1, 1, 1, 2, 3]);
        self.pass(detail.below(40 * MS));
        witnesses
    }

    /// `log quarantine restore`: the topic misses the markers that were due while it was deleted.
    fn restore_topic(&mut self, detail: &mut Prng) -> Vec<Transactor> {
        self.counts().restored_topics += 1;
        let (topic, _) = pick(detail, &[ORDERS, BALANCES]);
        let witnesses = self.call_witnesses();
        self.perform("the topic is deleted", async move |it| {
            it.delete_topic(topic).await
        });
        let witnesses = self.advance_in_vain(witnesses, detail);
        self.repeat("the topic is in quarantine", |world| {
            world
                .machines
                .disk(0)
                .paths(&format!("topics/{topic}/"))
                .is_empty()
        });
        self.stop_cleanly(0);
        let disk = self.machines.disk(0);
        let mut entries = entries(disk).expect("the disk can be read").into_iter();
        let entry = entries
            .find(|it| it.reason == Reason::Deleted)
            .expect("the topic is in quarantine");
        let note = Note::read(disk, entry).expect("a deleted topic has a note");
        put_back(disk, entry, topic, &note).expect("the topic can be restored");
        if detail.chance(1, 2) {
            // The power fails between the registration of the topic and the verdicts.
            self.start(0);
            self.pass(detail.below(10 * MS));
            self.lose_power(0);
        }
        self.start_or_lose_power(0);
        witnesses
    }

    /// `accept-loss`: one batch of a standalone node is corrupt.
    fn accept_loss(&mut self, detail: &mut Prng) -> Vec<Transactor> {
        let victim = pick(detail, &VICTIMS);
        let witnesses = self.call_witnesses();
        let (store, log) = self.replica_on(0, victim).expect("the node is running");
        let from = store.log_end(log);
        let witnesses = self.advance_in_vain(witnesses, detail);
        self.stop_cleanly(0);
        self.corrupt_batch(victim, from, detail);
        self.start(0);
        self.scrub_now(0);
        self.repeat("the loss is accepted", |world| {
            let (store, log) = world
                .replica_on(0, victim)
                .expect("the partition is online");
            let Some(end) = store.all_holes(log).last().map(|hole| hole.to) else {
                return true;
            };
            world.counts().accepted_losses += 1;
            world.perform("the command ends", async move |it| {
                it.accept_loss(victim, end).await
            });
            false
        });
        witnesses
    }

    /// Corrupts one batch from an offset on, if there is any.
    fn corrupt_batch(&mut self, (topic, _): Address, from: Offset, detail: &mut Prng) {
        let disk = self.machines.disk(0);
        let mut batches = Vec::new();
        for segment in logs_of(disk, topic).into_values().flatten() {
            let mut position = HEADER_BLOCK_BYTES;
            for batch in &segment.batches {
                let range = position..position + batch.total_bytes() as u64;
                position = range.end;
                batches
                    .extend((batch.base_offset >= from.0).then(|| (segment.path.clone(), range)));
            }
        }
        if !batches.is_empty() {
            let (path, range) = pick(detail, &batches);
            let change = corruption::corrupt(disk, &path, range, detail);
            self.note(|| change);
            self.nodes[0].checks_durable_bytes = false;
            self.machines.allows_closing = true;
        }
    }

    /// `log scrub`: a startup does not read every segment.
    fn scrub_now(&mut self, node: usize) {
        let asked_ms = self.machines.now().wall_ms;
        self.perform("a scrub is requested", async move |session| {
            session
                .set(
                    ConfigResource::AllBrokers,
                    "log.scrub.requested.ms",
                    &asked_ms.to_string(),
                )
                .await;
        });
        self.settle("all is scrubbed", |world| {
            world.shards_on(node).all(|it| {
                it.partition_count() == 0
                    || it.store().scrub_progress().last_pass_began_ms >= asked_ms
            })
        });
    }

    /// `cluster recover`: the others continue without the survivor, and are then lost.
    fn recover_cluster(&mut self, detail: &mut Prng) -> Vec<Transactor> {
        self.counts().recoveries += 1;
        let nodes = self.shuffled_nodes(detail);
        let (&survivor, lost) = nodes.split_first().expect("there are nodes");
        let witnesses = self.call_witnesses();
        self.stop_somehow(survivor, detail);
        let witnesses = self.advance_in_vain(witnesses, detail);
        lost.iter().for_each(|node| self.replace_disk(*node));
        self.run_recover(survivor, None, detail);
        self.nodes
            .iter_mut()
            .for_each(|node| node.founders = vec![survivor]);
        self.start(survivor);
        self.settle("the survivor is ready", |it| it.machines.is_ready(survivor));
        self.heal();
        self.settle("the new nodes have joined", World::are_all_ready);
        for address in PARTITIONS {
            self.start_move(address, &nodes[..3]);
        }
        witnesses
    }

    /// `partition recover` and `cluster replace --accept-loss`: one of two replicas continues alone and
    /// then fails, so the stale one has to lead.
    fn elect_stale_replica(&mut self, command: Command, detail: &mut Prng) -> Vec<Transactor> {
        let nodes = self.shuffled_nodes(detail);
        let (lost, stale) = (nodes[0], nodes[1]);
        let victims = [pick(detail, &VICTIMS), pick(detail, &VICTIMS)];
        for victim in victims {
            self.start_move(victim, &[lost, stale]);
        }
        self.settle_moves();
        let witnesses = self.call_witnesses();
        self.stop_cleanly(stale);
        self.settle("one replica continues alone", |world| {
            victims.iter().all(|it| {
                world
                    .assignment_of(*it)
                    .is_some_and(|it| it.quorum.voters() == [id_of(lost)])
            })
        });
        let witnesses = self.advance_in_vain(witnesses, detail);
        self.kill(lost);
        self.start(stale);
        self.settle("the stale node is ready", |it| it.machines.is_ready(stale));
        if command == Command::ReplaceNode {
            self.replace_disk(lost);
            self.perform("the node is given up", async move |it| {
                it.set(
                    ConfigResource::Broker(id_of(lost).0),
                    "node.mode",
                    "replacing",
                )
                .await
            });
        }
        self.repeat("all partitions have leaders", |world| {
            let mut leaderless = PARTITIONS.to_vec();
            leaderless.retain(|it| {
                world
                    .assignment_of(*it)
                    .and_then(|it| it.leader)
                    .is_none_or(|it| it.node == id_of(lost))
            });
            for &address in &leaderless {
                world.perform("the command ends", async move |it| {
                    it.elect_uncleanly(address).await
                });
            }
            leaderless.is_empty()
        });
        self.counts().unclean_elections += 1;
        if command == Command::ReplaceNode {
            self.counts().lost_disks += 1;
            self.settle("the node is removed", |world| {
                let mut reports = world
                    .machines
                    .services()
                    .filter_map(|(_, shard)| shard.balancer_report(world.machines.now()));
                reports.any(|it| !it.disks.contains_key(&id_of(lost).0))
            });
        }
        self.start(lost);
        witnesses
    }
}
