//! The account of a queue's jobs, and the bound on how long a partition waits for its turn.

use std::collections::{BTreeMap, BTreeSet};

/// A partition and an offset.
pub type Job = (i32, i64);

/// What the clients of one queue have done and seen.
#[derive(Debug, Default)]
pub struct Jobs {
    /// The acknowledged ones, with their values.
    pub written: BTreeMap<Job, Vec<u8>>,
    /// A worker has tried to accept these.
    pub accepted: BTreeSet<Job>,
    /// By partition: a client has asked to delete the jobs before this offset.
    pub cuts: BTreeMap<i32, i64>,
}

impl Jobs {
    fn may_be_deleted(&self, (partition, offset): Job) -> bool {
        self.cuts.get(&partition).is_some_and(|cut| offset < *cut)
    }

    /// The group has no backlog, and has these letters and these counts of removed jobs.
    ///
    /// # Panics
    /// When a job is in no account, or a letter has lost its job.
    pub fn verify(&self, letters: &BTreeMap<Job, Option<Vec<u8>>>, removed: &BTreeMap<i32, i64>) {
        for (job, value) in letters {
            let is_whole = value.as_ref() == self.written.get(job);
            assert!(
                is_whole || self.may_be_deleted(*job),
                "the letter of {job:?} lacks its job"
            );
        }

        let mut missing = BTreeMap::<i32, i64>::new();
        for job in self.written.keys() {
            if !self.accepted.contains(job) && !letters.contains_key(job) {
                assert!(self.may_be_deleted(*job), "{job:?} was passed over");
                *missing.entry(job.0).or_default() += 1;
            }
        }
        for (partition, count) in removed {
            let [least, most] =
                [&missing, &self.cuts].map(|it| it.get(partition).copied().unwrap_or(0));
            assert!(
                (least..=most).contains(count),
                "partition {partition} counts {count} removed jobs instead of {least} to {most}"
            );
        }
    }
}

/// Follows a lone worker through a backlog.
#[derive(Debug)]
pub struct Turns {
    /// The jobs that it has yet to get for the first time.
    waiting: BTreeSet<Job>,
    /// By partition: the polls with jobs since the last one with a job of that partition.
    passed: BTreeMap<i32, usize>,
    passed_max: usize,
}

impl Turns {
    /// Each of a worker's polls returns the response of at least one node. Such a response serves a
    /// partition at least every `partitions` times, and once more may wait for a load.
    #[must_use]
    pub fn new(waiting: BTreeSet<Job>, partitions: usize, nodes: usize) -> Turns {
        Turns {
            waiting,
            passed: BTreeMap::new(),
            passed_max: nodes * (partitions + 1),
        }
    }

    #[must_use]
    pub fn are_over(&self) -> bool {
        self.waiting.is_empty()
    }

    /// # Panics
    /// When a partition with jobs has waited beyond the bound.
    pub fn polled(&mut self, jobs: &[Job]) {
        if jobs.is_empty() {
            return;
        }
        for job in jobs {
            self.waiting.remove(job);
        }

        for partition in BTreeSet::from_iter(self.waiting.iter().map(|it| it.0)) {
            let passed = self.passed.entry(partition).or_default();
            *passed = if jobs.iter().any(|it| it.0 == partition) {
                0
            } else {
                *passed + 1
            };
            assert!(
                *passed <= self.passed_max,
                "partition {partition} is passed over {passed} times"
            );
        }
    }
}
