//! The producer and the admin calls of rdkafka, as the checks need them.

use std::collections::BTreeMap;
use std::sync::Mutex;

use futures_executor::block_on;
use rdkafka::admin::{
    AdminClient, AdminOptions, ConfigSource, NewPartitions, NewTopic, ResourceSpecifier,
    TopicReplication,
};
use rdkafka::client::{ClientContext, DefaultClientContext};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, Message, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{Offset, TopicPartitionList};

use crate::checks::broker::{LIMIT, OFFSET_OUT_OF_RANGE, is_disturbed};
use crate::checks::client::{
    Called, Client, FailedCall, Group, Joining, Partition, Position, Sending, Source, security_file,
};
use crate::checks::records::Record;
use crate::consumer::Reader;

impl From<KafkaError> for FailedCall {
    fn from(error: KafkaError) -> FailedCall {
        let code = match error {
            // rdkafka_error_code() knows nothing of the errors of admin requests.
            KafkaError::AdminOp(code) => Some(code),
            _ => error.rdkafka_error_code(),
        };
        let code = code.map(|code| match code {
            RDKafkaErrorCode::AutoOffsetReset => OFFSET_OUT_OF_RANGE,
            _ => code as i16,
        });
        FailedCall {
            code,
            text: error.to_string(),
        }
    }
}

pub fn config(bootstrap: &str, more: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("log_level", "3");
    if let Some(path) = security_file() {
        let text = std::fs::read_to_string(path).expect("the runner has written it");
        for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
            config.set(name, value);
        }
    }
    for (name, value) in more {
        config.set(*name, *value);
    }
    if more.iter().any(|(name, _)| *name == "group.id") {
        config
            .set("enable.auto.commit", "false")
            .set("fetch.wait.max.ms", "50");
    }
    config
}

/// A list of one partition.
pub fn at(topic: &str, partition: i32, offset: Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, offset)
        .expect("valid");
    list
}

/// Takes the result for the one thing that was requested.
pub fn only<T, N>(
    results: Result<Vec<Result<T, (N, RDKafkaErrorCode)>>, KafkaError>,
) -> Called<()> {
    let first = results?.into_iter().next().expect("a result");
    first
        .map(drop)
        .map_err(|(_, code)| KafkaError::AdminOp(code).into())
}

/// Collects the result of each record, by its place in the order of sending.
#[derive(Default)]
struct Deliveries(Mutex<BTreeMap<usize, Called<Option<i64>>>>);

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<usize>;

    fn delivery(&self, result: &DeliveryResult<'_>, place: Box<usize>) {
        let outcome = match result {
            Ok(message) => Ok(Some(message.offset())),
            Err((error, _)) => Err(error.clone().into()),
        };
        self.0
            .lock()
            .expect("no check panics in here")
            .insert(*place, outcome);
    }
}

pub struct Rdkafka {
    bootstrap: String,
    pub admin: AdminClient<DefaultClientContext>,
}

pub fn options() -> AdminOptions {
    AdminOptions::new()
        .operation_timeout(Some(LIMIT))
        .request_timeout(Some(LIMIT))
}

impl Rdkafka {
    /// A consumer of that group that never joins it.
    pub fn outsider(&self, group: &str) -> BaseConsumer {
        config(&self.bootstrap, &[("group.id", group)])
            .create()
            .expect("a consumer")
    }

    fn producer(&self, how: Sending<'_>) -> Called<BaseProducer<Deliveries>> {
        let more = [
            ("acks", how.acks),
            ("compression.type", how.codec),
            ("linger.ms", "20"),
        ];
        let mut config = config(&self.bootstrap, &more);
        let is_idempotent = how.has_small_batches || is_disturbed();
        config.set("enable.idempotence", is_idempotent.to_string());
        if how.has_small_batches {
            config.set("batch.num.messages", "10").set("linger.ms", "0");
        }
        if let Some(bytes) = how.record_bytes_max {
            config.set("message.max.bytes", bytes.to_string());
        }
        Ok(config.create_with_context(Deliveries::default())?)
    }
}

impl Client for Rdkafka {
    type Consumer = Reader;

    fn connect(bootstrap: &str) -> Called<Rdkafka> {
        // Otherwise the admin client could create a topic by describing it.
        let admin = config(bootstrap, &[("allow.auto.create.topics", "false")]).create()?;
        Ok(Rdkafka {
            bootstrap: bootstrap.to_owned(),
            admin,
        })
    }

    fn produce(
        &self,
        topic: &str,
        records: &[Record],
        how: Sending<'_>,
    ) -> Called<Vec<Option<i64>>> {
        let producer = self.producer(how)?;
        for (place, record) in records.iter().enumerate() {
            let mut headers = OwnedHeaders::new();
            for (key, value) in &record.headers {
                headers = headers.insert(Header {
                    key,
                    value: value.as_ref(),
                });
            }
            let mut sent =
                BaseRecord::<[u8], [u8], Box<usize>>::with_opaque_to(topic, Box::new(place))
                    .partition(record.partition)
                    .headers(headers);
            sent.key = record.key.as_deref();
            sent.payload = record.value.as_deref();
            sent.timestamp = record.timestamp_ms;
            producer.send(sent).map_err(|(error, _)| error)?;
        }

        producer.flush(LIMIT)?;
        let outcomes = std::mem::take(&mut *producer.context().0.lock().expect("unpoisoned"));
        assert_eq!(outcomes.len(), records.len(), "delivery reports");
        outcomes.into_values().collect()
    }

