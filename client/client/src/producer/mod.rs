//! The producer: records in, Produce requests out, every record delivered or failed exactly once.
//!
//! Batching without a timer: records gather in their partition's open batch until a slot is free
//! (at most `in_flight_per_partition_max` batches are in flight); whatever has gathered then leaves
//! as one batch. So a lone record leaves at once and a flood leaves in full batches. Only with `linger`
//! does a batch wait for more.
//!
//! With acks=all the producer is idempotent (KIP-98): batches carry a producer id and sequences, a
//! retry repeats both, and the broker drops what it already has. When a batch fails for good the
//! later ones of its partition cannot be accepted under the same identity: they are settled, the
//! partition takes a new producer id and they are sent again under it. A batch whose fate is unknown is
//! never given another sequence. Until the broker has acknowledged a batch of an identity, only one is in
//! flight in its partition. A batch that the topic finds too large is split.
//!
//! The driver requests a topic's metadata before it sends to it, and calls: `send`, then
//! `poll_request` until it is `None` and `encode_request` for each; `handle_response`,
//! `handle_failure` or `handle_unsendable` for each; `poll_identity`, `handle_identity`;
//! `take_metadata_wanted`; `poll_delivery`; `handle_timeouts` at `next_deadline_ns`.

mod batch;
#[cfg(feature = "polling")]
mod claim;
mod condition;
mod gapless;
mod identity;
mod intake;
mod keyless;
mod queue;
mod response;
mod settings;
mod split;
#[cfg(test)]
mod tests;
mod timeouts;
mod transaction;

#[cfg(feature = "polling")]
pub(crate) use claim::Claimed;
pub use highwater_wire::Acks;
pub use settings::{Delivery, ProduceRequestPlan, ProducerSettings, Receipt, StageTimes};

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use highwater_base::{LookupMap, Now};
use highwater_wire::EncodeError;
use highwater_wire::produce::{PartitionProduceData, ProduceRequest};

use self::identity::Identity;
use self::queue::Queue;
use crate::error::ClientError;
use crate::metadata::MetadataCache;
use crate::spares::Spares;

/// Highest version of Produce that names topics instead of giving their ids.
pub const PRODUCE_VERSION_MAX: i16 = 12;

/// Where a partition's queue stands: topic, partition.
type Key = (usize, usize);

#[derive(Debug)]
struct Topic {
    name: Rc<str>,
    keyless: keyless::Keyless,
    size_limit: split::SizeLimit,
    queues: Vec<Queue>,
}

/// A request in flight.
#[derive(Debug, Default)]
struct Request {
    broker: i32,
    /// The ids of its batches, in the order of their keys.
    parts: Vec<(Key, u64)>,
}

/// The state machine; see the module.
#[derive(Debug)]
pub struct Producer {
    settings: ProducerSettings,
    identity: Identity,
    /// Counts the identities that the producer was given.
    identity_generation: u64,
    identity_retry_at_ns: u64,
    topics: Vec<Topic>,
    by_name: BTreeMap<Rc<str>, usize>,
    /// Queues that may have something to send: all that are not empty are among them.
    ready: BTreeSet<Key>,
    /// A copy of `ready` to iterate over, empty between calls.
    candidates: Vec<Key>,
    /// See [`Producer::take_new_batch`].
    has_new_batch: bool,
    requests: LookupMap<u64, Request>,
    /// By broker: the end of the last pause that it has asked for.
    throttles: BTreeMap<i32, u64>,
    spare_parts: Spares<(Key, u64)>,
    spare_bytes: Spares<u8>,
    spare_tokens: Spares<u64>,
    linger_ns: u64,
    wants_stage_times: bool,
    /// Leaders and their epochs that responses have named.
    hints: BTreeMap<Key, (i32, i32)>,
    request_next: u64,
    batch_next: u64,
    timeouts_due_ns: u64,
    /// Batches that were begun until then do not linger.
    flushed_ns: Option<u64>,
    queued_bytes: usize,
    queued_records: usize,
    deliveries: VecDeque<(Delivery, Option<StageTimes>)>,
    metadata_wanted: BTreeSet<Rc<str>>,
    /// Why a broker refused a batch that is sent again; until one is delivered.
    refusal: Option<ClientError>,
    transaction: Option<transaction::Transaction>,
    stop: Option<gapless::Stop>,
}

