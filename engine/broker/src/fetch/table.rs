//! The fetches of a core: those that are pending, when each has to be answered, and what they share.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use highwater_store::{LogId, ReadPiece};

use super::foreign_files::ForeignFiles;
use super::pending::PendingFetch;
use super::waiters::{FetchWaiters, Watches};
use crate::log_map::LogMap;
use crate::request::Request;
use crate::shard::core::Core;
use crate::slab::{Key, Slab};

/// See the module.
#[derive(Debug)]
pub struct Fetches {
    pub(super) pending: Slab<PendingFetch>,
    /// Entries that are used again.
    spares: Vec<PendingFetch>,
    /// When long polls end, on the monotonic clock; those of fetches that are gone are stale.
    pub(super) deadlines: BinaryHeap<Reverse<(u64, Key)>>,
    /// To be looked at when the turn ends.
    pub(super) woken: Vec<Key>,
    /// Who waits for something new, by log.
    pub(super) waiters: LogMap<FetchWaiters>,
    pub(super) watches: Watches,
    pub(super) foreign_files: ForeignFiles,
    /// Memory of the last read, used again.
    pub(super) read_pieces: Vec<ReadPiece>,
    /// Memory of the last answer's list of partitions, used again.
    pub(super) included: Vec<bool>,
    unnamed_topic: Arc<str>,
    last_session_id: i32,
}

impl Default for Fetches {
    fn default() -> Fetches {
        Fetches {
            pending: Slab::default(),
            spares: Vec::new(),
            deadlines: BinaryHeap::new(),
            woken: Vec::new(),
            waiters: LogMap::default(),
            watches: Watches::default(),
            foreign_files: ForeignFiles::default(),
            read_pieces: Vec::new(),
            included: Vec::new(),
            unnamed_topic: Arc::from(""),
            last_session_id: 0,
        }
    }
}

impl Fetches {
    /// There is a new log.
    pub fn open_log(&mut self, log: LogId) {
        self.waiters.open(log);
    }

    /// An entry for a request, with the memory of an earlier one.
    pub fn entry(&mut self, core: &Core, request: Request) -> PendingFetch {
        let spare = self.spares.pop();
        let mut fetch = spare.unwrap_or_else(|| PendingFetch::new(request));
        fetch.begin(request, core.meters.arrived_ns);
        fetch
    }

    /// Keeps an entry's memory for another request.
    pub fn recycle(&mut self, mut fetch: PendingFetch) {
        fetch.targets.clear();
        fetch.reads.clear();
        fetch.local.clear();
        fetch.pieces.clear();
        self.spares.push(fetch);
    }

    /// The name of a topic that a request gives by id.
    #[must_use]
    pub fn unnamed_topic(&self) -> Arc<str> {
        Arc::clone(&self.unnamed_topic)
    }

    /// An id that no session of any core has had for long.
    pub fn new_session_id(&mut self, core: &Core) -> i32 {
        let step = core.cores as i32;
        self.last_session_id = if self.last_session_id >= i32::MAX - step {
            1
        } else {
            self.last_session_id + step
        };
        let id = self.last_session_id;
        id.saturating_add(i32::from(core.id.0)).max(1)
    }

    /// A fetch that is being stepped: it is pending until it is answered, or dropped with its client.
    pub(super) fn fetch(&mut self, key: Key) -> &mut PendingFetch {
        let fetch = self.pending.get_mut(key);
        fetch.expect("a fetch that is stepped is pending")
    }

    /// Fetches that have not been answered.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Those of them that wait for something new.
    #[must_use]
    pub fn parked_count(&self) -> usize {
        let pending = self.pending.values();
        pending.filter(|fetch| fetch.is_parked()).count()
    }

    /// When the next long poll ends.
    #[must_use]
    pub fn next_deadline_ns(&self) -> Option<u64> {
        let first = self.deadlines.peek();
        let first = first.map(|Reverse((deadline_ns, _))| *deadline_ns);
        first
            .into_iter()
            .chain(self.foreign_files.deadline_ns())
            .min()
    }
}
