//! FindCoordinator (key 10): which broker has a group or a transactional id.
//!
//! The first request of each kind creates the coordinator's topic, and waits for it. In direct mode the
//! answer is the broker of the core that owns the key's partition.
//!
//! In a cluster without transactions a producer would try until its time is up, so it gets what both the
//! Java client and librdkafka take as final at once; no code says "unsupported" to both.

use highwater_base::ErrorCode;
use highwater_meta::change::{Change, ChangeOutcome};
use highwater_meta::image::Topic;
use highwater_meta::internal_topics;
use highwater_meta::internal_topics::InternalTopic;
use highwater_wire::array::UnreadArray;
use highwater_wire::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use highwater_wire::{Array, EncodeError};

use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::identity::AdvertisedBroker;
use crate::base::message::QueryResult;
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::Access;
use crate::parts::long_responses::{Rows, Slice};

/// The key type of share groups (KIP-932).
const KEY_SHARE: i8 = 2;
/// First version that names its keys in a list (KIP-699).
const KEYS_FROM: i16 = 4;
/// The keys of one slice.
const SLICE_KEYS: usize = 512;
/// The size of a row beside its key.
const ROW_BYTES: usize = 64;

const SHARE_MESSAGE: &str = "the coordinator of a share group also has its state; use key type 0";
const TYPE_MESSAGE: &str = "unknown type of key; allowed are 0 (group) and 1 (transaction)";
const OFFLINE_MESSAGE: &str =
    "the coordinator's partition is offline; the broker's log has the cause";
const LEADERLESS_MESSAGE: &str = "the coordinator's partition has no leader now";
const NO_TOPIC_MESSAGE: &str = "the coordinator's topic cannot be created now";

/// The topic of the coordinator for keys of this type, or why there is none.
fn topic_of(key_type: i8) -> Result<&'static InternalTopic, (ErrorCode, &'static str)> {
    match internal_topics::ALL
        .iter()
        .find(|it| it.key_type == key_type)
    {
        Some(topic) => Ok(topic),
        _ if key_type == KEY_SHARE => Err((ErrorCode::InvalidRequest, SHARE_MESSAGE)),
        _ => Err((ErrorCode::InvalidRequest, TYPE_MESSAGE)),
    }
}

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(FindCoordinatorRequest::parse)?;
    let request = arrived.request;
    if let Ok(topic) = topic_of(decoded.key_type)
        && cx.core.image.topic_by_name(topic.name).is_none()
        && let Some(permit) = decoded
            .coordinator_keys
            .iter()
            .chain((request.version < KEYS_FROM).then_some(decoded.key))
            .find_map(|key| cx.core.access(&request).to(topic.resource, key).ok())
    {
        owners.metadata.changes.create_internal_topic(
            arrived,
            encode_later,
            permit.at(Change::CreateInternalTopic(topic)),
            cx.now,
            cx.out,
        );
        return Ok(());
    }

    if decoded.coordinator_keys.len() > SLICE_KEYS {
        let keys = UnreadArray::of(decoded.coordinator_keys);
        let (key_type, bytes) = (decoded.key_type, keys.bytes() + keys.len() * ROW_BYTES);
        let rows = Box::new(ManyKeys { key_type, keys });
        cx.long_responses.begin(cx.core, request, rows, bytes);
        return Ok(());
    }
    cx.core.respond(&request, cx.out, |core, bytes| {
        encode(core, &request, &decoded, bytes)
    });
    Ok(())
}

/// The keys of a long response that have no rows yet.
struct ManyKeys {
    key_type: i8,
    keys: UnreadArray,
}

