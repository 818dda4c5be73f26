//! What a leader knows of one follower, and what it may send it.

use std::collections::VecDeque;

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, Offset};

use crate::partition::epochs::Log;
use crate::partition::message::{Ack, Incarnation};

/// Bytes that may be on their way to a follower, or in its memory, before it has them on disk.
pub const WINDOW_BYTES: usize = 4 << 20;
/// A follower that had to ask for something again gets half as much at once as before, but this much. What
/// it gets to disk is added again.
pub const WINDOW_BYTES_MIN: usize = 128 << 10;
/// A follower that does not answer is led again after this time: it may not know the partition yet.
const LEAD_AGAIN_NS: u64 = 50_000_000;
/// That time doubles up to this, or a node that is slow to answer for thousands of partitions never would.
const LEAD_AGAIN_NS_MAX: u64 = 1_600_000_000;
/// A follower whose log is too short to start where the leader's does is told so again after this time.
const START_AGAIN_NS: u64 = 50_000_000;
/// A follower that acknowledges nothing of what it was sent for so long is asked where it is: it may have
/// had no room. When it has none, it gets the same again this often.
const STUCK_AFTER_NS: u64 = 500_000_000;

/// A follower that lacks records and stores none for so long is stalled: its disk is full or broken.
const STALLED_AFTER_NS: u64 = 5_000_000_000;
/// A probe that waits for a busy link is reconsidered after this time at the earliest.
const HOLD_NS: u64 = 20_000_000;

/// See the module.
#[derive(Debug)]
pub(crate) struct Progress {
    pub follower: Incarnation,
    /// Of the metadata when it was introduced. What it says by older ones may be about another log, which
    /// it has given up since.
    pub since_version: u32,
    /// Where the leader's log ended when it was introduced last. Who has it up to there lacks nothing that
    /// it ever acknowledged.
    pub introduced_at: Offset,
    stage: Stage,
    /// Without batches it hears within this time what is committed.
    news_ns: u64,
    /// It has the log up to there on disk, and the beginning of the leader's epoch.
    pub matched: Option<Offset>,
    /// What it was told to be committed, and when.
    pub sent_commit: Offset,
    notified_at_ns: u64,
    /// Where it was told that the leader's log begins, and when: no batch says that.
    sent_start: Offset,
    start_sent_at_ns: u64,
    /// Pieces sent and not on its disk yet: where each ends, and its bytes.
    pub in_flight: VecDeque<(Offset, usize)>,
    pub in_flight_bytes: usize,
    /// How many may be in flight.
    pub window_bytes: usize,
    /// When it was looked at whether it acknowledges any of them, and whether it has since.
    looked_at_ns: u64,
    has_moved: bool,
    /// No probe is sent before this time.
    held_until_ns: u64,
    /// Its last reported durable end, in any epoch, and the first probe since that has grown.
    pub durable: Offset,
    stuck_since_ns: Option<u64>,
    /// It has promised a later epoch.
    pub outbid_by: Option<Epoch>,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    /// Lead was sent; what it has is not known.
    Asked { at_ns: u64, timeout_ns: u64 },
    /// It gets batches from `next` on.
    Replicating { next: Offset },
}

impl Progress {
    /// Of a follower that is being asked now.
    pub fn asked(
        follower: Incarnation,
        (version, log_end): (u32, Offset),
        now_ns: u64,
        news_ns: u64,
    ) -> Progress {
        Progress {
            follower,
            since_version: version,
            introduced_at: log_end,
            stage: Stage::Asked {
                at_ns: now_ns,
                timeout_ns: LEAD_AGAIN_NS,
            },
            news_ns,
            matched: None,
            sent_commit: Offset::ZERO,
            sent_start: Offset::ZERO,
            start_sent_at_ns: now_ns,
            notified_at_ns: now_ns,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            window_bytes: WINDOW_BYTES,
            looked_at_ns: now_ns,
            has_moved: false,
            held_until_ns: 0,
            durable: Offset::ZERO,
            stuck_since_ns: None,
            outbid_by: None,
        }
    }

    /// When it has to be asked where it is, unless it says so before.
    fn ask_at_ns(&self) -> Option<u64> {
        Some(self.timeout_at_ns()?.max(self.held_until_ns))
    }

    /// The link has not delivered what was sent since `backlog_ns`, so the follower may not have had the
    /// chance to respond. A probe would make the leader send everything twice.
    pub fn hold_probe(&mut self, now_ns: u64, backlog_ns: u64) {
        if self
            .timeout_at_ns()
            .is_some_and(|at_ns| (backlog_ns..=now_ns).contains(&at_ns))
        {
            self.held_until_ns = now_ns + (now_ns - backlog_ns).max(HOLD_NS);
        }
    }

