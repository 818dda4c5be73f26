//! Evens out the preferred leaders by reordering replicas, which moves no data.
//!
//! The node with the most leaders may share no partition with the one that has the fewest. Leadership then
//! passes along a chain of nodes, each of which gains one partition and gives up another.

use std::collections::VecDeque;

use crate::draft::{Draft, Role, Shift};

impl Draft {
    pub async fn place_leaders(&mut self) {
        for row in 0..self.rows.len() {
            self.lead_from_best_rack(row);
            self.pace(self.rows[row].nodes.len()).await;
        }
        self.level(Role::Leader).await;
        for topic in (0..self.topics.len()).map(Some).chain([None]) {
            while let Some(chain) = self.find_chain(topic).await {
                chain
                    .into_iter()
                    .for_each(|it| self.apply(Role::Leader, it));
            }
        }
    }

    fn lead_from_best_rack(&mut self, row: usize) {
        let Some(from) = self.holders(Role::Leader, row).next() else {
            return;
        };
        let better = (self.holders(Role::Replica, row))
            .filter(|to| self.rank(row, *to) < self.rank(row, from))
            .map(|to| Shift { row, from, to })
            .filter(|shift| self.allows(Role::Leader, *shift));
        if let Some(shift) = better.min_by_key(|shift| self.rank(row, shift.to)) {
            self.apply(Role::Leader, shift);
        }
    }

    /// A chain that evens out one topic, or the totals without harm to any topic.
    async fn find_chain(&mut self, topic: Option<usize>) -> Option<Vec<Shift>> {
        self.pace(self.active).await;
        let counts = self.counts(Role::Leader, topic);
        if counts.iter().max()? - counts.iter().min()? < 2 {
            return None;
        }
        let mut edges: Vec<Vec<Shift>> = vec![Vec::new(); self.active];
        for row in topic.map_or(0..self.rows.len(), |it| self.topics[it].1.clone()) {
            for shift in self.shifts(Role::Leader, row) {
                let is_new = edges[shift.from].iter().all(|it| it.to != shift.to);
                if is_new && (topic.is_some() || self.surplus(Role::Leader, shift).0 > 0) {
                    edges[shift.from].push(shift);
                }
            }
            self.pace(self.active).await;
        }
        (0..self.active)
            .find_map(|source| shortest_chain(&edges, self.counts(Role::Leader, topic), source))
    }
}

/// From `source` to a node that has at least two leaders less.
fn shortest_chain(edges: &[Vec<Shift>], counts: &[i64], source: usize) -> Option<Vec<Shift>> {
    let mut reached_by: Vec<Option<Shift>> = vec![None; counts.len()];
    let mut queue = VecDeque::from([source]);
    while let Some(node) = queue.pop_front() {
        if counts[node] + 2 <= counts[source] {
            return Some(
                std::iter::successors(reached_by[node], |it| reached_by[it.from]).collect(),
            );
        }
        for shift in &edges[node] {
            if shift.to != source && reached_by[shift.to].is_none() {
                reached_by[shift.to] = Some(*shift);
                queue.push_back(shift.to);
            }
        }
    }
    None
}
