//! What the operator does between two states of rest.

use highwater_base::PartitionIndex;
use highwater_client::Isolation;
use highwater_client::calls::{ElectUncleanLeaders, ReassignPartitions, Reassignment};
use highwater_consensus::Partition;
use highwater_restore::{Options, RestoreError};
use highwater_sim_disk::SimDisk;

use super::Operator;
use crate::bucket::DELAY_MS_MAX;
use crate::node::{Node, id_of};
use crate::oracle::archive::{EVENTS, LEDGER, STATE};
use crate::programs::archive::Site;
use crate::shape::{Shape, pick};
use crate::world::{MS, World};

/// After so many renewals, a copy of a node or of the bucket can be told from its original.
const RENEWALS_UNTIL_STALE: u64 = 2;
/// Longer than a standalone node defers its writes after a crash.
const DEFERRAL_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
enum Episode {
    Undo,
    Rollback,
    Copy,
    Restore,
    OldBucket,
    UncleanElection,
    /// The original machines are lost for good, so no episode can follow.
    Disaster,
}

impl Operator {
    pub(super) fn play_episode(&mut self, is_last: bool) {
        use Episode::{Copy, Disaster, OldBucket, Restore, Rollback, UncleanElection, Undo};
        let mut episodes = vec![Undo, Undo, Rollback, Copy, Restore, OldBucket];
        if !self.world.shape.is_standalone() {
            episodes.extend([UncleanElection; 2]);
        }
        if is_last {
            episodes.extend([Disaster; 3]);
        }

        let episode = pick(&mut self.prng, &episodes);
        self.world.note(|| format!("episode {episode:?}"));
        match episode {
            Undo => self.undo_mistake(),
            Rollback => self.roll_back(),
            Copy => self.start_copy_beside_original(),
            Restore => self.restore_beside_owner(),
            OldBucket => self.bring_old_bucket(),
            UncleanElection => self.elect_uncleanly(),
            Disaster => self.lose_production(),
        }
        if !is_last {
            self.check_served();
        }
    }

    /// A command drops records, and the operator gets them back as of the moment before.
    fn undo_mistake(&mut self) {
        let site = self.production.clone();
        let (mistake, topic) = self.draw_mistake();
        let expected = site.oracle().bucket.records(topic);
        let moment_ms = self.world.machines.now().wall_ms;
        self.world.pass(2 * MS);

        self.start_mistake(&site, (mistake, topic));
        self.work_under_faults();
        self.rest();
        let minutes = pick(&mut self.prng, &[0, 110]);
        self.skip(minutes);
        if expected.is_empty() {
            return;
        }

        self.world.counts().undone_mistakes += 1;
        let attaches = self.prng.chance(2, 3);
        self.perform(&site, "the mistake is undone", async move |site| {
            let prefix = format!("at-{moment_ms}-");
            let name = format!("{prefix}{topic}");
            let isolation = if attaches {
                site.attach(topic, &name, moment_ms).await;
                Isolation::ReadUncommitted
            } else {
                let options = Options {
                    until: Some(moment_ms),
                    topics: vec![topic.to_owned()],
                    prefix,
                    // An earlier episode may have left a gap. The comparison finds any other loss.
                    accepts_loss: true,
                    ..Options::default()
                };
                site.restore(&options).await;
                Isolation::ReadCommitted
            };
            assert_eq!(
                site.last_missing(&name, &expected, isolation).await,
                None,
                "{name} lacks an offset"
            );
            // Deleting an attached topic must not touch the objects of its source.
            if attaches {
                site.delete_topic(&name).await;
            }
        });
    }

