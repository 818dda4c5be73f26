//! Leads one run: prepares it, starts all threads together, and follows them to the end.

use std::time::Duration;

use highwater_bench_report::Run;
use highwater_bench_report::warnings::Seen;
use highwater_cli_base::interrupt::{Interrupt, LOOK_EVERY};

use crate::clock::{now_ns, wall_ns};
use crate::crew::{Order, Signal, ThreadReport};
use crate::gather::Gathered;
use crate::hosts::team::{ClockOffset, Team};
use crate::progress::Shown;
use crate::reporting::print_line;
use crate::timetable::Timetable;
use crate::worker::with_client;
use crate::workload::Workload;
use crate::{audit, groups};

/// Between a signal and the moment that it names, so that it reaches every thread in time.
const LEAD_NS: u64 = 100_000_000;
/// For connecting, and the first record of every producer.
const SET_UP_NS: u64 = 120_000_000_000;
/// What a thread may need beyond the waits for responses and for consumers.
const GRACE_NS: u64 = 30_000_000_000;
/// How long the threads of a failed run get to leave their groups.
const LEAVING: Duration = Duration::from_secs(3);

/// A run, and what its figures do not show.
pub struct Measured {
    pub run: Run,
    pub seen: Seen,
}

/// What stays the same through the runs of a ladder.
pub struct Leader<'a> {
    pub team: &'a mut Team,
    pub interrupt: &'a Interrupt,
    /// That of [`Order`].
    pub id: u64,
    /// The mark of the last run.
    pub mark: u32,
}

impl Leader<'_> {
    /// Whether Ctrl-C has come on any host.
    pub fn is_interrupted(&self) -> bool {
        self.interrupt.has_come() || self.team.is_interrupted()
    }

    /// Runs the workload with its rates multiplied. `None` if Ctrl-C comes before anything counts.
    pub fn measure(
        &mut self,
        workload: &Workload,
        scale: f64,
        shown: &mut Shown,
    ) -> Result<Option<Measured>, String> {
        self.mark = self.mark % ((1 << crate::stamp::MARK_BITS) - 1) + 1;
        let workload = &workload.scaled(scale);
        let mut order = Order {
            id: self.id,
            mark: self.mark,
            scale,
            starts: Vec::new(),
        };

        let measured =
            prepare(workload, &mut order).and_then(|()| self.lead(workload, &order, shown));
        if !matches!(measured, Ok(Some(_))) {
            self.give_up();
        }
        shown.end();
        groups::remove(workload, &order);
        measured
    }

    fn lead(
        &mut self,
        workload: &Workload,
        order: &Order,
        shown: &mut Shown,
    ) -> Result<Option<Measured>, String> {
        self.team.signal(&Signal::Prepare(order.clone()))?;
        if !self.await_readiness(workload, order)? {
            return Ok(None);
        }

        // The producers' first records are in the logs by now.
        let ends_before = audit::ends(workload, order.id)?;
        let clocks = self.team.clock_offsets()?;
        let round_trip_ns = clocks.iter().map(|it| 2 * it.error_ns).max();
        let lead_ns = LEAD_NS + round_trip_ns.unwrap_or(0);
        let timetable = Timetable::new(workload, now_ns() + lead_ns, self.team.cues());
        let wall_offset_ns = wall_ns().wrapping_sub(now_ns());
        self.team.start(timetable.start_ns, &clocks)?;

        let mut gathered = Gathered::new(workload, &timetable, self.team.threads);
        self.follow(&timetable, lead_ns, &mut gathered, shown)?;

        let clock_step_ns = wall_ns()
            .wrapping_sub(now_ns())
            .wrapping_sub(wall_offset_ns) as i64;
        let seen = Seen {
            wall_clock_step_ms: clock_step_ns.unsigned_abs() as f64 / 1e6,
            waited_share: gathered.waited_share(),
        };
        let clock_error_us = clock_error_us(&clocks, &self.team.clock_offsets()?);
        match audit::ends(workload, order.id) {
            Ok(ends) => gathered.offsets = Some(audit::added(&ends_before, &ends)),
            Err(why) => print_line(&format!("highwater: the logs may have lost records: {why}")),
        }
        let run = gathered.into_run().map(|run| Run {
            clock_error_us,
            ..run
        });
        Ok(run.map(|run| Measured { run, seen }))
    }

    /// Waits until all clients are connected and all groups are stable. Returns `false` after Ctrl-C.
    fn await_readiness(&self, workload: &Workload, order: &Order) -> Result<bool, String> {
        let deadline_ns = now_ns() + SET_UP_NS;
        let (mut ready, mut unstable) = (0, groups::to_await(workload, order));
        loop {
            if ready == self.team.threads {
                groups::retain_unstable(&workload.admin, &mut unstable)?;
                if unstable.is_empty() {
                    return Ok(true);
                }
            }
            if self.is_interrupted() {
                return Ok(false);
            }
            if now_ns() > deadline_ns {
                let what = match unstable.first().filter(|_| ready == self.team.threads) {
                    Some((group, _)) => format!("the group {group} is not stable"),
                    None => "the load is not connected".to_owned(),
                };
                return Err(format!("{what} after two minutes"));
            }

            match self.team.reports.recv_timeout(LOOK_EVERY) {
                Ok(ThreadReport::Ready) => ready += 1,
                Ok(ThreadReport::Failed(why)) => return Err(why),
                Ok(_) => return Err("a thread began before the others were ready".to_owned()),
                Err(_) => {}
            }
        }
    }

    /// Takes the threads' reports, and moves them from stage to stage.
    fn follow(
        &mut self,
        timetable: &Timetable,
        lead_ns: u64,
        gathered: &mut Gathered<'_>,
        shown: &mut Shown,
    ) -> Result<(), String> {
        let (mut produced, mut consumed, mut ended) = (0, 0, 0);
        // After Ctrl-C, the waits of a run that would drain a large backlog end early too.
        let mut finish_at_ns = None;
        while ended < self.team.threads {
            let now = now_ns();
            if self.is_interrupted() && finish_at_ns.is_none() {
                let stop_ns = timetable.piece_at(now + lead_ns).end;
                let after_ns = stop_ns.saturating_sub(timetable.start_ns).max(1);
                self.team.signal(&Signal::Stop { after_ns })?;
                finish_at_ns = Some(now + crate::clock::ns_of(crate::workload::DRAIN_S));
            }
            if finish_at_ns.is_some_and(|it| now >= it) {
                self.team.signal(&Signal::Finish)?;
            }
            if now > timetable.end_ns() + 2 * timetable.drain_ns + GRACE_NS {
                return Err("a thread of the load does not end".to_owned());
            }

            let Ok(report) = self.team.reports.recv_timeout(LOOK_EVERY) else {
                continue;
            };
            let stage = match &report {
                ThreadReport::Produced(_) => Some((&mut produced, Signal::Produced)),
                ThreadReport::Consumed => Some((&mut consumed, Signal::Finish)),
                ThreadReport::Ended { .. } => Some((&mut ended, Signal::Finish)),
                _ => None,
            };
            if let Some((count, next)) = stage {
                *count += 1;
                if *count == self.team.threads {
                    self.team.signal(&next)?;
                }
            }
            gathered.take(report, shown)?;
        }
        Ok(())
    }

    /// Ends the threads of a run that has no result.
    fn give_up(&mut self) {
        // The run has failed already, perhaps because a host is gone.
        let _ = self.team.signal(&Signal::Stop { after_ns: 1 });
        let _ = self.team.signal(&Signal::Finish);

        let deadline_ns = now_ns() + LEAVING.as_nanos() as u64;
        while self.team.has_own_threads() && now_ns() < deadline_ns {
            let _ = self.team.reports.recv_timeout(LOOK_EVERY);
        }
    }
}

