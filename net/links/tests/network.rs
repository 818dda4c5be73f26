//! Nodes that connect over a network which breaks connections, while their processes end and start again,
//! with another number of cores each time.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_base::disk::DiskCompletion;
use highwater_base::prng::Prng;
use highwater_base::{ClusterId, CoreId, DiskId, Epoch, NodeId, Now};
use highwater_consensus::Ballot;
use highwater_links::{Event, Identity, Links, Peer, Received};
use highwater_membership::SlotKinds;
use highwater_peer::Entry;
use highwater_port::{
    CloseReason, ConnectError, ConnectionId, ConnectionInfo, CoreGauges, Frame, FrameVerdict,
    Outbox, Service, UserSignal,
};
use highwater_sim_machines::network::Network;
use highwater_sim_machines::{Machines, Place};

const NODES: usize = 4;
const MS: u64 = 1_000_000;
/// Shortest and longest way from one node to another.
const WAY_NS: (u64, u64) = (0, MS);
/// Faults happen until then.
const QUIET_AT_NS: u64 = 2_000 * MS;
const END_NS: u64 = 6_000 * MS;

/// What has happened in a run.
#[derive(Default)]
struct Counts {
    /// Links that are gone.
    replaced: Cell<usize>,
    /// Connections that another core of the node was meant by.
    moved: Cell<usize>,
    /// Control lanes that went down without a replacement in the same step.
    gaps: Cell<usize>,
}

/// A core that has nothing but links.
struct Core {
    links: Links,
    /// Which process of each other core it takes to be linked.
    up: BTreeMap<Peer, u64>,
    control_lanes: Vec<NodeId>,
    ended: Vec<i32>,
    heard: Vec<Peer>,
    /// The term of the last ballot of each core. Those who send several number them.
    terms: BTreeMap<Peer, Epoch>,
    counts: Rc<Counts>,
}

impl Core {
    fn note(&mut self, events: Vec<Event>) {
        let lanes = self.control_lanes.len();
        for event in events {
            match event {
                Event::Up { peer, process } => {
                    let before = self.up.insert(peer, process.starts);
                    assert_eq!(before, None, "it was up");
                }
                Event::ControlUp { node, .. } => {
                    assert!(!self.control_lanes.contains(&node), "it was up");
                    self.control_lanes.push(node);
                    self.ended.retain(|ended| *ended != node.0);
                }
                Event::ControlDown(node) => self.control_lanes.retain(|it| *it != node),
                Event::Down(peer) => {
                    assert!(self.up.remove(&peer).is_some(), "it was down");
                    self.counts.replaced.update(|count| count + 1);
                }
                Event::Ended(node) => {
                    assert!(!self.ended.contains(&node.0), "once");
                    self.ended.push(node.0);
                }
                Event::Stranger(text) => panic!("{text}"),
            }
        }
        self.counts
            .gaps
            .update(|gaps| gaps + lanes.saturating_sub(self.control_lanes.len()));
    }
}

impl Service for Core {
    type Message = ();

    fn on_start(&mut self, _: Now, _: &mut Outbox<()>) {}

    fn on_connection(
        &mut self,
        now: Now,
        connection: ConnectionId,
        _: &ConnectionInfo,
        _: &mut Outbox<()>,
    ) {
        self.links.accepted(now, connection);
    }

    fn on_connected(
        &mut self,
        now: Now,
        ticket: u64,
        connected: Result<(ConnectionId, ConnectionInfo), ConnectError>,
        out: &mut Outbox<()>,
    ) {
        let connected = connected.map(|(connection, _)| connection);
        let mut events = Vec::new();
        self.links
            .connected(now, ticket, connected, out, &mut events);
        self.note(events);
    }

