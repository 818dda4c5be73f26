//! What a node does for its cluster while it leads the metadata log, and when it leaves that to another.

use highwater_base::{Epoch, NodeId, Now};
use highwater_cluster::{Cluster, Coordinator, Record, Recovery, version};
use highwater_replica::Partition;
use highwater_store::Store;

use crate::control::Control;
use crate::doubts::Doubts;
use crate::outbox::{Outbox, Output};

/// What this node does for the cluster.
#[derive(Debug)]
pub(crate) enum Office {
    None,
    /// It leads the metadata log, and has not applied all that its predecessors wrote.
    Elected(Epoch),
    Coordinating(Coordinator),
}

impl Control {
    /// This node has applied all that its predecessors wrote.
    pub(crate) fn take_office(&mut self, now: Now, cluster: &Cluster, out: &mut Outbox) {
        let mut coordinator = Coordinator::new(now.monotonic_ns, cluster, self.coordination);
        self.ended.iter().for_each(|node| coordinator.lost(*node));
        self.office = Office::Coordinating(coordinator);
        if cluster.nodes().next().is_none() {
            // A new cluster has no release to go back to.
            let version = version::NEWEST;
            out.outputs
                .push(Output::Write(Record::Finalize { version }));
        }
    }

    /// The coordinator, while it is this node.
    #[must_use]
    pub fn coordinator(&self) -> Option<&Coordinator> {
        match &self.office {
            Office::Coordinating(coordinator) => Some(coordinator),
            Office::None | Office::Elected(_) => None,
        }
    }

    /// The elections that this node ended in doubt, its own included.
    #[must_use]
    pub fn doubts(&self) -> &Doubts {
        &self.doubts
    }

    /// As [`Coordinator::recover`]; `None` when another node is the coordinator.
    pub fn recover(
        &mut self,
        now: Now,
        cluster: &Cluster,
        partition: Partition,
    ) -> Option<Recovery> {
        let Office::Coordinating(coordinator) = &mut self.office else {
            return None;
        };
        Some(coordinator.recover(now.monotonic_ns, cluster, partition))
    }

    /// This node's disk or one of its cores does not keep up, so it may not get to apply what it decides.
    /// It leaves the metadata log to the others, if those that are fit can do without it.
    pub fn stand_back(&mut self, now: Now, store: &mut Store, out: &mut Outbox) {
        let Some(coordinator) = self.coordinator() else {
            return;
        };
        let (now_ns, voters) = (now.monotonic_ns, self.voters().nodes());
        let is_fit = |node: &&NodeId| **node != self.me.node && coordinator.is_fit(**node, now_ns);
        if 2 * voters.iter().filter(is_fit).count() > voters.len() {
            self.elector.stand_back(now_ns, &mut self.choices);
            self.choose(now, store, out);
            self.heed_replica(now, store, out);
        }
    }
}
