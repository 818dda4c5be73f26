//! The control plane of a node, on core 0: its replica of the metadata log, its vote for the leader of that
//! log, its membership, and the controller while this node is the active one.
//!
//! ```text
//!  other nodes ──▶ Elector ── leads ────▶ metadata replica ── records ──▶ host's image
//!                  Member ─── reports ──▶ Controller ◀─────── applied ───────┘
//! ```

pub(crate) mod doubts;
mod election;
mod joining;
mod role;
pub(crate) mod upgrade;
mod voters;

use highwater_base::time::earliest;
use highwater_base::{Epoch, NodeId, Now, Offset, Position};
use highwater_consensus::{Ballot, Choice, Elector, Incarnation, Message, Partition, QuorumState};
use highwater_membership::{
    Change, Cluster, Member, MemberState, Order, Output, Record, Registration, Report,
};
use highwater_store::{LogId, Store, StoreEvent};

use crate::control_plane::doubts::Doubts;
use crate::control_plane::joining::Joining;
use crate::control_plane::role::ControllerRole;
use crate::control_plane::voters::VoterUpkeep;
use crate::{Batches, ControlMessage, CorruptBatch, Effect, Outbox, Replicas, Sent, ToSend};

/// What a process knows when it starts.
#[derive(Clone, Debug)]
pub struct ControlPlaneStart {
    pub registration: Registration,
    /// Its last durable vote, and the nodes whose replicas of the metadata log count.
    pub state: QuorumState,
    /// Whether its metadata log has all that it ever acknowledged.
    pub is_complete: bool,
    pub election: highwater_consensus::Timing,
    pub controller_timing: highwater_membership::Timing,
    /// Fresh randomness.
    pub seed: u64,
}

/// See the module.
#[derive(Debug)]
pub struct ControlPlane {
    /// The process as a replica of the metadata log, by the starts of its disk: it is not registered yet.
    pub(crate) me: Incarnation,
    pub(crate) log: LogId,
    pub(crate) replicas: Replicas,
    pub(crate) elector: Elector,
    pub(crate) member: Member,
    pub(crate) joining: Joining,
    pub(crate) controller_timing: highwater_membership::Timing,
    pub(crate) office: ControllerRole,
    /// Its elections in a row after which it did not become the active controller in time.
    failed_activations: u32,
    pub(crate) upkeep: VoterUpkeep,
    /// The lease that was over when the controller had something to do: it waits for another one.
    outlived_ns: Option<u64>,
    /// Who leads the metadata log, and since which term.
    leader: Option<(Epoch, NodeId)>,
    /// A new controller drops reports until it is active, which its first order shows.
    owes_reports: bool,
    /// Nodes whose processes are known to have ended.
    pub(crate) ended: Vec<NodeId>,
    pub(crate) choices: Vec<Choice>,
    /// Where the metadata log of the controller begins.
    start_at: Option<Offset>,
    pub(crate) doubts: Doubts,
}

fn position(store: &Store, log: LogId) -> Position {
    Position {
        epoch: store.last_epoch(log).unwrap_or_default(),
        end: store.log_end(log),
    }
}

impl ControlPlane {
    /// A process has started and recovered its metadata log.
    #[must_use]
    pub fn new(now: Now, store: &Store, log: LogId, start: ControlPlaneStart) -> ControlPlane {
        let me = Incarnation {
            node: start.registration.node,
            registration: start.registration.starts,
        };
        let last_epoch = store.last_epoch(log).unwrap_or_default();
        let mut joining = Joining::default();
        joining.note_durable(&start.state);
        let mut elector = Elector::new(
            now.monotonic_ns,
            (me.node, start.registration.disk),
            (start.state, last_epoch),
            start.election,
            start.seed,
        );
        elector.set_tail_in_doubt(store.is_tail_in_doubt(log));
        let mut replicas = Replicas::default();
        replicas.add(store, log, me, elector.term(), start.is_complete);
        ControlPlane {
            me,
            log,
            replicas,
            elector,
            joining,
            member: Member::new(start.registration),
            controller_timing: start.controller_timing,
            office: ControllerRole::None,
            failed_activations: 0,
            upkeep: VoterUpkeep::default(),
            outlived_ns: None,
            leader: None,
            owes_reports: false,
            ended: Vec::new(),
            choices: Vec::new(),
            start_at: None,
            doubts: Doubts::default(),
        }
    }

    /// The metadata log.
    #[must_use]
    pub fn log(&self) -> LogId {
        self.log
    }

    /// What this process is to its cluster.
    #[must_use]
    pub fn state(&self) -> MemberState {
        self.member.state()
    }

