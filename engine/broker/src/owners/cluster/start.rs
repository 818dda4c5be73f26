//! What a process of a cluster knows when it starts.

use std::net::SocketAddr;

use highwater_base::disk::BootDisk;
use highwater_base::mutants::mutant;
use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now};
use highwater_consensus::{QuorumState, VoterSet};
use highwater_gossip::discovery::Voter;
use highwater_links::Identity;
use highwater_membership::Registration;
use highwater_meta::{Image, METADATA_PARTITION, METADATA_TOPIC_ID};
use highwater_replication::{ControlPlane, ControlPlaneStart, Replicator, Start, Tuning};
use highwater_store::{LogId, Store, Superblock, SuperblockError};

use crate::base::identity::NodeIdentity;

/// Checks a data directory against `cluster_id` of the configuration, before a startup formats or changes
/// it.
///
/// # Errors
/// The node must not start. The text follows the directory's path in a sentence.
pub fn check_directory(boot: &dyn BootDisk, configured: Option<ClusterId>) -> Result<(), String> {
    if boot.read(UNFINISHED_PATH, 0, &mut [0]).is_ok() {
        return Err(
            "is half changed: `highwater cluster recover --execute` was interrupted; run it again"
                .into(),
        );
    }
    let Some(configured) = configured.filter(|_| !mutant("B40")) else {
        return Ok(());
    };
    match Superblock::open(boot).map(|superblock| superblock.cluster_id) {
        Err(SuperblockError::Absent) => Err(format!(
            "is not formatted, and cluster_id says that this node is a member of cluster {configured}. \
             Check that the volume is mounted. For a new node run `highwater cluster format` or \
             `highwater cluster join`; if the disk was replaced, see \"A lost disk\" in docs/operations.md"
        )),
        Ok(found) if found != configured => Err(format!(
            "belongs to cluster {found}, but cluster_id is {configured}. Check that the right volume is \
             mounted, or correct data_dir or cluster_id"
        )),
        // The startup reports a corrupt superblock.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub struct ClusterStart {
    /// The nodes that the cluster was formatted with.
    pub founders: Vec<Voter>,
    /// Where this node listens for other nodes.
    pub address: SocketAddr,
    pub rack: Option<String>,
    pub disk: DiskId,
    /// How often a process has started on it.
    pub starts: u64,
    /// The last vote of a former process, and the nodes that keep the metadata log.
    pub state: QuorumState,
    /// What the process says when it has joined, and clients can connect.
    pub ready_line: String,
    /// See [`Tuning::logs_per_turn`]; a simulation makes it small.
    pub logs_per_turn: usize,
}

/// The address of each founder. That of a host name is unspecified: the links look it up later.
#[must_use]
pub fn founder_addresses(founders: &[Voter]) -> Vec<(NodeId, SocketAddr)> {
    let unknown = SocketAddr::from(([0; 4], 0));
    founders
        .iter()
        .map(|it| (NodeId(it.node_id), it.address.parse().unwrap_or(unknown)))
        .collect()
}

/// How core 0 has found the metadata log.
#[derive(Clone, Copy, Debug)]
pub struct MetadataStart {
    pub log: LogId,
    /// It has all that it ever acknowledged.
    pub vouches: bool,
    /// It was given up or lacks its snapshot, and this process only copies it.
    pub is_copying: bool,
}

impl ClusterStart {
    /// Without seeds, an operator gives the founders other IP addresses by editing their list.
    fn voters_to_dial(&self, node: &NodeIdentity) -> VoterSet {
        let mut voters = self.state.voters.clone();
        for voter in voters
            .voters
            .iter_mut()
            .filter(|_| node.config.seeds.is_empty())
        {
            let founder = self.founders.iter().find(|it| it.node_id == voter.node.0);
            voter.address = founder
                .and_then(|it| it.address.parse().ok())
                .unwrap_or(voter.address);
        }
        voters
    }

    /// The replicator of a core. `image` has the committed metadata; core 0 has `metadata`.
    pub fn replicator(
        &self,
        now: Now,
        (core, node): (CoreId, &NodeIdentity),
        (store, image): (&Store, &Image),
        metadata: Option<MetadataStart>,
        seed: u64,
    ) -> Replicator {
        let me = NodeId(node.config.node_id);
        let identity = Identity {
            cluster: node.cluster_id,
            node: me,
            disk: self.disk,
            starts: self.starts,
            core,
            cores: node.cores as u16,
        };
        let tuning = Tuning {
            node_timeout_ns: node.config.node_timeout_ms as u64 * 1_000_000,
            window_bytes: node.config.replication_window_mb << 20,
            logs_per_turn: self.logs_per_turn,
        };
        let election_ns = node.config.controller_election_timeout_ms as u64 * 1_000_000;
        let control = metadata.map(|metadata| {
            let start = ControlPlaneStart {
                registration: Registration {
                    node: me,
                    disk: self.disk,
                    starts: self.starts,
                    cores: node.cores as u16,
                    rack: self.rack.clone(),
                    address: self.address,
                    client_address: node.advertised.clone(),
                },
                state: self.state.clone(),
                is_complete: metadata.vouches,
                election: highwater_consensus::Timing::of_election_timeout(election_ns),
                controller_timing: highwater_membership::Timing {
                    partitions_per_turn: 16 * self.logs_per_turn,
                    ..highwater_membership::Timing::of_lease(tuning.node_timeout_ns)
                },
                seed,
            };
            let mut control = ControlPlane::new(now, store, metadata.log, start);
            if metadata.is_copying {
                control.only_follow(metadata.vouches);
            }
            control
        });
        let mut replicator = Replicator::new(Start {
            identity,
            metadata: (METADATA_TOPIC_ID, METADATA_PARTITION),
            control,
            tuning,
            seed,
        });
        if core == CoreId(0) {
            replicator.know_voters(now, &self.voters_to_dial(node));
            let founders = self.founders.iter().map(|founder| NodeId(founder.node_id));
            replicator.know_history(founders, &image.cluster);
        }
        replicator
    }
}

/// This file exists while [`make_only_voter`] changes the directory. The node does not start with it.
pub const UNFINISHED_PATH: &str = "recovery-unfinished";

#[cfg(test)]
mod tests {
    use highwater_sim_disk::SimDisk;

    use super::*;

    #[test]
    fn a_configured_cluster_id_rejects_an_empty_or_foreign_directory() {
        let (mut disk, mine, other) = (SimDisk::default(), ClusterId([1; 16]), ClusterId([2; 16]));
        assert_eq!(
            check_directory(&disk, None),
            Ok(()),
            "a standalone node formats it"
        );
        let error = check_directory(&disk, Some(mine)).expect_err("it is empty");
        assert!(
            error.contains("mounted") && error.contains(&mine.to_string()),
            "{error}"
        );
        Superblock::format(&mut disk, mine, NodeId(1), DiskId([3; 16])).expect("written");
        assert_eq!(check_directory(&disk, Some(mine)), Ok(()));
        let error = check_directory(&disk, Some(other)).expect_err("it is foreign");
        assert!(
            error.contains(&format!("cluster {mine}, but cluster_id is {other}")),
            "{error}"
        );
    }
}
