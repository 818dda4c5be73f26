//! Chooses range slots for new partitions, so that both leaders and replicas cover the cores.
//!
//! A partition goes to the cores that have the least of its topic, and among those the least of all topics.
//! Ties go to the leader's cores in turn, where each node starts at another fraction of the range.

use std::collections::BTreeMap;

use highwater_base::NodeId;

use crate::placement::Placed;
use crate::slots::{POSITIONS, core_of_slot, range_slot};

/// The multiples of this fraction of [`POSITIONS`] are evenly spread, however many are taken.
const GOLDEN_RATIO: u64 = 1_327_217_885;
/// Limits the work on the controller's shard. In a cluster with more partitions, new ones only take their
/// leader's cores in turn.
const COUNTED_PARTITIONS_MAX: usize = 8192;
/// A topic with more partitions than both of these is spread by [`GOLDEN_RATIO`], without a search.
const WIDE_PARTITIONS: usize = 2048;
const WIDE_PARTITIONS_PER_CORE: usize = 64;

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    leaders: usize,
    replicas: usize,
}

/// The partitions on one core.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    /// Those that are being placed together.
    topic: Counts,
    all: Counts,
}

/// The partitions on each core of a cluster, while the controller decides one request.
#[derive(Debug)]
pub struct CoreLoads {
    nodes: BTreeMap<NodeId, Vec<Load>>,
    partitions: usize,
}

impl CoreLoads {
    /// Takes the number of cores of each node, and the slot and the nodes, leader first, of each of
    /// `count` partitions.
    pub fn new<'a>(
        cores: impl Iterator<Item = (NodeId, u16)>,
        count: usize,
        partitions: impl Iterator<Item = (u32, &'a [NodeId])>,
    ) -> CoreLoads {
        let idle = cores.map(|(node, cores)| (node, vec![Load::default(); cores.max(1).into()]));
        let mut loads = CoreLoads {
            nodes: idle.collect(),
            partitions: count,
        };
        if loads.partitions < COUNTED_PARTITIONS_MAX {
            partitions.for_each(|(slot, replicas)| loads.count(slot, replicas));
        }
        loads
    }

    /// Replaces the modulo slots that [`crate::place`] has given to new partitions of one topic.
    ///
    /// # Panics
    /// The node of a replica is unknown.
    pub fn spread(&mut self, partitions: &mut [Placed]) {
        self.nodes
            .values_mut()
            .flatten()
            .for_each(|load| load.topic = Counts::default());

        let all_cores: usize = self.nodes.values().map(Vec::len).sum();
        let is_wide = partitions.len() > WIDE_PARTITIONS.max(all_cores * WIDE_PARTITIONS_PER_CORE);
        // Nobody reads the counts after a wide topic that passes the limit.
        let counts = !is_wide || self.partitions + partitions.len() < COUNTED_PARTITIONS_MAX;
        let leaders = Vec::from_iter(self.nodes.iter().map(|(node, it)| (*node, it.len() as u64)));
        let spacing = POSITIONS.div_ceil(leaders.len().max(1) as u64);

        for placed in partitions {
            let rank = leaders.binary_search_by_key(&placed.replicas[0], |(node, _)| *node);
            let rank = rank.expect("the leader has registered");
            let (round, offset) = (u64::from(placed.core_slot), rank as u64 * spacing);
            let preferred = match is_wide {
                true => round * GOLDEN_RATIO + offset,
                false => in_turn(round, offset, leaders[rank].1),
            };
            placed.core_slot = range_slot(preferred);

            if counts && self.partitions < COUNTED_PARTITIONS_MAX {
                if !is_wide {
                    let nodes = placed.replicas.iter().map(|node| &self.nodes[node][..]);
                    placed.core_slot = least_loaded(preferred, &Vec::from_iter(nodes));
                }
                self.count(placed.core_slot, &placed.replicas);
            }
            self.partitions += 1;
        }
    }

    fn count(&mut self, slot: u32, replicas: &[NodeId]) {
        for (rank, node) in replicas.iter().enumerate() {
            if let Some(cores) = self.nodes.get_mut(node) {
                let core = core_of_slot(slot, cores.len());
                let Load { topic, all } = &mut cores[usize::from(core.0)];
                for counts in [topic, all] {
                    counts.leaders += usize::from(rank == 0);
                    counts.replicas += 1;
                }
            }
        }
    }
}

/// The position of the partition number `round` among those of its leader. Its place within the core's
/// range varies, so that it is also spread on larger followers, and after the leader gets more cores.
fn in_turn(round: u64, offset: u64, cores: u64) -> u64 {
    let core = (round + offset * cores / POSITIONS) % cores;
    let within = ((round / cores + 1) * GOLDEN_RATIO + offset) % POSITIONS;
    (core * POSITIONS + within) / cores
}

