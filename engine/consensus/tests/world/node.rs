//! A node: its log outlives its process, and its replica does not.

use highwater_base::prng::Prng;
use highwater_base::{Epoch, NodeId, Offset};
use highwater_consensus::{
    Ballot, Elector, Incarnation, Message, Output, QuorumState, Replica, VoterSet,
};
use highwater_membership::{Member, MemberState, Record};

use crate::log::{DiskLog, Entry};
use crate::metadata::{Image, join};

/// What travels on a connection.
#[derive(Clone, Debug)]
pub enum Packet {
    Message(Message),
    Ballot(Ballot),
    Voters(VoterSet),
    Batches {
        epoch: Epoch,
        base: Offset,
        entries: Vec<Entry>,
        committed: Offset,
    },
}

pub struct Node {
    pub id: NodeId,
    pub log: DiskLog,
    pub image: Image,
    /// Processes that have started here, and what the last one is to the cluster.
    pub starts: u64,
    pub member: Option<Member>,
    pub process: Process,
    /// The log has all that was acknowledged.
    pub is_complete: bool,
    /// How many records of the metadata have had their effect on this disk.
    pub heeded: usize,
    /// What its elector has on disk, and what is on its way there: where replicas elect their leader
    /// themselves.
    pub state: QuorumState,
    pub writing: Option<QuorumState>,
    pub elector: Option<Elector>,
}

pub enum Process {
    Down,
    /// It applies the metadata log up to its registration first.
    Registering,
    /// The partition is on other nodes.
    Elsewhere(Incarnation),
    Up {
        me: Incarnation,
        replica: Box<Replica>,
    },
}

impl Node {
    pub fn me(&self) -> Option<Incarnation> {
        match &self.process {
            Process::Up { me, .. } | Process::Elsewhere(me) => Some(*me),
            Process::Down | Process::Registering => None,
        }
    }

    pub fn start(&mut self) {
        self.starts += 1;
        self.member = Some(join(self.id, self.starts));
        self.image.restart();
        self.process = Process::Registering;
    }

    /// Applies the next record of the metadata.
    pub fn apply(&mut self, now_ns: u64, records: &[Record]) -> Vec<Output> {
        let mut out = Vec::new();
        let Some(member) = &mut self.member else {
            return out;
        };
        if self.image.apply(records).is_none() {
            return out;
        }
        let standing = member.applied(&self.image.cluster);
        let assignment = self.image.assignment();
        let has_it = assignment.has_replica(self.id);
        if self.image.applied > self.heeded {
            self.heeded = self.image.applied;
            if !has_it {
                (self.log, self.is_complete) = (DiskLog::default(), true);
            }
        }
        let log = self.log.view();
        match (&mut self.process, standing) {
            (_, MemberState::Joined(me)) if !has_it => self.process = Process::Elsewhere(me),
            (Process::Up { replica, .. }, MemberState::Joined(_)) => {
                replica.assign(now_ns, &log, assignment, &mut out);
            }
            (Process::Registering | Process::Elsewhere(_), MemberState::Joined(me)) => {
                let mut replica = Replica::new(me, assignment.epoch, &log, self.is_complete);
                replica.assign(now_ns, &log, assignment, &mut out);
                let replica = Box::new(replica);
                self.process = Process::Up { me, replica };
            }
            (_, MemberState::Joining) => {}
            (_, standing) => panic!("{:?} is {standing:?}", self.id),
        }
        out
    }

    /// The disk has done something.
    pub fn persist(&mut self, prng: &mut Prng) -> Vec<Output> {
        let mut out = Vec::new();
        let step = self.log.complete(prng);
        let Process::Up { replica, .. } = &mut self.process else {
            return out;
        };
        if let Some(step) = step {
            step.report(replica, &self.log.view(), &mut out);
        }
        out
    }
}
