//! Tests of what a start does about data that no topic has, and about topics that are put back.

use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::{BatchHeader, ClusterId, CoreId, Epoch, Now, Offset, TopicId};
use highwater_meta::config::TopicConfig;
use highwater_meta::record::{PlacedPartition, encode_batch};
use highwater_meta::{Image, METADATA_TOPIC, METADATA_TOPIC_ID, MetadataRecord};
use highwater_store::{LedgerImage, MarksLedger, Quorum, Store, StoreConfig};

use super::metadata_copy::yields_no_image;
use super::set_aside::{Moved, Tombstones};
use super::{LoggedMetadata, logged_metadata, metadata_spec, restored, set_aside};
use crate::base::quarantine::{DeleteRetention, Entry, Note, Reason};
use crate::testing::disk::SimDisk;

fn tombstones_of(records: &[MetadataRecord]) -> (Image, Tombstones) {
    let mut image = Image::new(1, TopicConfig::default());
    let mut tombstones = Tombstones::default();
    for record in records {
        tombstones.note(record, &image);
        image.apply(record);
    }
    (image, tombstones)
}

fn created(name: &str, topic_id: TopicId) -> MetadataRecord {
    MetadataRecord::Topic {
        topic_id: topic_id.0,
        name: name.to_string(),
        partitions: 8,
        core_slot_base: 0,
        config: vec![("retention.ms".to_string(), "5".to_string())],
    }
}

fn deleted(topic_id: TopicId) -> MetadataRecord {
    MetadataRecord::TopicDeleted {
        topic_id: topic_id.0,
    }
}

const DAY: DeleteRetention = DeleteRetention::hours(24);

/// Found by the damage trial: the end of the metadata log was gone, and with it the topic of offsets.
#[test]
fn offsets_that_nobody_deleted_are_found_in_quarantine() {
    for (name, is_deleted, expected) in [
        ("__consumer_offsets", false, true),
        ("__consumer_offsets", true, false),
        ("orders", false, false),
    ] {
        let (mut disk, id) = (SimDisk::default(), TopicId([3; 16]));
        let path = format!("topics/{name}/{id}/0/00000000000000000000-0.log");
        disk.write_whole(&path, b"x").expect("written");
        let records = [created(name, id), deleted(id)];
        let known = if is_deleted { &records[..] } else { &[] };
        let (image, tombstones) = tombstones_of(known);
        assert!(!set_aside::holds(&disk, highwater_groups::OFFSETS_TOPIC));
        let moved = set_aside::set_aside(&mut disk, &image, &tombstones, (DAY, 77), None);
        assert_eq!(moved.expect("goes through").len(), 1);
        assert_eq!(
            set_aside::holds(&disk, highwater_groups::OFFSETS_TOPIC),
            expected,
            "{name}"
        );
    }
}

/// B11: an old or torn metadata log lacks topics that nobody has deleted.
#[test]
fn data_is_deleted_only_when_its_tombstone_was_read() {
    let mut disk = SimDisk::default();
    let [live, dead, unknown] = [1, 2, 3].map(|byte| TopicId([byte; 16]));
    let kept = [
        format!("topics/orders/{live}/0/00000000000000000000-0.log"),
        format!("topics/{METADATA_TOPIC}/{METADATA_TOPIC_ID}/0/x.log"),
        "topics/elsewhere/not-a-topic-id/x".to_string(),
        "topics/a-file".to_string(),
    ];
    let gone = [
        format!("topics/old/{dead}/7/prepared-1.log"),
        format!("topics/orders/{unknown}/0/00000000000000000000-0.log"),
    ];
    for path in kept.iter().chain(&gone) {
        disk.write_whole(path, b"x").expect("written");
    }
    let (image, tombstones) =
        tombstones_of(&[created("orders", live), created("old", dead), deleted(dead)]);
    let none_kept = DeleteRetention::hours(0);
    let moved = set_aside::set_aside(&mut disk, &image, &tombstones, (none_kept, 77), None);
    let from = format!("topics/old/{dead}");
    let entry = Entry {
        since_ms: 77,
        reason: Reason::Unknown,
        topic_id: unknown,
    };
    let expected = [
        Moved::Removed { from },
        Moved::ToQuarantine {
            from: format!("topics/orders/{unknown}"),
            entry,
        },
    ];
    assert_eq!(moved.expect("goes through"), expected);
    let exists = |path: &String| disk.exists(path);
    assert!(kept.iter().all(exists));
    assert!(!gone.iter().any(exists));
    assert!(disk.paths("topics/old").is_empty(), "its last id went");
    let there = format!(
        "{}/0/00000000000000000000-0.log",
        entry.topic_path("orders")
    );
    assert!(exists(&there));
    let again = set_aside::set_aside(&mut disk, &image, &tombstones, (none_kept, 78), None);
    assert_eq!(again.expect("goes through"), []);
}

