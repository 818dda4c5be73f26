//! A run: three nodes and their clients, faults until a moment, then everything comes to its end, and what
//! is stored is held against what clients were promised.

mod faults;
#[cfg(test)]
mod scenarios;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use highwater_base::disk::BootDisk;
use highwater_base::prng::Prng;
use highwater_base::{BatchHeader, CoreId, Offset};
use highwater_broker::cluster::copying::COPY_PATH;
use highwater_broker::shard::Shard;
use highwater_client::driver::Runtime;
use highwater_replica::Partition;
use highwater_sim_machines::network::{Datagrams, Network};
use highwater_sim_machines::{Machines, Place};
use highwater_store::{LedgerImage, journal};

use super::counts::Counts;
use super::deleter;
use super::guests::{self, Scene};
use super::lan::{Lan, Tasks, Wanted};
use super::mover;
use super::node::{Node, rack_of};
use super::profile::Profile;

const MS: u64 = 1_000_000;
const NODES: usize = 3;
/// Clients share one machine.
const GUEST: usize = NODES;
const WAY_NS: (u64, u64) = (20_000, 400_000);
/// Faults happen for so long at most.
const FAULTS_MS_MAX: u64 = 4_000;
/// So long after the last fault everything has come to its end.
const SETTLE_MS: u64 = 60_000;
/// Every so many turns the books of a shard are looked at.
const CHECK_EVERY: u64 = 16;

struct World {
    profile: Profile,
    prng: Prng,
    faults: Prng,
    machines: Machines<Shard>,
    nodes: Vec<Node>,
    tasks: Tasks,
    scene: Rc<Scene>,
    counts: Counts,
    /// Of what befalls the disk of one node: the others have everything.
    luck: Prng,
    /// Whether a node is to lose its disk, and which one waits until it may join anew.
    is_unlucky: bool,
    without_disk: Option<usize>,
    /// The one that has lost it.
    replaced: Option<usize>,
    /// The node whose disk rots, if all partitions have other replicas and keep them.
    rotting: Option<usize>,
    turns: u64,
    prints: bool,
}

/// Runs a seed.
///
/// # Panics
/// When something that has to hold does not.
#[must_use]
pub fn run(profile: Profile, seed: u64, prints: bool) -> Counts {
    let mut world = World::new(profile, seed, prints);
    let fates = [
        Datagrams::Arrive,
        Datagrams::Arrive,
        Datagrams::Lost,
        Datagrams::Garbled,
    ];
    world.machines.network.datagrams = fates[world.faults.below(4) as usize];
    let clients = world.invite();
    (0..NODES).for_each(|node| world.start(node));
    let quiet_at_ns = (500 + world.faults.below(FAULTS_MS_MAX - 500)) * MS;
    let peace_ns = [10, 40, 160, 500][world.faults.below(4) as usize] * MS;
    while world.now_ns() < quiet_at_ns {
        let pause_ns = world.faults.below(2 * peace_ns);
        world.pass_until(world.now_ns() + pause_ns, |_| false);
        world.fail_somehow();
        if world.is_unlucky && world.luck.chance(1, 8) {
            world.lose_disk();
        }
    }
    if world.is_unlucky {
        world.lose_disk();
    }
    // Now there is most to lose.
    world.rot();
    world.end(clients);
    world.counts
}

