//! Which bytes of a file range may be sent to a consumer.
//!
//! The kernel does not tell who read a page into the page cache, or when, so each read may bring other
//! bytes. The sender therefore sends the very bytes that it has read and verified. It sends no byte of a
//! batch before the whole batch has passed. It reads bytes again if the socket had no room for them, or if
//! their batch is longer than one read. Then it verifies them again, so that a batch which has changed in
//! between is never completed.

use std::io;
use std::ops::Range;

use highwater_base::batch_verifier::{BatchVerifier, CorruptBatch, ExpectedBatches};
use highwater_base::mutants::mutant;

/// The verification of the file range that a connection is sending.
#[derive(Debug)]
pub(crate) struct VerifiedRange {
    /// File position of the range.
    start: u64,
    /// Has consumed each byte when it was first read.
    ahead: BatchVerifier,
    /// Has consumed the bytes that the socket has taken.
    sent: BatchVerifier,
    corrupt: Option<CorruptBatch>,
}

impl VerifiedRange {
    pub fn new(range: &Range<u64>, expected: ExpectedBatches) -> VerifiedRange {
        let verifier = BatchVerifier::new(expected, (range.end - range.start) as usize);
        VerifiedRange {
            start: range.start,
            ahead: verifier.clone(),
            sent: verifier,
            corrupt: None,
        }
    }

    /// File position of the batch that is corrupt or could not be read.
    pub fn failed_at(&self) -> u64 {
        self.start + self.corrupt.map_or(self.sent.verified(), |it| it.at) as u64
    }

    /// Bytes that have passed once, and are not sent yet.
    fn unsent_bytes(&self) -> usize {
        self.ahead.verified() - self.sent.consumed()
    }

    /// File position at which the sender has to read next.
    pub fn next_read(&self) -> u64 {
        let verifier = match self.unsent_bytes() {
            0 => &self.ahead,
            _ => &self.sent,
        };
        self.start + verifier.consumed() as u64
    }

    /// Verifies what was read at [`VerifiedRange::next_read`], and returns the part that may be sent.
    pub fn verify<'a>(&mut self, bytes: &'a [u8]) -> io::Result<&'a [u8]> {
        if self.unsent_bytes() > 0 {
            let bytes = &bytes[..bytes.len().min(self.unsent_bytes())];
            if !mutant("R20") {
                let result = self.sent.clone().update(bytes);
                self.check(result)?;
            }
            return Ok(bytes);
        }

        let is_next = self.ahead.consumed() == self.sent.consumed();
        let result = self.ahead.update(bytes);
        self.check(result)?;
        if self.unsent_bytes() > 0 {
            // The next read begins with the incomplete batch, so that it can be sent from that read.
            self.ahead.restart_batch();
        }
        Ok(&bytes[..if is_next { self.unsent_bytes() } else { 0 }])
    }

    /// The socket has taken this beginning of what [`VerifiedRange::verify`] has returned.
    pub fn note_sent(&mut self, bytes: &[u8]) -> io::Result<()> {
        let result = self.sent.update(bytes);
        self.check(result)
    }

    fn check(&mut self, result: Result<(), CorruptBatch>) -> io::Result<()> {
        self.corrupt = result.err();
        result.map_err(|corrupt| io::Error::new(io::ErrorKind::InvalidData, corrupt))
    }
}
