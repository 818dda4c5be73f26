//! `highwater cluster`, as far as it asks a broker.

mod log_dirs;
mod status;
mod upgrade;

use clap::Subcommand;
use highwater_client::calls::{DescribeCluster, DescribeVoters, Target, UnregisterBroker};
use highwater_client::driver::on_tokio;
use serde_json::json;

use crate::CommandError;
use crate::arguments::{Common, Connect};
use crate::confirmation::Confirmation;
use crate::output::{Lean, Table, line, print_either};
use crate::partition::{self, Patience, plan};
use crate::watch::Watched;

/// Closes the help of all commands about clusters.
pub const HELP_CLUSTER: &str = "Examples:
  highwater cluster format --data-dir /var/lib/highwater --node-id 1 --cluster-id ID \\
      --voters 1@10.0.0.1:9093,2@10.0.0.2:9093,3@10.0.0.3:9093
  highwater cluster join -b 10.0.0.1:9092 --data-dir /var/lib/highwater --node-id 4 --address 10.0.0.4:9093
  highwater serve --data-dir /var/lib/highwater --node-id 1 --cluster-id ID
  highwater cluster status -b 10.0.0.1:9092            who is there, who leads, what is missing
  highwater cluster drain 4                            move everything away from node 4
  highwater cluster describe --json";

/// The commands that ask a broker.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the cluster's id, its brokers and which of them takes changes.
    #[command(after_help = "Example:\n  highwater cluster describe -b broker1:9092")]
    Describe {
        #[command(flatten)]
        common: Common,
    },
    /// Show how the cluster is: which nodes are gone, who leads how much, which partitions lack replicas
    /// or a leader, and what to do. Exit code 1 when something is missing.
    #[command(after_help = "Example:\n  highwater cluster status -b broker1:9092 --json")]
    Status(Watched),
    /// Show the data directory of each node: what it holds, and how much room is left.
    #[command(after_help = "Examples:
  highwater cluster log-dirs
  highwater cluster log-dirs 'orders*'     and what these topics take on each node")]
    LogDirs(log_dirs::LogDirsArguments),
    /// Move everything that a node has to the others, so that it can be taken away.
    #[command(after_help = "Examples:
  highwater cluster drain 4 --dry-run              what would move, and where to
  highwater cluster drain 4
  highwater cluster drain 3 --fewer-replicas       one of three has lost its disk")]
    Drain {
        #[command(flatten)]
        common: Common,
        /// The node that is to have nothing any more.
        node: i32,
        /// Where too few nodes are left, partitions go on with one replica less; `highwater partition
        /// balance --replication-factor` gives it back.
        #[arg(long)]
        fewer_replicas: bool,
        #[command(flatten)]
        patience: Patience,
        /// Only print what would move.
        #[arg(long)]
        dry_run: bool,
    },
    /// End a rolling upgrade: when every node runs the new release, the cluster begins to use what is
    /// new in it. Until then any node can go back to the release before; afterwards none can.
    #[command(after_help = "Examples:
  highwater cluster upgrade --dry-run              the version that it has, and the one that it can have
  highwater cluster upgrade")]
    Upgrade {
        #[command(flatten)]
        common: Common,
        /// Only look whether it can be done.
        #[arg(long)]
        dry_run: bool,
    },
    /// Take a node off the list that has left for good: it was drained, and is stopped.
    #[command(after_help = "Examples:
  highwater cluster drain 4                        then stop it
  highwater cluster remove 4")]
    Remove {
        #[command(flatten)]
        common: Common,
        /// The node that has left.
        node: i32,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(command: ClusterCommand) -> Result<(), CommandError> {
    match command {
        ClusterCommand::Describe { common } => describe(common).await,
        ClusterCommand::Upgrade { common, dry_run } => upgrade::run(common, dry_run).await,
        ClusterCommand::Status(watched) => watched.show(status::look).await,
        ClusterCommand::LogDirs(arguments) => log_dirs::run(&arguments).await,
        ClusterCommand::Remove {
            common,
            node,
            confirmation,
        } => remove(common, node, confirmation).await,
        ClusterCommand::Drain {
            common,
            node,
            fewer_replicas,
            patience,
            dry_run,
        } => {
            let client = common.connect.connect().await?;
            let (places, racks) = partition::places(&client).await?;
            let moves =
                plan::drain(&places, &racks, node, fewer_replicas).map_err(CommandError::Failed)?;
            partition::carry_out(&client, &common, moves, patience, dry_run).await
        }
    }
}

async fn remove(common: Common, node: i32, confirmation: Confirmation) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let executes = confirmation.allows(&format!("take node {node} off the cluster's list"))?;
    let text = if executes {
        client
            .call(Target::Controller, &UnregisterBroker { broker: node })
            .await?;
        format!("Node {node} does not belong to the cluster any more\n")
    } else {
        format!(
            "Would remove node {node}; the cluster refuses that while it runs or has replicas\n"
        )
    };
    let document = json!({"removed": node, "executed": executes});
    Ok(print_either(common.json, &document, &text)?)
}

/// What a node has to know of a cluster to join it.
#[derive(Debug)]
pub struct RunningCluster {
    pub id: String,
    /// The ids that are taken.
    pub nodes: Vec<i32>,
    /// See [`DescribeVoters`].
    pub voters: Vec<(i32, String, u16)>,
}

impl RunningCluster {
    /// Asks one of its brokers.
    ///
    /// # Errors
    /// None answers, in a sentence.
    pub fn ask(connect: &Connect) -> Result<RunningCluster, String> {
        let asked = on_tokio::block_on(async {
            let client = connect.connect().await?;
            let cluster = client.call(Target::Any, &DescribeCluster).await?;
            Ok(RunningCluster {
                id: cluster.cluster_id,
                nodes: cluster.brokers.iter().map(|it| it.id).collect(),
                voters: client.call(Target::Any, &DescribeVoters).await?,
            })
        });
        asked
            .map_err(|error| error.to_string())?
            .map_err(|error: CommandError| error.to_string())
    }
}

async fn describe(common: Common) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let cluster = client.call(Target::Any, &DescribeCluster).await?;
    let mut table = Table::new(&[
        ("BROKER", Lean::Right),
        ("ADDRESS", Lean::Left),
        ("RACK", Lean::Left),
        ("ROLE", Lean::Left),
    ]);
    let mut brokers = Vec::new();
    for broker in &cluster.brokers {
        let role = match (broker.fenced, cluster.controller_id == Some(broker.id)) {
            (true, _) => "fenced",
            (false, true) => "controller",
            (false, false) => "broker",
        };
        table.row(vec![
            broker.id.to_string(),
            format!("{}:{}", broker.host, broker.port),
            broker.rack.clone().unwrap_or_else(|| "-".to_string()),
            role.to_string(),
        ]);
        brokers.push(json!({
            "id": broker.id,
            "host": broker.host,
            "port": broker.port,
            "rack": broker.rack,
            "role": role,
        }));
    }
    let document = json!({
        "cluster_id": cluster.cluster_id,
        "controller_id": cluster.controller_id,
        "brokers": brokers,
    });
    let text = format!("Cluster {}\n{}", line(&cluster.cluster_id), table.render());
    Ok(print_either(common.json, &document, &text)?)
}
