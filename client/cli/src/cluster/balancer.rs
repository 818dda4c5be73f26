//! `highwater cluster balancer`, and the requests that other commands share with it.

use std::time::Duration;

use clap::Args;
use highwater_balancer::{Cursor, Layout, Report};
use highwater_client::calls::{
    AlterConfig, AlterConfigs, ConfigOperation, ConfigResource, DescribeBalancer, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, ErrorKind};
use highwater_wire::{BALANCER_MODE, NODE_MODE};
use serde_json::{Value, json};

use crate::CommandError;
use crate::arguments::Common;
use crate::output::{Lean, Table, line, or_dash, size};
use crate::progress::Waiting;
use crate::watch::{self, Watch};

/// `cluster status` waits a second for the report, which leaves the controller most of it.
const FORWARDING_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct BalancerArguments {
    #[command(flatten)]
    common: Common,
    /// Turn it on or off first. Moves in progress finish, and replaced nodes are always refilled.
    #[arg(value_parser = ["on", "off"])]
    mode: Option<String>,
    /// Wait until the cluster is balanced; if the balancer is off, until its moves have ended.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    watch: Watch,
}

/// Any node forwards the request, also to a controller that has just changed or that this client cannot
/// reach. A node with a full disk may not respond, so the controller is asked too after a while.
async fn ask(client: &Client, call: &DescribeBalancer) -> Result<Vec<u8>, ClientError> {
    let directly = async {
        tokio::time::sleep(FORWARDING_TIMEOUT).await;
        client.call(Target::Controller, call).await
    };

    tokio::select! {
        forwarded = client.call(Target::Any, call) => forwarded,
        Ok(bytes) = directly => Ok(bytes),
    }
}

async fn page(client: &Client, page: Option<Cursor>) -> Result<Option<Report>, CommandError> {
    let bytes = match ask(client, &DescribeBalancer { page }).await {
        Ok(bytes) if !bytes.is_empty() => bytes,
        Err(error) if error.kind() == ErrorKind::Retriable => return Err(error.into()),
        // Other brokers reject the request, or ignore its tagged field.
        Ok(_) | Err(_) => return Ok(None),
    };
    serde_json::from_slice(&bytes).map_err(|error| {
        CommandError::Failed(format!("cannot decode the balancer's report: {error}"))
    })
}

/// Without partitions. `None` if the broker has no balancer.
pub(crate) async fn report(client: &Client) -> Result<Option<Report>, CommandError> {
    page(client, None).await
}

/// The same with all partitions.
pub(crate) async fn whole_report(client: &Client) -> Result<Option<Report>, CommandError> {
    let Some(mut whole) = page(client, Some(Cursor::default())).await? else {
        return Ok(None);
    };
    while whole.next.is_some() {
        let more = required(page(client, whole.next).await?)?;
        whole.next = more.next;
        whole.layout.leader_racks.extend(more.layout.leader_racks);
        for (topic, partitions) in more.layout.topics {
            partitions
                .into_iter()
                .for_each(|it| whole.layout.push(&topic, it));
        }
    }
    Ok(Some(whole))
}

pub(super) fn required(report: Option<Report>) -> Result<Report, CommandError> {
    let why = "this needs a Highwater cluster of version 4; after an upgrade, run `highwater cluster \
               upgrade`";
    report.ok_or_else(|| CommandError::Failed(why.to_owned()))
}

async fn set(
    client: &Client,
    resource: ConfigResource,
    key: &str,
    value: Option<&str>,
) -> Result<(), CommandError> {
    let operation = value.map_or(ConfigOperation::Unset, |it| {
        ConfigOperation::Set(it.to_owned())
    });
    let call = AlterConfigs {
        resource,
        changes: vec![AlterConfig {
            name: key.to_owned(),
            operation,
        }],
        validate_only: false,
    };
    client.call(Target::Any, &call).await?;
    Ok(())
}

