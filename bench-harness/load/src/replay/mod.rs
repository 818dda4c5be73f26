//! `highwater bench replay`: sends stored records again, with their original gaps.
//!
//! One thread reads ahead (`source`), one sends (`sender`), and the calling one shows the progress. So
//! neither a fetch nor a slow terminal delays a record.

mod periods;
mod sender;
mod source;
mod targets;

use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, sync_channel};

use clap::Args;
use highwater_bench_report::{Broker, Report, Setting};
use highwater_cli_base::CommandError;
use highwater_cli_base::interrupt::Interrupt;
use highwater_cli_base::position::Span;
use highwater_cli_base::timeline::{Timing, speed};
use highwater_client::driver::on_monoio::block_on;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use self::sender::{Ended, Piece, Sender};
use self::source::Source;
use crate::arguments::{SharedArguments, TargetArguments};
use crate::clock::wall_ns;
use crate::intervals::Intervals;
use crate::progress::Shown;
use crate::reporting::{add_warnings, machine, read_baseline, show};
use crate::topic::removal;
use crate::verdict::undelivered;
use crate::worker::{connect, no_runtime, no_timer};
use crate::workload::PRODUCE;
use crate::workload::describe::{Rows, lower};
use highwater_client::Config;

/// Seconds of progress that wait to be shown.
const PIECES_MAX: usize = 16;
const NICENESS: i32 = 10;
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:
  highwater bench replay --source-topic trades -o @2026-03-02T08:00:00Z:9h --speed 2
  highwater bench replay --source-topic trades --source-profile production --profile test --topic trades
  highwater bench replay --source-topic trades,quotes --topic-prefix test-
  highwater bench replay --file day.raw --time-header sent-ns --report-dir report

Keys, values, headers and partitions are kept, and aborted records are left out. Ctrl-C ends the replay
with a report.")]
pub struct ReplayArguments {
    #[command(flatten)]
    shared: SharedArguments,
    #[command(flatten)]
    target: TargetArguments,
    /// Send each topic to its own target, whose name begins with this. It may be empty for another cluster.
    #[arg(long, value_name = "PREFIX", conflicts_with = "topic")]
    topic_prefix: Option<String>,
    /// How many times as fast as the original, from 0.1 to 100.
    #[arg(long, value_name = "FACTOR", default_value = "1", value_parser = speed)]
    speed: f64,
    /// Keep the original timestamps. The topic's retention may then delete the records at once.
    #[arg(long)]
    keep_timestamps: bool,
    #[command(flatten)]
    timing: Timing,
    #[command(flatten)]
    source: SourceArguments,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Source")]
struct SourceArguments {
    /// The topics to read, like trades,quotes. They are merged by time.
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        required_unless_present = "file"
    )]
    source_topic: Vec<String>,
    /// The range, as for `consume`: FROM:TO, each an offset, -N, +N or @WHEN. Default: all existing
    /// records.
    #[arg(short, long, value_name = "POSITION", allow_hyphen_values = true)]
    offset: Option<Span>,
    /// Read these partitions only, like 0,2.
    #[arg(short, long, value_name = "P", value_delimiter = ',',
        value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// The brokers to read from, if they are not those of the target.
    #[arg(long, value_name = "HOST:PORT")]
    source_bootstrap_server: Option<String>,
    /// The profile to read with.
    #[arg(long, value_name = "PROFILE")]
    source_profile: Option<String>,
    /// The properties file to read with.
    #[arg(long, value_name = "FILE")]
    source_command_config: Option<PathBuf>,
    /// Read the output of `consume --raw` or `--json` instead of a topic; - is standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "source_topic", "offset", "partition", "source_bootstrap_server", "source_profile",
        "source_command_config",
    ])]
    file: Option<PathBuf>,
    /// Where the records of --file are kept meanwhile, uncompressed.
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    spool_dir: PathBuf,
}

