//! The work that a core hands to the bucket's threads, and its limits.

use std::rc::Rc;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use highwater_base::CoreId;
use highwater_store::LogId;

use super::leader::attached::View;
use crate::bucket::{Bucket, Operation, Reply, TierError};
use crate::chain::Version;
use crate::checkpoint::Checkpoint;
use crate::format::{Extent, Name};
use crate::head::{Head, LastBatch};
use crate::host::cache::Source;
use crate::host::leader::Found;
use crate::object::Node;

/// Takeovers and commits of a core at once. Together with the next limits, and the controller's two jobs,
/// this stays below half of the mailbox that takes the results.
pub(super) const HEAD_JOBS_MAX: usize = 16;
pub(super) const UPLOADS_MAX: usize = 16;
pub(super) const CLEANINGS_MAX: usize = 4;
pub(super) const LOADS_MAX: usize = 48;

/// A function that runs beside the bucket.
pub type Job = Box<dyn FnOnce(Rc<dyn Bucket>) -> LocalBoxFuture<'static, Done> + Send>;

pub fn job(work: impl AsyncFnOnce(&dyn Bucket) -> Done + Send + 'static) -> Job {
    Box::new(|bucket| Box::pin(async move { work(&*bucket).await }))
}
/// The result of a job whose requests all fail for this reason.
pub fn fail(job: Job, why: &'static str) -> Done {
    struct Absent(&'static str);
    impl Bucket for Absent {
        fn request(&self, _: String, _: Operation) -> LocalBoxFuture<'_, Result<Reply, TierError>> {
            Box::pin(async { Err(TierError::Unavailable(self.0.to_owned())) })
        }

        fn other(&self, _: usize) -> Option<&dyn Bucket> {
            Some(self)
        }
    }
    job(Rc::new(Absent(why)))
        .now_or_never()
        .expect("a job waits only for its requests")
}

/// Runs jobs concurrently, and returns each result to its core.
pub trait Runner: std::fmt::Debug + Send + Sync {
    fn run(&self, core: CoreId, job: Job);

    /// The requests since the start of the process.
    fn requests(&self) -> Requests {
        Requests::default()
    }
}

/// Requests to the store, as it bills them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Requests {
    pub get: u64,
    pub put: u64,
    pub list: u64,
    pub delete: u64,
    /// Requests for tokens or temporary keys, which go to another service.
    pub credentials: u64,
    /// Those of any kind that got no response, or an unexpected error.
    pub failed: u64,
}

/// One takeover of a partition. Results of an earlier one are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    pub log: LogId,
    pub number: u64,
}

/// The result of a job.
#[derive(Debug)]
pub enum Done {
    Found {
        session: Session,
        result: Result<Found, TierError>,
    },
    Head {
        session: Session,
        result: Result<Version<Head>, TierError>,
    },
    Uploaded {
        session: Session,
        memory_bytes: usize,
        result: Result<(Extent, LastBatch), TierError>,
    },
    /// With the page of garbage that is deleted, or else with the objects that a sweep has found.
    Cleaned {
        session: Session,
        page: Option<Name>,
        result: Result<Vec<Name>, TierError>,
    },
    /// The head of an attached log, and the records of it that count.
    Viewed {
        session: Session,
        result: Result<View, TierError>,
    },
    Loaded(Source, Extent, Result<Node, TierError>),
    /// Of a job of the checkpointer, with its ticket and the checkpoint that it has read.
    Checkpoint(u64, Result<Option<Checkpoint>, TierError>),
    /// Of a job that the core's owner has made, with its ticket.
    Other(u64, Result<(), TierError>),
    /// Of a client's request, with its ticket and the body of the response.
    Response(u64, Vec<u8>),
}

/// The sizes and times of one core.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Half is for objects on their way to the bucket, and half for the cache.
    pub memory_bytes: usize,
    pub object_bytes: usize,
    pub chunk_bytes: usize,
    pub page_extents: usize,
    /// Records wait at most this long for a full object, and garbage stays this long.
    pub interval_ms: u64,
    /// Between two checks of a partition, and before the first retry.
    pub check_ms: u64,
    /// How long dropped records stay restorable.
    pub quarantine_ms: u64,
    /// The longest that a transaction can be open. An attached moment searches so far back.
    pub transaction_ms_max: i64,
}

impl Config {
    /// The time between two renewals of the bucket's owner.
    pub fn renewal_ms(&self) -> u64 {
        (self.interval_ms / 10).clamp(500, 30_000)
    }

    pub fn new(
        memory_bytes: usize,
        object_bytes: usize,
        interval_ms: u64,
        quarantine_ms: u64,
    ) -> Config {
        let object_bytes = object_bytes.min(memory_bytes / 4);
        Config {
            memory_bytes,
            object_bytes,
            chunk_bytes: (object_bytes / 4)
                .min(memory_bytes / 64)
                .next_power_of_two()
                .min(2 << 20),
            page_extents: (object_bytes >> 15).clamp(2, 32),
            interval_ms,
            check_ms: (interval_ms / 4).clamp(1, 1000),
            quarantine_ms: quarantine_ms.max(interval_ms),
            transaction_ms_max: 15 * 60_000,
        }
    }
}

/// What the core's owner has to do.
pub enum Output {
    Run(Job),
    /// Reads of the log may give something else now.
    Changed(LogId),
    /// Retention has passed the uploaded end. The metadata has to record that, because the head cannot.
    Expired(LogId, i64),
    Failed(LogId, String),
    /// The log is short, so its leader has to stop serving clients.
    Hold(LogId),
    /// The log is short and cannot resume, so its leader only serves consumers.
    Freeze(LogId),
    /// A hold of the log may have ended.
    Release(LogId),
    /// The metadata has to record that the log is compared with the bucket, and resumes at this offset.
    Resume(LogId, i64),
    /// Batches for the log. Each counts only if the log ends at its base offset.
    Append(LogId, Vec<Vec<u8>>),
    /// An operator has accepted that these offsets are dropped from the head.
    Cut(LogId, std::ops::Range<i64>),
}
