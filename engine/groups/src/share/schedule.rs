//! Decides which partition a share session visits next, and when its fetch is complete.
//!
//! The partition that has gone longest without a delivery comes first. Only a delivery costs a partition
//! its turn, so of `n` partitions with jobs each is served by one of the next `n` fetches.
//!
//! | a visit finds | the fetch | the partition |
//! |---|---|---|
//! | records | goes on while it has room | goes to the back |
//! | nothing | goes on | waits until it wakes the session |
//! | records that are being read | waits for them, unless it has others | the same |
//! | records that do not fit | goes on | is ready for the next fetch |
//! | a last attempt | waits until the worker holds nothing, or passes it ([`Drain`]) | is ready |
//!
//! A worker gets nothing beside a last attempt. In a cluster it has a session on every node, so a session
//! takes the worker's *permit* from the coordinator first. The permit expires soon unless the session
//! prolongs it, so a node that fails does not keep it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::Now;
use highwater_base::mutants::mutant;

use crate::share::keeping::Address;
use crate::share::redelivery::Company;

/// How long a fetch waits for a read or a permit, whatever its own deadline is.
const PATIENCE_MS: u64 = 1_000;
/// After a read has taken longer, the session waits for none for this long. A bucket that is out of reach
/// therefore costs the other partitions a tenth of the time.
const IMPATIENCE_MS: u64 = 9 * PATIENCE_MS;
/// Clients fetch again without a pause, so an empty response with errors waits this long.
const ERROR_DELAY_MS: u64 = 10;
/// The same after another session of the worker has had the permit.
const DENIAL_DELAY_MS: u64 = 100;
const PROLONG_INTERVAL_MS: u64 = Schedule::PERMIT_MS / 3;

/// What a response still has room for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demand {
    pub records: i64,
    /// Only the first batch of a response may exceed it.
    pub bytes: usize,
    /// `records` is a strict limit, and not rounded up to a batch (KIP-1206).
    pub is_exact: bool,
    pub company: Company,
    /// The session would wait for a read.
    pub may_wait: bool,
}

/// The result of a visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    Records {
        bytes: usize,
        /// The response with these records.
        company: Company,
        locked_until_ns: u64,
    },
    /// The partition wakes the session when it may have records.
    Nothing,
    /// It wakes this session first, when the read has ended.
    Reading,
    /// The next records have to be the first of a response.
    NoRoom,
    /// The next record has one attempt left.
    LastAttempt,
    Error,
}

/// What a session does next.
#[derive(Clone, Copy, Debug)]
pub enum SessionStep {
    /// [`Schedule::visited`] follows. `is_new` marks the session's first visit there.
    Visit {
        partition: Address,
        is_new: bool,
        demand: Demand,
    },
    /// [`Schedule::permit_decided`] follows.
    TakePermit,
    ProlongPermit,
    ReturnPermit,
    /// The fetch is complete.
    Respond,
    /// Nothing happens before an input or this time.
    Wait(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Ready,
    /// It is being visited, or has had its visit in this fetch.
    Visited,
    /// It will wake the session.
    Waiting,
}

#[derive(Clone, Copy, Debug)]
struct Place {
    /// The lowest one comes first.
    turn: u64,
    standing: Standing,
    is_new: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Permit {
    #[default]
    Absent,
    Requested {
        until_ns: u64,
    },
    Held {
        prolong_at_ns: u64,
    },
}

/// The wait of a last attempt for a worker that still holds records.
///
/// The worker gets nothing meanwhile, or one that always holds something would never take it. But one long
/// job must not stop the others, so a wait that fails is followed by a longer break, in which fetches pass
/// last attempts. Each wait is twice as long as the one before, until one outlasts the worker's jobs.
#[derive(Clone, Copy, Debug, Default)]
struct Drain {
    failures: u32,
    /// When the present wait fails.
    until_ns: Option<u64>,
    /// When the break ends.
    resumes_ns: u64,
}

impl Drain {
    /// The break is so many times as long as the wait before it.
    const BREAK_FACTOR: u64 = 3;

