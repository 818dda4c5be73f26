//! `highwater cluster recover`: reports what a stopped node has, and makes it the only node of its cluster.
//! `highwater_broker::boot::recovery` has the mechanism.

use std::fmt::Write as _;
use std::path::PathBuf;

use clap::Args;
use highwater_base::disk::BootDisk;
use highwater_base::{DiskId, Epoch, NodeId};
use highwater_broker::boot::recovery::{Survivor, make_only_voter, marked_end};
use highwater_broker::cluster::copying::COPY_PATH;
use highwater_cli_base::confirmation::{LossConsent, some_of};
use highwater_cli_base::output::{Lean, Table, counted, plain};
use highwater_gossip::discovery::Voter;
use highwater_reactor::{OsBootDisk, lock_data_dir};
use highwater_security::acl::{Acl, AclFilter};
use highwater_store::Superblock;
use serde::Serialize;

use crate::boot::BootError;
use crate::cluster_file::{self, ClusterFile};
use crate::cluster_format;
use crate::spares;
use crate::stored_metadata::StoredMetadata;

/// Closes the help of the command.
pub const HELP: &str = "\
Use it only if most voters have lost their disks for good, or to restore a cluster from the backup of one
node. Acknowledged records that this node lacks are lost, and the other nodes' data directories can never
join again. If this node lacks a whole partition, --execute also needs --accept-loss. Stop all nodes
first. docs/operations.md has the procedure.

Examples:
  highwater cluster recover --data-dir /var/lib/highwater              what would be kept and lost
  highwater cluster recover --data-dir /var/lib/highwater --execute";

/// Flags of `highwater cluster recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Data directory of the stopped node that becomes the only voter.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Where this node listens for other nodes from now on; by default where it did before.
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::configuration::peer_address)]
    address: Option<String>,
    #[command(flatten)]
    execution: highwater_cli::Execution,
    #[command(flatten)]
    consent: LossConsent,
    /// Print the report as one JSON object.
    #[arg(long)]
    json: bool,
}

/// What may be lost of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Loss {
    /// The node was a voter: records that the others acknowledged without it.
    Newest,
    /// The node was still copying the partition.
    NotCopied,
    /// The node has no replica.
    All,
}

#[derive(Debug, Serialize)]
struct PartitionReport {
    topic: String,
    partition: u32,
    /// The log reaches at least this offset.
    end_offset: i64,
    may_lose: Loss,
    /// It also keeps what the bucket has, and continues after that.
    tiered: bool,
}

#[derive(Debug, Serialize)]
struct Report {
    executed: bool,
    cluster_id: String,
    node_id: i32,
    address: String,
    /// Of several survivors, the one with the highest term and then offset has the newest metadata.
    metadata_term: u32,
    metadata_end_offset: i64,
    removed_nodes: Vec<i32>,
    partitions: Vec<PartitionReport>,
    /// The lost nodes may have deleted or changed any of these.
    users: Vec<String>,
    acls: Vec<Acl>,
    /// Unless the node's file gets a stricter one.
    authorization_mode: &'static str,
}

impl Report {
    /// A phrase for the partitions that lose more than the unknown end of their logs, if there are any.
    /// Only the lost nodes knew the number of their records.
    fn known_loss(&self) -> Option<String> {
        let names: Vec<String> = self
            .partitions
            .iter()
            .filter(|it| it.may_lose != Loss::Newest && !it.tiered)
            .map(|it| format!("{}-{}", it.topic, it.partition))
            .collect();
        (!names.is_empty()).then(|| {
            format!(
                "gives up the records of {} without a complete replica on this node ({})",
                counted(names.len() as u64, "partition"),
                some_of(&names)
            )
        })
    }
}

