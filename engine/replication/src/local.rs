//! What the core has itself: its replicas, on core 0 the control plane, and who can be reached.

use std::collections::BTreeMap;

use crate::ControlPlane;
use crate::Replicas;
use highwater_base::mutants::mutant;
use highwater_base::{CoreId, LookupMap, NodeId};
use highwater_consensus::{Incarnation, Partition};
use highwater_links::{Identity, Peer, Process};
use highwater_membership::{Fence, Report};
use highwater_store::{LogId, StoreEvent};

use crate::effect::{Mail, Step};
use crate::producer_repair::ProducerRepairs;
use crate::receiving::LogLimit;
use crate::repair::Repairs;

/// A log that is a replica.
#[derive(Debug)]
struct Opened {
    partition: Partition,
    is_complete: bool,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Local {
    pub me: Identity,
    pub metadata: Partition,
    pub control: Option<ControlPlane>,
    pub replicas: Replicas,
    /// This process in the cluster, once this core has applied its registration. Before that it has no
    /// replicas, for it does not know what they may promise.
    pub member: Option<Incarnation>,
    pub logs: LookupMap<Partition, LogId>,
    /// By the number of the log.
    opened: Vec<Option<Opened>>,
    /// Cores of other nodes that are linked to this one.
    peers: BTreeMap<Peer, Process>,
    /// The protocol version of the link to each of them.
    pub versions: BTreeMap<Peer, u16>,
    pub log_limit: LogLimit,
    /// See [`Mail::MayJoin`].
    pub may_join: bool,
    /// Logs with holes.
    pub repairs: Repairs,
    pub producer_repairs: ProducerRepairs,
    /// What replicas and control plane want, until the replicator has done it.
    pub out: crate::Outbox,
}

/// A process as a member of the cluster, if it is the one that has registered last for its node.
pub(crate) fn member_of<M>(
    step: &Step<'_, M>,
    node: NodeId,
    process: Process,
) -> Option<Incarnation> {
    let known = step.cluster.node(node)?;
    let registered = Process {
        disk: known.registration.disk,
        starts: known.registration.starts,
    };
    (registered == process || mutant("C04")).then_some(known.incarnation)
}

impl Local {
    pub fn new(me: Identity, metadata: Partition, control: Option<ControlPlane>) -> Local {
        Local {
            me,
            metadata,
            control,
            replicas: Replicas::default(),
            member: None,
            logs: LookupMap::default(),
            opened: Vec::new(),
            peers: BTreeMap::new(),
            versions: BTreeMap::new(),
            log_limit: LogLimit::default(),
            may_join: false,
            repairs: Repairs::default(),
            producer_repairs: ProducerRepairs::default(),
            out: crate::Outbox::default(),
        }
    }

    /// The partition that a log is a replica of.
    pub fn partition_of(&self, log: LogId) -> Option<Partition> {
        if self.control.as_ref().is_some_and(|it| it.log() == log) {
            return Some(self.metadata);
        }
        let opened = self.opened.get(log.0 as usize)?.as_ref()?;
        Some(opened.partition)
    }

    /// The log here of a partition.
    pub fn log_of(&self, partition: Partition) -> Option<LogId> {
        match &self.control {
            Some(control) if partition == self.metadata => Some(control.log()),
            _ => self.logs.get(&partition).copied(),
        }
    }

    /// The other nodes that have a partition.
    pub fn nodes_with<M>(&self, step: &Step<'_, M>, partition: Partition) -> Vec<NodeId> {
        let others = |node: &NodeId| *node != self.me.node;
        if partition == self.metadata {
            // All of them follow its log.
            let nodes = step.cluster.nodes().map(|known| known.incarnation.node);
            return nodes.filter(others).collect();
        }
        let assignment = step.cluster.partition(partition);
        let nodes = assignment.into_iter().flat_map(|it| it.replicas());
        nodes.filter(others).collect()
    }

