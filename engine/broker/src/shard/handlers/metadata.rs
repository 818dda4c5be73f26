//! Metadata (key 3): brokers, topics, partitions, leaders; creates missing topics where both the
//! request and the broker allow it.

mod rows;

use std::collections::BTreeSet;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};
use highwater_meta::change::{Change, NewTopic};
use highwater_meta::image::{is_internal, is_topic_name};
use highwater_meta::{Image, Topic, internal_topics};
use highwater_port::CloseReason;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_wire::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use highwater_wire::{Array, EncodeError};

use super::authorized_operations::if_requested;
use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::offline::NO_LEADER;
use crate::base::request::{Arrived, HeldRequest, Request};
use crate::core::Core;
use crate::core::leaders::ReplicaLists;
use crate::owners::metadata::changes::Response;
use crate::parts::long_responses::Slice;

/// First version that says whether topics may be created (KIP-4).
const AUTO_CREATION_FROM: i16 = 4;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(MetadataRequest::parse)?;
    let request = arrived.request;
    if let Some(change) = auto_creation(cx.core, &request, &decoded) {
        // The rows then say which of the missing topics could be created.
        let response = Response::FromImage(respond_held);
        let changes = &mut owners.metadata.changes;
        changes.request(cx, arrived.hold(), response, change, None);
        return Ok(());
    }
    let names_any = named(request.version, &decoded).is_none_or(|topics| !topics.is_empty());
    if names_any
        && owners
            .routing
            .await_leaders(cx, arrived, lacks_leader, respond_held)
    {
        return Ok(());
    }
    rows::respond(cx, &request, &decoded);
    if cx.core.is_isolated() {
        // librdkafka asks the same node again and again for a leader, for as long as it has a connection.
        let reason = "this node is cut off from its cluster: clients must use another node";
        cx.out.close(request.connection, CloseReason::new(reason));
    }
    Ok(())
}

/// Whether a partition that a request asks for has no leader because a node was lost. `None` for a long
/// request, because this runs again after each election.
fn lacks_leader(core: &Core, held: &HeldRequest) -> Option<bool> {
    let decoded = held.decode(MetadataRequest::parse);
    let named = named(held.request.version, &decoded);
    if rows::is_long(core, named) {
        return None;
    }

    let check = row_check(core, &held.request, &decoded, named.is_none());
    let rows: Vec<_> = match named {
        Some(named) => named
            .iter()
            .map(|requested| TopicRow::checked(&core.image, &requested, &check))
            .collect(),
        None => all_rows(&core.image, check),
    };
    let topics = rows.iter().filter_map(|row| row.topic);
    let mut partitions =
        topics.flat_map(|topic| (0..topic.partitions).map(move |partition| (topic, partition)));
    Some(partitions.any(|(topic, partition)| {
        let is_led = core.leading_broker(topic, partition).is_some();
        !is_led && !core.offline.has(topic.id, partition)
    }))
}

fn respond_held(cx: &mut Context<'_>, held: &HeldRequest) {
    rows::respond(cx, &held.request, &held.decode(MetadataRequest::parse));
}

/// The topics that a request names. Version 0 means all topics with an empty list, later ones with null.
fn named<'a>(
    version: i16,
    decoded: &MetadataRequest<'a>,
) -> Option<Array<'a, MetadataRequestTopic<'a>>> {
    let topics = decoded.topics;
    topics.filter(|topics| version > 0 || !topics.is_empty())
}

/// Encodes `rows` with all their partitions.
fn encode_topics(
    core: &Core,
    request: &Request,
    decoded: &MetadataRequest<'_>,
    rows: &[TopicRow<'_>],
) -> Result<Slice, EncodeError> {
    let lists =
        ReplicaLists::of(core, rows.iter().filter_map(|row| row.topic)).for_request(core, request);

    let mut slice = Slice::default();
    for row in rows {
        let partitions = partition_rows(core, row.topic, &lists);
        slice.push(
            request,
            &topic_response(core, request, decoded, row, &partitions),
        )?;
    }
    Ok(slice)
}

fn topic_response<'a>(
    core: &Core,
    request: &Request,
    decoded: &MetadataRequest<'_>,
    row: &TopicRow<'a>,
    partitions: &'a [MetadataResponsePartition<'a>],
) -> MetadataResponseTopic<'a> {
    MetadataResponseTopic {
        error_code: as_code(row.error),
        // Versions 10 and 11 have topic ids, but no null names.
        name: row.name.or((request.version < 12).then_some("")),
        topic_id: row.id,
        is_internal: row.name.is_some_and(is_internal),
        partitions: Array::from(partitions),
        topic_authorized_operations: if_requested(
            decoded.include_topic_authorized_operations && row.name.is_some(),
            core.access(request),
            ResourceType::Topic,
            row.name.unwrap_or_default(),
        ),
    }
}

