//! What must hold of every run.

use highwater_base::{Epoch, Offset};

use crate::node::{Node, Process};
use crate::run::World;

impl World {
    pub fn check_invariants(&self, at: usize) {
        let node = &self.nodes[at];
        if let Process::Up { replica, .. } = &node.process {
            replica.check_invariants(&node.log.view());
            if let Some(elector) = &node.elector {
                elector.check_invariants(replica.leads());
            }
        }
    }

    /// Everything that was committed when it asked is committed here, once it knows how much that is.
    pub fn check_confirmed(&mut self, at: usize) {
        self.counts.confirmed += 1;
        let (asked, log) = (self.asked[&at], &self.nodes[at].log);
        let begins_at = log.view().epochs.last().map(|last| last.1);
        let knows_end = Some(log.committed) >= begins_at;
        let is_latest = log.end() >= asked && (log.committed >= asked || !knows_end);
        assert!(
            is_latest,
            "node {at} leads, and {asked} was committed:\n{self}"
        );
    }

    /// Whoever leads has all that is committed.
    pub fn check_leader(&mut self, at: usize, epoch: Epoch) {
        self.counts.leaders += 1;
        let me = self.nodes[at].me().expect("it leads");
        let earlier = self.leaders.insert(epoch, me);
        if earlier == Some(me) {
            // It goes on, and may have been replaced since.
            return;
        }
        assert_eq!(earlier, None, "epoch {epoch} has one leader");
        let log = &self.nodes[at].log;
        for (offset, entry) in self.committed.iter().enumerate() {
            let offset = Offset(offset as i64);
            assert!(
                offset < log.start || log.get(offset) == Some(*entry),
                "the leader of epoch {epoch} lacks offset {offset}"
            );
        }
    }

    /// Whatever one replica calls committed is the same for all of them.
    pub fn commit(&mut self, at: usize, upto: Offset) {
        let log = &mut self.nodes[at].log;
        assert!(upto > log.committed, "commits go forward");
        for offset in log.committed.0..upto.0 {
            let entry = log.get(Offset(offset));
            let entry = entry.expect("what is committed is there");
            match self.committed.get(offset as usize) {
                Some(known) => assert_eq!(*known, entry, "offset {offset} was committed before"),
                None => {
                    assert_eq!(self.committed.len() as i64, offset, "no gaps");
                    self.committed.push(entry);
                    self.counts.committed += 1;
                }
            }
        }
        log.committed = upto;
    }

    /// Whether the partition is where it is to be, every replica has the same log, and all of it is
    /// committed everywhere.
    pub fn is_settled(&self) -> bool {
        let assignment = self.metadata.assignment();
        let end = Offset(self.committed.len() as i64);
        let last_epoch = assignment.epoch;
        let is_whole = |node: &Node| match &node.process {
            Process::Up { .. } if assignment.has_replica(node.id) => {
                let log = &node.log;
                let whole = log.end() == end && log.committed == end && log.durable == end;
                whole && (self.elects_itself || log.view().last_epoch() == last_epoch)
            }
            Process::Elsewhere(_) => !assignment.has_replica(node.id),
            Process::Up { .. } | Process::Down | Process::Registering => false,
        };
        let first = self.nodes[0].log.view().last_epoch();
        let mut nodes = self.nodes.iter();
        assignment.quorum == assignment.target.quorum()
            && self.nodes.iter().all(is_whole)
            && (!self.elects_itself || nodes.all(|node| node.log.view().last_epoch() == first))
    }
}
