//! Verifies a run of stored record batches that arrives in pieces of any size.
//!
//! The CRC of a batch does not cover its base offset, its length or its leader epoch. The verifier
//! covers them by requiring that the batches are contiguous, belong to one epoch, and end at a known
//! byte and offset.

use crate::crc::{Crc32c, crc32c};
use crate::mutants::mutant;
use crate::record_batch::{CRC_COVERED_FROM, HEADER_BYTES};
use crate::{BatchHeader, Epoch, Offset};

/// What a run of batches must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpectedBatches {
    /// An offset in the first batch.
    pub holds: Offset,
    /// The offset after the last batch.
    pub next_offset: Offset,
    pub epoch: Epoch,
}

/// A batch that failed verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("corrupt record batch at byte {at} of the range")]
pub struct CorruptBatch {
    /// Where the batch begins, counted from the start of the run.
    pub at: usize,
}

/// The state of one verification. It does not allocate.
#[derive(Clone, Debug)]
pub struct BatchVerifier {
    expected: ExpectedBatches,
    len: usize,
    /// Bytes of the batches that have passed, and the offset after them.
    verified: usize,
    next_offset: Option<Offset>,
    /// Bytes of the current batch that were consumed.
    partial: usize,
    header_bytes: [u8; HEADER_BYTES],
    /// Set once the header of the current batch is complete.
    body: Option<(BatchHeader, Crc32c)>,
}

impl BatchVerifier {
    /// A verifier for a run of `len` bytes.
    #[must_use]
    pub fn new(expected: ExpectedBatches, len: usize) -> BatchVerifier {
        BatchVerifier {
            expected,
            len,
            verified: 0,
            next_offset: None,
            partial: 0,
            header_bytes: [0; HEADER_BYTES],
            body: None,
        }
    }

    /// Bytes of the whole batches that have passed.
    #[must_use]
    pub fn verified(&self) -> usize {
        self.verified
    }

    /// Bytes consumed so far: the next piece starts there.
    #[must_use]
    pub fn consumed(&self) -> usize {
        self.verified + self.partial
    }

    /// Forgets the incomplete batch, so that the next piece starts at [`BatchVerifier::verified`].
    pub fn restart_batch(&mut self) {
        self.partial = 0;
        self.body = None;
    }

    /// Consumes the next piece of the run.
    ///
    /// # Errors
    /// The first corrupt batch. The verifier must not be used afterwards.
    pub fn update(&mut self, mut bytes: &[u8]) -> Result<(), CorruptBatch> {
        while !bytes.is_empty() {
            let count = match &mut self.body {
                None => self.take_header(bytes)?,
                Some((header, crc)) => {
                    let count = bytes.len().min(header.total_bytes() - self.partial);
                    crc.update(&bytes[..count]);
                    self.partial += count;
                    count
                }
            };
            bytes = &bytes[count..];
            if let Some((header, crc)) = &self.body
                && self.partial == header.total_bytes()
            {
                let (header, crc) = (*header, crc.value());
                self.finish_batch(&header, crc)?;
            }
        }
        Ok(())
    }

    /// Consumes header bytes, or a whole batch if `bytes` contain it. Returns how many bytes it consumed.
    fn take_header(&mut self, bytes: &[u8]) -> Result<usize, CorruptBatch> {
        let corrupt = CorruptBatch { at: self.verified };
        if self.len - self.verified < HEADER_BYTES {
            return Err(corrupt);
        }
        let from = self.partial;
        let count = bytes.len().min(HEADER_BYTES - from);
        self.header_bytes[from..from + count].copy_from_slice(&bytes[..count]);
        self.partial += count;
        if self.partial < HEADER_BYTES {
            return Ok(count);
        }
        let header = BatchHeader::parse(&self.header_bytes).ok();
        let header = header.filter(|it| self.is_next(it)).ok_or(corrupt)?;
        if let Some(batch) = bytes.get(..header.total_bytes()).filter(|_| from == 0) {
            self.finish_batch(&header, crc32c(&batch[CRC_COVERED_FROM..]))?;
            return Ok(batch.len());
        }
        let mut crc = Crc32c::default();
        crc.update(&self.header_bytes[CRC_COVERED_FROM..]);
        self.body = Some((header, crc));
        Ok(count)
    }

