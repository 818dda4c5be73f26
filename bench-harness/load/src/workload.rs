//! `highwater bench`, from its flags to its report.

use std::process::ExitCode;

use highwater_bench_report::live::LiveStep;
use highwater_bench_report::warnings::Seen;
use highwater_bench_report::{Broker, Knee, Report, Run, Setting};
use highwater_client::calls::CreateTopic;
use highwater_client::driver::on_monoio::block_on;

use crate::arguments::{BenchCommand, LoadArguments, Workload};
use crate::clock::wall_ns;
use crate::ladder::Ladder;
use crate::measure::{Measured, measure};
use crate::plan::{Pace, Plan};
use crate::progress::Shown;
use crate::reporting::{
    add_warnings, machine, print_line, read_baseline, require_delivery, settings_of, show,
};
use crate::topic::{self, Fill};
use crate::worker::connect;

/// A rate that is delivered to less than this share does not hold.
const DELIVERED_SHARE_MIN: f64 = 0.99;

/// Runs a command to its end. Prints its own errors.
pub fn run(command: BenchCommand) -> ExitCode {
    let command = match command {
        BenchCommand::Load(it) => it,
        BenchCommand::Replay(it) => return highwater_cli::end(Ok(crate::replay::run(&it))),
    };
    let flags = command.arguments();
    let outcome = bench(&command).and_then(|report| {
        show(&report, &flags.common)?;
        // A ladder overloads the broker on purpose.
        if flags.ladder {
            Ok(())
        } else {
            require_delivery(&report)
        }
    });
    outcome.map_or_else(|why| failed(&why), |()| ExitCode::SUCCESS)
}

fn failed(why: &str) -> ExitCode {
    print_line(&format!("highwater: {why}"));
    ExitCode::FAILURE
}

fn bench(command: &Workload) -> Result<Report, String> {
    let flags = command.arguments();
    let name = flags
        .common
        .topic
        .clone()
        .unwrap_or_else(|| format!("highwater-bench-{}", wall_ns() / 1_000_000));
    let mut plan = command.plan(&name)?;
    let baseline = flags
        .common
        .baseline
        .as_deref()
        .map(|it| read_baseline(it, &plan.series()))
        .transpose()?;
    let started_unix_ms = (wall_ns() / 1_000_000) as i64;
    let brokers = on_ring(prepare(flags, &mut plan))?;
    let measured = measure_all(command, &plan);
    if flags.common.topic.is_none() {
        // What was measured is worth more than a topic that is left.
        if let Err(why) = on_ring(tidy_up(&plan, &name)) {
            print_line(&format!(
                "highwater: the topic {name} is still there: {why}"
            ));
        }
    }
    let (runs, knee, seen) = measured?;
    let mut report = Report {
        title: command.title().to_string(),
        broker: Broker {
            bootstrap: plan.bootstrap.clone(),
            software: flags.common.broker_name.clone(),
            brokers,
        },
        client: machine(started_unix_ms, plan.threads),
        settings: settings(&plan, flags),
        runs,
        knee,
        warnings: Vec::new(),
        baseline,
    };
    add_warnings(&mut report, seen, &flags.common);
    Ok(report)
}

fn on_ring<T>(future: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    block_on(future).map_err(|error| {
        format!("cannot start a runtime: {error}; `highwater doctor` shows what is missing")
    })?
}

/// Makes and fills the topic; returns how many brokers there are.
async fn prepare(flags: &LoadArguments, plan: &mut Plan) -> Result<usize, String> {
    let client = connect(plan).await?;
    let wanted = CreateTopic {
        name: plan.topic.clone(),
        partitions: plan.partitions,
        replication_factor: flags.common.replication_factor,
        configs: flags.common.topic_configs.clone(),
    };
    plan.partitions = topic::ensure(&client, &wanted).await?;
    if plan.cold_consumers > 0 {
        let fill = Fill {
            topic: &plan.topic,
            partitions: plan.partitions,
            bytes: flags.fill_mb << 20,
            record_bytes: plan.record_bytes,
            payload: &plan.payload,
            producer: plan.producer.clone(),
        };
        topic::fill(&client, &fill).await?;
    }
    Ok(client.with_metadata(|metadata| metadata.brokers().count()))
}

async fn tidy_up(plan: &Plan, name: &str) -> Result<(), String> {
    topic::remove(&connect(plan).await?, name).await
}

/// The runs, the knee if one was looked for, and what the figures do not show, at its worst.
type AllMeasured = (Vec<Run>, Option<Knee>, Seen);

