//! Produce requests written part by part, without allocation. Topics have names, so the version is at most
//! 12.

use crate::produce::ProduceRequest;
use crate::produce_response::STAGE_TIMES_TAG;
use crate::writer::{
    Fixed, put_bytes, put_count, put_no_tags, put_nullable_string, put_string, put_unsigned_varint,
};
use crate::{ApiKey, EncodeError};

/// Writes the body of `request`, with `topics` in place of its `topic_data`. A topic is a name, and the
/// index and records of each partition.
///
/// # Errors
/// A field does not fit its length prefix.
pub fn encode<'a, P: ExactSizeIterator<Item = (i32, &'a [u8])>>(
    request: &ProduceRequest<'_>,
    topics: impl Iterator<Item = (&'a str, P)> + Clone,
    version: i16,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let flexible = ApiKey::Produce.is_flexible(version);
    let end = |out: &mut Vec<u8>| {
        if flexible {
            put_no_tags(out);
        }
    };
    put_nullable_string(
        out,
        request.transactional_id,
        flexible,
        true,
        "ProduceRequest.transactional_id",
    )?;
    request.acks.put(out);
    request.timeout_ms.put(out);
    put_count(out, topics.clone().count(), flexible);
    for (name, partitions) in topics {
        put_string(out, name, flexible, "TopicProduceData.name")?;
        put_count(out, partitions.len(), flexible);
        for (index, records) in partitions {
            index.put(out);
            put_bytes(out, records, flexible, "PartitionProduceData.records")?;
            end(out);
        }
        end(out);
    }
    if flexible && request.wants_stage_times {
        // One tagged field of one byte.
        [1, STAGE_TIMES_TAG, 1]
            .into_iter()
            .for_each(|it| put_unsigned_varint(out, it));
        true.put(out);
    } else {
        end(out);
    }
    Ok(())
}