#[test]
fn deleted_data_that_a_crash_left_joins_what_was_moved_before_it() {
    let mut disk = SimDisk::default();
    let dead = TopicId([2; 16]);
    let before = Entry {
        since_ms: 5,
        reason: Reason::Deleted,
        topic_id: dead,
    };
    let path = format!("{}/0/x.log", before.topic_path("old"));
    disk.write_whole(&path, b"x").expect("written");
    for partition in [1, 2] {
        let path = format!("topics/old/{dead}/{partition}/x.log");
        disk.write_whole(&path, b"x").expect("written");
    }
    let (image, tombstones) = tombstones_of(&[created("old", dead), deleted(dead)]);
    set_aside::set_aside(&mut disk, &image, &tombstones, (DAY, 77), None).expect("goes through");
    assert_eq!(set_aside::entries(&disk), Ok(vec![before]));
    let there = disk.list(&before.topic_path("old")).expect("it is there");
    assert_eq!(there.len(), 3);
    assert!(disk.paths("topics/old").is_empty());
    let note = Note::read(&disk, before).expect("a note");
    assert_eq!((note.topic.as_str(), note.partitions), ("old", 8));
    // The name of a partition is taken: nothing is written over.
    let path = format!("topics/old/{dead}/0/other.log");
    disk.write_whole(&path, b"x").expect("written");
    set_aside::set_aside(&mut disk, &image, &tombstones, (DAY, 78), None).expect("goes through");
    assert_eq!(set_aside::entries(&disk).expect("listed").len(), 2);
}

/// It has moved to other nodes; this one has ended before it could take its data away.
#[test]
fn what_has_left_this_node_goes_to_quarantine_and_the_rest_stays() {
    let (mut disk, orders) = (SimDisk::default(), TopicId([1; 16]));
    let there = |partition: u32| format!("topics/orders/{orders}/{partition}");
    for partition in 0..4 {
        let path = format!("{}/x.log", there(partition));
        disk.write_whole(&path, b"x").expect("written");
    }
    let placed = |nodes: &[i32]| PlacedPartition {
        nodes: nodes.iter().copied().collect(),
        core_slot: 0,
    };
    let here_only = |own: &[usize]| {
        let on_node = |index| placed(if own.contains(&index) { &[1] } else { &[2] });
        let replicas = MetadataRecord::Replicas {
            topic_id: orders.0,
            first: 0,
            min_insync: 1,
            partitions: (0..8).map(on_node).collect(),
        };
        tombstones_of(&[replicas, created("orders", orders)]).0
    };
    // What is logged and not known to be committed may have brought partition 1 back.
    let (committed, logged) = (here_only(&[0]), here_only(&[0, 1]));
    let entry = Entry {
        since_ms: 77,
        reason: Reason::Moved,
        topic_id: orders,
    };
    let in_the_way = format!("{}/3/x.log", entry.topic_path("orders"));
    disk.write_whole(&in_the_way, b"other").expect("written");
    let moved = set_aside::set_moved_aside(&mut disk, [&committed, &logged], DAY, 77);
    let expected = [
        Moved::ToQuarantine {
            from: there(2),
            entry,
        },
        Moved::Failed {
            from: there(3),
            error: DiskError::Exists,
        },
    ];
    assert_eq!(moved.expect("goes through"), expected);
    let left = disk.paths("topics/orders");
    assert_eq!(left, [0, 1, 3].map(|it| format!("{}/x.log", there(it))));
    assert!(disk.exists(&format!("{}/2/x.log", entry.topic_path("orders"))));
}

