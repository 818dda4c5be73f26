//! How much work the cleaner may do in a turn.
//!
//! On an idle core it works between other inputs, as fast as the disk allows. While the core takes records,
//! it gets a small share of the time, and more in proportion to what compacted topics receive. A backlog
//! raises the share further, and makes the slices longer, since the turns of a saturated core are long too.

use highwater_base::Now;

use crate::Budget;

/// The work of one slice, while the core takes records and otherwise.
const BUSY_SLICE: i64 = 10_000;
const IDLE_SLICE: i64 = 300_000;
/// The cleaner's share of a busy core's time, and the most that input adds to it.
const BASE_PERCENT: i64 = 2;
const EXTRA_PERCENT: i64 = 8;
/// The most that a backlog adds to the share.
const BACKLOG_PERCENT: i64 = 40;
/// The work that a byte of input earns. Cleaning it at the default dirty ratio takes less.
const WORK_PER_BYTE: i64 = 32;
/// Work that input has earned is kept up to this amount.
const OWED_MAX: i64 = 1_000_000_000;
/// Time may be saved up for so long, because timers fire only every millisecond or two.
const SAVED_NS_MAX: i64 = 2_500_000;
/// A core counts as taking records for so long after the last one.
const BUSY_MS: u64 = 50;

/// See the module.
#[derive(Debug, Default)]
pub struct Pace {
    busy_until_ns: u64,
    /// The work that may be done as of `credit_at_ns`. Negative after a step that could not be divided.
    credit: i64,
    credit_at_ns: u64,
    owed: i64,
    /// From 0, while the cleaner keeps up, to 100.
    pub(crate) urgency: i64,
}

impl Pace {
    /// The core has taken records.
    #[inline]
    pub fn note_busy(&mut self, now: Now) {
        self.busy_until_ns = now.monotonic_ns + BUSY_MS * 1_000_000;
    }

    /// A compacted log has received so many bytes.
    #[inline]
    pub(crate) fn note_input(&mut self, bytes: usize) {
        self.owed = (self.owed + bytes as i64 * WORK_PER_BYTE).min(OWED_MAX);
    }

    /// The work of the next slice.
    pub(crate) fn budget(&mut self, now: Now) -> Budget {
        let since_ns = std::mem::replace(&mut self.credit_at_ns, now.monotonic_ns);
        if now.reached(self.busy_until_ns) {
            self.credit = 0;
            return Budget(IDLE_SLICE);
        }
        let passed_ns = (now.monotonic_ns.saturating_sub(since_ns) as i64).min(SAVED_NS_MAX);
        let extra = self.owed.min(passed_ns * EXTRA_PERCENT / 100);
        self.owed -= extra;
        let share = BASE_PERCENT + BACKLOG_PERCENT * self.urgency / 100;
        let percent = share + if extra > 0 { EXTRA_PERCENT } else { 0 };
        let credit_max = (SAVED_NS_MAX * percent / 100).max(self.credit);
        self.credit = (self.credit + passed_ns * share / 100 + extra).min(credit_max);
        let slice = BUSY_SLICE + (IDLE_SLICE - BUSY_SLICE) * self.urgency / 100;
        Budget(self.credit.min(slice))
    }

    /// A slice has done so much work.
    pub(crate) fn spend(&mut self, work: i64) {
        self.credit -= work;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of a second that the cleaner works on a busy core.
    fn share_with(input_bytes_per_ms: usize, urgency: i64) -> i64 {
        let (mut pace, mut now, mut work) = (Pace::default(), Now::default(), 0);
        pace.urgency = urgency;
        for _ in 0..1_000 {
            now.monotonic_ns += 1_000_000;
            pace.note_busy(now);
            pace.note_input(input_bytes_per_ms);
            while let Budget(slice @ 1..) = pace.budget(now) {
                assert!(slice <= if urgency == 0 { BUSY_SLICE } else { IDLE_SLICE });
                pace.spend(slice);
                work += slice;
            }
        }
        work / 10_000_000
    }

    #[test]
    fn the_share_of_a_busy_core_grows_with_the_input_up_to_a_tenth() {
        assert_eq!(
            [0, 1_000, 2_500, 100_000].map(|input| share_with(input, 0)),
            [2, 5, 10, 10]
        );
    }

    #[test]
    fn a_growing_backlog_raises_the_share_up_to_a_half() {
        let share_at = |growth: u64| {
            let mut backlogs = crate::backlog::Backlogs::default();
            for percent in [1_000, 1_000 + growth] {
                backlogs.set(highwater_store::LogId(0), percent);
            }
            share_with(100_000, backlogs.urgency())
        };
        assert_eq!([0, 100, 200, 9_000].map(share_at), [10, 30, 50, 50]);
    }
}