fn measure_all(command: &Workload, plan: &Plan) -> Result<AllMeasured, String> {
    let flags = command.arguments();
    let mut shown = Shown::new(flags.common.quiet);
    let mut one = |plan: &Plan, label: &str, step: Option<LiveStep>| {
        shown.begin();
        let measured = measure(plan, label, &mut |progress| {
            shown.take(plan, step, progress)
        });
        shown.end();
        measured
    };
    if !flags.ladder {
        let Measured { run, seen } = one(plan, command.title(), None)?;
        return Ok((vec![run], None, seen));
    }
    let bound_us = flags.p99_bound_ms * 1e3;
    let mut ladder = Ladder::new(flags.rate_from, flags.rate_to);
    let (mut runs, mut knee, mut seen) = (Vec::new(), None::<Knee>, Seen::default());
    while let Some(rate) = ladder.rate() {
        let plan = Plan {
            pace: Pace::Rate {
                per_s: rate,
                burst: flags.burst.unwrap_or(1),
            },
            ..plan.clone()
        };
        let label = format!("{rate:.0}/s");
        let step = LiveStep {
            number: ladder.tried() + 1,
            of: None,
            rate_per_s: rate,
        };
        let measured = one(&plan, &label, Some(step))?;
        seen = worse_of(seen, measured.seen);
        let held = holds(&measured.run, rate, bound_us);
        ladder.take_result(held.is_some());
        if let Some(p99_us) = held
            && knee.as_ref().is_none_or(|known| known.rate_per_s < rate)
        {
            knee = Some(Knee {
                p99_bound_us: bound_us,
                rate_per_s: rate,
                p99_us,
                tried: 0,
            });
        }
        runs.push(measured.run);
    }
    if let Some(knee) = &mut knee {
        knee.tried = ladder.tried();
    }
    let target = |run: &Run| run.rate_target_per_s.unwrap_or_default();
    runs.sort_by(|left, right| target(left).total_cmp(&target(right)));
    Ok((runs, knee, seen))
}

/// The p99 of a rate that holds: everything was delivered, in time and without an error.
fn holds(run: &Run, rate: f64, bound_us: f64) -> Option<f64> {
    let holds = run.series.iter().all(|series| {
        let delivered =
            series.name != "produce" || series.records_per_s >= rate * DELIVERED_SHARE_MIN;
        delivered && series.errors == 0 && series.latency.p99_us < bound_us
    });
    let p99_us = run.series.iter().map(|series| series.latency.p99_us);
    holds.then(|| p99_us.fold(0.0, f64::max))
}

fn worse_of(left: Seen, right: Seen) -> Seen {
    Seen {
        wall_clock_step_ms: left.wall_clock_step_ms.max(right.wall_clock_step_ms),
        waited_share: left.waited_share.max(right.waited_share),
    }
}

fn settings(plan: &Plan, flags: &LoadArguments) -> Vec<Setting> {
    let pace = match plan.pace {
        _ if flags.ladder => format!("ladder, p99 under {} ms", flags.p99_bound_ms),
        Pace::Rate { per_s, burst: 1 } => format!("open loop, {per_s} records/s"),
        Pace::Rate { per_s, burst } => format!("open loop, {per_s} records/s, {burst} at a time"),
        Pace::Closed { in_flight } => format!("closed loop, {in_flight} in flight a producer"),
    };
    let configs = flags.common.topic_configs.iter();
    let configs: Vec<String> = configs
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let rows = [
        ("pace", pace),
        ("record", format!("{} B", plan.record_bytes)),
        ("payload", plan.payload.to_string()),
        ("acks", format!("{:?}", flags.common.acks).to_lowercase()),
        (
            "compression",
            format!("{:?}", flags.common.compression).to_lowercase(),
        ),
        ("linger", format!("{} us", flags.common.linger_us)),
        ("busy polling", flags.common.busy_poll.to_string()),
        ("topic", plan.topic.clone()),
        (
            "group",
            plan.group
                .map(|it| format!("{it:?}").to_lowercase())
                .unwrap_or_default(),
        ),
        ("topic configuration", configs.join(" ")),
        ("partitions", plan.partitions.to_string()),
        ("producers", plan.producers.to_string()),
        ("consumers from the end", plan.hot_consumers.to_string()),
        (
            "consumers from the beginning",
            plan.cold_consumers.to_string(),
        ),
        ("warm-up", format!("{} s", plan.warm_up_s)),
        ("measured", format!("{} s", plan.seconds)),
    ];
    settings_of(&rows)
}
