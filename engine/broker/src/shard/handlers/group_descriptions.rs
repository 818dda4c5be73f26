//! The handler of ConsumerGroupDescribe, ShareGroupDescribe and StreamsGroupDescribe. The file of each API
//! calls [`describe_handler`] with the fields that only its kind of group has.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_groups::{DescribedConsumer, DescribedConsumerGroup, GroupKind, Rejection, Topology};
use highwater_security::acl::ResourceType;
use highwater_wire::Array;

use super::authorized_operations::if_requested;
use super::{Context, Encoded, Handled};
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

/// Defines `handle` and the [`Layout`] of one API. It is a macro because each schema generates its own
/// types for the same fields.
///
/// `$group` and `$member` return a `DescribedGroup` and a `Member` of the module `$wire`, with the fields
/// of this kind only.
macro_rules! describe_handler {
    ($kind:ident, $wire:ident::{$request:ident, $response:ident}, $group:ident, $member:ident) => {
        pub(super) use handler::handle;

        mod handler {
            use bumpalo::Bump;
            use highwater_groups::{DescribedConsumer, GroupKind};
            use highwater_wire::Array;

            use super::$wire;
            use crate::base::request::{Arrived, Request};
            use crate::core::{Core, Encoded};
            use crate::parts::long_responses::{Slice, encode_row};
            use crate::shard::handlers::group_descriptions::{GroupRow, Layout, describe_each};
            use crate::shard::handlers::{Context, Handled, Owners};

            pub fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
                let decoded = arrived.decode($wire::$request::parse)?;
                let includes_operations = decoded.include_authorized_operations;
                describe_each::<Schema>(cx, arrived, decoded.group_ids, includes_operations)
            }

            struct Schema;

            impl Layout for Schema {
                const KIND: GroupKind = GroupKind::$kind;

                fn encode_member(
                    core: &Core,
                    request: &Request,
                    row: &GroupRow,
                    member: &DescribedConsumer,
                    members: &mut Slice,
                ) -> Encoded {
                    let arena = &Bump::new();
                    let member = $wire::Member {
                        member_id: &member.member,
                        rack_id: member.rack.as_deref(),
                        member_epoch: member.epoch,
                        client_id: &member.client_id,
                        client_host: &member.client_host,
                        ..super::$member(core.access(request), arena, row, member)
                    };
                    members.push(request, &member)
                }

                fn encode_group(
                    request: &Request,
                    row: &GroupRow,
                    count: usize,
                    bytes: &mut Vec<u8>,
                ) -> Encoded {
                    let arena = &Bump::new();
                    let members = vec![$wire::Member::default(); count];
                    let group = match &row.group {
                        Ok(group) => $wire::DescribedGroup {
                            group_id: &row.id,
                            group_state: group.state,
                            group_epoch: group.epoch,
                            assignment_epoch: group.assignment_epoch,
                            members: Array::from(&members),
                            authorized_operations: row.authorized_operations,
                            ..super::$group(arena, group)
                        },
                        Err(rejection) => $wire::DescribedGroup {
                            group_id: &row.id,
                            error_code: rejection.code.code(),
                            error_message: Some(&rejection.message),
                            ..Default::default()
                        },
                    };
                    encode_row(request, &group, bytes)
                }

                fn encode_response(
                    request: &Request,
                    count: usize,
                    bytes: &mut Vec<u8>,
                ) -> Encoded {
                    let rows = vec![$wire::DescribedGroup::default(); count];
                    let response = $wire::$response {
                        groups: Array::from(&rows),
                        ..Default::default()
                    };
                    response.encode(request.version, bytes)
                }
            }
        }
    };
}
pub(super) use describe_handler;

/// The `Assignment` of the module `$wire`, with the known topics that the client may describe.
macro_rules! described_assignment {
    ($wire:ident, $access:expr, $arena:expr, $partitions:expr) => {{
        let topics = super::group_members::visible($access, $arena, $partitions);
        let rows = topics.filter_map(|(topic_id, name, partitions)| {
            Some($wire::TopicPartitions {
                topic_id,
                topic_name: name?,
                partitions,
            })
        });
        $wire::Assignment {
            topic_partitions: super::list($arena, rows),
        }
    }};
}
pub(super) use described_assignment;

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
