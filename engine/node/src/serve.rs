//! `highwater serve`: one node, from its configuration to a clean stop.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use highwater_base::CoreId;
use highwater_base::disk::BootDisk;
use highwater_broker::cluster::copying::COPY_PATH;
use highwater_broker::cluster::start::check_directory;
use highwater_broker::identity::{NodeIdentity, NodeSecurity, StoreTotals};
use highwater_broker::memory_budget::{self, MemoryBudget};
use highwater_gossip::discovery::Voter;
use highwater_meta::config::cluster::peer_address;
use highwater_meta::config::{Advertise, IoDriverChoice, NodeConfig};
use highwater_ops::access::OpsSecurity;
use highwater_ops::{Endpoint, MemoryPool, Node, NodeFacts};
use highwater_port::MemoryLimit;
use highwater_reactor::{
    DirLock, DiskProbe, Ending, OsBootDisk, Pulse, ReactorConfig, confine_helpers,
};
use highwater_store::{Superblock, SuperblockError};

use crate::boot::{self, BootError, Membership, ShardFactory};
use crate::cluster_file::{self, ClusterFile};
use crate::console_token::ConsoleToken;
use crate::cpus::CpuChoice;
use crate::journal_dir::{JournalDir, warn_of_little_space};
use crate::known_directories::KnownDirectories;
use crate::ops::{Shards, process_figures};
use crate::own_address::OwnAddress;
use crate::quarantine_count::quarantine_source;
use crate::security::{Material, private_files};
use crate::systemd::Supervisor;
use crate::{barrier, configuration, discovery, formatting, protections_file, spares};

/// Runs a node until a signal stops it. `pulse` is what its watchdog looks at, where it has one. `ready` is
/// called once all cores run: clients can connect then, but not to a node that has yet to join its cluster.
/// It gets the address, and the line that scripts wait for unless the node prints that when it has joined.
///
/// # Errors
/// A start or a stop that failed, in a sentence with the remedy.
pub fn serve(
    config: NodeConfig,
    pulse: Option<Pulse>,
    ready: impl FnOnce(SocketAddr, Option<&str>) + Send,
) -> Result<Ending, BootError> {
    let supervisor = &prepare_process()?;
    let directories = &KnownDirectories::new(&config);
    let (mut config, cpus) = fit_machine(&config)?;
    let _helpers = cpus.pinned.as_ref().and_then(confine_helpers);
    let material = Material::load(&config).map_err(BootError)?;
    let _lock = lock_directory(&config, directories)?;
    let ControlFlow::Continue(places) = identify(&mut config, &material, supervisor, directories)?
    else {
        return Ok(Ending::ForGood);
    };
    let (is_cluster, for_nodes) = (places.is_some(), places.as_ref().map(|it| it.0));
    // Before anything is written: a taken port must not cost a clean stop.
    let (addresses, bound) = boot::hold_addresses(&config, cpus.cores, for_nodes)?;
    let listen = bound[0];
    let security = material.start(&mut config, &bound).map_err(BootError)?;
    let (probe, journal, mut disk, superblock) = open_data_dir(&config, cpus.cores)?;
    let (config, running) = (Arc::new(config), Arc::default());
    let clients = (security.advertised, security.node);
    let mut identity = node_identity(&config, cpus.cores, &superblock, clients, &running)?;
    let (node, endpoint) = start_endpoint(&mut identity, security.ops, superblock.runs())?;
    let metrics = endpoint.as_ref().map(Endpoint::address);
    let token = ConsoleToken::create(&config);
    let ready_line = ready_line(&config, cpus.cores, listen, metrics, token.as_ref());
    let membership = places.map(|(address, founders)| Membership {
        founders,
        address,
        ready_line: ready_line.clone(),
    });
    crate::copier::start(&identity, is_cluster, &node, &running).map_err(BootError::of)?;
    let factory = ShardFactory::new(
        identity, &mut disk, &probe, &journal, superblock, membership,
    )?;
    protections_file::write(&config, &mut disk, is_cluster)?;
    directories.remember(&config);
    let reactor = ReactorConfig {
        pulse,
        security: security.transport,
        ..boot::reactor_config(&config, &probe, &journal, &cpus, &factory)
    };
    crate::ops::start_console(&config, security.sso, token.as_ref(), &node, &running)
        .map_err(BootError::of)?;
    let ending = highwater_reactor::run(
        reactor,
        addresses,
        move |core: CoreId| factory.make(core),
        move |_, post| {
            let cores = cpus.cores as u16;
            let shards = Shards { post, cores };
            node.serves(Box::new(shards.clone()));
            running.get_or_init(|| shards.clone());
            supervisor.serves(shards, &format!("running on {listen}"));
            ready(listen, (!is_cluster).then_some(&ready_line));
        },
    )
    .map_err(BootError::of)?;
    drop(endpoint);
    mark_clean(&mut disk)?;
    Ok(ending)
}

