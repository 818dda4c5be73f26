//! A layout while it is being changed, with its counts. Nodes are numbered from 0 here, the active ones
//! first.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::ops::Range;
use std::task::Poll;

use highwater_membership::rack_rank;
use smallvec::SmallVec;

use crate::{Layout, Move, Node, NodeState, Partition};

/// Units of work between two pauses. A unit is a few comparisons.
const SLICE_WORK: usize = 4096;
/// The work of copying a partition.
const COPY_WORK: usize = 16;
/// One more rack outweighs any preference for a rack.
const SPREAD_GAIN: i64 = 1 << 16;

/// What is counted or moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Replica,
    Leader,
}

/// A replica or the leadership of a partition goes to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Shift {
    pub row: usize,
    pub from: usize,
    pub to: usize,
}

/// The replicas of a partition, without an allocation for the usual replication factors.
pub(crate) type Replicas<T> = SmallVec<T, 5>;

/// The loss of a node drops the draft, during the failover. So a row has nothing to free.
pub(crate) struct Row {
    pub topic: usize,
    pub nodes: Replicas<usize>,
    /// The ids of the nodes that it has now.
    former: Replicas<i32>,
    /// Its `replicas` have moved to `former`.
    pub original: Partition,
}

pub(crate) struct Draft {
    pub nodes: Vec<Node>,
    /// The number of active nodes.
    pub active: usize,
    /// Each topic's name and rows.
    pub topics: Vec<(String, Range<usize>)>,
    pub rows: Vec<Row>,
    /// By topic: the racks that should lead it, the best first.
    leader_racks: Vec<Vec<String>>,
    /// By role, then by topic and active node. The totals follow the last topic.
    counts: [Vec<i64>; 2],
    /// By active node: its spare bytes, less the replicas that the plan adds. Replicas that leave free
    /// nothing, because they may leave last.
    spare_bytes: Vec<i128>,
    /// The number of changes so far.
    pub changes: usize,
    pub work: Cell<usize>,
}

impl Draft {
    pub async fn new(layout: Layout) -> Draft {
        let active = layout.active_nodes().count();
        let Layout {
            mut nodes,
            topics,
            mut leader_racks,
        } = layout;
        nodes.sort_by_key(|it| (it.state != NodeState::Active, it.id));
        let mut draft = Draft {
            spare_bytes: nodes[..active]
                .iter()
                .map(|it| it.spare_bytes().into())
                .collect(),
            nodes,
            active,
            topics: Vec::with_capacity(topics.len()),
            rows: Vec::with_capacity(topics.iter().map(|it| it.1.len()).sum()),
            leader_racks: Vec::with_capacity(topics.len()),
            counts: [(); 2].map(|()| vec![0; (topics.len() + 1) * active]),
            changes: 0,
            work: Cell::new(0),
        };
        for (topic, (name, partitions)) in topics.into_iter().enumerate() {
            let first = draft.rows.len();
            let racks = leader_racks.remove(&name).unwrap_or_default();
            draft.leader_racks.push(racks);
            for mut original in partitions {
                let former = Replicas::from(std::mem::take(&mut original.replicas).as_slice());
                let nodes = former.iter().map(|id| draft.number_of(*id)).collect();
                draft.rows.push(Row {
                    topic,
                    nodes,
                    former,
                    original,
                });
                draft.count(draft.rows.len() - 1, 1);
                draft.pace(COPY_WORK).await;
            }
            draft.topics.push((name, first..draft.rows.len()));
        }
        draft
    }

    /// A node that only a list of replicas names counts as down.
    pub fn number_of(&mut self, id: i32) -> usize {
        self.nodes
            .iter()
            .position(|it| it.id == id)
            .unwrap_or_else(|| {
                self.nodes.push(Node {
                    id,
                    rack: None,
                    cores: 1,
                    state: NodeState::Down,
                    disk: None,
                });
                self.nodes.len() - 1
            })
    }

