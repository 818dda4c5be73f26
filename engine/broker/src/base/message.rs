//! The messages between cores. Everything else about a core is its own.

use std::any::Any;
use std::sync::Arc;

use highwater_base::account::Account;
use highwater_base::limits::MAILBOX_SLOT_BYTES;
use highwater_base::transaction::{Isolation, Marker};
use highwater_base::{
    BatchHeader, CoreId, ErrorCode, NodeId, Now, Offset, SharedSlice, Timestamp, TopicId,
};
use highwater_meta::image::Derived;
use highwater_meta::internal_topics::InternalTopic;
use highwater_meta::{Change, ChangeOutcome, MetadataRecord};
use highwater_ops::figures::compaction::CompactionFigures;
use highwater_store::{DescribedProducer, Hole, Loss};
use highwater_wire::Acks;
use highwater_wire::produce_response::RecordError;

use crate::base::connection::Travelling;
use crate::base::envelope::Envelope;
use crate::base::fetch::mail::FetchMail;
use crate::base::meters::trace::Trace;
use crate::base::preview::{Forecast, Proposal};
use crate::base::request::Request;

/// One message. Tickets are the sender's keys and come back with the answer.
#[derive(Debug)]
pub enum Message {
    /// Comes with a connection of the web console: the principal that it has authenticated.
    Console(Box<highwater_security::authorizer::Subject>),
    /// From core 0: apply this batch of the metadata log.
    Metadata(CommittedBatch),
    /// To core 0: the sender has applied the metadata log up to this offset.
    MetadataApplied { upto: Offset },
    /// To core 0: change the metadata.
    Change { ticket: u64, change: Box<Change> },
    /// From core 0: what came of it.
    ChangeDone { ticket: u64, outcome: ChangeOutcome },
    /// Append these batches to partitions of the receiving core.
    Produce(Box<Forward>),
    /// The same box with its results, when all batches are stored or rejected.
    ProduceDone(Box<Forward>),
    /// Between the core of a consumer and the owners of its partitions.
    Fetch(FetchMail),
    /// A file of the receiving core, if it is one, could not be sent from this position.
    BadRange { path: Arc<str>, position: u64 },
    /// Ask partitions of the receiving core something.
    Query { ticket: u64, parts: Vec<QueryPart> },
    /// Some of the answers, with the index of the question; every question gets one.
    QueryDone {
        ticket: u64,
        results: Vec<(u32, QueryResult)>,
    },
    /// Between the hosts of one coordinator on two cores. The type of the mail tells which coordinator.
    Coordinator(Box<dyn Any + Send>),
    /// The mail of share groups.
    Queue(Box<dyn Any + Send>),
    /// From this same core: the result of a search by time that no client waits for.
    Found(u64, Box<QueryResult>),
    /// From this same core: the coordinator of this topic requests a change of the metadata.
    ChangeFor(&'static InternalTopic, Box<Change>),
    /// From this same core: a request that is answered already causes a change, with the rights of its
    /// client.
    ChangeAfter(Box<(Request, Change)>),
    /// A call to the leader of a partition or its reply, with the node that sent it.
    Call(NodeId, Box<Envelope>),
    /// These partitions of the sending core could not be recovered.
    Offline(Arc<Vec<(TopicId, u32)>>),
    /// State that travels with a connection.
    Adopt(Box<Travelling>),
    /// To core 0, after a signal: what a core has counted.
    Counters(Box<CoreCounters>),
    /// About the replicas of the cores.
    Replicator(highwater_replication::Mail),
    /// From the bucket's threads: the result of a job.
    Bucket(Box<highwater_tiering::host::Done>),
    /// A message about a checkpoint, with the node that sent it.
    Checkpoint(
        NodeId,
        Box<highwater_tiering::checkpointer::messages::Envelope>,
    ),
    /// Between the cores that serve an erasure, and from the directory thread.
    Erasure(Box<crate::base::erasure::ErasureMail>),
    /// From this same core: the first job of [`crate::base::jobs::Jobs`] may run a slice.
    Slice,
    /// From this same core: what partitions or coordinators have returned for a long response.
    LongResponse(Box<dyn Any + Send>),
    /// From this same core, through another thread: the verdict on a password or a token.
    Verified(Box<crate::base::caller::Verified>),
    /// What the sender has charged to quotas: buckets and nanoseconds.
    Charges(Arc<[(u64, u64)]>),
    /// From the operations thread: a question, with the way back.
    Ops(Box<highwater_ops::OpenQuestion>),
}

// A message and the tag of its envelope fit one slot of a ring. Box a variant that is larger.
const _: () = assert!(size_of::<Result<Message, Box<u8>>>() <= MAILBOX_SLOT_BYTES);

impl From<highwater_replication::Mail> for Message {
    fn from(mail: highwater_replication::Mail) -> Message {
        Message::Replicator(mail)
    }
}

/// A batch of the metadata log that is committed, and durable on this node.
#[derive(Clone, Debug)]
pub struct CommittedBatch {
    /// The offset of the first record.
    pub first: u64,
    pub records: Arc<Vec<MetadataRecord>>,
    /// For each record, what the cores share of its result. A node of one core has none.
    pub derived: Arc<[Derived]>,
    /// When core 0 read it; the same on all cores.
    pub decided_ms: Timestamp,
}

/// Where the reply to one query belongs: a place in a gather of a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTo {
    pub core: CoreId,
    pub ticket: u64,
    pub index: u32,
}

/// The batches of a produce request that another core owns. It returns to its sender, which reuses it.
#[derive(Debug)]
pub struct Forward {
    /// The party of the request. A spare message keeps it, so a busy party costs no atomic operation.
    pub account: Option<Account>,
    pub ticket: u64,
    pub acks: Acks,
    /// When the request reached the sender.
    pub arrived_ns: u64,
    pub parts: Vec<ProducePart>,
    pub results: Vec<ProduceResult>,
    /// Returns with the results: what ran ahead of the batches on their core.
    pub trace: Trace,
}

