//! Ends the transactions whose marker will never come, because a partition or a coordinator lost records.
//!
//! A leader asks the coordinator about each transaction that stays open. A *suspect* one is asked about at
//! once, and the leader appends the verdict as a marker. Until then the producer's batches and commit
//! markers get retriable errors, so that no later transaction can commit the suspect records.
//!
//! A healthy transaction never becomes suspect: its coordinator reports it as open until all its markers
//! are committed, and a verdict counts only if the transaction is still open in the log when it arrives.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::mutants::mutant;
use highwater_base::transaction::Outcome;
use highwater_base::{Now, Offset};
use highwater_store::{LogId, PartitionKey};
use highwater_transactions::STATE_TOPIC;
use highwater_transactions::call::{Call, Inquiry, Verdict};

use crate::base::envelope::LeaderCall;
use crate::base::log_facts::{Leadership, Tenant};
use crate::core::Core;
use crate::policies::calls::{Calls, Purpose};
use crate::policies::guards::Guards;

/// Between two visits of a log, and between two inquiries about one transaction.
const INTERVAL_MS: u64 = 5000;
/// Until the next visit of a log whose inquiries could not begin.
const POSTPONE_MS: u64 = 100;
/// How long an inquiry waits for a coordinator.
const TIMEOUT_MS: u64 = 2000;
/// With so many calls outstanding a core begins no further inquiry.
const CALLS_MAX: usize = 1024;
const VISITS_PER_TURN_MAX: usize = 64;

/// Why a transaction is suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Suspicion {
    /// It began before an unclean election or a restore, so the partition may have missed its marker.
    Loss,
    /// No coordinator has it open. The coordinator may have lost records, so it proves no commit.
    Orphan,
}

/// An open transaction that a visit has seen.
#[derive(Debug)]
struct Watched {
    first_offset: Offset,
    is_orphan: bool,
    ask_at_ns: u64,
    /// The partition of `__transaction_state` to ask. Batches name no transactional id, so without one the
    /// leader asks them all.
    coordinator: Option<u32>,
    /// The calls of the current inquiry that have not returned [`Verdict::Unknown`].
    tickets: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct WatchedLog {
    visit_at_ns: u64,
    /// The end of the log when it was restored from quarantine.
    restored_end: Offset,
    /// By producer id. The store's limit of open transactions bounds them.
    transactions: BTreeMap<i64, Watched>,
}

/// The logs that this core leads and that may have open transactions.
#[derive(Debug, Default)]
pub struct Inquiries {
    logs: BTreeMap<LogId, WatchedLog>,
    visits: BTreeSet<(u64, LogId)>,
    calls: usize,
    /// See [`super::restored_ends`].
    pub restored_ends: BTreeMap<PartitionKey, Offset>,
}

impl Inquiries {
    #[inline]
    pub fn deadline_ns(&self) -> Option<u64> {
        self.visits.first().map(|(at_ns, _)| *at_ns)
    }

    /// A transaction may begin in a log.
    pub fn watch(&mut self, now: Now, log: LogId) {
        if !self.logs.contains_key(&log) {
            self.schedule(log, now.plus_ms(INTERVAL_MS));
        }
    }

    pub fn forget(&mut self, log: LogId) {
        if let Some(watched) = self.logs.remove(&log) {
            self.visits.remove(&(watched.visit_at_ns, log));
        }
    }