    fn on_frame(
        &mut self,
        now: Now,
        connection: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<()>,
    ) -> FrameVerdict {
        let mut events = Vec::new();
        let received = self
            .links
            .receive(now, connection, frame.bytes(), out, &mut events);
        let verdict = match received {
            Ok(Received::Entries {
                from, mut entries, ..
            }) => {
                while let Some(entry) = entries.take_next().expect("it is whole") {
                    let Entry::Ballot(Ballot::StaleTerm { term }) = entry else {
                        panic!("{entry:?}");
                    };
                    let before = self.terms.insert(from, term);
                    assert!(before < Some(term), "{term:?} arrives after {before:?}");
                    self.heard.push(from);
                }
                FrameVerdict::Continue
            }
            Ok(Received::Greeting) => FrameVerdict::Continue,
            Ok(Received::Elsewhere(core)) => {
                out.hand_over(connection, core, ());
                FrameVerdict::Defer
            }
            Err(reason) => FrameVerdict::Close(reason),
        };
        self.note(events);
        verdict
    }

    fn on_drained(&mut self, _: Now, _: ConnectionId, _: &mut Outbox<()>) {}

    fn on_closed(
        &mut self,
        now: Now,
        connection: ConnectionId,
        _: &CloseReason,
        _: &mut Outbox<()>,
    ) {
        let mut events = Vec::new();
        self.links.closed(now, connection, &mut events);
        self.note(events);
    }

    fn on_adopted(
        &mut self,
        now: Now,
        connection: ConnectionId,
        _: &ConnectionInfo,
        (): (),
        _: &mut Outbox<()>,
    ) {
        self.counts.moved.update(|count| count + 1);
        self.links.accepted(now, connection);
    }

    fn on_disk(&mut self, _: Now, _: DiskCompletion, _: &mut Outbox<()>) {
        unreachable!("nothing is on disk");
    }

    fn on_message(&mut self, _: Now, _: CoreId, (): (), _: &mut Outbox<()>) {
        unreachable!("cores of a node say nothing to each other");
    }

    fn on_outside(&mut self, _: Now, _: &CoreGauges, (): (), _: &mut Outbox<()>) {
        unreachable!("nobody asks from outside");
    }

    fn on_timer(&mut self, now: Now, out: &mut Outbox<()>) {
        self.links.tick(now, out);
    }

    fn next_deadline_ns(&self) -> Option<u64> {
        self.links.deadline_ns()
    }

    fn end_turn(&mut self, now: Now, out: &mut Outbox<()>) {
        self.links.flush(now, out);
    }

    fn on_shutdown(&mut self, _: Now, _: &mut Outbox<()>) {
        unreachable!("processes are killed here");
    }

    fn on_signal(&mut self, _: Now, _: &CoreGauges, _: UserSignal, _: &mut Outbox<()>) {}
}

/// A core hears that another node has registered with so many cores.
struct Registered {
    /// The process that it is for.
    starts: u64,
    place: Place,
    node: usize,
    cores: u16,
}

