//! One core's copy of the node's token buckets.
//!
//! A core charges its copy at once, and reports the charges to the other cores every 100 ms, or as soon as
//! they reach its share of 200 ms. So a client gets its whole quota on one core, and no more on many.

use highwater_base::LookupMap;
use highwater_base::mutants::mutant;

use crate::quota::Limit;

/// How often cores exchange their charges.
const REPORT_NS: u64 = 100_000_000;
/// An idle client saves up this much of its quota, as in Kafka's default window.
pub const BURST_NS: u64 = 10_000_000_000;
/// The charges that all cores together may have kept to themselves.
const UNREPORTED_NS_MAX: u64 = 200_000_000;
/// Debt beyond an hour is forgiven.
const DEBT_NS_MAX: u64 = 3_600_000_000_000;
/// Further buckets in use at once share one.
const BUCKETS_MAX: usize = 10_000;

#[derive(Debug, Default)]
struct Bucket {
    /// When it is full again.
    full_at_ns: u64,
    unreported_ns: u64,
}

/// The buckets that are not full.
#[derive(Debug, Default)]
pub struct Buckets {
    by_id: LookupMap<u64, Bucket>,
    report_at_ns: Option<u64>,
}

impl Buckets {
    fn add(&mut self, now_ns: u64, id: u64, cost_ns: u64) -> &mut Bucket {
        self.report_at_ns.get_or_insert(now_ns + REPORT_NS);
        let has_room = self.by_id.len() < BUCKETS_MAX || self.by_id.contains_key(&id);
        let bucket = self.by_id.entry(if has_room { id } else { 0 }).or_default();
        bucket.full_at_ns = bucket
            .full_at_ns
            .max(now_ns)
            .saturating_add(cost_ns)
            .min(now_ns + DEBT_NS_MAX);
        bucket
    }

    /// Takes an amount, and returns when the bucket is out of debt.
    pub fn charge(&mut self, now_ns: u64, limit: Limit, amount: u64, cores: u64) -> u64 {
        let cost_ns = (amount as f64 * 1e9 / limit.per_second) as u64;
        let bucket = self.add(now_ns, limit.bucket, cost_ns);
        bucket.unreported_ns = bucket.unreported_ns.saturating_add(cost_ns);
        let until_ns = bucket.full_at_ns.saturating_sub(BURST_NS);
        if bucket.unreported_ns >= UNREPORTED_NS_MAX / cores {
            self.report_at_ns = Some(now_ns);
        }
        until_ns
    }

    /// The charges since the last call. Full buckets are dropped.
    pub fn take_report(&mut self, now_ns: u64) -> Vec<(u64, u64)> {
        let charges = self
            .by_id
            .iter_mut()
            .map(|(id, it)| (*id, std::mem::take(&mut it.unreported_ns)));
        let report = charges.filter(|it| it.1 > 0).collect();
        self.by_id.retain(|_, it| it.full_at_ns > now_ns);
        self.report_at_ns = (!self.by_id.is_empty()).then_some(now_ns + REPORT_NS);
        report
    }

    /// Applies the report of another core.
    pub fn learn(&mut self, now_ns: u64, report: &[(u64, u64)]) {
        for (id, cost_ns) in report.iter().filter(|_| !mutant("A08")) {
            self.add(now_ns, *id, *cost_ns);
        }
    }

    /// When [`Buckets::take_report`] is due.
    #[must_use]
    pub fn report_at_ns(&self) -> Option<u64> {
        self.report_at_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_client_saves_up_ten_seconds_and_no_more() {
        const SECOND_NS: u64 = 1_000_000_000;
        let limit = Limit {
            bucket: 1,
            per_second: 1e6,
        };
        let mut buckets = Buckets::default();
        for now_ns in [100, 111, 500].map(|seconds| seconds * SECOND_NS) {
            assert_eq!(buckets.charge(now_ns, limit, 10_000_000, 1), now_ns);
            assert_eq!(
                buckets.charge(now_ns, limit, 1_000_000, 1),
                now_ns + SECOND_NS
            );
        }
    }
}
