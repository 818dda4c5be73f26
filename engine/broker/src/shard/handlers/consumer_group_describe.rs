//! ConsumerGroupDescribe (key 69): groups of KIP-848 with their members, each group once.

use std::collections::BTreeSet;

use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{DescribedConsumer, by_topic};
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
    Member, TargetAssignment, TargetTopicPartitions, TopicPartitions,
};

use super::authorized_operations::if_requested;
use super::{Context, Encoded, Handled, Owners, Respond, check_entries};
use crate::base::request::Arrived;
use crate::core::Core;
use crate::core::access::Access;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ConsumerGroupDescribeRequest::parse)?;
    check_entries([decoded.group_ids.len()])?;
    let parts: Vec<_> = BTreeSet::from_iter(decoded.group_ids)
        .into_iter()
        .map(|id| ask::DescribeConsumers(id.to_owned()))
        .collect();
    cx.ask(ClientRequest::new(arrived.hold(), encode), parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::DescribeConsumers>) -> Encoded {
    let decoded = to.held.decode(ConsumerGroupDescribeRequest::parse);
    let access = to.core.access(&to.held.request);
    let code = ErrorCode::TopicAuthorizationFailed;
    let is_visible = |member: &DescribedConsumer| {
        member
            .topics
            .iter()
            .all(|it| access.sees(ResourceType::Topic, it))
    };
    let results = Vec::from_iter(replies.iter().map(|result| match result {
        Ok(group) if group.members.iter().all(is_visible) => Ok(group),
        Ok(_) => Err((code, "the group reads a topic that you may not describe")),
        Err(it) => Err((it.code, &it.message[..])),
    }));
    let all = || results.iter().flatten().flat_map(|it| &it.members);
    let lists = Vec::from_iter(all().map(|it| [by_topic(&it.assigned), by_topic(&it.target)]));
    let rows = Vec::from_iter(
        all()
            .zip(&lists)
            .map(|(it, lists)| Rows::of(to.core, access, it, lists)),
    );
    let members = Vec::from_iter(all().zip(&rows).map(|(it, rows)| rows.member(it)));
    let mut members = &members[..];
    let groups: Vec<_> = BTreeSet::from_iter(decoded.group_ids)
        .into_iter()
        .zip(&results)
        .map(|(group_id, result)| match result {
            Ok(it) => DescribedGroup {
                group_id,
                group_state: it.state,
                group_epoch: it.epoch,
                assignment_epoch: it.assignment_epoch,
                assignor_name: it.assignor,
                members: members
                    .split_off(..it.members.len())
                    .unwrap_or_default()
                    .into(),
                authorized_operations: if_requested(
                    decoded.include_authorized_operations,
                    access,
                    ResourceType::Group,
                    group_id,
                ),
                ..Default::default()
            },
            Err(it) => DescribedGroup {
                group_id,
                error_code: it.0.code(),
                error_message: Some(it.1),
                ..Default::default()
            },
        })
        .collect();
    let response = ConsumerGroupDescribeResponse {
        groups: Array::from(&groups),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

/// The arrays of one member.
struct Rows<'a> {
    topics: Vec<&'a str>,
    assigned: Vec<TopicPartitions<'a>>,
    target: Vec<TargetTopicPartitions<'a>>,
}

impl<'a> Rows<'a> {
    fn of(
        core: &'a Core,
        access: Access<'_>,
        member: &'a DescribedConsumer,
        lists: &'a [Vec<(TopicId, Vec<i32>)>; 2],
    ) -> Rows<'a> {
        let [assigned, target] = lists.each_ref().map(|list| {
            list.iter().filter_map(|(id, numbers)| {
                Some((
                    *id,
                    &*core
                        .image
                        .topic(*id)
                        .filter(|it| access.sees(ResourceType::Topic, &it.name))?
                        .name,
                    Array::from(numbers),
                ))
            })
        });
        Rows {
            topics: member.topics.iter().map(String::as_str).collect(),
            assigned: assigned
                .map(|(topic_id, topic_name, partitions)| TopicPartitions {
                    topic_id,
                    topic_name,
                    partitions,
                })
                .collect(),
            target: target
                .map(|(topic_id, topic_name, partitions)| TargetTopicPartitions {
                    topic_id,
                    topic_name,
                    partitions,
                })
                .collect(),
        }
    }

    fn member(&'a self, it: &'a DescribedConsumer) -> Member<'a> {
        Member {
            member_id: &it.member,
            instance_id: it.instance.as_deref(),
            rack_id: it.rack.as_deref(),
            member_epoch: it.epoch,
            client_id: &it.client_id,
            client_host: &it.client_host,
            subscribed_topic_names: Array::from(&self.topics),
            subscribed_topic_regex: Some(&it.pattern),
            assignment: Assignment {
                topic_partitions: Array::from(&self.assigned),
            },
            target_assignment: TargetAssignment {
                topic_partitions: Array::from(&self.target),
            },
            member_type: i8::from(!it.is_classic),
        }
    }
}
