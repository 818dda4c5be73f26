//! The request that asks one broker what a change would delete.

use std::collections::BTreeMap;

use highwater_client::calls::{AnswerError, Call};
use highwater_client::{ClientError, ErrorCode};
use highwater_wire::preview_action::{
    BROKER_SETTINGS, DELETE_RECORDS, DELETE_TOPIC, TOPIC_SETTINGS,
};
use highwater_wire::preview_deletion::{
    PreviewDeletionRequest, PreviewDeletionResponse, PreviewedPartition, ProposedPartition,
    ProposedSetting,
};
use highwater_wire::{ApiKey, Array, EncodeError};
use serde::{Deserialize, Serialize};

use super::Proposal;
use super::forecast::{Count, Forecast, PartitionForecast, Retry};

/// The response counts the partitions that the broker leads, and says whom to ask for the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PreviewDeletion {
    pub(super) proposal: Proposal,
    /// `None` asks for all partitions that the proposal affects.
    pub(super) only: Option<Vec<(String, i32)>>,
}

impl PreviewDeletion {
    fn partitions(&self) -> Option<Vec<ProposedPartition<'_>>> {
        let mut wanted = self
            .only
            .as_ref()
            .map(|only| Vec::from_iter(only.iter().map(|(topic, partition)| (topic, *partition))));
        let mut offsets = BTreeMap::new();
        if let Proposal::DeleteRecords { topic, before } = &self.proposal {
            offsets.extend(before.iter().copied());
            wanted.get_or_insert_with(|| {
                offsets
                    .keys()
                    .map(|partition| (topic, *partition))
                    .collect()
            });
        }

        let rows = wanted?
            .into_iter()
            .map(|(topic, partition_index)| ProposedPartition {
                topic,
                partition_index,
                before: offsets.get(&partition_index).copied().unwrap_or(-1),
            });
        Some(rows.collect())
    }
}

impl Call for PreviewDeletion {
    const API: ApiKey = ApiKey::PreviewDeletion;
    type Answer = Forecast;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let (action, name) = match &self.proposal {
            Proposal::TopicSettings { topic, .. } => (TOPIC_SETTINGS, topic.clone()),
            Proposal::BrokerSettings { broker, .. } => (
                BROKER_SETTINGS,
                broker.map(|id| id.to_string()).unwrap_or_default(),
            ),
            Proposal::DeleteTopic { topic } => (DELETE_TOPIC, topic.clone()),
            Proposal::DeleteRecords { topic, .. } => (DELETE_RECORDS, topic.clone()),
        };
        let settings = self.proposal.settings().into_iter().flatten();
        let settings = Vec::from_iter(settings.map(|(key, value)| ProposedSetting {
            key,
            value: value.as_deref(),
        }));
        let partitions = self.partitions();

        PreviewDeletionRequest {
            action,
            name: &name,
            settings: Array::from(&settings),
            partitions: partitions.as_ref().map(Array::from),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Forecast, AnswerError> {
        let response = PreviewDeletionResponse::parse(version, body)?;
        ClientError::check("the preview", response.error_code, response.error_message)?;
        Ok(Forecast {
            partitions: response.partitions.iter().map(partition_of).collect(),
            rejection: response.rejection.map(String::from),
            uncounted: response.uncounted.map(String::from),
            at_ms: response.now_ms,
            undo_hours: u64::try_from(response.undo_hours).ok(),
            is_quarantined: response.is_quarantined,
        })
    }
}

fn partition_of(row: PreviewedPartition<'_>) -> PartitionForecast {
    let code = ErrorCode::from_code(row.error_code).unwrap_or(ErrorCode::UnknownServerError);
    let (problem, retry) = match code {
        ErrorCode::None if [0, row.start, row.restorable_end, row.new_start].is_sorted() => {
            (None, None)
        }
        ErrorCode::None => (Some("the broker has sent invalid offsets"), None),
        ErrorCode::NotLeaderOrFollower => (
            Some("it has no leader"),
            (row.leader_id >= 0).then_some(Retry::At(row.leader_id)),
        ),
        ErrorCode::OffsetNotAvailable | ErrorCode::LeaderNotAvailable => (
            Some("its leader is not ready, or cannot read the bucket"),
            Some(Retry::Later),
        ),
        _ => (Some(code.message()), None),
    };
    let count = Count {
        start: row.start,
        new_start: row.new_start,
        restorable_end: row.restorable_end,
        is_upper_bound: row.is_upper_bound,
    };
    PartitionForecast {
        topic: row.topic.to_owned(),
        partition: row.partition_index,
        count: problem.map_or(Ok(count), |why| Err(why.to_owned())),
        retry,
    }
}
