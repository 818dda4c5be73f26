//! The figures of tiered storage.

use std::ops::Range;

use highwater_store::{LogId, Store};

use crate::format::batch_bytes;
use crate::host::{Role, Tiering};

/// Up to so many led partitions are added up on request.
const SUMMED_AT_ONCE_MAX: usize = 512;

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

impl Status {
    /// Whether a problem keeps the partition held. Without one, a hold ends within seconds.
    pub fn is_blocked(&self) -> bool {
        self.is_held && self.problem.is_some()
    }
}

/// The deleted records that a partition's live objects still have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remainder {
    None,
    /// The leader has not read the head, or has not applied the last deletion to it.
    Unknown,
    /// The first object has these offsets, of which only some are deleted.
    InObject(Range<i64>),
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

/// The partitions that one core leads, added up.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sums {
    partitions: usize,
    pub bucket_bytes: u64,
    pub lag_bytes: u64,
    /// The longest lag.
    pub lag_ms: u64,
    pub failing_partitions: u64,
    /// The failing ones that take no records.
    pub blocked_partitions: u64,
}

impl Sums {
    pub(super) fn with(self, status: Status) -> Sums {
        Sums {
            partitions: self.partitions + 1,
            bucket_bytes: self.bucket_bytes + status.bucket_bytes,
            lag_bytes: self.lag_bytes + status.lag_bytes,
            lag_ms: self.lag_ms.max(status.lag_ms),
            blocked_partitions: self.blocked_partitions + u64::from(status.is_blocked()),
            failing_partitions: self.failing_partitions + status.problem.map_or(0, |_| 1),
        }
    }
}

impl Tiering {
    /// With many partitions, these are the sums of the last round of checks.
    pub fn sums(&self, store: &Store) -> Sums {
        // A round that has missed partitions would report no lag for them.
        let led = self.work.led.len();
        match led <= SUMMED_AT_ONCE_MAX || led != self.work.sums.partitions {
            true => self.statuses(store).fold(Sums::default(), Sums::with),
            false => self.work.sums,
        }
    }

    pub fn totals(&self) -> Totals {
        Totals {
            cache_bytes: self.cache.bytes,
            ..self.work.totals
        }
    }

    /// What a purge cannot erase of a log that is led here. A purge replaces a backup as a whole, so only a
    /// history has a remainder.
    pub fn remainder(&self, log: LogId) -> Remainder {
        let leader = self.work.logs.leader(log);
        let Some(leader) = leader.filter(|it| matches!(it.settings.role, Role::History { .. }))
        else {
            return Remainder::None;
        };

        let first_kept = leader.settings.first_kept;
        let Some(span) = leader
            .span()
            .filter(|it| it.start >= first_kept.min(it.end))
        else {
            return Remainder::Unknown;
        };
        let first = span.extents.first().filter(|it| it.from < first_kept);
        first.map_or(Remainder::None, |it| Remainder::InObject(it.from..it.to))
    }

    /// `None` unless the log is tiered and led here.
    pub fn status(&self, store: &Store, log: LogId) -> Option<Status> {
        let leader = self.work.logs.leader(log)?;
        let drops = leader.head.iter().flat_map(|head| head.body.drops());
        // Another purge loses nothing that the current one erases anyway.
        let drops = drops.filter(|_| !leader.is_purging_all());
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
                leader.lacks_claim(self.cache.now).then(|| {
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
