//! The load that a replay offers, in a bounded number of periods, whose length doubles whenever they are
//! too many.

use highwater_bench_report::model::{BURST_WINDOWS_MS, Offered};

use crate::intervals::PERIODS_MAX;

/// Counts records by the moment at which they are due.
#[derive(Default)]
pub struct Bursts {
    pub offered: Vec<Offered>,
    doublings: u32,
    last_ms: u64,
    /// The records in the window of each length that holds `last_ms`.
    windows: [u64; BURST_WINDOWS_MS.len()],
}

fn merge(into: &mut Offered, next: &Offered) -> bool {
    let is_same_period = into.start_s == next.start_s;
    if is_same_period {
        into.records += next.records;
        into.peaks_per_s = std::array::from_fn(|at| into.peaks_per_s[at].max(next.peaks_per_s[at]));
    }
    is_same_period
}

impl Bursts {
    pub fn period_s(&self) -> u64 {
        1 << self.doublings
    }

    /// Up to the end of the last record's millisecond.
    pub fn seconds(&self) -> f64 {
        (self.last_ms + 1) as f64 / 1e3
    }

    /// `due_ns` never decreases.
    pub fn count(&mut self, due_ns: u64) {
        let ms = due_ns / 1_000_000;
        let mut one = Offered {
            start_s: (ms / 1000) >> self.doublings << self.doublings,
            records: 1,
            ..Offered::default()
        };
        for (at, length_ms) in BURST_WINDOWS_MS.into_iter().enumerate() {
            if ms / length_ms != self.last_ms / length_ms {
                self.windows[at] = 0;
            }
            self.windows[at] += 1;
            one.peaks_per_s[at] = self.windows[at] * 1000 / length_ms;
        }
        self.last_ms = ms;
        if !self
            .offered
            .last_mut()
            .is_some_and(|last| merge(last, &one))
        {
            self.offered.push(one);
        }
        while self.offered.len() > PERIODS_MAX {
            self.doublings += 1;
            for it in &mut self.offered {
                it.start_s = it.start_s >> self.doublings << self.doublings;
            }
            self.offered.dedup_by(|next, it| merge(it, next));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_keeps_its_records_and_its_burst_in_few_periods() {
        let mut bursts = Bursts::default();
        for at in 0..86_400 {
            for number in 0..if at == 5000 { 50 } else { 1 } {
                bursts.count(at * 1_000_000_000 + number * 500_000);
            }
        }
        assert_eq!((bursts.period_s(), bursts.offered.len()), (128, 675));
        assert_eq!(
            bursts.offered[5000 / 128],
            Offered {
                start_s: 4992,
                records: 177,
                peaks_per_s: [2000, 2000, 500, 50]
            }
        );
    }
}
