//! The manifest of a generation: its segment files with their indexes, and a checksum of each *piece*, the
//! unit in which replicas copy and repair them. It follows from the files alone, so recovery can rebuild
//! it.

use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{BatchHeader, GenerationId, Offset, Timestamp};

use crate::index::{IndexEntry, SparseIndex};
use crate::segment::{HEADER_BLOCK_BYTES, SEGMENT_BYTES_LIMIT, block_ceil};
use crate::sidecar::{frame, unframe};

pub(crate) const MAGIC: [u8; 8] = *b"HWMANIF1";
/// The largest piece.
pub const PIECE_BYTES_MAX: u32 = 256 << 10;
/// A generation's index has one entry for so many of a live segment's, so that a manifest stays small.
pub(crate) const INDEX_THINNING: usize = 8;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Manifest {
    pub base: i64,
    pub counter: u32,
    pub nonce: u32,
    /// The log start when it was made, or later.
    pub start: i64,
    /// Of all batches.
    pub epoch: u32,
    pub piece_bytes: u32,
    /// It may have a tombstone before its last record.
    pub has_tombstones: bool,
    /// Contiguous, up to the base.
    pub files: Vec<ManifestFile>,
}

/// One segment of a generation.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct ManifestFile {
    pub base_offset: i64,
    pub next_offset: i64,
    pub end_position: u64,
    pub max_timestamp: Timestamp,
    pub index: Vec<IndexEntry>,
    /// CRC32C of each piece, from the header block to the end of the last block.
    pub checksums: Vec<u32>,
}

/// Whole blocks of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The base offset of the file.
    pub file: Offset,
    pub position: u32,
    pub len: u32,
}

impl ManifestFile {
    /// A file without batches, and the index that [`ManifestFile::note`] fills.
    pub(crate) fn empty(base: Offset) -> (ManifestFile, SparseIndex) {
        let file = ManifestFile {
            base_offset: base.0,
            next_offset: base.0,
            end_position: HEADER_BLOCK_BYTES,
            max_timestamp: -1,
            index: Vec::new(),
            checksums: Vec::new(),
        };
        (file, SparseIndex::default())
    }

    /// Adds the next batch.
    pub(crate) fn note(
        &mut self,
        header: &BatchHeader,
        index: &mut SparseIndex,
        interval_bytes: usize,
    ) {
        let entry = IndexEntry {
            relative_offset: (header.base_offset - self.base_offset) as u32,
            position: self.end_position as u32,
            max_timestamp_before: self.max_timestamp,
        };
        index.note(entry, interval_bytes * INDEX_THINNING);
        self.end_position += header.total_bytes() as u64;
        self.next_offset = header.next_offset().0;
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
    }

    /// Takes the index after the last batch.
    pub(crate) fn seal(&mut self, mut index: SparseIndex) {
        index.seal(&[]);
        self.index = index.entries().to_vec();
    }

    /// The size of the file.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        block_ceil(self.end_position)
    }

    fn is_valid(&self, piece_bytes: u32) -> bool {
        let offsets = self.next_offset.saturating_sub(self.base_offset);
        let is_inside = |it: &IndexEntry| {
            u64::from(it.position) < self.end_position && i64::from(it.relative_offset) < offsets
        };
        let is_first = |it: &IndexEntry| {
            (u64::from(it.position), it.relative_offset) == (HEADER_BLOCK_BYTES, 0)
        };
        (1..=i64::from(u32::MAX)).contains(&offsets)
            && self.end_position <= SEGMENT_BYTES_LIMIT
            && self.checksums.len() as u64 == self.size_bytes().div_ceil(piece_bytes.into())
            && self.index.first().is_some_and(is_first)
            && self.index.iter().all(is_inside)
            && SparseIndex::from_entries(self.index.clone()).is_some()
    }
}

impl Manifest {
    /// Of which generation it is.
    #[must_use]
    pub fn id(&self) -> GenerationId {
        GenerationId {
            base: Offset(self.base),
            counter: self.counter,
            nonce: self.nonce,
        }
    }

