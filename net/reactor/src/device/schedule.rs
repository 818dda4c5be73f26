//! How many background bytes the device may have in flight, over all cores. It reads no clock.
//!
//! The limit grows while writes keep their latency, and halves when two of three do not. A request that is
//! larger than the limit runs alone and is followed by a pause, so that the average comes out. The counters
//! are only loosely consistent: a race admits one request too many or too few.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};

use super::BulkGate;

const MS: u64 = 1_000_000;
const LIMIT_BYTES_MIN: u64 = 16 << 10;
const LIMIT_BYTES_MAX: u64 = 32 << 20;
const LIMIT_BYTES_FIRST: u64 = 256 << 10;
/// Each good write adds the limit divided by this, so two samples in about 50 are slow in equilibrium.
const GROWTH_SHARES: u64 = 72;
/// There is no limit when the last write is older than this.
const RECENT_NS: u64 = 50 * MS;
/// Other requests leave this much room for one that has waited so long.
const STARVED_NS: u64 = 10 * MS;
const STARVED_BYTES: u64 = 1 << 20;
/// The most that one request is charged: a device that stalled must not hold up reads for long.
const CHARGED_NS_MAX: u64 = 20 * MS;

/// See the module.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// Pauses leave background requests at least this share of the time.
    percent_min: u64,
    limit: AtomicU64,
    in_flight: AtomicU64,
    /// When a background request last ended, and when the pause after it does.
    ended_ns: AtomicU64,
    resume_ns: AtomicU64,
    /// Since when the oldest starved request has waited, or `u64::MAX`.
    starved_ns: AtomicU64,
    /// Until when the device counts as written to.
    writing_ns: AtomicU64,
    /// The next sample is the first write that starts after this.
    sample_ns: AtomicU64,
    /// Which of the last three samples were slow, with the latest in the lowest bit.
    slow_samples: AtomicU8,
    /// Before the first cut, each good write doubles the limit.
    has_been_cut: AtomicBool,
    pub gate: BulkGate,
}

impl Schedule {
    pub fn new(percent_min: usize) -> Schedule {
        Schedule {
            percent_min: percent_min.clamp(1, 100) as u64,
            limit: LIMIT_BYTES_FIRST.into(),
            in_flight: 0.into(),
            ended_ns: 0.into(),
            resume_ns: 0.into(),
            starved_ns: u64::MAX.into(),
            writing_ns: 0.into(),
            sample_ns: 0.into(),
            slow_samples: 0.into(),
            has_been_cut: false.into(),
            gate: BulkGate::default(),
        }
    }

    /// `None` while nobody writes.
    pub fn limit(&self, now_ns: u64) -> Option<u64> {
        (now_ns < self.writing_ns.load(Relaxed)).then(|| self.limit.load(Relaxed))
    }

    /// Whether a request of this size is followed by a pause.
    pub fn is_scarce(&self, now_ns: u64, bytes: u64) -> bool {
        self.percent_min < 100 && self.limit(now_ns).is_some_and(|it| it < bytes)
    }

    /// A write is in flight. Cores rarely store here, so each keeps the line in its cache.
    pub fn note_writing(&self, now_ns: u64) {
        if self.writing_ns.load(Relaxed) < now_ns + RECENT_NS * 3 / 4 {
            self.writing_ns.store(now_ns + RECENT_NS, Relaxed);
        }
    }

    /// Whether a background request has been in flight since then.
    pub fn was_shared(&self, since_ns: u64) -> bool {
        self.in_flight.load(Relaxed) > 0 || self.ended_ns.load(Relaxed) > since_ns
    }

    /// A write has shared the device. One per millisecond counts, however many cores there are.
    pub fn judge(&self, started_ns: u64, now_ns: u64, is_slow: bool) {
        if started_ns < self.sample_ns.load(Relaxed) {
            return;
        }
        let (limit, in_flight) = (self.limit.load(Relaxed), self.in_flight.load(Relaxed));
        let slow_samples = (self.slow_samples.load(Relaxed) << 1 | u8::from(is_slow)) & 0b111;
        let is_cut = slow_samples.count_ones() >= 2;
        self.slow_samples
            .store(if is_cut { 0 } else { slow_samples }, Relaxed);
        self.has_been_cut.fetch_or(is_cut, Relaxed);

        let (new, wait_ns) = if is_cut {
            // The requests in flight have to end before a sample says anything new.
            (limit / 2, now_ns - started_ns + MS)
        } else if is_slow || limit > 2 * in_flight + STARVED_BYTES {
            // A limit that is not used is not proven.
            (limit, MS)
        } else if self.has_been_cut.load(Relaxed) {
            (limit + limit / GROWTH_SHARES, MS)
        } else {
            (2 * limit, MS)
        };
        self.limit
            .store(new.clamp(LIMIT_BYTES_MIN, LIMIT_BYTES_MAX), Relaxed);
        self.sample_ns.store(now_ns + wait_ns, Relaxed);
    }

    /// Admits a request that has waited since `since_ns`. After `false` the caller has to try again soon.
    pub fn try_begin(&self, since_ns: u64, now_ns: u64, bytes: u64) -> bool {
        if now_ns >= since_ns + STARVED_NS {
            self.starved_ns.fetch_min(since_ns, Relaxed);
        }
        let is_next = since_ns <= self.starved_ns.load(Relaxed);
        // Timers tick in milliseconds, so a shorter pause is added to the next one.
        let is_paused = self.resume_ns.load(Relaxed) >= now_ns + MS;
        let fits = |in_flight: u64| {
            self.limit(now_ns).is_none_or(|limit| match is_next {
                true => in_flight + bytes <= limit || in_flight == 0 && !is_paused,
                false => in_flight + bytes + STARVED_BYTES <= limit,
            })
        };
        let is_admitted = self
            .in_flight
            .try_update(Relaxed, Relaxed, |it| fits(it).then_some(it + bytes))
            .is_ok();
        if is_admitted {
            let _ = self
                .starved_ns
                .compare_exchange(since_ns, u64::MAX, Relaxed, Relaxed);
        }
        is_admitted
    }

    /// An admitted request has ended.
    pub fn end(&self, started_ns: u64, now_ns: u64, bytes: u64) {
        if let Some(limit) = self.limit(now_ns).filter(|it| *it < bytes) {
            let percent = (100 * limit / bytes).max(self.percent_min);
            // Some unused time counts, which makes up for a late timer.
            let from_ns = self
                .resume_ns
                .load(Relaxed)
                .clamp(started_ns.saturating_sub(2 * MS), started_ns + MS);
            self.resume_ns.store(
                from_ns + (now_ns - started_ns).min(CHARGED_NS_MAX) * 100 / percent,
                Relaxed,
            );
        }
        self.ended_ns.store(now_ns, Relaxed);
        self.in_flight.fetch_sub(bytes, Relaxed);
    }
}
