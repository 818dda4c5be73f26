//! Streams groups (KIP-1071). The first member of an empty group brings the `topology`. Once its `layout`
//! fits the topics, the `assignor` makes targets of its tasks, and members converge as in KIP-848.

mod assignor;
mod layout;
pub(crate) mod messages;
pub(crate) mod topology;

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::array::Element;
use highwater_wire::error::DecodeError;
use highwater_wire::reader::Reader;
use highwater_wire::stored;
use highwater_wire::writer::Fixed;

use super::member::Member;
use super::records;
use crate::ConsumerHeartbeat;
use crate::consumer::ConsumerGroup;
use crate::consumer::messages::{ConsumerHeartbeatAnswer, Rejection};
use crate::consumer::streams::assignor::Thread;
use crate::consumer::streams::layout::Layout;
use crate::consumer::streams::messages::{
    Endpoint, Obstacle, StreamsAnswer, StreamsHeartbeat, TaskLists,
};
use crate::consumer::streams::topology::{Role, Subtopology, Task, Topology};
use crate::consumer::topics::Partitions;
use crate::turn::Turn;

/// How often missing topics are requested, and the heartbeat interval while tasks are expected.
const CREATION_INTERVAL_MS: u64 = 1000;
const STARTING_INTERVAL_MS: i32 = 500;

/// What a Streams group has beyond its members. Only `topology` and `standbys` are stored.
#[derive(Debug)]
pub(crate) struct Application {
    pub topology: Arc<Topology>,
    standbys: u16,
    pub layout: Layout,
    /// The subtopology of each input.
    readers: BTreeMap<String, u16>,
    pub delayed_until_ns: u64,
    creates_at_ns: u64,
    /// Changes with the members. It starts at random, because they know that of an earlier coordinator.
    endpoints_epoch: Option<i32>,
    shut_down_by: Option<String>,
    topic_count: usize,
}

impl Application {
    fn new(topology: Arc<Topology>, standbys: u16) -> Application {
        let readers = (0..)
            .zip(&topology.subtopologies)
            .flat_map(|(at, it)| it.inputs().map(move |name| (name.to_owned(), at)));
        Application {
            readers: readers.collect(),
            topic_count: topology.topics().count(),
            topology,
            standbys,
            layout: Layout::default(),
            delayed_until_ns: 0,
            creates_at_ns: 0,
            endpoints_epoch: None,
            shut_down_by: None,
        }
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        self.standbys.put(out);
        out.extend_from_slice(&self.topology.encoded);
    }

    pub fn decode(reader: &mut Reader<'_>) -> Result<Application, DecodeError> {
        let standbys = reader.fixed("standbys")?;
        let topology = Topology::read(Element::read(0, true, reader)?)
            .map_err(|_| stored::unknown("topology", 0))?;
        Ok(Application::new(Arc::new(topology), standbys))
    }

    /// An estimate of its heap.
    pub fn bytes(&self) -> usize {
        8 * self.topology.encoded.len() + 1024 * (self.topic_count + 1)
    }

    pub fn note_change(&mut self) {
        self.endpoints_epoch = self.endpoints_epoch.map(|it| it.wrapping_add(1));
    }

    /// The id under which members hold the active tasks that read a topic.
    pub fn reader_of(&self, topic: &str) -> Option<TopicId> {
        Some(
            Task {
                partition: 0,
                subtopology: *self.readers.get(topic)?,
            }
            .with(Role::Active)
            .0,
        )
    }

    pub fn described(&self) -> Topology {
        let mut topology = Topology::clone(&self.topology);
        for part in &mut topology.subtopologies {
            for topic in part
                .changelogs
                .iter_mut()
                .chain(&mut part.repartition_sources)
            {
                topic.partitions = *self
                    .layout
                    .partitions
                    .get(&topic.name)
                    .unwrap_or(&topic.partitions);
            }
        }
        topology
    }

    /// Every task with its number of standbys, sorted.
    fn tasks(&self) -> Vec<(Task, usize)> {
        let mut tasks = Vec::new();
        for (subtopology, (part, width)) in
            (0..).zip(self.topology.subtopologies.iter().zip(&self.layout.widths))
        {
            let standbys = if part.changelogs.is_empty() {
                0
            } else {
                self.standbys.into()
            };
            tasks.extend((0..*width).map(|partition| {
                (
                    Task {
                        partition,
                        subtopology,
                    },
                    standbys,
                )
            }));
        }
        tasks.sort_unstable();
        tasks
    }

