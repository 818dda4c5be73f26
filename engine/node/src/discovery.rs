//! The startup of a node with `seeds`: it finds its own address, and on an empty directory runs
//! [`Seeker`] until it can format that.

use std::net::UdpSocket;
use std::time::Duration;

use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::{ClusterId, DiskId};
use highwater_gossip::discovery::{Admission, Applicant};
use highwater_gossip::seeker::{ROUND_MS, Seeker, Start};
use highwater_meta::config::NodeConfig;
use highwater_meta::config::cluster::peer_address;
use highwater_port::DATAGRAM_BYTES_MAX;
use highwater_reactor::{OsBootDisk, PeerSecurity, now, wait_for_stop};
use highwater_security::seal::OVERHEAD_BYTES;
use highwater_store::{Superblock, SuperblockError};

use crate::boot::{self, BootError};
use crate::cluster_file::ClusterFile;
use crate::known_directories::KnownDirectories;
use crate::own_address::{Locator, OwnAddress, is_local};
use crate::security::Material;
use crate::systemd::Supervisor;
use crate::{cluster_format, formatting};

/// The id that the disk is going to have, until the superblock has it.
pub(crate) const DISK_ID_FILE: &str = "disk-id";
const POLL: Duration = Duration::from_millis(5);
const DATAGRAMS_PER_POLL: usize = 256;
/// A new reason to wait is logged after the first time, and the same one after the second.
const LOG_MS: (u64, u64) = (1_000, 30_000);
/// How long [`check`] waits for the lookups that show this node's address.
const CHECK_MS: u64 = 2_000;

struct Discovery<'a> {
    material: &'a Material,
    supervisor: &'a Supervisor,
    locator: Locator,
    logged: (highwater_base::Now, String),
    is_stopped: bool,
}

/// Returns once the directory is that of a member, or with `None` if a signal stops the node first.
///
/// # Errors
/// The directory is that of a standalone node or of another cluster, the node has its data
/// elsewhere, or an address is taken.
pub(crate) fn run(
    config: &NodeConfig,
    material: &Material,
    supervisor: &Supervisor,
    directories: &KnownDirectories,
) -> Result<Option<OwnAddress>, BootError> {
    let mut disk = OsBootDisk::new(&config.data_dir, false);
    let (stored, disk_id) = match Superblock::open(&disk) {
        Err(SuperblockError::Absent) => (None, Some(future_disk_id(config, &mut disk)?)),
        opened => (
            stored_address(config, &disk, &opened.map_err(BootError::of)?)?,
            None,
        ),
    };
    let locator = Locator::start(
        peer_address(&config.peer_address).or(stored),
        config.seed_addresses(),
    )?;
    let mut discovery = Discovery {
        material,
        supervisor,
        locator,
        logged: (now(), String::new()),
        is_stopped: false,
    };
    while let Some(own) = discovery.locate() {
        if let Some(disk_id) = disk_id {
            let mut located = config.clone();
            own.apply_to(&mut located);
            directories.check(&located)?;
            let Some(admission) = discovery.seek(located, &own, disk_id)? else {
                continue;
            };
            format(config, &own, disk_id, admission)?;
        }
        disk.remove(DISK_ID_FILE).map_err(BootError::of)?;
        return Ok(Some(own));
    }
    Ok(None)
}

/// The checks of [`run`] on the data directory, for `serve --check`. They write nothing and probe no seed.
///
/// # Errors
/// The directory is that of a standalone node or of another cluster, or the node has its data elsewhere.
pub(crate) fn check(config: &NodeConfig, directories: &KnownDirectories) -> Result<(), BootError> {
    let disk = OsBootDisk::new(&config.data_dir, false);
    if let Ok(superblock) = Superblock::open(&disk) {
        return stored_address(config, &disk, &superblock).map(drop);
    }
    if !directories.applies_to(config) {
        return Ok(());
    }

    let locator = Locator::start(peer_address(&config.peer_address), config.seed_addresses())?;
    let deadline_ns = now().plus_ms(CHECK_MS);
    loop {
        match locator.own_address() {
            Ok(own) => {
                let mut located = config.clone();
                own.apply_to(&mut located);
                return directories.check(&located);
            }
            // A startup would not fail either. It would wait for the address.
            Err(why) if now().reached(deadline_ns) => {
                tracing::warn!(
                    why,
                    "cannot check whether this node has its data in another directory"
                );
                return Ok(());
            }
            #[allow(clippy::disallowed_methods)] // This thread is no core.
            Err(_) => std::thread::sleep(POLL),
        }
    }
}

fn future_disk_id(config: &NodeConfig, disk: &mut OsBootDisk) -> Result<DiskId, BootError> {
    formatting::require_empty(disk, &config.data_dir)?;
    let mut id = [0; 16];
    match disk.read(DISK_ID_FILE, 0, &mut id) {
        Ok(16) => Ok(()),
        Ok(_) | Err(DiskError::NotFound) => {
            id = highwater_reactor::random_bytes();
            disk.write_whole(DISK_ID_FILE, &id)
        }
        Err(error) => Err(error),
    }
    .map(|()| DiskId(id))
    .map_err(|error| {
        BootError(format!(
            "{}: {error}",
            config.data_dir.join(DISK_ID_FILE).display()
        ))
    })
}