    /// The content of its file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let payload = rkyv::to_bytes::<rkyv::rancor::Error>(self);
        frame(MAGIC, &payload.expect("serialising into memory"))
    }

    /// Reads one from a disk or a peer; `None` unless it is whole and consistent.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Manifest> {
        let payload = unframe(MAGIC, bytes)?;
        rkyv::from_bytes::<Manifest, rkyv::rancor::Error>(&payload)
            .ok()
            .filter(Manifest::is_valid)
    }

    pub(crate) fn is_valid(&self) -> bool {
        let (first, last) = (self.files.first(), self.files.last());
        (1..=PIECE_BYTES_MAX).contains(&self.piece_bytes)
            && (self.piece_bytes as usize).is_multiple_of(BLOCK_BYTES)
            && self.epoch <= i32::MAX as u32
            && self.start < self.base
            && first.is_some_and(|it| (0..=self.start).contains(&it.base_offset))
            && last.is_some_and(|it| it.next_offset == self.base)
            && self
                .files
                .windows(2)
                .all(|pair| pair[0].next_offset == pair[1].base_offset)
            && self.files.iter().all(|it| it.is_valid(self.piece_bytes))
    }

    /// The files with records from `start` on.
    #[must_use]
    pub fn files_from(&self, start: Offset) -> &[ManifestFile] {
        &self.files[self.files.partition_point(|it| it.next_offset <= start.0)..]
    }

    /// The file with this base offset.
    #[must_use]
    pub fn file(&self, base: Offset) -> Option<&ManifestFile> {
        self.files_from(base)
            .first()
            .filter(|it| it.base_offset == base.0)
    }

    /// The piece of a file that begins at a position, and its checksum.
    #[must_use]
    pub fn piece(&self, file: Offset, position: u32) -> Option<(Piece, u32)> {
        let found = self
            .file(file)
            .filter(|_| position.is_multiple_of(self.piece_bytes))?;
        let checksum = *found
            .checksums
            .get((position / self.piece_bytes) as usize)?;
        let len = self.piece_bytes.min(found.size_bytes() as u32 - position);
        Some((
            Piece {
                file,
                position,
                len,
            },
            checksum,
        ))
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    fn sample() -> Manifest {
        let file = |base_offset, next_offset| ManifestFile {
            base_offset,
            next_offset,
            end_position: 20_000,
            max_timestamp: 7,
            index: vec![IndexEntry {
                relative_offset: 0,
                position: 4096,
                max_timestamp_before: -1,
            }],
            checksums: vec![1, 2, 3],
        };
        Manifest {
            base: 90,
            counter: 2,
            nonce: 3,
            start: 10,
            epoch: 4,
            piece_bytes: 8192,
            has_tombstones: true,
            files: vec![file(0, 40), file(40, 90)],
        }
    }

    #[test]
    fn a_manifest_that_decodes_has_pieces_for_all_bytes_of_its_files() {
        assert_eq!(Manifest::decode(&sample().encode()), Some(sample()));
        let archive = unframe(MAGIC, &sample().encode()).expect("it was framed");
        let mut accepted = 0;
        for seed in 0..5_000 {
            let (mut prng, mut changed) = (Prng::new(seed), archive.to_vec());
            for _ in 0..=prng.below(3) {
                changed[prng.below(archive.len() as u64) as usize] = prng.next_u64() as u8;
            }
            let Some(manifest) = Manifest::decode(&frame(MAGIC, &changed)) else {
                continue;
            };
            accepted += 1;
            for file in manifest.files_from(Offset(manifest.start)) {
                let mut position = 0;
                while let Some((piece, _)) = manifest.piece(Offset(file.base_offset), position) {
                    position += piece.len;
                }
                assert_eq!(u64::from(position), file.size_bytes(), "seed {seed}");
            }
        }
        assert!((1..5_000).contains(&accepted), "{accepted}");
    }
}
