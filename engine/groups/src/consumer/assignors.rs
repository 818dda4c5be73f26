//! The assignors, as steps of bounded work. Members, topics and subscriptions are indexes here.
//!
//! `uniform` leaves every partition where it is, gives each free one to the subscriber with the fewest, and
//! then moves partitions from the fullest members while that evens the group out. `range` cuts each topic
//! into ranges in the order of the members, so equal topics are cut equally. `simple`, for share groups,
//! gives every member every partition, so that none idles beside a backlog. In a group that is too large
//! for that it cuts ranges that overlap as far as possible.

use std::collections::BTreeSet;

/// With different subscriptions one move can make another possible; so many rounds look for those.
const ROUNDS_MAX: usize = 10;
/// `simple` lets ranges overlap while a group has no more pairs of a member and a partition.
const SHARED_PAIRS_MAX: usize = 8192;
/// The work of one change of an ordered set, where looking at a partition is 1.
const MOVE_COST: usize = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Assignor {
    #[default]
    Uniform,
    Range,
    Simple,
}

impl Assignor {
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
            Assignor::Simple => "simple",
        }
    }

    pub fn named(name: &str) -> Option<Assignor> {
        [Assignor::Uniform, Assignor::Range]
            .into_iter()
            .find(|it| it.name() == name)
    }
}

#[derive(Debug)]
pub(super) struct Topic {
    /// For each partition, whether it has a member.
    pub is_taken: Vec<bool>,
    /// Ascending.
    pub subscriptions: Vec<usize>,
}

#[derive(Debug)]
pub(super) struct Share {
    subscription: usize,
    /// Topic and partition.
    pub partitions: Vec<(usize, i32)>,
}

/// An assignment in the making.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub assignor: Assignor,
    pub topics: Vec<Topic>,
    pub shares: Vec<Share>,
    /// For each subscription, its members by their number of partitions.
    loads: Vec<BTreeSet<(usize, usize)>>,
    /// The next topic and partition that may be free.
    next: (usize, usize),
    /// The members that this round has yet to look at, by their number of partitions.
    donors: BTreeSet<(usize, usize)>,
    rounds: usize,
    /// For `simple`: how many members a partition may have.
    overlap: Option<usize>,
    has_moved: bool,
}

impl Plan {
    pub fn new(assignor: Assignor) -> Plan {
        Plan {
            assignor,
            has_moved: assignor == Assignor::Uniform,
            ..Plan::default()
        }
    }

    /// Adds the next member, after all topics, with the partitions that it had.
    pub fn add_member(&mut self, subscription: usize, former: impl Iterator<Item = (usize, i32)>) {
        let mut stays = |&(topic, partition): &(usize, i32)| {
            let topic = &mut self.topics[topic];
            topic.subscriptions.binary_search(&subscription).is_ok()
                && topic
                    .is_taken
                    .get_mut(partition as usize)
                    .is_some_and(|it| !std::mem::replace(it, true))
        };
        let partitions =
            Vec::from_iter(former.filter(|it| self.assignor == Assignor::Uniform && stays(it)));
        self.loads
            .resize_with(self.loads.len().max(subscription + 1), BTreeSet::new);
        self.loads[subscription].insert((partitions.len(), self.shares.len()));
        self.shares.push(Share {
            subscription,
            partitions,
        });
    }

    /// Returns the work done, or `None` when the plan is complete.
    pub fn step(&mut self) -> Option<usize> {
        if self.next.0 < self.topics.len() {
            return Some(match self.assignor {
                Assignor::Uniform => self.place_next(),
                Assignor::Range | Assignor::Simple => self.cut_next(),
            });
        }
        if let Some((_, donor)) = self.donors.pop_last() {
            return Some(self.relieve(donor));
        }
        let is_even = self.loads.len() == 1 && self.rounds > 0;
        if !std::mem::take(&mut self.has_moved) || is_even || self.rounds == ROUNDS_MAX {
            return None;
        }
        self.rounds += 1;
        self.donors = self.loads.iter().flatten().copied().collect();
        Some(self.donors.len())
    }

    /// The subscriber of a topic with the fewest partitions, after their number.
    fn emptiest(&self, topic: usize) -> (usize, usize) {
        *self.topics[topic]
            .subscriptions
            .iter()
            .filter_map(|it| self.loads[*it].first())
            .min()
            .expect("a topic has a subscriber")
    }

    fn change<R>(&mut self, member: usize, change: impl FnOnce(&mut Vec<(usize, i32)>) -> R) -> R {
        let Share {
            subscription,
            partitions,
        } = &mut self.shares[member];
        self.loads[*subscription].remove(&(partitions.len(), member));
        let result = change(partitions);
        self.loads[*subscription].insert((partitions.len(), member));
        result
    }

    fn place_next(&mut self) -> usize {
        let (topic, partition) = self.next;
        self.next.1 += 1;
        match self.topics[topic].is_taken.get(partition) {
            None => self.next = (topic + 1, 0),
            Some(true) => {}
            Some(false) => {
                self.change(self.emptiest(topic).1, |it| {
                    it.push((topic, partition as i32))
                });
                return MOVE_COST + self.topics[topic].subscriptions.len();
            }
        }
        1
    }

    /// Moves one partition of a member, if another one has at least two fewer.
    fn relieve(&mut self, donor: usize) -> usize {
        let (partitions, mut work, mut tried) = (&self.shares[donor].partitions, MOVE_COST, None);
        let load = partitions.len();
        let found = partitions.iter().rposition(|&(topic, _)| {
            tried.replace(topic) != Some(topic) && {
                work += self.topics[topic].subscriptions.len();
                self.emptiest(topic).0 + 1 < load
            }
        });
        if let Some(at) = found {
            let taker = self.emptiest(partitions[at].0).1;
            let moved = self.change(donor, |it| it.remove(at));
            self.change(taker, |it| it.push(moved));
            self.donors.insert((load - 1, donor));
            self.has_moved = true;
            work += 2 * MOVE_COST;
        }
        work
    }

    fn cut_next(&mut self) -> usize {
        let overlap = *self.overlap.get_or_insert_with(|| {
            let partitions: usize = self.topics.iter().map(|it| it.is_taken.len()).sum();
            (SHARED_PAIRS_MAX / partitions.max(1)).max(1)
        });
        let (index, topic) = (self.next.0, &self.topics[self.next.0]);
        self.next.0 += 1;
        let (count, subscribers) = (
            topic.is_taken.len(),
            topic
                .subscriptions
                .iter()
                .map(|it| self.loads[*it].len())
                .sum::<usize>(),
        );
        let mut partitions = (0..count as i32).map(|it| (index, it));
        let shares = self
            .shares
            .iter_mut()
            .filter(|it| topic.subscriptions.binary_search(&it.subscription).is_ok());
        if self.assignor == Assignor::Simple {
            let mut work = count + subscribers;
            for (place, share) in shares.enumerate() {
                let range =
                    place * count / subscribers..((place + overlap) * count).div_ceil(subscribers);
                work += range.len().min(count);
                share
                    .partitions
                    .extend(range.take(count).map(|it| (index, (it % count) as i32)));
            }
            return work;
        }
        for (place, share) in shares.take(count).enumerate() {
            share.partitions.extend(
                partitions
                    .by_ref()
                    .take(count / subscribers + usize::from(place < count % subscribers)),
            );
        }
        count + subscribers
    }
}
