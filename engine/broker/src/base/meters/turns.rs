//! The long turns of a core, and the work that made them long.
//!
//! An input lasts until the next one, or until its turn ends. These are times on the clock, so they include
//! the time for which the kernel ran something else.

use std::collections::VecDeque;
use std::fmt;

use highwater_wire::ApiKey;

/// A shorter turn explains no delay, and is not kept.
const NOTABLE_NS: u64 = 250_000;
/// A turn that begins this soon after another one may have inputs that waited for it.
const ADJACENT_NS: u64 = 250_000;
const KEPT_MAX: usize = 32;
/// A longer turn is reported.
const LONG_NS: u64 = 2_000_000;
const REPORT_INTERVAL_NS: u64 = 10_000_000_000;

/// The kind of work that an input causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Work {
    /// A client's request with this API key, which is not validated yet.
    Request(i16),
    Replication,
    Disk,
    Timers,
    Metadata,
    Compaction,
    Tiering,
    Coordinators,
    Queries,
    Response,
    Monitoring,
    /// The end of a turn, which issues writes and sends responses.
    Output,
    #[default]
    Other,
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Work::Request(code) => match ApiKey::from_code(*code) {
                Some(api) => return write!(f, "{api:?}"),
                None => "other",
            },
            Work::Replication => "replication",
            Work::Disk => "disk completions",
            Work::Timers => "timers",
            Work::Metadata => "metadata change",
            Work::Compaction => "compaction",
            Work::Tiering => "tiering",
            Work::Coordinators => "coordinators",
            Work::Queries => "log queries",
            Work::Response => "long response",
            Work::Monitoring => "monitoring",
            Work::Output => "writes and sends",
            Work::Other => "other",
        })
    }
}

/// A turn, or its part so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    pub took_ns: u64,
    /// The kind of its longest run of inputs of one kind.
    pub work: Work,
}

/// The turns over 2 ms since the last report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LongTurns {
    pub count: u64,
    pub longest: Turn,
}

/// The current turn of a core, and the notable ones before it.
#[derive(Debug)]
pub struct Turns {
    /// The first input of the current turn.
    began_ns: Option<u64>,
    /// The current run of inputs of one kind.
    work: Work,
    work_began_ns: u64,
    /// The longest run that has ended in the current turn.
    longest_run: Turn,
    /// Notable turns with their ends, oldest first. Each is longer than all later ones.
    kept: VecDeque<(u64, Turn)>,
    unreported: LongTurns,
    report_from_ns: u64,
}

impl Default for Turns {
    fn default() -> Turns {
        Turns {
            began_ns: None,
            work: Work::Other,
            work_began_ns: 0,
            longest_run: Turn::default(),
            kept: VecDeque::with_capacity(KEPT_MAX),
            unreported: LongTurns::default(),
            report_from_ns: 0,
        }
    }
}

impl Turns {
    /// An input begins.
    #[inline]
    pub fn input(&mut self, now_ns: u64, work: Work) {
        if self.began_ns.is_none() {
            self.began_ns = Some(now_ns);
            self.longest_run.took_ns = 0;
        } else if work == self.work {
            return;
        } else {
            self.longest_run = self.longest_run_at(now_ns);
        }
        self.work = work;
        self.work_began_ns = now_ns;
    }

    fn longest_run_at(&self, now_ns: u64) -> Turn {
        let took_ns = now_ns.saturating_sub(self.work_began_ns);
        match took_ns > self.longest_run.took_ns {
            true => Turn {
                took_ns,
                work: self.work,
            },
            false => self.longest_run,
        }
    }

    /// Ends the turn, and returns its duration if it had an input.
    #[inline]
    pub fn end(&mut self, now_ns: u64) -> Option<u64> {
        let took_ns = now_ns.saturating_sub(self.began_ns.take()?);
        if took_ns >= NOTABLE_NS {
            let work = self.longest_run_at(now_ns).work;
            self.keep(now_ns, Turn { took_ns, work });
        }
        Some(took_ns)
    }

    /// The end of a turn counts as a turn of its own, up to the first input that it has caused.
    pub fn note_long_end(&mut self, began_ns: u64, ended_ns: u64) {
        let ended_ns = self.began_ns.unwrap_or(ended_ns);
        let (took_ns, work) = (ended_ns.saturating_sub(began_ns), Work::Output);
        if took_ns >= NOTABLE_NS {
            self.keep(ended_ns, Turn { took_ns, work });
        }
    }

    #[cold]
    fn keep(&mut self, now_ns: u64, turn: Turn) {
        let took_ns = turn.took_ns;

        // A request that is still open and saw a shorter turn has seen this one too.
        let longer = self.kept.partition_point(|(_, it)| it.took_ns > took_ns);
        self.kept.truncate(longer);
        if self.kept.len() == KEPT_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back((now_ns, turn));

        if took_ns > LONG_NS {
            self.unreported.count += 1;
            if took_ns > self.unreported.longest.took_ns {
                self.unreported.longest = turn;
            }
        }
    }

