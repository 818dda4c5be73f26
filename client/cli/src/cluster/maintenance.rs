//! `highwater cluster can-stop`, `maintain` and `resume`: the steps of a rolling restart.

use std::collections::BTreeMap;

use clap::Args;
use highwater_balancer::NodeState;
use highwater_client::calls::{
    ConfigResource, DescribeCluster, DescribeConfigs, DescribeVoters, ElectPreferredLeaders, Target,
};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use super::balancer::{self, required, set_mode};
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::some_of;
use crate::output::{line, print_either};
use crate::partition::layout::Layout;
use crate::progress::Waiting;

/// Leaders move within a second. If they have not after this time, no other replica can take over.
const TRANSFER_MS: u64 = 30_000;

#[derive(Debug, Args)]
pub struct StopArguments {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    stop: Stop,
}

#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// ID of the node.
    pub node: i32,
    /// Wait until it is safe, instead of exiting with 1.
    #[arg(long)]
    pub wait: bool,
    /// Accept an outage of partitions that need all their replicas, such as those with only one.
    #[arg(long)]
    pub allow_unreplicated: bool,
}

async fn min_insync(client: &Client, topic: &str) -> Result<usize, CommandError> {
    let call = DescribeConfigs {
        resource: ConfigResource::Topic(topic.to_owned()),
    };
    let entry = client
        .call(Target::Any, &call)
        .await?
        .into_iter()
        .find(|it| it.name == "min.insync.replicas");
    Ok(entry.and_then(|it| it.value?.parse().ok()).unwrap_or(1))
}

/// What would stop without the node. Another node in maintenance counts as down, because it soon may be.
async fn objections(client: &Client, arguments: &Stop) -> Result<Vec<String>, CommandError> {
    if client
        .call(Target::Any, &DescribeCluster)
        .await?
        .controller_id
        .is_none()
    {
        return Ok(vec![
            "The cluster has no controller, so no other node could take over.".to_owned(),
        ]);
    }
    let (layout, report) = (
        Layout::fetch(client).await?,
        balancer::report(client).await?.unwrap_or_default(),
    );
    layout.require_node(arguments.node)?;
    let stays = |it: &i32| {
        *it != arguments.node
            && layout.is_up(*it)
            && report.layout.state_of(*it) != Some(NodeState::Maintenance)
    };
    let (voters, mut found) = (client.call(Target::Any, &DescribeVoters).await?, Vec::new());
    let staying = voters.iter().filter(|it| stays(&it.0)).count();
    if 2 * staying <= voters.len() {
        found.push(format!(
            "Only {staying} of {} metadata voters would be up and out of maintenance.",
            voters.len().max(1)
        ));
    }
    if report.refills_left > 0 {
        found.push(format!(
            "Partitions that still lack a replaced replica: {}.",
            report.refills_left
        ));
    }
    let (mut minimums, mut lagging, mut unreplicated) = (BTreeMap::new(), Vec::new(), Vec::new());
    for (topic, partition) in layout.served_by(arguments.node) {
        if !minimums.contains_key(topic) {
            minimums.insert(topic, min_insync(client, topic).await?);
        }
        let needed = partition.replicas.len().div_ceil(2).max(minimums[topic]);
        if partition.in_sync.iter().filter(|it| stays(it)).count() < needed {
            let list = if needed < partition.replicas.len() {
                &mut lagging
            } else {
                &mut unreplicated
            };
            list.push(format!("{topic}-{}", partition.index));
        }
    }
    if !lagging.is_empty() {
        found.push(format!(
            "Too few replicas would be in sync for {}.",
            some_of(&lagging)
        ));
    }
    if !unreplicated.is_empty() && !arguments.allow_unreplicated {
        found.push(format!(
            "These need all their replicas: {}. Add one, or pass --allow-unreplicated.",
            some_of(&unreplicated)
        ));
    }
    Ok(found)
}

async fn check(client: &Client, arguments: &Stop) -> Result<Vec<String>, CommandError> {
    let mut waiting = Waiting::default();
    loop {
        let found = objections(client, arguments).await?;
        match found.first().filter(|_| arguments.wait) {
            Some(first) => waiting.on(client.now(), first).await,
            None => return Ok(found),
        }
    }
}

