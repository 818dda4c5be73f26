//! See the crate.

use std::net::SocketAddr;

use highwater_base::prng::Prng;
use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now};
use highwater_consensus::VoterSet;
use highwater_peer::{Entries, Entry, Frame, FrameError, Hello, Lane, PROTOCOL};
use highwater_port::{
    CloseKind, CloseReason, ConnectError, ConnectFailure, ConnectionId, Outbox, SendPiece,
};

use crate::admission::{Admission, Rejection};
use crate::link::Link;
use crate::redial::Redial;

/// A connection on which nobody has said who he is by then is closed.
const GREETING_MS: u64 = 5_000;
/// Nodes whose last rejection is remembered. Beyond that, the oldest one may be reported again.
const REPORTED_MAX: usize = 64;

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
    /// It can be reached.
    Up { peer: Peer, process: Process },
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
    peer: Peer,
    /// Where it listens, if it is to be dialled.
    address: Option<SocketAddr>,
    redial: Redial,
    link: Option<Link>,
    has_ended: bool,
}

/// A connection whose other end has not said who it is.
#[derive(Debug)]
struct Greeting {
    connection: ConnectionId,
    /// Whom this core has dialled. Who dials speaks first.
    dialled: Option<Peer>,
    until_ns: u64,
}

/// See the crate.
#[derive(Debug)]
pub struct Links {
    me: Identity,
    /// A few; they are searched.
    known: Vec<Known>,
    greetings: Vec<Greeting>,
    admission: Admission,
    /// The last rejection that was reported for a node, until that node is linked.
    reported: Vec<(NodeId, String)>,
    prng: Prng,
}

impl Links {
    #[must_use]
    pub fn new(me: Identity, seed: u64) -> Links {
        Links {
            admission: Admission::new(me.node, me.disk),
            me,
            known: Vec::new(),
            greetings: Vec::new(),
            reported: Vec::new(),
            prng: Prng::new(seed),
        }
    }

    fn known(&mut self, peer: Peer) -> Option<&mut Known> {
        self.known.iter_mut().find(|known| known.peer == peer)
    }

    /// Another node listens here, with so many cores. Those that have partitions in common with this core
    /// are dialled until they are linked.
    pub fn know(&mut self, now: Now, node: NodeId, address: SocketAddr, cores: u16) {
        assert!(node != self.me.node, "a node has no link to itself");
        let (core, common) = (self.me.core.0, common_divisor(self.me.cores, cores));
        let is_wanted = |other: u16| other < cores && other % common == core % common;
        for known in &mut self.known {
            if known.peer.node == node && !is_wanted(known.peer.core.0) {
                known.address = None;
            }
        }
        for core in (0..cores).filter(|other| is_wanted(*other)).map(CoreId) {
            let known = self.known_or_new(Peer { node, core });
            if known.address != Some(address) {
                known.address = Some(address);
                if known.link.is_none() {
                    known.redial = Redial::now(now);
                }
            }
        }
    }

