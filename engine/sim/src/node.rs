//! A node: its configuration, and the startup of a process on its disk, in the order of a real one:
//! superblock, marks ledgers, journals, then each core.

use std::cell::RefCell;
use std::error::Error;
use std::sync::Arc;

use highwater_base::prng::Prng;
use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now};
use highwater_broker::boot::{BootFacts, LoggedMetadata, Metadata, recover_shard};
use highwater_broker::cluster::start::{ClusterStart, check_directory, founder_addresses};
use highwater_broker::cluster::vote_file::recover_state;
use highwater_broker::identity::NodeIdentity;
use highwater_broker::metadata::snapshots::METADATA_RECORDS_MAX;
use highwater_broker::shard::Shard;
use highwater_broker::shard::shared_limits::SharedLimits;
use highwater_gossip::discovery::{Admission, Applicant, Voter};
use highwater_gossip::seeker::{Seeker, Start};
use highwater_meta::config::NodeConfig;
use highwater_port::{VolumeGauge, VolumeSpace};
use highwater_sim_disk::fate::Fate;
use highwater_sim_disk::volume::Volume;
use highwater_sim_disk::{Device, SimDisk};
use highwater_sim_machines::network::Network;
use highwater_store::{Barrier, LedgerImage, Superblock, forget_former_process, journal};

use crate::bucket::Jobs;
use crate::durable;
use crate::shape::{Shape, pick};

const CLUSTER: ClusterId = ClusterId([1; 16]);
/// The default `retention.ms` of a node that differs from the others.
const SHORT_RETENTION_MS: &str = "100";
/// The sizes of finite disks.
const VOLUME_MIB: [u64; 3] = [48, 64, 256];
/// In the profile `endurance`: the memory for producers, and that for transactional ids.
pub const CLIENT_MEMORY_BYTES: usize = 20 << 10;

/// See the module.
#[derive(Clone)]
pub struct Node {
    machine: usize,
    /// The machine that it runs on. That is another one only for a copy, or a node of a second site.
    pub host: usize,
    config: NodeConfig,
    rack: String,
    /// Whether its metadata and its logs are handled in slices of the usual sizes, instead of tiny ones.
    has_usual_slices: bool,
    device: (Barrier, Device),
    /// The most cores that its next process has.
    pub cores_max: u64,
    /// The size of its disks, if they are finite.
    volume: Option<Volume>,
    gauge: VolumeGauge,
    /// The machines that it was formatted with as voters; none for a standalone node.
    pub founders: Vec<usize>,
    /// With seeds: what its disk is formatted with, once it is.
    pub admission: Option<Admission>,
    /// Disks that it has had.
    disks: u8,
    /// Whether each startup checks the disk against the marks. Replicas truncate and drop logs, so only a
    /// standalone node does, until its disk is corrupted.
    pub checks_durable_bytes: bool,
    /// How often the last startup changed the disk.
    pub start_steps: usize,
    /// Bytes that its startups have found in journals.
    pub replayed_bytes: u64,
    /// What its process has asked of the bucket.
    pub jobs: std::sync::Weak<Jobs>,
}

/// Node ids begin with 1.
pub fn id_of(machine: usize) -> NodeId {
    NodeId(machine as i32 + 1)
}

/// The inverse of [`id_of`].
pub fn machine_of(id: i32) -> usize {
    id as usize - 1
}

