//! Groups of the consumer protocol (KIP-848), in which the coordinator assigns the partitions.
//!
//! A change of members, subscriptions or topics raises the *group epoch*. `assigning` then computes a
//! *target* for every member, and each `member` converges to its own with its `heartbeat`s. A partition
//! passes to its next owner only when the previous one has given it up, so the others never pause.
//!
//! Memory is ahead of the log (`records`), and a response with news waits for the commit. `classic` serves
//! members of the old protocol while a group migrates, and `hosting` keeps all this inside a `Group`.
//! Share groups and `streams` groups are other `kind`s of the same.

pub(crate) mod access;
mod assigning;
mod assignors;
pub(crate) mod classic;
mod heartbeat;
mod hosting;
pub(crate) mod kind;
pub(crate) mod member;
pub(crate) mod messages;
pub(crate) mod records;
mod sharing;
pub(crate) mod streams;
pub(crate) mod topics;
mod views;

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now, Timestamp};

use self::member::{Member, Owners, Profile, Subscription};
use self::messages::Rejection;
use self::topics::Partitions;
use crate::consumer::kind::GroupKind;
use crate::consumer::member::Sharing;
use crate::consumer::streams::Application;
use crate::consumer::topics::Topics;
use crate::memory::{ALLOCATION_BYTES, free_if_empty, tree_bytes};
use crate::request::{CommitRequest, CommittedOffset};
use crate::share::rounds::Upkeep;
use crate::turn::Turn;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct ConsumerGroup {
    pub kind: GroupKind,
    /// Of a Streams group, from its first member on.
    application: Option<Box<Application>>,
    /// Of a share group.
    pub upkeep: Upkeep,
    pub epoch: i32,
    /// The group epoch for which the targets were computed.
    assignment_epoch: i32,
    /// When the group epoch was last raised.
    pub changed_ms: Timestamp,
    /// Of the subscribed topics, and the version of all topics in which that was last checked.
    topics_hash: i64,
    topics_version: Option<u64>,
    members: BTreeMap<Arc<str>, Member>,
    instances: BTreeMap<String, Arc<str>>,
    /// Members with equal subscriptions share one. With the number of its members.
    subscriptions: BTreeMap<Arc<Subscription>, usize>,
    owners: Owners,
    /// Of all profiles, against `group_bytes_max`.
    bytes: usize,
    job: Option<Box<assigning::Job>>,
    /// No member expires before.
    expires_ns: u64,
    /// After a failed write, timers rest until then.
    rests_until_ns: u64,
    /// The kind and the member of each record that this step has changed. It may have duplicates.
    unsaved: Vec<(i16, Arc<str>)>,
}

impl ConsumerGroup {
    fn new(now: Now, epoch: i32) -> ConsumerGroup {
        let unsaved = [records::GROUP_EPOCH, records::ASSIGNMENT_EPOCH]
            .map(|kind| (kind, Arc::from("")))
            .into();
        ConsumerGroup {
            epoch,
            assignment_epoch: epoch,
            changed_ms: now.wall_ms,
            unsaved,
            ..ConsumerGroup::default()
        }
    }

    /// Frees empty tables, and returns the heap bytes of the members, in constant time.
    pub fn measure(&mut self) -> usize {
        /// A partition in a target, an assignment and the table of owners.
        const PARTITION_BYTES: usize = 176;
        free_if_empty(&mut self.members);
        free_if_empty(&mut self.instances);
        free_if_empty(&mut self.owners.0);
        if self.members.is_empty() {
            self.subscriptions.clear();
        }
        // A member has a target, and three trees for what it holds. An empty one takes no memory.
        let trees = self.members.len() + (3 * self.members.len()).min(2 * self.owners.1);
        size_of::<ConsumerGroup>()
            + 8 * ALLOCATION_BYTES
            + tree_bytes::<(Arc<str>, Member)>(self.members.len())
            + tree_bytes::<(String, Arc<str>)>(self.instances.len())
            + self.members.len() * 8 * ALLOCATION_BYTES
            + trees * tree_bytes::<[u8; 24]>(1)
            + self.subscriptions.len() * 2 * tree_bytes::<String>(1)
            + self.owners.1 * PARTITION_BYTES
            + self.application.as_ref().map_or(0, |it| it.bytes())
            + 2 * self.bytes
    }

