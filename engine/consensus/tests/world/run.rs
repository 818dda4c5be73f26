//! The world: nodes, connections, the controller, faults, and what must hold.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use highwater_base::prng::Prng;
use highwater_base::{Epoch, NodeId, Offset};
use highwater_consensus::{Ballot, Incarnation, Notice, Output, Quorum};
use highwater_membership::Report;

use crate::log::{DiskLog, Entry};
use crate::metadata::{Image, Metadata, PARTITION};
use crate::node::{Node, Packet, Process};
use crate::voters::founding_state;

/// Steps with faults, and steps after them in which everything has to come to its end.
const STEPS: u64 = 3_000;
const STEPS_TO_SETTLE: u64 = 60_000;

/// What has happened, so that a world in which something never does is noticed.
#[derive(Debug, Default)]
pub struct Counts {
    pub committed: u64,
    pub leaders: u64,
    pub crashes: u64,
    pub cuts: u64,
    pub resets: u64,
    pub lost_tails: u64,
    pub abandoned: u64,
    pub confirmed: u64,
    pub reassigned: u64,
    pub proposed: u64,
    /// Of those that elect their leader themselves.
    pub voters_changed: u64,
}

impl Counts {
    pub fn add(&mut self, other: &Counts) {
        self.committed += other.committed;
        self.leaders += other.leaders;
        self.crashes += other.crashes;
        self.cuts += other.cuts;
        self.resets += other.resets;
        self.lost_tails += other.lost_tails;
        self.abandoned += other.abandoned;
        self.confirmed += other.confirmed;
        self.reassigned += other.reassigned;
        self.proposed += other.proposed;
        self.voters_changed += other.voters_changed;
    }

    pub fn check(&self) {
        let counts = [
            self.committed,
            self.leaders,
            self.crashes,
            self.cuts,
            self.resets,
            self.lost_tails,
            self.abandoned,
            self.confirmed,
            self.reassigned,
            self.proposed,
        ];
        assert!(counts.iter().all(|count| *count > 0), "{self:?}");
    }
}

pub struct World {
    /// There is no controller: as with the metadata log.
    pub elects_itself: bool,
    pub prng: Prng,
    /// One in so many chances of the disks is used.
    disk_slowness: u64,
    /// Everybody takes so long for everything.
    step_ns: u64,
    pub now_ns: u64,
    pub nodes: Vec<Node>,
    /// What travels from one node to another, between the incarnations that are connected.
    pub lanes: BTreeMap<(usize, usize), VecDeque<Packet>>,
    pub metadata: Metadata,
    /// Proposals of leaders that arrive late.
    pub late: Vec<Report>,
    /// Everything that was ever committed, from offset 0 on.
    pub committed: Vec<Entry>,
    /// Who led in each epoch.
    pub leaders: BTreeMap<Epoch, Incarnation>,
    /// How much was committed when each node asked last whether it still leads.
    pub asked: BTreeMap<usize, Offset>,
    next_value: u64,
    /// Clients append no more than that.
    last_value: u64,
    pub counts: Counts,
}

impl World {
    pub fn new(seed: u64, elects_itself: bool) -> World {
        let mut prng = Prng::new(seed);
        let size = [3, 3, 3, 5, 1][prng.below(5) as usize];
        let ids: Vec<NodeId> = (0..size).map(NodeId).collect();
        let (voters, min_insync) = match elects_itself {
            true => (size as usize, 1),
            false => {
                let voters = [size as usize, 1 + prng.below(size as u64) as usize];
                let voters = voters[prng.below(3) as usize / 2];
                (voters, 1 + prng.below(voters as u64) as usize)
            }
        };
        let quorum = Quorum::new(ids[..voters].to_vec(), min_insync);
        let founders = match elects_itself {
            true => ids[..1 + prng.below(size as u64) as usize].to_vec(),
            false => Vec::new(),
        };
        let (disk_slowness, step_ns) =
            (1 + 7 * prng.below(2), 2_000_000 + 8_000_000 * prng.below(2));
        let node = |id| Node {
            id,
            log: DiskLog::default(),
            image: Image::new(quorum.clone()),
            starts: 0,
            member: None,
            process: Process::Down,
            is_complete: true,
            heeded: 0,
            state: founding_state(&founders),
            writing: None,
            elector: None,
        };
        World {
            elects_itself,
            disk_slowness,
            step_ns,
            prng,
            now_ns: 0,
            nodes: ids.into_iter().map(node).collect(),
            lanes: BTreeMap::new(),
            metadata: Metadata::new(quorum, step_ns),
            late: Vec::new(),
            committed: Vec::new(),
            leaders: BTreeMap::new(),
            asked: BTreeMap::new(),
            next_value: 0,
            last_value: u64::MAX,
            counts: Counts::default(),
        }
    }

