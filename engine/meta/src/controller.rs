//! Decides on metadata changes. Lives on core 0; sans-io.
//!
//! Changes queue up here; one at a time is checked against the image and turned into metadata
//! records. Its answer leaves only after (1) the records are durable in the metadata log and
//! (2) every core has applied them, so that whatever the client does next, on whichever core,
//! meets the new state. A change that is refused, or only validated, writes nothing.

mod archive;
mod configure;
mod delegations;
mod deletion;
pub mod floor;
mod internal_topics;
mod mirror_reports;
mod mirrored_topics;
mod mirrors;
mod placement;
pub mod preview;
mod reassign;
mod restore;
mod rollback_marks;
mod room;
mod security;
mod tiers;

use std::collections::{BTreeSet, VecDeque};

use highwater_base::limits::{PARTITIONS_PER_TOPIC_MAX, TOPIC_NAME_BYTES_MAX};
use highwater_base::prng::Prng;
use highwater_base::{ErrorCode, TopicId};

use self::configure::{Requester, check_configs, configure_as};
use self::internal_topics::internal_topic_config;
use self::placement::{Wanted, replicas_of};
pub use self::reassign::known_partition;
use self::reassign::{delete_records, elect_preferred, finalize, unregister};
use self::room::Room;
use super::change::{
    Assignments, Change, ChangeError, ChangeOutcome, Changed, ConfigChange, ConfigOperation,
    ConfigTarget, Deletion, NewTopic, Origin,
};
use super::image::{Image, Topic, is_internal, is_topic_name, unified};
use super::record::MetadataRecord;
use super::{METADATA_TOPIC, METADATA_TOPIC_ID};

/// Changes that may wait; beyond it a client gets an error that it retries on.
pub const CHANGES_QUEUED_MAX: usize = 10_000;
/// Producer ids handed to a core at a time (Kafka's block size).
pub const PRODUCER_ID_BLOCK: i64 = 1000;

/// What the host of the controller does next.
#[derive(Debug)]
pub enum Step {
    /// Append these to the metadata log; then call [`Controller::applied`] or
    /// [`Controller::failed`].
    Log(Vec<MetadataRecord>),
    /// Send this answer.
    Answer(Origin, ChangeOutcome),
    /// Nothing to do now.
    Idle,
}

/// What a controller leaves to another node's.
#[derive(Debug)]
pub struct Undecided {
    /// This may have been decided or not.
    pub begun: Option<(Origin, ChangeOutcome)>,
    pub queued: VecDeque<(Origin, Change)>,
}

#[derive(Debug)]
struct InFlight {
    origin: Origin,
    outcome: ChangeOutcome,
}

/// Who this node is, what it may hold, and defaults for topics whose creator left them open.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    /// The broker ids that metadata shows to clients: the node's, or in direct mode those of its
    /// cores in the cores' order.
    pub broker_ids: Vec<i32>,
    pub num_partitions: i32,
    /// In the order of the table of internal topics.
    pub internal_partitions: [u32; crate::internal_topics::ALL.len()],
    pub cores: usize,
    /// Partitions have replicas on other nodes, and brokers are those that have joined.
    pub is_cluster: bool,
    /// In a cluster: the nodes that keep the metadata.
    pub metadata_nodes: Vec<i32>,
    pub topics_max: usize,
    pub partitions_max: usize,
    /// The memory for topics and replicas, which every node is assumed to have.
    pub partition_memory_bytes: usize,
}

/// The one place that changes metadata.
#[derive(Debug)]
pub struct Controller {
    config: ControllerConfig,
    ids: Prng,
    queue: VecDeque<(Origin, Change)>,
    in_flight: Option<InFlight>,
    /// There was a topic of offsets, and its data is there.
    lost_topics: Vec<&'static str>,
    /// Nodes that are gone, or not fit to lead.
    unfit_nodes: Vec<i32>,
    filling_nodes: Vec<i32>,
    lost_nodes: Vec<i32>,
    absent_nodes: Vec<i32>,
    /// The last warning about the default replication factor: clients retry, the log does not repeat.
    last_warning: String,
    mirror_reports: mirror_reports::Reports,
}

fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, ChangeError> {
    Err(ChangeError::new(code, message))
}

fn hand_out_producer_ids(image: &Image, records: &mut Vec<MetadataRecord>) -> Changed {
    let (first, count) = (image.next_producer_id(), PRODUCER_ID_BLOCK);
    let next = first + count;
    records.push(MetadataRecord::ProducerIds { next });
    Changed::ProducerIds { first, count }
}

impl Controller {
    /// A controller with nothing to do. `id_seed` is fresh randomness for topic ids.
    #[must_use]
    pub fn new(config: ControllerConfig, id_seed: u64) -> Controller {
        Controller {
            config,
            ids: Prng::new(id_seed),
            queue: VecDeque::new(),
            in_flight: None,
            lost_topics: Vec::new(),
            unfit_nodes: Vec::new(),
            filling_nodes: Vec::new(),
            lost_nodes: Vec::new(),
            absent_nodes: Vec::new(),
            last_warning: String::new(),
            mirror_reports: Default::default(),
        }
    }

    /// Queues a change; a full queue answers at once.
    pub fn submit(&mut self, origin: Origin, change: Change) -> Option<(Origin, ChangeOutcome)> {
        if self.queue.len() >= CHANGES_QUEUED_MAX {
            let entries = change.entries();
            let error = ChangeError {
                code: ErrorCode::RequestTimedOut,
                message: format!("{CHANGES_QUEUED_MAX} metadata changes are waiting; try again"),
            };
            return Some((origin, vec![Err(error); entries]));
        }
        self.queue.push_back((origin, change));
        None
    }