    /// The new target of each member, if it changes. A member with an old topology gets no tasks.
    fn changed_targets(&self, members: &[&Member]) -> Vec<Option<Partitions>> {
        let process_of = |at: &usize| process_id(members[*at]);
        let (stale, mut current): (Vec<_>, Vec<_>) =
            (0..members.len()).partition(|at| self.is_stale(members[*at]));
        current.sort_by_key(process_of);

        // The first threads of all processes come first, so that few tasks spread over processes.
        let mut ranked = Vec::with_capacity(current.len());
        let processes = current.chunk_by(|left, right| process_of(left) == process_of(right));
        for (process, threads) in processes.enumerate() {
            ranked.extend((0..).zip(threads).map(|(rank, at)| (rank, *at, process)));
        }
        ranked.sort_unstable();

        let threads = Vec::from_iter(ranked.iter().map(|&(_, at, process)| Thread {
            process,
            former: &members[at].target,
        }));
        let assigned = assignor::assign(&threads, &self.tasks());

        let mut targets = vec![None; members.len()];
        for ((_, at, _), target) in ranked.into_iter().zip(assigned) {
            targets[at] = target;
        }
        for at in stale {
            targets[at] = (!members[at].target.is_empty()).then(Partitions::new);
        }
        targets
    }

    fn obstacles(&self, member: &Member) -> Vec<(Obstacle, String)> {
        let mut obstacles = Vec::from_iter(self.layout.obstacle.clone());
        if self.is_stale(member) {
            obstacles.push((
                Obstacle::StaleTopology,
                format!("the group has topology epoch {}", self.topology.epoch),
            ));
        }
        if let Some(id) = &self.shut_down_by {
            obstacles.push((
                Obstacle::Shutdown,
                format!("member {id} has requested a shutdown"),
            ));
        }
        obstacles
    }

    fn is_stale(&self, member: &Member) -> bool {
        member
            .profile
            .process
            .as_ref()
            .is_none_or(|it| it.topology_epoch < self.topology.epoch)
    }

    fn endpoints<'a>(
        &self,
        members: impl Iterator<Item = &'a Member>,
    ) -> BTreeMap<Endpoint, TaskLists> {
        let mut all = BTreeMap::<Endpoint, TaskLists>::new();
        for member in members {
            let Some(endpoint) = member
                .profile
                .process
                .as_ref()
                .and_then(|it| it.endpoint.clone())
            else {
                continue;
            };
            let lists = all.entry(endpoint).or_default();
            for (role, task) in member.assigned.iter().copied().map(Task::of) {
                let part = self
                    .topology
                    .subtopologies
                    .get(usize::from(task.subtopology));
                for topic in part.into_iter().flat_map(Subtopology::inputs) {
                    if self.layout.partitions.get(topic) > Some(&task.partition) {
                        lists.add(role, topic, task.partition);
                    }
                }
            }
        }
        all
    }
}

fn process_id(member: &Member) -> &str {
    member.profile.process.as_ref().map_or("", |it| &it.id)
}

impl ConsumerGroup {
    /// Checks a heartbeat against the topology, and returns the tasks that the member owns.
    fn owned_tasks(
        &self,
        epoch: i32,
        request: &StreamsHeartbeat,
    ) -> Result<Option<Partitions>, String> {
        if (epoch == 0) != request.topology.is_some() {
            return Err("a join requires a topology, and no other heartbeat may have one".into());
        }
        if epoch == 0 && request.owned != Some(TaskLists::default()) {
            return Err("a join requires empty lists of tasks".into());
        }
        let Some(known) = self
            .application
            .as_ref()
            .filter(|_| !self.members.is_empty())
            .map(|it| &it.topology)
        else {
            return Ok(Some(Partitions::new()));
        };
        if request.topology.as_ref().is_some_and(|it| {
            it.epoch > known.epoch
                || it.epoch == known.epoch && it.subtopologies != known.subtopologies
        }) {
            return Err(
                "the topology differs from that of the group; stop all instances to change it"
                    .into(),
            );
        }
        request.owned.as_ref().map(|it| known.tasks(it)).transpose()
    }

