//! The commands that read a bucket: `highwater tier verify` and `highwater cluster restore`.

pub mod restore;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use highwater_cli_base::CommandError;
use highwater_cli_base::arguments::key_value;
use highwater_cli_base::moment::Moment;
use highwater_cli_base::output::{Lean, Table, counted, line, print_either, size};
use highwater_client::driver::on_tokio::{Tokio, block_on};
use highwater_restore::Source;
use serde_json::json;

pub const HELP: &str = "Examples:
  highwater tier verify --config highwater.toml
  highwater tier verify orders --since 1d --set tier_url=file:///mnt/bucket";

/// Where the bucket is. HIGHWATER_TIER_* variables count as for a node.
#[derive(Debug, Args)]
struct BucketArgs {
    /// A node's configuration file, for its tier_* keys.
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set one of those keys. May be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    sets: Vec<(String, String)>,
}

impl BucketArgs {
    fn open(&self) -> Result<highwater_objects::Objects, CommandError> {
        let config =
            crate::configuration::load(self.config.as_deref(), &self.sets).map_err(failed)?;
        if config.tier_url.is_empty() {
            return Err(CommandError::Usage(
                "name the bucket with --config FILE or --set tier_url=URL".into(),
            ));
        }
        crate::bucket::open(&config).map_err(failed)
    }
}

fn failed(error: impl ToString) -> CommandError {
    CommandError::Failed(error.to_string())
}

fn wall_ms(moment: Moment) -> i64 {
    moment.wall_ms(highwater_reactor::now().wall_ms)
}

#[derive(Debug, Subcommand)]
pub enum TierCommand {
    /// Read the objects of a bucket, and check them against its heads. Needs no running node.
    #[command(after_help = HELP)]
    Verify(VerifyArgs),
}

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Only these topics.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Only records from this time on: a date and time, or how long ago.
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,
    #[command(flatten)]
    bucket: BucketArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub fn run(TierCommand::Verify(args): &TierCommand) -> ExitCode {
    highwater_cli::end(block_on(verify(args)))
}

async fn verify(args: &VerifyArgs) -> Result<(), CommandError> {
    let bucket = args.bucket.open()?;
    let source = Source::read::<Tokio>(&bucket, &args.topics, None)
        .await
        .map_err(failed)?;
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("START", Lean::Right),
        ("END", Lean::Right),
        ("VERIFIED", Lean::Right),
        ("UNREFERENCED", Lean::Right),
    ]);
    let (mut rows, mut problems) = (Vec::new(), Vec::new());
    for topic in &source.topics {
        let name = &topic.listed.name;
        let all =
            highwater_restore::verify::verify::<Tokio>(&bucket, topic, args.since.map(wall_ms))
                .await
                .map_err(failed)?;
        for (partition, it) in all.iter().enumerate() {
            if it.end > 0 {
                table.row(vec![
                    name.clone(),
                    partition.to_string(),
                    it.start.to_string(),
                    it.end.to_string(),
                    size(it.bytes),
                    it.unreferenced.to_string(),
                ]);
            }
            problems.extend(
                it.problems
                    .iter()
                    .map(|it| line(&format!("{name} partition {partition}: {it}"))),
            );
            rows.push(json!({
                "topic": name, "partition": partition, "start": it.start, "end": it.end, "bytes": it.bytes,
                "unreferenced": it.unreferenced, "problems": it.problems,
            }));
        }
    }
    print_either(
        args.json,
        &rows.into(),
        &format!(
            "{}{}{}\n",
            table.render(),
            problems.concat(),
            counted(problems.len() as u64, "problem")
        ),
    )?;
    problems.is_empty().then_some(()).ok_or(CommandError::Shown)
}
