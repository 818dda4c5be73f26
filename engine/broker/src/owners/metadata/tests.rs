//! Tests of topics that come and go, of deletions and of snapshots.

use highwater_base::BatchHeader;

use highwater_port::{ConnectionId, MemoryHost, Service, VolumeSpace};
use highwater_wire::ApiKey;
use highwater_wire::delete_records::DeleteRecordsResponse;
use highwater_wire::init_producer_id::InitProducerIdResponse;

use super::*;
use crate::base::quarantine::{Entry, Note, Reason};
use crate::testing::{TestNode, batch};

const HOUR_MS: u64 = 3_600_000;

fn id_of(node: &mut TestNode, topic: &str) -> highwater_base::TopicId {
    let found = node.shard(0).core.image.topic_by_name(topic);
    found.expect("the topic exists").id
}

fn delete(node: &mut TestNode, topic: &str) -> Entry {
    let topic_id = id_of(node, topic);
    node.apply(&[MetadataRecord::TopicDeleted {
        topic_id: topic_id.0,
    }]);
    Entry {
        since_ms: node.now.wall_ms,
        reason: Reason::Deleted,
        topic_id,
    }
}

#[test]
fn data_of_a_deleted_topic_waits_in_quarantine_until_its_time_has_come() {
    let mut node = TestNode::new(2, &[("t", 4), ("empty", 2)]);
    node.append("t", 0, &batch(39));
    node.append("t", 1, &batch(39));
    let entry = delete(&mut node, "t");
    let empty = delete(&mut node, "empty");
    for core in 0..2 {
        assert_eq!(node.paths(core, "topics/t/"), [""; 0]);
        let kept = node.paths(core, &format!("{}/{core}/", entry.topic_path("t")));
        assert!(!kept.is_empty(), "the data of core {core}");
        let note = node.paths(core, &entry.note_path());
        assert_eq!(note.len(), 1, "the note of core {core}");
        let of_empty = node.paths(core, &empty.path());
        assert_eq!(of_empty, [""; 0], "there is nothing to keep of it");
    }
    node.pass_ms(24 * HOUR_MS - 1);
    assert!(!node.paths(0, &entry.path()).is_empty());
    node.pass_ms(1);
    assert_eq!(node.paths(0, "quarantine/"), [""; 0]);
}

/// Its writes are under way when the topic goes: what is kept is all of it.
#[test]
fn a_partition_moves_to_quarantine_behind_its_last_write() {
    let mut node = TestNode::new(1, &[("t", 1)]);
    node.append("t", 0, &batch(39));
    let (core, log) = node.log_of("t", 0);
    let (now, batch) = (node.now, batch(39));
    let header = BatchHeader::parse(&batch).expect("a batch");
    let store = &mut node.shard(core).core.store;
    store.append(log, now, &header, &batch, None).expect("room");
    node.hold_disk(0);
    node.turn(0);
    let entry = delete(&mut node, "t");
    assert!(!node.paths(0, "topics/t/").is_empty());
    assert_eq!(node.paths(0, &entry.topic_path("t")), [""; 0]);
    node.release_disk(0);
    assert_eq!(node.paths(0, "topics/t/"), [""; 0]);
    assert!(!node.paths(0, &entry.topic_path("t")).is_empty());
}

#[test]
fn the_entry_of_a_topic_that_is_put_back_stays_until_its_record_is_durable() {
    let mut node = TestNode::new(1, &[]);
    let note = Note {
        topic: "t".to_owned(),
        partitions: 3,
        config: Vec::new(),
    };
    let entry = Entry {
        since_ms: 5,
        reason: Reason::Restoring,
        topic_id: highwater_base::TopicId([3; 16]),
    };
    let record = note.record(entry.topic_id, 0);
    node.shard(0).core.image.apply(&record);
    node.write_file(0, &entry.note_path(), &note.encode());
    node.shard(0)
        .owners
        .metadata
        .node()
        .restore(vec![(record, entry)]);
    node.hold_disk(0);
    node.turn(0);
    assert_eq!(node.paths(0, "quarantine/").len(), 1);
    node.release_disk(0);
    assert_eq!(node.paths(0, "quarantine/"), [""; 0]);
    node.restart_by_replay();
    let topic = node.shard(0).core.image.topic_by_name("t");
    assert_eq!(topic.expect("the log has it").id, entry.topic_id);
}

/// Recovery opens logs with the configuration of metadata records that may never be committed.
#[test]
fn a_start_replaces_the_retention_that_recovery_assumed() {
    let mut node = TestNode::new(1, &[("t", 1)]);
    node.append("t", 0, &batch(39));
    let (_, log) = node.log_of("t", 0);
    let mut uncommitted = highwater_meta::config::TopicConfig::default();
    uncommitted.set("retention.ms", "1").expect("allowed");
    let MemoryHost { service, out, .. } = &mut node.cores[0].host;
    service.core.store.set_config(log, uncommitted.log_config());
    service.on_start(node.now, out);
    node.pass_ms(HOUR_MS);
    node.pass_ms(HOUR_MS);
    assert_eq!(node.shard(0).core.store.log_start(log), Offset(0));
}

