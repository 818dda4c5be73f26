//! Reads from the metadata which partitions a checkpoint covers, and who leads them.

use highwater_meta::config::coordinators::TRANSACTION_TIMEOUT_MAX;
use highwater_meta::config::topic::keys;
use highwater_meta::internal_topics::{OFFSETS, TRANSACTIONS};
use highwater_meta::{Image, Topic};
use highwater_tiering::checkpointer::messages::{Key, Place};
use highwater_tiering::checkpointer::{Kind, Survey, Surveyed};

use crate::core::Core;

/// The number of a topic's directory in the bucket, if its new records go there.
pub(super) fn uploaded_number(image: &Image, topic: &Topic) -> Option<u32> {
    let is_disabled = || topic.config.is_tiered && topic.config.get(keys::REMOTE_LOG_COPY_DISABLE);
    image.tier_number(topic).filter(|_| !is_disabled())
}

/// The core that leads a partition, and its leader epoch.
pub(super) fn leader_of(core: &Core, topic: &Topic, partition: u32) -> Option<(Place, u32)> {
    let image = &core.image;
    if core.cluster.is_none() {
        let place = Place {
            node: core.node_id(),
            core: image.core_of(topic, partition, core.cores)?,
        };
        return Some((place, image.standalone_epoch(topic.id).0));
    }

    let assignment = image.cluster.partition(topic.partition(partition))?;
    let node = assignment.leader?.node;
    let core = image.cluster.core_of(topic.partition(partition), node)?;
    Some((Place { node, core }, assignment.epoch.0))
}

pub(super) fn survey(core: &Core) -> Survey {
    let (image, node) = (&core.image, &core.node.config);
    let transaction_ms_max = image.number_in_force(
        node,
        TRANSACTION_TIMEOUT_MAX,
        node.transaction_max_timeout_ms,
    );
    let mut survey = Survey {
        voters: core
            .control()
            .map_or_else(Vec::new, |control| control.voters().nodes()),
        first_epoch: image.cluster.first_epoch.0,
        catalog_version: image.version(),
        transaction_ms_max: transaction_ms_max as u64,
        partitions: Vec::with_capacity(image.partition_count()),
        ..Survey::default()
    };

    for topic in image.topics_by_name() {
        let number = uploaded_number(image, topic);
        survey.topics.insert(topic.id.0, number);
        let kind = match number {
            _ if *topic.name == *TRANSACTIONS.name => Kind::Coordinator,
            Some(_) if *topic.name == *OFFSETS.name => Kind::Offsets,
            Some(_) => Kind::Records,
            None => continue,
        };
        survey
            .partitions
            .extend((0..topic.partitions).map(|partition| {
                let (leader, epoch) = leader_of(core, topic, partition).unzip();
                Surveyed {
                    key: Key {
                        topic: topic.id.0,
                        partition,
                    },
                    kind,
                    leader,
                    epoch: epoch.unwrap_or_default(),
                }
            }));
    }
    survey
}
