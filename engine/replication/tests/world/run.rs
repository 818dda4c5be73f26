//! The world: nodes, clients, faults, and what must hold.

use std::collections::BTreeMap;
use std::fmt;

use highwater_base::prng::Prng;
use highwater_base::{BatchHeader, CoreId, Epoch, NodeId, Offset, PartitionIndex, TopicId};
use highwater_consensus::{Incarnation, Partition, Quorum};
use highwater_membership::{Cluster, place};
use highwater_sim_machines::{Machines, Place};

use crate::core::{Core, Records};
use crate::node::Node;

const MS: u64 = 1_000_000;
/// Faults happen until then.
const QUIET_AT_NS: u64 = 3_000 * MS;
/// By then everything has come to its end.
const DEADLINE_NS: u64 = 60_000 * MS;
/// Shortest and longest way from one machine to another.
const WAY_NS: (u64, u64) = (20_000, 400_000);
/// A client appends this often, on average.
const APPEND_NS: u64 = 2 * MS;
/// Batches that every partition has to take when the faults are over.
const LAST_BATCHES: u64 = 3;

/// What has happened, so that a world in which something never does is noticed.
#[derive(Debug, Default)]
pub struct Counts {
    acknowledged: u64,
    leaders: u64,
    crashes: u64,
    power_losses: u64,
    standstills: u64,
    cut_ways: u64,
    resets_of_connections: u64,
    cuts: u64,
    resets: u64,
}

impl Counts {
    fn all(&mut self) -> [&mut u64; 9] {
        [
            &mut self.acknowledged,
            &mut self.leaders,
            &mut self.crashes,
            &mut self.power_losses,
            &mut self.standstills,
            &mut self.cut_ways,
            &mut self.resets_of_connections,
            &mut self.cuts,
            &mut self.resets,
        ]
    }

    pub fn add(&mut self, mut other: Counts) {
        for (sum, more) in self.all().into_iter().zip(other.all()) {
            *sum += *more;
        }
    }

    pub fn check(&mut self) {
        let has_all = self.all().iter().all(|count| **count > 0);
        assert!(has_all, "{self:?}");
    }
}

/// What clients know of a partition.
struct Written {
    acknowledged: Vec<BatchHeader>,
    /// Batches that may still be appended.
    left: u64,
}

pub struct World {
    prng: Prng,
    pub machines: Machines<Core>,
    pub nodes: Vec<Node>,
    written: BTreeMap<Partition, Written>,
    /// Who led in each epoch.
    leaders: BTreeMap<(Partition, Epoch), Incarnation>,
    next_value: u64,
    counts: Counts,
}

impl World {
    pub fn new(seed: u64) -> World {
        let mut prng = Prng::new(seed);
        let size = [3, 3, 3, 4, 5, 1][prng.below(6) as usize];
        let factor = match prng.below(6) {
            _ if size < 3 => 1,
            0 => 1,
            _ => 3,
        };
        let partitions = 1 + prng.below(5) as u32;
        World::with(prng, size, factor, partitions, WAY_NS)
    }

    /// So many nodes without processes, and partitions with so many replicas.
    pub fn with(
        mut prng: Prng,
        size: usize,
        factor: usize,
        partitions: u32,
        way_ns: (u64, u64),
    ) -> World {
        let ids: Vec<NodeId> = (0..size as i32).map(NodeId).collect();
        let voters = ids[..if size < 3 { 1 } else { 3 }].to_vec();
        let places: Vec<(NodeId, Option<&str>)> = ids.iter().map(|id| (*id, None)).collect();
        let placed = place(&places, factor, (0, partitions));
        let placed = placed.expect("there are enough nodes");
        let (mut cluster, mut written) = (Cluster::default(), BTreeMap::new());
        for (number, placed) in placed.into_iter().enumerate() {
            let partition = (TopicId([1; 16]), PartitionIndex(number as i32));
            let quorum = Quorum::new(placed.replicas.to_vec(), 1);
            // Not as they are placed: so few partitions would be on core 0 only.
            cluster.create(partition, (number as u32, quorum), None);
            let fresh = Written {
                acknowledged: Vec::new(),
                left: u64::MAX,
            };
            written.insert(partition, fresh);
        }
        let mut machines = Machines::new(size, way_ns, prng.next_u64());
        let records = Records::default();
        let nodes = ids.iter().map(|id| {
            let disk = machines.disk(id.0 as usize);
            Node::new(
                *id,
                disk,
                Records::clone(&records),
                &voters,
                cluster.clone(),
            )
        });
        World {
            nodes: nodes.collect(),
            machines,
            prng,
            written,
            leaders: BTreeMap::new(),
            next_value: 0,
            counts: Counts::default(),
        }
    }

