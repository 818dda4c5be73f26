//! A start writes what the journals hold into the segments. Interrupted, it does the same again.
//!
//! Bytes that a segment has already are written all the same: a process that was killed may have left them
//! in the device's cache. Where the two differ the journal is right, whose block has just passed its
//! checksum.

use std::ops::Range;

use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::limits::BLOCK_BYTES;

use super::image::{JournalError, JournalImage, Patches, at};
use super::owner::{Owner, remove_files_from};
use super::targets::Target;
use crate::LedgerImage;
use crate::damage::is_damage;
use crate::segment::{block_ceil, block_floor};

/// What a replay has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    pub segments: usize,
    pub bytes: u64,
    /// Segments that had other bytes than the journal.
    pub mended: Vec<String>,
    /// See [`JournalImage::damaged`]. What the blocks held is a hole, as far as the marks know of it.
    pub damaged: Vec<(String, u64)>,
}

/// Before any log is recovered or put aside, and before any ledger is begun.
///
/// # Errors
/// The disk refuses. The journals stay then.
pub fn replay(boot: &mut dyn BootDisk, ledgers: &LedgerImage) -> Result<Replayed, JournalError> {
    let image = JournalImage::read(boot, ledgers)?;
    let mut mended = Vec::new();
    for (path, target) in &image.files {
        let Target {
            size_bytes,
            is_new,
            patches,
        } = target;
        if *is_new {
            boot.remove(path).map_err(at(path))?;
            boot.create_zeroed(path, *size_bytes).map_err(at(path))?;
        }

        let mut differing = 0;
        for blocks in touched_blocks(patches, *size_bytes) {
            differing += rewrite(boot, path, blocks, patches).map_err(at(path))?;
        }
        mended.extend((differing > 0).then(|| path.clone()));
    }

    // Blocks of unknown origin might name a future run, so their files are not used again.
    if Owner::read(boot)?.is_none() {
        remove_files_from(boot, 0)?;
    }

    let (segments, bytes) = image.size();
    Ok(Replayed {
        segments,
        bytes,
        mended,
        damaged: image.damaged,
    })
}

/// The runs of blocks that patches lie in.
fn touched_blocks(patches: &Patches, size_bytes: u64) -> Vec<Range<u64>> {
    let mut runs: Vec<Range<u64>> = Vec::new();
    for (position, bytes) in patches.within(0..size_bytes) {
        let blocks = block_floor(position)..block_ceil(position + bytes.len() as u64);
        match runs.last_mut() {
            Some(run) if blocks.start <= run.end => run.end = run.end.max(blocks.end),
            _ => runs.push(blocks),
        }
    }
    runs
}

/// How many bytes differed. A block that cannot be read stays as it is, for recovery to judge.
fn rewrite(
    boot: &mut dyn BootDisk,
    path: &str,
    blocks: Range<u64>,
    patches: &Patches,
) -> Result<u64, DiskError> {
    let mut bytes = vec![0; (blocks.end - blocks.start) as usize];
    match boot.read(path, blocks.start, &mut bytes) {
        Ok(_) => {
            let differing = patches.put_over(blocks.start, &mut bytes);
            boot.write(path, blocks.start, &bytes).map(|()| differing)
        }
        Err(error) if !is_damage(error) => Err(error),
        Err(_) if bytes.len() == BLOCK_BYTES => Ok(0),
        Err(_) => {
            let each = blocks
                .step_by(BLOCK_BYTES)
                .map(|at| at..at + BLOCK_BYTES as u64);
            each.map(|block| rewrite(boot, path, block, patches)).sum()
        }
    }
}
