//! DescribeShareGroupOffsets (key 90), AlterShareGroupOffsets (91) and DeleteShareGroupOffsets (92).

use std::collections::{BTreeMap, BTreeSet};

use bumpalo::Bump;
use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{ShareCommand, ShareStates};
use highwater_security::acl::{Operation, ResourceType};
use highwater_wire::{
    alter_share_group_offsets as alter, delete_share_group_offsets as delete,
    describe_share_group_offsets as describe,
};
use serde_json::json;

use super::{Handled, answer_of, list};
use crate::base::message::Message;
use crate::base::request::Arrived;
use crate::core::access::Access;
use crate::core::audit::ChangeLog;
use crate::core::gather::Finish;
use crate::core::{Encoded, Respond};
use crate::parts::context::Context;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};
use crate::parts::queues::mail::{LogEnds, Measured, QueueMail};
use crate::shard::Owners;
use crate::shard::handlers::group_members::visible;

fn message(code: ErrorCode) -> Option<&'static str> {
    (code != ErrorCode::None).then(|| code.message())
}

fn code_of<T>(result: &Result<T, ErrorCode>) -> ErrorCode {
    *result.as_ref().err().unwrap_or(&ErrorCode::None)
}

fn id_of(access: Access<'_>, name: &str) -> TopicId {
    access.topic(name).map_or(TopicId::ZERO, |it| it.id)
}

/// Each group once.
fn named<'a>(
    decoded: &describe::DescribeShareGroupOffsetsRequest<'a>,
) -> impl Iterator<Item = describe::RequestGroup<'a>> + use<'a> {
    let mut seen = BTreeSet::new();
    decoded
        .groups
        .iter()
        .filter(move |it| seen.insert(it.group_id))
}

pub(super) fn handle_describe(
    cx: &mut Context<'_>,
    _: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(describe::DescribeShareGroupOffsetsRequest::parse)?;
    let measure: Finish<_> = Box::new(|core, out, held, replies: Responses<ask::Share>| {
        let partitions =
            BTreeSet::from_iter(replies.iter().flatten().flat_map(|it| it.keys().copied()));
        let known = partitions
            .into_iter()
            .filter(|(topic, _)| core.image.topic(*topic).is_some())
            .collect();
        let finish: Measured = Box::new(move |core, out, ends| {
            held.respond(core, out, encode_describe, &(replies, ends))
        });
        out.mail(
            core.id,
            Message::Queue(Box::new(QueueMail::Measure(known, finish))),
        );
    });
    cx.ask(
        ClientRequest::then(arrived.hold(), measure),
        named(&decoded).map(|it| ask::Share(it.group_id.into(), ShareCommand::Describe)),
    );
    Ok(())
}

fn describe_topic<'a>(
    access: Access<'_>,
    arena: &'a Bump,
    topic: describe::RequestTopic<'a>,
    states: &ShareStates,
    ends: &LogEnds,
) -> describe::ResponseTopic<'a> {
    let topic_id = id_of(access, topic.topic_name);
    let code = code_of(&access.to(ResourceType::Topic, topic.topic_name));
    let rows = topic.partitions.iter().map(|partition_index| {
        let row = describe::ResponsePartition {
            partition_index,
            start_offset: -1,
            error_code: code.code(),
            error_message: message(code),
            ..Default::default()
        };
        let partition = (topic_id, partition_index);
        states
            .get(&partition)
            .filter(|it| it.start >= 0)
            .map_or(row, |it| describe::ResponsePartition {
                start_offset: it.start,
                leader_epoch: it.leader_epoch,
                lag: ends.get(&partition).map_or(-1, |end| it.lag(*end)),
                in_flight: it.in_flight,
                redeliveries: it.redeliveries,
                archived: it.archived,
                removed: it.removed,
                is_local: it.is_local()
                    && access.core.image.mirrors.active(topic.topic_name).is_some(),
                ..row
            })
    });
    describe::ResponseTopic {
        topic_name: topic.topic_name,
        topic_id,
        partitions: list(arena, rows),
    }
}

