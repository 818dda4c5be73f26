//! The small files beside the log: segment index, producer snapshot, checkpoint. Each is a 16-byte
//! frame {magic, CRC32C, length} around an rkyv archive, and is validated before anything in it is
//! believed. All of them can be rebuilt from the segments.

mod encoder;

use highwater_base::crc::{Crc32c, crc32c};
use highwater_base::{Offset, Timestamp};
use rkyv::util::AlignedVec;

pub(crate) use self::encoder::ProducersEncoder;
use crate::index::{IndexEntry, SparseIndex};
use crate::producer_state::{Producer, ProducerTable};
use crate::segment::Segment;
use crate::transactions::{Omitted, Transactions, TransactionsImage};

const FRAME_BYTES: usize = 16;
/// Tells our files from others and names what is in them.
pub(crate) const INDEX_MAGIC: [u8; 8] = *b"HWINDEX2";
pub(crate) const PRODUCERS_MAGIC: [u8; 8] = *b"HWPRODS2";
/// Of a log with transactions.
const PRODUCERS_MAGIC_3: [u8; 8] = *b"HWPRODS3";
/// Leaves older aborted ranges to earlier snapshots.
const PRODUCERS_MAGIC_4: [u8; 8] = *b"HWPRODS4";
/// Has the last offset of a batch where its largest timestamp is now.
const PRODUCERS_MAGIC_1: [u8; 8] = *b"HWPRODS1";
pub(crate) const CHECKPOINT_MAGIC: [u8; 8] = *b"HWCHECK2";
/// Largest sidecar that is read back.
pub(crate) const SIDECAR_BYTES_MAX: u64 = 256 << 20;

/// What is saved of a sealed segment.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct IndexImage {
    pub base_offset: i64,
    pub epoch: u32,
    pub next_offset: i64,
    pub end_position: u64,
    pub first_timestamp: Timestamp,
    pub max_timestamp: Timestamp,
    /// The segment has a hole: the entries are right, and a start must scan it to find the hole again.
    pub is_damaged: bool,
    pub entries: Vec<IndexEntry>,
}

/// Producer state as of an offset.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(crate) struct ProducersImage {
    pub offset: i64,
    pub producers: Vec<Producer>,
}

/// Puts a payload into its frame.
pub(crate) fn frame(magic: [u8; 8], payload: &[u8]) -> Vec<u8> {
    [
        &frame_head(magic, crc32c(payload), payload.len())[..],
        payload,
    ]
    .concat()
}

fn frame_head(magic: [u8; 8], crc: u32, len: usize) -> [u8; FRAME_BYTES] {
    let len = u32::try_from(len).expect("a sidecar is smaller than 4 GiB");
    let mut head = [0; FRAME_BYTES];
    head[..8].copy_from_slice(&magic);
    head[8..12].copy_from_slice(&crc.to_le_bytes());
    head[12..].copy_from_slice(&len.to_le_bytes());
    head
}

fn payload(magic: [u8; 8], bytes: &[u8]) -> Option<&[u8]> {
    let (head, payload) = bytes.split_at_checked(FRAME_BYTES)?;
    let crc = u32::from_le_bytes(head[8..12].try_into().ok()?);
    let len = u32::from_le_bytes(head[12..16].try_into().ok()?);
    (head[..8] == magic && payload.len() == len as usize && crc32c(payload) == crc)
        .then_some(payload)
}

/// Checks the frame of a file beside a segment, piece by piece.
#[derive(Debug, Default)]
pub(crate) struct FrameCheck {
    head: [u8; FRAME_BYTES],
    crc: Crc32c,
    /// The bytes of all pieces so far.
    pub len: usize,
}

impl FrameCheck {
    /// Takes the next piece. The first one has the whole head, unless the file is shorter.
    pub fn update(&mut self, piece: &[u8]) {
        match piece.split_first_chunk().filter(|_| self.len == 0) {
            Some((head, payload)) => {
                self.head = *head;
                self.crc.update(payload);
            }
            None => self.crc.update(piece),
        }
        self.len += piece.len();
    }

    /// Whether the pieces so far are one valid frame.
    pub fn is_whole(&self) -> bool {
        let magics = [
            INDEX_MAGIC,
            PRODUCERS_MAGIC,
            PRODUCERS_MAGIC_1,
            PRODUCERS_MAGIC_3,
            PRODUCERS_MAGIC_4,
        ];
        let expected = |magic| frame_head(magic, self.crc.value(), self.len - FRAME_BYTES);
        self.len >= FRAME_BYTES && magics.map(expected).contains(&self.head)
    }
}

/// The payload of a frame, aligned for rkyv; `None` when anything does not match.
pub(crate) fn unframe(magic: [u8; 8], bytes: &[u8]) -> Option<AlignedVec> {
    let payload = payload(magic, bytes)?;
    let mut aligned = AlignedVec::with_capacity(payload.len());
    aligned.extend_from_slice(payload);
    Some(aligned)
}

pub(crate) fn index_image(segment: &Segment) -> IndexImage {
    IndexImage {
        base_offset: segment.base_offset.0,
        epoch: segment.epoch.0,
        next_offset: segment.next_offset.0,
        end_position: segment.end_position,
        first_timestamp: segment.first_timestamp,
        max_timestamp: segment.max_timestamp,
        is_damaged: !segment.hole_positions.is_empty(),
        entries: segment.index.entries().to_vec(),
    }
}