const DELETE_RECORDS: i16 = 1;
const DELETION_TIMEOUT_MS: u64 = 15_000;

/// Deletes the records of `t-1` before an offset, on the connection of the other core.
fn request_deletion(node: &mut TestNode, client: ConnectionId, before: i64) {
    let partition = [&1i32.to_be_bytes()[..], &before.to_be_bytes()].concat();
    let timeout = (DELETION_TIMEOUT_MS as i32).to_be_bytes();
    let body = [b"\0\0\0\x01\0\x01t\0\0\0\x01", &partition[..], &timeout].concat();
    node.request(0, client, ApiKey::DeleteRecords, DELETE_RECORDS, &body);
    node.settle();
}

/// The error code and the log start of each response since the last call.
fn deletions(node: &mut TestNode, client: ConnectionId) -> Vec<(i16, i64)> {
    let answers = node.answers(0, client, ApiKey::DeleteRecords, DELETE_RECORDS);
    let result = |body: &Vec<u8>| {
        let response = DeleteRecordsResponse::parse(DELETE_RECORDS, body).expect("decodes");
        let topic = response.topics.iter().next().expect("a topic");
        let row = topic.partitions.iter().next().expect("a partition");
        (row.error_code, row.low_watermark)
    };
    answers.iter().map(result).collect()
}

fn with_three_records() -> (TestNode, ConnectionId) {
    let mut node = TestNode::new(2, &[]);
    let client = node.connect(0);
    let body = b"\0\0\0\x01\0\x01t\0\0\0\x02\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0";
    node.request(0, client, ApiKey::CreateTopics, 2, body);
    node.settle();
    assert_eq!(node.answers(0, client, ApiKey::CreateTopics, 2).len(), 1);
    (0..3).for_each(|_| node.append("t", 1, &batch(39)));
    (node, client)
}

#[test]
fn a_deletion_is_answered_when_the_metadata_and_the_ledger_both_have_it() {
    for held in [0, 1] {
        let (mut node, client) = with_three_records();
        let other = node.connect(0);
        node.hold_disk(held);
        request_deletion(&mut node, client, 2);
        request_deletion(&mut node, other, 2);
        assert_eq!(deletions(&mut node, client), [], "core {held} is writing");
        assert_eq!(
            deletions(&mut node, other),
            [],
            "a repeated request waits too"
        );
        node.release_disk(held);
        assert_eq!(deletions(&mut node, client), [(0, 2)]);
        assert_eq!(deletions(&mut node, other), [(0, 2)]);
        node.restart_by_replay();
        let (core, log) = node.log_of("t", 1);
        assert_eq!(node.shard(core).core.log_start(log), Offset(2));
    }
}

#[test]
fn a_deletion_on_a_frozen_drive_ends_by_its_timeout() {
    let timed_out = highwater_base::ErrorCode::RequestTimedOut.code();
    for held in [0, 1] {
        let (mut node, client) = with_three_records();
        node.hold_disk(held);
        request_deletion(&mut node, client, 2);
        node.pass_ms(DELETION_TIMEOUT_MS - 1);
        assert_eq!(deletions(&mut node, client), []);
        node.pass_ms(1);
        assert_eq!(deletions(&mut node, client), [(timed_out, -1)]);

        node.release_disk(held);
        assert_eq!(deletions(&mut node, client), [], "it has one response");
        request_deletion(&mut node, client, 2);
        assert_eq!(deletions(&mut node, client), [(0, 2)]);
    }
}

#[test]
fn a_request_for_a_producer_id_ends_on_a_frozen_drive() {
    let (mut node, client) = with_three_records();
    let codes_after = |node: &mut TestNode, ms| {
        node.request(0, client, ApiKey::InitProducerId, 1, b"\xff\xff\0\0\0\0");
        node.settle();
        node.pass_ms(ms);
        let answers = node.answers(0, client, ApiKey::InitProducerId, 1);
        let code = |body: &Vec<u8>| {
            InitProducerIdResponse::parse(1, body)
                .expect("decodes")
                .error_code
        };
        answers.iter().map(code).collect::<Vec<_>>()
    };

    node.hold_disk(0);
    let retry = highwater_base::ErrorCode::CoordinatorLoadInProgress.code();
    assert_eq!(codes_after(&mut node, 30_000), [retry]);
    node.release_disk(0);
    assert_eq!(codes_after(&mut node, 1), [0]);
}

#[test]
fn records_can_be_deleted_from_a_full_disk() {
    let (mut node, client) = with_three_records();
    (0..2).for_each(|core| node.set_disk_full(core, true));
    request_deletion(&mut node, client, 3);
    assert_eq!(deletions(&mut node, client), [(0, 3)]);
}

