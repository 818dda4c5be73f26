//! What the core of a connection knows of the partitions that its consumer fetches.
//!
//! A partition is *quiet* while the consumer asks for the offset at which the last read ended, and its
//! owner has sent no news since. A round does not read such a partition, and an incremental fetch does not
//! even list it. Consumers without a fetch session benefit too, because requests are compared by partition.
//!
//! Each wanted partition is quiet, queued, or listed in the pending fetch.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_base::account::{Charge, Resource};
use highwater_base::{CoreId, ErrorCode, LookupMap};

use crate::base::fetch::mail::{Subscriber, Volume};
use crate::base::fetch::pending::{Ends, PartitionRead, PendingFetch};
use crate::base::fetch::session::{FetchTarget, PartitionName, Position, Revision};
use crate::base::slab::Key;

/// The result of reading at the end of a log, for as long as its owner watches it.
#[derive(Clone, Copy, Debug)]
pub(super) struct KnownEnd {
    pub owner: CoreId,
    pub position: Position,
    pub ends: Ends,
}

/// One partition. It keeps its place for the life of the subscription, even while it is not wanted.
#[derive(Debug)]
pub(super) struct Subscribed {
    pub target: FetchTarget,
    pub known: Option<KnownEnd>,
    /// The consumer wants the partition if this is the subscription's `generation`.
    generation: u64,
    pub is_queued: bool,
    /// Its index in the targets of the pending fetch.
    pub listed_at: Option<u32>,
    /// What another core has counted as sent, and no response has carried.
    pub unsent: Volume,
}

impl Subscribed {
    /// What a read from `position` would give, if that is known.
    pub fn quiet_read(&self, position: Position) -> Option<PartitionRead> {
        let known = self
            .known
            .as_ref()
            .filter(|known| known.position == position)?;
        Some(PartitionRead {
            ends: known.ends,
            ..PartitionRead::failed(ErrorCode::None)
        })
    }

    /// `owner` has read the partition from `position`.
    pub fn learn(&mut self, owner: CoreId, position: Position, read: &PartitionRead) {
        self.known = read.is_at_end.then_some(KnownEnd {
            owner,
            position: Position {
                offset: read.next_offset,
                ..position
            },
            ends: read.ends,
        });
    }
}

/// Serves one fetch at a time. A client that pipelines fetches has one for each.
#[derive(Debug)]
pub struct Subscription {
    pub(super) subscriber: Arc<Subscriber>,
    pub(super) partitions: Vec<Subscribed>,
    places: LookupMap<PartitionName, u32>,
    /// Requests mostly repeat their order, so this place is tried before `places`.
    next_place: u32,
    generation: u64,
    /// The places with `is_queued`, which the next round lists.
    queue: Vec<u32>,
    /// The state of the fetch session whose partitions are the wanted ones.
    pub revision: Option<Revision>,
    /// The pending fetch that has borrowed it.
    pub(super) fetch: Option<Key>,
    pub(super) news_received: u64,
    /// The next round has to read every partition.
    pub(super) is_outdated: bool,
    pub(super) refresh_at_ns: u64,
    /// What it counts for in the node's limit.
    pub(super) admitted: Charge,
}

impl Subscription {
    pub(super) fn new(subscriber: Subscriber) -> Subscription {
        Subscription {
            admitted: subscriber.account.charge(Resource::SubscribedPartitions, 0),
            subscriber: Arc::new(subscriber),
            partitions: Vec::new(),
            places: LookupMap::default(),
            next_place: 0,
            generation: 1,
            queue: Vec::new(),
            revision: None,
            fetch: None,
            news_received: 0,
            is_outdated: false,
            refresh_at_ns: 0,
        }
    }

    /// The consumer wants no partition until it names it again.
    pub fn forget_all(&mut self) {
        self.generation += 1;
        self.next_place = 0;
    }

    /// The consumer no longer wants this partition.
    pub fn forget(&mut self, name: &PartitionName) {
        if let Some(place) = self.places.get(name) {
            self.partitions[*place as usize].generation = 0;
        }
    }