/// What has to happen before the first thread starts, and before the first file is made.
fn prepare_process() -> Result<Supervisor, BootError> {
    // The operations thread starts before the cores; signals are the reactor's all the same.
    highwater_reactor::hold_signals();
    private_files::restrict_new();
    Supervisor::start().map_err(BootError::of)
}

/// Starts the threads of the bucket and the watch of the volume, which all cores share. `clients` has the
/// advertised address and the listeners.
fn node_identity(
    config: &Arc<NodeConfig>,
    cores: usize,
    superblock: &Superblock,
    clients: ((String, u16), NodeSecurity),
    running: &Arc<OnceLock<Shards>>,
) -> Result<NodeIdentity, BootError> {
    let (advertised, security) = clients;
    Ok(NodeIdentity {
        bucket: crate::bucket::start(config, cores, Arc::clone(running))?,
        directory: Some(crate::directory_thread::start(&config.data_dir, running)?),
        client_state: Default::default(),
        store_totals: StoreTotals {
            spare_memory: match config.read_cache_bytes() {
                0 => Default::default(),
                _ => highwater_reactor::watch_memory(cores).map_err(BootError::of)?,
            },
            ..StoreTotals::default()
        },
        log_levels: Arc::new(crate::logging::levels()),
        has_mirrors: Default::default(),
        cluster_id: superblock.cluster_id,
        advertised,
        security: Arc::new(security),
        config: Arc::clone(config),
        cores,
        volume: highwater_reactor::watch_volume(&config.data_dir).map_err(BootError::of)?,
    })
}

/// Creates the data directory if it is absent, and locks it.
fn lock_directory(
    config: &NodeConfig,
    directories: &KnownDirectories,
) -> Result<DirLock, BootError> {
    // A node with seeds is checked once it knows its address.
    if config.seeds.is_empty() {
        directories.check(config)?;
    }
    highwater_reactor::lock_data_dir(&config.data_dir).map_err(BootError::of)
}

/// Formats an empty directory.
fn open_data_dir(
    config: &NodeConfig,
    cores: usize,
) -> Result<(DiskProbe, JournalDir, OsBootDisk, Superblock), BootError> {
    let probe = highwater_reactor::probe_disk(&config.data_dir).map_err(BootError::of)?;
    require_flushes(&probe, config.allow_no_barrier)?;
    if let Ok(reserve) = &probe.reserve
        && reserve.held_bytes < reserve.len_bytes
    {
        tracing::warn!(
            reserve.len_bytes,
            reserve.held_bytes,
            "the file `reserve` is sparse or shares its blocks, so it would not help on a full disk; \
             the node allocates it again"
        );
    }
    let mut disk = OsBootDisk::new(&config.data_dir, probe.buffered.is_none());
    let superblock = formatting::open_superblock(&mut disk, &config.data_dir, config.node_id)?;
    private_files::restrict_existing(&config.data_dir);

    let journal = JournalDir::open(config, &probe)?;
    if let Some(device) = &journal.own_device {
        tracing::info!(device = %device.device.name, "the journal has a device of its own");
        warn_of_little_space(config, cores);
        require_flushes(device, config.allow_no_barrier)?;
    }
    Ok((probe, journal, disk, superblock))
}

