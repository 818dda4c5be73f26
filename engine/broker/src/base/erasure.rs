//! What the cores of a node and its directory thread exchange about one EraseCopies request.
//! `owners/erasure` has the steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::disk::BootDisk;
use highwater_base::{CoreId, Offset, Timestamp, TopicId};

/// A response lists at most so many copies. The others follow in later responses, as these disappear.
pub const COPIES_MAX: usize = 1000;

/// Where the erased values of a partition may be. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extent {
    /// A pass of compaction up to this offset removes the values.
    pub superseded_below: Offset,
    /// The client could not read the records before this offset, so any of them may be a value.
    pub log_start: Offset,
    /// A replica that has committed less may still have to truncate a value that was never committed.
    pub log_end: Offset,
}

impl Extent {
    /// No segment of a live log may begin before this offset.
    pub fn live_from(self) -> Offset {
        self.superseded_below.max(self.log_start)
    }
}

/// The topics whose copies a request is about.
#[derive(Debug)]
pub enum Subject {
    Topic {
        name: Arc<str>,
        id: TopicId,
        extents: BTreeMap<u32, Extent>,
        /// For a purge, the first offset that each partition serves. A follower may not know it.
        log_starts: BTreeMap<u32, Offset>,
        /// A set-aside replica may have records that an unclean election has lost.
        had_unclean_election: bool,
    },
    /// Deleted topics that have used the bucket.
    Deleted(BTreeSet<TopicId>),
}

impl Subject {
    pub fn has(&self, topic: TopicId) -> bool {
        match self {
            Subject::Topic { id, .. } => *id == topic,
            Subject::Deleted(ids) => ids.contains(&topic),
        }
    }
}

/// One request, as each core gets it.
#[derive(Debug)]
pub struct Order {
    pub subject: Subject,
    /// False for a request that only counts.
    pub executes: bool,
    /// Copies that may have the last replica of other records are removed too.
    pub accepts_loss: bool,
    /// The journals have to drop what they took before this monotonic time.
    pub journal_since_ns: Option<u64>,
    pub began_ms: Timestamp,
}

/// The kinds of places that hold copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Replica,
    /// An entry of the quarantine, or a superseded file.
    SetAside,
    Journal,
    Bucket,
    /// Files or objects of a deleted topic that had the same name. Only its own purge removes them.
    EarlierTopic,
    /// A segment or an object with both deleted and live records. Neither is ever rewritten.
    SharedFile,
}

impl Place {
    /// Its name in responses.
    pub fn name(self) -> &'static str {
        match self {
            Place::Replica => "replica",
            Place::SetAside => "set-aside",
            Place::Journal => "journal",
            Place::Bucket => "bucket",
            Place::EarlierTopic => "earlier-topic",
            Place::SharedFile => "shared-file",
        }
    }
}

/// A place that may hold erased records, or that could not be checked.
#[derive(Clone, Debug)]
pub struct FoundCopy {
    pub place: Place,
    pub partition: Option<u32>,
    pub detail: String,
    pub bytes: u64,
    /// It may have records that no replica has.
    pub may_be_last: bool,
    /// This request has removed it.
    pub is_removed: bool,
    /// The copy goes once the leader has compacted the partition up to this offset; 0 if no pass is needed.
    pub compact_below: Offset,
}

impl FoundCopy {
    pub fn new(place: Place, partition: Option<u32>, detail: impl Into<String>) -> FoundCopy {
        FoundCopy {
            place,
            partition,
            detail: detail.into(),
            bytes: 0,
            may_be_last: false,
            is_removed: false,
            compact_below: Offset::ZERO,
        }
    }
}

/// The files that a partition may have on disk. Earlier ones are still to be removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bounds {
    /// The lowest base offset of a live segment.
    pub live_from: Offset,
    /// The lowest base of a generation, and the lowest first offset of its files.
    pub generation_base: Offset,
    pub generation_from: Offset,
}

impl From<Extent> for Bounds {
    fn from(extent: Extent) -> Bounds {
        Bounds {
            live_from: extent.live_from(),
            generation_base: extent.superseded_below,
            generation_from: extent.log_start,
        }
    }
}

/// What a core or the directory thread has found.
#[derive(Debug, Default)]
pub struct Findings {
    pub copies: Vec<FoundCopy>,
    /// Files of the subject are on their way to quarantine, so no entry may be removed yet.
    pub is_in_transit: bool,
    /// What the logs still use, for the partitions that the request gives no extent.
    pub in_use: BTreeMap<u32, Bounds>,
    /// Deleted topics that have used the bucket, by their notes in quarantine.
    pub deleted_topics: BTreeSet<TopicId>,
}

/// The ticket is that of the request, on the core that has received it.
#[derive(Debug)]
pub enum ErasureMail {
    Inspect(u64, Arc<Order>),
    Inspected(u64, Findings),
    /// From the directory thread.
    Searched(u64, Findings),
    /// Without a request: the node has found that a topic is gone.
    WipeJournal,
}

/// Work on the data directory by blocking calls.
pub type DirectoryJob = Box<dyn FnOnce(&mut dyn BootDisk) -> ErasureMail + Send>;

/// Runs jobs on a thread of its own, one at a time, and sends each result to its core.
pub trait DirectoryRunner: std::fmt::Debug + Send + Sync {
    fn run(&self, core: CoreId, job: DirectoryJob);
}
