//! DeleteRecords (key 21): moves the log start; answered once the new start is durable (KIP-107). In
//! topics of the broker's own it is refused, but for what `parts::host::corruption` says.

use std::collections::BTreeMap;

use highwater_base::{ErrorCode, Now};
use highwater_meta::image::is_internal;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_store::{Hole, Loss};
use highwater_wire::Array;
use highwater_wire::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use serde_json::json;

use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::message::{GapRequest, Query, QueryResult};
use crate::base::request::Arrived;
use crate::core::audit::ChangeLog;
use crate::core::gather::Replies;

/// The offset that stands for the high-water mark.
const ALL: i64 = -1;
/// Our tagged field `compact` asks for a pass instead of a deletion: 1, or this. Higher values are invalid.
const ACCEPT_LOSS: i8 = 2;

/// The requested offset of each partition. Of one that is named more than once the last counts, as in
/// Kafka: the first may delete more.
fn offsets_of<'a>(
    decoded: &DeleteRecordsRequest<'a>,
) -> BTreeMap<&'a str, BTreeMap<i32, DeleteRecordsPartition>> {
    let mut offsets: BTreeMap<&str, BTreeMap<i32, DeleteRecordsPartition>> = BTreeMap::new();
    for topic in decoded.topics.iter() {
        let partitions = topic.partitions.iter();
        let of_topic = offsets.entry(topic.name).or_default();
        of_topic.extend(partitions.map(|requested| (requested.partition_index, requested)));
    }
    offsets
}

/// A later release may give another value a meaning, so none is taken for a plain pass.
fn check_compact(compact: i8) -> Result<(), ErrorCode> {
    if (0..=ACCEPT_LOSS).contains(&compact) {
        Ok(())
    } else {
        Err(ErrorCode::InvalidRequest)
    }
}

/// What a request asks of one partition, and whether the kind of its topic allows that.
fn query_of(
    requested: &DeleteRecordsPartition,
    now: Now,
    is_internal: bool,
    is_protected: bool,
) -> (Query, Result<(), ErrorCode>) {
    let (offset, compact) = (requested.offset, requested.compact);

    if requested.gap_to >= 0 {
        let hole = Hole {
            from: requested.gap_from,
            to: requested.gap_to,
        };
        let request = GapRequest {
            loss: Loss {
                hole,
                aborts_transactions: requested.gap_aborts_transactions,
            },
            needs_size: requested.gap_needs_size,
            validate_only: requested.gap_validate_only,
        };
        (Query::MakeGap(request), Ok(()))
    } else if compact != 0 {
        let accepts_loss = compact == ACCEPT_LOSS;
        (Query::Compact { accepts_loss }, check_compact(compact))
    } else if offset == ALL && is_internal {
        (Query::AcceptLoss, Ok(()))
    } else {
        let verdict = (!is_protected).ok_or(ErrorCode::PolicyViolation);
        (Query::DeleteRecords { offset, now }, verdict)
    }
}

fn audit_entry(topic: &str, requested: &DeleteRecordsPartition) -> serde_json::Value {
    let partition = requested.partition_index;
    if requested.gap_to >= 0 {
        json!({
            "topic": topic, "partition": partition, "action": "accept_loss",
            "from": requested.gap_from, "to": requested.gap_to,
            "aborts_transactions": requested.gap_aborts_transactions,
            "validate_only": requested.gap_validate_only,
        })
    } else if requested.compact != 0 {
        json!({
            "topic": topic, "partition": partition, "action": "compact",
            "accepts_loss": requested.compact == ACCEPT_LOSS,
        })
    } else {
        json!({"topic": topic, "partition": partition, "offset": requested.offset})
    }
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DeleteRecordsRequest::parse)?;
    let access = cx.core.access(&arrived.request);
    let (mut parts, mut log) = (Vec::new(), ChangeLog::of(access));
    for (topic, offsets) in offsets_of(&decoded) {
        let is_internal = is_internal(topic);
        let id = access.topic_id(topic).and_then(|id| match is_internal {
            // This can accept the loss of every group's offsets.
            true => access
                .require(Operation::Alter, ResourceType::Cluster, CLUSTER)
                .and(Ok(id)),
            false => Ok(id),
        });
        // The source of a copy may have changed its policy just for the deletion.
        let only_compacts = access
            .topic(topic)
            .is_ok_and(|it| it.config.compacts && !it.config.deletes)
            && !super::mirrors::is_copier(access);
        let is_fenced = super::mirrors::fences_deletion(access, topic);
        let is_protected = is_internal || only_compacts || is_fenced;
        for (partition, requested) in offsets {
            let (query, verdict) = query_of(&requested, cx.now, is_internal, is_protected);
            let id = match (id, verdict) {
                (Err(ErrorCode::UnknownTopicOrPartition), Err(ErrorCode::PolicyViolation)) => {
                    Err(ErrorCode::PolicyViolation)
                }
                (id, verdict) => id.and_then(|id| verdict.and(Ok(id))),
            };
            log.add(id.err(), || audit_entry(topic, &requested));
            parts.push((id, partition, query));
        }
    }
    log.finish();
    cx.query(arrived.hold(), encode, parts, Some(decoded.timeout_ms));
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Replies<QueryResult>) -> Encoded {
    let decoded = to.held.decode(DeleteRecordsRequest::parse);
    let requested = offsets_of(&decoded);
    let mut results = replies.iter();
    let partitions: Vec<Vec<DeleteRecordsPartitionResult<'_>>> = requested
        .values()
        .map(|offsets| {
            let partitions = offsets.keys().zip(&mut results);
            partitions
                .map(|(partition, result)| low_watermark(*partition, result))
                .collect()
        })
        .collect();
    let topics: Vec<DeleteRecordsTopicResult<'_>> = requested
        .keys()
        .zip(&partitions)
        .map(|(topic, partitions)| DeleteRecordsTopicResult {
            name: topic,
            partitions: Array::from(partitions),
            ..Default::default()
        })
        .collect();
    let response = DeleteRecordsResponse {
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

fn low_watermark(partition_index: i32, result: &QueryResult) -> DeleteRecordsPartitionResult<'_> {
    let mut answer = DeleteRecordsPartitionResult {
        partition_index,
        low_watermark: -1,
        ..Default::default()
    };
    match *result {
        QueryResult::LogStart(offset) => answer.low_watermark = offset.0,
        QueryResult::Error(code) => answer.error_code = as_code(code),
        QueryResult::Protected(ref message) => {
            answer.error_code = as_code(ErrorCode::PolicyViolation);
            answer.error_message = Some(message);
        }
        QueryResult::Offset { .. }
        | QueryResult::EpochEnd { .. }
        | QueryResult::Producers(_)
        | QueryResult::Forecast(_)
        | QueryResult::LogSize { .. }
        | QueryResult::Offline(_) => {
            answer.error_code = as_code(ErrorCode::UnknownServerError);
        }
    }
    answer
}
