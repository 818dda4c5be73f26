//! Makes a survivor the only node of its cluster, after most voters are lost: `highwater cluster recover`.
//!
//! [`make_only_voter`] runs on the stopped node. It gives the disk a new id and makes that disk the only
//! voter. Histories are recognized by their disks, so the old nodes and the survivor reject each other
//! from then on.
//!
//! At the next startup the only voter finds itself registered with another disk. Once it leads the metadata
//! log, it first appends ordinary records that move every partition to itself and remove all other nodes.
//! The last one registers the new disk, so a startup that is interrupted before it repeats the work.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::mutants::mutant;
use highwater_base::{DiskId, Epoch, NodeId, Offset};
use highwater_consensus::{Partition, QuorumState, Vote, Voter, VoterSet};
use highwater_membership::{Record, Registration, version};
use highwater_meta::Image;
use highwater_meta::config::broker::Layer;
use highwater_meta::image::archive::{ArchiveRecord, ReadOnly, Standing};
use highwater_meta::record::MetadataRecord;
use highwater_security::authorizer::MODE_KEY;
use highwater_store::spare::Spare;
use highwater_store::{LedgerImage, PartitionKey, Superblock};

use crate::owners::cluster::start::{ClusterStart, UNFINISHED_PATH};
use crate::owners::cluster::vote_file;
use crate::shard::boot::BootFacts;

/// The lost nodes may have reached later epochs than the survivor knows. Clients that have seen those
/// ignore metadata with a lower epoch, and do not detect truncation within an equal one.
const EPOCHS_SKIPPED: u32 = 1_000;
/// The lost nodes may also have issued more producer ids. Two producers with one id lose records as
/// duplicates.
const PRODUCER_IDS_SKIPPED: i64 = 1_000_000_000;

/// The stopped node that is to be the only voter.
#[derive(Clone, Copy, Debug)]
pub struct Survivor {
    /// Where it listens for other nodes.
    pub address: SocketAddr,
    /// The last term in its metadata log.
    pub term: Epoch,
    /// Random.
    pub new_disk: DiskId,
}

/// Changes a locked data directory. `rewrite_founders` replaces the list of founders, which the caller
/// keeps.
///
/// # Errors
/// The disk fails. The node does not start until another call has succeeded.
pub fn make_only_voter(
    boot: &mut dyn BootDisk,
    survivor: Survivor,
    rewrite_founders: impl FnOnce(&mut dyn BootDisk) -> Result<(), DiskError>,
) -> Result<(), String> {
    let failed = |error: DiskError| error.to_string();
    let mut superblock = Superblock::open(boot).map_err(|error| error.to_string())?;
    if !mutant("B41") {
        boot.write_whole(UNFINISHED_PATH, &[]).map_err(failed)?;
    }
    // The spare has the old disk id. The next startup writes a new one.
    boot.remove(&Spare::path_of("superblock")).map_err(failed)?;
    superblock.disk_id = survivor.new_disk;
    // Either update leaves the result of the last shutdown as it is.
    let updated = match superblock.clean_shutdown {
        true => superblock.mark_clean(boot),
        false => superblock.mark_running(boot, 0).map(drop),
    };
    updated.map_err(|error| error.to_string())?;
    let voter = Voter {
        node: superblock.node_id,
        disk: Some(survivor.new_disk),
        address: survivor.address,
    };
    let state = QuorumState {
        vote: Vote {
            term: survivor.term,
            candidate: None,
        },
        voters: VoterSet::founding(vec![voter]),
        last_start: None,
    };
    for (path, bytes) in vote_file::files(&state, superblock.sequence) {
        boot.write_whole(&path, &bytes).map_err(failed)?;
    }
    rewrite_founders(boot).map_err(failed)?;
    boot.remove(UNFINISHED_PATH).map_err(failed)
}

