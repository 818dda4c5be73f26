//! `highwater cluster`, as far as it asks a broker.

mod addresses;
pub(crate) mod balancer;
mod bucket;
mod disks;
mod log_dirs;
pub(crate) mod maintenance;
mod replace;
mod shrink;
pub(crate) mod status;
mod survival;
mod upgrade;

use clap::Subcommand;
use highwater_client::calls::{DescribeCluster, DescribeVoters, Target, UnregisterBroker};
use highwater_client::driver::on_tokio::{self, Client};
use serde_json::json;

use crate::CommandError;
use crate::arguments::{Common, Connect};
use crate::confirmation::{Confirmation, Preview};
use crate::output::{Lean, Table, line, print_either};
use crate::partition::{self, Patience};
use crate::watch::{Report, Watched};

/// Closes the help of all commands about clusters.
pub const HELP_CLUSTER: &str = "Examples:
  highwater serve --cluster-name prod --seeds n1,n2,n3    on every node; forms or joins the cluster
  highwater cluster format --data-dir /var/lib/highwater --node-id 1 --cluster-id ID \\
      --voters 1@10.0.0.1:9093,2@10.0.0.2:9093,3@10.0.0.3:9093     the same by hand
  highwater cluster status -b 10.0.0.1:9092            node and partition health
  highwater cluster drain 4                            reassign all replicas of node 4
  highwater cluster describe --json";

/// The commands that ask a broker.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the cluster's id, its brokers and the active controller.
    #[command(after_help = "Example:\n  highwater cluster describe -b broker1:9092")]
    Describe(Watched),
    /// Show cluster health: the nodes, the failures that it survives, and each condition with its remedy.
    /// Exit code 1 with a warning or a critical condition.
    #[command(after_help = "Example:\n  highwater cluster status -b broker1:9092 --json")]
    Status(Watched),
    /// Show the data directory of each node: its partitions, size and free space.
    #[command(after_help = "Examples:
  highwater cluster log-dirs
  highwater cluster log-dirs 'orders*'     also the size of these topics on each node")]
    LogDirs(log_dirs::LogDirsArguments),
    /// Reassign all replicas of a node, and its vote, to the other nodes, so that it can be decommissioned.
    /// It gets no new ones until `resume`.
    #[command(after_help = "Examples:
  highwater cluster drain 4 --dry-run              show the planned reassignments
  highwater cluster drain 4
  highwater cluster drain 3 --fewer-replicas       shrink a cluster of three")]
    Drain {
        #[command(flatten)]
        common: Common,
        /// ID of the node to drain.
        node: i32,
        /// Reduce the replication factor by one if too few nodes remain; `highwater partition balance
        /// --replication-factor` restores it.
        #[arg(long)]
        fewer_replicas: bool,
        #[command(flatten)]
        patience: Patience,
        #[command(flatten)]
        preview: Preview,
    },
    /// Show what the automatic balancer does and how even the nodes are, or turn it on or off.
    #[command(after_help = "Examples:
  highwater cluster balancer --wait                after adding a node
  highwater cluster balancer off")]
    Balancer(balancer::BalancerArguments),
    /// Check whether all partitions and the controller stay available without a node or a rack. Exit code 1
    /// if not.
    #[command(after_help = "Examples:
  highwater cluster can-stop 2 --wait
  highwater cluster can-stop --rack eu-1a")]
    CanStop(maintenance::CanStopArguments),
    /// Put a node in maintenance: check as can-stop does, and move its leaders to other nodes.
    #[command(after_help = "Example:\n  highwater cluster maintain 2")]
    Maintain(maintenance::StopArguments),
    /// Return a node to service after maintain or drain, and wait until it is in sync.
    #[command(after_help = "Example:\n  highwater cluster resume 2")]
    Resume {
        #[command(flatten)]
        common: Common,
        /// ID of the node.
        node: i32,
    },
    /// Replace a node whose disk is lost: remove it, and refill the node that takes its place.
    #[command(after_help = "Example:\n  highwater cluster replace 3")]
    Replace(replace::ReplaceArguments),
    /// Drain every node above an id, or remove those nodes once they have stopped. The Helm chart runs this
    /// around a scale-down.
    #[command(after_help = "Examples:
  highwater cluster shrink --last-node 3           then stop the nodes 4, 5 and so on
  highwater cluster shrink --last-node 3 --remove")]
    Shrink(shrink::ShrinkArguments),
    /// Finalize a rolling upgrade: enable the new release's features once every node runs it. Until then
    /// any node can be downgraded; afterwards none can.
    #[command(after_help = "Examples:
  highwater cluster upgrade --dry-run              show the current and the target version
  highwater cluster upgrade")]
    Upgrade {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        preview: Preview,
    },
    /// Remove a drained and stopped node from the cluster permanently.
    ///
    /// The cluster rejects its data directory from then on. To add the machine again, empty that directory.
    #[command(after_help = "Examples:
  highwater cluster drain 4                        then stop it
  highwater cluster remove 4")]
    Remove {
        #[command(flatten)]
        common: Common,
        /// ID of the node to remove.
        node: i32,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(command: ClusterCommand) -> Result<(), CommandError> {
    match command {
        ClusterCommand::Describe(watched) => watched.show(describe).await,
        ClusterCommand::Upgrade { common, preview } => upgrade::run(common, preview.dry_run).await,
        ClusterCommand::Balancer(arguments) => balancer::run(arguments).await,
        ClusterCommand::CanStop(arguments) => maintenance::can_stop(arguments).await,
        ClusterCommand::Maintain(arguments) => maintenance::maintain(arguments).await,
        ClusterCommand::Resume { common, node } => maintenance::resume(common, node).await,
        ClusterCommand::Replace(arguments) => replace::run(arguments).await,
        ClusterCommand::Shrink(arguments) => shrink::run(arguments).await,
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
            preview,
        } => partition::drain(&common, (node, fewer_replicas), patience, preview.dry_run).await,
    }
}

async fn remove(common: Common, node: i32, confirmation: Confirmation) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let executes = confirmation.allows(&format!("remove node {node} from the cluster"))?;
    let text = if executes {
        client
            .call(Target::Controller, &UnregisterBroker { broker: node })
            .await?;
        format!("Removed node {node} from the cluster\n")
    } else {
        format!(
            "Would remove node {node}; the controller rejects this while it runs or has replicas\n"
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

async fn describe(client: &Client) -> Result<Report, CommandError> {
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
    Ok(Report::new(document, text))
}
