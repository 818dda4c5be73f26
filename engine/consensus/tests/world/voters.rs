//! Replicas that elect their leader themselves: votes, what becomes of them, and leases.

use std::net::{Ipv4Addr, SocketAddr};

use highwater_base::{DiskId, Epoch, NodeId};
use highwater_consensus::{
    Assignment, Ballot, Choice, Elector, Incarnation, Message, Quorum, QuorumState, Replica,
    Timing, Vote, Voter, VoterSet,
};

use crate::node::{Packet, Process};
use crate::run::World;

const TIMING: Timing = Timing {
    heartbeat_ns: 200_000_000,
    election_ns: 2_000_000_000,
    lease_ns: 1_500_000_000,
};

const DISK: DiskId = DiskId([7; 16]);

fn voter(node: NodeId) -> Voter {
    Voter {
        node,
        disk: Some(DISK),
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
    }
}

/// What a disk is formatted with.
pub fn founding_state(voters: &[NodeId]) -> QuorumState {
    QuorumState {
        vote: Vote::default(),
        last_start: None,
        voters: VoterSet::founding(voters.iter().copied().map(voter).collect()),
    }
}

impl World {
    /// A process of a voter starts, with what its disk has.
    pub fn start_voter(&mut self, at: usize) {
        let (now_ns, seed) = (self.now_ns, self.prng.next_u64());
        let node = &mut self.nodes[at];
        let log = node.log.view();
        let me = Incarnation {
            node: node.id,
            registration: seed,
        };
        let known = (node.state.clone(), log.last_epoch());
        let elector = Elector::new(now_ns, (node.id, DISK), known, TIMING, seed);
        let replica = Replica::new(me, elector.term(), &log, true);
        node.elector = Some(elector);
        node.process = Process::Up {
            me,
            replica: Box::new(replica),
        };
    }

    /// Time passes for a voter, or its vote becomes durable.
    pub fn vote(&mut self, at: usize) {
        let (now_ns, mut out) = (self.now_ns, Vec::new());
        let is_written = self.prng.below(2) == 0;
        let node = &mut self.nodes[at];
        let Some(elector) = &mut node.elector else {
            return;
        };
        let position = node.log.view().position();
        if let Some(state) = node.writing.take_if(|_| is_written) {
            elector.persisted(now_ns, &state, position, &mut out);
            node.state = state;
        }
        elector.tick(now_ns, position, &mut out);
        self.choose(at, out);
        self.check_leases();
    }

    /// Another node keeps the metadata log as well, or one does no more.
    pub fn change_voters(&mut self, at: usize) {
        let other = self.any();
        let other = self.nodes[other].id;
        let (node, mut out) = (&mut self.nodes[at], Vec::new());
        if let (Process::Up { replica, .. }, Some(elector)) = (&node.process, &mut node.elector)
            && replica.is_settled(&node.log.view())
        {
            let mut voters = elector.voters().voters.clone();
            match voters.iter().position(|voter| voter.node == other) {
                Some(_) if voters.len() == 1 => return,
                Some(one) => drop(voters.remove(one)),
                None => voters.push(voter(other)),
            }
            self.counts.voters_changed += u64::from(elector.change_voters(voters, &mut out));
        }
        self.choose(at, out);
    }

    /// Two nodes can reach each other: each hears who votes, as far as the other one knows.
    pub fn tell_voters(&mut self, at: usize, other: usize) {
        if let Some(elector) = &self.nodes[at].elector
            && let Some(lane) = self.lanes.get_mut(&(at, other))
        {
            lane.push_back(Packet::Voters(elector.voters().clone()));
        }
    }

    pub fn hear_of_voters(&mut self, at: usize, voters: &VoterSet) {
        let mut out = Vec::new();
        if let Some(elector) = &mut self.nodes[at].elector {
            elector.hear_of_voters(voters, &mut out);
        }
        self.choose(at, out);
    }

    /// While one answers by itself, no other does.
    fn check_leases(&self) {
        let electors = self.nodes.iter().filter_map(|node| node.elector.as_ref());
        let leases = electors.filter_map(Elector::lease_until_ns);
        let valid = leases.filter(|until_ns| *until_ns > self.now_ns).count();
        assert!(valid <= 1, "{valid} leaders have a lease");
    }

    pub fn receive_ballot(&mut self, at: usize, from: NodeId, ballot: Ballot) {
        let (now_ns, mut out) = (self.now_ns, Vec::new());
        let node = &mut self.nodes[at];
        if let Some(elector) = &mut node.elector {
            let position = node.log.view().position();
            elector.receive(now_ns, from, ballot, position, &mut out);
        }
        self.choose(at, out);
    }

    /// Whoever leads is there.
    pub fn hear(&mut self, at: usize, message: &Message) {
        let epoch = match message {
            Message::Lead(lead) => lead.epoch,
            Message::Commit { epoch, .. } => *epoch,
            Message::Ack(_)
            | Message::Outbid { .. }
            | Message::Confirm { .. }
            | Message::Confirmed { .. } => return,
        };
        let (now_ns, mut out) = (self.now_ns, Vec::new());
        if let Some(elector) = &mut self.nodes[at].elector {
            elector.hear(now_ns, epoch, &mut out);
        }
        self.choose(at, out);
    }

    fn choose(&mut self, at: usize, choices: Vec<Choice>) {
        for choice in choices {
            let (node, mut out) = (&mut self.nodes[at], Vec::new());
            let Process::Up { me, replica } = &mut node.process else {
                panic!("an elector ends with its process");
            };
            match choice {
                Choice::Send(peer, ballot) => {
                    if let Some(lane) = self.lanes.get_mut(&(at, peer.0 as usize)) {
                        lane.push_back(Packet::Ballot(ballot));
                    }
                }
                Choice::Persist(state) => node.writing = Some(state),
                Choice::VotersAre(voters) => {
                    let quorum = Quorum::of_metadata(voters.nodes());
                    replica.change_metadata_voters(&node.log.view(), quorum, &mut out);
                    (0..self.nodes.len()).for_each(|other| self.tell_voters(at, other));
                }
                Choice::ElectedInDoubt(..) => unreachable!("no tail is in doubt in this world"),
                Choice::Promise(term) => replica.promise(term, &mut out),
                Choice::Resign(_) => replica.resign(&mut out),
                Choice::Lead(_) if !replica.can_lead() => {
                    let (mut more, elector) = (Vec::new(), node.elector.as_mut());
                    let elector = elector.expect("it was elected");
                    elector.abort(self.now_ns, &mut more);
                    self.choose(at, more);
                }
                Choice::Lead(epoch) => {
                    let elector = node.elector.as_ref().expect("it was elected");
                    let quorum = Quorum::of_metadata(elector.voters().nodes());
                    let assignment = Assignment::new(epoch, Some(*me), quorum);
                    replica.assign(self.now_ns, &node.log.view(), &assignment, &mut out);
                    assert_eq!(replica.leads(), Some(epoch).filter(|it| *it > Epoch(0)));
                }
            }
            self.carry_out(at, out);
        }
    }
}
