//! A node of a cluster keeps spares of its superblock and of `cluster.toml`, and puts them in the place of
//! damaged files. The broker does the same with its vote. Whoever calls has locked the directory.

use highwater_base::disk::BootDisk;
use highwater_store::Superblock;
use highwater_store::spare::Spare;

use crate::boot::BootError;
use crate::cluster_file::{FILE, read_text};

/// Restores what is damaged or gone and has a spare.
pub(crate) fn restore(disk: &mut dyn BootDisk) -> Result<(), BootError> {
    if Superblock::restore(disk).map_err(BootError::of)? {
        tracing::warn!("the superblock was corrupt or missing, and is restored from its spare");
    }
    if let Some(spare) = Spare::read(disk, FILE)
        && read_text(disk).as_ref() != Ok(&spare.content)
    {
        let restored = disk.write_whole(FILE, &spare.content);
        restored.map_err(|error| BootError(format!("{FILE} cannot be restored: {error}")))?;
        tracing::warn!(
            "{FILE} was changed or missing, and is restored from its spare; to change it on \
             purpose, remove {} as well",
            Spare::path_of(FILE)
        );
    }
    Ok(())
}

/// A run is about to serve. It does so without spares, too: its disk may be full.
pub(crate) fn keep(disk: &mut dyn BootDisk, superblock: &Superblock) {
    let mut kept = superblock.keep_spare(disk);
    if Spare::read(disk, FILE).is_none() {
        let run = superblock.served_run;
        let spare = read_text(disk).map(|content| Spare { run, content });
        kept = kept.and(spare.and_then(|spare| spare.write(disk, FILE)));
    }
    if let Err(error) = kept {
        tracing::warn!(%error, "cannot write the spares; the next startup retries");
    }
}