    pub fn run(mut self) -> Counts {
        (0..self.nodes.len()).for_each(|node| self.start(node));
        let peace_ns = [10, 40, 160][self.prng.below(3) as usize] * MS;
        while self.machines.now().monotonic_ns < QUIET_AT_NS {
            let until_ns = self.prng.below(2 * peace_ns);
            self.pass(until_ns);
            self.fail_somehow();
        }
        self.finish()
    }

    /// The faults end. Every replica must come to have the same log, with all that was acknowledged.
    pub fn finish(mut self) -> Counts {
        self.machines.network.heal();
        for written in self.written.values_mut() {
            written.left = LAST_BATCHES;
        }
        for node in 0..self.nodes.len() {
            self.machines.stop_for(node, 0);
            self.start(node);
        }
        while !self.is_settled() {
            let now_ns = self.machines.now().monotonic_ns;
            assert!(
                now_ns < DEADLINE_NS,
                "the cluster does not come to rest:\n{self}"
            );
            self.pass(50 * MS);
        }
        // Files are still being renamed.
        self.pass(500 * MS);
        self.check_logs();
        self.counts
    }

    fn any(&mut self) -> usize {
        self.prng.below(self.nodes.len() as u64) as usize
    }

    /// Time passes, while clients append.
    pub fn pass(&mut self, ns: u64) {
        let until_ns = self.machines.now().monotonic_ns + ns;
        while self.machines.now().monotonic_ns < until_ns {
            let next_ns = self.machines.now().monotonic_ns + self.prng.below(2 * APPEND_NS);
            while let Some(done) = self.machines.next(next_ns.min(until_ns)) {
                if let Some(place) = done {
                    self.look(place);
                }
            }
            self.append();
        }
    }

    pub fn start(&mut self, node: usize) {
        if !self.machines.is_running(node) {
            let (now, seed) = (self.machines.now(), self.prng.next_u64());
            let cores = 1 + self.prng.below(3) as u16;
            let disk = self.machines.disk(node);
            let cores = self.nodes[node].start(now, disk, cores, seed);
            self.machines.start(node, cores);
        }
    }

    /// What was on its way to the disk of a node whose process ends may have got there.
    fn settle_state(&mut self, machine: usize) {
        let core = CoreId(0);
        let metadata = self.machines.service(Place { machine, core });
        if let Some(metadata) = metadata.and_then(|it| it.metadata.as_ref())
            && let Some((_, state)) = &metadata.writing
            && self.prng.chance(1, 2)
        {
            metadata.state.replace(state.clone());
        }
    }

    pub fn kill(&mut self, node: usize) {
        self.settle_state(node);
        self.machines.kill(node);
    }

