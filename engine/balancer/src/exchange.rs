//! Evens out bytes, traffic and cores by exchanges between two nodes that leave their counts as even as
//! they are. A partition's core is fixed, so a core is relieved by exchanging one of its partitions for one
//! of another core.
//!
//! Two rules give hysteresis. Nothing moves while every *unit*, a node or a core, is within a tolerance of
//! the mean, but the chosen exchange aims at the mean itself. And the gain must be large for the weight
//! that moves, so a partition that outweighs all others is not passed around.

use std::cmp::Reverse;

use crate::Partition;
use crate::draft::{Draft, Role, Shift};

/// The heaviest partitions of a unit that are tried.
const CANDIDATES_MAX: usize = 16;
/// A goal is given up after so many units without a possible exchange.
const UNITS_MAX: usize = 8;
/// The work after which a goal is left to the next plan.
const WORK_MAX: usize = 50_000_000;
/// The work of rating one exchange.
const RATING_WORK: usize = 8;
/// Larger weights count as this, so that no sum of squares overflows.
const WEIGHT_MAX: u64 = 1 << 44;

struct Goal {
    weight: fn(&Partition) -> u64,
    is_per_core: bool,
    /// The tolerance below and above the mean...
    percent: (i128, i128),
    /// ...which is never less than this.
    slack: i128,
}

const REPLICA_GOALS: [Goal; 3] = [
    // The fullest node then has less than 1.2 times the bytes of the emptiest.
    Goal {
        weight: Partition::weight_bytes,
        is_per_core: false,
        percent: (9, 9),
        slack: 16 << 20,
    },
    Goal {
        weight: |_| 1,
        is_per_core: true,
        percent: (100, 25),
        slack: 2,
    },
    // Cores share a disk, so this matters only for their reads.
    Goal {
        weight: Partition::weight_bytes,
        is_per_core: true,
        percent: (100, 50),
        slack: 1 << 30,
    },
];
const LEADER_GOALS: [Goal; 3] = [
    Goal {
        weight: |it| it.traffic,
        is_per_core: false,
        percent: (100, 50),
        slack: 1 << 20,
    },
    Goal {
        weight: |it| it.traffic,
        is_per_core: true,
        percent: (100, 50),
        slack: 1 << 20,
    },
    Goal {
        weight: |_| 1,
        is_per_core: true,
        percent: (100, 25),
        slack: 1,
    },
];

/// The load of all units by the measure of one goal.
struct Scale {
    goal: &'static Goal,
    /// By node: its first unit, and how many it has.
    units: Vec<(usize, usize)>,
    sums: Vec<i128>,
    mean: i128,
    tolerated: (i128, i128),
}

impl Scale {
    async fn new(draft: &mut Draft, role: Role, goal: &'static Goal) -> Scale {
        let (mut units, mut sums) = (Vec::new(), Vec::new());
        for node in &draft.nodes[..draft.active] {
            let count = if goal.is_per_core {
                usize::from(node.cores.max(1))
            } else {
                1
            };
            units.push((sums.len(), count));
            sums.resize(sums.len() + count, 0);
        }
        let mut scale = Scale {
            goal,
            units,
            sums,
            mean: 0,
            tolerated: (0, 0),
        };
        for row in 0..draft.rows.len() {
            for node in draft.holders(role, row) {
                let unit = scale.unit(draft, row, node);
                scale.sums[unit] += scale.weight(draft, row);
            }
            draft.pace(draft.rows[row].nodes.len()).await;
        }
        let mean = scale.sums.iter().sum::<i128>() / scale.sums.len().max(1) as i128;
        let tolerance = |percent: i128| (mean * percent / 100).max(goal.slack);
        let tolerated = (
            mean - tolerance(goal.percent.0),
            mean + tolerance(goal.percent.1),
        );
        Scale {
            mean,
            tolerated,
            ..scale
        }
    }

    fn unit(&self, draft: &Draft, row: usize, node: usize) -> usize {
        let (first, count) = self.units[node];
        let slot = draft.rows[row].original.core_slot;
        first + usize::from(highwater_membership::core_of_slot(slot, count).0)
    }

    fn weight(&self, draft: &Draft, row: usize) -> i128 {
        (self.goal.weight)(&draft.rows[row].original)
            .min(WEIGHT_MAX)
            .into()
    }

    fn excess(&self, sum: i128) -> i128 {
        (sum - sum.clamp(self.tolerated.0, self.tolerated.1)).pow(2)
    }

    /// Applies shifts, or undoes them with a `sign` of -1. Returns by how much that reduces the squares of
    /// the distances from the tolerated range, and of the sums.
    fn apply(&mut self, draft: &Draft, shifts: &[Shift], sign: i128) -> (i128, i128) {
        let mut gain = (0, 0);
        for shift in shifts {
            let weight = sign * self.weight(draft, shift.row);
            for (node, added) in [(shift.from, -weight), (shift.to, weight)] {
                let unit = self.unit(draft, shift.row, node);
                let (before, after) = (self.sums[unit], self.sums[unit] + added);
                gain.0 += self.excess(before) - self.excess(after);
                gain.1 += before.pow(2) - after.pow(2);
                self.sums[unit] = after;
            }
        }
        gain
    }