    fn save(&mut self, kind: i16, member: &str) {
        if let Some(application) = &mut self.application {
            application.note_change();
        }
        self.unsaved.push((kind, Arc::from(member)));
    }

    fn raise_epoch(&mut self, now: Now) {
        (self.epoch, self.changed_ms) = (self.epoch.saturating_add(1), now.wall_ms);
        self.save(records::GROUP_EPOCH, "");
    }

    fn insert(&mut self, id: &str, mut member: Member) {
        let (id, profile) = (Arc::<str>::from(id), &mut member.profile);
        match self.subscriptions.get_key_value(&profile.subscription) {
            Some((shared, _)) => profile.subscription = Arc::clone(shared),
            None => self.bytes += profile.subscription.bytes(),
        }
        *self
            .subscriptions
            .entry(Arc::clone(&profile.subscription))
            .or_default() += 1;
        self.instances
            .extend(profile.instance.clone().map(|it| (it, Arc::clone(&id))));
        self.bytes += id.len() + profile.bytes();
        self.owners.add(member.held());
        self.expires_ns = self.expires_ns.min(member.deadline_ns());
        records::OF_MEMBER
            .into_iter()
            .for_each(|kind| self.save(kind, &id));
        assert!(
            self.members.insert(id, member).is_none(),
            "a member is inserted once"
        );
    }

    fn take(&mut self, id: &str) -> Option<Member> {
        let member = self.members.remove(id)?;
        if let Some(instance) = &member.profile.instance {
            self.instances.remove(instance);
        }
        self.bytes -= id.len() + member.profile.bytes();
        self.owners.remove(member.held());
        let subscription = &member.profile.subscription;
        let sharers = self
            .subscriptions
            .get_mut(subscription)
            .expect("the member has it");
        *sharers -= 1;
        if *sharers == 0 {
            self.subscriptions.remove(subscription);
            self.bytes -= subscription.bytes();
        }
        records::OF_MEMBER
            .into_iter()
            .for_each(|kind| self.save(kind, id));
        Some(member)
    }

    fn remove(&mut self, now: Now, id: &str) {
        if self.take(id).is_some() {
            self.raise_epoch(now);
        }
    }

    /// Gives a member its profile. It has the partitions of `former`, which is itself or its predecessor.
    fn admit(
        &mut self,
        turn: &Turn<'_>,
        (former, id): (&str, &str),
        profile: Profile,
    ) -> Result<(), Rejection> {
        let known = self.members.get(former).map(|it| &it.profile);
        if former == id && known == Some(&profile) {
            return Ok(());
        }
        let config = turn.config;
        // A subscription counts with its first member, and until its last.
        let bytes_if = |it: &Profile, sharers: Option<&usize>| {
            let is_changed = known.is_none_or(|it| it.subscription != profile.subscription);
            it.bytes()
                + usize::from(is_changed && self.subscriptions.get(&it.subscription) == sharers)
                    * it.subscription.bytes()
        };
        let bytes = self.bytes + id.len() + bytes_if(&profile, None)
            - known.map_or(0, |it| former.len() + bytes_if(it, Some(&1)));
        if known.is_none() && self.members.len() >= config.group_members_max
            || bytes > turn.group_bytes_max.max(self.bytes)
        {
            let message = format!(
                "the group is full: group_members_max is {} and group_bytes_max {}, or the broker has \
                 used up group_memory_bytes",
                config.group_members_max, config.group_bytes_max
            );
            return Err(Rejection::new(ErrorCode::GroupMaxSizeReached, message));
        }
        if known.is_none_or(|it| {
            (&it.subscription, it.assignor) != (&profile.subscription, profile.assignor)
                || it.process != profile.process
                || turn.topics.viewer(it) != turn.topics.viewer(&profile)
        }) {
            self.raise_epoch(turn.now);
        }
        if former != id {
            self.remove(turn.now, id);
            self.job = None;
            self.topics_version = None;
        }
        let member = Member {
            profile,
            ..self.take(former).unwrap_or_default()
        };
        self.insert(id, member);
        Ok(())
    }

