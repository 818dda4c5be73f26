//! The requests that only a restore makes.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::TopicId;
use highwater_client::calls::{
    AlterConfig, AlterConfigs, AnswerError, Call, ConfigOperation, ConfigResource, Target,
};
use highwater_client::{ClientError, ErrorKind};
use highwater_meta::change::{NewTopic, RestoreStep};
use highwater_meta::config::broker::Pairs;
use highwater_meta::image::tiers::ENABLE;
use highwater_wire::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use highwater_wire::inspect_restore::{InspectRestoreRequest, InspectRestoreResponse};
use highwater_wire::produce::{PartitionProduceData, ProduceRequest, ProduceResponse};
use highwater_wire::{ApiKey, Array, EncodeError, produce_request};

/// The request names no topic, so a broker that does not know the tag changes nothing.
pub(crate) struct Step(pub RestoreStep);

impl Call for Step {
    const API: ApiKey = ApiKey::CreateTopics;

    type Answer = TopicId;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let step = serde_json::to_vec(&self.0).expect("it has no map");
        CreateTopicsRequest {
            restore: Some(&step),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<TopicId, AnswerError> {
        let row = CreateTopicsResponse::parse(version, body)?
            .topics
            .iter()
            .next();
        let row = row.ok_or(ClientError::Usage(
            "this broker cannot restore; update it".into(),
        ))?;
        ClientError::check("the restore", row.error_code, row.error_message)?;
        Ok(row.topic_id)
    }
}

/// Asks a cluster what would keep it from restoring the topics with these names.
pub(crate) struct InspectRestore<'a>(pub Vec<&'a str>);

/// The cluster into which a restore goes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Destination {
    /// Why it cannot become the owner of a bucket.
    pub obstacle: Option<String>,
    /// Its `delete_retention_hours`, in milliseconds.
    pub keep_ms: i64,
    /// Empty on a standalone node.
    pub nodes: Vec<i32>,
    /// The topics that exist, each with the source from which a restore has created it, or "".
    pub sources: BTreeMap<String, String>,
    pub deleted: BTreeSet<String>,
    /// The settings that the responding node omits; `None` from a node of release 0.4.0.
    pub omitted: Option<Pairs>,
}

impl Destination {
    /// Each node, with its name for messages.
    pub fn targets(&self) -> Vec<(String, Target)> {
        if self.nodes.is_empty() {
            return vec![("the node".into(), Target::Any)];
        }
        let target = |id: &i32| (format!("node {id}"), Target::Broker(*id));
        self.nodes.iter().map(target).collect()
    }
}

impl Call for InspectRestore<'_> {
    const API: ApiKey = ApiKey::InspectRestore;

    type Answer = Destination;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        InspectRestoreRequest {
            topics: Array::from(&self.0),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Destination, AnswerError> {
        let response = InspectRestoreResponse::parse(version, body)?;
        ClientError::check("the restore", response.error_code, response.error_message)?;

        let existing = response.existing_topics.iter();
        let omitted = response.omitted_settings.iter();
        let omitted = omitted.map(|it| (it.name.to_owned(), it.value.to_owned()));
        Ok(Destination {
            omitted: response.reports_omissions.then(|| omitted.collect()),
            obstacle: response.obstacle.map(str::to_owned),
            keep_ms: response.delete_retention_ms,
            nodes: response.nodes.iter().collect(),
            sources: existing
                .map(|it| (it.name.to_owned(), it.source.to_owned()))
                .collect(),
            deleted: response.deleted_topics.iter().map(str::to_owned).collect(),
        })
    }
}

/// Returns why topics could not be created together. It leaves out their settings, for which the controller
/// rejects no restored topic.
pub(crate) struct ValidateTopics<'a>(pub Vec<&'a NewTopic>);

impl Call for ValidateTopics<'_> {
    const API: ApiKey = ApiKey::CreateTopics;

    type Answer = Vec<ClientError>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let configs = [CreatableTopicConfig {
            name: ENABLE,
            value: Some("false"),
        }];
        let topics = Vec::from_iter(self.0.iter().map(|topic| CreatableTopic {
            name: &topic.name,
            num_partitions: topic.partitions,
            replication_factor: topic.replication_factor as i16,
            configs: Array::from(&configs),
            ..Default::default()
        }));
        CreateTopicsRequest {
            topics: Array::from(&topics),
            validate_only: true,
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Vec<ClientError>, AnswerError> {
        let mut errors = Vec::new();
        for row in CreateTopicsResponse::parse(version, body)?.topics.iter() {
            let subject = format!("topic {:?}", row.name);
            match ClientError::check(&subject, row.error_code, row.error_message) {
                Err(error) if error.kind() == ErrorKind::Retriable => return Err(error.into()),
                other => errors.extend(other.err()),
            }
        }
        Ok(errors)
    }
}

/// Appends a batch at its own offsets.
pub(crate) struct Import<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub batch: Vec<u8>,
}

impl Call for Import<'_> {
    const API: ApiKey = ApiKey::Produce;
    /// The last one with the names of topics.
    const VERSION_MAX: i16 = 12;

    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 10_000,
            transactional_id: None,
            ..Default::default()
        };
        produce_request::encode(
            &request,
            [(
                self.topic,
                [PartitionProduceData {
                    index: self.partition,
                    records: Some(&self.batch),
                    ..Default::default()
                }]
                .into_iter(),
            )]
            .into_iter(),
            version,
            out,
        )
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(), AnswerError> {
        let subject = format!("topic {:?} partition {}", self.topic, self.partition);
        let row = ProduceResponse::parse(version, body)?
            .responses
            .iter()
            .find_map(|it| it.partition_responses.iter().next());
        let row = row.ok_or_else(|| AnswerError::Missing(subject.clone()))?;
        Ok(ClientError::check(
            &subject,
            row.error_code,
            row.error_message,
        )?)
    }
}

pub(crate) fn set_for_all_brokers(name: &str, value: &str, validate_only: bool) -> AlterConfigs {
    AlterConfigs {
        resource: ConfigResource::AllBrokers,
        changes: vec![AlterConfig {
            name: name.into(),
            operation: ConfigOperation::Set(value.into()),
        }],
        validate_only,
    }
}
