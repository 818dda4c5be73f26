//! The profile `archive`: an operator makes mistakes with a cluster, a spare machine and their one bucket.
//!
//! A run is a series of episodes. Each begins and ends *at rest*: one site owns the bucket, has uploaded
//! everything, and serves what the bucket has. Hours may pass between two episodes. The operator accepts a
//! loss only after an episode in which two histories can arise, so any other conflict fails the run.

mod episodes;
mod rest;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::prng::Prng;
use highwater_client::driver::Runtime;
use highwater_tiering::format::Prefix;

use super::{MS, Report, World};
use crate::lan::Lan;
use crate::oracle::archive::{Archive, EVENTS, LEDGER, MINUTE_MS, SCRATCH, TOPICS};
use crate::plan::{Kind, Plan};
use crate::programs::archive::{Mistake, Site};
use crate::shape::{Shape, pick};

/// Seeds take turns in their number of episodes. Most runs are short, so that a sweep is cheap.
const EPISODES: [usize; 4] = [1, 2, 3, 1];

struct Operator {
    world: World,
    prng: Prng,
    /// The site that owns the bucket between episodes.
    production: Site,
    /// Directories that were begun after a snapshot to which the nodes were then set back. A cluster that
    /// cannot notice that uses their numbers again.
    forgotten: BTreeSet<Prefix>,
}

pub(super) fn run(plan: &Plan, shape: Shape, mut prng: Prng) -> Report {
    let mut plan = plan.clone();
    // The oracle's deadlines are exact, which takes true clocks. Disks lose data only through the operator.
    plan.without.extend([
        Kind::ClockJumps,
        Kind::Rot,
        Kind::CorruptTails,
        Kind::CorruptMetadata,
        Kind::LiveCorruption,
    ]);
    let mut world = World::new(&plan, shape, &mut prng);
    world.note(|| format!("{:?}", world.shape));
    world.scene.borrow_mut().archive = Some(Archive::default());
    world.machines.allows_closing = true;
    for node in &mut world.nodes {
        node.cores_max = pick(&mut prng, &[1, 1, 2]);
        node.checks_durable_bytes = false;
    }

    let production = Site {
        scene: Rc::clone(&world.scene),
        machines: 0..world.shape.nodes,
        informed_ns: 0,
    };
    let mut operator = Operator {
        world,
        prng,
        production,
        forgotten: BTreeSet::new(),
    };
    operator.begin();
    for left in (0..EPISODES[plan.seed as usize % EPISODES.len()]).rev() {
        operator.play_episode(left == 0);
        // Just before and just after the end of `delete_retention_hours`.
        let minutes = pick(&mut operator.prng, &[0, 0, 70, 119, 121]);
        operator.skip(minutes);
    }
    operator.check_served();

    let dropped_records = operator.production.oracle().dropped_records;
    operator.world.counts().dropped_records = dropped_records;
    operator.world.report(Default::default())
}

impl Operator {
    fn begin(&mut self) {
        let site = self.production.clone();
        self.heal();
        self.await_ready(&site);
        self.perform(&site, "the topics are created", async |site| {
            for topic in TOPICS {
                site.create_topic(topic).await;
            }
        });
        self.work(&[&site]);
        self.rest();
    }

    fn fork_prng(&mut self) -> Prng {
        Prng::new(self.prng.next_u64())
    }

    /// Runs a client to its end, which has to come in time.
    fn perform<T: 'static>(
        &mut self,
        site: &Site,
        what: &'static str,
        program: impl AsyncFnOnce(Site) -> T + 'static,
    ) -> T {
        let site = site.clone();
        self.world
            .run_to_end(what, |_| async move { program(site).await }, 0)
    }

    fn await_ready(&mut self, site: &Site) {
        self.world
            .settle("the site is ready", |world| world.is_site_ready(site));
    }

    fn set_bucket_faults(&mut self, are_on: bool) {
        let mut scene = self.world.scene.borrow_mut();
        scene.is_busy = are_on;
        scene.bucket.down_until_ns = 0;
    }

    /// Ends the faults of the bucket and of the original machines, and starts their nodes.
    fn heal(&mut self) {
        self.set_bucket_faults(false);
        self.world.heal();
    }

    /// Starts producers that stop after `ms`. Some topics stay idle.
    fn start_load(&mut self, site: &Site, ms: u64) {
        let duration = Duration::from_millis(ms);
        for topic in TOPICS {
            if self.prng.chance(3, 4) {
                let producing = site.clone().produce(topic, self.fork_prng());
                Lan::spawn(async move { _ = Lan::timeout(duration, producing).await });
            }
        }
        if self.prng.chance(1, 2) {
            let transacting = site.clone().transact(self.fork_prng());
            Lan::spawn(async move { _ = Lan::timeout(duration, transacting).await });
        }
    }

    /// Producers write to these sites for a while.
    fn work(&mut self, sites: &[&Site]) {
        let ms = 50 + self.prng.below(300);
        sites.iter().for_each(|site| self.start_load(site, ms));
        self.world.pass(ms * MS);
    }

    fn draw_mistake(&mut self) -> (Mistake, &'static str) {
        use Mistake::{DeleteRecords, DeleteTopic, RetentionBytes, RetentionMs, TieringOff};
        let topic = pick(&mut self.prng, &[LEDGER, EVENTS, EVENTS, SCRATCH]);
        let mistakes: &[Mistake] = match topic {
            EVENTS => &[RetentionMs, RetentionBytes, DeleteRecords],
            SCRATCH => &[DeleteRecords, DeleteTopic, TieringOff],
            _ => &[
                RetentionMs,
                RetentionBytes,
                DeleteRecords,
                DeleteTopic,
                TieringOff,
            ],
        };
        (pick(&mut self.prng, mistakes), topic)
    }

    fn start_mistake(&mut self, site: &Site, (mistake, topic): (Mistake, &'static str)) {
        self.world
            .note(|| format!("{mistake:?} for {topic} at {:?}", site.machines));
        let (site, prng) = (site.clone(), self.fork_prng());
        self.world.add_program("mistake", |_| async move {
            site.make_mistake(mistake, topic, prng).await
        });
    }

    fn await_commands(&mut self) {
        self.world.settle("the commands have ended", |world| {
            world.scene.borrow().unfinished.is_empty()
        });
    }

    /// Production works under the faults of its nodes and of the bucket, and is then healed.
    fn work_under_faults(&mut self) {
        let (site, ms) = (
            self.production.clone(),
            self.world.shape.faults_ms.min(100 + self.prng.below(500)),
        );
        self.set_bucket_faults(true);
        self.start_load(&site, ms);
        self.world.fail_for(ms);

        self.heal();
        self.await_commands();
        self.await_ready(&site);
    }

    /// The time of day skips ahead while production is at rest.
    fn skip(&mut self, minutes: i64) {
        self.world.note(|| format!("{minutes} minutes pass"));
        self.world.machines.skipped_ms += minutes * MINUTE_MS;
        self.world.pass(MS);
        self.production
            .oracle()
            .bucket
            .note_listed_at(self.world.machines.now().wall_ms);
        self.world.pass(50 * MS);
    }
}
