//! Produce (key 0): walks the request in place; each partition's batch is appended or goes to its core.

use std::sync::Arc;

use highwater_base::{CoreId, ErrorCode, Now};
use highwater_port::Outbox;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_wire::Acks;
use highwater_wire::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};

use super::{Context, Handled, Owners};
use crate::base::connection::Answer;
use crate::base::message::{Message, ProducePart, ProduceResult};
use crate::base::partition_table::{Owner, TopicEntry};
use crate::base::rejections::{Sequenced, Stream};
use crate::base::request::{Arrived, Request};
use crate::base::request_order::State;
use crate::base::slab::Key;
use crate::core::Core;
use crate::parts::produce::Produces;
use crate::parts::produce::pending::{PendingProduce, Place, TopicSpan, topic_hash};
use crate::policies::Policies;

/// First version that names topics by id.
const TOPIC_ID_FROM: i16 = 13;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ProduceRequest::parse)?;

    let (core, produces) = (&mut *cx.core, &mut *cx.produces);
    let request = arrived.request;
    let known_acks = Acks::from_code(decoded.acks);
    let acks = known_acks.unwrap_or(Acks::All);
    let wanted = (acks, decoded.timeout_ms);
    let mut pending = produces.entry_for_client(core, cx.now, request, wanted);
    pending.wants_stage_times = decoded.wants_stage_times;

    // Most requests have one topic, which is then decoded once for both walks.
    let mut others = decoded.topic_data.iter();
    let first = others.next();
    for topic in first.into_iter().chain(others.clone()) {
        list_topic(&mut pending, &topic);
    }
    let key = produces.begin(pending);
    let refused = rejection(core, &request, known_acks, decoded.transactional_id);
    let connection = core.connections.get(request.connection);
    let has_rejections = connection.is_some_and(|it| !it.rejections.is_empty());
    let cannot_retry = acks == Acks::None;
    let mut walk = Walk {
        core,
        policies: cx.policies,
        produces,
        now: cx.now,
        arrived,
        key,
        transactional_id: decoded.transactional_id,
    };
    let mut index = 0u32;
    for topic in first.into_iter().chain(others) {
        for partition in topic.partition_data.iter() {
            let is_oldest = cannot_retry || (has_rejections && walk.is_retry(&topic, &partition));
            let taken = match refused {
                Some(code) => Err(code),
                None => walk.partition(index, &topic, &partition, is_oldest),
            };
            if let Err(code) = taken {
                walk.produces.refuse(key, index, code.into());
            }
            index += 1;
        }
    }
    if !produces.forwards.is_empty() {
        produces
            .forwards
            .send(core, arrived.request.connection, key, acks, cx.out);
    } else if acks == Acks::None {
        complete_silently(core, &request, cx.out);
    }
    produces.finish(core, key, cx.out);
    Ok(())
}

/// With `acks=0` there is nothing to wait for: the slot is settled, and errors come later. What other cores
/// take keeps its slot until they have, so that they are not sent without end.
fn complete_silently(core: &mut Core, request: &Request, out: &mut Outbox<Message>) {
    if let Some(connection) = core.connections.get_mut(request.connection) {
        connection.order.began(State::Records);
    }
    let (id, sequence) = (request.connection, request.sequence);
    core.connections
        .complete(id, sequence, Answer::Silence, out);
}

/// The error for all partitions of a request.
fn rejection(
    core: &Core,
    request: &Request,
    acks: Option<Acks>,
    transactional_id: Option<&str>,
) -> Option<ErrorCode> {
    match acks {
        None => Some(ErrorCode::InvalidRequiredAcks),
        Some(_) => core
            .access(request)
            .to(ResourceType::TransactionalId, transactional_id?)
            .err(),
    }
}

/// A request on its way through its partitions.
struct Walk<'a> {
    core: &'a mut Core,
    policies: &'a mut Policies,
    produces: &'a mut Produces,
    now: Now,
    arrived: &'a Arrived<'a>,
    key: Key,
    transactional_id: Option<&'a str>,
}

