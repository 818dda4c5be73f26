//! ShareGroupHeartbeat (key 76): the membership of share groups (KIP-932).

use std::collections::BTreeSet;

use bumpalo::Bump;
use highwater_groups::{ConsumerHeartbeat, Extension};
use highwater_wire::share_group_heartbeat as wire;

use super::group_members::{Outcome, bounded, send_heartbeat, visible};
use super::{Handled, check_entries, list};
use crate::base::request::Arrived;
use crate::core::{Encoded, Respond};
use crate::parts::context::Context;
use crate::shard::Owners;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(wire::ShareGroupHeartbeatRequest::parse)?;
    check_entries(decoded.subscribed_topic_names.map(|it| it.len()))?;
    let heartbeat = ConsumerHeartbeat {
        extension: Extension::Share {
            members_max: cx.core.node.config.group_share_max_size as usize,
        },
        group: decoded.group_id.to_owned(),
        member: decoded.member_id.to_owned(),
        epoch: decoded.member_epoch,
        rack: decoded.rack_id.map(String::from),
        topics: decoded
            .subscribed_topic_names
            .map(|it| it.iter().map(String::from).collect()),
        // It never has to give up a partition.
        rebalance_timeout_ms: Some(0),
        owned: Some(BTreeSet::new()),
        ..Default::default()
    };
    send_heartbeat(cx, arrived, Ok(heartbeat), encode);
    Ok(())
}

fn encode(to: Respond<'_>, outcome: &Outcome) -> Encoded {
    let arena = &Bump::new();
    let access = to.core.access(&to.held.request);
    let row = |(topic_id, _, partitions)| wire::TopicPartitions {
        topic_id,
        partitions,
    };
    let response = match outcome {
        Ok(it) => wire::ShareGroupHeartbeatResponse {
            member_id: Some(&it.member),
            member_epoch: it.epoch,
            heartbeat_interval_ms: it.interval_ms,
            assignment: it.assignment.as_ref().map(|it| wire::Assignment {
                topic_partitions: list(arena, visible(access, arena, it).map(row)),
            }),
            ..Default::default()
        },
        Err(it) => wire::ShareGroupHeartbeatResponse {
            error_code: it.code.code(),
            error_message: Some(bounded(&it.message)),
            ..Default::default()
        },
    };
    response.encode(to.version, to.bytes)
}
