//! What the core of a consumer exchanges with the owners of its partitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use highwater_base::account::Account;
use highwater_base::batch_verifier::ExpectedBatches;
use highwater_base::transaction::Isolation;
use highwater_base::{CoreId, SharedSlice, TopicId};
use highwater_store::FileName;
use highwater_wire::fetch::AbortedTransaction;

use super::pending::PartitionRead;
use super::session::Position;
use crate::base::slab::Key;

/// Empty parcels travel back in bundles of this many.
const BUNDLE_PARCELS: usize = 32;
/// An empty parcel keeps room for this many entries in each list.
const SPARE_ENTRIES_MAX: usize = 64;

/// The part of a subscription that the owners of its partitions see.
#[derive(Debug)]
pub struct Subscriber {
    pub account: Account,
    pub core: CoreId,
    /// The subscription on that core.
    pub key: Key,
    pub isolation: Isolation,
    pub rack: Option<Box<str>>,
    /// How many [`FetchMail::News`] all owners have sent.
    pub news_sent: AtomicU64,
    /// Not zero while a parked fetch would take up to this many record bytes at once. It is only a hint.
    pub wanted_bytes: AtomicUsize,
    /// The subscription has ended, so its watches may be dropped.
    pub is_closed: AtomicBool,
}

impl Subscriber {
    #[cfg(test)]
    pub(crate) fn example(core: CoreId) -> Subscriber {
        use highwater_base::account::{Accounts, Party};

        let account = Accounts::of_one_core().of(Party::Peers);
        Subscriber::new(account, core, Key::FIRST, Isolation::default(), None)
    }

    pub(crate) fn new(
        account: Account,
        core: CoreId,
        key: Key,
        isolation: Isolation,
        rack: Option<&str>,
    ) -> Subscriber {
        Subscriber {
            account,
            core,
            key,
            isolation,
            rack: rack.map(Box::from),
            news_sent: AtomicU64::new(0),
            wanted_bytes: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
        }
    }
}

#[derive(Debug)]
pub enum FetchMail {
    /// To an owner: read and watch the parcel's `parts`.
    Read {
        subscriber: Arc<Subscriber>,
        bytes_max: usize,
        parcel: Box<Parcel>,
    },
    /// The reply, with `results`.
    Data {
        subscription: Key,
        parcel: Box<Parcel>,
    },
    /// From an owner: watched partitions have changed. `number` is the former value of `news_sent`.
    News {
        subscription: Key,
        number: u64,
        parcel: Box<Parcel>,
    },
    /// To an owner: parcels for further news.
    #[expect(clippy::vec_box, reason = "the boxes are what is reused")]
    Empties(Vec<Box<Parcel>>),
}

/// Records and their bytes, as the metrics count them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Volume {
    pub records: i64,
    pub bytes: usize,
}

impl Volume {
    /// What a read from `position` has returned.
    pub(crate) fn of(position: Position, read: &PartitionRead) -> Volume {
        let records = if read.bytes > 0 {
            read.next_offset - position.offset
        } else {
            0
        };
        Volume {
            records,
            bytes: read.bytes,
        }
    }

    /// The part that exceeds `other`.
    pub(crate) fn beyond(self, other: Volume) -> Volume {
        Volume {
            records: (self.records - other.records).max(0),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    pub(crate) fn add(&mut self, other: Volume) {
        self.records += other.records;
        self.bytes += other.bytes;
    }
}

/// One partition as its owner reads and watches it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Interest {
    /// Its index in the subscription.
    pub place: u32,
    pub position: Position,
    /// The consumer is not sent to another replica for now.
    pub stays: bool,
}

/// One partition of a round that another core owns.
#[derive(Clone, Debug, Default)]
pub struct FetchPart {
    /// Its index in the fetch's targets.
    pub index: u32,
    pub topic_id: TopicId,
    pub partition: i32,
    pub interest: Interest,
    /// What the owner has counted as sent in earlier reads, and no response has carried.
    pub unsent: Volume,
}

/// What one partition gave. The ranges of `read` refer to its parcel.
#[derive(Clone, Copy, Debug)]
pub struct FetchResult {
    pub interest: Interest,
    pub read: PartitionRead,
    /// What the owner has added to its metrics.
    pub counted: Volume,
}

/// Record bytes that cross cores.
#[derive(Debug)]
pub enum ForeignPiece {
    /// Lent from the owner's tail cache.
    Memory(SharedSlice),
    /// A range of a segment file.
    File {
        name: FileName,
        offset: u64,
        len: usize,
        readable_end: u64,
        head: Option<ExpectedBatches>,
    },
}

/// The reused contents of a [`FetchMail`].
#[derive(Debug, Default)]
pub struct Parcel {
    pub parts: Vec<FetchPart>,
    /// One for each part, or in news for each changed partition that the owner has read.
    pub results: Vec<FetchResult>,
    pub pieces: Vec<ForeignPiece>,
    pub aborted: Vec<AbortedTransaction>,
    /// In news, the places of changed partitions that the owner has not read and no longer watches.
    pub changed: Vec<u32>,
}

/// A core's empty parcels: one for each core that a round may ask, and two bundles.
#[derive(Debug, Default)]
#[expect(clippy::vec_box, reason = "the boxes are what is reused")]
pub(crate) struct Parcels(Vec<Box<Parcel>>);

impl Parcels {
    pub fn take(&mut self) -> Box<Parcel> {
        self.0.pop().unwrap_or_default()
    }

    pub fn put(&mut self, cores: usize, mut parcel: Box<Parcel>) {
        fn empty<T>(list: &mut Vec<T>) {
            list.clear();
            list.shrink_to(SPARE_ENTRIES_MAX);
        }
        if self.0.len() < cores + 2 * BUNDLE_PARCELS {
            empty(&mut parcel.parts);
            empty(&mut parcel.results);
            empty(&mut parcel.pieces);
            empty(&mut parcel.aborted);
            empty(&mut parcel.changed);
            self.0.push(parcel);
        }
    }

    /// News travels one way. Without this its senders would allocate every parcel.
    pub fn surplus(&mut self, cores: usize) -> Option<FetchMail> {
        let kept = self
            .0
            .len()
            .checked_sub(BUNDLE_PARCELS)
            .filter(|kept| *kept >= cores)?;
        Some(FetchMail::Empties(self.0.split_off(kept)))
    }
}