    /// The end of the present wait, or `None` if that has just failed.
    fn wait(&mut self, now: Now) -> Option<u64> {
        let patience_ms = PATIENCE_MS << self.failures.min(16);
        let until_ns = *self.until_ns.get_or_insert(now.plus_ms(patience_ms));
        if !now.reached(until_ns) {
            return Some(until_ns);
        }

        *self = Drain {
            failures: self.failures + 1,
            until_ns: None,
            resumes_ns: now.plus_ms(Drain::BREAK_FACTOR * patience_ms),
        };
        None
    }
}

#[derive(Debug, Default)]
struct Fetch {
    demand: Demand,
    until_ns: u64,
    is_visiting: bool,
    /// The partitions that are ready again when this fetch ends.
    visited: Vec<Address>,
    /// The partition whose read it waits for.
    reading: Option<Address>,
    /// It waits for no read beyond this time. The first one sets it.
    patience_ns: Option<u64>,
    /// The partition whose turn it is, and whose next record is a last attempt.
    last_attempt: Option<Address>,
    /// The present visit passes last attempts.
    is_passing: bool,
    is_denied: bool,
}

/// The schedule of one session.
#[derive(Debug, Default)]
pub struct Schedule {
    places: BTreeMap<Address, Place>,
    /// Those that are [`Standing::Ready`], by their turns.
    ready: BTreeSet<(u64, Address)>,
    last_turn: u64,
    /// Where the worker holds records, and when the last lock there expires.
    held: BTreeMap<Address, u64>,
    /// When the locks expire that it has renewed. It may keep such records for any time.
    renewed_until_ns: u64,
    drain: Drain,
    /// Where it holds a last attempt.
    alone_in: Option<Address>,
    needs_permit: bool,
    permit: Permit,
    impatient_until_ns: u64,
    fetch: Option<Fetch>,
}

impl Schedule {
    /// How long a permit lasts after it is taken or prolonged.
    pub const PERMIT_MS: u64 = 3_000;

    /// `needs_permit`: the worker may have sessions on other nodes.
    #[must_use]
    pub fn new(needs_permit: bool) -> Schedule {
        Schedule {
            needs_permit,
            ..Schedule::default()
        }
    }

    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.places.len()
    }

    pub fn partitions(&self) -> impl Iterator<Item = Address> {
        self.places.keys().copied()
    }

    /// The partitions, and those in which the worker holds records.
    #[must_use]
    pub fn entries(&self) -> usize {
        self.places.len() + self.held.len()
    }

    #[must_use]
    pub fn has(&self, partition: &Address) -> bool {
        self.places.contains_key(partition)
    }

    /// Adds a partition at the back, unless the session has it.
    pub fn add(&mut self, partition: Address) {
        if !self.has(&partition) {
            self.last_turn += 1;
            let place = Place {
                turn: self.last_turn,
                standing: Standing::Ready,
                is_new: true,
            };
            self.places.insert(partition, place);
            self.ready.insert((place.turn, partition));
        }
    }

    pub fn forget(&mut self, partition: Address) {
        if let Some(place) = self.places.remove(&partition) {
            self.ready.remove(&(place.turn, partition));
        }
    }

    pub fn forget_all(&mut self) {
        self.places.clear();
        self.ready.clear();
    }

    /// Begins a fetch. The previous one is complete.
    pub fn begin(&mut self, demand: Demand, until_ns: u64) {
        let fetch = Fetch {
            demand,
            until_ns,
            ..Fetch::default()
        };
        assert!(self.fetch.replace(fetch).is_none(), "one fetch at a time");
    }

    /// The worker has acknowledged records. Its other locks there last until then; `None` without any.
    pub fn acknowledged(&mut self, partition: Address, locked_until_ns: Option<u64>) {
        let former_ns = match locked_until_ns {
            Some(until_ns) => self.held.insert(partition, until_ns),
            None => self.held.remove(&partition),
        };
        if let Some(until_ns) = locked_until_ns.filter(|it| former_ns.is_some_and(|at| *it > at)) {
            self.renewed_until_ns = until_ns;
        }
        if self.held.is_empty() {
            self.renewed_until_ns = 0;
            self.drain = Drain::default();
        }
    }

    /// The worker's locks have ended in the partitions that this node no longer leads.
    pub fn end_foreign_locks(&mut self, is_led_here: impl Fn(Address) -> bool) {
        self.held.retain(|partition, _| is_led_here(*partition));
    }

