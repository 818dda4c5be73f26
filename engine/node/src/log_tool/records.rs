//! The records inside a batch: unpacked, walked, and decoded where the log is one of the broker's
//! own.

use highwater_base::BatchHeader;
use highwater_base::record_batch::{ATTRIBUTE_LOG_APPEND_TIME, HEADER_BYTES};
use highwater_base::transaction::Marker;
use highwater_groups::{
    LogKey, OFFSETS_TOPIC, StoredGroup, StoredMember, StoredOffset, decode_log_key,
    describe_consumer_record,
};
use highwater_meta::METADATA_TOPIC;
use highwater_meta::record::{MetadataRecord, decode_batch};
use highwater_store::inspect::FindingKind;
use highwater_transactions::STATE_TOPIC;
use highwater_wire::compression::{Codec, decompress};
use highwater_wire::error::DecodeError;
use highwater_wire::reader::Reader;
use highwater_wire::records::{Record, RecordIterator};
use serde_json::{Value, json};

use super::line::bytes_value;

/// What one batch may unpack to.
const UNPACKED_BYTES_MAX: usize = 1 << 30;

/// Whose records a log holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// Of clients: any bytes.
    Clients,
    /// Groups and committed offsets.
    Groups,
    /// The states of transactional ids.
    Transactions,
    /// The metadata log.
    Metadata,
}

impl Content {
    /// Known by the directory that a log is in.
    pub fn of(path: &str) -> Content {
        let mut parts = path.split('/');
        if parts.clone().any(|part| part == OFFSETS_TOPIC) {
            return Content::Groups;
        }
        if parts.clone().any(|part| part == STATE_TOPIC) {
            return Content::Transactions;
        }
        match parts.any(|part| part == METADATA_TOPIC) {
            true => Content::Metadata,
            false => Content::Clients,
        }
    }
}

/// The bytes behind the batch header, unpacked.
pub(super) fn unpack(header: &BatchHeader, batch: &[u8]) -> Result<Vec<u8>, String> {
    let body = batch.get(HEADER_BYTES..).unwrap_or_default();
    let codec = Codec::from_attributes(header.attributes)
        .ok_or_else(|| format!("codec {} is unknown", header.codec()))?;
    decompress(codec, body, UNPACKED_BYTES_MAX).map_err(|error| error.to_string())
}

/// What is wrong with the records of a batch whose checksum is right: what keeps consumers from reading
/// it, or else what misleads look-ups by time.
pub(super) fn check(header: &BatchHeader, batch: &[u8]) -> Option<(FindingKind, String)> {
    let body = match unpack(header, batch) {
        Ok(body) => body,
        Err(error) => return Some((FindingKind::BatchRecords, error)),
    };
    let mut late = None;
    let records = check_records(header, &body, &mut late);
    records
        .map(|detail| (FindingKind::BatchRecords, detail))
        .or(late.map(|detail| (FindingKind::BatchTimestamp, detail)))
}

/// The first thing that keeps consumers from reading records; `late` gets the first one whose timestamp
/// is above the batch's largest.
fn check_records(header: &BatchHeader, body: &[u8], late: &mut Option<String>) -> Option<String> {
    let append_time = header.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0;
    let mut expected = header.base_offset;
    let mut walked = 0;
    for record in RecordIterator::new(header, body) {
        let record = match record {
            Ok(record) => record,
            Err(error) => return Some(format!("record {walked}: {error}")),
        };
        if record.offset < expected {
            let offset = record.offset;
            return Some(format!(
                "record {walked} has offset {offset}, below {expected}"
            ));
        }
        if record.timestamp > header.max_timestamp && !append_time {
            late.get_or_insert_with(|| {
                format!(
                    "record {walked} has timestamp {}, above the batch's largest, {}",
                    record.timestamp, header.max_timestamp
                )
            });
        }
        expected = record.offset + 1;
        walked += 1;
    }
    let mut used = Reader::new(body);
    for _ in 0..walked {
        if let Ok(length) = used.varlong("record.length") {
            let _ = used.take(usize::try_from(length).unwrap_or(0), "record");
        }
    }
    let left = used.left();
    // The smallest batches of a gap have bytes, but no space for a record.
    let is_gap = header.is_control() && header.is_imported();
    (left > 0 && !is_gap)
        .then(|| format!("{left} bytes are left after the last of {walked} records"))
}

