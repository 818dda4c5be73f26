//! See the crate.

mod addresses;
mod greeting;
mod lanes;
mod versions;

pub use lanes::Shortage;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use highwater_base::prng::Prng;
use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now};
use highwater_consensus::VoterSet;
use highwater_peer::{Entries, FrameError};
use highwater_port::{CloseKind, CloseReason, ConnectError, ConnectFailure, ConnectionId, Outbox};

use crate::admission::{Admission, Rejection};
use crate::link::{Backlog, Link};
use crate::redial::Redial;

/// A connection on which nobody has said who he is by then is closed.
const GREETING_MS: u64 = 5_000;
/// The default silence after which a control lane is closed. A machine that has lost its power closes no
/// connection, and a new one finds a mended network sooner than a retransmission does (RFC 6298, 5.5).
const TIMEOUT_NS: u64 = 500_000_000;
/// While the control lane to its node is up, a data lane may be silent this many times longer: bulk traffic
/// loses packets, and a new link makes every replica start over.
const DATA_PATIENCE: u64 = 6;

/// Who this core greets others as.
#[derive(Clone, Debug)]
pub struct Identity {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub disk: DiskId,
    pub starts: u64,
    pub core: CoreId,
    pub cores: u16,
}

/// One core of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    pub node: NodeId,
    pub core: CoreId,
}

/// The other end of a link, and what the link is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Target {
    peer: Peer,
    is_control: bool,
}

impl Target {
    fn data(peer: Peer) -> Target {
        Target {
            peer,
            is_control: false,
        }
    }

    fn control(node: NodeId) -> Target {
        let peer = Peer {
            node,
            core: CoreId(0),
        };
        Target {
            peer,
            is_control: true,
        }
    }

    /// Identifies a connection attempt.
    fn ticket(self) -> u64 {
        u64::from(!self.is_control) << 48
            | (self.peer.node.0 as u64) << 16
            | u64::from(self.peer.core.0)
    }

    fn of_ticket(ticket: u64) -> Target {
        let (node, core) = (NodeId((ticket >> 16) as i32), CoreId(ticket as u16));
        Target {
            peer: Peer { node, core },
            is_control: ticket >> 48 == 0,
        }
    }
}

/// A process of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    pub disk: DiskId,
    /// How often one has started on that disk, with this one.
    pub starts: u64,
}

/// What its host has to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The control lane to a node is up, on core 0.
    ControlUp {
        node: NodeId,
        process: Process,
    },
    ControlDown(NodeId),
    /// A core can be sent data.
    Up {
        peer: Peer,
        process: Process,
    },
    /// It cannot any more, or not by the same connection: then [`Event::Up`] follows.
    Down(Peer),
    /// Nobody listens where core 0 of the node should be: its process has ended. Comes once, until that
    /// core is up again.
    Ended(NodeId),
    /// A node that does not belong here has called, or was called: a line for the log.
    Stranger(String),
}

/// What a frame is.
#[derive(Debug)]
pub enum Received<'a> {
    /// The two ends greet each other.
    Greeting,
    /// The connection is for another core of this node. The host hands it over with the frame unread, and
    /// that core has accepted it then.
    Elsewhere(CoreId),
    Entries {
        from: Peer,
        process: Process,
        entries: Entries<'a>,
    },
}

#[derive(Debug)]
struct Known {
    target: Target,
    /// The data lane between two cores 0 is dialled only while their control lane is up.
    is_held: bool,
    /// The two cores share no slots. Only the end that has dialled closes the link, because the other end
    /// may have dialled on newer metadata.
    is_surplus: bool,
    /// Where it listens, if it is to be dialled.
    address: Option<SocketAddr>,
    redial: Redial,
    link: Option<Link>,
    has_ended: bool,
}

impl Known {
    fn dial_at_ns(&self) -> Option<u64> {
        self.redial
            .due_ns
            .filter(|_| self.address.is_some() && !self.is_held)
    }

    /// Takes the link away, and reports that.
    fn take_link(&mut self, events: &mut Vec<Event>) -> Option<Link> {
        self.link.as_ref()?;
        if self.target.is_control {
            events.push(Event::ControlDown(self.target.peer.node));
        } else {
            events.push(Event::Down(self.target.peer));
        }
        self.link.take()
    }
}

/// A connection whose other end has not said who it is.
#[derive(Debug)]
struct Greeting {
    connection: ConnectionId,
    /// Whom this core has dialled. Who dials speaks first.
    dialled: Option<Target>,
    /// The node that its certificate names.
    certified: Option<NodeId>,
    began_ns: u64,
}

impl Greeting {
    fn deadline_ns(&self) -> u64 {
        self.began_ns + GREETING_MS * 1_000_000
    }
}

