//! Where the partition is to be changes while everything else goes on: replicas come, go, and come back
//! with nothing.

use highwater_base::NodeId;
use highwater_membership::{Record, Report};

use crate::metadata::PARTITION;
use crate::node::Process;
use crate::run::World;

impl World {
    /// A node applies the next record of the metadata. A replica that comes to be learns who can be
    /// reached.
    pub fn apply_metadata(&mut self, at: usize) {
        let had_it = matches!(self.nodes[at].process, Process::Up { .. });
        let outputs = self.nodes[at].apply(self.now_ns, &self.metadata.records);
        self.carry_out(at, outputs);
        let applied = self.nodes[at].image.applied;
        let last = applied
            .checked_sub(1)
            .and_then(|it| self.metadata.records.get(it));
        if let Some(Record::TransferLeadership { .. }) = last {
            self.transfer_leadership(at);
        }
        let reached = self.lanes.keys().filter(|lane| lane.0 == at && !had_it);
        let reached: Vec<usize> = reached.map(|lane| lane.1).collect();
        for other in reached {
            let peer = self.nodes[other].me().expect("it is connected");
            let (node, mut out) = (&mut self.nodes[at], Vec::new());
            if let Process::Up { replica, .. } = &mut node.process {
                replica.peer_up(self.now_ns, &node.log.view(), peer, &mut out);
            }
            self.carry_out(at, out);
        }
    }

    /// An operator wants the partition on other nodes.
    pub fn reassign(&mut self) {
        let mut nodes: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();
        for at in (1..nodes.len()).rev() {
            nodes.swap(at, self.prng.below(at as u64 + 1) as usize);
        }
        nodes.truncate(1 + self.prng.below(nodes.len() as u64) as usize);
        let partition = PARTITION;
        self.metadata
            .records
            .push(Record::Reassign { partition, nodes });
        self.counts.reassigned += 1;
    }

    /// The preferred replica is to lead, say the metadata.
    fn transfer_leadership(&mut self, at: usize) {
        let (node, mut out) = (&mut self.nodes[at], Vec::new());
        if let Process::Up { replica, .. } = &mut node.process {
            let (epoch, log) = (node.image.assignment().epoch, node.log.view());
            replica.transfer_leadership(self.now_ns, &log, epoch, &mut out);
        }
        self.carry_out(at, out);
    }

    /// A proposal arrives, and may do so again later.
    pub fn propose(&mut self, report: Report) {
        if self.prng.below(4) == 0 {
            self.late.push(report.clone());
        }
        if self.prng.below(4) > 0 {
            self.report(report);
        }
    }

    /// A proposal arrives that was on its way for long.
    pub fn propose_late(&mut self) {
        if !self.late.is_empty() {
            let chosen = self.prng.below(self.late.len() as u64) as usize;
            let report = self.late.swap_remove(chosen);
            self.report(report);
        }
    }
}
