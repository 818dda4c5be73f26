//! `cluster.toml`, which makes a data directory that of a member. Only `cluster recover` changes it.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;

use highwater_base::disk::{BootDisk, DiskError};
use highwater_gossip::discovery::Voter;
use highwater_reactor::OsBootDisk;
use highwater_store::spare::{CONTENT_BYTES_MAX, Spare};
use serde::{Deserialize, Serialize};

use crate::boot::BootError;

pub(crate) const FILE: &str = "cluster.toml";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFile {
    /// The `cluster_name` with which the node found its cluster.
    pub name: Option<String>,
    /// Where this node listens for the others, if it is none of the voters.
    pub address: Option<String>,
    pub voters: Vec<Voter>,
}

/// The bytes of the file.
pub(crate) fn read_text(disk: &dyn BootDisk) -> Result<Vec<u8>, DiskError> {
    let mut bytes = vec![0; CONTENT_BYTES_MAX];
    let got = disk.read(FILE, 0, &mut bytes)?;
    bytes.truncate(got);
    Ok(bytes)
}

impl ClusterFile {
    /// The file of a directory; `None` for a standalone node.
    ///
    /// # Errors
    /// It cannot be read, or is not what was written.
    pub fn read(disk: &OsBootDisk, data_dir: &Path) -> Result<Option<ClusterFile>, BootError> {
        let path = data_dir.join(FILE);
        let unreadable = |why: String| {
            BootError(format!(
                "{} cannot be read: {why}; its voters are the same on every node of the cluster, \
                 so copy it from another one (a node that is not a voter also has its own \
                 `address` at the top)",
                path.display()
            ))
        };
        // Only the spare has a checksum.
        let bytes = match Spare::read(disk, FILE)
            .map_or_else(|| read_text(disk), |spare| Ok(spare.content))
        {
            Err(DiskError::NotFound) => return Ok(None),
            got => got.map_err(|error| unreadable(error.to_string()))?,
        };
        let text =
            highwater_base::text::decode(&bytes).map_err(|error| unreadable(error.to_string()))?;
        let file = toml::from_str(&text).map_err(|error| unreadable(error.message().to_owned()))?;
        Ok(Some(file))
    }

    /// Writes the file, or replaces it.
    pub(crate) fn write(&self, disk: &mut dyn BootDisk) -> Result<(), DiskError> {
        // The spare overrides the file. The next startup writes a new one.
        if Spare::read(disk, FILE).is_some() {
            disk.remove(&Spare::path_of(FILE))?;
        }
        let text = toml::to_string(self).expect("it is data");
        disk.write_whole(
            FILE,
            format!("# Written when this directory was formatted.\n\n{text}").as_bytes(),
        )
    }

    pub(crate) fn own_address(&self, node_id: i32) -> Result<&str, BootError> {
        let voter = self.voters.iter().find(|voter| voter.node_id == node_id);
        let address = voter.map(|voter| &voter.address).or(self.address.as_ref());
        address.map(String::as_str).ok_or_else(|| {
            BootError(format!(
                "{FILE} belongs to another node: {node_id} is not a voter, and the file has no \
                 `address` for it"
            ))
        })
    }
}

pub(crate) fn resolve(address: &str, node_id: i32) -> Result<SocketAddr, BootError> {
    let mut found = address.to_socket_addrs().ok().into_iter().flatten();
    found.next().ok_or_else(|| {
        BootError(format!(
            "{FILE} has {address:?} as the address of node {node_id}, which does not resolve"
        ))
    })
}
