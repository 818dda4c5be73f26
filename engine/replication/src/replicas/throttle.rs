//! How fast replicas that come to other nodes are filled, where an operator has bounded it (Kafka's
//! replication throttles). Voters get everything at once, whatever the bounds are: records are committed
//! with what they have.
//!
//! What was sent has to be paid for before more is: at the pace of a bound, what it is about is free again
//! after the time that the bytes take. So no burst is larger than one piece, and no bound is exceeded for
//! longer than a piece takes.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::{NodeId, Now};
use highwater_store::LogId;

const SECOND_NS: u128 = 1_000_000_000;

/// What an operator has bounded, as far as it concerns this core. All rates are bytes a second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The replicas that are bounded, by the leader's log and their node.
    pub replicas: BTreeMap<(LogId, NodeId), ThrottledBy>,
    /// What this core sends to them.
    pub sent: Option<u64>,
    /// What it sends to those of one node.
    pub sent_to: BTreeMap<NodeId, u64>,
}

/// Which of the rates hold for a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThrottledBy {
    pub of_leader: bool,
    pub of_follower: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    limits: Limits,
    /// When what was sent is paid for, to all of them and to those of one node.
    free_at_ns: u64,
    node_free_at_ns: BTreeMap<NodeId, u64>,
    /// Logs with something for a replica that has to wait, and until when.
    waiting: BTreeSet<(u64, LogId)>,
}

/// When `bytes` are paid for that are sent now, or when what was sent before is.
fn paid_at_ns(now: Now, free_at_ns: u64, bytes: usize, rate: u64) -> u64 {
    let took_ns = (bytes as u128 * SECOND_NS).checked_div(u128::from(rate));
    let took_ns = took_ns.and_then(|ns| u64::try_from(ns).ok());
    let from_ns = now.monotonic_ns.max(free_at_ns);
    from_ns.saturating_add(took_ns.unwrap_or(u64::MAX))
}

impl Throttle {
    /// Other bounds hold from now on. Whoever waits because of the former ones is returned.
    pub fn limit(&mut self, limits: Limits) -> impl Iterator<Item = LogId> + use<> {
        let mut waiting = BTreeSet::new();
        if limits != self.limits {
            *self = Throttle {
                waiting: std::mem::take(&mut self.waiting),
                limits,
                ..Throttle::default()
            };
            waiting = std::mem::take(&mut self.waiting);
        }
        waiting.into_iter().map(|(_, log)| log)
    }

    /// The rates that hold for a replica: that of all, and that of its node.
    fn rates(&self, log: LogId, node: NodeId) -> (Option<u64>, Option<u64>) {
        let bounds = self.limits.replicas.get(&(log, node));
        let bounds = bounds.copied().unwrap_or_default();
        let of_node = self.limits.sent_to.get(&node).copied();
        (
            self.limits.sent.filter(|_| bounds.of_leader),
            of_node.filter(|_| bounds.of_follower),
        )
    }

    /// Whether any rate holds for a replica.
    pub fn applies(&self, log: LogId, node: NodeId) -> bool {
        self.rates(log, node) != (None, None)
    }

    /// How many bytes a replica may get at once now, and no more than `bytes_max`. Nothing while it has to
    /// wait; its log is told then.
    pub fn allow(
        &mut self,
        now: Now,
        (log, node): (LogId, NodeId),
        bytes_max: usize,
    ) -> Option<usize> {
        let rates = self.rates(log, node);
        let node_free_at_ns = self.node_free_at_ns.get(&node).copied();
        let free_at_ns = [
            rates.0.map(|_| self.free_at_ns),
            rates.1.and(node_free_at_ns),
        ];
        let free_at_ns = free_at_ns.into_iter().flatten().max().unwrap_or(0);
        if !now.reached(free_at_ns) {
            self.waiting.insert((free_at_ns, log));
            return None;
        }
        let rates = [rates.0, rates.1].into_iter().flatten();
        let rates = rates.map(|rate| usize::try_from(rate).unwrap_or(usize::MAX));
        Some(rates.fold(bytes_max, usize::min))
    }