    fn assign(&self, topic: &str, partitions: i32, from: Position) -> Called<Reader> {
        Reader::assign(&self.bootstrap, topic, partitions, from)
    }

    fn join(&self, group: &str, topic: &str, how: Joining<'_>) -> Called<Reader> {
        Reader::join(&self.bootstrap, group, topic, how)
    }

    fn broker_ids(&self) -> Called<Vec<i32>> {
        let metadata = self.admin.inner().fetch_metadata(None, LIMIT)?;
        Ok(metadata.brokers().iter().map(|it| it.id()).collect())
    }

    fn list_topics(&self) -> Called<Vec<String>> {
        let metadata = self.admin.inner().fetch_metadata(None, LIMIT)?;
        Ok(metadata
            .topics()
            .iter()
            .map(|it| it.name().to_owned())
            .collect())
    }

    fn create_topic(&self, topic: &str, partitions: i32, configs: &[(&str, &str)]) -> Called<()> {
        let mut new = NewTopic::new(topic, partitions, TopicReplication::Fixed(-1));
        for (name, value) in configs {
            new = new.set(name, value);
        }
        only(block_on(self.admin.create_topics([&new], &options())))
    }

    fn describe_topic(&self, topic: &str) -> Called<Vec<Partition>> {
        let metadata = self.admin.inner().fetch_metadata(Some(topic), LIMIT)?;
        let described = &metadata.topics()[0];
        if let Some(code) = described.error() {
            return Err(KafkaError::MetadataFetch(code.into()).into());
        }
        let partitions = described.partitions().iter().map(|it| Partition {
            index: it.id(),
            leader: (it.error().is_none() && it.leader() >= 0).then(|| it.leader()),
            replicas: it.replicas().to_vec(),
            in_sync: it.isr().to_vec(),
        });
        Ok(partitions.collect())
    }

    fn grow_topic(&self, topic: &str, total: i32) -> Called<()> {
        let new = NewPartitions::new(topic, total as usize);
        only(block_on(self.admin.create_partitions([&new], &options())))
    }

    fn delete_topic(&self, topic: &str) -> Called<()> {
        only(block_on(self.admin.delete_topics(&[topic], &options())))
    }

    fn topic_config(&self, topic: &str) -> Called<BTreeMap<String, (String, Source)>> {
        let asked = ResourceSpecifier::Topic(topic);
        let mut results = block_on(self.admin.describe_configs([&asked], &options()))?;
        let resource = results.remove(0).map_err(KafkaError::AdminOp)?;
        let entries = resource.entries.into_iter().map(|entry| {
            let source = match entry.source {
                ConfigSource::DynamicTopic => Source::Topic,
                ConfigSource::Default => Source::Default,
                _ => Source::Other,
            };
            (entry.name, (entry.value.unwrap_or_default(), source))
        });
        Ok(entries.collect())
    }

    fn offset_range(&self, topic: &str, partition: i32) -> Called<(i64, i64)> {
        Ok(self
            .outsider(topic)
            .fetch_watermarks(topic, partition, LIMIT)?)
    }

    fn offset_at(&self, topic: &str, partition: i32, timestamp_ms: i64) -> Called<Option<i64>> {
        let asked = at(topic, partition, Offset::Offset(timestamp_ms));
        let found = self.outsider(topic).offsets_for_times(asked, LIMIT)?;
        match found.elements()[0].offset() {
            Offset::Offset(offset) => Ok(Some(offset)),
            Offset::End => Ok(None),
            other => panic!("the offset for a time is {other:?}"),
        }
    }

    fn delete_records(&self, topic: &str, before: i64) -> Called<i64> {
        let list = at(topic, 0, Offset::Offset(before));
        let results = block_on(self.admin.delete_records(&list, &options()))?;
        let result = &results.elements()[0];
        result.error()?;
        Ok(result.offset().to_raw().expect("an offset"))
    }

    fn group(&self, group: &str) -> Called<Option<Group>> {
        let list = self.admin.inner().fetch_group_list(None, LIMIT)?;
        let found = list.groups().iter().find(|it| it.name() == group);
        Ok(found.map(|it| Group {
            state: it.state().to_owned(),
            protocol_type: it.protocol_type().to_owned(),
            members: it.members().len(),
        }))
    }

    fn delete_group(&self, group: &str) -> Called<()> {
        only(block_on(self.admin.delete_groups(&[group], &options())))
    }

    fn committed(&self, group: &str, topic: &str) -> Called<Option<i64>> {
        let asked = at(topic, 0, Offset::Invalid);
        let found = self.outsider(group).committed_offsets(asked, LIMIT)?;
        Ok(found.elements()[0].offset().to_raw().filter(|it| *it >= 0))
    }

    fn reset(&self, group: &str, topic: &str, offset: i64) -> Called<()> {
        let list = at(topic, 0, Offset::Offset(offset));
        Ok(self.outsider(group).commit(&list, CommitMode::Sync)?)
    }
}