pub(crate) fn encode_index(segment: &Segment) -> Vec<u8> {
    let payload = rkyv::to_bytes::<rkyv::rancor::Error>(&index_image(segment));
    frame(INDEX_MAGIC, &payload.expect("serialising into memory"))
}

/// A saved index whose entries make sense for the segment it says it is of.
pub(crate) fn decode_index(bytes: &[u8]) -> Option<(IndexImage, SparseIndex)> {
    let payload = unframe(INDEX_MAGIC, bytes)?;
    let mut image = rkyv::from_bytes::<IndexImage, rkyv::rancor::Error>(&payload).ok()?;
    let index = SparseIndex::from_entries(std::mem::take(&mut image.entries))?;
    let inside = index.entries().iter().all(|entry| {
        u64::from(entry.position) < image.end_position
            && image.base_offset + i64::from(entry.relative_offset) < image.next_offset
    });
    inside.then_some((image, index))
}

/// The whole state as of `offset`.
pub(crate) fn encode_producers(offset: Offset, producers: &ProducerTable) -> Vec<u8> {
    encode_producers_beside(Offset::ZERO, offset, producers)
}

/// The snapshot named `base`, without the aborted ranges that earlier snapshots have.
pub(crate) fn encode_producers_beside(
    base: Offset,
    offset: Offset,
    producers: &ProducerTable,
) -> Vec<u8> {
    ProducersEncoder::new(base, offset, producers).finish()
}

fn decode_transactional(bytes: &[u8]) -> Option<(ProducersImage, Transactions)> {
    type Version3 = (ProducersImage, TransactionsImage);
    type Version4 = (ProducersImage, TransactionsImage, Omitted);
    if let Some(payload) = unframe(PRODUCERS_MAGIC_3, bytes) {
        let (image, all) = rkyv::from_bytes::<Version3, rkyv::rancor::Error>(&payload).ok()?;
        return Some((image, Transactions::from_image((all, None))));
    }
    let payload = unframe(PRODUCERS_MAGIC_4, bytes)?;
    let (image, recent, omitted) =
        rkyv::from_bytes::<Version4, rkyv::rancor::Error>(&payload).ok()?;
    Some((image, Transactions::from_image((recent, Some(omitted)))))
}

pub(crate) fn decode_producers(bytes: &[u8]) -> Option<(Offset, ProducerTable)> {
    if let Some((image, transactions)) = decode_transactional(bytes) {
        let mut table = ProducerTable::from_snapshot(image.producers);
        table.transactions = Some(Box::new(transactions));
        return Some((Offset(image.offset), table));
    }
    let former = unframe(PRODUCERS_MAGIC_1, bytes);
    let is_former = former.is_some();
    let payload = former.or_else(|| unframe(PRODUCERS_MAGIC, bytes))?;
    let mut image = rkyv::from_bytes::<ProducersImage, rkyv::rancor::Error>(&payload).ok()?;
    if is_former {
        let producers = image.producers.iter_mut();
        let batches = producers.flat_map(|producer| producer.batches.iter_mut());
        batches.for_each(|batch| batch.max_timestamp = -1);
    }
    let table = ProducerTable::from_snapshot(image.producers);
    Some((Offset(image.offset), table))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_checked_in_pieces() {
        let is_whole = |bytes: &[u8]| {
            let mut check = FrameCheck::default();
            bytes.chunks(32).for_each(|piece| check.update(piece));
            check.is_whole()
        };
        let good = frame(INDEX_MAGIC, &[7; 100]);
        assert!(is_whole(&good));
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 4;
            assert!(!is_whole(&bad) && !is_whole(&good[..at]), "at {at}");
        }
    }

    #[test]
    fn a_flipped_bit_anywhere_is_noticed() {
        let mut table = ProducerTable::default();
        let header = highwater_base::BatchHeader {
            base_offset: 0,
            batch_length: 49,
            partition_leader_epoch: 0,
            magic: 2,
            crc: 0,
            attributes: 0,
            last_offset_delta: 0,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id: 7,
            producer_epoch: 0,
            base_sequence: 0,
            record_count: 1,
        };
        table.note(&header, Offset(3), 5);
        let good = encode_producers(Offset(4), &table);
        assert_eq!(decode_producers(&good), Some((Offset(4), table)));
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 4;
            assert_eq!(decode_producers(&bad), None, "flip at {at} passed");
            assert_eq!(decode_producers(&good[..at]), None, "cut at {at} passed");
        }
    }
    #[test]
    fn a_snapshot_of_the_former_format_tells_no_times() {
        let batch = crate::producer_state::ProducerBatch {
            base_offset: 3,
            // It was the last offset.
            max_timestamp: 3,
            ..Default::default()
        };
        let producer = Producer {
            producer_id: 7,
            epoch: 0,
            last_used_ms: 5,
            count: 1,
            batches: [batch; 6],
        };
        let image = ProducersImage {
            offset: 4,
            producers: vec![producer],
        };
        let payload = rkyv::to_bytes::<rkyv::rancor::Error>(&image).expect("serialises");
        let read = decode_producers(&frame(PRODUCERS_MAGIC_1, &payload)).expect("readable");
        assert_eq!(read.0, Offset(4));
        let batches = read.1.snapshot()[0].batches;
        assert_eq!((batches[0].base_offset, batches[0].max_timestamp), (3, -1));
    }
}
