//! ShareGroupHeartbeat (key 76): the membership of share groups (KIP-932).

use std::collections::BTreeSet;

use highwater_groups::{ConsumerHeartbeat, Extension};
use highwater_wire::share_group_heartbeat as wire;

use super::Handled;
use super::group_members::{assignment_encoder, heartbeat_of, send_heartbeat};
use crate::base::request::Arrived;
use crate::parts::context::Context;
use crate::shard::Owners;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(wire::ShareGroupHeartbeatRequest::parse)?;
    let heartbeat = ConsumerHeartbeat {
        extension: Extension::Share {
            members_max: cx.core.node.config.group_share_max_size as usize,
        },
        topics: decoded
            .subscribed_topic_names
            .map(|it| it.iter().map(String::from).collect()),
        // It never has to give up a partition.
        rebalance_timeout_ms: Some(0),
        owned: Some(BTreeSet::new()),
        ..heartbeat_of(
            decoded.group_id,
            decoded.member_id,
            decoded.member_epoch,
            decoded.rack_id,
        )
    };
    let encode = assignment_encoder!(wire::{ShareGroupHeartbeatResponse, TopicPartitions});
    send_heartbeat(cx, arrived, Ok(heartbeat), encode);
    Ok(())
}
