//! What a node does for its cluster while it leads the metadata log, and when it leaves that to another.

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, NodeId, Now};
use highwater_consensus::Partition;
use highwater_membership::{Cluster, Controller, Record, Recovery, version};
use highwater_store::Store;

use crate::control_plane::ControlPlane;
use crate::control_plane::doubts::Doubts;
use crate::{Effect, Outbox};

/// An elected node has this long to become the active controller. Each failure in a row doubles it, so
/// that one succeeds in the end if all voters are slow.
const ACTIVATION_NS: u64 = 10_000_000_000;
const DOUBLINGS_MAX: u32 = 6;

/// What this node does for the cluster.
#[derive(Debug)]
pub(crate) enum ControllerRole {
    None,
    /// It leads the metadata log, and has not applied all that its predecessors wrote.
    Elected {
        term: Epoch,
        since_ns: u64,
    },
    /// It has applied that, and found older data: see `upgrade`.
    AwaitsUpgrade {
        since_ns: u64,
    },
    /// It has written the record that raises the version, and has not applied it.
    Upgrading,
    Active(Box<Controller>),
}

impl ControlPlane {
    /// This node has applied all that its predecessors wrote.
    pub(crate) fn activate(&mut self, now: Now, cluster: &Cluster, out: &mut Outbox) {
        let is_new = cluster.nodes().next().is_none();
        if !is_new && cluster.version() < version::OLDEST && !mutant("C53") {
            let since_ns = now.monotonic_ns;
            self.office = ControllerRole::AwaitsUpgrade { since_ns };
            return;
        }

        self.failed_activations = 0;
        let mut controller = Controller::new(now.monotonic_ns, cluster, self.controller_timing);
        self.ended.iter().for_each(|node| controller.lost(*node));
        self.office = ControllerRole::Active(Box::new(controller));
        self.set_lost_nodes(Vec::new());
        if is_new {
            // A new cluster has no release to go back to.
            let version = version::NEWEST;
            let records = [
                Record::Finalize { version },
                Record::BalanceByDefault,
                Record::HealByDefault,
            ];
            out.effects.extend(records.map(Effect::Write));
        }
    }

    /// Leaves the metadata log to the others if this node leads it, but takes too long to apply it. Its
    /// lease would keep them from electing another, for as long as its drive is busy.
    pub(crate) fn yield_if_inactive(&mut self, now: Now, store: &mut Store, out: &mut Outbox) {
        let ControllerRole::Elected { since_ns, .. } = self.office else {
            return;
        };
        let is_due = now.reached(since_ns + (ACTIVATION_NS << self.failed_activations));
        if is_due && self.voters().nodes().len() > 1 && !mutant("C56") {
            self.failed_activations = DOUBLINGS_MAX.min(self.failed_activations + 1);
            self.resign(now, store, out);
        }
    }

    fn resign(&mut self, now: Now, store: &mut Store, out: &mut Outbox) {
        self.elector.step_down(now.monotonic_ns, &mut self.choices);
        self.choose(now, store, out);
        self.handle_notices(now, store, out);
    }

    /// The controller, while it is this node.
    #[must_use]
    pub fn controller(&self) -> Option<&Controller> {
        match &self.office {
            ControllerRole::Active(controller) => Some(controller),
            ControllerRole::None
            | ControllerRole::Elected { .. }
            | ControllerRole::AwaitsUpgrade { .. }
            | ControllerRole::Upgrading => None,
        }
    }

    /// As [`Controller::answered_probe`].
    pub(crate) fn answered_probe(&mut self, now: Now, node: NodeId) {
        if let ControllerRole::Active(controller) = &mut self.office {
            controller.answered_probe(now.monotonic_ns, node);
        }
    }

    /// This node has not run for so long.
    pub(crate) fn excuse(&mut self, now: Now, stall_ns: u64) {
        self.elector.excuse(now.monotonic_ns, stall_ns);
        if let ControllerRole::Active(controller) = &mut self.office {
            controller.excuse(now.monotonic_ns, stall_ns);
        }
    }

    /// The elections that this node ended in doubt, its own included.
    #[must_use]
    pub fn doubts(&self) -> &Doubts {
        &self.doubts
    }

    /// As [`Controller::recover`]; `None` when another node is the controller.
    pub fn recover(
        &mut self,
        now: Now,
        cluster: &Cluster,
        partition: Partition,
    ) -> Option<Recovery> {
        let ControllerRole::Active(controller) = &mut self.office else {
            return None;
        };
        Some(controller.recover(now.monotonic_ns, cluster, partition))
    }

    /// Whether this node is the controller, and a healthy voter reaches all nodes that it reaches and a
    /// live one that it does not. `down` are the nodes that gossip reports as dead.
    pub(crate) fn has_better_successor(
        &self,
        now: Now,
        cluster: &Cluster,
        down: &[NodeId],
    ) -> bool {
        let (me, unreachable) = (self.me.node, &self.member.unreachable);
        let Some(controller) = self.controller().filter(|_| !unreachable.is_empty()) else {
            return false;
        };
        self.voters().nodes().into_iter().any(|voter| {
            let reaches = |node: NodeId| controller.reaches(voter, node);
            let mut nodes = cluster.nodes().map(|it| it.incarnation.node);
            // Gossip keeps the lease of a voter without a link valid, but what it reaches is unknown.
            voter != me
                && (!unreachable.contains(&voter) || mutant("I14"))
                && controller.is_healthy(voter, now.monotonic_ns)
                && nodes.all(|node| reaches(node) || unreachable.contains(&node))
                && unreachable
                    .iter()
                    .any(|node| reaches(*node) && !down.contains(node))
        })
    }

    /// This node may not get to apply what it decides, or cannot tell all nodes. It leaves the metadata log
    /// to the others, if enough are healthy to elect one of them. `votes`: its own disk can still take part
    /// in that.
    pub fn step_down(&mut self, now: Now, store: &mut Store, votes: bool, out: &mut Outbox) {
        let Some(controller) = self.controller() else {
            return;
        };
        let (now_ns, voters) = (now.monotonic_ns, self.voters().nodes());
        let is_healthy =
            |node: &&NodeId| **node != self.me.node && controller.is_healthy(**node, now_ns);
        let others = voters.iter().filter(is_healthy).count();
        if 2 * (others + usize::from(votes)) > voters.len() {
            self.resign(now, store, out);
        }
    }
}