/// Encodes the response that has these topics.
fn encode_around(
    core: &Core,
    request: &Request,
    decoded: &MetadataRequest<'_>,
    topics: &[MetadataResponseTopic<'_>],
    bytes: &mut Vec<u8>,
) -> Encoded {
    let (version, access) = (request.version, core.access(request));
    let cluster_id = core.node.cluster_id.to_string();
    // Clients forget the brokers that are not listed. Those of an isolated node would know only its side.
    let listed = match core.is_isolated() {
        true => core.known_brokers(),
        false => core.brokers(),
    };
    let advertised = core.on_listener(request, listed);
    let brokers: Vec<MetadataResponseBroker<'_>> = advertised
        .iter()
        .map(|broker| MetadataResponseBroker {
            node_id: broker.id,
            host: &broker.host,
            port: i32::from(broker.port),
            rack: broker.rack.as_deref(),
        })
        .collect();
    let response = MetadataResponse {
        brokers: Array::from(&brokers),
        cluster_id: Some(&cluster_id),
        controller_id: listed_controller(core),
        topics: Array::from(topics),
        cluster_authorized_operations: if_requested(
            decoded.include_cluster_authorized_operations,
            access,
            ResourceType::Cluster,
            CLUSTER,
        ),
        ..Default::default()
    };
    response.encode(version, bytes)
}

/// An isolated node lists the nodes that it cannot reach, but does not know that one of them is in control.
fn listed_controller(core: &Core) -> i32 {
    match core.controller_id() {
        id if core.is_isolated() && !core.is_up(id) => NO_LEADER,
        id => id,
    }
}

fn partition_rows<'a>(
    core: &Core,
    topic: Option<&Topic>,
    lists: &'a ReplicaLists,
) -> Vec<MetadataResponsePartition<'a>> {
    let Some(topic) = topic else {
        return Vec::new();
    };
    (0..topic.partitions)
        .map(|partition| partition_row(core, topic, partition, lists))
        .collect()
}

fn partition_row<'a>(
    core: &Core,
    topic: &Topic,
    partition: u32,
    lists: &'a ReplicaLists,
) -> MetadataResponsePartition<'a> {
    let view = lists.partition(core, topic, partition);
    MetadataResponsePartition {
        error_code: as_code(view.error()),
        partition_index: partition as i32,
        leader_id: view.leader,
        leader_epoch: view.leader_epoch,
        replica_nodes: Array::from(&view.replicas.nodes),
        isr_nodes: Array::from(&view.replicas.in_sync),
        offline_replicas: Array::from(&view.replicas.offline),
    }
}

/// What creates the topics that a request names and that do not exist, if both the request and the broker
/// allow it.
fn auto_creation(core: &Core, request: &Request, decoded: &MetadataRequest<'_>) -> Option<Change> {
    let (access, topics) = (
        core.access(request),
        named(request.version, decoded).filter(|_| creates(core, request, decoded))?,
    );
    missing_topics(
        &core.image,
        topics.iter().filter(|it| {
            // The table finds a name much faster than the image.
            let unknown = it.name.filter(|name| core.table.by_name(name).is_none());
            unknown
                .is_some_and(|name| access.allows(Operation::Describe, ResourceType::Topic, name))
        }),
    )
}

fn creates(core: &Core, request: &Request, decoded: &MetadataRequest<'_>) -> bool {
    (request.version < AUTO_CREATION_FROM || decoded.allow_auto_topic_creation)
        && core.node.config.auto_create_topics
}