/// So little memory and such small segments that everything wraps around soon.
fn config(machine: usize, shape: &Shape) -> NodeConfig {
    let id = id_of(machine).0.to_string();
    let offsets_partitions = shape.offsets_partitions.to_string();
    let memory_bytes = CLIENT_MEMORY_BYTES.to_string();
    let mut sets = vec![
        ("node_id", id.as_str()),
        ("tail_cache_mb", "16"),
        // Nodes with and without a read cache take different paths to a file.
        ("read_cache_mb", ["16", "0"][machine % 2]),
        ("first_segment_bytes", "65536"),
        ("offsets_topic_partitions", &offsets_partitions),
        ("log_retention_check_interval_ms", "50"),
        ("transaction_state_log_num_partitions", &offsets_partitions),
        ("transaction_max_timeout_ms", "2147483647"),
        ("group_consumer_session_timeout_ms", "1000"),
        ("group_consumer_heartbeat_interval_ms", "50"),
        ("group_session_timeout_min_ms", "100"),
        ("group_initial_rebalance_delay_ms", "20"),
        ("scrub_mb_per_second", "1000"),
        ("replica_selector_class", "RackAwareReplicaSelector"),
    ];
    let (seeds, name) = (
        Vec::from_iter((0..shape.founders).map(Network::name)).join(","),
        Network::name(machine),
    );
    match shape.has_seeds {
        true => sets.extend([
            ("cluster_name", "sim"),
            ("seeds", &seeds),
            ("peer_address", &name),
            ("balancer_delay_ms", "300"),
            ("balancer_bytes_per_second", "1MB"),
        ]),
        // The directed situations choose the leaders and replicas themselves.
        false => sets.extend([("balancer_mode", "off"), ("healing_mode", "off")]),
    }
    if shape.endurance.is_some() {
        sets.extend(
            ["producer_memory_bytes", "transactional_id_memory_bytes"]
                .map(|key| (key, memory_bytes.as_str())),
        );
        sets.extend([
            ("auto_create_topics", "false"),
            ("log_retention_check_interval_ms", "200"),
            ("balancer_delay_ms", "300"),
        ]);
    }
    if shape.scrubs {
        sets.push(("scrub_interval_hours", "0"));
    }
    if shape.short_default == Some(machine) {
        sets.push(("topic.retention.ms", SHORT_RETENTION_MS));
    }
    let sets = sets.iter().map(|it| (it.0.to_owned(), it.1.to_owned()));
    let mut config =
        NodeConfig::load(None, [], &sets.collect::<Vec<_>>()).expect("the settings are valid");
    if shape.secures_peers {
        // TLS is the reactor's work, so no certificate is needed here.
        config.peer_tls = "require".to_owned();
    }
    if let Some(racks) = &shape.racks {
        config.healing_delay_ms = racks.healing_delay_ms;
    }
    with_compaction(crate::bucket::configure(config, shape), shape)
}

/// Runs that compact a topic do so often, and with a small map.
fn with_compaction(config: NodeConfig, shape: &Shape) -> NodeConfig {
    match &shape.compacted {
        Some(compacted) => NodeConfig {
            compaction_map_bytes: compacted.map_bytes,
            log_cleaner_backoff_ms: 20,
            ..config
        },
        None if shape.transactions.is_some() || shape.endurance.is_some() => NodeConfig {
            log_cleaner_backoff_ms: 100,
            compaction_map_bytes: 64 << 10,
            ..config
        },
        None => config,
    }
}

fn boot_seeds(prng: &mut Prng) -> [u64; 3] {
    let (first, second) = (prng.next_u64(), prng.next_u64());
    [first, second, Prng::new(second).next_u64()]
}

/// No journal, a tiny one or one that lasts; for every append or for those of many logs. The marks
/// follow soon, or late.
fn with_any_write_path(config: NodeConfig, prng: &mut Prng) -> NodeConfig {
    NodeConfig {
        journal_bytes: pick(prng, &[0, 32 << 10, 64 << 10, 256 << 10]),
        journal_logs_min: pick(prng, &[1, 1, 2, 3]),
        journal_settle_ms: pick(prng, &[5, 200, 10_000]),
        ledger_lag_ms: pick(prng, &[config.ledger_lag_ms, 300]),
        large_write_bytes: 8 << 10,
        ..config
    }
}

