//! The consumer of rdkafka, with a group or without.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use rdkafka::client::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::{Offset, TopicPartitionList};

use crate::checks::client::{
    Called, Consumer, HEARTBEAT_MS, Joining, Position, Rebalances, SESSION_MS, is_consumer_protocol,
};
use crate::checks::records::Record;
use crate::client::{at, config};

#[derive(Default)]
pub struct Listener(Mutex<Rebalances>);

impl ClientContext for Listener {}

impl ConsumerContext for Listener {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let mut seen = self.0.lock().expect("unpoisoned");
        match rebalance {
            Rebalance::Assign(list) if list.count() > 0 => seen.assignments += 1,
            Rebalance::Revoke(list) => seen
                .revoked
                .extend(list.elements().iter().map(|it| it.partition())),
            _ => {}
        }
    }
}

pub struct Reader {
    pub inner: BaseConsumer<Listener>,
    /// The topic, the partition and the offset of the last record.
    last: Option<(String, i32, i64)>,
}

impl Reader {
    fn new(config: &ClientConfig) -> Called<Reader> {
        let inner = config.create_with_context(Listener::default())?;
        Ok(Reader { inner, last: None })
    }

    pub fn assign(bootstrap: &str, topic: &str, partitions: i32, from: Position) -> Called<Reader> {
        let more = [
            ("group.id", "interop-never-joined"),
            ("auto.offset.reset", "error"),
        ];
        let reader = Reader::new(&config(bootstrap, &more))?;
        let offset = match from {
            Position::Beginning => Offset::Beginning,
            Position::End => Offset::End,
            Position::Offset(offset) => Offset::Offset(offset),
        };

        let mut assignment = TopicPartitionList::new();
        for partition in 0..partitions {
            assignment.add_partition_offset(topic, partition, offset)?;
        }
        reader.inner.assign(&assignment)?;
        Ok(reader)
    }

    pub fn join(bootstrap: &str, group: &str, topic: &str, how: Joining<'_>) -> Called<Reader> {
        let mut config = config(bootstrap, &[("group.id", group)]);
        config
            .set("auto.offset.reset", "earliest")
            .set("topic.metadata.refresh.interval.ms", "1000");
        if let Some(id) = how.instance_id {
            config.set("group.instance.id", id);
        }
        if is_consumer_protocol() {
            config.set("group.protocol", "consumer");
        } else {
            config.set("session.timeout.ms", SESSION_MS.to_string());
            config.set("heartbeat.interval.ms", HEARTBEAT_MS.to_string());
            if how.is_cooperative {
                config.set("partition.assignment.strategy", "cooperative-sticky");
            }
        }

        let reader = Reader::new(&config)?;
        reader.inner.subscribe(&[topic])?;
        Ok(reader)
    }
}

fn record_of(message: &BorrowedMessage<'_>) -> Record {
    let headers = message.headers().into_iter().flat_map(Headers::iter);
    Record {
        partition: message.partition(),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: headers
            .map(|it| (it.key.to_owned(), it.value.map(<[u8]>::to_vec)))
            .collect(),
        timestamp_ms: message.timestamp().to_millis(),
    }
}

impl Consumer for Reader {
    fn poll(&mut self, limit: Duration) -> Called<Option<(i64, Record)>> {
        let deadline = Instant::now() + limit;
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            match self.inner.poll(left) {
                // A broken connection is reported as an error, but librdkafka connects again.
                None
                | Some(Err(KafkaError::MessageConsumption(
                    RDKafkaErrorCode::BrokerTransportFailure | RDKafkaErrorCode::AllBrokersDown,
                ))) => {}
                Some(Err(error)) => return Err(error.into()),
                Some(Ok(message)) => {
                    self.last = Some((
                        message.topic().to_owned(),
                        message.partition(),
                        message.offset(),
                    ));
                    return Ok(Some((message.offset(), record_of(&message))));
                }
            }
        }
        Ok(None)
    }

    fn commit(&mut self) -> Called<()> {
        let (topic, partition, offset) = self.last.as_ref().expect("a record was read");
        let list = at(topic, *partition, Offset::Offset(offset + 1));
        Ok(self.inner.commit(&list, CommitMode::Sync)?)
    }

    fn set_paused(&mut self, topic: &str, partition: i32, is_paused: bool) -> Called<()> {
        let list = at(topic, partition, Offset::Invalid);
        if is_paused {
            Ok(self.inner.pause(&list)?)
        } else {
            Ok(self.inner.resume(&list)?)
        }
    }

    fn owned(&self) -> Vec<(String, i32)> {
        let list = self.inner.assignment().expect("an assignment");
        let elements = list.elements();
        let mut owned: Vec<_> = elements
            .iter()
            .map(|it| (it.topic().to_owned(), it.partition()))
            .collect();
        owned.sort();
        owned
    }

    fn rebalances(&self) -> Rebalances {
        self.inner.context().0.lock().expect("unpoisoned").clone()
    }
}
