//! See the crate.

use crate::ControlPlane;
use crate::effect::Channel;
use crate::{Limits, Replicas};
use highwater_base::time::earliest;
use highwater_base::{CoreId, NodeId, Now, Offset};
use highwater_consensus::{Incarnation, Partition, QuorumState, VoterSet};
use highwater_links::{Event, Identity, Links};
use highwater_membership::{Change, Cluster, MemberState, Record, Recovery};
use highwater_port::{ConnectError, ConnectionId};
use highwater_store::LogId;

use crate::control_plane::upgrade::Peers;
use crate::effect::{Effect, Mail, ReplicatorJob, Step};
use crate::gossip::GossipState;
use crate::health::Health;
use crate::in_sync::InSync;
use crate::isolation::{Contact, Isolation};
use crate::local::Local;
use crate::repair::Repaired;

/// What a core knows when its process starts.
#[derive(Debug)]
pub struct Start {
    pub identity: Identity,
    /// The metadata log as a partition.
    pub metadata: Partition,
    /// Core 0 has one.
    pub control: Option<ControlPlane>,
    pub tuning: Tuning,
    /// Fresh randomness.
    pub seed: u64,
}

/// The settings of replication.
#[derive(Clone, Copy, Debug)]
pub struct Tuning {
    /// The controller's lease. The timeouts of links and gossip follow from it.
    pub node_timeout_ns: u64,
    /// Bytes of batches that may be on their way from this core to one node.
    pub window_bytes: usize,
    /// How many logs learn of a changed link in one turn.
    pub logs_per_turn: usize,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            node_timeout_ns: highwater_membership::Timing::default().lease_ns,
            window_bytes: 4 << 20,
            logs_per_turn: 128,
        }
    }
}

/// See the crate.
#[derive(Debug)]
pub struct Replicator {
    pub(crate) links: Links,
    pub(crate) local: Local,
    pub(crate) tuning: Tuning,
    pub(crate) isolation: Isolation,
    pub(crate) health: Health,
    pub(crate) rumours: Option<GossipState>,
    pub(crate) in_sync: InSync,
    /// What the links have to say; empty between calls.
    pub(crate) heard: Vec<Event>,
}

impl Replicator {
    /// A process has started and has recovered no log but that of the metadata.
    #[must_use]
    pub fn new(start: Start) -> Replicator {
        Replicator {
            in_sync: InSync::new(start.identity.cores),
            tuning: start.tuning,
            health: Health::new(start.identity.cores),
            rumours: None,
            links: Links::new(start.identity.clone(), start.seed)
                .with_timeout(start.tuning.node_timeout_ns / 6 * 5),
            local: Local::new(start.identity, start.metadata, start.control, start.tuning),
            isolation: Isolation::default(),
            heard: Vec::new(),
        }
    }

    /// These nodes keep the metadata log, as far as this one knew when it stopped; here they listen. For
    /// core 0: all others learn of nodes by their registrations.
    pub fn know_voters(&mut self, now: Now, voters: &VoterSet) {
        self.links.know_voters(now, voters);
    }

    /// On core 0: see [`Links::know_history`].
    pub fn know_history(&mut self, founders: impl Iterator<Item = NodeId>, cluster: &Cluster) {
        let registrations = cluster.nodes().map(|node| &node.registration);
        let disks = registrations.map(|it| (it.node, it.disk));
        self.links.know_history(founders, disks);
    }

    /// The links, for the host to look after the addresses of other nodes.
    pub fn links(&mut self) -> &mut Links {
        &mut self.links
    }

    /// What this process is to its cluster. Only core 0 knows.
    #[must_use]
    pub fn state(&self) -> Option<MemberState> {
        self.local.control.as_ref().map(ControlPlane::state)
    }

    /// This process as a member of its cluster, once the core has applied its registration.
    #[must_use]
    pub fn member(&self) -> Option<Incarnation> {
        self.local.member
    }

    /// What this core has of partitions, for whoever looks for a fault.
    #[must_use]
    pub fn replicas(&self) -> &Replicas {
        &self.local.replicas
    }

    /// The control plane, on core 0.
    #[must_use]
    pub fn control(&self) -> Option<&ControlPlane> {
        self.local.control.as_ref()
    }

    /// Whether a log takes what clients append, or the metadata log records.
    #[must_use]
    pub fn leads(&self, log: LogId) -> bool {
        match self.local.control.as_ref().filter(|it| it.log() == log) {
            Some(control) => control.leads(),
            None => self.local.replicas.leads(log).is_some(),
        }
    }