impl Node {
    /// A node without a disk.
    pub fn new(machine: usize, shape: &Shape, prng: &mut Prng) -> Node {
        let devices = [
            (Barrier::DeviceFlush, Device::Cached),
            (Barrier::PerWrite, Device::ForcedUnitAccess),
            (Barrier::WriteThrough, Device::WriteThrough),
        ];
        let founders = (0..shape.founders).filter(|_| !shape.is_standalone());
        Node {
            machine,
            host: machine,
            config: config(machine, shape),
            rack: shape.rack_of(machine),
            has_usual_slices: shape.is_large,
            device: pick(prng, &devices),
            cores_max: shape.cores_max(),
            volume: shape.endurance.map(|_| Volume {
                total_bytes: pick(prng, &VOLUME_MIB) << 20,
                foreign_bytes: 0,
            }),
            gauge: VolumeGauge::default(),
            founders: founders.collect(),
            admission: None,
            disks: 0,
            checks_durable_bytes: shape.is_standalone(),
            start_steps: 0,
            replayed_bytes: 0,
            jobs: Default::default(),
        }
    }

    /// A new disk. It is formatted for this node, unless the node has seeds.
    pub fn format(&mut self) -> SimDisk {
        (self.disks, self.admission) = (self.disks + 1, None);
        let mut disk = SimDisk::default();
        disk.media.device = self.device.1;
        disk.volume = self.volume;
        if self.config.seeds.is_empty() {
            self.write_superblock(&mut disk, CLUSTER);
        }
        disk
    }

    /// Tells the process how much of a finite disk is free.
    pub fn measure_volume(&self, disk: &SimDisk) {
        self.gauge.set_reserve_bytes(disk.reserve_bytes());
        if let Some(volume) = disk.volume {
            self.gauge.write(VolumeSpace {
                total_bytes: volume.total_bytes,
                usable_bytes: disk.usable_bytes(),
            });
        }
    }

    fn disk_id(&self) -> DiskId {
        DiskId([10 * self.disks + id_of(self.machine).0 as u8; 16])
    }

    pub fn write_superblock(&self, disk: &mut SimDisk, cluster: ClusterId) {
        Superblock::format(disk, cluster, id_of(self.machine), self.disk_id())
            .expect("it is empty");
    }

    /// A process on an unformatted disk. Only a node that is no seed is told its id.
    pub fn seeker(&self, prng: &mut Prng) -> Seeker {
        let mut new_cluster = [0; 16];
        prng.fill(&mut new_cluster);
        Seeker::new(Start {
            cluster_name: self.config.cluster_name.clone(),
            cluster: None,
            seeds: self.config.seed_addresses(),
            me: Applicant {
                disk: self.disk_id().0,
                address: self.config.peer_address.clone(),
                node: (!self.founders.contains(&self.machine)).then_some(self.config.node_id),
            },
            new_cluster,
        })
    }

    /// A process starts, with any number of cores. Power may be lost at one of its changes to the disk,
    /// counted from 0; then there are no shards.
    ///
    /// # Panics
    /// When the startup fails for another reason.
    pub fn start(
        &mut self,
        now: Now,
        disk: &mut SimDisk,
        prng: &mut Prng,
        power_loss: Option<(usize, Fate)>,
    ) -> Option<Vec<Shard>> {
        let lost_at = power_loss.as_ref().map(|it| it.0);
        (disk.steps, disk.crash_at) = (0, power_loss);
        let recovered = self.recover(now, disk, prng);
        let is_interrupted = lost_at.is_some_and(|step| disk.steps > step);
        disk.crash_at = None;
        disk.unprotect();
        match recovered {
            Ok(_) if is_interrupted => panic!("node {} serves without power", self.config.node_id),
            Err(error) if !is_interrupted => {
                panic!("node {} does not start: {error}", self.config.node_id)
            }
            Err(_) => None,
            Ok(shards) => {
                self.start_steps = disk.steps;
                Some(shards)
            }
        }
    }

