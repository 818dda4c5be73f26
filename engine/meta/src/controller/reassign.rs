//! Partitions that are there already go to other brokers, get other leaders, or lose records; and brokers
//! leave. What may be asked for is decided here. That it comes about is the business of each partition's
//! leader.

use highwater_base::{ErrorCode, NodeId};
use highwater_consensus::{Assignment, Partition};

use super::{ChangeError, Changed, Controller, ControllerConfig, Deletion, known_topic, refuse};
use crate::change::{Pinning, Reassignment};
use crate::image::{Image, Topic};
use crate::record::MetadataRecord;

impl Controller {
    /// These nodes cannot win a preferred election.
    pub fn know_absent_nodes(&mut self, nodes: Vec<i32>) {
        self.absent_nodes = nodes;
    }

    pub(super) fn reassign(
        &self,
        wanted: &Reassignment,
        keeps_replication_factor: bool,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<Changed, ChangeError> {
        let (topic, number) = known_partition(&wanted.topic, wanted.partition, image)?;
        let assignment = image.cluster.partition(topic.partition(number));
        let former = assignment.map_or(&[][..], |it| &it.former);
        let Some(brokers) = &wanted.brokers else {
            if former.is_empty() {
                return refuse(
                    ErrorCode::NoReassignmentInProgress,
                    format!("partition {}-{number} is not being reassigned", topic.name),
                );
            }
            records.push(MetadataRecord::Reassigned {
                topic_id: topic.id.0,
                partition: wanted.partition,
                nodes: former.iter().map(|node| node.0).collect(),
            });
            return Ok(Changed::Done);
        };
        self.check_brokers(wanted.partition, brokers, image)?;
        let Some(assignment) = assignment else {
            // A node alone has all of them.
            return Ok(Changed::Done);
        };
        let count = match former.is_empty() {
            true => assignment.target.nodes.len(),
            false => former.len(),
        };
        if keeps_replication_factor && brokers.len() != count {
            return refuse(
                ErrorCode::InvalidReplicationFactor,
                format!(
                    "partition {}-{number} has {count} replicas and {} were requested, but the \
                     request forbids changing the replication factor",
                    topic.name,
                    brokers.len()
                ),
            );
        }

        records.extend(take_over(topic.partition(number), assignment, wanted));
        if !brokers
            .iter()
            .copied()
            .map(NodeId)
            .eq(assignment.target.nodes.iter().copied())
        {
            records.push(MetadataRecord::Reassigned {
                topic_id: topic.id.0,
                partition: wanted.partition,
                nodes: brokers.clone(),
            });
        }
        Ok(Changed::Done)
    }
}

/// An operator's reassignment replaces that of the controller. Only a pin ends the wait for a lost replica.
fn take_over(
    partition: Partition,
    known: &Assignment,
    wanted: &Reassignment,
) -> Option<MetadataRecord> {
    let (is_pinned, restores) = match wanted.pinning {
        Pinning::Pin => (true, &[][..]),
        Pinning::Keep => (known.is_pinned, &known.target.restores[..]),
        Pinning::Unpin => (false, &known.target.restores[..]),
    };
    let differs =
        known.is_automatic || is_pinned != known.is_pinned || restores != known.target.restores;
    differs.then(|| MetadataRecord::placement_note(partition, [is_pinned, false], restores))
}

/// The preferred replica of a partition is to lead it (KIP-460).
pub(super) fn elect_preferred(
    (topic, partition): &(String, i32),
    absent_nodes: &[i32],
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<Changed, ChangeError> {
    let (topic, number) = known_partition(topic, *partition, image)?;
    let assignment = image.cluster.partition(topic.partition(number));
    let leader = assignment
        .and_then(|it| it.leader)
        .map(|leader| leader.node);
    let preferred = assignment.and_then(|it| it.target.nodes.first().copied());
    // This comes first, because a dead node remains the leader of a partition that has no other replica.
    if let Some(NodeId(node)) = preferred.filter(|it| absent_nodes.contains(&it.0)) {
        let message = format!(
            "node {node}, the preferred replica of {}-{number}, is down or out of service",
            topic.name
        );
        return refuse(ErrorCode::PreferredLeaderNotAvailable, message);
    }
    let Some(assignment) = assignment.filter(|_| leader != preferred) else {
        let message = format!("{}-{number} is led by its preferred replica", topic.name);
        return refuse(ErrorCode::ElectionNotNeeded, message);
    };
    if assignment.quorum.voters().first().copied() != preferred {
        let message = format!(
            "the preferred replica of {}-{number} has not caught up",
            topic.name
        );
        return refuse(ErrorCode::PreferredLeaderNotAvailable, message);
    }
    records.push(MetadataRecord::HandedOver {
        topic_id: topic.id.0,
        partition: *partition,
        epoch: assignment.epoch.0,
    });
    Ok(Changed::HandedOver {
        topic: topic.name.to_string(),
        partition: *partition,
    })
}

/// Whoever leads a partition next knows what clients have deleted of it.
pub(super) fn delete_records(
    deletion: &Deletion,
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<Changed, ChangeError> {
    let Some(topic) = image.topic(deletion.topic_id) else {
        return refuse(ErrorCode::UnknownTopicOrPartition, "the topic was deleted");
    };
    super::archive::check_unattached(topic)?;
    super::floor::check_records(topic, deletion)?;
    records.push(MetadataRecord::RecordsDeleted {
        topic_id: deletion.topic_id.0,
        partition: deletion.partition,
        before: deletion.before,
    });
    Ok(Changed::Done)
}

/// A broker that has left for good is not listed any more (KIP-500).
pub(super) fn unregister(
    broker: i32,
    config: &ControllerConfig,
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<Changed, ChangeError> {
    let Some(node) = image.cluster.node(NodeId(broker)) else {
        let message = format!("Broker ID {broker} is not currently registered");
        return refuse(ErrorCode::BrokerIdNotRegistered, message);
    };
    if image.cluster.has_replicas(NodeId(broker)) {
        let message = format!(
            "node {broker} has replicas; `highwater cluster drain {broker}` moves them to others"
        );
        return refuse(ErrorCode::InvalidRequest, message);
    }
    // Clients ask again.
    if config.metadata_nodes.contains(&broker) {
        let message = format!(
            "node {broker} is still a metadata voter; the controller is removing it from the voters"
        );
        return refuse(ErrorCode::RequestTimedOut, message);
    }
    records.extend(image.permanent_removal(node));
    Ok(Changed::Done)
}

/// The cluster has a later version (KIP-584). That every node knows it, the caller has seen to.
pub(super) fn finalize(
    version: u16,
    validate_only: bool,
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<Changed, ChangeError> {
    let present = image.cluster.version();
    if version < present {
        let message = format!(
            "the cluster has version {present} and cannot go back to {version}, which may not \
             understand its metadata"
        );
        return refuse(ErrorCode::InvalidUpdateVersion, message);
    }
    if version > present && !validate_only {
        records.push(MetadataRecord::VersionFinalized { version });
    }
    Ok(Changed::Done)
}

/// A partition that a client names.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION.
pub fn known_partition<'a>(
    topic: &str,
    partition: i32,
    image: &'a Image,
) -> Result<(&'a Topic, u32), ChangeError> {
    let topic = known_topic(topic, image)?;
    match u32::try_from(partition)
        .ok()
        .filter(|number| *number < topic.partitions)
    {
        Some(number) => Ok((topic, number)),
        None => refuse(
            ErrorCode::UnknownTopicOrPartition,
            format!(
                "topic {} has partitions 0 to {}, and none with number {partition}",
                topic.name,
                topic.partitions - 1,
            ),
        ),
    }
}
