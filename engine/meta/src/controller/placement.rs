//! On which nodes the replicas of new partitions are. A node alone has all of them, and writes nothing
//! about it.

use std::ops::Range;

use highwater_base::limits::PARTITIONS_PER_TOPIC_MAX;
use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, NodeId, PartitionIndex, TopicId};
use highwater_membership::version::BALANCER;
use highwater_membership::{CoreLoads, place};

use super::{ChangeError, Controller, NewTopic, refuse};
use crate::config::shared::automatic_replication_factor;
use crate::image::{Image, Topic, is_internal};
use crate::record::{MetadataRecord, PlacedPartition};

/// Brokers of a refused assignment that its message names.
const BROKERS_QUOTED_MAX: usize = 8;

/// Partitions that want a place.
pub(super) struct Wanted<'a> {
    pub topic_id: TopicId,
    pub partitions: Range<u32>,
    /// The core slot of the first one.
    pub first_slot: u32,
    pub replication_factor: usize,
    /// The brokers of each partition, where they were chosen by hand.
    pub assignments: Vec<&'a [i32]>,
    pub overrides: &'a [(String, String)],
}

impl Controller {
    /// These nodes keep the cluster's metadata; the former ones.
    pub fn know_metadata_nodes(&mut self, nodes: Vec<i32>) -> Vec<i32> {
        std::mem::replace(&mut self.config.metadata_nodes, nodes)
    }

    /// These nodes get new partitions only where the others are too few.
    pub fn know_unfit_nodes(&mut self, nodes: Vec<i32>) {
        self.unfit_nodes = nodes;
    }

    /// The brokers that clients may name.
    pub(super) fn broker_ids(&self, image: &Image) -> Vec<i32> {
        match self.config.is_cluster {
            false => self.config.broker_ids.clone(),
            true => image
                .cluster
                .nodes()
                .map(|it| it.incarnation.node.0)
                .collect(),
        }
    }

    /// Replicas for each partition of a new topic. A manual assignment replaces them afterwards.
    pub(super) fn replication_factor(
        &mut self,
        topic: &NewTopic,
        image: &Image,
    ) -> Result<usize, ChangeError> {
        match usize::try_from(topic.replication_factor) {
            Ok(factor) => Ok(factor),
            Err(_) if !topic.assignments.is_empty() => Ok(1),
            Err(_) => self.default_replication_factor(&topic.name, image),
        }
    }

    /// How many replicas -1 stands for. With too few nodes the topic is rejected, because it would keep
    /// fewer replicas for ever. A low default does not weaken `__consumer_offsets`.
    pub(super) fn default_replication_factor(
        &mut self,
        topic: &str,
        image: &Image,
    ) -> Result<usize, ChangeError> {
        let nodes = match self.config.is_cluster {
            true => image.cluster.nodes().count(),
            false => 1,
        };
        let automatic = automatic_replication_factor(nodes, self.config.metadata_nodes.len());
        let mut factor = image.shared().replication_factor(automatic);
        if is_internal(topic) {
            factor = factor.max(automatic.min(nodes));
        }
        if factor > nodes {
            let message = format!(
                "default.replication.factor is {factor}, but only {nodes} of {factor} nodes have \
                 joined; add the missing nodes, ask for fewer replicas, or lower the default with \
                 `highwater config set --all-brokers default.replication.factor={nodes}`"
            );
            self.warn_once(format!("a topic was not created: {message}"));
            return refuse(ErrorCode::InvalidReplicationFactor, message);
        }
        if self.config.is_cluster && image.shared().replication_factor(0) == 0 && factor == 1 {
            self.warn_once(format!(
                "new topics get one replica, because the cluster has only {nodes} of 3 nodes; after \
                 adding nodes, run `highwater partition balance --replication-factor 3`"
            ));
        }
        Ok(factor)
    }

    fn warn_once(&mut self, warning: String) {
        if self.last_warning != warning {
            tracing::warn!("{warning}");
            self.last_warning = warning;
        }
    }

    pub(super) fn check_replication_factor(
        &self,
        replication_factor: i32,
        image: &Image,
    ) -> Result<(), ChangeError> {
        if !self.config.is_cluster {
            return match replication_factor {
                -1 | 1 => Ok(()),
                wrong => refuse(
                    ErrorCode::InvalidReplicationFactor,
                    format!("replication factor is {wrong}; allowed is 1, the number of brokers"),
                ),
            };
        }
        let nodes = self.broker_ids(image).len();
        match replication_factor {
            -1 => Ok(()),
            some if some >= 1 && some as usize <= nodes => Ok(()),
            wrong => refuse(
                ErrorCode::InvalidReplicationFactor,
                format!(
                    "replication factor is {wrong}; allowed is 1 to {nodes}, the number of brokers"
                ),
            ),
        }
    }

