//! The controller: the node that leads the metadata log looks after leases and finds leaders.
//!
//! No partition depends on what only this controller knows: whoever leads the metadata log next begins
//! with [`Controller::new`], and every node tells it which partitions go on without a leader.

pub(crate) mod history;
mod schedule;
mod transfers;
mod unclean;

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, NodeId};
use highwater_consensus::{Assignment, Fenced, Incarnation, Partition, Proposal};

use self::schedule::Schedule;
use self::transfers::Transfers;
pub use self::unclean::Recovery;
use crate::cluster::{Change, Cluster};
use crate::election::{Election, ElectionInDoubt};
use crate::leases::Leases;
use crate::message::{Fence, Order, Rejection, Report};
use crate::record::{Record, Registration};
use crate::timing::Timing;

/// Kafka's leader epochs are signed.
const EPOCH_MAX: u32 = i32::MAX as u32;

/// What is to happen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Send(NodeId, Order),
    /// The metadata log takes this record; then [`Controller::applied`]. When it does not, this node is
    /// not the controller any more.
    Write(Record),
    /// The operator has to know of this election.
    ElectedInDoubt(ElectionInDoubt),
}

/// See the module.
#[derive(Debug)]
pub struct Controller {
    timing: Timing,
    leases: Leases,
    elections: BTreeMap<Partition, Election>,
    /// Fences that leave with the next [`Controller::tick`]: all of one node in one message.
    fences: BTreeMap<NodeId, Vec<Fence>>,
    /// Changes of voters that were written and not applied yet: the epoch and version that they rest on.
    changes: BTreeMap<Partition, (Epoch, u32)>,
    transfers: Transfers,
    rebalance_at_ns: u64,
    schedule: Schedule,
    history: std::collections::VecDeque<history::Ended>,
}

impl Controller {
    /// This node leads the metadata log, and has applied all of it. Which nodes are there it has to hear.
    #[must_use]
    pub fn new(now_ns: u64, cluster: &Cluster, timing: Timing) -> Controller {
        let mut leases = Leases::new(timing.lease_ns);
        for node in cluster.nodes() {
            let until_ns = now_ns + timing.first_lease_ns;
            leases.renew(node.incarnation.node, now_ns, until_ns, true);
        }
        let mut controller = Controller {
            timing,
            leases,
            elections: BTreeMap::new(),
            fences: BTreeMap::new(),
            changes: BTreeMap::new(),
            transfers: Transfers::default(),
            rebalance_at_ns: now_ns + timing.rebalance_ns,
            schedule: Schedule::default(),
            history: Default::default(),
        };
        controller.check_all(now_ns, cluster);
        controller
    }

    /// Whether the metadata names a leader that is there and able to lead.
    fn has_leader(&self, now_ns: u64, cluster: &Cluster, assignment: &Assignment) -> bool {
        let leader = assignment.leader;
        let leader = leader.filter(|it| assignment.quorum.voters().contains(&it.node));
        let leader =
            leader.filter(|it| cluster.is_current(*it) && self.leases.may_lead(it.node, now_ns));
        // One that cannot commit stays while no other could: it still serves consumers and `acks=1`.
        leader.is_some_and(|it| {
            self.reaches_quorum(it.node, assignment)
                || self.candidates(now_ns, assignment).count() < assignment.quorum.election_size()
        })
    }

    /// Whether a node has links to enough voters to commit.
    fn reaches_quorum(&self, node: NodeId, assignment: &Assignment) -> bool {
        let voters = assignment.quorum.voters().iter();
        voters.filter(|it| self.leases.reaches(node, **it)).count()
            >= assignment.quorum.commit_size()
    }