    /// The core of another node that has its replica of a partition.
    pub fn peer_with<M>(
        &self,
        step: &Step<'_, M>,
        node: NodeId,
        partition: Partition,
    ) -> Option<Peer> {
        let core = match partition == self.metadata {
            true => CoreId(0),
            false => step.cluster.core_of(partition, node)?,
        };
        Some(Peer { node, core })
    }

    fn logs(&self) -> Vec<(Partition, LogId)> {
        let logs = self.logs.iter();
        let mut logs: Vec<_> = logs.map(|(partition, log)| (*partition, *log)).collect();
        logs.sort_unstable();
        logs
    }

    pub fn open<M>(
        &mut self,
        step: &mut Step<'_, M>,
        partition: Partition,
        log: LogId,
        is_complete: bool,
    ) {
        self.logs.insert(partition, log);
        let at = log.0 as usize;
        if self.opened.len() <= at {
            self.opened.resize_with(at + 1, || None);
        }
        self.opened[at] = Some(Opened {
            partition,
            is_complete,
        });
        if !step.store.holes(log).is_empty() {
            self.repairs.note(log);
        }
        self.producer_repairs.check(step.store, log);
        if let Some(me) = self.member {
            self.activate_replica(step, me, (partition, log));
        }
    }

    pub fn close(&mut self, log: LogId) {
        if let Some(opened) = self.opened[log.0 as usize].take() {
            self.logs.remove(&opened.partition);
            self.replicas.remove(log);
            self.repairs.forget(log);
            self.producer_repairs.forget(log);
        }
    }

    /// The registration of this process is applied here.
    pub fn join<M>(&mut self, step: &mut Step<'_, M>) {
        let process = Process {
            disk: self.me.disk,
            starts: self.me.starts,
        };
        let me = member_of(step, self.me.node, process);
        let me = me.filter(|_| self.may_join || mutant("C25"));
        // A later process that has registered for this node ends this one: see `MemberState::Replaced`.
        if let Some(me) = me.filter(|_| self.member.is_none()) {
            self.member = Some(me);
            for opened in self.logs() {
                self.activate_replica(step, me, opened);
            }
        }
    }

    /// A log is a replica from now on, and knows who leads it and who can be reached.
    fn activate_replica<M>(
        &mut self,
        step: &mut Step<'_, M>,
        me: Incarnation,
        (partition, log): (Partition, LogId),
    ) {
        let assignment = step.cluster.partition(partition);
        let promised = assignment.map(|it| it.epoch).unwrap_or_default();
        let opened = self.opened[log.0 as usize].as_ref();
        let is_complete = opened.is_some_and(|it| it.is_complete);
        self.replicas
            .add(step.store, log, me, promised, is_complete);
        for (peer, process) in self.peers.clone() {
            self.introduce(step, (partition, log), peer, process);
        }
        self.assign(step, partition);
    }

    /// A replica learns that another one can be reached, if that core has it and its process has
    /// registered.
    fn introduce<M>(
        &mut self,
        step: &mut Step<'_, M>,
        (partition, log): (Partition, LogId),
        peer: Peer,
        process: Process,
    ) {
        let has_it = self.peer_with(step, peer.node, partition) == Some(peer);
        if let Some(member) = member_of(step, peer.node, process).filter(|_| has_it) {
            let out = &mut self.out;
            self.replicas
                .peer_up(step.now, step.store, log, member, out);
        }
    }

    /// Whether any core of a node can be reached.
    pub fn reaches(&self, node: NodeId) -> bool {
        self.peers.keys().any(|peer| peer.node == node)
    }

    /// Of every node that can be reached, one core that can.
    pub fn one_core_each(&self) -> Vec<Peer> {
        let mut peers: Vec<Peer> = self.peers.keys().copied().collect();
        peers.dedup_by_key(|peer| peer.node);
        peers
    }

