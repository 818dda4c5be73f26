//! OffsetCommit (key 8): where a group has got to, topic by topic; by topic id from version 10 on.
//!
//! Topics and partitions that do not exist are refused here, one by one; the rest is one write of
//! the coordinator.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_groups::{CommitRequest, CommittedOffset, MemberIdentity, PartitionResults};
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use serde_json::json;

use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::partition_table::TopicEntry;
use crate::base::request::Arrived;
use crate::core::access::Access;
use crate::core::audit::ChangeLog;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version that names topics by id.
pub(super) const TOPIC_ID_FROM: i16 = 10;

/// First version whose clients know GROUP_ID_NOT_FOUND as an answer; older ones get
/// ILLEGAL_GENERATION, as from Kafka.
const UNKNOWN_GROUP_FROM: i16 = 9;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(OffsetCommitRequest::parse)?;
    let mut request = ClientRequest::new(arrived.hold(), encode);
    let mut offsets = Vec::new();
    let access = cx.core.access(&arrived.request);
    let permit = access.to(ResourceType::Group, decoded.group_id);
    let is_member = decoded.generation_id_or_member_epoch >= 0;
    let mut log = if is_member {
        None
    } else {
        ChangeLog::of_commit(access, decoded.group_id)
    };
    for topic in decoded.topics.iter() {
        let id = (arrived.request.version >= TOPIC_ID_FROM).then_some(topic.topic_id);
        let entry = permit
            .and_then(|_| access.topic_or_id(topic.name, id))
            .and_then(|it| {
                if !is_member && super::mirrors::is_late_copy(access, &it.name) {
                    Err(ErrorCode::PolicyViolation)
                } else {
                    Ok(it)
                }
            });
        let committed = committable(access, entry, &topic, &mut request.refused);
        offsets.extend(committed);
        if let Some(log) = &mut log {
            for it in topic.partitions {
                log.add(entry.err(), || {
                    json!({
                        "group": decoded.group_id, "topic": entry.map_or(topic.name, |it| &it.name),
                        "partition": it.partition_index, "offset": it.committed_offset,
                    })
                });
            }
        }
    }
    log.into_iter().for_each(ChangeLog::finish);
    let group = decoded.group_id.to_string();
    let group_request = (!offsets.is_empty()).then(|| {
        let identity = MemberIdentity {
            group: group.clone(),
            generation: decoded.generation_id_or_member_epoch,
            member: decoded.member_id.to_string(),
            instance: decoded.group_instance_id.map(String::from),
        };
        let commit = CommitRequest { identity, offsets };
        ask::Commit(commit)
    });
    cx.ask(request, group_request);
    Ok(())
}

/// The partitions of a topic that exist; a code for each is added to `refused`.
fn committable(
    access: Access<'_>,
    entry: Result<&Arc<TopicEntry>, ErrorCode>,
    topic: &OffsetCommitRequestTopic<'_>,
    refused: &mut Vec<ErrorCode>,
) -> Option<(Arc<str>, Vec<CommittedOffset>)> {
    let entry = entry
        .inspect_err(|code| refused.extend(topic.partitions.iter().map(|_| *code)))
        .ok()?;
    let origin = super::mirrors::origin(access, &entry.name);
    let mut offsets = Vec::with_capacity(topic.partitions.len());
    for requested in topic.partitions.iter() {
        if !entry.has_partition(requested.partition_index) {
            refused.push(ErrorCode::UnknownTopicOrPartition);
            continue;
        }
        refused.push(ErrorCode::None);
        offsets.push(CommittedOffset {
            partition: requested.partition_index,
            offset: requested.committed_offset,
            leader_epoch: requested.committed_leader_epoch,
            metadata: requested.committed_metadata.unwrap_or_default().to_string(),
            origin,
        });
    }
    (!offsets.is_empty()).then(|| (Arc::clone(&entry.name), offsets))
}

fn encode(to: Respond<'_>, replies: &Responses<ask::Commit>) -> Encoded {
    let decoded = to.held.decode(OffsetCommitRequest::parse);
    let results = replies.single().map_or(&[][..], |it| it);
    let known = |code| {
        if code == ErrorCode::GroupIdNotFound && to.version < UNKNOWN_GROUP_FROM {
            ErrorCode::IllegalGeneration
        } else {
            code
        }
    };
    let mut codes = merged(&replies.refused, results).map(known);
    let partitions: Vec<Vec<OffsetCommitResponsePartition>> = decoded
        .topics
        .iter()
        .map(|topic| {
            let rows = topic.partitions.iter().zip(&mut codes);
            rows.map(|(requested, code)| OffsetCommitResponsePartition {
                partition_index: requested.partition_index,
                error_code: as_code(code),
            })
            .collect()
        })
        .collect();
    let topics: Vec<OffsetCommitResponseTopic<'_>> = decoded
        .topics
        .iter()
        .zip(&partitions)
        .map(|(topic, partitions)| OffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: Array::from(partitions),
        })
        .collect();
    let response = OffsetCommitResponse {
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

/// One code per partition of the request: that of the handler, or else the coordinator's next. There is
/// none where the coordinator refused the group as a whole.
pub(super) fn merged<'a>(
    refused: &'a [ErrorCode],
    results: &'a [PartitionResults],
) -> impl Iterator<Item = ErrorCode> + 'a {
    let mut answered = results.iter().flat_map(|topic| &topic.partitions);
    refused.iter().map(move |refused| {
        if *refused != ErrorCode::None {
            return *refused;
        }
        let answered = answered.next();
        answered.map_or(ErrorCode::UnknownServerError, |(_, code)| *code)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_of_host_and_coordinator_are_merged_in_the_order_of_the_request() {
        let (unknown, large) = (
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::OffsetMetadataTooLarge,
        );
        let result = |topic: &str, codes: &[(i32, ErrorCode)]| PartitionResults {
            topic: Arc::from(topic),
            partitions: codes.to_vec(),
        };
        let results = [
            result("a", &[(0, ErrorCode::None)]),
            result("b", &[(3, large)]),
        ];
        let refused = [ErrorCode::None, unknown, ErrorCode::None, ErrorCode::None];
        let codes: Vec<ErrorCode> = merged(&refused, &results).collect();
        let lost = ErrorCode::UnknownServerError;
        assert_eq!(codes, [ErrorCode::None, unknown, large, lost]);
    }
}