    /// Whether the follower has made no progress through a long series of probes.
    pub fn is_stalled(&self) -> bool {
        self.stuck_since_ns
            .is_some_and(|since_ns| self.looked_at_ns >= since_ns + STALLED_AFTER_NS)
    }

    fn timeout_at_ns(&self) -> Option<u64> {
        match self.stage {
            Stage::Asked { at_ns, timeout_ns } => Some(at_ns + timeout_ns),
            Stage::Replicating { next } => self
                .owes_ack(next)
                .then_some(self.looked_at_ns + STUCK_AFTER_NS),
        }
    }

    /// Whether the follower has something that it has not stored yet. Besides the batches in flight, that
    /// may be the start of the epoch, or records that it had in memory when it was introduced.
    fn owes_ack(&self, next: Offset) -> bool {
        let awaits_disk = next >= self.introduced_at && self.matched < Some(self.introduced_at);
        !self.in_flight.is_empty() || awaits_disk && !mutant("P56")
    }

    /// Whether it has to be asked; it counts as asked then.
    pub fn ask_again(&mut self, now_ns: u64, log_end: Offset) -> bool {
        if self.ask_at_ns().is_none_or(|at_ns| now_ns < at_ns) {
            return false;
        }
        self.looked_at_ns = now_ns;
        if std::mem::take(&mut self.has_moved) {
            return false;
        }
        self.stuck_since_ns.get_or_insert(now_ns);
        let timeout_ns = match self.stage {
            Stage::Asked { timeout_ns, .. } => (2 * timeout_ns).min(LEAD_AGAIN_NS_MAX),
            Stage::Replicating { .. } => LEAD_AGAIN_NS,
        };
        self.stage = Stage::Asked {
            at_ns: now_ns,
            timeout_ns,
        };
        self.introduced_at = log_end;
        true
    }

    /// Whether it has to be told how the leader's log is, because no batch did; it counts as told then.
    pub fn tell(&mut self, now_ns: u64, log: &Log<'_>) -> bool {
        let is_due = self.news_at_ns(log).is_some_and(|at_ns| now_ns >= at_ns);
        if is_due {
            (self.sent_commit, self.notified_at_ns) = (log.committed, now_ns);
            // It goes as far as its own log.
            let start = log.start.min(self.matched.unwrap_or_default());
            (self.sent_start, self.start_sent_at_ns) = (start, now_ns);
        }
        is_due
    }

    /// From now on it hears without delay what is committed.
    pub fn notify_at_once(&mut self) {
        self.news_ns = 0;
    }

    /// Whether it has the log up to there on disk, and was told that it is committed.
    pub fn knows(&self, upto: Offset) -> bool {
        self.matched >= Some(upto) && self.sent_commit >= upto
    }

    /// When it has to be told what it does not know, if there is something.
    fn news_at_ns(&self, log: &Log<'_>) -> Option<u64> {
        if let Stage::Asked { .. } = self.stage {
            return None;
        }
        let committed_at_ns = self.notified_at_ns + self.news_ns;
        let start_at_ns = self.start_sent_at_ns + START_AGAIN_NS;
        let committed = (self.sent_commit < log.committed).then_some(committed_at_ns);
        let start = (self.sent_start < log.start).then_some(start_at_ns);
        committed.into_iter().chain(start).min()
    }

    /// When one of the two is due.
    pub fn deadline_ns(&self, log: &Log<'_>) -> Option<u64> {
        self.ask_at_ns()
            .into_iter()
            .chain(self.news_at_ns(log))
            .min()
    }

    /// Takes in how far it is, in the leader's epoch.
    pub fn note(&mut self, ack: &Ack, epoch: Epoch) {
        if ack.held == epoch || mutant("P02") {
            // Less than before, when it has found damage.
            self.matched = Some(ack.durable);
        }
        let has_grown = std::mem::replace(&mut self.durable, ack.durable) < ack.durable;
        if has_grown || self.matched >= Some(self.introduced_at) {
            self.stuck_since_ns = None;
        }
        let stored = match mutant("P16") {
            true => ack.end,
            false => ack.durable,
        };
        while let Some((upto, bytes)) = self.in_flight.front().copied()
            && upto <= stored
        {
            self.in_flight.pop_front();
            self.in_flight_bytes -= bytes;
            self.window_bytes = (self.window_bytes + bytes).min(WINDOW_BYTES);
            self.has_moved = true;
        }
        if ack.resend {
            self.window_bytes = (self.window_bytes / 2).max(WINDOW_BYTES_MIN);
        }
        if ack.resend || matches!(self.stage, Stage::Asked { .. }) {
            self.stage = Stage::Replicating { next: ack.end };
            // What it has in memory counts on.
            while let Some((upto, bytes)) = self.in_flight.back().copied()
                && upto > ack.end
            {
                self.in_flight.pop_back();
                self.in_flight_bytes -= bytes;
            }
            // However late this response is, its disk gets a whole period before the next probe.
            self.has_moved = self.in_flight.is_empty();
        }
    }

