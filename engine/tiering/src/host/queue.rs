//! The logs that wait for one kind of work.

use std::collections::BTreeMap;

use highwater_store::LogId;

use crate::host::jobs::{Job, Output};

/// A queue that has each log at most once, and the jobs that were started from it.
///
/// It has two lanes, which take turns. So a crowd in one lane delays the other by one job at a time.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Logs by the number of their arrival.
    main: BTreeMap<u64, LogId>,
    aside: BTreeMap<u64, LogId>,
    is_turn_of_aside: bool,
    /// The number of each queued log.
    members: BTreeMap<LogId, u64>,
    arrivals: u64,
    pub running: usize,
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Queues a log in the main lane, or moves it there.
    pub fn push(&mut self, log: LogId) {
        let number = self.number_of(log);
        self.aside.remove(&number);
        self.main.insert(number, log);
    }

    /// Queues a log in the second lane, unless it is queued already.
    pub fn push_aside(&mut self, log: LogId) {
        if !self.members.contains_key(&log) {
            let number = self.number_of(log);
            self.aside.insert(number, log);
        }
    }

    fn number_of(&mut self, log: LogId) -> u64 {
        self.arrivals += 1;
        *self.members.entry(log).or_insert(self.arrivals)
    }

    pub fn pop(&mut self, running_max: usize) -> Option<LogId> {
        if self.running >= running_max {
            return None;
        }

        let takes_aside = self.main.is_empty() || self.is_turn_of_aside && !self.aside.is_empty();
        let (_, log) = match takes_aside {
            true => self.aside.pop_first()?,
            false => self.main.pop_first()?,
        };
        self.is_turn_of_aside = !takes_aside;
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

    fn with_crowd() -> Queue {
        let mut queue = Queue::default();
        for log in 100..104 {
            queue.push_aside(LogId(log));
        }
        queue
    }

    fn order_of(mut queue: Queue) -> Vec<u32> {
        let order = Vec::from_iter(std::iter::from_fn(|| queue.pop(1)).map(|log| log.0));
        assert!(queue.is_empty());
        order
    }

    #[test]
    fn the_lanes_take_turns_and_each_log_is_queued_once() {
        let mut queue = with_crowd();
        for log in [1, 2, 1] {
            queue.push(LogId(log));
        }
        queue.push_aside(LogId(2));
        assert_eq!(order_of(queue), [1, 100, 2, 101, 102, 103]);
    }

    #[test]
    fn a_log_leaves_the_crowd_when_it_is_pushed_to_the_main_lane() {
        let mut queue = with_crowd();
        queue.push(LogId(103));
        assert_eq!(order_of(queue), [103, 100, 101, 102]);
    }
}
