//! A node: what outlives its processes, and how one starts.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now, PartitionIndex, TopicId};
use highwater_consensus::{Partition, QuorumState, Vote, Voter, VoterSet};
use highwater_links::Identity;
use highwater_membership::{Cluster, Registration};
use highwater_port::Outbox;
use highwater_replication::{ControlPlane, ControlPlaneStart};
use highwater_replication::{Replicator, Start};
use highwater_sim_disk::SimDisk;
use highwater_sim_machines::network::Network;
use highwater_store::{
    LedgerImage, LogConfig, LogId, MarksLedger, PartitionSpec, Quorum, Store, StoreConfig,
    Superblock, forget_former_process,
};

use crate::core::{Core, Metadata, Records};

const CLUSTER: ClusterId = ClusterId([1; 16]);
/// The metadata log as a partition.
pub const METADATA: Partition = (TopicId([0xff; 16]), PartitionIndex(0));

pub struct Node {
    id: NodeId,
    /// What its elector has on disk.
    state: Rc<RefCell<QuorumState>>,
    records: Records,
    /// Bytes on its disk were damaged on purpose.
    pub is_corrupt: bool,
    /// What there was before the first record of the metadata log.
    cluster: Cluster,
}

fn spec((topic_id, partition): Partition) -> PartitionSpec {
    PartitionSpec {
        topic_id,
        topic: format!("topic-{}", topic_id.0[0]),
        partition,
        quorum: Quorum::OfSeveral,
        has_peers: true,
        config: LogConfig {
            segment_bytes: 24 << 10,
            ..LogConfig::default()
        },
    }
}

impl Node {
    /// A node with a formatted disk.
    pub fn new(
        id: NodeId,
        disk: &mut SimDisk,
        records: Records,
        voters: &[NodeId],
        cluster: Cluster,
    ) -> Node {
        let voter = |node: &NodeId| Voter {
            node: *node,
            disk: None,
            address: Network::address(node.0 as usize),
        };
        let state = QuorumState {
            vote: Vote::default(),
            last_start: None,
            voters: VoterSet::founding(voters.iter().map(voter).collect()),
        };
        let disk_id = DiskId([id.0 as u8 + 1; 16]);
        Superblock::format(disk, CLUSTER, id, disk_id).expect("it is empty");
        Node {
            id,
            state: Rc::new(RefCell::new(state)),
            records,
            is_corrupt: false,
            cluster,
        }
    }

    /// A process recovers its logs, each core its own.
    pub fn start(&self, now: Now, disk: &mut SimDisk, cores: u16, seed: u64) -> Vec<Core> {
        let mut superblock = Superblock::open(disk).expect("the disk is well");
        let ledgers = LedgerImage::read_of(disk, superblock.runs());
        let mut ledgers = ledgers.expect("the disk is well");
        highwater_store::journal::replay(disk, &ledgers).expect("the disk is well");
        let run = superblock.mark_running(disk, ledgers.newest_run());
        let run = run.expect("the disk is well");
        ledgers.begin_run(run);
        let identity = |core| Identity {
            cluster: CLUSTER,
            node: self.id,
            disk: superblock.disk_id,
            starts: superblock.sequence,
            core,
            cores,
        };
        let all = (0..cores).map(CoreId);
        let all = all.map(|core| self.start_core(now, disk, &ledgers, (identity(core), seed)));
        let all = all.collect();
        let serving = superblock.mark_serving(disk, run, cores);
        serving.expect("the disk is well");
        forget_former_process(disk, cores.into()).expect("the disk is well");
        all
    }

    fn start_core(
        &self,
        now: Now,
        disk: &mut SimDisk,
        ledgers: &LedgerImage,
        (identity, seed): (Identity, u64),
    ) -> Core {
        let core = identity.core;
        let config = StoreConfig {
            core,
            tail_cache_bytes: 1 << 20,
            ..StoreConfig::default()
        };
        config.volume.set_reserve_bytes(32 << 20);
        let mut store = Store::new(config, CLUSTER, MarksLedger::new(core, ledgers));
        let mut recover = |store: &mut Store, partition| {
            let recovered = store.recover(disk, spec(partition), ledgers, now);
            let (log, report) = recovered.expect("recovers");
            assert!(
                report.holes.is_empty() || self.is_corrupt,
                "no byte was damaged: {:?}",
                report.holes
            );
            (log, report.vouch)
        };
        let metadata = (core == CoreId(0)).then(|| recover(&mut store, METADATA));
        let is_its = |partition| {
            let slot = self.cluster.core_slot(partition);
            slot.is_some_and(|slot| slot % u32::from(identity.cores) == u32::from(core.0))
        };
        let mut opened = Vec::new();
        for (partition, assignment) in self.cluster.partitions() {
            let has_it = assignment.quorum.voters().contains(&self.id);
            if has_it && is_its(partition) {
                opened.push((partition, recover(&mut store, partition)));
            }
        }
        let begun = store.begin_ledger(disk, |key| {
            let partition = (key.topic_id, key.partition);
            match partition == METADATA {
                true => core == CoreId(0),
                false => is_its(partition),
            }
        });
        begun.expect("the disk is well");
        let control = metadata.map(|it| self.control(now, &store, it, &identity, seed));
        let cores = identity.cores;
        let mut replicator = Replicator::new(Start {
            identity,
            metadata: METADATA,
            control,
            tuning: highwater_replication::Tuning {
                logs_per_turn: 1 + seed as usize % 8,
                ..Default::default()
            },
            seed,
        });
        if core == CoreId(0) {
            replicator.know_voters(now, &self.state.borrow().voters);
        }
        let metadata = metadata.map(|(log, _)| self.metadata(&store, log, cores));
        let mut core = Core::new(core, store, replicator, self.cluster.clone(), metadata);
        for (partition, (log, is_complete)) in opened {
            core.logs.insert(partition, log);
            core.replicate(now, &mut Outbox::default(), |replicator, step| {
                replicator.open(step, partition, log, is_complete);
            });
        }
        core
    }

    fn metadata(&self, store: &Store, log: LogId, cores: u16) -> Metadata {
        Metadata {
            log,
            records: Rc::clone(&self.records),
            cores,
            applied: store.log_start(log),
            is_reading: false,
            retry_at_ns: None,
            to_write: VecDeque::new(),
            state: Rc::clone(&self.state),
            writing: None,
        }
    }

    fn control(
        &self,
        now: Now,
        store: &Store,
        (log, is_complete): (LogId, bool),
        identity: &Identity,
        seed: u64,
    ) -> ControlPlane {
        let start = ControlPlaneStart {
            registration: Registration {
                node: self.id,
                disk: identity.disk,
                starts: identity.starts,
                cores: identity.cores,
                rack: None,
                address: Network::address(self.id.0 as usize),
                client_address: ("localhost".to_owned(), 9092),
            },
            state: self.state.borrow().clone(),
            is_complete,
            election: highwater_consensus::Timing::default(),
            controller_timing: highwater_membership::Timing::default(),
            seed,
        };
        ControlPlane::new(now, store, log, start)
    }
}