    /// Whether consumers may read a log here though another node leads it: it lacks nothing that its leader
    /// had when they met.
    #[must_use]
    pub fn may_be_read(&self, log: LogId) -> bool {
        self.local.replicas.may_be_read(log)
    }

    /// Whether consumers may read a log that is led here at another node, from `offset` on.
    #[must_use]
    pub fn may_be_read_at(&self, log: LogId, node: NodeId, offset: Offset) -> bool {
        self.local.replicas.may_be_read_at(log, node, offset)
    }

    /// Consumers read a log that is led here at another node, which hears at once what is committed.
    pub fn is_read_at(&mut self, log: LogId, node: NodeId) {
        self.local.replicas.is_read_at(log, node);
    }

    /// An operator bounds how fast replicas that come to other nodes are filled.
    pub fn limit(&mut self, limits: Limits) {
        self.local.replicas.limit(limits);
    }

    /// A log of this core is a replica of a partition. `is_complete` as recovery reports it; a log that has
    /// just come to be with its partition lacks nothing.
    pub fn open<M: From<Mail>>(
        &mut self,
        step: &mut Step<'_, M>,
        partition: Partition,
        log: LogId,
        is_complete: bool,
    ) {
        self.local.open(step, partition, log, is_complete);
        self.flush(step);
    }

    /// This core has these partitions, and cannot open their logs.
    pub fn set_offline(&mut self, partitions: Vec<Partition>) {
        self.in_sync.offline = partitions;
    }

    /// The log is gone, with its partition.
    pub fn close(&mut self, log: LogId) {
        self.local.close(log);
    }

    /// There is a new partition, wherever its replicas are: a controller sees to it that it has a leader.
    pub fn created<M>(&mut self, step: &Step<'_, M>, partition: Partition) {
        if let Some(control) = &mut self.local.control {
            control.created(step.now, step.cluster, partition);
        }
    }

    /// The node that leads the metadata log, as far as this one knows. Only core 0 does.
    #[must_use]
    pub fn controller(&self) -> Option<NodeId> {
        self.local.control.as_ref().and_then(ControlPlane::leader)
    }

    /// Whether this node is the controller and knows all of the metadata.
    #[must_use]
    pub fn is_controller(&self) -> bool {
        self.local
            .control
            .as_ref()
            .is_some_and(ControlPlane::is_controller)
    }

    /// A node is to keep the metadata log no more: see [`ControlPlane::release`].
    pub fn release(&mut self, node: NodeId) {
        if let Some(control) = &mut self.local.control {
            control.release(node);
        }
    }

    /// As [`ControlPlane::set_lost_nodes`].
    pub fn set_lost_nodes(&mut self, nodes: Vec<NodeId>) {
        if let Some(control) = &mut self.local.control {
            control.set_lost_nodes(nodes);
        }
    }

    /// As [`ControlPlane::recover`].
    pub fn recover<M>(&mut self, step: &Step<'_, M>, partition: Partition) -> Option<Recovery> {
        self.local
            .control
            .as_mut()?
            .recover(step.now, step.cluster, partition)
    }

    /// The highest version that this node and another one know; `None` when that cannot be reached.
    pub fn version_with(&mut self, node: NodeId) -> Option<u16> {
        self.links.control(node).map(|link| link.version)
    }