    /// A node has left for good: it is dialled no more, and may come back with another disk.
    pub fn forget(&mut self, node: NodeId) {
        self.admission.forget(node);
        let known = self
            .known
            .iter_mut()
            .filter(|known| known.peer.node == node);
        known.for_each(|known| known.address = None);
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

    fn known_or_new(&mut self, peer: Peer) -> &mut Known {
        let known = self.known.iter().position(|known| known.peer == peer);
        let at = known.unwrap_or_else(|| {
            self.known.push(Known {
                peer,
                address: None,
                redial: Redial::default(),
                link: None,
                has_ended: false,
            });
            self.known.len() - 1
        });
        &mut self.known[at]
    }

    /// What is to go to a core, if it can be reached. It goes at the end of the turn.
    pub fn to(&mut self, peer: Peer) -> Option<&mut Link> {
        self.known(peer)?.link.as_mut()
    }

    /// More than half of these have to agree on everything that is decided. One that comes with another
    /// disk lacks what it has voted and acknowledged: it is turned away. Who was not known yet is dialled:
    /// it may be the one that lets this node in.
    pub fn know_voters(&mut self, now: Now, voters: &VoterSet) {
        self.admission.know_voters(voters);
        let (me, voters) = (self.me.node, voters.voters.iter());
        for voter in voters.filter(|voter| voter.node != me) {
            let mut known = self.known.iter();
            let is_dialled = known.any(|it| it.peer.node == voter.node && it.address.is_some());
            if !is_dialled {
                self.know(now, voter.node, voter.address, 1);
            }
        }
    }

    /// Whether more than half of the voters can be reached, with this node if it is one.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        let is_linked = |node: NodeId| {
            let mut known = self.known.iter();
            known.any(|known| known.peer.node == node && known.link.is_some())
        };
        let voters = self.admission.voters();
        let there = voters.filter(|node| *node == self.me.node || is_linked(*node));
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
        let dialled = self.known.iter().filter(|known| known.address.is_some());
        let dials = dialled.filter_map(|known| known.redial.due_ns);
        let greetings = self.greetings.iter().map(|greeting| greeting.until_ns);
        let links = self.known.iter().filter_map(|known| known.link.as_ref());
        let links = links.map(Link::deadline_ns);
        dials.chain(greetings).chain(links).min()
    }

    /// Dials who is due, says that this end is there, and closes connections on which nobody speaks.
    pub fn tick<M>(&mut self, now: Now, out: &mut Outbox<M>) {
        for known in &mut self.known {
            let is_due = known
                .redial
                .due_ns
                .is_some_and(|due_ns| now.reached(due_ns));
            if let Some(address) = known.address.filter(|_| is_due) {
                known.redial.due_ns = None;
                out.connect(address, ticket(known.peer));
            }
            if let Some(link) = &mut known.link {
                link.tick(now, out);
                if now.reached(link.silent_at_ns) {
                    // Until it is closed nobody has to look again.
                    link.silent_at_ns = u64::MAX;
                    let reason = "the other node is silent";
                    out.close(link.connection, lost(reason));
                }
            }
        }
        while let Some(late) = self.take_greeting(|it| now.reached(it.until_ns)) {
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
        if let Some(peer) = greeting.dialled {
            self.dial_again(now, peer);
        }
    }

    /// A core that was dialled was not reached. It is dialled again, if it is not linked by now.
    fn dial_again(&mut self, now: Now, peer: Peer) -> Option<&mut Known> {
        let known = self.known.iter_mut().find(|known| known.peer == peer);
        let known = known.expect("whoever was dialled is known");
        if known.link.is_some() {
            return None;
        }
        known.redial.fail(now, &mut self.prng);
        Some(known)
    }

    /// The peer listener has accepted a connection, or another core has handed one over.
    pub fn accepted(&mut self, now: Now, connection: ConnectionId) {
        self.greet(now, connection, None);
    }

    fn greet(&mut self, now: Now, connection: ConnectionId, dialled: Option<Peer>) {
        self.greetings.push(Greeting {
            connection,
            dialled,
            until_ns: now.plus_ms(GREETING_MS),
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
        let peer = peer_of(ticket);
        match connected {
            Ok(connection) => {
                if self.admission.reached(peer.node)
                    && self.reported.iter().all(|it| it.0 != peer.node)
                {
                    self.report(peer.node, Rejection::Silent(peer.node).to_string(), events);
                }
                self.say_hello(connection, peer, out);
                self.greet(now, connection, Some(peer));
            }
            Err(error) => {
                self.admission.unreachable(peer.node);
                if let Some(known) = self.dial_again(now, peer)
                    && error.cause == ConnectFailure::Refused
                    && peer.core == CoreId(0)
                    && !known.has_ended
                {
                    known.has_ended = true;
                    events.push(Event::Ended(peer.node));
                }
            }
        }
    }

    fn hello(&self, to: Peer) -> Hello {
        let me = &self.me;
        Hello {
            cluster: me.cluster,
            node: me.node,
            to: to.node,
            disk: me.disk,
            starts: me.starts,
            core: me.core,
            to_core: to.core,
            cores: me.cores,
            protocol: PROTOCOL,
            features: 0,
            credentials: Vec::new(),
            recorded_disks: self.admission.recorded_disks(to.node),
            history: self.admission.history(to.node),
        }
    }

    fn say_hello<M>(&self, connection: ConnectionId, to: Peer, out: &mut Outbox<M>) {
        let (mut frame, mut bytes) = (Frame::default(), out.take_bytes());
        frame.hello(&self.hello(to));
        frame.finish(&mut bytes);
        out.send(connection, SendPiece::Bytes(bytes));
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
        let mut links = links.filter_map(|known| Some((known.peer, known.link.as_mut()?)));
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

    /// Reports why there is no link to a node, unless the reason is the same as last time.
    fn report(&mut self, node: NodeId, why: String, events: &mut Vec<Event>) -> CloseReason {
        if !self.reported.iter().any(|it| it.0 == node && it.1 == why) {
            self.reported.retain(|it| it.0 != node);
            if self.reported.len() == REPORTED_MAX {
                self.reported.remove(0);
            }
            self.reported.push((node, why.clone()));
            events.push(Event::Stranger(why.clone()));
        }
        CloseReason::new(why)
    }

    /// Checks the disk and the history of a node that has the right cluster id.
    fn admit<M>(
        &mut self,
        greeting: &Greeting,
        (peer, theirs): (Peer, &Hello),
        out: &mut Outbox<M>,
        events: &mut Vec<Event>,
    ) -> Result<(), CloseReason> {
        let had_history = self.admission.knows_history();
        // An older release dials nodes that it is going to reject, but responds only to those that it
        // admits.
        let is_conclusive = greeting.dialled.is_some() || theirs.history.is_some();
        let admitted = self
            .admission
            .admit(&self.hello(peer), theirs, is_conclusive);
        if admitted.is_ok() && (is_conclusive || had_history) {
            self.reported.retain(|it| it.0 != peer.node);
        }
        if !had_history && self.admission.knows_history() {
            // These links were admitted when no history was known. They are checked again when redialled.
            for link in self.known.iter().filter_map(|known| known.link.as_ref()) {
                out.close(link.connection, lost("the cluster is founded already"));
            }
        }
        let are_first = self.me.core == CoreId(0) && peer.core == CoreId(0);
        admitted.map_err(|rejection| {
            if greeting.dialled.is_none() && theirs.understands_rejection() {
                // The other node derives the same reason from this greeting, and logs it.
                self.say_hello(greeting.connection, peer, out);
            }
            match rejection {
                // Normal for a moment whenever founders start. A founder that stays silent is reported.
                Rejection::Waiting { .. } => lost(&rejection.to_string()),
                // Only the greeting between the cores 0 stops a founding, so only that one is reported.
                Rejection::MyDisk(_) if !are_first => lost(&rejection.to_string()),
                _ => self.report(peer.node, rejection.to_string(), events),
            }
        })
    }

    /// The other end says who it is. Another core of this node, if it is for that.
    fn meet<M>(
        &mut self,
        now: Now,
        greeting: &Greeting,
        frame: &[u8],
        out: &mut Outbox<M>,
        events: &mut Vec<Event>,
    ) -> Result<Option<CoreId>, CloseReason> {
        let mut lane = Lane::default();
        let first = lane
            .decode(frame)
            .and_then(|mut entries| entries.take_next());
        let theirs = match first {
            Ok(Some(Entry::Hello(hello))) => hello,
            Ok(_) => {
                return Err(CloseReason::new(
                    "a connection between nodes begins with a greeting",
                ));
            }
            Err(error) => return Err(refusal(&error)),
        };
        let peer = Peer {
            node: theirs.node,
            core: theirs.core,
        };
        let mine = self.hello(greeting.dialled.unwrap_or(peer));
        let version = mine.agree(&theirs).map_err(|stranger| {
            if greeting.dialled.is_none() {
                // It has the same reason in its log then.
                self.say_hello(greeting.connection, peer, out);
            }
            self.report(mine.to, stranger.to_string(), events)
        })?;
        if theirs.to_core != self.me.core || greeting.dialled.is_some_and(|it| it != peer) {
            let is_here = greeting.dialled.is_none() && theirs.to_core.0 < self.me.cores;
            // A node that starts may have fewer cores than its last registration says.
            let missing = || CloseReason::new("it is for a core that this node does not have");
            return is_here.then_some(Some(theirs.to_core)).ok_or_else(missing);
        }
        self.admit(greeting, (peer, &theirs), out, events)?;
        let dialled_by = greeting.dialled.map_or(theirs.node, |_| self.me.node);
        let process = Process {
            disk: theirs.disk,
            starts: theirs.starts,
        };
        let link = Link::new(greeting.connection, dialled_by, (process, version), now);
        let known = self.known_or_new(peer);
        if known.link.as_ref().is_some_and(|old| !link.replaces(old)) {
            return Err(CloseReason::new(
                "there is another connection between these cores",
            ));
        }
        if let Some(old) = known.link.replace(link) {
            out.close(old.connection, lost("a later connection replaces it"));
            events.push(Event::Down(peer));
        }
        known.has_ended = false;
        known.redial = Redial::default();
        events.push(Event::Up { peer, process });
        if greeting.dialled.is_none() {
            self.say_hello(greeting.connection, peer, out);
        }
        Ok(None)
    }

    /// A connection is gone.
    pub fn closed(&mut self, now: Now, connection: ConnectionId, events: &mut Vec<Event>) {
        if let Some(greeting) = self.take_greeting(|it| it.connection == connection) {
            self.miss(now, &greeting);
            return;
        }
        let is_its = |link: &mut Link| link.connection == connection;
        for known in &mut self.known {
            if known.link.take_if(is_its).is_some() {
                known.redial = Redial::now(now);
                events.push(Event::Down(known.peer));
            }
        }
    }
}

/// A dial is known by who is dialled.
fn ticket(peer: Peer) -> u64 {
    (peer.node.0 as u64) << 16 | u64::from(peer.core.0)
}

fn peer_of(ticket: u64) -> Peer {
    Peer {
        node: NodeId((ticket >> 16) as i32),
        core: CoreId(ticket as u16),
    }
}

/// The largest one of two numbers of cores. A partition's core on a node is its slot modulo their count,
/// so two cores have partitions in common when this divides the difference of their numbers.
fn common_divisor(one: u16, other: u16) -> u16 {
    let (mut larger, mut smaller) = (one.max(1), other.max(1));
    while smaller > 0 {
        (larger, smaller) = (smaller, larger % smaller);
    }
    larger
}

/// Nothing that is on its way on the connection is waited for.
fn lost(why: &str) -> CloseReason {
    CloseReason::of(CloseKind::Network, why)
}

fn refusal(error: &FrameError) -> CloseReason {
    CloseReason::new(error.to_string())
}
