//! A member of a consumer group: it joins, reads what it is assigned, commits, and leaves; at times it
//! sleeps until the group has gone on without it, or dies and comes back.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::prng::Prng;
use highwater_base::{ErrorCode, Now};
use highwater_client::ClientError;
use highwater_client::calls::{Call, CommittedOffset, FetchMetadata, OffsetCommit, OffsetSpec};
use highwater_client::connection::Response;
use highwater_client::consumer::Start;
use highwater_client::group::{
    Assignor, GroupCommand, GroupRequest, GroupSettings, Membership, RebalanceProtocol,
    TopicPartition,
};

use super::line::{Line, connection_lost, may_pass};
use super::offsets::{Answered, OffsetRequests};
use super::reader::Reader;
use super::{Role, TOPIC};
use crate::scene::Scene;

/// The group that all members are in.
pub const GROUP: &str = "readers";
/// After this long without a heartbeat a member is taken out of the group.
const SESSION_TIMEOUT_MS: u64 = 1_000;
const HEARTBEAT_INTERVAL_MS: u64 = 150;
/// How long others wait for a member in a rebalance.
const POLL_INTERVAL_MS_MAX: u64 = 1_500;
/// How long a member sleeps or stays away at most.
const ABSENCE_MS_MAX: u64 = 2_500;

/// See the module.
#[derive(Debug)]
pub struct Member {
    number: usize,
    settings: GroupSettings,
    membership: Membership,
    /// The broker that was last named as the coordinator.
    coordinator: i32,
    reader: Reader,
    offsets: OffsetRequests,
    /// What the membership wants to know, by tag.
    waiting: BTreeMap<u64, GroupCommand>,
    /// Partitions that are read once their committed offsets are known.
    added: BTreeSet<TopicPartition>,
    /// The last commit. It is sent once more when the group has gone on, as if it had taken long.
    last_commit: Option<OffsetCommit>,
    /// It does nothing before this moment.
    absent_until_ns: Option<u64>,
}

impl Member {
    /// The member with this number among all clients. The members of a run share `assignors`.
    #[must_use]
    pub fn new(number: usize, assignors: Vec<Assignor>, prng: &mut Prng) -> Member {
        // Under the cooperative protocol a static member that comes back does not know what it was to give
        // up, and nobody gets that before the next rebalance. So it is in Kafka, and in no client's hands.
        let is_eager = Assignor::protocol(&assignors) == RebalanceProtocol::Eager;
        let is_static = prng.chance(1, 2) && is_eager;
        let mut settings = GroupSettings::new(GROUP);
        settings.instance_id = is_static.then(|| format!("instance-{number}"));
        settings.assignors = assignors;
        settings.session_timeout_ms = SESSION_TIMEOUT_MS;
        settings.heartbeat_interval_ms = HEARTBEAT_INTERVAL_MS;
        settings.poll_interval_max_ms = POLL_INTERVAL_MS_MAX;
        Member {
            number,
            membership: Membership::new(settings.clone(), &[TOPIC.to_owned()]),
            settings,
            coordinator: 1,
            reader: Reader::new(prng),
            offsets: OffsetRequests::new(0),
            waiting: BTreeMap::new(),
            added: BTreeSet::new(),
            last_commit: None,
            absent_until_ns: None,
        }
    }

    /// Forgets that it was a member, and joins again after a while.
    fn begin_anew(&mut self, now: Now, line: &mut Line) {
        self.membership = Membership::new(self.settings.clone(), &[TOPIC.to_owned()]);
        self.reader = Reader::new(&mut line.prng);
        self.waiting.clear();
        self.added.clear();
        self.absent_until_ns = Some(now.plus_ms(line.prng.below(ABSENCE_MS_MAX)));
    }

    fn leave(&mut self, scene: &mut Scene, line: &mut Line) {
        if let Some(leave) = self.membership.leave("it has read enough") {
            line.call(scene.now, self.coordinator, &leave);
            scene.counts.leaves += 1;
        }
        self.begin_anew(scene.now, line);
        self.report(scene);
    }

