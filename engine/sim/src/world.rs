//! A run: a node, clients and faults until a moment, then only what has to come to its end.

use std::collections::BTreeMap;
use std::fmt;

use highwater_base::prng::Prng;
use highwater_base::{CoreId, Now};
use highwater_client::calls::CreateTopic;
use highwater_client::group::Assignor;
use highwater_port::ConnectionId;

use crate::client::administrator::Administrator;
use crate::client::committer::{Committer, group_of};
use crate::client::member::{GROUP, Member};
use crate::client::producer::Writer;
use crate::client::reader::Follower;
use crate::client::{Client, Role, TOPIC, new_topic};
use crate::core::Input;
use crate::counts::Counts;
use crate::events::{Event, Events};
use crate::network::Link;
use crate::node::Node;
use crate::oracle::Oracle;
use crate::oracle::records::Totals;
use crate::plan::{Kind, Plan};
use crate::scene::Scene;

const MS: u64 = 1_000_000;
/// The wall clock in the beginning.
const WALL_MS: i64 = 1_700_000_000_000;
/// Faults happen until this moment at the latest.
pub const FAULTS_MS_MAX: u64 = 4_000;
/// So long after the last fault everything has come to its end.
const SETTLE_MS: u64 = 120_000;
/// The node has deleted by then what is too old.
const RETENTION_LAG_MS: u64 = 500;
/// `retention.ms` of the topic is less, where records get too old.
const RETENTION_MS_MAX: u64 = 500;

/// The end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    pub totals: Totals,
    pub counts: Counts,
    /// Of everything that happened: the same seed has the same.
    pub trace_hash: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report {
            totals,
            counts,
            trace_hash,
        } = self;
        write!(out, "{totals}; {counts}; trace {trace_hash:016x}")
    }
}

/// See the module.
pub struct World {
    pub(crate) plan: Plan,
    pub(crate) scene: Scene,
    /// How long things take.
    pub(crate) prng: Prng,
    /// What goes wrong, and when.
    pub(crate) faults: Prng,
    pub(crate) starts: Prng,
    pub(crate) events: Events,
    pub(crate) node: Node,
    /// Those that are left out have their places.
    pub(crate) clients: Vec<Option<Client>>,
    pub(crate) links: BTreeMap<ConnectionId, Link>,
    pub(crate) next_link: u64,
    pub(crate) mail_at_ns: BTreeMap<(CoreId, CoreId), u64>,
    /// How far the wall clock is off.
    pub(crate) clock_error_ms: i64,
    /// No fault begins from here on, and no new record is sent.
    pub(crate) quiet_at_ns: u64,
    partitions: i32,
    trace_hash: u64,
}

/// Runs a seed.
///
/// # Panics
/// When something that has to hold does not.
#[must_use]
pub fn run(plan: &Plan) -> Report {
    let mut world = World::new(plan);
    world.run_for_settling(World::is_settled);
    let deleted_at_ns = world.scene.now.monotonic_ns + RETENTION_LAG_MS * MS;
    world.run_for_settling(|world| world.scene.now.reached(deleted_at_ns));
    // Everything that is stored, read by somebody who knows of no promise.
    let fresh = world.scene.oracle.records.afresh();
    let promised = std::mem::replace(&mut world.scene.oracle.records, fresh);
    world.clients.fill_with(|| None);
    let mut prng = Prng::new(plan.seed);
    let reader = Box::new(Follower::new(&mut prng));
    world.add_client(Some(Client::new(None, reader, prng)));
    world.run_for_settling(|world| world.unfinished().is_empty());
    let totals = world.scene.oracle.records.verify(&promised);
    world.scene.counts.replayed_bytes = world.node.replayed_bytes;
    world.scene.counts.expired_records += totals.expired as u64;
    world.survive_rot(plan.seed);
    Report {
        totals,
        counts: world.scene.counts,
        trace_hash: world.trace_hash,
    }
}

