//! What the writes of a core take on a device without background requests.

/// Writes are compared with those within a factor of two in size, from 4 KiB to 4 MiB.
const CLASSES: usize = 11;
/// A smaller delay is not worth giving up reads for, however fast the device is.
const LATE_NS_MIN: u64 = 100_000;

/// Moving averages of the latency and of its deviation, as TCP keeps them.
#[derive(Clone, Copy, Debug, Default)]
struct Usual {
    mean_ns: u64,
    deviation_ns: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Latencies([[Usual; 2]; CLASSES]);

impl Latencies {
    /// Returns whether a write was unusually slow. One that shared the device can only lower the estimate.
    /// An estimate that is too low leads to pauses, in which it is corrected.
    pub fn note(
        &mut self,
        (bytes, is_durable): (usize, bool),
        took_ns: u64,
        was_shared: bool,
    ) -> bool {
        let usual = &mut self.0[((bytes >> 12).max(1).ilog2() as usize).min(CLASSES - 1)]
            [usize::from(is_durable)];
        if usual.mean_ns == 0 {
            usual.mean_ns = took_ns >> u8::from(was_shared);
        }
        let limit_ns = usual.mean_ns * 3 / 2 + 2 * usual.deviation_ns;
        let is_slow = took_ns > limit_ns.max(usual.mean_ns + LATE_NS_MIN);
        if !was_shared || took_ns < usual.mean_ns / 2 {
            // One stall must not excuse the writes after it.
            let sample_ns = took_ns.min(2 * limit_ns);
            usual.deviation_ns = (7 * usual.deviation_ns + sample_ns.abs_diff(usual.mean_ns)) / 8;
            usual.mean_ns = (7 * usual.mean_ns + sample_ns) / 8;
        }
        is_slow
    }
}
