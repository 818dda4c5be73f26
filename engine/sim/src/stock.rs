//! Models of stock idempotent producers: librdkafka and the Java client.
//!
//! One client runs several short-lived producers at a time. Each has five batches in flight from its first
//! one on, draws its library's conclusions from responses (`docs/clients.md`), and reports to the oracle
//! what it would tell the application.

mod partition;
mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use highwater_client::calls::{Call, InitProducerId};
use highwater_client::connection::Response;
use highwater_wire::ApiKey;

use crate::client::line::{Line, may_pass};
use crate::client::{Role, TOPIC};
use crate::scene::Scene;
use partition::{Attempt, Library, Partition, Reply, Report};

/// Partitions that one producer writes to, at most.
const PARTITIONS_MAX: u64 = 3;
/// Producers that one client runs at a time. They share its connections.
const LIVES_MAX: usize = 24;
/// The shortest time between two InitProducerId requests.
const ID_INTERVAL_MS: u64 = 20;

/// See the module.
#[derive(Debug, Default)]
pub struct StockProducer {
    lives: Vec<Life>,
    /// The tag of the InitProducerId request for the next producer.
    id_request: Option<u64>,
    id_request_at_ns: u64,
}

/// One producer instance.
#[derive(Debug)]
struct Life {
    producer_id: i64,
    next_token: u64,
    partitions: BTreeMap<i32, Partition>,
    /// The leaders at the start. The producer follows the client's metadata only after an error that
    /// asks for a refresh.
    leaders: BTreeMap<i32, i32>,
    in_flight: BTreeMap<u64, (i32, Attempt)>,
    batches_left: u64,
    next_batch_at_ns: u64,
    /// The longest time between two batches.
    interval_ms: u64,
    /// The application closes the producer at the first retry after its last batch.
    is_impatient: bool,
    /// librdkafka sends nothing until all responses are in, and then starts a new epoch.
    drains_for_bump: bool,
}

impl Life {
    fn new(scene: &mut Scene, line: &mut Line, producer_id: i64) -> Life {
        let count = line.topics.partition_count(TOPIC);
        let count = count.expect("the topic is known") as u64;
        let prng = &mut line.prng;
        let library = match prng.chance(2, 3) {
            true => Library::Librdkafka,
            false => Library::Java,
        };
        let indexes = (0..=prng.below(PARTITIONS_MAX)).map(|_| prng.below(count) as i32);
        let partitions = BTreeMap::from_iter(indexes.map(|it| (it, Partition::new(library))));
        let interval_ms = [5, 200, 700, 1_500][prng.below(4) as usize];
        let (batches_left, first_ms) = (2 + prng.below(7), prng.below(interval_ms));
        let is_impatient = prng.chance(1, 3);
        let leader_of = |&index| Some((index, request::leader(line, index)?));
        scene.counts.stock_producers += 1;
        scene.oracle.producer_id_issued(producer_id);
        Life {
            producer_id,
            leaders: partitions.keys().filter_map(leader_of).collect(),
            next_token: scene.new_producer(),
            partitions,
            in_flight: BTreeMap::new(),
            batches_left,
            next_batch_at_ns: scene.now.plus_ms(first_ms),
            interval_ms,
            is_impatient,
            drains_for_bump: false,
        }
    }

    /// The application hands over the records of one batch, when that is due.
    fn write(&mut self, scene: &mut Scene, line: &mut Line) {
        if !scene.is_busy {
            self.batches_left = 0;
        }
        if self.batches_left == 0 || !scene.now.reached(self.next_batch_at_ns) {
            return;
        }
        self.batches_left -= 1;
        self.next_batch_at_ns = scene.now.plus_ms(line.prng.below(self.interval_ms));
        let at = line.prng.below(self.partitions.len() as u64) as usize;
        let (&index, partition) = self.partitions.iter_mut().nth(at).expect("in range");
        let tokens = self.next_token..self.next_token + 1 + line.prng.below(2);
        self.next_token = tokens.end;
        for token in tokens.clone() {
            scene.oracle.records.sent(token, index, scene.now.wall_ms);
        }
        partition.push(tokens, scene.now.wall_ms);
    }

