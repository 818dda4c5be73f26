//! How many bytes of bulk writes the device may have in flight beside urgent writes. It reads no clock.
//!
//! Twice the device's bandwidth times its latency keeps it busy, and more would only queue in front of the
//! next urgent write. At that point a slice takes twice as long as it does alone. So the window grows while
//! slices are faster than that, and shrinks otherwise. Now and then a slice runs alone, as a *probe*.

/// The unit in which the window is handed out. A smaller one costs bulk too much throughput.
const SLICE_BYTES: usize = 128 << 10;
const LIMIT_BYTES_MIN: usize = 2 * SLICE_BYTES;
const LIMIT_BYTES_MAX: usize = 64 << 20;
/// A write moves the limit by its size divided by this.
const STEP_DIVISOR: usize = 8;
/// The fastest of so many probes counts, because any of them may meet a commit of the filesystem.
const PROBES_KEPT: usize = 4;
/// A probe costs the time of up to two windows.
const WINDOWS_PER_PROBE: usize = 64;

#[derive(Clone, Copy, Debug, Default)]
struct Probe {
    bytes: usize,
    took_ns: u64,
}

#[derive(Debug)]
pub(super) struct Window {
    limit: usize,
    in_flight: usize,
    /// The last probes; empty ones where there have not been enough yet.
    probes: [Probe; PROBES_KEPT],
    bytes_until_probe: usize,
    is_probing: bool,
}

impl Default for Window {
    fn default() -> Window {
        Window {
            limit: LIMIT_BYTES_MIN,
            in_flight: 0,
            probes: Default::default(),
            bytes_until_probe: 0,
            is_probing: false,
        }
    }
}

impl Window {
    /// How many of `wanted` bytes may be written now. After `None`, another write has to end first.
    pub fn begin(&mut self, wanted: usize) -> Option<usize> {
        let room = match (self.bytes_until_probe, self.in_flight) {
            (0, 0) => SLICE_BYTES,
            (0, _) => return None,
            _ => self.limit.saturating_sub(self.in_flight),
        };
        let bytes = if wanted <= room {
            wanted
        } else {
            room - room % SLICE_BYTES
        };

        self.is_probing = self.bytes_until_probe == 0;
        self.bytes_until_probe = self.bytes_until_probe.saturating_sub(bytes);
        self.in_flight += bytes;
        (bytes > 0).then_some(bytes)
    }

    /// The bytes that [`Window::begin`] has granted are written.
    pub fn end(&mut self, bytes: usize, took_ns: u64) {
        if self.is_probing {
            self.probes.rotate_right(1);
            self.probes[0] = Probe { bytes, took_ns };
            if self.probes.iter().all(|it| it.bytes > 0) {
                self.bytes_until_probe = WINDOWS_PER_PROBE * self.limit;
            }
        } else if took_ns > 2 * self.alone_ns() {
            self.limit = self
                .limit
                .saturating_sub(bytes / STEP_DIVISOR)
                .max(LIMIT_BYTES_MIN);
        } else if 2 * self.in_flight > self.limit {
            // Only a window that is used has proved that the device takes more.
            self.limit = (self.limit + bytes / STEP_DIVISOR).min(LIMIT_BYTES_MAX);
        }
        self.in_flight -= bytes;
    }

    /// Short probes do not count beside long ones, which would otherwise always seem slow.
    fn alone_ns(&self) -> u64 {
        let longest = self.probes.iter().map(|it| it.bytes).max().unwrap_or(0);
        let long = self.probes.iter().filter(|it| 4 * it.bytes >= 3 * longest);
        long.map(|it| it.took_ns).min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Floods a device that has one queue, and returns the used percentage of its bandwidth and the most
    /// bytes in flight. The first tenth does not count.
    fn flood(
        window: &mut Window,
        write_bytes: usize,
        ns_per_kib: u64,
        latency_ns: u64,
    ) -> (u64, usize) {
        const WRITES: usize = 50_000;
        let (mut now_ns, mut free_at_ns, mut writes) = (0, 0, VecDeque::new());
        let (mut since_ns, mut busy_ns, mut most) = (0, 0, 0);
        for number in 0.. {
            if number == WRITES / 10 {
                (since_ns, busy_ns, most) = (now_ns, 0, 0);
            }
            while number < WRITES
                && let Some(bytes) = window.begin(write_bytes)
            {
                let transfer_ns = bytes as u64 / 1024 * ns_per_kib;
                free_at_ns = now_ns.max(free_at_ns) + transfer_ns;
                busy_ns += transfer_ns;
                writes.push_back((bytes, now_ns, free_at_ns + latency_ns));
            }
            most = window.in_flight.max(most);

            let Some((bytes, began_ns, ends_ns)) = writes.pop_front() else {
                break;
            };
            now_ns = ends_ns;
            window.end(bytes, ends_ns - began_ns);
        }
        (100 * busy_ns / (now_ns - since_ns), most)
    }

    #[test]
    fn a_local_drive_stays_busy_with_less_than_a_megabyte() {
        for write_bytes in [64 << 10, 900 << 10, 4 << 20] {
            let (percent, most) = flood(&mut Window::default(), write_bytes, 500, 40_000);
            assert!(
                percent >= 70 && most <= 1_000_000,
                "{write_bytes}: {percent} %, {most} bytes"
            );
        }
    }

    #[test]
    fn a_network_volume_gets_the_window_that_its_latency_needs() {
        for write_bytes in [64 << 10, 900 << 10, 4 << 20] {
            // 4 MB fill it.
            let (percent, most) = flood(&mut Window::default(), write_bytes, 500, 2_000_000);
            assert!(
                percent >= 70 && most <= 12_000_000,
                "{write_bytes}: {percent} %, {most} bytes"
            );
        }
    }

    #[test]
    fn neither_a_short_probe_nor_a_stalled_one_sets_the_baseline() {
        let mut window = Window::default();
        for (bytes, took_ns) in [
            (SLICE_BYTES, 200),
            (4096, 10),
            (SLICE_BYTES, 9000),
            (SLICE_BYTES, 210),
        ] {
            assert_eq!(
                (window.begin(bytes), window.begin(bytes)),
                (Some(bytes), None)
            );
            window.end(bytes, took_ns);
        }
        assert_eq!(window.alone_ns(), 200);
    }

    #[test]
    fn the_window_shrinks_when_a_volume_is_throttled() {
        let mut window = Window::default();
        flood(&mut window, 1 << 20, 500, 2_000_000);
        let (percent, most) = flood(&mut window, 1 << 20, 50_000, 2_000_000);
        assert!(
            percent >= 70 && most <= 1_000_000,
            "{percent} %, {most} bytes"
        );
    }
}
