//! What a fetch costs, and that its response equals a read of all its partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::account::Resource;
use highwater_base::buffer::costs::copied_bytes;
use highwater_base::prng::Prng;
use highwater_meta::MetadataRecord;
use highwater_port::ConnectionId;
use highwater_security::authorizer::Mode;

use super::subscriptions::Subscriptions;
use super::tests::{Ask, Got, WAIT_MS};
use crate::testing::{TestNode, batch};

const BATCH_BYTES: usize = 61 + 100;

/// A consumer of `orders` on core 0: like Java's with a session, or like librdkafka's without.
struct Consumer {
    id: ConnectionId,
    offsets: BTreeMap<i32, i64>,
    /// What the session has.
    sent: BTreeMap<i32, i64>,
    ask: Ask,
    /// The latest row of each partition, without records once they are consumed.
    view: BTreeMap<i32, Got>,
}

impl Consumer {
    fn new(node: &mut TestNode, partitions: i32, has_session: bool) -> Consumer {
        let mut consumer = Consumer {
            id: node.connect(0),
            offsets: (0..partitions).map(|partition| (partition, 0)).collect(),
            sent: BTreeMap::new(),
            ask: Ask {
                session: (0, if has_session { 0 } else { -1 }),
                ..Ask::of(&[])
            },
            view: BTreeMap::new(),
        };
        Arc::make_mut(&mut node.shard(0).core.node.config).steering = false;
        consumer.send(node, 0);
        node.settle();
        consumer.receive(node).expect("a response");
        consumer
    }

    fn send(&mut self, node: &mut TestNode, wait_ms: i32) {
        let changed = self
            .offsets
            .clone()
            .into_iter()
            .filter(|(at, offset)| self.sent.get(at) != Some(offset));
        let forgotten = self
            .sent
            .keys()
            .copied()
            .filter(|at| !self.offsets.contains_key(at));
        self.ask.topics = vec![("orders", changed.collect())];
        self.ask.forgotten = vec![("orders", forgotten.collect())];
        self.ask.wait_ms = wait_ms;
        self.view.retain(|at, _| self.offsets.contains_key(at));
        self.view.values_mut().for_each(|row| row.bytes = 0);
        node.fetch(0, self.id, &self.ask);
    }

    /// The record bytes of the response, if there is one.
    fn receive(&mut self, node: &mut TestNode) -> Option<usize> {
        let response = node.fetched(0, self.id).pop()?;
        assert_eq!(response.error, 0);
        if response.session != 0 {
            self.ask.session = (response.session, self.ask.session.1 + 1);
            self.sent = self.offsets.clone();
        }
        // A session repeats an error for as long as it lasts.
        self.view.values_mut().for_each(|row| row.error = 0);
        for row in &response.partitions {
            *self.offsets.get_mut(&row.partition).expect("it is wanted") +=
                (row.bytes / BATCH_BYTES) as i64;
            self.view.insert(row.partition, row.clone());
        }
        Some(response.bytes())
    }
}

/// What a new connection reads at these offsets.
fn full_read(node: &mut TestNode, offsets: &BTreeMap<i32, i64>) -> BTreeMap<i32, Got> {
    let id = node.connect(0);
    let ask = Ask {
        wait_ms: 0,
        ..Ask::of(&Vec::from_iter(offsets.clone()))
    };
    let rows = node.fetch_at_once(0, id, &ask).partitions;
    node.disconnect(0, id);
    rows.into_iter().map(|row| (row.partition, row)).collect()
}

/// Commits a batch while all other cores stand still.
fn commit_alone(node: &mut TestNode, partition: i32) {
    let (core, log) = node.log_of("orders", partition);
    let now = node.now;
    let batch = batch(100);
    let header = highwater_base::BatchHeader::parse(&batch).expect("a batch");
    node.shard(core)
        .core
        .store
        .append(log, now, &header, &batch, None)
        .expect("room");
    while node.turn(core) {}
}

