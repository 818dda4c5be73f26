//! A run: nodes and clients start, faults happen for a while, then all work has to finish and the oracle
//! checks what is stored.
//!
//! | file | what |
//! |---|---|
//! | `cast` | starts the clients |
//! | `faults` | random faults of processes, clocks, disks and the network |
//! | `disks` | corrupted and lost disks |
//! | `situations` | directed sequences of faults |
//! | `backups` | such sequences with backups and `cluster recover` |
//! | `transactions` | disturbed calls, and the state of transactions against a replay of the logs |
//! | `formation` | nodes with seeds: founding, joining, replacement, and the balance in the end |
//! | `racks` | failed racks, and nodes that are lost, healed and back |
//! | `slow_drives` | drives that stay slow, and elections on them |
//! | `scale` | a large cluster, and what its controller does |
//! | `generations` | checks of a compacted topic's files |
//! | `endurance` | runs whose load never stops, with their own clients and checks |
//! | `tiering` | the jobs of the bucket, its checks, and a restore from it |
//! | `checkpoints` | the last checkpoint, and the cut of a restore |
//! | `mirrors` | two clusters with a mirror between them |
//! | `archive` | an operator's mistakes with a bucket, with their own clients and checks |
//! | `ending` | the final checks |

mod archive;
mod backups;
mod cast;
mod checkpoints;
mod disks;
mod ending;
mod endurance;
mod faults;
mod formation;
mod generations;
mod mirrors;
mod racks;
pub mod scale;
#[cfg(test)]
mod scenarios;
mod situations;
mod slow_drives;
mod tiering;
mod transactions;

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use highwater_base::prng::Prng;
use highwater_base::{CoreId, Epoch};
use highwater_broker::cluster::copying::COPY_PATH;
use highwater_broker::shard::Shard;
use highwater_consensus::Partition;
use highwater_sim_disk::fate::Fate;
use highwater_sim_machines::{Machines, Place};

#[cfg(test)]
pub(crate) use self::mirrors::on_two_sites;
use crate::counts::Counts;
use crate::lan::{Tasks, Wanted};
use crate::node::{Node, machine_of, mark_clean};
use crate::oracle::records::Totals;
use crate::plan::{Kind, Plan, Profile};
use crate::scene::{Scene, Shared};
use crate::shape::{DiskFate, Shape};

const MS: u64 = 1_000_000;
/// Shortest and longest latency between two machines.
const WAY_NS: (u64, u64) = (20_000, 400_000);
/// How long a unit of work takes on a healthy core.
const WORK_NS: u64 = 500;
/// Once the faults are over, each thing that has to happen does so within this time.
const SETTLE_MS: u64 = 60_000;
/// How often a condition is evaluated while time passes.
const POLL_MS: u64 = 5;
/// The invariants of a shard are checked every so many turns for each four partitions.
const CHECK_EVERY: u64 = 16;

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    pub nodes: usize,
    pub totals: Totals,
    pub counts: Counts,
    /// Of the times and places of all turns: the same plan has the same.
    pub trace_hash: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report {
            nodes,
            totals,
            counts,
            trace_hash,
        } = self;
        write!(
            out,
            "{nodes} nodes; {totals}; {counts}; trace {trace_hash:016x}"
        )
    }
}

/// The planned end of a fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Recovery {
    Start,
    FreeSpace,
    FullSpeed,
    FullBandwidth,
}

struct World {
    plan: Plan,
    shape: Shape,
    /// For startups and for the network of the clients.
    prng: Prng,
    /// For faults only: a run without one kind has the others at the same moments.
    faults: Prng,
    machines: Machines<Shard>,
    nodes: Vec<Node>,
    tasks: Tasks,
    scene: Shared,
    recoveries: BTreeMap<(u64, usize), Recovery>,
    /// The only node whose disk is ever corrupted.
    corrupted: Option<usize>,
    /// The node that has lost its disk, and whether the operator has yet to remove it from the cluster.
    replaced: Option<(usize, bool)>,
    /// The node that an operator is stopping: the service manager does not start it again.
    kept_down: Option<usize>,
    /// Nodes that nothing starts, until they leave this set.
    dead: BTreeSet<usize>,
    sightings: generations::Sightings,
    formation: formation::Formation,
    calls: transactions::CallsInFlight,
    tiers: tiering::Tiers,
    /// When the nodes last measured their free space.
    measured_ns: u64,
    turns: u64,
    trace_hash: u64,
}