/// The check of whether the client may see a row.
fn row_check(
    core: &Core,
    request: &Request,
    decoded: &MetadataRequest<'_>,
    lists_all: bool,
) -> impl Fn(&TopicRow<'_>) -> Result<(), ErrorCode> {
    let access = core.access(request);
    move |row| {
        let Some(name) = row.name.filter(|_| !mutant("A20")) else {
            return Ok(());
        };
        if lists_all {
            return access
                .sees(ResourceType::Topic, name)
                .then_some(())
                .ok_or(ErrorCode::TopicAuthorizationFailed);
        }
        access.to(ResourceType::Topic, name)?;
        match row.error == ErrorCode::UnknownTopicOrPartition && creates(core, request, decoded) {
            true => access.to_create(name).map(drop),
            false => Ok(()),
        }
    }
}

/// What creates those of these topics that do not exist and may, each once, up to the bound of one change.
/// The topic of offsets has a configuration of its own and so comes alone; a client that names others too
/// has to come again.
fn missing_topics<'a>(
    image: &Image,
    topics: impl Iterator<Item = MetadataRequestTopic<'a>>,
) -> Option<Change> {
    let names: BTreeSet<&str> = topics
        .filter(|topic| topic.topic_id == TopicId::ZERO)
        .filter_map(|topic| topic.name)
        // Only a transactional producer creates the topic of transactions.
        .filter(|name| is_topic_name(name) && *name != internal_topics::TRANSACTIONS.name)
        .filter(|name| image.topic_by_name(name).is_none())
        .collect();
    if let Some(topic) = names.iter().find_map(|name| internal_topics::named(name)) {
        return Some(Change::CreateInternalTopic(topic));
    }
    let topics: Vec<NewTopic> = names
        .into_iter()
        .map(|name| NewTopic {
            name: name.to_string(),
            partitions: -1,
            replication_factor: -1,
            ..NewTopic::default()
        })
        .collect();
    (!topics.is_empty()).then_some(Change::CreateTopics {
        topics,
        validate_only: false,
    })
}

/// The rows of all topics. Those that `check` denies are left out.
fn all_rows(
    image: &Image,
    check: impl Fn(&TopicRow<'_>) -> Result<(), ErrorCode>,
) -> Vec<TopicRow<'_>> {
    let rows = image.topics_by_name().map(TopicRow::known);
    rows.filter(|row| check(row).is_ok()).collect()
}

/// One topic of the answer.
struct TopicRow<'a> {
    error: ErrorCode,
    name: Option<&'a str>,
    id: TopicId,
    topic: Option<&'a Topic>,
}

