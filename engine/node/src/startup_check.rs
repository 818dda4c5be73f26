//! `highwater serve --check`: the checks of a startup that can run beside a node. They write nothing, open
//! no port and send no request.

use std::path::Path;

use highwater_meta::config::NodeConfig;
use highwater_meta::config::cluster::peer_address;

use crate::boot::{self, BootError};
use crate::known_directories::KnownDirectories;
use crate::security::Material;
use crate::{bucket, configuration, discovery, journal_dir, ops, protections_file, serve};

/// Checks the settings, the files that they name, and whether they fit this machine and the data directory.
///
/// # Errors
/// The error that would stop the node at startup.
pub fn check(config: &NodeConfig) -> Result<(), BootError> {
    let directories = KnownDirectories::new(config);
    let (config, _) = serve::fit_machine(config)?;
    let material = Material::load(&config).map_err(BootError)?;
    protections_file::check(&config)?;
    if config.seeds.is_empty() {
        directories.check(&config)?;
    } else {
        discovery::check(&config, &directories)?;
    }

    if !config.seeds.is_empty() || config.cluster_id().is_some() {
        serve::reject_direct_ports(&config)?;
        // Otherwise the node learns its id from its directory or its cluster.
        if config.origins.contains_key("node_id") {
            material.check_member(&config).map_err(BootError)?;
        }
    }

    // The node's own name may not resolve while it is down.
    let for_nodes = peer_address(&config.peer_address).and_then(|it| configuration::resolve(&it));
    boot::listener_addresses(&config, for_nodes)?;
    configuration::ops_address(&config).map_err(BootError::of)?;

    let journal = &config.journal_dir;
    if !journal.is_empty() {
        journal_dir::new_target(Path::new(journal), &config.data_dir)
            .map_err(|error| BootError(format!("journal_dir = {journal:?}: {error}")))?;
    }

    if !config.tier_url.is_empty() {
        bucket::open(&config).map_err(BootError)?;
    }
    for name in config.bucket.keys() {
        bucket::open_named(&config, name)?;
    }
    ops::decoder(&config).map_err(BootError)?;
    Ok(())
}