/// The offset up to which the marks say that a partition's log is durable here. After a crash it may go
/// further.
#[must_use]
pub fn marked_end(ledgers: &LedgerImage, (topic_id, partition): Partition) -> Offset {
    let marks = ledgers.get(&PartitionKey {
        topic_id,
        partition,
    });
    marks.map_or(Offset::ZERO, |it| {
        it.persisted_end.max(it.clean.unwrap_or_default().end)
    })
}

/// The records that complete a recovery; none if there is no recovery to complete. `image` has the whole
/// metadata log: the only voter commits all of it.
fn takeover(
    (me, disk): (NodeId, DiskId),
    voters: &VoterSet,
    image: &Image,
    end_of: impl Fn(Partition) -> Offset,
) -> Vec<MetadataRecord> {
    let is_only_voter = matches!(voters.voters[..], [it] if (it.node, it.disk) == (me, Some(disk)));
    let former = image.cluster.node(me);
    let Some(former) = former.filter(|it| is_only_voter && it.registration.disk != disk) else {
        return Vec::new();
    };
    let mut records = vec![Record::Finalize {
        version: version::NEWEST,
    }];
    for (partition, assignment) in image.cluster.partitions() {
        let skipped = assignment.epoch.0.saturating_add(EPOCHS_SKIPPED);
        records.push(Record::ElectUncleanly {
            partition,
            epoch: Epoch(skipped.min(i32::MAX as u32)),
            leader: former.incarnation,
            version: assignment.version,
            end: match assignment.has_replica(me) {
                true => end_of(partition),
                false => Offset::ZERO,
            },
        });
        let nodes = vec![me];
        records.push(Record::Reassign { partition, nodes });
    }
    let others = image.cluster.nodes().map(|it| it.incarnation);
    records.extend(others.filter(|it| it.node != me).map(Record::Remove));
    records.push(Record::Register {
        // This process registers after that, as after any restart.
        registration: Registration {
            disk,
            starts: 0,
            ..former.registration.clone()
        },
        replaces: Some(former.incarnation),
    });
    let skipped = if mutant("B42") {
        0
    } else {
        PRODUCER_IDS_SKIPPED
    };
    let next = image.next_producer_id().saturating_add(skipped);
    let records = records.iter().map(MetadataRecord::from);
    [MetadataRecord::ProducerIds { next }]
        .into_iter()
        .chain(keep_shared_settings(me, image))
        .chain(keep_mode(image))
        .chain(only_read_bucket(image))
        .chain(records)
        .collect()
}

/// The survivor may be a backup whose original still runs, so only an operator lets it write to the bucket.
fn only_read_bucket(image: &Image) -> Option<MetadataRecord> {
    let owner = image.tiers.owner.filter(|_| !mutant("O27"))?;
    let from = image.tiers.archive.standing;
    let to = Standing {
        read_only: Some(ReadOnly::Recovered),
        ..from
    };
    Some(ArchiveRecord::Standing { owner, from, to }.into())
}

/// Makes the safer settings of the lost nodes run-time settings of the survivor. Otherwise a shorter
/// retention in its file would delete the last copy of records as soon as the others are removed.
fn keep_shared_settings(me: NodeId, image: &Image) -> Option<MetadataRecord> {
    let before = image.dynamic().layer(Layer::Node(me.0));
    let mut config: BTreeMap<_, _> = before.iter().cloned().collect();
    let mut is_changed = false;
    for (key, value) in image.shared().values_of_others() {
        tracing::warn!(
            "the recovery keeps {key}={value}, the value of the lost nodes, as a run-time setting of this \
             node; `highwater config unset --broker {} {key}` applies this node's own value",
            me.0
        );
        config.insert(key.to_owned(), value.to_owned());
        is_changed = true;
    }
    (is_changed && !mutant("B54")).then(|| MetadataRecord::BrokerConfig {
        node_id: Some(me.0),
        config: config.into_iter().collect(),
    })
}

