//! ShareGroupDescribe (key 77): share groups with their members.

use bumpalo::Bump;
use highwater_groups::{DescribedConsumer, GroupKind};
use highwater_security::acl::ResourceType;
use highwater_wire::share_group_describe as wire;

use super::authorized_operations::if_requested;
use super::group_members::{describe_each, described, visible};
use super::{Handled, list};
use crate::base::request::Arrived;
use crate::core::access::Access;
use crate::core::{Encoded, Respond};
use crate::parts::context::Context;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::Responses;
use crate::shard::Owners;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(wire::ShareGroupDescribeRequest::parse)?;
    describe_each(cx, arrived, decoded.group_ids, GroupKind::Share, encode)
}

fn encode(to: Respond<'_>, replies: &Responses<ask::DescribeConsumers>) -> Encoded {
    let decoded = to.held.decode(wire::ShareGroupDescribeRequest::parse);
    let access = to.core.access(&to.held.request);
    let arena = &Bump::new();
    let groups =
        described(access, decoded.group_ids, replies).map(|(group_id, result)| match result {
            Ok(group) => wire::DescribedGroup {
                group_id,
                group_state: group.state,
                group_epoch: group.epoch,
                assignment_epoch: group.assignment_epoch,
                assignor_name: group.assignor,
                members: list(
                    arena,
                    group.members.iter().map(|it| member(access, arena, it)),
                ),
                authorized_operations: if_requested(
                    decoded.include_authorized_operations,
                    access,
                    ResourceType::Group,
                    group_id,
                ),
                ..Default::default()
            },
            Err((code, message)) => wire::DescribedGroup {
                group_id,
                error_code: code.code(),
                error_message: Some(message),
                ..Default::default()
            },
        });
    let response = wire::ShareGroupDescribeResponse {
        groups: list(arena, groups),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

fn member<'a>(access: Access<'a>, arena: &'a Bump, it: &'a DescribedConsumer) -> wire::Member<'a> {
    let assignment = |all| {
        let rows = visible(access, arena, all).filter_map(|(topic_id, name, partitions)| {
            Some(wire::TopicPartitions {
                topic_id,
                topic_name: name?,
                partitions,
            })
        });
        wire::Assignment {
            topic_partitions: list(arena, rows),
        }
    };
    wire::Member {
        member_id: &it.member,
        rack_id: it.rack.as_deref(),
        member_epoch: it.epoch,
        client_id: &it.client_id,
        client_host: &it.client_host,
        subscribed_topic_names: list(arena, it.topics.iter().map(String::as_str)),
        assignment: assignment(&it.assigned),
    }
}
