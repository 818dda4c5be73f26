//! A fetch request that has not been answered, and what its current round has read.

use highwater_base::transaction::Isolation;
use highwater_base::{ErrorCode, Now};
use highwater_port::SendPiece;
use highwater_store::LogId;
use highwater_wire::fetch::AbortedTransaction;
use highwater_wire::fetch_response::NO_REPLICA;

use super::session::FetchTarget;
use crate::base::request::Request;
use crate::base::slab::Key;

/// How long an answer that is due waits for a position at most.
const POSITION_WAIT_MS: u64 = 1000;
/// The same for the bucket, which may be down. Later responses of the connection wait too.
const BUCKET_WAIT_MS: u64 = 100;

/// Where a pending fetch stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchState {
    /// Its first round waits for the news that owners had `sent` when it arrived.
    AwaitingNews { sent: u64 },
    /// Answers of other cores are outstanding.
    Reading,
    /// Waiting for a high-water mark or the deadline.
    Parked,
}

/// The offsets that a response reports of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ends {
    pub high_watermark: i64,
    pub last_stable: i64,
    pub log_start: i64,
}

impl Ends {
    pub const UNKNOWN: Ends = Ends {
        high_watermark: -1,
        last_stable: -1,
        log_start: -1,
    };

    /// Where the log ends for a consumer.
    #[must_use]
    pub fn for_reader(self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable,
        }
    }
}

/// What one partition gave in the current round.
#[derive(Clone, Copy, Debug)]
pub struct PartitionRead {
    pub error: ErrorCode,
    pub ends: Ends,
    /// Start and end in the fetch's `aborted`.
    pub aborted: (u32, u32),
    pub diverging: Option<(i32, i64)>,
    /// Another replica that the consumer is to read.
    pub preferred_read_replica: i32,
    /// Nothing could be read yet: the position is being looked up.
    pub locating: bool,
    /// That lookup is in the bucket.
    pub in_bucket: bool,
    /// Range of the fetch's `pieces` and the record bytes in it.
    pub pieces_start: usize,
    pub pieces_count: usize,
    pub bytes: usize,
    /// Where the next read goes on.
    pub next_offset: i64,
    /// The bound on bytes ended the read: there are more records than it returned.
    pub more: bool,
    /// A read from `next_offset` gives nothing but these `ends` until the log changes.
    pub is_at_end: bool,
    /// It came with news, and stands for a read in the next round.
    pub is_news: bool,
}

impl PartitionRead {
    /// A partition that could not be read.
    #[must_use]
    pub fn failed(error: ErrorCode) -> PartitionRead {
        PartitionRead {
            error,
            ends: Ends::UNKNOWN,
            aborted: (0, 0),
            diverging: None,
            preferred_read_replica: NO_REPLICA,
            locating: false,
            in_bucket: false,
            pieces_start: 0,
            pieces_count: 0,
            bytes: 0,
            next_offset: -1,
            more: false,
            is_at_end: false,
            is_news: false,
        }
    }

    /// What the read counts towards a fetch's `bytes_min`: with more records at hand the partition
    /// gives all it may, though whole batches fill its bound `bytes_max` only in part.
    #[must_use]
    pub fn counted_bytes(&self, bytes_max: usize) -> usize {
        if self.more {
            self.bytes.max(bytes_max)
        } else {
            self.bytes
        }
    }

    /// Whether the client has to know now, whatever else there is.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        let goes_elsewhere = self.preferred_read_replica != NO_REPLICA;
        self.error != ErrorCode::None || self.diverging.is_some() || goes_elsewhere
    }

    /// Whether there is something for the client beside the log's ends.
    #[must_use]
    pub fn carries(&self) -> bool {
        self.bytes > 0 || self.is_urgent()
    }
}

/// How the answer relates to a fetch session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionAnswer {
    /// All partitions, with this session id (0 for none).
    Full(i32),
    /// Only partitions with something new.
    Incremental(i32),
}

impl SessionAnswer {
    /// The session's id, 0 for none.
    #[must_use]
    pub fn id(self) -> i32 {
        let (SessionAnswer::Full(id) | SessionAnswer::Incremental(id)) = self;
        id
    }
}

/// A fetch request that has not been answered.
#[derive(Debug)]
pub struct PendingFetch {
    pub request: Request,
    pub session: SessionAnswer,
    pub subscription: Key,
    /// How many partitions the request or its session has.
    pub wanted_partitions: usize,
    pub bytes_min: usize,
    pub bytes_max: usize,
    pub deadline_ns: u64,
    /// All partitions of a full fetch. An incremental one lists only those that have changed.
    pub targets: Vec<FetchTarget>,
    pub reads: Vec<PartitionRead>,
    /// The targets this core owns: their places in `targets` and their logs, of the last round.
    pub local: Vec<(u32, LogId)>,
    pub pieces: Vec<SendPiece>,
    pub isolation: Isolation,
    pub aborted: Vec<AbortedTransaction>,
    pub state: FetchState,
    pub arrived_ns: u64,
    /// Since when it waits for records, and how long it did before.
    pub parked_ns: Option<u64>,
    pub waited_ns: u64,
    /// How long it waited for a position to be looked up on disk.
    pub located_ns: u64,
    /// All partitions have been looked at once.
    pub has_read: bool,
    /// Messages of other cores that it waits for.
    pub outstanding: usize,
    /// A partition has changed since the last round began.
    pub dirty: bool,
    /// The answer leaves after this round, whatever it finds.
    pub last_round: bool,
    /// Its deadline is on the list; only a fetch that parks needs one.
    pub has_deadline: bool,
    /// Its answer was due and waits for a position all the same, until a later deadline.
    pub waited_for_position: bool,
}