/// The address that a member was formatted with, unless it is an IP address that the machine has lost.
fn stored_address(
    config: &NodeConfig,
    disk: &OsBootDisk,
    superblock: &Superblock,
) -> Result<Option<String>, BootError> {
    let (directory, name) = (config.data_dir.display(), &config.cluster_name);
    let file = ClusterFile::read(disk, &config.data_dir)?.ok_or_else(|| BootError(format!(
        "{directory} belongs to a standalone node, but seeds is set. Choose an empty directory, or keep \
         its topics as \"From a standalone node\" in docs/cluster.md describes"
    )))?;
    if let Some(stored) = file.name.as_ref().filter(|it| *it != name) {
        return Err(BootError(format!(
            "{directory} belongs to the cluster {stored:?}, but cluster_name is {name:?}. Check that the \
             right volume is mounted, or correct cluster_name"
        )));
    }
    let address = peer_address(file.own_address(superblock.node_id.0)?);
    Ok(address.filter(|it| it.parse().ok().is_none_or(|ip| is_local(&ip))))
}

fn format(
    config: &NodeConfig,
    own: &OwnAddress,
    disk_id: DiskId,
    admission: Admission,
) -> Result<(), BootError> {
    let Admission {
        cluster,
        node,
        voters,
    } = admission;
    let (cluster, is_founder) = (
        ClusterId(cluster),
        voters.iter().any(|it| it.node_id == node),
    );
    tracing::info!(%cluster, node, is_founder, "formatting the data directory for the cluster");
    let probe = highwater_reactor::probe_disk(&config.data_dir).map_err(BootError::of)?;
    let mut disk = OsBootDisk::new(&config.data_dir, probe.buffered.is_none());
    let file = ClusterFile {
        name: Some(config.cluster_name.clone()),
        address: (!is_founder).then(|| own.name.clone()),
        voters,
    };
    // First: a superblock without this file is that of a standalone node.
    file.write(&mut disk).map_err(BootError::of)?;
    formatting::format(&mut disk, &config.data_dir, cluster, node, Some(disk_id)).map(drop)
}

impl Discovery<'_> {
    fn pause(&mut self) {
        self.is_stopped |= wait_for_stop(POLL);
    }

    fn report(&mut self, status: String) {
        let (at, last) = &self.logged;
        if now().reached(at.plus_ms(if *last == status { LOG_MS.1 } else { LOG_MS.0 })) {
            tracing::info!("waiting to join the cluster: {status}");
            self.supervisor.waits(&status);
            self.logged = (now(), status);
        }
    }

    fn locate(&mut self) -> Option<OwnAddress> {
        while !self.is_stopped {
            match self.locator.own_address() {
                Ok(own) => return Some(own),
                Err(why) => self.report(why),
            }
            self.pause();
        }
        None
    }

    /// `None` if the node is stopped, or turns out to have another address. `config` has `own`.
    fn seek(
        &mut self,
        config: NodeConfig,
        own: &OwnAddress,
        disk: DiskId,
    ) -> Result<Option<Admission>, BootError> {
        // A node that cannot start must not replace another one.
        drop(boot::hold_addresses(&config, 1, Some(own.bound))?);
        let socket = UdpSocket::bind(own.bound).map_err(BootError::of)?;
        socket.set_nonblocking(true).map_err(BootError::of)?;
        let node = config
            .origins
            .contains_key("node_id")
            .then_some(config.node_id)
            .or(self.material.certified_node());
        let peers = self.material.peers.as_deref();
        let mut seeker = Seeker::new(Start {
            cluster: config.cluster_id().map(|it| it.0),
            seeds: config.seed_addresses(),
            cluster_name: config.cluster_name,
            me: Applicant {
                disk: disk.0,
                address: own.name.clone(),
                node,
            },
            new_cluster: cluster_format::random_id().0,
        });
        let (mut round_at_ns, mut buffer) = (0, [0; DATAGRAM_BYTES_MAX + OVERHEAD_BYTES]);
        // A datagram that cannot be sent counts as lost.
        while !self.is_stopped && seeker.admission().is_none() {
            if now().reached(round_at_ns) {
                if self.locator.own_address().is_ok_and(|it| it != *own) {
                    return Ok(None);
                }
                round_at_ns = now().plus_ms(ROUND_MS);
                let (probe, leads) = seeker.next_round();
                for to in self.locator.seed_addresses().chain(leads.iter().copied()) {
                    let _ = socket.send_to(&PeerSecurity::seal(peers, &probe), to);
                }
                self.report(seeker.status());
            }
            for _ in 0..DATAGRAMS_PER_POLL {
                let Ok((length, from)) = socket.recv_from(&mut buffer) else {
                    break;
                };
                if let Some(response) = PeerSecurity::open(peers, &socket, from, &buffer[..length])
                    .and_then(|it| seeker.receive(from, &it))
                {
                    let _ = socket.send_to(&PeerSecurity::seal(peers, &response), from);
                }
            }
            self.pause();
        }
        Ok(seeker.admission().filter(|_| !self.is_stopped).cloned())
    }
}
