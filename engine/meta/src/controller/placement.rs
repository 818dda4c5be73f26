//! On which nodes the replicas of new partitions are. A node alone has all of them, and writes nothing
//! about it.

use std::collections::BTreeSet;
use std::ops::Range;

use highwater_base::limits::PARTITIONS_PER_TOPIC_MAX;
use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, NodeId, PartitionIndex, TopicId};
use highwater_membership::{CoreLoads, place, prefer_racks};

use super::{ChangeError, Controller, NewTopic, refuse};
use crate::config::TopicConfig;
use crate::config::shared::automatic_replication_factor;
use crate::image::{Image, Topic, is_internal};
use crate::record::{MetadataRecord, PlacedPartition};

/// Brokers of a refused assignment that its message names.
const BROKERS_QUOTED_MAX: usize = 8;
/// A core encodes or decodes a record in one turn, so a wide topic takes several records.
const PARTITIONS_PER_RECORD: usize = 1024;

/// Partitions that want a place.
pub(super) struct Wanted<'a> {
    pub topic_id: TopicId,
    pub partitions: Range<u32>,
    /// The core slot of the first one.
    pub first_slot: u32,
    pub replication_factor: usize,
    /// The brokers of each partition, where they were chosen by hand.
    pub assignments: Vec<&'a [i32]>,
    pub overrides: &'a [(String, String)],
}

impl Controller {
    /// These nodes keep the cluster's metadata; the former ones.
    pub fn know_metadata_nodes(&mut self, nodes: Vec<i32>) -> Vec<i32> {
        std::mem::replace(&mut self.config.metadata_nodes, nodes)
    }

    /// These nodes get new partitions only where the others are too few.
    pub fn know_unfit_nodes(&mut self, nodes: Vec<i32>) {
        self.unfit_nodes = nodes;
    }

    /// The disks of these nodes are filling. New partitions avoid them, unless that costs them a rack.
    pub fn know_filling_nodes(&mut self, nodes: Vec<i32>) {
        self.filling_nodes = nodes;
    }

    /// Healing has given these nodes up. A new replica there would make it count them as an outage again.
    pub fn know_lost_nodes(&mut self, nodes: Vec<i32>) {
        self.lost_nodes = nodes;
    }

