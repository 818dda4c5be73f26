//! The bytes of a core's disk writes that have not completed.
//!
//! A completion has only its token, so a table of fixed size keeps the bytes by token. A write whose slot
//! is taken by another token is not counted: with hundreds of writes at once the sum is too low.

use highwater_base::disk::{DiskCompletion, DiskOperation, DiskRequest, DiskToken};

const SLOTS: usize = 1024;

/// The pending writes of one token. A log uses the same token for all its writes.
#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    token: u64,
    writes: u64,
    bytes: u64,
}

/// The writes that a core has issued, whether they are in the device or queued for it.
#[derive(Debug)]
pub struct PendingWrites {
    slots: Box<[Slot; SLOTS]>,
    bytes: u64,
}

impl Default for PendingWrites {
    fn default() -> PendingWrites {
        PendingWrites {
            slots: Box::new([Slot::default(); SLOTS]),
            bytes: 0,
        }
    }
}

/// Fibonacci hashing, which keeps consecutive tokens apart.
fn slot_of(token: DiskToken) -> usize {
    (token.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOTS.ilog2())) as usize
}

impl PendingWrites {
    /// The sum of all pending writes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts the writes among the requests of a turn.
    #[inline]
    pub fn issue(&mut self, requests: &[DiskRequest]) {
        for request in requests {
            let bytes = match &request.operation {
                DiskOperation::Write { len, .. } => *len as u64,
                DiskOperation::Create { first_len, .. } => *first_len as u64,
                DiskOperation::Zero { len, .. } => *len,
                DiskOperation::WriteWhole { bytes, .. } => bytes.len() as u64,
                DiskOperation::Attach { .. }
                | DiskOperation::Detach { .. }
                | DiskOperation::Truncate { .. }
                | DiskOperation::Read { .. }
                | DiskOperation::Rename { .. }
                | DiskOperation::Remove { .. } => continue,
            };
            let slot = &mut self.slots[slot_of(request.token)];
            if slot.writes == 0 || slot.token == request.token.0 {
                slot.token = request.token.0;
                slot.writes += 1;
                slot.bytes += bytes;
                self.bytes += bytes;
            }
        }
    }

    /// A disk request of any kind has ended.
    #[inline]
    pub fn complete(&mut self, completion: &DiskCompletion) {
        let slot = &mut self.slots[slot_of(completion.token)];
        if slot.writes == 0 || slot.token != completion.token.0 {
            return;
        }
        slot.writes -= 1;
        // Not every result has a size, so the last one takes the rest.
        let bytes = match slot.writes {
            0 => slot.bytes,
            _ => slot.bytes.min(completion.result.unwrap_or(0) as u64),
        };
        slot.bytes -= bytes;
        self.bytes -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::disk::{DiskError, FileId};

    use super::*;

    fn request(token: u64) -> DiskRequest {
        let operation = DiskOperation::Zero {
            file: FileId(0),
            offset: 0,
            len: 100,
        };
        DiskRequest {
            token: DiskToken(token),
            operation,
        }
    }

    fn complete(writes: &mut PendingWrites, token: u64, result: Result<usize, DiskError>) -> u64 {
        let token = DiskToken(token);
        writes.complete(&DiskCompletion { token, result });
        writes.bytes()
    }

    #[test]
    fn a_write_counts_until_it_completes_or_fails() {
        let mut writes = PendingWrites::default();
        writes.issue(&[1, 1, 2].map(request));
        assert_eq!(complete(&mut writes, 3, Ok(100)), 300, "a read");
        assert_eq!(complete(&mut writes, 1, Ok(100)), 200);
        assert_eq!(complete(&mut writes, 1, Err(DiskError::Full)), 100);
    }

    #[test]
    fn more_writes_than_slots_leave_nothing_behind() {
        let mut writes = PendingWrites::default();
        writes.issue(&Vec::from_iter((0..5000).map(request)));
        for token in (0..5000).rev() {
            complete(&mut writes, token, Ok(0));
        }
        assert_eq!(writes.bytes(), 0);
    }
}