    fn gain(&mut self, draft: &Draft, shifts: &[Shift]) -> (i128, i128) {
        let gain = self.apply(draft, shifts, 1);
        self.apply(draft, shifts, -1);
        gain
    }

    /// Whether the two nodes of a shift differ by more than the tolerance. A node with a small disk lowers
    /// the mean for good, which must not make the others trade partitions over small differences.
    fn spans_tolerance(&self, shift: Shift) -> bool {
        self.goal.is_per_core
            || self.sums[shift.from] - self.sums[shift.to] > self.tolerated.1 - self.mean
    }

    /// The units to relieve, the heaviest first. None while all are within the tolerance.
    fn heavy_units(&self) -> Vec<usize> {
        let is_uneven = self.sums.iter().any(|it| self.excess(*it) > 0);
        let mut units = Vec::from_iter(
            (0..self.sums.len()).filter(|it| is_uneven && self.sums[*it] > self.mean),
        );
        units.sort_by_key(|it| Reverse(self.sums[*it]));
        units.truncate(UNITS_MAX);
        units
    }
}

/// Pursues one goal without harm to the earlier ones.
struct Search<'a> {
    draft: &'a mut Draft,
    role: Role,
    scale: &'a mut Scale,
    earlier: &'a mut [Scale],
}

impl Search<'_> {
    /// Makes one exchange. Returns whether there was one.
    async fn improve(&mut self) -> bool {
        for unit in self.scale.heavy_units() {
            let shifts = self.best_exchange(unit).await;
            for scale in self.earlier.iter_mut().chain([&mut *self.scale]) {
                scale.apply(self.draft, &shifts, 1);
            }
            shifts
                .iter()
                .for_each(|it| self.draft.apply(self.role, *it));
            if !shifts.is_empty() {
                return true;
            }
        }
        false
    }

    /// The shifts that take one of its heaviest partitions off a unit.
    async fn departures(&mut self, unit: usize) -> Vec<Shift> {
        let (role, scale) = (self.role, &*self.scale);
        let leaves = |draft: &Draft, it: &Shift| scale.unit(draft, it.row, it.from) == unit;
        let mut rows: Vec<(Reverse<i128>, usize)> = Vec::new();
        for row in 0..self.draft.rows.len() {
            if self
                .draft
                .shifts(role, row)
                .any(|it| leaves(self.draft, &it))
            {
                let entry = (Reverse(scale.weight(self.draft, row)), row);
                rows.insert(rows.partition_point(|it| *it < entry), entry);
                rows.truncate(CANDIDATES_MAX);
            }
            self.draft
                .pace(self.draft.active * self.draft.rows[row].nodes.len())
                .await;
        }
        let shifts = rows
            .into_iter()
            .flat_map(|(_, row)| self.draft.shifts(role, row));
        shifts
            .filter(|it| leaves(self.draft, it) && scale.spans_tolerance(*it))
            .collect()
    }

    async fn best_exchange(&mut self, unit: usize) -> Vec<Shift> {
        let (role, mut best) = (self.role, (0, Vec::new()));
        for out in self.departures(unit).await {
            let (in_topic, in_total) = self.draft.surplus(role, out);
            if in_topic > 0 && in_total > 0 {
                self.rate(&[out], &mut best);
            }
            let topic = self.draft.rows[out.row].topic;
            // Otherwise only a partition of the same topic can make up for it.
            let rows = if in_topic > 0 {
                0..self.draft.rows.len()
            } else {
                self.draft.topics[topic].1.clone()
            };
            for row in rows {
                let back = Shift {
                    row,
                    from: out.to,
                    to: out.from,
                };
                if self.draft.holders(role, row).any(|it| it == back.from)
                    && self.draft.allows(role, back)
                    && (self.draft.rows[row].topic == topic || self.draft.surplus(role, back).0 > 0)
                {
                    self.rate(&[out, back], &mut best);
                }
                self.draft.pace(RATING_WORK).await;
            }
        }
        best.1
    }

    fn rate(&mut self, shifts: &[Shift], best: &mut (i128, Vec<Shift>)) {
        let (relief, gain) = self.scale.gain(self.draft, shifts);
        let is_worthwhile =
            relief > 0 && 4 * gain >= self.scale.weight(self.draft, shifts[0].row).pow(2);
        if is_worthwhile
            && gain > best.0
            && self
                .earlier
                .iter_mut()
                .all(|it| it.gain(self.draft, shifts).0 >= 0)
        {
            *best = (gain, shifts.to_vec());
        }
    }
}

impl Draft {
    pub async fn exchange(&mut self, role: Role) {
        let mut earlier = Vec::new();
        for goal in if role == Role::Replica {
            &REPLICA_GOALS
        } else {
            &LEADER_GOALS
        } {
            let mut scale = Scale::new(self, role, goal).await;
            let work_max = self.work.get() + WORK_MAX;
            let mut search = Search {
                draft: self,
                role,
                scale: &mut scale,
                earlier: &mut earlier,
            };
            while search.draft.work.get() < work_max && search.improve().await {}
            earlier.push(scale);
        }
    }
}
