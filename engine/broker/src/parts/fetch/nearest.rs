//! Consumers that say where they stand (KIP-392) may read a replica of their rack instead of the leader.
//!
//! The leader sends them there, if `replica_selector_class` wants it and that replica is in sync. It
//! then serves them for as long as it is, whatever its own configuration says: a node that is configured
//! later than others must not refuse whom they send. It gives them what it knows to be committed, and
//! never says that an offset is out of range: only the leader knows that, so they go back to it.
//!
//! A consumer that comes back for the very record for which it was sent elsewhere was refused there, or
//! does not reach that node. It stays with the leader for a while, and so gets on whatever is wrong.

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, NodeId, Now, Offset};
use highwater_meta::config::ReplicaSelector;
use highwater_store::LogId;

use crate::base::fetch::consumer::PlacedConsumer;
use crate::base::fetch::pending::PartitionRead;
use crate::base::fetch::session::FetchTarget;
use crate::base::request::Request;
use crate::core::{Core, reader};

/// Where a consumer reads a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// Here, if it is led here.
    #[default]
    Leader,
    /// Here, though another node leads it.
    Follower,
    /// At this node, which is nearer to it.
    Nearer(NodeId),
}

/// Notes the rack of a request, and returns it if it matters. Consumers without one read leaders.
pub fn note_rack<'a>(core: &mut Core, request: &Request, rack: &'a str) -> Option<&'a str> {
    if rack.is_empty() || core.replicator.is_none() {
        return None;
    }
    let consumer = &mut core.connections.get_mut(request.connection)?.consumer;
    if consumer.as_ref().is_none_or(|known| *known.rack != *rack) {
        *consumer = Some(Box::new(PlacedConsumer::new(rack)));
    }
    Some(rack)
}

/// Whether a consumer with a rack is not sent to another replica of a partition for now.
pub(super) fn stays(core: &mut Core, now: Now, request: &Request, target: &FetchTarget) -> bool {
    let connection = core.connections.get_mut(request.connection);
    connection
        .and_then(|it| it.consumer.as_mut())
        .is_some_and(|it| it.stays(now, target))
}

pub(super) fn source_of(
    core: &mut Core,
    log: LogId,
    (rack, offset, stays): (&str, i64, bool),
) -> Source {
    let Some(replicator) = &core.replicator else {
        return Source::Leader;
    };
    if core.check_leads(log).is_err() {
        return match replicator.may_be_read(log) {
            true => Source::Follower,
            false => Source::Leader,
        };
    }
    if stays
        || !reader::is_replicated(core, log, Offset(offset))
        || replica_selector(core) == ReplicaSelector::Leader
    {
        return Source::Leader;
    }
    let may_be_read_at = |node| replicator.may_be_read_at(log, node, Offset(offset));
    match nearer(core, log, rack, may_be_read_at) {
        Some(node) => {
            core.replicator_mut().is_read_at(log, node);
            Source::Nearer(node)
        }
        None => Source::Leader,
    }
}

/// A follower in a rack in which the leader, this node, is not.
fn nearer(
    core: &Core,
    log: LogId,
    rack: &str,
    may_be_read_at: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let cluster = &core.image.cluster;
    let is_in_rack = |node: NodeId| {
        let known = cluster.node(node);
        known.is_some_and(|known| known.registration.rack.as_deref() == Some(rack))
    };
    if is_in_rack(NodeId(core.node.config.node_id)) {
        return None;
    }
    let key = core.store.key(log)?;
    let placed = cluster.partition((key.topic_id, key.partition))?;
    let mut voters = placed.quorum.voters().iter().copied();
    voters.find(|node| is_in_rack(*node) && may_be_read_at(*node))
}

/// Which replicas consumers read, where this node leads.
fn replica_selector(core: &Core) -> ReplicaSelector {
    let from_file = || ReplicaSelector::parse(&core.node.config.replica_selector_class);
    let selector = core.image.replica_selector().or_else(from_file);
    selector.unwrap_or(ReplicaSelector::Leader)
}

/// Whether a consumer may read a log here.
///
/// # Errors
/// NOT_LEADER_OR_FOLLOWER.
pub(super) fn check_serves(core: &Core, log: LogId, source: Source) -> Result<(), ErrorCode> {
    match source {
        Source::Follower if !core.is_isolated() || mutant("B21") => Ok(()),
        Source::Follower | Source::Leader | Source::Nearer(_) => core.check_leads(log),
    }
}

impl PartitionRead {
    /// What a follower has read. Where it would say that the consumer's position is wrong, it may lack
    /// something itself.
    pub(super) fn of_follower(self) -> PartitionRead {
        let is_out_of_range = self.error == ErrorCode::OffsetOutOfRange;
        match (is_out_of_range || self.diverging.is_some()) && !mutant("B22") {
            true => PartitionRead::failed(ErrorCode::OffsetNotAvailable),
            false => self,
        }
    }
}

