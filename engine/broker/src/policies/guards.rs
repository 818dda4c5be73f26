//! Which transactional producers may write to the logs that this core leads.
//!
//! A producer has an entry only while a verification waits, or its transaction is verified or open.

pub mod inquiries;
pub mod restored_ends;

use std::collections::{BTreeMap, VecDeque};

use highwater_base::mutants::mutant;
use highwater_base::transaction::{Claim, ProducerEpoch};
use highwater_base::{Epoch, ErrorCode, Now, Offset, TopicId};
use highwater_meta::internal_topics::TRANSACTIONS;
use highwater_store::LogId;
use highwater_transactions::call::Call;
use highwater_transactions::guard::{Guard, Stamp};

use crate::base::envelope::LeaderCall;
use crate::base::message::ReplyTo;
use crate::core::Core;
use crate::policies::calls::{Caller, Calls, Purpose};
use crate::policies::guards::inquiries::Inquiries;

/// How long writes wait for a verification: longer than a failover, and than the coordinator holds a call.
const VERIFICATION_MS: u64 = 2000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Granted,
    Unverified,
    /// The log has a later epoch of the producer.
    Fenced,
}

#[derive(Debug, Default)]
struct Entry {
    guard: Guard,
    leader_epoch: Epoch,
    /// The partition of `__transaction_state` that was last asked for a verification.
    coordinator: Option<u32>,
    /// The verifications that wait, by producer epoch.
    tickets: BTreeMap<i16, u64>,
}

/// Who gets the result of a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    Coordinator(Caller),
    Operator(ReplyTo),
    /// This leader, which asks again if the marker is lost.
    Leader,
}

/// A marker that is appended and not committed yet.
#[derive(Debug)]
pub struct Uncommitted {
    pub end: Offset,
    pub sender: Sender,
}

/// What the partition leaders of one core know of transactions in progress.
#[derive(Debug, Default)]
pub struct Guards {
    entries: BTreeMap<(LogId, i64), Entry>,
    pub markers: BTreeMap<LogId, VecDeque<Uncommitted>>,
    pub inquiries: Inquiries,
}

impl Guards {
    pub fn are_of_other_epoch(&self, log: LogId, epoch: Epoch) -> bool {
        self.entries
            .range((log, i64::MIN)..=(log, i64::MAX))
            .any(|it| it.1.leader_epoch != epoch)
    }

    pub fn has_producers(&self, log: LogId) -> bool {
        let mut entries = self.entries.range((log, i64::MIN)..=(log, i64::MAX));
        entries.next().is_some()
    }

    pub fn coordinator_of(&self, log: LogId, producer_id: i64) -> Option<u32> {
        self.entries.get(&(log, producer_id))?.coordinator
    }

    /// Returns the verifications that wait.
    pub fn forget(&mut self, log: LogId) -> Vec<u64> {
        self.inquiries.forget(log);
        self.entries
            .extract_if((log, i64::MIN)..=(log, i64::MAX), |_, _| true)
            .flat_map(|it| it.1.tickets.into_values())
            .collect()
    }

    pub fn access(&self, core: &Core, log: LogId, producer: ProducerEpoch) -> Access {
        let status = core.store.producer_status(log, producer.id);
        let verified = || self.entries.get(&(log, producer.id))?.guard.verified();
        if producer.epoch < status.epoch {
            Access::Fenced
        } else if status.open_epoch.is_some()
            && inquiries::is_suspect(core, self, log, producer.id)
            && !mutant("T40")
        {
            Access::Unverified
        } else if status.open_epoch == Some(producer.epoch)
            || verified() == Some(producer.epoch)
            || mutant("T09")
        {
            Access::Granted
        } else {
            Access::Unverified
        }
    }

    /// Asks the coordinator, unless that is under way.
    pub fn verify(&mut self, core: &Core, calls: &mut Calls, now: Now, log: LogId, claim: Claim) {
        let producer = claim.producer;
        if self.with_guard(core, log, producer.id, |entry, _| {
            entry.tickets.contains_key(&producer.epoch)
        }) {
            return;
        }
        let to = core
            .locate(TRANSACTIONS, &claim.transactional_id)
            .map_or((TopicId::ZERO, 0), |(topic, partition)| {
                (topic.id, partition as i32)
            });
        self.inquiries.watch(now, log);
        let key = core.store.key(log).expect("the log is led here");
        let call = Call::Verify {
            claim,
            partition: (key.topic_id, key.partition.0),
        };
        let ticket = calls.begin(
            to,
            LeaderCall::Transaction(call),
            Purpose::Verify {
                log,
                producer,
                until_ns: now.plus_ms(VERIFICATION_MS),
            },
        );
        self.with_guard(core, log, producer.id, |entry, _| {
            entry.coordinator = Some(to.1 as u32);
            entry.tickets.insert(producer.epoch, ticket)
        });
    }

    /// The verdict for the writes that have waited for this result.
    pub fn conclude_verification(
        &mut self,
        core: &Core,
        log: LogId,
        producer: ProducerEpoch,
        result: Result<Stamp, ErrorCode>,
    ) -> Result<(), ErrorCode> {
        let may_write =
            core.check_leads(log).is_ok() && !inquiries::is_suspect(core, self, log, producer.id);
        self.with_guard(core, log, producer.id, |entry, logged_epoch| {
            entry.tickets.remove(&producer.epoch);
            let counts = result.map(|stamp| {
                may_write && entry.guard.verify(stamp, producer.epoch, logged_epoch)
            })?;
            counts
                .then_some(())
                .ok_or(ErrorCode::CoordinatorNotAvailable)
        })
    }

    /// Whether a marker is not a late one.
    pub fn admit_marker(
        &mut self,
        core: &Core,
        log: LogId,
        producer_id: i64,
        stamp: Stamp,
    ) -> bool {
        self.with_guard(core, log, producer_id, |entry, logged_epoch| {
            entry.guard.mark(stamp, logged_epoch)
        })
    }

    /// A marker has ended the transaction. The next batch needs a verification even after an operator's.
    pub fn release_guard(&mut self, core: &Core, log: LogId, producer_id: i64) {
        self.with_guard(core, log, producer_id, |entry, _| entry.guard.revoke());
    }

    fn with_guard<R>(
        &mut self,
        core: &Core,
        log: LogId,
        producer_id: i64,
        act: impl FnOnce(&mut Entry, i32) -> R,
    ) -> R {
        let (status, leader_epoch) = (
            core.store.producer_status(log, producer_id),
            core.store.epoch(log),
        );
        let entry = self
            .entries
            .entry((log, producer_id))
            .or_insert_with(|| Entry {
                leader_epoch,
                ..Entry::default()
            });
        let result = act(entry, status.coordinator_epoch);
        let is_open = status.open_epoch.is_some() && entry.guard != Guard::default();
        if entry.tickets.is_empty() && entry.guard.verified().is_none() && !is_open {
            self.entries.remove(&(log, producer_id));
        }
        result
    }
}
