//! Metadata records: one change each, kept as the values of ordinary records in the metadata log.
//!
//! A value is one version byte and an rkyv archive of [`MetadataRecord`]. New variants are added at
//! the end; a reader that meets a version or variant it does not know refuses to start, because
//! going on without it would be guessing.

mod batch;
mod node_list;
mod of_cluster;

use rkyv::{Archive, Deserialize, Serialize};

pub use batch::{BatchDecoder, BatchEncoder, decode_batch, encode_batch};
pub use node_list::NodeList;
pub(crate) use of_cluster::quorum_of;
pub use of_cluster::{
    Election, NodeRegistration, PlacedPartition, ReplicaId, UncleanElection, Voters,
};

const VALUE_VERSION: u8 = 1;

/// One change of the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum MetadataRecord {
    /// A topic came to be. Partition `i` has core slot `core_slot_base + i`.
    Topic {
        topic_id: [u8; 16],
        name: String,
        partitions: u32,
        core_slot_base: u32,
        config: Vec<(String, String)>,
    },
    /// A topic has `total` partitions from now on.
    Partitions { topic_id: [u8; 16], total: u32 },
    /// Tombstone: the topic and its data are gone.
    TopicDeleted { topic_id: [u8; 16] },
    /// The overrides of a topic, all of them.
    TopicConfig {
        topic_id: [u8; 16],
        config: Vec<(String, String)>,
    },
    /// Producer ids below `next` have been handed out to cores.
    ProducerIds { next: i64 },
    /// What follows, up to the matching end, repeats the whole image. Who has that passes it over.
    SnapshotBegin,
    /// The snapshot is complete; everything before its beginning may go.
    SnapshotEnd,
    /// What is changed at run time of the broker with this node id, or of all brokers: all of it.
    BrokerConfig {
        node_id: Option<i32>,
        config: Vec<(String, String)>,
    },
    /// Only in a cluster: where partitions of a topic are, from number `first` on. In front of the record
    /// that makes them.
    Replicas {
        topic_id: [u8; 16],
        first: u32,
        /// A record is committed when it is on the disks of a majority, and on so many at least.
        min_insync: u32,
        partitions: Vec<PlacedPartition>,
    },
    /// Only in a cluster: this node leads the metadata log since this term, and is the coordinator.
    Coordinator { node_id: i32, term: u32 },
    /// Only in a cluster: a process has joined.
    NodeRegistered(Box<NodeRegistration>),
    /// Only in a cluster: a replica leads a partition. It has no effect when one that was fenced for it has
    /// registered anew.
    LeaderElected {
        topic_id: [u8; 16],
        partition: i32,
        epoch: u32,
        leader: i32,
        leader_registration: u64,
        fenced: Vec<ReplicaId>,
    },
    /// Only in a cluster, in a snapshot: the next record counts as the one that had this offset.
    WrittenAt { offset: u64 },
    /// Only in a cluster: a client has deleted what is in front of an offset of a partition. Whoever leads
    /// it from now on has to know.
    RecordsDeleted {
        topic_id: [u8; 16],
        partition: i32,
        before: i64,
    },
    /// Only in a cluster: a replica leads a partition whose voters were changed before.
    LeaderElectedAmong(Box<Election>),
    /// Only in a cluster: a partition has these voters. It has no effect in another epoch, or when its
    /// voters were changed since they had this version.
    VotersChanged {
        topic_id: [u8; 16],
        partition: i32,
        epoch: u32,
        version: u32,
        voters: Vec<i32>,
        commit_size: u32,
    },
    /// Only in a cluster: an operator wants a partition on these nodes, the preferred leader first.
    Reassigned {
        topic_id: [u8; 16],
        partition: i32,
        nodes: Vec<i32>,
    },
    /// Only in a cluster: an operator wants the preferred replica of a partition to lead after this
    /// epoch.
    HandedOver {
        topic_id: [u8; 16],
        partition: i32,
        epoch: u32,
    },
    /// Only in a cluster, in a snapshot: the voters of a partition, where they are not those that it was
    /// created with.
    VotersAre(Box<Voters>),
    /// Only in a cluster: a node has left for good. It has no effect while the node has replicas, or
    /// when it has registered since.
    NodeRemoved { node_id: i32, registration: u64 },
    /// Only in a cluster: every node knows this [`highwater_membership::version`].
    VersionFinalized { version: u16 },
    /// Only in a cluster of version 3: a replica leads a partition, and is its only voter, though it may
    /// lack committed records.
    LeaderElectedUncleanly(Box<UncleanElection>),
    /// Only in a cluster of version 3, in a snapshot: the last epoch of a partition that began so.
    UncleanEpoch {
        topic_id: [u8; 16],
        partition: i32,
        epoch: u32,
    },
    /// Since version 4: the balancer is on unless an operator turns it off.
    BalancedByDefault,
    /// Since version 4: the fields of these names in a partition's [`highwater_consensus::Assignment`]. It
    /// precedes the reassignment that it describes.
    PlacementNoted {
        topic_id: [u8; 16],
        partition: i32,
        is_pinned: bool,
        is_automatic: bool,
        restores: Vec<i32>,
    },
    /// Since version 4: a node id is reserved for this empty disk at this `HOST:PORT`.
    NodeAdmitted {
        node_id: i32,
        disk_id: [u8; 16],
        address: String,
    },
    /// Since version 4: all settings that a group has of its own.
    GroupConfig {
        group: String,
        config: Vec<(String, String)>,
    },
    /// An entry is added or removed. `codes` are those of `Acl::from_parts`.
    Acl {
        codes: [i8; 4],
        is_present: bool,
        name: String,
        principal: String,
        host: String,
    },
    /// `keys` has the stored key and then the server key. Without them the credential is deleted.
    Credential {
        mechanism: i8,
        iterations: u32,
        user: String,
        salt: Vec<u8>,
        keys: Hidden,
    },
    /// What `Users` has beside credentials.
    UsersNoted {
        had_first: bool,
        salt_secret: Hidden,
    },
    /// All quotas of an entity, in which an empty name is the default.
    Quota {
        entity: Vec<(String, String)>,
        values: Vec<(String, String)>,
    },
    /// Since version 5: about the bucket.
    Tier(Box<crate::image::tiers::TierRecord>),
    /// Since version 5.
    Mirror(Box<crate::image::mirrors::MirrorRecord>),
    /// Since version 5: a principal gets or loses a role.
    Membership {
        is_present: bool,
        role: String,
        member: String,
    },
    /// Since version 6. It precedes the record that starts the work.
    Delegation(Box<crate::image::delegations::Delegation>),
    /// Since version 6: the cluster heals unless an operator turns that off.
    HealedByDefault,
}

