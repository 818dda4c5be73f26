//! A limit of the whole node, of which any core may use as much as the others leave.
//!
//! Each core counts its own use and adds it to one atomic total, in steps, so that the cores rarely touch
//! the same cache line. The total that a core sees is off by less than 1/256 of the limit.
//!
//! | use of the limit | what the owner of the state does |
//! |---|---|
//! | above 80% | evicts idle entries down to 75% ([`Allowance::excess`]) |
//! | from 90% | admits only parties that hold little ([`Allowance::is_tight`], [`crate::account::Need`]) |
//! | from 100% | rejects all growth ([`Allowance::is_full`]) |
//!
//! Eviction starts early because a core can only evict its own entries, and another core may need the room.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const EVICT_ABOVE_PERCENT: usize = 80;
const EVICT_TO_PERCENT: usize = 75;
const TIGHT_PERCENT: usize = 90;
const STEPS_PER_SHARE: usize = 256;

/// The use of all cores. Clones share one counter.
#[derive(Clone, Debug, Default)]
pub struct Total(Arc<AtomicUsize>);

impl Total {
    #[must_use]
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn add(&self, amount: usize) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// Adds `amount` unless the total would exceed `max`. For rare changes that need an exact limit.
    #[must_use]
    pub fn try_add(&self, amount: usize, max: usize) -> bool {
        let fits = self.0.fetch_add(amount, Ordering::Relaxed) + amount <= max;
        if !fits {
            self.subtract(amount);
        }
        fits
    }

    /// Takes back what was added.
    pub fn subtract(&self, amount: usize) {
        self.0.fetch_sub(amount, Ordering::Relaxed);
    }
}

/// A limit on a [`Total`], in bytes or entries.
#[derive(Clone, Debug)]
pub struct NodeLimit {
    pub total: Total,
    pub max: usize,
    /// At least 1.
    pub cores: usize,
}

impl NodeLimit {
    /// A limit that no other core shares.
    #[must_use]
    pub fn of_one_core(max: usize) -> NodeLimit {
        NodeLimit {
            total: Total::default(),
            max,
            cores: 1,
        }
    }
}

/// One core's use of a [`NodeLimit`]. Dropping it releases that use.
#[derive(Debug)]
pub struct Allowance {
    limit: NodeLimit,
    own: usize,
    /// The part of the total that this core has added.
    published: usize,
}

impl Allowance {
    #[must_use]
    pub fn new(limit: NodeLimit) -> Allowance {
        Allowance {
            limit,
            own: 0,
            published: 0,
        }
    }

    /// Sets this core's use.
    pub fn set(&mut self, own: usize) {
        self.own = own;
        let step = self.limit.max / self.limit.cores / STEPS_PER_SHARE;
        if own.abs_diff(self.published) > step.min(own / 8) {
            let change = own.wrapping_sub(self.published);
            self.limit.total.0.fetch_add(change, Ordering::Relaxed);
            self.published = own;
        }
    }

    /// This core's use.
    #[must_use]
    pub fn own(&self) -> usize {
        self.own
    }

    /// The node's use.
    #[must_use]
    pub fn used(&self) -> usize {
        self.limit.total.0.load(Ordering::Relaxed) - self.published + self.own
    }

    /// The node's limit.
    #[must_use]
    pub fn max(&self) -> usize {
        self.limit.max
    }

    /// The use from which the rest is a reserve.
    #[must_use]
    pub fn tight_at(&self) -> usize {
        self.percent(TIGHT_PERCENT)
    }

    #[must_use]
    pub fn is_tight(&self) -> bool {
        self.used() >= self.tight_at()
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.used() >= self.limit.max
    }

    /// Whether growth on other cores can give this one an [`Allowance::excess`]. No event reports that,
    /// so such a core checks periodically.
    #[must_use]
    pub fn is_above_even_share(&self) -> bool {
        self.own > self.even_share()
    }

    /// How much this core should evict. Cores above an even share go first, and all follow when the
    /// limit is tight.
    #[must_use]
    pub fn excess(&self) -> usize {
        let used = self.used();
        if used <= self.percent(EVICT_ABOVE_PERCENT) {
            return 0;
        }
        let kept = if self.is_tight() {
            0
        } else {
            self.even_share()
        };
        let node_excess = (used - self.percent(EVICT_TO_PERCENT)) as u128;
        let own_excess = (node_excess * self.own as u128).div_ceil(used as u128);
        (own_excess as usize).min(self.own.saturating_sub(kept))
    }

    fn even_share(&self) -> usize {
        self.percent(EVICT_TO_PERCENT) / self.limit.cores
    }

    fn percent(&self, percent: usize) -> usize {
        self.limit.max.saturating_mul(percent).div_ceil(100)
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cores(max: usize, cores: usize) -> Vec<Allowance> {
        let limit = NodeLimit {
            cores,
            ..NodeLimit::of_one_core(max)
        };
        Vec::from_iter((0..cores).map(|_| Allowance::new(limit.clone())))
    }

    #[test]
    fn one_core_of_many_may_use_the_whole_limit() {
        let mut all = cores(1000, 64);
        all[5].set(800);
        assert_eq!((all[5].excess(), all[0].used()), (0, 800));
        all[5].set(1000);
        assert!(all[0].is_full());
        all.remove(5);
        assert_eq!(all[0].used(), 0);
    }

    #[test]
    fn the_core_that_holds_most_makes_room_for_the_others() {
        let mut all = cores(1000, 4);
        all[0].set(800);
        all[1].set(50);
        assert!(all[0].is_above_even_share());
        assert_eq!((all[0].excess(), all[1].excess()), (95, 0));
        all[1].set(100);
        assert!(all[1].is_tight() && all[1].excess() > 0);
    }

    #[test]
    fn the_error_of_the_total_does_not_grow_with_the_cores() {
        let max = 1 << 24;
        let mut all = cores(max, 64);
        for own in (0..max / 64).step_by(300) {
            all.iter_mut().for_each(|core| core.set(own));
            assert!(all[0].used().abs_diff(64 * own) <= max / 256);
        }
    }
}