    /// The topic of a partition has other settings: its leader may want another quorum.
    pub fn reconfigured<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, partition: Partition) {
        self.local.assign(step, partition);
        self.flush(step);
    }

    /// Sends bytes to the host of another node, which gets an [`Effect::Call`]. False without a link.
    pub fn call(&mut self, node: NodeId, channel: Channel, body: &[u8]) -> bool {
        let link = match channel {
            Channel::Data => self.links.to_any(node),
            Channel::Request(_) | Channel::Reply(_) => self.links.control(node),
        };
        let Some(link) = link else { return false };
        match channel {
            Channel::Data => link.frame().call(body),
            Channel::Request(ticket) => link.frame().request(ticket, body),
            Channel::Reply(ticket) => link.frame().reply(ticket, body),
        }
        true
    }

    /// Asks every node that can be reached whether it is there. [`Effect::Answered`] follows from those
    /// that are.
    pub fn ask(&mut self, question: u64) {
        self.links
            .one_each()
            .for_each(|(_, link)| link.frame().ask(question));
    }

    /// Starts a ReadIndex check. The replica responds with `Notice::Confirmed` if it is still the latest
    /// leader, or with `Notice::Resigns`.
    pub fn confirm<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, log: LogId) {
        let out = &mut self.local.out;
        self.local.replicas.confirm(step.store, log, out);
        self.flush(step);
    }

    /// The host has appended to a log that is led here.
    pub fn appended(&mut self, log: LogId) {
        match self.local.control.as_mut().filter(|it| it.log() == log) {
            Some(control) => control.appended(),
            None => self.local.replicas.appended(log),
        }
    }

    /// The peer listener has accepted a connection, or another core has handed one over with
    /// [`Mail::Connection`].
    pub fn accepted(&mut self, now: Now, connection: ConnectionId) {
        self.links.accepted(now, connection);
    }

    /// A connection that was wanted has come about or not.
    pub fn connected<M: From<Mail>>(
        &mut self,
        step: &mut Step<'_, M>,
        ticket: u64,
        connected: Result<ConnectionId, ConnectError>,
    ) {
        let (now, heard) = (step.now, &mut self.heard);
        self.links
            .connected(now, ticket, connected, step.out, heard);
        self.handle_link_events(step);
    }

    /// A connection between nodes has ended.
    pub fn closed<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, connection: ConnectionId) {
        self.links.closed(step.now, connection, &mut self.heard);
        self.handle_link_events(step);
    }

    /// A part of a frame has arrived on a connection.
    pub fn hear(&mut self, now: Now, connection: ConnectionId) {
        self.links.hear(now, connection);
    }

    /// Another core of this node has sent something.
    pub fn mail<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, mail: Mail) {
        match mail {
            Mail::Fence(fences) => self.local.fence(step, &fences),
            Mail::MayJoin => self.local.may_join = true,
            Mail::ResendReports => self.local.resend_reports(),
            Mail::Contact(contact) => self.set_contact(step, contact),
            Mail::Reachable(node, is_reachable) => self.links.set_reachable(node, is_reachable),
            Mail::InSync(node, state) => step.effects.push_back(Effect::InSync(node, state)),
            Mail::CoreSync(core, state) => self.in_sync.note(core, state),
            Mail::Down(nodes) => step.effects.push_back(Effect::Down(nodes)),
            Mail::CoreHealth(core, condition) => self.health.note(core, condition),
            Mail::Report(report) => self.local.report(step, *report),
            Mail::Connection => unreachable!("it comes with a connection"),
        }
        self.flush(step);
    }

    /// Runs the slice that an [`Effect::NeedsSlice`] has requested.
    pub fn run_slice<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, job: ReplicatorJob) {
        match job {
            ReplicatorJob::Sweep => {
                self.local.sweep.renew_budget();
                self.tick_replicas(step);
            }
            ReplicatorJob::InSyncReport => self.publish_in_sync(step),
        }
        self.flush(step);
    }

    /// The next record of the metadata log is committed, and applied to the cluster of this step.
    pub fn applied<M: From<Mail>>(
        &mut self,
        step: &mut Step<'_, M>,
        record: &Record,
        change: Option<Change>,
    ) {
        if let Some(control) = &mut self.local.control {
            let out = &mut self.local.out;
            control.applied(step.now, step.cluster, record, change, out);
        }
        if let Some(Change::Registered(_) | Change::Removed(_)) = change {
            self.plan_links(step);
        }
        match change {
            Some(Change::Registered(node)) if node == self.local.me.node => {
                let known = step.cluster.node(node).expect("it has registered");
                self.links.know_disk(node, known.registration.disk);
                self.local.join(step);
            }
            Some(Change::Registered(node)) => {
                let known = step.cluster.node(node).expect("it has registered");
                let registration = &known.registration;
                let (address, cores) = (registration.address, registration.cores);
                self.links.know(step.now, node, address, cores);
                self.links.know_disk(node, registration.disk);
                // Its replicas are those of a new process, and may be on other cores.
                let generation = self.local.sweep.begin();
                self.local.sweep.registrations.insert(node, generation);
            }
            Some(Change::Elected(partition) | Change::Reassigned(partition)) => {
                self.local.assign(step, partition);
            }
            Some(Change::Removed(node)) => self.links.forget(node),
            Some(Change::TransferRequested(partition)) => {
                self.local.transfer_leadership(step, partition)
            }
            Some(Change::Controller(_) | Change::Finalized) | None => {}
        }
        if let Some(Change::Registered(_) | Change::Removed(_)) = change {
            self.know_members(step);
        }
        self.flush(step);
    }

    /// [`Effect::Persist`] was carried out, or could not be.
    pub fn persisted<M: From<Mail>>(
        &mut self,
        step: &mut Step<'_, M>,
        state: &QuorumState,
        is_durable: bool,
    ) {
        let control = self.local.control.as_mut();
        let control = control.expect("only core 0 has votes to keep");
        let persisted = (state, is_durable);
        control.persisted(step.now, step.store, persisted, &mut self.local.out);
        self.flush(step);
    }

    /// Does what is due.
    pub fn tick<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        self.excuse_stall(step.now);
        // After a startup, and when the last partition with a modulo slot is deleted.
        if self.links.planned_kinds() != Some(step.cluster.slot_kinds()) {
            self.plan_links(step);
        }
        self.check_health(step);
        self.tick_replicas(step);
        let (now, out) = (step.now, &mut self.local.out);
        self.links.tick(now, step.out);
        if let Some(control) = &mut self.local.control {
            control.tick(now, step.store, step.cluster, self.health.is_healthy(), out);
            if control.awaits_upgrade() {
                let mut nodes = step.cluster.nodes().map(|it| it.incarnation.node);
                let peers = Peers {
                    are_all_linked: nodes
                        .all(|node| node == self.local.me.node || self.links.reaches(node)),
                    older_peer_ns: self.links.older_peer_ns(),
                };
                control.upgrade(now, peers, out);
            }
        }
        self.check_contact(step);
        self.repair(step);
        self.repair_producers(step);
        self.tick_generations(step);
        self.rumours
            .iter_mut()
            .for_each(|it| it.gossip.tick(now.monotonic_ns));
        self.gossip(step);
        self.flush(step);
    }

    fn tick_replicas<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        self.update_windows();
        self.local
            .replicas
            .tick(step.now, step.store, &mut self.local.out);
        if self.local.replicas.has_due_wakes(step.now) {
            step.request_slice(ReplicatorJob::Sweep);
        }
    }

    /// See [`Tuning::logs_per_turn`].
    #[must_use]
    pub fn logs_per_turn(&self) -> usize {
        self.tuning.logs_per_turn
    }

    /// What this core has repaired since the process began.
    #[must_use]
    pub fn repaired(&self) -> Repaired {
        self.local.repairs.repaired
    }

    /// When [`Replicator::tick`] has something to do.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        let control = self.local.control.as_ref();
        let deadlines = [
            self.in_sync_deadline_ns(),
            self.local.sweep.deadline_ns(),
            Some(self.health.deadline_ns()),
            self.rumours.as_ref().map(GossipState::deadline_ns),
            self.links.deadline_ns(),
            self.isolation.deadline_ns(),
            self.local.replicas.deadline_ns(),
            self.local.repairs.deadline_ns(),
            self.local.producer_repairs.deadline_ns(),
            self.local.generations.deadline_ns(),
            control.and_then(ControlPlane::deadline_ns),
        ];
        earliest(deadlines)
    }

    /// Ends a turn: followers get what their logs lack. Empty the queue of effects, then call
    /// [`Replicator::send_frames`].
    pub fn end_turn<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        if self.isolation.contact != Contact::Attached {
            self.check_contact(step);
        }
        self.links.require_version(step.cluster.version());
        self.local.continue_sweep(step);
        // Several turns may end between two looks at the inputs, so only a slice continues a sweep.
        match self.local.sweep.deadline_ns() {
            Some(_) => step.request_slice(ReplicatorJob::Sweep),
            None => self.local.sweep.renew_budget(),
        }
        if self.local.generations.has_work() {
            self.exchange_generations(step);
        }
        let (now, out) = (step.now, &mut self.local.out);
        self.local.replicas.end_turn(now, step.store, out);
        if let Some(control) = &mut self.local.control {
            control.end_turn(now, step.store, (step.cluster, step.applied), out);
            if !self.local.may_join && control.asks_to_join() {
                self.local.may_join = true;
                step.broadcast(self.local.me.cores, &Mail::MayJoin);
            }
        }
        self.flush(step);
    }

    /// Sends the frames of this turn.
    pub fn send_frames<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        self.check_in_sync(step);
        self.links.flush(step.now, step.out);

        // Only a receipt opens a window, and a narrow one can fill before any link has asked for one.
        for node in self.local.replicas.windows.with_lines() {
            if self.links.backlog(node).since_ns.is_none()
                && let Some(link) = self.links.to_any(node)
            {
                link.request_receipt(step.now, step.out);
            }
        }
    }

    /// Whether this is core 0.
    pub(crate) fn is_first(&self) -> bool {
        self.local.me.core == CoreId(0)
    }
}
