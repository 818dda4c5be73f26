//! The commands of `highwater tier` that work through a running cluster.

mod attach;
mod claim;
mod discard;

use std::time::Duration;

use clap::Subcommand;
use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{Call, DescribeCluster, Target};
use highwater_client::driver::on_tokio::Client;

use crate::CommandError;

/// How long a command waits for the nodes to make progress, and how often it looks.
const WAIT_MS: u64 = 30_000;
const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Serve topics of a bucket read-only and in place, as of now or of an earlier moment.
    #[command(after_help = attach::HELP)]
    Attach(attach::Arguments),
    /// Make this cluster the one that writes to its bucket.
    #[command(after_help = claim::HELP)]
    Claim(claim::Arguments),
    /// Let a topic go on although the bucket is down or has other records.
    #[command(after_help = discard::ACCEPT_HELP)]
    AcceptLoss(discard::AcceptArguments),
    /// Erase deleted records from the bucket and the nodes now. They can no longer be restored.
    #[command(after_help = discard::PURGE_HELP)]
    Purge(discard::PurgeArguments),
}

impl Command {
    /// # Errors
    /// A check has failed, or the cluster has rejected the change.
    pub async fn run(&self) -> Result<(), CommandError> {
        match self {
            Command::Attach(arguments) => attach::run(arguments).await,
            Command::Claim(arguments) => claim::run(arguments).await,
            Command::AcceptLoss(arguments) => discard::accept_loss(arguments).await,
            Command::Purge(arguments) => discard::purge(arguments).await,
        }
    }
}

fn explain(error: &ClientError) -> String {
    match error {
        // The usual advice for these two codes is about disks, and about `topic create`.
        ClientError::Broker {
            code: ErrorCode::KafkaStorageError,
            detail: Some(detail),
            ..
        } => detail.clone(),
        ClientError::Broker {
            code: ErrorCode::TopicAlreadyExists,
            subject,
            ..
        } => format!("{subject} exists; choose another name with --prefix"),
        _ => error.to_string(),
    }
}

async fn change(client: &Client, call: &impl Call<Answer = ()>) -> Result<(), CommandError> {
    let result = client.call(Target::Controller, call).await;
    result.map_err(|error| CommandError::Failed(explain(&error)))
}

/// The response of every running node. Each has its own file, so each may have another bucket.
async fn ask_nodes<C: Call>(
    client: &Client,
    call: &C,
) -> Result<Vec<(i32, C::Answer)>, CommandError> {
    client.refresh(None).await?;
    let mut responses = Vec::new();
    for node in client.call(Target::Any, &DescribeCluster).await?.brokers {
        if node.fenced {
            crate::output::warn(&format!(
                "node {} is down, so its settings are not checked",
                node.id
            ));
            continue;
        }
        let failed = |error| CommandError::Failed(format!("node {}: {}", node.id, explain(&error)));
        responses.push((
            node.id,
            client
                .call(Target::Broker(node.id), call)
                .await
                .map_err(failed)?,
        ));
    }
    Ok(responses)
}

/// The first response, if all nodes agree on `key`.
fn agreed<T, K: PartialEq>(
    responses: Vec<(i32, T)>,
    key: impl Fn(&T) -> K,
) -> Result<T, CommandError> {
    let mut responses = responses.into_iter();
    let (first_node, first) = responses
        .next()
        .ok_or_else(|| CommandError::Failed("no node is up".into()))?;
    match responses.find(|(_, other)| key(other) != key(&first)) {
        Some((node, _)) => Err(CommandError::Failed(format!(
            "nodes {first_node} and {node} find different buckets; give them the same settings"
        ))),
        None => Ok(first),
    }
}
