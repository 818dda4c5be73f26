//! Gives partitions their number of replicas, and spreads these over racks and nodes.

use crate::draft::{Draft, Role};

impl Draft {
    /// The node for one more replica, or for the one that leaves the node `without`.
    pub fn best_node(&self, row: usize, without: Option<usize>) -> Option<usize> {
        let [in_topic, total] =
            [Some(self.rows[row].topic), None].map(|it| self.counts(Role::Replica, it));
        let free = (0..self.active).filter(|it| !self.rows[row].nodes.contains(it));
        free.min_by_key(|it| {
            (
                !self.has_space(row, *it),
                self.rack_mates(row, *it, without),
                self.rank(row, *it),
                in_topic[*it],
                total[*it],
            )
        })
    }

    pub async fn place_replicas(&mut self) {
        for row in 0..self.rows.len() {
            self.resize(row);
            self.spread_over_racks(row);
            self.pace(self.active * self.rows[row].nodes.len()).await;
        }
        self.level(Role::Replica).await;
    }

    /// A pin does not prevent this: the caller has asked for that factor.
    fn resize(&mut self, row: usize) {
        let factor = self.rows[row].original.factor.max(1);
        if self.rows[row].nodes.len() > factor {
            self.change(row, |nodes| nodes.truncate(factor));
        }
        while self.rows[row].nodes.len() < factor
            && let Some(node) = self.best_node(row, None)
        {
            self.change(row, |nodes| nodes.push(node));
        }
    }

    fn spread_over_racks(&mut self, row: usize) {
        loop {
            let better = self
                .shifts(Role::Replica, row)
                .filter(|it| self.rack_gain(*it) > 0);
            match better.max_by_key(|it| (self.rack_gain(*it), self.surplus(Role::Replica, *it))) {
                Some(shift) => self.apply(Role::Replica, shift),
                None => return,
            }
        }
    }
}