    /// The best nodes for new partitions with so many replicas. They may be too few.
    pub(super) fn nodes_for_new_partitions<'a>(
        &self,
        image: &'a Image,
        factor: usize,
    ) -> Vec<(NodeId, Option<&'a str>)> {
        let nodes = image.cluster.nodes();
        let all =
            Vec::from_iter(nodes.map(|it| (it.incarnation.node, it.registration.rack.as_deref())));
        let mut fit = all.clone();
        fit.retain(|(node, _)| !self.unfit_nodes.contains(&node.0));
        let mut spacious = fit.clone();
        spacious.retain(|(node, _)| !self.filling_nodes.contains(&node.0));

        let racks = |nodes: &[(NodeId, Option<&str>)]| {
            let racks = nodes.iter().map(|(node, rack)| rack.ok_or(*node));
            BTreeSet::from_iter(racks).len().min(factor)
        };
        if spacious.len() >= factor && racks(&spacious) == racks(&fit) {
            spacious
        } else {
            // Every fit node gets a replica then, so that the partition has a leader if any can. Those that
            // are missing come from further racks first, and from lost nodes last.
            let mut unfit = all;
            unfit.retain(|it| !fit.contains(it));
            while fit.len() < factor && !unfit.is_empty() {
                unfit.sort_by_key(|(node, rack)| {
                    let has_rack_mate = fit.iter().any(|it| it.1 == *rack);
                    (self.lost_nodes.contains(&node.0), has_rack_mate)
                });
                fit.push(unfit.remove(0));
            }
            fit.sort();
            fit
        }
    }

    /// The brokers that clients may name.
    pub(super) fn broker_ids(&self, image: &Image) -> Vec<i32> {
        match self.config.is_cluster {
            false => self.config.broker_ids.clone(),
            true => image
                .cluster
                .nodes()
                .map(|it| it.incarnation.node.0)
                .collect(),
        }
    }

    /// Replicas for each partition of a new topic. A manual assignment replaces them afterwards.
    pub(super) fn replication_factor(
        &mut self,
        topic: &NewTopic,
        image: &Image,
    ) -> Result<usize, ChangeError> {
        match usize::try_from(topic.replication_factor) {
            Ok(factor) => Ok(factor),
            Err(_) if !topic.assignments.is_empty() => Ok(1),
            Err(_) => self.default_replication_factor(&topic.name, image),
        }
    }

    /// How many replicas -1 stands for. With too few nodes the topic is rejected, because it would keep
    /// fewer replicas for ever. A low default does not weaken `__consumer_offsets`.
    pub(super) fn default_replication_factor(
        &mut self,
        topic: &str,
        image: &Image,
    ) -> Result<usize, ChangeError> {
        let nodes = match self.config.is_cluster {
            true => image.cluster.nodes().count(),
            false => 1,
        };
        let automatic = automatic_replication_factor(nodes, self.config.metadata_nodes.len());
        let mut factor = image.shared().replication_factor(automatic);
        if is_internal(topic) {
            factor = factor.max(automatic.min(nodes));
        }
        if factor > nodes {
            let message = format!(
                "default.replication.factor is {factor}, but only {nodes} of {factor} nodes have \
                 joined; add the missing nodes, ask for fewer replicas, or lower the default with \
                 `highwater config set --all-brokers default.replication.factor={nodes}`"
            );
            self.warn_once(format!("a topic was not created: {message}"));
            return refuse(ErrorCode::InvalidReplicationFactor, message);
        }
        if self.config.is_cluster && image.shared().replication_factor(0) == 0 && factor == 1 {
            self.warn_once(format!(
                "new topics get one replica, because the cluster has only {nodes} of 3 nodes; after \
                 adding nodes, run `highwater partition balance --replication-factor 3`"
            ));
        }
        Ok(factor)
    }

    fn warn_once(&mut self, warning: String) {
        if self.last_warning != warning {
            tracing::warn!("{warning}");
            self.last_warning = warning;
        }
    }

    pub(super) fn check_replication_factor(
        &self,
        replication_factor: i32,
        image: &Image,
    ) -> Result<(), ChangeError> {
        if !self.config.is_cluster {
            return match replication_factor {
                -1 | 1 => Ok(()),
                wrong => refuse(
                    ErrorCode::InvalidReplicationFactor,
                    format!("replication factor is {wrong}; allowed is 1, the number of brokers"),
                ),
            };
        }
        let nodes = self.broker_ids(image).len();
        match replication_factor {
            -1 => Ok(()),
            some if some >= 1 && some as usize <= nodes => Ok(()),
            wrong => refuse(
                ErrorCode::InvalidReplicationFactor,
                format!(
                    "replication factor is {wrong}; allowed is 1 to {nodes}, the number of brokers"
                ),
            ),
        }
    }

    pub(super) fn check_assignments(
        &self,
        topic: &NewTopic,
        image: &Image,
    ) -> Result<u32, ChangeError> {
        if topic.partitions != -1 || topic.replication_factor != -1 {
            return refuse(
                ErrorCode::InvalidRequest,
                "a manual assignment excludes number of partitions and replication factor",
            );
        }
        let mut indexes: Vec<i32> = topic.assignments.iter().map(|(index, _)| *index).collect();
        indexes.sort();
        let consecutive = indexes
            .iter()
            .enumerate()
            .all(|(at, index)| at as i32 == *index);
        if !consecutive || indexes.len() > PARTITIONS_PER_TOPIC_MAX {
            return refuse(
                ErrorCode::InvalidReplicaAssignment,
                "assigned partitions must be numbered from 0 without gaps",
            );
        }
        for (index, brokers) in &topic.assignments {
            self.check_brokers(*index, brokers, image)?;
            let (first, its_brokers) = &topic.assignments[0];
            check_replica_count(*index, brokers, (*first, its_brokers.len()))?;
        }
        Ok(indexes.len() as u32)
    }

    pub(super) fn check_brokers(
        &self,
        index: i32,
        brokers: &[i32],
        image: &Image,
    ) -> Result<(), ChangeError> {
        let known = self.broker_ids(image);
        let are_known = brokers.iter().all(|broker| known.contains(broker));
        let is_twice = |at: usize| brokers[..at].contains(&brokers[at]);
        let are_so_many = match self.config.is_cluster {
            true => !brokers.is_empty() && !(0..brokers.len()).any(is_twice),
            false => brokers.len() == 1,
        };
        if are_known && are_so_many {
            return Ok(());
        }
        let named = &brokers[..brokers.len().min(BROKERS_QUOTED_MAX)];
        let allowed = match self.config.is_cluster {
            true => "one or several",
            false => "one",
        };
        refuse(
            ErrorCode::InvalidReplicaAssignment,
            format!(
                "partition {index} is assigned to {} brokers, {named:?}; allowed is {allowed} of {known:?}",
                brokers.len(),
            ),
        )
    }

    /// Chooses the places of new partitions, and how many replicas each has.
    pub(super) fn place(
        &self,
        image: &Image,
        wanted: &Wanted<'_>,
        loads: &mut CoreLoads,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<u16, ChangeError> {
        if !self.config.is_cluster {
            return Ok(1);
        }
        let factor = wanted.replication_factor;
        let nodes = self.nodes_for_new_partitions(image, factor);
        let count = wanted.partitions.len() as u32;
        let slots = (wanted.first_slot, wanted.first_slot.saturating_add(count));
        let Some(mut placed) = place(&nodes, factor, slots) else {
            return refuse(
                ErrorCode::InvalidReplicationFactor,
                format!(
                    "{factor} replicas need as many brokers; {} have joined",
                    nodes.len()
                ),
            );
        };

        let config = config_with(wanted.overrides, image);
        prefer_racks(&mut placed, &nodes, &config.leader_racks);
        for (placed, brokers) in placed.iter_mut().zip(&wanted.assignments) {
            placed.replicas = brokers.iter().copied().map(NodeId).collect();
        }
        loads.spread(&mut placed);
        let factor = placed.first().map_or(factor, |it| it.replicas.len());

        let firsts = wanted.partitions.clone().step_by(PARTITIONS_PER_RECORD);
        for (first, chunk) in firsts.zip(placed.chunks(PARTITIONS_PER_RECORD)) {
            let partitions = chunk.iter().map(|placed| PlacedPartition {
                nodes: placed.replicas.iter().map(|node| node.0).collect(),
                core_slot: placed.core_slot,
            });
            records.push(MetadataRecord::Replicas {
                topic_id: wanted.topic_id.0,
                first,
                min_insync: config.min_insync() as u32,
                partitions: partitions.collect(),
            });
        }

        let by_hand = wanted.partitions.clone().take(wanted.assignments.len());
        let by_hand = by_hand.map(|it| (wanted.topic_id, PartitionIndex(it as i32)));
        records.extend(by_hand.map(|it| MetadataRecord::placement_note(it, [true, false], &[])));
        Ok(factor as u16)
    }
}

/// A new partition needs as many replicas as the partition `other` of its topic. With fewer, `acks=all`
/// would silently mean less for some keys.
pub(super) fn check_replica_count(
    index: i32,
    brokers: &[i32],
    (other, expected): (i32, usize),
) -> Result<(), ChangeError> {
    if brokers.len() == expected || mutant("B75") {
        return Ok(());
    }
    let message = format!(
        "the assignment gives partition {index} a replication factor of {}, but partition {other} has \
         {expected}; assign the same number of brokers to every partition",
        brokers.len()
    );
    refuse(ErrorCode::InvalidReplicaAssignment, message)
}

/// How many replicas the partitions of a topic are to have.
pub(super) fn replicas_of(topic: &Topic, image: &Image) -> usize {
    let first = image.cluster.partition(topic.partition(0));
    first.map_or(1, |it| it.target.factor())
}

/// The configuration of a topic with these overrides.
fn config_with(overrides: &[(String, String)], image: &Image) -> TopicConfig {
    let mut config = image.defaults().clone();
    for (key, value) in overrides {
        // They were checked when they were set.
        let _ = config.set(key, value);
    }
    config
}

#[cfg(test)]
mod tests;
