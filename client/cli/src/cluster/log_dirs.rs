//! `highwater cluster log-dirs`: what each node has on its disk, and the room that is left.

use std::collections::BTreeSet;

use clap::Args;
use highwater_client::calls::{DescribeCluster, DescribeDisks, LogDirectory, Target};
use highwater_client::driver::on_tokio::Client;
use serde_json::{Value, json};

use crate::CommandError;
use crate::names::{Names, Syntax};
use crate::output::{Lean, Table, or_dash, size};
use crate::watch::{Report, Watched};

#[derive(Debug, Args)]
pub struct LogDirsArguments {
    /// Names or patterns of topics to list separately for each node.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    syntax: Syntax,
    #[command(flatten)]
    watched: Watched,
}

pub(super) async fn run(arguments: &LogDirsArguments) -> Result<(), CommandError> {
    arguments
        .watched
        .show(async |client| look(client, arguments).await)
        .await
}

async fn look(client: &Client, arguments: &LogDirsArguments) -> Result<Report, CommandError> {
    let names = Names::parse(&arguments.topics, arguments.syntax)?;
    let mut table = Table::new(&[
        ("NODE", Lean::Right),
        ("DIRECTORY", Lean::Left),
        ("PARTITIONS", Lean::Right),
        ("SIZE", Lean::Right),
        ("FREE", Lean::Right),
        ("VOLUME", Lean::Right),
    ]);
    let (mut rows, mut silent) = (Vec::new(), Vec::new());
    let mut stored = BTreeSet::new();
    client.refresh(Some(Vec::new())).await?;
    for node in client.call(Target::Any, &DescribeCluster).await?.brokers {
        if node.fenced {
            silent.push(format!("node {} is down", node.id));
            continue;
        }
        match client.call(Target::Broker(node.id), &DescribeDisks).await {
            Err(error) => silent.push(format!("node {}: {error}", node.id)),
            Ok(directories) => {
                let has_lines = !arguments.topics.is_empty();
                let row = |it: &LogDirectory| add(node.id, it, (&names, has_lines), &mut table);
                rows.extend(directories.iter().map(row));
                stored.extend(directories.into_iter().flat_map(|it| it.topics.into_keys()));
            }
        }
    }
    let mut report = Report::new(json!(rows), table.render());
    report.failure = if silent.is_empty() {
        names.unmatched("topic", &stored)
    } else {
        Some(CommandError::Failed(silent.join("; ")))
    };
    Ok(report)
}

/// Adds the lines of a directory, and returns it as JSON.
fn add(
    node: i32,
    directory: &LogDirectory,
    (names, has_lines): (&Names, bool),
    table: &mut Table,
) -> Value {
    let partitions: usize = directory.topics.values().map(|(count, _)| count).sum();
    let size_bytes: u64 = directory.topics.values().map(|(_, bytes)| bytes).sum();
    table.row(vec![
        node.to_string(),
        directory.path.clone(),
        partitions.to_string(),
        size(size_bytes),
        or_dash(directory.usable_bytes.map(size)),
        or_dash(directory.total_bytes.map(size)),
    ]);
    let mut topics = Vec::new();
    for (name, (count, bytes)) in &directory.topics {
        if !names.selects(name, name.starts_with("__")) {
            continue;
        }
        topics.push(json!({"name": name, "partitions": count, "size_bytes": bytes}));
        if has_lines {
            let cells = [
                String::new(),
                format!("  {name}"),
                count.to_string(),
                size(*bytes),
            ];
            table.row([&cells[..], &[String::new(), String::new()]].concat());
        }
    }
    json!({
        "node": node,
        "directory": directory.path,
        "partitions": partitions,
        "size_bytes": size_bytes,
        "free_bytes": directory.usable_bytes,
        "volume_bytes": directory.total_bytes,
        "topics": topics,
    })
}