struct World {
    machines: Machines<Core>,
    prng: Prng,
    starts: Vec<u64>,
    /// Of each process that runs; 0 where there is none.
    cores: Vec<u16>,
    /// By their moments.
    registered: BTreeMap<(u64, u64), Registered>,
    next: u64,
    counts: Rc<Counts>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut prng = Prng::new(seed);
        let mut world = World {
            machines: Machines::new(NODES, WAY_NS, prng.next_u64()),
            prng,
            starts: vec![0; NODES],
            cores: vec![0; NODES],
            registered: BTreeMap::new(),
            next: 0,
            counts: Rc::default(),
        };
        (0..NODES).for_each(|node| world.start(node));
        world
    }

    fn now_ns(&self) -> u64 {
        self.machines.now().monotonic_ns
    }

    /// A process starts. It knows where the others listen, and by and by who has how many cores.
    fn start(&mut self, node: usize) {
        let cores = 1 + self.prng.below(4) as u16;
        self.start_with(node, cores);
    }

    fn start_with(&mut self, node: usize, cores: u16) {
        self.starts[node] += 1;
        self.cores[node] = cores;
        let cores = (0..self.cores[node]).map(|core| self.core(node, CoreId(core)));
        let cores = cores.collect();
        self.machines.start(node, cores);
        for other in (0..NODES).filter(|other| *other != node) {
            self.register(node, other);
            self.register(other, node);
        }
    }

    fn core(&mut self, node: usize, core: CoreId) -> Core {
        let me = Identity {
            cluster: ClusterId([1; 16]),
            node: NodeId(node as i32),
            disk: DiskId([node as u8; 16]),
            starts: self.starts[node],
            core,
            cores: self.cores[node],
        };
        let mut links = Links::new(me, self.prng.next_u64());
        for other in (0..NODES).filter(|other| *other != node && core == CoreId(0)) {
            let address = Network::address(other);
            links.know(self.machines.now(), NodeId(other as i32), address, 1);
        }
        Core {
            links,
            up: BTreeMap::new(),
            control_lanes: Vec::new(),
            ended: Vec::new(),
            heard: Vec::new(),
            terms: BTreeMap::new(),
            counts: Rc::clone(&self.counts),
        }
    }

    /// All cores of one node hear that the other one has registered.
    fn register(&mut self, machine: usize, node: usize) {
        let cores = self.cores[node];
        for core in (0..self.cores[machine]).filter(|_| cores > 0).map(CoreId) {
            let at_ns = self.now_ns() + self.prng.below(50 * MS);
            let registered = Registered {
                starts: self.starts[machine],
                place: Place { machine, core },
                node,
                cores,
            };
            self.next += 1;
            self.registered.insert((at_ns, self.next), registered);
        }
    }

    fn run(&mut self, until_ns: u64) {
        loop {
            let next = self.registered.first_entry();
            let next = next.filter(|it| it.key().0 <= until_ns);
            let next_ns = next.as_ref().map_or(until_ns, |it| it.key().0);
            while self.machines.next(next_ns).is_some() {}
            let Some(next) = next else {
                return;
            };
            let it = next.remove();
            // What was for a process that has ended is for nobody.
            if self.starts[it.place.machine] == it.starts {
                let address = Network::address(it.node);
                self.machines.step(it.place, |core, now, _| {
                    let node = NodeId(it.node as i32);
                    core.links.know(now, node, address, it.cores);
                });
            }
        }
    }

    fn fail_somehow(&mut self) {
        let node = self.prng.below(NODES as u64) as usize;
        match self.prng.below(3) {
            0 if self.cores[node] > 0 => {
                self.cores[node] = 0;
                self.machines.kill(node);
            }
            0 => self.start(node),
            _ => {
                let now_ns = self.now_ns();
                self.machines.network.break_any(now_ns);
            }
        }
    }

    /// The cores of other nodes that have partitions in common with one, out of so many slots.
    fn partners(&self, place: Place) -> BTreeMap<Peer, u64> {
        let others = (0..NODES).filter(|other| *other != place.machine && self.cores[*other] > 0);
        let slots = (0..60).filter(|slot| slot % self.cores[place.machine] == place.core.0);
        let of_slot = |slot: u16| {
            others.clone().map(move |other| {
                let peer = Peer {
                    node: NodeId(other as i32),
                    core: CoreId(slot % self.cores[other]),
                };
                (peer, self.starts[other])
            })
        };
        slots.flat_map(of_slot).collect()
    }
}

