//! The window of each link: how many bytes of batches may be on their way from this core to a node.
//!
//! A follower's own window limits one log. Without this one, the logs together would queue minutes of data
//! on a slow link, and pin the tail cache. Logs that find it full take turns as receipts arrive.
//!
//! A log with little to send skips that line, and the window is narrow while there are such logs.

use std::collections::{BTreeSet, VecDeque};

use highwater_base::{NodeId, Now};
use highwater_links::{Backlog, Delivery};
use highwater_store::journal::URGENT_BYTES_MAX;
use highwater_store::{LogId, Store};

use super::narrow_window::NarrowWindow;

/// A log with at most so many bytes that are not committed skips the line...
const SKIPPING_LOG_BYTES_MAX: usize = 32 << 10;
/// ...until so many bytes have skipped it since it last moved. Bulk would starve otherwise.
const SKIPPED_BYTES_MAX: usize = 256 << 10;
/// An urgent append narrows the window for so long.
const NARROW_MS: u64 = 2000;

#[derive(Debug)]
struct Window {
    node: NodeId,
    backlog: Backlog,
    line: VecDeque<LogId>,
    in_line: BTreeSet<LogId>,
    skipped_bytes: usize,
    narrow: NarrowWindow,
    /// Set while the narrow window applies.
    narrow_until_ns: Option<u64>,
}

impl Window {
    fn has_room(&self) -> bool {
        match self.narrow_until_ns {
            Some(_) => self.backlog.bytes < self.narrow.bytes(),
            None => self.backlog.bytes < self.narrow.bytes_max,
        }
    }

    fn note_append(&mut self, now: Now, bytes: usize) {
        if bytes <= URGENT_BYTES_MAX {
            self.narrow_until_ns = Some(now.plus_ms(NARROW_MS));
        }
    }
}

/// See the module. A node without a reported backlog has no limit.
#[derive(Debug, Default)]
pub(crate) struct Windows {
    bytes_max: usize,
    /// A few; they are searched.
    nodes: Vec<Window>,
}

impl Windows {
    pub fn new(bytes_max: usize) -> Windows {
        Windows {
            bytes_max,
            nodes: Vec::new(),
        }
    }

    fn of(&mut self, node: NodeId) -> Option<&mut Window> {
        self.nodes.iter_mut().find(|it| it.node == node)
    }

    /// The links report what they have not delivered.
    pub fn set_backlog(&mut self, node: NodeId, backlog: Backlog) {
        match self.of(node) {
            Some(window) => {
                window.backlog = backlog;
                if window.has_room() {
                    window.skipped_bytes = 0;
                }
            }
            None => self.nodes.push(Window {
                node,
                backlog,
                line: VecDeque::new(),
                in_line: BTreeSet::new(),
                skipped_bytes: 0,
                narrow: NarrowWindow::new(self.bytes_max),
                narrow_until_ns: None,
            }),
        }
    }

