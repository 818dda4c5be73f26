//! `highwater tier verify`.

use clap::Args;
use highwater_cli_base::CommandError;
use highwater_cli_base::arguments::{Common, Connect};
use highwater_cli_base::moment::Moment;
use highwater_cli_base::output::{Lean, Table, counted, line, print_either, size, warn};
use highwater_client::ClientError;
use highwater_client::driver::on_tokio::{Client, Tokio};
use highwater_restore::Options;
use highwater_restore::verify::Verified;
use serde_json::json;

use super::{BucketArgs, failed, progress, wall_ms};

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
    #[command(flatten)]
    common: Common,
}

/// The cluster whose replicas are compared. The inner error says why there is none.
async fn connect(flags: &Connect) -> Result<Result<Client, ClientError>, CommandError> {
    // The backup has to be verifiable without its cluster, unless the flags ask for one.
    let is_named = flags.bootstrap_server.is_some() || flags.profile.is_some();
    match flags.connect().await {
        Err(error) if is_named => Err(error.into()),
        other => Ok(other),
    }
}

pub async fn verify(args: &VerifyArgs) -> Result<(), CommandError> {
    let bucket = args.bucket.open()?;
    let options = Options {
        topics: args.topics.clone(),
        since: args.since.map(wall_ms),
        progress: progress::on_stderr(),
        ..Options::default()
    };
    let client = connect(&args.common.connect).await?;
    let now_ms = highwater_reactor::now().wall_ms;
    let found =
        highwater_restore::verify::verify::<Tokio>(client.as_ref().ok(), &bucket, &options, now_ms)
            .await
            .map_err(failed)?;
    if found.checkpoint_ms.is_none() {
        warn("the bucket has no checkpoint, so a restore may have partial transactions");
    }

    // Scripts look for problems in the rows, so those of the whole bucket get one too.
    let mut rows = found.partitions;
    if let Err(error) = &client {
        for row in rows.iter_mut().filter(|row| row.start < row.end) {
            row.uncompared.push(format!("all replicas: {error}"));
        }
    }
    if !found.problems.is_empty() {
        rows.push(Verified {
            partition: -1,
            problems: found.problems,
            ..Verified::default()
        });
    }
    let document = rows.iter().map(|it| {
        json!({
            "topic": it.topic, "partition": it.partition, "start": it.start, "end": it.end,
            "bytes": it.bytes, "unreferenced": it.unreferenced, "problems": it.problems,
            "compared": it.compared, "uncompared": it.uncompared,
        })
    });
    let text = text(&rows, client.as_ref().err());
    print_either(args.common.json, &document.collect(), &text)?;

    let is_intact = rows.iter().all(|it| it.problems.is_empty());
    is_intact.then_some(()).ok_or(CommandError::Shown)
}

/// The lines that say which local records were not compared with the bucket.
fn omissions(rows: &[Verified], unreachable: Option<&ClientError>) -> String {
    if let Some(error) = unreachable {
        return line(&format!(
            "Not compared: the local records of all replicas: {error}"
        ));
    }
    let of_row = |row: &Verified| -> String {
        let place = format!("{} partition {}", row.topic, row.partition);
        let texts = row.uncompared.iter();
        texts
            .map(|text| line(&format!("Not compared: {place}, {text}")))
            .collect()
    };
    rows.iter().map(of_row).collect()
}

fn text(rows: &[Verified], unreachable: Option<&ClientError>) -> String {
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("START", Lean::Right),
        ("END", Lean::Right),
        ("VERIFIED", Lean::Right),
        ("UNREFERENCED", Lean::Right),
        ("COMPARED", Lean::Right),
    ]);
    let mut problems = Vec::new();
    for row in rows {
        if row.end > 0 {
            table.row(vec![
                row.topic.clone(),
                row.partition.to_string(),
                row.start.to_string(),
                row.end.to_string(),
                size(row.bytes),
                row.unreferenced.to_string(),
                row.compared.to_string(),
            ]);
        }
        problems.extend(row.problems.iter().map(|problem| match row.partition {
            -1 => line(problem),
            index => line(&format!("{} partition {index}: {problem}", row.topic)),
        }));
    }

    let count = counted(problems.len() as u64, "problem");
    let omissions = omissions(rows, unreachable);
    format!(
        "{}{omissions}{}{count}\n",
        table.render(),
        problems.concat()
    )
}