#[test]
fn cores_that_have_partitions_in_common_are_linked_by_one_connection_each() {
    let (mut replaced, mut moved) = (0, 0);
    for seed in 0..200 {
        let mut world = World::new(seed);
        while world.now_ns() < QUIET_AT_NS {
            let until_ns = world.now_ns() + 1 + world.prng.below(60 * MS);
            world.run(until_ns);
            world.fail_somehow();
        }
        world.run(END_NS);
        let links = world
            .machines
            .services()
            .map(|(_, core)| core.up.len() + core.control_lanes.len());
        assert_eq!(
            world.machines.network.ends().count(),
            links.sum(),
            "seed {seed}: connections that are no links"
        );
        let places: Vec<Place> = world.machines.services().map(|it| it.0).collect();
        for place in &places {
            let partners = world.partners(*place);
            let greeted = world.machines.step(*place, |core, _, _| {
                for (peer, starts) in &partners {
                    assert_eq!(core.up.get(peer), Some(starts), "seed {seed}: {place:?}");
                    let link = core.links.to(*peer).expect("it is up");
                    link.frame().ballot(Ballot::StaleTerm { term: Epoch(1) });
                }
            });
            greeted.expect("it runs");
        }
        world.run(END_NS + 10 * MS);
        for place in &places {
            let partners = world.partners(*place);
            let core = world.machines.service_mut(*place).expect("it runs");
            core.heard.sort_unstable();
            assert!(
                core.heard.iter().eq(partners.keys()),
                "seed {seed}: {place:?}"
            );
            let ended = (0..NODES as i32).filter(|it| core.ended.contains(it));
            let ended: Vec<i32> = ended.collect();
            let are_gone = (0..NODES).filter(|it| world.cores[*it] == 0);
            let are_gone: Vec<i32> = are_gone.map(|it| it as i32).collect();
            let is_first = place.core == CoreId(0);
            assert!(!is_first || ended == are_gone, "seed {seed}: {place:?}");
            let others = if is_first {
                NODES - 1 - are_gone.len()
            } else {
                0
            };
            assert_eq!(core.control_lanes.len(), others, "seed {seed}: {place:?}");
        }
        replaced += world.counts.replaced.get();
        moved += world.counts.moved.get();
    }
    assert!(replaced > 500 && moved > 500, "{replaced} {moved}");
}

#[test]
fn nodes_that_dial_each_other_at_once_never_lose_each_other() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.run(200 * MS);
        assert_eq!(world.counts.gaps.get(), 0, "seed {seed}");
    }
}

#[test]
fn a_connection_that_was_overtaken_delivers_nothing() {
    const STEP_NS: u64 = 50 * MS;
    const STEPS: u32 = 200;
    const STEPS_WITH_FAULTS: u32 = 40;

    for seed in 0..20 {
        let mut world = World::new(seed);
        let places: Vec<Place> = world.machines.services().map(|it| it.0).collect();
        for step in 1..=STEPS {
            let now_ns = world.now_ns();
            let [from, to] = [0; 2].map(|_| world.prng.below(NODES as u64) as usize);
            if step <= STEPS_WITH_FAULTS {
                let network = &mut world.machines.network;
                network.stall_new_connections(now_ns, from, to, now_ns + STEP_NS);
            }

            // The cores check the order of what they receive.
            for place in &places {
                world.machines.step(*place, |core, _, _| {
                    for peer in core.up.keys() {
                        let term = Epoch(step);
                        let link = core.links.to(*peer).expect("it is up");
                        link.frame().ballot(Ballot::StaleTerm { term });
                    }
                });
            }
            world.run(now_ns + STEP_NS);
        }

        for (place, core) in world.machines.services() {
            let partners = world.partners(place);
            let is_linked = partners.keys().all(|peer| core.up.contains_key(peer));
            assert!(is_linked, "seed {seed}: {place:?}");
        }
    }
}

#[test]
fn with_range_slots_two_nodes_keep_at_most_as_many_links_as_they_have_cores() {
    let mut world = World::new(1);
    (0..NODES).for_each(|node| {
        world.machines.kill(node);
    });
    world.cores.fill(0);
    world.start_with(0, 23);
    world.start_with(1, 24);
    for (kinds, data_lanes) in [(SlotKinds::Both, 23 * 24), (SlotKinds::Range, 23 + 24 - 1)] {
        for place in Vec::from_iter(world.machines.services().map(|(place, _)| place)) {
            let other = world.cores[1 - place.machine];
            let planned = world
                .machines
                .step(place, |core, now, _| core.links.plan(now, kinds, &[other]));
            assert_eq!(planned, Some(Ok(())));
        }
        world.run(world.now_ns() + 1500 * MS);
        assert_eq!(
            world.machines.network.ends().count(),
            2 * (data_lanes + 1),
            "{kinds:?}"
        );
    }
}
