//! What a core counts and times about itself, for the operations endpoint.
//!
//! Recording allocates nothing and reads no clock: every input of the core has its moment, and all
//! times are differences of those. A part of a request that begins and ends with one input takes no
//! time as it is measured here.

mod minutes;
mod slowest;
pub mod trace;
pub mod turns;
mod writes;

use highwater_base::Now;
use highwater_ops::figures::{ApiRequests, Distribution, Times};
use highwater_ops::inspection::Latencies;
use highwater_wire::ApiKey;

use self::minutes::SlowestByMinute;
use self::slowest::Slowest;
use self::trace::SlowProduce;
use self::turns::Turns;
use self::writes::PendingWrites;

/// API keys that are counted lie below it.
const API_KEYS_MAX: usize = 128;

/// Times of one kind. They are counted in the buckets of their readers, so reading is a copy.
#[derive(Debug, Default)]
pub struct Timer {
    for_metrics: Distribution,
    for_console: Box<Latencies>,
}

impl Timer {
    /// Counts a time.
    pub fn record(&mut self, took_ns: u64) {
        self.for_metrics.add(took_ns, 1);
        self.for_metrics.sum_ns = self.for_metrics.sum_ns.saturating_add(took_ns);
        self.for_console.add(took_ns, 1);
    }

    fn distribution(&self) -> Distribution {
        self.for_metrics.clone()
    }
}

/// What was appended to a partition and read from it.
#[derive(Clone, Copy, Debug, Default)]
pub struct PartitionMeter {
    pub records_in: u64,
    pub bytes_in: u64,
    pub records_out: u64,
    pub bytes_out: u64,
}

impl PartitionMeter {
    /// Records were appended.
    pub fn count_in(&mut self, records: i64, bytes: usize) {
        self.records_in += records.max(0) as u64;
        self.bytes_in += bytes as u64;
    }

    /// An answer carries records.
    pub fn count_out(&mut self, records: i64, bytes: usize) {
        self.records_out += records.max(0) as u64;
        self.bytes_out += bytes as u64;
    }
}

/// All meters of a core.
#[derive(Debug)]
pub struct Meters {
    /// The moment of the input that is being stepped.
    pub now_ns: u64,
    pub wall_ms: i64,
    /// When the request that is being handled arrived, here or on the core it came over.
    pub arrived_ns: u64,
    pub deferrals: u64,
    /// Of all partitions together.
    pub total: PartitionMeter,
    /// The part of `total` that the broker has written itself, such as offset commits and markers.
    pub internal: PartitionMeter,
    /// What consumers read of partitions that other nodes lead.
    pub follower_bytes_out: u64,
    pub produce: Timer,
    pub produce_queue: Timer,
    pub produce_disk: Timer,
    pub produce_replication: Timer,
    pub produce_reply: Timer,
    pub slowest: Slowest,
    /// Of small requests, then of large ones, which would otherwise take all places.
    pub slow_produces: [SlowestByMinute<SlowProduce>; 2],
    pub writes: PendingWrites,
    pub fetch: Timer,
    pub fetch_queue: Timer,
    pub fetch_disk: Timer,
    pub fetch_reply: Timer,
    pub fetch_wait: Timer,
    pub barrier: Timer,
    turn: Timer,
    pub turns: Turns,
    requests: [u64; API_KEYS_MAX],
}

impl Default for Meters {
    fn default() -> Meters {
        Meters {
            now_ns: 0,
            wall_ms: 0,
            arrived_ns: 0,
            deferrals: 0,
            total: PartitionMeter::default(),
            internal: PartitionMeter::default(),
            follower_bytes_out: 0,
            produce: Timer::default(),
            produce_queue: Timer::default(),
            produce_disk: Timer::default(),
            produce_replication: Timer::default(),
            produce_reply: Timer::default(),
            slowest: Slowest::default(),
            slow_produces: Default::default(),
            writes: PendingWrites::default(),
            fetch: Timer::default(),
            fetch_queue: Timer::default(),
            fetch_disk: Timer::default(),
            fetch_reply: Timer::default(),
            fetch_wait: Timer::default(),
            barrier: Timer::default(),
            turn: Timer::default(),
            turns: Turns::default(),
            requests: [0; API_KEYS_MAX],
        }
    }
}

impl Meters {
    /// An input begins.
    pub fn input(&mut self, now: Now) {
        self.now_ns = now.monotonic_ns;
        self.wall_ms = now.wall_ms;
        self.arrived_ns = now.monotonic_ns;
    }

    /// When the last input came.
    pub fn now_ns(&self) -> u64 {
        self.now_ns
    }

    /// The turn ends.
    pub fn end_turn(&mut self, now: Now) {
        self.now_ns = now.monotonic_ns;
        if let Some(took_ns) = self.turns.end(now.monotonic_ns) {
            self.turn.record(took_ns);
        }
    }

    /// How long ago something was.
    #[must_use]
    pub fn since(&self, began_ns: u64) -> u64 {
        self.now_ns.saturating_sub(began_ns)
    }

    /// A request was taken.
    pub fn count_request(&mut self, api: ApiKey) {
        if let Some(count) = self.requests.get_mut(api as usize) {
            *count += 1;
        }
    }

    /// Requests by API, of those that have come at all.
    #[must_use]
    pub fn requests(&self) -> Vec<ApiRequests> {
        let counts = ApiKey::ALL.iter().filter_map(|api| {
            let requests = *self.requests.get(*api as usize)?;
            let api = format!("{api:?}");
            (requests > 0).then_some(ApiRequests { api, requests })
        });
        counts.collect()
    }

    /// The stages of a produce, in finer steps than [`Meters::times`] has.
    #[must_use]
    pub fn latencies(&self) -> [Latencies; 5] {
        [
            &self.produce,
            &self.produce_queue,
            &self.produce_disk,
            &self.produce_replication,
            &self.produce_reply,
        ]
        .map(|timer| Latencies::clone(&timer.for_console))
    }

    /// All times.
    #[must_use]
    pub fn times(&self) -> Times {
        Times {
            produce: self.produce.distribution(),
            produce_queue: self.produce_queue.distribution(),
            produce_disk: self.produce_disk.distribution(),
            produce_replication: self.produce_replication.distribution(),
            produce_reply: self.produce_reply.distribution(),
            fetch: self.fetch.distribution(),
            fetch_queue: self.fetch_queue.distribution(),
            fetch_disk: self.fetch_disk.distribution(),
            fetch_reply: self.fetch_reply.distribution(),
            fetch_wait: self.fetch_wait.distribution(),
            barrier: self.barrier.distribution(),
            turn: self.turn.distribution(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_reach_their_bucket() {
        let mut timer = Timer::default();
        for took_ns in [0, 9_000, 10_000, 12_000, 2_000_000, 90_000_000_000] {
            timer.record(took_ns);
        }
        let times = timer.distribution();
        assert_eq!(times.buckets[..2], [3, 1]);
        assert_eq!((times.buckets[7], times.count), (1, 6));
        assert_eq!(times.sum_ns, 90_002_031_000);
    }

    #[test]
    fn a_turn_lasts_from_its_first_input_to_its_end() {
        let at = |monotonic_ns| Now {
            monotonic_ns,
            wall_ms: 0,
        };
        let mut meters = Meters::default();
        meters.turns.input(1_000_000, turns::Work::Disk);
        meters.turns.input(2_000_000, turns::Work::Timers);
        meters.end_turn(at(4_000_000));
        meters.end_turn(at(9_000_000));
        let turn = meters.times().turn;
        assert_eq!((turn.count, turn.sum_ns), (1, 3_000_000));
    }
}
