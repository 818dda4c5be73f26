//! Changes of more partitions than fit one slice, on two cores.

use std::sync::Arc;

use highwater_base::{CoreId, ErrorCode, Offset};
use highwater_meta::MetadataRecord;
use highwater_meta::config::TopicConfig;
use highwater_meta::image::archive::ArchiveRecord;
use highwater_meta::image::tiers::{Phase, TierRecord};
use highwater_port::{ConnectionId, MemoryHost, Service};
use highwater_wire::ApiKey;
use highwater_wire::create_topics::{CreatableTopic, CreateTopicsRequest};
use highwater_wire::records::RecordBatchBuilder;

use crate::base::message::{CommittedBatch, Message};
use crate::base::quarantine::{Entry, Reason};
use crate::testing::{TestNode, batch};

const PARTITIONS: u32 = 1000;
/// On core 1.
const LAST: i32 = PARTITIONS as i32 - 1;
const ALL_OPEN: [u64; 2] = [500; 2];
const RETRY: (i16, i64) = (ErrorCode::NotLeaderOrFollower as i16, -1);
const HOUR_MS: u64 = 3_600_000;

fn open_logs(node: &mut TestNode) -> [u64; 2] {
    [0, 1].map(|core| node.shard(core).core.counters.partitions)
}

/// No turn may open or close more logs than a slice has.
fn run_until(node: &mut TestNode, mut is_done: impl FnMut(&mut TestNode) -> bool) {
    for core in [0, 1].repeat(100) {
        let before = open_logs(node)[core];
        node.turn(core);
        assert!(open_logs(node)[core].abs_diff(before) <= 128);
        if is_done(node) {
            return;
        }
    }
    panic!("the condition is never met");
}

fn begin_creation() -> (TestNode, ConnectionId) {
    let mut node = TestNode::new(2, &[]);
    let topics = [CreatableTopic {
        name: "orders",
        num_partitions: PARTITIONS as i32,
        replication_factor: 1,
        ..Default::default()
    }];
    let request = CreateTopicsRequest {
        topics: (&topics).into(),
        ..Default::default()
    };
    let (client, mut body) = (node.connect(0), Vec::new());
    request.encode(2, &mut body).unwrap();
    node.request(0, client, ApiKey::CreateTopics, 2, &body);
    run_until(&mut node, |it| open_logs(it)[1] > 0);
    (node, client)
}

fn queue(node: &mut TestNode, record: MetadataRecord) {
    node.shard(0).owners.metadata.node().queue(record);
}

fn queue_deletion(node: &mut TestNode) -> Entry {
    let topic_id = node.shard(0).core.topic_id_of("orders").unwrap();
    queue(
        node,
        MetadataRecord::TopicDeleted {
            topic_id: topic_id.0,
        },
    );
    Entry {
        since_ms: node.now.wall_ms,
        reason: Reason::Deleted,
        topic_id,
    }
}

/// Sends a record through each core, so that one of them is forwarded.
fn produce(node: &mut TestNode, partition: i32) -> [(usize, ConnectionId); 2] {
    [0, 1].map(|core| {
        let (client, mut records) = (node.connect(core), RecordBatchBuilder::new());
        records.append(node.now.wall_ms, None, Some(b"value"), &[]);
        node.produce(core, client, partition, -1, &records.finish());
        (core, client)
    })
}

fn results(node: &mut TestNode, clients: [(usize, ConnectionId); 2]) -> [(i16, i64); 2] {
    node.settle();
    clients.map(|(core, client)| node.produced(core, client)[0])
}

#[test]
fn a_creation_is_answered_when_every_log_is_open_and_earlier_producers_retry() {
    let (mut node, client) = begin_creation();
    let early = produce(&mut node, LAST);

    run_until(&mut node, |it| {
        !it.answers(0, client, ApiKey::CreateTopics, 2).is_empty()
    });
    assert_eq!(open_logs(&mut node), ALL_OPEN);
    let late = produce(&mut node, LAST);

    assert_eq!(results(&mut node, early), [RETRY; 2]);
    assert_eq!(results(&mut node, late), [(0, 1), (0, 0)]);
}