/// The configuration as this machine can run it, and its shards.
pub(crate) fn fit_machine(config: &NodeConfig) -> Result<(NodeConfig, CpuChoice), BootError> {
    let cpus = CpuChoice::of_node(config, &config.data_dir);
    tracing::info!("{cpus}");
    let cores = cpus.cores;
    highwater_reactor::require_descriptors(cores).map_err(BootError::of)?;
    if config.io_driver == IoDriverChoice::IoUring {
        // Before anything is written.
        highwater_reactor::check_io_uring().map_err(|error| {
            BootError(format!(
                "{error}. With io_driver = \"auto\" the node uses epoll instead"
            ))
        })?;
    }
    if config.lock_memory {
        highwater_reactor::lock_memory()
            .map_err(|error| BootError(format!("lock_memory is true, but {error}")))?;
    }
    highwater_reactor::limit_heaps(cores);
    let mut config = fit_memory(config, cores)?;
    // Clients see this path, and do not know where this process was started.
    config.data_dir = std::path::absolute(&config.data_dir).map_err(BootError::of)?;
    config.pin_cores = cpus.pinned.is_some();
    Ok((config, cpus))
}

/// The cores have written to the superblock since it was read.
fn mark_clean(disk: &mut OsBootDisk) -> Result<(), BootError> {
    // A process that has only copied the metadata log leaves all other logs as it found them.
    if disk.read(COPY_PATH, 0, &mut [0]).is_ok() {
        return Ok(());
    }
    spares::restore(disk)?;
    let mut superblock = Superblock::open(disk).map_err(BootError::of)?;
    superblock.mark_clean(disk).map_err(BootError::of)
}

/// Where a member listens for other nodes, and the voters that it was formatted with.
type Places = (SocketAddr, Vec<Voter>);

/// Completes the configuration with the node's id and address. Breaks if a signal stops the node meanwhile.
fn identify(
    config: &mut NodeConfig,
    material: &Material,
    supervisor: &Supervisor,
    directories: &KnownDirectories,
) -> Result<ControlFlow<(), Option<Places>>, BootError> {
    let (mut disk, mut discovered) = (OsBootDisk::new(&config.data_dir, false), None);
    spares::restore(&mut disk)?;
    config.follows_earlier_release = protections_file::check(config)?;
    if !config.seeds.is_empty() {
        if config.origins.contains_key("node_id") {
            material.check_member(config).map_err(BootError)?;
        }
        let _probes = start_probes(config, material)?;
        discovered = discovery::run(config, material, supervisor, directories)?;
        if discovered.is_none() {
            return Ok(ControlFlow::Break(()));
        }
    }
    if let (Ok(superblock), None) = (Superblock::open(&disk), config.origins.get("node_id")) {
        config.node_id = superblock.node_id.0;
    }
    let Some(file) = cluster_file_of(config)? else {
        return Ok(ControlFlow::Continue(None));
    };
    let own = match discovered {
        Some(own) => own,
        None => {
            let name = peer_address(&config.peer_address)
                .unwrap_or(file.own_address(config.node_id)?.to_owned());
            OwnAddress {
                bound: cluster_file::resolve(&name, config.node_id)?,
                name,
            }
        }
    };
    own.apply_to(config);
    material.check_member(config).map_err(BootError)?;
    Ok(ControlFlow::Continue(Some((own.bound, file.voters))))
}

/// What is known of the cluster this directory was formatted for; `None` for a node alone.
fn cluster_file_of(config: &NodeConfig) -> Result<Option<ClusterFile>, BootError> {
    let disk = OsBootDisk::new(&config.data_dir, false);
    let checked = check_directory(&disk, config.cluster_id());
    checked.map_err(|why| BootError(format!("{} {why}", config.data_dir.display())))?;
    let Some(file) = ClusterFile::read(&disk, &config.data_dir)? else {
        return Ok(None);
    };
    match Superblock::open(&disk) {
        Err(SuperblockError::Absent) => {
            return Err(BootError(format!(
                "the formatting of {} is incomplete; run `highwater cluster format` again",
                config.data_dir.display()
            )));
        }
        Ok(Superblock { cluster_id, .. })
            if config.cluster_id().is_none() && config.seeds.is_empty() =>
        {
            tracing::warn!(
                "cluster_id is not set: on an empty or unmounted volume this node would start as a \
             standalone node, and acknowledge records that the cluster never gets. Set cluster_id = \
             \"{cluster_id}\" in the configuration file, or HIGHWATER_CLUSTER_ID, or pass --cluster-id"
            )
        }
        Ok(_) | Err(_) => {}
    }
    reject_direct_ports(config)?;
    Ok(Some(file))
}

