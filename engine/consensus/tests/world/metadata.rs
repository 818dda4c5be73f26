//! The metadata log of a world with one partition, and the controller that writes to it. One follows the
//! other, knows nothing of what the former one did, and finds what that one has sent still on its way.

use highwater_base::prng::Prng;
use highwater_base::{DiskId, NodeId, PartitionIndex, TopicId};
use highwater_consensus::{Assignment, Partition, Quorum};
use highwater_membership::{
    Change, Cluster, Controller, Fence, Member, Order, Output, Record, Registration, Report, Timing,
};

/// The partition that there is.
pub const PARTITION: Partition = (TopicId([7; 16]), PartitionIndex(0));

/// What the log says up to a record.
#[derive(Clone, Debug)]
pub struct Image {
    pub applied: usize,
    /// The voters of the beginning.
    first: Quorum,
    pub cluster: Cluster,
}

impl Image {
    pub fn new(quorum: Quorum) -> Image {
        let mut cluster = Cluster::default();
        cluster.create(PARTITION, (0, quorum.clone()), None);
        Image {
            applied: 0,
            first: quorum,
            cluster,
        }
    }

    /// Before the first record.
    pub fn restart(&mut self) {
        *self = Image::new(self.first.clone());
    }

    pub fn assignment(&self) -> &Assignment {
        let assignment = self.cluster.partition(PARTITION);
        assignment.expect("the partition stays")
    }

    /// Applies the next record, if there is one: what it was, and what it changed.
    pub fn apply<'a>(&mut self, log: &'a [Record]) -> Option<(&'a Record, Option<Change>)> {
        let record = log.get(self.applied)?;
        self.applied += 1;
        Some((record, self.cluster.apply(self.applied as u64, record)))
    }
}

/// A process that starts on a node, for the so many'th time.
pub fn join(node: NodeId, starts: u64) -> Member {
    let mut member = Member::new(Registration {
        node,
        disk: DiskId([node.0 as u8; 16]),
        starts,
        cores: 1,
        rack: None,
        address: ([127, 0, 0, 1], 9093).into(),
        client_address: ("localhost".to_owned(), 9092),
    });
    member.follow(Some(NodeId(0)));
    member.begin_to_ask();
    member
}

pub struct Metadata {
    pub records: Vec<Record>,
    image: Image,
    timing: Timing,
    controller: Controller,
    /// Fences on their way, by the number of the node.
    fences: Vec<(usize, Fence)>,
}

impl Metadata {
    /// A world takes one step in this time.
    pub fn new(quorum: Quorum, step_ns: u64) -> Metadata {
        let timing = Timing {
            partitions_per_turn: 1,
            lease_ns: 400 * step_ns,
            first_lease_ns: 400 * step_ns,
            retry_ns: 100 * step_ns,
            retry_ns_max: 800 * step_ns,
            rebalance_ns: 1_500 * step_ns,
        };
        let image = Image::new(quorum);
        Metadata {
            records: Vec::new(),
            controller: Controller::new(0, &image.cluster, timing),
            image,
            timing,
            fences: Vec::new(),
        }
    }

    pub fn assignment(&self) -> &Assignment {
        self.image.assignment()
    }

    /// Whether the controller knows all that is written.
    pub fn is_read(&self) -> bool {
        self.image.applied == self.records.len()
    }

    /// Another node is the controller, after it has applied all of the log. Every replica has to be
    /// assigned once more.
    pub fn replace_controller(&mut self, now_ns: u64) {
        while self.image.apply(&self.records).is_some() {}
        self.controller = Controller::new(now_ns, &self.image.cluster, self.timing);
    }

    /// The controller takes a node for dead that is not: its partition gets another leader beside the
    /// one that it has.
    pub fn doubt(&mut self, node: NodeId) {
        self.controller.lost(node);
    }

    /// The controller applies a record, or looks at its clock: the fence that arrives now, if one does.
    pub fn step(&mut self, now_ns: u64, prng: &mut Prng) -> Option<(usize, Fence)> {
        if prng.below(2) == 0 {
            if let Some((record, change)) = self.image.apply(&self.records) {
                let cluster = &self.image.cluster;
                self.controller.applied(now_ns, cluster, record, change);
            }
            return None;
        }
        let mut out = Vec::new();
        self.controller.tick(now_ns, &self.image.cluster, &mut out);
        self.carry_out(out, None);
        if self.fences.is_empty() {
            return None;
        }
        let chosen = prng.below(self.fences.len() as u64) as usize;
        Some(self.fences.swap_remove(chosen))
    }

    /// A member says what it has to say, and hears the answer.
    pub fn hear_member(&mut self, now_ns: u64, member: &mut Member) {
        if let Some((_, report)) = member.tick(now_ns, true) {
            self.receive(now_ns, report, Some(member));
        }
    }

    /// A node has sent something.
    pub fn hear(&mut self, now_ns: u64, report: Report) {
        self.receive(now_ns, report, None);
    }

    fn receive(&mut self, now_ns: u64, report: Report, member: Option<&mut Member>) {
        let mut out = Vec::new();
        let cluster = &self.image.cluster;
        self.controller.receive(now_ns, cluster, report, &mut out);
        self.carry_out(out, member);
    }

    fn carry_out(&mut self, outputs: Vec<Output>, mut member: Option<&mut Member>) {
        for output in outputs {
            match output {
                highwater_membership::Output::ElectedInDoubt(_) => {
                    unreachable!("no tail is in doubt in this world")
                }
                Output::Write(record) => self.records.push(record),
                Output::Send(node, Order::Fence(fences)) => {
                    let fences = fences.into_iter();
                    self.fences
                        .extend(fences.map(|fence| (node.0 as usize, fence)));
                }
                Output::Send(_, order) => {
                    let member = member.as_mut().expect("only who spoke is answered");
                    member.receive(&order);
                }
            }
        }
    }

    /// What was on its way to a node is lost. The controller may see that, or wait for the lease to end.
    pub fn lose(&mut self, node: NodeId, is_seen: bool) {
        self.fences.retain(|fence| fence.0 != node.0 as usize);
        if is_seen {
            self.controller.lost(node);
        }
    }
}
