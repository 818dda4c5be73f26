//! The journals as a process that did not stop cleanly has left them: what belongs where in which file.
//!
//! A block counts when it is whole, of the last run, and not released. No two entries of those cover the
//! same byte, so neither their order matters nor which core has written them.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_base::disk::{BootDisk, DirectoryEntry, DiskError};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;

use super::DIRECTORY;
use super::block::{Beginning, SegmentName, decode};
use super::owner::{Owner, is_needed};
use super::targets::{Target, Targets};
use crate::batch_scan::BatchScan;
use crate::segment::HEADER_BLOCK_BYTES;
use crate::{LedgerImage, Superblock};

/// A journal that cannot be replayed.
#[derive(Debug, thiserror::Error)]
#[error(
    "the journal cannot be replayed: {path}: {error}; it may hold the only copy of acknowledged \
     records, so fix the cause and restart"
)]
pub struct JournalError {
    pub path: String,
    pub error: DiskError,
}

pub(super) fn at(path: &str) -> impl Fn(DiskError) -> JournalError + '_ {
    move |error| JournalError {
        path: path.to_owned(),
        error,
    }
}

/// Bytes of one segment, by their position.
#[derive(Debug, Default)]
pub(super) struct Patches(pub BTreeMap<u64, Vec<u8>>);

impl Patches {
    /// Those within a range of the file, cut to it.
    pub fn within(&self, range: Range<u64>) -> impl Iterator<Item = (u64, &[u8])> {
        let near = range.start.saturating_sub(BLOCK_BYTES as u64)..range.end;
        self.0.range(near).filter_map(move |(&position, bytes)| {
            let from = position.max(range.start);
            let to = (position + bytes.len() as u64).min(range.end);
            (from < to).then(|| {
                (
                    from,
                    &bytes[(from - position) as usize..(to - position) as usize],
                )
            })
        })
    }

    /// Puts them over what was read at `start`. How many bytes had been written, and were other ones.
    pub fn put_over(&self, start: u64, read: &mut [u8]) -> u64 {
        let mut differing = 0;
        for (position, bytes) in self.within(start..start + read.len() as u64) {
            let there = &mut read[(position - start) as usize..][..bytes.len()];
            let pairs = there.iter().zip(bytes);
            differing += pairs.filter(|(had, is)| **had != 0 && had != is).count() as u64;
            there.copy_from_slice(bytes);
        }
        differing
    }
}

/// What the journals have for one segment.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// Set if its file may not have been made or written yet.
    pub beginning: Option<Beginning>,
    pub patches: Patches,
}

/// See the module.
#[derive(Debug, Default)]
pub struct JournalImage {
    /// By the path of the segment.
    pub(super) files: BTreeMap<String, Target>,
    /// Journals that lack blocks of which later ones say that they were durable, and how many.
    pub damaged: Vec<(String, u64)>,
}

pub(super) fn list(boot: &dyn BootDisk, path: &str) -> Result<Vec<DirectoryEntry>, JournalError> {
    match boot.list(path) {
        Err(DiskError::NotFound) => Ok(Vec::new()),
        listed => listed.map_err(at(path)),
    }
}

impl JournalImage {
    /// Reads every journal there is.
    ///
    /// # Errors
    /// A file or directory cannot be opened. Damage is not an error.
    pub fn read(boot: &dyn BootDisk, ledgers: &LedgerImage) -> Result<JournalImage, JournalError> {
        let (mut image, mut segments) = (JournalImage::default(), BTreeMap::new());
        let owner = Owner::read(boot)?;
        if owner.is_some() && Superblock::open(boot).is_ok_and(|it| !is_needed(owner, &it)) {
            return Ok(image);
        }

        // A run replays before it claims the journal, and before it writes its ledgers.
        let claimed = owner.filter(|_| !mutant("J03")).map_or(0, |it| it.run);
        let run = claimed
            .max(ledgers.newest_run())
            .max(ledgers.checkpoint_run());
        for entry in list(boot, DIRECTORY)?.iter().filter(|it| !it.is_directory) {
            let path = format!("{DIRECTORY}/{}", entry.name);
            let mut file = BatchScan::new(&path, entry.size_bytes);
            let missing =
                read_entries(boot, &mut file, ledgers, run, &mut segments).map_err(at(&path))?;
            image
                .damaged
                .extend((missing > 0).then_some((path, missing)));
        }
        if segments.is_empty() {
            return Ok(image);
        }
        let mut targets = Targets::new(boot)?;
        for (segment, found) in segments {
            image.files.extend(targets.choose(segment, found)?);
        }
        Ok(image)
    }

