//! The logs that wait for one kind of work.

use std::collections::{BTreeSet, VecDeque};

use highwater_store::LogId;

use crate::host::jobs::{Job, Output};

/// A queue that has each log at most once, and the jobs that were started from it.
///
/// It has two lanes, which take turns. So a crowd in one lane delays the other by one job at a time.
#[derive(Debug, Default)]
pub(super) struct Queue {
    lanes: [VecDeque<LogId>; 2],
    /// The lane whose turn it is.
    next_lane: usize,
    members: BTreeSet<LogId>,
    pub running: usize,
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn push(&mut self, log: LogId) {
        self.push_to(0, log);
    }

    /// Queues a log in the second lane.
    pub fn push_aside(&mut self, log: LogId) {
        self.push_to(1, log);
    }

    fn push_to(&mut self, lane: usize, log: LogId) {
        if self.members.insert(log) {
            self.lanes[lane].push_back(log);
        }
    }

    pub fn pop(&mut self, running_max: usize) -> Option<LogId> {
        if self.running >= running_max {
            return None;
        }

        let mut lane = self.next_lane;
        if self.lanes[lane].is_empty() {
            lane = 1 - lane;
        }
        let log = self.lanes[lane].pop_front()?;
        self.next_lane = 1 - lane;
        self.members.remove(&log);
        Some(log)
    }

    pub fn start(&mut self, job: Option<Job>, out: &mut Vec<Output>) {
        self.running += usize::from(job.is_some());
        out.extend(job.map(Output::Run));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lanes_take_turns_and_each_log_is_queued_once() {
        let mut queue = Queue::default();
        for log in 100..104 {
            queue.push_aside(LogId(log));
        }
        for log in [1, 2, 1, 100] {
            queue.push(LogId(log));
        }

        let order = std::iter::from_fn(|| queue.pop(1)).map(|log| log.0);
        assert_eq!(Vec::from_iter(order), [1, 100, 2, 101, 102, 103]);
        assert!(queue.is_empty());
    }
}
