//! The nodes that keep the metadata log: who they are, and how the controller changes them.

use highwater_base::{NodeId, Now, Offset};
use highwater_consensus::VoterSet;
use highwater_membership::{Cluster, Presence, VoterChange, next_voters};
use highwater_store::Store;

use crate::control_plane::ControlPlane;
use crate::control_plane::role::ControllerRole;
use crate::outbox::Outbox;

/// How often the controller checks voters that needed no change the last time.
const CHECK_MS: u64 = 200;

/// What the controller's choice of voters needs beside the metadata.
#[derive(Debug, Default)]
pub(crate) struct VoterUpkeep {
    /// A node that is being removed from the cluster.
    leaving: Option<NodeId>,
    /// Nodes that have been down for so long that others should have their votes.
    lost: Vec<NodeId>,
    pub check_at_ns: u64,
}

impl ControlPlane {
    /// The nodes that keep the metadata log, as far as this one knows.
    #[must_use]
    pub fn voters(&self) -> &VoterSet {
        self.elector.voters()
    }

    /// The other nodes that have the metadata log, and up to where, as far as the controller knows.
    #[must_use]
    pub fn follower_ends(&self) -> Vec<(NodeId, Option<Offset>)> {
        self.replicas.follower_ends(self.log)
    }

    /// A node is to keep the metadata log no more. The controller sees to it, with another one in its
    /// place where there is one.
    pub fn release(&mut self, node: NodeId) {
        self.upkeep.leaving = Some(node);
        self.upkeep.check_at_ns = 0;
    }

    /// Other nodes should have the votes of these, for as long as these are down.
    pub fn set_lost_nodes(&mut self, nodes: Vec<NodeId>) {
        self.upkeep.lost = nodes;
    }

    /// Sees to it that enough nodes keep the metadata log, and the right ones.
    pub(crate) fn maintain_voters(
        &mut self,
        now: Now,
        store: &mut Store,
        cluster: &Cluster,
        out: &mut Outbox,
    ) {
        let ControllerRole::Active(controller) = &self.office else {
            return;
        };
        if !now.reached(self.upkeep.check_at_ns) {
            return;
        }

        // A new controller gives every node a lease on trust, so only a follower counts as up.
        let ends = self.follower_ends();
        let follows = |node| ends.iter().any(|it| it.0 == node && it.1.is_some());
        let presence = |node| {
            if node == self.me.node
                || follows(node) && controller.is_healthy(node, now.monotonic_ns)
            {
                Presence::Fit
            } else if follows(node) && controller.is_up(node, now.monotonic_ns) {
                Presence::Unfit
            } else if self.upkeep.lost.contains(&node) {
                Presence::Lost
            } else {
                Presence::Down
            }
        };
        let voters = self.elector.voters();
        let leaving = self.upkeep.leaving.filter(|it| voters.voter(*it).is_some());
        let change = next_voters(voters, self.me.node, cluster, leaving, presence);
        self.upkeep.leaving = leaving;

        match change {
            None => self.upkeep.check_at_ns = now.plus_ms(CHECK_MS),
            Some(_) if !self.replicas.is_settled(store, self.log) => {}
            Some(VoterChange::To(voters)) => {
                self.elector.change_voters(voters, &mut self.choices);
                self.choose(now, store, out);
            }
            Some(VoterChange::StepDown) => {
                self.upkeep.check_at_ns = now.plus_ms(CHECK_MS);
                if self.elector.are_voters_settled() {
                    self.step_down(now, store, true, out);
                }
            }
        }
    }
}