/// Sets or removes the `node.mode` of a node, which may be down.
pub(crate) async fn set_mode(
    client: &Client,
    node: i32,
    mode: Option<&str>,
) -> Result<(), CommandError> {
    set(client, ConfigResource::Broker(node), NODE_MODE, mode).await
}

/// A sentence for each node that plans avoid for lack of space.
pub(crate) fn space_notes(layout: &Layout) -> impl Iterator<Item = String> {
    layout
        .active_nodes()
        .filter(|it| it.spare_bytes() == 0)
        .map(|it| {
            format!(
                "Node {} is short of disk space, so balancing moves no replicas to it.",
                it.id
            )
        })
}

/// A sentence, and the same as JSON.
pub(super) fn summary(report: &Report) -> (String, Value) {
    let left = if report.moves_left > 0 {
        format!(" ({} left)", report.moves_left)
    } else {
        String::new()
    };
    let text = match report.is_on {
        true => format!("The balancer is on: {}{left}.", report.activity),
        false => format!("The balancer is off{left}; `highwater cluster balancer on` starts it."),
    };
    let document = json!({
        "on": report.is_on,
        "activity": report.activity,
        "balanced": report.is_balanced,
        "moves_left": report.moves_left,
        "moves_started": report.moves_started,
        "refills_left": report.refills_left,
    });
    (text, document)
}

pub(super) async fn run(arguments: BalancerArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    if let Some(mode) = &arguments.mode {
        required(report(&client).await?)?;
        set(
            &client,
            ConfigResource::AllBrokers,
            BALANCER_MODE,
            Some(mode),
        )
        .await?;
    }
    let mut waiting = Waiting::default();
    let is_busy =
        |it: &Report| arguments.wait && (it.moves_left > 0 || it.is_on && !it.is_balanced);
    while let Some(busy) = report(&client).await?.filter(is_busy) {
        waiting.on(client.now(), &summary(&busy).0).await;
    }
    drop(waiting);
    let look = async || {
        let report = required(whole_report(&client).await?)?;
        let ((text, mut document), (table, nodes)) = (summary(&report), shares(&report));
        document["nodes"] = nodes.into();
        Ok(watch::Report::new(
            document,
            format!("{}\n{}", table.render(), line(&text)),
        ))
    };
    arguments.watch.show(arguments.common.json, look).await
}

/// What each node has once the moves in progress have ended.
fn shares(report: &Report) -> (Table, Vec<Value>) {
    let headings = [
        "NODE",
        "STATE",
        "LEADERS",
        "REPLICAS",
        "PINNED",
        "SIZE",
        "TRAFFIC/s",
        "FREE",
    ];
    let mut table = Table::new(&headings.map(|it| {
        (
            it,
            if it == "STATE" {
                Lean::Left
            } else {
                Lean::Right
            },
        )
    }));
    let mut rows = Vec::new();
    for node in &report.layout.nodes {
        let held = report
            .layout
            .topics
            .iter()
            .flat_map(|it| &it.1)
            .filter(|it| it.replicas.contains(&node.id));
        let led = held.clone().filter(|it| it.replicas[0] == node.id);
        let counts = [
            led.clone().count(),
            held.clone().count(),
            held.clone().filter(|it| it.is_pinned).count(),
        ];
        let sizes = [
            held.map(|it| it.bytes).fold(0, u64::saturating_add),
            led.map(|it| it.traffic).fold(0, u64::saturating_add),
        ];
        let free_bytes = node.disk.map(|it| it.free_bytes);
        let names = [node.id.to_string(), node.state.words().to_owned()];
        table.row(
            [
                &names[..],
                &counts.map(|it| it.to_string()),
                &sizes.map(size),
                &[or_dash(free_bytes.map(size))],
            ]
            .concat(),
        );
        rows.push(json!({
            "id": node.id, "state": node.state, "leaders": counts[0], "replicas": counts[1],
            "pinned": counts[2], "size_bytes": sizes[0], "bytes_per_second": sizes[1],
            "free_bytes": free_bytes,
        }));
    }
    (table, rows)
}