#[test]
fn a_record_for_a_waiting_consumer_costs_one_message_on_any_number_of_cores() {
    for (cores, has_session) in [(8, true), (8, false), (64, true), (64, false)] {
        let mut node = TestNode::new(cores, &[("orders", 64)]);
        let mut consumer = Consumer::new(&mut node, 64, has_session);
        let messages = node.messages;
        for record in 0..128 {
            consumer.send(&mut node, WAIT_MS);
            node.append("orders", record % 64, &batch(100));
            assert_eq!(consumer.receive(&mut node), Some(BATCH_BYTES));
        }
        let bundles_of_empties = 128 / 32;
        assert!(
            node.messages - messages <= 128 + bundles_of_empties,
            "{cores} cores"
        );
    }
}

#[test]
fn an_incremental_fetch_does_not_look_at_idle_partitions() {
    let mut node = TestNode::new(1, &[("orders", 1000)]);
    let mut consumer = Consumer::new(&mut node, 1000, true);
    for partition in [7, 500, 7, 999] {
        consumer.send(&mut node, WAIT_MS);
        let parked = node
            .shard(0)
            .fetches
            .pending
            .values()
            .next()
            .expect("it waits");
        assert!(parked.targets.len() <= 1 && parked.local.is_empty());
        node.append("orders", partition, &batch(100));
        assert_eq!(consumer.receive(&mut node), Some(BATCH_BYTES));
    }
}

#[test]
fn records_of_another_core_are_lent_and_not_copied() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    node.append("orders", 1, &batch(100_000));
    let copied = copied_bytes();
    let id = node.connect(0);
    assert_eq!(
        node.fetch_at_once(0, id, &Ask::of(&[(1, 0)])).bytes(),
        100_061
    );
    assert_eq!((copied_bytes(), node.cores[0].file_bytes), (copied, 0));
    assert!(node.shard(1).core.store.borrowed_bytes().0 > 100_000);
}

#[test]
fn a_consumer_that_has_stopped_fetching_costs_one_message_per_partition() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    Consumer::new(&mut node, 2, true);
    let messages = node.messages;
    (0..20).for_each(|_| node.append("orders", 1, &batch(100)));
    assert_eq!(node.messages - messages, 1);
}

#[test]
fn a_small_limit_starves_no_partition() {
    let mut node = TestNode::new(3, &[("orders", 6)]);
    let mut consumer = Consumer::new(&mut node, 6, true);
    consumer.ask.bytes_max = 1;
    (0..60).for_each(|record| node.append("orders", record % 6, &batch(100)));
    for _ in 0..12 {
        consumer.send(&mut node, WAIT_MS);
        node.settle();
        consumer.receive(&mut node);
    }
    assert_eq!(Vec::from_iter(consumer.offsets.into_values()), [2; 6]);
}

#[test]
fn a_parked_fetch_learns_at_once_of_a_lost_right_and_of_a_deleted_topic() {
    for error in [
        ErrorCode::TopicAuthorizationFailed,
        ErrorCode::UnknownTopicOrPartition,
    ] {
        let mut node = TestNode::new(2, &[("orders", 2)]);
        let mut consumer = Consumer::new(&mut node, 2, true);
        consumer.offsets.remove(&0);
        consumer.send(&mut node, WAIT_MS);
        let shard = node.shard(0);
        let topic_id = shard.core.topic_id_of("orders").expect("known").0;
        if error == ErrorCode::TopicAuthorizationFailed {
            shard.core.image.security.mode = Mode::Enforce;
            node.apply(&[MetadataRecord::RecordsDeleted {
                topic_id,
                partition: 0,
                before: 0,
            }]);
        } else {
            node.apply(&[MetadataRecord::TopicDeleted { topic_id }]);
        }
        assert_eq!(consumer.receive(&mut node), Some(0));
        assert_eq!(consumer.view[&1].error, error.code());
    }
}

