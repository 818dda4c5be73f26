//! The node: a data directory on a disk, and at times a process that serves it. Starts as a real one does:
//! superblock, marks ledgers, then each core its share.

use std::cell::RefCell;
use std::error::Error;
use std::sync::Arc;

use highwater_base::prng::Prng;
use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now};
use highwater_broker::boot::{BootFacts, LoggedMetadata, Metadata, recover_shard};
use highwater_broker::identity::NodeIdentity;
use highwater_broker::shard::Shard;
use highwater_meta::config::NodeConfig;
use highwater_port::VolumeGauge;
use highwater_sim_disk::fate::Fate;
use highwater_sim_disk::{Device as Cache, SimDisk};
use highwater_sim_machines::queue::Queue;
use highwater_store::{Barrier, LedgerImage, Superblock, forget_former_process, journal};

use crate::core::Core;
use crate::durable;

const CLUSTER: ClusterId = ClusterId([1; 16]);

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It is killed; what it wrote is in the device's cache.
    Kill,
    /// The machine loses power.
    PowerLoss,
}

/// A process that serves.
pub struct Process {
    pub cores: Vec<Core>,
    pub queue: Queue,
    /// Cores that have stopped cleanly.
    pub stopped: usize,
}

/// See the module.
pub struct Node {
    identity: NodeIdentity,
    barrier: Barrier,
    pub disk: SimDisk,
    pub process: Option<Process>,
    /// How often the last start changed the disk.
    pub start_steps: usize,
    /// Durable bytes were changed behind its back.
    pub is_damaged: bool,
    /// What its starts have found in journals.
    pub replayed_bytes: u64,
}

/// A configuration with so little memory and such small segments that everything wraps around soon.
fn config(prng: &mut Prng) -> NodeConfig {
    let offsets_topic_partitions = (1 + prng.below(4)).to_string();
    let sets = [
        ("tail_cache_mb", "16"),
        ("first_segment_bytes", "65536"),
        ("zero_ahead_bytes", "65536"),
        ("offsets_topic_partitions", &offsets_topic_partitions),
        ("log_retention_check_interval_ms", "50"),
        ("group_session_timeout_min_ms", "100"),
        ("group_initial_rebalance_delay_ms", "20"),
    ];
    let sets = sets.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let config = NodeConfig::load(None, [], &sets).expect("the settings are valid");
    with_any_write_path(config, prng)
}

/// No journal, a tiny one or one that lasts; for every append or for those of many logs.
pub(crate) fn with_any_write_path(config: NodeConfig, prng: &mut Prng) -> NodeConfig {
    NodeConfig {
        journal_bytes: [0, 32 << 10, 64 << 10, 256 << 10][prng.below(4) as usize],
        journal_logs_min: [1, 1, 2, 3][prng.below(4) as usize],
        journal_settle_ms: [5, 200, 10_000][prng.below(3) as usize],
        large_write_bytes: 8 << 10,
        ..config
    }
}

impl Node {
    /// A formatted directory without a process.
    #[must_use]
    pub fn new(prng: &mut Prng) -> Node {
        let (barrier, cache) = [
            (Barrier::DeviceFlush, Cache::Cached),
            (Barrier::PerWrite, Cache::ForcedUnitAccess),
            (Barrier::WriteThrough, Cache::WriteThrough),
        ][prng.below(3) as usize];
        let mut disk = SimDisk::default();
        disk.media.device = cache;
        Superblock::format(&mut disk, CLUSTER, NodeId(1), DiskId([2; 16])).expect("it is empty");
        Node {
            identity: NodeIdentity {
                cluster_id: CLUSTER,
                config: Arc::new(config(prng)),
                advertised: ("broker".to_owned(), 9092),
                cores: 1,
                volume: VolumeGauge::default(),
            },
            barrier,
            disk,
            process: None,
            start_steps: 0,
            is_damaged: false,
            replayed_bytes: 0,
        }
    }

    /// A process starts, with any number of cores. Power may be lost at one of the changes it makes to the
    /// disk, counted from 0; whether it serves now.
    ///
    /// # Panics
    /// When it does not start for another reason.
    pub fn start(&mut self, now: Now, prng: &mut Prng, power_loss: Option<(usize, Fate)>) -> bool {
        assert!(self.process.is_none(), "one process serves a directory");
        self.identity.cores = 1 + prng.below(4) as usize;
        let lost_at = power_loss.as_ref().map(|it| it.0);
        (self.disk.steps, self.disk.crash_at) = (0, power_loss);
        let recovered = self.recover(now, prng);
        let is_interrupted = lost_at.is_some_and(|step| self.disk.steps > step);
        self.disk.crash_at = None;
        self.disk.unprotect();
        match recovered {
            Ok(_) if is_interrupted => panic!("a process serves without power"),
            Err(error) if !is_interrupted => panic!("a start fails: {error}"),
            Err(_) => false,
            Ok(shards) => {
                self.start_steps = self.disk.steps;
                let cores = shards.into_iter().map(|shard| Core::start(now, shard));
                self.process = Some(Process {
                    cores: cores.collect(),
                    queue: Queue::default(),
                    stopped: 0,
                });
                true
            }
        }
    }

    fn recover(&mut self, now: Now, prng: &mut Prng) -> Result<Vec<Shard>, Box<dyn Error>> {
        let cores = self.identity.cores;
        let disk = &mut self.disk;
        let mut superblock = Superblock::open(disk)?;
        let mut ledgers = LedgerImage::read_of(disk, superblock.runs())?;
        assert!(ledgers.is_readable(), "no ledger was damaged");
        self.replayed_bytes += journal::replay(disk, &ledgers)?.bytes;
        if !self.is_damaged {
            durable::protect(disk, &ledgers);
        }
        let has_served = superblock.served_run > 0;
        let run = superblock.mark_running(disk, ledgers.newest_run())?;
        ledgers.begin_run(run);
        let facts = BootFacts {
            identity: self.identity.clone(),
            ledgers: &ledgers,
            has_served,
            barrier: self.barrier,
            now,
            seeds: [prng.next_u64(), prng.next_u64()],
            cluster: None,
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
        superblock.mark_serving(disk, run, cores as u16)?;
        forget_former_process(disk, cores)?;
        Ok(shards)
    }

    /// The process ends without having a say in it.
    pub fn crash(&mut self, end: End, prng: &mut Prng) {
        let process = self.process.take();
        let requests = process.expect("a process ends").queue.take_requests();
        match end {
            End::Kill => self.disk.die(&requests, prng),
            End::PowerLoss => self
                .disk
                .lose_power(&requests, |at_risk| Fate::random(prng, at_risk.sectors)),
        }
    }

    /// All cores have stopped: the process notes it and ends.
    pub fn end_cleanly(&mut self, prng: &mut Prng) {
        let process = self.process.take();
        let requests = process.expect("a process ends").queue.take_requests();
        let superblock = Superblock::open(&self.disk);
        let mut superblock = superblock.expect("the superblock is there");
        superblock
            .mark_clean(&mut self.disk)
            .expect("the disk is well");
        self.disk.die(&requests, prng);
    }
}
