//! The window that keeps a link busy without building a queue. It applies while small appends use the link.
//!
//! It grows while receipts return about as fast as on an idle link, and shrinks otherwise. So it
//! ends at two pieces on a short link, and at bandwidth times round trip on a long one. That also covers
//! the queues of switches and of the follower, which the sender's socket does not see.

use highwater_base::Now;
use highwater_links::Delivery;

const BYTES_MIN: usize = 384 << 10;
/// The idle time is measured again after so long, because the route may have changed.
const IDLE_TIME_VALID_MS: u64 = 5000;

#[derive(Debug)]
pub(super) struct NarrowWindow {
    bytes: usize,
    /// The full window of the link.
    pub bytes_max: usize,
    /// How long a receipt takes on the idle link.
    idle_ns: u64,
    idle_valid_until_ns: u64,
    /// The link has to run empty once, so that the idle time can be measured.
    is_draining: bool,
}

impl NarrowWindow {
    pub fn new(bytes_max: usize) -> NarrowWindow {
        NarrowWindow {
            bytes: bytes_max,
            bytes_max,
            idle_ns: u64::MAX,
            idle_valid_until_ns: 0,
            is_draining: false,
        }
    }

    /// Another piece may follow while fewer bytes are undelivered.
    pub fn bytes(&self) -> usize {
        if self.is_draining { 1 } else { self.bytes }
    }

    pub fn note(&mut self, now: Now, delivery: Delivery) {
        let is_outdated = now.reached(self.idle_valid_until_ns);
        if delivery.took_ns <= self.idle_ns || is_outdated && delivery.was_alone {
            self.idle_ns = delivery.took_ns;
            self.idle_valid_until_ns = now.plus_ms(IDLE_TIME_VALID_MS);
        }

        let has_queued = delivery.took_ns > self.idle_ns + self.idle_ns / 2;
        let bytes = match has_queued {
            true => self.bytes.saturating_sub(delivery.bytes / 2),
            // A piece that was alone does not show that the link takes more.
            false if delivery.was_alone => self.bytes,
            false => self.bytes + delivery.bytes / 2,
        };
        // A second piece has to fit, or the link would idle while the receipt returns.
        let bytes_min = BYTES_MIN.max(delivery.bytes + delivery.bytes / 2);
        self.bytes = bytes.max(bytes_min).min(self.bytes_max);
        self.is_draining = has_queued && now.reached(self.idle_valid_until_ns);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const PIECE_BYTES: usize = 250_000;
    const WINDOW_BYTES: usize = 16 << 20;

    /// Floods a link for a minute. Returns its busy percentage and the most pieces in flight, after 10 s.
    fn flood(
        window: &mut NarrowWindow,
        now: &mut Now,
        mbit: u64,
        round_trip_us: u64,
    ) -> (u64, usize) {
        let transfer_ns = PIECE_BYTES as u64 * 8000 / mbit;
        let (counts_from_ns, ends_ns) = (now.plus_ms(10_000), now.plus_ms(60_000));
        let (mut pieces, mut free_at_ns, mut busy_ns, mut most) = (VecDeque::new(), 0, 0, 0);
        while !now.reached(ends_ns) {
            while pieces.len() * PIECE_BYTES < window.bytes() {
                free_at_ns = now.monotonic_ns.max(free_at_ns) + transfer_ns;
                let arrives_ns = free_at_ns + round_trip_us * 1000;
                let delivery = Delivery {
                    bytes: PIECE_BYTES,
                    took_ns: arrives_ns - now.monotonic_ns,
                    was_alone: pieces.is_empty(),
                };
                pieces.push_back((arrives_ns, delivery));
            }
            if now.reached(counts_from_ns) {
                busy_ns += transfer_ns;
                most = pieces.len().max(most);
            }

            let (arrives_ns, delivery) = pieces.pop_front().expect("an empty link takes a piece");
            now.monotonic_ns = arrives_ns;
            window.note(*now, delivery);
        }
        (100 * busy_ns / (ends_ns - counts_from_ns), most)
    }

    #[test]
    fn on_a_short_link_one_piece_waits_behind_the_one_being_sent() {
        for mbit in [100, 10_000] {
            let (percent, most) = flood(
                &mut NarrowWindow::new(WINDOW_BYTES),
                &mut Now::default(),
                mbit,
                50,
            );
            assert!(
                percent >= 95 && most == 2,
                "{mbit} Mbit/s: {percent} %, {most} pieces"
            );
        }
    }

    #[test]
    fn a_link_stays_busy_when_its_round_trip_changes() {
        let (mut window, mut now) = (NarrowWindow::new(WINDOW_BYTES), Now::default());
        for round_trip_us in [50_000, 100, 5000, 50_000] {
            let (percent, _) = flood(&mut window, &mut now, 1000, round_trip_us);
            assert!(percent >= 90, "{round_trip_us} us: {percent} %");
        }
    }
}
