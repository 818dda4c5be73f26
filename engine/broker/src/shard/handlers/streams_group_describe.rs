//! StreamsGroupDescribe (key 89): Streams groups with their topologies and members.

use bumpalo::Bump;
use highwater_groups::{DescribedConsumer, DescribedConsumerGroup, ManagedTopic, Topology};
use highwater_wire::streams_group_describe as wire;

use super::group_descriptions::{GroupRow, describe_handler};
use super::list;
use crate::core::access::Access;

describe_handler!(
    Streams,
    wire::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse},
    group,
    member
);

fn group<'a>(arena: &'a Bump, group: &'a DescribedConsumerGroup) -> wire::DescribedGroup<'a> {
    wire::DescribedGroup {
        topology: group.topology.as_ref().map(|it| topology(arena, it)),
        ..Default::default()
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
    _: Access<'a>,
    arena: &'a Bump,
    group: &GroupRow,
    it: &'a DescribedConsumer,
) -> wire::Member<'a> {
    let topology = group
        .group
        .as_ref()
        .ok()
        .and_then(|it| it.topology.as_ref());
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