impl Rows for ManyKeys {
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let brokers = core.on_listener(request, core.brokers());
        let mut slice = Slice::default();
        while slice.rows() < SLICE_KEYS
            && let Some(key) = self.keys.pop()
        {
            let row = coordinator_of(core, core.access(request), self.key_type, key, &brokers);
            slice.push(request, &row)?;
        }
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    fn encode_blank(
        &self,
        _: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let rows = vec![Coordinator::default(); count];
        let response = FindCoordinatorResponse {
            coordinators: Array::from(&rows),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}

/// The topic exists now, or could not be created: the rows say so.
fn encode_later(to: Respond<'_>, _outcome: &ChangeOutcome) -> Encoded {
    let decoded = to.held.decode(FindCoordinatorRequest::parse);
    encode(to.core, &to.held.request, &decoded, to.bytes)
}

fn encode(
    core: &Core,
    request: &Request,
    decoded: &FindCoordinatorRequest<'_>,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let (version, access) = (request.version, core.access(request));
    let brokers = core.on_listener(request, core.brokers());
    let find = |key| coordinator_of(core, access, decoded.key_type, key, &brokers);
    if version < KEYS_FROM {
        let found = find(decoded.key);
        FindCoordinatorResponse {
            error_code: found.error_code,
            error_message: found.error_message,
            node_id: found.node_id,
            host: found.host,
            port: found.port,
            ..Default::default()
        }
        .encode(version, bytes)
    } else {
        let found: Vec<Coordinator<'_>> = decoded.coordinator_keys.iter().map(find).collect();
        FindCoordinatorResponse {
            coordinators: Array::from(&found),
            ..Default::default()
        }
        .encode(version, bytes)
    }
}

/// The broker that leads the partition of a key. Nobody may take an offline partition for an empty one.
fn leader_of(core: &Core, place: Option<(&Topic, u32)>) -> Result<i32, (ErrorCode, &'static str)> {
    let leader = match place {
        None => Err(NO_TOPIC_MESSAGE),
        Some((topic, partition)) if core.offline.has(topic.id, partition) => Err(OFFLINE_MESSAGE),
        Some((topic, partition)) => core
            .leading_broker(topic, partition)
            .ok_or(LEADERLESS_MESSAGE),
    };
    leader.map_err(|message| (ErrorCode::CoordinatorNotAvailable, message))
}

fn coordinator_of<'a>(
    core: &Core,
    access: Access<'_>,
    key_type: i8,
    key: &'a str,
    brokers: &'a [AdvertisedBroker],
) -> Coordinator<'a> {
    let found = topic_of(key_type).and_then(|topic| {
        let permit = access.to(topic.resource, key);
        permit.map_err(|code| (code, code.message()))?;
        leader_of(core, core.locate(topic, key))
    });
    let broker = found.and_then(|id| {
        let broker = brokers.iter().find(|broker| broker.id == id);
        broker.ok_or((ErrorCode::CoordinatorNotAvailable, LEADERLESS_MESSAGE))
    });
    match broker {
        Ok(broker) => Coordinator {
            key,
            node_id: broker.id,
            host: &broker.host,
            port: i32::from(broker.port),
            ..Default::default()
        },
        Err((code, message)) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: super::as_code(code),
            error_message: Some(message),
            ..Default::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use highwater_groups::OFFSETS_TOPIC;
    use highwater_wire::ApiKey;
    use highwater_wire::delete_records::{
        DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    };

    use super::*;
    use crate::testing::TestNode;

    #[test]
    fn only_groups_and_transactions_have_coordinators() {
        let refusal = |key_type| topic_of(key_type).err();
        assert_eq!(refusal(internal_topics::TRANSACTIONS.key_type), None);
        assert_eq!(refusal(internal_topics::OFFSETS.key_type), None);
        assert!(refusal(3).is_some() && refusal(KEY_SHARE).is_some());
    }

    #[test]
    fn the_first_group_makes_the_topic_of_offsets_and_nobody_deletes_its_records() {
        let mut node = TestNode::new(2, &[]);
        let keys = ["workers"];
        let request = FindCoordinatorRequest {
            key_type: internal_topics::OFFSETS.key_type,
            coordinator_keys: Array::from(&keys),
            ..Default::default()
        };
        let mut body = Vec::new();
        request.encode(4, &mut body).expect("encodes");
        let client = node.connect(1);
        node.request(1, client, ApiKey::FindCoordinator, 4, &body);
        node.settle();
        let answers = node.answers(1, client, ApiKey::FindCoordinator, 4);
        let response = FindCoordinatorResponse::parse(4, &answers[0]).expect("readable");
        let row = response.coordinators.iter().next().expect("a row");
        assert_eq!((row.error_code, row.node_id, row.key), (0, 1, "workers"));
        for core in &node.cores {
            let topic = core.host.service.core.image.topic_by_name(OFFSETS_TOPIC);
            assert_eq!(topic.expect("created").partitions, 50);
        }
        let partitions = [DeleteRecordsPartition {
            partition_index: 0,
            offset: -1,
            ..DeleteRecordsPartition::default()
        }];
        let topics = [DeleteRecordsTopic {
            name: OFFSETS_TOPIC,
            partitions: Array::from(&partitions),
        }];
        let request = DeleteRecordsRequest {
            topics: Array::from(&topics),
            timeout_ms: 1000,
        };
        let mut body = Vec::new();
        request.encode(2, &mut body).expect("encodes");
        node.request(1, client, ApiKey::DeleteRecords, 2, &body);
        node.settle();
        let answers = node.answers(1, client, ApiKey::DeleteRecords, 2);
        let response = DeleteRecordsResponse::parse(2, &answers[0]).expect("readable");
        let topic = response.topics.iter().next().expect("a topic");
        let row = topic.partitions.iter().next().expect("a row");
        assert_eq!(row.error_code, ErrorCode::PolicyViolation.code());
    }
}