    /// Where it gets the next batches from, if it may have more.
    pub fn next(&self) -> Option<Offset> {
        match self.stage {
            Stage::Replicating { next } if self.in_flight_bytes < self.window_bytes => Some(next),
            Stage::Replicating { .. } | Stage::Asked { .. } => None,
        }
    }

    /// Batches up to `upto` were sent, and with them what is committed.
    pub fn sent(&mut self, now_ns: u64, upto: Offset, bytes: usize, committed: Offset) {
        let Stage::Replicating { next } = &mut self.stage else {
            panic!("batches go to a follower whose log is known");
        };
        assert!(*next < upto, "batches are sent in order");
        *next = upto;
        if self.in_flight.is_empty() {
            (self.looked_at_ns, self.has_moved) = (now_ns, false);
        }
        self.in_flight.push_back((upto, bytes));
        self.in_flight_bytes += bytes;
        (self.sent_commit, self.notified_at_ns) = (committed, now_ns);
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::NodeId;

    use super::*;

    #[test]
    fn a_follower_has_no_more_in_flight_than_its_window_whatever_it_acknowledges() {
        let follower = Incarnation {
            node: NodeId(2),
            registration: 1,
        };
        let ack = |durable, end, resend| Ack {
            epoch: Epoch(3),
            version: 0,
            held: Epoch(3),
            durable: Offset(durable),
            end: Offset(end),
            resend,
        };
        let mut progress = Progress::asked(follower, (0, Offset(0)), 0, 0);
        assert_eq!(progress.next(), None);
        assert!(!progress.ask_again(1, Offset(0)) && progress.ask_again(LEAD_AGAIN_NS, Offset(0)));
        progress.note(&ack(5, 7, false), Epoch(3));
        assert_eq!(progress.next(), Some(Offset(7)));
        progress.sent(0, Offset(9), WINDOW_BYTES - 1, Offset(5));
        progress.sent(0, Offset(12), 1, Offset(5));
        assert_eq!(progress.next(), None, "the window is full");
        progress.note(&ack(8, 12, false), Epoch(3));
        assert_eq!(progress.next(), None, "half a piece is not on disk");
        progress.note(&ack(9, 12, false), Epoch(3));
        assert_eq!(progress.next(), Some(Offset(12)));
        progress.note(&ack(9, 9, true), Epoch(3));
        assert_eq!(progress.next(), Some(Offset(9)), "it missed the last one");
        assert_eq!(progress.matched, Some(Offset(9)));
    }

    #[test]
    fn a_follower_that_consumers_read_hears_at_once_what_is_committed() {
        let follower = Incarnation {
            node: NodeId(2),
            registration: 1,
        };
        let ack = Ack {
            epoch: Epoch(3),
            version: 0,
            held: Epoch(3),
            durable: Offset(5),
            end: Offset(5),
            resend: false,
        };
        let log = Log {
            first: Offset(0),
            start: Offset(0),
            committed: Offset(5),
            durable: Offset(5),
            intact: Offset(5),
            end: Offset(5),
            epochs: &[(Epoch(3), Offset(0))],
        };
        let mut progress = Progress::asked(follower, (0, Offset(5)), 7, 1_000);
        progress.note(&ack, Epoch(3));
        assert!(!progress.tell(8, &log));
        progress.notify_at_once();
        assert!(progress.tell(8, &log) && !progress.tell(9, &log));
    }

    #[test]
    fn a_follower_that_had_no_room_for_the_last_batch_is_asked_where_it_is() {
        let follower = Incarnation {
            node: NodeId(2),
            registration: 1,
        };
        let ack = |end| Ack {
            epoch: Epoch(3),
            version: 0,
            held: Epoch(3),
            durable: Offset(end),
            end: Offset(end),
            resend: false,
        };
        let mut progress = Progress::asked(follower, (0, Offset(0)), 0, 0);
        progress.note(&ack(0), Epoch(3));
        progress.sent(7, Offset(5), 100, Offset(0));
        progress.sent(7, Offset(9), 100, Offset(0));
        progress.note(&ack(5), Epoch(3));
        assert!(
            !progress.ask_again(7 + STUCK_AFTER_NS, Offset(0)),
            "it has moved"
        );
        assert!(progress.ask_again(7 + 2 * STUCK_AFTER_NS, Offset(0)));
        progress.note(&ack(5), Epoch(3));
        assert_eq!(progress.next(), Some(Offset(5)));
    }
}
