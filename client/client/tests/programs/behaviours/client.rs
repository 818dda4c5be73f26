//! The producer and the admin calls of the async API, as the checks need them.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use highwater_client::async_api::{
    self, ClientBuilder, ConsumerBuilder, OffsetSpec, ProducerBuilder, Start, TopicPartition,
};
use highwater_client::calls::ConfigSource;
use highwater_client::config::{Config, Role};
use highwater_client::driver::GroupProtocol;
use highwater_client::group::Assignor;
use highwater_client::producer::Acks;
use highwater_client::{ClientError, Codec, ErrorCode};

use crate::checks::broker::UNKNOWN_TOPIC;
use crate::checks::client::{
    Called, Client, FailedCall, Group, HEARTBEAT_MS, Joining, Partition, Position, SESSION_MS,
    Sending, Source, is_consumer_protocol, security_file,
};
use crate::checks::records::Record;
use crate::consumer::Reader;
use crate::wait;

impl From<ClientError> for FailedCall {
    fn from(error: ClientError) -> FailedCall {
        let code = match error {
            ClientError::UnknownTopic { .. } => Some(UNKNOWN_TOPIC),
            _ => error.code().map(ErrorCode::code),
        };
        FailedCall {
            code,
            text: format!("{error} ({error:?})"),
        }
    }
}

/// Waits for a call of the client.
pub fn call<T>(work: impl IntoFuture<Output = Result<T, ClientError>>) -> Called<T> {
    Ok(wait(work)?)
}

pub struct Ours {
    pub inner: async_api::Client,
    config: Config,
}

impl Ours {
    /// Each member has a client of its own, as in a process of its own.
    pub fn member(&self, how: Joining<'_>) -> Called<ConsumerBuilder> {
        let mut config = self.config.clone();
        if is_consumer_protocol() {
            config.protocol = GroupProtocol::Consumer { assignor: None };
        } else {
            config.group.session_timeout_ms = SESSION_MS;
            config.group.heartbeat_interval_ms = HEARTBEAT_MS;
            if how.is_cooperative {
                config.group.assignors = vec![Assignor::CooperativeSticky];
            }
        }

        let client = call(ClientBuilder::from(config).connect())?;
        let builder = client.consumer().start(Start::BEGINNING).manual_commit();
        Ok(match how.instance_id {
            Some(id) => builder.instance_id(id),
            None => builder,
        })
    }

    fn producer(&self, how: Sending<'_>) -> ProducerBuilder {
        let acks = match how.acks {
            "0" => Acks::None,
            "1" => Acks::Leader,
            _ => Acks::All,
        };
        let codec = Codec::ALL.into_iter().find(|it| it.name() == how.codec);
        let mut builder = self
            .inner
            .producer()
            .acks(acks)
            .compression(codec.expect("a codec"));
        builder = if how.has_small_batches {
            builder.batch_bytes(320)
        } else {
            builder.linger(Duration::from_millis(20))
        };
        match how.record_bytes_max {
            Some(bytes) => builder.record_bytes(bytes),
            None => builder,
        }
    }
}

fn to_send(record: &Record) -> async_api::Record {
    let mut sent = match (record.key.clone(), record.value.clone()) {
        (Some(key), Some(value)) => async_api::Record::new(value).key(key),
        (None, Some(value)) => async_api::Record::new(value),
        (key, None) => async_api::Record::tombstone(key.expect("a key or a value")),
    };
    for (name, value) in &record.headers {
        sent = match value {
            Some(value) => sent.header(name, value.clone()),
            None => sent.null_header(name),
        };
    }
    if let Some(ms) = record.timestamp_ms {
        sent = sent.timestamp(UNIX_EPOCH + Duration::from_millis(ms as u64));
    }
    sent.partition(record.partition)
}

impl Client for Ours {
    type Consumer = Reader;

    fn connect(bootstrap: &str) -> Called<Ours> {
        let mut config = Config::new(Role::Admin);
        config.bootstrap_servers = bootstrap.to_owned();
        // The file's dialect would also choose other defaults.
        if let Some(file) = security_file() {
            config.security = Config::from_file(&file, Role::Admin)?.security;
        }
        let inner = call(ClientBuilder::from(config.clone()).connect())?;
        Ok(Ours { inner, config })
    }