impl PendingFetch {
    /// An empty entry.
    #[must_use]
    pub fn new(request: Request) -> PendingFetch {
        PendingFetch {
            request,
            session: SessionAnswer::Full(0),
            subscription: Key::FIRST,
            wanted_partitions: 0,
            bytes_min: 0,
            bytes_max: 0,
            deadline_ns: 0,
            targets: Vec::new(),
            reads: Vec::new(),
            local: Vec::new(),
            pieces: Vec::new(),
            isolation: Isolation::ReadUncommitted,
            aborted: Vec::new(),
            state: FetchState::Reading,
            arrived_ns: 0,
            parked_ns: None,
            waited_ns: 0,
            located_ns: 0,
            has_read: false,
            outstanding: 0,
            dirty: false,
            last_round: false,
            has_deadline: false,
            waited_for_position: false,
        }
    }

    /// Makes an entry that was used before ready for a request; its memory stays.
    pub(crate) fn begin(&mut self, request: Request, arrived_ns: u64) {
        self.request = request;
        self.state = FetchState::Reading;
        self.arrived_ns = arrived_ns;
        (self.parked_ns, self.waited_ns, self.located_ns) = (None, 0, 0);
        self.has_read = false;
        (self.dirty, self.last_round, self.has_deadline) = (false, false, false);
        self.waited_for_position = false;
    }

    /// About the memory of its lists.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.targets.capacity() * (size_of::<FetchTarget>() + size_of::<PartitionRead>())
    }

    #[cold]
    pub(crate) fn shrink(&mut self) {
        *self = PendingFetch::new(self.request);
    }

    /// One of its partitions has changed.
    pub(crate) fn wake(&mut self, key: Key, woken: &mut Vec<Key>) {
        if !std::mem::replace(&mut self.dirty, true) {
            woken.push(key);
        }
    }

    /// The record bytes that it takes with news: none, unless any record completes it.
    pub(crate) fn bytes_with_news(&self) -> usize {
        if self.bytes_min <= 1 {
            self.bytes_max
        } else {
            0
        }
    }

    /// Releases what a round has read. The next round reads it again.
    pub(crate) fn drop_records(&mut self) {
        self.pieces.clear();
        self.aborted.clear();
    }

    /// A round begins.
    pub(crate) fn unpark(&mut self, now: Now) {
        if let Some(parked_ns) = self.parked_ns.take() {
            let took_ns = now.monotonic_ns.saturating_sub(parked_ns);
            if self.reads.iter().any(|read| read.locating) {
                self.located_ns += took_ns;
            } else {
                self.waited_ns += took_ns;
            }
        }
        self.last_round |= now.reached(self.deadline_ns);
        self.dirty = false;
        self.state = FetchState::Reading;
    }

    /// Whether it waits for something new.
    #[must_use]
    pub fn is_parked(&self) -> bool {
        self.state == FetchState::Parked
    }

    /// Whether there is nothing to answer yet because a position is being looked up. A disk read
    /// takes less time than a client that has to come again, so that an answer that is due waits for
    /// it as well, however often the reads of others wake it.
    pub fn waits_for_position(&mut self, now: Now) -> bool {
        if self.reads.iter().any(PartitionRead::carries)
            || !self.reads.iter().any(|read| read.locating)
        {
            return false;
        }
        if self.last_round && !std::mem::replace(&mut self.waited_for_position, true) {
            let in_bucket = self.reads.iter().any(|read| read.in_bucket);
            self.deadline_ns = now.plus_ms(if in_bucket {
                BUCKET_WAIT_MS
            } else {
                POSITION_WAIT_MS
            });
            self.has_deadline = false;
        }
        !self.last_round || !now.reached(self.deadline_ns)
    }
}

#[cfg(test)]
mod tests {
    use highwater_port::ConnectionId;
    use highwater_wire::ApiKey;

    use super::*;

    /// The bucket may be down, and the later responses of the connection wait behind the fetch.
    #[test]
    fn a_fetch_that_is_due_waits_less_for_the_bucket_than_for_the_disk() {
        let at_ms = |ms: u64| Now {
            monotonic_ns: ms * 1_000_000,
            wall_ms: 0,
        };
        for (in_bucket, wait_ms) in [(true, 100), (false, 1000)] {
            let mut fetch = PendingFetch::new(Request {
                connection: ConnectionId(1),
                sequence: 0,
                api_key: ApiKey::Fetch,
                version: 12,
                correlation_id: 0,
            });
            fetch.last_round = true;
            fetch.reads.push(PartitionRead {
                locating: true,
                in_bucket,
                ..PartitionRead::failed(ErrorCode::None)
            });

            let waits = [0, wait_ms - 1, wait_ms].map(|ms| fetch.waits_for_position(at_ms(ms)));
            assert_eq!(waits, [true, true, false], "in the bucket: {in_bucket}");
        }
    }
}
