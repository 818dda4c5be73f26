//! Merges the reports of all threads into one [`Run`].

use std::collections::BTreeMap;

use highwater_bench_report::model::{Checks, Phase};
use highwater_bench_report::{Run, Series};

use crate::crew::ThreadReport;
use crate::intervals::Intervals;
use crate::ledger::Ledger;
use crate::progress::Shown;
use crate::recorder::{Tally, Totals};
use crate::timetable::Timetable;
use crate::workload::{GroupKind, Workload};

/// Pieces that wait for a thread. A thread that has dropped a piece never completes it.
const PIECES_MAX: usize = 64;

/// One piece of time, from the threads that have reported it so far.
struct Piece {
    /// By series, with the overdue records.
    series: Vec<(Tally, u64)>,
    threads: usize,
}

pub struct Gathered<'a> {
    workload: &'a Workload,
    timetable: &'a Timetable,
    threads: usize,
    /// By how long after the start they begin.
    pieces: BTreeMap<u64, Piece>,
    /// These two are by series.
    intervals: Vec<Intervals>,
    totals: Vec<Totals>,
    ledger: Ledger,
    /// By topic and partition: the offsets that the run has added. `None` if the brokers have not said.
    pub offsets: Option<Vec<Vec<u64>>>,
    /// By phase, of all threads together.
    cpu_ns: Vec<u64>,
    /// These two are of the worst thread.
    cpu_ns_max: u64,
    waited_ns_max: u64,
}

fn seconds_of(ns: u64) -> f64 {
    ns as f64 / 1e9
}

