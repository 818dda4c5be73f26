//! One invocation, from its workload to its report and its exit code.

use highwater_bench_report::live::LiveStep;
use highwater_bench_report::warnings::Seen;
use highwater_bench_report::{Broker, Knee, Report, Run};
use highwater_cli_base::CommandError;
use highwater_cli_base::interrupt::Interrupt;

use crate::arguments::{RunningArguments, SharedArguments};
use crate::clock::wall_ns;
use crate::hosts::team::Team;
use crate::ladder::Ladder;
use crate::measure::Leader;
use crate::progress::Shown;
use crate::reporting::{add_warnings, machine, read_baseline, show};
use crate::topic::{self, removal};
use crate::verdict::{self, Expectation, Unit};
use crate::worker::with_client;
use crate::workload::{Ownership, Workload};

/// What a ladder expects of the p99 if nothing else bounds a time.
const LADDER_BOUND_MS: f64 = 5.0;
/// A step of a ladder that has written less leaves its records to the end.
const STEP_BYTES_MAX: u64 = 64 << 20;

/// A workload, and how the command line wants it run.
pub struct Session<'a> {
    pub workload: Workload,
    pub flags: &'a SharedArguments,
    pub running: &'a RunningArguments,
    /// The first rate of a ladder, if there is one.
    pub ladder_from: Option<f64>,
    /// The address that other hosts join, and the number of all hosts.
    pub listen: Option<(&'a str, usize)>,
}

/// The runs so far.
#[derive(Default)]
struct Results {
    runs: Vec<Run>,
    knee: Option<Knee>,
    /// At its worst.
    seen: Seen,
    /// The p99 bound of a ladder in microseconds, if it expects nothing else.
    bound_us: Option<f64>,
}

