//! The answer to a produce request.

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_port::{CloseReason, Outbox};
use highwater_wire::Acks;
use highwater_wire::current_leader::CurrentLeader;
use highwater_wire::produce_response::{ProduceResponseEncoder, ProducedPartition};

use super::pending::{PendingProduce, topic_hash};
use super::slow;
use crate::base::connection::{Answer, Connection};
use crate::base::message::{Message, ProduceResult};
use crate::base::rejections::{Stream, is_retried};
use crate::base::request::Request;
use crate::base::request_order::State;
use crate::core::Core;
use crate::core::hints::Hints;

/// Marks the result of a batch that was appended by a node that then lost leadership. The response
/// carries [`leadership_lost_code`] instead.
pub(super) const LEADERSHIP_LOST: ErrorCode = ErrorCode::LeaderNotAvailable;

/// Writes the answer to a client's request.
pub(super) fn answer(
    core: &mut Core,
    request: &Request,
    pending: &mut PendingProduce,
    out: &mut Outbox<Message>,
) {
    if pending.acks == Acks::None {
        end_silent(core, request, pending, out);
        return;
    }
    let took_ns = core.meters.since(pending.arrived_ns);
    core.meters.produce.record(took_ns);
    slow::consider(core, pending);
    if let Some(connection) = core.connections.get_mut(request.connection) {
        let client = &mut connection.client;
        client.answered_ns.get_or_insert(core.meters.now_ns);
        let has_error = pending.results.iter().any(|it| it.error != ErrorCode::None);
        if has_error || !connection.rejections.is_empty() {
            review_errors(connection, pending);
        }
    }
    let mut bytes = out.take_bytes();
    let mut encoder = ProduceResponseEncoder::new(request.version);
    encoder.throttle_ms = core.throttle_ms(request);
    if pending.paused_until_ns > core.meters.now_ns {
        let pause_ms = (pending.paused_until_ns - core.meters.now_ns) / 1_000_000;
        encoder.throttle_ms = encoder.throttle_ms.max(pause_ms as i32);
    }
    encoder.stage_times = pending
        .wants_stage_times
        .then(|| stage_times(pending, took_ns));
    let mut hints = Hints::default();
    encoder.begin(request.correlation_id, pending.topics.len(), &mut bytes);
    for topic in &pending.topics {
        let name = pending.name_of(topic);
        encoder.topic(name, topic.topic_id, topic.count, &mut bytes);
        for result in &pending.results[topic.first..topic.first + topic.count] {
            let place = (topic.topic_id, name, result.partition);
            let current_leader = hints.leader(core, place, result.error);
            encoder.partition(&produced(result, current_leader), &mut bytes);
        }
        encoder.end_topic(&mut bytes);
    }
    hints.with_endpoints(core, request, |leaders| encoder.finish(leaders, &mut bytes));
    core.complete_bytes(request, bytes, out);
}

/// The stages in microseconds, as a response carries them.
fn stage_times(pending: &PendingProduce, took_ns: u64) -> [i32; 3] {
    let stages = slow::stages(pending, took_ns);
    [stages.queue_ns, stages.disk_ns, stages.replication_ns]
        .map(|ns| i32::try_from(ns / 1000).unwrap_or(i32::MAX))
}

/// Chooses the errors that this connection's client handles safely, and records the rejections.
#[cold]
fn review_errors(connection: &mut Connection, pending: &mut PendingProduce) {
    let leadership_lost = leadership_lost_code(connection);
    let rejections = &mut connection.rejections;
    for span in &pending.topics {
        let topic = topic_hash(pending.name_of(span), span.topic_id);
        for at in span.first..span.first + span.count {
            let result = &mut pending.results[at];
            if result.error == LEADERSHIP_LOST {
                result.error = leadership_lost;
            }
            let Some(batch) = pending.batches[at] else {
                continue;
            };
            let stream = Stream {
                topic,
                partition: result.partition,
                producer_id: batch.producer_id,
            };
            let is_gap = result.error == ErrorCode::OutOfOrderSequenceNumber;
            if is_gap && rejections.has_earlier(stream, batch) && !mutant("B31") {
                result.error = ErrorCode::NotEnoughReplicas;
                let reason =
                    "an earlier batch of this producer was rejected; resend that batch first";
                result.message = Some(reason.to_owned());
            }
            if let ErrorCode::None | ErrorCode::DuplicateSequenceNumber = result.error {
                rejections.stored(stream, batch);
            } else if is_retried(result.error) {
                rejections.rejected(stream, batch);
            }
        }
    }
}

/// The error for a batch that may be stored. librdkafka and franz-go read NOT_LEADER_OR_FOLLOWER as "not
/// stored". The Java client does not, and follows a leader hint only with that error.
fn leadership_lost_code(connection: &Connection) -> ErrorCode {
    let software = connection.client.software.as_ref();
    match software.is_some_and(|it| it.name == "apache-kafka-java") || mutant("B33") {
        true => ErrorCode::NotLeaderOrFollower,
        false => ErrorCode::RequestTimedOut,
    }
}

/// The records of a request without an answer (acks=0) can be read, or were refused.
fn end_silent(
    core: &mut Core,
    request: &Request,
    pending: &PendingProduce,
    out: &mut Outbox<Message>,
) {
    let mut results = pending.results.iter();
    if let Some(failed) = results.find(|result| result.error != ErrorCode::None) {
        // A closed connection is how the client learns of it (KIP-98).
        let reason = format!("produce with acks=0: {}", failed.error.kafka_name());
        out.close(request.connection, CloseReason::new(reason));
    }
    // The client may be gone.
    let Some(connection) = core.connections.get_mut(request.connection) else {
        return;
    };
    if connection.is_waiting(request.sequence) {
        let (id, sequence) = (request.connection, request.sequence);
        core.connections
            .complete(id, sequence, Answer::Silence, out);
    } else if connection.order.ended(State::Records) {
        out.resume(request.connection);
    }
}

fn produced(
    result: &ProduceResult,
    current_leader: Option<CurrentLeader>,
) -> ProducedPartition<'_> {
    ProducedPartition {
        index: result.partition,
        error_code: result.error.code(),
        error_message: result.message.as_deref(),
        record_errors: &result.record_errors,
        base_offset: result.base_offset,
        log_append_time: result.log_append_time,
        log_start: result.log_start,
        current_leader,
    }
}