impl World {
    fn new(plan: &Plan) -> World {
        let mut prng = Prng::new(plan.seed);
        let node = Node::new(&mut prng);
        let quiet_at_ms = 500 + prng.below(FAULTS_MS_MAX - 500);
        let quiet_at_ms = plan.until_ms.map_or(quiet_at_ms, |it| it.min(quiet_at_ms));
        let mut world = World {
            plan: plan.clone(),
            scene: Scene {
                now: Now {
                    monotonic_ns: MS,
                    wall_ms: WALL_MS,
                },
                is_busy: true,
                calm_from_ns: 0,
                oracle: Oracle::default(),
                counts: Counts::default(),
            },
            prng: Prng::new(prng.next_u64()),
            faults: Prng::new(prng.next_u64()),
            starts: Prng::new(prng.next_u64()),
            events: Events::default(),
            node,
            clients: Vec::new(),
            links: BTreeMap::new(),
            next_link: 0,
            mail_at_ns: BTreeMap::new(),
            clock_error_ms: 0,
            quiet_at_ns: quiet_at_ms * MS,
            partitions: 1 + prng.below(6) as i32,
            trace_hash: 0xcbf2_9ce4_8422_2325,
        };
        world.add_clients(&mut prng);
        world.events.push(MS, Event::Start);
        world.plan_fault();
        world
    }

    /// Draws who takes part. Whoever is left out is drawn as well, so that the others stay the same.
    fn add_clients(&mut self, prng: &mut Prng) {
        let assignors = match prng.below(3) {
            0 => vec![Assignor::Range],
            1 => vec![Assignor::CooperativeSticky],
            _ => vec![Assignor::RoundRobin, Assignor::Range],
        };
        let mut kinds = Vec::new();
        for kind in [Kind::Producers, Kind::Consumers, Kind::Committers] {
            kinds.extend(vec![kind; prng.below(3) as usize]);
        }
        kinds.extend(vec![Kind::Members; prng.below(4) as usize]);
        kinds.extend(vec![Kind::Administrators; prng.below(2) as usize]);
        let mut own = Prng::new(prng.next_u64());
        let creator = Box::new(Writer::new(0, &mut own));
        let topic = self.draw_topic(prng);
        self.add_client(Some(Client::new(Some(topic), creator, own)));
        // Committers look at the offsets of each other, and at those of the members.
        let committers = (1..).zip(&kinds).filter(|it| *it.1 == Kind::Committers);
        let mut groups: Vec<String> = committers.map(|it| group_of(it.0, 0)).collect();
        groups.push(GROUP.to_owned());
        for (number, kind) in (1..).zip(kinds) {
            let mut own = Prng::new(prng.next_u64());
            let role: Box<dyn Role> = match kind {
                Kind::Producers => Box::new(Writer::new(number, &mut own)),
                Kind::Consumers => Box::new(Follower::new(&mut own)),
                Kind::Committers => Box::new(Committer::new(number, groups.clone(), &mut own)),
                Kind::Members => Box::new(Member::new(number, assignors.clone(), &mut own)),
                _ => Box::new(Administrator::new(number)),
            };
            let client = Client::new(None, role, own);
            self.add_client(Some(client).filter(|_| self.plan.has(kind)));
        }
    }

    /// The topic of everybody. In one run of three its records get too old.
    fn draw_topic(&mut self, prng: &mut Prng) -> CreateTopic {
        let mut topic = new_topic(TOPIC, self.partitions);
        let retention_ms = 1 + prng.below(RETENTION_MS_MAX) as i64;
        if prng.chance(1, 3) && self.plan.has(Kind::Retention) {
            self.scene.oracle.records.retention_ms = Some(retention_ms);
            let config = ("retention.ms".to_owned(), retention_ms.to_string());
            topic.configs.push(config);
        }
        topic
    }

    /// A client takes its place, which is empty when it is left out.
    pub(crate) fn add_client(&mut self, client: Option<Client>) {
        let at_ns = self.scene.now.monotonic_ns + self.prng.below(5 * MS);
        if client.is_some() {
            self.events.push(at_ns, Event::Client(self.clients.len()));
        }
        self.clients.push(client);
    }

    fn unfinished(&self) -> Vec<usize> {
        let clients = self.clients.iter().enumerate();
        let unfinished = clients.filter(|(_, it)| it.as_ref().is_some_and(|it| !it.is_done()));
        unfinished.map(|(number, _)| number).collect()
    }

