//! StreamsGroupDescribe (key 89): Streams groups with their topologies and members.

use bumpalo::Bump;
use highwater_groups::{DescribedConsumer, GroupKind, ManagedTopic, Topology};
use highwater_wire::Array;
use highwater_wire::streams_group_describe as wire;

use super::group_descriptions::{GroupRow, Layout, describe_each};
use super::{Handled, list};
use crate::base::request::{Arrived, Request};
use crate::core::{Core, Encoded};
use crate::parts::context::Context;
use crate::parts::long_responses::{Slice, encode_row};
use crate::shard::Owners;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(wire::StreamsGroupDescribeRequest::parse)?;
    let includes_operations = decoded.include_authorized_operations;
    describe_each::<StreamsGroups>(cx, arrived, decoded.group_ids, includes_operations)
}

struct StreamsGroups;

impl Layout for StreamsGroups {
    const KIND: GroupKind = GroupKind::Streams;

    fn encode_member(
        _: &Core,
        request: &Request,
        row: &GroupRow,
        described: &DescribedConsumer,
        members: &mut Slice,
    ) -> Encoded {
        let topology = row.group.as_ref().ok().and_then(|it| it.topology.as_ref());
        members.push(request, &member(topology, &Bump::new(), described))
    }

    fn encode_group(
        request: &Request,
        row: &GroupRow,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let arena = &Bump::new();
        let members = vec![wire::Member::default(); count];
        let group = match &row.group {
            Ok(group) => wire::DescribedGroup {
                group_id: &row.id,
                group_state: group.state,
                group_epoch: group.epoch,
                assignment_epoch: group.assignment_epoch,
                topology: group.topology.as_ref().map(|it| topology(arena, it)),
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
        let response = wire::StreamsGroupDescribeResponse {
            groups: Array::from(&rows),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}

fn topology<'a>(arena: &'a Bump, it: &'a Topology) -> wire::Topology<'a> {
    let topic = |it: &'a ManagedTopic| wire::TopicInfo {
        name: &it.name,
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        topic_configs: list(
            arena,
            it.configs
                .iter()
                .map(|(key, value)| wire::KeyValue { key, value }),
        ),
    };
    let parts = it.subtopologies.iter().map(|it| wire::Subtopology {
        subtopology_id: &it.id,
        source_topics: list(arena, it.sources.iter().map(String::as_str)),
        repartition_sink_topics: list(arena, it.repartition_sinks.iter().map(String::as_str)),
        state_changelog_topics: list(arena, it.changelogs.iter().map(topic)),
        repartition_source_topics: list(arena, it.repartition_sources.iter().map(topic)),
    });
    wire::Topology {
        epoch: it.epoch,
        subtopologies: Some(list(arena, parts)),
    }
}

fn member<'a>(
    topology: Option<&Topology>,
    arena: &'a Bump,
    it: &'a DescribedConsumer,
) -> wire::Member<'a> {
    let row = |(id, numbers): (String, Vec<i32>)| wire::TaskIds {
        subtopology_id: arena.alloc_str(&id),
        partitions: list(arena, numbers),
    };
    let assignment = |tasks| {
        let lists = topology.map(|it| it.lists(tasks)).unwrap_or_default();
        wire::Assignment {
            active_tasks: list(arena, lists.active.into_iter().map(row)),
            standby_tasks: list(arena, lists.standby.into_iter().map(row)),
            ..Default::default()
        }
    };
    let mut member = wire::Member {
        member_id: &it.member,
        rack_id: it.rack.as_deref(),
        member_epoch: it.epoch,
        client_id: &it.client_id,
        client_host: &it.client_host,
        assignment: assignment(&it.assigned),
        target_assignment: assignment(&it.target),
        ..Default::default()
    };
    if let Some(process) = &it.process {
        member.topology_epoch = process.topology_epoch;
        member.process_id = &process.id;
        member.user_endpoint = process.endpoint.as_ref().map(|it| wire::Endpoint {
            host: &it.host,
            port: it.port,
        });
        member.client_tags = list(
            arena,
            process
                .tags
                .iter()
                .map(|(key, value)| wire::KeyValue { key, value }),
        );
    }
    member
}
