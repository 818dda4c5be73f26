//! Which generation a partition has at startup.
//!
//! | marks | generation | other directories |
//! |---|---|---|
//! | readable | the one that they name; what is missing of it is a hole | removed |
//! | lost | the greatest whole one | kept as `.superseded` |
//!
//! A log without other replicas also takes a greater whole generation than its marks name: nothing but
//! the mark can be missing of that swap.

use std::rc::Rc;

use highwater_base::crc::crc32c;
use highwater_base::disk::{BootDisk, DirectoryEntry, DiskError};
use highwater_base::mutants::mutant;
use highwater_base::{Epoch, GenerationId, Offset};

use super::{RecoverError, Trust, at};
use crate::batch_scan::BatchScan;
use crate::checkpoint::read_whole;
use crate::generation::manifest::{ManifestFile, PIECE_BYTES_MAX};
use crate::generation::times::{self, Times};
use crate::generation::{Manifest, generation_directory, parse_directory};
use crate::log::Log;
use crate::log_file::{LogFile, superseded_path};
use crate::{PartitionMarks, Quorum};

/// A generation to open.
#[derive(Debug)]
pub(crate) struct Found {
    pub id: GenerationId,
    pub start: Offset,
    pub manifest: Option<Rc<Manifest>>,
    /// The base offsets of files that are absent.
    pub missing: Vec<Offset>,
    pub times: Times,
}

fn list(boot: &dyn BootDisk, path: &str) -> Result<Vec<DirectoryEntry>, RecoverError> {
    match boot.list(path) {
        Err(DiskError::NotFound) => Ok(Vec::new()),
        listed => listed.map_err(at(path)),
    }
}

/// Chooses the generation, and clears the others away.
pub(super) fn find(
    boot: &mut dyn BootDisk,
    log: &Log,
    known: &PartitionMarks,
    (trust, has_peers): (Trust, bool),
) -> Result<Option<Found>, RecoverError> {
    let partition = log.directory();
    let directories = list(boot, &partition)?
        .into_iter()
        .filter(|it| it.is_directory);
    let mut ids = Vec::from_iter(directories.filter_map(|it| parse_directory(&it.name)));
    ids.sort();
    let named = known.generation.filter(|id| id.base > known.log_start);
    let is_marked = trust == Trust::Marked;
    let mut chosen = None;
    for &id in ids
        .iter()
        .rev()
        .filter(|id| Some(**id) > named && id.base > known.log_start)
    {
        if chosen.is_none() && (!is_marked || log.ends.quorum() == Quorum::OfOne) {
            chosen = load(boot, log, id, !is_marked)?.map(|manifest| (id, Some(manifest)));
        }
    }
    if let (None, Some(id)) = (&chosen, named) {
        chosen = Some((id, load(boot, log, id, true)?));
    }
    for id in ids
        .into_iter()
        .filter(|id| chosen.as_ref().is_none_or(|it| it.0 != *id))
    {
        let path = generation_directory(&partition, id);
        match is_marked {
            true => boot.remove(&path).map_err(at(&path))?,
            false => supersede(boot, &path)?,
        }
    }
    let Some((id, mut manifest)) = chosen else {
        return Ok(None);
    };
    // The mark has the start of the manifest, so a later one shows that a rebuilt manifest lacks files.
    manifest.take_if(|it| Some(id) == named && it.start > known.log_start.0 && !mutant("K17"));
    let mut start = known
        .log_start
        .max(Offset(manifest.as_ref().map_or(0, |it| it.start)));
    let mut missing = Vec::new();
    if let Some(manifest) = &manifest {
        let is_start_lost = !is_marked && !has_peers;
        missing = check_files(
            boot,
            &generation_directory(&partition, id),
            manifest,
            (&mut start, is_start_lost),
        )?;
    }
    let path = LogFile::CompactionTimes.path(&partition);
    let times = read_whole(boot, &path, times::FILE_BYTES_MAX).ok();
    let times = times.and_then(|it| Times::decode(&it)).unwrap_or_default();
    Ok(Some(Found {
        id,
        start,
        manifest: manifest.map(Rc::new),
        missing,
        times,
    }))
}

fn supersede(boot: &mut dyn BootDisk, path: &str) -> Result<(), RecoverError> {
    let mut renames = (0..).map(|taken| boot.rename(path, &superseded_path(path, taken)));
    let renamed = renames.find(|result| *result != Err(DiskError::Exists));
    renamed.unwrap_or(Ok(())).map_err(at(path))
}