/// The first record of a batch of the broker's own logs that the broker would not understand.
pub(super) fn check_own(content: Content, header: &BatchHeader, batch: &[u8]) -> Option<String> {
    match content {
        Content::Clients => None,
        Content::Groups | Content::Transactions if header.is_control() => None,
        Content::Metadata => decode_batch(header, batch)
            .err()
            .map(|error| error.to_string()),
        Content::Groups | Content::Transactions => {
            let decode = if content == Content::Groups {
                group_record
            } else {
                transaction_record
            };
            let body = unpack(header, batch).ok()?;
            let mut records = RecordIterator::new(header, &body).flatten();
            records.find_map(|record| match decode(&record) {
                Ok(_) => None,
                Err(error) => Some(format!("offset {}: {error}", record.offset)),
            })
        }
    }
}

/// A record of the broker's own logs, decoded; null for records of clients.
pub(super) fn explain(
    content: Content,
    header: &BatchHeader,
    batch: &[u8],
    number: usize,
    record: &Record<'_>,
) -> Value {
    match content {
        _ if let Some(marker) = Marker::parse(header, batch) => json!({
            "kind": "marker",
            "outcome": format!("{:?}", marker.outcome).to_lowercase(),
            "coordinator_epoch": marker.coordinator_epoch,
        }),
        Content::Transactions => {
            transaction_record(record).unwrap_or_else(|error| json!({ "error": error }))
        }
        Content::Clients => Value::Null,
        Content::Groups => group_record(record).unwrap_or_else(|error| json!({ "error": error })),
        Content::Metadata => match decode_batch(header, batch) {
            Ok(records) => records.get(number).map_or(Value::Null, metadata_record),
            Err(error) => json!({ "error": error.to_string() }),
        },
    }
}

fn group_record(record: &Record<'_>) -> Result<Value, String> {
    let key = record.key.ok_or("the record has no key")?;
    let undecodable = |what: &str, error: DecodeError| format!("{what}: {error}");
    match decode_log_key(key).map_err(|error| undecodable("key", error))? {
        LogKey::Consumer {
            kind,
            group,
            member,
        } => {
            let value = record
                .value
                .map(|it| describe_consumer_record(kind, it))
                .transpose()
                .map_err(|error| error.to_string())?;
            Ok(json!({
                "kind": "consumer_group",
                "key": kind,
                "group": group,
                "member": member,
                "value": value,
            }))
        }
        LogKey::Other(version) => Ok(json!({ "kind": "other", "key_version": version })),
        LogKey::Offset {
            group,
            topic,
            partition,
        } => {
            let stored = record.value.map(StoredOffset::decode).transpose();
            let stored = stored.map_err(|error| undecodable("value", error))?;
            Ok(json!({
                "kind": "offset",
                "group": group,
                "topic": topic,
                "partition": partition,
                "value": stored.map(|stored| committed(&stored)),
            }))
        }
        LogKey::Group { group } => {
            let stored = record.value.map(StoredGroup::decode).transpose();
            let stored = stored.map_err(|error| undecodable("value", error))?;
            Ok(json!({
                "kind": "group",
                "group": group,
                "value": stored.map(|stored| group_value(&stored)),
            }))
        }
    }
}

fn committed(stored: &StoredOffset) -> Value {
    json!({
        "offset": stored.offset,
        "leader_epoch": stored.leader_epoch,
        "metadata": *stored.metadata,
        "commit_timestamp": stored.commit_timestamp,
        "expire_timestamp": stored.expire_timestamp,
    })
}

fn group_value(stored: &StoredGroup) -> Value {
    json!({
        "protocol_type": stored.protocol_type,
        "generation": stored.generation,
        "protocol": stored.protocol,
        "leader": stored.leader,
        "state_timestamp": stored.state_timestamp,
        "members": stored.members.iter().map(member).collect::<Vec<_>>(),
    })
}

fn member(stored: &StoredMember) -> Value {
    json!({
        "member_id": stored.member,
        "group_instance_id": stored.instance,
        "client_id": stored.client_id,
        "client_host": stored.client_host,
        "rebalance_timeout_ms": stored.rebalance_timeout_ms,
        "session_timeout_ms": stored.session_timeout_ms,
        "subscription": bytes_value(&stored.subscription),
        "assignment": bytes_value(&stored.assignment),
    })
}

/// A topic's id as paths have it.
fn id(bytes: &[u8; 16]) -> String {
    highwater_base::TopicId(*bytes).to_string()
}

