//! The requests of a transactional producer (KIP-98, KIP-890).

use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_base::transaction::Outcome;
use highwater_wire::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use highwater_wire::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use highwater_wire::end_txn::{EndTxnRequest, EndTxnResponse};
use highwater_wire::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use highwater_wire::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::group_membership::{decode_find, encode_find};
use super::group_offsets::by_topic;
use super::{AnswerError, Call, Coordinator, OffsetCommit, ProducerIdentity};
use crate::error::ClientError;
use crate::group::TopicPartition;

const KEY_TYPE_TRANSACTION: i8 = 1;

pub(super) fn subject(id: &str) -> String {
    format!("transactional id {id:?}")
}

/// A transactional id with its current producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionWriter {
    pub id: String,
    pub producer: ProducerIdentity,
}

impl TransactionWriter {
    /// The first error that is not just the consequence of another.
    fn check(&self, codes: impl IntoIterator<Item = i16>) -> Result<(), AnswerError> {
        let worst = codes
            .into_iter()
            .filter(|it| *it != 0)
            .min_by_key(|it| *it == ErrorCode::OperationNotAttempted.code());
        Ok(ClientError::check(
            &subject(&self.id),
            worst.unwrap_or(0),
            None,
        )?)
    }
}

/// [`EndTransaction`] or [`CommitInTransaction`] in the first version of the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InFirstVersion<C>(pub C);

impl<C: Call> Call for InFirstVersion<C> {
    const API: ApiKey = C::API;
    const VERSION_MAX: i16 = 4;
    type Answer = C::Answer;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.0.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<C::Answer, AnswerError> {
        self.0.decode(version, body)
    }
}

/// Which broker coordinates a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FindTransactionCoordinator {
    pub id: String,
}

impl Call for FindTransactionCoordinator {
    const API: ApiKey = ApiKey::FindCoordinator;
    type Answer = Coordinator;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encode_find(&self.id, KEY_TYPE_TRANSACTION, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Coordinator, AnswerError> {
        decode_find(&self.id, subject(&self.id), version, body)
    }
}

/// Fences earlier producers of a transactional id, and aborts their transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitTransactions {
    pub id: String,
    pub timeout_ms: i32,
    /// A running producer that wants a new epoch, unless it is fenced itself (KIP-360).
    pub resumes: Option<ProducerIdentity>,
}

impl Call for InitTransactions {
    const API: ApiKey = ApiKey::InitProducerId;
    type Answer = ProducerIdentity;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        InitProducerIdRequest {
            transactional_id: Some(&self.id),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: self.resumes.map_or(-1, |it| it.id),
            producer_epoch: self.resumes.map_or(-1, |it| it.epoch),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = InitProducerIdResponse::parse(version, body)?;
        let is_too_long = response.error_code == crate::ErrorCode::InvalidTransactionTimeout.code();
        let remedy = "allowed is 1 to the broker's transaction.max.timeout.ms";
        let detail = is_too_long.then(|| format!("it is {} ms; {remedy}", self.timeout_ms));
        ClientError::check(&subject(&self.id), response.error_code, detail.as_deref())?;
        Ok(ProducerIdentity {
            id: response.producer_id,
            epoch: response.producer_epoch,
        })
    }
}

/// In the first version of the protocol: adds partitions before they are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddPartitions {
    pub writer: TransactionWriter,
    pub partitions: Vec<TopicPartition>,
}

impl Call for AddPartitions {
    const API: ApiKey = ApiKey::AddPartitionsToTxn;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let lists = by_topic(self.partitions.iter());
        let topics = Vec::from_iter(lists.iter().map(|(name, it)| AddPartitionsToTxnTopic {
            name,
            partitions: it.into(),
        }));
        AddPartitionsToTxnRequest {
            transactional_id: &self.writer.id,
            producer_id: self.writer.producer.id,
            producer_epoch: self.writer.producer.epoch,
            topics: Array::from(&topics),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = AddPartitionsToTxnResponse::parse(version, body)?;
        self.writer.check(
            response
                .results_by_topic
                .iter()
                .flat_map(|it| it.results_by_partition)
                .map(|it| it.partition_error_code),
        )
    }
}

/// The same for the offsets of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddOffsets {
    pub writer: TransactionWriter,
    pub group: String,
}

impl Call for AddOffsets {
    const API: ApiKey = ApiKey::AddOffsetsToTxn;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        AddOffsetsToTxnRequest {
            transactional_id: &self.writer.id,
            producer_id: self.writer.producer.id,
            producer_epoch: self.writer.producer.epoch,
            group_id: &self.group,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = AddOffsetsToTxnResponse::parse(version, body)?;
        self.writer.check([response.error_code])
    }
}

/// To the group's coordinator: offsets that count if the transaction commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitInTransaction {
    pub writer: TransactionWriter,
    pub commit: OffsetCommit,
}

impl Call for CommitInTransaction {
    const API: ApiKey = ApiKey::TxnOffsetCommit;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let (commit, mut rows) = (&self.commit, BTreeMap::<&str, Vec<_>>::new());
        for (at, it) in &commit.offsets {
            rows.entry(&at.topic)
                .or_default()
                .push(TxnOffsetCommitRequestPartition {
                    partition_index: at.partition,
                    committed_offset: it.offset,
                    committed_leader_epoch: it.leader_epoch,
                    committed_metadata: it.metadata.as_deref(),
                });
        }
        let topics = Vec::from_iter(rows.iter().map(|(name, it)| TxnOffsetCommitRequestTopic {
            name,
            partitions: it.into(),
        }));
        TxnOffsetCommitRequest {
            transactional_id: &self.writer.id,
            producer_id: self.writer.producer.id,
            producer_epoch: self.writer.producer.epoch,
            group_id: &commit.group,
            generation_id: commit.generation,
            member_id: &commit.member_id,
            group_instance_id: commit.instance_id.as_deref(),
            topics: Array::from(&topics),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = TxnOffsetCommitResponse::parse(version, body)?;
        self.writer.check(
            response
                .topics
                .iter()
                .flat_map(|it| it.partitions)
                .map(|it| it.error_code),
        )
    }
}

/// Commits or aborts. The answer is the producer of the next transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndTransaction {
    pub writer: TransactionWriter,
    pub outcome: Outcome,
}

impl Call for EndTransaction {
    const API: ApiKey = ApiKey::EndTxn;
    type Answer = ProducerIdentity;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        EndTxnRequest {
            transactional_id: &self.writer.id,
            producer_id: self.writer.producer.id,
            producer_epoch: self.writer.producer.epoch,
            committed: self.outcome == Outcome::Commit,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = EndTxnResponse::parse(version, body)?;
        self.writer.check([response.error_code])?;
        Ok(match response.producer_id {
            ..0 => self.writer.producer,
            id => ProducerIdentity {
                id,
                epoch: response.producer_epoch,
            },
        })
    }
}
