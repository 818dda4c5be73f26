//! How much of a file range is verified and may be passed to sendfile.
//!
//! The kernel does not tell who read a page into the page cache, or when: readahead, another core or
//! another process may have fetched it from the device after an eviction. So no earlier verification
//! counts. The sender verifies the cached pages of each range immediately before it sends them, and
//! sends no byte of a batch before the whole batch has passed. It verifies again if the pages were
//! evicted in between, or if the socket kept it waiting.

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use highwater_base::batch_verifier::{BatchVerifier, ExpectedBatches};
use highwater_base::mutants::mutant;

/// How long verified pages may wait for a slow socket before they are verified again.
const VALID_FOR: Duration = Duration::from_secs(1);

/// The verification of the file range that a connection is sending.
#[derive(Debug)]
pub(crate) struct VerifiedRange {
    /// File position of the range.
    start: u64,
    verifier: BatchVerifier,
    /// The verifier at a batch boundary at or before the next byte to send.
    checkpoint: BatchVerifier,
    verified_at: Instant,
}

impl VerifiedRange {
    pub fn new(range: &Range<u64>, expected: ExpectedBatches) -> VerifiedRange {
        let verifier = BatchVerifier::new(expected, (range.end - range.start) as usize);
        VerifiedRange {
            start: range.start,
            checkpoint: verifier.clone(),
            verifier,
            verified_at: Instant::now(),
        }
    }

    /// File position up to which bytes may be sent.
    pub fn end(&self) -> u64 {
        self.start + self.verifier.verified() as u64
    }

    /// File position at which verification continues.
    pub fn next_read(&self) -> u64 {
        self.start + self.verifier.consumed() as u64
    }

    /// Verifies the bytes at [`VerifiedRange::next_read`]. The connection has sent everything before
    /// `sent`.
    pub fn update(&mut self, bytes: &[u8], sent: u64) -> io::Result<()> {
        if self.end() <= sent {
            self.checkpoint.clone_from(&self.verifier);
            self.checkpoint.restart_batch();
        }
        self.verified_at = Instant::now();
        let result = self.verifier.update(bytes);
        result.map_err(|corrupt| io::Error::new(io::ErrorKind::InvalidData, corrupt))
    }

    /// Called after the connection has waited for its socket.
    pub fn rewind_if_expired(&mut self) {
        if self.verified_at.elapsed() > VALID_FOR && !mutant("R21") {
            self.rewind();
        }
    }

    /// Discards the verification of all batches that are not completely sent.
    pub fn rewind(&mut self) {
        self.verifier.clone_from(&self.checkpoint);
    }
}