    /// Whether the fields outside the CRC are those of the next batch.
    fn is_next(&self, header: &BatchHeader) -> bool {
        let expected = &self.expected;
        let starts = match self.next_offset {
            Some(offset) => header.base_offset == offset.0,
            None => {
                (header.base_offset <= expected.holds.0 || mutant("S55"))
                    && expected.holds < header.next_offset()
            }
        };
        let end = (self.verified + header.total_bytes(), header.next_offset());
        let ends = end == (self.len, expected.next_offset)
            || (end.0 < self.len && end.1 < expected.next_offset);
        starts && ends && header.partition_leader_epoch == expected.epoch.as_leader_epoch()
    }

    fn finish_batch(&mut self, header: &BatchHeader, crc: u32) -> Result<(), CorruptBatch> {
        if crc != header.crc && !mutant("S87") {
            return Err(CorruptBatch { at: self.verified });
        }
        self.verified += header.total_bytes();
        self.next_offset = Some(header.next_offset());
        self.restart_batch();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prng::Prng;

    const EPOCH: Epoch = Epoch(5);

    /// Contiguous batches with random sizes, and what a store would expect of them.
    fn run(prng: &mut Prng) -> (Vec<u8>, ExpectedBatches) {
        let (mut bytes, mut offset, mut holds) = (Vec::new(), 1000, None);
        for _ in 0..=prng.below(4) {
            let records = 1 + prng.below(9) as i32;
            let mut batch = vec![0; HEADER_BYTES + prng.below(3) as usize * 20];
            prng.fill(&mut batch[HEADER_BYTES..]);
            let length = batch.len() as i32 - 12;
            batch[8..12].copy_from_slice(&length.to_be_bytes());
            batch[16] = 2;
            batch[23..27].copy_from_slice(&(records - 1).to_be_bytes());
            let crc = crc32c(&batch[CRC_COVERED_FROM..]);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
            crate::record_batch::patch_offset_and_epoch(&mut batch, Offset(offset), EPOCH);
            holds.get_or_insert(offset + prng.below(records as u64) as i64);
            offset += i64::from(records);
            bytes.extend(batch);
        }
        let expected = ExpectedBatches {
            holds: Offset(holds.expect("there is a batch")),
            next_offset: Offset(offset),
            epoch: EPOCH,
        };
        (bytes, expected)
    }

    fn verify(
        bytes: &[u8],
        expected: ExpectedBatches,
        prng: &mut Prng,
    ) -> Result<usize, CorruptBatch> {
        let mut verifier = BatchVerifier::new(expected, bytes.len());
        while verifier.consumed() < bytes.len() {
            let rest = &bytes[verifier.consumed()..];
            verifier.update(&rest[..rest.len().min(1 + prng.below(200) as usize)])?;
            if prng.below(10) == 0 {
                verifier.restart_batch();
            }
        }
        Ok(verifier.verified())
    }

    #[test]
    fn intact_batches_pass_in_any_pieces_and_no_flipped_bit_does() {
        for seed in 0..30 {
            let mut prng = Prng::new(seed);
            let (mut bytes, expected) = run(&mut prng);
            assert_eq!(verify(&bytes, expected, &mut prng), Ok(bytes.len()));
            for bit in 0..bytes.len() * 8 {
                bytes[bit / 8] ^= 1 << (bit % 8);
                let result = verify(&bytes, expected, &mut prng);
                assert!(result.is_err(), "seed {seed}, bit {bit}: {result:?}");
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }

    #[test]
    fn a_run_must_start_with_the_requested_offset() {
        let mut prng = Prng::new(1);
        let (bytes, mut expected) = run(&mut prng);
        expected.holds = Offset(999);
        let result = verify(&bytes, expected, &mut prng);
        assert_eq!(result, Err(CorruptBatch { at: 0 }));
    }
}
