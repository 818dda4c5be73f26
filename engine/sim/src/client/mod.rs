//! Clients on raw connections. They choose the version of each request, pipeline requests, and see every
//! response and every broken connection.
//!
//! What all of them do is here and in [`line`]. What each is there for is its [`Role`]. To add a client,
//! implement that trait and start it in `world/cast.rs`.

pub mod administrator;
pub mod auditor;
pub mod committer;
mod coordinators;
pub mod line;
pub mod member;
mod offsets;
pub mod producer;
pub mod reader;
pub mod recycler;

use std::collections::BTreeSet;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Context;
use std::time::Duration;

use highwater_base::prng::Prng;
use highwater_client::calls::{Call, CreateTopic, FetchMetadata};
use highwater_client::connection::Response;
use highwater_client::driver::Runtime;
use highwater_client::metadata::TopicMetadata;

use crate::lan::Lan;
use crate::scene::{Scene, Shared};
use line::{Line, Outcome};

/// The topic that most clients use.
pub const TOPIC: &str = "orders";
/// Requests beside Produce and Fetch name at most so many partitions.
const PARTITIONS_MAX: usize = 6;
/// The wait between two metadata requests.
const METADATA_BACKOFF_MS: u64 = 50;

/// What a client is there for.
pub trait Role {
    /// Does what is due. The metadata have had the topic.
    fn step(&mut self, scene: &mut Scene, line: &mut Line);

    /// One of its requests has a response.
    fn answer(&mut self, scene: &mut Scene, line: &mut Line, response: &Response);

    /// One of its requests will get no response: the connection has ended or timed out.
    fn lose(&mut self, scene: &mut Scene, line: &mut Line, tag: u64);

    /// Whether all that it has begun has finished.
    fn is_done(&self) -> bool;
}

/// See the module.
pub struct Client {
    number: usize,
    name: &'static str,
    role: Box<dyn Role>,
    line: Line,
    /// The tags of its metadata requests.
    waiting: BTreeSet<u64>,
    metadata_at_ns: u64,
}

impl Client {
    /// A client that has done nothing yet.
    pub fn new(scene: &mut Scene, name: &'static str, role: Box<dyn Role>, prng: Prng) -> Client {
        Client {
            number: scene.new_client(name),
            name,
            role,
            line: Line::new(scene.shape.nodes, prng),
            waiting: BTreeSet::new(),
            metadata_at_ns: 0,
        }
    }

    /// Runs until the world dismisses it.
    pub async fn run(mut self, scene: Shared) {
        let pace_us = scene.borrow().shape.pace_ms * 1_000;
        let is_dismissed = |number| number < scene.borrow().dismissed_below;
        while !is_dismissed(self.number) {
            self.step(&mut scene.borrow_mut());
            let pause_us = 100 + self.line.prng.below(pace_us);
            let mut pause = pin!(Lan::sleep(Duration::from_micros(pause_us)));
            poll_fn(|context| {
                if !is_dismissed(self.number) {
                    self.receive(&mut scene.borrow_mut(), context);
                }
                pause.as_mut().poll(context)
            })
            .await;
        }
    }

    fn knows_topic(&self) -> bool {
        self.line.topics.partition_count(TOPIC).is_ok()
    }

    fn step(&mut self, scene: &mut Scene) {
        self.line.close_overdue(scene);
        match self.knows_topic() {
            true => self.role.step(scene, &mut self.line),
            false => self.line.wanted.push(TOPIC.to_owned()),
        }
        if !self.line.wanted.is_empty() && scene.now.reached(self.metadata_at_ns) {
            self.metadata_at_ns = scene.now.plus_ms(METADATA_BACKOFF_MS);
            let topics = BTreeSet::from_iter(self.line.wanted.drain(..));
            let topics = Some(topics.into_iter().collect());
            let broker = self.line.any_broker();
            let tag = self.line.call(scene.now, broker, &FetchMetadata { topics });
            self.waiting.insert(tag);
        }
    }

    fn receive(&mut self, scene: &mut Scene, context: &mut Context<'_>) {
        while let Some(outcome) = self.line.poll(scene, self.number, context) {
            match outcome {
                Outcome::Response(response) if self.waiting.remove(&response.tag) => {
                    let answer = FetchMetadata::default().decode(response.version, &response.body);
                    let mut answer = answer.expect("metadata decode");
                    learn_topics(scene, &answer.topics);
                    // A node that lags may not have heard of the topic, which is never deleted.
                    answer.topics.retain(|topic| topic.error_code == 0);
                    self.line.topics.update(answer);
                }
                Outcome::Response(response) => self.role.answer(scene, &mut self.line, &response),
                Outcome::Lost(tag) if self.waiting.remove(&tag) => {
                    self.line.wanted.push(TOPIC.to_owned());
                }
                Outcome::Lost(tag) => self.role.lose(scene, &mut self.line, tag),
            }
        }
        match self.knows_topic() && self.role.is_done() {
            true => scene.unfinished.remove(&self.number),
            false => scene.unfinished.insert(self.number, self.name),
        };
    }
}

/// Tells the oracle of the topics in a metadata response. A node may lag behind the recycler, so its topics
/// are left out.
fn learn_topics(scene: &mut Scene, topics: &[TopicMetadata]) {
    for topic in topics {
        if topic.error_code == 0 && !topic.name.starts_with(recycler::PREFIX) {
            scene.oracle.topics.exists(&topic.name, topic.id);
        }
    }
}

/// A topic with small segments and the replication factor of the run.
pub fn new_topic(scene: &Scene, name: &str, partitions: i32) -> CreateTopic {
    let tiered = scene.shape.tiered.into_iter().flat_map(|it| {
        [
            ("remote.storage.enable", "true".to_owned()),
            ("local.retention.bytes", it.local_bytes.to_string()),
        ]
    });
    CreateTopic {
        name: name.to_owned(),
        partitions,
        replication_factor: scene.shape.replication_factor,
        configs: tiered
            .chain([("segment.bytes", "1048576".to_owned())])
            .map(|(key, value)| (key.to_owned(), value))
            .collect(),
    }
}
