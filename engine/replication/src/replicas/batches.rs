//! Batches on their way from a leader: whole ones, back to back, as its log has them.

use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, BatchHeaderError, Epoch, Offset};
use highwater_consensus::Incarnation;

/// What a leader sent of a log.
#[derive(Clone, Copy, Debug)]
pub struct Batches<'a> {
    pub leader: Incarnation,
    pub epoch: Epoch,
    /// What was committed when they were sent.
    pub committed: Offset,
    /// The base offset of the first batch in `bytes`. A leader that sends it also takes corruption reports.
    pub first: Option<Offset>,
    pub bytes: &'a [u8],
}

/// Bytes that are not the batch that the leader meant to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a replicated batch cannot be read: {0}")]
pub struct CorruptBatch(BatchHeaderError);

impl CorruptBatch {
    /// A header field outside the CRC does not fit the log.
    pub(crate) fn field(field: &'static str, value: i64) -> CorruptBatch {
        CorruptBatch(BatchHeaderError::Field { field, value })
    }
}

impl<'a> Batches<'a> {
    /// Takes the first batch off, if there is one left.
    ///
    /// # Errors
    /// Its header, base offset or CRC is wrong, or it is cut short.
    pub fn take_next(&mut self) -> Result<Option<(BatchHeader, &'a [u8])>, CorruptBatch> {
        if self.bytes.is_empty() {
            return Ok(None);
        }
        let header = BatchHeader::parse(self.bytes).map_err(CorruptBatch)?;
        let Some((batch, rest)) = self.bytes.split_at_checked(header.total_bytes()) else {
            let (have, need) = (self.bytes.len(), header.total_bytes());
            return Err(CorruptBatch(BatchHeaderError::Truncated { have, need }));
        };
        header.verify_crc(batch).map_err(CorruptBatch)?;
        if self
            .first
            .is_some_and(|first| first.0 != header.base_offset)
            && !mutant("P41")
        {
            return Err(CorruptBatch::field("base_offset", header.base_offset));
        }
        (self.first, self.bytes) = (Some(header.next_offset()), rest);
        Ok(Some((header, batch)))
    }
}
