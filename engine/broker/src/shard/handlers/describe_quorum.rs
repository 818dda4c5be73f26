//! DescribeQuorum (key 55): who keeps the metadata log, and how far each node has it (KIP-595, KIP-836,
//! KIP-853). Only the controller knows. With a tagged field of Highwater's, it reports its balancer
//! instead.

use highwater_base::{ErrorCode, TopicId};
use highwater_meta::METADATA_TOPIC;
use highwater_meta::change::{Change, ChangeOutcome, Changed, MetadataQuorum, QuorumMember};
use highwater_wire::Array;
use highwater_wire::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, QuorumElection, QuorumListener, QuorumNode,
    QuorumObserver, QuorumPartition, QuorumReplica, QuorumTopic,
};

use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::request::Arrived;

/// What Kafka's tools call the way to whoever keeps the metadata.
const LISTENER: &str = "CONTROLLER";
/// For a time that is not known.
const UNKNOWN: i64 = -1;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeQuorumRequest::parse)?;
    let mut wanted = decoded.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(move |partition| (topic.topic_name, partition.partition_index))
    });
    if !wanted.all(|partition| partition == (METADATA_TOPIC, 0)) {
        let request = arrived.request;
        cx.core.respond(&request, cx.out, |_, bytes| {
            let message = format!("only partition 0 of {METADATA_TOPIC} has a quorum of its own");
            refuse(ErrorCode::InvalidRequest, &message, request.version, bytes)
        });
        return Ok(());
    }

    let query = Some(decoded.balancer_query).filter(|query| !query.is_empty());
    let change = match query.map(serde_json::from_str) {
        Some(Ok(page)) if cx.core.cluster.is_some() => Change::DescribeBalancer { page },
        // A standalone node has no balancer.
        Some(Ok(_)) | None => Change::DescribeQuorum,
        Some(Err(error)) => {
            let request = arrived.request;
            cx.core.respond(&request, cx.out, |_, bytes| {
                let message = format!(
                    "balancer_query cannot be decoded at column {}; allowed are null and [TOPIC, INDEX]",
                    error.column()
                );
                refuse(ErrorCode::InvalidRequest, &message, request.version, bytes)
            });
            return Ok(());
        }
    };
    owners.request_change(cx, arrived, encode, change, None);
    Ok(())
}

fn refuse(code: ErrorCode, message: &str, version: i16, bytes: &mut Vec<u8>) -> Encoded {
    let response = DescribeQuorumResponse {
        error_code: as_code(code),
        error_message: Some(message),
        ..Default::default()
    };
    response.encode(version, bytes)
}

fn encode(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let version = to.version;
    match outcome.first() {
        Some(Ok(Changed::Quorum(quorum))) => encode_quorum(quorum, version, to.bytes),
        Some(Ok(Changed::Balancer(report))) => {
            let balancer_report = &serde_json::to_vec(report).expect("a report is data");
            DescribeQuorumResponse {
                balancer_report,
                ..Default::default()
            }
            .encode(version, to.bytes)
        }
        Some(Err(error)) => refuse(error.code, &error.message, version, to.bytes),
        Some(Ok(_)) | None => refuse(
            ErrorCode::UnknownServerError,
            "the controller sent an unexpected response",
            version,
            to.bytes,
        ),
    }
}

/// Where the voters listen for other nodes.
fn listeners(quorum: &MetadataQuorum) -> Vec<(i32, [QuorumListener<'_>; 1])> {
    let voters = quorum.members.iter().filter(|member| member.votes);
    voters
        .filter_map(|member| {
            let (host, port) = member.address.as_ref()?;
            let (name, port) = (LISTENER, *port);
            Some((member.node, [QuorumListener { name, host, port }]))
        })
        .collect()
}

fn elections_in_doubt(quorum: &MetadataQuorum) -> Vec<QuorumElection<'_>> {
    let elections = quorum.elections_in_doubt.iter();
    elections
        .map(|it| QuorumElection {
            elected_topic: &it.topic,
            elected_partition: it.partition,
            elected_epoch: it.epoch,
            elected_at_ms: it.at_ms,
            absent_voters: Array::from(&it.absent),
        })
        .collect()
}

fn encode_quorum(quorum: &MetadataQuorum, version: i16, bytes: &mut Vec<u8>) -> Encoded {
    let at_ms = |known: bool| if known { quorum.at_ms } else { UNKNOWN };
    // When it was heard last, and when it had everything. The leader is not heard.
    let times = |member: &QuorumMember| {
        let is_heard = member.log_end >= 0 && member.node != quorum.leader;
        (at_ms(is_heard), at_ms(member.log_end == quorum.log_end))
    };
    let (mut voters, mut observers) = (Vec::new(), Vec::new());
    for member in &quorum.members {
        let (heard_ms, caught_up_ms) = times(member);
        match member.votes {
            true => voters.push(QuorumReplica {
                replica_id: member.node,
                replica_directory_id: TopicId(member.disk),
                log_end_offset: member.log_end,
                last_fetch_timestamp: heard_ms,
                last_caught_up_timestamp: caught_up_ms,
            }),
            false => observers.push(QuorumObserver {
                replica_id: member.node,
                replica_directory_id: TopicId(member.disk),
                log_end_offset: member.log_end,
                last_fetch_timestamp: heard_ms,
                last_caught_up_timestamp: caught_up_ms,
            }),
        }
    }
    let listeners = listeners(quorum);
    let nodes: Vec<QuorumNode<'_>> = listeners
        .iter()
        .map(|(node_id, listener)| QuorumNode {
            node_id: *node_id,
            listeners: Array::from(listener),
        })
        .collect();
    let partitions = [QuorumPartition {
        partition_index: 0,
        leader_id: quorum.leader,
        leader_epoch: quorum.epoch,
        high_watermark: quorum.high_watermark,
        current_voters: Array::from(&voters),
        observers: Array::from(&observers),
        ..Default::default()
    }];
    let topics = [QuorumTopic {
        topic_name: METADATA_TOPIC,
        partitions: Array::from(&partitions),
    }];
    let elections = elections_in_doubt(quorum);
    let response = DescribeQuorumResponse {
        topics: Array::from(&topics),
        elections_in_doubt: Array::from(&elections),
        nodes: Array::from(&nodes),
        ..Default::default()
    };
    response.encode(version, bytes)
}
