//! ConsumerGroupHeartbeat (key 68): all of the membership of KIP-848.

use highwater_groups::ConsumerHeartbeat;
use highwater_wire::consumer_group_heartbeat as wire;

use super::Handled;
use super::group_members::{assignment_encoder, heartbeat_of, send_heartbeat};
use crate::base::request::Arrived;
use crate::parts::context::Context;
use crate::shard::Owners;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(wire::ConsumerGroupHeartbeatRequest::parse)?;
    let owned = decoded.topic_partitions;
    let heartbeat = ConsumerHeartbeat {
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
        ..heartbeat_of(
            decoded.group_id,
            decoded.member_id,
            decoded.member_epoch,
            decoded.rack_id,
        )
    };
    let encode =
        assignment_encoder!(wire::{ConsumerGroupHeartbeatResponse, AssignedTopicPartitions});
    send_heartbeat(cx, arrived, Ok(heartbeat), encode);
    Ok(())
}
