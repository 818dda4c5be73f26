//! A node: a formatted data directory, and how a process starts on it, as a real one does.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;

use highwater_base::prng::Prng;
use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now};
use highwater_broker::boot::{BootFacts, LoggedMetadata, Metadata, recover_shard};
use highwater_broker::cluster::start::{ClusterStart, METADATA_RECORDS_MAX};
use highwater_broker::cluster::vote_file::recover_state;
use highwater_broker::identity::NodeIdentity;
use highwater_broker::shard::Shard;
use highwater_meta::config::NodeConfig;
use highwater_port::VolumeGauge;
use highwater_sim_disk::SimDisk;
use highwater_sim_machines::network::Network;
use highwater_store::{Barrier, LedgerImage, Superblock, forget_former_process, journal};

use crate::node::with_any_write_path;

const CLUSTER: ClusterId = ClusterId([1; 16]);

/// See the module.
pub struct Node {
    machine: usize,
    config: NodeConfig,
    founders: Vec<(NodeId, SocketAddr)>,
    /// Disks that it has had.
    disks: u8,
    metadata_records_max: u64,
}

/// Node ids begin with 1.
pub fn id_of(machine: usize) -> NodeId {
    NodeId(machine as i32 + 1)
}

/// Every node stands in a rack of its own.
pub fn rack_of(machine: usize) -> String {
    format!("rack-{machine}")
}

/// So little memory and such small segments that everything wraps around soon.
fn config(node: NodeId, offsets_partitions: u64) -> NodeConfig {
    let (id, offsets_partitions) = (node.0.to_string(), offsets_partitions.to_string());
    let sets = [
        ("node_id", id.as_str()),
        ("tail_cache_mb", "16"),
        ("first_segment_bytes", "65536"),
        ("zero_ahead_bytes", "65536"),
        ("offsets_topic_partitions", &offsets_partitions),
        ("log_retention_check_interval_ms", "50"),
        ("group_session_timeout_min_ms", "100"),
        ("group_initial_rebalance_delay_ms", "20"),
        ("scrub_mb_per_second", "1000"),
        ("scrub_interval_hours", "0"),
        ("replica_selector_class", "RackAwareReplicaSelector"),
    ];
    let sets = sets.map(|(key, value)| (key.to_owned(), value.to_owned()));
    NodeConfig::load(None, [], &sets).expect("the settings are valid")
}

impl Node {
    /// One of so many, on an empty disk.
    pub fn new(machine: usize, count: usize, disk: &mut SimDisk, offsets_partitions: u64) -> Node {
        let node = id_of(machine);
        let founders = (0..count).map(|it| (id_of(it), Network::address(it)));
        let mut new = Node {
            machine,
            config: config(node, offsets_partitions),
            founders: founders.collect(),
            disks: 0,
            metadata_records_max: [3, METADATA_RECORDS_MAX][machine % 2],
        };
        new.format(disk);
        new
    }

    /// It gets an empty disk.
    pub fn format(&mut self, disk: &mut SimDisk) {
        self.disks += 1;
        let node = id_of(self.machine);
        let disk_id = DiskId([10 * self.disks + node.0 as u8; 16]);
        *disk = SimDisk::default();
        Superblock::format(disk, CLUSTER, node, disk_id).expect("it is empty");
    }

    /// A process recovers its cores.
    pub fn start(&self, now: Now, disk: &mut SimDisk, prng: &mut Prng) -> Vec<Shard> {
        let cores = 1 + prng.below(3) as usize;
        let mut superblock = Superblock::open(disk).expect("the disk is well");
        let ledgers = LedgerImage::read_of(disk, superblock.runs());
        let mut ledgers = ledgers.expect("the disk is well");
        journal::replay(disk, &ledgers).expect("the disk is well");
        let has_served = superblock.served_run > 0;
        let run = superblock.mark_running(disk, ledgers.newest_run());
        let run = run.expect("the disk is well");
        ledgers.begin_run(run);
        let address = Network::address(self.machine);
        let facts = BootFacts {
            identity: NodeIdentity {
                cluster_id: CLUSTER,
                config: Arc::new(with_any_write_path(self.config.clone(), prng)),
                advertised: (address.ip().to_string(), address.port()),
                cores,
                volume: VolumeGauge::default(),
            },
            ledgers: &ledgers,
            has_served,
            barrier: Barrier::DeviceFlush,
            now,
            seeds: [prng.next_u64(), prng.next_u64()],
            cluster: Some(ClusterStart {
                founders: self.founders.clone(),
                address,
                rack: Some(rack_of(self.machine)),
                disk: superblock.disk_id,
                starts: superblock.sequence,
                state: recover_state(disk, &mut superblock, &self.founders)
                    .expect("one of two is whole"),
                metadata_records_max: self.metadata_records_max,
                ready_line: String::new(),
            }),
        };
        let records = RefCell::new(LoggedMetadata::default());
        let pass_on = |read| *records.borrow_mut() = read;
        let shards = (0..cores as u16).map(|core| {
            let metadata = match core {
                0 => Metadata::Log { pass_on: &pass_on },
                _ => Metadata::Records(records.borrow().clone()),
            };
            recover_shard(CoreId(core), disk, &facts, metadata).expect("it recovers")
        });
        let shards: Vec<Shard> = shards.collect();
        let serving = superblock.mark_serving(disk, run, cores as u16);
        serving.expect("the disk is well");
        forget_former_process(disk, cores).expect("the disk is well");
        shards
    }
}