    /// Gives up and takes on partitions, as the group has decided.
    fn follow_group(&mut self, scene: &mut Scene, line: &mut Line) {
        let Some(change) = self.membership.change().cloned() else {
            return;
        };
        for at in change.revoked.iter().chain(&change.lost) {
            self.reader.consumer.unassign(&at.topic, at.partition);
            self.added.remove(at);
        }
        self.added.extend(change.added);
        self.membership.settled(scene.now);
        if let Some(generation) = self.membership.generation() {
            let member = self.settings.instance_id.as_deref();
            let member = member.unwrap_or(self.membership.member_id());
            let owned = self.membership.owned();
            let groups = &mut scene.oracle.groups;
            groups.assigned(GROUP, generation, member, owned);
            scene.counts.assignments += 1;
            let is_late = |commit: &mut OffsetCommit| commit.generation < generation;
            if let Some(late) = self.last_commit.take_if(is_late) {
                self.offsets.commit(scene, line, self.coordinator, late);
            }
        }
    }

    fn send(&mut self, scene: &Scene, line: &mut Line, command: GroupCommand) {
        let (now, any, coordinator) = (scene.now, line.any_broker(), self.coordinator);
        let tag = match &command.what {
            GroupRequest::FindCoordinator(call) => line.call(now, any, call),
            GroupRequest::Metadata { topics } => {
                let topics = Some(topics.clone());
                line.call(now, any, &FetchMetadata { topics })
            }
            GroupRequest::Join(call) => line.call(now, coordinator, call),
            GroupRequest::Sync(call) => line.call(now, coordinator, call),
            GroupRequest::Heartbeat(call) => line.call(now, coordinator, call),
            GroupRequest::Leave(call) => line.call(now, coordinator, call),
        };
        self.waiting.insert(tag, command);
    }

    fn commit(&mut self, scene: &mut Scene, line: &mut Line) {
        let position = |at: &TopicPartition| {
            let position = self.reader.consumer.position(&at.topic, at.partition)?;
            Some((at.clone(), CommittedOffset::at(position)))
        };
        let offsets: BTreeMap<_, _> = self
            .membership
            .owned()
            .iter()
            .filter_map(position)
            .collect();
        if offsets.is_empty() {
            return;
        }
        if let Ok(call) = self.membership.commit(offsets) {
            self.last_commit = Some(call.clone());
            self.offsets.commit(scene, line, self.coordinator, call);
        }
    }

    /// Reads on where the group has stopped.
    fn begin_partitions(&mut self, found: &BTreeMap<TopicPartition, CommittedOffset>) {
        for at in std::mem::take(&mut self.added) {
            let start = match found.get(&at) {
                Some(committed) => Start::Offset(committed.offset),
                None => Start::At(OffsetSpec::Beginning),
            };
            self.reader.consumer.assign(&at.topic, at.partition, start);
        }
    }

    /// The membership learns what became of a request.
    fn tell(
        &mut self,
        now: Now,
        line: &mut Line,
        command: GroupCommand,
        answer: Option<&Response>,
    ) {
        let request = command.request;
        let membership = &mut self.membership;
        match command.what {
            GroupRequest::FindCoordinator(call) => {
                let found = outcome(&call, answer).map(|it| self.coordinator = it.id);
                membership.handle_coordinator(now, request, found);
            }
            GroupRequest::Metadata { topics } => {
                let topics = Some(topics);
                let found = outcome(&FetchMetadata { topics }, answer);
                let found = found.map(|found| line.topics.update(found));
                membership.handle_metadata(now, request, found.map(|()| &line.topics));
            }
            GroupRequest::Join(call) => {
                membership.handle_join(now, request, outcome(&call, answer));
            }
            GroupRequest::Sync(call) => {
                membership.handle_sync(now, request, outcome(&call, answer));
            }
            GroupRequest::Heartbeat(call) => {
                membership.handle_heartbeat(now, request, outcome(&call, answer));
            }
            GroupRequest::Leave(_) => {}
        }
    }

