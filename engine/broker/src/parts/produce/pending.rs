//! Produce requests whose results are not all in.

use std::hash::{DefaultHasher, Hash, Hasher};

use highwater_base::{BatchHeader, CoreId, ErrorCode, TopicId};
use highwater_meta::config::TopicConfig;
use highwater_store::LogId;
use highwater_wire::Acks;

use crate::base::message::{Forward, ProduceResult};
use crate::base::meters::trace::Trace;
use crate::base::rejections::Sequenced;
use crate::base::request::Request;
use crate::base::slab::Key;

/// Who gets the answer.
#[derive(Clone, Copy, Debug)]
pub enum ProduceOrigin {
    Client(Request),
    Core(CoreId),
    /// Nobody: its time was over.
    Answered,
}

/// The partitions `first..first + count` of the results belong to this topic.
#[derive(Clone, Copy, Debug)]
pub struct TopicSpan {
    pub topic_id: TopicId,
    pub name_start: usize,
    pub name_len: usize,
    pub first: usize,
    pub count: usize,
}

/// Identifies a topic as a request names it, whether or not it exists.
pub fn topic_hash(name: &str, topic_id: TopicId) -> u64 {
    let mut hasher = DefaultHasher::new();
    (name, topic_id).hash(&mut hasher);
    hasher.finish()
}

/// A produce request whose results are not all in.
#[derive(Debug)]
pub struct PendingProduce {
    pub origin: ProduceOrigin,
    pub acks: Acks,
    /// When it has to be answered, whatever is in by then.
    pub deadline_ns: Option<u64>,
    /// When the request arrived at the core its client is connected to.
    pub arrived_ns: u64,
    /// Since when this core had been busy at that moment. Never after `arrived_ns`.
    pub busy_since_ns: u64,
    pub trace: Trace,
    pub wants_stage_times: bool,
    /// Until when its connection is paused for compaction; usually zero.
    pub paused_until_ns: u64,
    pub missing: usize,
    pub topics: Vec<TopicSpan>,
    /// The names of all topics, one after the other.
    pub names: String,
    pub results: Vec<ProduceResult>,
    /// For a client's request, the batch of each result if it has a sequence.
    pub batches: Vec<Option<Sequenced>>,
    /// For the request of another core, the message that takes the results back.
    pub forward: Option<Box<Forward>>,
}

impl PendingProduce {
    /// An empty entry.
    #[must_use]
    pub fn new(origin: ProduceOrigin, acks: Acks) -> PendingProduce {
        PendingProduce {
            origin,
            acks,
            deadline_ns: None,
            arrived_ns: 0,
            busy_since_ns: 0,
            trace: Trace::default(),
            wants_stage_times: false,
            paused_until_ns: 0,
            missing: 0,
            topics: Vec::new(),
            names: String::new(),
            results: Vec::new(),
            batches: Vec::new(),
            forward: None,
        }
    }

    /// The name that the request gives a topic.
    #[must_use]
    pub fn name_of(&self, topic: &TopicSpan) -> &str {
        &self.names[topic.name_start..topic.name_start + topic.name_len]
    }

    /// Makes it ready for another request; its memory stays.
    pub fn clear(&mut self) {
        self.paused_until_ns = 0;
        self.trace = Trace::default();
        self.topics.clear();
        self.names.clear();
        self.results.clear();
        self.batches.clear();
    }
}

/// Where a batch goes, and where its result does.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// The request.
    pub key: Key,
    /// The result in it.
    pub index: u32,
    pub log: LogId,
    pub config: &'a TopicConfig,
    /// Version of the client's request: what a batch may contain depends on it.
    pub version: i16,
    /// The batch is the oldest one its producer has pending: see [`crate::base::rejections`].
    pub is_oldest: bool,
    pub has_transactional_id: bool,
    /// The batch is stored only at this offset, unless that is negative.
    pub expected_offset: i64,
    /// The result of `batch_check`, if the batch has passed it already.
    pub checked: Option<&'a BatchHeader>,
}

impl ProduceResult {
    /// A result that is not in yet, or is an error.
    #[must_use]
    pub fn pending(index: u32, partition: i32) -> ProduceResult {
        ProduceResult {
            index,
            partition,
            is_in: false,
            error: ErrorCode::None,
            message: None,
            record_errors: Vec::new(),
            base_offset: -1,
            log_append_time: -1,
            log_start: -1,
            storing_ns: (0, 0),
            paused_until_ns: 0,
        }
    }
}