fn conclude(
    arguments: &StopArguments,
    objections: &[String],
    success: &str,
) -> Result<(), CommandError> {
    let (node, is_safe) = (arguments.stop.node, objections.is_empty());
    let text = match is_safe {
        true => format!("Node {node} {success}.\n"),
        false => format!(
            "Do not stop node {node} now.\n{}",
            String::from_iter(objections.iter().map(|it| line(it)))
        ),
    };
    let printed = print_either(
        arguments.common.json,
        &json!({ "node": node, "safe": is_safe, "objections": objections }),
        &text,
    );
    // A closed pipe must not turn a no into exit code 0.
    if is_safe {
        Ok(printed?)
    } else {
        Err(CommandError::Shown)
    }
}

pub(super) async fn can_stop(arguments: StopArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    conclude(
        &arguments,
        &check(&client, &arguments.stop).await?,
        "can be stopped",
    )
}

pub(super) async fn maintain(arguments: StopArguments) -> Result<(), CommandError> {
    let (client, node) = (
        arguments.common.connect.connect().await?,
        arguments.stop.node,
    );
    let found = enter(&client, &arguments.stop, Waiting::default()).await?;
    conclude(
        &arguments,
        &found,
        &format!(
            "is in maintenance and can be stopped. Afterwards run `highwater cluster resume {node}`"
        ),
    )
}

/// Returns an objection if the node keeps leading.
async fn await_transfer(
    client: &Client,
    node: i32,
    mut waiting: Waiting,
) -> Result<Option<String>, CommandError> {
    let until_ns = client.now().plus_ms(TRANSFER_MS);
    loop {
        let layout = Layout::fetch(client).await?;
        let led = layout
            .served_by(node)
            .filter(|(_, it)| it.replicas.len() > 1 && it.leader.is_none_or(|it| it == node))
            .count();
        let text = format!("Partitions that no other node has taken over: {led}.");
        if led == 0 || client.now().reached(until_ns) {
            return Ok((led > 0).then_some(text));
        }
        waiting.on(client.now(), &text).await;
    }
}

pub(super) async fn resume(common: Common, node: i32) -> Result<(), CommandError> {
    let (client, mut waiting) = (common.connect.connect().await?, Waiting::default());
    leave(&client, node).await?;
    loop {
        let layout = Layout::fetch(&client).await?;
        layout.require_node(node)?;
        let behind = layout
            .served_by(node)
            .filter(|it| !it.1.in_sync.contains(&node))
            .count();
        let text = match required(balancer::report(&client).await?)?
            .layout
            .state_of(node)
        {
            Some(NodeState::Active) if behind == 0 => break,
            Some(NodeState::Active) | None => format!("Replicas that are catching up: {behind}."),
            Some(state) => format!("Waiting for node {node}, which is {}.", state.words()),
        };
        waiting.on(client.now(), &text).await;
    }
    drop(waiting);
    client
        .call(Target::Controller, &ElectPreferredLeaders)
        .await?;
    Ok(print_either(
        common.json,
        &json!({ "resumed": node }),
        &format!("Node {node} is in service and in sync.\n"),
    )?)
}

/// Puts a node into maintenance, or returns the objections.
pub(crate) async fn enter(
    client: &Client,
    stop: &Stop,
    waiting: Waiting,
) -> Result<Vec<String>, CommandError> {
    let node = stop.node;
    let mut found = check(client, stop).await?;
    if found.is_empty() {
        required(balancer::report(client).await?)?;
        set_mode(client, node, Some("maintenance")).await?;
        // Another operator may have done the same for another node meanwhile.
        found = objections(client, stop).await?;
        if found.is_empty() {
            found.extend(await_transfer(client, node, waiting).await?);
        }
        if !found.is_empty() {
            set_mode(client, node, None).await?;
        }
    }
    Ok(found)
}

/// Ends the maintenance or drain of a node.
pub(crate) async fn leave(client: &Client, node: i32) -> Result<(), CommandError> {
    Layout::fetch(client).await?.require_node(node)?;
    required(balancer::report(client).await?)?;
    set_mode(client, node, None).await?;
    Ok(())
}
