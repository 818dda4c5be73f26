//! One segment: the 4 KiB header block at the front of its file, and what the
//! store remembers of it while running.
//!
//! A segment holds one run of batches of one epoch, back to back after the header block. Its file
//! is reserved in full before the first batch. Files with old contents are never recycled: a batch of a
//! previous life has a valid CRC and may even fit the offsets, and after a torn write it could be taken
//! for live.
//!
//! The header repeats what the file name and the neighbours say; it can be rewritten from them.

use highwater_base::crc::crc32c;
use highwater_base::disk::FileId;
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::zeros::is_zero;
use highwater_base::{AlignedBuffer, ClusterId, Epoch, Offset, PartitionIndex, Timestamp, TopicId};

use crate::index::SparseIndex;
use crate::unchecked::Unchecked;

/// Where the partitions are in a data directory.
pub const TOPICS_DIRECTORY: &str = "topics";
/// Bytes of the header block; the first batch starts here.
pub const HEADER_BLOCK_BYTES: u64 = BLOCK_BYTES as u64;
/// Largest segment file: positions inside it are kept in 32 bits.
pub const SEGMENT_BYTES_LIMIT: u64 = u32::MAX as u64 + 1 - HEADER_BLOCK_BYTES;
/// Version of the segment layout.
pub const FORMAT_VERSION: u32 = 1;
/// `prev_epoch` of a segment that has no predecessor.
pub const NO_PREVIOUS_EPOCH: Epoch = Epoch(u32::MAX);

const MAGIC: &[u8; 8] = b"HWSEGMNT";
const CRC_AT: usize = BLOCK_BYTES - 4;

/// The facts in a segment's header block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    pub cluster_id: ClusterId,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub epoch: Epoch,
    pub base_offset: Offset,
    /// Epoch of the segment before it, or [`NO_PREVIOUS_EPOCH`].
    pub prev_epoch: Epoch,
    /// Where the log before it ended: equal to `base_offset` unless data is missing between.
    pub prev_end: Offset,
}

/// Why a block is not a segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SegmentHeaderError {
    /// Every byte is zero: reserved, never written.
    #[error("segment header is blank")]
    Blank,
    /// Not a header, a damaged one, or cut short.
    #[error("segment header magic or checksum does not match")]
    Damaged,
    /// A layout this program does not know.
    #[error("segment format version is {0}, only {FORMAT_VERSION} is supported")]
    Version(u32),
}

impl SegmentHeader {
    /// Writes the header into `block`, which is [`HEADER_BLOCK_BYTES`] long.
    pub fn encode(&self, block: &mut [u8]) {
        assert_eq!(block.len(), BLOCK_BYTES, "a header fills one block");
        block.fill(0);
        block[0..8].copy_from_slice(MAGIC);
        block[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        block[12..28].copy_from_slice(&self.cluster_id.0);
        block[28..44].copy_from_slice(&self.topic_id.0);
        block[44..48].copy_from_slice(&self.partition.0.to_le_bytes());
        block[48..52].copy_from_slice(&self.epoch.0.to_le_bytes());
        block[52..60].copy_from_slice(&self.base_offset.0.to_le_bytes());
        block[60..64].copy_from_slice(&self.prev_epoch.0.to_le_bytes());
        block[64..72].copy_from_slice(&self.prev_end.0.to_le_bytes());
        let crc = crc32c(&block[..CRC_AT]);
        block[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
    }

    /// Reads a header block.
    ///
    /// # Errors
    /// [`SegmentHeaderError`]; a short block is `Damaged`.
    pub fn decode(block: &[u8]) -> Result<SegmentHeader, SegmentHeaderError> {
        if block.len() != BLOCK_BYTES {
            return Err(SegmentHeaderError::Damaged);
        }
        if is_zero(block) {
            return Err(SegmentHeaderError::Blank);
        }
        let u32_at = |at: usize| u32::from_le_bytes(array(block, at));
        let i64_at = |at: usize| i64::from_le_bytes(array(block, at));
        if &block[0..8] != MAGIC || crc32c(&block[..CRC_AT]) != u32_at(CRC_AT) {
            return Err(SegmentHeaderError::Damaged);
        }
        if u32_at(8) != FORMAT_VERSION {
            return Err(SegmentHeaderError::Version(u32_at(8)));
        }
        Ok(SegmentHeader {
            cluster_id: ClusterId(array(block, 12)),
            topic_id: TopicId(array(block, 28)),
            partition: PartitionIndex(u32_at(44) as i32),
            epoch: Epoch(u32_at(48)),
            base_offset: Offset(i64_at(52)),
            prev_epoch: Epoch(u32_at(60)),
            prev_end: Offset(i64_at(64)),
        })
    }
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

/// Directory of a partition, relative to the data directory.
#[must_use]
pub fn partition_directory(topic: &str, topic_id: TopicId, partition: PartitionIndex) -> String {
    format!("{TOPICS_DIRECTORY}/{topic}/{topic_id}/{}", partition.0)
}

/// Whether the file behind a segment can be written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileState {
    /// No request for it was made yet.
    Absent,
    /// A `Create` is under way.
    Creating,
    /// Exists with its full size.
    Ready,
}

/// What the file of a segment is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    /// By its segment, for good.
    Final,
    /// `prepared-{n}.log`
    Prepared(u32),
    /// Still that; the rename to its final name is under way.
    Renaming(u32),
}

/// The file of a segment.
#[derive(Clone, Debug)]
pub(crate) struct SegmentFile {
    pub file: FileId,
    pub state: FileState,
    pub naming: Naming,
    pub size_bytes: u64,
}

impl SegmentFile {
    pub fn absent(file: FileId, size_bytes: u64) -> SegmentFile {
        SegmentFile {
            file,
            state: FileState::Absent,
            naming: Naming::Final,
            size_bytes,
        }
    }
}

/// How far a segment is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It takes appends.
    Active,
    /// It took its last one: the next append seals it and begins a new segment.
    Closing,
    /// Its index is to be saved, and its file to be given its final size.
    Sealed,
    Finalized,
}

