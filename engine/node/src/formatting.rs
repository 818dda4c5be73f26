//! Opens the superblock of a data directory, or formats a directory that is empty.
//!
//! A directory in which a node has run is never formatted over: without its superblock it is refused,
//! and so is a directory that holds anything else.

use std::path::Path;

use highwater_base::disk::BootDisk;
use highwater_base::{ClusterId, DiskId, NodeId};
use highwater_reactor::OsBootDisk;
use highwater_store::{Superblock, SuperblockError};

use crate::boot::BootError;

/// Opens the superblock, or formats an empty directory.
///
/// # Errors
/// A directory of something else, of a newer format, or with a damaged superblock.
pub fn open_superblock(
    boot: &mut OsBootDisk,
    data_dir: &Path,
    node_id: i32,
) -> Result<Superblock, BootError> {
    match Superblock::open(boot) {
        Ok(superblock) => {
            if superblock.node_id != NodeId(node_id) {
                return Err(BootError(format!(
                    "{} belongs to node_id {}, the configuration says {node_id}; set node_id = {} \
                     or choose another data_dir",
                    data_dir.display(),
                    superblock.node_id.0,
                    superblock.node_id.0
                )));
            }
            Ok(superblock)
        }
        Err(SuperblockError::Absent) => format_directory(boot, data_dir, node_id),
        Err(error) => Err(BootError(format!("{}: {error}", data_dir.display()))),
    }
}

/// What is in a directory before it is formatted, or when that was interrupted. The superblock is
/// known to be blank by then.
fn is_left_by_formatting(name: &str) -> bool {
    matches!(
        name,
        "lock"
            | "lost+found"
            | "superblock"
            | crate::dev::BUCKET_DIRECTORY
            | crate::console_token::FILE
    ) || name.starts_with(crate::cluster_file::FILE)
        || name.starts_with(crate::discovery::DISK_ID_FILE)
        || name.starts_with(highwater_reactor::DIRECT_IO_PROBE_PREFIX)
}

/// Directories that only a node makes, and only below a superblock.
const OF_A_NODE: [&str; 6] = [
    "topics",
    "marks",
    "checkpoint",
    "quarantine",
    "scrub",
    "spare",
];

fn format_directory(
    boot: &mut OsBootDisk,
    data_dir: &Path,
    node_id: i32,
) -> Result<Superblock, BootError> {
    require_empty(boot, data_dir)?;
    let cluster_id = ClusterId(highwater_reactor::random_bytes());
    format(boot, data_dir, cluster_id, node_id, None)
}

/// Writes the superblock of an empty directory.
///
/// # Errors
/// The disk refuses.
pub fn format(
    boot: &mut OsBootDisk,
    data_dir: &Path,
    cluster_id: ClusterId,
    node_id: i32,
    disk_id: Option<DiskId>,
) -> Result<Superblock, BootError> {
    let disk_id = disk_id.unwrap_or_else(|| DiskId(highwater_reactor::random_bytes()));
    Superblock::format(boot, cluster_id, NodeId(node_id), disk_id)
        .map_err(|error| BootError(format!("cannot format {}: {error}", data_dir.display())))
}

/// A directory may be formatted when nothing is in it.
///
/// # Errors
/// It is that of a node, or of something else.
pub fn require_empty(boot: &OsBootDisk, data_dir: &Path) -> Result<(), BootError> {
    if !matches!(Superblock::open(boot), Err(SuperblockError::Absent)) {
        return Err(BootError(format!(
            "{} belongs to a node already; choose an empty or new directory",
            data_dir.display()
        )));
    }
    let entries = boot.list("").map_err(BootError::of)?;
    let mut foreign = entries
        .iter()
        .filter(|entry| !is_left_by_formatting(&entry.name))
        // An operator may have mounted or linked it already.
        .filter(|entry| entry.name != highwater_store::journal::DIRECTORY);
    let ours = foreign
        .clone()
        .find(|entry| OF_A_NODE.contains(&entry.name.as_str()));
    if let Some(entry) = ours {
        return Err(BootError(format!(
            "the superblock of {} is missing or blank, but {}/ exists, so a node has run here. On \
             a standalone node, restore the file \"superblock\" from a backup of this directory, \
             or move the directory away to start empty; on a cluster member, replace the disk \
             (docs/operations.md)",
            data_dir.display(),
            entry.name
        )));
    }
    if let Some(entry) = foreign.next() {
        return Err(BootError(format!(
            "{} holds {:?} but no superblock, so it is not a Highwater data directory; choose an \
             empty or new directory as data_dir",
            data_dir.display(),
            entry.name
        )));
    }
    Ok(())
}
