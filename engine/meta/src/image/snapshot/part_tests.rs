//! Snapshots of tables that take several parts.

use highwater_base::PartitionIndex;
use highwater_security::Secret;
use highwater_security::scram::{Credential, Hash};

use super::tests::register;
use super::*;
use crate::config::TopicConfig;

const TOPIC: TopicId = TopicId([1; 16]);
/// A topic, a literal name, Read and Allow.
const ACL_CODES: [i8; 4] = [2, 3, 3, 3];

fn image_of(records: Vec<MetadataRecord>) -> Image {
    let mut image = Image::new(1, TopicConfig::default());
    for (offset, record) in (0..).zip(records) {
        image.apply_at(offset, &record);
    }
    image
}

/// One entry of each large table.
fn entries(number: i32) -> [MetadataRecord; 7] {
    let name = format!("name-{number}");
    let principal = format!("User:{}", number / 5);
    let credential = Credential::new(Hash::Sha256, &Secret::new("salted"), b"salt", 4096);
    [
        MetadataRecord::GroupConfig {
            group: name.clone(),
            config: vec![("consumer.session.timeout.ms".into(), "50000".into())],
        },
        MetadataRecord::of_credential(&name, &credential),
        MetadataRecord::Membership {
            is_present: true,
            role: format!("Role:{name}"),
            member: principal.clone(),
        },
        MetadataRecord::Acl {
            codes: ACL_CODES,
            is_present: true,
            name: name.clone(),
            principal,
            host: "*".into(),
        },
        MetadataRecord::Quota {
            entity: vec![("user".into(), name)],
            values: vec![("producer_byte_rate".into(), "1000".into())],
        },
        MetadataRecord::placement_note((TOPIC, PartitionIndex(number)), [true, false], &[]),
        MetadataRecord::RecordsDeleted {
            topic_id: TOPIC.0,
            partition: number,
            before: 7,
        },
    ]
}

fn image_with_entries(count: usize) -> Image {
    let placed = (0..count as u32).map(|core_slot| PlacedPartition {
        nodes: [1, 2, 3].into_iter().collect(),
        core_slot,
    });
    let mut records = vec![
        register(1, None),
        MetadataRecord::Replicas {
            topic_id: TOPIC.0,
            first: 0,
            min_insync: 2,
            partitions: placed.collect(),
        },
        MetadataRecord::Topic {
            topic_id: TOPIC.0,
            name: "wide".into(),
            partitions: count as u32,
            core_slot_base: 0,
            config: Vec::new(),
        },
    ];
    records.extend((0..count as i32).flat_map(entries));
    image_of(records)
}

#[test]
fn no_entry_is_lost_or_repeated_between_two_parts() {
    for count in [
        PART_ENTRIES - 1,
        PART_ENTRIES,
        PART_ENTRIES + 1,
        3 * PART_ENTRIES,
    ] {
        let image = image_with_entries(count);
        let snapshot = image.snapshot();
        for entry in (0..count as i32).flat_map(entries) {
            let found = snapshot.iter().filter(|it| **it == entry).count();
            assert_eq!(found, 1, "{entry:?} among {count}");
        }

        let copy = image_of(snapshot);
        assert_eq!(copy.partition_count(), count);
        for (partition, assignment) in image.cluster.partitions() {
            assert_eq!(copy.cluster.partition(partition), Some(assignment));
            assert_eq!(
                copy.cluster.core_slot(partition),
                image.cluster.core_slot(partition)
            );
        }
    }
}

#[test]
fn a_part_does_not_grow_with_the_tables() {
    // Its leader, its note and its deletion.
    const RECORDS_PER_PARTITION: usize = 3;
    let image = image_with_entries(10 * PART_ENTRIES);

    let mut next = Some(SnapshotPart::Head);
    while let Some(part) = next {
        let mut records = Vec::new();
        next = image.snapshot_part(part.clone(), &mut records);

        assert!(
            records.len() <= RECORDS_PER_PARTITION * PART_ENTRIES,
            "{part:?}"
        );
        for record in records {
            if let MetadataRecord::Replicas { partitions, .. } = record {
                assert_eq!(partitions.len(), PART_ENTRIES);
            }
        }
    }
}
