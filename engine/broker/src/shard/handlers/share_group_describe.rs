//! ShareGroupDescribe (key 77): share groups with their members.

use bumpalo::Bump;
use highwater_groups::{DescribedConsumer, GroupKind};
use highwater_wire::Array;
use highwater_wire::share_group_describe as wire;

use super::group_descriptions::{GroupRow, Layout, describe_each};
use super::group_members::visible;
use super::{Handled, list};
use crate::base::request::{Arrived, Request};
use crate::core::access::Access;
use crate::core::{Core, Encoded};
use crate::parts::context::Context;
use crate::parts::long_responses::{Slice, encode_row};
use crate::shard::Owners;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(wire::ShareGroupDescribeRequest::parse)?;
    let includes_operations = decoded.include_authorized_operations;
    describe_each::<ShareGroups>(cx, arrived, decoded.group_ids, includes_operations)
}

struct ShareGroups;

impl Layout for ShareGroups {
    const KIND: GroupKind = GroupKind::Share;

    fn encode_member(
        core: &Core,
        request: &Request,
        _: &GroupRow,
        described: &DescribedConsumer,
        members: &mut Slice,
    ) -> Encoded {
        let access = core.access(request);
        members.push(request, &member(access, &Bump::new(), described))
    }

    fn encode_group(
        request: &Request,
        row: &GroupRow,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let members = vec![wire::Member::default(); count];
        let group = match &row.group {
            Ok(group) => wire::DescribedGroup {
                group_id: &row.id,
                group_state: group.state,
                group_epoch: group.epoch,
                assignment_epoch: group.assignment_epoch,
                assignor_name: group.assignor,
                members: Array::from(&members),
                authorized_operations: row.authorized_operations,
                ..Default::default()
            },
            Err(rejection) => wire::DescribedGroup {
                group_id: &row.id,
                error_code: rejection.code.code(),
                error_message: Some(&rejection.message),
                ..Default::default()
            },
        };
        encode_row(request, &group, bytes)
    }

    fn encode_response(request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let rows = vec![wire::DescribedGroup::default(); count];
        let response = wire::ShareGroupDescribeResponse {
            groups: Array::from(&rows),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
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
        subscribed_topic_names: list(arena, it.subscription.topics.iter().map(String::as_str)),
        assignment: assignment(&it.assigned),
    }
}