    /// A member is alive, and takes its next step towards its target. Returns whether that changed it.
    fn reconcile(
        &mut self,
        now: Now,
        id: &str,
        (epoch, owned): (i32, Option<&Partitions>),
    ) -> bool {
        let sharing = match self.kind {
            GroupKind::Consumer => Sharing::Exclusive,
            GroupKind::Share => Sharing::Shared,
            GroupKind::Streams => Sharing::Tasks(self.tasks_in_process_of(id)),
        };
        let member = self.members.get_mut(id).expect("it was admitted");
        let has_changed = member.reconcile(
            now,
            self.assignment_epoch,
            owned,
            &mut self.owners,
            &sharing,
        );
        if has_changed {
            member.previous_epoch = epoch;
            self.save(records::CURRENT, id);
        }
        self.renew(now, id);
        has_changed
    }

    fn renew(&mut self, now: Now, id: &str) {
        if let Some(member) = self.members.get_mut(id) {
            member.renew_session(now);
            self.expires_ns = self.expires_ns.min(member.deadline_ns());
        }
    }

    /// Whether a request names a member, and the one that has its instance id.
    fn identify(&self, id: &str, instance: Option<&str>) -> Result<&Member, ErrorCode> {
        match instance.map(|it| self.instances.get(it)) {
            Some(None) => Err(ErrorCode::UnknownMemberId),
            Some(Some(owner)) if **owner != *id => Err(ErrorCode::FencedInstanceId),
            Some(Some(_)) | None => self.members.get(id).ok_or(ErrorCode::UnknownMemberId),
        }
    }

    fn validate_epoch(
        &self,
        id: &str,
        instance: Option<&str>,
        epoch: i32,
    ) -> Result<&Member, ErrorCode> {
        match self.identify(id, instance)? {
            member if member.epoch == epoch || mutant("T25") => Ok(member),
            member if member.is_classic() => Err(ErrorCode::IllegalGeneration),
            _ => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    /// An earlier epoch is good for the partitions that the member has held ever since (KIP-1251).
    pub fn validate_commit(
        &self,
        request: &CommitRequest,
        topics: &Topics,
    ) -> Result<(), ErrorCode> {
        let identity = &request.identity;
        let epoch = identity.generation;
        if self.kind == GroupKind::Share {
            return Err(ErrorCode::GroupIdNotFound);
        }
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        let member = self.identify(&identity.member, identity.instance.as_deref())?;
        let has_kept = |(topic, offsets): &(Arc<str>, Vec<CommittedOffset>)| {
            let id = match &self.application {
                Some(application) => application.reader_of(topic),
                None => topics.by_name.get(topic).map(|(id, _)| *id),
            };
            id.is_some_and(|id| {
                offsets
                    .iter()
                    .all(|it| member.has_kept(&(id, it.partition), epoch))
            })
        };
        if !member.is_classic()
            && (1..member.epoch).contains(&epoch)
            && request.offsets.iter().all(has_kept)
        {
            return Ok(());
        }
        self.validate_epoch(&identity.member, None, epoch).map(drop)
    }

    pub fn validate_fetch(&self, (id, epoch): (&str, i32)) -> Result<(), ErrorCode> {
        if epoch < 0 {
            Ok(())
        } else {
            self.validate_epoch(id, None, epoch).map(drop)
        }
    }

    /// Removes the members whose time is over, and goes on with the assignment.
    pub fn fire(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now;
        if now.reached(self.expires_ns) {
            let expired = self
                .members
                .iter()
                .filter(|it| now.reached(it.1.deadline_ns()));
            for id in Vec::from_iter(expired.map(|it| Arc::clone(it.0))) {
                turn.counters.member_expirations += 1;
                self.remove(now, &id);
            }
            self.expires_ns = self
                .members
                .values()
                .map(Member::deadline_ns)
                .min()
                .unwrap_or(u64::MAX);
        }
        self.assign(turn);
    }

    fn wake_ns(&mut self, now: Now) -> u64 {
        let is_assigning = self.job.is_some() || self.assignment_epoch < self.epoch;
        let slice_ns = if is_assigning {
            (now.monotonic_ns + assigning::PAUSE_NS).max(
                self.application
                    .as_ref()
                    .map_or(0, |it| it.delayed_until_ns),
            )
        } else {
            u64::MAX
        };
        let round_ns = match self.kind {
            GroupKind::Share => self.upkeep.wake_ns(now),
            GroupKind::Consumer | GroupKind::Streams => u64::MAX,
        };
        let first_ns = self.expires_ns.min(slice_ns).min(round_ns);
        first_ns.max(self.rests_until_ns)
    }
}
