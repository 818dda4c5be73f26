//! The first frames of a connection: each end checks the other, and the connection becomes a link.
//!
//! The end that accepts a connection sends on it at once, and lost packets can hold that up for seconds.
//! Meanwhile it may give the connection up and continue on another one. So a link ends the unanswered dials
//! to its target: a dial could bring older frames than those of the link. The exception is a founding,
//! which needs the response to its dial, and during which no partition exists.

use std::collections::BTreeSet;

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, NodeId, Now};
use highwater_peer::{Entry, Frame, Hello, Lane, Stranger};
use highwater_port::{CloseReason, ConnectionId, Outbox, SendPiece};

use super::versions::upgrade_advice;
use super::{Event, Greeting, Links, Peer, Process, Target, lost, refusal};
use crate::admission::Rejection;
use crate::link::Link;
use crate::redial::Redial;

/// Nodes whose last rejection is remembered. Beyond that, the oldest one may be reported again.
const REPORTED_MAX: usize = 64;

impl Links {
    /// A connection that was just announced has the certificate of this node, so it cannot greet as
    /// another.
    pub fn certify(&mut self, connection: ConnectionId, node: NodeId) {
        if let Some(greeting) = self
            .greetings
            .iter_mut()
            .find(|it| it.connection == connection)
        {
            greeting.certified = Some(node);
        }
    }

    /// With `Some`, new links lead only to these nodes and to the metadata voters.
    pub fn restrict_to(&mut self, members: Option<BTreeSet<NodeId>>) {
        self.admission.only_members = members;
    }

    fn hello(&self, target: Target) -> Hello {
        let (me, to) = (&self.me, target.peer);
        Hello {
            cluster: me.cluster,
            node: me.node,
            to: to.node,
            disk: me.disk,
            starts: me.starts,
            core: me.core,
            to_core: to.core,
            cores: me.cores,
            protocol: self.versions.accepted(),
            features: if target.is_control {
                0
            } else {
                Hello::DATA_LANE
            },
            credentials: Vec::new(),
            recorded_disks: self.admission.recorded_disks(to.node),
            history: self.admission.history(to.node),
        }
    }

    pub(super) fn say_hello<M>(&self, connection: ConnectionId, to: Target, out: &mut Outbox<M>) {
        let (mut frame, mut bytes) = (Frame::default(), out.take_bytes());
        frame.hello(&self.hello(to));
        frame.finish(&mut bytes);
        out.send(connection, SendPiece::Bytes(bytes));
    }

    /// Reports why there is no link to a node, unless the reason is the same as last time.
    pub(super) fn report(
        &mut self,
        node: NodeId,
        why: String,
        events: &mut Vec<Event>,
    ) -> CloseReason {
        if let Some(same) = self
            .reported
            .iter_mut()
            .find(|it| it.0 == node && it.1 == why)
        {
            same.2 = true;
        } else {
            self.reported.retain(|it| it.0 != node);
            if self.reported.len() == REPORTED_MAX {
                self.reported.remove(0);
            }
            self.reported.push((node, why.clone(), true));
            events.push(Event::Stranger(why.clone()));
        }
        CloseReason::new(why)
    }

    /// Why nodes were rejected since the last call.
    pub fn take_rejections(&mut self) -> impl Iterator<Item = &str> {
        self.reported
            .iter_mut()
            .filter_map(|it| std::mem::take(&mut it.2).then_some(&it.1[..]))
    }

    /// Checks the cluster, the ids and the release of a node, and returns the version of the link.
    fn agree<M>(
        &mut self,
        now: Now,
        greeting: &Greeting,
        (target, theirs): (Target, &Hello),
        out: &mut Outbox<M>,
        events: &mut Vec<Event>,
    ) -> Result<u16, CloseReason> {
        let mine = self.hello(greeting.dialled.unwrap_or(target));
        let version = mine.agree(theirs).map_err(|stranger| {
            if let Stranger::Older { .. } = stranger {
                self.versions.note_older_peer(now);
            }
            if greeting.dialled.is_none() {
                // It has the same reason in its log then.
                self.say_hello(greeting.connection, target, out);
            }
            self.report(mine.to, stranger.to_string(), events)
        })?;

        if self.versions.needs_upgrade(&mine, theirs) {
            // The peer gets no response: it would accept that, lose the link, and redial without a pause.
            self.versions.note_older_peer(now);
            return Err(self.report(mine.to, upgrade_advice(theirs), events));
        }
        Ok(version)
    }

    /// Checks the disk and the history of a node that has the right cluster id.
    fn admit<M>(
        &mut self,
        greeting: &Greeting,
        (target, theirs): (Target, &Hello),
        out: &mut Outbox<M>,
        events: &mut Vec<Event>,
    ) -> Result<(), CloseReason> {
        let (peer, had_history) = (target.peer, self.admission.knows_history());
        // Only core 0 sends its history, so a dial from another core does not show that its node agrees.
        let is_conclusive = greeting.dialled.is_some() || theirs.history.is_some();
        let admitted = self
            .admission
            .admit(&self.hello(target), theirs, is_conclusive);
        if admitted.is_ok() && (is_conclusive || had_history) {
            self.reported.retain(|it| it.0 != peer.node);
        }
        if !had_history && self.admission.knows_history() {
            // These links were admitted when no history was known. They are checked again when redialled.
            for link in self.known.iter().filter_map(|known| known.link.as_ref()) {
                out.close(link.connection, lost("the cluster is founded already"));
            }
        }
        admitted.map_err(|rejection| {
            if greeting.dialled.is_none() {
                // The other node derives the same reason from this greeting, and logs it.
                self.say_hello(greeting.connection, target, out);
            }
            match rejection {
                // Normal for a moment whenever founders start. A founder that stays silent is reported.
                Rejection::Waiting { .. } => lost(&rejection.to_string()),
                // Only the greeting between the cores 0 stops a founding, so only that one is reported.
                Rejection::MyDisk(_) if !target.is_control => lost(&rejection.to_string()),
                _ => self.report(peer.node, rejection.to_string(), events),
            }
        })
    }

