//! Counts of durations, in the buckets of the metrics.

use serde::Serialize;

/// Upper ends of the buckets of every time, in nanoseconds: 10 microseconds to 30 seconds.
pub const LADDER_NS: [u64; 20] = [
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
    30_000_000_000,
];

/// Times of one kind, counted since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Distribution {
    /// How many fell into each step of [`LADDER_NS`], not cumulative; slower ones are only in
    /// `count`.
    pub buckets: [u64; LADDER_NS.len()],
    pub count: u64,
    pub sum_ns: u64,
}

impl Distribution {
    /// Adds `count` times of `value_ns`.
    #[inline]
    pub fn add(&mut self, value_ns: u64, count: u64) {
        let at = LADDER_NS.partition_point(|end| *end < value_ns);
        if let Some(bucket) = self.buckets.get_mut(at) {
            *bucket += count;
        }
        self.count += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_fall_into_the_step_they_do_not_exceed() {
        let mut times = Distribution::default();
        times.add(0, 1);
        times.add(10_000, 1);
        times.add(10_001, 2);
        times.add(30_000_000_000, 1);
        times.add(30_000_000_001, 5);
        assert_eq!((times.buckets[0], times.buckets[1]), (2, 2));
        assert_eq!(times.buckets[LADDER_NS.len() - 1], 1);
        assert_eq!(times.count, 10);
    }
}
