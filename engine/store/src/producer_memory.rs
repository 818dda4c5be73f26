//! Keeps the producer tables and aborted ranges of all logs within the node's memory limits.
//!
//! Leaders and followers evict alike, the longest idle producers first. A leader rejects new producers
//! before the limit is reached. A follower cannot reject anything, so at the limit itself it also evicts
//! producers that were active a moment ago. Aborted ranges are never evicted: consumers would see aborted
//! records.
//!
//! The party that sends the first batch of a producer pays for it, until the table forgets the producer.

mod marker_only;

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use highwater_base::account::{Account, Need, Resource};
use highwater_base::allowance::Allowance;
use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, Now, Timestamp};

use crate::log::{Log, LogId};
use crate::producer_state::Arrival;
use crate::store::{Store, StoreConfig, StoreEvent};
use crate::transactions::Transactions;

use marker_only::MarkerOnly;

/// A producer that wrote this recently may still retry: clients wait 30 to 60 s for a response.
const RETRY_WINDOW_MS: i64 = 60_000;
/// Between two checks of the node's total, and between two slices of an eviction.
const CHECK_INTERVAL_MS: u64 = 100;
const SLICE_INTERVAL_MS: u64 = 1;
/// A slice ends with the table in which it has examined this many producers.
const SLICE_PRODUCERS: usize = 4096;
const REPORT_INTERVAL_MS: u64 = 60_000;
/// Partitions with this many aborted ranges reject transactions before the others have to.
const MANY_ABORTED: usize = 1000;
/// A party is small below the limit divided by this.
const SMALL_SHARES: usize = 128;
/// Any party may commit offsets up to this part of the limit. Markers alone can take it to 95%.
const COMMITS_UPTO_PERCENT: usize = 96;

/// Heap bytes of producer state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Footprint {
    pub producers: usize,
    pub aborted: usize,
}

/// The memory of one core's producer state.
#[derive(Debug)]
pub struct ProducerMemory {
    pub producers: Allowance,
    pub aborted: Allowance,
    /// Producers evicted since startup.
    pub evicted: u64,
    /// Counts the appends whose party has to pay: see [`Store::charge_producer`].
    pub payable_appends: u64,
    /// What each log contributes to the allowances, by its id.
    counted: Vec<Footprint>,
    marker_only: MarkerOnly,
    /// During [`Store::with_producer_reserve`].
    is_reserve_open: bool,
    eviction: Option<Eviction>,
    check_at_ns: u64,
    report_at_ns: u64,
}

#[derive(Debug)]
struct Eviction {
    bytes_left: usize,
    /// No evictable producer of a log was last used before its time here.
    logs: BinaryHeap<Reverse<(Timestamp, LogId)>>,
}

impl ProducerMemory {
    pub(crate) fn new(config: &StoreConfig) -> ProducerMemory {
        ProducerMemory {
            producers: Allowance::new(config.producer_bytes.clone()),
            aborted: Allowance::new(config.aborted_bytes.clone()),
            evicted: 0,
            payable_appends: 0,
            counted: Vec::new(),
            marker_only: MarkerOnly::new(&config.producer_bytes),
            is_reserve_open: false,
            eviction: None,
            check_at_ns: 0,
            report_at_ns: 0,
        }
    }

    /// `u64::MAX` while this core holds too little to matter.
    #[inline]
    pub(crate) fn deadline_ns(&self) -> u64 {
        self.check_at_ns
    }

    fn count(&mut self, log: LogId, new: Footprint) {
        let old = std::mem::replace(crate::log_table::entry(&mut self.counted, log), new);
        self.producers
            .set(self.producers.own() + new.producers - old.producers);
        self.aborted
            .set(self.aborted.own() + new.aborted - old.aborted);

        let is_urgent = new.producers > old.producers && self.is_overfull();
        if is_urgent || self.check_at_ns == u64::MAX && self.needs_checks() {
            self.check_at_ns = 0;
        }
    }

    /// A core with a small share does not give up active producers for the idle ones of another core.
    fn is_overfull(&self) -> bool {
        self.producers.is_full() && self.producers.is_above_even_share()
    }

    fn needs_checks(&self) -> bool {
        self.producers.is_above_even_share()
            || self.producers.excess() > 0
            || self.aborted.excess() > 0
    }