    /// The other end says who it is. Another core of this node, if it is for that.
    pub(super) fn meet<M>(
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
        if let Some(node) = greeting
            .certified
            .filter(|it| *it != theirs.node && !mutant("A09"))
        {
            let why = format!(
                "it claims to be node {}, but has the certificate of node {}",
                theirs.node.0, node.0
            );
            return Err(self.report(node, why, events));
        }
        if self.admission.excludes(&theirs) {
            // It gets no greeting, which would show it the disk ids of members.
            let why = Rejection::NoMember(theirs.node).to_string();
            return Err(self.report(theirs.node, why, events));
        }
        let peer = Peer {
            node: theirs.node,
            core: theirs.core,
        };
        let are_first = (self.me.core, peer.core) == (CoreId(0), CoreId(0));
        let is_control = are_first && theirs.features & Hello::DATA_LANE == 0;
        let target = Target { peer, is_control };
        let version = self.agree(now, greeting, (target, &theirs), out, events)?;
        if theirs.to_core != self.me.core || greeting.dialled.is_some_and(|it| it != target) {
            let is_here = greeting.dialled.is_none() && theirs.to_core.0 < self.me.cores;
            // A node that starts may have fewer cores than its last registration says.
            let missing = || CloseReason::new("it is for a core that this node does not have");
            return is_here.then_some(Some(theirs.to_core)).ok_or_else(missing);
        }
        if !self.has_room_for(target) {
            return Err(lost("this core has reached its limit of data lanes"));
        }
        self.admit(greeting, (target, &theirs), out, events)?;
        let dialled_by = greeting.dialled.map_or(theirs.node, |_| self.me.node);
        let process = Process {
            disk: theirs.disk,
            starts: theirs.starts,
        };
        let link = Link::new(greeting.connection, dialled_by, (process, version), now);
        self.install(now, (target, link), out, events)?;
        if greeting.dialled.is_none() {
            self.say_hello(greeting.connection, target, out);
        }
        Ok(None)
    }

    /// Whether a link makes a dial to its target needless. A founding still needs the response to it.
    pub(super) fn needs_no_dial(&mut self, target: Target) -> bool {
        self.known(target).is_some_and(|it| it.link.is_some())
            && !self.admission.awaits(target.peer.node)
            && !mutant("P55")
    }

    /// Whether this core has greeted a target so recently that the response is probably on its way.
    fn expects_response(&self, now: Now, target: Target) -> bool {
        self.greetings
            .iter()
            .any(|it| it.dialled == Some(target) && !now.reached(it.began_ns + self.timeout_ns))
    }

    /// Ignores the responses to earlier dials of a target that now has a link.
    fn abandon_dials(&mut self, now: Now, target: Target) {
        // A node with a lower id that has stopped waiting for its own dial may be using this one.
        let delay_ns = match target.peer.node < self.me.node {
            true => self.timeout_ns,
            false => 0,
        };
        while self.needs_no_dial(target)
            && let Some(dial) = self.take_greeting(|it| it.dialled == Some(target))
        {
            self.superseded
                .push((dial.connection, now.monotonic_ns + delay_ns));
        }
    }

    /// Makes a connection the link to a target, unless a better one exists. Of two dials that have crossed,
    /// the worse one stays open for a while, because the other end may still be using it.
    fn install<M>(
        &mut self,
        now: Now,
        (target, link): (Target, Link),
        out: &mut Outbox<M>,
        events: &mut Vec<Event>,
    ) -> Result<(), CloseReason> {
        let (peer, process) = (target.peer, link.process);
        // Of two dials that cross, the other end keeps that of the lower id.
        if link.dialled_by > self.me.node && self.expects_response(now, target) {
            return Err(lost("this end has dialled too"));
        }

        let (me, close_at_ns) = (self.me.node, now.monotonic_ns + self.timeout_ns);
        let have_crossed = |loser: &Link, winner: &Link| {
            loser.process == winner.process && loser.dialled_by == me && winner.dialled_by != me
        };
        if let Some(old) = self
            .known_or_new(target)
            .link
            .as_ref()
            .filter(|old| !link.replaces(old))
        {
            if !have_crossed(&link, old) {
                return Err(CloseReason::new(
                    "there is another connection between these cores",
                ));
            }
            self.superseded.push((link.connection, close_at_ns));
            return Ok(());
        }
        match self.known_or_new(target).take_link(events) {
            Some(old) if have_crossed(&old, &link) => {
                self.superseded.push((old.connection, close_at_ns))
            }
            Some(old) => out.close(old.connection, lost("a later connection replaces it")),
            None => {}
        }
        let known = self.known_or_new(target);
        (known.link, known.has_ended, known.redial) = (Some(link), false, Redial::default());
        if target.is_control {
            events.push(Event::ControlUp {
                node: peer.node,
                process,
            });
            let data = self.known_or_new(Target::data(peer));
            data.is_held = false;
            if data.link.as_ref().is_some_and(|old| old.process != process) {
                let old = data.take_link(events).expect("it was there just now");
                out.close(old.connection, lost("its process has ended"));
            }
            if data.link.is_none() {
                data.redial = Redial::now(now);
            }
        } else {
            events.push(Event::Up { peer, process });
        }
        self.abandon_dials(now, target);
        self.set_timeouts(peer.node);
        Ok(())
    }
}
