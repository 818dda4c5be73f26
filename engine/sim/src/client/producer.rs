//! An idempotent producer. Behind some of its requests it asks for the end of the partitions, without
//! waiting for the first answer: the end is behind what was acknowledged before.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_client::calls::{Call, InitProducerId, ListOffsets, OffsetSpec};
use highwater_client::connection::Response;
use highwater_client::producer::{PRODUCE_VERSION_MAX, Producer, ProducerSettings};
use highwater_wire::ApiKey;

use super::line::{Line, connection_lost, may_pass};
use super::{PARTITIONS_MAX, Role, TOPIC};
use crate::scene::Scene;

/// First version with record batches of today's format.
const PRODUCE_VERSION_MIN: i16 = 3;
/// Records that a producer has under way, at most.
const OUTSTANDING_MAX: usize = 200;

#[derive(Debug)]
enum Waiting {
    Identity,
    /// With the broker, as is the next one.
    Produce(i32, u64),
    Ends(i32, ListOffsets),
}

/// See the module.
#[derive(Debug)]
pub struct Writer {
    /// What its records are numbered from.
    first_token: u64,
    sent: u64,
    version: i16,
    producer: Producer,
    waiting: BTreeMap<u64, Waiting>,
    /// By broker and partition: the end of what that broker has acknowledged.
    ends: BTreeMap<(i32, i32), i64>,
}

/// A version that a client may be of.
pub fn some_version(prng: &mut Prng, first: i16, last: i16) -> i16 {
    first + prng.below((last - first + 1) as u64) as i16
}

/// The length of a value: small, and now and then enough to fill the first segment.
pub fn some_length(prng: &mut Prng) -> usize {
    let longest = if prng.chance(1, 60) { 80_000 } else { 300 };
    prng.below(longest) as usize
}

impl Writer {
    /// A producer whose tokens count from this one.
    #[must_use]
    pub fn new(first_token: u64, prng: &mut Prng) -> Writer {
        let mut settings = ProducerSettings::default();
        settings.delivery_timeout_ms = u64::from(u32::MAX);
        Writer {
            first_token,
            sent: 0,
            version: some_version(prng, PRODUCE_VERSION_MIN, PRODUCE_VERSION_MAX),
            producer: Producer::new(settings),
            waiting: BTreeMap::new(),
            ends: BTreeMap::new(),
        }
    }

    fn write(&mut self, scene: &mut Scene, line: &mut Line) {
        let partitions = line.topics.partition_count(TOPIC);
        let partitions = partitions.expect("the topic is known") as u64;
        for _ in 0..line.prng.below(12) {
            if self.producer.outstanding_records() >= OUTSTANDING_MAX {
                break;
            }
            let token = self.first_token + self.sent;
            let partition = line.prng.below(partitions) as i32;
            let at = (partition, scene.now.wall_ms);
            let content = scene
                .oracle
                .records
                .compose(token, at, some_length(&mut line.prng));
            let headers = content.headers();
            let record = content.record(partition, &headers);
            let sent = self
                .producer
                .send(scene.now, &line.topics, TOPIC, &record, self.sent);
            sent.expect("there is room, and the partition exists");
            self.sent += 1;
        }
    }

    fn request_ends(&mut self, scene: &Scene, line: &mut Line, broker: i32) {
        let partitions = line.topics.partition_count(TOPIC);
        let ends = ListOffsets {
            topic: TOPIC.to_owned(),
            partitions: (0..partitions.expect("the topic is known"))
                .take(PARTITIONS_MAX)
                .collect(),
            spec: OffsetSpec::End,
        };
        let tag = line.call(scene.now, broker, &ends);
        self.waiting.insert(tag, Waiting::Ends(broker, ends));
    }

    fn take_deliveries(&mut self, scene: &mut Scene, broker: i32) {
        while let Some(delivery) = self.producer.poll_delivery() {
            scene.oracle.records.delivered(self.first_token, &delivery);
            let receipt = delivery.outcome.as_ref().ok();
            if let Some(base_offset) = receipt.and_then(|it| it.base_offset) {
                let end = self.ends.entry((broker, delivery.partition)).or_default();
                *end = (*end).max(base_offset + delivery.tokens.len() as i64);
            }
        }
    }

    fn check_ends(&self, scene: &mut Scene, broker: i32, call: &ListOffsets, response: &Response) {
        let found = call.decode(response.version, &response.body);
        for found in found.expect("the answer decodes") {
            // A partition may refuse for a while.
            let Ok(Some(offset)) = found.offset else {
                continue;
            };
            let partition = found.partition;
            let end = self
                .ends
                .get(&(broker, partition))
                .copied()
                .unwrap_or_default();
            assert!(
                offset >= end,
                "partition {partition} ends at {offset}, behind an acknowledgement up to {end}"
            );
            scene.counts.ordered_answers += 1;
        }
    }
}

impl Role for Writer {
    fn step(&mut self, scene: &mut Scene, line: &mut Line) {
        if scene.is_busy {
            self.write(scene, line);
        }
        if self.producer.poll_identity(scene.now) {
            let broker = line.any_broker();
            let tag = line.call(scene.now, broker, &InitProducerId);
            self.waiting.insert(tag, Waiting::Identity);
        }
        while let Some(plan) = self
            .producer
            .poll_request(scene.now, &line.topics, &mut |it| line.has_room(it))
        {
            let mut body = Vec::new();
            let encoded = self.producer.encode_request(&plan, self.version, &mut body);
            encoded.expect("it fits");
            let tag = line.send(scene.now, plan.broker, ApiKey::Produce, self.version, &body);
            self.waiting
                .insert(tag, Waiting::Produce(plan.broker, plan.request));
            if line.prng.chance(1, 3) {
                self.request_ends(scene, line, plan.broker);
            }
        }
        line.wanted.extend(self.producer.take_metadata_wanted());
    }

    fn answer(&mut self, scene: &mut Scene, _: &mut Line, response: &Response) {
        let waiting = self.waiting.remove(&response.tag);
        let (version, body) = (response.version, &response.body[..]);
        match waiting.expect("it waits for an answer") {
            Waiting::Identity => {
                let answer = InitProducerId.decode(version, body);
                self.producer.handle_identity(scene.now, may_pass(answer));
            }
            Waiting::Produce(broker, request) => {
                let handled = self
                    .producer
                    .handle_response(scene.now, request, version, body);
                handled.expect("the answer decodes");
                self.take_deliveries(scene, broker);
            }
            Waiting::Ends(broker, call) => self.check_ends(scene, broker, &call, response),
        }
    }

    fn lose(&mut self, scene: &mut Scene, _: &mut Line, tag: u64) {
        match self.waiting.remove(&tag) {
            Some(Waiting::Identity) => {
                let lost = Err(connection_lost());
                self.producer.handle_identity(scene.now, lost);
            }
            Some(Waiting::Produce(_, request)) => self.producer.handle_failure(scene.now, request),
            Some(Waiting::Ends(..)) | None => {}
        }
    }

    fn is_done(&self) -> bool {
        self.producer.outstanding_records() == 0
    }
}
