//! Produce responses written part by part into one vector: the hot path's encoder, which needs no
//! slices of structs and allocates nothing.

use highwater_base::TopicId;

use crate::ApiKey;
use crate::current_leader::{CurrentLeader, NodeEndpoint, put_endpoints};
use crate::header::encode_response_header;
use crate::writer::{Fixed, TagWriter, put_count, put_no_tags, put_unsigned_varint};

/// First version with tagged fields.
const FLEXIBLE_FROM: i16 = 9;
/// First version that says who leads a partition that is refused (KIP-951).
const LEADER_FROM: i16 = 10;
/// First version that names topics by id (KIP-516).
const TOPIC_ID_FROM: i16 = 13;

/// The tagged field of our own with which a request asks for stage times, and its response carries them.
pub const STAGE_TIMES_TAG: u32 = 10000;

/// A record because of which a batch was refused (KIP-467).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// Its place in the batch, from 0.
    pub batch_index: i32,
    pub message: String,
}

/// What became of one partition's batch.
#[derive(Clone, Copy, Debug)]
pub struct ProducedPartition<'a> {
    pub index: i32,
    pub error_code: i16,
    pub error_message: Option<&'a str>,
    pub record_errors: &'a [RecordError],
    pub base_offset: i64,
    pub log_append_time: i64,
    pub log_start: i64,
    pub current_leader: Option<CurrentLeader>,
}

/// Writes one response: `begin`, per topic `topic`, `partition`s and `end_topic`, then `finish`.
#[derive(Clone, Copy, Debug)]
pub struct ProduceResponseEncoder {
    version: i16,
    /// The throttle time of the response.
    pub throttle_ms: i32,
    /// Microseconds in the queue, on the disk and in replication, if the client has asked.
    pub stage_times: Option<[i32; 3]>,
}

/// A string cut to the maximum of a two-byte length.
fn put_text(out: &mut Vec<u8>, text: Option<&str>, flexible: bool) {
    let bytes = text.map(|text| &text.as_bytes()[..text.len().min(i16::MAX as usize)]);
    match (bytes, flexible) {
        (None, true) => put_unsigned_varint(out, 0),
        (None, false) => (-1i16).put(out),
        (Some(bytes), true) => put_unsigned_varint(out, bytes.len() as u32 + 1),
        (Some(bytes), false) => (bytes.len() as i16).put(out),
    }
    out.extend_from_slice(bytes.unwrap_or_default());
}

#[cold]
fn put_leader(leader: CurrentLeader, out: &mut Vec<u8>) {
    let mut tags = TagWriter::default();
    leader.put(0, &mut tags);
    tags.finish(out);
}

impl ProduceResponseEncoder {
    /// An encoder for a version.
    #[must_use]
    pub fn new(version: i16) -> ProduceResponseEncoder {
        ProduceResponseEncoder {
            version,
            throttle_ms: 0,
            stage_times: None,
        }
    }

    fn flexible(&self) -> bool {
        self.version >= FLEXIBLE_FROM
    }

    /// Starts a frame: length prefix (set by `finish`), header, number of topics.
    pub fn begin(&self, correlation_id: i32, topics: usize, out: &mut Vec<u8>) {
        0u32.put(out);
        encode_response_header(ApiKey::Produce, self.version, correlation_id, out);
        put_count(out, topics, self.flexible());
    }

    /// A topic and its number of partitions.
    pub fn topic(&self, name: &str, topic_id: TopicId, partitions: usize, out: &mut Vec<u8>) {
        if self.version >= TOPIC_ID_FROM {
            topic_id.put(out);
        } else {
            put_text(out, Some(name), self.flexible());
        }
        put_count(out, partitions, self.flexible());
    }

    /// One partition.
    pub fn partition(&self, partition: &ProducedPartition<'_>, out: &mut Vec<u8>) {
        partition.index.put(out);
        partition.error_code.put(out);
        partition.base_offset.put(out);
        partition.log_append_time.put(out);
        if self.version >= 5 {
            partition.log_start.put(out);
        }
        if self.version >= 8 {
            put_count(out, partition.record_errors.len(), self.flexible());
            for error in partition.record_errors {
                error.batch_index.put(out);
                put_text(out, Some(&error.message), self.flexible());
                if self.flexible() {
                    put_no_tags(out);
                }
            }
            put_text(out, partition.error_message, self.flexible());
        }
        match partition.current_leader {
            Some(leader) if self.version >= LEADER_FROM => put_leader(leader, out),
            _ if self.flexible() => put_no_tags(out),
            _ => {}
        }
    }

    /// Ends a topic.
    pub fn end_topic(&self, out: &mut Vec<u8>) {
        if self.flexible() {
            put_no_tags(out);
        }
    }

    /// Ends the frame that starts at the front of `out`; with where the current leaders are.
    pub fn finish(&self, leaders: &[NodeEndpoint<'_>], out: &mut Vec<u8>) {
        self.throttle_ms.put(out);
        let tag_count_at = out.len();
        match self.version >= LEADER_FROM {
            true => put_endpoints(leaders, out),
            false if self.flexible() => put_no_tags(out),
            false => {}
        }
        if let Some(times) = self.stage_times
            && let Some(count) = out.get_mut(tag_count_at)
        {
            *count += 1;
            put_unsigned_varint(out, STAGE_TIMES_TAG);
            put_unsigned_varint(out, size_of_val(&times) as u32 + 1);
            times.into_iter().for_each(|it| it.put(out));
            put_no_tags(out);
        }
        let length = (out.len() - 4) as u32;
        if let Some(prefix) = out.get_mut(..4) {
            prefix.copy_from_slice(&length.to_be_bytes());
        }
    }
}
