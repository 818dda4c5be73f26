//! The Rust client's state machines: a batch is produced and then consumed. The node is not counted.

use highwater_client::calls::ProducerIdentity;
use highwater_client::connection::{Connection, RequestHead, Response};
use highwater_client::consumer::{Consumer, ConsumerRequest, ConsumerSettings, Start};
use highwater_client::metadata::{Broker, MetadataAnswer, PartitionMetadata, TopicMetadata};
use highwater_client::producer::{Producer, ProducerSettings};
use highwater_client::{MetadataCache, RecordToSend};
use highwater_wire::ApiKey;

use crate::inputs::{START, TOPIC};
use crate::node::{Node, Shape, TOPIC_NAME};
use crate::{Meter, Piece};

const VERSION: i16 = 12;
const VALUE: [u8; 1024] = [7; 1024];

/// A producer and a consumer on one connection.
pub struct ClientTurn {
    counted: ApiKey,
    records: usize,
    consumed_bytes: Option<usize>,
    node: Node,
    metadata: MetadataCache,
    connection: Connection,
    output: Vec<u8>,
    producer: Producer,
    consumer: Consumer,
}

impl ClientTurn {
    /// `counted` is Produce or Fetch.
    #[must_use]
    pub fn new(counted: ApiKey, records: usize) -> ClientTurn {
        let (mut metadata, mut consumer) = (
            MetadataCache::default(),
            Consumer::new(ConsumerSettings::default()),
        );
        let partitions = vec![PartitionMetadata {
            index: 0,
            leader: Some(1),
            leader_epoch: -1,
            replicas: vec![1],
            in_sync: vec![1],
        }];
        metadata.update(MetadataAnswer {
            brokers: vec![Broker {
                id: 1,
                host: "localhost".into(),
                port: 9092,
                rack: None,
            }],
            topics: vec![TopicMetadata {
                name: TOPIC_NAME.into(),
                id: TOPIC,
                error_code: 0,
                is_internal: false,
                partitions,
            }],
            ..MetadataAnswer::default()
        });
        consumer.assign(TOPIC_NAME, 0, Start::Offset(0));
        ClientTurn {
            counted,
            records,
            consumed_bytes: None,
            node: Node::start(Shape::PLAIN),
            metadata,
            connection: Connection::new("micro"),
            output: Vec::new(),
            producer: Producer::new(ProducerSettings::default()),
            consumer,
        }
    }

    fn exchange(&mut self, meter: Meter) -> Option<Response> {
        self.connection.take_output(&mut self.output);
        self.node.serve(self.output[4..].to_vec(), Meter::Idle);
        meter.run(|| {
            self.connection
                .handle_bytes(&(self.node.answer().len() as u32).to_be_bytes());
            self.connection.handle_bytes(self.node.answer());
            self.connection.poll_response().ok()?
        })
    }

    fn produce(&mut self, meter: Meter) -> Option<()> {
        meter.run(|| {
            let (producer, record) = (
                &mut self.producer,
                RecordToSend {
                    value: Some(&VALUE),
                    ..RecordToSend::default()
                },
            );
            for token in 0..self.records as u64 {
                producer
                    .send(START, &self.metadata, TOPIC_NAME, &record, token)
                    .ok()?;
            }
            if producer.poll_identity(START) {
                producer.handle_identity(START, Ok(ProducerIdentity { id: 1, epoch: 0 }));
            }
            let plan = producer.poll_request(START, &self.metadata, &mut |_| true)?;
            self.connection
                .send(
                    RequestHead::new(ApiKey::Produce, VERSION),
                    plan.request,
                    |out| producer.encode_request(&plan, VERSION, out),
                )
                .ok()
        })?;
        let response = self.exchange(meter)?;
        meter.run(|| {
            self.producer
                .handle_response(START, response.tag, VERSION, &response.body)
                .ok()?;
            self.connection.recycle(response.body);
            self.producer
                .poll_delivery()
                .map(|it| self.producer.recycle(it))
        })
    }

    fn consume(&mut self, meter: Meter) -> Option<usize> {
        meter.run(|| {
            let ConsumerRequest::Fetch { request, .. } =
                self.consumer
                    .poll_request(START, &self.metadata, &mut |_| true)?
            else {
                return None;
            };
            self.connection
                .send(RequestHead::new(ApiKey::Fetch, VERSION), request, |out| {
                    self.consumer.encode_fetch(request, VERSION, out)
                })
                .ok()
        })?;
        let mut response = self.exchange(meter)?;
        meter.run(|| {
            self.consumer
                .handle_fetch_in_place(START, response.tag, VERSION, &mut response.body)
                .ok()?;
            self.connection.recycle(response.body);
            self.consumer
                .poll_batch()
                .ok()??
                .records()
                .map(|it| it.value.map(<[u8]>::len))
                .sum()
        })
    }
}

impl Piece for ClientTurn {
    fn prepare(&mut self) {
        self.node.pass();
    }

    fn step(&mut self, meter: Meter) {
        let [producing, consuming] = [ApiKey::Produce, ApiKey::Fetch].map(|api| {
            if api == self.counted {
                meter
            } else {
                Meter::Idle
            }
        });
        self.consumed_bytes = self
            .produce(producing)
            .and_then(|()| self.consume(consuming));
    }

    fn verify(&self) -> Result<(), String> {
        let is_whole = self.consumed_bytes == Some(self.records * VALUE.len());
        is_whole
            .then_some(())
            .ok_or_else(|| format!("{:?} bytes were consumed", self.consumed_bytes))
    }
}