/// Runs a plan.
///
/// # Panics
/// When a guarantee is broken.
#[must_use]
pub fn run(plan: &Plan) -> Report {
    let mut prng = plan.prng();
    let shape = Shape::draw(plan, &mut prng);
    match plan.profile {
        Profile::Mirrors => mirrors::run(plan, shape, prng),
        Profile::Archive => archive::run(plan, shape, prng),
        _ => run_shaped(plan, shape, prng),
    }
}

fn run_shaped(plan: &Plan, shape: Shape, mut prng: Prng) -> Report {
    let mut world = World::new(plan, shape, &mut prng);
    world.note(|| format!("{:?}", world.shape));
    if let Some(endurance) = world.shape.endurance {
        let totals = world.endure(endurance, &mut prng);
        return world.report(totals);
    }
    if plan.profile == Profile::SlowDrives {
        world.slow_down_drives(&mut prng);
    }
    world.invite(&mut prng);
    world.hold_back_last_node();
    (0..world.shape.nodes).for_each(|node| world.start_or_lose_power(node));
    let (faults_ms, mut detail) = (world.shape.faults_ms, Prng::new(prng.next_u64()));
    // The other runs have faults while the cluster is founded and the topic is created.
    if detail.chance(3, 4) {
        world.heal();
        world.settle("a record is acknowledged", |it| it.acknowledged() > 0);
    }
    world.fail_until_founded();
    world.fail_for(faults_ms / 2);
    if let Some(situation) = world.shape.situation {
        world.play(situation, &mut detail);
    }
    if world.shape.has_seeds {
        world.change_nodes(&mut detail);
    } else if world.shape.disk_fate == DiskFate::Lost && plan.has(Kind::LostDisks) {
        world.lose_disk(&mut detail);
    }
    if world.shape.racks.is_some() && plan.has(Kind::Situation) {
        world.play_with_racks(&mut detail);
    }
    if plan.profile == Profile::SlowDrives && plan.has(Kind::Situation) {
        world.outlive_a_node(&mut detail);
    }
    world.fail_for(faults_ms / 2);
    world.tiers.copy = Some(world.scene.borrow().bucket.clone());
    let totals = world.end();
    if world.shape.tiered.is_some() {
        let mut report = world.report(totals);
        report.counts += world.end_with_restore(&mut detail);
        return report;
    }
    world.corrupt_standalone(&mut detail);
    world.report(totals)
}

impl World {
    fn new(plan: &Plan, shape: Shape, prng: &mut Prng) -> World {
        let mut machines =
            Machines::with_guests(shape.nodes + shape.spares, 1, WAY_NS, prng.next_u64());
        machines.network.datagrams = shape.datagrams;
        machines.allows_closing = !shape.is_standalone();
        let mut nodes = Vec::new();
        for machine in 0..shape.nodes {
            let mut node = Node::new(machine, &shape, prng);
            *machines.disk(machine) = node.format();
            machines.set_work_ns(machine, WORK_NS);
            nodes.push(node);
        }
        let scene = Scene::new(machines.now(), shape.clone(), plan.prints);
        World {
            plan: plan.clone(),
            shape,
            prng: Prng::new(prng.next_u64()),
            faults: Prng::new(prng.next_u64()),
            machines,
            nodes,
            tasks: Tasks::default(),
            scene: Rc::new(RefCell::new(scene)),
            recoveries: BTreeMap::new(),
            corrupted: None,
            replaced: None,
            kept_down: None,
            dead: BTreeSet::new(),
            sightings: generations::Sightings::default(),
            formation: formation::Formation::default(),
            calls: Default::default(),
            tiers: Default::default(),
            measured_ns: 0,
            turns: 0,
            trace_hash: 0xcbf2_9ce4_8422_2325,
        }
    }

    fn report(&self, totals: Totals) -> Report {
        Report {
            nodes: self.shape.nodes,
            totals,
            counts: *self.counts(),
            trace_hash: self.trace_hash,
        }
    }

    fn now_ns(&self) -> u64 {
        self.machines.now().monotonic_ns
    }

    /// The machine that all clients share.
    fn guest(&self) -> usize {
        self.shape.nodes + self.shape.spares
    }