    pub fn peer_up<M>(&mut self, step: &mut Step<'_, M>, peer: Peer, process: Process) {
        self.peers.insert(peer, process);
        if let Some(control) = self.control.as_mut().filter(|_| peer.core == CoreId(0)) {
            let starts = process.starts;
            control.peer_up(step.now, step.store, (peer.node, starts), &mut self.out);
        }
        if self.member.is_some() {
            for opened in self.logs() {
                self.introduce(step, opened, peer, process);
            }
        }
    }

    pub fn peer_down<M>(&mut self, step: &mut Step<'_, M>, peer: Peer) {
        self.peers.remove(&peer);
        self.versions.remove(&peer);
        if let Some(control) = self.control.as_mut().filter(|_| peer.core == CoreId(0)) {
            control.peer_down(step.now, step.store, peer.node, false);
        }
        for (partition, log) in self.logs() {
            if self.peer_with(step, peer.node, partition) == Some(peer) {
                self.replicas.peer_down(step.store, log, peer.node);
            }
        }
    }

    /// Another node has registered: its replicas are those of a new process, and may be on other cores.
    pub fn reintroduce<M>(&mut self, step: &mut Step<'_, M>, node: NodeId) {
        if self.member.is_none() {
            return;
        }
        let its = self.peers.iter().filter(|(peer, _)| peer.node == node);
        let its: Vec<(Peer, Process)> = its.map(|(peer, process)| (*peer, *process)).collect();
        for opened in self.logs() {
            self.replicas.peer_down(step.store, opened.1, node);
            for (peer, process) in &its {
                self.introduce(step, opened, *peer, *process);
            }
        }
    }

    /// The metadata says who leads a partition.
    pub fn assign<M>(&mut self, step: &mut Step<'_, M>, partition: Partition) {
        if self.member.is_some()
            && let Some(log) = self.logs.get(&partition)
            && let Some(assignment) = step.cluster.partition(partition)
        {
            let out = &mut self.out;
            self.replicas
                .assign(step.now, step.store, *log, assignment, out);
        }
    }

    /// The preferred replica of a partition is to lead it.
    pub fn transfer_leadership<M>(&mut self, step: &mut Step<'_, M>, partition: Partition) {
        if let Some(log) = self.logs.get(&partition)
            && let Some(assignment) = step.cluster.partition(partition)
        {
            let (now, epoch, out) = (step.now, assignment.epoch, &mut self.out);
            self.replicas
                .transfer_leadership(now, step.store, *log, epoch, out);
        }
    }

    pub fn assign_all<M>(&mut self, step: &mut Step<'_, M>) {
        for (partition, _) in self.logs() {
            self.assign(step, partition);
        }
    }

    pub fn fence<M>(&mut self, step: &mut Step<'_, M>, fences: &[Fence]) {
        for fence in fences {
            // Before it has applied its registration a core promises nothing: it is asked again.
            if let (Some(_), Some(log)) = (self.member, self.logs.get(&fence.partition)) {
                let out = &mut self.out;
                let asked = (fence.epoch, fence.version);
                self.replicas.fence(step.store, *log, asked, out);
            }
        }
    }

    /// The controller has to know something.
    pub fn report<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, report: Report) {
        match &mut self.control {
            Some(control) => {
                control.report(step.now, (step.store, step.cluster), report, &mut self.out)
            }
            None => step.out.mail(CoreId(0), Mail::Report(report).into()),
        }
    }

    pub fn handle<M>(&mut self, step: &mut Step<'_, M>, event: &StoreEvent) {
        self.repairs.handle(step.now, event);
        if let StoreEvent::LogStart { log, .. } | StoreEvent::Truncated { log, .. } = *event
            && self.partition_of(log).is_some_and(|it| it != self.metadata)
        {
            self.producer_repairs.check(step.store, log);
        }
        if let Some(control) = &mut self.control {
            control.handle(step.now, step.store, event, &mut self.out);
        }
        let out = &mut self.out;
        self.replicas.handle(step.store, event, out);
    }
}
