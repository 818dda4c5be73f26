//! A consumer: of all partitions from their first record, or of those that a member of a group has.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_client::calls::{Call, ListOffsets, OffsetSpec};
use highwater_client::connection::Response;
use highwater_client::consumer::{
    Consumer, ConsumerRequest, ConsumerSettings, FETCH_VERSION_MAX, Start,
};
use highwater_wire::ApiKey;

use super::line::{Line, connection_lost};
use super::producer::some_version;
use super::{Role, TOPIC};
use crate::scene::Scene;

/// First version with record batches of today's format.
const FETCH_VERSION_MIN: i16 = 4;

#[derive(Debug)]
enum Waiting {
    Offsets(u64, ListOffsets),
    Fetch(u64),
}

/// Reads the partitions that it is given.
#[derive(Debug)]
pub struct Reader {
    version: i16,
    /// The only copy is corrupt, so a partition may end in an error.
    expects_errors: bool,
    pub consumer: Consumer,
    waiting: BTreeMap<u64, Waiting>,
}

impl Reader {
    /// A reader without partitions.
    #[must_use]
    pub fn new(prng: &mut Prng) -> Reader {
        let mut settings = ConsumerSettings::default();
        settings.out_of_range = Some(OffsetSpec::Beginning);
        Reader {
            version: some_version(prng, FETCH_VERSION_MIN, FETCH_VERSION_MAX + 1),
            expects_errors: false,
            consumer: Consumer::new(settings),
            waiting: BTreeMap::new(),
        }
    }

    /// Sends what is due.
    pub fn step(&mut self, scene: &mut Scene, line: &mut Line) {
        while let Some(request) = self
            .consumer
            .poll_request(scene.now, &line.topics, &mut |it| line.has_room(it))
        {
            let (tag, waiting) = match request {
                ConsumerRequest::Offsets {
                    request,
                    broker,
                    call,
                } => {
                    let tag = line.call(scene.now, broker, &call);
                    (tag, Waiting::Offsets(request, call))
                }
                ConsumerRequest::Fetch { request, broker } => {
                    let mut body = Vec::new();
                    let version = self.version.min(self.consumer.fetch_version_max(request));
                    let encoded = self.consumer.encode_fetch(request, version, &mut body);
                    encoded.expect("it fits");
                    let tag = line.send(scene.now, broker, ApiKey::Fetch, version, &body);
                    (tag, Waiting::Fetch(request))
                }
            };
            self.waiting.insert(tag, waiting);
        }
        line.wanted.extend(self.consumer.take_metadata_wanted());
    }

    /// Takes an answer, if it is one to a request of the reader.
    pub fn answer(&mut self, scene: &mut Scene, response: &Response) -> bool {
        let (version, body) = (response.version, &response.body[..]);
        match self.waiting.remove(&response.tag) {
            Some(Waiting::Offsets(request, call)) => {
                let answer = call.decode(version, body);
                let answer = answer.expect("the answer decodes");
                self.consumer.handle_offsets(scene.now, request, answer);
            }
            Some(Waiting::Fetch(request)) => {
                let handled = self
                    .consumer
                    .handle_fetch(scene.now, request, version, body);
                handled.expect("the answer decodes");
            }
            None => return false,
        }
        loop {
            match self.consumer.poll() {
                Ok(Some(fetched)) => scene.oracle.records.read(&fetched),
                Ok(None) => return true,
                Err(error) => assert!(self.expects_errors, "a record cannot be read: {error}"),
            }
        }
    }

    /// A request will not be answered.
    pub fn lose(&mut self, scene: &Scene, tag: u64) {
        let (Some(Waiting::Offsets(request, _)) | Some(Waiting::Fetch(request))) =
            self.waiting.remove(&tag)
        else {
            return;
        };
        self.consumer
            .handle_failure(scene.now, request, &connection_lost());
    }
}

/// Follows all partitions of the topic.
#[derive(Debug)]
pub struct Follower {
    reader: Reader,
    is_assigned: bool,
}

impl Follower {
    /// A follower that has read nothing.
    #[must_use]
    pub fn new(prng: &mut Prng) -> Follower {
        Follower {
            reader: Reader::new(prng),
            is_assigned: false,
        }
    }

    /// A follower that may meet corruption which cannot be repaired.
    #[must_use]
    pub fn through_corruption(prng: &mut Prng) -> Follower {
        let mut follower = Follower::new(prng);
        follower.reader.expects_errors = true;
        follower
    }
}

impl Role for Follower {
    fn step(&mut self, scene: &mut Scene, line: &mut Line) {
        if !self.is_assigned {
            let partitions = line.topics.partition_count(TOPIC);
            for partition in 0..partitions.expect("the topic is known") {
                let start = Start::At(OffsetSpec::Beginning);
                self.reader.consumer.assign(TOPIC, partition, start);
            }
            self.is_assigned = true;
        }
        self.reader.step(scene, line);
    }

    fn answer(&mut self, scene: &mut Scene, _: &mut Line, response: &Response) {
        assert!(self.reader.answer(scene, response), "it is the reader's");
    }

    fn lose(&mut self, scene: &mut Scene, _: &mut Line, tag: u64) {
        self.reader.lose(scene, tag);
    }

    fn is_done(&self) -> bool {
        let consumer = &self.reader.consumer;
        self.is_assigned && (consumer.reached_end() || consumer.failure_before_end().is_some())
    }
}
