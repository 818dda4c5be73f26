//! The nodes that keep the metadata log: who they are, and how the controller changes them.

use highwater_base::{NodeId, Now, Offset};
use highwater_consensus::VoterSet;
use highwater_membership::{Cluster, next_voters};
use highwater_store::Store;

use crate::control_plane::ControlPlane;
use crate::control_plane::role::ControllerRole;
use crate::outbox::Outbox;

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
        self.leaving = Some(node);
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
        let voters = self.elector.voters();
        self.leaving = self.leaving.filter(|node| voters.voter(*node).is_some());
        let is_up = |node| node == self.me.node || controller.is_up(node, now.monotonic_ns);
        let next = next_voters(voters, self.me.node, cluster, self.leaving, is_up);
        if let Some(next) = next.filter(|_| self.replicas.is_settled(store, self.log)) {
            self.elector.change_voters(next, &mut self.choices);
            self.choose(now, store, out);
        }
    }
}
