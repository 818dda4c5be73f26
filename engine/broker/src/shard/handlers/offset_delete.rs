//! OffsetDelete (key 47): committed offsets of topics a group no longer reads (KIP-496).

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_security::acl::{Operation, ResourceType};
use highwater_wire::Array;
use highwater_wire::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};
use serde_json::json;

use super::offset_commit::merged;
use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::request::Arrived;
use crate::core::audit::ChangeLog;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};
use crate::shard::handlers::answer_of;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(OffsetDeleteRequest::parse)?;
    let mut request = ClientRequest::new(arrived.hold(), encode);
    let mut topics = Vec::new();
    let access = cx.core.access(&arrived.request);
    let denial = access.denial(Operation::Delete, ResourceType::Group, decoded.group_id);
    let mut log = ChangeLog::of(access);
    for topic in decoded.topics.iter() {
        let entry = super::mirrors::topic_unless_late(access, topic.name);
        let mut partitions = Vec::new();
        for requested in topic.partitions.iter() {
            log.add(denial.or(entry.err()), || json!({
                "group": decoded.group_id, "topic": topic.name, "partition": requested.partition_index,
            }));
            let exists = entry.is_ok_and(|entry| entry.has_partition(requested.partition_index));
            request.refused.push(if exists {
                partitions.push(requested.partition_index);
                ErrorCode::None
            } else {
                entry.err().unwrap_or(ErrorCode::UnknownTopicOrPartition)
            });
        }
        if let Some(entry) = entry.ok().filter(|_| !partitions.is_empty()) {
            topics.push((Arc::clone(&entry.name), partitions));
        }
    }
    log.finish();
    let group = decoded.group_id.to_string();
    // The coordinator checks the group even if no partition is valid.
    let parts = [ask::DeleteOffsets(group, topics)];
    cx.ask(request, parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::DeleteOffsets>) -> Encoded {
    let decoded = to.held.decode(OffsetDeleteRequest::parse);
    let &(error, ref results) = answer_of(replies);
    let mut codes = merged(&replies.refused, results);
    let partitions: Vec<Vec<OffsetDeleteResponsePartition>> = decoded
        .topics
        .iter()
        .map(|topic| {
            let rows = topic.partitions.iter().zip(&mut codes);
            rows.map(|(requested, code)| OffsetDeleteResponsePartition {
                partition_index: requested.partition_index,
                error_code: as_code(code),
            })
            .collect()
        })
        .collect();
    // An error about the group stands alone.
    let topics: Vec<OffsetDeleteResponseTopic<'_>> = decoded
        .topics
        .iter()
        .zip(&partitions)
        .filter(|_| error == ErrorCode::None)
        .map(|(topic, partitions)| OffsetDeleteResponseTopic {
            name: topic.name,
            partitions: Array::from(partitions),
        })
        .collect();
    let response = OffsetDeleteResponse {
        error_code: as_code(error),
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
