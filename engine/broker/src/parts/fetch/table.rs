//! The fetches of a core: those that are pending, when each has to be answered, and what they share.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use highwater_security::authorizer::Mode;
use highwater_store::LogId;

use super::foreign_files::ForeignFiles;
use super::partition::Reader;
use super::subscriptions::Subscriptions;
use super::watches::Fired;
use crate::base::client_state::{SESSION_PARTITION_BYTES, SUBSCRIBED_BYTES};
use crate::base::fetch::mail::{Parcel, Parcels};
use crate::base::fetch::pending::PendingFetch;
use crate::base::per_core::PerCore;
use crate::base::request::Request;
use crate::base::slab::{Key, Slab};
use crate::core::Core;

/// Spare entries keep their lists until those have this much memory.
const SPARE_BYTES_MAX: usize = 4 << 20;

/// See the module.
#[derive(Debug)]
pub struct Fetches {
    pub(super) pending: Slab<PendingFetch>,
    /// Entries that are used again.
    spares: Vec<PendingFetch>,
    spare_bytes: usize,
    /// When long polls end, on the monotonic clock; those of fetches that are gone are stale.
    pub(super) deadlines: BinaryHeap<Reverse<(u64, Key)>>,
    /// To be looked at when the turn ends.
    pub(super) woken: Vec<Key>,
    pub subscriptions: Subscriptions,
    /// The mode and the generation of the ACLs when the metadata last changed.
    pub(super) access: Option<(Mode, u64, Option<u64>)>,
    pub(super) reader: Reader,
    pub(super) foreign_files: ForeignFiles,
    pub(super) parcels: Parcels,
    /// What the current round asks of other cores.
    pub(super) asking: PerCore<Box<Parcel>>,
    /// Memory of the last watches that fired, used again.
    pub(super) fired: Vec<Fired>,
    /// Memory of the last answer's list of partitions, used again.
    pub(super) included: Vec<bool>,
    unnamed_topic: Arc<str>,
    last_session_id: i32,
}

impl Fetches {
    #[must_use]
    pub fn new(subscribed_partitions: usize) -> Fetches {
        Fetches {
            pending: Slab::default(),
            spares: Vec::new(),
            spare_bytes: 0,
            deadlines: BinaryHeap::new(),
            woken: Vec::new(),
            subscriptions: Subscriptions::new(subscribed_partitions),
            access: None,
            reader: Reader::default(),
            foreign_files: ForeignFiles::default(),
            parcels: Parcels::default(),
            asking: PerCore::default(),
            fired: Vec::new(),
            included: Vec::new(),
            unnamed_topic: Arc::from(""),
            last_session_id: 0,
        }
    }

    /// There is a new log.
    pub fn open_log(&mut self, log: LogId) {
        self.reader.watches.open_log(log);
    }

    /// The store is about to drop a log.
    pub fn close_log(&mut self, log: LogId) {
        self.reader.watches.close_log(log);
    }

    /// An entry for a request, with the memory of an earlier one.
    pub fn entry(&mut self, core: &Core, request: Request) -> PendingFetch {
        let spare = self.spares.pop();
        let mut fetch = spare.unwrap_or_else(|| PendingFetch::new(request));
        self.spare_bytes -= fetch.heap_bytes();
        fetch.begin(request, core.meters.arrived_ns);
        fetch
    }

    /// Keeps an entry's memory for another request.
    pub fn recycle(&mut self, mut fetch: PendingFetch) {
        fetch.targets.clear();
        fetch.reads.clear();
        fetch.local.clear();
        fetch.drop_records();
        if self.spare_bytes > SPARE_BYTES_MAX {
            fetch.shrink();
        }
        self.spare_bytes += fetch.heap_bytes();
        self.spares.push(fetch);
    }

    /// The name of a topic that a request gives by id.
    #[must_use]
    pub fn unnamed_topic(&self) -> Arc<str> {
        Arc::clone(&self.unnamed_topic)
    }

    /// The node's limit on the partitions of all sessions, which get as much memory as subscriptions.
    #[must_use]
    pub fn session_partitions_max(&self) -> usize {
        self.subscriptions.partitions_max * (SUBSCRIBED_BYTES / SESSION_PARTITION_BYTES)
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