    fn send(&mut self, scene: &mut Scene, line: &mut Line) {
        if self.drains_for_bump {
            if !self.in_flight.is_empty() {
                return;
            }
            self.drains_for_bump = false;
            self.partitions.values_mut().for_each(Partition::bump_epoch);
        }
        for (&index, partition) in self.partitions.iter_mut().filter(|it| !it.1.is_empty()) {
            let known = self.leaders.get(&index).copied();
            let Some(leader) = known.or_else(|| request::leader(line, index)) else {
                line.wanted.push(TOPIC.to_owned());
                continue;
            };
            while let Some(attempt) = partition.next_attempt(scene.now, leader) {
                let body =
                    request::encode(self.producer_id, index, &attempt, scene.oracle.records.keys);
                let tag = line.send(scene.now, leader, ApiKey::Produce, request::VERSION, &body);
                self.in_flight.insert(tag, (index, attempt));
            }
        }
    }

    fn handle(&mut self, scene: &mut Scene, line: &mut Line, tag: u64, reply: Reply) {
        let (index, attempt) = self.in_flight.remove(&tag).expect("it was sent");
        let producer_id = self.producer_id;
        scene
            .note(|| format!("producer {producer_id}, partition {index}: {attempt:x?}: {reply:?}"));
        let partition = self.partitions.get_mut(&index).expect("it was sent there");
        for report in partition.handle(scene.now, &attempt, reply) {
            if report == Report::WantsMetadata {
                self.leaders.remove(&index);
            }
            self.report(scene, line, report);
        }
    }

    fn report(&mut self, scene: &mut Scene, line: &mut Line, report: Report) {
        let records = &mut scene.oracle.records;
        match report {
            Report::Acknowledged(tokens, base_offset) => {
                for (at, token) in (0..).zip(tokens) {
                    records.acknowledged(token, Some(base_offset + at));
                }
            }
            Report::ImplicitlyAcknowledged(tokens) => {
                tokens.for_each(|token| records.acknowledged(token, None));
            }
            Report::NotStored(tokens) => tokens.for_each(|token| records.rejected(token)),
            Report::WantsMetadata => line.wanted.push(TOPIC.to_owned()),
            Report::DrainsForBump => self.drains_for_bump = true,
        }
    }

    /// Closes the producer if the application is done with it. True when it is closed.
    fn try_close(&mut self, scene: &mut Scene, line: &mut Line) -> bool {
        if self.batches_left > 0 || !self.in_flight.is_empty() {
            return false;
        }
        let gives_up = self.is_impatient && self.partitions.values().any(Partition::has_retry);
        if !gives_up && !self.partitions.values().all(Partition::is_empty) {
            return false;
        }
        for partition in std::mem::take(&mut self.partitions).into_values() {
            for report in partition.close() {
                self.report(scene, line, report);
            }
        }
        true
    }
}

impl StockProducer {
    fn life_of(&mut self, tag: u64) -> &mut Life {
        let life = self
            .lives
            .iter_mut()
            .find(|it| it.in_flight.contains_key(&tag));
        life.expect("a producer waits for this response")
    }
}

impl Role for StockProducer {
    fn step(&mut self, scene: &mut Scene, line: &mut Line) {
        self.lives.retain_mut(|life| {
            life.write(scene, line);
            life.send(scene, line);
            !life.try_close(scene, line)
        });
        let is_due = self.id_request.is_none() && scene.now.reached(self.id_request_at_ns);
        if is_due && scene.is_busy && self.lives.len() < LIVES_MAX {
            self.id_request_at_ns = scene.now.plus_ms(ID_INTERVAL_MS);
            let broker = line.any_broker();
            self.id_request = Some(line.call(scene.now, broker, &InitProducerId));
        }
    }

    fn answer(&mut self, scene: &mut Scene, line: &mut Line, response: &Response) {
        let tag = response.tag;
        if self.id_request.take_if(|it| *it == tag).is_none() {
            let reply = request::decode(&response.body);
            return self.life_of(tag).handle(scene, line, tag, reply);
        }
        let identity = may_pass(InitProducerId.decode(response.version, &response.body));
        self.lives
            .extend(identity.ok().map(|it| Life::new(scene, line, it.id)));
    }

    fn lose(&mut self, scene: &mut Scene, line: &mut Line, tag: u64) {
        if self.id_request.take_if(|it| *it == tag).is_none() {
            self.life_of(tag).handle(scene, line, tag, Reply::Lost);
        }
    }

    fn is_done(&self) -> bool {
        self.lives.is_empty()
    }
}