fn write_note(disk: &mut SimDisk, entry: Entry, topic: &str) {
    let note = Note {
        topic: topic.to_string(),
        partitions: 3,
        config: vec![("retention.ms".to_string(), "7".to_string())],
    };
    disk.write_whole(&entry.note_path(), &note.encode())
        .expect("written");
}

#[test]
fn a_topic_that_was_put_back_is_registered_under_its_old_id() {
    let mut disk = SimDisk::default();
    let entry = |byte| Entry {
        since_ms: 5,
        reason: Reason::Restoring,
        topic_id: TopicId([byte; 16]),
    };
    for (byte, topic, has_data) in [
        (1, "orders", true),
        (2, "clicks", false),
        (3, "taken", true),
        (4, "here", true),
        (5, "../etc", true),
    ] {
        write_note(&mut disk, entry(byte), topic);
        if has_data {
            let path = format!("topics/{topic}/{}/0/x.log", TopicId([byte; 16]));
            disk.write_whole(&path, b"x").expect("written");
        }
    }
    let (mut image, _) = tombstones_of(&[
        created("taken", TopicId([9; 16])),
        created("here", TopicId([4; 16])),
    ]);
    let found = restored::restored(&disk, &mut image).expect("readable");
    assert_eq!(found.done, [entry(4)]);
    let refused: Vec<Entry> = found.refused.iter().map(|(entry, _)| *entry).collect();
    assert_eq!(refused, [entry(2), entry(3), entry(5)]);
    assert!(found.refused[1].1.contains("another name"), "{found:?}");
    let [(record, of)] = &found.records[..] else {
        panic!("one topic is restored: {found:?}");
    };
    assert_eq!(*of, entry(1));
    assert!(matches!(
        record,
        MetadataRecord::Topic {
            core_slot_base: 8,
            ..
        }
    ));
    let topic = image.topic_by_name("orders").expect("registered");
    assert_eq!((topic.id, topic.partitions), (TopicId([1; 16]), 3));
    assert_eq!(topic.config.retention_ms, 7);
}

#[test]
fn a_start_of_a_cluster_node_applies_what_is_committed() {
    let mut disk = SimDisk::default();
    let marks = LedgerImage::read(&disk).expect("there are none");
    let ledger = MarksLedger::create(&mut disk, CoreId(0), &marks, |_| true).expect("a ledger");
    let mut store = Store::new(StoreConfig::default(), ClusterId([1; 16]), ledger);
    let log = store.create(metadata_spec(Quorum::OfSeveral));
    store.begin_epoch(log, Epoch(1));
    let records = [created("orders", TopicId([3; 16]))];
    let batch = encode_batch(&records, 1000);
    let header = BatchHeader::parse(&batch).expect("valid");
    let now = Now {
        monotonic_ns: 1_000_000,
        wall_ms: 1000,
    };
    let appended = store.append(log, now, &header, &batch, None);
    assert_eq!(appended.expect("there is room").next_offset, Offset(1));
    assert_eq!(logged_metadata(&store, log, records.to_vec()).committed, 0);
}

/// The node has restarted to load a snapshot, and its replicas have moved away meanwhile.
#[test]
fn the_first_snapshot_of_a_shortened_log_counts_before_its_commit_is_known() {
    let (orders, later) = (TopicId([1; 16]), TopicId([2; 16]));
    let mut records = vec![created("orders", orders)];
    records.extend(tombstones_of(&records).0.snapshot());
    records.push(created("later", later));
    let metadata = LoggedMetadata {
        first: 100,
        committed: 1,
        records: records.into(),
        ..LoggedMetadata::default()
    };

    let empty = tombstones_of(&[]).0;
    let certain = metadata.certain_image(&empty);
    assert!(certain.topic(orders).is_some() && certain.topic(later).is_none());
}

/// It would otherwise create the replicas of the coming snapshot as empty logs, on top of their files.
#[test]
fn a_node_waits_for_the_snapshot_of_a_shortened_log() {
    let mut records = vec![created("orders", TopicId([1; 16]))];
    assert!(!yields_no_image(Offset::ZERO, &records));
    assert!(yields_no_image(Offset(100), &records));

    records.extend(tombstones_of(&records).0.snapshot());
    assert!(!yields_no_image(Offset(100), &records));
}