/// The first slot from `preferred` on with the fewest leaders, and then replicas. The first node leads.
fn least_loaded(preferred: u64, nodes: &[&[Load]]) -> u32 {
    let steps = nodes
        .iter()
        .map(|cores| cores.len() as u64)
        .fold(1, u64::max);
    let slots = (0..steps).map(|step| range_slot(preferred + step * POSITIONS / steps));
    let cost = |slot: &u32| {
        let load = |cores: &[Load]| cores[usize::from(core_of_slot(*slot, cores.len()).0)];
        // Relative to the fair share of a core, which is smaller on a larger node.
        let replicas = |of: fn(Load) -> Counts| {
            nodes
                .iter()
                .map(|cores| of(load(cores)).replicas * cores.len())
                .sum()
        };
        let Load { topic, all } = load(nodes[0]);
        [
            topic.leaders,
            replicas(|it| it.topic),
            all.leaders,
            replicas(|it| it.all),
        ]
    };
    slots.min_by_key(cost).expect("there is at least one step")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::place;

    const CLUSTERS: [&[u16]; 6] = [
        &[2; 3],
        &[12; 3],
        &[23, 23, 24],
        &[3, 8, 16],
        &[8; 6],
        &[62, 64, 64, 31, 7],
    ];

    /// Topics of `size` partitions with three replicas, after `first` other partitions.
    fn topics(cores: &[u16], first: u32, count: u32, size: u32) -> Vec<Placed> {
        let cores = BTreeMap::from_iter((0..).map(NodeId).zip(cores.iter().copied()));
        let nodes = Vec::from_iter(cores.keys().map(|node| (*node, None)));
        let mut loads = CoreLoads::new(cores.into_iter(), 0, std::iter::empty());
        let topic = |number| {
            let first = first + number * size;
            let mut placed =
                place(&nodes, 3, (first, first + size)).expect("there are enough nodes");
            loads.spread(&mut placed);
            placed
        };
        (0..count).flat_map(topic).collect()
    }

    /// For each core of a node, the partitions that have one of their first `replicas` there.
    fn per_core(placed: &[Placed], node: i32, cores: u16, replicas: usize) -> Vec<usize> {
        let mut counts = vec![0; cores.into()];
        for placed in placed
            .iter()
            .filter(|it| it.replicas[..replicas].contains(&NodeId(node)))
        {
            counts[usize::from(core_of_slot(placed.core_slot, cores.into()).0)] += 1;
        }
        counts
    }

    /// Each core is within two partitions and `percent` of its node's mean; with 0, as near as possible.
    fn assert_even(placed: &[Placed], cluster: &[u16], replicas: usize, percent: f64) {
        for (node, cores) in (0..).zip(cluster) {
            let counts = per_core(placed, node, *cores, replicas);
            let mean = counts.iter().sum::<usize>() as f64 / f64::from(*cores);
            let allowed = if percent > 0.0 {
                2.0 + mean * percent / 100.0
            } else {
                1.0
            };
            let is_near = |count: &usize| (*count as f64 - mean).abs() < allowed;
            assert!(
                counts.iter().all(is_near),
                "{cluster:?}, first {replicas} replicas: {counts:?}"
            );
        }
    }

    #[test]
    fn twelve_partitions_use_all_twelve_cores_of_three_nodes() {
        for earlier in 0..100 {
            let placed = topics(&[12; 3], earlier, 1, 12);
            for node in 0..3 {
                assert_eq!(
                    per_core(&placed, node, 12, 3),
                    [1; 12],
                    "after {earlier} partitions"
                );
            }
        }
    }

    #[test]
    fn one_topic_spreads_its_leaders_and_replicas() {
        for cluster in CLUSTERS {
            for size in [6, 24, 50, 288, 12_000] {
                let placed = topics(cluster, 50, 1, size);
                assert_even(&placed, cluster, 1, if size < 12_000 { 0.0 } else { 5.0 });
                assert_even(&placed, cluster, 3, 15.0);
            }
        }
    }

    #[test]
    fn many_small_topics_spread_their_leaders_and_replicas() {
        for cluster in CLUSTERS {
            for size in [1, 2, 3, 4, 6, 8, 12] {
                let placed = topics(cluster, 50, 3600 / size, size);
                assert_even(&placed, cluster, 1, if size == 1 { 0.0 } else { 15.0 });
                assert_even(&placed, cluster, 3, 15.0);
            }
        }
    }

    #[test]
    fn partitions_stay_spread_when_nodes_get_other_numbers_of_cores() {
        for (before, after) in [(1, 8), (12, 24), (12, 11), (64, 31)] {
            let placed = topics(&[before; 3], 0, 1, 576);
            assert_even(&placed, &[after; 3], 1, 15.0);
            assert_even(&placed, &[after; 3], 3, 15.0);
        }
    }

    #[test]
    fn a_new_partition_takes_the_core_that_a_deleted_one_has_left() {
        let mut placed = topics(&[12; 3], 0, 12, 1);
        let deleted = placed.remove(4);
        let existing = placed.iter().map(|it| (it.core_slot, &it.replicas[..]));
        let mut new = [Placed {
            core_slot: 4,
            ..deleted
        }];
        CoreLoads::new(
            (0..3).map(|node| (NodeId(node), 12)),
            existing.len(),
            existing,
        )
        .spread(&mut new);
        placed.extend(new);
        assert_eq!(per_core(&placed, 0, 12, 3), [1; 12]);
    }
}