    /// Whether no change is in flight or waits.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.queue.is_empty()
    }

    /// The next thing to do. Call until it returns `Idle`.
    pub fn step(&mut self, image: &Image) -> Step {
        if self.in_flight.is_some() {
            return Step::Idle;
        }
        let Some((origin, change)) = self.queue.pop_front() else {
            return Step::Idle;
        };
        let mut records = Vec::new();
        let outcome = self.decide_with_owners(&change, image, &mut records);
        if records.is_empty() || change.only_validates() {
            return Step::Answer(origin, outcome);
        }
        self.in_flight = Some(InFlight { origin, outcome });
        Step::Log(records)
    }

    /// Every core has applied the change in flight: returns its response.
    pub fn applied(&mut self) -> Option<(Origin, ChangeOutcome)> {
        let done = self.in_flight.take()?;
        Some((done.origin, done.outcome))
    }

    /// The metadata log could not take the change in flight; nothing has happened.
    pub fn failed(&mut self, code: ErrorCode, message: &str) -> Option<(Origin, ChangeOutcome)> {
        let done = self.in_flight.take()?;
        let error = ChangeError {
            code,
            message: message.to_string(),
        };
        let outcome = done.outcome.iter().map(|_| Err(error.clone())).collect();
        Some((done.origin, outcome))
    }

    /// Another node decides from now on. What has become of the change in flight is not known; those that
    /// wait are given back.
    pub fn leave_office(&mut self, message: &str) -> Undecided {
        Undecided {
            begun: self.failed(ErrorCode::RequestTimedOut, message),
            queued: std::mem::take(&mut self.queue),
        }
    }

    fn decide(
        &mut self,
        change: &Change,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> ChangeOutcome {
        let mut internal = |name| vec![self.create_internal_topic(name, image, records)];
        match change {
            Change::CreateTopics { topics, .. } => self.create_topics(topics, None, image, records),
            Change::Mirror(name, step) => vec![
                self.mirror(name, step, image, records)
                    .inspect_err(|_| records.clear()),
            ],
            Change::Owned(..) => {
                let rejection = refuse(
                    ErrorCode::InvalidRequest,
                    "this change cannot have an owner",
                );
                vec![rejection; change.entries()]
            }
            Change::Restore(step) => vec![self.restore(step, image, records)],
            Change::Archive { command, .. } => vec![self.archive(command, image, records)],
            Change::Resume(proposals) => vec![Ok(archive::resume(proposals, image, records))],
            Change::DeleteTopics { topics } => deletion::delete_topics(topics, image, records),
            Change::CreatePartitions { topics, .. } => {
                self.create_partitions(topics, false, image, records)
            }
            Change::Configure {
                changes,
                by_super_user,
                ..
            } => {
                let requester = Requester::client(*by_super_user);
                let outcome =
                    configure_as(requester, changes, image, &self.broker_ids(image), records);
                mirrored_topics::keep_changes_of_copies(changes, outcome, image, records)
            }
            Change::Security { entries, .. } => security::decide(entries, image, records),
            Change::CreateInternalTopic(topic) => internal(topic.name),
            Change::DeleteRecords { partitions } => partitions
                .iter()
                .map(|deletion| delete_records(deletion, image, records))
                .collect(),
            Change::Reassign {
                partitions,
                keeps_replication_factor: keeps,
            } => partitions
                .iter()
                .map(|wanted| self.reassign(wanted, *keeps, image, records))
                .collect(),
            Change::Unregister { broker } => {
                vec![unregister(*broker, &self.config, image, records)]
            }
            Change::ElectPreferredLeaders { partitions } => partitions
                .iter()
                .map(|partition| elect_preferred(partition, &self.absent_nodes, image, records))
                .collect(),
            Change::Finalize {
                version,
                validate_only,
            } => vec![finalize(*version, *validate_only, image, records)],
            Change::DescribeQuorum
            | Change::DescribeBalancer { .. }
            | Change::ReportLoads { .. }
            | Change::ElectUncleanLeaders { .. } => unreachable!("the broker answers it"),
            Change::ProducerIds => vec![Ok(hand_out_producer_ids(image, records))],
        }
    }

    fn create_topics(
        &mut self,
        topics: &[NewTopic],
        restored_id: Option<TopicId>,
        image: &Image,

        records: &mut Vec<MetadataRecord>,
    ) -> ChangeOutcome {
        let repeated = repeated(topics.iter().map(|topic| topic.name.as_str()));
        let mut loads = image.cluster.core_loads();
        let mut room = Room::default();
        let (mut names, slot) = (BTreeSet::new(), &mut image.next_core_slot());
        topics
            .iter()
            .map(|topic| {
                once(&topic.name, &repeated)?;
                let partitions = self.check_new_topic(topic, image)?;
                if let Some(name) = unified(&topic.name)
                    && names.contains(&name)
                {
                    return collides(&topic.name, "another one of the request");
                }
                room.check_counts(&self.config, image, (1, partitions as usize))?;
                let overrides = new_overrides(topic, image)?;
                names.extend(unified(&topic.name));
                let topic_id = restored_id.unwrap_or_else(|| self.new_topic_id(image));
                *slot = self.first_slot(topic, *slot);
                let wanted = Wanted {
                    topic_id,
                    partitions: 0..partitions,
                    first_slot: *slot,
                    replication_factor: self.replication_factor(topic, image)?,
                    assignments: assigned(topic),
                    overrides: &overrides,
                };
                room.take(self, image, &wanted)?;
                let replication_factor = self.place(image, &wanted, &mut loads, records)?;
                records.push(MetadataRecord::Topic {
                    topic_id: topic_id.0,
                    name: topic.name.clone(),
                    partitions,
                    core_slot_base: *slot,
                    config: overrides.clone(),
                });
                *slot = slot.wrapping_add(partitions);
                Ok(Changed::Created {
                    topic_id,
                    partitions,
                    replication_factor,
                    overrides,
                })
            })
            .collect()
    }

    /// The core slot, `next` or soon after it, that puts a topic's first partition where its
    /// assignment wants it. The others follow round the cores whatever they were assigned to: all
    /// ids are this node, and metadata shows which core leads.
    fn first_slot(&self, topic: &NewTopic, next: u32) -> u32 {
        let wanted = topic.assignments.iter().find(|(index, _)| *index == 0);
        let core = wanted
            .and_then(|(_, brokers)| brokers.first())
            .filter(|_| self.config.broker_ids.len() > 1 && !self.config.is_cluster)
            .and_then(|wanted| self.config.broker_ids.iter().position(|id| id == wanted));
        let Some(core) = core else { return next };
        let cores = self.config.cores as u32;
        let ahead = (core as u32 + cores - next % cores) % cores;
        next.wrapping_add(ahead)
    }

    fn check_new_topic(&self, topic: &NewTopic, image: &Image) -> Result<u32, ChangeError> {
        check_topic_name(&topic.name)?;
        if image.topic_by_name(&topic.name).is_some() {
            let message = format!("topic '{}' already exists", topic.name);
            return refuse(ErrorCode::TopicAlreadyExists, message);
        }
        if let Some(other) = image.colliding_topic(&topic.name) {
            return collides(&topic.name, &format!("topic '{}'", other.name));
        }
        if !topic.assignments.is_empty() {
            return self.check_assignments(topic, image);
        }
        self.check_replication_factor(topic.replication_factor, image)?;
        match topic.partitions {
            -1 if is_internal(&topic.name) => Ok(self.internal_partitions(&topic.name)),
            -1 => Ok(self.config.num_partitions as u32),
            n if n >= 1 && n as usize <= PARTITIONS_PER_TOPIC_MAX => Ok(n as u32),
            n => refuse(
                ErrorCode::InvalidPartitions,
                format!("number of partitions is {n}; allowed is 1 to {PARTITIONS_PER_TOPIC_MAX}"),
            ),
        }
    }

    fn create_partitions(
        &self,
        topics: &[(String, i32, Option<Assignments>)],
        is_of_mirror: bool,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> ChangeOutcome {
        let repeated = repeated(topics.iter().map(|(name, ..)| name.as_str()));
        let mut loads = image.cluster.core_loads();
        let mut room = Room::default();
        topics
            .iter()
            .map(|(name, total, assignments)| {
                once(name, &repeated)?;
                let topic = known_topic(name, image)?;
                check_not_internal(name)?;
                if !is_of_mirror {
                    mirrored_topics::check_unmirrored(topic)?;
                }
                let more = self.check_growth(image, topic, *total, assignments.as_ref())?;
                room.check_counts(&self.config, image, (0, more))?;
                let wanted = Wanted {
                    topic_id: topic.id,
                    partitions: topic.partitions..*total as u32,
                    first_slot: topic.core_slot_base.wrapping_add(topic.partitions),
                    replication_factor: replicas_of(topic, image),
                    assignments: assignments.iter().flatten().map(Vec::as_slice).collect(),
                    overrides: &topic.overrides,
                };
                room.take(self, image, &wanted)?;
                self.place(image, &wanted, &mut loads, records)?;
                records.push(MetadataRecord::Partitions {
                    topic_id: topic.id.0,
                    total: *total as u32,
                });
                Ok(Changed::Done)
            })
            .collect()
    }

    /// How many partitions are added to a topic that is to have `total`.
    fn check_growth(
        &self,
        image: &Image,
        topic: &Topic,
        total: i32,
        assignments: Option<&Assignments>,
    ) -> Result<usize, ChangeError> {
        if i64::from(total) <= i64::from(topic.partitions)
            || total as usize > PARTITIONS_PER_TOPIC_MAX
        {
            return refuse(
                ErrorCode::InvalidPartitions,
                format!(
                    "topic {} has {} partitions, {total} were requested; allowed is more, up to \
                     {PARTITIONS_PER_TOPIC_MAX}",
                    topic.name, topic.partitions
                ),
            );
        }
        let added = total as usize - topic.partitions as usize;
        let Some(assignments) = assignments else {
            return Ok(added);
        };
        if assignments.len() != added {
            let message = format!(
                "{added} partitions are added, {} assigned",
                assignments.len()
            );
            return refuse(ErrorCode::InvalidReplicaAssignment, message);
        }
        for (at, brokers) in assignments.iter().enumerate() {
            let index = topic.partitions as i32 + at as i32;
            self.check_brokers(index, brokers, image)?;
            placement::check_replica_count(index, brokers, (0, replicas_of(topic, image)))?;
        }
        Ok(added)
    }

    fn new_topic_id(&mut self, image: &Image) -> TopicId {
        loop {
            let mut bytes = [0u8; 16];
            self.ids.fill(&mut bytes);
            // Version 4, variant 1 (RFC 9562), as Kafka's ids are.
            bytes[6] = bytes[6] & 0x0f | 0x40;
            bytes[8] = bytes[8] & 0x3f | 0x80;
            let id = TopicId(bytes);
            if id != METADATA_TOPIC_ID && !id.is_zero() && image.topic(id).is_none() {
                return id;
            }
        }
    }
}

/// The brokers of a manual assignment, by partition.
fn assigned(topic: &NewTopic) -> Vec<&[i32]> {
    let mut assigned: Vec<&(i32, Vec<i32>)> = topic.assignments.iter().collect();
    assigned.sort_by_key(|one| one.0);
    assigned.into_iter().map(|one| one.1.as_slice()).collect()
}

fn check_topic_name(name: &str) -> Result<(), ChangeError> {
    if is_topic_name(name) {
        return Ok(());
    }
    if name == METADATA_TOPIC {
        let message = format!("topic {name} is internal and cannot be created or changed");
        return refuse(ErrorCode::InvalidRequest, message);
    }
    refuse(
        ErrorCode::InvalidTopicException,
        format!(
            "topic name {name:?} is invalid; allowed are 1 to {TOPIC_NAME_BYTES_MAX} of the \
             characters a-z A-Z 0-9 . _ -, but not \".\" or \"..\""
        ),
    )
}

/// Metrics of Kafka's kind could not distinguish the two, so Kafka has no such topics side by side.
fn collides<T>(name: &str, other: &str) -> Result<T, ChangeError> {
    refuse(
        ErrorCode::InvalidTopicException,
        format!("topic name '{name}' collides with {other}: they differ only in '.' and '_'"),
    )
}

/// The configuration of a new topic. The topic of offsets has what its coordinator needs: a copy of
/// Kafka's is accepted, and any other key of the request is checked and left out.
fn new_overrides(topic: &NewTopic, image: &Image) -> Result<Vec<(String, String)>, ChangeError> {
    if !is_internal(&topic.name) {
        return check_configs(&topic.configs, image);
    }
    let own = internal_topic_config();
    let is_own = |(key, value): &&(String, Option<String>)| {
        own.iter()
            .any(|(name, own)| name == key && Some(own) == value.as_ref())
    };
    let others = topic.configs.iter().filter(|pair| !is_own(pair));
    check_configs(&others.cloned().collect::<Vec<_>>(), image)?;
    Ok(own)
}

/// The topic of offsets is the broker's to keep: without it, or with another number of partitions,
/// groups would not be found where they are.
fn check_not_internal(name: &str) -> Result<(), ChangeError> {
    if !is_internal(name) {
        return Ok(());
    }
    refuse(
        ErrorCode::InvalidRequest,
        format!("topic {name} is internal and cannot be configured, extended or deleted"),
    )
}

fn known_topic<'a>(name: &str, image: &'a Image) -> Result<&'a Topic, ChangeError> {
    match image.topic_by_name(name) {
        Some(topic) => Ok(topic),
        None => refuse(
            ErrorCode::UnknownTopicOrPartition,
            format!("topic '{name}' does not exist"),
        ),
    }
}

/// The names that a request gives more than once. A tree, because a client chooses the names and
/// may choose many.
fn repeated<'a>(names: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(*name)).collect()
}

/// Refuses every mention of a name given more than once, as Kafka does: which of them was meant is
/// not known.
fn once(name: &str, repeated: &BTreeSet<&str>) -> Result<(), ChangeError> {
    if !repeated.contains(name) {
        return Ok(());
    }
    refuse(
        ErrorCode::InvalidRequest,
        format!("topic {name} is named more than once in the request"),
    )
}

#[cfg(test)]
mod tests;