    /// As [`Member::heard_ns`].
    #[must_use]
    pub fn heard_ns(&self) -> Option<u64> {
        self.member.heard_ns()
    }

    /// As [`Member::is_informed`].
    #[must_use]
    pub fn is_informed(&self, applied: Offset) -> bool {
        self.member.is_informed(applied)
    }

    /// Whether this node is the controller.
    #[must_use]
    pub fn is_controller(&self) -> bool {
        matches!(self.office, ControllerRole::Active(_))
    }

    /// The latest term of the metadata log that this node has heard of, or has voted in.
    #[must_use]
    pub fn term(&self) -> Epoch {
        self.elector.term()
    }

    /// Whether the metadata log takes records here.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.replicas.leads(self.log).is_some()
    }

    /// Whether every other node that can be reached has the metadata up to there.
    #[must_use]
    pub fn is_known_everywhere(&self, upto: Offset) -> bool {
        self.replicas.is_known_everywhere(self.log, upto)
    }

    /// Whether every other voter has the metadata up to there.
    #[must_use]
    pub fn is_known_to_voters(&self, upto: Offset) -> bool {
        self.replicas.is_known_to_voters(self.log, upto)
    }

    /// The node that leads the metadata log, as far as this one knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.leader.map(|it| it.1)
    }

    /// Another node can be reached; `starts` as it says in its greeting.
    pub fn peer_up(
        &mut self,
        now: Now,
        store: &mut Store,
        (node, starts): (NodeId, u64),
        out: &mut Outbox,
    ) {
        let peer = Incarnation {
            node,
            registration: starts,
        };
        self.ended.retain(|ended| *ended != node);
        self.replicas.peer_up(now, store, self.log, peer, out);
        if self.leader() == Some(node) {
            out.effects.push(Effect::ResendReports);
        }
        let voters = ControlMessage::Voters(self.voters().clone());
        self.send(node, voters, out);
    }

    /// Another node cannot be reached any more. `has_ended`: it refuses connections, so its process is
    /// gone.
    pub fn peer_down(&mut self, now: Now, store: &Store, node: NodeId, has_ended: bool) {
        self.replicas.peer_down(store, self.log, node);
        if !has_ended {
            return;
        }
        self.ended.push(node);
        if let ControllerRole::Active(controller) = &mut self.office {
            controller.lost(node);
        }
        if self.leader() == Some(node) {
            self.elector.lost(now.monotonic_ns, node);
        }
    }

    /// Another node's replica of the metadata log has sent a message.
    pub fn receive_replica(
        &mut self,
        now: Now,
        store: &mut Store,
        from: Incarnation,
        message: Message,
        out: &mut Outbox,
    ) {
        match &message {
            Message::Lead(lead) => self.hear(now, store, (lead.epoch, from.node), out),
            Message::Commit { epoch, .. } => self.hear(now, store, (*epoch, from.node), out),
            Message::Ack(_)
            | Message::Outbid { .. }
            | Message::Confirm { .. }
            | Message::Confirmed { .. } => {}
        }
        self.replicas.receive(store, self.log, from, message, out);
        self.handle_notices(now, store, out);
    }

    /// The leader of the metadata log has sent batches.
    ///
    /// # Errors
    /// As [`Replicas::take`].
    pub fn take(
        &mut self,
        now: Now,
        store: &mut Store,
        batches: Batches<'_>,
        out: &mut Outbox,
    ) -> Result<(), CorruptBatch> {
        self.hear(now, store, (batches.epoch, batches.leader.node), out);
        let taken = self.replicas.take(now, store, self.log, batches, out);
        self.handle_notices(now, store, out);
        taken
    }

    /// Somebody leads the metadata log.
    fn hear(&mut self, now: Now, store: &mut Store, leader: (Epoch, NodeId), out: &mut Outbox) {
        let elector = &mut self.elector;
        elector.hear(now.monotonic_ns, leader.0, &mut self.choices);
        if leader.0 < elector.term() {
            return;
        }
        self.choose(now, store, out);
        self.follow(leader, out);
    }

    fn follow(&mut self, leader: (Epoch, NodeId), out: &mut Outbox) {
        if self.leader.is_none_or(|known| known.0 < leader.0) {
            self.turn_to(leader, out);
        }
    }

    /// Sends this controller the reports that the former one had: at once, and again at its first order,
    /// because a controller drops reports until it is active.
    fn turn_to(&mut self, leader: (Epoch, NodeId), out: &mut Outbox) {
        self.leader = Some(leader);
        self.member.follow(Some(leader.1));
        self.owes_reports = true;
        out.effects.push(Effect::ResendReports);
    }

    /// The control plane of another node has sent something.
    pub fn receive(
        &mut self,
        now: Now,
        store: &mut Store,
        cluster: &Cluster,
        (from, message): (NodeId, ControlMessage),
        out: &mut Outbox,
    ) {
        match message {
            ControlMessage::Ballot(ballot) => {
                let position = position(store, self.log);
                let (now_ns, elector) = (now.monotonic_ns, &mut self.elector);
                elector.receive(now_ns, from, ballot, position, &mut self.choices);
                let is_followed = elector.term();
                self.choose(now, store, out);
                if let Ballot::Heartbeat { term, .. } = ballot
                    && term >= is_followed
                {
                    self.follow((term, from), out);
                }
                self.handle_notices(now, store, out);
            }
            ControlMessage::Voters(voters) => {
                self.elector.hear_of_voters(&voters, &mut self.choices);
                self.choose(now, store, out);
                self.handle_notices(now, store, out);
            }
            ControlMessage::Report(report) => {
                self.handle_report(now, (store, cluster), report, out)
            }
            ControlMessage::Order(order) => self.handle_order(from, order, out),
        }
    }

    /// Tells the controller something; who it is now.
    pub fn report(
        &mut self,
        now: Now,
        known: (&Store, &Cluster),
        report: Report,
        out: &mut Outbox,
    ) {
        match self.leader() {
            Some(leader) if leader == self.me.node => self.handle_report(now, known, report, out),
            Some(leader) => {
                let report = ControlMessage::Report(report);
                self.send(leader, report, out);
            }
            None => {}
        }
    }

    /// The controller hears something, if it is this node.
    fn handle_report(
        &mut self,
        now: Now,
        (store, cluster): (&Store, &Cluster),
        report: Report,
        out: &mut Outbox,
    ) {
        let mut outputs = Vec::new();
        // Whoever may have been replaced does not know what was decided.
        let is_latest = now.monotonic_ns < self.lease_until_ns();
        if let ControllerRole::Active(controller) = &mut self.office {
            if let Report::Heartbeat {
                from, sent_at_ns, ..
            } = report
                && is_latest
            {
                let upto = store.committed_end(self.log);
                let heard = Order::Heard { sent_at_ns, upto };
                outputs.push(Output::Send(from.node, heard));
            }
            controller.receive(now.monotonic_ns, cluster, report, &mut outputs);
        }
        self.order(now, outputs, out);
    }

    fn order(&mut self, now: Now, outputs: Vec<Output>, out: &mut Outbox) {
        for output in outputs {
            match output {
                Output::Write(record) => {
                    out.effects.push(Effect::Write(record));
                }
                Output::ElectedInDoubt(it) => self.doubts.add(now.wall_ms, it),
                Output::Send(node, order) if node == self.me.node => {
                    self.handle_order(node, order, out);
                }
                Output::Send(node, order) => {
                    self.send(node, ControlMessage::Order(order), out);
                }
            }
        }
    }

    /// Sends a message to the control plane of another node. It may be lost.
    pub(crate) fn send(&self, to: NodeId, message: ControlMessage, out: &mut Outbox) {
        let (log, sent) = (self.log, Sent::Control(Box::new(message)));
        out.to_send.push(ToSend { to, log, sent });
    }

    fn handle_order(&mut self, from: NodeId, order: Order, out: &mut Outbox) {
        if self.leader() == Some(from) && std::mem::take(&mut self.owes_reports) {
            out.effects.push(Effect::ResendReports);
        }
        self.member.receive(&order);
        if let Order::Fence(fences) = order {
            out.effects.push(Effect::Fence(fences));
        }
    }

    /// The next record of the metadata log is committed and was applied.
    pub fn applied(
        &mut self,
        now: Now,
        cluster: &Cluster,
        record: &Record,
        change: Option<Change>,
        out: &mut Outbox,
    ) {
        self.member.applied(cluster);
        if let Some(Change::Registered(_) | Change::Removed(_)) = change {
            self.upkeep.check_at_ns = 0;
        }
        if let Record::ControllerElected { node, term } = record {
            if let ControllerRole::Elected { term: own, .. } = self.office
                && (own, self.me.node) == (*term, *node)
            {
                self.activate(now, cluster, out);
            }
            // Now it listens, whenever this node has heard of it.
            if self.leader.is_none_or(|known| known.0 <= *term) {
                self.turn_to((*term, *node), out);
            }
        } else if let (
            ControllerRole::AwaitsUpgrade { .. } | ControllerRole::Upgrading,
            Some(Change::Finalized),
        ) = (&self.office, change)
        {
            self.activate(now, cluster, out);
        } else if let ControllerRole::Active(controller) = &mut self.office {
            controller.applied(now.monotonic_ns, cluster, record, change);
        }
    }

    /// There is a new partition: a controller looks for a leader if it has none.
    pub fn created(&mut self, now: Now, cluster: &Cluster, partition: Partition) {
        if let ControllerRole::Active(controller) = &mut self.office {
            controller.ensure_leader(now.monotonic_ns, cluster, partition);
        }
    }

    /// The host has appended a record.
    pub fn appended(&mut self) {
        self.replicas.appended(self.log);
    }

    /// The disk has taken what it was to keep, or has not.
    pub fn persisted(
        &mut self,
        now: Now,
        store: &mut Store,
        (state, is_durable): (&QuorumState, bool),
        out: &mut Outbox,
    ) {
        let (now_ns, position) = (now.monotonic_ns, position(store, self.log));
        match is_durable {
            true => {
                self.joining.note_durable(state);
                let choices = &mut self.choices;
                self.elector.persisted(now_ns, state, position, choices);
            }
            false => self.elector.not_persisted(now_ns),
        }
        self.choose(now, store, out);
        self.handle_notices(now, store, out);
    }

    /// Something has happened to the metadata log.
    pub fn handle(&mut self, now: Now, store: &mut Store, event: &StoreEvent, out: &mut Outbox) {
        self.replicas.handle(store, event, out);
        self.handle_notices(now, store, out);
    }

    /// Does what is due. `is_healthy`: see [`Report::Heartbeat`].
    pub fn tick(
        &mut self,
        now: Now,
        store: &mut Store,
        cluster: &Cluster,
        is_healthy: bool,
        out: &mut Outbox,
    ) {
        let now_ns = now.monotonic_ns;
        let position = position(store, self.log);
        self.elector.tick(now_ns, position, &mut self.choices);
        self.choose(now, store, out);
        if let Some((_, report)) = self.member.tick(now_ns, is_healthy) {
            self.report(now, (store, cluster), report, out);
        }
        // Whoever may have been replaced disturbs nobody.
        let lease_until_ns = self.lease_until_ns();
        let outlived_ns = (now_ns >= lease_until_ns).then_some(lease_until_ns);
        let outlived_ns = std::mem::replace(&mut self.outlived_ns, outlived_ns);
        if let ControllerRole::Active(controller) = &mut self.office
            && self.outlived_ns.is_none()
        {
            if let Some(since_ns) = outlived_ns.filter(|it| *it > 0) {
                // It heard no majority since then, so the fault was probably its own.
                controller.excuse(now_ns, now_ns - since_ns);
            }
            let mut outputs = Vec::new();
            controller.tick(now_ns, cluster, &mut outputs);
            self.order(now, outputs, out);
            self.maintain_voters(now, store, cluster, out);
        }
        self.replicas.tick(now, store, out);
        self.handle_notices(now, store, out);
    }

    /// Gives followers of the metadata log what they lack. What is in front of the controller's log goes
    /// here too when this node has applied it, which it has up to `applied`.
    pub fn end_turn(
        &mut self,
        now: Now,
        store: &mut Store,
        (cluster, applied): (&Cluster, Offset),
        out: &mut Outbox,
    ) {
        self.join(now, store, (cluster, applied), out);
        if let Some(offset) = self.start_at.filter(|offset| *offset <= applied) {
            store.follow_log_start(self.log, offset);
            self.start_at = (store.log_start(self.log) < offset).then_some(offset);
        }
        self.replicas.end_turn(now, store, out);
        self.handle_notices(now, store, out);
    }

    /// Until when no other node can lead the metadata log; 0 where this one does not.
    fn lease_until_ns(&self) -> u64 {
        self.elector.lease_until_ns().unwrap_or(0)
    }

    /// When [`ControlPlane::tick`] has something to do.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        let controller = match &self.office {
            ControllerRole::Active(_) if self.outlived_ns == Some(self.lease_until_ns()) => None,
            ControllerRole::Active(controller) => controller.deadline_ns(),
            ControllerRole::None
            | ControllerRole::Elected { .. }
            | ControllerRole::AwaitsUpgrade { .. }
            | ControllerRole::Upgrading => None,
        };
        let deadlines = [
            controller,
            Some(self.elector.deadline_ns()),
            self.member.deadline_ns(),
            self.replicas.deadline_ns(),
        ];
        earliest(deadlines)
    }
}