impl World {
    fn new(profile: Profile, seed: u64, prints: bool) -> World {
        let mut prng = Prng::new(seed);
        let mut machines = Machines::with_guests(NODES, 1, WAY_NS, prng.next_u64());
        let offsets_partitions = 1 + prng.below(3);
        let nodes = (0..NODES).map(|machine| {
            let disk = machines.disk(machine);
            Node::new(machine, NODES, disk, offsets_partitions)
        });
        let bootstrap: Vec<String> = (0..NODES)
            .map(|node| Network::address(node).to_string())
            .collect();
        World {
            profile,
            nodes: nodes.collect(),
            machines,
            faults: Prng::new(prng.next_u64()),
            tasks: Tasks::default(),
            scene: Rc::new(Scene {
                bootstrap: bootstrap.join(","),
                partitions: 1 + prng.below(4) as i32,
                replication_factor: match profile {
                    Profile::Disks => NODES as i16,
                    _ => [1, 2, 3, 3, 3, 3][prng.below(6) as usize],
                },
                nodes: NODES,
                has_rot: RefCell::default(),
                has_wrong_clocks: RefCell::default(),
                promises: RefCell::default(),
                is_over: RefCell::new(false),
                done: RefCell::new(0),
                sent: RefCell::default(),
                may_join: RefCell::default(),
                stored: RefCell::new(None),
            }),
            luck: Prng::new(!seed),
            is_unlucky: false,
            without_disk: None,
            replaced: None,
            prng,
            counts: Counts::default(),
            rotting: None,
            turns: 0,
            prints,
        }
    }

    /// Draws who takes part: how many they are.
    fn invite(&mut self) -> usize {
        let scene = || Rc::clone(&self.scene);
        Lan::spawn(guests::create_topic(scene()));
        let producers = 1 + self.prng.below(3);
        for number in 0..producers {
            let prng = Prng::new(self.prng.next_u64());
            Lan::spawn(guests::produce(scene(), (number + 1, u64::MAX), prng));
        }
        let consumers = self.prng.below(3);
        for number in 0..consumers {
            // One of four says nothing of where it stands.
            let machine = (producers + number) as usize % (NODES + 1);
            let rack = (machine < NODES).then(|| rack_of(machine));
            Lan::spawn(guests::consume(scene(), rack));
        }
        let committers = self.prng.below(3);
        for number in 0..committers {
            let [committer, watcher] = [(); 2].map(|()| Prng::new(self.prng.next_u64()));
            Lan::spawn(guests::commit(scene(), number, committer));
            Lan::spawn(guests::watch_offsets(scene(), number, watcher));
        }
        let deleters = self.prng.below(2);
        for _ in 0..deleters {
            let prng = Prng::new(self.prng.next_u64());
            Lan::spawn(deleter::delete_records(scene(), prng));
        }
        let movers = match self.profile {
            Profile::Reconfiguration => 2,
            Profile::Disks => 0,
            Profile::Mixed | Profile::Clocks => self.prng.below(2),
        };
        for _ in 0..movers {
            let prng = Prng::new(self.prng.next_u64());
            Lan::spawn(mover::move_partitions(scene(), prng));
        }
        // Of two replicas one would not be enough, and one may have been moved there alone.
        let is_safe = self.scene.replication_factor as usize == NODES && movers == 0;
        self.is_unlucky = is_safe && self.luck.chance(1, 4);
        if is_safe && !self.is_unlucky {
            self.rotting = Some(self.luck.below(NODES as u64) as usize);
        }
        let others = producers + consumers + 2 * committers + deleters + movers;
        1 + others as usize + usize::from(self.is_unlucky)
    }

    /// The faults are over: so many clients come to their ends, and all that was promised holds.
    fn end(&mut self, clients: usize) {
        self.heal();
        self.settle("who stops has started again", |world| {
            !world.machines.is_any_stopping()
        });
        let has_topic = |world: &World| *world.scene.done.borrow() > 0;
        self.settle("the topic is made", has_topic);
        self.pass_until(self.now_ns() + 300 * MS, |_| false);
        *self.scene.is_over.borrow_mut() = true;
        let are_done = |world: &World| *world.scene.done.borrow() == clients;
        self.settle("all clients are done", are_done);
        // Whoever stood still when others were elected tells old ends until he hears of them.
        self.pass_until(self.now_ns() + 1_000 * MS, |_| false);
        Lan::spawn(guests::read_all(Rc::clone(&self.scene)));
        self.settle("all is read", |world| world.scene.stored.borrow().is_some());
        self.replace_again_if_turned_away();
        self.settle("replicas are equal", World::are_replicas_equal);
        self.settle("all are in sync", World::are_in_sync);
        self.scrub();
        // Files are still being renamed, and digests compared.
        self.pass_until(self.now_ns() + 1_100 * MS, |_| false);
        self.check();
    }

