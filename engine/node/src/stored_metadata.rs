//! Reads the metadata log of a data directory without starting a node.

use highwater_base::{Epoch, NodeId, Offset};
use highwater_meta::config::TopicConfig;
use highwater_meta::record::decode_batch;
use highwater_meta::{Image, METADATA_TOPIC};
use highwater_reactor::OsBootDisk;
use highwater_store::LedgerImage;
use highwater_store::inspect::{
    BatchAt, Finding, Gravity, VerifyHost, find_partitions, verify_node, verify_partition,
};

/// The whole metadata log, committed or not.
pub(crate) struct StoredMetadata {
    pub image: Image,
    pub term: Epoch,
    pub end: Offset,
    pub corruption: Option<String>,
    pub ledgers: Option<LedgerImage>,
}

impl StoredMetadata {
    pub fn read(disk: &OsBootDisk, node: NodeId) -> StoredMetadata {
        let mut stored = StoredMetadata {
            image: Image::new(node.0, TopicConfig::default()),
            term: Epoch(0),
            end: Offset::ZERO,
            corruption: None,
            ledgers: None,
        };
        let facts = verify_node(disk, &mut stored);
        let places = find_partitions(disk, &facts, &mut stored);
        // A startup handles corruption outside the metadata log.
        stored.corruption = None;
        for place in places.iter().filter(|place| place.topic == METADATA_TOPIC) {
            verify_partition(disk, place, &facts, &mut stored);
        }
        stored.ledgers = facts.ledgers;
        stored
    }
}

impl VerifyHost for StoredMetadata {
    fn finding(&mut self, finding: Finding) {
        if finding.kind.gravity() == Gravity::Damage {
            self.corruption
                .get_or_insert(format!("{}: {}", finding.file, finding.detail));
        }
    }

    fn batch(&mut self, batch: &BatchAt<'_>) {
        match decode_batch(batch.header, batch.bytes) {
            Ok(records) => {
                for (offset, record) in (batch.header.base_offset as u64..).zip(&records) {
                    self.image.apply_at(offset, record);
                }
            }
            Err(error) => self.corruption = Some(error.to_string()),
        }
        self.term = Epoch(batch.header.partition_leader_epoch as u32);
        self.end = batch.header.next_offset();
    }

    fn scanned(&mut self, _bytes: u64) {}
}