    /// All nodes are set back to snapshots of their disks.
    fn roll_back(&mut self) {
        let mut site = self.production.clone();
        self.work(&[&site]);
        let disks = Vec::from_iter(site.machines.clone().map(|it| self.snapshot(it)));
        let renewals = self.renewals();
        let known = site.oracle().bucket.listed.clone();
        self.move_on();
        self.switch_off(&site);

        if self.renewals() >= renewals + RENEWALS_UNTIL_STALE {
            self.expect_only_reads(&site);
        } else {
            let listed = site.oracle().bucket.listed.clone().into_values();
            self.forgotten
                .extend(listed.filter(|it| known.values().all(|known| known != it)));
        }
        for (machine, disk) in disks.into_iter().enumerate() {
            *self.world.machines.disk(machine) = disk;
        }
        self.world.counts().old_copies += 1;
        self.heal();

        // A node cannot tell this from a restart, which must work without the bucket. So during an outage
        // it may take records at uploaded offsets.
        let is_blind = self.prng.chance(1, 4);
        if is_blind {
            self.world.scene.borrow_mut().bucket.down_until_ns = u64::MAX;
        } else {
            site.informed_ns = self.world.now_ns();
        }
        self.await_ready(&site);
        self.work(&[&site]);
        self.set_bucket_faults(false);
        self.outlast_deferral();

        if is_blind {
            self.claim_diverged(&site);
        } else {
            self.claim(&site);
            self.rest();
        }
    }

    /// A snapshot of a node is tried on the spare machine.
    fn start_copy_beside_original(&mut self) {
        let original = self.production.clone();
        self.work(&[&original]);
        let machine = self.any_machine();
        let disk = self.snapshot(machine);
        // The original has to renew the bucket before a copy of a standalone node ends its deferral.
        if self.prng.chance(1, 2) {
            self.move_on();
            self.rest();
        }

        let copy = self.start_copy(machine, disk);
        self.expect_only_reads(&copy);
        self.await_ready(&copy);
        self.work_and_err(&copy, &original);
        self.outlast_deferral();
        self.rest();

        if self.prng.chance(1, 2) {
            self.claim_diverged(&copy);
            self.claim_back(&original);
        }
        self.switch_off_spare();
    }

    /// The bucket is restored on the spare machine while its owner works, at first with a wrong file.
    fn restore_beside_owner(&mut self) {
        let original = self.production.clone();
        let spare = self.start_empty_spare();
        self.start_load(&original, 300);

        spare.oracle().misdirected = Some((spare.machines.start, Default::default()));
        spare.oracle().readers.insert(None, self.world.now_ns());
        self.perform(&spare, "the restore is rejected", async |site| {
            let result = site.try_restore(&Options::default()).await;
            assert!(
                matches!(result, Err(RestoreError::Rejected(_))),
                "a restore with a wrong bucket ends with {result:?}"
            );
            assert!(
                site.is_unused().await,
                "a rejected restore has changed the cluster"
            );
        });
        let (_, other) = spare.oracle().misdirected.take().expect("it was set above");
        assert_eq!(
            other,
            Default::default(),
            "a rejected restore has changed the node's bucket"
        );
        spare.oracle().readers.clear();

        self.world.pass(self.prng.below(300 * MS));
        self.restore_on(&spare);
        self.claim_back(&original);
        self.switch_off_spare();
    }

    /// The bucket is replaced by an old copy of itself.
    fn bring_old_bucket(&mut self) {
        let site = self.production.clone();
        let old = site.oracle().bucket.clone();
        self.move_on();
        self.world.settle("the copy of the bucket is stale", |_| {
            site.oracle().bucket.owner.sequence >= old.owner.sequence + RENEWALS_UNTIL_STALE
        });
        self.rest();

        // A running leader notices the change only through a write, which it then has to take back.
        let restarts = self.prng.chance(1, 2);
        if restarts {
            self.switch_off(&site);
            self.expect_only_reads(&site);
        } else {
            self.world.pass(DELAY_MS_MAX * MS);
        }
        self.world
            .note(|| "the bucket is replaced by its copy".to_owned());
        let current = std::mem::replace(&mut site.oracle().bucket, old);
        self.world.counts().old_buckets += 1;
        self.heal();
        self.await_ready(&site);
        self.work(&[&site]);
        self.outlast_deferral();

        if restarts && self.prng.chance(1, 2) {
            site.oracle().bucket = current;
            site.oracle().readers.clear();
            self.rest();
        } else {
            self.claim_diverged(&site);
        }
    }