impl Producer {
    /// A producer without anything queued.
    #[must_use]
    pub fn new(settings: ProducerSettings) -> Producer {
        let identity = match settings.acks {
            Acks::All => Identity::Wanted,
            Acks::None | Acks::Leader => Identity::Off,
        };
        Producer {
            linger_ns: u64::try_from(settings.linger.as_nanos()).unwrap_or(u64::MAX),
            stop: gapless::Stop::at_start(&settings),
            settings,
            identity,
            identity_generation: 0,
            identity_retry_at_ns: 0,
            topics: Vec::new(),
            by_name: BTreeMap::new(),
            ready: BTreeSet::new(),
            candidates: Vec::new(),
            has_new_batch: false,
            requests: LookupMap::default(),
            throttles: BTreeMap::new(),
            spare_parts: Spares::default(),
            spare_bytes: Spares::default(),
            spare_tokens: Spares::default(),
            wants_stage_times: false,
            hints: BTreeMap::new(),
            request_next: 0,
            batch_next: 0,
            timeouts_due_ns: 0,
            flushed_ns: None,
            queued_bytes: 0,
            queued_records: 0,
            deliveries: VecDeque::new(),
            metadata_wanted: BTreeSet::new(),
            refusal: None,
            transaction: None,
        }
    }

    /// Records that were sent and neither delivered nor failed yet.
    #[must_use]
    pub fn outstanding_records(&self) -> usize {
        self.queued_records
    }

    /// Why records are not delivered though their broker answers.
    #[must_use]
    pub fn refusal(&self) -> Option<&ClientError> {
        self.refusal.as_ref()
    }

    /// The settings it was made with.
    #[must_use]
    pub fn settings(&self) -> &ProducerSettings {
        &self.settings
    }

    /// Changes the linger of the settings.
    pub fn set_linger(&mut self, linger: Duration) {
        self.settings.linger = linger;
        self.linger_ns = u64::try_from(linger.as_nanos()).unwrap_or(u64::MAX);
    }

    /// Makes later requests ask for [`StageTimes`].
    pub fn request_stage_times(&mut self) {
        self.wants_stage_times = true;
    }

    fn queue(&mut self, key: Key) -> &mut Queue {
        &mut self.topics[key.0].queues[key.1]
    }

    /// Turns the open batch into a waiting one.
    fn close(&mut self, key: Key) {
        let Some(open) = self.queue(key).open.take() else {
            return;
        };
        let id = self.batch_next;
        self.batch_next += 1;
        match open.close(id, self.settings.codec) {
            Ok(batch) => self.queue(key).batches.push_back(batch),
            Err((error, tokens, bytes)) => self.deliver(key, tokens, bytes, Err(error)),
        }
    }

    fn deliver(
        &mut self,
        key: Key,
        tokens: Vec<u64>,
        budget_bytes: usize,
        outcome: Result<Receipt, ClientError>,
    ) {
        if let Err(error) = &outcome {
            self.fail_transaction(error);
            self.stop_after(error);
            if let Some(condition @ Ok(_)) = &mut self.queue(key).condition {
                *condition = Err(error.clone());
            }
        }
        self.queued_bytes -= budget_bytes;
        self.queued_records -= tokens.len();
        let topic = Rc::clone(&self.topics[key.0].name);
        self.deliveries.push_back((
            Delivery {
                topic,
                partition: key.1 as i32,
                tokens,
                outcome,
            },
            None,
        ));
    }

