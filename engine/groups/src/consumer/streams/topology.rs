//! The topology of a Streams application, its validation, and the names of its tasks.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::TopicId;
use highwater_wire::array::Element;
use highwater_wire::streams_group_heartbeat as wire;

use crate::consumer::streams::messages::TaskLists;
use crate::consumer::topics::Partitions;

const SUBTOPOLOGIES_MAX: usize = 1000;
const TOPOLOGY_BYTES_MAX: usize = 512 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Active,
    Standby,
}

/// One partition of the subtopology with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub partition: i32,
    pub subtopology: u16,
}

impl Task {
    /// Members hold a task as a partition whose topic id has the role and the subtopology.
    pub fn with(self, role: Role) -> (TopicId, i32) {
        let id = u128::from(self.subtopology) << 1 | role as u128;
        (TopicId(id.to_be_bytes()), self.partition)
    }

    pub fn of((id, partition): (TopicId, i32)) -> (Role, Task) {
        let id = u128::from_be_bytes(id.0);
        let role = if id & 1 == 0 {
            Role::Active
        } else {
            Role::Standby
        };
        (
            role,
            Task {
                partition,
                subtopology: (id >> 1) as u16,
            },
        )
    }
}

/// A changelog or repartition topic, which the broker creates. A number is 0 if the broker decides it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagedTopic {
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subtopology {
    pub id: String,
    pub sources: Vec<String>,
    pub repartition_sources: Vec<ManagedTopic>,
    pub repartition_sinks: Vec<String>,
    pub changelogs: Vec<ManagedTopic>,
    /// Inputs that need equally many partitions, as indexes for [`Subtopology::input`].
    pub(super) copartitioned: BTreeSet<BTreeSet<usize>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    pub epoch: i32,
    /// Ordered by id, shorter ones first.
    pub subtopologies: Vec<Subtopology>,
    /// As in the heartbeat. The log has these bytes.
    pub(super) encoded: Vec<u8>,
}

impl Subtopology {
    fn read(it: wire::Subtopology<'_>) -> Result<Subtopology, String> {
        let id = it.subtopology_id;
        let sources = it.source_topics.len();
        let repartitions = it.repartition_source_topics.len();
        let group = |group: wire::CopartitionGroup<'_>| -> Option<BTreeSet<usize>> {
            let within = |at, count| usize::try_from(at).ok().filter(|at| *at < count);
            let internal = group
                .repartition_source_topics
                .iter()
                .map(|at| Some(sources + within(at, repartitions)?));
            group
                .source_topics
                .iter()
                .map(|at| within(at, sources))
                .chain(internal)
                .collect()
        };
        let copartitioned: Option<_> = it.copartition_groups.iter().map(group).collect();
        let flaws = [
            (
                !it.source_topic_regex.is_empty(),
                "has a source pattern; name the topics, or use group.protocol=classic",
            ),
            (sources + repartitions == 0, "has no source topic"),
            (
                it.state_changelog_topics
                    .iter()
                    .any(|it| it.partitions != 0),
                "sets the partitions of a changelog; leave them 0",
            ),
            (
                it.repartition_source_topics
                    .iter()
                    .any(|it| it.partitions < 0),
                "has a repartition topic with a negative number of partitions",
            ),
            (
                copartitioned.is_none(),
                "has a copartition group with an index that is out of range",
            ),
        ];
        if let Some((_, flaw)) = flaws.iter().find(|(applies, _)| *applies) {
            return Err(format!("subtopology {id:?} {flaw}"));
        }
        let managed = |it: wire::TopicInfo<'_>| ManagedTopic {
            name: it.name.into(),
            partitions: it.partitions,
            replication_factor: it.replication_factor,
            configs: it
                .topic_configs
                .iter()
                .map(|it| (it.key.into(), it.value.into()))
                .collect(),
        };
        Ok(Subtopology {
            id: id.into(),
            sources: it.source_topics.iter().map(String::from).collect(),
            repartition_sources: it.repartition_source_topics.iter().map(managed).collect(),
            repartition_sinks: it
                .repartition_sink_topics
                .iter()
                .map(String::from)
                .collect(),
            changelogs: it.state_changelog_topics.iter().map(managed).collect(),
            copartitioned: copartitioned.unwrap_or_default(),
        })
    }

    pub(super) fn input(&self, at: usize) -> &str {
        self.sources
            .get(at)
            .unwrap_or_else(|| &self.repartition_sources[at - self.sources.len()].name)
    }

    pub(crate) fn inputs(&self) -> impl Iterator<Item = &str> {
        (0..self.sources.len() + self.repartition_sources.len()).map(|at| self.input(at))
    }
}

