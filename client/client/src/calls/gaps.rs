//! Asks a Highwater broker to give up records that no replica has, by tagged fields of our own.

use highwater_wire::delete_records::DeleteRecordsPartition;
use highwater_wire::{ApiKey, EncodeError};

use super::{AnswerError, Call, DeleteRecords};

/// Has one replica turn the front of its first hole into a gap.
#[derive(Clone, Debug)]
pub struct MakeGap {
    pub topic: String,
    pub partition: i32,
    /// The whole hole, as the replica has described it.
    pub offsets: (i64, i64),
    /// The replica does nothing unless it knows how many bytes the hole had.
    pub needs_size: bool,
    /// The gap may abort transactions whose results the hole may hide.
    pub aborts_transactions: bool,
    /// The replica only says whether it would reject the request.
    pub validate_only: bool,
}

impl Call for MakeGap {
    const API: ApiKey = ApiKey::DeleteRecords;
    /// The offset at which the hole will begin. The response does not wait for the disk.
    type Answer = i64;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let tags = DeleteRecordsPartition {
            gap_from: self.offsets.0,
            gap_to: self.offsets.1,
            gap_needs_size: self.needs_size,
            gap_aborts_transactions: self.aborts_transactions,
            gap_validate_only: self.validate_only,
            ..DeleteRecordsPartition::default()
        };
        DeleteRecords::for_tags(&self.topic, self.partition).encode_with(tags, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<i64, AnswerError> {
        DeleteRecords::for_tags(&self.topic, self.partition).decode(version, body)
    }
}
