//! Fetch responses written around record bytes that never pass through here.
//!
//! The encoder writes everything but the records. After each partition's header the caller sends
//! what was written so far, then the partition's records from wherever they are (memory, file), and
//! goes on. Nothing is sent before the last partition is encoded, so the length prefix can be set then
//! ([`FetchResponseEncoder::set_length`]).

use highwater_base::TopicId;

use crate::ApiKey;
use crate::current_leader::{CurrentLeader, NodeEndpoint, put_endpoints};
use crate::fetch::AbortedTransaction;
use crate::header::encode_response_header;
use crate::writer::{Fixed, TagWriter, put_count, put_no_tags, put_unsigned_varint};

/// First version with tagged fields.
const FLEXIBLE_FROM: i16 = 12;
/// First version that says where the leader of a partition is that is refused (KIP-951).
const ENDPOINTS_FROM: i16 = 16;
/// First version that names topics by id (KIP-516).
const TOPIC_ID_FROM: i16 = 13;

/// The consumer goes on where it reads.
pub const NO_REPLICA: i32 = -1;

/// A topic of the answer; which of the two is written depends on the version.
#[derive(Clone, Copy, Debug)]
pub struct FetchedTopic<'a> {
    pub name: &'a str,
    pub topic_id: TopicId,
    /// Partitions of it that follow.
    pub partitions: usize,
}

/// One partition of the answer, without its records.
#[derive(Clone, Copy, Debug)]
pub struct FetchedPartition {
    pub index: i32,
    pub error_code: i16,
    pub high_watermark: i64,
    pub log_start: i64,
    /// KIP-595: epoch and end offset of the largest common epoch.
    pub diverging: Option<(i32, i64)>,
    pub current_leader: Option<CurrentLeader>,
    /// Another replica that the consumer is to read, or [`NO_REPLICA`] (KIP-392).
    pub preferred_read_replica: i32,
    pub record_bytes: usize,
}

/// What few partitions have behind their records.
#[cold]
fn put_tags(partition: &FetchedPartition, out: &mut Vec<u8>) {
    let mut tags = TagWriter::default();
    if let Some((epoch, end_offset)) = partition.diverging {
        let field = tags.begin(0);
        epoch.put(field);
        end_offset.put(field);
        put_no_tags(field);
        tags.end();
    }
    if let Some(leader) = partition.current_leader {
        leader.put(1, &mut tags);
    }
    tags.finish(out);
}

/// Writes one response; see the module's description for the order of calls.
#[derive(Clone, Copy, Debug)]
pub struct FetchResponseEncoder {
    version: i16,
    /// The throttle time of the response.
    pub throttle_ms: i32,
}

impl FetchResponseEncoder {
    /// An encoder for a version.
    #[must_use]
    pub fn new(version: i16) -> FetchResponseEncoder {
        FetchResponseEncoder {
            version,
            throttle_ms: 0,
        }
    }

    fn flexible(&self) -> bool {
        self.version >= FLEXIBLE_FROM
    }

    /// Appends the frame's length prefix (0 until [`FetchResponseEncoder::set_length`]), header and
    /// the fields before the topics.
    pub fn begin(
        &self,
        correlation_id: i32,
        error_code: i16,
        session_id: i32,
        topics: usize,
        out: &mut Vec<u8>,
    ) {
        0u32.put(out);
        encode_response_header(ApiKey::Fetch, self.version, correlation_id, out);
        self.throttle_ms.put(out);
        if self.version >= 7 {
            error_code.put(out);
            session_id.put(out);
        }
        put_count(out, topics, self.flexible());
    }

    /// Appends a topic's name or id and its number of partitions.
    pub fn topic(&self, topic: &FetchedTopic<'_>, out: &mut Vec<u8>) {
        if self.version >= TOPIC_ID_FROM {
            topic.topic_id.put(out);
        } else if self.flexible() {
            put_unsigned_varint(out, topic.name.len() as u32 + 1);
            out.extend_from_slice(topic.name.as_bytes());
        } else {
            (topic.name.len() as i16).put(out);
            out.extend_from_slice(topic.name.as_bytes());
        }
        put_count(out, topic.partitions, self.flexible());
    }

    /// Appends a partition up to and including the length of its records; they come next.
    pub fn partition(&self, partition: &FetchedPartition, out: &mut Vec<u8>) {
        self.partition_with(partition, partition.high_watermark, None, out);
    }

    /// The same with the last stable offset, and for `read_committed` the aborted transactions.
    #[inline]
    pub fn partition_with(
        &self,
        partition: &FetchedPartition,
        last_stable: i64,
        aborted: Option<&[AbortedTransaction]>,
        out: &mut Vec<u8>,
    ) {
        partition.index.put(out);
        partition.error_code.put(out);
        partition.high_watermark.put(out);
        last_stable.put(out);
        if self.version >= 5 {
            partition.log_start.put(out);
        }
        match aborted {
            Some(aborted) => put_count(out, aborted.len(), self.flexible()),
            None if self.flexible() => put_unsigned_varint(out, 0),
            None => (-1i32).put(out),
        }
        for transaction in aborted.unwrap_or_default() {
            transaction.producer_id.put(out);
            transaction.first_offset.put(out);
            if self.flexible() {
                put_no_tags(out);
            }
        }
        if self.version >= 11 {
            partition.preferred_read_replica.put(out);
        }
        put_count(out, partition.record_bytes, self.flexible());
    }

    /// Appends what follows a partition's records.
    pub fn end_partition(&self, partition: &FetchedPartition, out: &mut Vec<u8>) {
        if !self.flexible() {
            return;
        }
        match partition.diverging.is_none() && partition.current_leader.is_none() {
            true => put_no_tags(out),
            false => put_tags(partition, out),
        }
    }

    /// Appends what follows a topic's last partition.
    pub fn end_topic(&self, out: &mut Vec<u8>) {
        if self.flexible() {
            put_no_tags(out);
        }
    }

    /// Appends what follows the last topic, with where the current leaders are.
    pub fn finish(&self, leaders: &[NodeEndpoint<'_>], out: &mut Vec<u8>) {
        match self.version >= ENDPOINTS_FROM {
            true => put_endpoints(leaders, out),
            false if self.flexible() => put_no_tags(out),
            false => {}
        }
    }

    /// Writes the length prefix at the front of `first`, the bytes begun with: `written` bytes were
    /// encoded in all, prefix included, and `record_bytes` are sent between them.
    pub fn set_length(first: &mut [u8], written: usize, record_bytes: usize) {
        let length = (written - 4 + record_bytes) as u32;
        if let Some(prefix) = first.get_mut(..4) {
            prefix.copy_from_slice(&length.to_be_bytes());
        }
    }
}