    /// A partition may have records.
    pub fn woken(&mut self, partition: Address) {
        if self.places.get(&partition).map(|it| it.standing) == Some(Standing::Waiting) {
            self.set_standing(partition, Standing::Ready);
        }
        if let Some(fetch) = &mut self.fetch {
            fetch.reading.take_if(|it| *it == partition);
            // A response with records is about to leave, and must not be held up by wakes.
            if fetch.demand.company.records > 0 {
                fetch.demand.records = 0;
            }
        }
    }

    pub fn permit_decided(&mut self, now: Now, is_granted: bool) {
        if !matches!(self.permit, Permit::Requested { .. }) {
            return;
        }
        self.permit = if is_granted {
            Permit::Held {
                prolong_at_ns: now.plus_ms(PROLONG_INTERVAL_MS),
            }
        } else {
            Permit::Absent
        };
        if let Some(fetch) = self.fetch.as_mut().filter(|_| !is_granted) {
            fetch.is_denied = true;
            fetch.until_ns = fetch.until_ns.min(now.plus_ms(DENIAL_DELAY_MS));
        }
    }

    pub fn visited(&mut self, now: Now, partition: Address, finding: Finding) {
        let fetch = self.fetch.as_mut().expect("a fetch waits for its visit");
        fetch.is_visiting = false;
        fetch.last_attempt = None;
        let is_empty = fetch.demand.company.records == 0;

        let standing = match finding {
            Finding::Records {
                bytes,
                company,
                locked_until_ns,
            } => {
                let demand = &mut fetch.demand;
                demand.records -= company.records - demand.company.records;
                demand.bytes = demand.bytes.saturating_sub(bytes);
                demand.company = company;
                self.held.insert(partition, locked_until_ns);
                self.drain.until_ns = None;
                self.alone_in = company.has_last_attempt.then_some(partition);
                Standing::Visited
            }
            Finding::Nothing => Standing::Waiting,
            Finding::Reading => {
                fetch.reading = (!mutant("Q15")).then_some(partition);
                fetch.patience_ns.get_or_insert(now.plus_ms(PATIENCE_MS));
                Standing::Waiting
            }
            Finding::LastAttempt if is_empty && !fetch.is_passing => {
                fetch.last_attempt = Some(partition);
                Standing::Ready
            }
            Finding::LastAttempt | Finding::NoRoom => Standing::Visited,
            Finding::Error => {
                fetch.until_ns = fetch.until_ns.min(now.plus_ms(ERROR_DELAY_MS));
                Standing::Visited
            }
        };
        if standing == Standing::Visited {
            fetch.visited.push(partition);
        }

        if matches!(finding, Finding::Records { .. }) != mutant("Q14") {
            self.last_turn += 1;
            let turn = self.last_turn;
            self.places.entry(partition).and_modify(|it| it.turn = turn);
        }
        self.set_standing(partition, standing);
    }

    /// The next step. `is_hurried`: another request of the session waits.
    pub fn step(&mut self, now: Now, is_hurried: bool) -> SessionStep {
        let is_held = |it: &Address| self.held.get(it).is_some_and(|at_ns| !now.reached(*at_ns));
        self.alone_in = self.alone_in.filter(is_held);
        if let Some(step) = self.step_permit(now) {
            return step;
        }
        let latest_ns = match self.permit {
            Permit::Held { prolong_at_ns } => prolong_at_ns,
            Permit::Absent | Permit::Requested { .. } => u64::MAX,
        };
        let Some(mut fetch) = self.fetch.take() else {
            return SessionStep::Wait(latest_ns);
        };

        let step = self.step_fetch(now, &mut fetch, is_hurried);
        if matches!(step, SessionStep::Respond) {
            for partition in fetch.visited {
                self.set_standing(partition, Standing::Ready);
            }
        } else {
            self.fetch = Some(fetch);
        }
        if let SessionStep::Wait(until_ns) = step {
            return SessionStep::Wait(until_ns.min(latest_ns));
        }
        step
    }

    /// Whether the coordinator may have the permit down for this session.
    #[must_use]
    pub fn has_permit(&self) -> bool {
        self.permit != Permit::Absent
    }

