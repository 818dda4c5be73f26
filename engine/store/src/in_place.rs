//! Large batches that are received where the tail cache will keep them.
//!
//! A claim reserves memory, but no offsets. If the log has moved when the batch is complete, the append
//! copies it as usual, so a slow sender delays nobody. Claimed buffers count as borrowed, like those of
//! consumers.

use highwater_base::buffer::Claim;
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::BatchHeader;

use crate::log::LogId;
use crate::read::Reader;
use crate::segment::block_floor;
use crate::store::Store;
use crate::tail::WINDOW_BYTES_MAX;

impl Store {
    /// Memory for the next `bytes` of a log, if receiving them there is likely to save their copy.
    pub fn claim(&mut self, log: LogId, bytes: usize) -> Option<Claim> {
        let state = self.logs.live(log)?;
        let active = state.segments.active()?;
        let fits = (self.config.large_write_bytes / 2..=WINDOW_BYTES_MAX / 2).contains(&bytes)
            && active.end_position + bytes as u64 <= active.file.size_bytes;
        if state.tail.declined_claims > 0 {
            state.tail.declined_claims -= 1;
            return None;
        }
        let window = state
            .tail
            .buffers
            .back()
            .filter(|it| fits && !it.buffer.is_claimed())?;
        if window.buffer.room() >= bytes {
            let (claim, offset) = (window.buffer.claim(bytes), window.first_offset);
            return self.lend(log, offset, Reader::Consumer).then_some(claim);
        }
        let wanted = state.next_window_bytes();
        self.may_lend(wanted.max(2 * bytes), Reader::Consumer)
            .then_some(())?;
        let next = self.take_window(wanted, BLOCK_BYTES + bytes).ok()?;
        // Taking a buffer may have evicted this log's own window.
        let claim = self.logs[log].tail.buffers.back().map(|window| {
            window.buffer.seal();
            next.append(window.last_block());
            next.claim(bytes)
        });
        self.buffers.release(next);
        claim
    }

    /// Whether a batch lies in a claim that continues the log, and is as the log would store it. The buffer
    /// of that claim is then the append window.
    pub(crate) fn is_in_place(&mut self, log: LogId, stored: &BatchHeader, batch: &[u8]) -> bool {
        let state = &mut self.logs[log];
        let end = state.memory_end();
        let wanted = BatchHeader {
            base_offset: end.offset.0,
            partition_leader_epoch: state.epochs.current().as_leader_epoch(),
            ..*stored
        };
        let is_stamped = BatchHeader::parse(batch).is_ok_and(|it| it == wanted) || mutant("W02");
        let Some(window) = state.tail.buffers.back().filter(|_| is_stamped) else {
            return false;
        };
        if window.buffer.is_followed_by(batch) {
            return true;
        }
        let next = self.buffers.take_detached(|it| {
            it.is_followed_by(batch)
                && (it.slice(0, it.filled()) == window.last_block() || mutant("W03"))
        });
        let Some(next) = next else { return false };
        state.tail.push(
            next,
            end.segment_base,
            block_floor(end.position),
            (end.position, end.offset),
        );
        self.buffers.note_cached(log);
        true
    }
}
