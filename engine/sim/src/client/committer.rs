//! A client that commits offsets of a group without members, and reads them back: its own, which it knows
//! exactly, and those of others, whose commits may be under way.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_client::calls::{CommittedOffset, GENERATION_NONE, OffsetCommit};
use highwater_client::connection::Response;
use highwater_client::group::TopicPartition;

use super::coordinators::Coordinators;
use super::line::Line;
use super::offsets::OffsetRequests;
use super::{PARTITIONS_MAX, Role, TOPIC};
use crate::scene::Scene;

/// How many groups a committer has, and how much metadata goes with each offset: little, or so much that
/// the log of offsets is written anew from time to time, in several parts.
const SIZES: [(u64, usize); 4] = [(1, 0), (2, 0), (8, 4_000), (64, 4_000)];

/// See the module.
#[derive(Debug)]
pub struct Committer {
    number: usize,
    /// It has so many groups.
    groups: u64,
    /// Groups that others commit to.
    others: Vec<String>,
    coordinators: Coordinators,
    /// The offset last sent.
    sent: i64,
    requests: OffsetRequests,
}

/// One of the groups of the committer with this number.
#[must_use]
pub fn group_of(number: usize, group: u64) -> String {
    format!("group-{number}-{group}")
}

impl Committer {
    /// A committer with groups of its own, who also looks at those of others.
    #[must_use]
    pub fn new(number: usize, others: Vec<String>, prng: &mut Prng) -> Committer {
        let (groups, metadata_bytes) = SIZES[prng.below(SIZES.len() as u64) as usize];
        Committer {
            number,
            groups,
            others,
            coordinators: Coordinators::default(),
            sent: 0,
            requests: OffsetRequests::new(metadata_bytes),
        }
    }

    fn commit(&mut self, scene: &mut Scene, line: &mut Line, group: &str) {
        let Some(broker) = self.coordinators.of(scene, line, group) else {
            return;
        };
        let partitions = line.topics.partition_count(TOPIC);
        let partitions = partitions.expect("the topic is known");
        let mut offsets = BTreeMap::new();
        for partition in (0..partitions)
            .take(PARTITIONS_MAX)
            .filter(|_| line.prng.chance(1, 2))
        {
            self.sent += 1;
            let at = TopicPartition::new(TOPIC, partition);
            offsets.insert(at, CommittedOffset::at(self.sent));
        }
        let call = OffsetCommit {
            group: group.to_owned(),
            generation: GENERATION_NONE,
            member_id: String::new(),
            instance_id: None,
            offsets,
        };
        self.requests.commit(scene, line, broker, call);
    }

    fn fetch(&mut self, scene: &Scene, line: &mut Line, group: &str) {
        if let Some(broker) = self.coordinators.of(scene, line, group) {
            self.requests.fetch(scene, line, broker, group);
        }
    }
}

impl Role for Committer {
    fn step(&mut self, scene: &mut Scene, line: &mut Line) {
        if !self.coordinators.is_idle() || !self.requests.is_idle() {
            return;
        }
        let group = group_of(self.number, line.prng.below(self.groups));
        // Two nodes may name different coordinators, and the former one must not return old offsets.
        if line.prng.chance(1, 30) {
            self.coordinators.forget();
        }
        // In the end it only looks, now and then, whether everything stays as it is.
        if !scene.is_busy && !line.prng.chance(1, 50) {
            return;
        }
        match line.prng.below(6) {
            0 => self.fetch(scene, line, &group),
            1 => {
                let other = line.prng.below(self.others.len() as u64) as usize;
                self.fetch(scene, line, &self.others[other].clone());
            }
            _ if !scene.is_busy => self.fetch(scene, line, &group),
            2 => {
                self.commit(scene, line, &group);
                self.fetch(scene, line, &group);
            }
            3 => {
                self.commit(scene, line, &group);
                let another = group_of(self.number, line.prng.below(self.groups));
                self.commit(scene, line, &another);
            }
            _ => self.commit(scene, line, &group),
        }
    }

    fn answer(&mut self, scene: &mut Scene, _: &mut Line, response: &Response) {
        if !self.coordinators.answer(response) {
            let answered = self.requests.answer(scene, response);
            if !answered.expect("it waits for a response").is_success() {
                self.coordinators.forget();
            }
        }
    }

    fn lose(&mut self, _: &mut Scene, _: &mut Line, tag: u64) {
        self.coordinators.lose(tag);
        self.requests.lose(tag);
        self.coordinators.forget();
    }

    fn is_done(&self) -> bool {
        true
    }
}