#[test]
fn a_standalone_node_shortens_its_metadata_log_while_it_runs() {
    let (mut node, _) = with_three_records();
    let records = (0..=snapshots::METADATA_RECORDS_MAX as i64)
        .map(|next| MetadataRecord::ProducerIds { next });
    records.for_each(|record| node.shard(0).owners.metadata.node().queue(record));
    // Each turn applies a bounded number of them.
    (0..20).for_each(|_| node.pass_ms(1));
    let start = node.shard(0).metadata_log_start().expect("core 0 has it");
    assert!(start > Offset(10_000), "{start}");
    node.restart_by_replay();
    let image = &node.shard(1).core.image;
    assert_eq!(
        (image.next_producer_id(), image.partition_count()),
        (10_000, 2)
    );
}

const GROUPS: usize = snapshots::METADATA_RECORDS_MAX as usize + 1;

fn queue(node: &mut TestNode, record: MetadataRecord) {
    node.shard(0).owners.metadata.node().queue(record);
}

/// A node that has begun a snapshot of several slices.
fn with_a_draft() -> (TestNode, ConnectionId) {
    let (mut node, client) = with_three_records();
    for number in 0..GROUPS {
        let config = vec![("consumer.session.timeout.ms".to_owned(), "50000".to_owned())];
        queue(
            &mut node,
            MetadataRecord::GroupConfig {
                group: number.to_string(),
                config,
            },
        );
    }
    let is_applied = (0..1000).any(|_| {
        node.pass_ms(1);
        node.shard(1).core.image.group_settings.groups().len() == GROUPS
    });
    assert!(is_applied);
    (node, client)
}

#[test]
fn a_stream_of_changes_waits_for_a_snapshot_that_it_has_discarded_repeatedly() {
    const CHANGES: usize = 80;
    let (mut node, client) = with_a_draft();

    let (mut responses, mut waits) = (0, 0);
    for number in 0..CHANGES {
        // One topic with one partition and one replica.
        let body = format!(
            "\0\0\0\x01\0\x03{number:03}\0\0\0\x01\0\x01{}",
            "\0".repeat(13)
        );
        node.request(0, client, ApiKey::CreateTopics, 2, body.as_bytes());
        node.settle();

        let is_done = (0..20).any(|_| {
            responses += node.answers(0, client, ApiKey::CreateTopics, 2).len();
            waits += usize::from(responses == number);
            node.pass_ms(100);
            responses > number
        });
        assert!(is_done, "change {number} gets a response");
    }

    assert!(waits > 1, "the snapshot takes several slices, not {waits}");
    assert!(node.shard(0).metadata_log_start() > Some(Offset(GROUPS as i64)));
    node.restart_by_replay();
    assert_eq!(node.shard(1).core.image.topic_count(), 1 + CHANGES);
}

#[test]
fn a_large_snapshot_waits_for_space_and_no_change_waits_for_it() {
    let (mut node, client) = with_three_records();
    let volume = node.shard(0).core.node.volume.clone();
    let set_free = |usable_bytes| {
        volume.write(VolumeSpace {
            total_bytes: 1 << 30,
            usable_bytes,
        });
    };
    set_free(2 << 20);

    // Their snapshot takes more than 2 MB.
    for number in 0..GROUPS {
        let config = vec![("consumer.session.timeout.ms".to_owned(), "50000".to_owned())];
        let group = format!("{number:0200}");
        queue(&mut node, MetadataRecord::GroupConfig { group, config });
    }
    (0..1000).for_each(|_| node.pass_ms(2));
    assert_eq!(
        node.shard(1).core.image.group_settings.groups().len(),
        GROUPS
    );
    assert_eq!(node.shard(0).metadata_log_start(), Some(Offset::ZERO));

    request_deletion(&mut node, client, 3);
    assert_eq!(deletions(&mut node, client), [(0, 3)]);

    set_free(100 << 20);
    node.pass_ms(10_000);
    (0..1000).for_each(|_| node.pass_ms(2));
    assert!(node.shard(0).metadata_log_start() > Some(Offset(GROUPS as i64)));
}

#[test]
fn a_change_during_a_long_snapshot_is_not_lost_with_the_log_before_it() {
    let (mut node, _) = with_a_draft();
    queue(&mut node, MetadataRecord::ProducerIds { next: 7_000 });
    (0..30).for_each(|_| node.pass_ms(1));
    assert_eq!(
        node.shard(0).core.image.snapshot_end(),
        0,
        "the draft is discarded"
    );

    (0..50).for_each(|_| node.pass_ms(100));
    assert!(node.shard(0).metadata_log_start() > Some(Offset(GROUPS as i64)));
    node.restart_by_replay();
    let image = &node.shard(1).core.image;
    assert_eq!(image.next_producer_id(), 7_000);
    assert_eq!(image.group_settings.groups().len(), GROUPS);
}