impl Walk<'_> {
    /// Whether a batch is the retry of the oldest one that was rejected on this connection.
    #[cold]
    fn is_retry(
        &mut self,
        topic: &TopicProduceData<'_>,
        partition: &PartitionProduceData<'_>,
    ) -> bool {
        let connection = self
            .core
            .connections
            .get_mut(self.arrived.request.connection);
        let batch = Sequenced::of(partition.records.unwrap_or_default());
        connection.zip(batch).is_some_and(|(connection, batch)| {
            let stream = Stream {
                topic: topic_hash(topic.name, topic.topic_id),
                partition: partition.index,
                producer_id: batch.producer_id,
            };
            connection.rejections.arrived(stream, batch)
        })
    }

    /// Appends a partition's batch, or adds it to what goes to its core.
    fn partition(
        &mut self,
        index: u32,
        topic: &TopicProduceData<'_>,
        partition: &PartitionProduceData<'_>,
        is_oldest: bool,
    ) -> Result<(), ErrorCode> {
        let version = self.arrived.request.version;
        let id = (version >= TOPIC_ID_FROM).then_some(topic.topic_id);
        let access = self.core.access(&self.arrived.request);
        let entry = Arc::clone(access.topic_or_id(topic.name, id)?);
        if entry.is_internal {
            return Err(ErrorCode::InvalidTopicException);
        }
        if entry.config.imports && self.rejects_import(index, &entry) {
            return Ok(());
        }
        let records = partition.records.unwrap_or_default();
        let owner = entry.owner(partition.index, self.core.cores);
        match owner.ok_or(ErrorCode::UnknownTopicOrPartition)? {
            Owner::Here(log) => {
                self.count(self.core.id, records);
                let (key, config) = (self.key, &entry.config);
                let place = Place {
                    key,
                    index,
                    log,
                    config,
                    version,
                    is_oldest,
                    has_transactional_id: false,
                    checked: None,
                    expected_offset: partition.expected_offset,
                };
                if self.transactional_id.is_some() {
                    let part = self.part(index, &entry, partition, is_oldest);
                    self.produces.append_part(
                        self.core,
                        self.policies,
                        self.now,
                        (key, index, log),
                        config,
                        &part,
                    );
                } else if !self.append(&place, records) {
                    let part = self.part(index, &entry, partition, is_oldest);
                    self.produces.append_later(self.core, key, index, log, part);
                }
            }
            Owner::Offline => {
                let partition = partition.index;
                self.produces
                    .refuse_offline(self.key, index, &entry, partition);
            }
            Owner::OtherNode => return Err(ErrorCode::NotLeaderOrFollower),
            Owner::Elsewhere(owner) => {
                self.count(owner, records);
                self.core.counters.forwarded_bytes += records.len() as u64;
                let mut part = self.part(index, &entry, partition, is_oldest);
                let unpacking = &mut self.core.unpacking;
                let bytes = part.records.bytes();
                part.checked = unpacking.check_for_owner(bytes, &entry.config, version, self.now);
                self.produces.forwards.add(owner, part);
            }
        }
        Ok(())
    }

    #[inline]
    fn append(&mut self, place: &Place<'_>, records: &[u8]) -> bool {
        let (core, policies, now) = (&mut *self.core, &mut *self.policies, self.now);
        match self.arrived.frame.diverted() {
            Some(batch) => self
                .produces
                .append_diverted(core, policies, now, place, batch),
            None => self.produces.append(core, policies, now, place, records),
        }
    }

    /// Write on a topic is not enough to forge its copy.
    #[cold]
    fn rejects_import(&mut self, index: u32, entry: &TopicEntry) -> bool {
        let is_denied = !self.core.access(&self.arrived.request).allows(
            Operation::Alter,
            ResourceType::Cluster,
            CLUSTER,
        );
        if is_denied {
            self.produces.refuse(
                self.key,
                index,
                crate::base::import::read_only(&entry.config),
            );
        }
        is_denied
    }

    fn count(&mut self, owner: CoreId, records: &[u8]) {
        let bytes = records.len() as u64;
        self.core.count_traffic(&self.arrived.request, owner, bytes);
    }

    /// A partition's batch as it can outlive the frame, without a copy.
    fn part(
        &self,
        index: u32,
        entry: &TopicEntry,
        partition: &PartitionProduceData<'_>,
        is_oldest: bool,
    ) -> ProducePart {
        let records = partition.records.unwrap_or_default();
        ProducePart {
            index,
            topic_id: entry.id,
            partition: partition.index,
            version: self.arrived.request.version,
            is_oldest,
            records: self.arrived.frame.share(records),
            checked: None,
            expected_offset: partition.expected_offset,
            transactional_id: self
                .transactional_id
                .map(|it| self.arrived.frame.share(it.as_bytes())),
        }
    }
}

fn list_topic(pending: &mut PendingProduce, topic: &TopicProduceData<'_>) {
    pending.topics.push(TopicSpan {
        topic_id: topic.topic_id,
        name_start: pending.names.len(),
        name_len: topic.name.len(),
        first: pending.results.len(),
        count: topic.partition_data.len(),
    });
    pending.names.push_str(topic.name);
    for partition in topic.partition_data.iter() {
        let result = ProduceResult::pending(0, partition.index);
        pending.results.push(result);
        let records = partition.records.unwrap_or_default();
        pending.batches.push(Sequenced::of(records));
    }
}

#[cfg(test)]
mod tests {
    use highwater_port::FrameVerdict;
    use highwater_wire::{ApiKey, Array};

    use super::*;
    use crate::testing::TestNode;

    #[test]
    fn a_produce_of_more_than_500_000_entries_is_rejected() {
        for (topics, partitions) in [(1, 500_001), (500_001, 0)] {
            let partitions = vec![PartitionProduceData::default(); partitions];
            let topics = Vec::from_iter((0..topics).map(|_| TopicProduceData {
                partition_data: Array::from(&partitions),
                ..Default::default()
            }));
            let request = ProduceRequest {
                acks: -1,
                topic_data: Array::from(&topics),
                ..Default::default()
            };
            let mut body = Vec::new();
            request.encode(9, &mut body).unwrap();

            let mut node = TestNode::new(1, &[("orders", 1)]);
            let id = node.connect(0);
            let verdict = node.request(0, id, ApiKey::Produce, 9, &body);
            assert!(matches!(verdict, FrameVerdict::Close(_)), "{verdict:?}");
        }
    }
}
