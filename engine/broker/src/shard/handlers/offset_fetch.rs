//! OffsetFetch (key 9): committed offsets, of one group, or from version 8 on of several (KIP-709);
//! by topic id from version 10 on.

use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{CommittedOffset, FetchedOffset, GroupOffsets};
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::offset_fetch::{
    OffsetFetchRequest, OffsetFetchResponse, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};

use super::offset_commit::TOPIC_ID_FROM;
use super::{Context, Encoded, Handled, Owners, Respond, as_code, check_entries};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version with several groups.
const GROUPS_FROM: i16 = 8;
/// First version with an error of the whole group.
const GROUP_ERROR_FROM: i16 = 2;
/// librdkafka's name for "ask the coordinator".
const OFFSET_STORED: i64 = -1000;

/// A requested topic: by name, or by id.
type RequestedTopic<'a> = (&'a str, TopicId, Array<'a, i32>);

/// A requested group, in any version.
struct RequestedGroup<'a> {
    group: &'a str,
    member: &'a str,
    member_epoch: i32,
    topics: Option<Vec<RequestedTopic<'a>>>,
}

/// A topic of the answer.
struct TopicRow<'a> {
    name: &'a str,
    id: TopicId,
    partitions: Vec<FetchedOffset>,
}

/// A group of the answer.
struct GroupRow<'a> {
    group: &'a str,
    error: ErrorCode,
    topics: Vec<TopicRow<'a>>,
}

fn requested_groups<'a>(version: i16, decoded: &OffsetFetchRequest<'a>) -> Vec<RequestedGroup<'a>> {
    if version < GROUPS_FROM {
        let topics = decoded.topics.map(|topics| {
            let topics = topics.iter();
            let topics = topics.map(|it| (it.name, TopicId::ZERO, it.partition_indexes));
            topics.collect()
        });
        return vec![RequestedGroup {
            group: decoded.group_id,
            member: "",
            member_epoch: -1,
            topics,
        }];
    }
    let groups = decoded.groups.iter().map(|group| RequestedGroup {
        group: group.group_id,
        member: group.member_id.unwrap_or_default(),
        member_epoch: group.member_epoch,
        topics: group.topics.map(|topics| {
            let topics = topics.iter();
            let topics = topics.map(|it| (it.name, it.topic_id, it.partition_indexes));
            topics.collect()
        }),
    });
    groups.collect()
}

/// Nothing is known of these partitions but an error.
fn failed(partitions: Array<'_, i32>, error: ErrorCode) -> Vec<FetchedOffset> {
    let partitions = partitions.iter().map(|partition| FetchedOffset {
        error,
        committed: CommittedOffset {
            partition,
            offset: -1,
            leader_epoch: -1,
            metadata: String::new(),
        },
    });
    partitions.collect()
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(OffsetFetchRequest::parse)?;
    let groups = requested_groups(arrived.request.version, &decoded);
    check_entries(groups.iter().map(|group| {
        let topics = group.topics.iter().flatten();
        1 + topics
            .map(|(.., partitions)| 1 + partitions.len())
            .sum::<usize>()
    }))?;
    let mut request = ClientRequest::new(arrived.hold(), encode);
    let access = cx.core.access(&arrived.request);
    let by_id = arrived.request.version >= TOPIC_ID_FROM;
    let mut parts = Vec::new();
    for requested in groups {
        let topics = requested.topics.map(|topics| {
            let mut known = Vec::new();
            for (name, id, partitions) in topics {
                let name: Result<Arc<str>, _> = match by_id {
                    true => access
                        .topic_or_id(name, Some(id))
                        .map(|entry| Arc::clone(&entry.name)),
                    false => access.to(ResourceType::Topic, name).map(|_| name.into()),
                };
                request
                    .refused
                    .push(name.as_ref().err().copied().unwrap_or(ErrorCode::None));
                known.extend(name.map(|name| (name, partitions.iter().collect())));
            }
            known
        });
        let fetch = ask::FetchOffsets(
            requested.group.to_string(),
            requested.member.to_string(),
            requested.member_epoch,
            topics,
            decoded.require_stable,
        );
        parts.push(fetch);
    }
    cx.ask(request, parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::FetchOffsets>) -> Encoded {
    let decoded = to.held.decode(OffsetFetchRequest::parse);
    let mut refused = replies.refused.iter().copied();
    let groups: Vec<GroupRow<'_>> = requested_groups(to.version, &decoded)
        .into_iter()
        .zip(replies.iter())
        .map(|(requested, found)| {
            group_row(to.core, &to.held.request, requested, found, &mut refused)
        })
        .collect();
    match (to.version < GROUPS_FROM, &groups[..]) {
        (true, [group]) => encode_group(group, to.version, to.bytes),
        _ => encode_groups(&groups, to.version, to.bytes),
    }
}

/// What a group's coordinator found, and what the handler refused before, in the order of
/// the request.
fn group_row<'a>(
    core: &Core,
    request: &Request,
    requested: RequestedGroup<'a>,
    found: &'a GroupOffsets,
    refused: &mut impl Iterator<Item = ErrorCode>,
) -> GroupRow<'a> {
    let mut answered = found.topics.iter();
    let (error, version) = (found.error, request.version);
    let mut row = GroupRow {
        group: requested.group,
        error,
        topics: Vec::new(),
    };
    let Some(topics) = requested.topics else {
        for (name, partitions) in
            answered.filter(|it| core.access(request).sees(ResourceType::Topic, &it.0))
        {
            let entry = core.table.by_name(name);
            if version < TOPIC_ID_FROM || entry.is_some() {
                row.topics.push(TopicRow {
                    name,
                    id: entry.map_or(TopicId::ZERO, |entry| entry.id),
                    partitions: partitions.clone(),
                });
            }
        }
        return row;
    };
    for (name, id, partitions) in topics {
        let code = refused.next().expect("each topic was looked at");
        let partitions = match (error, code) {
            (ErrorCode::None, ErrorCode::None) => match answered.next() {
                Some((_, partitions)) => partitions.clone(),
                None => failed(partitions, ErrorCode::UnknownServerError),
            },
            (ErrorCode::None, code) => failed(partitions, code),
            // The oldest version has no other place for it.
            (error, _) if version < GROUP_ERROR_FROM => failed(partitions, error),
            _ => continue,
        };
        row.topics.push(TopicRow {
            name,
            id,
            partitions,
        });
    }
    row
}

