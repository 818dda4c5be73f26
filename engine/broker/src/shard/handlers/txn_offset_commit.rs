//! TxnOffsetCommit (key 28): offsets of a group that count only if a transaction commits.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::transaction::{Claim, ProducerEpoch, Protocol};
use highwater_groups::{CommitRequest, CommittedOffset, MemberIdentity};
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};

use super::offset_commit::merged;
use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::request::Arrived;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

/// The first versions that know TRANSACTION_ABORTABLE, and that add their partition.
const ABORTABLE_FROM: i16 = 4;
const V2_FROM: i16 = 5;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(TxnOffsetCommitRequest::parse)?;
    let producer = ProducerEpoch::new(decoded.producer_id, decoded.producer_epoch);
    let (mut request, mut offsets) = (ClientRequest::new(arrived.hold(), encode), Vec::new());
    let access = cx.core.access(&arrived.request);
    let permit = access
        .to(ResourceType::TransactionalId, decoded.transactional_id)
        .and_then(|_| access.to(ResourceType::Group, decoded.group_id));
    for topic in decoded.topics {
        let (entry, mut rows) = (permit.and_then(|_| access.topic(topic.name)), Vec::new());
        let origin = super::mirrors::origin(access, topic.name);
        for it in topic.partitions {
            request.refused.push(match entry {
                Err(code) => code,
                Ok(entry) if !entry.has_partition(it.partition_index) => {
                    ErrorCode::UnknownTopicOrPartition
                }
                Ok(_) if producer.id < 0 || producer.epoch < 0 => {
                    ErrorCode::InvalidProducerIdMapping
                }
                Ok(_) => {
                    rows.push(CommittedOffset {
                        partition: it.partition_index,
                        offset: it.committed_offset,
                        leader_epoch: it.committed_leader_epoch,
                        metadata: it.committed_metadata.unwrap_or_default().to_owned(),
                        origin,
                    });
                    ErrorCode::None
                }
            });
        }
        offsets.extend(
            entry
                .ok()
                .filter(|_| !rows.is_empty())
                .map(|it| (Arc::clone(&it.name), rows)),
        );
    }
    let identity = MemberIdentity {
        group: decoded.group_id.to_owned(),
        generation: decoded.generation_id,
        member: decoded.member_id.to_owned(),
        instance: decoded.group_instance_id.map(String::from),
    };
    let claim = Claim {
        transactional_id: decoded.transactional_id.into(),
        producer,
        protocol: Protocol::of(arrived.request.version, V2_FROM),
    };
    let part = (!offsets.is_empty()).then_some(ask::CommitInTransaction(
        claim,
        CommitRequest { identity, offsets },
    ));
    cx.ask(request, part);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::CommitInTransaction>) -> Encoded {
    let decoded = to.held.decode(TxnOffsetCommitRequest::parse);
    let results = replies.single().map_or(&[][..], |it| it);
    let mut codes = merged(&replies.refused, results).map(|code| match (code, to.version) {
        (ErrorCode::ProducerFenced, _) => ErrorCode::InvalidProducerEpoch,
        (ErrorCode::TransactionAbortable, ..ABORTABLE_FROM) => ErrorCode::InvalidTxnState,
        _ => code,
    });
    let rows: Vec<Vec<_>> = decoded
        .topics
        .iter()
        .map(|topic| {
            topic
                .partitions
                .iter()
                .zip(&mut codes)
                .map(|(it, code)| TxnOffsetCommitResponsePartition {
                    partition_index: it.partition_index,
                    error_code: code.code(),
                })
                .collect()
        })
        .collect();
    let topics: Vec<_> = decoded
        .topics
        .iter()
        .zip(&rows)
        .map(|(it, rows)| TxnOffsetCommitResponseTopic {
            name: it.name,
            partitions: rows.into(),
        })
        .collect();
    let response = TxnOffsetCommitResponse {
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