/// The answer to a fetch sends a consumer elsewhere.
pub fn note_trip(core: &mut Core, request: &Request, target: &FetchTarget) {
    let connection = core.connections.get_mut(request.connection);
    if let Some(consumer) = connection.and_then(|it| it.consumer.as_mut()) {
        consumer.note_trip(target);
    }
}

#[cfg(test)]
mod tests {
    use highwater_store::StoreConfig;

    use super::*;
    use crate::base::fetch::consumer::STAY_MS;
    use crate::parts::fetch::bounds::ReadBounds;
    use crate::parts::fetch::partition::Reader;
    use crate::test_shard::TestShard;

    /// Partition 0 has records from 0 to 5. Node 2 leads it, and this is node 1.
    fn follower() -> TestShard {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[2]);
        test.append(0, &[1, 2, 3, 4, 5], 10);
        test
    }

    fn fetch(test: &mut TestShard, source: Source, (offset, epoch): (i64, i32)) -> String {
        let mut position = FetchTarget::example("orders", 0, offset).position;
        position.last_fetched_epoch = epoch;
        let log = test.log(0);
        let mut reader = Reader::default();
        let read = reader.read_from(
            &mut test.shard.core,
            log,
            source,
            position,
            &crate::base::fetch::mail::Subscriber::example(highwater_base::CoreId(0)),
            ReadBounds::new(1 << 20),
        );
        format!("{read:?} {:?}", reader.found)
    }

    #[test]
    fn a_follower_serves_what_it_has_and_leaves_to_the_leader_what_is_out_of_range() {
        let mut test = follower();
        let sent = fetch(&mut test, Source::Leader, (0, -1));
        assert!(sent.contains("error: NotLeaderOrFollower"), "{sent}");
        let sent = fetch(&mut test, Source::Follower, (0, 0));
        assert!(
            sent.contains("error: None") && sent.contains("Memory"),
            "{sent}"
        );
        let sent = fetch(&mut test, Source::Follower, (5, 0));
        assert!(
            sent.contains("error: None, ends: Ends { high_watermark: 5"),
            "{sent}"
        );
        let log = test.log(0);
        test.shard.core.keep_from(log, Offset(2));
        for (what, position) in [
            ("deleted", (1, 0)),
            ("not here yet", (6, 0)),
            ("of another history", (5, 1)),
        ] {
            let sent = fetch(&mut test, Source::Follower, position);
            let goes_back =
                sent.contains("error: OffsetNotAvailable, ends: Ends { high_watermark: -1");
            assert!(
                goes_back && sent.contains("diverging: None"),
                "{what}: {sent}"
            );
        }
    }

    #[test]
    fn a_node_that_is_cut_off_serves_nobody_as_a_follower() {
        let mut test = follower();
        let now = test.now;
        test.step(|shard, _, out| {
            shard
                .core
                .effects
                .push_back(highwater_replication::Effect::Contact(
                    highwater_replication::Contact::Isolated,
                ));
            shard.drain(now, out);
        });
        let sent = fetch(&mut test, Source::Follower, (0, 0));
        assert!(sent.contains("error: NotLeaderOrFollower"), "{sent}");
    }

    #[test]
    fn consumers_are_sent_to_a_replica_of_their_rack_if_the_leader_is_in_another() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1]);
        let (core, log) = (&test.shard.core, test.log(0));
        let nearer = |rack, in_sync: &[i32]| {
            let node = nearer(core, log, rack, |node| in_sync.contains(&node.0));
            node.map(|node| node.0)
        };
        assert_eq!(nearer("b", &[2, 3]), Some(2));
        assert_eq!(nearer("b", &[3]), Some(3));
        assert_eq!(nearer("b", &[]), None);
        assert_eq!(nearer("a", &[2, 3]), None, "the leader is there");
        assert_eq!(nearer("c", &[2, 3]), None);
    }

    #[test]
    fn a_consumer_that_comes_back_for_the_same_record_stays_for_a_while() {
        let at_ms = |ms: u64| Now {
            monotonic_ns: ms * 1_000_000,
            wall_ms: 0,
        };
        let at = |offset| FetchTarget::example("orders", 0, offset);
        let mut consumer = PlacedConsumer::new("a");
        assert!(!consumer.stays(at_ms(1), &at(7)));
        consumer.note_trip(&at(7));
        assert!(!consumer.stays(at_ms(2), &at(9)), "it has read there");
        assert!(consumer.stays(at_ms(3), &at(7)));
        assert!(consumer.stays(at_ms(2 + STAY_MS), &at(9)));
        assert!(
            !consumer.stays(at_ms(3 + STAY_MS), &at(7)),
            "it tries again"
        );
    }
}
