//! One member, and the steps by which it reaches its target:
//!
//! 1. It gives up the partitions that the target lacks, and keeps its epoch until it has.
//! 2. It gets the target's epoch, and each new partition as soon as no other member holds that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{Now, TopicId};

use super::assignors::Assignor;
use super::topics::Partitions;
use crate::Protocol;
use crate::consumer::streams::messages::Process;
use crate::consumer::streams::topology::{Role, Task};

/// The epoch of a static member that has left and keeps its partitions.
pub(super) const AWAY: i32 = -2;

/// The topics that a member wants. Members of a group with equal subscriptions share one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subscription {
    pub topics: BTreeSet<String>,
    /// Empty for none.
    pub pattern: String,
}

/// What a member has announced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Profile {
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// Only of a member with a pattern. Records of earlier releases lack it until the next heartbeat.
    pub principal: Option<String>,
    /// Only of a member with a pattern whose login has groups.
    pub user_groups: Option<String>,
    pub subscription: Arc<Subscription>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<Assignor>,
    pub session_timeout_ms: i32,
    /// Only a member of the classic protocol has any.
    pub protocols: Vec<Protocol>,
    /// Only a member of a Streams group has one.
    pub process: Option<Box<Process>>,
}

impl Subscription {
    pub(super) fn bytes(&self) -> usize {
        self.pattern.len()
            + self
                .topics
                .iter()
                .map(|it| it.len() + size_of::<String>())
                .sum::<usize>()
    }
}

impl Profile {
    /// Without the subscription, which members share.
    pub fn bytes(&self) -> usize {
        let texts = [&self.client_id, &self.client_host]
            .into_iter()
            .chain(&self.instance)
            .chain(&self.rack)
            .chain(&self.principal)
            .chain(&self.user_groups);
        texts
            .map(String::len)
            .chain(self.process.as_ref().map(|it| it.bytes()))
            .chain(
                self.protocols
                    .iter()
                    .map(|it| it.name.len() + it.metadata.len()),
            )
            .sum()
    }
}

/// How many members hold each partition. With the sum of those numbers.
#[derive(Debug, Default)]
pub(super) struct Owners(pub BTreeMap<(TopicId, i32), u32>, pub usize);

/// When a member may have a partition of its target.
pub(super) enum Sharing {
    Exclusive,
    Shared,
    /// An active task has one owner, and a process has a task once. With what its other members hold.
    Tasks(Partitions),
}