    pub(super) fn streams_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ConsumerHeartbeat,
        streams: &StreamsHeartbeat,
    ) -> Result<ConsumerHeartbeatAnswer, Rejection> {
        let owned = self
            .owned_tasks(request.epoch, streams)
            .map_err(|why| Rejection::new(ErrorCode::InvalidRequest, why))?;
        // A client repeats its tasks after an error, which may have cost it a response.
        let request = ConsumerHeartbeat {
            repeats_assignment: owned.is_some(),
            owned,
            ..request.clone()
        };
        let mut answer = self.step_member(turn, &request)?;
        let application = self
            .application
            .as_mut()
            .expect("a group with a member has a topology");
        if streams.shuts_down {
            application
                .shut_down_by
                .get_or_insert(request.member.clone());
        }
        let Some(member) = self.members.get(&*request.member) else {
            return Ok(answer);
        };
        let obstacles = application.obstacles(member);
        let mut missing_topics = Vec::new();
        if turn.now.reached(application.creates_at_ns) {
            application.creates_at_ns = turn.now.plus_ms(CREATION_INTERVAL_MS);
            missing_topics.clone_from(&application.layout.missing);
        }
        if !application.layout.missing.is_empty() || self.assignment_epoch < self.epoch {
            answer.interval_ms = answer.interval_ms.min(STARTING_INTERVAL_MS);
        }
        let endpoints_epoch = *application
            .endpoints_epoch
            .get_or_insert_with(|| turn.ids.below(1 << 30) as i32 + 1);
        answer.streams = Some(Box::new(StreamsAnswer {
            tasks: answer
                .assignment
                .as_ref()
                .map(|it| application.topology.lists(it)),
            obstacles,
            endpoints_epoch,
            endpoints: (streams.endpoints_epoch != endpoints_epoch)
                .then(|| application.endpoints(self.members.values())),
            missing_topics,
        }));
        if std::mem::replace(&mut application.standbys, streams.standbys) != streams.standbys {
            self.save(records::TOPOLOGY, "");
            self.raise_epoch(turn.now);
        }
        Ok(answer)
    }

    /// The first member has joined.
    pub(super) fn start_application(&mut self, turn: &Turn<'_>, request: &StreamsHeartbeat) {
        let topology = request.topology.clone().expect("a join has a topology");
        self.application = Some(Box::new(Application {
            delayed_until_ns: turn.now.plus_ms(request.initial_delay_ms),
            ..Application::new(topology, request.standbys)
        }));
        self.topics_version = None;
        self.save(records::TOPOLOGY, "");
    }

    /// What the other threads of a member's process hold, unless the member needs nothing more.
    pub(super) fn tasks_in_process_of(&self, id: &str) -> Partitions {
        let member = &self.members[id];
        if member.has_converged(self.assignment_epoch) {
            return Partitions::new();
        }
        let others = self
            .members
            .iter()
            .filter(|(other, it)| ***other != *id && process_id(it) == process_id(member));
        others.flat_map(|(_, it)| it.held()).copied().collect()
    }

    /// Computes the targets, if they are out of date.
    pub(super) fn assign_tasks(&mut self, turn: &mut Turn<'_>) {
        if let Some(application) = &mut self.application
            && self.topics_version.replace(turn.topics.version) != Some(turn.topics.version)
        {
            application.layout = Layout::of(&application.topology, turn.topics);
            let hash = application.layout.widths.iter().fold(0i64, |hash, width| {
                hash.wrapping_mul(1_000_003) ^ i64::from(*width)
            });
            if std::mem::replace(&mut self.topics_hash, hash) != hash {
                self.raise_epoch(turn.now);
            }
        }
        let Some(application) = &self.application else {
            self.assignment_epoch = self.epoch;
            return;
        };
        if self.assignment_epoch == self.epoch || !turn.now.reached(application.delayed_until_ns) {
            return;
        }

        // The first assignment changes every member, so this walks them instead of looking each one up.
        let targets = application.changed_targets(&Vec::from_iter(self.members.values()));
        for ((id, member), target) in self.members.iter_mut().zip(targets) {
            if let Some(target) = target {
                member.target = Arc::new(target);
                self.unsaved.push((records::TARGET, Arc::clone(id)));
            }
        }
        self.complete_assignment(turn, self.epoch);
    }
}
