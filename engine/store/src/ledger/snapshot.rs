//! The snapshot of the next generation, which the last flushes of the current one build in memory.
//!
//! It restates the partitions in the order of their keys. If one changes later, its new marks are added
//! as they are to the current generation. So folding the finished snapshot gives the state at the switch.

use std::collections::BTreeMap;
use std::ops::Bound;

use highwater_base::AlignedBuffer;
use highwater_base::limits::BLOCK_BYTES;

use super::entry::Entry;
use crate::marks::{
    BlockHeader, Mark, PartitionKey, RECORDS_PER_BLOCK, SNAPSHOT_ENDS, encode_record, seal_block,
};

/// The first buffer has room for so many marks of each partition. Its unused pages take no memory.
const EXPECTED_MARKS: usize = 4;

#[derive(Debug)]
pub(super) struct Snapshot {
    /// Its room holds the blocks, which have no headers yet.
    buffer: AlignedBuffer,
    marks: usize,
    /// The snapshot has all flushed marks of the partitions up to this one, and none of the others.
    last: Option<PartitionKey>,
    /// About how many of the ledger's partitions those are. It only sets the pace.
    pub restated: usize,
}

impl Snapshot {
    /// Reuses the buffer of the last snapshot, if that is large enough.
    pub fn new(partitions: usize, spare: Option<AlignedBuffer>) -> Snapshot {
        let bytes = (EXPECTED_MARKS * partitions / RECORDS_PER_BLOCK + 1) * BLOCK_BYTES;
        let spare = spare.filter(|it| it.capacity() >= bytes);
        let mut buffer = spare.unwrap_or_else(|| AlignedBuffer::with_capacity(bytes));
        buffer.reset();
        Snapshot {
            buffer,
            marks: 0,
            last: None,
            restated: 0,
        }
    }

    /// Takes the marks of a flush. Every flush calls this before [`Snapshot::restate`].
    pub fn follow(&mut self, marks: &[Mark]) {
        for mark in marks {
            if Some(mark.key()) <= self.last {
                self.push(mark);
                let is_dropped = matches!(mark, Mark::Dropped { .. });
                self.restated = self.restated.saturating_sub(is_dropped.into());
            }
        }
    }

    /// Restates up to `count` further partitions.
    pub fn restate(
        &mut self,
        partitions: &BTreeMap<PartitionKey, Entry>,
        count: usize,
        scratch: &mut Vec<Mark>,
    ) {
        let after = self.last.map_or(Bound::Unbounded, Bound::Excluded);
        for (&key, entry) in partitions.range((after, Bound::Unbounded)).take(count) {
            assert_eq!(entry.pending, 0, "the next flush would repeat its marks");
            scratch.clear();
            entry.marks.restate(key, scratch);
            scratch.extend(
                entry
                    .marks
                    .clean
                    .map(|position| Mark::Clean { key, position }),
            );
            scratch.iter().for_each(|mark| self.push(mark));

            self.last = Some(key);
            self.restated += 1;
        }
    }

    fn push(&mut self, mark: &Mark) {
        let start = self.marks / RECORDS_PER_BLOCK * BLOCK_BYTES;
        if start == self.buffer.capacity() {
            let mut larger = AlignedBuffer::with_capacity(2 * start);
            larger.room_mut()[..start].copy_from_slice(self.buffer.room_mut());
            self.buffer = larger;
        }

        let block = &mut self.buffer.room_mut()[start..];
        encode_record(mark, self.marks % RECORDS_PER_BLOCK, block);
        self.marks += 1;
    }

    /// The finished blocks. `header` takes the index and the flags of one.
    pub fn seal(mut self, header: impl Fn(usize, u16) -> BlockHeader) -> AlignedBuffer {
        let count = self.marks.div_ceil(RECORDS_PER_BLOCK).max(1);
        let blocks = self.buffer.room_mut().chunks_mut(BLOCK_BYTES);
        for (index, block) in blocks.take(count).enumerate() {
            let flags = if index + 1 == count { SNAPSHOT_ENDS } else { 0 };
            let records = RECORDS_PER_BLOCK.min(self.marks - index * RECORDS_PER_BLOCK);
            seal_block(&header(index, flags), records, block);
        }

        self.buffer.set_filled(count * BLOCK_BYTES);
        self.buffer
    }
}
