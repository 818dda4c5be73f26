//! Appends markers, and reports each to its sender when it is committed.

use highwater_base::mutants::mutant;
use highwater_base::transaction::{Marker, Outcome, ProducerEpoch};
use highwater_base::{ErrorCode, Offset, Timestamp};
use highwater_store::LogId;
use highwater_transactions::guard::Stamp;

use crate::base::envelope::Body;
use crate::base::message::{QueryResult, ReplyTo};
use crate::parts::context::Context;
use crate::parts::host::LogEvent;
use crate::policies::calls::Caller;
use crate::policies::guards::{Sender, Uncommitted, inquiries};

/// A coordinator's marker is appended even where nothing is open, because it carries both epochs.
pub(crate) fn mark(
    cx: &mut Context<'_>,
    log: LogId,
    (marker, stamp): (Marker, Stamp),
    decided_ms: Option<Timestamp>,
    caller: Caller,
) {
    let (sender, producer) = (Sender::Coordinator(caller), marker.producer);
    if cx
        .policies
        .guards
        .markers
        .get(&log)
        .is_some_and(|all| all.iter().any(|it| it.sender == sender))
    {
        // A repetition; the reply follows.
    } else if marker.outcome == Outcome::Commit
        && inquiries::is_suspect(cx.core, &cx.policies.guards, log, producer.id)
        && !mutant("T31")
    {
        reply(cx, sender, Err(ErrorCode::ConcurrentTransactions));
    } else if !cx
        .policies
        .guards
        .admit_marker(cx.core, log, producer.id, stamp)
    {
        reply(cx, sender, Err(ErrorCode::TransactionCoordinatorFenced));
    } else if producer.epoch < cx.core.store.producer_status(log, producer.id).epoch {
        // No batch of a later epoch is appended while the transaction is open.
        reply(cx, sender, Ok(()));
    } else {
        append(cx, log, marker, decided_ms, sender);
    }
}

/// KIP-664. The marker raises neither epoch, so a wrong number cannot lock out producer or coordinator.
pub fn abort_for_operator(cx: &mut Context<'_>, log: LogId, marker: Marker, reply_to: ReplyTo) {
    let (sender, status) = (
        Sender::Operator(reply_to),
        cx.core.store.producer_status(log, marker.producer.id),
    );
    let error = match status.open_epoch {
        None => ErrorCode::InvalidTxnState,
        Some(epoch) if epoch != marker.producer.epoch => ErrorCode::InvalidProducerEpoch,
        Some(_) if marker.coordinator_epoch < status.coordinator_epoch => {
            ErrorCode::TransactionCoordinatorFenced
        }
        Some(_) => {
            let (topic, partition) = cx.core.name_of(log);
            tracing::warn!(
                topic,
                partition,
                producer_id = marker.producer.id,
                "an operator aborts a transaction"
            );
            return append(
                cx,
                log,
                Marker {
                    coordinator_epoch: status.coordinator_epoch,
                    ..marker
                },
                None,
                sender,
            );
        }
    };
    reply(cx, sender, Err(error));
}

/// Ends a suspect transaction. Like an operator's, the marker raises neither epoch.
pub(crate) fn end_suspect(
    cx: &mut Context<'_>,
    log: LogId,
    producer: ProducerEpoch,
    outcome: Outcome,
) {
    let status = cx.core.store.producer_status(log, producer.id);
    let marker = Marker {
        producer,
        outcome,
        coordinator_epoch: status.coordinator_epoch,
    };
    append(cx, log, marker, None, Sender::Leader);
    if cx
        .core
        .store
        .unmarked_transaction(log, producer.id)
        .is_none()
    {
        let (topic, partition) = cx.core.name_of(log);
        tracing::warn!(
            topic,
            partition,
            producer_id = producer.id,
            ?outcome,
            "ended a transaction that a restore or a loss of records had left open"
        );
    }
}

fn append(
    cx: &mut Context<'_>,
    log: LogId,
    marker: Marker,
    decided_ms: Option<Timestamp>,
    sender: Sender,
) {
    if cx.core.check_writable(log).is_err() || !cx.core.may_append(log) {
        return reply(cx, sender, Err(ErrorCode::NotLeaderOrFollower));
    }
    if cx.core.imports(log)
        && cx
            .core
            .store
            .producer_status(log, marker.producer.id)
            .open_epoch
            .is_none()
    {
        cx.policies
            .guards
            .release_guard(cx.core, log, marker.producer.id);
        return reply(cx, sender, Ok(()));
    }
    let (_, batch) = marker.encode(decided_ms.unwrap_or(cx.now.wall_ms));
    let Ok(appended) = cx.core.append(cx.now, log, &batch) else {
        return reply(cx, sender, Err(ErrorCode::KafkaStorageError));
    };
    cx.policies
        .guards
        .release_guard(cx.core, log, marker.producer.id);
    cx.policies
        .guards
        .markers
        .entry(log)
        .or_default()
        .push_back(Uncommitted {
            end: appended.next_offset,
            sender,
        });
    cx.notify_coordinator(log, LogEvent::Marked(marker, appended));
}

/// The log is committed up to an offset.
#[inline]
pub fn acknowledge(cx: &mut Context<'_>, log: LogId, committed: Offset) {
    while !cx.policies.guards.markers.is_empty()
        && let Some(markers) = cx.policies.guards.markers.get_mut(&log)
        && let Some(marker) = markers.pop_front_if(|it| it.end <= committed)
    {
        if markers.is_empty() {
            cx.policies.guards.markers.remove(&log);
        }
        reply(cx, marker.sender, Ok(()));
    }
}

/// The uncommitted markers of a log may be lost.
pub fn fail(cx: &mut Context<'_>, log: LogId, code: ErrorCode) {
    for marker in cx.policies.guards.markers.remove(&log).unwrap_or_default() {
        reply(cx, marker.sender, Err(code));
    }
}

fn reply(cx: &mut Context<'_>, sender: Sender, result: Result<(), ErrorCode>) {
    match sender {
        Sender::Coordinator(caller) => cx.policies.calls.reply(
            cx.core,
            caller,
            Body::Reply(result.map(|()| Stamp::default())),
            cx.out,
        ),
        Sender::Leader => {}
        Sender::Operator(reply_to) => cx.queries.reply(
            cx.core,
            reply_to,
            QueryResult::Error(result.err().unwrap_or(ErrorCode::None)),
            cx.out,
        ),
    }
}