/// See the crate.
#[derive(Debug)]
pub struct Links {
    me: Identity,
    /// A few; they are searched.
    known: Vec<Known>,
    hosts: BTreeMap<NodeId, addresses::Host>,
    lanes: lanes::Lanes,
    greetings: Vec<Greeting>,
    /// Connections that have lost to a simultaneous dial of the other end, and when they are closed.
    /// The other end closes them first: if this one did, it could see no link at all for a moment.
    superseded: Vec<(ConnectionId, u64)>,
    admission: Admission,
    /// The last rejection that was reported for a node, until that node is linked, and whether it has
    /// recurred since [`Links::take_rejections`].
    reported: Vec<(NodeId, String, bool)>,
    timeout_ns: u64,
    versions: versions::Versions,
    /// Nodes whose control lane is down.
    unreachable: Vec<NodeId>,
    prng: Prng,
}

impl Links {
    #[must_use]
    pub fn new(me: Identity, seed: u64) -> Links {
        Links {
            admission: Admission::new(me.node, me.disk),
            me,
            known: Vec::new(),
            hosts: BTreeMap::new(),
            lanes: lanes::Lanes::default(),
            greetings: Vec::new(),
            superseded: Vec::new(),
            reported: Vec::new(),
            timeout_ns: TIMEOUT_NS,
            versions: versions::Versions::default(),
            unreachable: Vec::new(),
            prng: Prng::new(seed),
        }
    }

    /// Sets the silence after which a control lane is closed.
    #[must_use]
    pub fn with_timeout(self, timeout_ns: u64) -> Links {
        Links { timeout_ns, ..self }
    }

    fn known(&mut self, target: Target) -> Option<&mut Known> {
        self.known.iter_mut().find(|known| known.target == target)
    }

    /// A node has joined with this disk. With another one it lacks what it has acknowledged: nobody may
    /// count on it, and it is turned away.
    pub fn know_disk(&mut self, node: NodeId, disk: DiskId) {
        self.admission.know_disk(node, disk);
    }

    /// Core 0 compares histories from now on. `founders` are the voters that this node was formatted with,
    /// `registered` the disks of the nodes in the committed metadata.
    pub fn know_history(
        &mut self,
        founders: impl Iterator<Item = NodeId>,
        registered: impl Iterator<Item = (NodeId, DiskId)>,
    ) {
        self.admission
            .know_history(founders.collect(), registered.collect());
    }

    fn known_or_new(&mut self, target: Target) -> &mut Known {
        let known = self.known.iter().position(|known| known.target == target);
        let are_first = (self.me.core, target.peer.core) == (CoreId(0), CoreId(0));
        let at = known.unwrap_or_else(|| {
            self.known.push(Known {
                target,
                is_held: are_first && !target.is_control,
                is_surplus: false,
                address: None,
                redial: Redial::default(),
                link: None,
                has_ended: false,
            });
            self.known.len() - 1
        });
        &mut self.known[at]
    }

    /// The link for data to a core, if it is up. What is put there leaves at the end of the turn.
    pub fn to(&mut self, peer: Peer) -> Option<&mut Link> {
        self.known(Target::data(peer))?.link.as_mut()
    }

    /// One of the data lanes to a node.
    pub fn to_any(&mut self, node: NodeId) -> Option<&mut Link> {
        self.known
            .iter_mut()
            .filter(|it| it.target.peer.node == node && !it.target.is_control)
            .find_map(|it| it.link.as_mut())
    }

    /// The control lane to a node, if it is up.
    pub fn control(&mut self, node: NodeId) -> Option<&mut Link> {
        self.known(Target::control(node))?.link.as_mut()
    }

    /// The link that uses a connection.
    pub fn on(&mut self, connection: ConnectionId) -> Option<&mut Link> {
        let mut links = self.known.iter_mut().filter_map(|it| it.link.as_mut());
        links.find(|link| link.connection == connection)
    }

    /// One link to each node that can be reached: the control lane on core 0, a data lane on other cores.
    pub fn one_each(&mut self) -> impl Iterator<Item = (NodeId, &mut Link)> {
        let (is_first, mut seen) = (self.me.core == CoreId(0), Vec::new());
        let lanes = self
            .known
            .iter_mut()
            .filter(move |it| it.target.is_control == is_first);
        let links = lanes.filter_map(|it| Some((it.target.peer.node, it.link.as_mut()?)));
        links.filter(move |(node, _)| {
            let is_new = !seen.contains(node);
            seen.push(*node);
            is_new
        })
    }

    /// Whether the control lane to a node is up.
    #[must_use]
    pub fn reaches(&self, node: NodeId) -> bool {
        let mut known = self.known.iter();
        known.any(|it| it.target == Target::control(node) && it.link.is_some())
    }

