//! `highwater cluster can-stop`, `maintain` and `resume`: the steps of a rolling restart.

use clap::Args;
use highwater_balancer::NodeState;
use highwater_client::calls::{DescribeCluster, ElectPreferredLeaders, Target};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use super::balancer::{self, required, set_mode};
use super::survival;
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

#[derive(Debug, Args)]
pub struct CanStopArguments {
    #[command(flatten)]
    common: Common,
    /// ID of the node.
    #[arg(required_unless_present = "rack", conflicts_with = "rack")]
    node: Option<i32>,
    /// Check for all nodes of this rack at once.
    #[arg(long, value_name = "NAME")]
    rack: Option<String>,
    /// Wait until it is safe, instead of exiting with 1.
    #[arg(long)]
    wait: bool,
    /// Accept an outage of partitions that need all their replicas, such as those with only one.
    #[arg(long)]
    allow_unreplicated: bool,
}

/// What is to stop.
#[derive(Clone, Copy, Debug)]
enum Subject<'a> {
    Node(i32),
    Rack(&'a str),
}

/// What would stop without the subject. Another node in maintenance counts as down, because it soon may be.
async fn objections(
    client: &Client,
    subject: Subject<'_>,
    allow_unreplicated: bool,
) -> Result<Vec<String>, CommandError> {
    let cluster = client.call(Target::Any, &DescribeCluster).await?;
    if cluster.controller_id.is_none() {
        return Ok(vec![
            "The cluster has no controller, so no other node could take over.".to_owned(),
        ]);
    }
    let layout = Layout::fetch(client).await?;
    let report = balancer::report(client).await?.unwrap_or_default();
    let stopping = match subject {
        Subject::Node(node) => layout.require_node(node).map(|()| vec![node])?,
        Subject::Rack(rack) => layout.require_rack(rack)?,
    };
    let resting = (report.layout.nodes.iter()).filter(|it| it.state == NodeState::Maintenance);
    let absent = Vec::from_iter(resting.map(|it| it.id).chain(stopping.iter().copied()));

    let (mut found, mut lagging, mut unreplicated) = (Vec::new(), Vec::new(), Vec::new());
    for quorum in survival::quorums(client, &layout, |node| stopping.contains(&node)).await? {
        let left = quorum.left_without(&absent);
        match quorum.partition {
            _ if left >= quorum.needed => {}
            None => found.push(format!(
                "Only {left} of {} metadata voters would be in sync and out of maintenance.",
                quorum.members.len().max(1)
            )),
            Some(name) if quorum.needed < quorum.members.len() => lagging.push(name),
            Some(name) => unreplicated.push(name),
        }
    }

    if report.refills_left > 0 {
        found.push(format!(
            "Partitions that still lack a replaced replica: {}.",
            report.refills_left
        ));
    }
    if !lagging.is_empty() {
        found.push(format!(
            "Too few replicas would be in sync for {}.",
            some_of(&lagging)
        ));
    }
    if !unreplicated.is_empty() && !allow_unreplicated {
        found.push(format!(
            "These need all their replicas: {}. Add one, or pass --allow-unreplicated.",
            some_of(&unreplicated)
        ));
    }
    Ok(found)
}

async fn check(
    client: &Client,
    subject: Subject<'_>,
    wait: bool,
    allow_unreplicated: bool,
) -> Result<Vec<String>, CommandError> {
    let mut waiting = Waiting::default();
    loop {
        let found = objections(client, subject, allow_unreplicated).await?;
        match found.first().filter(|_| wait) {
            Some(first) => waiting.on(client.now(), first).await,
            None => return Ok(found),
        }
    }
}

fn conclude(
    common: &Common,
    subject: Subject<'_>,
    objections: &[String],
    success: &str,
) -> Result<(), CommandError> {
    let is_safe = objections.is_empty();
    let (key, title, value, name) = match subject {
        Subject::Node(node) => ("node", "Node", json!(node), node.to_string()),
        Subject::Rack(rack) => ("rack", "Rack", json!(rack), rack.to_owned()),
    };
    let text = match is_safe {
        true => line(&format!("{title} {name} {success}.")),
        false => {
            let objections = String::from_iter(objections.iter().map(|it| line(it)));
            line(&format!("Do not stop {key} {name} now.")) + &objections
        }
    };
    let document = json!({ key: value, "safe": is_safe, "objections": objections });
    let printed = print_either(common.json, &document, &text);
    // A closed pipe must not turn a no into exit code 0.
    if is_safe {
        Ok(printed?)
    } else {
        Err(CommandError::Shown)
    }
}

pub(super) async fn can_stop(arguments: CanStopArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let subject = match (&arguments.rack, arguments.node) {
        (Some(rack), _) => Subject::Rack(rack),
        (None, node) => Subject::Node(node.expect("clap requires one of the two")),
    };
    let found = check(
        &client,
        subject,
        arguments.wait,
        arguments.allow_unreplicated,
    )
    .await?;
    conclude(&arguments.common, subject, &found, "can be stopped")
}

pub(super) async fn maintain(arguments: StopArguments) -> Result<(), CommandError> {
    let (client, node) = (
        arguments.common.connect.connect().await?,
        arguments.stop.node,
    );
    let found = enter(&client, &arguments.stop, Waiting::default()).await?;
    conclude(
        &arguments.common,
        Subject::Node(node),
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
    let mut found = check(
        client,
        Subject::Node(node),
        stop.wait,
        stop.allow_unreplicated,
    )
    .await?;
    if found.is_empty() {
        required(balancer::report(client).await?)?;
        set_mode(client, node, Some("maintenance")).await?;
        // Another operator may have done the same for another node meanwhile.
        found = objections(client, Subject::Node(node), stop.allow_unreplicated).await?;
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