/// For a member of a cluster.
pub(crate) fn reject_direct_ports(config: &NodeConfig) -> Result<(), BootError> {
    if config.advertise == Advertise::Core {
        return Err(BootError(
            "advertise = \"core\" works only on a standalone node; in a cluster use \"node\""
                .to_owned(),
        ));
    }
    Ok(())
}

/// Metrics and health over HTTP, if they are wanted. Recovery can take a while: `/ready` shows it. The
/// cores get the address as it is bound, which they tell `highwater top`.
fn start_endpoint(
    identity: &mut NodeIdentity,
    security: OpsSecurity,
    runs: highwater_store::superblock::Runs,
) -> Result<(Arc<Node>, Option<Endpoint>), BootError> {
    let config = &identity.config;

    let (host, port) = &identity.advertised;
    let facts = NodeFacts {
        mirrors: Default::default(),
        security,
        node_id: config.node_id,
        cluster_id: identity.cluster_id.to_string(),
        version: crate::VERSION.to_owned(),
        started_ms: highwater_reactor::now().wall_ms,
        follows_unclean_stop: runs.served > 0 && !runs.stopped_cleanly,
        advertised: format!("{host}:{port}"),
        config: serde_json::to_value(&**config).map_err(BootError::of)?,
        metrics_topics_max: config.metrics_topics_max,
        memory_budget: memory_pools(&MemoryBudget::of(config, identity.cores)),
    };
    let quarantine = quarantine_source(config.data_dir.clone());
    let node = Arc::new(Node::new(facts, process_figures, quarantine));
    let Some(address) = configuration::ops_address(config).map_err(BootError::of)? else {
        return Ok((node, None));
    };
    let endpoint = Endpoint::start(address, Arc::clone(&node));
    let endpoint = endpoint.map_err(BootError::of)?;
    Arc::make_mut(&mut identity.config).ops_listen = endpoint.address().to_string();
    Ok((node, Some(endpoint)))
}

/// Answers the probes while the node waits for its seeds, so that no supervisor restarts it for that.
fn start_probes(config: &NodeConfig, material: &Material) -> Result<Option<Endpoint>, BootError> {
    let security = OpsSecurity {
        tls: material.endpoint_keys(),
        ..crate::ops::security_of(config, [])
    };
    let facts = NodeFacts {
        security,
        ..NodeFacts::default()
    };
    let node = Arc::new(Node::new(facts, process_figures, Box::new(Vec::new)));
    let address = configuration::ops_address(config).map_err(BootError::of)?;
    address
        .map(|it| Endpoint::start(it, node).map_err(BootError::of))
        .transpose()
}

fn memory_pools(budget: &MemoryBudget) -> Vec<MemoryPool> {
    let pools = budget.pools().into_iter();
    pools
        .map(|(pool, bytes)| MemoryPool {
            pool,
            bytes_max: bytes as u64,
        })
        .collect()
}

/// The configuration with a budget that fits the memory there is; what was reduced is logged.
fn fit_memory(config: &NodeConfig, cores: usize) -> Result<NodeConfig, BootError> {
    let Some(limit) = highwater_reactor::memory_limit() else {
        tracing::warn!("/proc does not show how much memory there is: the budget is not checked");
        return Ok(config.clone());
    };
    let fitted =
        memory_budget::fit(config, cores, &limit).map_err(|error| BootError(error.to_string()))?;
    let (wanted, budget) = (
        MemoryBudget::of(config, cores),
        MemoryBudget::of(&fitted, cores),
    );
    if budget.total_bytes() < wanted.total_bytes() {
        tracing::warn!(
            limit_mb = limit.bytes >> 20,
            set_by = %limit.set_by,
            wanted_mb = wanted.total_bytes() >> 20,
            tail_cache_mb = fitted.tail_cache_mb,
            receive_buffers_mb = fitted.receive_buffers_mb,
            frame_bytes_max = fitted.frame_bytes_max,
            connections_max = fitted.connections_max,
            groups_max = fitted.groups_max,
            "there is little memory: these defaults are reduced to fit; keys that are set are kept"
        );
    }
    describe_memory(&budget, &limit, fitted.partition_memory_bytes);
    Ok(fitted)
}