    pub(super) fn check_assignments(
        &self,
        topic: &NewTopic,
        image: &Image,
    ) -> Result<u32, ChangeError> {
        if topic.partitions != -1 || topic.replication_factor != -1 {
            return refuse(
                ErrorCode::InvalidRequest,
                "a manual assignment excludes number of partitions and replication factor",
            );
        }
        let mut indexes: Vec<i32> = topic.assignments.iter().map(|(index, _)| *index).collect();
        indexes.sort();
        let consecutive = indexes
            .iter()
            .enumerate()
            .all(|(at, index)| at as i32 == *index);
        if !consecutive || indexes.len() > PARTITIONS_PER_TOPIC_MAX {
            return refuse(
                ErrorCode::InvalidReplicaAssignment,
                "assigned partitions must be numbered from 0 without gaps",
            );
        }
        for (index, brokers) in &topic.assignments {
            self.check_brokers(*index, brokers, image)?;
            let (first, its_brokers) = &topic.assignments[0];
            check_replica_count(*index, brokers, (*first, its_brokers.len()))?;
        }
        Ok(indexes.len() as u32)
    }

    pub(super) fn check_brokers(
        &self,
        index: i32,
        brokers: &[i32],
        image: &Image,
    ) -> Result<(), ChangeError> {
        let known = self.broker_ids(image);
        let are_known = brokers.iter().all(|broker| known.contains(broker));
        let is_twice = |at: usize| brokers[..at].contains(&brokers[at]);
        let are_so_many = match self.config.is_cluster {
            true => !brokers.is_empty() && !(0..brokers.len()).any(is_twice),
            false => brokers.len() == 1,
        };
        if are_known && are_so_many {
            return Ok(());
        }
        let named = &brokers[..brokers.len().min(BROKERS_QUOTED_MAX)];
        let allowed = match self.config.is_cluster {
            true => "one or several",
            false => "one",
        };
        refuse(
            ErrorCode::InvalidReplicaAssignment,
            format!(
                "partition {index} is assigned to {} brokers, {named:?}; allowed is {allowed} of {known:?}",
                brokers.len(),
            ),
        )
    }

    /// Chooses the places of new partitions, and how many replicas each has.
    pub(super) fn place(
        &self,
        image: &Image,
        wanted: &Wanted<'_>,
        loads: Option<&mut CoreLoads>,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<u16, ChangeError> {
        if !self.config.is_cluster {
            return Ok(1);
        }
        let nodes = image.cluster.nodes();
        let nodes: Vec<(NodeId, Option<&str>)> = nodes
            .map(|it| (it.incarnation.node, it.registration.rack.as_deref()))
            .collect();
        let factor = wanted.replication_factor;
        let count = wanted.partitions.len() as u32;
        let slots = (wanted.first_slot, wanted.first_slot.saturating_add(count));
        let mut fit = nodes.clone();
        fit.retain(|node| !self.unfit_nodes.contains(&node.0.0));
        let Some(mut placed) = place(&fit, factor, slots).or_else(|| place(&nodes, factor, slots))
        else {
            return refuse(
                ErrorCode::InvalidReplicationFactor,
                format!(
                    "{factor} replicas need as many brokers; {} have joined",
                    nodes.len()
                ),
            );
        };
        for (placed, brokers) in placed.iter_mut().zip(&wanted.assignments) {
            placed.replicas = brokers.iter().copied().map(NodeId).collect();
        }
        if let Some(loads) = loads {
            loads.spread(&mut placed);
        }
        let placed = placed.into_iter().map(|placed| PlacedPartition {
            nodes: placed.replicas.iter().map(|node| node.0).collect(),
            core_slot: placed.core_slot,
        });
        let partitions: Vec<PlacedPartition> = placed.collect();
        let factor = partitions
            .first()
            .map_or(factor, |placed| placed.nodes.len());
        records.push(MetadataRecord::Replicas {
            topic_id: wanted.topic_id.0,
            first: wanted.partitions.start,
            min_insync: min_insync(wanted.overrides, image),
            partitions,
        });
        if image.cluster.version() >= BALANCER {
            let by_hand = wanted.partitions.clone().take(wanted.assignments.len());
            let by_hand = by_hand.map(|it| (wanted.topic_id, PartitionIndex(it as i32)));
            records
                .extend(by_hand.map(|it| MetadataRecord::placement_note(it, [true, false], &[])));
        }
        Ok(factor as u16)
    }
}

/// A new partition needs as many replicas as the partition `other` of its topic. With fewer, `acks=all`
/// would silently mean less for some keys.
pub(super) fn check_replica_count(
    index: i32,
    brokers: &[i32],
    (other, expected): (i32, usize),
) -> Result<(), ChangeError> {
    if brokers.len() == expected || mutant("B75") {
        return Ok(());
    }
    let message = format!(
        "the assignment gives partition {index} a replication factor of {}, but partition {other} has \
         {expected}; assign the same number of brokers to every partition",
        brokers.len()
    );
    refuse(ErrorCode::InvalidReplicaAssignment, message)
}

/// How many replicas the partitions of a topic are to have.
pub(super) fn replicas_of(topic: &Topic, image: &Image) -> usize {
    let first = image.cluster.partition(topic.partition(0));
    first.map_or(1, |it| it.target.factor())
}

/// `min.insync.replicas` of a topic with these overrides.
fn min_insync(overrides: &[(String, String)], image: &Image) -> u32 {
    let mut config = image.defaults().clone();
    for (key, value) in overrides {
        // They were checked when they were set.
        let _ = config.set(key, value);
    }
    config.min_insync() as u32
}

#[cfg(test)]
mod tests {
    use highwater_base::DiskId;
    use highwater_membership::version::CORE_RANGES;
    use highwater_membership::{Record, Registration, SlotKinds};

