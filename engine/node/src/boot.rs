//! From a data directory to running shards: lock, superblock, ledgers, journals, then the cores in
//! parallel.
//!
//! Order matters. The directory is locked first and the addresses are taken, so that what most
//! often keeps a node from starting costs nothing; the superblock names the directory's node and
//! whether the last stop was clean; the marks ledgers hold how far each log must reach; every core
//! recovers its share (`highwater_broker::boot`), core 0 first the metadata log; and before the
//! first of them serves, what the former process left for recovery is removed.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use highwater_base::CoreId;
use highwater_broker::boot::{BootFacts, LoggedMetadata, Metadata, recover_shard};
use highwater_broker::cluster::start::{ClusterStart, founder_addresses};
use highwater_broker::cluster::vote_file::recover_state;
use highwater_broker::identity::NodeIdentity;
use highwater_broker::metadata::snapshots::METADATA_RECORDS_MAX;
use highwater_broker::shard::Shard;
use highwater_broker::shard::shared_limits::SharedLimits;
use highwater_gossip::discovery::Voter;
use highwater_meta::config::node::LISTEN_ALLOWED;
use highwater_meta::config::{Advertise, IdlePolicy, IoDriverChoice, NodeConfig};
use highwater_port::ConnectionClass;
use highwater_reactor::{
    Deal, DirectIo, DiskProbe, HeldAddresses, Idle, IoDriver, ListenerConfig, OsBootDisk,
    ReactorConfig,
};
use highwater_store::journal::{self, Replayed};
use highwater_store::{Barrier, LedgerImage, Superblock};

use crate::cpus::CpuChoice;
use crate::journal_dir::JournalDir;
use crate::{barrier, configuration, journal_dir, logging, spares};

/// The slice of work that concerns all logs of a core. In a failover, several stages share each turn.
const LOGS_PER_TURN: usize = 32;

/// A start that failed, in a sentence with the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct BootError(pub String);

impl BootError {
    /// An error whose own text is the whole sentence.
    pub(crate) fn of(error: impl std::fmt::Display) -> BootError {
        BootError(error.to_string())
    }
}

/// Passes the metadata records from core 0, which reads them, to the other cores.
#[derive(Debug, Default)]
struct MetadataHandoff {
    records: Mutex<Option<Result<LoggedMetadata, String>>>,
    arrived: Condvar,
}

impl MetadataHandoff {
    fn publish(&self, records: Result<LoggedMetadata, String>) {
        let mut place = self.records.lock().unwrap_or_else(PoisonError::into_inner);
        *place = Some(records);
        self.arrived.notify_all();
    }