/// One segment of a log.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub base_offset: Offset,
    pub epoch: Epoch,
    pub file: SegmentFile,
    /// Where the next batch goes: header block and all batches appended so far.
    pub end_position: u64,
    pub next_offset: Offset,
    /// Largest timestamp of the first batch, negative without one: `segment.ms` counts from it.
    pub first_timestamp: Timestamp,
    /// Largest timestamp of its batches, -1 when none has one.
    pub max_timestamp: Timestamp,
    /// When this process began or recovered it: `segment.ms` counts from it where the first batch has
    /// no time.
    pub opened_ms: Timestamp,
    /// When it last took an append: its age where no record has a time.
    pub last_append_ms: Timestamp,
    pub index: SparseIndex,
    /// Where holes begin: the position and offset after the last whole batch before each.
    pub hole_positions: Vec<(u64, Offset)>,
    /// What is to be checked before it is sent.
    pub unchecked: Unchecked,
    pub stage: Stage,
}

/// What the host may know of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base_offset: Offset,
    pub next_offset: Offset,
    pub epoch: Epoch,
    /// Bytes of batches, without the header block.
    pub data_bytes: u64,
    /// Bytes reserved on disk.
    pub size_bytes: u64,
    /// Largest timestamp of its batches, -1 when it has none.
    pub max_timestamp: Timestamp,
    pub file: FileId,
}

impl Segment {
    /// One without batches.
    pub fn empty(
        (base_offset, epoch): (Offset, Epoch),
        file: SegmentFile,
        index: SparseIndex,
        stage: Stage,
    ) -> Segment {
        Segment {
            base_offset,
            epoch,
            file,
            end_position: HEADER_BLOCK_BYTES,
            next_offset: base_offset,
            first_timestamp: -1,
            max_timestamp: -1,
            opened_ms: -1,
            last_append_ms: -1,
            index,
            hole_positions: Vec::new(),
            unchecked: Unchecked::default(),
            stage,
        }
    }

    /// Bytes of batches.
    pub fn data_bytes(&self) -> u64 {
        self.end_position - HEADER_BLOCK_BYTES
    }

    /// What `retention.ms` counts from: the time of its youngest record, or else of the last append.
    pub fn youngest_ms(&self) -> Timestamp {
        match self.max_timestamp {
            0.. => self.max_timestamp,
            _ => self.last_append_ms,
        }
    }

    /// What `segment.ms` is held against when a batch of this largest timestamp comes: how much
    /// younger it is than the first one, or how long the segment has been open.
    pub fn age_for_roll_ms(&self, now_ms: i64, incoming: Timestamp) -> i64 {
        match self.first_timestamp {
            0.. => incoming.saturating_sub(self.first_timestamp),
            _ => now_ms.saturating_sub(self.opened_ms),
        }
    }

    /// Whether it is sealed, and finalized or about to be.
    pub fn is_sealed(&self) -> bool {
        matches!(self.stage, Stage::Sealed | Stage::Finalized)
    }

    /// Whether nothing is under way or left to do for its file.
    pub fn is_finished(&self) -> bool {
        self.stage == Stage::Finalized && self.file.naming == Naming::Final
    }

    pub fn info(&self) -> SegmentInfo {
        SegmentInfo {
            base_offset: self.base_offset,
            next_offset: self.next_offset,
            epoch: self.epoch,
            data_bytes: self.data_bytes(),
            size_bytes: self.file.size_bytes,
            max_timestamp: self.max_timestamp,
            file: self.file.file,
        }
    }
}

/// What a file that is made ahead begins with.
pub(crate) fn blank_block() -> AlignedBuffer {
    let blank = AlignedBuffer::with_capacity(BLOCK_BYTES);
    blank.append_with(BLOCK_BYTES, |block| block.fill(0));
    blank
}

/// The start of the block that `position` lies in.
pub(crate) fn block_floor(position: u64) -> u64 {
    position - position % BLOCK_BYTES as u64
}

/// The end of the last block that bytes before `position` touch.
pub(crate) fn block_ceil(position: u64) -> u64 {
    position.next_multiple_of(BLOCK_BYTES as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> SegmentHeader {
        SegmentHeader {
            cluster_id: ClusterId([1; 16]),
            topic_id: TopicId([2; 16]),
            partition: PartitionIndex(3),
            epoch: Epoch(4),
            base_offset: Offset(5),
            prev_epoch: Epoch(3),
            prev_end: Offset(5),
        }
    }

    #[test]
    fn header_round_trips_and_every_bit_is_covered() {
        let mut block = vec![0xff; BLOCK_BYTES];
        header().encode(&mut block);
        assert_eq!(SegmentHeader::decode(&block), Ok(header()));
        for at in 0..BLOCK_BYTES {
            let mut bad = block.clone();
            bad[at] ^= 1;
            assert!(SegmentHeader::decode(&bad).is_err(), "flip at {at} passed");
        }
        assert_eq!(
            SegmentHeader::decode(&vec![0; BLOCK_BYTES]),
            Err(SegmentHeaderError::Blank)
        );
        assert_eq!(
            SegmentHeader::decode(&block[..100]),
            Err(SegmentHeaderError::Damaged)
        );
    }
}
