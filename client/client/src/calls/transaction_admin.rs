//! Looking at transactions, and aborting one that hangs (KIP-664).

use highwater_wire::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, TopicRequest,
};
use highwater_wire::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use highwater_wire::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
use highwater_wire::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::transactions::subject;
use super::{AnswerError, Call, ProducerIdentity};
use crate::error::ClientError;
use crate::group::TopicPartition;

/// The transactional ids of one broker, of the given states or of all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListTransactions {
    pub states: Vec<String>,
}

/// A row of [`ListTransactions`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedTransaction {
    pub id: String,
    pub producer_id: i64,
    pub state: String,
}

impl Call for ListTransactions {
    const API: ApiKey = ApiKey::ListTransactions;
    type Answer = Vec<ListedTransaction>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let states = Vec::from_iter(self.states.iter().map(String::as_str));
        ListTransactionsRequest {
            state_filters: Array::from(&states),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = ListTransactionsResponse::parse(version, body)?;
        ClientError::check("the list of transactions", response.error_code, None)?;
        Ok(response
            .transaction_states
            .iter()
            .map(|it| ListedTransaction {
                id: it.transactional_id.to_owned(),
                producer_id: it.producer_id,
                state: it.transaction_state.to_owned(),
            })
            .collect())
    }
}

/// One transactional id, from its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeTransaction {
    pub id: String,
}

/// The answer to [`DescribeTransaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DescribedTransaction {
    pub state: String,
    pub producer: ProducerIdentity,
    pub timeout_ms: i32,
    /// When its last transaction began, in milliseconds since 1970.
    pub started_ms: Option<i64>,
    pub partitions: Vec<TopicPartition>,
}

impl Call for DescribeTransaction {
    const API: ApiKey = ApiKey::DescribeTransactions;
    type Answer = DescribedTransaction;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeTransactionsRequest {
            transactional_ids: Array::from(&[self.id.as_str()]),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeTransactionsResponse::parse(version, body)?;
        let it = response
            .transaction_states
            .iter()
            .next()
            .ok_or_else(|| AnswerError::Missing(subject(&self.id)))?;
        ClientError::check(&subject(&self.id), it.error_code, None)?;
        Ok(DescribedTransaction {
            state: it.transaction_state.to_owned(),
            producer: ProducerIdentity {
                id: it.producer_id,
                epoch: it.producer_epoch,
            },
            timeout_ms: it.transaction_timeout_ms,
            started_ms: Some(it.transaction_start_time_ms).filter(|ms| *ms >= 0),
            partitions: it
                .topics
                .iter()
                .flat_map(|it| {
                    it.partitions
                        .iter()
                        .map(move |number| TopicPartition::new(it.topic, number))
                })
                .collect(),
        })
    }
}

/// The producers that a partition remembers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeProducers {
    pub partition: TopicPartition,
}

/// A row of [`DescribeProducers`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActiveProducer {
    pub producer: ProducerIdentity,
    pub last_timestamp_ms: i64,
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub open_from: Option<i64>,
}

impl Call for DescribeProducers {
    const API: ApiKey = ApiKey::DescribeProducers;
    type Answer = Vec<ActiveProducer>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeProducersRequest {
            topics: Array::from(&[TopicRequest {
                name: &self.partition.topic,
                partition_indexes: Array::from(&[self.partition.partition]),
            }]),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeProducersResponse::parse(version, body)?;
        let row = response
            .topics
            .iter()
            .flat_map(|it| it.partitions)
            .next()
            .ok_or_else(|| AnswerError::Missing(self.partition.to_string()))?;
        ClientError::check(
            &self.partition.to_string(),
            row.error_code,
            row.error_message,
        )?;
        Ok(row
            .active_producers
            .iter()
            .map(|it| ActiveProducer {
                producer: ProducerIdentity {
                    id: it.producer_id,
                    epoch: it.producer_epoch as i16,
                },
                last_timestamp_ms: it.last_timestamp,
                coordinator_epoch: it.coordinator_epoch,
                open_from: Some(it.current_txn_start_offset).filter(|offset| *offset >= 0),
            })
            .collect())
    }
}

/// Aborts an open transaction in one partition, whatever its coordinator decides for the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbortInPartition {
    pub partition: TopicPartition,
    pub open: ActiveProducer,
}

impl Call for AbortInPartition {
    const API: ApiKey = ApiKey::WriteTxnMarkers;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let numbers = [self.partition.partition];
        let topics = [WritableTxnMarkerTopic {
            name: &self.partition.topic,
            partition_indexes: Array::from(&numbers),
        }];
        let markers = [WritableTxnMarker {
            producer_id: self.open.producer.id,
            producer_epoch: self.open.producer.epoch,
            transaction_result: false,
            topics: Array::from(&topics),
            coordinator_epoch: self.open.coordinator_epoch,
        }];
        WriteTxnMarkersRequest {
            markers: Array::from(&markers),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = WriteTxnMarkersResponse::parse(version, body)?;
        let row = response
            .markers
            .iter()
            .flat_map(|it| it.topics)
            .flat_map(|it| it.partitions)
            .next()
            .ok_or_else(|| AnswerError::Missing(self.partition.to_string()))?;
        Ok(ClientError::check(
            &self.partition.to_string(),
            row.error_code,
            None,
        )?)
    }
}
