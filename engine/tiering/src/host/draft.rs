//! Collects the batches of one object from the local log.

use std::collections::BTreeSet;
use std::ops::Range;

use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;
use highwater_base::{Offset, SharedBuffer};
use highwater_store::{LogId, Store};

use crate::head::LastBatch;
use crate::host::jobs::Config;
use crate::object::{Aborted, Chunk};

/// An object that is being filled.
#[derive(Debug)]
pub(super) struct Draft {
    pub from: i64,
    /// The first offset that it lacks.
    pub next: i64,
    /// It ends here at the latest.
    pub end: i64,
    pub last: Option<LastBatch>,
    pub memory_bytes: usize,
    /// The end of its last batch that may have records of a transaction, or 0.
    pub transactional_end: i64,
    expected_bytes: usize,
    chunks: Vec<(SharedBuffer, BTreeSet<Aborted>)>,
}

impl Draft {
    pub fn new(offsets: Range<i64>, expected_bytes: usize) -> Draft {
        Draft {
            from: offsets.start,
            next: offsets.start,
            end: offsets.end,
            last: None,
            memory_bytes: 0,
            transactional_end: 0,
            expected_bytes,
            chunks: Vec::new(),
        }
    }

    /// Takes the batches that continue it. Returns whether it has taken any, and wants more.
    pub fn take(&mut self, config: &Config, store: &Store, log: LogId, bytes: &[u8]) -> bool {
        let before = self.next;
        for (header, place) in batches_in(bytes).filter(|(it, _)| it.next_offset().0 > before) {
            // Only the first batch may begin earlier, after DeleteRecords or compaction.
            let continues = header.base_offset == self.next
                || header.base_offset < self.next && self.last.is_none();
            if !continues || header.next_offset().0 > self.end {
                return false;
            }
            if self
                .chunks
                .last_mut()
                .is_none_or(|(it, _)| it.room().len() < place.len())
            {
                let capacity = config
                    .chunk_bytes
                    .min(self.expected_bytes)
                    .max(place.len())
                    .next_multiple_of(BLOCK_BYTES);
                if self.last.is_some() && self.memory_bytes + capacity > config.object_bytes {
                    return false;
                }
                self.memory_bytes += capacity;
                self.chunks
                    .push((SharedBuffer::pooled(capacity), BTreeSet::new()));
            }
            let (buffer, aborted) = self.chunks.last_mut().expect("one was just added");
            buffer.append(&bytes[place]);
            if header.is_transactional() {
                let range = store
                    .aborted_in(log, header.last_offset(), header.next_offset())
                    .find(|it| it.producer_id == header.producer_id);
                aborted.extend(range.map(|it| Aborted {
                    marker: it.marker_offset,
                    first: it.first_offset,
                    producer_id: it.producer_id,
                }));
            }
            self.next = header.next_offset().0;
            let is_original = Offset(header.base_offset) >= store.live_start(log);
            // Compaction has removed the marks of transactions from the other batches.
            let may_be_transactional = match is_original {
                true => header.is_transactional() && !header.is_control(),
                false => store.has_transactions(log),
            };
            if may_be_transactional {
                self.transactional_end = self.next;
            }
            self.last = Some(LastBatch {
                epoch: header.partition_leader_epoch,
                crc: is_original.then_some(header.crc),
            });
        }
        before < self.next && self.next < self.end
    }

    pub fn into_chunks(self) -> Vec<Chunk> {
        let is_listed = |it: &Aborted| it.marker < self.next || !mutant("O05");
        self.chunks
            .into_iter()
            .map(|(buffer, aborted)| {
                Chunk::new(
                    buffer.share(0, buffer.bytes().len()),
                    aborted.into_iter().filter(is_listed).collect(),
                )
            })
            .collect()
    }
}
