//! Starts queued moves, a few at a time. `replicas/throttles` limits their rate.

use std::collections::VecDeque;

use highwater_balancer::Move;
use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_consensus::{Assignment, Partition};
use highwater_membership::Record;
use highwater_meta::controller::known_partition;
use highwater_meta::{Image, MetadataRecord};

/// Moves in progress.
const MOVES_MAX: usize = 128;
/// A planned move that copies more than `SMALL_BYTES` starts only beside fewer moves than this. A pause
/// then takes effect soon, and few partitions occupy two places at once.
const LARGE_MOVES_MAX: usize = 4;
const SMALL_BYTES: u64 = 1 << 20;

/// Each queue has at most one move for each partition.
#[derive(Debug, Default)]
pub(super) struct Moves {
    pub refills: VecDeque<Move>,
    pub planned: VecDeque<Move>,
    pub started: u64,
}

pub(super) fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|it| it.0).collect()
}

/// The records of a reassignment by the controller.
pub(super) fn reassignment(
    partition: Partition,
    known: &Assignment,
    nodes: Vec<NodeId>,
    restores: &[NodeId],
) -> [MetadataRecord; 2] {
    // One that only removes replicas needs neither a throttle nor a turn.
    let is_automatic = known.is_automatic || nodes.len() >= known.target.nodes.len();
    [
        MetadataRecord::placement_note(partition, [known.is_pinned, is_automatic], restores),
        (&Record::Reassign { partition, nodes }).into(),
    ]
}

impl Moves {
    pub fn left(&self, image: &Image) -> usize {
        self.refills.len() + self.planned.len() + image.cluster.automatic_moves().len()
    }

    pub fn forget_queued(&mut self) {
        self.refills.clear();
        self.planned.clear();
    }

    /// A move is dropped if its partition was deleted, moved or pinned since it was queued.
    pub fn start(&mut self, image: &Image, records: &mut Vec<MetadataRecord>) {
        let are_refills = !self.refills.is_empty();
        let queue = if are_refills {
            &mut self.refills
        } else {
            &mut self.planned
        };
        for running in image.cluster.automatic_moves().len()..MOVES_MAX {
            let Some(next) =
                queue.pop_front_if(|it| it.bytes <= SMALL_BYTES || running < LARGE_MOVES_MAX)
            else {
                return;
            };
            let Ok((topic, number)) = known_partition(&next.topic, next.partition, image) else {
                continue;
            };
            let partition = topic.partition(number);
            let is_as_queued = |it: &&Assignment| {
                let is_wanted = if are_refills {
                    !it.target.restores.is_empty()
                } else {
                    !it.is_pinned
                };
                is_wanted && ids(&it.target.nodes) == next.from || mutant("B60")
            };
            if let Some(known) = image.cluster.partition(partition).filter(is_as_queued) {
                let nodes = next.to.into_iter().map(NodeId).collect();
                records.extend(reassignment(
                    partition,
                    known,
                    nodes,
                    &known.target.restores,
                ));
                self.started += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_store::StoreConfig;

    use super::*;
    use crate::test_shard::{TOPIC, TestShard};

    #[test]
    fn a_queued_move_yields_to_an_operator() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1, 2, 3]);
        let image = &test.shard.core.image;
        let topic = image.topic(TOPIC).expect("it exists");
        let partition = topic.partition(0);
        let from = ids(&image
            .cluster
            .partition(partition)
            .expect("it is placed")
            .target
            .nodes);
        let queued = Move {
            topic: topic.name.to_string(),
            partition: 0,
            from,
            to: vec![3, 2, 1],
            bytes: 0,
        };
        for (meanwhile, started) in [
            (MetadataRecord::ProducerIds { next: 1 }, 1),
            (
                MetadataRecord::placement_note(partition, [true, false], &[]),
                0,
            ),
            (
                (&Record::Reassign {
                    partition,
                    nodes: vec![NodeId(2)],
                })
                    .into(),
                0,
            ),
            (MetadataRecord::TopicDeleted { topic_id: TOPIC.0 }, 0),
        ] {
            let (mut image, mut moves) = (image.clone(), Moves::default());
            moves.planned.push_back(queued.clone());
            image.apply(&meanwhile);
            moves.start(&image, &mut Vec::new());
            assert_eq!(moves.started, started, "{meanwhile:?}");
        }
    }
}