    use super::*;
    use crate::change::{
        Assignments, Change, ChangeOutcome, Changed, ConfigChange, ConfigOperation, ConfigTarget,
        Origin,
    };
    use crate::config::TopicConfig;
    use crate::config::broker::Layer;
    use crate::controller::{ControllerConfig, Step};

    fn cluster_of(nodes: i32) -> (Controller, Image) {
        let config = ControllerConfig {
            broker_ids: vec![1],
            num_partitions: 1,
            internal_partitions: [50; _],
            cores: 1,
            is_cluster: true,
            metadata_nodes: Vec::new(),
            topics_max: 100,
            partitions_max: 1000,
        };
        let mut image = Image::new(1, TopicConfig::default());
        for node in 1..=nodes {
            let registration = Registration {
                node: NodeId(node),
                disk: DiskId([node as u8; 16]),
                starts: 1,
                cores: 2,
                rack: None,
                address: "127.0.0.1:9093".parse().expect("an address"),
                client_address: ("localhost".to_owned(), 9092),
            };
            let record = Record::Register {
                registration,
                replaces: None,
            };
            image.apply_at(node as u64 - 1, &MetadataRecord::from(&record));
        }
        (Controller::new(config, 42), image)
    }

    fn run(controller: &mut Controller, image: &mut Image, change: Change) -> ChangeOutcome {
        let origin = Origin {
            node: None,
            core: highwater_base::CoreId(0),
            ticket: 1,
        };
        assert!(controller.submit(origin, change).is_none());
        match controller.step(image) {
            Step::Answer(_, outcome) => outcome,
            Step::Log(records) => {
                records.iter().for_each(|record| drop(image.apply(record)));
                controller.applied().expect("it has one core").1
            }
            Step::Idle => panic!("a queued change is work"),
        }
    }

