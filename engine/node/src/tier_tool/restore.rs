//! `highwater cluster restore`.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use highwater_cli_base::CommandError;
use highwater_cli_base::arguments::Common;
use highwater_cli_base::confirmation::{Confirmation, some_of};
use highwater_cli_base::moment::Moment;
use highwater_cli_base::output::{
    Lean, Table, age, complain, counted, line, or_dash, print_either, time_of_day, warn,
};
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::driver::on_tokio::{Tokio, block_on};
use highwater_restore::{Checked, Options, Report, RestoreError, Source, check};
use highwater_tiering::Bucket;
use serde_json::json;

use super::{BucketArgs, failed, progress, wall_ms};

/// A copy of a moment ago waits this long for the uploads and the checkpoint that it lacks.
const UPLOAD_WAIT_MS: u64 = 10_000;
/// Standard error gets this many findings of each kind. The JSON has all.
const FINDINGS_SHOWN_MAX: usize = 20;

pub const HELP: &str = "\
Without --until, an empty cluster becomes the owner of the bucket and continues at its last checkpoint.
The former cluster can no longer write to it, until `highwater tier claim` is run there. With --until the
bucket is only read. Nothing is changed unless all checks pass, and --dry-run makes the same checks. An
interrupted restore can be run again. Without --topic, a check fails if a new node omits a setting by which
the former cluster kept clients out or kept data longer.

Examples:
  highwater cluster restore --config highwater.toml --dry-run
  highwater cluster restore --config highwater.toml --yes
  highwater cluster restore --config highwater.toml --until 2h --topic orders --prefix copy-";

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
    /// Copy only this topic, into a cluster that need not be empty. Without --prefix, its groups get their
    /// offsets back. May be repeated.
    #[arg(long = "topic", value_name = "NAME", requires = "until")]
    topics: Vec<String>,
    /// Put this before the names of those topics.
    #[arg(long, value_name = "TEXT", requires = "topics")]
    prefix: Option<String>,
    /// The number of replicas of every topic, instead of its former one.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Keep the records after the last checkpoint too. Transactions may then be partial.
    #[arg(long)]
    all_uploads: bool,
    /// Restore the rest if records or settings are missing or corrupt. --dry-run lists them.
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    common: Common,
}

pub fn run(args: &RestoreArgs) -> ExitCode {
    highwater_cli::end(block_on(execute(args)))
}

impl RestoreArgs {
    fn options(&self) -> Result<Options, CommandError> {
        let options = Options {
            until: self.until.map(wall_ms),
            since: self.since.map(wall_ms),
            topics: self.topics.clone(),
            prefix: self.prefix.clone().unwrap_or_default(),
            replication_factor: self.replication_factor.map(Into::into),
            all_uploads: self.all_uploads,
            accepts_loss: self.accept_loss,
            progress: progress::on_stderr(),
        };
        if options.since > options.until {
            return Err(CommandError::Usage("--since is later than --until".into()));
        }
        Ok(options)
    }
}

async fn execute(args: &RestoreArgs) -> Result<(), CommandError> {
    let (bucket, options) = (args.bucket.open()?, args.options()?);
    let is_dry_run = !args.confirmation.implied(true).allows("restore")?;
    let client = match args.common.connect.connect().await {
        Err(error) if !is_dry_run => return Err(error.into()),
        other => other,
    };

    let mut checked = run_checks(client.as_ref().ok(), &bucket, &options)
        .await
        .map_err(failed)?;
    compare_urls(&args.bucket.config()?.tier_url, &mut checked.report);
    match &client {
        Ok(_) => {}
        // A plan is of use before the new cluster exists.
        Err(error @ (ClientError::Connect { .. } | ClientError::Timeout { .. })) => {
            checked.report.warnings.push(error.to_string());
        }
        Err(error) => checked.report.problems.push(error.to_string()),
    }

    let planned = checked.report.clone();
    let action = action(&planned, &options);
    show_findings(&planned, &Report::default());
    if planned.verdict(&options).is_err() {
        show(args, &planned, false, "A check has failed.")?;
        return Err(failed(match planned.problems.is_empty() {
            true => "nothing was changed; --accept-loss restores the rest",
            false => "nothing was changed",
        }));
    }
    if !args
        .confirmation
        .implied_in_scripts(args.until.is_some())
        .allows(&action)?
    {
        return show(args, &planned, false, &format!("Would {action}."));
    }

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
    let report = checked
        .restore(&client?, &bucket, &options)
        .await
        .map_err(failed)?;
    show_findings(&report, &planned);
    let summary = format!(
        "Restored {} and the offsets of {}{}.",
        counted(report.partitions.len() as u64, "partition"),
        counted(report.groups as u64, "group"),
        if report.losses.is_empty() {
            ""
        } else {
            ", with the accepted losses"
        }
    );
    show(args, &report, true, &summary)?;
    (!report.lacks_settings)
        .then_some(())
        .ok_or(CommandError::Shown)
}

async fn run_checks(
    client: Option<&Client<Tokio>>,
    bucket: &dyn Bucket,
    options: &Options,
) -> Result<Checked, RestoreError> {
    let deadline_ns = highwater_reactor::now().plus_ms(UPLOAD_WAIT_MS);
    loop {
        let source = Source::read_for::<Tokio>(bucket, options).await?;
        let checked = check(client, bucket, source, options).await?;
        let may_improve = checked.report.awaits_uploads && checked.report.problems.is_empty();
        if !may_improve || options.accepts_loss || highwater_reactor::now().reached(deadline_ns) {
            return Ok(checked);
        }
        Tokio::sleep(Duration::from_secs(1)).await;
    }
}

