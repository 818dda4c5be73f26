//! Asks a Highwater broker how far the partitions that it leads are uploaded, in a tagged field of our own.

use std::collections::BTreeMap;

use highwater_wire::{ApiKey, EncodeError};

use super::{AnswerError, Call, DescribeLogDirs};

/// The response has the tiered ones among these partitions.
#[derive(Clone, Debug)]
pub struct DescribeTiers(pub DescribeLogDirs);

/// One partition in tiered storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TierState {
    /// The first offset on the leader's disk.
    pub local_start: i64,
    /// The first offset that the bucket lacks. `None` until the leader has read the bucket.
    pub uploaded_end: Option<i64>,
    /// Bytes of batches in the bucket.
    pub bucket_bytes: u64,
    /// Bytes that are not uploaded yet.
    pub lag_bytes: u64,
    /// Why uploads fail.
    pub problem: Option<String>,
    /// Offsets that are dropped and can still be restored. `None` if that is unknown.
    pub restorable_records: Option<u64>,
    /// Uploaded offsets that may have other records than the log. `None` if that is unknown.
    pub conflicting_records: Option<u64>,
    /// The partition takes no records, because it waits for the bucket.
    pub is_held: bool,
    /// The partition only reads the bucket.
    pub is_attached: bool,
}

impl Call for DescribeTiers {
    const API: ApiKey = ApiKey::DescribeLogDirs;

    type Answer = BTreeMap<i32, TierState>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.0.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let states = self.0.rows(version, body)?.filter_map(|row| {
            let it = row.tier.iter().next()?;
            Some((
                row.partition_index,
                TierState {
                    local_start: it.local_start,
                    uploaded_end: (it.uploaded_end >= 0).then_some(it.uploaded_end),
                    bucket_bytes: it.bucket_bytes.max(0) as u64,
                    lag_bytes: it.lag_bytes.max(0) as u64,
                    problem: it.problem.map(str::to_owned),
                    restorable_records: it.restorable_records.try_into().ok(),
                    conflicting_records: it.conflicting_records.try_into().ok(),
                    is_held: it.is_held,
                    is_attached: it.is_attached,
                },
            ))
        });
        Ok(states.collect())
    }
}