/// One partition's batch of a produce request.
#[derive(Clone, Debug)]
pub struct ProducePart {
    /// See `Place::expected_offset`.
    pub expected_offset: i64,
    pub index: u32,
    pub topic_id: TopicId,
    pub partition: i32,
    /// Version of the client's request: what it may contain depends on it.
    pub version: i16,
    /// The batch is the oldest one its producer has pending: see `produce::rejections`.
    pub is_oldest: bool,
    pub records: SharedSlice,
    /// The result of `batch_check`, if the batch has passed it already.
    pub checked: Option<BatchHeader>,
    /// That of the request, which is valid UTF-8.
    pub transactional_id: Option<SharedSlice>,
}

/// What became of it. Offsets and time are -1 unless it succeeded.
#[derive(Clone, Debug)]
pub struct ProduceResult {
    /// Which part of the request.
    pub index: u32,
    pub partition: i32,
    /// The batch is stored or refused.
    pub is_in: bool,
    pub error: ErrorCode,
    pub message: Option<String>,
    pub record_errors: Vec<RecordError>,
    pub base_offset: i64,
    pub log_append_time: Timestamp,
    pub log_start: i64,
    /// From the append until the batch was stored, and the part of that after it was durable here.
    pub storing_ns: (u64, u64),
    /// Until when the producer has to pause, because the partition's compaction is behind; usually zero.
    pub paused_until_ns: u64,
}

/// One question of a request.
#[derive(Clone, Debug)]
pub struct QueryPart {
    pub index: u32,
    pub topic_id: TopicId,
    pub partition: i32,
    pub query: Query,
}

/// What `highwater partition accept-loss` asks of one replica.
#[derive(Clone, Copy, Debug)]
pub struct GapRequest {
    pub loss: Loss,
    /// The replica does nothing unless it knows how many bytes the hole had.
    pub needs_size: bool,
    pub validate_only: bool,
}

/// A question to one partition.
#[derive(Clone, Debug)]
pub enum Query {
    /// ListOffsets: a timestamp or one of the special values -1 to -6.
    ListOffset {
        timestamp: i64,
        leader_epoch: i32,
        isolation: Isolation,
    },
    /// OffsetForLeaderEpoch.
    EpochEnd { epoch: i32, current_epoch: i32 },
    /// DeleteRecords: -1 means the high-water mark. The ages of the records count from `now`.
    DeleteRecords { offset: i64, now: Now },
    /// DeleteRecords of a damaged partition of offsets: what is known of it is all there is.
    AcceptLoss,
    /// DeleteRecords with our tag: a pass of compaction over everything that is committed.
    Compact { accepts_loss: bool },
    /// DeleteRecords with our tags: the front of this hole becomes a gap.
    MakeGap(GapRequest),
    /// DescribeLogDirs: what the log takes on disk and where it begins and ends.
    LogSize,
    /// PreviewDeletion. The ages of the records count from `now`.
    Preview { proposal: Box<Proposal>, now: Now },
    /// DescribeProducers.
    Producers,
    /// WriteTxnMarkers: an operator aborts an open transaction.
    Abort(Marker),
}

/// Its answer.
#[derive(Clone, Debug)]
pub enum QueryResult {
    Offset {
        offset: i64,
        timestamp: i64,
        leader_epoch: i32,
    },
    EpochEnd {
        epoch: i32,
        end: i64,
    },
    LogStart(Offset),
    Producers(Vec<DescribedProducer>),
    LogSize {
        size_bytes: u64,
        segments: usize,
        log_start: Offset,
        high_watermark: Offset,
        /// Ranges of offsets that are lost or damaged.
        holes: Vec<Hole>,
        /// False when its marks were lost.
        vouched: bool,
        compaction: Option<Box<CompactionFigures>>,
        tier: Option<Box<highwater_tiering::host::Status>>,
    },
    /// To `LogSize`: the partition could not be recovered, and why.
    Offline(Arc<str>),
    /// The retention floor forbids a deletion, and why.
    Protected(Box<str>),
    Forecast(Forecast),
    Error(ErrorCode),
}

/// What a core counts about itself.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct CoreCounters {
    pub core: u16,
    /// Heap allocations made by the core's thread.
    pub allocations: u64,
    /// Requests taken from clients.
    pub requests: u64,
    /// Record bytes sent to or received from other cores on behalf of clients.
    pub forwarded_bytes: u64,
    /// Connections served now.
    pub connections: u64,
    /// Partitions owned.
    pub partitions: u64,
    /// Incremental fetch sessions of the connections served now.
    pub fetch_sessions: u64,
    /// Fetches that got no session because there were `fetch_sessions_max`.
    pub fetch_sessions_refused: u64,
    /// Times a connection was not read because too many of its requests were under way.
    pub pipelines_paused: u64,
    /// Produce requests that waited in their sockets for the disk.
    pub produces_deferred: u64,
    /// Chunks of files that had to be waited for: their pages were not in memory.
    pub cold_reads: u64,
    /// Chunks of files that waited in line, `cold_reads_in_flight_max` being under way.
    pub file_send_waits: u64,
    /// Connections refused because there were `connections_max`.
    pub connections_refused: u64,
    /// Times a connection was not read because `send_queue_bytes_max` was queued on it.
    pub send_queue_full: u64,
    /// Times a connection was not read because `receive_buffers_mb` was taken.
    pub receive_waits: u64,
    /// Connections closed because a request did not arrive within `frame_receive_timeout_ms`.
    pub frames_late: u64,
}