#[test]
fn a_later_record_waits_for_the_logs_of_an_earlier_one() {
    let (mut node, _) = begin_creation();
    queue_deletion(&mut node);
    // Core 1 gets the deletion while it is still opening logs.
    while node.turn(0) {}

    run_until(&mut node, |it| open_logs(it)[1] == ALL_OPEN[1]);
    node.settle();
    assert_eq!(open_logs(&mut node), [0; 2]);
    assert_eq!(node.shard(1).core.image.topic_count(), 0);
}

#[test]
fn a_restart_completes_a_creation() {
    let (mut node, _) = begin_creation();
    node.restart_by_replay();
    assert_eq!(open_logs(&mut node), ALL_OPEN);
}

#[test]
fn all_slices_of_a_deletion_go_to_one_quarantine_entry_that_expires() {
    let mut node = TestNode::new(2, &[("orders", PARTITIONS)]);
    let filled = [0, LAST - 1];
    for partition in filled {
        node.append("orders", partition, &batch(39));
    }
    let entry = queue_deletion(&mut node);
    run_until(&mut node, |it| open_logs(it)[1] < ALL_OPEN[1]);

    node.now.wall_ms += 1;
    let rejected = produce(&mut node, 1);
    assert_eq!(results(&mut node, rejected), [RETRY; 2]);
    assert_eq!(node.paths(0, "topics/orders/"), [""; 0]);
    assert_eq!(node.paths(0, &entry.note_path()).len(), 1);
    for partition in filled {
        let kept = format!("{}/{partition}/", entry.topic_path("orders"));
        assert!(!node.paths(0, &kept).is_empty(), "{kept}");
    }

    node.pass_ms(24 * HOUR_MS);
    assert_eq!(node.paths(0, "quarantine/"), [""; 0]);
}

#[test]
fn a_clean_stop_completes_a_deletion_first() {
    let mut node = TestNode::new(2, &[("orders", PARTITIONS)]);
    queue_deletion(&mut node);
    run_until(&mut node, |it| open_logs(it)[1] < ALL_OPEN[1]);

    let MemoryHost { service, out, .. } = &mut node.cores[1].host;
    service.on_shutdown(node.now, out);
    assert_eq!(open_logs(&mut node)[1], 0);
}

#[test]
fn a_changed_default_reaches_the_last_log_before_it_counts_as_applied() {
    let mut node = TestNode::new(2, &[("first", PARTITIONS), ("orders", PARTITIONS)]);
    node.append("orders", LAST, &batch(39));
    let applied = node.shard(0).core.metadata_applied;
    let config = vec![("log.retention.ms".to_owned(), "1".to_owned())];
    queue(
        &mut node,
        MetadataRecord::BrokerConfig {
            node_id: None,
            config,
        },
    );
    let retention_ms = |node: &mut TestNode| {
        node.shard(1)
            .core
            .table
            .by_name("orders")
            .unwrap()
            .config
            .retention_ms
    };

    run_until(&mut node, |it| {
        it.shard(1).core.image.defaults().retention_ms == 1
    });
    assert_ne!(retention_ms(&mut node), 1);
    run_until(&mut node, |it| it.shard(0).core.metadata_applied > applied);
    assert_eq!(retention_ms(&mut node), 1);

    // Each tick of retention visits a bounded number of logs.
    (0..12).for_each(|_| node.pass_ms(HOUR_MS));
    let (core, log) = node.log_of("orders", LAST);
    assert_eq!(node.shard(core).core.store.log_start(log), Offset(1));
}

/// Gives core 1 a new setting, and returns the configuration that its data path has before any slice.
fn begin_configuration(node: &mut TestNode, key: &str, value: &str) -> Arc<TopicConfig> {
    let id = node.shard(0).core.topic_id_of("orders").unwrap();
    let config = vec![(key.to_owned(), value.to_owned())];
    let topic_id = id.0;
    begin_batch(node, MetadataRecord::TopicConfig { topic_id, config });
    config_in_force(node)
}

fn config_in_force(node: &mut TestNode) -> Arc<TopicConfig> {
    Arc::clone(&node.shard(1).core.table.by_name("orders").unwrap().config)
}

