//! The parts of administrative changes that need the control plane, and not only the image.

use highwater_base::{ErrorCode, NodeId, Offset, PartitionIndex};
use highwater_membership::Recovery;
use highwater_meta::Change;
use highwater_meta::change::{ChangeError, Changed, MetadataQuorum, QuorumMember};
use highwater_meta::config::balancer::NodeMode;
use highwater_meta::config::cluster::host_and_port;
use highwater_meta::controller::known_partition;
use highwater_store::LogId;

use crate::core::Core;
use crate::owners::cluster::discovery::address_of;
use crate::owners::cluster::doubts;
use crate::parts::context::Context;

/// The nodes that have the metadata log, as the active controller sees them.
pub(super) fn describe_quorum(cx: &Context<'_>, log: LogId) -> MetadataQuorum {
    let (me, store) = (cx.core.node.config.node_id, &cx.core.store);
    let log_end = store.log_end(log);
    let members = match cx.core.control() {
        None => vec![QuorumMember {
            node: me,
            disk: [0; 16],
            votes: true,
            log_end: log_end.0,
            address: None,
        }],
        Some(control) => {
            let (voters, mut ends) = (control.voters(), control.follower_ends());
            ends.push((cx.core.node_id(), Some(log_end)));
            let cluster = &cx.core.image.cluster;
            let member = |id: NodeId| QuorumMember {
                node: id.0,
                disk: cluster
                    .node(id)
                    .map_or([0; 16], |it| it.registration.disk.0),
                votes: voters.voter(id).is_some(),
                log_end: ends
                    .iter()
                    .find(|end| end.0 == id)
                    .and_then(|end| end.1)
                    .unwrap_or(Offset(-1))
                    .0,
                address: address_of(cx.core, id).and_then(|it| host_and_port(&it)),
            };
            let never_joined = voters
                .nodes()
                .into_iter()
                .filter(|it| cluster.node(*it).is_none());
            cluster
                .nodes()
                .map(|it| it.incarnation.node)
                .chain(never_joined)
                .map(member)
                .collect()
        }
    };
    MetadataQuorum {
        leader: me,
        epoch: store.epoch(log).as_leader_epoch(),
        high_watermark: store.committed_end(log).0,
        log_end: log_end.0,
        at_ms: cx.now.wall_ms,
        members,
        elections_in_doubt: doubts::recent_elections(cx.core, cx.now),
    }
}

/// A version is finalized only when every node is up and supports it.
pub(super) fn check_version(core: &mut Core, version: u16) -> Result<(), ChangeError> {
    let nodes = core.image.cluster.nodes().map(|it| it.incarnation.node);
    for node in nodes
        .filter(|node| *node != core.node_id())
        .collect::<Vec<_>>()
    {
        let why = match core.replicator_mut().version_with(node) {
            Some(known) if known >= version => continue,
            Some(known) => format!("supports version {known} at most: upgrade it first"),
            None => "is down: start it with the new release, or remove it".to_owned(),
        };
        let message = format!("node {} {why}", node.0);
        return Err(ChangeError::new(ErrorCode::InvalidUpdateVersion, message));
    }
    Ok(())
}

/// The nodes that are down or out of service.
pub(super) fn absent_nodes(core: &Core) -> Vec<i32> {
    let nodes = core.image.cluster.nodes().map(|it| it.incarnation.node.0);
    nodes
        .filter(|node| !core.is_up(*node) || core.image.mode_of(NodeId(*node)) != NodeMode::Active)
        .collect()
}

/// The nodes that get no new partitions, because they are down, unhealthy or out of service.
pub(super) fn unhealthy_nodes(cx: &Context<'_>) -> Vec<i32> {
    let controller = cx.core.control().and_then(|it| it.controller());
    let nodes = cx.core.image.cluster.nodes().map(|it| it.incarnation.node);
    let unhealthy = nodes.filter(|node| {
        // A new controller gives every node a lease, even one that has been dead for long.
        !cx.core.is_up(node.0)
            || cx.core.image.mode_of(*node) != NodeMode::Active
            || controller.is_some_and(|it| !it.is_healthy(*node, cx.now.monotonic_ns))
    });
    unhealthy.map(|node| node.0).collect()
}

/// Starts an election that may lose acknowledged records.
pub(super) fn elect_uncleanly(
    cx: &mut Context<'_>,
    (topic, partition): (String, i32),
) -> Result<Changed, ChangeError> {
    let (known, number) = known_partition(&topic, partition, &cx.core.image)?;
    let standalone = match cx.core.leading_broker(known, number) {
        Some(_) => Recovery::NotNeeded,
        None => Recovery::NoReplica,
    };
    let key = known.partition(number);
    let recovery = cx.replicate(|replicator, step| replicator.recover(step, key));
    let (code, why) = match recovery.flatten().unwrap_or(standalone) {
        Recovery::Begun => return Ok(Changed::HandedOver { topic, partition }),
        Recovery::NotNeeded => (ErrorCode::ElectionNotNeeded, "it has a leader"),
        Recovery::NoReplica => (
            ErrorCode::EligibleLeadersNotAvailable,
            "all its replicas are down. Start a node that has one; or, to continue without \
                 any of its records, reassign it to running nodes (`highwater partition move \
                 --no-wait`) and retry",
        ),
    };
    Err(ChangeError::new(
        code,
        format!("{topic}-{partition}: {why}"),
    ))
}

/// Whether a preferred election names a partition whose replicas have just been reordered. Its leader
/// reorders the voters in a moment, and the first voter wins.
pub(super) fn awaits_reordering(core: &Core, change: &Change) -> bool {
    let Change::ElectPreferredLeaders { partitions } = change else {
        return false;
    };
    let image = &core.image;
    let mut known = partitions.iter().filter_map(|(topic, number)| {
        image
            .cluster
            .partition((image.topic_by_name(topic)?.id, PartitionIndex(*number)))
    });
    known.any(|it| {
        let voters = it.quorum.voters();
        voters.first() != it.target.nodes.first()
            && it.target.nodes.iter().all(|node| voters.contains(node))
    })
}
