//! What a producer takes and returns: settings, receipts, deliveries, planned requests.

use std::rc::Rc;
use std::time::Duration;

use highwater_base::Timestamp;
use highwater_wire::Acks;
use highwater_wire::compression::Codec;

use crate::error::ClientError;
use crate::partitioner::Partitioner;

/// How a producer behaves.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ProducerSettings {
    pub acks: Acks,
    pub codec: Codec,
    /// Largest batch before compression. The producer learns a topic's lower `max.message.bytes` from the
    /// first batch that exceeds it, which it splits. With acks=0 the broker drops that batch instead.
    pub batch_bytes_max: usize,
    /// A record that fits no batch is sent alone up to this size; `None` refuses it.
    pub record_bytes_max: Option<usize>,
    /// How long a batch that is not full waits for more records although it could leave. Microseconds
    /// count.
    pub linger: Duration,
    /// Largest sum of batches in one request.
    pub request_bytes_max: usize,
    /// Records that may wait, in bytes; beyond it `send` refuses.
    pub buffer_bytes_max: usize,
    /// At most 5: brokers remember that many batches of a producer.
    pub in_flight_per_partition_max: usize,
    /// How long a record may take from `send` until its delivery is given up.
    pub delivery_timeout_ms: u64,
    /// How long the broker may take for a request.
    pub request_timeout_ms: u64,
    /// Wait before another request for a producer id.
    pub identity_backoff_ms: u64,
    /// Which partition a key belongs to.
    pub partitioner: Partitioner,
    /// The partition, modulo their number, at which records without a key start. The default is
    /// [`ProducerSettings::RANDOM_START`].
    pub sticky_start: u32,
    /// `enable.gapless.guarantee`: the first record that fails stops the producer, so that no partition
    /// stores a record after it. Needs acks=all.
    pub is_gapless: bool,
    /// Without acks=all: whether a batch that may be stored is sent again. `retries=0` turns that off. An
    /// idempotent producer always retries, because that cannot duplicate a record.
    pub may_duplicate: bool,
}

impl ProducerSettings {
    /// The `sticky_start` for which the driver picks a random one, so that short-lived producers spread.
    pub const RANDOM_START: u32 = u32::MAX;
}

impl Default for ProducerSettings {
    fn default() -> ProducerSettings {
        ProducerSettings {
            acks: Acks::All,
            codec: Codec::None,
            // Just below the default of max.message.bytes.
            batch_bytes_max: 1_000_000,
            record_bytes_max: None,
            linger: Duration::ZERO,
            request_bytes_max: 8 * 1024 * 1024,
            buffer_bytes_max: 64 * 1024 * 1024,
            in_flight_per_partition_max: 5,
            delivery_timeout_ms: 120_000,
            request_timeout_ms: 30_000,
            identity_backoff_ms: 100,
            partitioner: Partitioner::default(),
            sticky_start: ProducerSettings::RANDOM_START,
            is_gapless: false,
            may_duplicate: true,
        }
    }
}

/// Where a batch ended up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// Offset of its first record; `None` when the broker does not send it (acks=0, or it already
    /// had the batch).
    pub base_offset: Option<i64>,
    /// The broker's time, where the topic stamps records with it.
    pub log_append_time: Option<Timestamp>,
}

impl Receipt {
    pub(super) const WITHOUT_OFFSET: Receipt = Receipt {
        base_offset: None,
        log_append_time: None,
    };
}

/// Where a Highwater broker spent the time of a request. Disk and replication are those of its slowest
/// partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StageTimes {
    /// All other time between reading the request and queueing its response.
    pub queue: Duration,
    /// From the append until the batch was durable on the leader.
    pub disk: Duration,
    /// From then until it was durable on a quorum.
    pub replication: Duration,
}

/// The fate of the records of one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub topic: Rc<str>,
    pub partition: i32,
    /// What the caller named the records, in the order of their offsets.
    pub tokens: Vec<u64>,
    pub outcome: Result<Receipt, ClientError>,
}

/// A request that is to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceRequestPlan {
    /// Names the request in `handle_response` and `handle_failure`.
    pub request: u64,
    /// The broker to send it to.
    pub broker: i32,
    /// False with acks=0: call `handle_sent` instead of waiting.
    pub answered: bool,
}
