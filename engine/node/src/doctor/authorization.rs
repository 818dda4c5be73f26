//! Compares the authorization mode of a configuration file with the metadata on the node's disk.

use highwater_reactor::OsBootDisk;
use highwater_store::Superblock;

use super::{Check, DoctorArgs, advice, ok};
use crate::stored_metadata::StoredMetadata;

/// `None` if neither `--data-dir` nor the file names a directory that a node has used.
pub(super) fn check(args: &DoctorArgs) -> Option<Check> {
    let config = args
        .config
        .as_deref()
        .and_then(|it| crate::configuration::load(Some(it), &[]).ok());
    let mut directories = [&args.data_dir]
        .into_iter()
        .chain(config.iter().map(|it| &it.data_dir));
    let mut image = directories.find_map(|path| {
        let disk = OsBootDisk::new(path, false);
        Some(StoredMetadata::read(&disk, Superblock::open(&disk).ok()?.node_id).image)
    })?;
    if let Some(config) = &config {
        image.configure_node(config);
    }
    let found = format!("the mode is {}", image.security.mode.name());
    match image.mode_conflict() {
        Some(conflict) => Some(advice("authorization", found, &conflict)),
        // A standalone node does not store the mode of its file.
        None => config.as_ref().map(|_| ok("authorization", found)),
    }
}