#[test]
fn a_setting_of_a_wide_topic_takes_effect_in_slices() {
    let mut node = TestNode::new(2, &[("orders", PARTITIONS)]);
    assert_ne!(
        begin_configuration(&mut node, "retention.ms", "1").retention_ms,
        1
    );
    node.settle();
    assert_eq!(config_in_force(&mut node).retention_ms, 1);
}

#[test]
fn tiering_begins_in_slices() {
    let mut node = TestNode::new(2, &[("orders", PARTITIONS)]);
    assert!(!begin_configuration(&mut node, "remote.storage.enable", "true").is_tiered);
    assert!(has_backlog(&mut node));
}

/// Gives core 1 a batch of one record.
fn begin_batch(node: &mut TestNode, record: MetadataRecord) {
    let batch = CommittedBatch {
        first: 1,
        records: Arc::new(vec![record]),
        derived: Arc::default(),
        decided_ms: node.now.wall_ms,
    };
    let MemoryHost { service, out, .. } = &mut node.cores[1].host;
    service.on_message(node.now, CoreId(0), Message::Metadata(batch), out);
}

#[test]
fn a_core_that_is_behind_applies_small_batches_in_slices() {
    const SLICE_RECORDS: i64 = 1024;
    const BATCH_RECORDS: i64 = SLICE_RECORDS / 8;
    const SLICES: i64 = 3;

    // An empty image would skip every record before a snapshot.
    let mut node = TestNode::new(2, &[("orders", 1)]);
    let now = node.now;
    let MemoryHost { service, out, .. } = &mut node.cores[1].host;
    for first in (1..=SLICES * SLICE_RECORDS).step_by(BATCH_RECORDS as usize) {
        let ids = first..first + BATCH_RECORDS;
        let records = ids.map(|next| MetadataRecord::ProducerIds { next });
        service.owners.metadata.receive(CommittedBatch {
            first: first as u64,
            records: Arc::new(records.collect()),
            derived: Arc::default(),
            decided_ms: now.wall_ms,
        });
    }

    service.drain(now, out);
    for slice in 1..=SLICES {
        assert_eq!(service.core.image.next_producer_id(), slice * SLICE_RECORDS);
        service.on_message(now, CoreId(1), Message::Slice, out);
    }
}

fn has_backlog(node: &mut TestNode) -> bool {
    !node.shard(1).owners.metadata.backlog.jobs.is_empty()
}

/// The node has no bucket, so each of its jobs fails.
fn failed_jobs(node: &mut TestNode) -> u64 {
    let now = node.now;
    let shard = node.shard(1);
    shard.owners.bucket.figures(&shard.core, now).errors
}

#[test]
fn uploads_are_allowed_in_slices() {
    let mut node = TestNode::new(2, &[("orders", PARTITIONS)]);
    let (owner, phase) = ([1; 16], Phase::Active);
    begin_batch(&mut node, TierRecord::Owner { owner, phase }.into());
    assert!(has_backlog(&mut node));
}

#[test]
fn no_log_uses_the_bucket_while_a_claim_reaches_the_logs_in_slices() {
    let mut node = TestNode::new(2, &[("orders", PARTITIONS)]);
    let (owner, phase) = ([1; 16], Phase::Active);
    begin_batch(&mut node, TierRecord::Owner { owner, phase }.into());
    node.settle();
    begin_configuration(&mut node, "remote.storage.enable", "true");
    while failed_jobs(&mut node) == 0 {
        assert!(node.turn(1), "the logs read their heads");
    }

    let (owner, replaces) = ([2; 16], None);
    while has_backlog(&mut node) {
        node.turn(1);
    }
    let before = failed_jobs(&mut node);
    assert!(before < ALL_OPEN[1], "some logs have yet to read theirs");
    begin_batch(&mut node, ArchiveRecord::Claimed { owner, replaces }.into());

    assert!(has_backlog(&mut node));
    while has_backlog(&mut node) {
        assert_eq!(failed_jobs(&mut node), before);
        node.turn(1);
    }
    node.settle();
    assert!(failed_jobs(&mut node) >= before + ALL_OPEN[1]);
}