fn describe_memory(budget: &MemoryBudget, limit: &MemoryLimit, partition_bytes: usize) {
    tracing::info!(
        limit_mb = limit.bytes >> 20,
        set_by = %limit.set_by,
        total_mb = budget.total_bytes() >> 20,
        tail_cache_mb = budget.tail_cache_bytes >> 20,
        read_cache_mb = budget.read_cache_bytes >> 20,
        receive_buffers_mb = budget.receive_bytes >> 20,
        // Cores lend records instead of copying them. The field stays for readers of the JSON log.
        copies_mb = 0,
        cores_mb = budget.cores_bytes >> 20,
        rings_mb = budget.rings_bytes >> 20,
        write_copies_mb = budget.write_copies_bytes >> 20,
        connections_mb = budget.connections_bytes >> 20,
        groups_mb = budget.groups_bytes >> 20,
        partitions_mb = partition_bytes >> 20,
        "memory budget"
    );
}

fn describe_disk(probe: &DiskProbe) {
    if let Some(found) = &probe.buffered {
        tracing::warn!(
            directory = %found.directory.display(),
            filesystem = %probe.filesystem,
            why = %found.why,
            "no direct I/O: every write is buffered and flushed by itself, slower but as safe; use \
             a plain directory of ext4 or XFS on a local disk for full speed"
        );
    }
    let choice = barrier::choose(probe);
    tracing::info!(
        device = %probe.device.name,
        filesystem = %probe.filesystem,
        write_cache = ?probe.device.write_cache,
        fua = ?probe.device.fua,
        flushes = %probe.flushes,
        barrier = ?choice.barrier,
        because = %choice.because,
        "durability barrier chosen: {}",
        barrier::describe(choice.barrier)
    );
}

/// Says how the disk is written, and refuses a directory whose flushes do not reach the device, unless that
/// is wanted.
fn require_flushes(probe: &DiskProbe, allowed: bool) -> Result<(), BootError> {
    describe_disk(probe);
    match probe.flushes.why_missing() {
        None => Ok(()),
        Some(why) if allowed => {
            tracing::warn!(
                %why,
                "allow_no_barrier is set: acknowledged records are lost when the power fails, \
                 unless a battery protects the device's cache"
            );
            Ok(())
        }
        Some(why) => Err(BootError(format!(
            "{why}. Acknowledged records are lost there when the power fails; if a battery \
             protects the device's cache, set allow_no_barrier = true"
        ))),
    }
}

/// The line scripts wait for: it contains `ready`.
fn ready_line(
    config: &NodeConfig,
    cores: usize,
    address: SocketAddr,
    ops: Option<SocketAddr>,
    token: Option<&ConsoleToken>,
) -> String {
    let ops = ops.map_or_else(String::new, |ops| crate::ops::urls(config, ops, token));
    let mode = match config.advertise {
        Advertise::Node => "",
        Advertise::Core => ", direct ports follow",
    };
    format!(
        "highwater: ready on {address} with {cores} core(s), data in {}{mode}{ops}\n",
        config.data_dir.display()
    )
}

#[cfg(test)]
mod tests {
    use highwater_reactor::{Flushes, WriteCache};

    use super::*;

    #[test]
    fn a_directory_that_is_never_flushed_is_refused_with_the_way_out() {
        let mut probe = barrier::tests::probe(WriteCache::WriteBack, Some(false));
        require_flushes(&probe, false).expect("flushes arrive");
        probe.flushes = Flushes::Missing("/data is mounted with nobarrier".to_string());
        let error = require_flushes(&probe, false).expect_err("refused").0;
        assert!(error.contains("/data is mounted with nobarrier"), "{error}");
        assert!(error.contains("set allow_no_barrier = true"), "{error}");
        require_flushes(&probe, true).expect("it is wanted");
    }
}