/// Reads the directory as the next startup would find it, and changes nothing.
fn inspect(disk: &OsBootDisk, superblock: &Superblock, address: String) -> Result<Report, String> {
    let me = superblock.node_id;
    // The only voter commits the whole log.
    let reader = StoredMetadata::read(disk, me);
    let image = &reader.image;
    if let Some(corruption) = &reader.corruption {
        return Err(format!("its metadata log is corrupt ({corruption})"));
    } else if disk.read(COPY_PATH, 0, &mut [0]).is_ok() {
        let why = "the node has set its metadata log aside as corrupt or unverifiable (damaged-metadata/), \
                   and has not finished copying another one";
        return Err(why.to_owned());
    } else if image.cluster.node(me).is_none() {
        return Err(format!(
            "node {} is not registered in its metadata log",
            me.0
        ));
    }
    let mut partitions = Vec::new();
    for topic in image.topics_by_name() {
        for partition in 0..topic.partitions {
            let key = topic.partition(partition);
            let may_lose = match image.cluster.partition(key) {
                Some(it) if it.quorum.voters().contains(&me) => Loss::Newest,
                Some(it) if it.has_replica(me) => Loss::NotCopied,
                _ => Loss::All,
            };
            let ledgers = reader.ledgers.as_ref().filter(|_| may_lose != Loss::All);
            partitions.push(PartitionReport {
                topic: topic.name.to_string(),
                partition,
                end_offset: ledgers.map_or(0, |ledgers| marked_end(ledgers, key).0),
                may_lose,
                tiered: topic.config.is_tiered,
            });
        }
    }
    let nodes = image.cluster.nodes().map(|it| it.incarnation.node);
    Ok(Report {
        executed: false,
        cluster_id: superblock.cluster_id.to_string(),
        node_id: me.0,
        address,
        metadata_term: reader.term.0,
        metadata_end_offset: reader.end.0,
        removed_nodes: nodes
            .filter(|node| *node != me)
            .map(|node| node.0)
            .collect(),
        partitions,
        users: image.security.users.by_name.keys().cloned().collect(),
        acls: image
            .security
            .acls
            .matching(&AclFilter::ALL)
            .cloned()
            .collect(),
        authorization_mode: image.security.mode.name(),
    })
}

/// Runs the command, and returns what it prints.
///
/// # Errors
/// The directory is in use, belongs to no cluster, lacks whole metadata, or cannot be written. Or the loss
/// is not accepted.
pub fn recover(args: &RecoverArgs) -> Result<String, BootError> {
    let shown = args.data_dir.display();
    let not_a_member = || {
        BootError(format!(
            "{shown} is not the data directory of a cluster's node; check that its volume is mounted. A \
             standalone node needs no recovery"
        ))
    };
    let mut disk = OsBootDisk::new(&args.data_dir, false);
    let file = ClusterFile::read(&disk, &args.data_dir)?.ok_or_else(not_a_member)?;
    let _lock = lock_data_dir(&args.data_dir).map_err(BootError::of)?;
    let superblock = Superblock::open(&disk).map_err(|error| {
        BootError(format!(
            "{shown}: {error}. If spare/superblock is there, start and stop the node once to restore it"
        ))
    })?;
    crate::journal_dir::check_offline(&args.data_dir)?;
    let NodeId(node_id) = superblock.node_id;
    let address = args
        .address
        .as_deref()
        .map_or_else(|| file.own_address(node_id), Ok)?;
    let resolved = cluster_file::resolve(address, node_id).map_err(|_| {
        BootError(format!(
            "the address {address:?} does not resolve; give --address HOST:PORT"
        ))
    })?;
    let mut report = inspect(&disk, &superblock, address.to_owned()).map_err(|why| {
        BootError(format!(
            "{shown} cannot be recovered: {why}; use another node's directory or a backup"
        ))
    })?;
    if args.execution.is_wanted() {
        require_consent(&report, args)?;
        spares::restore(&mut disk)?;
        let survivor = Survivor {
            address: resolved,
            term: Epoch(report.metadata_term),
            new_disk: DiskId(highwater_reactor::random_bytes()),
        };
        let voters = vec![Voter {
            node_id,
            address: address.to_owned(),
            disk: None,
        }];
        let alone = ClusterFile {
            name: file.name.clone(),
            address: None,
            voters,
        };
        let rewrite = |disk: &mut dyn BootDisk| alone.write(disk);
        make_only_voter(&mut disk, survivor, rewrite).map_err(|error| {
            BootError(format!(
                "{shown} cannot be changed: {error}; fix that and run the command again"
            ))
        })?;
        report.executed = true;
    }
    match args.json {
        true => Ok(serde_json::to_string(&report).map_err(BootError::of)? + "\n"),
        false => Ok(describe(&report, args)),
    }
}