fn encode_describe(to: Respond<'_>, (replies, ends): &(Responses<ask::Share>, LogEnds)) -> Encoded {
    let decoded = to
        .held
        .decode(describe::DescribeShareGroupOffsetsRequest::parse);
    let access = to.core.access(&to.held.request);
    let arena = &Bump::new();
    let none = ShareStates::new();
    let groups = named(&decoded).zip(replies.iter()).map(|(it, result)| {
        let group = describe::ResponseGroup {
            group_id: it.group_id,
            ..Default::default()
        };
        let states = match result {
            Ok(states) => states,
            Err(ErrorCode::GroupIdNotFound) => &none,
            Err(code) => {
                return describe::ResponseGroup {
                    error_code: code.code(),
                    error_message: message(*code),
                    ..group
                };
            }
        };
        let topics = it.topics.unwrap_or_else(|| {
            let all = visible(access, arena, &states.keys().copied().collect());
            list(
                arena,
                all.filter_map(|(_, name, partitions)| {
                    Some(describe::RequestTopic {
                        topic_name: name?,
                        partitions,
                    })
                }),
            )
        });
        describe::ResponseGroup {
            topics: list(
                arena,
                topics
                    .iter()
                    .map(|it| describe_topic(access, arena, it, states, ends)),
            ),
            ..group
        }
    });
    let response = describe::DescribeShareGroupOffsetsResponse {
        groups: list(arena, groups),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

pub(super) fn handle_alter(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(alter::AlterShareGroupOffsetsRequest::parse)?;
    let group = decoded.group_id;
    let access = cx.core.access(&arrived.request);
    let denial = access.denial(Operation::Read, ResourceType::Group, group);
    let mut request = ClientRequest::new(arrived.hold(), encode_alter);
    let mut log = ChangeLog::of(access);
    let mut offsets = Vec::new();
    for topic in decoded.topics {
        let name = topic.topic_name;
        let entry = super::mirrors::topic_unless_late(access, name);
        for alter::RequestPartition {
            partition_index: number,
            start_offset: offset,
        } in topic.partitions
        {
            let id = entry.and_then(|it| {
                it.has_partition(number)
                    .then_some(it.id)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)
            });
            log.add(
                denial.or(id.err()),
                || json!({"group": group, "topic": name, "partition": number, "offset": offset}),
            );
            request.refused.push(code_of(&id));
            offsets.extend(id.map(|id| ((id, number), offset)));
        }
    }
    log.finish();

    let origins = decoded
        .topics
        .iter()
        .map(|it| super::mirrors::origin(access, it.topic_name));
    let reset = ShareCommand::Reset(
        BTreeMap::from_iter(offsets),
        origins.max().unwrap_or_default(),
    );
    cx.ask(request, [ask::Share(group.into(), reset)]);
    Ok(())
}

fn encode_alter(to: Respond<'_>, replies: &Responses<ask::Share>) -> Encoded {
    let decoded = to.held.decode(alter::AlterShareGroupOffsetsRequest::parse);
    let access = to.core.access(&to.held.request);
    let arena = &Bump::new();
    let code = code_of(answer_of(replies));
    let mut codes = replies.refused.iter();
    let topics = decoded
        .topics
        .iter()
        .filter(|_| code == ErrorCode::None)
        .map(|topic| {
            let rows = topic.partitions.iter().zip(&mut codes).map(|(it, code)| {
                alter::ResponsePartition {
                    partition_index: it.partition_index,
                    error_code: code.code(),
                    error_message: message(*code),
                }
            });
            alter::ResponseTopic {
                topic_name: topic.topic_name,
                topic_id: id_of(access, topic.topic_name),
                partitions: list(arena, rows),
            }
        });
    let response = alter::AlterShareGroupOffsetsResponse {
        error_code: code.code(),
        error_message: message(code),
        responses: list(arena, topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

pub(super) fn handle_delete(
    cx: &mut Context<'_>,
    _: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(delete::DeleteShareGroupOffsetsRequest::parse)?;
    let group = decoded.group_id;
    let access = cx.core.access(&arrived.request);
    let denial = access.denial(Operation::Delete, ResourceType::Group, group);
    let mut request = ClientRequest::new(arrived.hold(), encode_delete);
    let mut log = ChangeLog::of(access);
    let mut topics = BTreeSet::new();
    for topic in decoded.topics {
        let id = super::mirrors::topic_unless_late(access, topic.topic_name).map(|it| it.id);
        log.add(
            denial.or(id.err()),
            || json!({"group": group, "topic": topic.topic_name}),
        );
        request.refused.push(code_of(&id));
        topics.extend(id);
    }
    log.finish();
    cx.ask(
        request,
        [ask::Share(group.into(), ShareCommand::Delete(topics))],
    );
    Ok(())
}

fn encode_delete(to: Respond<'_>, replies: &Responses<ask::Share>) -> Encoded {
    let decoded = to
        .held
        .decode(delete::DeleteShareGroupOffsetsRequest::parse);
    let access = to.core.access(&to.held.request);
    let arena = &Bump::new();
    let result = answer_of(replies);
    let code = code_of(result);
    let deleted = BTreeSet::from_iter(
        result
            .iter()
            .flat_map(|it| it.keys())
            .map(|(topic, _)| *topic),
    );
    let topics = decoded
        .topics
        .iter()
        .zip(&replies.refused)
        .filter(|_| result.is_ok())
        .map(|(it, &code)| {
            let topic_id = id_of(access, it.topic_name);
            let (code, error_message) = if code == ErrorCode::None && !deleted.contains(&topic_id) {
                (
                    ErrorCode::UnknownTopicOrPartition,
                    Some("the group has no offsets of this topic"),
                )
            } else {
                (code, message(code))
            };
            delete::ResponseTopic {
                topic_name: it.topic_name,
                topic_id,
                error_code: code.code(),
                error_message,
            }
        });
    let response = delete::DeleteShareGroupOffsetsResponse {
        error_code: code.code(),
        error_message: message(code),
        responses: list(arena, topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
