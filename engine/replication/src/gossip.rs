//! Core 0 takes part in the gossip of its cluster once its process has joined, and tells all cores which
//! nodes are said to be down. The controller hears which nodes answer probes.

use std::time::Duration;

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_gossip::{Gossip, Liveness, Rumour, Status};

use crate::effect::{Effect, Mail, Step};
use crate::replicator::Replicator;

/// See the module.
#[derive(Debug)]
pub(crate) struct GossipState {
    pub gossip: Gossip,
    /// What the cores were told last.
    pub down: Vec<NodeId>,
}

impl GossipState {
    pub fn deadline_ns(&self) -> u64 {
        self.gossip.deadline_ns()
    }
}

impl Replicator {
    /// What is heard of the other nodes. Only core 0 hears anything.
    pub fn rumours(&self) -> impl Iterator<Item = Rumour> {
        self.rumours.iter().flat_map(|it| it.gossip.rumours())
    }

    /// A node has joined or left, this one perhaps.
    pub(crate) fn know_members<M>(&mut self, step: &Step<'_, M>) {
        let Some(me) = self.local.member.filter(|_| self.is_first()) else {
            return;
        };
        let rumours = self.rumours.get_or_insert_with(|| GossipState {
            gossip: Gossip::new(
                self.local.me.cluster,
                me.node,
                me.registration,
                Duration::from_nanos(self.tuning.node_timeout_ns / 3),
            ),
            down: Vec::new(),
        });
        rumours
            .gossip
            .know(step.cluster.nodes().map(|it| it.incarnation.node));
    }

    /// A datagram has arrived.
    pub fn receive_datagram<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, bytes: &[u8]) {
        if let Some(rumours) = &mut self.rumours {
            let answered = rumours.gossip.receive(step.now.monotonic_ns, bytes);
            if let Some((node, control)) = answered.zip(self.local.control.as_mut()) {
                control.answered_probe(step.now, node);
            }
            self.gossip(step);
        }
    }

    /// Sends what there is to say.
    pub(crate) fn gossip<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        let Some(GossipState { gossip, down }) = &mut self.rumours else {
            return;
        };
        let status = Status {
            applied: step.applied,
            stalled_cores: self.health.stalled_cores(),
        };
        while let Some((node, bytes)) = gossip.take_datagram(status) {
            let registered = step.cluster.node(node).map(|it| it.registration.address);
            if let Some(address) = registered
                .filter(|it| !it.ip().is_unspecified())
                .or(self.links.address(node))
            {
                step.out.send_datagram(address, bytes);
            }
        }
        let said = gossip.rumours().filter(|it| it.liveness == Liveness::Down);
        let mut said: Vec<NodeId> = said.map(|it| it.node).collect();
        said.sort();
        if said == *down {
            return;
        }
        if let Some(control) = self.local.control.as_mut().filter(|_| mutant("C13")) {
            said.iter()
                .for_each(|node| control.peer_down(step.now, step.store, *node, true));
        }
        step.broadcast(self.local.me.cores, &Mail::Down(said.clone()));
        down.clone_from(&said);
        step.effects.push_back(Effect::Down(said));
    }
}
