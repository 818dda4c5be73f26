//! What the core has itself: its replicas, on core 0 the control plane, and who can be reached.

use std::collections::{BTreeMap, BTreeSet};

use crate::ControlPlane;
use crate::Replicas;
use crate::generations::Generations;
use highwater_base::mutants::mutant;
use highwater_base::{CoreId, NodeId};
use highwater_consensus::{Incarnation, Message, Partition};
use highwater_links::{Identity, Peer, Process};
use highwater_membership::{Fence, Report};
use highwater_peer::PartitionMap;
use highwater_store::{LogId, StoreEvent};

use crate::disputes::Disputes;
use crate::early_leads::EarlyLeads;
use crate::effect::{Mail, Step};
use crate::producer_repair::ProducerRepairs;
use crate::receiving::LogLimit;
use crate::repair::Repairs;
use crate::replicator::Tuning;
use crate::sweep::Sweep;

/// A log that is a replica.
#[derive(Debug)]
struct Opened {
    partition: Partition,
    is_complete: bool,
    /// The generation of the sweep that its replica knows; 0 while it has no replica.
    seen: u64,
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
    pub logs: PartitionMap<LogId>,
    /// By the number of the log.
    opened: Vec<Option<Opened>>,
    /// Cores of other nodes that are linked to this one.
    pub peers: BTreeMap<Peer, Process>,
    pub sweep: Sweep,
    pub early_leads: EarlyLeads,
    /// Replicas that a reassignment adds.
    pub arriving: BTreeSet<LogId>,
    pub log_limit: LogLimit,
    /// See [`Mail::MayJoin`].
    pub may_join: bool,
    /// Logs with holes.
    pub repairs: Repairs,
    pub producer_repairs: ProducerRepairs,
    pub generations: Generations,
    pub disputes: Disputes,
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
    pub fn new(
        me: Identity,
        metadata: Partition,
        control: Option<ControlPlane>,
        tuning: Tuning,
    ) -> Local {
        Local {
            me,
            metadata,
            control,
            replicas: Replicas::with_window(tuning.window_bytes),
            sweep: Sweep::new(tuning.logs_per_turn),
            arriving: BTreeSet::new(),
            early_leads: EarlyLeads::default(),
            member: None,
            logs: PartitionMap::default(),
            opened: Vec::new(),
            peers: BTreeMap::new(),
            log_limit: LogLimit::default(),
            may_join: false,
            repairs: Repairs::default(),
            producer_repairs: ProducerRepairs::default(),
            generations: Generations::default(),
            disputes: Disputes::default(),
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

    pub fn open<M>(
        &mut self,
        step: &mut Step<'_, M>,
        partition: Partition,
        log: LogId,
        is_complete: bool,
    ) {
        self.logs.insert(partition, log);
        *highwater_store::log_table::entry(&mut self.opened, log) = Some(Opened {
            partition,
            is_complete,
            seen: 0,
        });
        if !step.store.holes(log).is_empty() {
            self.repairs.note(log);
        }
        self.producer_repairs.check(step.store, log);
        self.generations.check(step.store, log);
        // Before this process has joined, the sweep of its registration starts the replica.
        self.refresh(step, log);
    }

    pub fn close(&mut self, log: LogId) {
        if let Some(opened) = self.opened.get_mut(log.0 as usize).and_then(Option::take) {
            self.logs.remove(&opened.partition);
            self.replicas.remove(log);
            self.arriving.remove(&log);
            self.repairs.forget(log);
            self.producer_repairs.forget(log);
            self.generations.forget(log);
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
            self.sweep.begin();
        }
    }

    /// Refreshes as many logs as this turn still allows.
    pub fn continue_sweep<M>(&mut self, step: &mut Step<'_, M>) {
        while let Some(log) = self.sweep.take_next(step.now, self.opened.len()) {
            self.refresh(step, LogId(log as u32));
        }
    }

    /// The log of a partition, once its replica knows of all changes. There is none before this process has
    /// joined, because it does not know yet what it may promise.
    pub fn replica_of<M>(&mut self, step: &mut Step<'_, M>, partition: Partition) -> Option<LogId> {
        self.member?;
        let log = *self.logs.get(&partition)?;
        self.refresh(step, log);
        Some(log)
    }

    /// Whether a log's replica does not know the present link to `peer`, the core of `node` that has it
    /// too.
    pub fn is_stale(&self, log: LogId, node: NodeId, peer: Option<Peer>) -> bool {
        let opened = self.opened.get(log.0 as usize).and_then(Option::as_ref);
        opened.is_some_and(|it| self.sweep.has_missed(it.seen, node, peer))
    }

    #[inline]
    fn refresh<M>(&mut self, step: &mut Step<'_, M>, log: LogId) {
        let generation = self.sweep.generation();
        if let Some((me, opened)) = self.member.zip(self.opened[log.0 as usize].as_mut())
            && opened.seen < generation
        {
            let missed = Opened {
                seen: std::mem::replace(&mut opened.seen, generation),
                ..*opened
            };
            self.catch_up(step, me, log, &missed);
        }
    }

    /// Tells a replica what has changed since the generation that it has seen, or starts it.
    fn catch_up<M>(
        &mut self,
        step: &mut Step<'_, M>,
        me: Incarnation,
        log: LogId,
        opened: &Opened,
    ) {
        let Opened {
            partition,
            is_complete,
            seen,
        } = *opened;
        if seen == 0 {
            let promised = step.cluster.partition(partition).map(|it| it.epoch);
            self.replicas.add(
                step.store,
                log,
                me,
                promised.unwrap_or_default(),
                is_complete,
            );
        }
        for &node in self.sweep.registrations.keys() {
            let peer = self.peer_with(step, node, partition);
            if !self.sweep.has_missed(seen, node, peer) {
                continue;
            }
            self.replicas.peer_down(step.store, log, node);
            let process = peer.and_then(|peer| self.peers.get(&peer));
            if let Some(member) = process.and_then(|it| member_of(step, node, *it)) {
                self.replicas
                    .peer_up(step.now, step.store, log, member, &mut self.out);
            }
        }
        self.replicas.check_quorum(step.store, log, &mut self.out);
        if seen == 0 || seen < self.sweep.controller {
            self.assign(step, partition);
        }
    }

    /// Whether any core of a node can be reached.
    pub fn reaches(&self, node: NodeId) -> bool {
        self.peers.keys().any(|peer| peer.node == node)
    }

    /// The metadata says who leads a partition.
    pub fn assign<M>(&mut self, step: &mut Step<'_, M>, partition: Partition) {
        if let Some(log) = self.replica_of(step, partition)
            && let Some(assignment) = step.cluster.partition(partition)
        {
            match assignment.is_arriving(self.me.node) {
                true => self.arriving.insert(log),
                false => self.arriving.remove(&log),
            };
            self.replicas
                .assign(step.now, step.store, log, assignment, &mut self.out);

            if let Some((sender, lead)) =
                self.early_leads
                    .take_due(step.now, partition, assignment.version)
            {
                self.message(step, sender, partition, Message::Lead(lead));
            }
        }
    }

    /// The preferred replica of a partition is to lead it.
    pub fn transfer_leadership<M>(&mut self, step: &mut Step<'_, M>, partition: Partition) {
        if let Some(log) = self.replica_of(step, partition)
            && let Some(assignment) = step.cluster.partition(partition)
        {
            let (now, epoch, out) = (step.now, assignment.epoch, &mut self.out);
            self.replicas
                .transfer_leadership(now, step.store, log, epoch, out);
        }
    }

    /// A new controller needs to hear what the replicas have reported to the former one.
    pub fn resend_reports(&mut self) {
        self.sweep.controller = self.sweep.begin();
    }

    pub fn fence<M>(&mut self, step: &mut Step<'_, M>, fences: &[Fence]) {
        for fence in fences {
            // Before it has applied its registration a core promises nothing: it is asked again.
            if let Some(log) = self.replica_of(step, fence.partition) {
                let out = &mut self.out;
                let asked = (fence.epoch, fence.version);
                self.replicas.fence(step.store, log, asked, out);
            }
        }
    }

    /// The controller has to know something.
    pub fn report<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, report: Report) {
        match &mut self.control {
            Some(control) => {
                control.report(step.now, (step.store, step.cluster), report, &mut self.out)
            }
            None => step
                .out
                .mail(CoreId(0), Mail::Report(Box::new(report)).into()),
        }
    }

    pub fn handle<M>(&mut self, step: &mut Step<'_, M>, event: &StoreEvent) {
        self.repairs.handle(step.now, event);
        self.handle_generation_event(step, event);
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