    pub fn run(mut self) -> Counts {
        // Much goes wrong at once, or little between long times of peace.
        let peace = [1, 4, 16][self.prng.below(3) as usize];
        for _ in 0..STEPS {
            self.step();
            if self.prng.below(peace) == 0 {
                self.fault();
            }
        }
        self.last_value = self.next_value + 5;
        for step in 0..STEPS_TO_SETTLE {
            self.heal();
            self.step();
            if step % 64 == 0 && self.next_value == self.last_value && self.is_settled() {
                return self.counts;
            }
        }
        panic!("replicas do not come to the same log:\n{self}");
    }

    pub fn any(&mut self) -> usize {
        self.prng.below(self.nodes.len() as u64) as usize
    }

    /// Something goes on.
    fn step(&mut self) {
        self.now_ns += self.step_ns;
        let at = self.any();
        self.check_invariants(at);
        match self.prng.below(17) {
            0..5 => self.deliver(),
            5..8 if self.prng.below(self.disk_slowness) == 0 => {
                let outputs = self.nodes[at].persist(&mut self.prng);
                self.carry_out(at, outputs);
            }
            8..10 => {
                self.apply_metadata(at);
            }
            10 if self.prng.below(4) == 0 => self.confirm(at),
            10 => self.append(at),
            11..13 => self.send_batches(at),
            13 => self.tick(at),
            _ if self.elects_itself => self.vote(at),
            14..16 => self.handle_report(),
            _ => {
                if let Some(member) = &mut self.nodes[at].member {
                    self.metadata.hear_member(self.now_ns, member);
                }
            }
        }
    }

    /// Something goes wrong.
    fn fault(&mut self) {
        let (at, other) = (self.any(), self.any());
        match self.prng.below(600) {
            0..4 => self.crash(at),
            4..12 => self.start(at),
            12..18 => self.disconnect(at, other),
            18..60 => self.connect(at, other),
            60..62 => self.forget(at),
            62 if !self.elects_itself => self.replace_controller(),
            67..69 if !self.elects_itself => self.reassign(),
            64..69 if self.elects_itself => {
                (0..self.nodes.len()).for_each(|node| self.change_voters(node))
            }
            69..72 => self.propose_late(),
            64..67 if !self.elects_itself => self.metadata.doubt(self.nodes[at].id),
            63 if !self.elects_itself => self.lose_tail(at),
            _ => {}
        }
    }

    fn heal(&mut self) {
        let (at, other) = (self.any(), self.any());
        self.start(at);
        self.connect(at, other);
    }

    fn start(&mut self, at: usize) {
        if !matches!(self.nodes[at].process, Process::Down) {
            return;
        }
        match self.elects_itself {
            true => self.start_voter(at),
            false => self.nodes[at].start(),
        }
    }

    fn crash(&mut self, at: usize) {
        for other in 0..self.nodes.len() {
            self.disconnect(at, other);
        }
        let node = &mut self.nodes[at];
        if let Process::Up { replica, .. } = &node.process {
            node.is_complete = replica.is_complete();
        }
        (node.process, node.member) = (Process::Down, None);
        let written = node.writing.take().filter(|_| self.prng.below(2) == 0);
        if let Some(state) = written {
            node.state = state;
        }
        node.elector = None;
        node.log.crash(&mut self.prng);
        let (node, is_seen) = (node.id, self.prng.below(2) == 0);
        self.metadata.lose(node, is_seen);
        self.counts.crashes += 1;
    }

