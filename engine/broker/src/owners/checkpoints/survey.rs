//! Reads from the metadata which partitions a checkpoint covers, and who leads them.

use std::sync::Arc;

use highwater_base::TopicId;
use highwater_meta::config::coordinators::TRANSACTION_TIMEOUT_MAX;
use highwater_meta::config::topic::keys;
use highwater_meta::internal_topics::{OFFSETS, TRANSACTIONS};
use highwater_meta::{Image, Topic};
use highwater_tiering::checkpointer::messages::{Key, Place};
use highwater_tiering::checkpointer::{Kind, Survey, Surveyed};

use crate::core::Core;

/// Reading a topic takes as long as reading this many partitions.
const TOPIC_COST: usize = 4;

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

/// The partitions of one topic that a survey has yet to read.
#[derive(Debug)]
struct Unread {
    topic: TopicId,
    kind: Kind,
    from: u32,
}

/// A survey under way. It reads the topics in the order of their names.
#[derive(Debug)]
pub(super) struct Surveyor {
    survey: Survey,
    last_name: Arc<str>,
    unread: Option<Unread>,
}

impl Surveyor {
    pub fn new(image: &Image) -> Surveyor {
        Surveyor {
            survey: Survey {
                partitions: Vec::with_capacity(image.partition_count()),
                ..Survey::default()
            },
            last_name: Arc::default(),
            unread: None,
        }
    }

    /// Reads about `room` partitions. The last slice returns the survey.
    pub fn run_slice(&mut self, core: &Core, mut room: usize) -> Option<Survey> {
        // If the topic was deleted meanwhile, the two surveys of the round differ, which voids it.
        if let Some(unread) = self.unread.take()
            && let Some(topic) = core.image.topic(unread.topic)
        {
            room -= self.read_partitions(core, topic, unread, room);
        }

        let after = Arc::clone(&self.last_name);
        let mut topics = core
            .image
            .topics_from(&after)
            .skip_while(|it| it.name == after);
        while room > 0 {
            let Some(topic) = topics.next() else {
                return Some(self.finish(core));
            };
            if let Some(unread) = self.read_topic(&core.image, topic) {
                room -= self.read_partitions(core, topic, unread, room);
            }
            room = room.saturating_sub(TOPIC_COST);
        }
        None
    }

    /// Returns the topic's partitions, if a checkpoint covers them.
    fn read_topic(&mut self, image: &Image, topic: &Topic) -> Option<Unread> {
        let number = uploaded_number(image, topic);
        self.survey.topics.insert(topic.id.0, number);
        self.last_name = Arc::clone(&topic.name);

        let kind = match number {
            _ if *topic.name == *TRANSACTIONS.name => Kind::Coordinator,
            Some(_) if *topic.name == *OFFSETS.name => Kind::Offsets,
            Some(_) => Kind::Records,
            None => return None,
        };
        Some(Unread {
            topic: topic.id,
            kind,
            from: 0,
        })
    }

    /// Returns how many it has read. That is all of `room` if some are left.
    fn read_partitions(
        &mut self,
        core: &Core,
        topic: &Topic,
        unread: Unread,
        room: usize,
    ) -> usize {
        let partitions = unread.from..topic.partitions.min(unread.from + room as u32);
        for partition in partitions.clone() {
            let (leader, epoch) = leader_of(core, topic, partition).unzip();
            self.survey.partitions.push(Surveyed {
                key: Key {
                    topic: topic.id.0,
                    partition,
                },
                kind: unread.kind,
                leader,
                epoch: epoch.unwrap_or_default(),
            });
        }

        let from = partitions.end;
        self.unread = (from < topic.partitions).then_some(Unread { from, ..unread });
        partitions.len()
    }

    fn finish(&mut self, core: &Core) -> Survey {
        let (image, node) = (&core.image, &core.node.config);
        let transaction_ms_max = image.number_in_force(
            node,
            TRANSACTION_TIMEOUT_MAX,
            node.transaction_max_timeout_ms,
        );
        Survey {
            voters: core
                .control()
                .map_or_else(Vec::new, |control| control.voters().nodes()),
            first_epoch: image.cluster.first_epoch.0,
            catalog_version: image.version(),
            transaction_ms_max: transaction_ms_max as u64,
            ..std::mem::take(&mut self.survey)
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_meta::MetadataRecord;

    use super::*;
    use crate::testing::TestNode;

    fn tiered_node() -> TestNode {
        let mut node = TestNode::new(1, &[("a", 7), ("local", 3), ("z", 5)]);
        let core = &mut node.shard(0).core;
        for (name, number) in [("a", 1), ("z", 2)] {
            let id = core.topic_id_of(name).unwrap();
            core.image.tiers.live.insert(id, number);
        }
        node
    }

    fn complete(mut surveyor: Surveyor, core: &Core, room: usize) -> Survey {
        (0..100)
            .find_map(|_| surveyor.run_slice(core, room))
            .unwrap()
    }

    #[test]
    fn the_size_of_the_slices_does_not_change_a_survey() {
        let mut node = tiered_node();
        let core = &node.shard(0).core;
        let whole = Surveyor::new(&core.image).run_slice(core, 1000).unwrap();
        assert_eq!((whole.topics.len(), whole.partitions.len()), (3, 12));
        for room in 1..30 {
            assert_eq!(complete(Surveyor::new(&core.image), core, room), whole);
        }
    }

    #[test]
    fn a_survey_of_half_a_topic_equals_no_survey_before_or_after_it() {
        let mut node = tiered_node();
        let core = &mut node.shard(0).core;
        let before = complete(Surveyor::new(&core.image), core, 2);

        let mut surveyor = Surveyor::new(&core.image);
        assert_eq!(surveyor.run_slice(core, 2), None);
        let topic_id = core.topic_id_of("a").unwrap().0;
        core.image.apply(&MetadataRecord::TopicDeleted { topic_id });
        let torn = complete(surveyor, core, 2);

        assert_ne!(torn.partitions.len(), before.partitions.len());
        assert_ne!(
            torn.topics,
            complete(Surveyor::new(&core.image), core, 2).topics
        );
    }
}