    /// An incremental fetch adds a partition or changes its position.
    pub fn update(&mut self, target: &FetchTarget) {
        let place = self.want(target);
        self.enqueue(place);
    }

    /// A full fetch names all partitions, and its response has them in this order.
    pub fn list_all(&mut self, fetch: &mut PendingFetch) {
        self.forget_all();
        for (index, target) in fetch.targets.iter_mut().enumerate() {
            target.place = self.want(target);
            self.partitions[target.place as usize].listed_at = Some(index as u32);
        }
        fetch
            .reads
            .resize(fetch.targets.len(), PartitionRead::failed(ErrorCode::None));
    }

    fn want(&mut self, target: &FetchTarget) -> u32 {
        let mut place = self.next_place;
        let is_next = self.partitions.get(place as usize).is_some_and(|next| {
            let name = &next.target.name;
            name.partition == target.name.partition && name.has_topic_of(&target.name)
        });
        if !is_next {
            place = self
                .places
                .get(&target.name)
                .copied()
                .unwrap_or_else(|| self.add(target));
        }
        self.next_place = (place + 1) % self.partitions.len() as u32;
        let partition = &mut self.partitions[place as usize];
        partition.generation = self.generation;
        partition.target.position = target.position;
        partition.target.session_place = target.session_place;
        place
    }

    fn add(&mut self, target: &FetchTarget) -> u32 {
        let place = self.partitions.len() as u32;
        self.places.insert(target.name.clone(), place);
        self.partitions.push(Subscribed {
            target: FetchTarget {
                place,
                ..target.clone()
            },
            known: None,
            generation: 0,
            is_queued: false,
            listed_at: None,
            unsent: Volume::default(),
        });
        place
    }

    pub(super) fn is_wanted(&self, place: u32) -> bool {
        self.partitions[place as usize].generation == self.generation
    }

    fn enqueue(&mut self, place: u32) {
        if !std::mem::replace(&mut self.partitions[place as usize].is_queued, true) {
            self.queue.push(place);
        }
    }

    /// A partition has changed. Returns whether the consumer wants it.
    pub(super) fn invalidate(&mut self, place: u32) -> bool {
        let partition = &mut self.partitions[place as usize];
        partition.known = None;
        if partition.listed_at.is_none() {
            self.enqueue(place);
        }
        self.is_wanted(place)
    }

    /// Adds the queued partitions to the targets of the pending fetch.
    pub(super) fn list_queued(&mut self, fetch: &mut PendingFetch) {
        if std::mem::take(&mut self.is_outdated) {
            for place in 0..self.partitions.len() as u32 {
                self.invalidate(place);
            }
        }
        for place in self.queue.drain(..) {
            let partition = &mut self.partitions[place as usize];
            partition.is_queued = false;
            if partition.generation == self.generation && partition.listed_at.is_none() {
                partition.listed_at = Some(fetch.targets.len() as u32);
                fetch.targets.push(partition.target.clone());
                fetch.reads.push(PartitionRead::failed(ErrorCode::None));
            }
        }
    }

    /// The fetch ends. Partitions that have returned records go to the back of the queue, so that a small
    /// `max_bytes` starves none.
    pub(super) fn unlist(&mut self, fetch: &PendingFetch) {
        self.fetch = None;
        for (target, read) in fetch.targets.iter().zip(&fetch.reads) {
            let partition = &mut self.partitions[target.place as usize];
            partition.listed_at = None;
            if read.bytes == 0 && partition.quiet_read(partition.target.position).is_none() {
                self.enqueue(target.place);
            }
        }
        for (target, read) in fetch.targets.iter().zip(&fetch.reads) {
            if read.bytes > 0 {
                let unsent = &mut self.partitions[target.place as usize].unsent;
                *unsent = unsent.beyond(Volume::of(target.position, read));
                self.enqueue(target.place);
            }
        }
    }

    /// Tells the owners how many record bytes to send with their news.
    pub(super) fn ask_for(&self, bytes: usize) {
        self.subscriber.wanted_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.subscriber.is_closed.store(true, Ordering::Relaxed);
    }
}