    /// Every node tells the new one which replicas do not lead that should.
    fn replace_controller(&mut self) {
        self.metadata.replace_controller(self.now_ns);
        for at in 0..self.nodes.len() {
            let (node, mut out) = (&mut self.nodes[at], Vec::new());
            if let Process::Up { replica, .. } = &mut node.process {
                let assignment = node.image.assignment();
                replica.assign(self.now_ns, &node.log.view(), assignment, &mut out);
            }
            self.carry_out(at, out);
        }
    }

    /// One disk at a time may forget what was acknowledged, and none after it before it has it again.
    fn lose_tail(&mut self, at: usize) {
        let assignment = self.metadata.assignment();
        let voters = assignment.quorum.voters();
        let is_settled = self.metadata.is_read() && assignment.quorum == assignment.target.quorum();
        let votes = voters.contains(&self.nodes[at].id) && voters.len() >= 3;
        let is_changing = self.late.iter().any(|report| {
            matches!(report, Report::Propose { proposal, .. } if proposal.version == assignment.version)
        });
        let all_vouch = self.nodes.iter().all(|node| match &node.process {
            Process::Up { replica, .. } => replica.is_complete(),
            Process::Elsewhere(_) => true,
            Process::Down | Process::Registering => node.is_complete,
        });
        if all_vouch && votes && is_settled && !is_changing && self.is_repairable(at) {
            self.crash(at);
            self.nodes[at].log.lose_tail(&mut self.prng);
            self.nodes[at].is_complete = false;
            self.counts.lost_tails += 1;
        }
    }

    /// Whether all that is committed is on another disk too.
    fn is_repairable(&self, at: usize) -> bool {
        let end = Offset(self.committed.len() as i64);
        let voters = self.metadata.assignment().quorum.voters();
        let others = self.nodes.iter().enumerate().filter(|other| other.0 != at);
        let mut voters = others.filter(|(_, node)| voters.contains(&node.id));
        voters.any(|(_, node)| node.log.durable >= end && node.is_complete)
    }

    fn connect(&mut self, at: usize, other: usize) {
        let ids = (self.nodes[at].me(), self.nodes[other].me());
        let (Some(one), Some(two)) = ids else { return };
        if at == other || self.lanes.contains_key(&(at, other)) {
            return;
        }
        self.lanes.insert((at, other), VecDeque::new());
        self.lanes.insert((other, at), VecDeque::new());
        for (at, peer) in [(at, two), (other, one)] {
            let (node, mut out) = (&mut self.nodes[at], Vec::new());
            if let Process::Up { replica, .. } = &mut node.process {
                replica.peer_up(self.now_ns, &node.log.view(), peer, &mut out);
            }
            self.carry_out(at, out);
        }
        self.tell_voters(at, other);
        self.tell_voters(other, at);
    }

    fn disconnect(&mut self, at: usize, other: usize) {
        if self.lanes.remove(&(at, other)).is_none() {
            return;
        }
        self.lanes.remove(&(other, at));
        for (at, peer) in [(at, other), (other, at)] {
            let peer = self.nodes[peer].id;
            if let Process::Up { replica, .. } = &mut self.nodes[at].process {
                replica.peer_down(peer);
            }
        }
    }

    /// Retention takes the beginning of a log.
    fn forget(&mut self, at: usize) {
        let log = &mut self.nodes[at].log;
        let upto = log.committed.min(log.durable);
        if upto > log.start && log.steps.is_empty() {
            let count = self.prng.below((upto.0 - log.start.0) as u64 + 1);
            log.forget(log.start.plus(count as i64));
        }
    }

    /// A client appends a record where it finds a leader.
    fn append(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if let Process::Up { replica, .. } = &node.process
            && let Some(epoch) = replica.leads()
            && self.next_value < self.last_value
        {
            self.next_value += 1;
            node.log.append((epoch, self.next_value));
        }
    }

