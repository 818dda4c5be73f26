//! How verified reads of files enter the cache, and how fetches and look-ups find them there.

use std::rc::Rc;

use highwater_base::mutants::mutant;
use highwater_base::{AlignedBuffer, BatchHeader, BufferSlice, Offset};

use crate::chunks::ChunkKey;
use crate::log::LogId;
use crate::store::Store;
use crate::stretch::Stretch;
use crate::tail::TailBuffer;

impl Store {
    /// Whether what is read of a log stays for further readers.
    pub(crate) fn keeps_history(&self, log: LogId) -> bool {
        let verifies = self.logs[log].config.verify_on_fetch && !mutant("F08");
        self.config.read_cache_bytes > 0 && !verifies
    }

    /// Puts the blocks of a stretch that has passed into the cache. Its first reader asks for `read_ahead`
    /// further chunks.
    pub(crate) fn keep_chunk(
        &mut self,
        stretch: &Stretch,
        whole: Rc<AlignedBuffer>,
        read_ahead: usize,
    ) {
        whole.set_filled((stretch.to.0 - stretch.start()) as usize);
        let bytes = TailBuffer {
            written: whole.filled(),
            buffer: whole,
            serial: 0,
            segment_base: stretch.segment_base,
            file_start: stretch.start(),
            first_position: stretch.from.0,
            first_offset: stretch.from.1,
            end_offset: stretch.to.1,
            borrowed: false,
        };

        let may_be_kept = self.keeps_history(stretch.log);
        self.buffers
            .insert_chunk(stretch.file, bytes, (read_ahead, may_be_kept));
    }

    /// The chunk that has the batch at `offset`.
    pub(crate) fn chunk_with(&self, log: LogId, offset: Offset) -> Option<(ChunkKey, &TailBuffer)> {
        let file = self.logs[log].segments.holding(offset)?.file.file;
        let chunk = self.buffers.chunks.find(file, offset)?;
        Some(((file, chunk.first_offset), chunk))
    }

    /// The chunk that these batches of a partition are a part of.
    pub(crate) fn chunk_of(&self, log: LogId, batches: &BufferSlice) -> Option<ChunkKey> {
        let first = Offset(BatchHeader::parse(batches.bytes()).ok()?.base_offset);
        let (key, chunk) = self.chunk_with(self.part_at(log, first), first)?;
        batches.is_in(&chunk.buffer).then_some(key)
    }
}