impl Topology {
    /// # Errors
    /// What is wrong with the topology, whichever topics exist.
    pub fn read(it: wire::Topology<'_>) -> Result<Topology, String> {
        let mut encoded = Vec::new();
        it.write(0, true, &mut encoded)
            .map_err(|error| error.to_string())?;
        if encoded.len() > TOPOLOGY_BYTES_MAX || it.subtopologies.len() > SUBTOPOLOGIES_MAX {
            return Err(format!(
                "the topology has {} subtopologies and {} bytes; allowed are {SUBTOPOLOGIES_MAX} and \
                 {TOPOLOGY_BYTES_MAX}",
                it.subtopologies.len(),
                encoded.len()
            ));
        }
        let mut by_id = BTreeMap::new();
        for part in it.subtopologies {
            let id = part.subtopology_id;
            if by_id
                .insert((id.len(), id), Subtopology::read(part)?)
                .is_some()
            {
                return Err(format!("two subtopologies have the id {id:?}"));
            }
        }
        let topology = Topology {
            epoch: it.epoch,
            subtopologies: by_id.into_values().collect(),
            encoded,
        };
        if let Some((name, _)) = topology
            .count_inputs(|_| 1, |_| 0)
            .iter()
            .find(|(_, count)| **count == 0)
        {
            return Err(format!(
                "no source topic feeds the repartition topic {name:?}"
            ));
        }
        Ok(topology)
    }

    /// The partitions of every input. A repartition topic that sets none keeps those that it has. A new one
    /// gets as many as its widest writer.
    pub(super) fn count_inputs(
        &self,
        of_source: impl Fn(&str) -> i32,
        of_internal: impl Fn(&str) -> i32,
    ) -> BTreeMap<&str, i32> {
        let mut counts = BTreeMap::new();
        let mut readers = BTreeMap::<&str, Vec<usize>>::new();
        let mut widest = BTreeSet::new();
        for (at, part) in self.subtopologies.iter().enumerate() {
            let sources = part.sources.iter().map(|it| (it, of_source(it)));
            for (name, count) in
                sources.chain(
                    part.repartition_sources
                        .iter()
                        .map(|it| match it.partitions {
                            0 => (&it.name, of_internal(&it.name)),
                            set => (&it.name, set),
                        }),
                )
            {
                counts.insert(name.as_str(), count);
                if count == 0 {
                    readers.entry(name).or_default().push(at);
                } else {
                    widest.insert((count, at));
                }
            }
        }
        let mut visited = BTreeSet::new();
        while let Some((count, at)) = widest.pop_last() {
            if !visited.insert(at) {
                continue;
            }
            for sink in &self.subtopologies[at].repartition_sinks {
                for reader in readers.remove(sink.as_str()).unwrap_or_default() {
                    counts.insert(sink, count);
                    widest.insert((count, reader));
                }
            }
        }
        counts
    }

    /// Every topic that it names.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.subtopologies.iter().flat_map(|it| {
            let written = it
                .changelogs
                .iter()
                .map(|it| &it.name)
                .chain(&it.repartition_sinks);
            it.inputs().chain(written.map(String::as_str))
        })
    }

    /// A member's assignment by subtopology.
    #[must_use]
    pub fn lists(&self, tasks: &Partitions) -> TaskLists {
        let mut lists = TaskLists::default();
        for (role, task) in tasks.iter().copied().map(Task::of) {
            if let Some(part) = self.subtopologies.get(usize::from(task.subtopology)) {
                lists.add(role, &part.id, task.partition);
            }
        }
        lists
    }

    /// The reverse.
    pub(super) fn tasks(&self, lists: &TaskLists) -> Result<Partitions, String> {
        let mut tasks = Partitions::new();
        for (role, lists) in [
            (Role::Active, &lists.active),
            (Role::Standby, &lists.standby),
        ] {
            for (id, partitions) in lists {
                let found = self
                    .subtopologies
                    .binary_search_by_key(&(id.len(), id), |it| (it.id.len(), &it.id));
                let subtopology =
                    found.map_err(|_| format!("the topology has no subtopology {id:?}"))? as u16;
                tasks.extend(partitions.iter().map(|&partition| {
                    Task {
                        partition,
                        subtopology,
                    }
                    .with(role)
                }));
            }
        }
        Ok(tasks)
    }
}
