//! Whether the nodes have room for new topics and partitions, in number and in memory.
//!
//! A node that cannot hold its metadata cannot start either, and then nobody could delete a topic.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;

use super::placement::Wanted;
use super::{Controller, ControllerConfig, refuse};
use crate::change::ChangeError;
use crate::image::{Image, REPLICA_BYTES, metadata_bytes};

/// What one request has added so far.
#[derive(Debug, Default)]
pub(super) struct Room {
    topics: usize,
    partitions: usize,
    /// On each node, if they are spread evenly.
    replicas: usize,
    /// The replicas of the fullest node before the request. Counting them visits every partition.
    fullest: OnceCell<usize>,
}

impl Room {
    /// Checks `topics_max` and `partitions_max` for so many more.
    pub fn check_counts(
        &self,
        config: &ControllerConfig,
        image: &Image,
        (topics, partitions): (usize, usize),
    ) -> Result<(), ChangeError> {
        if image.topic_count() + self.topics + topics <= config.topics_max
            && image.partition_count() + self.partitions + partitions <= config.partitions_max
        {
            return Ok(());
        }
        refuse(
            ErrorCode::PolicyViolation,
            format!(
                "this node holds at most topics_max={} topics and partitions_max={} partitions",
                config.topics_max, config.partitions_max
            ),
        )
    }

    /// Takes the memory for new partitions, and for their topic if they are its first ones.
    pub fn take(
        &mut self,
        controller: &Controller,
        image: &Image,
        wanted: &Wanted<'_>,
    ) -> Result<(), ChangeError> {
        let config = &controller.config;
        let count = wanted.partitions.len();
        let topics = self.topics + usize::from(wanted.partitions.start == 0);
        let partitions = self.partitions + count;
        let replicas = self.replicas + replicas_per_node(controller, image, wanted);

        let all_partitions = image.partition_count() + partitions;
        let metadata = metadata_bytes(image.topic_count() + topics, all_partitions, config.cores);
        let mut bytes = metadata + all_partitions * REPLICA_BYTES;
        if bytes > config.partition_memory_bytes && config.is_cluster {
            let fullest = self.fullest.get_or_init(|| replicas_of_fullest_node(image));
            bytes = metadata + (fullest + replicas) * REPLICA_BYTES;
        }

        if bytes > config.partition_memory_bytes && !mutant("M21") {
            return refuse(
                ErrorCode::PolicyViolation,
                format!(
                    "with {count} more partitions a node would need {bytes} bytes of memory for its topics \
                     and replicas, but partition_memory_bytes={}; delete topics, give the nodes more \
                     memory, or raise that limit",
                    config.partition_memory_bytes
                ),
            );
        }
        (self.topics, self.partitions, self.replicas) = (topics, partitions, replicas);
        Ok(())
    }
}

/// The new replicas that one node gets at most. Those that are placed by hand may all be on the same node.
fn replicas_per_node(controller: &Controller, image: &Image, wanted: &Wanted<'_>) -> usize {
    let count = wanted.partitions.len();
    if !controller.config.is_cluster || !wanted.assignments.is_empty() {
        return count;
    }
    let nodes = controller
        .nodes_for_new_partitions(image, wanted.replication_factor)
        .len()
        .max(1);
    (count * wanted.replication_factor)
        .div_ceil(nodes)
        .min(count)
}

fn replicas_of_fullest_node(image: &Image) -> usize {
    let mut counts = BTreeMap::new();
    for (_, assignment) in image.cluster.partitions() {
        for node in &assignment.target.nodes {
            *counts.entry(*node).or_insert(0) += 1;
        }
    }
    counts.into_values().max().unwrap_or(0)
}
