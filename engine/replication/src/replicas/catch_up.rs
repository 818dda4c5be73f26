//! The lane for followers that catch up: what is committed, and was not sent to them yet.
//!
//! Each follower's window bounds one log. A node that comes back lacks something of all of them, and that
//! would stand in front of new records, on its connection and on both disks. So only a little of it is on
//! its way to a node at a time, and logs wait in line for that. New records never wait here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_base::{NodeId, Now, Offset};
use highwater_store::LogId;

/// From a core to one node, and not on its disk yet.
const PIECES_MAX: usize = 24;
/// A piece counts no longer than this: no answer comes for a log that is gone, or has another leader.
const PIECE_MS: u64 = 200;

#[derive(Debug)]
struct Piece {
    log: LogId,
    upto: Offset,
    until_ns: u64,
}

#[derive(Debug, Default)]
struct Lane {
    /// The oldest first.
    pieces: Vec<Piece>,
    line: VecDeque<LogId>,
    in_line: BTreeSet<LogId>,
}

/// See the module. It is empty while nobody catches up.
#[derive(Debug, Default)]
pub(crate) struct CatchUp(BTreeMap<NodeId, Lane>);

impl CatchUp {
    /// Whether a follower may have another piece. If not, it comes out of [`CatchUp::next`] when it may.
    pub fn allow(&mut self, (log, node): (LogId, NodeId)) -> bool {
        let lane = self.0.entry(node).or_default();
        let is_full = lane.pieces.len() >= PIECES_MAX;
        if is_full && lane.in_line.insert(log) {
            lane.line.push_back(log);
        }
        !is_full
    }

    pub fn sent(&mut self, now: Now, (log, node): (LogId, NodeId), upto: Offset) {
        let until_ns = now.plus_ms(PIECE_MS);
        let lane = self.0.entry(node).or_default();
        lane.pieces.push(Piece {
            log,
            upto,
            until_ns,
        });
    }

    /// A follower has its log on disk up to there.
    pub fn stored(&mut self, (log, node): (LogId, NodeId), durable: Offset) {
        if let Some(lane) = self.0.get_mut(&node) {
            lane.pieces.retain(|it| it.log != log || it.upto > durable);
        }
    }

    /// The first in a line, if there is room for it.
    pub fn next(&mut self, now: Now) -> Option<LogId> {
        if self.0.is_empty() {
            return None;
        }
        self.0.retain(|_, lane| {
            lane.pieces.retain(|it| !now.reached(it.until_ns));
            !lane.pieces.is_empty() || !lane.line.is_empty()
        });
        let mut with_room = self
            .0
            .values_mut()
            .filter(|it| it.pieces.len() < PIECES_MAX);
        with_room.find_map(|lane| lane.in_line.take(&lane.line.pop_front()?))
    }

    /// When there is room for one that waits, at the latest.
    pub fn deadline_ns(&self) -> Option<u64> {
        let with_line = self.0.values().filter(|lane| !lane.line.is_empty());
        with_line
            .filter_map(|lane| Some(lane.pieces.first()?.until_ns))
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_get_their_turns_as_pieces_are_stored_or_given_up() {
        let (mut lanes, mut now) = (CatchUp::default(), Now::default());
        let to = |log| (LogId(log), NodeId(2));
        for piece in 1..=PIECES_MAX {
            assert!(lanes.allow(to(0)));
            lanes.sent(now, to(0), Offset(piece as i64));
        }
        assert!([7, 3, 7].into_iter().all(|log| !lanes.allow(to(log))));
        assert!(
            lanes.allow((LogId(7), NodeId(3))),
            "another node has a lane of its own"
        );
        assert_eq!(lanes.next(now), None);

        lanes.stored(to(0), Offset(1));
        assert_eq!(lanes.next(now), Some(LogId(7)));
        lanes.sent(now, to(7), Offset(1));
        assert_eq!(lanes.next(now), None);

        now.monotonic_ns = lanes.deadline_ns().expect("one waits");
        assert_eq!([lanes.next(now), lanes.next(now)], [Some(LogId(3)), None]);
        assert_eq!(lanes.deadline_ns(), None);
    }
}
