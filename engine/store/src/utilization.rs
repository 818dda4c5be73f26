//! The share of the time in which appends of a core wait for the device.

/// The share is measured over periods of at least this length.
const PERIOD_NS: u64 = 20_000_000;

#[derive(Debug, Default)]
pub(crate) struct Utilization {
    period_start_ns: u64,
    busy_ns: u64,
    last_end_ns: u64,
    is_low: bool,
}

impl Utilization {
    /// Whether the device was idle for three quarters of the last period. Twice the bytes would then leave
    /// it idle half of the time.
    pub fn is_low(&self) -> bool {
        self.is_low
    }

    /// A write has ended.
    pub fn note(&mut self, issued_ns: u64, now_ns: u64) {
        self.busy_ns += now_ns.saturating_sub(issued_ns.max(self.last_end_ns));
        self.last_end_ns = now_ns;
        let period_ns = now_ns.saturating_sub(self.period_start_ns);
        if period_ns >= PERIOD_NS {
            self.is_low = self.busy_ns < period_ns / 4;
            (self.period_start_ns, self.busy_ns) = (now_ns, 0);
        }
    }
}
