//! Whether a log's next pass waits for followers that are catching up.
//!
//! A pass removes the batches that such a follower still needs, so it would have to start over with the new
//! generation. The pass waits while the follower makes progress and does not fall further behind.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Now, Offset};

use crate::policy::Facts;

/// A follower is stuck after this time without progress.
const STUCK_MS: u64 = 30_000;
/// The same under an operator's throttle, which many partitions may share.
const THROTTLED_STUCK_MS: u64 = 600_000;
/// After this time without progress, the disk of a connected follower may be full.
const FULL_MS: u64 = 10_000;

/// A connected follower, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    pub node: NodeId,
    /// The durable end that it has last reported; zero before its first report.
    pub end: Offset,
    /// The number of pieces of generations that it was sent.
    pub pieces: u64,
    pub is_throttled: bool,
}

/// How much a follower is forgiven.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tolerance {
    /// The time to show its first progress, or to reconnect.
    pub grace_ms: u64,
    /// The size of a burst of records.
    pub burst_bytes: u64,
}

#[derive(Debug)]
struct Laggard {
    last: Follower,
    seen_ns: u64,
    stuck_at_ns: u64,
    full_at_ns: u64,
    /// The generation and the live batches that it lacked when it was first seen, or after the last pass.
    /// If it copies faster than producers write, it never lacks more.
    first_lacked_bytes: Option<u64>,
}

/// The followers of one log that lack records which were committed at the previous check.
#[derive(Debug, Default)]
pub(crate) struct Laggards {
    committed: Offset,
    nodes: BTreeMap<NodeId, Laggard>,
}

impl Laggards {
    /// Notes the followers' progress. Returns whether the next pass has to wait.
    pub fn check(
        &mut self,
        now: Now,
        followers: &[Follower],
        facts: &Facts<'_>,
        tolerance: Tolerance,
    ) -> bool {
        let target = std::mem::replace(&mut self.committed, facts.committed);
        for &follower in followers {
            if follower.end >= target {
                self.nodes.remove(&follower.node);
                continue;
            }
            let laggard = self.nodes.entry(follower.node).or_insert(Laggard {
                last: follower,
                seen_ns: 0,
                full_at_ns: now.plus_ms(FULL_MS),
                stuck_at_ns: now.plus_ms(tolerance.grace_ms),
                first_lacked_bytes: None,
            });
            laggard.note(now, follower);
        }
        let absent_ms = |it: &Laggard| (now.monotonic_ns - it.seen_ns) / 1_000_000;
        self.nodes.retain(|_, it| absent_ms(it) <= STUCK_MS);
        let mut waits = false;
        for laggard in self.nodes.values_mut() {
            let lacked = facts.dirty_bytes_from(laggard.last.end);
            let first = *laggard
                .first_lacked_bytes
                .get_or_insert(facts.clean_bytes() + lacked);
            let is_gaining = absent_ms(laggard) <= tolerance.grace_ms
                && !now.reached(laggard.stuck_at_ns)
                && lacked <= 2 * first + tolerance.burst_bytes;
            waits |= is_gaining || mutant("K26");
        }
        waits && !mutant("K25")
    }

    /// Whether a follower is connected, stores nothing more, and has batches after `live_start`, which a
    /// pass would free. Followers do not report their free space. Call it after [`Laggards::check`].
    pub fn may_be_full(&self, now: Now, live_start: Offset) -> bool {
        let is_full = |it: &Laggard| {
            it.seen_ns == now.monotonic_ns
                && now.reached(it.full_at_ns)
                && it.last.end > live_start
                && !it.last.is_throttled
        };
        self.nodes.values().any(is_full) && !mutant("K32")
    }

    /// A pass has replaced the generation, so the followers that lag start over.
    pub fn start_over(&mut self) {
        for laggard in self.nodes.values_mut() {
            laggard.first_lacked_bytes = None;
        }
    }
}

impl Laggard {
    fn note(&mut self, now: Now, mut follower: Follower) {
        // To reconnect is no progress.
        if follower.end == Offset::ZERO {
            follower.end = self.last.end;
        }
        if follower != self.last {
            let timeout_ms = if follower.is_throttled {
                THROTTLED_STUCK_MS
            } else {
                STUCK_MS
            };
            self.stuck_at_ns = now.plus_ms(timeout_ms);
            self.full_at_ns = now.plus_ms(FULL_MS);
        }
        self.last = follower;
        self.seen_ns = now.monotonic_ns;
    }
}