    fn fail_somehow(&mut self) {
        let (node, other) = (self.any(), self.any());
        let now_ns = self.machines.now().monotonic_ns;
        match self.prng.below(16) {
            0..2 if self.machines.is_running(node) => {
                self.counts.crashes += 1;
                self.kill(node);
            }
            2 if self.machines.is_running(node) => {
                self.counts.power_losses += 1;
                self.settle_state(node);
                self.machines.lose_power(node);
            }
            0..7 => self.start(node),
            7 => {
                self.counts.standstills += 1;
                let ns = self.prng.below(1_500 * MS);
                self.machines.stop_for(node, ns);
            }
            8 if node != other => {
                self.counts.cut_ways += 1;
                let until_ns = now_ns + self.prng.below(2_000 * MS);
                self.machines.network.cut(node, other, until_ns);
            }
            9..12 => {
                self.counts.resets_of_connections += 1;
                self.machines.network.break_any(now_ns);
            }
            12..14 => self.delete_records(),
            // It dies with records that no other node has.
            14 if self.machines.is_running(node) => {
                for other in (0..self.nodes.len()).filter(|it| *it != node) {
                    self.machines.network.cut(node, other, now_ns + 1_000 * MS);
                }
                self.pass(20 * MS);
                self.kill(node);
            }
            _ => {}
        }
    }

    fn any_partition(&mut self) -> Partition {
        let number = self.prng.below(self.written.len() as u64) as usize;
        *self.written.keys().nth(number).expect("one of them")
    }

    /// The cores that take themselves for the leader of a partition.
    pub fn leaders(&self, partition: Partition) -> Vec<Place> {
        let leads = |core: &Core| {
            let log = core.logs.get(&partition);
            log.is_some_and(|log| core.replicator.leads(*log))
        };
        let leaders = self.machines.services().filter(|it| leads(it.1));
        leaders.map(|(place, _)| place).collect()
    }

    fn append(&mut self) {
        let partition = self.any_partition();
        let leaders = self.leaders(partition);
        let written = self.written.get_mut(&partition).expect("it exists");
        if leaders.is_empty() || written.left == 0 {
            return;
        }
        let leader = leaders[self.prng.below(leaders.len() as u64) as usize];
        self.next_value += 1;
        let value = self.next_value;
        let appended = self
            .machines
            .step(leader, |core, now, _| core.append(now, partition, value));
        if appended.flatten().is_some() {
            written.left -= 1;
        }
    }

    /// An administrator deletes records, where they are led.
    fn delete_records(&mut self) {
        let partition = self.any_partition();
        for leader in self.leaders(partition) {
            let share = self.prng.below(101) as i64;
            self.machines.step(leader, |core, _, _| {
                let log = core.logs[&partition];
                let (start, committed) = (core.store.log_start(log), core.store.committed_end(log));
                let upto = start.plus((committed.0 - start.0) * share / 100);
                let deleted = core.store.delete_records(log, upto);
                deleted.expect("it is committed");
            });
        }
    }

    /// Takes in what has happened to a core.
    fn look(&mut self, place: Place) {
        let core = self.machines.service_mut(place);
        let core = core.expect("it has run just now");
        let (news, member) = (std::mem::take(&mut core.news), core.replicator.member());
        for led in news.led {
            self.counts.leaders += 1;
            let me = member.expect("it leads as a member");
            // A suspended leader resumes in its epoch.
            let earlier = self.leaders.insert(led, me).filter(|it| *it != me);
            assert_eq!(earlier, None, "{led:?} has one leader");
        }
        self.counts.acknowledged += news.acknowledged.len() as u64;
        for (partition, header) in news.acknowledged {
            let written = self.written.get_mut(&partition).expect("it exists");
            written.acknowledged.push(header);
        }
        self.counts.cuts += news.cuts;
        self.counts.resets += news.resets;
    }

    /// Whether every replica of every partition has the same log, all of it is committed everywhere, and
    /// every core knows all of the metadata and that all nodes are in sync.
    fn is_settled(&self) -> bool {
        let cores: Vec<&Core> = self.machines.services().map(|it| it.1).collect();
        let metadata = cores.iter().filter_map(|core| {
            let metadata = core.metadata.as_ref()?;
            let (store, log) = (&core.store, metadata.log);
            let end = store.log_end(log);
            let is_whole = metadata.applied == end && store.durable_end(log) == end;
            Some(is_whole.then_some((end, store.last_epoch(log))))
        });
        let are_members = cores.iter().all(|core| core.replicator.member().is_some());
        let has_same = |(partition, written): (&Partition, &Written)| {
            let ends = cores.iter().filter_map(|core| {
                let (store, log) = (&core.store, *core.logs.get(partition)?);
                let end = store.log_end(log);
                let is_whole = store.committed_end(log) == end && store.durable_end(log) == end;
                Some(is_whole.then_some((end, store.last_epoch(log))))
            });
            written.left == 0 && is_same(ends)
        };
        let are_in_sync = cores.iter().all(|it| it.in_sync.len() == self.nodes.len());
        are_members && are_in_sync && is_same(metadata) && self.written.iter().all(has_same)
    }