    fn recover(
        &mut self,
        now: Now,
        disk: &mut SimDisk,
        prng: &mut Prng,
    ) -> Result<Vec<Shard>, Box<dyn Error>> {
        disk.has_reserve = self.machine % 2 == 1 || self.device.0 == Barrier::DeviceFlush;
        self.measure_volume(disk);
        let cores = 1 + prng.below(self.cores_max) as usize;
        let is_configured = !self.founders.is_empty() && self.admission.is_none();
        check_directory(disk, is_configured.then_some(CLUSTER))?;
        let mut superblock = Superblock::open(disk)?;
        let mut ledgers = LedgerImage::read_of(disk, superblock.runs())?;
        assert_eq!(journal::find_mismatch(disk, &superblock, &ledgers)?, None);
        self.replayed_bytes += journal::replay(disk, &ledgers)?.bytes;
        if self.checks_durable_bytes {
            assert!(ledgers.is_readable(), "no ledger was corrupted");
            durable::protect(disk, &ledgers);
        }
        let has_served = superblock.served_run > 0;
        let run = journal::begin_run(disk, &mut superblock, &mut ledgers, cores)?;
        let (address, jobs) = (Network::address(self.host), Arc::new(Jobs::on(self.host)));
        self.jobs = Arc::downgrade(&jobs);
        let facts = BootFacts {
            identity: NodeIdentity {
                bucket: Some(jobs),
                directory: None,
                client_state: Default::default(),
                store_totals: Default::default(),
                log_levels: Default::default(),
                has_mirrors: Default::default(),
                security: Default::default(),
                cluster_id: superblock.cluster_id,
                config: Arc::new(with_any_write_path(self.config.clone(), prng)),
                advertised: (address.ip().to_string(), address.port()),
                cores,
                volume: self.gauge.clone(),
            },
            ledgers: &ledgers,
            has_served,
            barrier: self.device.0,
            journal_barrier: None,
            is_journal_uncached: self.device.1 == Device::WriteThrough,
            now,
            seeds: boot_seeds(prng),
            metadata_records_max: self.metadata_records_max(),
            cluster: self.cluster_start(disk, &mut superblock)?,
        };
        let records = RefCell::new(LoggedMetadata::default());
        let pass_on = |read| *records.borrow_mut() = read;
        let mut shards = Vec::new();
        for core in 0..cores as u16 {
            let metadata = match core {
                0 => Metadata::Log { pass_on: &pass_on },
                _ => Metadata::Records(records.borrow().clone()),
            };
            shards.push(recover_shard(CoreId(core), disk, &facts, metadata)?);
        }
        let limits = SharedLimits::new(usize::MAX);
        shards.iter_mut().for_each(|shard| limits.apply_to(shard));
        superblock.mark_serving(disk, run, cores as u16)?;
        forget_former_process(disk, cores)?;
        Ok(shards)
    }

    fn metadata_records_max(&self) -> u64 {
        if self.has_usual_slices {
            METADATA_RECORDS_MAX
        } else {
            [3, METADATA_RECORDS_MAX][self.machine % 2]
        }
    }

    fn cluster_start(
        &self,
        disk: &mut SimDisk,
        superblock: &mut Superblock,
    ) -> Result<Option<ClusterStart>, String> {
        if self.founders.is_empty() {
            return Ok(None);
        }
        let founder = |machine: &usize| Voter {
            node_id: id_of(*machine).0,
            address: Network::address(if *machine == self.machine {
                self.host
            } else {
                *machine
            })
            .to_string(),
            disk: None,
        };
        let founders = self.admission.as_ref().map_or_else(
            || self.founders.iter().map(founder).collect(),
            |it| it.voters.clone(),
        );
        Ok(Some(ClusterStart {
            address: Network::address(self.host),
            rack: Some(self.rack.clone()),
            disk: superblock.disk_id,
            starts: superblock.sequence,
            state: recover_state(disk, superblock, &founder_addresses(&founders))?,
            founders,
            ready_line: String::new(),
            logs_per_turn: if self.has_usual_slices {
                1024
            } else {
                [1024, 2, 1][self.machine % 3]
            },
        }))
    }
}

/// A member is started on a disk that nobody has formatted.
///
/// # Panics
/// When the startup goes on: it would format the disk and serve as a standalone node.
pub fn check_unformatted_start() {
    let checked = check_directory(&SimDisk::default(), Some(CLUSTER));
    assert!(checked.is_err(), "a member starts on an unformatted disk");
}

/// All cores of a process have stopped in order, and the process records that before it exits.
pub fn mark_clean(disk: &mut SimDisk) {
    let mut superblock = Superblock::open(disk).expect("the superblock is intact");
    superblock.mark_clean(disk).expect("the disk works");
}
