//! The journal's directory and its device, if they are not those of the data directory.

use std::error::Error;
use std::path::Path;

use highwater_meta::config::NodeConfig;
use highwater_reactor::probe_disk;
use highwater_store::journal::DIRECTORY;

use super::{Check, advice, check_barrier, check_filesystem, check_flushes, ok, problem};
use crate::configuration::nearest_existing;
use crate::journal_dir;

/// Checks `journal_dir`, or else the link that the data directory has.
pub(super) fn checks(config: &NodeConfig, data_dir: &Path, cores: usize) -> Vec<Check> {
    let link = data_dir.join(DIRECTORY);
    let path = match config.journal_dir.as_str() {
        "" if !link.is_symlink() => return Vec::new(),
        "" => &link,
        configured => Path::new(configured),
    };

    let needed_bytes = config.journal_bytes.saturating_mul(cores as u64);
    examine(path, data_dir, needed_bytes).unwrap_or_else(|error| {
        let found = format!("{}: {error}", path.display());
        vec![problem(
            "journal directory",
            found,
            "change it as described; `serve` rejects the directory",
        )]
    })
}

fn examine(path: &Path, data_dir: &Path, needed_bytes: u64) -> Result<Vec<Check>, Box<dyn Error>> {
    journal_dir::new_target(path, data_dir)?;
    let probe = probe_disk(path)?;
    // Another check reports a data directory that cannot be probed.
    if let Ok(data) = probe_disk(nearest_existing(data_dir)) {
        journal_dir::require_direct_io(&probe, &data)?;
    }

    let usable_bytes = journal_dir::usable_bytes(path)?;
    let found = format!(
        "{}: needs {} MiB and has {}",
        path.display(),
        needed_bytes >> 20,
        usable_bytes >> 20
    );
    let space = match usable_bytes < needed_bytes {
        true => advice(
            "journal directory",
            found,
            "free space there, or lower journal_bytes",
        ),
        false => ok("journal directory", found),
    };

    let named = |check, result| Check { check, ..result };
    let mut checks = vec![
        space,
        named("journal filesystem", check_filesystem(&probe)),
        named("journal flushes", check_flushes(&probe)),
        named("journal barrier", check_barrier(&probe)),
    ];
    if probe.device.rotational {
        checks.push(advice(
            "journal disk kind",
            "rotating",
            "use a solid-state drive",
        ));
    }
    Ok(checks)
}