/// `--execute` accepts that the ends of the logs may be lost, since that is what a recovery means. The loss
/// of whole partitions needs `--accept-loss` too.
fn require_consent(report: &Report, args: &RecoverArgs) -> Result<(), BootError> {
    match report.known_loss() {
        Some(loss) => args.consent.require(&loss).map_err(BootError::of),
        None => Ok(()),
    }
}

fn describe_access(report: &Report) -> String {
    if report.users.is_empty() && report.acls.is_empty() {
        return String::new();
    }
    let mut text = format!(
        "The authorization mode returns to {}, and users and ACLs return to those below. Deleted users,\n\
         old passwords and revoked rights may be among them: review them before clients connect.\n",
        report.authorization_mode
    );
    for user in &report.users {
        let _ = writeln!(text, "  user {user:?}");
    }
    for it in &report.acls {
        let _ = writeln!(
            text,
            "  ACL  {:?} {:?} from {:?} to {:?} {:?} {:?} ({:?})",
            it.permission,
            it.principal,
            it.host,
            it.operation,
            it.resource_type,
            it.name,
            it.pattern_type
        );
    }
    text + "\n"
}

fn describe(report: &Report, args: &RecoverArgs) -> String {
    let Report {
        node_id,
        cluster_id,
        ..
    } = report;
    let mut text = format!(
        "node {node_id} of cluster {cluster_id}: its metadata log ends at term {}, offset {}\n\n",
        report.metadata_term, report.metadata_end_offset
    );
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("KEPT UP TO", Lean::Right),
        ("MAY BE LOST", Lean::Left),
    ]);
    for PartitionReport {
        topic,
        partition,
        end_offset,
        may_lose,
        tiered,
    } in &report.partitions
    {
        let loss = match may_lose {
            _ if *tiered => "later records that were not uploaded",
            Loss::Newest => "later records",
            Loss::NotCopied => "later records; this replica was still being copied",
            Loss::All => "ALL records: no replica here; it starts empty",
        };
        table.row(vec![
            topic.clone(),
            partition.to_string(),
            end_offset.to_string(),
            loss.to_string(),
        ]);
    }
    text += &plain(&table.render());
    let _ = writeln!(
        text,
        "\nNew records reuse the offsets of lost ones.\n\
         Changes to topics, settings and committed offsets that this node has not received are lost too.\n\
         The data directories of nodes {:?} can never join again.\n",
        report.removed_nodes
    );
    if report.partitions.iter().any(|it| it.tiered) {
        text += "The recovered cluster only reads its bucket until `highwater tier claim`.\n\n";
    }
    let mut consent = "";
    if let Some(loss) = report.known_loss() {
        let _ = writeln!(text, "The recovery {loss}.\n");
        consent = " --accept-loss";
    }
    text += &describe_access(report);
    let _ = match report.executed {
        false => writeln!(
            text,
            "Nothing was changed. Stop all other nodes, then run this again with --execute{consent}."
        ),
        true => writeln!(
            text,
            "Node {node_id} is the only voter now. Start it with its usual configuration, or with\n  {}\n\
             Then start empty nodes with the same seeds (without seeds: `highwater cluster join`),\n\
             and restore the replicas with `highwater partition balance --replication-factor 3`.",
            cluster_format::start_command(&args.data_dir, *node_id, cluster_id, &report.address)
        ),
    };
    text
}
