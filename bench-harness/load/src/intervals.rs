//! The course of a series in a bounded number of periods, whose length doubles whenever they are too many.

use highwater_bench_report::Interval;

pub const PERIODS_MAX: usize = 1024;

#[derive(Default)]
pub struct Intervals {
    pub all: Vec<Interval>,
    doublings: u32,
}

impl Intervals {
    pub fn push(&mut self, interval: Interval) {
        self.doublings += u32::from(self.all.len() == PERIODS_MAX);
        self.all.push(interval);
        let period = |it: &Interval| it.start_s as u64 >> self.doublings;
        self.all.dedup_by(|next, it| {
            (period(next) == period(it))
                .then(|| it.absorb(next))
                .is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recorder::Tally;

    #[test]
    fn a_long_run_keeps_its_records_in_few_periods() {
        let mut intervals = Intervals::default();
        let second = Tally::default().interval("produce", 0.0, 1.0, 0);
        for at in 0..3000 {
            intervals.push(Interval {
                start_s: f64::from(at),
                records: 1,
                ..second.clone()
            });
        }

        let records: Vec<u64> = intervals.all.iter().map(|it| it.records).collect();
        assert_eq!(records, [4; 750]);
    }
}
