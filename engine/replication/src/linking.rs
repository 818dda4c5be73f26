//! Links come and go: the control plane hears of control lanes, and the replicas of data lanes.

use highwater_base::NodeId;
use highwater_links::{Event, Peer, Process};

use crate::effect::{Effect, Mail, Step};
use crate::in_sync::broadcast_in_sync;
use crate::isolation::Contact;
use crate::replicator::Replicator;

impl Replicator {
    /// Adapts the lanes and their limits to the registered nodes and to the slots in use.
    pub(crate) fn plan_links<M>(&mut self, step: &mut Step<'_, M>) {
        let others = step
            .cluster
            .nodes()
            .filter(|it| it.incarnation.node != self.local.me.node);
        let cores = Vec::from_iter(others.map(|it| it.registration.cores));
        if let Err(shortage) = self.links.plan(step.now, step.cluster.slot_kinds(), &cores)
            && self.is_first()
        {
            step.effects
                .push_back(Effect::PeerRejected(shortage.to_string()));
        }
    }

    pub(crate) fn handle_link_events<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        if !self.heard.is_empty() {
            for event in std::mem::take(&mut self.heard) {
                match event {
                    Event::ControlUp { node, process } => {
                        self.control_changed(step, node, Some(process))
                    }
                    Event::ControlDown(node) => self.control_changed(step, node, None),
                    Event::Up { peer, process } => self.data_changed(step, peer, Some(process)),
                    Event::Down(peer) => self.data_changed(step, peer, None),
                    Event::Ended(node) => {
                        if let Some(control) = &mut self.local.control {
                            control.peer_down(step.now, step.store, node, true);
                        }
                    }
                    Event::Stranger(why) => step.effects.push_back(Effect::PeerRejected(why)),
                }
            }
        }
        self.flush(step);
    }

    /// The control lane to a node leads to this process now, or is down.
    fn control_changed<M: From<Mail>>(
        &mut self,
        step: &mut Step<'_, M>,
        node: NodeId,
        process: Option<Process>,
    ) {
        let (cores, local) = (self.local.me.cores, &mut self.local);
        let control = local
            .control
            .as_mut()
            .expect("core 0 has the control lanes");
        self.links.set_reachable(node, process.is_some());
        step.broadcast(cores, &Mail::Reachable(node, process.is_some()));
        let Some(process) = process else {
            control.peer_down(step.now, step.store, node, false);
            self.isolation.note_detached(node, false);
            broadcast_in_sync(step, cores, node, None);
            return step.effects.push_back(Effect::Lost(node));
        };
        step.effects.push_back(Effect::Reached(node));
        control.peer_up(step.now, step.store, (node, process.starts), &mut local.out);
        if let Some(link) = self.links.control(node) {
            self.in_sync.send(link);
            if self.isolation.contact != Contact::Attached {
                link.frame().detached(true);
            }
        }
    }

    /// The same of a data lane. Cores other than 0 know only by these lanes whether they reach a node.
    fn data_changed<M>(&mut self, step: &mut Step<'_, M>, peer: Peer, process: Option<Process>) {
        let (local, node) = (&mut self.local, peer.node);
        let reached = local.reaches(node);
        match process {
            Some(process) => local.peers.insert(peer, process),
            None => local.peers.remove(&peer),
        };
        local.early_leads.forget(peer);
        local.sweep.link_changed(peer);
        if local.control.is_none() && reached != local.reaches(node) {
            step.effects.push_back(if reached {
                Effect::Lost(node)
            } else {
                Effect::Reached(node)
            });
        }
        self.update_window(node);
    }

    /// Tells the replicas what the links to a node have not delivered yet.
    pub(crate) fn update_window(&mut self, node: NodeId) {
        self.local
            .replicas
            .windows
            .set_backlog(node, self.links.backlog(node));
    }

    /// The same for all nodes.
    pub(crate) fn update_windows(&mut self) {
        for peer in self.local.peers.keys() {
            self.local
                .replicas
                .windows
                .set_backlog(peer.node, self.links.backlog(peer.node));
        }
    }
}