    /// The sum over all links to a node.
    #[must_use]
    pub fn backlog(&self, node: NodeId) -> Backlog {
        let known = self.known.iter().filter(|it| it.target.peer.node == node);
        let backlogs = known.filter_map(|it| it.link.as_ref()).map(Link::backlog);
        backlogs.fold(Backlog::default(), |sum, it| Backlog {
            bytes: sum.bytes + it.bytes,
            since_ns: sum.since_ns.into_iter().chain(it.since_ns).min(),
        })
    }

    /// The control lane to a node is down, or up again. Every core has to be told.
    pub fn set_reachable(&mut self, node: NodeId, is_reachable: bool) {
        self.unreachable.retain(|it| *it != node);
        self.unreachable.extend((!is_reachable).then_some(node));
        self.set_timeouts(node);
    }

    fn set_timeouts(&mut self, node: NodeId) {
        let is_reachable = !self.unreachable.contains(&node);
        for known in self
            .known
            .iter_mut()
            .filter(|it| it.target.peer.node == node)
        {
            let is_patient = is_reachable && !known.target.is_control;
            if let Some(link) = &mut known.link {
                link.timeout_ns = self.timeout_ns * if is_patient { DATA_PATIENCE } else { 1 };
            }
        }
    }

    /// A part of a frame has arrived, which is a sign of life too.
    pub fn hear(&mut self, now: Now, connection: ConnectionId) {
        if let Some(link) = self.on(connection) {
            link.hear(now);
        }
    }

    /// This core has not run for so long. That time counts as no other node's silence.
    pub fn excuse(&mut self, now: Now, stall_ns: u64) {
        let links = self.known.iter_mut().filter_map(|it| it.link.as_mut());
        links.for_each(|link| link.excuse(now, stall_ns));
    }

    /// More than half of these have to agree on everything that is decided. One that comes with another
    /// disk lacks what it has voted and acknowledged: it is turned away. Who was not known yet is dialled:
    /// it may be the one that lets this node in.
    pub fn know_voters(&mut self, now: Now, voters: &VoterSet) {
        self.admission.know_voters(voters);
        let (me, voters) = (self.me.node, voters.voters.iter());
        for voter in voters.filter(|voter| voter.node != me) {
            let mut known = self.known.iter();
            let is_dialled =
                known.any(|it| it.target.peer.node == voter.node && it.address.is_some());
            if !is_dialled {
                self.know(now, voter.node, voter.address, 1);
            }
        }
    }

