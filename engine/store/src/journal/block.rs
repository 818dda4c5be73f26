//! The bytes of a journal: blocks of 4 KiB, each whole in itself. `docs/internals/storage-format.md` has
//! the tables.
//!
//! Every block begins with a header, so that no record's value is ever taken for one, and damage costs no
//! more than the block that it is in. An append that does not fit goes on as an entry of the next block.

use std::rc::Rc;

use highwater_base::buffer::costs::count_copied;
use highwater_base::crc::crc32c;
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{AlignedBuffer, ClusterId, CoreId, Epoch, Offset, PartitionIndex, TopicId};

use crate::marks::{PartitionKey, take};

const MAGIC: &[u8; 4] = b"HWJ1";
/// The CRC is that of everything from here on.
const CHECKED_AT: usize = 8;
pub const HEADER_BYTES: usize = 44;
pub const ENTRY_HEADER_BYTES: usize = 38;
/// Bytes of batches in a block with one entry.
const PAYLOAD_BYTES_MAX: usize = BLOCK_BYTES - HEADER_BYTES - ENTRY_HEADER_BYTES;

/// What a block says about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub core: CoreId,
    /// The run of the node that wrote it.
    pub run: u64,
    /// Blocks that this core has written before it in that run.
    pub sequence: u64,
    /// Blocks in front of this one were needed no more when it was made...
    pub released: u64,
    /// ...and those in front of this one were durable.
    pub completed: u64,
}

/// A segment as the journal names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentName {
    pub key: PartitionKey,
    pub base_offset: Offset,
    pub epoch: Epoch,
}

/// Bytes that belong at a position of a segment's file. They need not be whole batches. At position 0 they
/// are a [`Beginning`] instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    pub segment: SegmentName,
    pub position: u32,
    pub bytes: &'a [u8],
}

/// What a replay needs to make the header and the file of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beginning {
    pub cluster_id: ClusterId,
    pub prev_epoch: Epoch,
    /// The number in its name, if the file was prepared ahead.
    pub prepared: Option<u32>,
    pub topic: Rc<str>,
}

impl Beginning {
    const TOPIC_AT: usize = 24;
    const TOPIC_BYTES_MAX: usize = 249;
    const NOT_PREPARED: u32 = u32::MAX;
    pub(super) const BYTES_MAX: usize = Beginning::TOPIC_AT + Beginning::TOPIC_BYTES_MAX;

    /// `None` for another kind of entry, and for a topic that could not name a directory.
    #[must_use]
    pub fn of(entry: &Entry<'_>) -> Option<Beginning> {
        let (head, topic) = entry.bytes.split_at_checked(Beginning::TOPIC_AT)?;
        let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
        let is_valid = entry.position == 0
            && topic.len() <= Beginning::TOPIC_BYTES_MAX
            && topic.iter().all(is_allowed)
            && !matches!(topic, b"" | b"." | b"..");

        let prepared = u32::from_le_bytes(take(head, 20));
        is_valid.then(|| Beginning {
            cluster_id: ClusterId(take(head, 0)),
            prev_epoch: Epoch(u32::from_le_bytes(take(head, 16))),
            prepared: (prepared != Beginning::NOT_PREPARED).then_some(prepared),
            topic: String::from_utf8_lossy(topic).into(),
        })
    }
}

/// Puts entries into the blocks of one write.
pub(super) struct Encoder<'a> {
    out: &'a mut AlignedBuffer,
    /// Of the block that is being filled.
    header: Header,
    filled: usize,
}