    /// The next request to send, if there is one: every partition of one leader that has a batch
    /// ready contributes one. `may_use` returns whether a broker can take a request now.
    pub fn poll_request(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        may_use: &mut dyn FnMut(i32) -> bool,
    ) -> Option<ProduceRequestPlan> {
        self.drop_failed_transaction();
        let in_flight_max = self.settings.in_flight_per_partition_max;
        let (mut broker, mut parts, mut bytes) = (None, self.spare_parts.take(), 0);
        let mut candidates = std::mem::take(&mut self.candidates);
        candidates.extend(self.ready.iter().copied());
        for key in candidates.drain(..) {
            self.drop_fenced(key);
            self.drop_stopped(key);
            self.follow_new_leader(now, metadata, key);
            let lingers_until_ns = self.lingers_until_ns(key);
            if lingers_until_ns.is_some_and(|at| !now.reached(at)) {
                continue;
            }
            let may_assign = self.may_assign(key);
            let topic = &self.topics[key.0];
            let queue = &topic.queues[key.1];
            let allowed = queue.in_flight_allowed(in_flight_max, topic.size_limit.accepted_bytes);
            if !queue.sendable(now.monotonic_ns, allowed, may_assign) {
                if queue.is_empty() {
                    self.ready.remove(&key);
                }
                continue;
            }
            let transaction = self.transaction.as_mut();
            if transaction.is_some_and(|it| !it.may_write(key)) {
                continue;
            }
            let Some(leader) = self.leader_for(now, metadata, key) else {
                continue;
            };
            if broker.is_none() && self.throttled_until_ns(now, leader).is_none() && may_use(leader)
            {
                broker = Some(leader);
            }
            if broker != Some(leader) {
                continue;
            }
            let Some(at) = self.waiting_batch(key, metadata) else {
                continue;
            };
            if self.transaction.is_some() {
                self.queue(key).batches[at].set_transactional();
            }
            let request_bytes_max = self.settings.request_bytes_max;
            let queue = self.queue(key);
            let size = queue.batches[at].bytes.len();
            if bytes > 0 && bytes + size > request_bytes_max {
                continue;
            }
            bytes += size;
            queue.send(at, leader);
            parts.push((key, queue.batches[at].id));
        }
        self.candidates = candidates;
        self.plan(broker, parts)
    }

    fn plan(&mut self, broker: Option<i32>, parts: Vec<(Key, u64)>) -> Option<ProduceRequestPlan> {
        let Some(broker) = broker.filter(|_| !parts.is_empty()) else {
            self.spare_parts.give(parts);
            return None;
        };
        let request = self.request_next;
        self.request_next += 1;
        self.requests.insert(request, Request { broker, parts });
        Some(ProduceRequestPlan {
            request,
            broker,
            answered: self.settings.acks != Acks::None,
        })
    }

    /// What was sent so far leaves without lingering.
    pub fn flush(&mut self, now: Now) {
        self.flushed_ns = Some(now.monotonic_ns);
    }

    /// Until when a partition waits for more records, where its open batch is all it has to send.
    fn lingers_until_ns(&self, key: Key) -> Option<u64> {
        let linger_ns = Some(self.linger_ns).filter(|ns| *ns > 0)?;
        let queue = &self.topics[key.0].queues[key.1];
        let created_ns = queue.open.as_ref()?.created_ns();
        let lingers = queue.waiting().is_none() && self.flushed_ns < Some(created_ns);
        lingers.then(|| created_ns.saturating_add(linger_ns))
    }

    /// Ends a backoff if the metadata names another leader than the one that has failed.
    fn follow_new_leader(&mut self, now: Now, metadata: &MetadataCache, key: Key) {
        let topic = &mut self.topics[key.0];
        let queue = &mut topic.queues[key.1];
        if !now.reached(queue.retry_at_ns)
            && let Ok((leader, _)) = metadata.leader(&topic.name, key.1 as i32)
            && leader != queue.leader
        {
            queue.end_backoff();
        }
    }

    /// The leader to send to; none while it is unknown or another one still owes answers.
    fn leader_for(&mut self, now: Now, metadata: &MetadataCache, key: Key) -> Option<i32> {
        let name = Rc::clone(&self.topics[key.0].name);
        match metadata.leader(&name, key.1 as i32) {
            Ok((leader, _)) => {
                let queue = self.queue(key);
                (queue.in_flight == 0 || queue.leader == leader).then_some(leader)
            }
            Err(_) => {
                self.metadata_wanted.insert(name);
                self.queue(key).back_off(now.monotonic_ns, 0);
                None
            }
        }
    }