    /// A client wants to know something that only the latest leader does.
    fn confirm(&mut self, at: usize) {
        let (node, mut out) = (&mut self.nodes[at], Vec::new());
        if let Process::Up { replica, .. } = &mut node.process {
            replica.confirm(&mut out);
            self.asked.insert(at, Offset(self.committed.len() as i64));
        }
        self.carry_out(at, out);
    }

    fn send_batches(&mut self, at: usize) {
        for other in 0..self.nodes.len() {
            let peer = self.nodes[other].id;
            let node = &mut self.nodes[at];
            let Process::Up { replica, .. } = &mut node.process else {
                return;
            };
            let Some(base) = replica.next_for(peer).filter(|next| *next < node.log.end()) else {
                continue;
            };
            let Some(lane) = self.lanes.get_mut(&(at, other)) else {
                panic!("a follower that cannot be reached is none");
            };
            let have = (node.log.end().0 - base.0) as u64;
            let count = 1 + self.prng.below(have.min(5));
            let entries: Option<Vec<Entry>> = (0..count as i64)
                .map(|it| node.log.get(base.plus(it)))
                .collect();
            let Some(entries) = entries else {
                // Retention was faster: the follower is led anew, and starts where the log does.
                let incarnation = self.nodes[other].me().expect("it is connected");
                let (node, mut out) = (&mut self.nodes[at], Vec::new());
                if let Process::Up { replica, .. } = &mut node.process {
                    replica.peer_up(self.now_ns, &node.log.view(), incarnation, &mut out);
                }
                self.carry_out(at, out);
                continue;
            };
            let epoch = replica.leads().expect("it has followers");
            lane.push_back(Packet::Batches {
                epoch,
                base,
                entries,
                committed: node.log.committed,
            });
            let upto = base.plus(count as i64);
            replica.sent(self.now_ns, &node.log.view(), peer, upto, count as usize);
        }
    }

    fn tick(&mut self, at: usize) {
        let (node, mut out) = (&mut self.nodes[at], Vec::new());
        if let Process::Up { replica, .. } = &mut node.process {
            replica.tick(self.now_ns, &node.log.view(), &mut out);
        }
        self.carry_out(at, out);
    }

    fn deliver(&mut self) {
        // Once nothing goes wrong any more, nothing piles up either.
        let is_healing = self.last_value != u64::MAX;
        let lanes = self.lanes.iter_mut();
        let mut lanes: Vec<_> = lanes.filter(|it| !is_healing || !it.1.is_empty()).collect();
        if lanes.is_empty() {
            return;
        }
        let chosen = self.prng.below(lanes.len() as u64) as usize;
        let ((from, at), lane) = lanes.swap_remove(chosen);
        let (from, at, packet) = (*from, *at, lane.pop_front());
        let sender = self.nodes[from].me().expect("connections end with it");
        match packet {
            None => {}
            Some(Packet::Voters(voters)) => self.hear_of_voters(at, &voters),
            Some(Packet::Ballot(ballot)) => self.receive_ballot(at, sender.node, ballot),
            Some(Packet::Message(message)) => {
                self.hear(at, &message);
                let (node, mut out) = (&mut self.nodes[at], Vec::new());
                if let Process::Up { replica, .. } = &mut node.process {
                    replica.receive(&node.log.view(), sender, message, &mut out);
                }
                self.carry_out(at, out);
            }
            Some(Packet::Batches {
                epoch,
                base,
                entries,
                committed,
            }) => self.take_batches(at, (sender, epoch), base, entries, committed),
        }
    }

    fn take_batches(
        &mut self,
        at: usize,
        leader: (Incarnation, Epoch),
        base: Offset,
        entries: Vec<Entry>,
        committed: Offset,
    ) {
        for (number, entry) in entries.into_iter().enumerate() {
            let base = base.plus(number as i64);
            let (node, mut out) = (&mut self.nodes[at], Vec::new());
            let Process::Up { replica, .. } = &mut node.process else {
                return;
            };
            if replica.offer(&node.log.view(), leader, base, committed, &mut out) {
                node.log.append(entry);
                replica.appended(&node.log.view(), &mut out);
            }
            self.carry_out(at, out);
        }
    }