/// The same for the authorization mode, so that a recovery does not open the cluster.
fn keep_mode(image: &Image) -> Option<MetadataRecord> {
    (image.has_mode_of_others() && !mutant("A51")).then(|| {
        let mode = image.security.mode.name();
        tracing::warn!(
            "the recovery keeps the lost nodes' {MODE_KEY}={mode} as a run-time setting"
        );
        let mut config = image.dynamic().layer(Layer::Cluster).to_vec();
        config.push((MODE_KEY.to_owned(), mode.to_owned()));
        config.sort();
        MetadataRecord::BrokerConfig {
            node_id: None,
            config,
        }
    })
}

impl ClusterStart {
    /// On core 0: the records that complete a recovery, if one is pending. `logged` has the whole metadata
    /// log, committed or not.
    pub(crate) fn takeover(&self, facts: &BootFacts<'_>, logged: &Image) -> Vec<MetadataRecord> {
        let me = (NodeId(facts.identity.config.node_id), self.disk);
        let end_of = |partition| marked_end(facts.ledgers, partition);
        let records = takeover(me, &self.state.voters, logged, end_of);
        if !records.is_empty() {
            tracing::warn!(
                "completing `highwater cluster recover`: this node takes over every partition and \
                 removes all other nodes. Each partition has one replica until new nodes have joined; \
                 see docs/operations.md"
            );
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::{ClusterId, PartitionIndex, TopicId};
    use highwater_meta::config::TopicConfig;
    use highwater_meta::image::tiers::Phase;
    use highwater_meta::record::PlacedPartition;
    use highwater_sim_disk::SimDisk;

    use super::*;
    use crate::owners::cluster::start::check_directory;

    const ME: NodeId = NodeId(1);
    const NEW_DISK: DiskId = DiskId([9; 16]);

    fn address() -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], 9093))
    }

    fn partition(index: i32) -> Partition {
        (TopicId([1; 16]), PartitionIndex(index))
    }

    /// Four nodes. Node 1 has the first of two partitions; clients have deleted records of both.
    fn image() -> Image {
        let register = |node: i32| {
            let registration = Registration {
                node: NodeId(node),
                disk: DiskId([node as u8; 16]),
                starts: 7,
                cores: 1,
                rack: None,
                address: address(),
                client_address: ("localhost".into(), 9092),
            };
            let replaces = None;
            MetadataRecord::from(&Record::Register {
                registration,
                replaces,
            })
        };
        let placed = [[2, 1, 3], [2, 3, 4]].map(|nodes| PlacedPartition {
            nodes: nodes.iter().copied().collect(),
            core_slot: 0,
        });
        let mut records: Vec<MetadataRecord> = (1..=4).map(register).collect();
        let topic_id = [1; 16];
        records.push(MetadataRecord::Replicas {
            topic_id,
            first: 0,
            min_insync: 2,
            partitions: placed.to_vec(),
        });
        records.push(MetadataRecord::Topic {
            topic_id,
            name: "orders".into(),
            partitions: 2,
            core_slot_base: 0,
            config: Vec::new(),
        });
        records.extend((0..2).map(|partition| MetadataRecord::RecordsDeleted {
            topic_id,
            partition,
            before: 40,
        }));
        let mut image = Image::new(ME.0, TopicConfig::default());
        apply(&mut image, &records);
        image
    }

    fn apply(image: &mut Image, records: &[MetadataRecord]) {
        for record in records {
            image.apply_at(image.version(), record);
        }
    }

    fn plan(image: &Image, nodes: &[i32]) -> Vec<MetadataRecord> {
        let voter = |node: &i32| Voter {
            node: NodeId(*node),
            disk: Some(NEW_DISK),
            address: address(),
        };
        let voters = VoterSet::founding(nodes.iter().map(voter).collect());
        takeover((ME, NEW_DISK), &voters, image, |_| Offset(50))
    }

    #[test]
    fn the_survivor_takes_over_everything_wherever_it_is_interrupted() {
        let (before, records) = (image(), plan(&image(), &[1]));
        assert_eq!(
            plan(&before, &[1, 2, 3]),
            [],
            "a voter with a wrong disk takes over nothing"
        );
        for written in 0..=records.len() {
            let mut image = before.clone();
            apply(&mut image, &records[..written]);
            let again = plan(&image, &[1]);
            assert_eq!(again.is_empty(), written == records.len());
            apply(&mut image, &again);
            let nodes = image.cluster.nodes().map(|it| &it.registration);
            assert_eq!(
                nodes.map(|it| (it.node, it.disk)).collect::<Vec<_>>(),
                [(ME, NEW_DISK)]
            );
            for (_, assignment) in image.cluster.partitions() {
                assert_eq!(assignment.replicas().collect::<Vec<_>>(), [ME]);
                assert!(assignment.epoch > Epoch(EPOCHS_SKIPPED) && assignment.former.is_empty());
            }
            assert_eq!(image.first_kept(partition(0)), Offset(40));
            assert_eq!(
                image.first_kept(partition(1)),
                Offset::ZERO,
                "it begins empty"
            );
            assert!(image.next_producer_id() > PRODUCER_IDS_SKIPPED);
        }
    }

    #[test]
    fn the_survivor_keeps_the_longer_retention_of_the_lost_nodes() {
        let mut image = image();
        let retention = |node, ms: &str| MetadataRecord::BrokerConfig {
            node_id: Some(node),
            config: vec![("log.retention.ms".to_owned(), ms.to_owned())],
        };
        apply(&mut image, &[retention(1, "100"), retention(2, "9000")]);
        let mut in_force = Vec::new();
        for record in plan(&image, &[1]) {
            apply(&mut image, &[record]);
            let topic = image.topic(TopicId([1; 16])).expect("it stays");
            in_force.push(topic.config.retention_ms);
        }
        // It is unlimited while only nodes are left that have published nothing.
        in_force.dedup();
        assert_eq!(in_force, [9000, -1, 9000]);
    }

    #[test]
    fn the_survivor_only_reads_the_bucket() {
        let mut image = image();
        let owner = [3; 16];
        (image.tiers.owner, image.tiers.phase) = (Some(owner), Phase::Active);
        assert_eq!(image.tiers.writer(), Some(owner));

        let records = plan(&image, &[1]);
        apply(&mut image, &records);
        assert_eq!(image.tiers.writer(), None);
    }

    #[test]
    fn a_directory_does_not_start_while_it_is_half_changed() {
        let (mut disk, cluster) = (SimDisk::default(), ClusterId([1; 16]));
        let formatted = Superblock::format(&mut disk, cluster, ME, DiskId([1; 16]));
        formatted
            .expect("written")
            .keep_spare(&mut disk)
            .expect("written");
        let survivor = Survivor {
            address: address(),
            term: Epoch(5),
            new_disk: NEW_DISK,
        };
        assert!(make_only_voter(&mut disk, survivor, |_| Err(DiskError::Full)).is_err());
        let error = check_directory(&disk, None).expect_err("rejected");
        assert!(error.contains("highwater cluster recover"), "{error}");
        make_only_voter(&mut disk, survivor, |_| Ok(())).expect("it can be repeated");
        assert_eq!(check_directory(&disk, Some(cluster)), Ok(()));
        let mut superblock = Superblock::open(&disk).expect("it is whole");
        assert!(superblock.disk_id == NEW_DISK && superblock.clean_shutdown);
        assert_eq!(
            Spare::read(&disk, "superblock"),
            None,
            "it would bring the old disk id back"
        );
        let state = vote_file::recover_state(&mut disk, &mut superblock, &[]).expect("it is whole");
        assert!(state.voters.nodes() == [ME] && state.voters.has(ME, NEW_DISK));
    }
}