/// Removes the files below the log start, and returns those after it that are absent. Where the start is
/// lost and no peer knows it, retention is taken to have removed the first files.
fn check_files(
    boot: &mut dyn BootDisk,
    directory: &str,
    manifest: &Manifest,
    (start, is_start_lost): (&mut Offset, bool),
) -> Result<Vec<Offset>, RecoverError> {
    let entries = list(boot, directory)?;
    let mut missing = Vec::new();
    for file in &manifest.files {
        let (base, next) = (Offset(file.base_offset), Offset(file.next_offset));
        let path = LogFile::Segment(base, Epoch(manifest.epoch)).path(directory);
        let is_there = entries
            .binary_search_by(|it| it.name.as_str().cmp(&path[directory.len() + 1..]))
            .is_ok();
        match (is_there, next <= *start) {
            (true, true) => boot.remove(&path).map_err(at(&path))?,
            (false, false) if is_start_lost && base <= *start && next.0 < manifest.base => {
                *start = next
            }
            (false, false) => missing.push(base),
            (true, false) | (false, true) => {}
        }
    }
    Ok(missing)
}

/// The manifest of a generation: as stored, or else rebuilt from whole files if that is wanted.
fn load(
    boot: &mut dyn BootDisk,
    log: &Log,
    id: GenerationId,
    rebuilds: bool,
) -> Result<Option<Manifest>, RecoverError> {
    let directory = generation_directory(&log.directory(), id);
    let (entries, path) = (list(boot, &directory)?, LogFile::Manifest.path(&directory));
    let size_bytes = entries
        .iter()
        .find(|it| LogFile::parse(&it.name) == Some(LogFile::Manifest))
        .map(|it| it.size_bytes);
    let stored = match size_bytes.map(|size_bytes| read_whole(boot, &path, size_bytes)) {
        Some(Err(error)) if !crate::damage::is_damage(error) => return Err(at(&path)(error)),
        read => read
            .and_then(|bytes| Manifest::decode(&bytes.ok()?))
            .filter(|it| it.id() == id),
    };
    if stored.is_some() || !rebuilds {
        return Ok(stored);
    }
    let mut rebuilt = Manifest {
        base: id.base.0,
        counter: id.counter,
        nonce: id.nonce,
        start: 0,
        epoch: 0,
        piece_bytes: PIECE_BYTES_MAX,
        has_tombstones: true,
        files: Vec::new(),
    };
    for entry in &entries {
        if let Some(LogFile::Segment(base_offset, epoch)) = LogFile::parse(&entry.name) {
            let path = format!("{directory}/{}", entry.name);
            let file = scan(boot, (&path, entry.size_bytes), (base_offset, epoch), log);
            rebuilt.files.push(file.map_err(at(&path))?);
            rebuilt.epoch = epoch.0;
        }
    }
    rebuilt.start = rebuilt.files.first().map_or(0, |it| it.base_offset);
    if !rebuilt.is_valid() {
        return Ok(None);
    }
    // A process that was killed may have written the last file without syncing it.
    if let Some(file) = rebuilt.files.last().filter(|_| !mutant("K21")) {
        let (base, epoch) = (Offset(file.base_offset), Epoch(rebuilt.epoch));
        let path = LogFile::Segment(base, epoch).path(&directory);
        boot.truncate(&path, file.size_bytes()).map_err(at(&path))?;
    }
    // On a full disk the next startup rebuilds it again.
    let _ = boot.write_whole(&path, &rebuilt.encode());
    Ok(Some(rebuilt))
}

/// Describes the valid batches at the front of a file.
fn scan(
    boot: &dyn BootDisk,
    (path, size_bytes): (&str, u64),
    (base, epoch): (Offset, Epoch),
    log: &Log,
) -> Result<ManifestFile, DiskError> {
    let (mut file, mut index) = ManifestFile::empty(base);
    let mut batches = BatchScan::new(path, size_bytes);
    while let Some((header, _)) = batches.batch_at(boot, file.end_position, epoch)?
        && header.base_offset == file.next_offset
    {
        file.note(&header, &mut index, log.config.index_interval_bytes);
    }
    file.seal(index);
    for position in (0..file.size_bytes()).step_by(PIECE_BYTES_MAX as usize) {
        let len = (file.size_bytes() - position).min(PIECE_BYTES_MAX.into());
        file.checksums
            .push(crc32c(batches.raw(boot, position, len as usize)?));
    }
    Ok(file)
}