/// Bytes that `Debug` omits.
#[derive(Clone, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Hidden(pub Vec<u8>);

impl std::fmt::Debug for Hidden {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("(secret)")
    }
}

/// A reader looks for the record so far from the archive's end; see docs/internals/storage-format.md.
const _: () = assert!(size_of::<ArchivedMetadataRecord>() == 48);

/// Metadata bytes that cannot be understood.
#[derive(Debug, thiserror::Error)]
#[error("metadata record at offset {offset} is unreadable: {reason}")]
pub struct MetadataRecordError {
    pub offset: i64,
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use highwater_base::BatchHeader;
    use highwater_wire::records::RecordBatchBuilder;

    use super::*;

    #[test]
    fn records_survive_the_log_format() {
        let records = vec![
            MetadataRecord::Topic {
                topic_id: [7; 16],
                name: "orders".to_string(),
                partitions: 3,
                core_slot_base: 5,
                config: vec![("retention.ms".to_string(), "1000".to_string())],
            },
            MetadataRecord::ProducerIds { next: 2000 },
            MetadataRecord::TopicDeleted { topic_id: [7; 16] },
            MetadataRecord::BrokerConfig {
                node_id: Some(3),
                config: vec![("log.retention.ms".to_string(), "1000".to_string())],
            },
        ];
        let batch = encode_batch(&records, 1);
        let header = BatchHeader::parse(&batch).expect("a valid batch");
        header.verify_crc(&batch).expect("a valid CRC");
        assert_eq!(decode_batch(&header, &batch).expect("readable"), records);
    }

    /// A batch as it was written when there were no records of broker configuration.
    const FORMER_BATCH: &str = "\
         00000000000000000000008b0000000002716d208f000000000000000001a212d8d7a5000001a212\
         d8d7a5ffffffffffffffffffffffffffff00000001b00100000001a20101726574656e74696f6e2e\
         6d738c000000f4ffffff31303030ffffffff00000000005b02bb306c2742d4a368c5795cf323f400\
         00006f6c64ffffffffff0300000000000000c8ffffff010000000000000000";

    #[test]
    fn batches_of_former_versions_are_read() {
        let batch = hex::decode(FORMER_BATCH).expect("hexadecimal");
        let header = BatchHeader::parse(&batch).expect("a valid batch");
        header.verify_crc(&batch).expect("a valid CRC");
        let records = decode_batch(&header, &batch).expect("readable");
        let [
            MetadataRecord::Topic {
                name,
                partitions,
                config,
                ..
            },
        ] = &records[..]
        else {
            panic!("unexpected {records:?}");
        };
        assert_eq!((name.as_str(), *partitions), ("old", 3));
        let expected = [("retention.ms".to_string(), "1000".to_string())];
        assert_eq!(config[..], expected);
    }

    #[test]
    fn unknown_bytes_are_refused_not_guessed() {
        let mut builder = RecordBatchBuilder::new();
        builder.append(1, None, Some(&[9, 1, 2, 3]), &[]);
        let batch = builder.finish();
        let header = BatchHeader::parse(&batch).expect("a valid batch");
        let error = decode_batch(&header, &batch).expect_err("refused");
        assert!(error.to_string().contains("value version 9"), "{error}");
    }
}
