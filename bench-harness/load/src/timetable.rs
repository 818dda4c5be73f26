//! The times of a run, and the cues that its load threads follow.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::clock::{Alarm, now_ns, ns_of};
use crate::recorder::PIECE_NS;
use crate::workload::Workload;

/// The longest sleep of a load thread, so that it notices an early end.
pub const SLEEP_NS_MAX: u64 = 100_000_000;

/// What the threads of one host learn during a run. Each value is set once.
#[derive(Debug, Default)]
pub struct Cues {
    /// On this host's clock, or 0.
    pub start_ns: AtomicU64,
    /// How long after the start the run ends early, or 0.
    pub stop_after_ns: AtomicU64,
    /// All producers of all hosts have their responses.
    pub is_produced: AtomicBool,
    /// All consumers have caught up, or the run has failed.
    pub is_finished: AtomicBool,
}

impl Cues {
    pub fn start_ns(&self) -> Option<u64> {
        Some(self.start_ns.load(Ordering::Relaxed)).filter(|it| *it > 0)
    }

    pub fn is_produced(&self) -> bool {
        self.is_produced.load(Ordering::Relaxed)
    }

    pub fn is_finished(&self) -> bool {
        self.is_finished.load(Ordering::Relaxed)
    }
}

/// The moments of a run on this host's clock.
#[derive(Clone, Debug)]
pub struct Timetable {
    pub start_ns: u64,
    /// The start of each phase, and then the planned end of the last one.
    pub bounds_ns: Arc<[u64]>,
    pub drain_ns: u64,
    pub cues: Arc<Cues>,
}

impl Timetable {
    pub fn new(workload: &Workload, start_ns: u64, cues: Arc<Cues>) -> Timetable {
        let mut bounds_ns = vec![start_ns + ns_of(workload.warm_up_s)];
        for phase in &workload.phases {
            bounds_ns.push(bounds_ns[bounds_ns.len() - 1] + ns_of(phase.seconds));
        }
        Timetable {
            start_ns,
            bounds_ns: bounds_ns.into(),
            drain_ns: ns_of(workload.drain_s),
            cues,
        }
    }

    /// The end of the warm-up.
    pub fn measured_from_ns(&self) -> u64 {
        self.bounds_ns[0]
    }

    /// As planned.
    pub fn phase_ns(&self, phase: usize) -> Range<u64> {
        self.bounds_ns[phase]..self.bounds_ns[phase + 1]
    }

    /// No record is due from then on. It moves once if the run is stopped.
    pub fn end_ns(&self) -> u64 {
        let planned_ns = self.bounds_ns[self.bounds_ns.len() - 1];
        match self.cues.stop_after_ns.load(Ordering::Relaxed) {
            0 => planned_ns,
            after_ns => planned_ns.min(self.start_ns.saturating_add(after_ns)),
        }
    }

    /// Whether producers have to give up on their records.
    pub fn is_drained(&self, now_ns: u64) -> bool {
        now_ns >= self.end_ns() + self.drain_ns || self.cues.is_finished()
    }

    /// The piece of time that holds this moment. Pieces count from the end of the warm-up in both
    /// directions, so only the first and the last one may be short.
    pub fn piece_at(&self, moment_ns: u64) -> Range<u64> {
        let shift_ns = PIECE_NS - self.measured_from_ns() % PIECE_NS;
        let end_ns = moment_ns + PIECE_NS - (moment_ns + shift_ns) % PIECE_NS;
        end_ns.saturating_sub(PIECE_NS).max(self.start_ns)..end_ns.min(self.end_ns())
    }

    /// Waits for a moment, or for the end if that comes first.
    pub async fn sleep_until(&self, alarm: &mut Alarm, moment_ns: u64) -> std::io::Result<()> {
        loop {
            let (now, until_ns) = (now_ns(), moment_ns.min(self.end_ns()));
            if now >= until_ns {
                return Ok(());
            }
            alarm.at(until_ns.min(now + SLEEP_NS_MAX)).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_meet_at_the_end_of_the_warm_up() {
        let ms = |count: u64| count * 1_000_000;
        let timetable = Timetable {
            start_ns: ms(7_200),
            bounds_ns: [ms(8_700), ms(10_000)].into(),
            drain_ns: 0,
            cues: Arc::default(),
        };
        for (start, end) in [
            (7_200, 7_700),
            (7_700, 8_700),
            (8_700, 9_700),
            (9_700, 10_000),
        ] {
            assert_eq!(timetable.piece_at(ms(start)), ms(start)..ms(end));
            assert_eq!(timetable.piece_at(ms(end) - 1), ms(start)..ms(end));
        }
    }
}
