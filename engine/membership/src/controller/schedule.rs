//! What the controller does when, in slices: no turn's work grows with the number of partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use highwater_base::NodeId;
use highwater_base::time::earliest;
use highwater_consensus::Partition;

use super::{Controller, Output};
use crate::cluster::Cluster;
use crate::message::Order;
use crate::record::Record;

/// A node gets this much more time for each fence that it has yet to answer. Elections that are begun anew
/// sooner than thousands can be answered never end.
const FENCE_NS: u64 = 150_000;
/// The pause between two slices.
const SLICE_NS: u64 = 100_000;
/// Beginning a change of leader costs a slice as much as checking this many partitions.
const ELECTION_COST: usize = 32;
/// The elections that one slice retries.
const RETRIES_PER_TURN: usize = 64;
/// Leaders that change in one round because others are preferred.
const REBALANCED_MAX: usize = 1_000;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// When elections are retried. An entry counts if it equals the election's `scheduled_at_ns`.
    retries: BinaryHeap<Reverse<(u64, Partition)>>,
    /// While all partitions are checked: the next one, and when.
    scan: Option<(Partition, u64)>,
    /// Something has changed since that scan began, so another one follows it.
    scans_again: bool,
    /// While preferred leaders are restored: the next partition, and the transfers so far.
    rebalance: Option<(Partition, usize)>,
    /// When each node should have answered all its fences.
    busy_until_ns: BTreeMap<NodeId, u64>,
}

impl Controller {
    /// Has every partition checked for a missing leader.
    pub(super) fn check_all(&mut self, now_ns: u64, cluster: &Cluster) {
        // Every node reports a failure. Starting over for each would never reach the last partitions.
        if self.schedule.scan.is_some() {
            self.schedule.scans_again = true;
            return self.continue_scan(now_ns, cluster);
        }
        self.schedule.scan = cluster
            .partitions()
            .next()
            .map(|(first, _)| (first, now_ns));
        self.continue_scan(now_ns, cluster);
    }

    fn continue_scan(&mut self, now_ns: u64, cluster: &Cluster) {
        let Some((from, _)) = self.schedule.scan.take_if(|it| now_ns >= it.1) else {
            return;
        };
        let mut partitions = cluster.partitions_from(from);
        let mut cost = 0;
        while cost < self.timing.partitions_per_turn
            && let Some((partition, assignment)) = partitions.next()
        {
            cost += 1;
            if !self.has_leader(now_ns, cluster, assignment)
                && !self.elections.contains_key(&partition)
            {
                self.ensure_leader(now_ns, cluster, partition);
                cost += ELECTION_COST;
            }
        }

        let mut next = partitions.next();
        if next.is_none() && std::mem::take(&mut self.schedule.scans_again) {
            next = cluster.partitions().next();
        }
        self.schedule.scan = next.map(|(next, _)| (next, now_ns + SLICE_NS));
    }

    /// Gives the leadership of the next partitions back to their preferred replicas.
    fn rebalance(&mut self, now_ns: u64, cluster: &Cluster, out: &mut Vec<Output>) {
        let (from, mut transfers) = self.schedule.rebalance.unwrap_or_default();
        let mut partitions = cluster.partitions_from(from);
        let mut cost = 0;
        while cost < self.timing.partitions_per_turn
            && transfers < REBALANCED_MAX
            && let Some((partition, assignment)) = partitions.next()
        {
            cost += 1;
            if self.wants_preferred(now_ns, cluster, partition, assignment) {
                let epoch = assignment.epoch;
                out.push(Output::Write(Record::TransferLeadership {
                    partition,
                    epoch,
                }));
                transfers += 1;
                cost += ELECTION_COST;
            }
        }

        let next = partitions.next().filter(|_| transfers < REBALANCED_MAX);
        self.schedule.rebalance = next.map(|(partition, _)| (partition, transfers));
        self.rebalance_at_ns = now_ns + next.map_or(self.timing.rebalance_ns, |_| SLICE_NS);
    }

    /// Makes sure that an election is looked at no later than it is due.
    pub(super) fn schedule_retry(&mut self, partition: Partition) {
        let election = self.elections.get_mut(&partition);
        let at_ns = election.and_then(|it| it.schedule());
        self.schedule
            .retries
            .extend(at_ns.map(|at_ns| Reverse((at_ns, partition))));
    }

    /// A node is back, and may complete elections.
    pub(super) fn hurry_elections(&mut self) {
        for (partition, election) in &mut self.elections {
            election.hurry();
            self.schedule.retries.extend(
                election
                    .schedule()
                    .map(|at_ns| Reverse((at_ns, *partition))),
            );
        }
    }

    fn retry_elections(&mut self, now_ns: u64, cluster: &Cluster, out: &mut Vec<Output>) {
        for _ in 0..RETRIES_PER_TURN {
            let due = self.schedule.retries.peek().filter(|it| now_ns >= it.0.0);
            let Some(Reverse((at_ns, partition))) = due.copied() else {
                return;
            };
            self.schedule.retries.pop();
            if let Some(election) = self.elections.get_mut(&partition)
                && election
                    .scheduled_at_ns
                    .take_if(|it| *it == at_ns)
                    .is_some()
            {
                if now_ns >= election.retry_at_ns() {
                    self.end_round(now_ns, cluster, partition, out);
                }
                self.schedule_retry(partition);
            }
        }
    }

    fn send_fences(&mut self, now_ns: u64, out: &mut Vec<Output>) {
        for (node, fences) in std::mem::take(&mut self.fences) {
            if self.elections.len() <= fences.len() {
                // Every earlier election is over, so the node has nothing else to answer.
                self.schedule.busy_until_ns.remove(&node);
            }
            let busy_until_ns = self.schedule.busy_until_ns.entry(node).or_default();
            *busy_until_ns = now_ns.max(*busy_until_ns) + (fences.len() as u64 - 1) * FENCE_NS;
            for fence in &fences {
                let election = self.elections.get_mut(&fence.partition);
                election
                    .into_iter()
                    .for_each(|it| it.allow_for(*busy_until_ns - now_ns));
            }
            out.push(Output::Send(node, Order::Fence(fences)));
        }
    }

    /// Time has passed, or something has happened in this turn.
    pub fn tick(&mut self, now_ns: u64, cluster: &Cluster, out: &mut Vec<Output>) {
        match self.leases.take_lapsed(now_ns).is_empty() {
            true => self.continue_scan(now_ns, cluster),
            false => self.check_all(now_ns, cluster),
        }
        self.retry_elections(now_ns, cluster, out);
        self.repeat_transfers(now_ns, cluster, out);
        if now_ns >= self.rebalance_at_ns {
            self.rebalance(now_ns, cluster, out);
        }
        self.send_fences(now_ns, out);
    }

    /// When [`Controller::tick`] has something to do.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        let deadlines = [
            (!self.fences.is_empty()).then_some(0),
            self.schedule.retries.peek().map(|it| it.0.0),
            self.schedule.scan.map(|it| it.1),
            self.leases.deadline_ns(),
            self.transfers.deadline_ns(),
            Some(self.rebalance_at_ns),
        ];
        earliest(deadlines)
    }
}
