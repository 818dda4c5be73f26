//! Whose journal it is. The name of an empty file says which node has claimed it last, and in which run.
//!
//! A startup checks the owner, replays, and claims the journal for its own run. That voids all blocks, so
//! the files stay without being zeroed again. A rename needs no space, and a name has no bytes that decay.

use std::error::Error;

use highwater_base::disk::{BootDisk, DirectoryEntry};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::{ClusterId, CoreId, NodeId};

use super::DIRECTORY;
use super::block::decode;
use super::image::{JournalError, at, list};
use super::ring::FIRST_SEQUENCE;
use crate::files::core_of;
use crate::superblock::JOURNAL_VERSION;
use crate::{LedgerImage, Superblock};

/// The node and the run that may write to a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub cluster_id: ClusterId,
    pub node_id: NodeId,
    pub run: u64,
}

/// Why a journal does not belong to a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("it is missing, incomplete or an old copy, and run {run} did not stop cleanly")]
    Lost { run: u64 },
    #[error("it belongs to node {} of cluster {}", .0.node_id.0, .0.cluster_id)]
    Foreign(Owner),
    #[error("it belongs to run {run} of this node, which is newer than the superblock")]
    Newer { run: u64 },
}

impl Owner {
    /// The node of a superblock, in one of its runs.
    #[must_use]
    pub fn of(superblock: &Superblock, run: u64) -> Owner {
        Owner {
            cluster_id: superblock.cluster_id,
            node_id: superblock.node_id,
            run,
        }
    }

    /// Reads the name of an owner's file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Owner> {
        let mut parts = name.strip_prefix("owner-")?.splitn(3, '-');
        Some(Owner {
            node_id: NodeId(parts.next()?.parse().ok()?),
            run: parts.next()?.parse().ok()?,
            cluster_id: ClusterId::parse(parts.next()?)?,
        })
    }

    fn path(&self) -> String {
        format!(
            "{DIRECTORY}/owner-{}-{}-{}",
            self.node_id.0, self.run, self.cluster_id
        )
    }

    /// The newest owner. A journal of an earlier release has none.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn read(boot: &dyn BootDisk) -> Result<Option<Owner>, JournalError> {
        let entries = list(boot, DIRECTORY)?;
        Ok(entries
            .iter()
            .filter_map(|it| Owner::parse(&it.name))
            .max_by_key(|it| it.run))
    }

    /// Takes over a journal that has been replayed, and removes the files of cores that no longer exist.
    /// The superblock has to know the run already.
    ///
    /// # Errors
    /// The disk fails.
    pub fn claim(&self, boot: &mut dyn BootDisk, cores: usize) -> Result<(), JournalError> {
        let path = self.path();
        match Owner::read(boot)? {
            Some(former) if former == *self => Ok(()),
            Some(former) => boot.rename(&former.path(), &path),
            None => boot.create_zeroed(&path, 0),
        }
        .map_err(at(&path))?;
        remove_files_from(boot, cores)
    }
}

/// Removes the files of the cores from `first` on.
pub(super) fn remove_files_from(boot: &mut dyn BootDisk, first: usize) -> Result<(), JournalError> {
    for entry in list(boot, DIRECTORY)? {
        if core_of(&entry.name).is_some_and(|core| usize::from(core) >= first) {
            let path = format!("{DIRECTORY}/{}", entry.name);
            boot.remove(&path).map_err(at(&path))?;
        }
    }
    Ok(())
}

/// Whether a journal may hold records that no segment has.
#[must_use]
pub fn is_needed(owner: Option<Owner>, superblock: &Superblock) -> bool {
    // A superblock that does not know the owner's run may be an old copy.
    !superblock.clean_shutdown || owner.is_some_and(|it| it.run > superblock.served_run)
}

/// Why a startup must not replay and claim the journal: that could lose records, also another node's.
///
/// # Errors
/// The directory cannot be listed.
pub fn find_mismatch(
    boot: &dyn BootDisk,
    superblock: &Superblock,
    ledgers: &LedgerImage,
) -> Result<Option<Mismatch>, JournalError> {
    let (owner, run) = (Owner::read(boot)?, superblock.served_run);
    let is_required = superblock.journal_version > 0;
    if let Some(owner) = owner.filter(|_| !mutant("J01")) {
        if owner != Owner::of(superblock, owner.run) {
            return Ok(Some(Mismatch::Foreign(owner)));
        }
        // Only an interrupted startup has claimed without serving. Offline tools raise the sequence too.
        let known = if superblock.clean_shutdown || is_required {
            run
        } else {
            superblock.sequence
        };
        if owner.run > known.max(ledgers.newest_run()) {
            return Ok(Some(Mismatch::Newer { run: owner.run }));
        }
    }

    let entries = list(boot, DIRECTORY)?;
    let is_incomplete = |core: u16| {
        let file = entries.iter().find(|it| core_of(&it.name) == Some(core));
        let Some(file) = file else {
            return ledgers.journal_released(CoreId(core), run) >= FIRST_SEQUENCE;
        };
        let last = ledgers.last_journal_block(CoreId(core), run);
        last.is_some_and(|last| precedes(boot, file, (run, last))) && !mutant("J19")
    };
    let is_lost = owner.is_none_or(|it| {
        it.run < run || it.run == run && (0..superblock.served_cores).any(is_incomplete)
    });
    Ok((is_required && is_lost && !mutant("J02")).then_some(Mismatch::Lost { run }))
}

/// Whether a file was copied before it got the block with this run and sequence. A block that is corrupt or
/// unreadable says nothing about that; it becomes a hole.
fn precedes(boot: &dyn BootDisk, file: &DirectoryEntry, wanted: (u64, u64)) -> bool {
    let Some(place) = wanted.1.checked_rem(file.size_bytes / BLOCK_BYTES as u64) else {
        return true;
    };
    let (path, mut block) = (format!("{DIRECTORY}/{}", file.name), [0; BLOCK_BYTES]);
    if boot
        .read(&path, place * BLOCK_BYTES as u64, &mut block)
        .is_err()
    {
        return false;
    }

    match decode(&block) {
        Some((header, _)) => (header.run, header.sequence) < wanted,
        None => block == [0; BLOCK_BYTES],
    }
}

/// Begins a run after the replay, and returns its number. `superblock` is ready for
/// [`Superblock::mark_serving`] afterwards. `cores` is 0 for a run without a journal.
///
/// # Errors
/// The disk fails.
pub fn begin_run(
    boot: &mut dyn BootDisk,
    superblock: &mut Superblock,
    ledgers: &mut LedgerImage,
    cores: usize,
) -> Result<u64, Box<dyn Error>> {
    superblock.journal_version = 0;
    let run = superblock.mark_running(boot, ledgers.newest_run())?;
    ledgers.begin_run(run);

    Owner::of(superblock, run).claim(boot, cores)?;
    if cores > 0 {
        superblock.journal_version = JOURNAL_VERSION;
    }
    Ok(run)
}
