//! `highwater cluster shrink`: the steps before and after an orchestrator stops the highest nodes. Both can
//! be repeated.

use clap::Args;
use highwater_client::calls::{DescribeCluster, DescribeVoters, Target, UnregisterBroker};
use highwater_client::driver::on_tokio::Client;

use crate::arguments::Common;
use crate::confirmation::Confirmation;
use crate::output::{listed, print_either};
use crate::partition::layout::Layout;
use crate::progress::Waiting;
use crate::{CommandError, partition};

#[derive(Debug, Args)]
pub struct ShrinkArguments {
    #[command(flatten)]
    common: Common,
    /// The highest id that stays.
    #[arg(long, value_name = "ID")]
    last_node: i32,
    /// Wait until the drained nodes have stopped, and remove them permanently.
    #[arg(long)]
    remove: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}
/// The controller may notice a stop later than the broker that reports it.
const REMOVAL_MS: u64 = 30_000;

async fn drain(client: &Client, leaving: &[i32]) -> Result<(), CommandError> {
    let layout = Layout::fetch(client).await?;
    let voters = client.call(Target::Any, &DescribeVoters).await?;
    let staying = voters
        .iter()
        .filter(|(id, ..)| layout.is_up(*id) && !leaving.contains(id))
        .count();
    if 2 * staying <= voters.len() {
        return Err(CommandError::Failed(format!(
            "only {staying} of {} metadata voters would be up; remove fewer nodes at a time, and \
             start those that are down",
            voters.len()
        )));
    }
    // No replica should move to a node that leaves next.
    for node in leaving {
        partition::begin_drain(client, (*node, false), false).await?;
    }
    for node in leaving {
        partition::drain_silently(client, *node).await?;
    }
    await_votes(client, &layout, leaving).await
}

/// Waits until the leaving nodes have given up their votes, so that stopping them costs no voter. They keep
/// those if fewer than three nodes stay.
async fn await_votes(
    client: &Client,
    layout: &Layout,
    leaving: &[i32],
) -> Result<(), CommandError> {
    let report = super::balancer::report(client).await?.unwrap_or_default();
    let nodes = report.layout.active_nodes();
    let staying = nodes.filter(|it| layout.is_up(it.id) && !leaving.contains(&it.id));
    if staying.count() < 3 {
        return Ok(());
    }

    let (mut waiting, deadline_ns) = (Waiting::default(), client.now().plus_ms(REMOVAL_MS));
    loop {
        let voters = client.call(Target::Any, &DescribeVoters).await?;
        let Some((node, ..)) = voters.iter().find(|(id, ..)| leaving.contains(id)) else {
            return Ok(());
        };
        if client.now().reached(deadline_ns) {
            return Err(CommandError::Failed(format!(
                "node {node} is still a metadata voter; see `highwater cluster status`, and try again"
            )));
        }
        let text = format!("Waiting for node {node} to give up its vote.");
        waiting.on(client.now(), &text).await;
    }
}

async fn remove(client: &Client, node: i32) -> Result<(), CommandError> {
    let mut waiting = Waiting::default();
    while Layout::fetch(client).await?.is_up(node) {
        waiting
            .on(client.now(), &format!("Waiting for node {node} to stop."))
            .await;
    }
    let deadline_ns = client.now().plus_ms(REMOVAL_MS);
    while let Err(error) = client
        .call(Target::Controller, &UnregisterBroker { broker: node })
        .await
    {
        if client.now().reached(deadline_ns) {
            return Err(error.into());
        }
        waiting.on(client.now(), &error.to_string()).await;
    }
    Ok(())
}

pub(super) async fn run(arguments: ShrinkArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let brokers = client.call(Target::Any, &DescribeCluster).await?.brokers;
    let leaving = Vec::from_iter(
        brokers
            .iter()
            .map(|it| it.id)
            .filter(|id| *id > arguments.last_node),
    );
    let (verb, done) = if arguments.remove {
        ("remove", "Removed")
    } else {
        ("drain", "Drained")
    };
    let nodes = listed(&leaving);
    let executes = !leaving.is_empty()
        && arguments
            .confirmation
            .allows(&format!("{verb} the nodes {nodes}"))?;
    if executes {
        if !arguments.remove {
            drain(&client, &leaving).await?;
        }
        let layout = Layout::fetch(&client).await?;
        if let Some(node) = leaving.iter().find(|it| !layout.places_on(**it).is_empty()) {
            return Err(CommandError::Failed(format!(
                "node {node} still has replicas; drain it, and first lower each replication \
                 factor that exceeds the remaining nodes"
            )));
        }
        for node in leaving.iter().filter(|_| arguments.remove) {
            remove(&client, *node).await?;
        }
    }
    let text = match (leaving.is_empty(), executes) {
        (true, _) => format!("No node has an id above {}\n", arguments.last_node),
        (false, true) => format!("{done} the nodes {nodes}\n"),
        (false, false) => format!("Would {verb} the nodes {nodes}\n"),
    };
    Ok(print_either(
        arguments.common.json,
        &serde_json::json!({"nodes": leaving, "executed": executes}),
        &text,
    )?)
}
