//! The search for a leader of one partition: its replicas are fenced for an epoch, and when enough of them
//! have answered the one with the farthest log is proposed. A result that depends on a tail in doubt waits
//! for the other voters, for [`DOUBT_WAIT_NS`] and at most two rounds more.

use highwater_base::{Epoch, NodeId};
use highwater_consensus::{
    Assignment, DOUBT_WAIT_NS, Fenced, Incarnation, Partition, choose_leader,
};

use crate::record::Record;

/// A record that is on its way is given this much longer: another fence would depose whom it elects.
const PROPOSED_NS: u64 = 10_000_000_000;

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    /// Nobody was asked: too few replicas are there.
    #[default]
    Waiting,
    Fencing,
    /// The record is on its way.
    Proposed,
}

/// An election that depended on a tail in doubt, and ended without some voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionInDoubt {
    pub partition: Partition,
    pub epoch: Epoch,
    /// These voters may hold acknowledged records that the new leader lacks.
    pub absent: Vec<NodeId>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Election {
    pub origin: Option<crate::controller::history::Origin>,
    stage: Stage,
    /// What replicas are fenced for; 0 before the first time.
    epoch: Epoch,
    /// Of the partition when they were.
    version: u32,
    fenced: Vec<Fenced>,
    /// Since when the election waits for other voters because of a tail in doubt.
    doubt_since_ns: Option<u64>,
    /// That wait was over when this round began.
    is_overdue: bool,
    /// The partition's present epoch cannot go on: some replica has promised a later one.
    is_needed: bool,
    /// When to begin anew.
    retry_at_ns: u64,
    timeout_ns: u64,
    /// Its entry in the schedule of retries.
    pub scheduled_at_ns: Option<u64>,
    /// Since when the partition has no leader that is there.
    pub leaderless_since_ns: Option<u64>,
    /// An operator accepts a leader that may lack committed records.
    pub may_be_unclean: bool,
    /// Every replica that is there was fenced, and the best of them leads when the time is over.
    pub is_last_resort: bool,
    /// The epoch and the promise of a winner that has resigned before the controller applied its election.
    pub abandoned: Option<(Epoch, Epoch)>,
}

impl Election {
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn retry_at_ns(&self) -> u64 {
        self.retry_at_ns
    }

    /// The time for a new entry in the schedule, if it has none that is early enough.
    pub fn schedule(&mut self) -> Option<u64> {
        let is_needed = self
            .scheduled_at_ns
            .is_none_or(|at_ns| self.retry_at_ns < at_ns);
        is_needed.then(|| *self.scheduled_at_ns.insert(self.retry_at_ns))
    }

    /// Whether the partition would go on if its leader came back.
    pub fn is_needed(&self) -> bool {
        self.is_needed
    }

    pub fn need(&mut self) {
        self.is_needed = true;
    }

    /// Whether replicas that have promised this epoch can follow whoever is being elected.
    pub fn covers(&self, promised: Epoch) -> bool {
        self.stage != Stage::Waiting && self.epoch >= promised
    }

    /// Whether the election waits for other voters because of a tail in doubt.
    pub fn is_in_doubt(&self) -> bool {
        self.doubt_since_ns.is_some()
    }

    /// Looks again at once, if more voters can help.
    pub fn hurry(&mut self) {
        if self.stage == Stage::Fencing && self.is_in_doubt() {
            (self.stage, self.timeout_ns) = (Stage::Waiting, 0);
        }
        if self.stage == Stage::Waiting {
            self.retry_at_ns = 0;
        }
    }

    /// Answers take longer, because there are many.
    pub fn allow_for(&mut self, delay_ns: u64) {
        self.retry_at_ns += delay_ns;
    }

    /// Too few are there.
    pub fn wait(&mut self, until_ns: u64) {
        self.stage = Stage::Waiting;
        self.retry_at_ns = until_ns;
        self.doubt_since_ns = None;
    }

    /// Replicas are fenced for this epoch.
    pub fn begin(
        &mut self,
        (epoch, version): (Epoch, u32),
        now_ns: u64,
        (least_ns, most_ns): (u64, u64),
    ) {
        assert!(epoch > self.epoch, "a fence is for a later epoch each time");
        self.stage = Stage::Fencing;
        (self.epoch, self.version) = (epoch, version);
        self.fenced.clear();
        self.is_needed = true;
        let doubt_ends_ns = self.doubt_since_ns.map(|it| it + DOUBT_WAIT_NS);
        self.is_overdue = doubt_ends_ns.is_some_and(|it| now_ns + most_ns >= it);
        // The last round gives a voter that has just come back the full time to respond.
        let least_ns = if self.is_overdue { most_ns } else { least_ns };
        self.timeout_ns = (self.timeout_ns * 2).clamp(least_ns, most_ns);
        self.retry_at_ns = now_ns + self.timeout_ns;
    }

    /// A round is over. If the wait for the other voters is over too, or an operator wants a leader now:
    /// the record that elects the best of those that responded.
    pub fn end_in_doubt(
        &mut self,
        partition: Partition,
        assignment: &Assignment,
    ) -> Option<(Record, ElectionInDoubt)> {
        let is_due = self.is_overdue || self.is_last_resort;
        if !is_due || self.stage != Stage::Fencing || assignment.version != self.version {
            return None;
        }
        let winner = choose_leader(&assignment.quorum, &self.fenced)?;
        let is_absent = |node: &NodeId| self.fenced.iter().all(|it| it.replica.node != *node);
        let voters = assignment.quorum.voters().iter().copied();
        let report = ElectionInDoubt {
            partition,
            epoch: self.epoch,
            absent: voters.filter(is_absent).collect(),
        };
        Some((self.propose(partition, winner.leader), report))
    }

    /// The time of the last resort is over: the record that makes the farthest log the partition, whatever
    /// it lacks. Of equal ones the least damaged is taken.
    pub fn end_uncleanly(&mut self, partition: Partition) -> Option<Record> {
        if !self.is_last_resort || self.stage != Stage::Fencing {
            return None;
        }
        let rank = |it: &&Fenced| (it.position, !it.has_corrupt_tail, it.is_complete);
        let best = self.fenced.iter().max_by_key(rank)?;
        (self.stage, self.retry_at_ns) = (Stage::Proposed, self.retry_at_ns + PROPOSED_NS);
        Some(Record::ElectUncleanly {
            partition,
            epoch: self.epoch,
            leader: best.replica,
            version: self.version,
            end: best.position.end,
        })
    }

    /// A replica has answered: the record to write when that decides who leads.
    pub fn note(
        &mut self,
        now_ns: u64,
        partition: Partition,
        assignment: &Assignment,
        fenced: Fenced,
    ) -> Option<Record> {
        let is_known = self.fenced.iter().any(|it| it.replica == fenced.replica);
        let is_asked = self.stage == Stage::Fencing && fenced.epoch == self.epoch;
        if !is_asked || is_known || assignment.version != self.version {
            return None;
        }
        self.fenced.push(fenced);
        let winner = choose_leader(&assignment.quorum, &self.fenced)?;
        if winner.is_in_doubt {
            self.doubt_since_ns.get_or_insert(now_ns);
            return None;
        }
        Some(self.propose(partition, winner.leader))
    }

    fn propose(&mut self, partition: Partition, leader: Incarnation) -> Record {
        (self.stage, self.retry_at_ns) = (Stage::Proposed, self.retry_at_ns + PROPOSED_NS);
        Record::Elect {
            partition,
            epoch: self.epoch,
            leader,
            counted: self.fenced.iter().map(|it| it.replica).collect(),
            version: self.version,
        }
    }
}