fn encode_group(group: &GroupRow<'_>, version: i16, bytes: &mut Vec<u8>) -> Encoded {
    let partitions: Vec<Vec<OffsetFetchResponsePartition<'_>>> = group
        .topics
        .iter()
        .map(|topic| {
            let rows = topic.partitions.iter();
            rows.map(|row| OffsetFetchResponsePartition {
                partition_index: row.committed.partition,
                committed_offset: offset_of(row),
                committed_leader_epoch: row.committed.leader_epoch,
                metadata: Some(&row.committed.metadata),
                error_code: as_code(row.error),
            })
            .collect()
        })
        .collect();
    let topics: Vec<OffsetFetchResponseTopic<'_>> = group
        .topics
        .iter()
        .zip(&partitions)
        .map(|(topic, partitions)| OffsetFetchResponseTopic {
            name: topic.name,
            partitions: Array::from(partitions),
        })
        .collect();
    let response = OffsetFetchResponse {
        topics: Array::from(&topics),
        error_code: as_code(group.error),
        ..Default::default()
    };
    response.encode(version, bytes)
}

fn encode_groups(groups: &[GroupRow<'_>], version: i16, bytes: &mut Vec<u8>) -> Encoded {
    let partitions: Vec<Vec<Vec<OffsetFetchResponsePartitions<'_>>>> = groups
        .iter()
        .map(|group| group.topics.iter().map(partitions_of).collect())
        .collect();
    let topics: Vec<Vec<OffsetFetchResponseTopics<'_>>> = groups
        .iter()
        .zip(&partitions)
        .map(|(group, partitions)| {
            let rows = group.topics.iter().zip(partitions);
            rows.map(|(topic, partitions)| OffsetFetchResponseTopics {
                name: topic.name,
                topic_id: topic.id,
                partitions: Array::from(partitions),
            })
            .collect()
        })
        .collect();
    let groups: Vec<OffsetFetchResponseGroup<'_>> = groups
        .iter()
        .zip(&topics)
        .map(|(group, topics)| OffsetFetchResponseGroup {
            group_id: group.group,
            topics: Array::from(topics),
            error_code: as_code(group.error),
        })
        .collect();
    let response = OffsetFetchResponse {
        groups: Array::from(&groups),
        ..Default::default()
    };
    response.encode(version, bytes)
}

/// Other clients ignore the offset beside an error. If librdkafka's assignment has changed since its
/// request, it uses the offset beside UNSTABLE_OFFSET_COMMIT. Kafka's -1 would make it apply
/// `auto.offset.reset`, and repeat or skip records.
fn offset_of(row: &FetchedOffset) -> i64 {
    if row.error == ErrorCode::UnstableOffsetCommit && !mutant("T42") {
        OFFSET_STORED
    } else {
        row.committed.offset
    }
}

fn partitions_of<'a>(topic: &'a TopicRow<'_>) -> Vec<OffsetFetchResponsePartitions<'a>> {
    let rows = topic.partitions.iter();
    rows.map(|row| OffsetFetchResponsePartitions {
        partition_index: row.committed.partition,
        committed_offset: offset_of(row),
        committed_leader_epoch: row.committed.leader_epoch,
        metadata: Some(&row.committed.metadata),
        error_code: as_code(row.error),
    })
    .collect()
}