/// An exact copy of a bucket has the same owner, so only its address shows that it is another one.
fn compare_urls(own: &str, report: &mut Report) {
    let directory = |url: &str| {
        let found = Path::new(url.strip_prefix("file://")?).metadata().ok()?;
        Some((found.dev(), found.ino()))
    };
    let differs = |url: &&String| url.trim_end_matches('/') != own.trim_end_matches('/');
    for url in report.node_urls.iter().filter(differs) {
        match directory(url) {
            Some(found) if Some(found) == directory(own) => {}
            // Another machine may mount the directory elsewhere.
            None if url.starts_with("file://") => {
                report
                    .unchecked
                    .push(format!("whether the nodes' {url} is {own} or a copy of it"));
            }
            _ => report.problems.push(format!(
                "a node has another bucket than this command, {url}; give both the same tier_url"
            )),
        }
    }
}

fn with_age(moment_ms: i64) -> String {
    let age = age(highwater_reactor::now().wall_ms.saturating_sub(moment_ms));
    format!("{} ({age} ago)", time_of_day(moment_ms))
}

fn cut_offsets(report: &Report) -> String {
    counted(
        report.partitions.iter().map(|it| it.cut as u64).sum(),
        "uploaded offset",
    )
}

fn action(report: &Report, options: &Options) -> String {
    let partitions = counted(report.partitions.len() as u64, "partition");
    match options.until {
        Some(until) => format!("copy {partitions} up to {}", time_of_day(until)),
        None => format!(
            "restore {partitions}, cut off {}, and take the bucket from the cluster that last wrote at {}",
            cut_offsets(report),
            with_age(report.written_ms)
        ),
    }
}

/// Prints the findings of `report` that are not among those `shown` before.
fn show_findings(report: &Report, shown: &Report) {
    for (label, all, shown) in [
        ("warning:", &report.warnings, &shown.warnings),
        ("not checked:", &report.unchecked, &shown.unchecked),
        ("cannot restore", &report.losses, &shown.losses),
        ("failed check:", &report.problems, &shown.problems),
    ] {
        let shown = BTreeSet::from_iter(shown);
        let mut new = all.iter().filter(|it| !shown.contains(it));
        for finding in new.by_ref().take(FINDINGS_SHOWN_MAX) {
            complain(&format_args!("{label} {finding}"));
        }
        if let more @ 1.. = new.count() {
            complain(&format_args!("{label} {more} more, which --json lists"));
        }
    }
}

fn show(
    args: &RestoreArgs,
    report: &Report,
    is_done: bool,
    summary: &str,
) -> Result<(), CommandError> {
    let mut text = table(report);
    for (label, names) in [
        ("Empty, because they were not tiered", &report.empty_topics),
        ("Waiting for archived objects", &report.waiting_topics),
        ("Paused until `highwater mirror resume`", &report.mirrors),
    ] {
        if !names.is_empty() {
            text += &line(&format!("{label}: {}", some_of(names)));
        }
    }
    for missing in &report.not_restored {
        text += &line(&format!("Not restored: {missing}"));
    }
    if args.topics.is_empty() {
        text +=
            "Never restored: transactional ids, producer state, group members, and placement.\n";
    }

    if let Some(taken_ms) = report.checkpoint_ms {
        text += &format!("The last checkpoint is of {}.\n", with_age(taken_ms));
    }
    if report.partitions.iter().any(|it| it.cut > 0) {
        text += &format!(
            "Cut off after it, and restorable for delete_retention_hours: {}.\n",
            cut_offsets(report)
        );
    }
    if args.until.is_none() {
        text += &format!(
            "The bucket's owner last wrote at {}.\nA restore fences that cluster, and `highwater tier \
             claim` there reverses the fence.\n",
            with_age(report.written_ms)
        );
    }
    text += &line(summary);
    Ok(print_either(
        args.common.json,
        &document(report, is_done),
        &text,
    )?)
}

fn table(report: &Report) -> String {
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("START", Lean::Right),
        ("END", Lean::Right),
        ("LAST RECORD", Lean::Left),
        ("CUT", Lean::Right),
    ]);
    for it in &report.partitions {
        table.row(vec![
            it.topic.clone(),
            it.partition.to_string(),
            it.start.to_string(),
            it.end.to_string(),
            or_dash(it.last_timestamp.map(time_of_day)),
            it.cut.to_string(),
        ]);
    }
    table.render()
}

fn document(report: &Report, is_done: bool) -> serde_json::Value {
    let rows = report.partitions.iter().map(|it| {
        json!({
            "topic": it.topic, "partition": it.partition, "start": it.start, "end": it.end,
            "last_timestamp": it.last_timestamp, "cut": it.cut,
            "aborted_transactions": it.aborted_transactions,
        })
    });
    json!({
        "restored": is_done, "partitions": Vec::from_iter(rows), "groups": report.groups,
        "empty_topics": report.empty_topics, "waiting_topics": report.waiting_topics,
        "warnings": report.warnings,
        "problems": report.problems, "losses": report.losses, "unchecked": report.unchecked,
        "mirrors": report.mirrors, "not_restored": report.not_restored,
        "checkpoint_timestamp": report.checkpoint_ms, "owner_timestamp": report.written_ms,
    })
}