impl<'a> Encoder<'a> {
    pub fn new(out: &'a mut AlignedBuffer, first: Header) -> Encoder<'a> {
        Encoder {
            out,
            header: first,
            filled: HEADER_BYTES,
        }
    }

    /// The block that the next entry begins in, or the one before that.
    pub fn sequence(&self) -> u64 {
        self.header.sequence
    }

    /// The sequence that is not reached when so many more bytes are put, in so many entries.
    pub fn end_with(&self, bytes: usize, entries: usize) -> u64 {
        // An entry leaves the rest of a block unused when only its header would fit.
        let bytes = self.filled - HEADER_BYTES + bytes + 2 * entries * ENTRY_HEADER_BYTES;
        self.header.sequence + bytes.div_ceil(PAYLOAD_BYTES_MAX) as u64
    }

    pub fn put(&mut self, mut entry: Entry<'_>) {
        while !entry.bytes.is_empty() {
            if self.filled + ENTRY_HEADER_BYTES >= BLOCK_BYTES {
                self.end_block();
            }
            let (head, room) =
                self.out.room_mut()[self.filled..BLOCK_BYTES].split_at_mut(ENTRY_HEADER_BYTES);
            let (bytes, rest) = entry.bytes.split_at(entry.bytes.len().min(room.len()));
            let segment = entry.segment;
            head[0..16].copy_from_slice(&segment.key.topic_id.0);
            head[16..20].copy_from_slice(&segment.key.partition.0.to_le_bytes());
            head[20..28].copy_from_slice(&segment.base_offset.0.to_le_bytes());
            head[28..32].copy_from_slice(&segment.epoch.0.to_le_bytes());
            head[32..36].copy_from_slice(&entry.position.to_le_bytes());
            head[36..38].copy_from_slice(&(bytes.len() as u16).to_le_bytes());
            room[..bytes.len()].copy_from_slice(bytes);
            count_copied(bytes.len());
            self.filled += ENTRY_HEADER_BYTES + bytes.len();
            entry.position += bytes.len() as u32;
            entry.bytes = rest;
        }
    }

    /// A beginning stays within one block, so it takes up to twice its size.
    pub fn put_beginning(&mut self, segment: SegmentName, beginning: &Beginning) {
        let mut bytes = [0; Beginning::BYTES_MAX];
        let bytes = &mut bytes[..Beginning::TOPIC_AT + beginning.topic.len()];
        let prepared = beginning.prepared.unwrap_or(Beginning::NOT_PREPARED);
        bytes[0..16].copy_from_slice(&beginning.cluster_id.0);
        bytes[16..20].copy_from_slice(&beginning.prev_epoch.0.to_le_bytes());
        bytes[20..24].copy_from_slice(&prepared.to_le_bytes());
        bytes[Beginning::TOPIC_AT..].copy_from_slice(beginning.topic.as_bytes());

        if self.filled + ENTRY_HEADER_BYTES + bytes.len() > BLOCK_BYTES {
            self.end_block();
        }
        self.put(Entry {
            segment,
            position: 0,
            bytes,
        });
    }

    /// Ends the last block; the sequence behind it.
    pub fn finish(&mut self) -> u64 {
        if self.filled > HEADER_BYTES {
            self.end_block();
        }
        self.header.sequence
    }

    fn end_block(&mut self) {
        let (block, header) = (&mut self.out.room_mut()[..BLOCK_BYTES], &mut self.header);
        block[self.filled..].fill(0);
        block[0..4].copy_from_slice(MAGIC);
        block[8..16].copy_from_slice(&header.run.to_le_bytes());
        block[16..24].copy_from_slice(&header.sequence.to_le_bytes());
        block[24..32].copy_from_slice(&header.released.to_le_bytes());
        block[32..40].copy_from_slice(&header.completed.to_le_bytes());
        block[40..42].copy_from_slice(&header.core.0.to_le_bytes());
        block[42..44].copy_from_slice(&(self.filled as u16).to_le_bytes());
        let crc = crc32c(&block[CHECKED_AT..]);
        block[4..CHECKED_AT].copy_from_slice(&crc.to_le_bytes());
        self.out.set_filled(self.out.filled() + BLOCK_BYTES);
        header.sequence += 1;
        self.filled = HEADER_BYTES;
    }
}

/// Reads a block; `None` when it is blank, torn, damaged or of another format.
#[must_use]
pub fn decode(block: &[u8]) -> Option<(Header, Vec<Entry<'_>>)> {
    let is_whole = block.len() == BLOCK_BYTES
        && block.starts_with(MAGIC)
        && u32::from_le_bytes(take(block, 4)) == crc32c(&block[CHECKED_AT..]);
    if !is_whole {
        return None;
    }
    let header = Header {
        run: u64::from_le_bytes(take(block, 8)),
        sequence: u64::from_le_bytes(take(block, 16)),
        released: u64::from_le_bytes(take(block, 24)),
        completed: u64::from_le_bytes(take(block, 32)),
        core: CoreId(u16::from_le_bytes(take(block, 40))),
    };
    let filled = u16::from_le_bytes(take(block, 42));
    let mut rest = block.get(HEADER_BYTES..usize::from(filled))?;
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let (head, behind) = rest.split_at_checked(ENTRY_HEADER_BYTES)?;
        let len = u16::from_le_bytes(take(head, 36));
        let (bytes, behind) = behind.split_at_checked(usize::from(len))?;
        let key = PartitionKey {
            topic_id: TopicId(take(head, 0)),
            partition: PartitionIndex(i32::from_le_bytes(take(head, 16))),
        };
        entries.push(Entry {
            segment: SegmentName {
                key,
                base_offset: Offset(i64::from_le_bytes(take(head, 20))),
                epoch: Epoch(u32::from_le_bytes(take(head, 28))),
            },
            position: u32::from_le_bytes(take(head, 32)),
            bytes,
        });
        rest = behind;
    }
    Some((header, entries))
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    const FIRST: Header = Header {
        core: CoreId(3),
        run: 5,
        sequence: 70,
        released: 11,
        completed: 68,
    };
    const SEGMENT: SegmentName = SegmentName {
        key: PartitionKey {
            topic_id: TopicId([9; 16]),
            partition: PartitionIndex(4),
        },
        base_offset: Offset(1 << 40),
        epoch: Epoch(6),
    };