fn metadata_record(record: &MetadataRecord) -> Value {
    match record {
        MetadataRecord::Topic {
            topic_id,
            name,
            partitions,
            core_slot_base,
            config,
        } => json!({
            "kind": "topic",
            "topic": name,
            "topic_id": id(topic_id),
            "partitions": partitions,
            "core_slot_base": core_slot_base,
            "config": config,
        }),
        MetadataRecord::Partitions { topic_id, total } => {
            json!({ "kind": "partitions", "topic_id": id(topic_id), "total": total })
        }
        MetadataRecord::TopicDeleted { topic_id } => {
            json!({ "kind": "topic_deleted", "topic_id": id(topic_id) })
        }
        MetadataRecord::TopicConfig { topic_id, config } => {
            json!({ "kind": "topic_config", "topic_id": id(topic_id), "config": config })
        }
        MetadataRecord::ProducerIds { next } => json!({ "kind": "producer_ids", "next": next }),
        MetadataRecord::Acl { .. }
        | MetadataRecord::Credential { .. }
        | MetadataRecord::UsersNoted { .. }
        | MetadataRecord::Quota { .. }
        | MetadataRecord::Membership { .. } => super::security_records::explain(record),
        MetadataRecord::SnapshotBegin => json!({ "kind": "snapshot_begin" }),
        MetadataRecord::WrittenAt { offset } => json!({ "kind": "written_at", "offset": offset }),
        MetadataRecord::SnapshotEnd => json!({ "kind": "snapshot_end" }),
        MetadataRecord::Delegation(it) => json!({ "kind": "owner", "record": format!("{it:?}") }),
        MetadataRecord::Mirror(it) => json!({ "kind": "mirror", "record": format!("{it:?}") }),
        MetadataRecord::Tier(it) => json!({ "kind": "tier", "record": format!("{it:?}") }),
        MetadataRecord::GroupConfig { group, config } => {
            json!({ "kind": "group_config", "group": group, "config": config })
        }
        MetadataRecord::BrokerConfig { node_id, config } => {
            json!({ "kind": "broker_config", "node_id": node_id, "config": config })
        }
        MetadataRecord::Replicas { .. }
        | MetadataRecord::Coordinator { .. }
        | MetadataRecord::NodeRegistered(_)
        | MetadataRecord::LeaderElected { .. }
        | MetadataRecord::LeaderElectedAmong(_)
        | MetadataRecord::VotersChanged { .. }
        | MetadataRecord::HandedOver { .. }
        | MetadataRecord::NodeRemoved { .. }
        | MetadataRecord::VersionFinalized { .. }
        | MetadataRecord::LeaderElectedUncleanly(_)
        | MetadataRecord::UncleanEpoch { .. }
        | MetadataRecord::BalancedByDefault
        | MetadataRecord::HealedByDefault
        | MetadataRecord::PlacementNoted { .. }
        | MetadataRecord::NodeAdmitted { .. }
        | MetadataRecord::Reassigned { .. }
        | MetadataRecord::VotersAre(_)
        | MetadataRecord::RecordsDeleted { .. } => cluster_record(record),
    }
}

/// The same of records that only clusters of several nodes have.
fn cluster_record(record: &MetadataRecord) -> Value {
    match record {
        MetadataRecord::Replicas {
            topic_id,
            first,
            min_insync,
            partitions,
        } => {
            let placed = partitions.iter();
            let placed = placed.map(|it| json!({ "nodes": *it.nodes, "core_slot": it.core_slot }));
            json!({
                "kind": "replicas",
                "topic_id": id(topic_id),
                "first": first,
                "min_insync": min_insync,
                "partitions": placed.collect::<Vec<Value>>(),
            })
        }
        MetadataRecord::Coordinator { node_id, term } => {
            json!({ "kind": "coordinator", "node_id": node_id, "term": term })
        }
        MetadataRecord::NodeRegistered(node) => json!({
            "kind": "node_registered",
            "node_id": node.node_id,
            "disk_id": id(&node.disk_id),
            "starts": node.starts,
            "cores": node.cores,
            "rack": node.rack,
            "address": node.address,
            "client_host": node.client_host,
            "client_port": node.client_port,
            "replaces": node.replaces,
        }),
        MetadataRecord::LeaderElected {
            topic_id,
            partition,
            epoch,
            leader,
            leader_registration,
            fenced,
        } => json!({
            "kind": "leader_elected",
            "topic_id": id(topic_id),
            "partition": partition,
            "epoch": epoch,
            "leader": leader,
            "leader_registration": leader_registration,
            "fenced": fenced.iter().map(|it| it.node_id).collect::<Vec<i32>>(),
        }),
        MetadataRecord::RecordsDeleted {
            topic_id,
            partition,
            before,
        } => json!({
            "kind": "records_deleted",
            "topic_id": id(topic_id),
            "partition": partition,
            "before": before,
        }),
        _ => voters_record(record),
    }
}

