//! The window of each link: how many bytes of batches may be on their way from this core to a node.
//!
//! A follower's own window limits one log. Without this one, the logs together would queue minutes of data
//! on a slow link, and pin the tail cache. Logs that find it full take turns as receipts arrive.

use std::collections::{BTreeSet, VecDeque};

use highwater_base::NodeId;
use highwater_links::Backlog;
use highwater_store::LogId;

#[derive(Debug)]
struct Window {
    node: NodeId,
    backlog: Backlog,
    line: VecDeque<LogId>,
    in_line: BTreeSet<LogId>,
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
            Some(window) => window.backlog = backlog,
            None => self.nodes.push(Window {
                node,
                backlog,
                line: VecDeque::new(),
                in_line: BTreeSet::new(),
            }),
        }
    }

    /// The nodes with a backlog, and since when they have it.
    pub fn backlogs(&self) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        self.nodes
            .iter()
            .filter_map(|it| Some((it.node, it.backlog.since_ns?)))
    }

    /// Whether a follower may have another piece. If not, [`Windows::next`] returns the log when it may.
    pub fn allow(&mut self, (log, node): (LogId, NodeId)) -> bool {
        let bytes_max = self.bytes_max;
        let Some(window) = self.of(node).filter(|it| it.backlog.bytes >= bytes_max) else {
            return true;
        };
        if window.in_line.insert(log) {
            window.line.push_back(log);
        }
        false
    }

    pub fn sent(&mut self, node: NodeId, bytes: usize) {
        self.of(node)
            .into_iter()
            .for_each(|it| it.backlog.bytes += bytes);
    }

    /// The first log in a line whose window has room.
    pub fn next(&mut self) -> Option<LogId> {
        let mut with_room = self
            .nodes
            .iter_mut()
            .filter(|it| it.backlog.bytes < self.bytes_max);
        with_room.find_map(|it| it.in_line.take(&it.line.pop_front()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