    fn schedule(&mut self, log: LogId, at_ns: u64) -> &mut WatchedLog {
        let watched = self.logs.entry(log).or_default();
        self.visits.remove(&(watched.visit_at_ns, log));
        self.visits.insert((at_ns, log));
        watched.visit_at_ns = at_ns;
        watched
    }
}

/// This node has become the leader of a log, and inherits its open transactions.
pub fn inherit(core: &Core, guards: &mut Guards, now: Now, log: LogId) {
    guards.inquiries.forget(log);
    if !may_have_transactions(core, guards, log) {
        return;
    }
    let (store, inquiries) = (&core.store, &mut guards.inquiries);
    let restored_end = store
        .key(log)
        .and_then(|key| inquiries.restored_ends.get(&key).copied());
    inquiries.schedule(log, now.monotonic_ns).restored_end = restored_end.unwrap_or_default();
}

fn may_have_transactions(core: &Core, guards: &Guards, log: LogId) -> bool {
    guards.has_producers(log)
        || core.store.unreplayed_end(log).is_some()
        || !core.store.unmarked_transactions(log).is_empty()
}

/// Whether a producer has a suspect transaction open in a log.
pub fn is_suspect(core: &Core, guards: &Guards, log: LogId, producer_id: i64) -> bool {
    suspicion(core, guards, log, producer_id).is_some()
}

fn suspicion(core: &Core, guards: &Guards, log: LogId, producer_id: i64) -> Option<Suspicion> {
    let watched = guards.inquiries.logs.get(&log);
    let lost_at = unclean_election_offset(core, log)
        .or(watched.map(|it| it.restored_end))
        .unwrap_or_default()
        .max(core.store.last_gap(log));
    let orphan = watched
        .and_then(|it| it.transactions.get(&producer_id))
        .filter(|it| it.is_orphan);
    if lost_at == Offset::ZERO && orphan.is_none() {
        return None;
    }
    let first_offset = core
        .store
        .unmarked_transaction(log, producer_id)?
        .first_offset;
    // The log forgets where the epochs before its start began.
    if first_offset.max(core.store.log_start(log)) < lost_at {
        Some(Suspicion::Loss)
    } else {
        (orphan?.first_offset == first_offset).then_some(Suspicion::Orphan)
    }
}

/// The first offset that was written after the partition's last unclean election.
fn unclean_election_offset(core: &Core, log: LogId) -> Option<Offset> {
    let cluster = &core.image.cluster;
    if !cluster.had_unclean_election() {
        return None;
    }
    let key = core.store.key(log)?;
    let unclean = cluster
        .partition((key.topic_id, key.partition))?
        .unclean_epoch?;
    let mut epochs = core.store.epochs(log).iter();
    epochs.find_map(|(epoch, start)| (*epoch >= unclean).then_some(*start))
}

/// The end of the last hole that no replica can repair. A group coordinator has replayed offsets in memory.
fn lost_end(core: &Core, log: LogId) -> Option<Offset> {
    if core.logs[log].tenant == Tenant::Clients && !core.store.awaits_repair(log) {
        core.store.holes(log).last().map(|hole| Offset(hole.to))
    } else {
        core.store.unreplayed_end(log)
    }
}

/// Visits the logs that are due.
pub fn tick(core: &Core, guards: &mut Guards, calls: &mut Calls, now: Now) {
    for _ in 0..VISITS_PER_TURN_MAX {
        match guards.inquiries.visits.first() {
            Some(&(at_ns, log)) if now.reached(at_ns) => visit(core, guards, calls, now, log),
            _ => return,
        }
    }
}

fn visit(core: &Core, guards: &mut Guards, calls: &mut Calls, now: Now, log: LogId) {
    if core.logs[log].leadership != Leadership::Leads
        || !core.stop.is_active()
        || !may_have_transactions(core, guards, log)
        || mutant("T30")
    {
        return guards.inquiries.forget(log);
    }
    if core.store.unreplayed_end(log).is_some() && core.store.awaits_repair(log) {
        // The repair may bring markers.
        guards.inquiries.schedule(log, now.plus_ms(INTERVAL_MS));
        return;
    }
    let key = core.store.key(log).expect("the log is led here");
    let mut transactions = BTreeMap::new();
    let mut next_ns = now.plus_ms(INTERVAL_MS);
    for (producer_id, it) in core.store.unmarked_transactions(log) {
        // The transaction may have lost records, so all its partitions must abort.
        let is_suspect = is_suspect(core, guards, log, producer_id)
            || Some(it.first_offset) < lost_end(core, log);
        let known = guards
            .inquiries
            .logs
            .get_mut(&log)
            .and_then(|log| log.transactions.remove(&producer_id));
        let known = known.filter(|known| known.first_offset == it.first_offset);
        let mut watched = known.unwrap_or_else(|| Watched {
            first_offset: it.first_offset,
            is_orphan: false,
            ask_at_ns: now.plus_ms(if is_suspect { 0 } else { INTERVAL_MS }),
            coordinator: guards.coordinator_of(log, producer_id),
            tickets: BTreeSet::new(),
        });
        if now.reached(watched.ask_at_ns) && guards.inquiries.calls < CALLS_MAX {
            let inquiry = Inquiry {
                producer: it.producer,
                partition: (key.topic_id, key.partition.0),
                is_suspect,
            };
            guards.inquiries.calls += ask(core, calls, now, log, inquiry, &mut watched);
        }
        next_ns = next_ns.min(watched.ask_at_ns);
        transactions.insert(producer_id, watched);
    }
    let next_ns = next_ns.max(now.plus_ms(POSTPONE_MS));
    guards.inquiries.schedule(log, next_ns).transactions = transactions;
}

/// Returns how many calls it has begun.
fn ask(
    core: &Core,
    calls: &mut Calls,
    now: Now,
    log: LogId,
    inquiry: Inquiry,
    watched: &mut Watched,
) -> usize {
    watched.ask_at_ns = now.plus_ms(if inquiry.is_suspect {
        TIMEOUT_MS
    } else {
        INTERVAL_MS
    });
    // A lost topic may still be restored, with the decision in it.
    let Some(topic) = core.image.topic_by_name(STATE_TOPIC) else {
        return 0;
    };
    let coordinators = watched
        .coordinator
        .map_or(0..topic.partitions, |it| it..it + 1);
    let tickets = coordinators.map(|coordinator| {
        let purpose = Purpose::Inquire {
            asked: Asked {
                log,
                inquiry,
                coordinator,
            },
            until_ns: now.plus_ms(TIMEOUT_MS),
        };
        calls.begin(
            (topic.id, coordinator as i32),
            LeaderCall::Transaction(Call::Inquire(inquiry)),
            purpose,
        )
    });
    watched.tickets = tickets.collect();
    watched.tickets.len()
}

/// One call of an inquiry.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    pub log: LogId,
    pub inquiry: Inquiry,
    coordinator: u32,
}

