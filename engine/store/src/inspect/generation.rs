//! The compacted part of a partition: its segments as those of any log, and its files against the manifest.

use std::cell::Cell;

use highwater_base::crc::crc32c;
use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::{Epoch, GenerationId, Offset, Timestamp};

use super::partition::{Known, verify_log};
use super::{Finding, FindingKind, NodeFacts, PartitionPlace, PartitionVerdict, VerifyHost};
use crate::PartitionMarks;
use crate::checkpoint::read_whole;
use crate::generation::times::{self, Times};
use crate::generation::{Manifest, generation_directory, parse_directory};
use crate::log_file::LogFile;
use crate::recovery::Trust;

/// A manifest; `None` when it is corrupt.
///
/// # Errors
/// The file cannot be read.
pub fn read_manifest(
    boot: &dyn BootDisk,
    path: &str,
    size_bytes: u64,
) -> Result<Option<Manifest>, DiskError> {
    Ok(Manifest::decode(&read_whole(boot, path, size_bytes)?))
}

/// When a replica reached each base; `None` when the file is corrupt.
///
/// # Errors
/// The file cannot be read.
pub fn read_compaction_times(
    boot: &dyn BootDisk,
    path: &str,
) -> Result<Option<Vec<(Offset, Timestamp)>>, DiskError> {
    Ok(Times::decode(&read_whole(boot, path, times::FILE_BYTES_MAX)?).map(|it| it.0))
}

fn manifest_in(boot: &dyn BootDisk, partition: &str, id: GenerationId) -> Option<Manifest> {
    let directory = generation_directory(partition, id);
    let entry = boot
        .list(&directory)
        .ok()?
        .into_iter()
        .find(|it| LogFile::parse(&it.name) == Some(LogFile::Manifest))?;
    read_manifest(
        boot,
        &format!("{directory}/{}", entry.name),
        entry.size_bytes,
    )
    .ok()?
    .filter(|it| it.id() == id)
}

/// The generation that counts. Reports the others.
fn choose(
    boot: &dyn BootDisk,
    partition: &str,
    live: &Known,
    host: &mut dyn VerifyHost,
) -> Option<GenerationId> {
    let entries = boot.list(partition).unwrap_or_default();
    let ids = Vec::from_iter(
        entries
            .iter()
            .filter(|it| it.is_directory)
            .filter_map(|it| parse_directory(&it.name)),
    );
    let whole = ids
        .iter()
        .copied()
        .filter(|id| !live.is_marked() && manifest_in(boot, partition, *id).is_some());
    let chosen = whole
        .chain(live.marks.generation)
        .max()
        .filter(|id| id.base > live.marks.log_start);
    for id in ids.into_iter().filter(|id| Some(*id) != chosen) {
        let detail = format!("covers the offsets below {}", id.base);
        host.finding(Finding::of(
            FindingKind::StrayGeneration,
            &generation_directory(partition, id),
            detail,
        ));
    }
    chosen
}

/// Verifies the generation, if there is one, and moves the start in `live` to its base.
pub(super) fn verify(
    boot: &dyn BootDisk,
    (place, facts): (&PartitionPlace, &NodeFacts),
    live: &mut Known,
    host: &mut dyn VerifyHost,
) -> Option<PartitionVerdict> {
    let partition = &place.directory;
    let chosen = choose(boot, partition, live, host);
    let path = LogFile::CompactionTimes.path(partition);
    if read_compaction_times(boot, &path) == Ok(None) {
        host.finding(Finding::of(
            FindingKind::TimesDamaged,
            &path,
            "the frame or its checksum does not match",
        ));
    }
    let id = chosen?;
    let (directory, manifest) = (
        generation_directory(partition, id),
        manifest_in(boot, partition, id),
    );
    let log_start = live
        .marks
        .log_start
        .max(Offset(manifest.as_ref().map_or(0, |it| it.start)));
    match &manifest {
        Some(manifest) => verify_pieces(boot, &directory, manifest, log_start, host),
        None => {
            let (path, detail) = (
                LogFile::Manifest.path(&directory),
                "it is absent, or does not match",
            );
            host.finding(Finding::of(FindingKind::ManifestDamaged, &path, detail));
        }
    }
    let mut known = live.clone();
    known.marks = PartitionMarks {
        log_start,
        persisted_end: id.base,
        ..PartitionMarks::default()
    };
    (known.durable, known.trust, known.clean_end) =
        (id.base, Cell::new(Trust::Marked), Cell::new(None));
    (known.boundaries, known.is_generation) = (Vec::new(), true);
    (live.marks.log_start, live.has_generation) = (id.base, true);
    Some(verify_log(
        boot,
        (
            &PartitionPlace {
                directory,
                ..place.clone()
            },
            facts,
        ),
        known,
        host,
    ))
}

/// Reports the first piece of each file that differs. A file that is absent is found as a gap.
fn verify_pieces(
    boot: &dyn BootDisk,
    directory: &str,
    manifest: &Manifest,
    start: Offset,
    host: &mut dyn VerifyHost,
) {
    let mut bytes = vec![0; manifest.piece_bytes as usize];
    for file in manifest.files_from(start) {
        let base = Offset(file.base_offset);
        let path = LogFile::Segment(base, Epoch(manifest.epoch)).path(directory);
        let mut pieces =
            (0..).map_while(|at: u32| manifest.piece(base, at.checked_mul(manifest.piece_bytes)?));
        let differing = pieces.find(|(piece, checksum)| {
            match boot.read(
                &path,
                piece.position.into(),
                &mut bytes[..piece.len as usize],
            ) {
                Ok(len) => len < piece.len as usize || crc32c(&bytes[..len]) != *checksum,
                Err(error) => error != DiskError::NotFound,
            }
        });
        if let Some((piece, _)) = differing {
            let detail = format!("{} bytes from position {}", piece.len, piece.position);
            host.finding(
                Finding::of(FindingKind::PieceDamaged, &path, detail).at(piece.position.into()),
            );
        }
    }
}