#[test]
fn consumers_beyond_the_limit_of_subscriptions_are_served_and_displace_nobody() {
    let mut node = TestNode::new(2, &[("orders", 100)]);
    node.shard(0).fetches.subscriptions = Subscriptions::new(128);
    let mut consumers = [(); 2].map(|()| Consumer::new(&mut node, 100, true));
    for partition in 0..4 {
        consumers
            .iter_mut()
            .for_each(|it| it.send(&mut node, WAIT_MS));
        node.settle();
        node.append("orders", partition, &batch(100));
        assert_eq!(
            consumers.each_mut().map(|it| it.receive(&mut node)),
            [Some(BATCH_BYTES); 2]
        );
    }
    let accounts = std::sync::Arc::clone(&node.shard(0).core.connections.accounts);
    let subscriptions = &node.shard(0).fetches.subscriptions;
    assert_eq!(
        (
            accounts.used(Resource::SubscribedPartitions),
            subscriptions.rejections
        ),
        (100, 5)
    );
    consumers.iter().for_each(|it| node.disconnect(0, it.id));
    assert_eq!(accounts.used(Resource::SubscribedPartitions), 0);
}

#[test]
fn records_that_are_read_several_times_are_counted_once() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    let mut consumer = Consumer::new(&mut node, 2, true);
    consumer.ask.bytes_min = 3 * BATCH_BYTES as i32;
    for _ in 0..2 {
        consumer.send(&mut node, WAIT_MS);
        (0..3).for_each(|_| node.append("orders", 1, &batch(100)));
        assert_eq!(consumer.receive(&mut node), Some(3 * BATCH_BYTES));
    }
    assert_eq!(
        node.shard(1).core.counters.forwarded_bytes,
        6 * BATCH_BYTES as u64
    );
}

/// One random change of the logs or of what the consumer wants. News of it may still be on its way.
fn change_something(prng: &mut Prng, node: &mut TestNode, consumer: &mut Consumer) {
    let partition = prng.below(6) as i32;
    let (core, log) = node.log_of("orders", partition);
    let end = node.shard(core).core.store.committed_end(log).0 as u64;
    match prng.below(12) {
        0 if partition > 0 => drop(consumer.offsets.remove(&partition)),
        1 => drop(
            consumer
                .offsets
                .insert(partition, prng.below(end + 2) as i64),
        ),
        2..=5 => drop(consumer.offsets.insert(partition, end as i64)),
        6 => {
            let topic_id = node.shard(0).core.topic_id_of("orders").expect("known").0;
            let before = prng.below(end + 1) as i64;
            node.apply(&[MetadataRecord::RecordsDeleted {
                topic_id,
                partition,
                before,
            }]);
        }
        _ => commit_alone(node, partition),
    }
}

#[test]
fn every_response_equals_a_full_read_whatever_news_is_on_its_way() {
    for seed in 0..40 {
        let mut prng = Prng::new(seed);
        let mut node = TestNode::new(3, &[("orders", 6)]);
        let mut consumer = Consumer::new(&mut node, 6, seed % 2 == 0);
        for step in 0..150 {
            (0..prng.below(4)).for_each(|_| change_something(&mut prng, &mut node, &mut consumer));
            let offsets = consumer.offsets.clone();
            consumer.send(&mut node, if prng.chance(1, 3) { 0 } else { WAIT_MS });
            node.settle();
            while consumer.receive(&mut node).is_none() {
                let full = full_read(&mut node, &offsets);
                assert!(
                    full.values().all(|row| row.bytes == 0 && row.error == 0),
                    "seed {seed} sleeps"
                );
                node.append("orders", prng.below(6) as i32, &batch(100));
            }
            assert_eq!(
                consumer.view,
                full_read(&mut node, &offsets),
                "seed {seed}, step {step}"
            );
        }
    }
}

#[test]
fn records_that_were_sent_for_an_earlier_fetch_do_not_answer_one_at_another_offset() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    node.append("orders", 1, &batch(100));
    let consumer = Consumer::new(&mut node, 2, false);
    node.fetch(0, consumer.id, &Ask::of(&[(1, 1)]));
    commit_alone(&mut node, 1);
    // The fetch ends, and the next arrives, before core 0 reads the news.
    let now = node.now;
    let host = &mut node.cores[0].host;
    let mut cx = host.service.split(now, &mut host.out).1;
    cx.fetch(|all, cx| all.complete_all_early(cx, consumer.id));
    node.fetch(0, consumer.id, &Ask::of(&[(1, 0)]));
    node.settle();
    let responses = node.fetched(0, consumer.id);
    assert_eq!(
        Vec::from_iter(responses.iter().map(|it| it.bytes())),
        [0, 2 * BATCH_BYTES]
    );
}
