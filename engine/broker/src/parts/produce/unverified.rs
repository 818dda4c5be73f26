//! The first batches of a transaction in a partition wait until its coordinator has verified it.
//!
//! They wait per log and producer, in order, and share the verdict. Their bytes count as backlog.

use std::collections::BTreeMap;

use highwater_base::limits::{PARTITIONS_PER_TRANSACTION_MAX, TRANSACTIONAL_ID_BYTES_MAX};
use highwater_base::record_batch::BatchHeader;
use highwater_base::transaction::{Claim, ProducerEpoch, Protocol};
use highwater_base::{ErrorCode, Now};
use highwater_meta::config::topic::TopicConfig;
use highwater_port::Outbox;
use highwater_store::LogId;

use super::Produces;
use super::pending::Place;
use crate::base::batch_check::Refusal;
use crate::base::message::{Message, ProducePart};
use crate::base::slab::Key;
use crate::core::Core;
use crate::policies::Policies;
use crate::policies::guards::Access;

/// The first versions of Produce that know TRANSACTION_ABORTABLE, and that add their partitions.
const ABORTABLE_FROM: i16 = 11;
const V2_FROM: i16 = 12;

/// With the request and the place of the result in it.
pub(super) type Unverified = BTreeMap<(LogId, ProducerEpoch), Vec<(Key, u32, ProducePart)>>;

/// Why a transactional batch may not be appended now. A marker may have passed it since its verification.
pub(super) fn check(
    core: &Core,
    policies: &mut Policies,
    place: &Place<'_>,
    header: &BatchHeader,
) -> Option<Refusal> {
    if !place.has_transactional_id {
        return Some(Refusal::new(
            ErrorCode::TransactionalIdAuthorizationFailed,
            "a transactional batch needs a request with a transactional id",
        ));
    }
    (policies
        .guards
        .access(core, place.log, ProducerEpoch::of(header))
        == Access::Unverified)
        .then(|| {
            Refusal::new(
                ErrorCode::NotEnoughReplicas,
                "the transaction ended while the batch was being checked",
            )
        })
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other errors are retried"
)]
fn refusal_of(verdict: ErrorCode, version: i16) -> Refusal {
    match verdict {
        ErrorCode::ProducerFenced => Refusal::new(
            ErrorCode::InvalidProducerEpoch,
            "the transaction has timed out, or a later producer has its transactional id",
        ),
        ErrorCode::TransactionAbortable => Refusal::new(
            if version < ABORTABLE_FROM {
                ErrorCode::InvalidTxnState
            } else {
                verdict
            },
            "the partition was not added to the transaction",
        ),
        ErrorCode::PolicyViolation => Refusal::new(
            verdict,
            format!("a transaction may have {PARTITIONS_PER_TRANSACTION_MAX} partitions"),
        ),
        ErrorCode::InvalidRequest => Refusal::new(
            verdict,
            format!("a transactional id must have 1 to {TRANSACTIONAL_ID_BYTES_MAX} bytes"),
        ),
        ErrorCode::InvalidProducerIdMapping => verdict.into(),
        _ => Refusal::new(
            ErrorCode::NotEnoughReplicas,
            "the transaction coordinator is not available",
        ),
    }
}

impl Produces {
    /// Appends a batch that may belong to a transaction, now or later.
    pub fn append_part(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        now: Now,
        (key, index, log): (Key, u32, LogId),
        config: &TopicConfig,
        part: &ProducePart,
    ) {
        let records = part.records.bytes();
        if let Some(id) = &part.transactional_id
            && let Ok(header) = BatchHeader::parse(records)
            && header.is_transactional()
            && !header.is_control()
            && header.is_idempotent()
            && header.producer_epoch >= 0
            && core.check_leads(log).is_ok()
            && let producer = ProducerEpoch::of(&header)
            && policies.guards.access(core, log, producer) == Access::Unverified
        {
            policies.guards.verify(
                core,
                &mut policies.calls,
                now,
                log,
                Claim {
                    transactional_id: String::from_utf8_lossy(id.bytes()).into(),
                    producer,
                    protocol: Protocol::of(part.version, V2_FROM),
                },
            );
            self.backlog.add(records.len());
            return self.unverified.entry((log, producer)).or_default().push((
                key,
                index,
                part.clone(),
            ));
        }
        let place = Place {
            key,
            index,
            log,
            config,
            version: part.version,
            is_oldest: part.is_oldest,
            expected_offset: part.expected_offset,
            has_transactional_id: part.transactional_id.is_some(),
            checked: part.checked.as_ref(),
        };
        if !self.append(core, policies, now, &place, records) {
            self.append_later(core, key, index, log, part.clone());
        }
    }

    /// A verification has ended.
    pub fn verified(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        now: Now,
        (log, producer): (LogId, ProducerEpoch),
        verdict: Result<(), ErrorCode>,
        out: &mut Outbox<Message>,
    ) {
        for (key, index, part) in self.unverified.remove(&(log, producer)).unwrap_or_default() {
            self.backlog.remove(part.records.len());
            match (
                core.table
                    .by_id(part.topic_id)
                    .cloned()
                    .filter(|_| core.check_leads(log).is_ok()),
                verdict,
            ) {
                (None, _) => self.refuse(key, index, ErrorCode::NotLeaderOrFollower.into()),
                (Some(_), Err(code)) => self.refuse(key, index, refusal_of(code, part.version)),
                (Some(entry), Ok(())) => {
                    self.append_part(core, policies, now, (key, index, log), &entry.config, &part)
                }
            }
            self.finish(core, key, out);
        }
    }

    pub fn unverified_bytes(&self) -> usize {
        self.unverified
            .values()
            .flatten()
            .map(|it| it.2.records.len())
            .sum()
    }
}
