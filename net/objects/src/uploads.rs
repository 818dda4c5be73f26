//! How many uploads share the link, and how fast they may send.

use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::locked;

/// Smaller objects, such as pages, do not wait for the window.
pub(crate) const BULK_BYTES: usize = 16 << 10;
/// The window is about what the link has delivered in this time, so an upload takes about as long.
const MEMORY: Duration = Duration::from_secs(20);
const WINDOW_BYTES_MIN: f64 = (2 << 20) as f64;
/// One upload sends while the other waits for its response, or has stalled.
const UPLOADS_MIN: usize = 2;
/// A sender that has overslept may catch up by this much.
const BURST: Duration = Duration::from_millis(50);

/// Admits uploads in the order of their arrival. A slow link gets few, so that each of them finishes.
#[derive(Debug, Default)]
pub(crate) struct Window {
    load: Mutex<Load>,
    /// Only the first in the queue waits for `ended`.
    queue: tokio::sync::Mutex<()>,
    ended: Notify,
}

#[derive(Debug, Default)]
struct Load {
    uploads: usize,
    bytes: usize,
    /// The bytes of the finished uploads, which fade with their age.
    delivered: f64,
    faded_at: Option<Instant>,
}

impl Load {
    fn fade(&mut self, now: Instant) {
        if let Some(before) = self.faded_at.replace(now) {
            self.delivered *= (-(now - before).div_duration_f64(MEMORY)).exp();
        }
    }

    fn begin(&mut self, now: Instant, bytes: usize) -> bool {
        self.fade(now);
        let fits = (self.bytes + bytes) as f64 <= WINDOW_BYTES_MIN + self.delivered;
        let is_admitted = fits || self.uploads < UPLOADS_MIN;
        if is_admitted {
            self.uploads += 1;
            self.bytes += bytes;
        }
        is_admitted
    }

    fn end(&mut self, now: Instant, bytes: usize, is_delivered: bool) {
        self.fade(now);
        self.uploads -= 1;
        self.bytes -= bytes;
        if is_delivered {
            self.delivered += bytes as f64;
        }
    }

    fn halve(&mut self) {
        self.delivered = self.delivered.min(self.bytes as f64 / 2.0);
    }
}

/// A place in the window, until it is dropped.
pub(crate) struct Upload<'a> {
    window: &'a Window,
    bytes: usize,
    is_delivered: bool,
}

impl Window {
    pub async fn admit(&self, bytes: usize) -> Upload<'_> {
        let _first = self.queue.lock().await;
        while !locked(&self.load).begin(Instant::now(), bytes) {
            self.ended.notified().await;
        }
        Upload {
            window: self,
            bytes,
            is_delivered: false,
        }
    }

    /// The store or the link is overloaded.
    pub fn halve(&self) {
        locked(&self.load).halve();
    }
}

impl Upload<'_> {
    pub fn succeed(mut self) {
        self.is_delivered = true;
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        locked(&self.window.load).end(Instant::now(), self.bytes, self.is_delivered);
        self.window.ended.notify_one();
    }
}

/// The operator's limit on the rate of all writes to a bucket.
#[derive(Debug)]
pub(crate) struct Pace {
    bytes_per_second: u64,
    /// When the reserved bytes will have been sent.
    free_at: Mutex<Instant>,
}

impl Pace {
    /// `None` for 0, which is no limit.
    pub fn new(bytes_per_second: u64) -> Option<Pace> {
        (bytes_per_second > 0).then(|| Pace {
            bytes_per_second,
            free_at: Instant::now().into(),
        })
    }

    /// Senders take turns in slices of 10 ms, so the link sees no bursts and no connection falls idle.
    pub fn slice_bytes(&self) -> usize {
        self.bytes_per_second.div_ceil(100) as usize
    }

    /// Returns how long the sender of so many bytes has to wait.
    pub fn reserve(&self, bytes: usize) -> Duration {
        let now = Instant::now();
        let takes = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);

        let mut free_at = locked(&self.free_at);
        *free_at = now.max(*free_at) + takes;
        free_at.saturating_duration_since(now + BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT_BYTES: usize = 32 << 20;
    const WAITING: usize = 64;

    /// The uploads at once in each of ten rounds. `seconds` gives the length of a round with so many.
    fn rounds(seconds: impl Fn(usize) -> f64) -> Vec<usize> {
        let (mut load, mut now) = (Load::default(), Instant::now());
        let round = |_| {
            let count = (0..WAITING)
                .take_while(|_| load.begin(now, OBJECT_BYTES))
                .count();
            now += Duration::from_secs_f64(seconds(count));
            (0..count).for_each(|_| load.end(now, OBJECT_BYTES, true));
            count
        };
        (0..10).map(round).collect()
    }

    #[test]
    fn a_slow_link_gets_two_uploads() {
        assert_eq!(
            rounds(|count| (count * OBJECT_BYTES) as f64 / 750e3),
            [2; 10]
        );
    }

    #[test]
    fn a_link_that_limits_each_connection_gets_all_uploads() {
        assert_eq!(rounds(|_| 1.0).pop(), Some(WAITING));
    }

    #[test]
    fn throttling_halves_the_uploads() {
        let (mut load, now) = (
            Load {
                delivered: 1e12,
                ..Load::default()
            },
            Instant::now(),
        );
        assert!((0..16).all(|_| load.begin(now, OBJECT_BYTES)));

        load.halve();
        (0..16).for_each(|_| load.end(now, OBJECT_BYTES, false));
        assert_eq!((0..16).filter(|_| load.begin(now, OBJECT_BYTES)).count(), 8);
    }
}
