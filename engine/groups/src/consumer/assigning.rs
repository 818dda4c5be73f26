//! Computes the targets of a group in slices, between which the core serves other requests.
//!
//! A job works on the members as they were when it began. It resolves their subscriptions to topics, runs
//! the assignor unless nothing has changed, and replaces the targets that differ in one step.
//!
//! A share group replaces them slice by slice, because each of its targets has every topic. Its members
//! may hold the same partition, so a mix of old and new targets is safe. The assignment epoch rises with
//! the last slice, so a coordinator that loads such a mix assigns again.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use highwater_base::TopicId;
use highwater_wire::pattern::Pattern;

use super::access::Viewer;
use super::assignors::{Assignor, Plan, Topic};
use super::member::Subscription;
use super::topics::{Partitions, Topics};
use super::{ConsumerGroup, records};
use crate::consumer::kind::GroupKind;
use crate::turn::Turn;

/// The work of one slice, in units of about 20 ns, and the time between two slices.
const SLICE_WORK: usize = 2000;
pub(super) const PAUSE_NS: u64 = 500_000;
/// The work of looking up or matching one name.
const NAME_COST: usize = 8;
/// The work of checking one topic against the access rules.
const ACCESS_COST: usize = 16;

#[derive(Debug)]
enum Phase {
    /// Reads the subscription of this member.
    Resolving(usize),
    /// Matches its pattern against the topics after this one.
    Matching(usize, Pattern, Option<Arc<str>>),
    Adding,
    Planning,
    /// Compares the new target of this member with the old one.
    Comparing(usize),
    Done,
}

/// A member as it was when the job began.
#[derive(Debug)]
struct Candidate {
    id: Arc<str>,
    subscription: Arc<Subscription>,
    viewer: Option<Viewer>,
    target: Arc<Partitions>,
    /// The index of its subscription in the plan, once that is resolved.
    planned: usize,
}

#[derive(Debug)]
pub(super) struct Job {
    epoch: i32,
    phase: Phase,
    members: Vec<Candidate>,
    /// The index of each shared subscription, by its address and its viewer.
    subscriptions: BTreeMap<(usize, Option<Viewer>), usize>,
    topic_ids: Vec<TopicId>,
    topics: BTreeMap<TopicId, usize>,
    topics_hash: i64,
    /// The hash with which nothing has to be assigned.
    unchanged_hash: Option<i64>,
    plan: Plan,
    targets: Vec<(Arc<str>, Partitions)>,
}

impl Job {
    /// Returns the work done.
    fn step(&mut self, topics: &Topics) -> usize {
        let (phase, work) = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Resolving(at) if at < self.members.len() => self.resolve(at, topics),
            Phase::Resolving(_) if self.unchanged_hash == Some(self.topics_hash) => {
                (Phase::Done, 0)
            }
            Phase::Resolving(_) => (Phase::Adding, 0),
            Phase::Matching(at, pattern, last) => {
                let after = last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                match topics
                    .by_name
                    .range::<str, _>((after, Bound::Unbounded))
                    .next()
                {
                    Some((name, topic)) => {
                        let mut work = 2 * NAME_COST;
                        if pattern.matches(name) {
                            work += self.subscribe_if_visible(at, topics, name, *topic);
                        }
                        (Phase::Matching(at, pattern, Some(Arc::clone(name))), work)
                    }
                    None => (Phase::Resolving(at + 1), 0),
                }
            }
            Phase::Adding => match self.members.get(self.plan.shares.len()) {
                Some(Candidate {
                    planned, target, ..
                }) => {
                    let former = target
                        .iter()
                        .filter_map(|(id, partition)| Some((*self.topics.get(id)?, *partition)));
                    self.plan.add_member(*planned, former);
                    (Phase::Adding, NAME_COST + 2 * target.len())
                }
                None => (Phase::Planning, 0),
            },
            Phase::Planning => self
                .plan
                .step()
                .map_or((Phase::Comparing(0), 0), |work| (Phase::Planning, work)),
            Phase::Comparing(at) if at < self.members.len() => {
                let partitions = std::mem::take(&mut self.plan.shares[at].partitions);
                // The end of the job would otherwise free all replaced targets in one step.
                let former = std::mem::take(&mut self.members[at].target);
                let target =
                    Partitions::from_iter(partitions.iter().map(|it| (self.topic_ids[it.0], it.1)));
                if target != *former {
                    self.targets
                        .push((Arc::clone(&self.members[at].id), target));
                }
                (Phase::Comparing(at + 1), NAME_COST + 2 * partitions.len())
            }
            Phase::Comparing(_) | Phase::Done => (Phase::Done, 0),
        };
        self.phase = phase;
        work
    }

    fn resolve(&mut self, at: usize, topics: &Topics) -> (Phase, usize) {
        let member = &mut self.members[at];
        let subscription = Arc::clone(&member.subscription);
        let key = (Arc::as_ptr(&subscription).addr(), member.viewer.clone());
        let next = self.subscriptions.len();
        member.planned = *self.subscriptions.entry(key).or_insert(next);
        if member.planned < next {
            return (Phase::Resolving(at + 1), 1);
        }
        subscription
            .topics
            .iter()
            .filter_map(|name| topics.by_name.get(name.as_str()))
            .for_each(|topic| self.subscribe(*topic));
        let work = NAME_COST * subscription.topics.len();
        match Some(&subscription.pattern)
            .filter(|it| !it.is_empty())
            .and_then(|it| Pattern::new(it).ok())
        {
            Some(pattern) => (Phase::Matching(at, pattern, None), work + SLICE_WORK / 2),
            None => (Phase::Resolving(at + 1), work),
        }
    }

    /// The pattern of a member matches a topic. Returns the work done.
    fn subscribe_if_visible(
        &mut self,
        member: usize,
        topics: &Topics,
        name: &str,
        (id, partitions): (TopicId, u32),
    ) -> usize {
        let viewer = self.members[member].viewer.as_ref();
        let work = viewer.map_or(0, |_| ACCESS_COST);
        if topics.is_visible(viewer, name) {
            // The rules can change who sees a topic while the topics of the whole group stay the same.
            self.topics_hash = self
                .topics_hash
                .wrapping_add(viewer.map_or(0, |it| it.hash_with(id)));
            self.subscribe((id, partitions));
        }
        work
    }

    /// The last subscription has this topic.
    fn subscribe(&mut self, (id, partitions): (TopicId, u32)) {
        let index = *self.topics.entry(id).or_insert_with(|| {
            // Ids are random, and a sum does not depend on the order.
            let bits = u128::from_le_bytes(id.0);
            self.topics_hash = self
                .topics_hash
                .wrapping_add(((bits ^ (bits >> 64)) as i64 | 1).wrapping_mul(partitions.into()));
            self.topic_ids.push(id);
            self.plan.topics.push(Topic {
                is_taken: vec![false; partitions as usize],
                subscriptions: Vec::new(),
            });
            self.topic_ids.len() - 1
        });
        let (subscriptions, last) = (
            &mut self.plan.topics[index].subscriptions,
            self.subscriptions.len() - 1,
        );
        if subscriptions.last() != Some(&last) {
            subscriptions.push(last);
        }
    }
}

