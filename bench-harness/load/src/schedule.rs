//! The due moments of some of an entry's producers, through the warm-up and all phases.
//!
//! The producers take the entry's records in turn. So the records of all schedules together are the same,
//! however the producers are divided among threads and hosts. It owns no clock.

use std::ops::Range;

use crate::pace::Pace;

/// What a sender does next. `lane` is an index of the schedule's own producers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    Record {
        lane: usize,
        due_ns: u64,
    },
    ClosedLoop {
        during_ns: Range<u64>,
        in_flight: usize,
    },
    End,
}

#[derive(Clone, Debug)]
pub struct Schedule {
    periods: Vec<(Range<u64>, Pace)>,
    /// The numbers of its own producers within the entry, in ascending order.
    turns: Vec<u64>,
    /// How many producers the entry has.
    lanes: u64,
    period: usize,
    /// Each own producer has had `round` records in this period, and those before `lane` one more.
    round: u64,
    lane: usize,
}

impl Schedule {
    pub fn new(periods: Vec<(Range<u64>, Pace)>, turns: Vec<u64>, lanes: u64) -> Schedule {
        assert!(turns.is_sorted() && turns.last().is_some_and(|it| *it < lanes));
        Schedule {
            periods,
            turns,
            lanes,
            period: 0,
            round: 0,
            lane: 0,
        }
    }

    /// It stays the same until [`Schedule::take`].
    pub fn peek(&mut self) -> Next {
        while let Some((during_ns, pace)) = self.periods.get(self.period) {
            if let Pace::Closed { in_flight } = pace {
                return Next::ClosedLoop {
                    during_ns: during_ns.clone(),
                    in_flight: *in_flight,
                };
            }

            let index = self.round * self.lanes + self.turns[self.lane];
            if let Some(after_ns) = pace.due_ns(index, during_ns.end - during_ns.start) {
                return Next::Record {
                    lane: self.lane,
                    due_ns: during_ns.start + after_ns,
                };
            }
            self.end_period();
        }
        Next::End
    }

    /// Moves on from what [`Schedule::peek`] has returned.
    pub fn take(&mut self) {
        if self.periods[self.period].1.is_closed() {
            return self.end_period();
        }
        self.lane += 1;
        if self.lane == self.turns.len() {
            (self.round, self.lane) = (self.round + 1, 0);
        }
    }

    fn end_period(&mut self) {
        (self.period, self.round, self.lane) = (self.period + 1, 0, 0);
    }

    /// The start of each period that is left, and how many of its records are due before `now_ns`.
    pub fn overdue(&self, now_ns: u64) -> impl Iterator<Item = (u64, u64)> {
        let own = self.turns.len() as u64;
        let mut taken = self.round * own + self.lane as u64;

        self.periods[self.period..]
            .iter()
            .map(move |(during_ns, pace)| {
                let elapsed_ns = now_ns.saturating_sub(during_ns.start);
                let all = pace.due_before(elapsed_ns, during_ns.end - during_ns.start);
                let in_last_round = self.turns.partition_point(|it| *it < all % self.lanes);
                let due = all / self.lanes * own + in_last_round as u64;
                (
                    during_ns.start,
                    due.saturating_sub(std::mem::take(&mut taken)),
                )
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    fn schedule(turns: &[u64], lanes: u64) -> Schedule {
        let periods = vec![
            (0..SECOND_NS, Pace::steady(100.0, 7)),
            (SECOND_NS..2 * SECOND_NS, Pace::Idle),
            (2 * SECOND_NS..3 * SECOND_NS, Pace::ramp(0.0, 200.0)),
        ];
        Schedule::new(periods, turns.to_vec(), lanes)
    }

    fn moments(mut schedule: Schedule) -> Vec<u64> {
        let mut moments = Vec::new();
        while let Next::Record { due_ns, .. } = schedule.peek() {
            moments.push(due_ns);
            schedule.take();
        }
        moments
    }

    #[test]
    fn any_division_of_the_producers_has_the_same_records() {
        let whole = moments(schedule(&[0], 1));
        assert_eq!(whole.len(), 105 + 100);

        let mut parts = [
            moments(schedule(&[0, 3, 4], 5)),
            moments(schedule(&[1, 2], 5)),
        ]
        .concat();
        parts.sort_unstable();
        assert_eq!(parts, whole);
    }

    #[test]
    fn what_is_not_taken_is_overdue() {
        let mut schedule = schedule(&[1, 2], 5);
        let all = moments(schedule.clone());
        for taken in 0..all.len() {
            schedule.peek();
            for now_ns in [SECOND_NS / 2, 2_600_000_000, u64::MAX] {
                let expected = all[taken..].iter().filter(|it| **it < now_ns).count();
                let overdue: u64 = schedule.overdue(now_ns).map(|(_, count)| count).sum();
                assert_eq!(overdue, expected as u64, "after {taken}, at {now_ns}");
            }
            schedule.take();
        }
    }
}
