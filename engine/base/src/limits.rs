//! Every bound that is not a setting, in one place and with its reason.

/// Granularity of direct I/O: memory, file offsets and lengths are multiples of it.
pub const BLOCK_BYTES: usize = 4096;

/// Largest request frame accepted, excluding its length prefix (Kafka's `socket.request.max.bytes`).
pub const FRAME_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Bytes of answers that one connection may have under way: what its pending fetches may return and
/// what waits for an earlier answer. Two fetches of the usual 50 MiB fit.
pub const CONNECTION_ANSWER_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Disk operations under way at once on one core.
pub const DISK_OPERATIONS_MAX: usize = 64;

/// Writes up to this size are copied as a whole where some of their bytes may still change: a few
/// microseconds. Each disk operation under way may have one such copy.
pub const WRITE_COPY_BYTES_MAX: usize = 64 * 1024;

/// Batches remembered per producer id and partition for duplicate detection (KIP-98).
pub const PRODUCER_BATCHES_MAX: usize = 5;

/// Producer ids remembered per partition; the least recently used idle one is forgotten first.
pub const PRODUCERS_PER_PARTITION_MAX: usize = 10_000;

/// Longest topic name (Kafka's own bound).
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Partitions one topic may have.
pub const PARTITIONS_PER_TOPIC_MAX: usize = 100_000;

/// Partitions one incremental fetch session may hold.
pub const FETCH_SESSION_PARTITIONS_MAX: usize = 100_000;

/// Messages one mailbox ring between two cores holds.
pub const MAILBOX_MESSAGES_MAX: usize = 128;
/// One slot of such a ring: a cache line.
pub const MAILBOX_SLOT_BYTES: usize = 64;
/// The memory of one ring, with its counters and its two ends.
pub const MAILBOX_BYTES: usize = MAILBOX_MESSAGES_MAX * MAILBOX_SLOT_BYTES + 1024;

/// The unit in which a core's arena grows: two huge pages, and the largest usual buffer.
pub const ARENA_CHUNK_BYTES: usize = 4 * 1024 * 1024;
/// Chunks of a core that are resident before their use.
pub const ARENA_CHUNKS_AHEAD: usize = 2;

/// Bytes between two entries of the sparse offset index, at most.
pub const INDEX_INTERVAL_BYTES: usize = 4096;

const _: () = assert!(BLOCK_BYTES.is_power_of_two());

/// Open transactions of one partition. They leave room for other producers.
pub const OPEN_TRANSACTIONS_PER_PARTITION_MAX: usize = PRODUCERS_PER_PARTITION_MAX / 2;
/// While a partition retains so many aborted transactions, it opens no further one.
pub const ABORTED_TRANSACTIONS_PER_PARTITION_MAX: usize = 1_000_000;
/// Partitions of one transaction.
pub const PARTITIONS_PER_TRANSACTION_MAX: usize = 10_000;
/// Longest transactional id.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 1024;

/// Batches of at least this size are received directly into the tail cache where that is possible.
pub const IN_PLACE_BYTES_MIN: usize = 64 * 1024;

/// The buffers that TLS connections keep between requests get `receive_buffers_mb` divided by this.
pub const TLS_SHARES: usize = 8;
