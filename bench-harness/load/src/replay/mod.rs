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
use crate::arguments::CommonArguments;
use crate::clock::wall_ns;
use crate::progress::Shown;
use crate::recorder::SeriesKind;
use crate::reporting::{add_warnings, machine, read_baseline, require_delivery, settings_of, show};
use crate::worker::{connect_to, in_words, no_timer};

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
    common: CommonArguments,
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
        let file = self.source.file.as_ref().map(|it| it.display().to_string());
        settings_of(&[
            (
                "source",
                file.unwrap_or_else(|| self.source.source_topic.join(", ")),
            ),
            ("speed", self.speed.to_string()),
            (
                "time header",
                self.timing.time_header.clone().unwrap_or_default(),
            ),
            (
                "longest gap",
                self.timing
                    .max_gap
                    .map(|it| format!("{it:?}"))
                    .unwrap_or_default(),
            ),
            ("acks", format!("{:?}", self.common.acks).to_lowercase()),
            (
                "compression",
                format!("{:?}", self.common.compression).to_lowercase(),
            ),
            ("linger", format!("{} us", self.common.linger_us)),
            ("topic", topic.to_owned()),
        ])
    }
}

/// Lowers this thread's priority, and keeps it off the sender's CPU unless there is no other.
fn yield_to_sender(flags: &CommonArguments) {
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
    names: &[String],
    source: Source,
    pieces: SyncSender<Piece>,
) -> Result<(Broker, Ended), String> {
    let flags = &arguments.common;
    if let Some(id) = flags.first_core {
        if !core_affinity::set_for_current(core_affinity::CoreId { id }) {
            return Err(format!("the sender cannot be pinned to CPU {id}"));
        }
        if flags.busy_poll {
            highwater_client::driver::on_monoio::poll_busily(id)
                .map_err(|error| format!("--busy-poll: {error}"))?;
        }
    }
    let (bootstrap, security) = flags.connect.target().map_err(in_words)?;
    let client = connect_to(&bootstrap, &security).await?;
    let interrupt = Interrupt::catch().map_err(|it| it.to_string())?;
    targets::prepare(&client, arguments, &source, names).await?;
    let ended = Sender::new(&client, arguments, names, pieces)
        .run(source, &interrupt)
        .await;
    targets::tidy_up(&client, arguments, names).await;
    let brokers = client.with_metadata(|it| it.brokers().count());
    Ok((
        Broker {
            bootstrap,
            software: flags.broker_name.clone(),
            brokers,
        },
        ended.map_err(no_timer)?,
    ))
}

/// Prints the report, also if the replay has ended early.
pub fn run(arguments: &ReplayArguments) -> Result<(), CommandError> {
    let flags = &arguments.common;
    let baseline = flags
        .baseline
        .as_deref()
        .map(|it| read_baseline(it, &[SeriesKind::Produce]))
        .transpose()
        .map_err(CommandError::Usage)?;
    let source = Source::open(arguments)?;
    let started_ms = wall_ns() / 1_000_000;
    let names = targets::names(arguments, &source, started_ms)?;
    let (reporter, pieces) = sync_channel(PIECES_MAX);
    let machine = machine(started_ms as i64, 1);
    let mut intervals = periods::Intervals::default();
    let sent = std::thread::scope(|scope| {
        let sender = scope.spawn(|| block_on(send(arguments, &names, source, reporter)));
        yield_to_sender(flags);
        let mut shown = Shown::new(flags.quiet);
        for piece in pieces {
            let interval = piece.tally.interval(
                SeriesKind::Produce,
                piece.start_s,
                piece.length_s,
                piece.overdue,
            );
            shown.take_endless(&interval);
            intervals.push(interval);
        }
        shown.end();
        sender
            .join()
            .expect("the sender does not panic")
            .map_err(|error| format!("cannot start a runtime: {error}"))?
    });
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
    outcome.and_then(|()| require_delivery(&report).map_err(CommandError::Failed))
}
