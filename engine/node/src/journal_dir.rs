//! Where a node's journal is, and whether the node may use it.

use std::path::Path;

use highwater_meta::config::NodeConfig;
use highwater_reactor::OsBootDisk;
use highwater_store::journal::{self, DIRECTORY, Mismatch, Owner};
use highwater_store::{LedgerImage, Superblock};

use crate::boot::BootError;

/// Whether the journal of a data directory may hold records that no segment has.
pub(crate) fn is_needed(data_dir: &Path) -> bool {
    let disk = OsBootDisk::new(data_dir, false);
    match (Owner::read(&disk), Superblock::open(&disk)) {
        (Ok(owner), Ok(superblock)) => journal::is_needed(owner, &superblock),
        _ => data_dir.join(DIRECTORY).exists(),
    }
}

/// Rejects a journal that is missing or foreign, before the startup changes any log.
pub(crate) fn check_owner(
    config: &NodeConfig,
    boot: &OsBootDisk,
    superblock: &Superblock,
    ledgers: &LedgerImage,
) -> Result<(), BootError> {
    let owner = Owner::read(boot).map_err(BootError::of)?;
    let Err(mismatch) = journal::check_owner(owner, superblock, ledgers) else {
        return Ok(());
    };

    let remedy = match mismatch {
        Mismatch::Lost { run } if run == config.accept_lost_journal => {
            tracing::error!(
                run,
                "starting without the journal: records that only it held are lost"
            );
            return Ok(());
        }
        Mismatch::Lost { run } => format!(
            "It may hold the only copy of acknowledged records, so mount its device or put its files \
             back. If it is lost for good, start once with --set accept_lost_journal={run}"
        ),
        Mismatch::Foreign(_) | Mismatch::Newer { .. } => {
            "Give this node its own journal, or empty the \
            directory if no other data directory needs it"
                .to_owned()
        }
    };
    let path = config.data_dir.join(DIRECTORY);
    let path = path.canonicalize().unwrap_or(path);
    Err(BootError(format!(
        "cannot use the journal in {}: {mismatch}. {remedy}",
        path.display()
    )))
}
