//! Sends the calls that are due, performs those that arrive, and passes results to what waits for them.

pub mod markers;
mod queue_calls;

use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::transaction::{Claim, Marker, Protocol};
use highwater_base::{ErrorCode, NodeId};
use highwater_meta::internal_topics::TRANSACTIONS;
use highwater_store::LogId;
use highwater_transactions::call::{Address, Body, Call, Envelope, Verdict};
use highwater_transactions::guard::Stamp;
use highwater_transactions::{Action, Request, Response};

use crate::base::log_facts::Tenant;
use crate::base::message::Message;
use crate::base::partition_table::Owner;
use crate::parts::context::Context;
use crate::parts::coordinators::transactions::Notice;
use crate::parts::host::{Event, HostContext, Input};
use crate::policies::guards::calls::{Caller, Purpose, destination};
use crate::policies::guards::inquiries;
use crate::policies::guards::inquiries::Asked;

#[inline]
pub fn end_turn(cx: &mut Context<'_>) {
    if cx.policies.guards.calls.deadline_ns().is_some() {
        send(cx);
    }
}

#[cold]
fn send(cx: &mut Context<'_>) {
    let now = cx.now;
    for _ in 0..cx.policies.guards.calls.slice_calls {
        let image = &cx.core.image;
        match cx.policies.guards.calls.next_due(now) {
            None => return,
            Some((
                ticket,
                _,
                Purpose::Verify { until_ns, .. }
                | Purpose::Inquire { until_ns, .. }
                | Purpose::Queue { until_ns },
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
            Some((ticket, ..)) => cx.policies.guards.calls.send(cx.core, now, ticket, cx.out),
        }
    }
    cx.policies.guards.calls.pause(cx.core.id, now, cx.out);
}

fn reply(cx: &mut HostContext<'_>, caller: Caller, response: Response) {
    let body = if let Response::Verdict(verdict) = response {
        Body::Verdict(verdict)
    } else {
        Body::Reply(response.grant().map(|it| it.stamp))
    };
    cx.guards.calls.reply(cx.core, caller, body, cx.out);
}

/// An envelope has come over a link.
pub fn route(cx: &mut Context<'_>, node: NodeId, envelope: Envelope) {
    match destination(cx.core, &envelope) {
        core if core == cx.core.id => receive(cx, node, envelope),
        core => cx.out.mail(core, Message::Call(node, Box::new(envelope))),
    }
}

/// An envelope has reached the core that it is for.
pub fn receive(cx: &mut Context<'_>, node: NodeId, Envelope { core, ticket, body }: Envelope) {
    let is_of_queue = matches!(
        cx.policies.guards.calls.purpose(ticket),
        Some(Purpose::Queue { .. })
    );
    match body {
        Body::Call {
            to,
            leader_epoch,
            call,
        } => {
            let caller = Caller { node, core, ticket };
            if let Err(code) = perform(cx, caller, (to, leader_epoch), call) {
                cx.policies
                    .guards
                    .calls
                    .reply(cx.core, caller, Body::Reply(Err(code)), cx.out);
            }
        }
        Body::Opaque(bytes) => {
            if is_of_queue {
                cx.policies.guards.calls.end(ticket);
                cx.queues.called(ticket, Ok(bytes));
            }
        }
        Body::Reply(Err(code)) if is_of_queue && queue_calls::is_final(code) => {
            conclude(cx, ticket, Err(code))
        }
        Body::Reply(Err(code))
            if !is_verdict(code)
                || matches!(
                    cx.policies.guards.calls.purpose(ticket),
                    Some(Purpose::Mark { .. })
                ) =>
        {
            cx.policies.guards.calls.back_off(cx.now, ticket)
        }
        Body::Reply(result) => conclude(cx, ticket, result),
        Body::Verdict(verdict) => {
            if let Some(&Purpose::Inquire { asked, .. }) = cx.policies.guards.calls.purpose(ticket)
            {
                cx.policies.guards.calls.end(ticket);
                conclude_inquiry(cx, ticket, asked, Some(verdict));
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
    let coordinated = match cx.core.logs[log].tenant {
        Tenant::Coordinator(topic, index) => (topic == TRANSACTIONS).then_some(index),
        Tenant::Clients | Tenant::Metadata => None,
    };
    match (call, coordinated) {
        (Call::Opaque(bytes), _) => queue_calls::perform(cx, caller, log, &bytes)?,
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

fn conclude(cx: &mut Context<'_>, ticket: u64, result: Result<Stamp, ErrorCode>) {
    let now = cx.now;
    match cx.policies.guards.calls.end(ticket) {
        Some(Purpose::Mark { id, .. }) => {
            let (all, mut cx) = cx.hosts();
            all.transactions
                .input(&mut cx, Input::Notice(Notice::Marked(id)));
        }
        Some(Purpose::Verify { log, producer, .. }) => {
            let verdict = cx
                .policies
                .guards
                .conclude_verification(cx.core, log, producer, result);
            cx.produces
                .verified(cx.core, cx.policies, now, (log, producer), verdict, cx.out);
            cx.notify(Event::Verified(log, producer, verdict));
        }
        Some(Purpose::Queue { .. }) => cx.queues.called(ticket, result.map(|_| Vec::new())),
        Some(Purpose::Inquire { asked, .. }) => conclude_inquiry(cx, ticket, asked, None),
        None => {}
    }
}

/// The log has a new leader epoch, or is about to be dropped.
pub fn forget_log(cx: &mut Context<'_>, log: LogId) {
    markers::fail(cx, log, ErrorCode::NotLeaderOrFollower);
    for ticket in cx.policies.guards.forget(log) {
        conclude(cx, ticket, Err(ErrorCode::CoordinatorNotAvailable));
    }
}

fn conclude_inquiry(cx: &mut Context<'_>, ticket: u64, asked: Asked, verdict: Option<Verdict>) {
    let guards = &mut cx.policies.guards;
    if let Some(outcome) = inquiries::conclude(cx.core, guards, cx.now, (ticket, asked), verdict) {
        markers::end_suspect(cx, asked.log, asked.inquiry.producer, outcome);
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::transaction::{Outcome, ProducerEpoch};

    use super::*;
    use crate::test_shard::{OTHER_CORE, TOPIC, TestShard};
    use crate::testing::TestNode;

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
                decided_ms: None,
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

    #[test]
    fn calls_beyond_a_slice_wait_for_its_message_and_keep_their_order() {
        let mut node = TestNode::new(1, &[("orders", 1)]);
        let (now, shard) = (node.now, node.shard(0));
        let topic = shard.core.topic_id_of("orders").unwrap();
        shard.intercept_calls();
        let calls = &mut shard.policies.guards.calls;
        calls.slice_calls = 2;
        let purpose = Purpose::Queue { until_ns: u64::MAX };
        let tickets =
            [(); 5].map(|()| calls.begin((topic, 0), Call::Opaque(Vec::new()), purpose.clone()));

        for (sent, next) in [(2, Some(tickets[2])), (2, Some(tickets[4])), (1, None)] {
            node.turn(0);
            assert_eq!(node.shard(0).intercept_calls().len(), sent);

            let calls = &node.shard(0).policies.guards.calls;
            assert_eq!(calls.next_due(now).map(|it| it.0), next);
            assert_eq!(calls.deadline_ns().is_none(), next.is_some());
        }
    }
}
