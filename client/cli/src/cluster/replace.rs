//! `highwater cluster replace`: declares a node's disk lost, and follows the controller's work.

use clap::Args;
use highwater_balancer::{NodeState, Report};
use highwater_client::calls::{ElectUncleanLeaders, Reassignment, Target};
use highwater_client::driver::on_tokio::Client;
use serde_json::{Value, json};

use super::balancer::{self, required, set_mode};
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::{Confirmation, some_of};
use crate::output::{counted, print_either, warn};
use crate::partition::layout::Layout;
use crate::partition::moving::{Purpose, reassign};
use crate::progress::Waiting;

#[derive(Debug, Args)]
pub struct ReplaceArguments {
    #[command(flatten)]
    common: Common,
    /// ID of the node. It must be down.
    node: i32,
    /// Give up records that only this node may have: their partitions continue from another replica, or
    /// empty.
    #[arg(long)]
    accept_loss: bool,
    /// Return once the new node can be started, and do not wait until it is refilled.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn run(arguments: ReplaceArguments) -> Result<(), CommandError> {
    let (client, node) = (arguments.common.connect.connect().await?, arguments.node);
    required(balancer::report(&client).await?)?;
    let layout = Layout::fetch(&client).await?;
    layout.require_node(node)?;
    if layout.is_up(node) {
        return Err(CommandError::Failed(format!(
            "node {node} is running. Stop it first; or keep all copies meanwhile: start the new node, and \
             run `highwater cluster drain {node}`"
        )));
    }
    let endangered = announce_losses(&layout, node);
    let action = format!(
        "give up the disk of node {node} with its {} replicas",
        layout.places_on(node).len()
    );
    let executes = arguments.confirmation.allows(&action)?;
    let start =
        "Start the new node on an empty directory: with seeds, or after `highwater cluster join`.";
    let mut text = format!("Would {action}.\n");
    if executes {
        remove(&client, &arguments).await?;
        text = format!("Removed node {node}. {start}\n");
    }
    if executes && !arguments.no_wait {
        let mut waiting = Waiting::default();
        while let Some(report) = balancer::report(&client)
            .await?
            .filter(|it| it.refills_left > 0)
        {
            let mut progress = format!("Partitions to refill: {}.", report.refills_left);
            if report.layout.state_of(node).is_none() {
                progress = format!("{progress} {start}");
            }
            waiting.on(client.now(), &progress).await;
        }
        text = format!("Every replica of node {node} is restored.\n");
    }
    Ok(print_either(
        arguments.common.json,
        &json!({ "replaced": node, "executed": executes, "may_lose": endangered }),
        &text,
    )?)
}

/// Names the partitions whose records may be only on the node, and returns them for the JSON. Their number
/// of records is unknown, because the node is down. The controller decides which of them block.
fn announce_losses(layout: &Layout, node: i32) -> Vec<Value> {
    let (mut whole, mut newest, mut rows) = (Vec::new(), Vec::new(), Vec::new());
    for (topic, partition) in layout.served_by(node) {
        let is_led = partition.leader.is_some_and(|leader| layout.is_up(leader));
        let is_led_soon = partition
            .in_sync
            .iter()
            .filter(|it| layout.is_up(**it))
            .count()
            * 2
            > partition.replicas.len();
        let (names, records) = match partition.replicas.len() {
            1 => (&mut whole, "all"),
            _ if is_led || is_led_soon => continue,
            _ => (&mut newest, "newest"),
        };
        names.push(format!("{topic}-{}", partition.index));
        rows.push(json!({"topic": topic, "partition": partition.index, "records": records}));
    }

    for (names, loss) in [
        (
            whole,
            "the only replica, and so all records that are not in a bucket,",
        ),
        (
            newest,
            "a replica without a leader, and so perhaps the only copy of the newest records,",
        ),
    ] {
        if !names.is_empty() {
            warn(&format!(
                "Node {node} has {loss} of {}: {}. Giving them up needs --accept-loss.",
                counted(names.len() as u64, "partition"),
                some_of(&names)
            ));
        }
    }
    rows
}

async fn remove(client: &Client, arguments: &ReplaceArguments) -> Result<(), CommandError> {
    let (node, mut waiting) = (arguments.node, Waiting::default());
    let disk = required(balancer::report(client).await?)?
        .disks
        .remove(&node);
    set_mode(client, node, Some("replacing")).await?;
    loop {
        let report = required(balancer::report(client).await?)?;
        let layout = Layout::fetch(client).await?;
        if report.disks.get(&node) != disk.as_ref() || disk.is_none() {
            return Ok(());
        } else if report.layout.state_of(node) != Some(NodeState::Replacing) && layout.is_up(node) {
            return Err(CommandError::Failed(format!(
                "node {node} is back with its disk, and is not replaced"
            )));
        } else if arguments.accept_loss {
            give_up(client, node, &report, &layout).await?;
        } else if !report.blockers.is_empty() {
            set_mode(client, node, None).await?;
            let names = Vec::from_iter(
                report
                    .blockers
                    .iter()
                    .map(|(topic, index)| format!("{topic}-{index}")),
            );
            return Err(CommandError::Failed(format!(
                "node {node} may have the only copy of records in {}. Start it with its disk, delete these \
                 topics, or pass --accept-loss",
                some_of(&names)
            )));
        }
        let text = format!(
            "Lost replicas to remove: {}. Their other replicas have to be up.",
            layout.places_on(node).len()
        );
        waiting.on(client.now(), &text).await;
    }
}

/// Holds unclean elections for the partitions that block the replacement.
async fn give_up(
    client: &Client,
    node: i32,
    report: &Report,
    layout: &Layout,
) -> Result<(), CommandError> {
    let mut places = layout.places_on(node);
    places.retain(|place| {
        report
            .blockers
            .iter()
            .any(|it| (&it.0, it.1) == (&place.topic, place.partition))
    });
    let others = Vec::from_iter(report.layout.active_nodes().map(|it| it.id));
    for (place, other) in places.into_iter().zip(others.into_iter().cycle()) {
        let (topic, partition) = (place.topic, place.partition);
        if place.brokers == [node] {
            warn(&format!("{topic}-{partition} continues empty"));
            reassign(
                client,
                vec![Reassignment {
                    topic: topic.clone(),
                    partition,
                    brokers: Some(vec![other]),
                }],
                Purpose::Balance,
            )
            .await?;
        }
        client
            .call(
                Target::Controller,
                &ElectUncleanLeaders {
                    topic,
                    partitions: vec![partition],
                },
            )
            .await?;
    }
    Ok(())
}
