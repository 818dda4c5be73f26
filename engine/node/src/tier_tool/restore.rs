//! `highwater cluster restore`.

use std::process::ExitCode;

use clap::Args;
use highwater_cli_base::CommandError;
use highwater_cli_base::arguments::Common;
use highwater_cli_base::confirmation::{Confirmation, some_of};
use highwater_cli_base::moment::Moment;
use highwater_cli_base::output::{
    Lean, Table, counted, line, or_dash, print_either, time_of_day, warn,
};
use highwater_client::driver::on_tokio::{Tokio, block_on};
use highwater_restore::{Options, Report, Source, plan, restore};
use serde_json::json;

use super::{BucketArgs, failed, wall_ms};

pub const HELP: &str = "\
Without --until, an empty cluster becomes the owner of the bucket, and the former cluster can no longer
write to it. With --until the bucket is only read. An interrupted restore can be run again.

Examples:
  highwater cluster restore --config highwater.toml --dry-run
  highwater cluster restore --config highwater.toml --yes
  highwater cluster restore --config highwater.toml --until 2h --topic orders --prefix old-";

#[derive(Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    bucket: BucketArgs,
    /// Copy the records up to this time into new topics: a date and time, or how long ago.
    #[arg(long, value_name = "TIME")]
    until: Option<Moment>,
    /// Leave out most records before this time, except in compacted topics.
    #[arg(long, value_name = "TIME", requires = "until")]
    since: Option<Moment>,
    /// Copy only this topic, into a cluster that need not be empty. May be repeated.
    #[arg(long = "topic", value_name = "NAME", requires = "until")]
    topics: Vec<String>,
    /// Put this before the names of those topics.
    #[arg(long, value_name = "TEXT", requires = "topics")]
    prefix: Option<String>,
    /// The number of replicas of every topic, instead of its former one.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    common: Common,
}

pub fn run(args: &RestoreArgs) -> ExitCode {
    highwater_cli::end(block_on(execute(args)))
}

async fn execute(args: &RestoreArgs) -> Result<(), CommandError> {
    let bucket = args.bucket.open()?;
    let options = Options {
        until: args.until.map(wall_ms),
        since: args.since.map(wall_ms),
        topics: args.topics.clone(),
        prefix: args.prefix.clone().unwrap_or_default(),
        replication_factor: args.replication_factor.map(Into::into),
    };
    if options.since > options.until {
        return Err(CommandError::Usage("--since is later than --until".into()));
    }
    let source = Source::read::<Tokio>(&bucket, &options.topics, options.until)
        .await
        .map_err(failed)?;
    let mut report = plan(&source, &options).map_err(failed)?;
    let partitions = counted(report.partitions.len() as u64, "partition");
    let action = match options.until {
        Some(until) => format!("copy {partitions} up to {}", time_of_day(until)),
        None => {
            format!("restore {partitions}, and take the bucket from its former cluster for good")
        }
    };
    let is_done = args
        .confirmation
        .implied_in_scripts(args.until.is_some())
        .allows(&action)?;
    let summary = if is_done {
        for (flag, moment, ms) in [
            ("since", args.since, options.since),
            ("until", args.until, options.until),
        ] {
            if let (Some(Moment::Ago { .. }), Some(ms)) = (moment, ms) {
                warn(&format!(
                    "to continue this restore after an interruption, pass --{flag} {ms}"
                ));
            }
        }
        report = restore(
            &args.common.connect.connect().await?,
            &bucket,
            source,
            &options,
        )
        .await
        .map_err(failed)?;
        format!(
            "Restored {partitions} and the offsets of {}.\n",
            counted(report.groups as u64, "group")
        )
    } else {
        format!("The bucket has these records. Would {action}.\n")
    };
    report.warnings.iter().for_each(|it| warn(it));
    print_either(
        args.common.json,
        &document(&report, is_done),
        &(text(&report) + &summary),
    )?;
    report
        .warnings
        .is_empty()
        .then_some(())
        .ok_or(CommandError::Shown)
}

fn text(report: &Report) -> String {
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("START", Lean::Right),
        ("END", Lean::Right),
        ("LAST RECORD", Lean::Left),
    ]);
    for it in &report.partitions {
        table.row(vec![
            it.topic.clone(),
            it.partition.to_string(),
            it.start.to_string(),
            it.end.to_string(),
            or_dash(it.last_timestamp.map(time_of_day)),
        ]);
    }
    let mut text = table.render();
    if !report.empty_topics.is_empty() {
        text += &line(&format!(
            "Empty, because they were not tiered: {}",
            some_of(&report.empty_topics)
        ));
    }
    text
}

fn document(report: &Report, is_done: bool) -> serde_json::Value {
    let rows = report.partitions.iter().map(|it| {
        json!({
            "topic": it.topic, "partition": it.partition, "start": it.start, "end": it.end,
            "last_timestamp": it.last_timestamp,
        })
    });
    json!({
        "restored": is_done, "partitions": Vec::from_iter(rows), "groups": report.groups,
        "empty_topics": report.empty_topics, "warnings": report.warnings,
    })
}