    /// Whether more than half of the voters can be reached, with this node if it is one.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        let voters = self.admission.voters();
        let there = voters.filter(|node| *node == self.me.node || self.reaches(*node));
        2 * there.count() > self.admission.voters().count()
    }

    /// The turn ends.
    pub fn flush<M>(&mut self, now: Now, out: &mut Outbox<M>) {
        let links = self
            .known
            .iter_mut()
            .filter_map(|known| known.link.as_mut());
        links.for_each(|link| link.flush(now, out));
    }

    /// When [`Links::tick`] has something to do.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        let dials = self.known.iter().filter_map(Known::dial_at_ns);
        let greetings = self.greetings.iter().map(Greeting::deadline_ns);
        let links = self.known.iter().filter_map(|known| known.link.as_ref());
        let links = links.map(Link::deadline_ns);
        let superseded = self.superseded.iter().map(|it| it.1);
        dials.chain(greetings).chain(links).chain(superseded).min()
    }

    /// Dials who is due, says that this end is there, and closes connections on which nobody speaks.
    pub fn tick<M>(&mut self, now: Now, out: &mut Outbox<M>) {
        self.dial(now, out);
        for known in &mut self.known {
            if let Some(link) = &mut known.link {
                link.tick(now, out);
                if link.time_out(now) {
                    let reason = "the other node is silent";
                    out.close(link.connection, lost(reason));
                } else if known.is_surplus && link.dialled_by == self.me.node && link.retire() {
                    out.close(link.connection, lost("the two cores share no partitions"));
                }
            }
        }
        self.look_up_names(now, out);
        for (connection, _) in self.superseded.extract_if(.., |it| now.reached(it.1)) {
            out.close(connection, lost("another connection replaces it"));
        }
        while let Some(late) = self.take_greeting(|it| now.reached(it.deadline_ns())) {
            let reason = format!("it has not identified itself within {GREETING_MS} ms");
            out.close(late.connection, CloseReason::new(reason));
            self.miss(now, &late);
        }
    }

    fn take_greeting(&mut self, is_it: impl Fn(&Greeting) -> bool) -> Option<Greeting> {
        let at = self.greetings.iter().position(is_it)?;
        Some(self.greetings.swap_remove(at))
    }

    /// A greeting came to nothing.
    fn miss(&mut self, now: Now, greeting: &Greeting) {
        if let Some(target) = greeting.dialled {
            self.dial_again(now, target);
        }
    }

    /// A core that was dialled was not reached. It is dialled again, if it is not linked by now.
    fn dial_again(&mut self, now: Now, target: Target) -> Option<&mut Known> {
        let known = self.known.iter_mut().find(|known| known.target == target);
        let known = known.expect("whoever was dialled is known");
        if known.link.is_some() {
            return None;
        }
        known.redial.fail(now, &mut self.prng);
        self.hosts.entry(target.peer.node).or_default().is_in_doubt = true;
        Some(known)
    }

    /// The peer listener has accepted a connection, or another core has handed one over.
    pub fn accepted(&mut self, now: Now, connection: ConnectionId) {
        self.greet(now, connection, None);
    }

    fn greet(&mut self, now: Now, connection: ConnectionId, dialled: Option<Target>) {
        self.greetings.push(Greeting {
            connection,
            dialled,
            certified: None,
            began_ns: now.monotonic_ns,
        });
    }

    /// A dial has ended.
    pub fn connected<M>(
        &mut self,
        now: Now,
        ticket: u64,
        connected: Result<ConnectionId, ConnectError>,
        out: &mut Outbox<M>,
        events: &mut Vec<Event>,
    ) {
        let target = Target::of_ticket(ticket);
        let peer = target.peer;
        match connected {
            // A greeting could make the other end switch to this connection: see `greeting`.
            Ok(connection) if self.needs_no_dial(target) => {
                out.close(connection, lost("the other end has connected first"));
            }
            Ok(connection) => {
                if self.admission.reached(now, peer.node)
                    && self.reported.iter().all(|it| it.0 != peer.node)
                {
                    self.report(peer.node, Rejection::Silent(peer.node).to_string(), events);
                }
                self.say_hello(connection, target, out);
                self.greet(now, connection, Some(target));
            }
            Err(error) => {
                self.admission.unreachable(peer.node);
                if let Some(known) = self.dial_again(now, target)
                    && error.cause == ConnectFailure::Refused
                    && target.is_control
                    && !known.has_ended
                {
                    known.has_ended = true;
                    events.push(Event::Ended(peer.node));
                }
            }
        }
    }

    /// A frame has arrived, without its length.
    ///
    /// # Errors
    /// The connection is to be closed; [`Links::closed`] is called then, as for any other.
    pub fn receive<'a, M>(
        &'a mut self,
        now: Now,
        connection: ConnectionId,
        frame: &'a [u8],
        out: &mut Outbox<M>,
        events: &mut Vec<Event>,
    ) -> Result<Received<'a>, CloseReason> {
        if let Some(greeting) = self.take_greeting(|it| it.connection == connection) {
            let met = self.meet(now, &greeting, frame, out, events);
            if met.is_err() {
                self.miss(now, &greeting);
            }
            return met.map(|elsewhere| elsewhere.map_or(Received::Greeting, Received::Elsewhere));
        }
        let links = self.known.iter_mut();
        let mut links = links.filter_map(|known| Some((known.target.peer, known.link.as_mut()?)));
        let Some((from, link)) = links.find(|it| it.1.connection == connection) else {
            // It was replaced while this was on its way.
            return Ok(Received::Greeting);
        };
        link.hear(now);
        match link.lane.decode(frame) {
            Ok(entries) => Ok(Received::Entries {
                from,
                process: link.process,
                entries,
            }),
            Err(error) => Err(refusal(&error)),
        }
    }

    /// A connection is gone.
    pub fn closed(&mut self, now: Now, connection: ConnectionId, events: &mut Vec<Event>) {
        self.superseded.retain(|it| it.0 != connection);
        if let Some(greeting) = self.take_greeting(|it| it.connection == connection) {
            self.miss(now, &greeting);
            return;
        }
        let is_its = |it: &&mut Known| {
            it.link
                .as_ref()
                .is_some_and(|link| link.connection == connection)
        };
        let Some(known) = self.known.iter_mut().find(is_its) else {
            return;
        };
        known.take_link(events);
        known.redial = Redial::now(now);
        if let Target {
            peer,
            is_control: true,
        } = known.target
        {
            self.known_or_new(Target::data(peer)).is_held = true;
        }
    }
}

/// Nothing that is on its way on the connection is waited for.
fn lost(why: &str) -> CloseReason {
    CloseReason::of(CloseKind::Network, why)
}

fn refusal(error: &FrameError) -> CloseReason {
    CloseReason::new(error.to_string())
}