impl<'a> Gathered<'a> {
    pub fn new(workload: &'a Workload, timetable: &'a Timetable, threads: usize) -> Gathered<'a> {
        let (names, phases) = (workload.series_names(), workload.phases.len());
        Gathered {
            workload,
            timetable,
            threads,
            pieces: BTreeMap::new(),
            intervals: names.iter().map(|_| Intervals::default()).collect(),
            totals: names.iter().map(|_| Totals::new(phases)).collect(),
            ledger: Ledger::default(),
            offsets: None,
            cpu_ns: vec![0; phases],
            cpu_ns_max: 0,
            waited_ns_max: 0,
        }
    }

    pub fn take(&mut self, report: ThreadReport, shown: &mut Shown) -> Result<(), String> {
        match report {
            ThreadReport::Ready | ThreadReport::Consumed => {}
            ThreadReport::Failed(why) => return Err(why),
            ThreadReport::Piece { after_ns, series } => self.take_piece(after_ns, series, shown),
            ThreadReport::Produced(producers) => {
                for (topic, streams) in producers {
                    self.ledger.add_acknowledged(topic, streams);
                }
            }
            ThreadReport::Read(reading, testimony) => self.ledger.add_read(reading, testimony)?,
            ThreadReport::Behind(reading) => self.ledger.mark_behind(reading),
            ThreadReport::Ended {
                series,
                cpu_ns,
                waited_ns,
            } => {
                for (all, own) in self.totals.iter_mut().zip(&series) {
                    all.merge(own);
                }
                for (all_ns, own_ns) in self.cpu_ns.iter_mut().zip(&cpu_ns) {
                    *all_ns += own_ns;
                }
                self.cpu_ns_max = self.cpu_ns_max.max(cpu_ns.iter().sum());
                self.waited_ns_max = self.waited_ns_max.max(waited_ns);
            }
        }
        Ok(())
    }

    fn take_piece(&mut self, after_ns: u64, series: Vec<(Tally, u64)>, shown: &mut Shown) {
        let mut piece = Piece { series, threads: 1 };
        if let Some(earlier) = self.pieces.remove(&after_ns) {
            piece.threads += earlier.threads;
            for (own, other) in piece.series.iter_mut().zip(&earlier.series) {
                own.0.merge(&other.0);
                own.1 += other.1;
            }
        }
        if piece.threads < self.threads {
            self.pieces.insert(after_ns, piece);
            if self.pieces.len() > PIECES_MAX {
                self.pieces.pop_first();
            }
            return;
        }

        let during_ns = self.timetable.piece_at(self.timetable.start_ns + after_ns);
        let start_s =
            (during_ns.start as i64 - self.timetable.measured_from_ns() as i64) as f64 / 1e9;
        let length_s = seconds_of(during_ns.end.saturating_sub(during_ns.start));
        let named = self.workload.series_names().into_iter().zip(&piece.series);
        let intervals: Vec<_> = named
            .map(|(name, (tally, overdue))| tally.interval(name, start_s, length_s, *overdue))
            .collect();

        shown.take(self.workload, &intervals);
        // The warm-up is only shown.
        if start_s >= 0.0 {
            for (all, interval) in self.intervals.iter_mut().zip(intervals) {
                all.push(interval);
            }
        }
    }

    /// From the end of the warm-up until the end, which Ctrl-C may have moved.
    fn measured_s(&self) -> f64 {
        let timetable = self.timetable;
        seconds_of(
            timetable
                .end_ns()
                .saturating_sub(timetable.measured_from_ns()),
        )
    }

    pub fn waited_share(&self) -> f64 {
        seconds_of(self.waited_ns_max) / self.measured_s()
    }

    /// `None` if the run has ended in its warm-up.
    pub fn into_run(self) -> Option<Run> {
        let measured_s = Some(self.measured_s()).filter(|it| *it > 0.0)?;
        let series = (0..self.totals.len()).map(|index| self.series(index, measured_s));
        let phases = (0..self.workload.phases.len()).filter_map(|index| self.phase(index));

        Some(Run {
            label: self.workload.title.clone(),
            rate_target_per_s: self.workload.rate(measured_s),
            warm_up_s: self.workload.warm_up_s,
            measured_s,
            series: series.collect(),
            // A single phase would repeat the totals.
            phases: phases.filter(|_| self.workload.phases.len() > 1).collect(),
            client_cpu_share: seconds_of(self.cpu_ns_max) / measured_s,
            intervals: self.intervals.into_iter().flat_map(|it| it.all).collect(),
            replay: None,
            clock_error_us: None,
            verdicts: Vec::new(),
        })
    }

    fn series(&self, index: usize, measured_s: f64) -> Series {
        let (workload, totals) = (self.workload, &self.totals[index]);
        let name = workload.series_names()[index];
        let mut series = totals
            .of_all_phases()
            .series(name, &totals.examples, measured_s);
        let producers = workload.producers.get(index);
        series.rate_target_per_s = producers.and_then(|it| workload.rate_of(it, measured_s));
        if let Some(producers) = producers.filter(|_| workload.has_check(index, "lost")) {
            series.checks = self.offsets.as_ref().map(|offsets| {
                let mut checks = Checks::default();
                for topic in workload.topics_of(producers.topics) {
                    self.ledger
                        .count_stored(topic, &offsets[topic], &mut checks);
                }
                checks
            });
        }
        let Some(consumers) = workload.follower(index) else {
            return series;
        };

        let (mut checks, is_queue) = (Checks::default(), consumers.group == Some(GroupKind::Share));
        for reading in workload.readings().iter().filter(|it| it.series == index) {
            self.ledger
                .count(reading.number, reading.topic, is_queue, &mut checks);
        }
        if checks.unread > 0 {
            series.errors += checks.unread;
            let why = "acknowledged, but not yet read when the run ended";
            series.error_examples.push(why.to_owned());
        }
        series.checks = Some(checks);
        series
    }

    /// `None` if the run has ended before it.
    fn phase(&self, index: usize) -> Option<Phase> {
        let (planned_ns, phase) = (self.timetable.phase_ns(index), &self.workload.phases[index]);
        let end_ns = planned_ns.end.min(self.timetable.end_ns());
        let length_s = seconds_of(end_ns.checked_sub(planned_ns.start).filter(|it| *it > 0)?);

        let named = self.workload.series_names().into_iter().zip(&self.totals);
        let mut series: Vec<Series> = named
            .map(|(name, totals)| totals.phases[index].series(name, &[], length_s))
            .collect();
        for (series, producers) in series.iter_mut().zip(&self.workload.producers) {
            series.rate_target_per_s = producers.paces[index].mean_per_s(length_s, phase.seconds);
        }
        Some(Phase {
            name: phase.name.clone(),
            start_s: seconds_of(planned_ns.start - self.timetable.measured_from_ns()),
            length_s,
            client_cpu_s: seconds_of(self.cpu_ns[index]),
            series,
        })
    }
}