    fn step_permit(&mut self, now: Now) -> Option<SessionStep> {
        let is_wanted = self
            .fetch
            .as_ref()
            .is_some_and(|it| it.last_attempt.is_some());
        match self.permit {
            Permit::Absent => return None,
            Permit::Held { prolong_at_ns } if is_wanted || self.alone_in.is_some() => {
                if !now.reached(prolong_at_ns) {
                    return None;
                }
                let prolong_at_ns = now.plus_ms(PROLONG_INTERVAL_MS);
                self.permit = Permit::Held { prolong_at_ns };
                return Some(SessionStep::ProlongPermit);
            }
            Permit::Requested { until_ns } if !now.reached(until_ns) => return None,
            Permit::Requested { .. } => self.permit_decided(now, false),
            Permit::Held { .. } => self.permit = Permit::Absent,
        }
        Some(SessionStep::ReturnPermit)
    }

    fn step_fetch(&mut self, now: Now, fetch: &mut Fetch, is_hurried: bool) -> SessionStep {
        let Demand {
            records,
            bytes,
            company,
            ..
        } = fetch.demand;
        if fetch.is_visiting {
            return SessionStep::Wait(u64::MAX);
        }
        if records <= 0 || bytes == 0 || company.is_complete() {
            return SessionStep::Respond;
        }
        if let Permit::Requested { until_ns } = self.permit {
            return SessionStep::Wait(until_ns);
        }
        if let Some(patience_ns) = fetch.reading.and(fetch.patience_ns) {
            if !now.reached(patience_ns) {
                return SessionStep::Wait(patience_ns);
            }
            fetch.reading = None;
            self.impatient_until_ns = now.plus_ms(IMPATIENCE_MS);
        }

        let is_over = company.records > 0 || is_hurried || now.reached(fetch.until_ns);
        let until_ns = fetch.until_ns;
        let idle_until = |at_ns: u64| match is_over {
            true => SessionStep::Respond,
            false => SessionStep::Wait(until_ns.min(at_ns)),
        };
        if let Some(alone_in) = self.alone_in.filter(|_| !mutant("Q16")) {
            return idle_until(self.held[&alone_in]);
        }
        if let Some(partition) = fetch.last_attempt {
            self.held.retain(|_, until_ns| !now.reached(*until_ns));
            if let Some(&held_until_ns) = self.held.values().max() {
                if !self.passes_last_attempts(now)
                    && let Some(drain_until_ns) = self.drain.wait(now)
                {
                    return idle_until(held_until_ns.min(drain_until_ns));
                }
            } else if fetch.is_denied {
                return idle_until(u64::MAX);
            } else if self.needs_permit && self.permit == Permit::Absent {
                let until_ns = now.plus_ms(PATIENCE_MS);
                self.permit = Permit::Requested { until_ns };
                return SessionStep::TakePermit;
            }
            return self.visit(now, fetch, partition);
        }

        match self.ready.first() {
            Some(&(_, partition)) => self.visit(now, fetch, partition),
            None => idle_until(u64::MAX),
        }
    }

    /// The wait for a job whose lock the worker renews has no bound, so none begins.
    fn passes_last_attempts(&self, now: Now) -> bool {
        let until_ns = self.renewed_until_ns.max(self.drain.resumes_ns);
        !now.reached(until_ns) && self.held.values().any(|at_ns| !now.reached(*at_ns))
    }

    fn visit(&mut self, now: Now, fetch: &mut Fetch, partition: Address) -> SessionStep {
        self.set_standing(partition, Standing::Visited);
        let place = self.places.get_mut(&partition).expect("it was ready");
        let is_new = std::mem::take(&mut place.is_new);
        fetch.is_visiting = true;
        fetch.is_passing = self.passes_last_attempts(now);

        let mut demand = fetch.demand;
        let has_permit =
            !self.needs_permit || matches!(self.permit, Permit::Held { .. }) || mutant("Q17");
        demand.company.allows_last_attempt = self.held.is_empty() && has_permit;
        demand.company.passes_last_attempts = fetch.is_passing;
        demand.may_wait = demand.company.records == 0 && now.reached(self.impatient_until_ns);
        SessionStep::Visit {
            partition,
            is_new,
            demand,
        }
    }

    fn set_standing(&mut self, partition: Address, standing: Standing) {
        let Some(place) = self.places.get_mut(&partition) else {
            return;
        };
        place.standing = standing;
        if standing == Standing::Ready {
            self.ready.insert((place.turn, partition));
        } else {
            self.ready.remove(&(place.turn, partition));
        }
    }
}
