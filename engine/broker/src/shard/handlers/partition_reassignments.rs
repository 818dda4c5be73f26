//! AlterPartitionReassignments (key 45) and ListPartitionReassignments (key 46): partitions go to other
//! brokers (KIP-455, KIP-860).
//!
//! As in Kafka the answer says that the move is decided, not that it is over.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_meta::change::{Change, ChangeOutcome, Pinning, Reassignment};
use highwater_wire::Array;
use highwater_wire::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use highwater_wire::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};

use super::denial::is_change_denied;
use super::{Context, Encoded, Handled, Owners, Respond, as_answer};
use crate::base::request::Arrived;
use crate::core::Core;

pub(super) fn handle_alter(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(AlterPartitionReassignmentsRequest::parse)?;
    let pinning = match decoded.pinning {
        0 => Pinning::Pin,
        1 => Pinning::Keep,
        2 => Pinning::Unpin,
        other => {
            let request = arrived.request;
            let response = AlterPartitionReassignmentsResponse {
                error_code: ErrorCode::InvalidRequest.code(),
                error_message: Some(&format!("pinning is {other}; allowed is 0 to 2")),
                ..Default::default()
            };
            cx.core.respond(&request, cx.out, |_, bytes| {
                response.encode(request.version, bytes)
            });
            return Ok(());
        }
    };
    let mut partitions = Vec::new();
    for topic in decoded.topics.iter() {
        partitions.extend(topic.partitions.iter().map(|wanted| Reassignment {
            topic: topic.name.to_owned(),
            partition: wanted.partition_index,
            brokers: wanted.replicas.map(|brokers| brokers.iter().collect()),
            pinning,
        }));
    }
    let object = crate::owners::metadata::objects::reassignment;
    if is_change_denied(cx.core, &arrived.request, &partitions, object, cx.out) {
        return Ok(());
    }
    let change = Change::Reassign {
        partitions,
        keeps_replication_factor: !decoded.allow_replication_factor_change,
    };
    owners.request_change(
        cx,
        arrived,
        encode_altered,
        change,
        Some(decoded.timeout_ms),
    );
    Ok(())
}

fn encode_altered(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let decoded = to.held.decode(AlterPartitionReassignmentsRequest::parse);
    let mut results = outcome.iter();
    let mut topics = Vec::new();
    for topic in decoded.topics.iter() {
        let partitions = topic.partitions.iter().zip(&mut results);
        let partitions = partitions.map(|(wanted, result)| {
            let (error_code, error_message) = as_answer(result);
            ReassignablePartitionResponse {
                partition_index: wanted.partition_index,
                error_code,
                error_message,
            }
        });
        topics.push((topic.name, partitions.collect::<Vec<_>>()));
    }
    let responses = topics
        .iter()
        .map(|(name, partitions)| ReassignableTopicResponse {
            name,
            partitions: Array::from(partitions),
        });
    let responses: Vec<ReassignableTopicResponse<'_>> = responses.collect();
    let response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: decoded.allow_replication_factor_change,
        responses: Array::from(&responses),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

pub(super) fn handle_list(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ListPartitionReassignmentsRequest::parse)?;
    let request = arrived.request;
    cx.core.respond(&request, cx.out, |core, bytes| {
        encode_listed(core, request.version, &decoded, bytes)
    });
    Ok(())
}

/// A partition that moves: its number, and the brokers that have it, get it and lose it.
type Moving = (i32, [Vec<i32>; 3]);

/// The moving partitions that a request asks for, by topic.
fn moving_partitions<'a>(
    core: &'a Core,
    decoded: &ListPartitionReassignmentsRequest<'_>,
) -> BTreeMap<&'a str, Vec<Moving>> {
    // Mostly nothing moves, and then the request need not be sorted.
    let by_name = LazyCell::new(|| {
        let mut topics = Vec::from_iter(decoded.topics.unwrap_or_default());
        topics.sort_unstable_by_key(|it| it.name);
        topics
    });
    let is_asked_for = |topic: &str, partition: i32| {
        let first = by_name.partition_point(|it| it.name < topic);
        let mentions = by_name[first..].iter().take_while(|it| it.name == topic);
        let mut named = mentions.flat_map(|it| it.partition_indexes);
        decoded.topics.is_none() || named.any(|it| it == partition)
    };

    let mut moving: BTreeMap<&str, Vec<Moving>> = BTreeMap::new();
    for topic in core.image.topics_by_name() {
        for partition in 0..topic.partitions {
            let assignment = core.image.cluster.partition(topic.partition(partition));
            let Some(assignment) = assignment.filter(|it| !it.former.is_empty()) else {
                continue;
            };
            let number = partition as i32;
            if !is_asked_for(&topic.name, number) {
                continue;
            }
            let (former, wanted) = (&assignment.former, &assignment.target.nodes);
            let has = assignment.replicas().map(|node| node.0).collect();
            let gets = wanted.iter().filter(|node| !former.contains(node));
            let loses = former.iter().filter(|node| !wanted.contains(node));
            let gets = gets.map(|node| node.0).collect();
            let loses = loses.map(|node| node.0).collect();
            moving
                .entry(&topic.name)
                .or_default()
                .push((number, [has, gets, loses]));
        }
    }
    moving
}

fn encode_listed(
    core: &Core,
    version: i16,
    decoded: &ListPartitionReassignmentsRequest<'_>,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let moving = moving_partitions(core, decoded);
    let partitions: Vec<Vec<OngoingPartitionReassignment<'_>>> = moving
        .values()
        .map(|all| {
            let ongoing =
                all.iter().map(
                    |(number, [has, gets, loses])| OngoingPartitionReassignment {
                        partition_index: *number,
                        replicas: Array::from(has),
                        adding_replicas: Array::from(gets),
                        removing_replicas: Array::from(loses),
                    },
                );
            ongoing.collect()
        })
        .collect();
    let topics: Vec<OngoingTopicReassignment<'_>> = moving
        .keys()
        .zip(&partitions)
        .map(|(name, partitions)| OngoingTopicReassignment {
            name,
            partitions: Array::from(partitions),
        })
        .collect();
    let response = ListPartitionReassignmentsResponse {
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(version, bytes)
}