    fn counts(&self) -> RefMut<'_, Counts> {
        RefMut::map(self.scene.borrow_mut(), |scene| &mut scene.counts)
    }

    fn note(&self, what: impl FnOnce() -> String) {
        if self.plan.prints {
            println!("{:>10} us  WORLD {}", self.now_ns() / 1000, what());
        }
    }

    /// Responses may be slow for so long.
    fn disturb(&self, ns: u64) {
        let calm_from_ns = &mut self.scene.borrow_mut().calm_from_ns;
        *calm_from_ns = (self.now_ns() + ns).max(*calm_from_ns);
    }

    fn recover_in(&mut self, ns: u64, node: usize, recovery: Recovery) {
        let mut key = (self.now_ns() + ns, node);
        while self.recoveries.contains_key(&key) {
            key.0 += 1;
        }
        self.recoveries.insert(key, recovery);
    }

    fn recover(&mut self, node: usize, recovery: Recovery) {
        match recovery {
            Recovery::Start => self.start_or_lose_power(node),
            Recovery::FreeSpace => self.machines.disk(node).full = false,
            Recovery::FullSpeed => self.machines.set_work_ns(node, WORK_NS),
            Recovery::FullBandwidth => self.machines.network.limit_bandwidth(node, None),
        }
    }

    fn start(&mut self, node: usize) {
        self.start_until(node, None);
    }

    fn start_or_lose_power(&mut self, node: usize) {
        let step = self.prng.below(self.nodes[node].start_steps as u64 + 20) as usize;
        let power_loss = (step, Fate::random(&mut self.prng, 16));
        let is_due = self.prng.chance(1, 4) && self.plan.has(Kind::InterruptedStarts);
        self.start_until(node, is_due.then_some(power_loss));
    }

    fn start_until(&mut self, node: usize, power_loss: Option<(usize, Fate)>) {
        if self.machines.is_running(node)
            || self.replaced == Some((node, true))
            || self.dead.contains(&node)
        {
            return;
        }
        if self.shape.has_seeds && self.nodes[node].admission.is_none() {
            return self.start_seeking(node);
        }
        self.disturb(0);
        let now = self.machines.now_on(node);
        let disk = self.machines.disk_for_start(node);
        // The operator frees space before starting a node.
        disk.full = false;
        let Some(mut shards) = self.nodes[node].start(now, disk, &mut self.prng, power_loss) else {
            self.note(|| format!("node {} loses power during startup", node + 1));
            self.counts().interrupted_starts += 1;
            let down_ns = self.prng.below(100 * MS);
            return self.recover_in(down_ns, node, Recovery::Start);
        };
        let is_copying = disk.exists(COPY_PATH);
        self.counts().metadata_copies += u64::from(is_copying);
        self.note(|| format!("node {} starts with {} cores", node + 1, shards.len()));
        self.prepare_for_transactions(&mut shards);
        self.machines.start(node, shards);
        self.watch_restart(node);
    }

    /// Restarts processes that have ended by themselves, as a service manager does.
    fn supervise(&mut self) {
        while let Some(node) = self.machines.ended.pop() {
            self.note(|| format!("node {} has stopped", node + 1));
            mark_clean(self.machines.disk(node));
            let down_ns = self.prng.below(50 * MS);
            self.disturb(down_ns);
            if self.kept_down != Some(node) {
                self.recover_in(down_ns, node, Recovery::Start);
            }
        }
        while let Some((node, reason)) = self.machines.exited.pop() {
            self.note(|| format!("node {} exits: {reason}", node + 1));
            self.counts().fatal_exits += 1;
            self.disturb(200 * MS);
            self.recover_in(200 * MS, node, Recovery::Start);
        }
        let now_ns = self.now_ns();
        while let Some(due) = self
            .recoveries
            .first_entry()
            .filter(|it| it.key().0 <= now_ns)
        {
            let ((_, node), recovery) = due.remove_entry();
            self.recover(node, recovery);
        }
    }

    /// Clients do what they can, and the network carries it out.
    fn run_clients(&mut self) {
        for arrival in self.machines.take_for_guests() {
            self.tasks.arrive(arrival);
        }
        let now = self.machines.now();
        self.scene.borrow_mut().now = now;
        let place = Place {
            machine: self.guest(),
            core: CoreId(0),
        };
        let (now_ns, network) = (now.monotonic_ns, &mut self.machines.network);
        for wanted in self.tasks.run(now) {
            match wanted {
                Wanted::Connect(to, ticket) => network.connect(now_ns, place, to, ticket),
                // Frames arrive in pieces.
                Wanted::Send(id, mut bytes) if self.prng.chance(1, 4) => {
                    let rest = bytes.split_off(self.prng.below(bytes.len() as u64 + 1) as usize);
                    network.send(now_ns, id, bytes);
                    network.send(now_ns, id, rest);
                }
                Wanted::Send(id, bytes) => network.send(now_ns, id, bytes),
                Wanted::Close(id) => network.close(now_ns, id),
            }
        }
        if std::mem::take(&mut self.scene.borrow_mut().may_rejoin) {
            self.rejoin();
        }
    }

    /// Lets time pass.
    fn pass(&mut self, ns: u64) {
        let (until_ns, mut events) = (self.now_ns() + ns, 0);
        loop {
            self.supervise();
            self.measure_resources();
            let round_ns = self.run_seekers();
            let call_ns = self.carry_calls();
            self.run_clients();
            self.deliver_results();
            let recovery_ns = self.recoveries.keys().next().map(|key| key.0);
            let timers = [self.tasks.next_ns(), recovery_ns, round_ns, call_ns]
                .into_iter()
                .flatten();
            events += 1;
            match self.machines.next(timers.fold(until_ns, u64::min)) {
                Some(Some(place)) => self.after_turn(place),
                None if self.now_ns() >= until_ns => break,
                Some(None) | None => {}
            }
        }
        self.counts().events += events;
    }

    /// Lets time pass until a condition holds, for `ns` at most. Returns whether it holds.
    fn pass_until(&mut self, ns: u64, is_so: impl Fn(&World) -> bool) -> bool {
        let until_ns = self.now_ns() + ns;
        while !is_so(self) {
            if self.now_ns() >= until_ns {
                return false;
            }
            self.pass(POLL_MS * MS);
        }
        true
    }

    /// Waits for something that has to happen when no fault is going on.
    fn settle(&mut self, what: &str, is_so: impl Fn(&World) -> bool) {
        let is_so = self.pass_until(SETTLE_MS * MS, is_so);
        assert!(is_so, "it never happens that {what}:\n{self}");
        self.note(|| format!("{what}, after {} events", self.counts().events));
    }

    fn after_turn(&mut self, place: Place) {
        for word in [self.now_ns(), place.machine as u64, u64::from(place.core.0)] {
            self.trace_hash = (self.trace_hash ^ word).wrapping_mul(0x0100_0000_01b3);
        }
        self.turns += 1;
        if self.shape.is_large {
            return;
        }
        self.watch_generations(place);
        self.audit_fetches(place);
        if self.shape.tiered.is_some() {
            self.watch_tiers(place);
        }
        let every = CHECK_EVERY * (self.shape.partitions as u64).div_ceil(4);
        if self.turns.is_multiple_of(every) {
            let shard = self.machines.service(place);
            shard.expect("it has run just now").check_invariants();
        } else if let Some(shard) = self.machines.service(place) {
            shard.check_replication();
        }
    }

    /// Compares what the fetches of a core leave unread with the logs. It runs after every turn, and so for
    /// every response.
    fn audit_fetches(&self, place: Place) {
        let shard_of = |core| self.machines.service(Place { core, ..place });
        if let Some(shard) = shard_of(place.core) {
            self.counts().audited_partitions += shard.audit_fetches(shard_of);
        }
    }

    /// The latest leader of a partition that any core knows, and its epoch.
    fn leader_of(&self, partition: Partition) -> Option<(usize, Epoch)> {
        let shards = self.machines.services();
        let known = shards.filter_map(|it| it.1.assignment(partition));
        let led = known.filter_map(|it| Some((machine_of(it.leader?.node.0), it.epoch)));
        led.max_by_key(|it| it.1)
    }
}

/// The state of clients and nodes, for a run that fails.
impl fmt::Display for World {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scene = self.scene.borrow();
        let (unfinished, groups) = (&scene.unfinished, &scene.oracle.groups);
        writeln!(
            out,
            "unfinished clients: {unfinished:?}; members: {groups:?}"
        )?;
        let members = (0..self.shape.nodes).filter(|_| !self.shape.is_standalone());
        for node in members.filter(|it| !self.machines.is_ready(*it)) {
            writeln!(out, "node {} has not joined a cluster", node + 1)?;
        }
        for (place, shard) in self.machines.services().filter(|_| self.plan.prints) {
            writeln!(out, "{place:?}: {}", shard.describe_membership())?;
        }
        for (place, shard) in self.machines.services() {
            for (partition, log) in shard.replicated_logs() {
                for open in shard.store().open_transactions(log) {
                    writeln!(out, "{open:?} in {partition:?} of {place:?}")?;
                }
            }
        }
        for (partition, replicas) in self.logs() {
            writeln!(out, "{partition:?}")?;
            for (place, ends) in replicas {
                writeln!(out, "  {place:?} {ends:?}")?;
            }
        }
        Ok(())
    }
}
