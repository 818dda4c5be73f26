//! StreamsGroupHeartbeat (key 88): the membership of Streams groups (KIP-1071).

use std::sync::Arc;

use bumpalo::Bump;
use highwater_base::ErrorCode;
use highwater_groups::{
    ConsumerHeartbeat, Endpoint, Extension, GroupKind, Obstacle, Rejection, StreamsAnswer,
    StreamsHeartbeat, TaskLists, Topology,
};
use highwater_meta::config::group::{STANDBYS, STREAMS_DELAY};
use highwater_meta::image::{is_internal, is_topic_name};
use highwater_security::acl::ResourceType;
use highwater_wire::{Array, streams_group_heartbeat as wire};

use super::group_members::{
    Outcome, bounded, check_member, heartbeat_of, heartbeat_response, send_heartbeat,
};
use super::{Handled, list};
use crate::base::request::{Arrived, Request};
use crate::core::{Core, Encoded, Respond};
use crate::parts::context::Context;
use crate::shard::Owners;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(wire::StreamsGroupHeartbeatRequest::parse)?;
    let heartbeat = extension(cx.core, &arrived.request, &decoded).map(|it| ConsumerHeartbeat {
        extension: Extension::Streams(it),
        rebalance_timeout_ms: Some(decoded.rebalance_timeout_ms).filter(|ms| *ms >= 0),
        ..heartbeat_of(
            decoded.group_id,
            decoded.member_id,
            decoded.member_epoch,
            decoded.rack_id,
        )
    });
    send_heartbeat(cx, arrived, heartbeat, encode);
    Ok(())
}

fn extension(
    core: &Core,
    request: &Request,
    decoded: &wire::StreamsGroupHeartbeatRequest<'_>,
) -> Result<StreamsHeartbeat, Rejection> {
    check_member(core, request, decoded.group_id, GroupKind::Streams)?;
    let invalid = |why| Err(Rejection::new(ErrorCode::InvalidRequest, why));
    if decoded.instance_id.is_some() {
        return invalid("Streams groups have no static members; remove group.instance.id");
    }
    let entry =
        |it: wire::TaskIds<'_>| (it.subtopology_id.to_owned(), it.partitions.iter().collect());
    let owned = match (
        decoded.active_tasks,
        decoded.standby_tasks,
        decoded.warmup_tasks,
    ) {
        (None, None, None) => None,
        (Some(active), Some(standby), Some(warmup)) if warmup.is_empty() => Some(TaskLists {
            active: active.iter().map(entry).collect(),
            standby: standby.iter().map(entry).collect(),
        }),
        _ => return invalid("send all three lists of tasks or none; warmup_tasks must be empty"),
    };
    let flawed = |why| Rejection::new(ErrorCode::StreamsInvalidTopology, why);
    let topology = decoded
        .topology
        .map(Topology::read)
        .transpose()
        .map_err(flawed)?;
    for name in topology.iter().flat_map(Topology::topics) {
        if !is_topic_name(name) || is_internal(name) {
            return Err(flawed(format!(
                "the topology names {name:?}, which is internal or no topic name"
            )));
        }
        core.access(request).to(ResourceType::Topic, name)?;
    }
    let setting = |key| {
        core.image
            .group_number(&core.node.config, decoded.group_id, key)
    };
    Ok(StreamsHeartbeat {
        topology: topology.map(Arc::new),
        owned,
        process_id: decoded.process_id.map(String::from),
        endpoint: decoded.user_endpoint.map(|it| Endpoint {
            host: it.host.into(),
            port: it.port,
        }),
        tags: decoded.client_tags.map(|all| {
            all.iter()
                .map(|it| (it.key.into(), it.value.into()))
                .collect()
        }),
        endpoints_epoch: decoded.endpoint_information_epoch,
        shuts_down: decoded.shutdown_application,
        standbys: setting(&STANDBYS) as u16,
        initial_delay_ms: setting(&STREAMS_DELAY) as u64,
    })
}

fn add_tasks<'a>(
    response: &mut wire::StreamsGroupHeartbeatResponse<'a>,
    arena: &'a Bump,
    it: &'a StreamsAnswer,
) {
    type Row<'a> = (&'a String, &'a Vec<i32>);
    let task = |(id, numbers): Row<'a>| wire::TaskIds {
        subtopology_id: id,
        partitions: numbers.into(),
    };
    let topic = |(topic, numbers): Row<'a>| wire::TopicPartition {
        topic,
        partitions: numbers.into(),
    };
    if let Some(tasks) = &it.tasks {
        response.active_tasks = Some(list(arena, tasks.active.iter().map(task)));
        response.standby_tasks = Some(list(arena, tasks.standby.iter().map(task)));
        response.warmup_tasks = Some(Array::default());
    }
    let endpoint = |(at, lists): (&'a Endpoint, &'a TaskLists)| wire::EndpointToPartitions {
        user_endpoint: wire::Endpoint {
            host: &at.host,
            port: at.port,
        },
        active_partitions: list(arena, lists.active.iter().map(topic)),
        standby_partitions: list(arena, lists.standby.iter().map(topic)),
    };
    response.endpoint_information_epoch = it.endpoints_epoch;
    response.partitions_by_user_endpoint = it
        .endpoints
        .as_ref()
        .map(|all| list(arena, all.iter().map(endpoint)));
}

fn encode(to: Respond<'_>, outcome: &Outcome) -> Encoded {
    let arena = &Bump::new();
    let mut response = heartbeat_response!(wire::StreamsGroupHeartbeatResponse, outcome);
    let streams = outcome.as_ref().ok().and_then(|it| it.streams.as_ref());
    if let Some(streams) = streams {
        add_tasks(&mut response, arena, streams);
    }
    let failure = to
        .core
        .connections
        .get(to.held.request.connection)
        .and_then(|it| it.client.change_error.as_ref());
    let status = streams
        .into_iter()
        .flat_map(|it| &it.obstacles)
        .map(|(obstacle, why)| {
            let detail: &str =
                match failure.filter(|_| *obstacle == Obstacle::MissingInternalTopics) {
                    Some(failure) => {
                        arena.alloc_str(&format!("{why}; creating them has failed: {failure}"))
                    }
                    None => why,
                };
            wire::Status {
                status_code: *obstacle as i8,
                status_detail: bounded(detail),
            }
        });
    response.status = Some(list(arena, status));
    response.encode(to.version, to.bytes)
}
