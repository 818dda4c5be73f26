//! What the requests and responses of Streams groups add to those of KIP-848.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_wire::error::DecodeError;
use highwater_wire::reader::Reader;
use highwater_wire::stored;
use highwater_wire::stored::{put_list, put_text};
use highwater_wire::writer::Fixed;

use crate::consumer::streams::topology::{ManagedTopic, Role, Topology};

/// Where a process serves interactive queries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// The instance of an application to which a member, one of its threads, belongs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    pub id: String,
    pub topology_epoch: i32,
    pub endpoint: Option<Endpoint>,
    pub tags: Vec<(String, String)>,
}

/// Partitions by subtopology, or by topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskLists {
    pub active: BTreeMap<String, Vec<i32>>,
    pub standby: BTreeMap<String, Vec<i32>>,
}

/// A field that is `None` has not changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsHeartbeat {
    pub topology: Option<Arc<Topology>>,
    pub owned: Option<TaskLists>,
    pub process_id: Option<String>,
    pub endpoint: Option<Endpoint>,
    pub tags: Option<Vec<(String, String)>>,
    pub endpoints_epoch: i32,
    pub shuts_down: bool,
    /// From the settings of the group.
    pub standbys: u16,
    pub initial_delay_ms: u64,
}

/// Why a member gets no tasks, with Kafka's status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    StaleTopology = 0,
    MissingSources = 1,
    WrongPartitions = 2,
    MissingInternalTopics = 3,
    Shutdown = 4,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsAnswer {
    pub tasks: Option<TaskLists>,
    pub obstacles: Vec<(Obstacle, String)>,
    pub endpoints_epoch: i32,
    /// By topic; `None` if the member knows them.
    pub endpoints: Option<BTreeMap<Endpoint, TaskLists>>,
    /// The host creates these with the member's rights.
    pub missing_topics: Vec<ManagedTopic>,
}

impl TaskLists {
    pub(super) fn add(&mut self, role: Role, name: &str, partition: i32) {
        let lists = match role {
            Role::Active => &mut self.active,
            Role::Standby => &mut self.standby,
        };
        lists.entry(name.to_owned()).or_default().push(partition);
    }
}

impl StreamsHeartbeat {
    pub(crate) fn process(&self, known: Option<&Process>) -> Process {
        let known = known.cloned().unwrap_or_default();
        Process {
            id: self.process_id.clone().unwrap_or(known.id),
            topology_epoch: self
                .topology
                .as_ref()
                .map_or(known.topology_epoch, |it| it.epoch),
            endpoint: self.endpoint.clone().or(known.endpoint),
            tags: self.tags.clone().unwrap_or(known.tags),
        }
    }
}

impl Process {
    pub(crate) fn bytes(&self) -> usize {
        let tags = self
            .tags
            .iter()
            .map(|it| size_of_val(it) + it.0.len() + it.1.len());
        size_of::<Process>()
            + self.id.len()
            + self.endpoint.as_ref().map_or(0, |it| it.host.len())
            + tags.sum::<usize>()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_text(out, self.id.as_str());
        self.topology_epoch.put(out);
        put_text(out, self.endpoint.as_ref().map(|it| it.host.as_str()));
        self.endpoint.as_ref().map_or(0, |it| it.port).put(out);
        put_list(out, &self.tags, |out, (key, value)| {
            put_text(out, key.as_str());
            put_text(out, value.as_str());
        });
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Process, DecodeError> {
        let text = |reader: &mut Reader<'_>| reader.string(true, "text").map(String::from);
        let id = text(reader)?;
        let topology_epoch = reader.fixed("topology epoch")?;
        let host = reader
            .nullable_string(true, true, "host")?
            .map(String::from);
        let port = reader.fixed("port")?;
        Ok(Process {
            id,
            topology_epoch,
            endpoint: host.map(|host| Endpoint { host, port }),
            tags: stored::list(reader, |it| Ok((text(it)?, text(it)?)))?,
        })
    }
}