    fn create(name: &str, replication_factor: i32, assignments: &[&[i32]]) -> Change {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: if assignments.is_empty() { 4 } else { -1 },
            replication_factor,
            assignments: (0..)
                .zip(assignments.iter().map(|it| it.to_vec()))
                .collect(),
            ..NewTopic::default()
        };
        Change::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        }
    }

    fn voters(image: &Image, topic: &str, partition: u32) -> Vec<i32> {
        let topic = image.topic_by_name(topic).expect("created");
        let replicas = image.cluster.partition(topic.partition(partition));
        let voters = replicas.expect("placed").quorum.voters().iter();
        voters.map(|node| node.0).collect()
    }

    #[test]
    fn partitions_have_three_replicas_where_there_are_three_nodes() {
        let (mut controller, mut image) = cluster_of(3);
        let outcome = run(&mut controller, &mut image, create("a", -1, &[]));
        let Ok(Changed::Created {
            replication_factor, ..
        }) = outcome[0]
        else {
            panic!("{outcome:?}");
        };
        assert_eq!(replication_factor, 3);
        assert_eq!(voters(&image, "a", 1), [2, 3, 1]);
        let leaders: Vec<i32> = (0..4).map(|it| voters(&image, "a", it)[0]).collect();
        assert_eq!(leaders, [1, 2, 3, 1]);
        let more: Option<Assignments> = None;
        let grow = Change::CreatePartitions {
            topics: vec![("a".to_owned(), 6, more)],
            validate_only: false,
        };
        assert_eq!(run(&mut controller, &mut image, grow), [Ok(Changed::Done)]);
        assert_eq!(voters(&image, "a", 5).len(), 3);
        assert_eq!(
            voters(&image, "a", 5)[0],
            3,
            "leaders go on round the nodes"
        );
    }

    #[test]
    fn a_topic_waits_for_the_third_node_instead_of_having_one_replica() {
        let (mut controller, mut image) = cluster_of(2);
        controller.config.metadata_nodes = vec![1, 2, 3];
        let outcome = run(&mut controller, &mut image, create("a", -1, &[]));
        let error = outcome[0].as_ref().expect_err("refused");
        assert_eq!(error.code, ErrorCode::InvalidReplicationFactor);
        assert!(error.message.contains("only 2 of 3 nodes"), "{error:?}");
        let outcome = run(&mut controller, &mut image, create("a", 2, &[]));
        assert!(outcome[0].is_ok(), "{outcome:?}");
    }

    fn set_default(factor: &str) -> Change {
        let key = "default.replication.factor".to_owned();
        Change::Configure {
            changes: vec![ConfigChange {
                target: ConfigTarget::Broker(String::new()),
                operations: vec![(key, ConfigOperation::Set, Some(factor.to_owned()))],
                replace: false,
            }],
            validate_only: false,
            by_super_user: false,
        }
    }

    /// One of three nodes was removed to replace its disk: two nodes, two voters.
    #[test]
    fn a_removed_node_does_not_lower_the_default_replication_factor() {
        let (mut controller, mut image) = cluster_of(2);
        controller.config.metadata_nodes = vec![1, 2];
        let mut is_done = |change| run(&mut controller, &mut image, change)[0].is_ok();
        assert!(!is_done(create("a", -1, &[])));
        assert!(!is_done(Change::CreateInternalTopic(
            crate::internal_topics::OFFSETS
        )));
        assert!(is_done(create("manual", -1, &[&[2, 1]])));
        assert!(is_done(set_default("2")));
        assert!(
            is_done(create("a", -1, &[]))
                && is_done(Change::CreateInternalTopic(crate::internal_topics::OFFSETS))
        );
        for topic in ["a", "manual", highwater_groups::OFFSETS_TOPIC] {
            assert_eq!(voters(&image, topic, 0).len(), 2, "{topic}");
        }
    }

    #[test]
    fn the_default_replication_factor_can_be_set() {
        let (mut controller, mut image) = cluster_of(3);
        let mut is_done = |change| run(&mut controller, &mut image, change)[0].is_ok();
        assert!(!is_done(set_default("-2")));
        assert!(is_done(set_default("4")) && !is_done(create("a", -1, &[])));
        assert!(is_done(set_default("1")) && is_done(create("a", -1, &[])));
        assert!(is_done(Change::CreateInternalTopic(
            crate::internal_topics::OFFSETS
        )));
        assert_eq!(voters(&image, "a", 0).len(), 1);
        assert_eq!(voters(&image, highwater_groups::OFFSETS_TOPIC, 0).len(), 3);
    }

    #[test]
    fn published_settings_survive_a_replacement_of_the_layer() {
        let (mut controller, mut image) = cluster_of(3);
        let publication = image.shared().publication(image.dynamic(), 3);
        let publication = publication.expect("nothing is published yet");
        assert!(run(&mut controller, &mut image, publication)[0].is_ok());
        let replace = Change::Configure {
            changes: vec![ConfigChange {
                target: ConfigTarget::Broker("1".to_owned()),
                operations: Vec::new(),
                replace: true,
            }],
            validate_only: false,
            by_super_user: false,
        };
        assert!(run(&mut controller, &mut image, replace)[0].is_ok());
        assert_eq!(image.shared().publication(image.dynamic(), 3), None);
    }

    #[test]
    fn what_cannot_be_placed_is_refused_in_a_sentence() {
        let (mut controller, mut image) = cluster_of(3);
        let wrong: [(i32, &[&[i32]]); 5] = [
            (0, &[]),
            (4, &[]),
            (-1, &[&[]]),
            (-1, &[&[1, 1, 2]]),
            (-1, &[&[1, 2, 4]]),
        ];
        for (factor, assignments) in wrong {
            let outcome = run(
                &mut controller,
                &mut image,
                create("a", factor, assignments),
            );
            let error = outcome[0].as_ref().expect_err("refused");
            assert!(error.message.contains("allowed is"), "{error:?}");
        }
        let by_hand = create("a", -1, &[&[3, 1, 2], &[2, 1, 3]]);
        assert!(run(&mut controller, &mut image, by_hand)[0].is_ok());
        assert_eq!(voters(&image, "a", 0), [3, 1, 2]);
        assert_eq!(voters(&image, "a", 1), [2, 1, 3]);
    }

    #[test]
    fn assigned_partitions_have_equally_many_replicas() {
        let (mut controller, mut image) = cluster_of(3);
        let grow = |brokers: &[i32]| Change::CreatePartitions {
            topics: vec![("a".to_owned(), 3, Some(vec![brokers.to_vec()]))],
            validate_only: false,
        };
        let rejected = Some(ErrorCode::InvalidReplicaAssignment);
        for (change, expected) in [
            (create("a", -1, &[&[1, 2], &[3]]), rejected),
            (create("a", -1, &[&[1], &[2, 3]]), rejected),
            (create("a", -1, &[&[1, 2], &[2, 3]]), None),
            (grow(&[1]), rejected),
            (grow(&[1, 2, 3]), rejected),
            (grow(&[3, 1]), None),
        ] {
            let result = run(&mut controller, &mut image, change.clone()).remove(0);
            assert_eq!(result.err().map(|it| it.code), expected, "{change:?}");
        }
    }

    #[test]
    fn the_disk_of_a_removed_node_is_remembered() {
        let (mut controller, mut image) = cluster_of(3);
        assert!(
            run(
                &mut controller,
                &mut image,
                Change::Unregister { broker: 3 }
            )[0]
            .is_ok()
        );
        assert_eq!(image.cluster.removed_disks(NodeId(3)), [DiskId([3; 16])]);
        assert_eq!(image.cluster.removed_disks(NodeId(2)), []);
    }

    /// They went to the coordinator, whichever broker was named.
    #[test]
    fn settings_of_a_broker_of_a_cluster_reach_that_broker() {
        let (mut controller, mut image) = cluster_of(3);
        let changes = ["2", "3", "9"].map(|broker| ConfigChange {
            target: ConfigTarget::Broker(broker.to_owned()),
            operations: vec![(
                "log.retention.ms".to_owned(),
                ConfigOperation::Set,
                Some(format!("{broker}000")),
            )],
            replace: false,
        });
        let change = Change::Configure {
            changes: changes.to_vec(),
            validate_only: false,
            by_super_user: false,
        };
        let outcome = run(&mut controller, &mut image, change);
        assert_eq!(
            outcome.iter().map(Result::is_ok).collect::<Vec<_>>(),
            [true, true, false]
        );
        let retention = |node| {
            let dynamic = image.dynamic();
            dynamic.value(Layer::Node(node), "log.retention.ms")
        };
        assert_eq!([1, 2, 3].map(retention), [None, Some("2000"), Some("3000")]);
    }

    #[test]
    fn only_partitions_created_after_the_upgrade_get_range_slots() {
        let (mut controller, mut image) = cluster_of(3);
        let slots = |image: &Image, name| {
            let topic = image.topic_by_name(name).expect("created");
            [0, 1, 2, 3].map(|it| image.core_slot(topic, it).expect("placed"))
        };
        image.apply(&MetadataRecord::VersionFinalized {
            version: CORE_RANGES - 1,
        });
        run(&mut controller, &mut image, create("old", 3, &[]));
        assert_eq!(image.cluster.slot_kinds(), SlotKinds::Modulo);
        image.apply(&MetadataRecord::VersionFinalized {
            version: CORE_RANGES,
        });
        run(&mut controller, &mut image, create("new", 3, &[]));
        assert_eq!(slots(&image, "old"), [0, 0, 0, 1]);
        assert_eq!(slots(&image, "new").map(|slot| slot >> 31), [1; 4]);
        assert_eq!(image.cluster.slot_kinds(), SlotKinds::Both);
        let topic_id = image.topic_by_name("old").expect("created").id.0;
        image.apply(&MetadataRecord::TopicDeleted { topic_id });
        assert_eq!(image.cluster.slot_kinds(), SlotKinds::Range);
    }
}
