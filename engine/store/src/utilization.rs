//! How busy the device is, which decides what is worth writing twice.
//!
//! It has bandwidth to spare if the core rarely waits for it. One producer that waits for each response
//! always has a write in flight, but uses little bandwidth. So it also has if all cores together have few
//! bytes in flight. It is the limit if the core always waits for it, and many bytes do too.

use highwater_base::allowance::Total;

use crate::journal::SMALL_BATCH_BYTES_MAX;

/// Utilization is measured over periods of at least this length.
const PERIOD_NS: u64 = 20_000_000;
/// The bytes in flight, on average, that count as few: the largest append of the journal and its headers.
const FEW_BYTES_MAX: usize = 136 << 10;
/// Those that count as many, with the core's flushes to segments. Few drives take more without a queue.
const MANY_BYTES_MIN: usize = 384 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Load {
    Low,
    #[default]
    High,
    /// The device's bandwidth limits the producers.
    Saturated,
}

#[derive(Debug, Default)]
struct Period {
    start_ns: u64,
    busy_ns: u64,
    writes: usize,
    /// The sum of the node's bytes in flight at the ends of those writes.
    sampled_bytes: usize,
    /// The same for `Utilization::flushing_bytes`.
    sampled_flushing_bytes: usize,
}

impl Period {
    fn load(&self, period_ns: u64) -> Load {
        let appending = self.sampled_bytes / self.writes;
        let flushing = self.sampled_flushing_bytes / self.writes;
        if self.busy_ns < period_ns / 4 || appending <= FEW_BYTES_MAX {
            Load::Low
        } else if self.busy_ns > period_ns / 8 * 7 && appending + flushing >= MANY_BYTES_MIN {
            Load::Saturated
        } else {
            Load::High
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Utilization {
    /// Small writes are left out, so that their cores do not contend for it.
    node_bytes: Total,
    /// What the core is flushing from the journal to segments.
    pub flushing_bytes: usize,
    period: Period,
    last_end_ns: u64,
    load: Load,
}

impl Utilization {
    pub fn new(node_bytes: Total) -> Utilization {
        Utilization {
            node_bytes,
            ..Utilization::default()
        }
    }

    /// That of the last period.
    pub fn load(&self) -> Load {
        self.load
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
        period.sampled_flushing_bytes += self.flushing_bytes;
        self.last_end_ns = now_ns;
        if bytes > SMALL_BATCH_BYTES_MAX {
            self.node_bytes.subtract(bytes);
        }

        let period_ns = now_ns.saturating_sub(period.start_ns);
        if period_ns >= PERIOD_NS {
            self.load = period.load(period_ns);
            *period = Period {
                start_ns: now_ns,
                ..Period::default()
            };
        }
    }
}
