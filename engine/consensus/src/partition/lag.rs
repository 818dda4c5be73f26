//! Whether a follower keeps up: it has to store within a limited time what it has heard is committed.

use highwater_base::Offset;

/// A follower lags when it takes longer than this.
const LAG_NS: u64 = 2_500_000_000;
/// It stops lagging when it takes less than this.
const RECOVERED_NS: u64 = 250_000_000;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// An offset that has to be stored, and by when.
    target: Option<(Offset, u64)>,
    pub is_lagging: bool,
}

impl Lag {
    pub fn tick(&mut self, now_ns: u64, stored: Offset, committed: Offset) {
        if let Some((offset, _)) = self.target.take_if(|it| now_ns >= it.1) {
            self.is_lagging = stored < offset;
        }
        if self.target.is_none() && stored < committed {
            let allowed_ns = if self.is_lagging {
                RECOVERED_NS
            } else {
                LAG_NS
            };
            self.target = Some((committed, now_ns + allowed_ns));
        }
        self.is_lagging &= self.target.is_some();
    }

    pub fn deadline_ns(&self, stored: Offset, committed: Offset) -> Option<u64> {
        self.target
            .map(|it| it.1)
            .or((stored < committed).then_some(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_lags_until_it_stores_committed_records_promptly() {
        let (mut lag, mut now_ns) = (Lag::default(), 0);
        assert_eq!(lag.deadline_ns(Offset(5), Offset(5)), None);
        let mut lags = |stored, committed| {
            let (stored, committed) = (Offset(stored), Offset(committed));
            now_ns = now_ns.max(lag.deadline_ns(stored, committed).expect("it is watched"));
            lag.tick(now_ns, stored, committed);
            lag.is_lagging
        };
        assert!(!lags(5, 10) && !lags(10, 20), "always a little behind");
        assert!(lags(19, 30) && lags(29, 40));
        assert!(!lags(40, 50));
    }
}
