//! The state of one core at a moment, and what it has counted so far: plain data, read on request.

use crate::connection::{CloseKind, ConnectionId};

/// A core's queues and what else it holds. Bounds are those in force, after they were cut to the
/// descriptors there are. Connections, and the bytes queued on them and received by them, are those
/// of clients.
#[derive(Clone, Debug, Default)]
pub struct CoreGauges {
    /// Messages of other cores that wait to be taken.
    pub mail_waiting: usize,
    /// Messages to other cores that did not fit their rings.
    pub mail_overflow: usize,
    /// Bytes queued on all connections, and on each that has any.
    pub send_queue_bytes: usize,
    pub send_queues: Vec<(ConnectionId, usize)>,
    pub send_queue_bytes_max: usize,
    /// Memory of responses that sockets have not taken.
    pub unsent_bytes: usize,
    pub unsent_bytes_max: usize,
    pub open_files: usize,
    pub open_files_max: usize,
    /// Durable writes under way.
    pub durable_in_flight: usize,
    /// Memory of large requests being received.
    pub receive_bytes: usize,
    pub receive_bytes_max: usize,
    /// Connections of any class that send from files or wait in line for it, and how many may send
    /// at once.
    pub file_sends: usize,
    pub file_sends_max: usize,
    /// Connections of the whole process.
    pub process_connections: usize,
    pub process_connections_max: usize,
    pub outside_messages_max: usize,
    /// Mail taken before the turn ends.
    pub mail_in_a_row_max: usize,
    pub counted: CoreCounts,
}

/// What a core has counted since it began.
#[derive(Clone, Copy, Debug, Default)]
pub struct CoreCounts {
    pub bounds: BoundCounts,
    pub clients: ClassCounts,
    pub peers: ClassCounts,
    /// Requests that waited because their party had too many unsent responses.
    pub unsent_waits: u64,
    /// Connections of clients that ended, in the order of [`CloseKind::ALL`].
    pub closed: [u64; CloseKind::ALL.len()],
    /// Messages to other cores.
    pub messages: u64,
    /// See `highwater_base::buffer::costs`.
    pub copied_bytes: u64,
    pub zeroed_bytes: u64,
    /// Heap allocations of the core's thread; 0 where nobody counts them.
    pub allocations: u64,
}

/// How often a core came to a bound that all its connections share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BoundCounts {
    /// Chunks of files that had to be waited for: their pages were not in memory.
    pub cold_reads: u64,
    /// Chunks of files that waited in line for others.
    pub file_send_waits: u64,
    /// Datagrams that were received and dropped, because they were too long.
    pub datagrams_oversized: u64,
    /// Datagrams that the system did not take, and that were dropped.
    pub datagrams_unsent: u64,
}

/// How often the connections of one class came to its bounds on a core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClassCounts {
    /// Connections refused, displaced or not made, because there were as many as there may be.
    pub connections_refused: u64,
    /// Times a connection was no longer read because too much was queued on it.
    pub send_queue_full: u64,
    /// Times a connection was no longer read because others are receiving as much as is allowed.
    pub receive_waits: u64,
    /// Connections closed because a large frame did not arrive in time.
    pub frames_late: u64,
}
