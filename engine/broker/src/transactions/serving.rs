//! Sends the calls that are due, performs those that arrive, and passes results to what waits for them.

use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::transaction::{Claim, Marker, Protocol};
use highwater_base::{ErrorCode, NodeId};
use highwater_store::LogId;
use highwater_transactions::call::{Address, Body, Call, Envelope};
use highwater_transactions::guard::Stamp;
use highwater_transactions::{Action, MarkerOrder, Order, Request, Response};

use super::calls::{Caller, Purpose};
use super::{inquiries, markers};
use crate::log_facts::Tenant;
use crate::message::Message;
use crate::partition_table::Owner;
use crate::shard::context::Context;

/// Calls sent in one turn; a mailbox holds fewer messages than a transaction has partitions.
const CALLS_PER_TURN_MAX: usize = 128;

#[inline]
pub fn end_turn(cx: &mut Context<'_>) {
    if cx.transactions.coordinator.has_work()
        || !cx.transactions.replies.is_empty()
        || cx.core.calls.deadline_ns().is_some()
    {
        send(cx);
    }
}

#[cold]
fn send(cx: &mut Context<'_>) {
    let now = cx.now;
    for _ in 0..CALLS_PER_TURN_MAX {
        take_orders(cx);
        let image = &cx.core.image;
        match cx.core.calls.next_due(now) {
            None => break,
            Some((
                ticket,
                _,
                Purpose::Verify { until_ns, .. } | Purpose::Inquire { until_ns, .. },
            )) if now.reached(*until_ns) => {
                conclude(cx, ticket, Err(ErrorCode::CoordinatorNotAvailable))
            }
            // Its topic is deleted, or a recovery has lost the partition.
            Some((ticket, (topic, number), Purpose::Mark { metadata_end, .. }))
                if image
                    .topic(topic)
                    .is_none_or(|it| number as u32 >= it.partitions)
                    && image.applied_end >= *metadata_end =>
            {
                conclude(cx, ticket, Ok(Stamp::default()))
            }
            Some((ticket, ..)) => cx.core.send_call(now, ticket, cx.out),
        }
    }
    cx.transactions.call(cx.core, now, cx.out, |it, outputs| {
        it.end_turn(now, outputs)
    });
    take_orders(cx);
    for (caller, response) in cx.transactions.replies.drain(..) {
        let body = if let Response::Verdict(verdict) = response {
            Body::Verdict(verdict)
        } else {
            Body::Reply(response.grant().map(|it| it.stamp))
        };
        cx.core.reply_to_call(caller, body, cx.out);
    }
}

fn take_orders(cx: &mut Context<'_>) {
    while let Some(order) = cx.transactions.coordinator.pop_order() {
        match order {
            Order::Mark(MarkerOrder {
                id,
                from,
                to,
                metadata_end,
                call,
            }) => drop(cx.core.calls.begin(
                to,
                call,
                Purpose::Mark {
                    id,
                    from,
                    metadata_end,
                },
            )),
            Order::Cancel(partition) => cx.core.calls.cancel_markers_of(partition),
        }
    }
}

/// An envelope has come over a link.
pub fn receive_bytes(cx: &mut Context<'_>, node: NodeId, bytes: &[u8]) {
    match Envelope::decode(bytes).map(|it| (cx.core.destination(&it), it)) {
        Ok((core, envelope)) if core == cx.core.id => receive(cx, node, envelope),
        Ok((core, envelope)) => cx.out.mail(core, Message::Call(node, Box::new(envelope))),
        Err(error) => tracing::warn!(%error, node = node.0, "rejected an invalid call"),
    }
}

/// An envelope has reached the core that it is for.
pub fn receive(cx: &mut Context<'_>, node: NodeId, Envelope { core, ticket, body }: Envelope) {
    // The call may have been cancelled in this turn.
    take_orders(cx);
    match body {
        Body::Call {
            to,
            leader_epoch,
            call,
        } => {
            let caller = Caller { node, core, ticket };
            if let Err(code) = perform(cx, caller, (to, leader_epoch), call) {
                cx.core
                    .reply_to_call(caller, Body::Reply(Err(code)), cx.out);
            }
        }
        Body::Reply(Err(code))
            if !is_verdict(code)
                || matches!(cx.core.calls.purpose(ticket), Some(Purpose::Mark { .. })) =>
        {
            cx.core.calls.back_off(cx.now, ticket)
        }
        Body::Reply(result) => conclude(cx, ticket, result),
        Body::Verdict(verdict) => {
            if let Some(&Purpose::Inquire { asked, .. }) = cx.core.calls.purpose(ticket) {
                cx.core.calls.end(ticket);
                inquiries::conclude(cx, ticket, asked, Some(verdict));
            }
        }
    }
}