    /// Producers that were used after the result stay.
    fn evictable_until(&self, now: Now) -> Timestamp {
        if self.is_overfull() || mutant("M02") {
            Timestamp::MAX - 1
        } else {
            now.wall_ms.saturating_sub(RETRY_WINDOW_MS)
        }
    }
}

impl Store {
    #[must_use]
    pub fn producer_memory(&self) -> &ProducerMemory {
        &self.producer_memory
    }

    /// Updates the allowances after the producer state of a log has grown or shrunk.
    pub(crate) fn count_producers(&mut self, log: LogId) {
        let table = self.logs.live(log).and_then(|it| it.producers.as_ref());
        let footprint = table.map(|it| it.footprint()).unwrap_or_default();
        self.producer_memory.count(log, footprint);
    }

    /// Updates the allowances after an append.
    pub(crate) fn count_arrival(&mut self, log: LogId, header: &BatchHeader, arrival: Arrival) {
        let producer_id = header.producer_id;
        if arrival == Arrival::AddedByMarker {
            self.add_marker_only(log, producer_id);
        } else if !header.is_control()
            && let Some(table) = &mut self.logs[log].producers
        {
            table.set_admitted(producer_id, true);
            // A known producer grows with its first transaction.
            let is_payable = arrival != Arrival::Known || table.is_underpaid(producer_id);
            self.producer_memory.payable_appends += u64::from(is_payable);
        }
        self.count_producers(log);
    }

    /// Whether another transaction may begin in a log.
    pub(crate) fn admits_transaction(&self, log: LogId, transactions: &Transactions) -> bool {
        let aborted = &self.producer_memory.aborted;
        transactions.has_room()
            && match self.aborted_count(log) {
                0 => true,
                // Markers belong to no party, so partitions share the reserve as parties do.
                1..MANY_ABORTED => {
                    let held = self.producer_memory.counted[log.0 as usize].aborted;
                    Need::New.is_admitted(held, aborted.used(), aborted.max())
                }
                _ => !aborted.is_tight(),
            }
    }

    /// Whether the batch of an unknown producer has to wait for memory.
    pub(crate) fn rejects_new_producer(&self, header: &BatchHeader) -> bool {
        let memory = &self.producer_memory;
        memory.producers.is_tight() && !memory.is_reserve_open && !header.is_control()
    }

    /// Whether a party pays for a producer of the log.
    #[must_use]
    pub fn is_producer_paid(&self, log: LogId, producer_id: i64) -> bool {
        let table = self.logs[log].producers.as_ref();
        table.is_some_and(|it| it.is_paid(producer_id))
    }

    /// Whether the broker may write a batch with this producer id for a party.
    ///
    /// Any party may use a part of the reserve for that, so that its open transactions can end.
    /// The rest is for parties that hold little.
    #[must_use]
    pub fn admits_producer(&self, log: LogId, producer_id: i64, account: Option<&Account>) -> bool {
        let table = self.logs[log].producers.as_ref();
        let all = &self.producer_memory.producers;
        let has_room = |it: &Account| it.has_room_in(all, Resource::ProducerBytes, Need::New);
        all.used() < all.max() / 100 * COMMITS_UPTO_PERCENT
            || table.is_some_and(|it| it.has_admitted(producer_id))
            || account.is_some_and(has_room)
    }

    /// Runs an append that may add a producer although memory is tight, if the party holds little.
    /// The broker's own batches have none, and may use all of the reserve.
    pub fn with_producer_reserve<T>(
        &mut self,
        account: Option<&Account>,
        append: impl FnOnce(&mut Store) -> T,
    ) -> T {
        let memory = &mut self.producer_memory;
        let held = account.map_or(0, |it| it.held(Resource::ProducerBytes));
        memory.is_reserve_open =
            Need::New.is_admitted(held, memory.producers.used(), memory.producers.max());
        let result = append(self);
        self.producer_memory.is_reserve_open = false;
        result
    }

    /// Charges a producer to the party whose batch has added it. A producer that the log lacks is free.
    pub fn charge_producer(&mut self, log: LogId, producer_id: i64, account: &Account) {
        if let Some(table) = self.logs.live(log).and_then(|it| it.producers.as_mut()) {
            table.charge(producer_id, account);
        }
    }

