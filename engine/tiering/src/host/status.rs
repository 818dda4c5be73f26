//! The figures of tiered storage.

use highwater_store::{LogId, Store};

use crate::format::batch_bytes;
use crate::host::Tiering;

/// One partition, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub local_start: i64,
    /// `None` while the head is unknown.
    pub uploaded_end: Option<i64>,
    pub bucket_bytes: u64,
    pub lag_bytes: u64,
    pub lag_ms: u64,
    pub problem: Option<String>,
    /// Offsets that are dropped, or about to be, and that `tier purge` would erase.
    pub restorable: u64,
    /// Uploaded offsets that `tier accept-loss` would drop.
    pub conflicting: u64,
    /// The partition takes no records, because it waits for the bucket.
    pub is_held: bool,
    pub is_attached: bool,
}

/// The counters and the memory of one core.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
    pub served_bytes: u64,
    pub upload_memory_bytes: usize,
    pub cache_bytes: usize,
}

impl Tiering {
    pub fn totals(&self) -> Totals {
        Totals {
            cache_bytes: self.cache.bytes,
            ..self.work.totals
        }
    }

    /// `None` unless the log is tiered and led here.
    pub fn status(&self, store: &Store, log: LogId) -> Option<Status> {
        let leader = self.work.logs.leader(log)?;
        let drops = leader.head.iter().flat_map(|head| head.body.drops());
        let dropped = drops.map(|it| it.span.end - it.span.start.max(it.former_start));
        let deleted = leader
            .span()
            .map(|it| leader.settings.first_kept.min(it.end) - it.start);

        Some(Status {
            restorable: dropped
                .chain(deleted)
                .map(|it| it.max(0) as u64)
                .fold(0, u64::saturating_add),
            is_attached: leader.settings.is_attached(),
            conflicting: leader.conflicting,
            is_held: self.is_held(store, log),
            local_start: store.log_start(log).0,
            uploaded_end: leader.span().map(|it| it.end),
            bucket_bytes: leader.span().map_or(0, |it| batch_bytes(&it.extents)),
            lag_bytes: if leader.settings.copies {
                store.bytes_from(log, leader.pending_from(store))
            } else {
                0
            },
            lag_ms: leader.behind_since_ns.map_or(0, |it| {
                self.cache.now.monotonic_ns.saturating_sub(it) / 1_000_000
            }),
            problem: leader.problem.clone().or_else(|| {
                (leader.settings.owner.is_none() && !leader.settings.is_attached()).then(|| {
                    "the controller has not claimed the bucket yet; its log has the reason"
                        .to_owned()
                })
            }),
        })
    }

    pub fn statuses(&self, store: &Store) -> impl Iterator<Item = Status> {
        self.work
            .led
            .iter()
            .filter_map(|log| self.status(store, *log))
    }
}
