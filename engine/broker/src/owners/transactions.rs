//! The calls of transactions: performs those that arrive, and passes results to what waits for them.

pub mod markers;

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::transaction::{Claim, Marker, ProducerEpoch, Protocol};
use highwater_meta::internal_topics::TRANSACTIONS;
use highwater_store::LogId;
use highwater_transactions::call::{Call, Verdict};
use highwater_transactions::guard::Stamp;
use highwater_transactions::{Action, Request, Response};

use crate::base::envelope::{Address, Body};
use crate::base::log_facts::Tenant;
use crate::parts::context::Context;
use crate::parts::coordinators::transactions::Notice;
use crate::parts::host::{Event, HostContext, Input};
use crate::policies::calls::{Caller, Purpose};
use crate::policies::guards::inquiries;
use crate::policies::guards::inquiries::Asked;

fn reply(cx: &mut HostContext<'_>, caller: Caller, response: Response) {
    let body = if let Response::Verdict(verdict) = response {
        Body::Verdict(verdict)
    } else {
        Body::Reply(response.grant().map(|it| it.stamp))
    };
    cx.calls.reply(cx.core, caller, body, cx.out);
}

/// Whether another attempt at a verification would get the same error.
pub(super) fn is_verdict(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerIdMapping
            | ErrorCode::TransactionAbortable
            | ErrorCode::PolicyViolation
            | ErrorCode::InvalidRequest
    )
}

/// Performs a call that has reached the leader of its partition.
pub(super) fn perform(
    cx: &mut Context<'_>,
    caller: Caller,
    log: LogId,
    call: Call,
) -> Result<(), ErrorCode> {
    let coordinated = match cx.core.logs[log].tenant {
        Tenant::Coordinator(topic, index) => (topic == TRANSACTIONS).then_some(index),
        Tenant::Clients | Tenant::Metadata => None,
    };
    match (call, coordinated) {
        (
            Call::Mark {
                producer,
                outcome,
                stamp,
                decided_ms,
            },
            None,
        ) => markers::mark(
            cx,
            log,
            (
                Marker {
                    producer,
                    outcome,
                    coordinator_epoch: stamp.epoch,
                },
                stamp,
            ),
            decided_ms,
            caller,
        ),
        (Call::Verify { claim, partition }, Some(_)) => verify(cx, caller, &claim, partition)?,
        (Call::Inquire(inquiry), Some(index)) => {
            let request = Request::Inquire {
                index,
                inquiry,
                is_confirmed: false,
            };
            let (all, mut cx) = cx.hosts();
            all.transactions.serve_call(&mut cx, caller, request, reply);
        }
        (Call::Mark { .. } | Call::Verify { .. } | Call::Inquire(_), _) => {
            return Err(ErrorCode::InvalidRequest);
        }
    }
    Ok(())
}

fn verify(
    cx: &mut Context<'_>,
    caller: Caller,
    claim: &Claim,
    (topic, number): Address,
) -> Result<(), ErrorCode> {
    let entry = cx
        .core
        .table
        .by_id(topic)
        .filter(|it| it.has_partition(number))
        .ok_or(ErrorCode::UnknownTopicId)?;
    let partitions = [((Arc::clone(&entry.name), topic), [number].into())].into();
    let producer = claim.producer;
    let action = match claim.protocol {
        Protocol::V1 => Action::Verify {
            producer,
            partitions,
        },
        Protocol::V2 => Action::Add {
            producer,
            partitions,
            metadata_end: cx.core.image.applied_end,
        },
    };
    let request = Request::new(&claim.transactional_id, action);
    let (all, mut cx) = cx.hosts();
    all.transactions.serve_call(&mut cx, caller, request, reply);
    Ok(())
}

/// The marker of the transaction with this id is committed.
pub(super) fn conclude_marker(cx: &mut Context<'_>, id: Arc<str>) {
    let (all, mut cx) = cx.hosts();
    all.transactions
        .input(&mut cx, Input::Notice(Notice::Marked(id)));
}

pub(super) fn conclude_verification(
    cx: &mut Context<'_>,
    log: LogId,
    producer: ProducerEpoch,
    result: Result<Stamp, ErrorCode>,
) {
    let guards = &mut cx.policies.guards;
    let verdict = guards.conclude_verification(cx.core, log, producer, result);
    cx.produces.verified(
        cx.core,
        cx.policies,
        cx.now,
        (log, producer),
        verdict,
        cx.out,
    );
    cx.notify(Event::Verified(log, producer, verdict));
}

/// The log has a new leader epoch, or is about to be dropped.
pub fn forget_log(cx: &mut Context<'_>, log: LogId) {
    markers::fail(cx, log, ErrorCode::NotLeaderOrFollower);
    for ticket in cx.policies.guards.forget(log) {
        if let Some(Purpose::Verify { log, producer, .. }) = cx.policies.calls.end(ticket) {
            conclude_verification(cx, log, producer, Err(ErrorCode::CoordinatorNotAvailable));
        }
    }
}

pub(super) fn conclude_inquiry(
    cx: &mut Context<'_>,
    ticket: u64,
    asked: Asked,
    verdict: Option<Verdict>,
) {
    let guards = &mut cx.policies.guards;
    if let Some(outcome) = inquiries::conclude(cx.core, guards, cx.now, (ticket, asked), verdict) {
        markers::end_suspect(cx, asked.log, asked.inquiry.producer, outcome);
    }
}