    /// A replica was sent so much.
    pub fn sent(&mut self, now: Now, (log, node): (LogId, NodeId), bytes: usize) {
        let (of_leader, of_follower) = self.rates(log, node);
        if let Some(rate) = of_leader {
            self.free_at_ns = paid_at_ns(now, self.free_at_ns, bytes, rate);
        }
        if let Some(rate) = of_follower {
            let free_at_ns = self.node_free_at_ns.entry(node).or_default();
            *free_at_ns = paid_at_ns(now, *free_at_ns, bytes, rate);
        }
    }

    /// A log that has waited for long enough.
    pub fn take_due(&mut self, now: Now) -> Option<LogId> {
        let first = self.waiting.first().copied();
        let due = first.filter(|(at_ns, _)| now.reached(*at_ns))?;
        self.waiting.remove(&due);
        Some(due.1)
    }

    /// When [`Throttle::take_due`] has one.
    pub fn deadline_ns(&self) -> Option<u64> {
        let first_ns = self.waiting.first().map(|(at_ns, _)| *at_ns);
        first_ns.filter(|at_ns| *at_ns < u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: LogId = LogId(3);
    const TO: (LogId, NodeId) = (LOG, NodeId(4));

    fn at_ms(ms: u64) -> Now {
        Now {
            monotonic_ns: ms * 1_000_000,
            wall_ms: 0,
        }
    }

    fn limits(sent: u64, sent_to: u64) -> Limits {
        let bounds = ThrottledBy {
            of_leader: true,
            of_follower: true,
        };
        Limits {
            replicas: BTreeMap::from([(TO, bounds)]),
            sent: Some(sent),
            sent_to: BTreeMap::from([(TO.1, sent_to)]),
        }
    }

    #[test]
    fn the_lower_of_two_rates_holds() {
        for (sent, sent_to) in [(1_000, 4_000), (4_000, 1_000)] {
            let mut throttle = Throttle::default();
            assert_eq!(throttle.limit(limits(sent, sent_to)).count(), 0);
            assert_eq!(throttle.allow(at_ms(0), TO, 9_000), Some(1_000));
            throttle.sent(at_ms(0), TO, 500);
            assert_eq!(throttle.allow(at_ms(499), TO, 9_000), None);
            assert_eq!(
                (throttle.deadline_ns(), throttle.take_due(at_ms(499))),
                (Some(500_000_000), None)
            );
            assert_eq!(throttle.take_due(at_ms(500)), Some(LOG));
            assert_eq!(throttle.allow(at_ms(500), TO, 700), Some(700));
        }
    }

    #[test]
    fn replicas_that_nobody_has_bounded_wait_for_nothing() {
        let (mut throttle, other) = (Throttle::default(), (LOG, NodeId(5)));
        assert_eq!(throttle.limit(limits(1, 1)).count(), 0);
        throttle.sent(at_ms(0), TO, 1 << 30);
        throttle.sent(at_ms(0), other, 1 << 30);
        assert_eq!(throttle.allow(at_ms(0), other, 9_000), Some(9_000));
    }

    #[test]
    fn a_rate_of_nothing_waits_for_another_one() {
        let mut throttle = Throttle::default();
        assert_eq!(throttle.limit(limits(0, 9)).count(), 0);
        throttle.sent(at_ms(0), TO, 1);
        assert_eq!(throttle.allow(at_ms(1 << 40), TO, 9_000), None);
        assert_eq!(throttle.deadline_ns(), None);
        assert_eq!(
            throttle.limit(limits(0, 9)).count(),
            0,
            "nothing has changed"
        );
        assert_eq!(throttle.limit(limits(9, 9)).collect::<Vec<_>>(), [LOG]);
        assert_eq!(throttle.allow(at_ms(1 << 40), TO, 9_000), Some(9));
    }
}