    /// One of two replicas goes on alone and then fails, so the stale one has to lead.
    fn elect_uncleanly(&mut self) {
        let mut site = self.production.clone();
        let topic = pick(&mut self.prng, &[LEDGER, EVENTS, STATE]);
        let partition = (site.oracle().bucket.listed[topic].topic, PartitionIndex(0));
        let (lost, stale) = self.lose_newer_replica(topic, partition);

        site.informed_ns = self.world.now_ns();
        let has_outage = self.prng.chance(1, 2);
        if has_outage {
            self.world.scene.borrow_mut().bucket.down_until_ns = u64::MAX;
        }
        self.world.repeat("the stale replica leads", |world| {
            let (site, call) = (
                site.clone(),
                ElectUncleanLeaders {
                    topic: topic.to_owned(),
                    partitions: vec![0],
                },
            );
            world.run_to_end(
                "the command ends",
                |_| async move { site.command(&call, &[]).await },
                0,
            );
            world
                .leader_of(partition)
                .is_some_and(|(machine, _)| machine == stale)
        });
        self.world.counts().unclean_elections += 1;

        self.production = site.clone();
        self.work(&[&site]);
        if has_outage && self.prng.chance(1, 3) {
            self.accept_loss(topic);
            self.work(&[&site]);
        }
        self.world.start(lost);
        self.work_under_faults();
        self.rest();
    }

    /// Leaves a partition with only a stale replica. Returns the machines of the lost and the stale one.
    fn lose_newer_replica(&mut self, topic: &str, partition: Partition) -> (usize, usize) {
        let site = self.production.clone();
        let has_voters = |world: &World, machines: &[usize]| {
            world.machines.services().all(|(_, shard)| {
                let voters = shard
                    .assignment(partition)
                    .map_or(&[][..], |it| it.quorum.voters());
                voters.len() == machines.len()
                    && machines.iter().all(|it| voters.contains(&id_of(*it)))
            })
        };
        let lost = self.any_machine();
        let stale = (lost + 1) % site.machines.len();

        let brokers = Some(vec![id_of(lost).0, id_of(stale).0]);
        let call = ReassignPartitions {
            partitions: vec![Reassignment {
                topic: topic.to_owned(),
                partition: 0,
                brokers,
            }],
        };
        self.perform(&site, "the move begins", async move |site| {
            site.command(&call, &[]).await
        });
        self.work(&[&site]);
        self.world
            .settle("the partition has two replicas", |world| {
                has_voters(world, &[lost, stale]) && world.are_replicas_equal()
            });
        self.world.stop_cleanly(stale);
        self.world.settle("one replica goes on alone", |world| {
            has_voters(world, &[lost])
        });
        self.work(&[&site]);

        self.world.kill(lost);
        self.world.start(stale);
        self.world.settle("the stale node is ready", |world| {
            world.machines.is_ready(stale)
        });
        (lost, stale)
    }

    /// Production is lost. The spare machine takes over, from a snapshot or from the bucket alone.
    fn lose_production(&mut self) {
        let original = self.production.clone();
        self.work(&[&original]);
        let machine = self.any_machine();
        let disk = self.snapshot(machine);
        let renewals = self.renewals();
        if self.prng.chance(1, 2) {
            self.move_on();
        }
        self.switch_off(&original);

        if self.prng.chance(1, 3) {
            let spare = self.start_empty_spare();
            self.restore_on(&spare);
            self.work(&[&spare]);
        } else {
            let copy = self.start_copy(machine, disk);
            if !self.world.shape.is_standalone()
                || self.renewals() >= renewals + RENEWALS_UNTIL_STALE
            {
                self.expect_only_reads(&copy);
            }
            self.await_ready(&copy);
            self.work(&[&copy]);
            self.outlast_deferral();
            self.claim(&copy);
        }
        self.rest();
    }

    /// The spare machine owns the bucket for a while, and then the original claims it again.
    fn claim_back(&mut self, original: &Site) {
        let spare = self.production.clone();
        self.check_served();
        if self.prng.chance(2, 3) {
            self.work_and_err(&spare, original);
            self.rest();
        }
        self.claim_diverged(original);
    }