    /// The long turns to log, at most once in ten seconds.
    #[inline]
    pub fn take_report(&mut self, now_ns: u64) -> Option<LongTurns> {
        if self.unreported.count == 0 || now_ns < self.report_from_ns {
            return None;
        }
        self.report_from_ns = now_ns + REPORT_INTERVAL_NS;
        Some(std::mem::take(&mut self.unreported))
    }

    /// Since when the current turn, and a notable one just before it, may have kept a request unread.
    /// Never after `arrived_ns`.
    #[inline]
    #[must_use]
    pub fn busy_since_ns(&self, arrived_ns: u64) -> u64 {
        let began_ns = self.began_ns.unwrap_or(arrived_ns);
        arrived_ns.min(match self.kept.back() {
            Some((ended_ns, turn)) if began_ns <= ended_ns + ADJACENT_NS => ended_ns - turn.took_ns,
            _ => began_ns,
        })
    }

    /// The longest notable turn that ran after `since_ns`, including the current one.
    #[must_use]
    pub fn longest_since(&self, since_ns: u64, now_ns: u64) -> Option<Turn> {
        let newest_first = self.kept.iter().rev();
        let ended = newest_first.take_while(|(ended_ns, _)| *ended_ns > since_ns);
        let longest = ended.last().map(|(_, turn)| *turn);

        let took_ns = now_ns.saturating_sub(self.began_ns.unwrap_or(now_ns));
        if took_ns < longest.map_or(NOTABLE_NS, |it| it.took_ns) {
            return longest;
        }
        let work = self.longest_run_at(now_ns).work;
        Some(Turn { took_ns, work })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn run(turns: &mut Turns, began_ms: u64, took_ms: u64, work: Work) -> Turn {
        turns.input(began_ms * MS, work);
        let took_ns = turns
            .end((began_ms + took_ms) * MS)
            .expect("it had an input");
        Turn { took_ns, work }
    }

    #[test]
    fn inputs_of_one_kind_in_a_row_count_together() {
        let mut turns = Turns::default();
        turns.input(0, Work::Disk);
        for at_ms in 2..5 {
            turns.input(at_ms * MS, Work::Request(ApiKey::Metadata as i16));
        }
        run(&mut turns, 5, 1, Work::Timers);
        let longest = turns.take_report(6 * MS).expect("it was long").longest;
        assert_eq!(longest.took_ns, 6 * MS);
        assert_eq!(longest.work.to_string(), "Metadata");
    }

    #[test]
    fn long_turns_within_the_interval_share_one_report() {
        let mut turns = Turns::default();
        run(&mut turns, 0, 2, Work::Disk);
        assert_eq!(turns.take_report(2 * MS), None);
        run(&mut turns, 10, 3, Work::Disk);
        assert!(turns.take_report(13 * MS).is_some());

        let longest = run(&mut turns, 20, 9, Work::Compaction);
        run(&mut turns, 30, 4, Work::Disk);
        assert_eq!(turns.take_report(34 * MS), None);
        let report = turns.take_report(13 * MS + REPORT_INTERVAL_NS);
        assert_eq!(report, Some(LongTurns { count: 2, longest }));
    }

    #[test]
    fn a_request_sees_the_longest_turn_since_it_arrived() {
        let mut turns = Turns::default();
        let first = run(&mut turns, 0, 9, Work::Compaction);
        run(&mut turns, 10, 1, Work::Disk);
        let third = run(&mut turns, 20, 5, Work::Timers);
        let seen = [5, 10, 26].map(|since_ms| turns.longest_since(since_ms * MS, 30 * MS));
        assert_eq!(seen, [Some(first), Some(third), None]);

        turns.input(30 * MS, Work::Tiering);
        let current = turns.longest_since(0, 50 * MS);
        assert_eq!(current.map(|it| it.work), Some(Work::Tiering));
    }

    #[test]
    fn only_an_adjacent_turn_can_have_kept_a_request_unread() {
        for (arrived_ms, busy_since_ms) in [(19, 10), (20, 20)] {
            let mut turns = Turns::default();
            run(&mut turns, 10, 9, Work::Compaction);
            turns.input(arrived_ms * MS, Work::Other);
            assert_eq!(turns.busy_since_ns(arrived_ms * MS), busy_since_ms * MS);
        }
    }

    #[test]
    fn a_long_end_counts_until_its_own_mail_arrives() {
        let mut turns = Turns::default();
        run(&mut turns, 0, 1, Work::Disk);
        turns.input(5 * MS, Work::Compaction);
        turns.note_long_end(MS, 9 * MS);
        let longest = turns.take_report(9 * MS).expect("it was long").longest;
        assert_eq!((longest.took_ns, longest.work), (4 * MS, Work::Output));
    }

    #[test]
    fn ever_shorter_turns_take_bounded_memory() {
        let mut turns = Turns::default();
        for at in 0..100 {
            run(&mut turns, at * 1000, 200 - at, Work::Disk);
        }
        assert_eq!(turns.kept.len(), KEPT_MAX);
    }
}
