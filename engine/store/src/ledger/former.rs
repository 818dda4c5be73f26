//! Clears away the files that only recovery needed.

use highwater_base::disk::BootDisk;
use highwater_base::mutants::mutant;

use super::{COPIES, LedgerError, cores_found, path_of};
use crate::checkpoint;

/// Removes what the process before this one left for recovery: the ledgers of cores that are no
/// more, whose CLEAN marks would still count, and all checkpoints, which only fit the clean stop
/// they were written at. Every core's own ledger is durable by now, every log is recovered, and no
/// core serves yet: from its first append on, what is removed here would be wrong.
///
/// # Errors
/// The disk refuses; then no core may serve.
pub fn forget_former_process(boot: &mut dyn BootDisk, cores: usize) -> Result<(), LedgerError> {
    if !mutant("S33") {
        checkpoint::remove_all(boot)?;
    }
    for core in cores_found(boot)? {
        if usize::from(core.0) < cores {
            continue;
        }
        for copy in 0..COPIES {
            for half in 0..2 {
                let path = path_of(core, copy, half);
                boot.remove(&path)
                    .map_err(|error| LedgerError { path, error })?;
            }
        }
    }
    Ok(())
}