    fn restore_on(&mut self, spare: &Site) {
        // An accepted gap of an earlier episode is a loss. The oracle finds any other.
        let options = Options {
            accepts_loss: true,
            ..Options::default()
        };
        // The new leader of a compacted topic completes the cut, when it replaces the backup.
        spare.oracle().overridden.insert(STATE);
        self.perform(spare, "the bucket is restored", async move |site| {
            site.restore(&options).await
        });
        self.production = Site {
            informed_ns: self.world.now_ns(),
            ..spare.clone()
        };
        self.rest();
    }

    /// Production gets ahead of a snapshot, in its records and often in its metadata.
    fn move_on(&mut self) {
        let site = self.production.clone();
        if self.prng.chance(1, 2) {
            let mistake = self.draw_mistake();
            self.start_mistake(&site, mistake);
        }
        self.work_under_faults();
        if self.prng.chance(1, 2) {
            self.rest();
        }
    }

    /// Both sites take records, and the operator makes a mistake at the first.
    fn work_and_err(&mut self, first: &Site, second: &Site) {
        let mistake = self.draw_mistake();
        self.start_mistake(first, mistake);
        self.work(&[first, second]);
        self.await_commands();
    }

    fn any_machine(&mut self) -> usize {
        self.prng.below(self.world.shape.nodes as u64) as usize
    }

    fn snapshot(&mut self, machine: usize) -> SimDisk {
        self.world
            .note(|| format!("the disk of node {} is copied", machine + 1));
        self.world.machines.disk(machine).after_power_loss()
    }

    fn renewals(&self) -> u64 {
        self.production.oracle().bucket.owner.sequence
    }

    /// The site's processes that start from now on must not change the bucket.
    fn expect_only_reads(&self, site: &Site) {
        let now_ns = self.world.now_ns();
        site.oracle()
            .readers
            .extend(site.machines.clone().map(|it| (Some(it), now_ns)));
    }

    /// Gives a standalone node the time to make a write that it must not make.
    fn outlast_deferral(&mut self) {
        if self.world.shape.is_standalone() {
            self.world.pass(DEFERRAL_MS * MS);
        }
    }

    /// Ends the site's processes, and waits until their last requests have reached the bucket.
    fn switch_off(&mut self, site: &Site) {
        self.world.supervise();
        self.world.recoveries.clear();
        site.machines
            .clone()
            .for_each(|machine| self.world.kill(machine));
        self.world.pass((DELAY_MS_MAX + 10) * MS);
    }

    fn switch_off_spare(&mut self) {
        self.world.kill(self.world.shape.nodes);
        self.production.oracle().readers.clear();
    }

    /// Starts the snapshot of a node on the spare machine. A member of a cluster needs `cluster recover`.
    fn start_copy(&mut self, machine: usize, disk: SimDisk) -> Site {
        let spare = self.world.shape.nodes;
        self.world.counts().old_copies += 1;
        *self.world.machines.disk(spare) = disk;

        let mut node = self.world.nodes[machine].clone();
        if !self.world.shape.is_standalone() {
            self.world.counts().recoveries += 1;
            self.world.run_recover(spare, None, &mut self.prng);
            node.founders = vec![machine];
        }
        self.start_spare(node)
    }

    fn start_empty_spare(&mut self) -> Site {
        let shape = Shape {
            nodes: 1,
            ..self.world.shape.clone()
        };
        let mut node = Node::new(0, &shape, &mut self.prng);
        *self.world.machines.disk(self.world.shape.nodes) = node.format();
        self.start_spare(node)
    }

    fn start_spare(&mut self, mut node: Node) -> Site {
        let spare = self.world.shape.nodes;
        node.host = spare;
        node.cores_max = 2;
        self.world.nodes.truncate(spare);
        self.world.nodes.push(node);
        self.world.start(spare);
        Site {
            machines: spare..spare + 1,
            informed_ns: self.world.now_ns(),
            ..self.production.clone()
        }
    }
}