    fn encoded(bytes: &[u8], prng: &mut Prng) -> Vec<u8> {
        let mut out = AlignedBuffer::with_capacity(1 << 20);
        let mut encoder = Encoder::new(&mut out, FIRST);
        let mut at = 0;
        while at < bytes.len() {
            let most = [50, 9000][prng.below(2) as usize];
            let len = (1 + prng.below(most) as usize).min(bytes.len() - at);
            let end = encoder.end_with(len, 1);
            encoder.put(Entry {
                segment: SEGMENT,
                position: at as u32,
                bytes: &bytes[at..at + len],
            });
            assert!(encoder.sequence() < end);
            at += len;
        }
        encoder.finish();
        out.slice(0, out.filled()).to_vec()
    }

    #[test]
    fn entries_of_any_size_are_read_as_they_were_put() {
        for seed in 0..200 {
            let (mut prng, mut bytes, mut read) = (Prng::new(seed), vec![0; 100_000], Vec::new());
            prng.fill(&mut bytes);
            let blocks = encoded(&bytes, &mut prng);
            for (sequence, block) in (FIRST.sequence..).zip(blocks.chunks(BLOCK_BYTES)) {
                let (header, entries) = decode(block).expect("it is whole");
                assert_eq!(header, Header { sequence, ..FIRST });
                for entry in entries {
                    assert_eq!(
                        (entry.segment, entry.position),
                        (SEGMENT, read.len() as u32)
                    );
                    read.extend_from_slice(entry.bytes);
                }
            }
            assert!(read == bytes, "seed {seed}");
        }
    }

    fn beginning_after(filler_bytes: usize, topic: &str) -> (Beginning, Option<Beginning>) {
        let beginning = Beginning {
            cluster_id: ClusterId([3; 16]),
            prev_epoch: Epoch(5),
            prepared: filler_bytes.is_multiple_of(2).then_some(8),
            topic: topic.into(),
        };
        let mut out = AlignedBuffer::with_capacity(2 * BLOCK_BYTES);
        let mut encoder = Encoder::new(&mut out, FIRST);
        encoder.put(Entry {
            segment: SEGMENT,
            position: 4096,
            bytes: &vec![b'a'; filler_bytes],
        });
        let end = encoder.end_with(2 * Beginning::BYTES_MAX, 1);
        encoder.put_beginning(SEGMENT, &beginning);
        assert!(encoder.finish() <= end);

        let blocks = out.slice(0, out.filled()).chunks(BLOCK_BYTES);
        let mut entries = blocks.flat_map(|it| decode(it).expect("it is whole").1);
        (beginning, entries.find_map(|it| Beginning::of(&it)))
    }

    #[test]
    fn a_beginning_is_read_from_any_place_in_a_block() {
        let mut prng = Prng::new(1);
        for filler_bytes in 0..BLOCK_BYTES {
            let topic = "t".repeat(1 + prng.below(249) as usize);
            let (put, read) = beginning_after(filler_bytes, &topic);
            assert_eq!(read, Some(put), "after {filler_bytes} bytes");
        }
    }

    #[test]
    fn a_beginning_cannot_name_another_directory() {
        for topic in ["", ".", "..", "../marks", "a/b", "a\0"] {
            assert_eq!(beginning_after(0, topic).1, None, "{topic:?}");
        }
    }

    #[test]
    fn a_block_with_any_byte_changed_is_not_read() {
        let whole = encoded(&[7; 100], &mut Prng::new(1));
        for at in 0..BLOCK_BYTES {
            let mut block = whole.clone();
            block[at] ^= 16;
            assert_eq!(decode(&block), None, "byte {at}");
        }
    }
}