impl ConsumerGroup {
    /// The one that most members name.
    pub(super) fn assignor(&self) -> Assignor {
        if self.kind == GroupKind::Share {
            return Assignor::Simple;
        }
        let votes = self
            .members
            .values()
            .filter_map(|it| it.profile.assignor)
            .map(|it| if it == Assignor::Range { 1 } else { -1 });
        if votes.sum::<i32>() > 0 {
            Assignor::Range
        } else {
            Assignor::Uniform
        }
    }

    /// Does one slice, if the targets may be out of date.
    pub(super) fn assign(&mut self, turn: &mut Turn<'_>) {
        if self.kind == GroupKind::Streams {
            return self.assign_tasks(turn);
        }
        if self.job.is_none()
            && (self.assignment_epoch < self.epoch
                || self.topics_version != Some(turn.topics.version))
        {
            self.topics_version = Some(turn.topics.version);

            self.job = Some(Box::new(self.new_job(turn.topics)));
        }
        let mut work = 0;
        while let Some(job) = self
            .job
            .as_mut()
            .filter(|it| work < SLICE_WORK && !matches!(it.phase, Phase::Done))
        {
            work += job.step(turn.topics);
        }
        if let Some(job) = self.job.take_if(|it| matches!(it.phase, Phase::Done))
            && job.unchanged_hash != Some(job.topics_hash)
        {
            self.publish(turn, *job);
        } else if self.kind == GroupKind::Share
            && let Some(mut job) = self.job.take_if(|it| !it.targets.is_empty())
        {
            self.claim_epoch(turn, &mut job);
            self.replace_targets(std::mem::take(&mut job.targets));
            self.job = Some(job);
        }
    }

    fn new_job(&self, topics: &Topics) -> Job {
        let (assignor, mut members) = (self.assignor(), Vec::from_iter(&self.members));
        if assignor == Assignor::Range && !self.instances.is_empty() {
            // A static member keeps its range when its member id changes.
            members.sort_by_key(|(id, member)| member.profile.instance.as_deref().unwrap_or(id));
        }
        Job {
            epoch: self.epoch,
            phase: Phase::Resolving(0),
            members: members
                .into_iter()
                .map(|(id, it)| Candidate {
                    id: Arc::clone(id),
                    subscription: Arc::clone(&it.profile.subscription),
                    viewer: topics.viewer(&it.profile),
                    target: Arc::clone(&it.target),
                    planned: 0,
                })
                .collect(),
            subscriptions: BTreeMap::new(),
            topic_ids: Vec::new(),
            topics: BTreeMap::new(),
            topics_hash: 0,
            unchanged_hash: (self.assignment_epoch == self.epoch).then_some(self.topics_hash),
            plan: Plan::new(assignor),
            targets: Vec::new(),
        }
    }

    /// Gives a job an epoch of its own, if only the topics had changed when it began.
    fn claim_epoch(&mut self, turn: &Turn<'_>, job: &mut Job) {
        if job.unchanged_hash.take().is_some() {
            job.epoch = job.epoch.saturating_add(1);
            self.raise_epoch(turn.now);
        }
    }

    fn publish(&mut self, turn: &mut Turn<'_>, mut job: Job) {
        self.claim_epoch(turn, &mut job);
        self.topics_hash = job.topics_hash;
        self.replace_targets(job.targets);
        self.complete_assignment(turn, job.epoch);
    }

    /// All members have their targets for this epoch.
    pub(super) fn complete_assignment(&mut self, turn: &mut Turn<'_>, epoch: i32) {
        self.assignment_epoch = epoch;
        self.save(records::GROUP_EPOCH, "");
        self.save(records::ASSIGNMENT_EPOCH, "");
        turn.counters.rebalances_completed += 1;
    }

    fn replace_targets(&mut self, targets: Vec<(Arc<str>, Partitions)>) {
        for (id, target) in targets {
            if let Some(member) = self.members.get_mut(&id) {
                member.target = Arc::new(target);
                self.save(records::TARGET, &id);
            }
        }
    }
}
