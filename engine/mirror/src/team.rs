//! What the copier's threads on one node share: the memory for fetches, and the byte rates of mirrors.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use highwater_client::driver::Clock;
use highwater_meta::mirror::{Key, MIRRORS_MAX};

const WINDOW_BYTES_MAX: usize = 128 << 20;
/// Lanes without a backlog share this part of the window.
const LIVE_SHARE: usize = 8;

/// See the module.
#[derive(Debug)]
pub struct Team {
    threads: usize,
    memory_bytes: usize,
    clock: Clock,
    lanes: AtomicUsize,
    lanes_with_backlog: AtomicUsize,
    /// By mirror: when its rate allows the next append.
    free_at_ns: Mutex<BTreeMap<String, u64>>,
}

impl Team {
    #[must_use]
    pub fn new(threads: usize, memory_bytes: usize, clock: Clock) -> Arc<Team> {
        Arc::new(Team {
            threads,
            memory_bytes,
            clock,
            lanes: AtomicUsize::new(0),
            lanes_with_backlog: AtomicUsize::new(0),
            free_at_ns: Mutex::default(),
        })
    }

    /// The thread that copies a partition. Those of one topic take the threads in turn.
    pub(crate) fn thread_of(&self, (topic, partition): Key) -> usize {
        (usize::from(topic[15]) + partition as usize) % self.threads
    }

    /// The largest response to a fetch, and the largest batch after decompression.
    pub(crate) fn batch_bytes_max(&self) -> usize {
        self.memory_bytes / 2
    }

    /// Charges bytes to a mirror's rate. Returns the nanoseconds until they may be appended.
    pub(crate) fn delay_ns(&self, mirror: &str, bytes: usize, bytes_per_second: u64) -> u64 {
        let Some(cost_ns) = (bytes as u64 * 1_000_000_000).checked_div(bytes_per_second) else {
            return 0;
        };
        let now_ns = self.clock.now().monotonic_ns;
        let mut all = self
            .free_at_ns
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        // Deleted mirrors leave their entries behind.
        if all.len() > MIRRORS_MAX {
            all.retain(|_, at_ns| *at_ns > now_ns);
        }

        let free_at_ns = all.entry(mirror.to_owned()).or_default();
        let due_ns = now_ns.max(*free_at_ns);
        *free_at_ns = due_ns + cost_ns;
        due_ns - now_ns
    }
}

/// The claim of one lane to a part of the memory, until it is dropped.
pub(crate) struct Share {
    team: Arc<Team>,
    has_backlog: bool,
}

impl Share {
    pub fn new(team: &Arc<Team>) -> Share {
        team.lanes.fetch_add(1, Relaxed);
        Share {
            team: Arc::clone(team),
            has_backlog: false,
        }
    }

    /// The bytes of the lane's next fetch. A lane holds a response, its batches, those of the previous one,
    /// and a request, so all lanes together fetch a quarter of the memory.
    pub fn window(&mut self, has_backlog: bool) -> usize {
        let team = &self.team;
        match (
            std::mem::replace(&mut self.has_backlog, has_backlog),
            has_backlog,
        ) {
            (false, true) => _ = team.lanes_with_backlog.fetch_add(1, Relaxed),
            (true, false) => _ = team.lanes_with_backlog.fetch_sub(1, Relaxed),
            _ => {}
        }

        let all = team.memory_bytes / 4;
        let mut bytes = all / LIVE_SHARE / team.lanes.load(Relaxed).max(1);
        if has_backlog {
            bytes += (all - all / LIVE_SHARE) / team.lanes_with_backlog.load(Relaxed).max(1);
        }
        bytes.clamp(1, WINDOW_BYTES_MAX)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.window(false);
        self.team.lanes.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::Now;

    use super::*;

    fn team() -> Arc<Team> {
        Team::new(2, 4 * 800, Clock::Told(Now::default))
    }

    #[test]
    fn the_lanes_with_a_backlog_share_most_of_the_window() {
        let team = team();
        let [mut one, mut other] = [(); 2].map(|()| Share::new(&team));
        assert_eq!([one.window(true), other.window(false)], [750, 50]);
        assert_eq!([other.window(true), one.window(true)], [400, 400]);
        drop(other);
        assert_eq!(one.window(true), 800);
    }

    #[test]
    fn the_threads_share_the_rate_of_a_mirror() {
        let team = team();
        let delays =
            ["a", "a", "b", "a"].map(|mirror| team.delay_ns(mirror, 500, 1000) / 1_000_000);
        assert_eq!(delays, [0, 500, 0, 1000]);
    }
}