impl Owners {
    pub fn add<'a>(&mut self, partitions: impl IntoIterator<Item = &'a (TopicId, i32)>) {
        partitions.into_iter().for_each(|it| {
            *self.0.entry(*it).or_default() += 1;
            self.1 += 1;
        });
    }

    pub fn remove<'a>(&mut self, partitions: impl IntoIterator<Item = &'a (TopicId, i32)>) {
        for partition in partitions {
            let count = self.0.get_mut(partition).expect("a member holds it");
            *count -= 1;
            self.1 -= 1;
            if *count == 0 {
                self.0.remove(partition);
            }
        }
    }

    fn is_free(&self, partition: &(TopicId, i32), sharing: &Sharing) -> bool {
        let is_unowned = !self.0.contains_key(partition) || mutant("T23");
        match sharing {
            Sharing::Exclusive => is_unowned,
            Sharing::Shared => true,
            Sharing::Tasks(in_process) => {
                let (role, task) = Task::of(*partition);
                let has_twin = [Role::Active, Role::Standby]
                    .iter()
                    .any(|it| in_process.contains(&task.with(*it)));
                (is_unowned || role == Role::Standby) && (!has_twin || mutant("Q02"))
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Member {
    /// Of a worker: the session that may deliver a last attempt to it, and until when.
    pub permit: (i64, u64),
    pub profile: Profile,
    pub epoch: i32,
    /// The epoch that it has if it missed the last response.
    pub previous_epoch: i32,
    pub target: Arc<Partitions>,
    pub assigned: Partitions,
    /// What it was told to give up, and may still use.
    pub revoking: Partitions,
    /// The member epoch since which it holds each partition, unless that is the current one (KIP-1251).
    pub kept_since: BTreeMap<(TopicId, i32), i32>,
    pub session_ends_ns: u64,
    /// By then it has to give those up or, in the classic protocol, to join again.
    pub rebalance_ends_ns: Option<u64>,
}

impl Member {
    pub fn is_classic(&self) -> bool {
        !self.profile.protocols.is_empty()
    }

    pub fn held(&self) -> impl Iterator<Item = &(TopicId, i32)> {
        self.assigned.iter().chain(&self.revoking)
    }

    /// The epoch since which the member holds one of its partitions.
    pub fn since(&self, partition: &(TopicId, i32)) -> i32 {
        self.kept_since
            .get(partition)
            .copied()
            .unwrap_or(self.epoch)
    }

    /// Whether no other member can have had a partition since this one had `epoch`.
    pub fn has_kept(&self, partition: &(TopicId, i32), epoch: i32) -> bool {
        (self.assigned.contains(partition) || self.revoking.contains(partition))
            && (self.since(partition) <= epoch || mutant("Q01"))
    }

    pub fn has_converged(&self, target_epoch: i32) -> bool {
        self.epoch == target_epoch
            && self.revoking.is_empty()
            && self.assigned.len() == self.target.len()
    }

    /// Whether it can do more than wait for other members.
    pub fn can_advance(&self, target_epoch: i32, owners: &Owners, sharing: &Sharing) -> bool {
        self.epoch != target_epoch
            || !self.revoking.is_empty()
            || !self.has_converged(target_epoch)
                && self
                    .target
                    .difference(&self.assigned)
                    .any(|it| owners.is_free(it, sharing))
    }

    pub fn deadline_ns(&self) -> u64 {
        self.session_ends_ns
            .min(self.rebalance_ends_ns.unwrap_or(u64::MAX))
    }

    pub fn renew_session(&mut self, now: Now) {
        self.session_ends_ns = now.plus_ms(self.profile.session_timeout_ms.max(1) as u64);
        if !self.revoking.is_empty() {
            self.begin_rebalance(now);
        }
    }

    pub fn begin_rebalance(&mut self, now: Now) {
        self.rebalance_ends_ns
            .get_or_insert(now.plus_ms(self.profile.rebalance_timeout_ms.max(1) as u64));
    }

    /// `owned` is what the member says that it uses. Returns whether anything has changed.
    pub fn reconcile(
        &mut self,
        now: Now,
        target_epoch: i32,
        owned: Option<&Partitions>,
        owners: &mut Owners,
        sharing: &Sharing,
    ) -> bool {
        let may_use = |partitions: &Partitions| {
            !matches!(sharing, Sharing::Shared)
                && !partitions.is_empty()
                && owned.is_none_or(|it| !it.is_disjoint(partitions))
        };
        if !self.can_advance(target_epoch, owners, sharing) || may_use(&self.revoking) {
            return false;
        }
        owners.remove(&self.revoking);
        self.revoking = self
            .assigned
            .extract_if(.., |it| !self.target.contains(it))
            .collect();
        self.rebalance_ends_ns = None;
        if may_use(&self.revoking) {
            self.begin_rebalance(now);
            return true;
        }
        owners.remove(&std::mem::take(&mut self.revoking));
        let free = Vec::from_iter(
            self.target
                .difference(&self.assigned)
                .filter(|it| owners.is_free(it, sharing))
                .copied(),
        );
        owners.add(&free);
        self.kept_since = self
            .assigned
            .iter()
            .map(|it| (*it, self.since(it)))
            .collect();
        self.assigned.extend(free);
        self.epoch = target_epoch;
        true
    }
}
