//! What ConsumerGroupDescribe, ShareGroupDescribe and StreamsGroupDescribe have in common.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_groups::{DescribedConsumer, DescribedConsumerGroup, GroupKind, Rejection, Topology};
use highwater_security::acl::ResourceType;
use highwater_wire::Array;

use super::authorized_operations::if_requested;
use super::{Context, Encoded, Handled, check_entries};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::Access;
use crate::parts::coordinators::groups::ask;
use crate::parts::long_responses::Slice;
use crate::parts::long_responses::inquiries::{Inquiry, Part, Response};
use crate::parts::long_responses::names::Names;

/// The memory of a member, and of each of its topics and partitions.
const MEMBER_BYTES: usize = 512;
const ENTRY_BYTES: usize = 32;

/// A group of the response, without its members.
pub(super) struct GroupRow {
    pub id: String,
    pub group: Result<DescribedConsumerGroup, Rejection>,
    pub authorized_operations: i32,
}

/// The response of one of these APIs.
pub(super) trait Layout: Send + 'static {
    const KIND: GroupKind;

    fn encode_member(
        core: &Core,
        request: &Request,
        row: &GroupRow,
        member: &DescribedConsumer,
        members: &mut Slice,
    ) -> Encoded;

    /// Encodes a group with `count` default members.
    fn encode_group(
        request: &Request,
        row: &GroupRow,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded;

    /// Encodes the response with `count` default groups.
    fn encode_response(request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded;
}

struct Descriptions<L> {
    ids: Names,
    includes_operations: bool,
    layout: PhantomData<L>,
}

/// Describes each group once.
pub(super) fn describe_each<L: Layout>(
    cx: &mut Context<'_>,
    arrived: &Arrived<'_>,
    ids: Array<'_, &str>,
    includes_operations: bool,
) -> Handled {
    check_entries([ids.len()])?;
    let descriptions = Descriptions::<L> {
        ids: Names::sorted(ids),
        includes_operations,
        layout: PhantomData,
    };
    cx.inquire(arrived.request, descriptions);
    Ok(())
}

fn check_topics(access: Access<'_>, group: &DescribedConsumerGroup) -> Result<(), Rejection> {
    // Members with equal subscriptions share one.
    let mut checked = BTreeSet::new();
    let subscriptions = group.members.iter().map(|it| &it.subscription);
    let distinct = subscriptions.filter(|it| checked.insert(Arc::as_ptr(it)));

    let subscribed = distinct.flat_map(|it| &it.topics).map(String::as_str);
    let mut topics = subscribed.chain(group.topology.iter().flat_map(Topology::topics));
    if topics.all(|it| access.sees(ResourceType::Topic, it)) {
        return Ok(());
    }
    Err(Rejection::new(
        ErrorCode::TopicAuthorizationFailed,
        "the group reads a topic that you may not describe",
    ))
}

impl<L: Layout> Inquiry for Descriptions<L> {
    type Ask = ask::DescribeConsumers;
    type Key = String;
    type Row = GroupRow;
    type Item = DescribedConsumer;

    fn parts_left(&self) -> usize {
        self.ids.left()
    }

    fn next_parts(&mut self, _: &Core, _: &Request, count: usize) -> Vec<Part<Self>> {
        let ids = self.ids.take(count).into_iter();
        ids.map(|id| (id.clone(), None, ask::DescribeConsumers(id, L::KIND)))
            .collect()
    }

    fn receive(
        &mut self,
        core: &Core,
        request: &Request,
        id: String,
        group: Response<Self>,
    ) -> (GroupRow, Vec<DescribedConsumer>) {
        let access = core.access(request);
        let mut group = group.and_then(|it| check_topics(access, &it).map(|()| it));
        let members = group.as_mut().map(|it| std::mem::take(&mut it.members));
        let members = members.unwrap_or_default();

        let is_requested = self.includes_operations && group.is_ok();
        let row = GroupRow {
            authorized_operations: if_requested(is_requested, access, ResourceType::Group, &id),
            id,
            group,
        };
        (row, members)
    }

    fn item_bytes(member: &DescribedConsumer) -> usize {
        let partitions = member.assigned.len() + member.target.len();
        MEMBER_BYTES + (member.subscription.topics.len() + partitions) * ENTRY_BYTES
    }

    fn encode_item(
        core: &Core,
        request: &Request,
        row: &GroupRow,
        member: &DescribedConsumer,
        members: &mut Slice,
    ) -> Encoded {
        L::encode_member(core, request, row, member, members)
    }

    fn encode_row(
        &self,
        _: &Core,
        request: &Request,
        row: &GroupRow,
        members: Slice,
        rows: &mut Slice,
    ) -> Encoded {
        rows.push_around(request, members, |count, bytes| {
            L::encode_group(request, row, count, bytes)
        })
    }

    fn encode_response(&self, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        L::encode_response(request, count, bytes)
    }
}
