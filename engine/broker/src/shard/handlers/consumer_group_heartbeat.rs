//! ConsumerGroupHeartbeat (key 68): all of the membership of KIP-848.

use bumpalo::Bump;
use highwater_groups::ConsumerHeartbeat;
use highwater_wire::consumer_group_heartbeat as wire;

use super::group_members::{Outcome, bounded, send_heartbeat, visible};
use super::{Handled, check_entries, list};
use crate::base::request::Arrived;
use crate::core::{Encoded, Respond};
use crate::parts::context::Context;
use crate::shard::Owners;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(wire::ConsumerGroupHeartbeatRequest::parse)?;
    let owned = decoded.topic_partitions;
    check_entries(
        owned
            .into_iter()
            .flatten()
            .map(|it| 1 + it.partitions.len())
            .chain(decoded.subscribed_topic_names.map(|it| it.len())),
    )?;
    let heartbeat = ConsumerHeartbeat {
        group: decoded.group_id.to_owned(),
        member: decoded.member_id.to_owned(),
        epoch: decoded.member_epoch,
        rack: decoded.rack_id.map(String::from),
        topics: decoded
            .subscribed_topic_names
            .map(|it| it.iter().map(String::from).collect()),
        rebalance_timeout_ms: Some(decoded.rebalance_timeout_ms).filter(|ms| *ms >= 0),
        instance: decoded.instance_id.map(String::from),
        pattern: decoded.subscribed_topic_regex.map(String::from),
        assignor: decoded.server_assignor.map(String::from),
        owned: owned.map(|all| {
            all.iter()
                .flat_map(|it| {
                    it.partitions
                        .iter()
                        .map(move |number| (it.topic_id, number))
                })
                .collect()
        }),
        ..Default::default()
    };
    send_heartbeat(cx, arrived, Ok(heartbeat), encode);
    Ok(())
}

fn encode(to: Respond<'_>, outcome: &Outcome) -> Encoded {
    let arena = &Bump::new();
    let access = to.core.access(&to.held.request);
    let row = |(topic_id, _, partitions)| wire::AssignedTopicPartitions {
        topic_id,
        partitions,
    };
    let response = match outcome {
        Ok(it) => wire::ConsumerGroupHeartbeatResponse {
            member_id: Some(&it.member),
            member_epoch: it.epoch,
            heartbeat_interval_ms: it.interval_ms,
            assignment: it.assignment.as_ref().map(|it| wire::Assignment {
                topic_partitions: list(arena, visible(access, arena, it).map(row)),
            }),
            ..Default::default()
        },
        Err(it) => wire::ConsumerGroupHeartbeatResponse {
            error_code: it.code.code(),
            error_message: Some(bounded(&it.message)),
            ..Default::default()
        },
    };
    response.encode(to.version, to.bytes)
}
