//! ConsumerGroupDescribe (key 69): groups of KIP-848 with their members.

use bumpalo::Bump;
use highwater_groups::{DescribedConsumer, DescribedConsumerGroup};
use highwater_wire::consumer_group_describe as wire;

use super::group_descriptions::{GroupRow, describe_handler, described_assignment};
use super::list;
use crate::core::access::Access;

describe_handler!(
    Consumer,
    wire::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse},
    group,
    member
);

fn group<'a>(_: &'a Bump, group: &'a DescribedConsumerGroup) -> wire::DescribedGroup<'a> {
    wire::DescribedGroup {
        assignor_name: group.assignor,
        ..Default::default()
    }
}

fn member<'a>(
    access: Access<'a>,
    arena: &'a Bump,
    _: &GroupRow,
    member: &'a DescribedConsumer,
) -> wire::Member<'a> {
    let topics = member.subscription.topics.iter().map(String::as_str);
    wire::Member {
        subscribed_topic_names: list(arena, topics),
        assignment: described_assignment!(wire, access, arena, &member.assigned),
        target_assignment: described_assignment!(wire, access, arena, &member.target),
        instance_id: member.instance.as_deref(),
        subscribed_topic_regex: Some(&member.subscription.pattern),
        member_type: i8::from(!member.is_classic),
        ..Default::default()
    }
}