/// Whether another attempt at a verification would get the same error.
fn is_verdict(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerIdMapping
            | ErrorCode::TransactionAbortable
            | ErrorCode::PolicyViolation
            | ErrorCode::InvalidRequest
    )
}

fn perform(
    cx: &mut Context<'_>,
    caller: Caller,
    (to, leader_epoch): (Address, i32),
    call: Call,
) -> Result<(), ErrorCode> {
    let Some(Owner::Here(log)) = cx
        .core
        .owner_of(to.0, to.1)
        .filter(|_| cx.core.has_transactions())
    else {
        return Err(ErrorCode::NotLeaderOrFollower);
    };
    cx.core.check_leads(log)?;
    if cx.core.store.epoch(log).as_leader_epoch() != leader_epoch && !mutant("T13") {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    match (call, cx.core.logs[log].tenant) {
        (
            Call::Mark {
                producer,
                outcome,
                stamp,
            },
            Tenant::Clients | Tenant::Offsets(_),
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
            caller,
        ),
        (Call::Verify { claim, partition }, Tenant::Transactions(_)) => {
            verify(cx, caller, &claim, partition)?
        }
        (Call::Inquire(inquiry), Tenant::Transactions(index)) => {
            let request = Request::Inquire {
                index,
                inquiry,
                is_confirmed: false,
            };
            cx.transactions
                .serve_call(cx.core, cx.now, caller, request, cx.out);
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
    cx.transactions
        .serve_call(cx.core, cx.now, caller, request, cx.out);
    Ok(())
}

fn conclude(cx: &mut Context<'_>, ticket: u64, result: Result<Stamp, ErrorCode>) {
    let now = cx.now;
    match cx.core.calls.end(ticket) {
        Some(Purpose::Mark { id, .. }) => {
            cx.transactions.call(cx.core, now, cx.out, |it, outputs| {
                it.marked(now, &id, outputs)
            })
        }
        Some(Purpose::Verify { log, producer, .. }) => {
            let verdict = cx.core.conclude_verification(log, producer, result);
            cx.produces
                .verified(cx.core, now, (log, producer), verdict, cx.out);
            cx.groups
                .verified(cx.core, now, (log, producer), verdict, cx.out);
        }
        Some(Purpose::Inquire { asked, .. }) => inquiries::conclude(cx, ticket, asked, None),
        None => {}
    }
}

/// The log has a new leader epoch, or is about to be dropped.
pub fn forget_log(cx: &mut Context<'_>, log: LogId) {
    markers::fail(cx, log, ErrorCode::NotLeaderOrFollower);
    for ticket in cx.core.guards.forget(log) {
        conclude(cx, ticket, Err(ErrorCode::CoordinatorNotAvailable));
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::transaction::{Outcome, ProducerEpoch};

    use super::*;
    use crate::test_shard::{OTHER_CORE, TOPIC, TestShard};

    #[test]
    fn a_marker_for_another_leader_epoch_is_not_appended() {
        let mut test = TestShard::new(Default::default());
        test.create_topic(1, &[]);
        let (log, producer) = (test.log(0), ProducerEpoch::new(1, 0));
        let own = test.shard.store().epoch(log).as_leader_epoch();
        for (leader_epoch, end) in [(own - 1, 0), (own + 1, 0), (own, 1)] {
            let call = Call::Mark {
                producer,
                outcome: Outcome::Commit,
                stamp: Stamp::default(),
            };
            let envelope = Envelope {
                core: OTHER_CORE,
                ticket: 1,
                body: Body::Call {
                    to: (TOPIC, 0),
                    leader_epoch,
                    call,
                },
            };
            test.step(|shard, now, out| receive(&mut shard.split(now, out).1, NodeId(1), envelope));
            assert_eq!(test.shard.store().log_end(log).0, end);
        }
    }
}
