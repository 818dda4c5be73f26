//! A client that creates a topic, writes to it, deletes it, and creates it again under the same name. The
//! first record of each new topic has to get offset 0, and the later ones follow without a gap.
//!
//! Requests name topics, so one without a definite result may still reach the next topic of that name.
//! After such a request the client goes on with another name.

use highwater_base::TopicId;
use highwater_client::calls::{Call, DeleteTopic, FetchMetadata, ProducerIdentity};
use highwater_client::connection::Response;
use highwater_client::producer::{PRODUCE_VERSION_MAX, Producer, ProducerSettings};
use highwater_client::{MetadataCache, RecordToSend};
use highwater_wire::ApiKey;

use super::line::{Line, may_pass};
use super::{Role, new_topic};
use crate::scene::Scene;

/// The names of its topics begin with this.
pub const PREFIX: &str = "recycled-";
const NAMES_MAX: usize = 6;

/// The request that is in flight.
enum Waiting {
    Creation,
    /// With the broker.
    Metadata(i32),
    /// With the producer that has made the request, and its number there.
    Produce(Box<Producer>, u64),
    Deletion,
}

/// See the module.
#[derive(Default)]
pub struct Recycler {
    /// Names that it has abandoned.
    names: usize,
    /// Whether a topic of the current name was deleted.
    has_deleted: bool,
    /// The current topic, and how many records it has.
    topic: Option<(TopicId, i64)>,
    /// The broker that was last named as its leader.
    leader: Option<i32>,
    waiting: Option<Waiting>,
}

impl Recycler {
    fn name(&self) -> String {
        format!("{PREFIX}{}", self.names)
    }

    fn abandon_name(&mut self) {
        *self = Recycler {
            names: self.names + 1,
            ..Recycler::default()
        };
    }

    /// Sends a record, once a broker has said that it leads the current topic.
    fn produce(&mut self, scene: &Scene, line: &mut Line, broker: i32, response: &Response) {
        let answer = FetchMetadata::default().decode(response.version, &response.body);
        let (name, mut metadata) = (self.name(), MetadataCache::default());
        metadata.update(answer.expect("metadata decode"));
        self.leader = metadata.leader(&name, 0).ok().map(|it| it.0);
        let is_current = metadata.topic(&name).map(|it| it.id) == self.topic.map(|it| it.0);
        if !is_current || self.leader != Some(broker) {
            return;
        }
        let mut producer = Producer::new(ProducerSettings::default());
        let record = RecordToSend {
            value: Some(b"soon deleted"),
            partition: Some(0),
            ..RecordToSend::default()
        };
        let sent = producer.send(scene.now, &metadata, &name, &record, 0);
        sent.expect("the partition exists");
        // It has no id, so that the broker never takes its record for a duplicate.
        producer.poll_identity(scene.now);
        producer.handle_identity(scene.now, Ok(ProducerIdentity { id: -1, epoch: -1 }));
        let plan = producer.poll_request(scene.now, &metadata, &mut |_| true);
        let (plan, mut body) = (plan.expect("the leader is known"), Vec::new());
        let encoded = producer.encode_request(&plan, PRODUCE_VERSION_MAX, &mut body);
        encoded.expect("it fits");
        line.send(
            scene.now,
            broker,
            ApiKey::Produce,
            PRODUCE_VERSION_MAX,
            &body,
        );
        self.waiting = Some(Waiting::Produce(Box::new(producer), plan.request));
    }

    fn produced(&mut self, mut producer: Producer) {
        let receipt = producer.poll_delivery().and_then(|it| it.outcome.ok());
        let (Some(receipt), Some((id, records))) = (receipt, &mut self.topic) else {
            return self.abandon_name();
        };
        let offset = receipt.base_offset;
        assert_eq!(offset, Some(*records), "the next offset of topic {id}");
        *records += 1;
    }
}

impl Role for Recycler {
    fn step(&mut self, scene: &mut Scene, line: &mut Line) {
        if self.waiting.is_some() || !scene.is_busy || self.names == NAMES_MAX {
            return;
        }
        let (name, any) = (self.name(), line.any_broker());
        self.waiting = Some(if self.topic.is_none() {
            line.call(scene.now, any, &new_topic(scene, &name, 1));
            Waiting::Creation
        } else if line.prng.chance(1, 8) {
            scene.oracle.topics.deletion_begins(&name);
            line.call(scene.now, any, &DeleteTopic { name });
            Waiting::Deletion
        } else {
            let (broker, topics) = (self.leader.take().unwrap_or(any), Some(vec![name]));
            line.call(scene.now, broker, &FetchMetadata { topics });
            Waiting::Metadata(broker)
        });
    }

    fn answer(&mut self, scene: &mut Scene, line: &mut Line, response: &Response) {
        let (name, version, body) = (self.name(), response.version, &response.body[..]);
        match self.waiting.take().expect("it waits for a response") {
            Waiting::Creation => match may_pass(new_topic(scene, &name, 1).decode(version, body)) {
                Ok(created) => {
                    scene.oracle.topics.exists(&name, created.id);
                    scene.counts.recreated_topics += u64::from(self.has_deleted);
                    self.topic = Some((created.id, 0));
                }
                Err(_) => self.abandon_name(),
            },
            Waiting::Metadata(broker) => self.produce(scene, line, broker, response),
            Waiting::Produce(mut producer, request) => {
                let handled = producer.handle_response(scene.now, request, version, body);
                handled.expect("the response decodes");
                self.produced(*producer);
            }
            Waiting::Deletion => match may_pass(DeleteTopic { name }.decode(version, body)) {
                Ok(()) => {
                    let (id, _) = self.topic.take().expect("it deletes a topic that it has");
                    scene.oracle.topics.deleted(id);
                    self.has_deleted = true;
                }
                Err(_) => self.abandon_name(),
            },
        }
    }

    fn lose(&mut self, _: &mut Scene, _: &mut Line, _: u64) {
        if !matches!(self.waiting.take(), Some(Waiting::Metadata(_))) {
            self.abandon_name();
        }
    }

    fn is_done(&self) -> bool {
        self.waiting.is_none()
    }
}