    /// The nodes with a backlog, and since when they have it.
    pub fn backlogs(&self) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        self.nodes
            .iter()
            .filter_map(|it| Some((it.node, it.backlog.since_ns?)))
    }

    /// A receipt has arrived.
    pub fn delivered(&mut self, now: Now, node: NodeId, delivery: Delivery) {
        if let Some(window) = self.of(node) {
            window.narrow.note(now, delivery);
            window.narrow_until_ns.take_if(|it| now.reached(*it));
        }
    }

    /// The nodes for which logs wait.
    pub fn with_lines(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes
            .iter()
            .filter(|it| !it.line.is_empty())
            .map(|it| it.node)
    }

    /// [`Windows::allow`], which a small log skips unless the follower catches up.
    pub fn allow_log(
        &mut self,
        now: Now,
        (log, node): (LogId, NodeId),
        store: &Store,
        catches_up: bool,
    ) -> bool {
        !catches_up && self.allow_small(now, node, store.uncommitted_bytes(log))
            || self.allow((log, node))
    }

    /// Whether a log with so many bytes that are not committed may send them at once.
    fn allow_small(&mut self, now: Now, node: NodeId, bytes: usize) -> bool {
        self.of(node).is_some_and(|window| {
            window.note_append(now, bytes);
            bytes <= SKIPPING_LOG_BYTES_MAX
                && (window.has_room() || window.skipped_bytes < SKIPPED_BYTES_MAX)
        })
    }

    /// An append goes to a node, or comes from it: acknowledgements queue behind bulk too.
    pub fn note_append(&mut self, now: Now, node: NodeId, bytes: usize) {
        if let Some(window) = self.of(node) {
            window.note_append(now, bytes);
        }
    }

    /// Whether a node may have a piece that it has asked for. Such a piece has no place in the line, so it
    /// would never find room in a narrow window.
    pub fn allow_requested(&mut self, node: NodeId) -> bool {
        self.of(node)
            .is_none_or(|it| it.backlog.bytes < it.narrow.bytes_max)
    }

    /// Whether a follower may have another piece. If not, [`Windows::next`] returns the log when it may.
    pub fn allow(&mut self, (log, node): (LogId, NodeId)) -> bool {
        let Some(window) = self.of(node).filter(|it| !it.has_room()) else {
            return true;
        };
        if window.in_line.insert(log) {
            window.line.push_back(log);
        }
        false
    }

    pub fn sent(&mut self, node: NodeId, bytes: usize) {
        if let Some(window) = self.of(node) {
            if !window.has_room() {
                window.skipped_bytes += bytes;
            }
            window.backlog.bytes += bytes;
        }
    }

    /// The first log in a line whose window has room.
    pub fn next(&mut self) -> Option<LogId> {
        let mut with_room = self.nodes.iter_mut().filter(|it| it.has_room());
        with_room.find_map(|it| it.in_line.take(&it.line.pop_front()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_logs_skip_the_line_within_their_share() {
        let (mut windows, node, now) = (Windows::new(100), NodeId(2), Now::default());
        for _ in 0..2 {
            windows.set_backlog(node, Backlog::default());
            windows.sent(node, 1 << 20);
            assert!(!windows.allow_small(now, node, SKIPPING_LOG_BYTES_MAX + 1));

            for _ in 0..SKIPPED_BYTES_MAX / 1024 {
                assert!(windows.allow_small(now, node, 1024));
                windows.sent(node, 1024);
            }
            assert!(!windows.allow_small(now, node, 1024));
        }
    }

    #[test]
    fn the_window_is_narrow_only_while_small_appends_use_the_link() {
        let (mut windows, node, mut now) = (Windows::new(4 << 20), NodeId(2), Now::default());
        let delivery = |took_ns| Delivery {
            bytes: 256 << 10,
            took_ns,
            was_alone: false,
        };
        windows.set_backlog(node, Backlog::default());
        (1..50).for_each(|took_ns| windows.delivered(now, node, delivery(took_ns)));
        windows.sent(node, 1 << 20);
        assert!(windows.allow((LogId(0), node)));

        assert!(windows.allow_small(now, node, 100) && !windows.allow((LogId(0), node)));
        assert!(windows.allow_requested(node));
        now.monotonic_ns = now.plus_ms(NARROW_MS);
        windows.delivered(now, node, delivery(50));
        assert_eq!(windows.next(), Some(LogId(0)));
    }

    #[test]
    fn logs_take_turns_on_a_full_link() {
        let (mut windows, node) = (Windows::new(100), NodeId(2));
        windows.set_backlog(node, Backlog::default());
        assert!(windows.allow((LogId(0), node)));
        windows.sent(node, 5_000);
        assert!(
            [7, 3, 7]
                .into_iter()
                .all(|log| !windows.allow((LogId(log), node)))
        );
        assert!(windows.allow((LogId(7), NodeId(3))) && windows.next().is_none());
        windows.set_backlog(node, Backlog::default());
        assert_eq!(
            [(); 3].map(|()| windows.next()),
            [Some(LogId(7)), Some(LogId(3)), None]
        );
    }
}