impl<'a> TopicRow<'a> {
    /// An id counts before a name: a request by id may leave the name empty instead of null.
    fn of(image: &'a Image, requested: &MetadataRequestTopic<'a>) -> TopicRow<'a> {
        let named = requested
            .name
            .filter(|_| requested.topic_id == TopicId::ZERO);
        let (topic, error) = match named {
            Some(name) if !is_topic_name(name) => (None, ErrorCode::InvalidTopicException),
            Some(name) => (
                image.topic_by_name(name),
                ErrorCode::UnknownTopicOrPartition,
            ),
            None => (image.topic(requested.topic_id), ErrorCode::UnknownTopicId),
        };
        match topic {
            Some(topic) => TopicRow::known(topic),
            None => TopicRow {
                error,
                name: named,
                id: requested.topic_id,
                topic: None,
            },
        }
    }

    /// The row of a denied topic only repeats the request.
    fn checked(
        image: &'a Image,
        requested: &MetadataRequestTopic<'a>,
        check: impl Fn(&TopicRow<'_>) -> Result<(), ErrorCode>,
    ) -> TopicRow<'a> {
        let (row, id) = (TopicRow::of(image, requested), requested.topic_id);
        match check(&row) {
            Ok(()) => row,
            Err(error) => TopicRow {
                error,
                name: requested.name.filter(|_| id.is_zero()),
                id,
                topic: None,
            },
        }
    }

    fn known(topic: &'a Topic) -> TopicRow<'a> {
        TopicRow {
            error: ErrorCode::None,
            name: Some(&topic.name),
            id: topic.id,
            topic: Some(topic),
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_groups::OFFSETS_TOPIC;
    use highwater_meta::MetadataRecord;
    use highwater_meta::config::TopicConfig;
    use highwater_wire::ApiKey;

    use super::*;
    use crate::testing::TestNode;

    /// The first version with null names.
    const VERSION: i16 = 12;

    fn known_topic() -> MetadataRecord {
        MetadataRecord::Topic {
            topic_id: [7; 16],
            name: "known".to_string(),
            partitions: 3,
            core_slot_base: 0,
            config: Vec::new(),
        }
    }

    fn image() -> Image {
        let mut image = Image::new(1, TopicConfig::default());
        image.apply(&known_topic());
        image
    }

    fn by_name(name: &str) -> MetadataRequestTopic<'_> {
        MetadataRequestTopic {
            name: Some(name),
            ..Default::default()
        }
    }

    fn by_id(id: u8) -> MetadataRequestTopic<'static> {
        MetadataRequestTopic {
            topic_id: TopicId([id; 16]),
            name: None,
        }
    }

    /// The response of a node that has the topic of [`image`].
    fn response_to(requested: &[MetadataRequestTopic<'_>]) -> Vec<u8> {
        let mut node = TestNode::new(1, &[]);
        node.apply(&[known_topic()]);

        let request = MetadataRequest {
            topics: Some(requested.into()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let mut body = Vec::new();
        request.encode(VERSION, &mut body).unwrap();

        let client = node.connect(0);
        node.request(0, client, ApiKey::Metadata, VERSION, &body);
        node.settle();
        node.answers(0, client, ApiKey::Metadata, VERSION).remove(0)
    }

    /// The name, the first byte of the id, and the error of each topic.
    fn rows_of(response: &[u8]) -> Vec<(Option<&str>, u8, i16)> {
        let topics = MetadataResponse::parse(VERSION, response).unwrap().topics;
        topics
            .iter()
            .map(|it| (it.name, it.topic_id.0[0], it.error_code))
            .collect()
    }

    #[test]
    fn a_topic_named_often_has_one_row() {
        let requested = [
            by_name("known"),
            by_name("unknown"),
            by_name("known"),
            by_id(7),
            by_name("b/d"),
            by_id(8),
            by_name("unknown"),
            by_id(8),
            by_name("b/d"),
        ];
        let response = response_to(&requested);
        assert_eq!(
            rows_of(&response),
            [
                (Some("known"), 7, ErrorCode::None.code()),
                (
                    Some("unknown"),
                    0,
                    ErrorCode::UnknownTopicOrPartition.code()
                ),
                (Some("b/d"), 0, ErrorCode::InvalidTopicException.code()),
                (None, 8, ErrorCode::UnknownTopicId.code()),
            ]
        );
    }

    #[test]
    fn a_topic_asked_for_by_id_is_found_though_its_name_is_empty_instead_of_null() {
        // Java's admin client does so; it takes a row without id for a broken answer.
        let image = image();
        let unnamed = |id: u8| MetadataRequestTopic {
            name: Some(""),
            ..by_id(id)
        };
        let requested = [unnamed(7), unnamed(8)];
        let response = response_to(&requested);
        assert_eq!(
            rows_of(&response),
            [
                (Some("known"), 7, ErrorCode::None.code()),
                (None, 8, ErrorCode::UnknownTopicId.code()),
            ]
        );
        let named = MetadataRequestTopic {
            name: Some("new"),
            ..by_id(8)
        };
        assert_eq!(missing_topics(&image, [named].into_iter()), None);
    }

    #[test]
    fn the_topic_of_offsets_is_created_by_asking_for_it_with_its_own_configuration() {
        let requested = [by_name("new"), by_name(OFFSETS_TOPIC)];
        assert_eq!(
            missing_topics(&image(), requested.into_iter()),
            Some(Change::CreateInternalTopic(internal_topics::OFFSETS))
        );
    }

    #[test]
    fn a_million_missing_topics_are_found_in_little_time() {
        // Looking each name up among all missing ones so far would not come to an end here.
        const NAMES: usize = 1_000_000;
        let image = image();
        let names: Vec<String> = (0..NAMES / 2).map(|at| format!("{at:0100}")).collect();
        let twice = names.iter().chain(&names).map(|name| by_name(name));
        let missing = missing_topics(&image, twice.chain([by_name("known"), by_name("b/d")]));
        let Some(Change::CreateTopics { topics, .. }) = missing else {
            panic!("topics are missing, got {missing:?}");
        };
        assert_eq!(topics.len(), NAMES / 2);
    }
}
