//! How a startup opens and reads the metadata log.

use std::collections::BTreeMap;

use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::{Offset, Timestamp, TopicId};
use highwater_meta::record::{MetadataRecord, decode_batch};
use highwater_meta::{METADATA_PARTITION, METADATA_TOPIC, METADATA_TOPIC_ID};
use highwater_store::segment::SegmentHeaderError;
use highwater_store::{LogId, PartitionSpec, Quorum, RecoverError, Store};

use super::{advice, partitions};

/// Why a start cannot use the metadata log, in a sentence.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("{0}")]
    Damaged(String),
    /// Another copy of it would be no better.
    #[error("{0}")]
    Otherwise(String),
}

impl Unusable {
    /// The message for the operator, with a remedy where there is one.
    pub(super) fn explain(&self, is_member: bool) -> String {
        match self {
            Unusable::Damaged(why) => format!("{why}; {}", advice::remedy(is_member)),
            Unusable::Otherwise(why) => why.clone(),
        }
    }

    pub(super) fn of(what: &str, error: &RecoverError) -> Unusable {
        let why = format!("the metadata log cannot be {what}: {error}");
        match error {
            RecoverError::Header {
                error: SegmentHeaderError::Version(_),
                ..
            }
            | RecoverError::Disk {
                error: DiskError::Denied(_) | DiskError::Full,
                ..
            } => Unusable::Otherwise(why),
            error if partitions::is_own_trouble(error) => Unusable::Otherwise(why),
            RecoverError::Disk { .. }
            | RecoverError::Foreign { .. }
            | RecoverError::Header { .. }
            | RecoverError::Overlap { .. }
            | RecoverError::Damaged { .. } => Unusable::Damaged(why),
        }
    }
}

/// How the store opens the metadata log.
#[must_use]
pub fn metadata_spec(quorum: Quorum) -> PartitionSpec {
    PartitionSpec {
        topic_id: METADATA_TOPIC_ID,
        topic: METADATA_TOPIC.to_string(),
        partition: METADATA_PARTITION,
        quorum,
        // A metadata log without marks is copied as a whole.
        has_peers: false,
        config: highwater_store::LogConfig {
            retention_ms: -1,
            retention_bytes: -1,
            segment_ms: i64::MAX,
            segment_bytes: 64 << 20,
            ..highwater_store::LogConfig::default()
        },
    }
}

/// The records of the recovered metadata log, from its start. It notes the times of deletions in
/// `deleted_ms`.
pub(crate) fn read_metadata(
    store: &Store,
    boot: &dyn BootDisk,
    log: LogId,
    deleted_ms: &mut BTreeMap<TopicId, Timestamp>,
) -> Result<Vec<MetadataRecord>, Unusable> {
    let mut records = Vec::new();
    let mut wrong = None;
    let start = store.log_start(log);
    let mut visit = |header: &highwater_base::BatchHeader, batch: &[u8]| {
        if header.base_offset < start.0 || wrong.is_some() {
            return;
        }
        match decode_batch(header, batch) {
            Ok(found) => {
                for record in &found {
                    if let MetadataRecord::TopicDeleted { topic_id } = record {
                        deleted_ms.insert(TopicId(*topic_id), header.max_timestamp);
                    }
                }
                records.extend(found);
            }
            Err(error) => wrong = Some(error.to_string()),
        }
    };
    store
        .scan(boot, log, Offset(start.0), &mut visit)
        .map_err(|error| Unusable::of("read", &error))?;
    match wrong {
        Some(error) => Err(Unusable::Otherwise(format!(
            "{error}; was it written by a newer version?"
        ))),
        None => Ok(records),
    }
}