    fn now_ns(&self) -> u64 {
        self.machines.now().monotonic_ns
    }

    fn start(&mut self, node: usize) {
        if !self.machines.is_running(node) && self.without_disk != Some(node) {
            let (now, disk) = (self.machines.now_on(node), self.machines.disk(node));
            // Whoever starts a node has made room for that.
            disk.full = false;
            let shards = self.nodes[node].start(now, disk, &mut self.prng);
            self.note(|| format!("node {node} starts with {} cores", shards.len()));
            self.counts.metadata_copies += u64::from(
                self.machines
                    .disk(node)
                    .read(COPY_PATH, 0, &mut [0])
                    .is_ok(),
            );
            self.machines.start(node, shards);
        }
    }

    fn note(&self, what: impl FnOnce() -> String) {
        if self.prints {
            println!("{:>10} us  {}", self.now_ns() / 1000, what());
        }
    }

    /// Clients do what they can; what they want of the network happens.
    fn run_clients(&mut self) {
        if self.scene.may_join.take().is_some()
            && let Some(node) = self.without_disk.take()
        {
            self.start(node);
        }
        while let Some(node) = self.machines.ended.pop() {
            self.start(node);
        }
        for arrival in self.machines.take_for_guests() {
            self.tasks.arrive(arrival);
        }
        let now = self.machines.now();
        let (now_ns, network) = (now.monotonic_ns, &mut self.machines.network);
        let place = Place {
            machine: GUEST,
            core: CoreId(0),
        };
        for wanted in self.tasks.run(now) {
            match wanted {
                Wanted::Connect(to, ticket) => network.connect(now_ns, place, to, ticket),
                Wanted::Send(id, bytes) => network.send(now_ns, id, bytes),
                Wanted::Close(id) => network.close(now_ns, id),
            }
        }
    }

    /// Lets things happen until a moment, or until something is so.
    fn pass_until(&mut self, until_ns: u64, is_so: impl Fn(&World) -> bool) -> bool {
        loop {
            self.run_clients();
            if is_so(self) {
                return true;
            }
            let timer_ns = self.tasks.next_ns().unwrap_or(u64::MAX);
            match self.machines.next(until_ns.min(timer_ns)) {
                Some(Some(place)) => self.look(place),
                Some(None) => {}
                None if self.now_ns() >= until_ns => return false,
                None => {}
            }
        }
    }

    fn settle(&mut self, what: &str, is_so: impl Fn(&World) -> bool) {
        let is_so = self.pass_until(self.now_ns() + SETTLE_MS * MS, is_so);
        assert!(is_so, "it never happens that {what}:\n{self}");
        self.note(|| what.to_owned());
    }

    fn look(&mut self, place: Place) {
        self.turns += 1;
        if self.turns.is_multiple_of(CHECK_EVERY) {
            let shard = self.machines.service(place);
            shard.expect("it has run just now").check_invariants();
        }
    }

    /// Everything is read once more, and what is damaged is repaired.
    fn scrub(&mut self) {
        let places: Vec<Place> = self.machines.services().map(|it| it.0).collect();
        let asked_ms = self.machines.now().wall_ms;
        for place in places {
            let machines = &mut self.machines;
            machines.step(place, |shard, _, _| shard.scrub(asked_ms));
        }
        let is_whole = |world: &World| {
            world.machines.services().all(|(_, shard)| {
                let store = shard.store();
                let is_read = store.scrub_progress().last_pass_began_ms >= asked_ms;
                let mut logs = shard.replicated_logs().into_iter();
                is_read && logs.all(|(_, log)| store.holes(log).is_empty())
            })
        };
        self.settle("all is read and whole", is_whole);
    }