    /// A static member that has joined twice, because the first time got no answer, may have fenced itself.
    fn check_failure(&mut self, scene: &mut Scene, line: &mut Line) {
        if let Some(failure) = self.membership.failure() {
            let is_fenced = failure.code() == Some(ErrorCode::FencedInstanceId);
            assert!(is_fenced, "a member is refused: {failure}");
            self.begin_anew(scene.now, line);
        }
    }

    fn report(&self, scene: &mut Scene) {
        let generation = self.membership.generation();
        let generation = generation.filter(|_| self.membership.is_stable());
        let standing = generation.map(|it| (it, self.membership.owned().clone()));
        scene.oracle.groups.stands(GROUP, self.number, standing);
    }
}

/// What came of a call, if it was answered.
fn outcome<C: Call>(call: &C, answer: Option<&Response>) -> Result<C::Answer, ClientError> {
    let answer = answer.ok_or_else(connection_lost)?;
    may_pass(call.decode(answer.version, &answer.body))
}

impl Role for Member {
    fn step(&mut self, scene: &mut Scene, line: &mut Line) {
        if std::mem::take(&mut scene.deaths_due) > 0 {
            scene.counts.deaths += 1;
            line.close_all();
            self.begin_anew(scene.now, line);
            return self.report(scene);
        }
        let absent_until_ns = self.absent_until_ns;
        if absent_until_ns.is_some_and(|until_ns| !scene.now.reached(until_ns)) {
            return;
        }
        // When it has slept, before anything else: it does not know yet that the group has gone on.
        let has_slept = self.absent_until_ns.take().is_some();
        if self.offsets.is_idle() && (has_slept || line.prng.chance(1, 8)) {
            self.commit(scene, line);
        }
        if scene.is_busy {
            match line.prng.below(200) {
                0 => return self.leave(scene, line),
                1 => {
                    let absence_ms = line.prng.below(ABSENCE_MS_MAX);
                    self.absent_until_ns = Some(scene.now.plus_ms(absence_ms));
                    return;
                }
                _ => {}
            }
        }
        self.membership.polled(scene.now);
        self.follow_group(scene, line);
        while line.has_room(self.coordinator)
            && let Some(command) = self.membership.poll_request(scene.now)
        {
            self.send(scene, line, command);
        }
        if !self.added.is_empty() && self.offsets.is_idle() {
            self.offsets.fetch(scene, line, self.coordinator, GROUP);
        }
        self.reader.step(scene, line);
        self.check_failure(scene, line);
        self.report(scene);
    }

    fn answer(&mut self, scene: &mut Scene, line: &mut Line, response: &Response) {
        if self.reader.answer(scene, response) {
            return;
        }
        if let Some(command) = self.waiting.remove(&response.tag) {
            self.tell(scene.now, line, command, Some(response));
            return;
        }
        // Anything else was requested before it began anew.
        match self.offsets.answer(scene, response) {
            Some(Answered::Commit {
                generation,
                result: Err(error),
            }) => {
                let membership = &mut self.membership;
                membership.handle_commit_failure(scene.now, generation, &error);
            }
            Some(Answered::Offsets(Some(found))) => self.begin_partitions(&found),
            Some(Answered::Commit { .. } | Answered::Offsets(None)) | None => {}
        }
    }

    fn lose(&mut self, scene: &mut Scene, line: &mut Line, tag: u64) {
        self.reader.lose(scene, tag);
        if self.offsets.lose(tag) {
            let membership = &mut self.membership;
            membership.coordinator_lost(scene.now, &connection_lost());
        }
        if let Some(command) = self.waiting.remove(&tag) {
            self.tell(scene.now, line, command, None);
        }
    }

    fn is_done(&self) -> bool {
        self.membership.is_stable() && self.added.is_empty()
    }
}