/// A call has ended; without a verdict if it has timed out. Returns the outcome to mark.
pub fn conclude(
    core: &Core,
    guards: &mut Guards,
    now: Now,
    (ticket, asked): (u64, Asked),
    verdict: Option<Verdict>,
) -> Option<Outcome> {
    let (log, producer) = (asked.log, asked.inquiry.producer);
    let inquiries = &mut guards.inquiries;
    inquiries.calls -= 1;
    let watched = inquiries
        .logs
        .get_mut(&log)
        .and_then(|it| it.transactions.get_mut(&producer.id));
    let (watched, verdict) = watched.zip(verdict)?;
    if !watched.tickets.remove(&ticket) || core.logs[log].leadership != Leadership::Leads {
        return None;
    }
    let open = core.store.unmarked_transaction(log, producer.id);
    if open.is_none_or(|it| it.first_offset != watched.first_offset) {
        return None;
    }
    if verdict != Verdict::Unknown {
        watched.coordinator = Some(asked.coordinator);
        watched.tickets.clear();
    }
    let outcome = match verdict {
        Verdict::Open => return None,
        Verdict::Unknown if !watched.tickets.is_empty() => return None,
        // A client can name any transactional id, so only all coordinators together prove it unknown.
        Verdict::Unknown if watched.coordinator.take().is_some() => None,
        // The producer's next transaction may have joined this one since the verdict.
        Verdict::Unknown | Verdict::Ended(_) if !asked.inquiry.is_suspect => {
            watched.is_orphan = true;
            None
        }
        Verdict::Unknown => Some(Outcome::Abort),
        Verdict::Ended(outcome) => Some(outcome),
    };
    let Some(outcome) = outcome else {
        watched.ask_at_ns = 0;
        inquiries.schedule(log, now.monotonic_ns);
        return None;
    };
    match suspicion(core, guards, log, producer.id) {
        Some(Suspicion::Loss) => Some(outcome),
        Some(Suspicion::Orphan) => Some(Outcome::Abort),
        // A hole may hide the marker, and only the operator accepts its loss.
        None => None,
    }
}

#[cfg(test)]
mod tests;