impl Session<'_> {
    /// Completes the expectations, and reads the baseline. Nothing is created yet.
    pub fn check(&mut self) -> Result<Option<Box<Report>>, String> {
        let workload = &mut self.workload;
        let baseline = self.flags.baseline.as_deref();
        let baseline = baseline.map(|it| read_baseline(it, &workload.series_names()));
        let baseline = baseline.transpose()?;
        if self.ladder_from.is_some() {
            if self.running.rate_from > Some(self.running.rate_to) {
                return Err("--rate-from is above --rate-to; swap them".to_owned());
            }
            if workload.rate(workload.seconds()).is_none() {
                return Err("a ladder needs producers, and a rate for each of them".to_owned());
            }
            // The ladder sets the rate, and checks by itself that it is reached.
            workload
                .expectations
                .retain(|it| it.figure.unit != Unit::PerSecond);
        }
        verdict::resolve(workload, baseline.as_deref())?;

        if let Some(bound_ms) = self.p99_bound_ms() {
            let origin = format!("--p99-bound-ms is {bound_ms}");
            let all = 0..self.workload.series_names().len();
            let bounds = all.map(|series| Expectation::new(series, "p99", bound_ms * 1e3, &origin));
            self.workload.expectations.extend(bounds);
        }
        Ok(baseline)
    }

    fn p99_bound_ms(&self) -> Option<f64> {
        let mut expectations = self.workload.expectations.iter();
        let bounds_time = expectations.any(|it| it.figure.unit == Unit::Microseconds);
        let default = (self.ladder_from.is_some() && !bounds_time).then_some(LADDER_BOUND_MS);
        self.running.p99_bound_ms.or(default)
    }

    pub fn run(mut self) -> Result<(), CommandError> {
        let bound_ms = self
            .p99_bound_ms()
            .filter(|_| self.workload.expectations.is_empty());
        let mut results = Results {
            bound_us: bound_ms.map(|it| it * 1e3),
            ..Results::default()
        };
        let baseline = self.check().map_err(CommandError::Usage)?;
        if let Some(directory) = &self.flags.report_dir {
            let unusable =
                |error| CommandError::Usage(format!("--report-dir {directory:?}: {error}"));
            std::fs::create_dir_all(directory).map_err(unusable)?;
        }
        let interrupt = Interrupt::catch()?.or_hang_up()?;
        let hosts = self.listen.map_or(1, |(_, hosts)| hosts);
        let threads = self.running.threads.into();
        let mut team = Team::new(&self.workload, hosts, threads, self.flags.cpus());

        let mut temporary = Vec::new();
        let outcome = self.measure(&mut team, &interrupt, &mut temporary, &mut results);
        let outcome = match outcome {
            // A ladder that fails later still has its earlier steps.
            (Some(report), outcome) if !results.runs.is_empty() => {
                let shown = self.show(Report { baseline, ..report }, results);
                outcome.and(shown)
            }
            (_, outcome) => outcome,
        };
        let outcome = match outcome {
            _ if interrupt.has_come() || team.is_interrupted() => Err(CommandError::Interrupted(
                "interrupted; a report covers only what was measured until then".to_owned(),
            )),
            outcome => outcome.map_err(CommandError::Failed),
        };

        removal::remove(&self.workload.admin, &temporary);
        team.dismiss(outcome.as_ref().err().map(ToString::to_string));
        outcome
    }

    /// Returns a report without runs once the set-up is known, and whether all runs have ended well.
    fn measure(
        &self,
        team: &mut Team,
        interrupt: &Interrupt,
        temporary: &mut Vec<String>,
        results: &mut Results,
    ) -> (Option<Report>, Result<(), String>) {
        let id = wall_ns() / 1000;
        let report = match self.set_up(team, interrupt, id, temporary) {
            Ok(Some(report)) => report,
            other => return (None, other.map(drop)),
        };

        let mut leader = Leader {
            team,
            interrupt,
            id,
            mark: id as u32,
        };
        let outcome = match self.ladder_from {
            Some(from) => self.climb(&mut leader, from, results),
            None => self
                .step(&mut leader, 1.0, None, results)
                .map(|run| results.runs.extend(run)),
        };
        (Some(report), outcome)
    }

    /// Waits for the other hosts, and prepares the topics. `None` after Ctrl-C.
    fn set_up(
        &self,
        team: &mut Team,
        interrupt: &Interrupt,
        id: u64,
        temporary: &mut Vec<String>,
    ) -> Result<Option<Report>, String> {
        let workload = &self.workload;
        if let Some(listen) = self.listen {
            team.recruit(workload, listen, interrupt)?;
        }

        with_client(&workload.admin, async |client| {
            topic::prepare(client, (workload, id), temporary, interrupt).await?;
            if interrupt.has_come() || team.is_interrupted() {
                return Ok(None);
            }

            let mut rows = workload.rows();
            rows.begin("", 0);
            rows.add("busy polling", self.flags.busy_poll);
            rows.add("load hosts", team.hosts());
            rows.add("ladder", self.ladder_from.is_some());
            topic::describe(client, (workload, id), &mut rows).await?;
            Ok(Some(Report {
                title: workload.title.clone(),
                broker: Broker {
                    bootstrap: workload.admin.bootstrap_servers.clone(),
                    software: self.flags.broker_name.clone(),
                    brokers: client.with_metadata(|it| it.brokers().count()),
                },
                client: machine((id / 1000) as i64, team.threads),
                settings: rows.settings,
                runs: Vec::new(),
                knee: None,
                warnings: Vec::new(),
                baseline: None,
            }))
        })
    }

    /// One run with its verdicts. `None` if Ctrl-C has come before anything counted.
    fn step(
        &self,
        leader: &mut Leader<'_>,
        scale: f64,
        step: Option<LiveStep>,
        results: &mut Results,
    ) -> Result<Option<Run>, String> {
        let mut shown = Shown::new(self.flags.quiet, step);
        let Some(measured) = leader.measure(&self.workload, scale, &mut shown)? else {
            return Ok(None);
        };

        let (worst, seen) = (&mut results.seen, measured.seen);
        worst.wall_clock_step_ms = worst.wall_clock_step_ms.max(seen.wall_clock_step_ms);
        worst.waited_share = worst.waited_share.max(seen.waited_share);
        Ok(Some(Run {
            verdicts: verdict::judge(&self.workload, &measured.run),
            ..measured.run
        }))
    }

    fn climb(
        &self,
        leader: &mut Leader<'_>,
        from: f64,
        results: &mut Results,
    ) -> Result<(), String> {
        let workload = &self.workload;
        let own_rate = workload
            .rate(workload.seconds())
            .expect("`check` has found one");
        let mut ladder = Ladder::new(from.min(self.running.rate_to), self.running.rate_to);

        while let Some(rate) = ladder.rate() {
            let step = LiveStep {
                number: ladder.tried() + 1,
                of: None,
                rate_per_s: rate,
            };
            let run = self.step(leader, rate / own_rate, Some(step), results)?;
            // A step that was cut short says nothing about its rate.
            let Some(mut run) = run.filter(|_| !leader.is_interrupted()) else {
                break;
            };
            (run.label, run.rate_target_per_s) = (format!("{rate:.0}/s"), Some(rate));

            if verdict::has_wrong_records(&run) {
                let failure =
                    verdict::require_passing(&run).map_err(|why| format!("at {rate:.0}/s, {why}"));
                // A highest rate would mean nothing, so the report has only this run.
                (results.runs, results.knee) = (vec![run], None);
                return failure;
            }
            run.verdicts.extend(verdict::missed_rates(workload, &run));
            let holds = run.verdicts.iter().all(|it| it.is_met);
            ladder.take_result(holds);
            self.free_space(leader.id, &run);
            results.add_step(run, rate, holds);
        }
        Ok(())
    }

    fn free_space(&self, id: u64, run: &Run) {
        let produced = run.series.iter().take(self.workload.producers.len());
        if produced.map(|it| it.bytes).sum::<u64>() < STEP_BYTES_MAX {
            return;
        }

        // Readers of history need their topic's records.
        let topics = self.workload.topic_names(id).into_iter();
        let topics =
            topics.filter(|(_, it)| it.ownership == Ownership::Temporary && it.fill.is_none());
        let names: Vec<String> = topics.map(|(name, _)| name).collect();
        removal::empty(&self.workload.admin, &names);
    }

    /// Prints the report, and fails if it has not passed.
    fn show(&self, mut report: Report, results: Results) -> Result<(), String> {
        (report.runs, report.knee) = (results.runs, results.knee);
        add_warnings(&mut report, results.seen, self.flags);
        show(&report, self.flags)?;

        match (self.ladder_from, &report.knee, report.runs.first()) {
            // A ladder overloads the broker on purpose, so it fails only if no rate has held.
            (Some(_), Some(_), _) | (_, _, None) => Ok(()),
            (Some(_), None, Some(lowest)) => {
                let why = verdict::require_passing(lowest).err();
                let why = why.unwrap_or_else(|| "the rate was not reached".to_owned());
                Err(format!("no rate has held; at {}, {why}", lowest.label))
            }
            (None, _, Some(run)) => verdict::require_passing(run),
        }
    }
}

impl Results {
    /// The second run at a rate replaces the first. Runs stay in the order of their rates.
    fn add_step(&mut self, run: Run, rate: f64, holds: bool) {
        if holds && self.knee.as_ref().is_none_or(|it| it.rate_per_s < rate) {
            self.knee = Some(Knee {
                p99_bound_us: self.bound_us,
                rate_per_s: rate,
                p99_us: run
                    .series
                    .iter()
                    .map(|it| it.latency.p99_us)
                    .fold(0.0, f64::max),
                tried: 0,
            });
        }

        self.runs.retain(|it| it.rate_target_per_s != Some(rate));
        let at = self
            .runs
            .partition_point(|it| it.rate_target_per_s < Some(rate));
        self.runs.insert(at, run);
        if let Some(knee) = &mut self.knee {
            knee.tried = self.runs.len();
        }
    }
}