    fn waiting_batch(&mut self, key: Key, metadata: &MetadataCache) -> Option<usize> {
        let at = self.queue(key).waiting().or_else(|| {
            self.close(key);
            let topic = &mut self.topics[key.0];
            let partitions = metadata.partition_count(&topic.name).unwrap_or(0);
            topic.keyless.batch_left(key.1 as i32, partitions);
            self.queue(key).waiting()
        })?;
        self.fit_to_limit(key, at);
        Some(at)
    }

    /// Appends the body of a planned request.
    ///
    /// # Errors
    /// A batch longer than the protocol's length field allows.
    pub fn encode_request(
        &self,
        plan: &ProduceRequestPlan,
        version: i16,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let parts = self
            .requests
            .get(&plan.request)
            .map_or(&[][..], |request| &request.parts);
        let topics = parts
            .chunk_by(|one, next| one.0.0 == next.0.0)
            .map(|parts| {
                let topic = &self.topics[parts[0].0.0];
                let partitions = parts.iter().map(move |((_, partition), batch_id)| {
                    let batch = topic.queues[*partition]
                        .batches
                        .iter()
                        .find(|batch| batch.id == *batch_id);
                    PartitionProduceData {
                        index: *partition as i32,
                        records: batch.map(|it| &it.bytes[..]),
                        expected_offset: batch.map_or(-1, |it| it.expected_offset),
                    }
                });
                (&*topic.name, partitions)
            });
        let request = ProduceRequest {
            transactional_id: self.transaction.as_ref().map(|it| &*it.writer.id),
            acks: self.settings.acks.code(),
            timeout_ms: self.settings.request_timeout_ms as i32,
            wants_stage_times: self.wants_stage_times,
            ..Default::default()
        };
        highwater_wire::produce_request::encode(&request, topics, version, out)
    }

    /// A request with acks=0 was handed to the socket: that is all there is to know about it.
    pub fn handle_sent(&mut self, request: u64) {
        assert!(
            self.settings.acks == Acks::None,
            "requests with acks are answered"
        );
        let parts = self.take_request(request).parts;
        for &(key, batch_id) in &parts {
            if let Some(at) = self.queue(key).answered(batch_id) {
                // No response will ever name a size, so there is none to wait for.
                self.topics[key.0].size_limit.accepted_bytes = usize::MAX;
                self.complete(key, at, Receipt::WITHOUT_OFFSET);
            }
        }
        self.spare_parts.give(parts);
    }

    fn take_request(&mut self, request: u64) -> Request {
        self.requests.remove(&request).unwrap_or_default()
    }

    /// Delivers the batch at a position.
    fn complete(&mut self, key: Key, at: usize, receipt: Receipt) {
        self.refusal = None;
        let queue = self.queue(key);
        queue.went_well();
        if let Some(batch) = queue.batches.remove(at) {
            if let (Some(whole), Some(_)) = (batch.uncertain_whole, receipt.base_offset) {
                queue.whole_is_not_stored(whole);
            }
            self.spare_bytes.give(batch.bytes);
            self.deliver(key, batch.tokens, batch.budget_bytes, Ok(receipt));
        }
        self.ready.insert(key);
    }

    fn ready_keys(&self) -> Vec<Key> {
        self.ready.iter().copied().collect()
    }

    /// Fails the batch at a position for good.
    fn fail(&mut self, key: Key, at: usize, error: ClientError) {
        let Some(batch) = self.queue(key).remove_failed(at) else {
            return;
        };
        if batch.sequence.is_some() {
            self.leave_gap(key);
        }
        self.ready.insert(key);
        self.deliver(key, batch.tokens, batch.budget_bytes, Err(error));
    }

    /// Topics whose metadata turned out to be old.
    pub fn take_metadata_wanted(&mut self) -> Vec<String> {
        std::mem::take(&mut self.metadata_wanted)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    /// The next batch whose fate is known.
    pub fn poll_delivery(&mut self) -> Option<Delivery> {
        self.poll_timed_delivery().map(|it| it.0)
    }

    /// The same, with the times of its request if the broker has sent them.
    pub fn poll_timed_delivery(&mut self) -> Option<(Delivery, Option<StageTimes>)> {
        self.deliveries.pop_front()
    }

    /// Takes the memory of a delivery back, for a later batch.
    pub fn recycle(&mut self, delivery: Delivery) {
        self.spare_tokens.give(delivery.tokens);
    }
}