    /// Whether everything that was begun has come to its end.
    fn is_settled(&self) -> bool {
        self.scene.now.monotonic_ns > self.quiet_at_ns
            && self.unfinished().is_empty()
            && self
                .scene
                .oracle
                .groups
                .are_settled(self.partitions as usize)
    }

    /// Lets things happen until all is done, which it is in time.
    pub(crate) fn run_for_settling(&mut self, is_done: impl Fn(&World) -> bool) {
        let from_ns = self.scene.now.monotonic_ns.max(self.quiet_at_ns);
        let deadline_ns = from_ns + SETTLE_MS * MS;
        while !is_done(self) {
            let (at_ns, event) = self.events.pop().expect("clients always have plans");
            assert!(
                at_ns <= deadline_ns,
                "it does not come to its end: clients {:?} have not finished, {:?}",
                self.unfinished(),
                self.scene.oracle.groups
            );
            self.scene.now.monotonic_ns = at_ns;
            // In the end the wall clock stands still: what is there then does not get too old any more.
            let clock_ns = at_ns.min(self.quiet_at_ns);
            self.scene.now.wall_ms = WALL_MS + self.clock_error_ms + (clock_ns / MS) as i64;
            self.scene.oracle.records.age(self.scene.now.wall_ms);
            self.scene.is_busy = at_ns < self.quiet_at_ns;
            self.note(&event);
            self.happen(event);
        }
    }

    /// Remembers an event in the run's hash.
    fn note(&mut self, event: &Event) {
        self.scene.counts.events += 1;
        let at_ns = self.scene.now.monotonic_ns;
        let (kind, detail) = match event {
            Event::Turn(core) => (0, u64::from(core.0)),
            Event::Disk(number) => (1, *number),
            Event::Mail { from, to, .. } => (2, u64::from(from.0) << 16 | u64::from(to.0)),
            Event::ToBroker(_, bytes) => (3, bytes.len() as u64),
            Event::ToClient(_, bytes) => (4, bytes.len() as u64),
            Event::ClosedByClient(id) | Event::ClosedByBroker(id) => (5, id.0),
            Event::Client(client) => (6, *client as u64),
            Event::Fault => (7, 0),
            Event::Start => (8, 0),
            Event::DiskHasRoom => (9, 0),
        };
        for word in [at_ns, kind, detail] {
            self.trace_hash = (self.trace_hash ^ word).wrapping_mul(0x0100_0000_01b3);
        }
        if self.plan.prints {
            let mut text = format!("{event:?}");
            text.truncate(160);
            println!("{:>10} us  {text}", at_ns / 1000);
        }
    }

    pub(crate) fn happen(&mut self, event: Event) {
        match event {
            Event::Turn(core) => self.turn(core),
            Event::Disk(number) => {
                let Some(process) = &mut self.node.process else {
                    unreachable!("requests end with their process");
                };
                let ended = process.queue.end(&mut self.node.disk, number);
                if let Some((core, completion)) = ended {
                    self.arrive(core, Input::Disk(completion));
                }
            }
            Event::Mail { from, to, message } => self.arrive(to, Input::Mail(from, *message)),
            Event::ToBroker(id, bytes) => {
                // The connection may have ended while they were on their way.
                if let Some(core) = self.links.get(&id).and_then(|link| link.core) {
                    self.arrive(core, Input::Bytes(id, bytes));
                }
            }
            Event::ToClient(id, bytes) => {
                let client = self.links.get(&id).map(|link| link.client);
                if let Some(client) = client.and_then(|it| self.clients[it].as_mut()) {
                    client.receive(&mut self.scene, &bytes);
                }
            }
            Event::ClosedByClient(id) => {
                if let Some(core) = self.links.remove(&id).and_then(|link| link.core) {
                    self.close_at(core, id, "the client has closed it");
                }
            }
            Event::ClosedByBroker(id) => {
                let client = self.links.remove(&id).map(|link| link.client);
                if let Some(client) = client.and_then(|it| self.clients[it].as_mut()) {
                    client.disconnect(&mut self.scene);
                }
            }
            Event::Client(client) => self.step_client(client),
            Event::Fault => self.fail_somehow(),
            Event::DiskHasRoom => self.node.disk.full = false,
            Event::Start => self.start(),
        }
    }
}
