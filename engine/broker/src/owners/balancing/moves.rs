//! Starts queued moves, a few at a time. `replicas/throttles` limits their rate.

use std::collections::VecDeque;

use highwater_balancer::Move;
use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_consensus::{Assignment, Partition};
use highwater_membership::Record;
use highwater_meta::controller::known_partition;
use highwater_meta::{Image, MetadataRecord};

use super::repairs::Found;

/// The moves of one kind that a survey queues. The next survey finds the rest.
pub(super) const QUEUED_MAX: usize = 4096;
/// Moves in progress.
const MOVES_MAX: usize = 128;
/// A planned move that copies more than `SMALL_BYTES` starts only beside fewer moves than this. A pause
/// then takes effect soon, and few partitions occupy two places at once.
const LARGE_MOVES_MAX: usize = 4;
const SMALL_BYTES: u64 = 1 << 20;

/// The queues, the most urgent first. Each has at most one move for each partition.
#[derive(Debug, Default)]
pub(super) struct Moves {
    pub refills: VecDeque<Move>,
    pub rebuilds: VecDeque<Move>,
    pub reorders: VecDeque<Move>,
    pub corrections: VecDeque<Move>,
    pub planned: VecDeque<Move>,
    pub started: u64,
}

pub(super) fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|it| it.0).collect()
}

/// A move that copies so many `bytes`. Those that restore a replica give 0, so that many run at once.
pub(super) fn move_to(found: Found<'_>, to: Vec<i32>, bytes: u64) -> Move {
    Move {
        topic: found.topic.name.to_string(),
        partition: found.partition.1.0,
        from: ids(&found.known.target.nodes),
        to,
        bytes,
    }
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
        let repairs = self.refills.len() + self.rebuilds.len() + self.corrections.len();
        repairs + self.reorders.len() + self.planned.len() + image.cluster.automatic_moves().len()
    }

    pub fn forget_queued(&mut self) {
        *self = Moves {
            started: self.started,
            ..Moves::default()
        };
    }

    /// A move is dropped if its partition was deleted, moved or pinned since it was queued.
    pub fn start(&mut self, image: &Image, records: &mut Vec<MetadataRecord>) {
        type IsWanted = fn(&Assignment) -> bool;
        let queues: [(&mut VecDeque<Move>, IsWanted); 5] = [
            (&mut self.refills, |it| !it.target.restores.is_empty()),
            (&mut self.rebuilds, |_| true),
            (&mut self.reorders, |it| !it.is_pinned),
            (&mut self.corrections, |it| !it.is_pinned),
            (&mut self.planned, |it| !it.is_pinned),
        ];
        let Some((queue, is_wanted)) = queues.into_iter().find(|(queue, _)| !queue.is_empty())
        else {
            return;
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
                is_wanted(it) && ids(&it.target.nodes) == next.from || mutant("B60")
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