    /// The logs of a topic's partitions, by node: where they begin, are committed and end.
    fn logs(&self) -> BTreeMap<Partition, Vec<(Place, [Offset; 3])>> {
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
    fn are_replicas_equal(&self) -> bool {
        let shards = self.machines.services().map(|it| it.1);
        let shards: Vec<&Shard> = shards.collect();
        self.logs().iter().all(|(partition, replicas)| {
            // A node may not have heard of the topic, nor that a partition has moved, and moved back.
            let known = |shard: &Shard| {
                let it = shard.assignment(*partition)?;
                Some((it.epoch, it.version, it.replicas().count()))
            };
            let first = known(shards[0]);
            let are_there = first.is_some_and(|it| it.2 == replicas.len())
                && shards.iter().all(|shard| known(shard) == first);
            let is_same = |it: &(Place, [Offset; 3])| it.1 == replicas[0].1 && it.1[1] == it.1[2];
            are_there && replicas.iter().all(is_same)
        })
    }

    /// Whether every node shows all replicas of the topic in sync.
    fn are_in_sync(&self) -> bool {
        let shards = self.machines.services();
        let mut shards = shards.map(|(_, shard)| shard.replicas_out_of_sync(guests::TOPIC));
        shards.all(|missing| missing == Some(0))
    }

    fn check(&mut self) {
        let scene = Rc::clone(&self.scene);
        let (promises, stored) = (scene.promises.borrow(), scene.stored.borrow());
        let stored = stored.as_ref().expect("it was read");
        promises.check(guests::TOPIC, stored, &scene.sent.borrow());
        self.counts.acknowledged = promises.acknowledged;
        self.counts.read = promises.read;
        let shards = self.machines.services().map(|it| it.1);
        self.counts.read_from_followers = shards.map(Shard::follower_bytes_out).sum();
        self.counts.commits = promises.commits;
        self.counts.deletions = promises.deletions;
        self.counts.moves = promises.moves;
        self.counts.handed_over = promises.handed_over;
        let mut first: BTreeMap<Partition, Vec<BatchHeader>> = BTreeMap::new();
        let shards = self.machines.services().map(|it| it.1);
        let starts = shards.filter_map(Shard::metadata_log_start);
        self.counts.shortened = starts.filter(|start| *start > Offset::ZERO).count() as u64;
        let places: Vec<Place> = self.machines.services().map(|it| it.0).collect();
        let mut disks = BTreeMap::new();
        for place in places {
            let disk = disks.entry(place.machine).or_insert_with(|| {
                let mut disk = self.machines.disk(place.machine).clone();
                let ledgers = LedgerImage::read(&disk).expect("the disk is well");
                journal::replay(&mut disk, &ledgers).expect("the disk is well");
                disk
            });
            let shard = self.machines.service(place).expect("it runs");
            let compared = shard.store().compared();
            assert_eq!(compared.different, 0, "no digest differs");
            self.counts.digests += compared.equal;
            for (partition, log) in shard.replicated_logs() {
                let mut batches = Vec::new();
                let mut visit = |header: &BatchHeader, _: &[u8]| batches.push(*header);
                let start = shard.store().log_start(log);
                let scanned = shard.store().scan(disk, log, start, &mut visit);
                scanned.expect("all of it is on disk");
                let other = first.entry(partition).or_insert_with(|| batches.clone());
                assert_eq!(*other, batches, "replicas of {partition:?} differ:\n{self}");
            }
        }
    }
}

/// Where everybody is, for a run that fails.
impl fmt::Display for World {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scene = &self.scene;
        let (done, sent) = (scene.done.borrow(), scene.sent.borrow().len());
        writeln!(out, "clients done: {done}, records sent: {sent}")?;
        for (place, shard) in self.machines.services() {
            writeln!(out, "{place:?}: {}", shard.describe_membership())?;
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
