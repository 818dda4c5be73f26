//! Sends the calls to leaders that are due, and hands calls and results to the feature that they belong to.

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, NodeId};
use highwater_transactions::guard::Stamp;

use crate::base::envelope::{Address, Body, Envelope, LeaderCall};
use crate::base::message::Message;
use crate::base::partition_table::Owner;
use crate::owners::{queue_calls, transactions};
use crate::parts::context::Context;
use crate::policies::calls::{Caller, Purpose, destination};

#[inline]
pub fn end_turn(cx: &mut Context<'_>) {
    if cx.policies.calls.deadline_ns(&cx.core.jobs).is_some() {
        send(cx);
    }
}

#[cold]
fn send(cx: &mut Context<'_>) {
    let now = cx.now;
    for _ in 0..cx.policies.calls.take_slice() {
        let image = &cx.core.image;
        match cx.policies.calls.next_due(now) {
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
            Some((ticket, ..)) => cx.policies.calls.send(cx.core, now, ticket, cx.out),
        }
    }
    cx.policies.calls.pause(&mut cx.core.jobs, now);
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
        cx.policies.calls.purpose(ticket),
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
                    .calls
                    .reply(cx.core, caller, Body::Reply(Err(code)), cx.out);
            }
        }
        Body::Data(bytes) => {
            if is_of_queue {
                cx.policies.calls.end(ticket);
                cx.queues.called(ticket, Ok(bytes));
            }
        }
        Body::Reply(Err(code)) if is_of_queue && queue_calls::is_final(code) => {
            conclude(cx, ticket, Err(code))
        }
        Body::Reply(Err(code))
            if !transactions::is_verdict(code)
                || matches!(
                    cx.policies.calls.purpose(ticket),
                    Some(Purpose::Mark { .. })
                ) =>
        {
            cx.policies.calls.back_off(cx.now, ticket)
        }
        Body::Reply(result) => conclude(cx, ticket, result),
        Body::Verdict(verdict) => {
            if let Some(&Purpose::Inquire { asked, .. }) = cx.policies.calls.purpose(ticket) {
                cx.policies.calls.end(ticket);
                transactions::conclude_inquiry(cx, ticket, asked, Some(verdict));
            }
        }
    }
}

fn perform(
    cx: &mut Context<'_>,
    caller: Caller,
    (to, leader_epoch): (Address, i32),
    call: LeaderCall,
) -> Result<(), ErrorCode> {
    let Some(Owner::Here(log)) = cx.core.owner_of(to.0, to.1) else {
        return Err(ErrorCode::NotLeaderOrFollower);
    };
    cx.core.check_leads(log)?;
    if cx.core.store.epoch(log).as_leader_epoch() != leader_epoch && !mutant("T13") {
        return Err(ErrorCode::FencedLeaderEpoch);
    }

    match call {
        LeaderCall::Transaction(call) => transactions::perform(cx, caller, log, call),
        LeaderCall::Queue(call) => queue_calls::perform(cx, caller, log, call),
        LeaderCall::Unknown => Err(ErrorCode::InvalidRequest),
    }
}

fn conclude(cx: &mut Context<'_>, ticket: u64, result: Result<Stamp, ErrorCode>) {
    match cx.policies.calls.end(ticket) {
        Some(Purpose::Mark { id, .. }) => transactions::conclude_marker(cx, id),
        Some(Purpose::Verify { log, producer, .. }) => {
            transactions::conclude_verification(cx, log, producer, result)
        }
        Some(Purpose::Inquire { asked, .. }) => {
            transactions::conclude_inquiry(cx, ticket, asked, None)
        }
        Some(Purpose::Queue { .. }) => cx.queues.called(ticket, result.map(|_| Vec::new())),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::transaction::{Outcome, ProducerEpoch};
    use highwater_groups::QueueCall;
    use highwater_transactions::call::Call;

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
                    call: LeaderCall::Transaction(call),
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
        let calls = &mut shard.policies.calls;
        calls.slice_calls = 2;
        let purpose = Purpose::Queue { until_ns: u64::MAX };
        let tickets = [(); 5].map(|()| {
            calls.begin(
                (topic, 0),
                LeaderCall::Queue(QueueCall::End),
                purpose.clone(),
            )
        });

        for (sent, next) in [(0, 0), (2, 2), (2, 4), (1, 5)] {
            let next = tickets.get(next).copied();
            node.turn(0);
            assert_eq!(node.shard(0).intercept_calls().len(), sent);

            let shard = node.shard(0);
            let (calls, jobs) = (&shard.policies.calls, &shard.core.jobs);
            assert_eq!(calls.next_due(now).map(|it| it.0), next);
            assert_eq!(calls.deadline_ns(jobs).is_none(), next.is_some());
        }
    }
}