    /// Every log has the same batches, and among them all that were acknowledged.
    fn check_logs(&mut self) {
        let places: Vec<Place> = self.machines.services().map(|it| it.0).collect();
        for (partition, written) in &self.written {
            let mut logs = Vec::new();
            for place in &places {
                let mut disk = self.machines.disk(place.machine).clone();
                replay_journal(&mut disk);
                let core = self.machines.service(*place).expect("it runs");
                if let Some(log) = core.logs.get(partition) {
                    let (mut all, start) = (Vec::new(), core.store.log_start(*log));
                    let mut visit = |header: &BatchHeader, _: &[u8]| all.push(*header);
                    let scanned = core.store.scan(&disk, *log, start, &mut visit);
                    scanned.expect("all of it is on disk");
                    all.retain(|header| header.next_offset() > start);
                    logs.push(all);
                }
            }
            check_replicas(&logs, &written.acknowledged);
        }
    }
}

/// Moves what only the journal has into the segments.
pub fn replay_journal(disk: &mut dyn highwater_base::disk::BootDisk) {
    let ledgers = highwater_store::ledger::LedgerImage::read(disk).expect("the disk is well");
    highwater_store::journal::replay(disk, &ledgers).expect("the disk is well");
}

/// Whether all are the same, and none is `None`.
fn is_same<T: PartialEq>(mut all: impl Iterator<Item = Option<T>>) -> bool {
    match all.next() {
        None => true,
        Some(None) => false,
        Some(first) => all.all(|it| it == first),
    }
}

fn check_replicas(logs: &[Vec<BatchHeader>], acknowledged: &[BatchHeader]) {
    // Who has deleted the least has all that the others have.
    let longest = logs.iter().max_by_key(|log| log.len());
    let longest = longest.expect("one at least");
    for log in logs {
        assert!(longest.ends_with(log), "replicas are equal");
    }
    let start = longest.first().map_or(0, |first| first.base_offset);
    let mut next = start;
    for header in longest {
        assert_eq!(header.base_offset, next, "no offset is missing");
        next = header.next_offset().0;
    }
    for header in acknowledged.iter().filter(|it| it.base_offset >= start) {
        let at = longest.binary_search_by_key(&header.base_offset, |it| it.base_offset);
        let found = at.ok().map(|at| &longest[at]);
        assert_eq!(found, Some(header), "it was acknowledged");
    }
}

/// Where everybody is, for a run that fails.
impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, core) in self.machines.services() {
            let ends = |log| -> [Offset; 4] {
                let store = &core.store;
                [
                    store.log_start(log),
                    store.committed_end(log),
                    store.durable_end(log),
                    store.log_end(log),
                ]
            };
            let (member, in_sync) = (core.replicator.member(), &core.in_sync);
            writeln!(f, "{place:?}: {member:?}, in sync {in_sync:?}")?;
            if let Some(metadata) = &core.metadata {
                let applied = metadata.applied;
                writeln!(f, "  metadata {:?}, applied {applied}", ends(metadata.log))?;
                writeln!(f, "  {:?}", core.replicator.control())?;
            }
            for (partition, log) in &core.logs {
                let assignment = core.cluster.partition(*partition);
                let epochs = core.store.epochs(*log);
                writeln!(f, "  {:?} {epochs:?} {assignment:?}", ends(*log))?;
            }
        }
        Ok(())
    }
}
