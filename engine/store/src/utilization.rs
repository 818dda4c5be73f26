//! Whether the device has the bandwidth to write a core's appends twice.
//!
//! It has if the core rarely waits for it. One producer that waits for each response always has a write
//! in flight, but uses little bandwidth. So it also has if all cores together have few bytes in flight.

use highwater_base::allowance::Total;

use crate::journal::SMALL_BATCH_BYTES_MAX;

/// Utilization is measured over periods of at least this length.
const PERIOD_NS: u64 = 20_000_000;
/// The bytes in flight, on average, that count as few: the largest append of the journal and its headers.
const FEW_BYTES_MAX: usize = 136 << 10;

#[derive(Debug, Default)]
struct Period {
    start_ns: u64,
    busy_ns: u64,
    writes: usize,
    /// The sum of the node's bytes in flight at the ends of those writes.
    sampled_bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Utilization {
    /// Small writes are left out, so that their cores do not contend for it.
    node_bytes: Total,
    period: Period,
    last_end_ns: u64,
    is_low: bool,
}

impl Utilization {
    pub fn new(node_bytes: Total) -> Utilization {
        Utilization {
            node_bytes,
            ..Utilization::default()
        }
    }

    /// Whether the device had bandwidth to spare in the last period.
    pub fn is_low(&self) -> bool {
        self.is_low
    }

    /// A write of appends is issued.
    pub fn begin(&self, bytes: usize) {
        if bytes > SMALL_BATCH_BYTES_MAX {
            self.node_bytes.add(bytes);
        }
    }

    /// It has ended.
    pub fn end(&mut self, bytes: usize, issued_ns: u64, now_ns: u64) {
        let period = &mut self.period;
        period.busy_ns += now_ns.saturating_sub(issued_ns.max(self.last_end_ns));
        period.writes += 1;
        period.sampled_bytes += self.node_bytes.get();
        self.last_end_ns = now_ns;
        if bytes > SMALL_BATCH_BYTES_MAX {
            self.node_bytes.subtract(bytes);
        }

        let period_ns = now_ns.saturating_sub(period.start_ns);
        if period_ns >= PERIOD_NS {
            self.is_low = period.busy_ns < period_ns / 4
                || period.sampled_bytes / period.writes <= FEW_BYTES_MAX;
            *period = Period {
                start_ns: now_ns,
                ..Period::default()
            };
        }
    }
}