    /// The controller looks after the partition, and its fences arrive.
    fn handle_report(&mut self) {
        let Some((at, fence)) = self.metadata.step(self.now_ns, &mut self.prng) else {
            return;
        };
        let (node, mut out) = (&mut self.nodes[at], Vec::new());
        if let Process::Up { replica, .. } = &mut node.process {
            let asked = (fence.epoch, fence.version);
            replica.fence(&node.log.view(), asked, &mut out);
        }
        self.carry_out(at, out);
    }

    pub fn carry_out(&mut self, number: usize, outputs: Vec<Output>) {
        for output in outputs {
            let node = &mut self.nodes[number];
            match output {
                Output::BeginEpoch(epoch) => node.log.begin_epoch(epoch),
                Output::Truncate { to, upto_epoch } => {
                    self.counts.cuts += 1;
                    let cut = crate::log::Step::Cut { to, upto_epoch };
                    node.log.steps.push_back(cut);
                }
                Output::Reset { to } => {
                    self.counts.resets += 1;
                    node.log.steps.push_back(crate::log::Step::Reset { to });
                }
                Output::Commit(upto) => self.commit(number, upto),
                Output::Notice(Notice::StartAt(offset)) => {
                    let log = &mut node.log;
                    if log.steps.is_empty() {
                        log.forget(offset.min(log.committed).min(log.durable));
                    }
                }
                Output::Send(peer, message) => {
                    if let Some(lane) = self.lanes.get_mut(&(number, peer.0 as usize)) {
                        lane.push_back(Packet::Message(message));
                    }
                }
                // Somebody who votes no more may know a later term.
                Output::Notice(Notice::Abandoned { promised, .. }) if self.elects_itself => {
                    let me = self.nodes[number].id;
                    self.receive_ballot(number, me, Ballot::StaleTerm { term: promised });
                }
                Output::Notice(Notice::Fenced(fenced)) => {
                    self.report(Report::Fenced(PARTITION, fenced))
                }
                Output::Notice(Notice::Refused { epoch, promised }) => {
                    self.report(Report::Refused {
                        partition: PARTITION,
                        epoch,
                        promised,
                    })
                }
                Output::Notice(Notice::Abandoned { epoch, promised }) => {
                    self.counts.abandoned += 1;
                    self.report(Report::Abandoned {
                        partition: PARTITION,
                        epoch,
                        promised,
                    });
                }
                Output::Notice(Notice::Propose(proposal)) => {
                    self.counts.proposed += 1;
                    self.propose(Report::Propose {
                        partition: PARTITION,
                        from: self.nodes[number].me().expect("it leads"),
                        proposal,
                    });
                }
                Output::Notice(Notice::Leads(epoch)) => self.check_leader(number, epoch),
                Output::Notice(Notice::Confirmed) => self.check_confirmed(number),
                Output::Notice(Notice::Resigns(_)) | Output::Notice(Notice::Pauses(_)) => {}
                Output::Notice(Notice::Conflict { leader, at }) => {
                    let follower = self.nodes[number].id;
                    panic!("{leader:?} lacks what {follower:?} has committed from {at} on:\n{self}")
                }
            }
        }
    }

    pub fn report(&mut self, report: Report) {
        self.metadata.hear(self.now_ns, report);
    }
}

/// Where everybody is, for a run that fails.
impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let assignment = self.metadata.assignment();
        writeln!(f, "{} committed, {assignment:?}", self.committed.len())?;
        for node in &self.nodes {
            let log = &node.log;
            let ends = (log.start, log.committed, log.durable, log.end());
            writeln!(
                f,
                "{:?}: {ends:?} {:?} {:?}",
                node.id, log.epochs, log.steps
            )?;
            if let Process::Up { replica, .. } = &node.process {
                writeln!(f, "    {replica:?}")?;
            }
            if let Some(elector) = &node.elector {
                writeln!(f, "    {elector:?}, writing {:?}", node.writing)?;
            }
        }
        Ok(())
    }
}