impl ReplayArguments {
    fn settings(&self, topic: &str) -> Vec<Setting> {
        let mut rows = Rows::default();
        let file = self.source.file.as_ref().map(|it| it.display().to_string());
        rows.add(
            "source",
            file.unwrap_or_else(|| self.source.source_topic.join(", ")),
        );
        rows.add("speed", self.speed);
        rows.add_some("time header", self.timing.time_header.as_ref());
        rows.add_some("longest gap", self.timing.max_gap.map(lower));

        rows.add("acks", lower(self.target.acks));
        rows.add("compression", lower(self.target.compression));
        rows.add("linger", format!("{} us", self.target.linger_us));
        let is_named = self.target.topic.is_some() || self.topic_prefix.is_some();
        rows.add("topic", if is_named { topic } else { "temporary" });
        rows.settings
    }
}

/// Lowers this thread's priority, and keeps it off the sender's CPU unless there is no other.
fn yield_to_sender(flags: &SharedArguments) {
    let _ = rustix::process::nice(NICENESS);
    if let (Some(core @ ..CpuSet::MAX_CPU), Ok(mut cpus)) =
        (flags.first_core, sched_getaffinity(None))
    {
        cpus.unset(core);
        let _ = sched_setaffinity(None, &cpus);
    }
}

/// The work of the sending thread.
async fn send(
    arguments: &ReplayArguments,
    (admin, names): (&Config, &[String]),
    source: Source,
    pieces: SyncSender<Piece>,
    temporary: &mut Vec<String>,
) -> Result<(Broker, Ended), String> {
    let cpus = arguments.shared.cpus();
    cpus.pin(0)?;
    cpus.poll_busily(0)?;
    let client = connect(admin).await?;
    let interrupt = Interrupt::catch()
        .and_then(Interrupt::or_hang_up)
        .map_err(|it| it.to_string())?;
    targets::prepare(&client, arguments, &source, names, temporary).await?;

    let sender = Sender::new(&client, arguments, names, pieces);
    let ended = sender.run(source, &interrupt).await.map_err(no_timer)?;
    let broker = Broker {
        bootstrap: admin.bootstrap_servers.clone(),
        software: arguments.shared.broker_name.clone(),
        brokers: client.with_metadata(|it| it.brokers().count()),
    };
    Ok((broker, ended))
}

/// Prints the report, also if the replay has ended early.
pub fn run(arguments: &ReplayArguments) -> Result<(), CommandError> {
    let flags = &arguments.shared;
    let baseline = flags
        .baseline
        .as_deref()
        .map(|it| read_baseline(it, &[PRODUCE]))
        .transpose()
        .map_err(CommandError::Usage)?;
    let source = Source::open(arguments)?;
    let started_ms = wall_ns() / 1_000_000;
    let names = targets::names(arguments, &source, started_ms)?;
    let (reporter, pieces) = sync_channel(PIECES_MAX);
    let machine = machine(started_ms as i64, 1);
    let mut intervals = Intervals::default();
    let admin = flags.admin(None).map_err(CommandError::Failed)?;
    let mut temporary = Vec::new();
    let sent = std::thread::scope(|scope| {
        let sender = scope.spawn(|| {
            block_on(send(
                arguments,
                (&admin, &names),
                source,
                reporter,
                &mut temporary,
            ))
        });
        yield_to_sender(flags);
        let mut shown = Shown::new(flags.quiet, None);
        for piece in pieces {
            let interval =
                piece
                    .tally
                    .interval(PRODUCE, piece.start_s, piece.length_s, piece.overdue);
            shown.take_endless(&interval);
            intervals.push(interval);
        }
        shown.end();
        sender
            .join()
            .expect("the sender does not panic")
            .map_err(no_runtime)?
    });
    removal::remove(&admin, &temporary);
    let (
        broker,
        Ended {
            mut run,
            seen,
            outcome,
        },
    ) = sent.map_err(CommandError::Failed)?;
    run.intervals = intervals.all;
    let mut report = Report {
        title: "replay".into(),
        broker,
        client: machine,
        settings: arguments.settings(&targets::listed(&names)),
        runs: vec![run],
        knee: None,
        warnings: Vec::new(),
        baseline,
    };
    add_warnings(&mut report, seen, flags);
    show(&report, flags).map_err(CommandError::Failed)?;
    let failed = report.runs[0].series.iter().find(|it| it.errors > 0);
    outcome.and(failed.map_or(Ok(()), |it| Err(CommandError::Failed(undelivered(it)))))
}