    /// How many segments it has something for, and how many bytes.
    #[must_use]
    pub fn size(&self) -> (usize, u64) {
        let all = self
            .files
            .values()
            .flat_map(|target| target.patches.0.range(HEADER_BLOCK_BYTES..));
        (
            self.files.len(),
            all.map(|(_, bytes)| bytes.len() as u64).sum(),
        )
    }

    /// The files that the replay makes, and their sizes, as far as their paths begin with `prefix`.
    pub(crate) fn new_files(&self, prefix: &str) -> impl Iterator<Item = (&str, u64)> {
        self.files
            .range(prefix.to_owned()..)
            .take_while(move |(path, _)| path.starts_with(prefix))
            .filter(|(_, target)| target.is_new)
            .map(|(path, target)| (path.as_str(), target.size_bytes))
    }

    /// Makes what was read at `start` of a file what it is after the replay.
    pub(crate) fn put_over(&self, path: &str, start: u64, read: &mut [u8]) {
        if let Some(target) = self.files.get(path) {
            target.patches.put_over(start, read);
        }
    }

    /// The first position of a file from `start` on that it has something for.
    pub(crate) fn next_position(&self, path: &str, start: u64) -> Option<u64> {
        Some(
            self.files
                .get(path)?
                .patches
                .within(start..u64::MAX)
                .next()?
                .0,
        )
    }
}

/// Adds the entries of one journal; how many blocks it lacks.
fn read_entries(
    boot: &dyn BootDisk,
    file: &mut BatchScan<'_>,
    ledgers: &LedgerImage,
    run: u64,
    segments: &mut BTreeMap<SegmentName, Found>,
) -> Result<u64, DiskError> {
    let (mut blocks, mut released, mut completed) = (BTreeMap::new(), 0, 0);
    for position in (0..file.end()).step_by(BLOCK_BYTES) {
        let block = file.raw(boot, position, BLOCK_BYTES)?;
        if let Some((header, _)) = decode(block).filter(|it| it.0.run >= run || mutant("S76")) {
            let by_ledger = ledgers.journal_released(header.core, header.run);
            released = released.max(header.released).max(by_ledger);
            completed = completed.max(header.completed);
            blocks.insert(header.sequence, position);
        }
    }
    let blocks = blocks.split_off(if mutant("S73") { &0 } else { &released });
    let mut whole_upto = released.max(completed);
    for (sequence, position) in &blocks {
        whole_upto += u64::from(*sequence == whole_upto);
        let entries = decode(file.raw(boot, *position, BLOCK_BYTES)?);
        for entry in entries.into_iter().flat_map(|(_, entries)| entries) {
            let (found, position) = (
                segments.entry(entry.segment).or_default(),
                u64::from(entry.position),
            );
            if position >= HEADER_BLOCK_BYTES {
                found.patches.0.insert(position, entry.bytes.to_vec());
            } else if may_begin(entry.segment, ledgers, *sequence < whole_upto) {
                found.beginning = Beginning::of(&entry);
            }
        }
    }
    Ok(completed
        .saturating_sub(released)
        .saturating_sub(blocks.range(..completed).count() as u64))
}

/// Whether a replay may make the file of a segment. `is_whole` says that no torn write precedes its entry.
fn may_begin(segment: SegmentName, ledgers: &LedgerImage, is_whole: bool) -> bool {
    let (marks, base) = (ledgers.get(&segment.key), segment.base_offset);

    // A log starts within a segment only once that has its file. So a missing one has been deleted.
    let had_file = marks
        .is_some_and(|it| it.log_start > base || it.generation.is_some_and(|id| id.base > base));
    // After a torn write it was never acknowledged, and the segment before it may lack its end.
    let may_be_acknowledged = is_whole || marks.is_some_and(|it| it.persisted_end > base);
    (!had_file || mutant("J07")) && (may_be_acknowledged || mutant("J08"))
}