/// Finds where the run's records will begin, and puts its groups there.
fn prepare(workload: &Workload, order: &mut Order) -> Result<(), String> {
    order.starts = audit::ends(workload, order.id)?;
    with_client(&workload.admin, async |client| {
        groups::create(client, workload, order).await
    })
}

/// The most by which the clocks of two hosts may have differed. `None` with one host.
fn clock_error_us(before: &[ClockOffset], after: &[ClockOffset]) -> Option<f64> {
    // A clock that drifts is furthest off at the start or at the end.
    let error_ns = |(before, after): (&ClockOffset, &ClockOffset)| {
        let drift_ns = before.offset_ns.abs_diff(after.offset_ns);
        before.error_ns.max(drift_ns.saturating_add(after.error_ns))
    };
    let mut errors_ns: Vec<u64> = before.iter().zip(after).map(error_ns).collect();
    errors_ns.sort_unstable();

    // The two worst clocks may be off in opposite directions.
    let worst_ns = errors_ns.iter().rev().take(2).map(|it| *it as f64);
    (!errors_ns.is_empty()).then(|| worst_ns.sum::<f64>() / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_error_covers_round_trips_and_drift() {
        let clock = |offset_us: i64, error_us: u64| ClockOffset {
            offset_ns: offset_us * 1000,
            error_ns: error_us * 1000,
        };
        assert_eq!(clock_error_us(&[], &[]), None);

        let before = [clock(5, 40), clock(-900, 10), clock(0, 1)];
        let after = [clock(5, 20), clock(-1000, 15), clock(0, 1)];
        assert_eq!(clock_error_us(&before, &after), Some(40.0 + 115.0));
    }
}