    /// Counts work, and suspends the planning after each slice of it.
    pub fn pace(&self, work: usize) -> impl Future<Output = ()> + use<> {
        let before = self.work.replace(self.work.get() + work);
        let mut pauses = before / SLICE_WORK != self.work.get() / SLICE_WORK;
        poll_fn(move |_| {
            if std::mem::take(&mut pauses) {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
    }

    /// By active node: the counts in a topic, or in all topics.
    pub fn counts(&self, role: Role, topic: Option<usize>) -> &[i64] {
        let counts = &self.counts[role as usize];
        &counts[topic.map_or(counts.len() - self.active, |it| it * self.active)..][..self.active]
    }

    fn count(&mut self, row: usize, sign: i64) {
        let Row {
            topic,
            nodes,
            former,
            original,
        } = &self.rows[row];
        for node in nodes.iter().filter(|it| **it < self.active) {
            if !former.contains(&self.nodes[*node].id) {
                self.spare_bytes[*node] -= i128::from(sign) * i128::from(original.needed_bytes());
            }
        }
        for (counts, holders) in self.counts.iter_mut().zip([nodes.len(), 1]) {
            for node in nodes.iter().take(holders).filter(|it| **it < self.active) {
                let totals = counts.len() - self.active;
                counts[topic * self.active + node] += sign;
                counts[totals + node] += sign;
            }
        }
    }

    pub fn change(&mut self, row: usize, change: impl FnOnce(&mut Replicas<usize>)) {
        self.count(row, -1);
        change(&mut self.rows[row].nodes);
        self.count(row, 1);
        self.changes += 1;
    }

    pub fn apply(&mut self, role: Role, Shift { row, from, to }: Shift) {
        let nodes = &self.rows[row].nodes;
        assert_eq!(nodes.contains(&to), role == Role::Leader);
        assert!(nodes.contains(&from));
        self.change(row, |nodes| {
            for node in nodes.iter_mut().filter(|it| [from, to].contains(it)) {
                *node = if *node == from { to } else { from };
            }
        });
    }

    /// The active nodes that have a role in a partition.
    pub fn holders(&self, role: Role, row: usize) -> impl Iterator<Item = usize> {
        let nodes = self.rows[row].nodes.iter().copied();
        nodes
            .take(if role == Role::Leader { 1 } else { usize::MAX })
            .filter(|it| *it < self.active)
    }

    /// How many replicas of a partition other than `without` are in the rack of a node.
    pub fn rack_mates(&self, row: usize, node: usize, without: Option<usize>) -> usize {
        let rack = &self.nodes[node].rack;
        let others = self.rows[row]
            .nodes
            .iter()
            .filter(|it| Some(**it) != without);
        others
            .filter(|it| rack.is_some() && self.nodes[**it].rack == *rack)
            .count()
    }

    /// How well a node's rack suits the leader of a partition; 0 is best.
    pub fn rank(&self, row: usize, node: usize) -> usize {
        let preferred = &self.leader_racks[self.rows[row].topic];
        rack_rank(preferred, self.nodes[node].rack.as_deref())
    }

    /// Positive if moving a replica spreads its partition over more racks, or over as many better ones.
    pub fn rack_gain(&self, Shift { row, from, to }: Shift) -> i64 {
        let [left, found] = [from, to].map(|node| self.rack_mates(row, node, Some(from)) as i64);
        if left == 0 && found == 0 {
            self.rank(row, from) as i64 - self.rank(row, to) as i64
        } else {
            (left - found) * SPREAD_GAIN
        }
    }

    /// Whether an active node has the disk space for a replica of a partition, or has its files already.
    pub fn has_space(&self, row: usize, node: usize) -> bool {
        let original = &self.rows[row].original;
        self.spare_bytes[node] > original.needed_bytes().into()
            || self.rows[row].former.contains(&self.nodes[node].id)
    }

    /// Whether a shift from a holder of the role is possible.
    pub fn allows(&self, role: Role, shift: Shift) -> bool {
        let Row {
            nodes, original, ..
        } = &self.rows[shift.row];
        !original.is_pinned
            && match role {
                Role::Replica => {
                    !nodes.contains(&shift.to)
                        && self.rack_gain(shift) >= 0
                        && self.has_space(shift.row, shift.to)
                }
                Role::Leader => {
                    nodes[1..].contains(&shift.to)
                        && self.rank(shift.row, shift.to) <= self.rank(shift.row, shift.from)
                }
            }
    }

    /// All possible shifts in a partition.
    pub fn shifts(&self, role: Role, row: usize) -> impl Iterator<Item = Shift> {
        let of_holder = move |from| (0..self.active).map(move |to| Shift { row, from, to });
        self.holders(role, row)
            .flat_map(of_holder)
            .filter(move |it| self.allows(role, *it))
    }

    /// How many more the source has than the destination: in the topic, and in total. At a difference of 1
    /// the shift leaves the counts as even as they are.
    pub fn surplus(&self, role: Role, Shift { row, from, to }: Shift) -> (i64, i64) {
        let difference = |counts: &[i64]| counts[from] - counts[to];
        (
            difference(self.counts(role, Some(self.rows[row].topic))),
            difference(self.counts(role, None)),
        )
    }

    /// Makes single shifts for as long as they even out the counts.
    pub async fn level(&mut self, role: Role) {
        // The first pass takes only from nodes above their share, so that nothing has to be given back.
        for pass in 0.. {
            let before = self.changes;
            for row in 0..self.rows.len() {
                let counts = self.counts(role, Some(self.rows[row].topic));
                let share = (counts.iter().sum::<i64>() - 1) / self.active.max(1) as i64 + 1;
                let is_allowed =
                    |it: &Shift| pass > 0 || counts[it.from] > share && counts[it.to] < share;
                let rated = self
                    .shifts(role, row)
                    .filter(is_allowed)
                    .map(|it| (self.surplus(role, it), it));
                if let Some((_, shift)) = rated.max().filter(|it| it.0 > (1, 1)) {
                    self.apply(role, shift);
                }
                self.pace(self.active * self.rows[row].nodes.len()).await;
            }
            if pass > 0 && self.changes == before {
                return;
            }
        }
    }

    /// The partitions that have changed.
    pub async fn into_moves(self) -> Vec<Move> {
        let mut moves = Vec::new();
        for row in 0..self.rows.len() {
            moves.extend(self.move_of(&self.rows[row]));
            self.pace(COPY_WORK).await;
        }
        moves
    }

    fn move_of(&self, row: &Row) -> Option<Move> {
        let original = &row.original;
        let to = row.nodes.iter().map(|it| self.nodes[*it].id);
        if to.clone().eq(row.former.iter().copied()) {
            return None;
        }

        let copies = to.clone().filter(|it| !row.former.contains(it)).count();
        Some(Move {
            topic: self.topics[row.topic].0.clone(),
            partition: original.index,
            to: to.collect(),
            from: row.former.to_vec(),
            bytes: original.bytes.saturating_mul(copies as u64),
        })
    }
}