    fn produce(
        &self,
        topic: &str,
        records: &[Record],
        how: Sending<'_>,
    ) -> Called<Vec<Option<i64>>> {
        call(async {
            let producer = self.producer(how).build().await?;
            let mut deliveries = Vec::new();
            for record in records {
                deliveries.push(producer.send(topic, to_send(record)).await?);
            }

            let mut offsets = Vec::new();
            for delivery in deliveries {
                offsets.push(delivery.await?.offset);
            }
            Ok(offsets)
        })
    }

    fn assign(&self, topic: &str, partitions: i32, from: Position) -> Called<Reader> {
        let start = match from {
            Position::Beginning => Start::BEGINNING,
            Position::End => Start::END,
            Position::Offset(offset) => Start::Offset(offset),
        };
        let builder = self.inner.consumer().start(start).read_committed();
        call(builder.assign(topic, 0..partitions)).map(Reader::new)
    }

    fn join(&self, group: &str, topic: &str, how: Joining<'_>) -> Called<Reader> {
        call(self.member(how)?.subscribe(group, [topic])).map(Reader::new)
    }

    fn broker_ids(&self) -> Called<Vec<i32>> {
        let cluster = call(self.inner.describe_cluster())?;
        Ok(cluster.brokers.iter().map(|it| it.id).collect())
    }

    fn list_topics(&self) -> Called<Vec<String>> {
        call(self.inner.list_topics())
    }

    fn create_topic(&self, topic: &str, partitions: i32, configs: &[(&str, &str)]) -> Called<()> {
        let new = self.inner.create_topic(topic).partitions(partitions);
        call(
            configs
                .iter()
                .fold(new, |new, &(key, value)| new.config(key, value)),
        )
    }

    fn describe_topic(&self, topic: &str) -> Called<Vec<Partition>> {
        let described = call(self.inner.describe_topic(topic))?;
        let partitions = described.partitions.into_iter().map(|it| Partition {
            index: it.index,
            leader: it.leader,
            replicas: it.replicas,
            in_sync: it.in_sync,
        });
        Ok(partitions.collect())
    }

    fn grow_topic(&self, topic: &str, total: i32) -> Called<()> {
        call(self.inner.grow_topic(topic, total))
    }

    fn delete_topic(&self, topic: &str) -> Called<()> {
        call(self.inner.delete_topic(topic))
    }

    fn topic_config(&self, topic: &str) -> Called<BTreeMap<String, (String, Source)>> {
        let entries = call(self.inner.topic_config(topic))?
            .into_iter()
            .map(|entry| {
                let source = match entry.source {
                    ConfigSource::Topic => Source::Topic,
                    ConfigSource::Default => Source::Default,
                    _ => Source::Other,
                };
                (entry.name, (entry.value.unwrap_or_default(), source))
            });
        Ok(entries.collect())
    }

    fn offset_range(&self, topic: &str, partition: i32) -> Called<(i64, i64)> {
        let starts = call(self.inner.offsets(topic, OffsetSpec::Beginning))?;
        let ends = call(self.inner.offsets(topic, OffsetSpec::End))?;
        Ok((starts[&partition], ends[&partition]))
    }

    fn offset_at(&self, topic: &str, partition: i32, timestamp_ms: i64) -> Called<Option<i64>> {
        let offsets = call(
            self.inner
                .offsets(topic, OffsetSpec::Timestamp(timestamp_ms)),
        )?;
        Ok(offsets.get(&partition).copied())
    }

    fn delete_records(&self, topic: &str, before: i64) -> Called<i64> {
        call(self.inner.delete_records(topic, 0, before))
    }

    fn group(&self, group: &str) -> Called<Option<Group>> {
        let groups = call(self.inner.list_groups())?;
        let Some(listed) = groups.into_iter().find(|it| it.group == group) else {
            return Ok(None);
        };
        let described = call(self.inner.describe_group(group))?;
        Ok(Some(Group {
            state: described.state,
            protocol_type: listed.protocol_type,
            members: described.members.len(),
        }))
    }

    fn delete_group(&self, group: &str) -> Called<()> {
        call(self.inner.delete_group(group))
    }

    fn committed(&self, group: &str, topic: &str) -> Called<Option<i64>> {
        let offsets = call(self.inner.group_offsets(group))?;
        Ok(offsets.get(&TopicPartition::new(topic, 0)).copied())
    }

    fn reset(&self, group: &str, topic: &str, offset: i64) -> Called<()> {
        let offsets = [(TopicPartition::new(topic, 0), offset)];
        call(self.inner.set_group_offsets(group, offsets))
    }
}