    fn wait(&self) -> Result<LoggedMetadata, String> {
        let mut place = self.records.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some(records) = place.as_ref() {
                return records.clone();
            }
            place = self
                .arrived
                .wait(place)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// Everything a core needs to recover its share.
#[derive(Debug)]
pub struct ShardFactory {
    identity: NodeIdentity,
    ledgers: LedgerImage,
    clean: bool,
    /// A run of the node has served before.
    has_served: bool,
    /// The number of this run of the node.
    run: u64,
    superblock: Mutex<Superblock>,
    barrier: Barrier,
    journal_barrier: Option<Barrier>,
    is_journal_uncached: bool,
    /// Only in a cluster of several nodes.
    cluster: Option<ClusterStart>,
    direct_io: bool,
    limits: SharedLimits,
    handoff: MetadataHandoff,
    /// Cores that have recovered their share.
    recovered: AtomicUsize,
}

/// A node of a cluster of several.
#[derive(Debug)]
pub struct Membership {
    /// The nodes that the cluster was formatted with, and where they listen for other nodes.
    pub founders: Vec<Voter>,
    /// Where this node does.
    pub address: SocketAddr,
    /// What the node says once it has joined.
    pub ready_line: String,
}

impl ShardFactory {
    /// Reads what all cores share, and notes in the superblock that a run begins.
    ///
    /// # Errors
    /// Ledgers that cannot be read at all, a superblock that cannot be written.
    pub(crate) fn new(
        identity: NodeIdentity,
        boot: &mut OsBootDisk,
        probe: &DiskProbe,
        journal: &JournalDir,
        mut superblock: Superblock,
        membership: Option<Membership>,
    ) -> Result<ShardFactory, BootError> {
        let mut ledgers = LedgerImage::read_of(boot, superblock.runs()).map_err(BootError::of)?;
        describe_ledgers(&ledgers, &superblock);
        let config = &identity.config;
        journal_dir::check_owner(
            &config.data_dir,
            config.accept_lost_journal,
            boot,
            &superblock,
            &ledgers,
        )?;
        describe_replay(&journal::replay(boot, &ledgers).map_err(BootError::of)?);
        let clean = superblock.clean_shutdown;
        let has_served = superblock.served_run > 0;
        let journals = if identity.config.journal_bytes > 0 {
            identity.cores
        } else {
            0
        };
        let run = journal::begin_run(boot, &mut superblock, &mut ledgers, journals)
            .map_err(BootError::of)?;
        let cluster = membership.map(|membership| {
            Ok(ClusterStart {
                state: recover_state(
                    boot,
                    &mut superblock,
                    &founder_addresses(&membership.founders),
                )
                .map_err(BootError)?,
                founders: membership.founders,
                address: membership.address,
                ready_line: membership.ready_line,
                rack: Some(identity.config.rack.clone()).filter(|rack| !rack.is_empty()),
                disk: superblock.disk_id,
                starts: superblock.sequence,
                logs_per_turn: LOGS_PER_TURN,
            })
        });
        Ok(ShardFactory {
            limits: SharedLimits::new(
                cluster
                    .as_ref()
                    .map_or(0, |_| highwater_reactor::peer_capacity()),
            ),
            cluster: cluster.transpose()?,
            identity,
            ledgers,
            clean,
            has_served,
            run,
            superblock: Mutex::new(superblock),
            barrier: barrier::choose(probe).barrier,
            journal_barrier: journal
                .own_device
                .as_ref()
                .map(|it| barrier::choose(it).barrier),
            is_journal_uncached: barrier::is_uncached(journal.own_device.as_ref().unwrap_or(probe)),
            direct_io: probe.buffered.is_none(),
            handoff: MetadataHandoff::default(),
            recovered: AtomicUsize::new(0),
        })
    }

    /// Recovers one core's share; runs on that core's thread. No core serves before all have
    /// returned, so the last one forgets the former process on the way.
    ///
    /// # Errors
    /// What recovery cannot decide, in a sentence.
    pub fn make(&self, core: CoreId) -> Result<Shard, String> {
        let result = self.recover(core);
        if core == CoreId(0)
            && let Err(error) = &result
        {
            self.handoff.publish(Err(error.clone()));
        }
        let mut shard = result?;
        self.limits.apply_to(&mut shard);
        let cores = self.identity.cores;
        if self.recovered.fetch_add(1, Ordering::AcqRel) + 1 == cores {
            self.take_over(cores)?;
        }
        Ok(shard)
    }

    /// Every core's ledger is durable and every log is recovered: from now on this run is the one that
    /// counts, and what the former process left for recovery goes.
    fn take_over(&self, cores: usize) -> Result<(), String> {
        let mut boot = OsBootDisk::new(&self.identity.config.data_dir, self.direct_io);
        let mut superblock = self
            .superblock
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        superblock
            .mark_serving(&mut boot, self.run, cores as u16)
            .map_err(|error| error.to_string())?;
        if self.cluster.is_some() {
            spares::keep(&mut boot, &superblock);
        }
        highwater_store::forget_former_process(&mut boot, cores).map_err(|error| {
            format!("cannot remove the recovery files of the previous process: {error}")
        })
    }

    fn recover(&self, core: CoreId) -> Result<Shard, String> {
        let started = highwater_reactor::now();
        let mut boot = OsBootDisk::new(&self.identity.config.data_dir, self.direct_io);
        let random = || u64::from_le_bytes(highwater_reactor::random_bytes());
        let facts = BootFacts {
            identity: self.identity.clone(),
            ledgers: &self.ledgers,
            has_served: self.has_served,
            barrier: self.barrier,
            journal_barrier: self.journal_barrier,
            is_journal_uncached: self.is_journal_uncached,
            now: started,
            seeds: [random(), random(), random()],
            metadata_records_max: METADATA_RECORDS_MAX,
            cluster: self.cluster.clone(),
        };
        let pass_on = |records| self.handoff.publish(Ok(records));
        let metadata = match core {
            CoreId(0) => Metadata::Log { pass_on: &pass_on },
            _ => Metadata::Records(self.handoff.wait()?),
        };
        let shard = recover_shard(core, &mut boot, &facts, metadata)?;
        let took_ns = highwater_reactor::now().monotonic_ns - started.monotonic_ns;
        tracing::info!(
            core = core.0,
            partitions = shard.partition_count(),
            milliseconds = took_ns / 1_000_000,
            clean = self.clean,
            "recovered"
        );
        Ok(shard)
    }
}

fn describe_replay(replayed: &Replayed) {
    if replayed.segments > 0 {
        tracing::info!(
            segments = replayed.segments,
            bytes = replayed.bytes,
            "replayed the journal"
        );
    }
    for path in &replayed.mended {
        tracing::warn!(path, "a corrupt segment was repaired from the journal");
    }
    for (path, blocks) in &replayed.damaged {
        tracing::error!(
            path,
            blocks,
            "blocks of the journal are corrupt, and records that only they held are lost on this \
             disk. The partitions report holes, except for records of the last ledger_lag_ms, \
             which are truncated as a torn tail"
        );
    }
}

/// Logs what is wrong with the ledgers, and with the superblock beside them.
fn describe_ledgers(ledgers: &LedgerImage, superblock: &Superblock) {
    for core in ledgers.old_copies() {
        tracing::error!(
            core = core.0,
            "the marks ledger of this core is older than the last run of the node: an old copy \
             was restored; recovery ignores it, scans the logs and keeps all valid records"
        );
    }
    for core in ledgers.missing() {
        tracing::error!(
            core = core.0,
            "the marks ledger of this core is missing though the core has served"
        );
    }
    if ledgers.newest_run() > superblock.sequence {
        tracing::error!(
            sequence = superblock.sequence,
            newest_run = ledgers.newest_run(),
            "the superblock is older than the marks ledgers: an old copy was restored"
        );
    }
    if !ledgers.is_readable() {
        tracing::error!(
            "a marks ledger is missing, old, or corrupt in both copies: recovery cannot \
             distinguish a torn tail from lost records, and keeps all valid records"
        );
    }
}

/// The key and the address of each listener for clients. No two overlap, nor any with `for_nodes`.
pub(crate) fn listener_addresses(
    config: &NodeConfig,
    for_nodes: Option<SocketAddr>,
) -> Result<Vec<(String, SocketAddr)>, BootError> {
    let mut found: Vec<(String, SocketAddr)> = Vec::new();
    for (name, settings) in config.listeners() {
        let key = if config.listener.contains_key(name) {
            format!("listener.{name}.address")
        } else {
            "listen".into()
        };
        let address = configuration::resolve(&settings.address).ok_or_else(|| {
            BootError::of(config.refusal(&key, &settings.address, LISTEN_ALLOWED))
        })?;

        // The kernel reports this only when the second socket begins to listen.
        let overlaps = |it: &SocketAddr| {
            it.port() == address.port()
                && (it.ip() == address.ip()
                    || it.ip().is_unspecified()
                    || address.ip().is_unspecified())
        };
        let mut taken = found.iter().map(|(_, other)| other).chain(&for_nodes);
        if address.port() != 0 && taken.any(overlaps) {
            return Err(BootError(format!(
                "{key}: this node uses {address} twice; choose another port"
            )));
        }
        found.push((key, address));
    }
    Ok(found)
}

/// Takes the addresses of a node; the first is the one of `listen`, with its port. `for_nodes` is where the
/// other nodes of its cluster reach it: then nobody listens for clients before it has joined.
///
/// # Errors
/// An address that does not resolve or is taken, or too few ports for direct mode.
pub fn hold_addresses(
    config: &NodeConfig,
    cores: usize,
    for_nodes: Option<SocketAddr>,
) -> Result<(HeldAddresses, Vec<SocketAddr>), BootError> {
    let mut held = HeldAddresses::default();
    let listener = |address, deal| ListenerConfig {
        address,
        deal,
        class: ConnectionClass::Client,
        frame_bytes_max: config.frame_bytes_max,
        waits_for_service: for_nodes.is_some(),
    };
    let mut bound = Vec::new();
    for (key, address) in listener_addresses(config, for_nodes)? {
        bound.push(
            held.bind(listener(address, Deal::RoundRobin))
                .map_err(|error| BootError(format!("{key}: {error}")))?,
        );
    }
    let listen = bound[0];
    if let Some(address) = for_nodes {
        let bound = held.bind(ListenerConfig {
            address,
            deal: Deal::RoundRobin,
            class: ConnectionClass::Peer,
            frame_bytes_max: highwater_peer::FRAME_BYTES_MAX,
            waits_for_service: false,
        });
        let bound = bound.and_then(|address| held.bind_datagrams(address));
        bound.map_err(|error| BootError(format!("the address for other nodes: {error}")))?;
    }
    if config.advertise == Advertise::Core {
        for core in 0..cores.min(config.direct_cores_max) {
            let port = u16::try_from(usize::from(listen.port()) + 1 + core).map_err(|_| {
                BootError(format!(
                    "listen port {} is too high for the direct ports that follow it",
                    listen.port()
                ))
            })?;
            let address = SocketAddr::new(listen.ip(), port);
            let deal = Deal::Own(CoreId(core as u16));
            held.bind(listener(address, deal))
                .map_err(|error| BootError(format!("advertise = \"core\": {error}")))?;
        }
    }
    Ok((held, bound))
}

/// The reactor's settings for a node.
#[must_use]
pub(crate) fn reactor_config(
    config: &NodeConfig,
    probe: &DiskProbe,
    journal: &JournalDir,
    cpus: &CpuChoice,
    factory: &ShardFactory,
) -> ReactorConfig {
    ReactorConfig {
        peer_connections_max: factory.limits.peer_capacity,
        peer_limit: factory.limits.peer_limit.clone(),
        peer_frame_bytes_max: highwater_peer::FRAME_BYTES_MAX,
        // A machine without power answers nobody; whoever dials it tries again.
        peer_connect_timeout: Duration::from_millis(config.node_timeout_ms as u64) * 5 / 6,
        cores: cpus.cores,
        io_driver: match config.io_driver {
            IoDriverChoice::Auto => IoDriver::Auto,
            IoDriverChoice::IoUring => IoDriver::IoUring,
            IoDriverChoice::Epoll => IoDriver::Epoll,
        },
        pin: cpus.pinned.is_some(),
        cpus: cpus.pinned.clone().unwrap_or_default(),
        idle: match config.idle {
            IdlePolicy::Spin => Idle::Spin,
            IdlePolicy::Adaptive => Idle::Adaptive {
                spin_us: config.idle_spin_us,
            },
            IdlePolicy::Sleep => Idle::Sleep,
        },
        data_dir: config.data_dir.clone(),
        direct_io: match probe.buffered {
            None => DirectIo::Direct,
            Some(_) => DirectIo::Buffered,
        },
        has_journal_device: journal.own_device.is_some(),
        logs_file_times: probe.logs_file_times
            || journal.own_device.iter().any(|it| it.logs_file_times),
        read_ahead_bytes: probe.device.read_ahead_bytes,
        send_bytes_max: config.send_queue_bytes_max,
        connections_max: config.connections_max,
        connections_per_principal_max: config.connections_per_principal_max,
        connections_per_address_max: config.connections_per_address_max,
        peer_greeting_bytes_max: highwater_peer::GREETING_BYTES_MAX,
        reserve_bytes_max: probe.copy_on_write.reserve_bytes_max(),
        copy_on_write: probe.copy_on_write,
        volume: factory.identity.volume.clone(),
        open_files_max: config.open_files_max,
        other_descriptors: if !config.has_buckets() {
            0
        } else {
            highwater_objects::Threads::descriptors(cpus.cores)
        },
        spared_cache_bytes: (config.tail_cache_mb << 20) / 16,
        unsent_bytes_max: (config.receive_buffers_mb << 20) / 2,
        receive_bytes_max: config.receive_buffers_mb << 20,
        frame_receive_timeout: Duration::from_millis(config.frame_receive_timeout_ms as u64),
        splice_bytes: config.splice_bytes(),
        cold_reads_in_flight_max: config.cold_reads_in_flight_max,
        cold_read_ahead_bytes: config.cold_read_ahead_bytes,
        cold_read_share_percent: config.cold_read_share_percent,
        report: logging::print,
        last_words: logging::last_words,
        ..ReactorConfig::default()
    }
}