    /// Adds a log, whose snapshot and replay bring back producers that were evicted before the restart.
    pub(crate) fn add_recovered_log(&mut self, now: Now, log: Log) -> LogId {
        let id = self.add_log(log);
        self.limit_recovered_marker_only(id);
        if self.producer_memory.is_overfull() && !mutant("M04") {
            self.evict_producers(now, usize::MAX);
        }
        id
    }

    pub(crate) fn evict_producers_if_due(&mut self, now: Now) {
        if !now.reached(self.producer_memory.check_at_ns) {
            return;
        }
        let before = self.producer_memory.evicted;
        self.evict_producers(now, SLICE_PRODUCERS);
        let memory = &mut self.producer_memory;
        memory.check_at_ns = match memory.eviction {
            Some(_) => now.plus_ms(SLICE_INTERVAL_MS),
            None if memory.needs_checks() => now.plus_ms(CHECK_INTERVAL_MS),
            None => u64::MAX,
        };
        let is_short =
            memory.evicted > before || memory.producers.is_tight() || memory.aborted.excess() > 0;
        if is_short && now.reached(memory.report_at_ns) {
            memory.report_at_ns = now.plus_ms(REPORT_INTERVAL_MS);
            self.outbox.event(StoreEvent::ProducerMemoryShort);
        }
    }

    /// The smallest logs for which only small parties pay, up to a quarter of this core's use.
    ///
    /// Such a log can be large all the same, from markers or a restart. It must not expose the others.
    fn spared_logs(&self) -> BTreeSet<LogId> {
        let memory = &self.producer_memory;
        if memory.producers.is_full() {
            return BTreeSet::new();
        }

        let small = memory.producers.max() / SMALL_SHARES;
        let is_small = |account: &Account| account.held(Resource::ProducerBytes) < small;
        let mut of_small = Vec::from_iter(self.logs.iter().filter_map(|(id, log)| {
            let table = log.producers.as_ref()?;
            let is_of_small = table.payers().next().is_some() && table.payers().all(is_small);
            is_of_small.then(|| (table.footprint().producers, id))
        }));
        of_small.sort_unstable();

        let mut room = small.max(memory.producers.own() / 4);
        BTreeSet::from_iter(of_small.into_iter().map_while(|(bytes, id)| {
            room = room.checked_sub(bytes)?;
            Some(id)
        }))
    }

    fn plan_eviction(&self, now: Now) -> Option<Eviction> {
        let bytes_left = self.producer_memory.producers.excess();
        let until = self.producer_memory.evictable_until(now);
        if bytes_left == 0 || mutant("M01") {
            return None;
        }

        let spared = self.spared_logs();
        let logs = self.logs.iter().filter_map(|(id, log)| {
            let since = log.producers.as_ref()?.idle_since_ms();
            (since <= until && !spared.contains(&id)).then_some(Reverse((since, id)))
        });
        Some(Eviction {
            bytes_left,
            logs: logs.collect(),
        })
    }

    fn evict_producers(&mut self, now: Now, work_max: usize) {
        let eviction = self.producer_memory.eviction.take();
        let Some(mut eviction) = eviction.or_else(|| self.plan_eviction(now)) else {
            return;
        };
        let mut work = 0;
        while let Some(Reverse((since, log))) = eviction.logs.pop() {
            let until = self.producer_memory.evictable_until(now);
            if since > until || eviction.bytes_left == 0 {
                return;
            }
            let Some(table) = self.logs.live(log).and_then(|it| it.producers.as_mut()) else {
                continue;
            };
            let next_since = eviction.logs.peek().map_or(until, |it| it.0.0);
            let (count, bytes) = (table.len(), table.footprint().producers);
            let since = table.evict_idle(now.wall_ms, next_since, until);
            eviction
                .logs
                .extend(since.map(|since| Reverse((since, log))));
            eviction.bytes_left = eviction
                .bytes_left
                .saturating_sub(bytes - table.footprint().producers);
            self.producer_memory.evicted += (count - table.len()) as u64;
            self.count_producers(log);
            work += count + 1;
            if work >= work_max {
                self.producer_memory.eviction = Some(eviction);
                return;
            }
        }
    }
}
