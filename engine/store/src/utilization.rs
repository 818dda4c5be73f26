//! Whether the device has the bandwidth to write a core's appends twice.
//!
//! It has if it is mostly idle. One producer that waits for each response keeps a write in flight all the
//! time, but uses little bandwidth. So it also has if few bytes are in flight, and they meet no queue.

/// Utilization is measured over periods of at least this length.
const PERIOD_NS: u64 = 20_000_000;
/// The bytes in flight, on average, that count as few: the largest append of the journal and its headers.
const FEW_BYTES_MAX: u64 = 136 << 10;
/// Writes that take more than so many times as long as the fastest one are bound by bandwidth.
const SLOWDOWN_MAX: u64 = 4;

/// Where a write goes. One into a segment takes more device operations in a row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    Journal,
    Segment,
}

#[derive(Debug, Default)]
struct Period {
    start_ns: u64,
    busy_ns: u64,
    /// Sums over its writes: their times, those of the fastest write, and bytes multiplied by time.
    took_ns: u64,
    fastest_ns: u64,
    byte_ns: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Utilization {
    period: Period,
    last_end_ns: u64,
    /// By [`Target`].
    fastest_ns: [Option<u64>; 2],
    is_low: bool,
}

impl Utilization {
    /// Whether the device had bandwidth to spare in the last period.
    pub fn is_low(&self) -> bool {
        self.is_low
    }

    /// A write has ended.
    pub fn note(&mut self, target: Target, bytes: usize, issued_ns: u64, now_ns: u64) {
        let took_ns = now_ns.saturating_sub(issued_ns);
        let fastest_ns = self.fastest_ns[target as usize].get_or_insert(took_ns);
        *fastest_ns = took_ns.min(*fastest_ns);

        let period = &mut self.period;
        period.busy_ns += now_ns.saturating_sub(issued_ns.max(self.last_end_ns));
        period.took_ns += took_ns;
        period.fastest_ns += *fastest_ns;
        period.byte_ns = period
            .byte_ns
            .saturating_add(took_ns.saturating_mul(bytes as u64));
        self.last_end_ns = now_ns;

        let period_ns = now_ns.saturating_sub(period.start_ns);
        if period_ns >= PERIOD_NS {
            let is_light = period.byte_ns / period_ns <= FEW_BYTES_MAX
                && period.took_ns <= SLOWDOWN_MAX * period.fastest_ns;
            self.is_low = is_light || period.busy_ns < period_ns / 4;
            *period = Period {
                start_ns: now_ns,
                ..Period::default()
            };
        }
    }
}
