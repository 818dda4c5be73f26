//! Spaces the retries of a core's partitions while the bucket keeps failing, because requests cost money.
//!
//! The partitions take turns to try, and each tries at least once per upload interval. When one succeeds,
//! all others stop resting, so the end of an outage is noticed as soon as with a single partition.

use std::collections::BTreeMap;

use highwater_base::Now;

use crate::bucket::BucketId;

/// One for each bucket, so that a bucket that stays down does not take the turns of another.
pub(super) type Outages = BTreeMap<BucketId, Outage>;

/// The turns at one bucket.
#[derive(Debug, Default)]
pub(super) struct Outage {
    /// The time of the last turn that was given out.
    last_turn_ns: u64,
    recoveries: u64,
}

/// The wait of one partition for its turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rest {
    until_ns: u64,
    recoveries: u64,
}

impl Outage {
    /// Gives out the next turn, `spacing_ms` after the last one and at most `longest_ms` from now.
    pub fn rest(&mut self, now: Now, spacing_ms: u64, longest_ms: u64) -> Rest {
        let turn_ns = self.last_turn_ns.max(now.monotonic_ns) + spacing_ms * 1_000_000;
        let latest_ns = now.plus_ms(longest_ms);
        if turn_ns <= latest_ns {
            self.last_turn_ns = turn_ns;
        }
        Rest {
            until_ns: turn_ns.min(latest_ns),
            recoveries: self.recoveries,
        }
    }

    /// A partition that had to rest has succeeded.
    pub fn recover(&mut self) {
        self.recoveries += 1;
        self.last_turn_ns = 0;
    }

    pub fn is_over(&self, now: Now, rest: Rest) -> bool {
        rest.recoveries != self.recoveries || now.reached(rest.until_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPACING_S: u64 = 16;
    const INTERVAL_S: u64 = 600;

    fn at(second: u64) -> Now {
        Now {
            monotonic_ns: second * 1_000_000_000,
            ..Now::default()
        }
    }

    fn rest(outage: &mut Outage, second: u64) -> Rest {
        outage.rest(at(second), SPACING_S * 1000, INTERVAL_S * 1000)
    }

    #[test]
    fn many_partitions_try_once_per_interval_and_one_of_them_is_always_due_soon() {
        const SECONDS: u64 = 6 * INTERVAL_S;
        for partitions in [1, 5, 1000] {
            let mut outage = Outage::default();
            let mut rests = Vec::from_iter((0..partitions).map(|_| rest(&mut outage, 0)));

            let mut attempts = vec![0];
            for second in 0..SECONDS {
                for resting in &mut rests {
                    if outage.is_over(at(second), *resting) {
                        *resting = rest(&mut outage, second);
                        attempts.push(second);
                    }
                }
            }

            let allowed = SECONDS / SPACING_S + partitions * SECONDS / INTERVAL_S;
            assert!(
                attempts.len() as u64 <= allowed,
                "{} of {partitions}",
                attempts.len()
            );
            attempts.push(SECONDS);
            let longest_gap = attempts.windows(2).map(|pair| pair[1] - pair[0]).max();
            assert_eq!(longest_gap, Some(SPACING_S));
        }
    }

    #[test]
    fn one_success_ends_all_rests() {
        let mut outage = Outage::default();
        let rests = Vec::from_iter((0..100).map(|_| rest(&mut outage, 0)));
        assert!(!rests.iter().any(|rest| outage.is_over(at(1), *rest)));

        outage.recover();
        assert!(rests.iter().all(|rest| outage.is_over(at(1), *rest)));
    }
}