/// The same of those about the voters of a partition.
fn voters_record(record: &MetadataRecord) -> Value {
    match record {
        MetadataRecord::LeaderElectedAmong(election) => json!({
            "kind": "leader_elected",
            "topic_id": id(&election.topic_id),
            "partition": election.partition,
            "epoch": election.epoch,
            "version": election.version,
            "leader": election.leader.node_id,
            "leader_registration": election.leader.registration,
            "fenced": election.fenced.iter().map(|it| it.node_id).collect::<Vec<i32>>(),
        }),
        MetadataRecord::VotersChanged {
            topic_id,
            partition,
            epoch,
            version,
            voters,
            commit_size,
        } => json!({
            "kind": "voters_changed",
            "topic_id": id(topic_id),
            "partition": partition,
            "epoch": epoch,
            "version": version,
            "voters": voters,
            "commit_size": commit_size,
        }),
        MetadataRecord::NodeRemoved {
            node_id,
            registration,
        } => json!({
            "kind": "node_removed",
            "node_id": node_id,
            "registration": registration,
        }),
        MetadataRecord::HandedOver {
            topic_id,
            partition,
            epoch,
        } => json!({
            "kind": "handed_over",
            "topic_id": id(topic_id),
            "partition": partition,
            "epoch": epoch,
        }),
        MetadataRecord::Reassigned {
            topic_id,
            partition,
            nodes,
        } => json!({
            "kind": "reassigned",
            "topic_id": id(topic_id),
            "partition": partition,
            "nodes": nodes,
        }),
        MetadataRecord::VotersAre(known) => json!({
            "kind": "voters_are",
            "topic_id": id(&known.topic_id),
            "partition": known.partition,
            "version": known.version,
            "voters": known.voters,
            "commit_size": known.commit_size,
            "nodes": known.nodes,
            "former": known.former,
        }),
        _ => version_3_record(record),
    }
}

/// The same of those that came with version 3 of a cluster.
fn version_3_record(record: &MetadataRecord) -> Value {
    match record {
        MetadataRecord::VersionFinalized { version } => {
            json!({ "kind": "version_finalized", "version": version })
        }
        MetadataRecord::LeaderElectedUncleanly(election) => json!({
            "kind": "leader_elected_uncleanly",
            "topic_id": id(&election.topic_id),
            "partition": election.partition,
            "epoch": election.epoch,
            "version": election.version,
            "leader": election.leader.node_id,
            "leader_registration": election.leader.registration,
            "end": election.end,
        }),
        MetadataRecord::UncleanEpoch {
            topic_id,
            partition,
            epoch,
        } => json!({
            "kind": "unclean_epoch",
            "topic_id": id(topic_id),
            "partition": partition,
            "epoch": epoch,
        }),
        _ => balancing_record(record),
    }
}

fn balancing_record(record: &MetadataRecord) -> Value {
    match record {
        MetadataRecord::BalancedByDefault => json!({ "kind": "balanced_by_default" }),
        MetadataRecord::HealedByDefault => json!({ "kind": "healed_by_default" }),
        MetadataRecord::PlacementNoted {
            topic_id,
            partition,
            is_pinned,
            is_automatic,
            restores,
        } => json!({
            "kind": "placement_noted",
            "topic_id": id(topic_id),
            "partition": partition,
            "is_pinned": is_pinned,
            "is_automatic": is_automatic,
            "restores": restores,
        }),
        MetadataRecord::NodeAdmitted {
            node_id,
            disk_id,
            address,
        } => json!({
            "kind": "node_admitted", "node_id": node_id, "disk_id": id(disk_id), "address": address,
        }),
        _ => Value::Null,
    }
}

fn transaction_record(record: &Record<'_>) -> Result<Value, String> {
    let id = highwater_transactions::decode_key(record.key.unwrap_or_default())
        .map_err(|error| error.to_string())?;
    let value = record
        .value
        .map(highwater_transactions::Record::decode)
        .transpose()
        .map_err(|error| error.to_string())?;
    let value = value.map(|it| {
        let partitions = it
            .partitions
            .iter()
            .map(|((topic, _), numbers)| (topic.to_string(), json!(numbers)));
        json!({
            "state": it.state.name(),
            "producer_id": it.producer.id,
            "producer_epoch": it.producer.epoch,
            "timeout_ms": it.timeout_ms,
            "started_ms": it.started_ms,
            "partitions": Value::Object(partitions.collect()),
        })
    });
    Ok(json!({ "kind": "transaction", "transactional_id": id, "value": value }))
}