    /// The voters that are healthy and could commit.
    fn candidates<'a>(
        &'a self,
        now_ns: u64,
        assignment: &'a Assignment,
    ) -> impl Iterator<Item = NodeId> + 'a {
        let voters = assignment.quorum.voters().iter().copied();
        voters.filter(move |node| {
            self.leases.may_lead(*node, now_ns) && self.reaches_quorum(*node, assignment)
        })
    }

    /// Fences the replicas of a partition for an epoch that nobody has promised yet.
    fn search(&mut self, now_ns: u64, cluster: &Cluster, partition: Partition, promised: Epoch) {
        self.begin_round(now_ns, cluster, partition, promised);
        self.schedule_retry(partition);
    }

    fn begin_round(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        partition: Partition,
        promised: Epoch,
    ) {
        let Some(assignment) = cluster.partition(partition) else {
            self.elections.remove(&partition);
            return;
        };
        let has_leader = self.has_leader(now_ns, cluster, assignment);
        let leader = assignment.leader.filter(|it| cluster.is_current(*it));
        let is_down = leader.is_none_or(|it| !self.leases.is_valid(it.node, now_ns));
        let mut able: Vec<NodeId> = self.candidates(now_ns, assignment).collect();
        let origin = self.origin(now_ns, cluster, partition, assignment);
        let election = self.elections.entry(partition).or_default();
        election.origin.get_or_insert(origin);
        if has_leader && !election.is_needed() {
            self.elections.remove(&partition);
            return;
        }
        let is_leaderless = is_down || election.is_needed();
        let since_ns = election.leaderless_since_ns.unwrap_or(now_ns);
        election.leaderless_since_ns = is_leaderless.then_some(since_ns);
        election.is_last_resort = unclean::is_allowed(now_ns, assignment, election);
        let is_up = |node: &NodeId| self.leases.is_valid(*node, now_ns);
        let voters = assignment.quorum.voters().iter().copied();
        if able.len() < assignment.quorum.election_size() {
            // The winner may be able to go on without the voters that it does not reach.
            able = voters
                .clone()
                .filter(|node| self.leases.may_lead(*node, now_ns))
                .collect();
        }
        let (enough, least_ns) = match election.is_last_resort {
            true => (1, self.timing.retry_ns_max),
            false => (assignment.quorum.election_size(), self.timing.retry_ns),
        };
        // The preferred one has everything, and must not be too late: others could do without it.
        let are_few = self.transfers.take(partition);
        // Those that are able may not be enough, for what they have lost.
        let is_late = now_ns >= since_ns + self.timing.retry_ns_max || election.is_in_doubt();
        let asked = match able.len() >= enough && !is_late {
            _ if election.is_last_resort => assignment.replicas().filter(is_up).collect(),
            true if are_few => able[..enough].to_vec(),
            true => able,
            // Who is there and not able to lead well does it better than nobody.
            false if is_leaderless => voters.filter(is_up).collect(),
            false => Vec::new(),
        };
        let refused = if mutant("C09") { Epoch(0) } else { promised };
        let latest = assignment.epoch.max(refused).max(election.epoch());
        if asked.len() < enough || latest.0 >= EPOCH_MAX {
            election.wait(now_ns + self.timing.retry_ns_max);
            return;
        }
        let epoch = Epoch(latest.0 + 1);
        let patience = (least_ns, self.timing.retry_ns_max);
        let version = assignment.version;
        election.begin((epoch, version), now_ns, patience);
        for node in asked {
            self.fences.entry(node).or_default().push(Fence {
                partition,
                epoch,
                version,
            });
        }
    }

    /// A node has sent something.
    pub fn receive(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        report: Report,
        out: &mut Vec<Output>,
    ) {
        match report {
            Report::Register(registration) => {
                out.extend(self.register(cluster, registration));
            }
            Report::Heartbeat {
                from,
                is_healthy,
                unreachable,
                ..
            } => {
                if cluster.is_current(from) {
                    self.heard(now_ns, cluster, from.node, is_healthy, unreachable);
                }
            }
            Report::Fenced(partition, fenced) => {
                out.extend(self.fenced(now_ns, cluster, partition, fenced));
            }
            Report::Refused {
                partition,
                epoch,
                promised,
            } => {
                let election = self.elections.get(&partition);
                if election.is_some_and(|it| it.epoch() == epoch) {
                    self.search(now_ns, cluster, partition, promised);
                }
            }
            Report::Abandoned {
                partition,
                epoch,
                promised,
            } => self.abandoned(now_ns, cluster, partition, (epoch, promised)),
            Report::Propose {
                partition,
                from,
                proposal,
            } => {
                out.extend(self.proposed(cluster, partition, (from, proposal)));
            }
        }
    }

    /// What is decided about the voters that a leader wants. A refusal is a record as well: it repeats
    /// those that there are, so that whatever was proposed on this version has no effect any more.
    fn proposed(
        &mut self,
        cluster: &Cluster,
        partition: Partition,
        (from, proposal): (Incarnation, Proposal),
    ) -> Option<Output> {
        let assignment = cluster.partition(partition)?;
        let (epoch, version) = (assignment.epoch, assignment.version);
        let is_latest = (proposal.epoch, proposal.version) == (epoch, version);
        let is_written = self.changes.get(&partition) == Some(&(epoch, version));
        if assignment.leader != Some(from) || !is_latest || is_written {
            return None;
        }
        let voters = proposal.quorum.voters();
        let are_known = voters.iter().all(|node| cluster.node(*node).is_some());
        self.changes.insert(partition, (epoch, version));
        Some(Output::Write(Record::ChangeVoters {
            partition,
            epoch,
            version,
            quorum: match are_known {
                true => proposal.quorum,
                false => assignment.quorum.clone(),
            },
        }))
    }

    /// The record that a process asks for, unless it is there already.
    fn register(&mut self, cluster: &Cluster, registration: Registration) -> Option<Output> {
        let node = registration.node;
        let known = cluster.node(node);
        let refused = match known.map(|known| &known.registration) {
            Some(known) if known.disk == registration.disk => {
                if known.starts == registration.starts {
                    return None;
                }
                (known.starts > registration.starts).then_some(Rejection::Outdated)
            }
            // The same disk has one process: whoever registers from it again has ended the former one.
            Some(_) => (!mutant("C10")).then_some(Rejection::Taken),
            None => (cluster.removed_disks(node).contains(&registration.disk) && !mutant("C40"))
                .then_some(Rejection::Removed),
        };
        Some(match refused {
            Some(refusal) => Output::Send(node, Order::Refuse(refusal)),
            None => Output::Write(Record::Register {
                registration,
                replaces: known.map(|known| known.incarnation),
            }),
        })
    }

    fn heard(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        node: NodeId,
        is_healthy: bool,
        unreachable: Vec<NodeId>,
    ) {
        let could_lead = self.leases.may_lead(node, now_ns);
        let until_ns = now_ns + self.timing.lease_ns;
        self.leases.renew(node, now_ns, until_ns, is_healthy);
        if self.leases.set_unreachable(node, unreachable) || could_lead != is_healthy {
            self.check_all(now_ns, cluster);
        }
        if !could_lead && is_healthy {
            self.hurry_elections();
        }
    }

    fn fenced(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        partition: Partition,
        fenced: Fenced,
    ) -> Option<Output> {
        let assignment = cluster.partition(partition)?;
        if !cluster.is_current(fenced.replica) {
            return None;
        }
        let election = self.elections.get_mut(&partition);
        let asked = election.as_ref().map_or(Epoch(0), |it| it.epoch());
        if fenced.epoch > assignment.epoch.max(asked) && !mutant("C05") {
            // A former controller has asked for it. Whoever led does not any more, and says so only here.
            let epochs = (assignment.epoch, fenced.epoch);
            self.abandoned(now_ns, cluster, partition, epochs);
            return None;
        }
        let election = election?;
        let record = election.note(now_ns, partition, assignment, fenced);
        record.map(Output::Write)
    }

    /// Nobody can lead in this epoch any more.
    fn abandoned(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        partition: Partition,
        (epoch, promised): (Epoch, Epoch),
    ) {
        let assignment = cluster.partition(partition);
        if assignment.is_some_and(|it| it.epoch < epoch)
            && let Some(it) = self.elections.get_mut(&partition)
        {
            it.abandoned = it.abandoned.max(Some((epoch, promised)));
        }
        let is_outdated = assignment.is_none_or(|it| it.epoch != epoch);
        let election = self.elections.get(&partition);
        if is_outdated || election.is_some_and(|it| it.covers(promised)) {
            return;
        }
        self.elections.entry(partition).or_default().need();
        self.search(now_ns, cluster, partition, promised);
    }

    /// Whether a node was heard lately.
    #[must_use]
    pub fn is_up(&self, node: NodeId, now_ns: u64) -> bool {
        self.leases.is_valid(node, now_ns)
    }

    /// Whether a node was heard lately, and said that it is able to lead.
    #[must_use]
    pub fn is_healthy(&self, node: NodeId, now_ns: u64) -> bool {
        self.leases.may_lead(node, now_ns)
    }

    /// Whether a node has a link to another one, by its last heartbeat.
    #[must_use]
    pub fn reaches(&self, node: NodeId, other: NodeId) -> bool {
        self.leases.reaches(node, other)
    }

    /// The nodes whose heartbeats are late. The host probes them by gossip.
    pub fn overdue(&self, now_ns: u64) -> impl Iterator<Item = NodeId> + '_ {
        self.leases.overdue(now_ns)
    }

    /// A node has answered a gossip probe, directly or through another node.
    pub fn answered_probe(&mut self, now_ns: u64, node: NodeId) {
        self.leases.extend(node, now_ns);
    }

    /// This node could not hear the others for so long: it did not run, or was cut off itself.
    pub fn excuse(&mut self, now_ns: u64, stall_ns: u64) {
        self.leases.excuse(now_ns, stall_ns);
    }

    /// A node's connection was reset, and it refuses another one: its process has ended.
    pub fn lost(&mut self, node: NodeId) {
        self.leases.end(node);
    }

    /// The metadata log was applied up to and with this record, which changed that.
    pub fn applied(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        record: &Record,
        change: Option<Change>,
    ) {
        match (record, change) {
            (_, Some(Change::Registered(node))) => {
                let until_ns = now_ns + self.timing.lease_ns;
                self.leases.renew(node, now_ns, until_ns, true);
                self.leases.set_unreachable(node, Vec::new());
                self.check_all(now_ns, cluster);
                self.hurry_elections();
            }
            (
                Record::Elect { epoch, .. } | Record::ElectUncleanly { epoch, .. },
                Some(Change::Elected(partition)),
            ) => {
                let election = self.elections.get(&partition);
                let abandoned = election.and_then(|it| it.abandoned);
                if election.is_some_and(|it| it.epoch() <= *epoch) {
                    self.end_election(now_ns, partition);
                }
                self.transfers.elected(cluster, partition);
                if let Some(epochs) = abandoned {
                    self.abandoned(now_ns, cluster, partition, epochs);
                }
                self.ensure_leader_after_election(now_ns, cluster, partition);
            }
            (_, Some(Change::TransferRequested(partition))) => {
                let check_at_ns = now_ns + self.timing.retry_ns_max;
                self.transfers.begin(cluster, partition, check_at_ns);
            }
            (_, Some(Change::Reassigned(partition))) => {
                self.changes.remove(&partition);
                // Whoever was fenced may not vote any more.
                match self.elections.contains_key(&partition) {
                    true => self.search(now_ns, cluster, partition, Epoch(0)),
                    false => self.ensure_leader(now_ns, cluster, partition),
                }
            }
            (
                Record::Elect {
                    partition, epoch, ..
                }
                | Record::ElectUncleanly {
                    partition, epoch, ..
                },
                None,
            ) => {
                let election = self.elections.get(partition);
                if election.is_some_and(|it| it.epoch() == *epoch) {
                    self.search(now_ns, cluster, *partition, Epoch(0));
                }
            }
            _ => {}
        }
    }

    /// A partition is new, or has got a leader: looks for one if that one is not there.
    pub fn ensure_leader(&mut self, now_ns: u64, cluster: &Cluster, partition: Partition) {
        let assignment = cluster.partition(partition);
        let has_leader = assignment.is_some_and(|it| self.has_leader(now_ns, cluster, it));
        if !has_leader && !self.elections.contains_key(&partition) {
            self.search(now_ns, cluster, partition, Epoch(0));
        }
    }

    /// As [`Controller::ensure_leader`]. An unhealthy leader gets time to bring the other replicas up to
    /// date first: while their tails are in doubt, the next election would choose it again.
    fn ensure_leader_after_election(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        partition: Partition,
    ) {
        let is_unfit = cluster.partition(partition).is_some_and(|assignment| {
            let is_up = |it: Incarnation| cluster.is_current(it) && self.is_up(it.node, now_ns);
            let is_fit = |it: Incarnation| {
                self.is_healthy(it.node, now_ns) && self.reaches_quorum(it.node, assignment)
            };
            assignment.leader.is_some_and(|it| is_up(it) && !is_fit(it))
        });
        if is_unfit && !self.elections.contains_key(&partition) {
            let election = self.elections.entry(partition).or_default();
            election.wait(now_ns + self.timing.retry_ns);
            return self.schedule_retry(partition);
        }
        self.ensure_leader(now_ns, cluster, partition);
    }

    /// A round of an election is over without a result.
    fn end_round(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        partition: Partition,
        out: &mut Vec<Output>,
    ) {
        if let Some(election) = self.elections.get_mut(&partition) {
            let assignment = cluster.partition(partition);
            if let Some((record, report)) =
                assignment.and_then(|it| election.end_in_doubt(partition, it))
            {
                return out.extend([Output::Write(record), Output::ElectedInDoubt(report)]);
            }
            if let Some(record) = election.end_uncleanly(partition) {
                return out.push(Output::Write(record));
            }
        }
        self.search(now_ns, cluster, partition, Epoch(0));
    }

    /// Whether another replica leads than the preferred one, which could.
    fn wants_preferred(
        &self,
        now_ns: u64,
        cluster: &Cluster,
        partition: Partition,
        assignment: &Assignment,
    ) -> bool {
        let preferred = assignment.target.nodes.first().copied();
        assignment.leader.map(|leader| leader.node) != preferred
            && assignment.quorum.voters().first().copied() == preferred
            && preferred.is_some_and(|node| self.leases.may_lead(node, now_ns))
            && self.has_leader(now_ns, cluster, assignment)
            && !self.elections.contains_key(&partition)
    }
}
