//! How clients see the cluster: its brokers, and of each partition the leader and the replicas.
//!
//! A replica counts as in sync when its node can be reached from here and reports it so. What is committed
//! does not depend on this list.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;

use highwater_base::{ErrorCode, NodeId};
use highwater_membership::{Node, version};
use highwater_meta::Topic;
use highwater_port::{ConnectionId, ConnectionInfo};
use highwater_store::LogId;
use highwater_wire::ApiKey;

use crate::base::cluster_view::{ClusterView, LISTED_MS};
use crate::base::identity::{AdvertisedBroker, Listener};
use crate::base::offline::NO_LEADER;
use crate::base::request::Request;
use crate::core::Core;

/// The replicas of some partition, in Kafka's terms. Many partitions have the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaList {
    /// Those that the partition is to be on first.
    pub nodes: Vec<i32>,
    pub in_sync: Vec<i32>,
    pub offline: Vec<i32>,
}

/// A partition as metadata show it.
#[derive(Clone, Copy, Debug)]
pub struct PartitionView<'a> {
    /// -1 when there is none.
    pub leader: i32,
    pub leader_epoch: i32,
    pub replicas: &'a ReplicaList,
    /// Why there is no leader, if there is none.
    no_leader: ErrorCode,
}

impl PartitionView<'_> {
    /// What metadata say of a partition beside who has it.
    #[must_use]
    pub fn error(&self) -> ErrorCode {
        match self.leader {
            NO_LEADER => self.no_leader,
            _ => ErrorCode::None,
        }
    }
}

/// The different lists of some topics.
#[derive(Debug)]
pub struct ReplicaLists {
    lists: BTreeSet<ReplicaList>,
    /// Spares an allocation for each partition.
    scratch: RefCell<ReplicaList>,
    /// The brokers that lack the client's listener, and the error for the partitions that they lead.
    unreachable: (Vec<i32>, ErrorCode),
}

impl Core {
    /// What is known of the cluster beside its metadata.
    ///
    /// # Panics
    /// On a standalone node.
    pub(crate) fn cluster_view(&mut self) -> &mut ClusterView {
        let view = self.cluster.as_mut();
        view.expect("only a member of a cluster hears of other nodes")
    }

    /// The brokers that are up, and those that were lost moments ago.
    #[must_use]
    pub fn brokers(&self) -> Vec<AdvertisedBroker> {
        self.brokers_up_within(LISTED_MS)
    }

    /// The brokers that are up. Administrative tools send a request to each, and hang on one that is down.
    #[must_use]
    pub fn running_brokers(&self) -> Vec<AdvertisedBroker> {
        self.brokers_up_within(0)
    }

    fn brokers_up_within(&self, ms: u64) -> Vec<AdvertisedBroker> {
        let Some(view) = &self.cluster else {
            return self.node.brokers();
        };
        let leads = |node: NodeId| {
            view.is_up_for_others(node) && self.image.cluster.leads_replaceably(node)
        };
        let was_lost_just_now =
            |node| ms > 0 && view.lost.contains_key(&node) && !view.is_down_for(node, ms);
        let is_listed = |node: NodeId| view.has(node) || was_lost_just_now(node) || leads(node);
        let nodes = self.image.cluster.nodes();
        let there = nodes.filter(|node| is_listed(node.incarnation.node));
        there.map(advertised).collect()
    }

    /// The same, and those that have joined once and cannot be reached now.
    #[must_use]
    pub fn known_brokers(&self) -> Vec<AdvertisedBroker> {
        match self.cluster {
            Some(_) => self.image.cluster.nodes().map(advertised).collect(),
            None => self.node.brokers(),
        }
    }

    /// The ports of single cores count as the first listener.
    pub(crate) fn listener_index(&self, info: &ConnectionInfo) -> usize {
        info.listener
            .filter(|it| *it < self.node.security.listeners.len())
            .unwrap_or(0)
    }

    pub(crate) fn listener_of(&self, id: ConnectionId) -> &Listener {
        &self.node.security.listeners[self.connections.get(id).map_or(0, |it| it.caller.listener)]
    }

    /// Gives the brokers their addresses on the request's listener, and drops those that lack it.
    pub(crate) fn on_listener(
        &self,
        request: &Request,
        mut brokers: Vec<AdvertisedBroker>,
    ) -> Vec<AdvertisedBroker> {
        let listener = self.listener_of(request.connection);
        brokers.retain_mut(|broker| {
            let address = match &listener.advertised {
                _ if self.cluster.is_some() && broker.id != self.node_id().0 => self
                    .image
                    .listener_address(NodeId(broker.id), &listener.name),
                Some((host, port)) => Some((&host[..], *port)),
                None => return true,
            };
            address
                .map(|(host, port)| (broker.host, broker.port) = (host.to_owned(), port))
                .is_some()
        });
        brokers
    }

    /// The brokers that lack the request's listener.
    pub(crate) fn off_listener(&self, request: &Request) -> Vec<i32> {
        let reachable = self.on_listener(request, self.brokers());
        self.brokers()
            .iter()
            .map(|it| it.id)
            .filter(|id| reachable.iter().all(|it| it.id != *id))
            .collect()
    }

    /// Whether clients had better ask another node.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        self.cluster.as_ref().is_some_and(|view| view.is_isolated)
    }

    /// Since when a broker cannot be reached from here. `None` when it can, and when it never could since
    /// this process has started.
    #[must_use]
    pub fn down_since_ms(&self, broker: i32) -> Option<i64> {
        let view = self.cluster.as_ref()?;
        view.lost
            .get(&NodeId(broker))
            .map(|lost_at| lost_at.wall_ms)
    }

    /// Whether a broker can be reached from here.
    #[must_use]
    pub fn is_up(&self, broker: i32) -> bool {
        let view = self.cluster.as_ref();
        view.is_none_or(|view| view.has(NodeId(broker)))
    }

    /// The finalized `cluster.version`. A standalone node has no older peer, so it runs the newest.
    #[must_use]
    pub fn cluster_version(&self) -> u16 {
        self.cluster
            .as_ref()
            .map_or(version::NEWEST, |_| self.image.cluster.version())
    }

    /// The broker that clients send administrative requests to; any takes them.
    #[must_use]
    pub fn controller_id(&self) -> i32 {
        if self.cluster.is_none() {
            return self.node.controller_id();
        }
        let controller = self.image.cluster.controller();
        controller.map_or(NO_LEADER, |(node, _)| node.0)
    }

    /// What is to be acknowledged by all replicas is taken only when enough are there.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS.
    pub fn check_replicas(&self, log: LogId) -> Result<(), ErrorCode> {
        let may_lack =
            |it: &&ClusterView| !it.lost.is_empty() || self.image.cluster.had_unclean_election();
        let Some(view) = self.cluster.as_ref().filter(may_lack) else {
            return Ok(());
        };
        let key = self.store.key(log);
        let placed =
            key.and_then(|key| self.image.cluster.partition((key.topic_id, key.partition)));
        match placed.is_none_or(|replicas| view.has_enough(replicas)) {
            true => Ok(()),
            false => Err(ErrorCode::NotEnoughReplicas),
        }
    }

    /// The broker that leads a partition now.
    #[must_use]
    pub fn leading_broker(&self, topic: &Topic, partition: u32) -> Option<i32> {
        let is_damaged = self.offline.has(topic.id, partition);
        let Some(view) = &self.cluster else {
            let core = self.image.core_of(topic, partition, self.cores)?;
            return (!is_damaged).then(|| self.node.broker_of(core));
        };
        let replicas = self.image.cluster.partition(topic.partition(partition))?;
        // A process that has started since leads nothing that the former one led.
        replicas
            .leader
            .filter(|it| self.image.cluster.is_current(*it))?;
        let leader = view.leads(replicas)?;
        (!(is_damaged && leader == view.me)).then_some(leader.0)
    }

    /// Whether the replica of a node can be used; `is_damaged` is about the one that this node has.
    fn serves(&self, node: NodeId, is_damaged: bool) -> bool {
        let is_here = node.0 == self.node.config.node_id;
        self.is_up(node.0) && !(is_damaged && is_here)
    }

    /// How many replicas of a topic are not in sync.
    #[must_use]
    pub fn replicas_out_of_sync(&self, topic: &str) -> Option<usize> {
        let topic = self.image.topic_by_name(topic)?;
        let replicas = (0..topic.partitions).map(|at| self.replicas(topic, at));
        Some(replicas.map(|it| it.nodes.len() - it.in_sync.len()).sum())
    }

    /// The broker of a standalone node that has a partition.
    fn standalone_broker(&self, topic: &Topic, partition: u32) -> i32 {
        let core = self.image.core_of(topic, partition, self.cores);
        core.map_or(NO_LEADER, |core| self.node.broker_of(core))
    }

    /// The replicas of a partition. [`ReplicaLists`] has those of many.
    pub(crate) fn replicas(&self, topic: &Topic, partition: u32) -> ReplicaList {
        let mut list = ReplicaList::default();
        self.list_replicas(topic, partition, &mut list);
        list
    }

    fn list_replicas(&self, topic: &Topic, partition: u32, list: &mut ReplicaList) {
        let ReplicaList {
            nodes,
            in_sync,
            offline,
        } = list;
        [&mut *nodes, in_sync, offline]
            .into_iter()
            .for_each(Vec::clear);
        let (key, is_damaged) = (
            topic.partition(partition),
            self.offline.has(topic.id, partition),
        );
        let Some((view, placed)) = self.cluster.as_ref().zip(self.image.cluster.partition(key))
        else {
            let broker = self.standalone_broker(topic, partition);
            nodes.push(broker);
            in_sync.push(broker);
            return offline.extend(is_damaged.then_some(broker));
        };
        for node in placed.replicas() {
            nodes.push(node.0);
            match self.serves(node, is_damaged) {
                true => in_sync.extend(view.is_in_sync(node, key, placed).then_some(node.0)),
                false => offline.push(node.0),
            }
        }
    }
}

fn advertised(node: &Node) -> AdvertisedBroker {
    let (host, port) = node.registration.client_address.clone();
    AdvertisedBroker {
        id: node.incarnation.node.0,
        host,
        port,
        rack: node.registration.rack.clone(),
    }
}

impl ReplicaLists {
    /// All that these topics have.
    #[must_use]
    pub fn of<'a>(core: &Core, topics: impl Iterator<Item = &'a Topic>) -> ReplicaLists {
        ReplicaLists::of_ranges(core, topics.map(|it| (it, 0..it.partitions)))
    }

    /// All that these partitions have.
    #[must_use]
    pub fn of_ranges<'a>(
        core: &Core,
        ranges: impl Iterator<Item = (&'a Topic, Range<u32>)>,
    ) -> ReplicaLists {
        let (mut lists, mut list) = (BTreeSet::new(), ReplicaList::default());
        for (topic, partitions) in ranges {
            for partition in partitions {
                core.list_replicas(topic, partition, &mut list);
                if !lists.contains(&list) {
                    lists.insert(list.clone());
                }
            }
        }
        ReplicaLists {
            lists,
            scratch: RefCell::new(list),
            unreachable: (Vec::new(), ErrorCode::ListenerNotFound),
        }
    }

    /// Hides the leaders that the client of a request cannot reach.
    pub fn for_request(mut self, core: &Core, request: &Request) -> ReplicaLists {
        const LISTENER_ERROR_FROM: i16 = 6;
        self.unreachable.0 = core.off_listener(request);
        if request.api_key == ApiKey::Metadata && request.version < LISTENER_ERROR_FROM {
            self.unreachable.1 = ErrorCode::LeaderNotAvailable;
        }
        self
    }

    /// A partition of one of them.
    ///
    /// # Panics
    /// When the topic was not among them.
    #[must_use]
    pub fn partition(&self, core: &Core, topic: &Topic, partition: u32) -> PartitionView<'_> {
        let mut list = self.scratch.borrow_mut();
        core.list_replicas(topic, partition, &mut list);
        let replicas = self.lists.get(&*list);
        let placed = core.image.cluster.partition(topic.partition(partition));
        let epoch = placed.map_or_else(|| core.image.standalone_epoch(topic.id), |it| it.epoch);
        let leader = core.leading_broker(topic, partition);
        PartitionView {
            leader: leader
                .filter(|it| !self.unreachable.0.contains(it))
                .unwrap_or(NO_LEADER),
            no_leader: leader.map_or(ErrorCode::LeaderNotAvailable, |_| self.unreachable.1),
            leader_epoch: epoch.as_leader_epoch(),
            replicas: replicas.expect("the lists are of these topics"),
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::Epoch;
    use highwater_consensus::{Incarnation, Quorum};
    use highwater_meta::MetadataRecord;
    use highwater_store::StoreConfig;

    use highwater_base::Now;
    use highwater_consensus::Assignment;

    use super::*;
    use crate::base::cluster_view::REPLACED_MS;
    use crate::test_shard::{TOPIC, TestShard};

    fn led_by(node: i32, voters: &[i32]) -> Assignment {
        let leader = Incarnation {
            node: NodeId(node),
            registration: 1,
        };
        let quorum = Quorum::of_metadata(voters.iter().copied().map(NodeId).collect());
        Assignment::new(Epoch(1), Some(leader), quorum)
    }

    #[test]
    fn a_leader_that_this_node_alone_has_lost_is_named_once_another_would_lead() {
        let at_ms = |ms: u64| Now {
            monotonic_ns: ms * 1_000_000,
            wall_ms: 0,
        };
        let mut view = ClusterView::new(NodeId(1));
        let (replicated, single) = (led_by(2, &[1, 2, 3]), led_by(2, &[2]));
        assert_eq!(view.leads(&replicated), None);
        view.reach(NodeId(2));
        assert_eq!(view.leads(&replicated), Some(NodeId(2)));
        view.lose(at_ms(10), NodeId(2));
        view.tick(at_ms(9 + REPLACED_MS));
        assert_eq!(view.leads(&replicated), None, "others may lead by now");
        view.tick(at_ms(10 + REPLACED_MS));
        assert_eq!(view.leads(&replicated), Some(NodeId(2)));
        assert_eq!(view.leads(&single), None, "nobody else could lead");
        view.is_isolated = true;
        assert_eq!(view.leads(&replicated), None, "nobody else is reached");
        view.is_isolated = false;
        view.reach(NodeId(2));
        assert_eq!(view.leads(&single), Some(NodeId(2)));
    }

    #[test]
    fn an_isolated_node_sends_no_client_to_itself() {
        let mut view = ClusterView::new(NodeId(1));
        let mine = led_by(1, &[1, 2, 3]);
        assert_eq!(view.leads(&mine), Some(NodeId(1)));
        view.is_isolated = true;
        assert_eq!(view.leads(&mine), None);
    }

    #[test]
    fn records_are_refused_when_too_few_replicas_are_there_for_long() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1]);
        let (log, mut now) = (test.log(0), test.now);
        for (node, enough) in [(2, Ok(())), (3, Err(ErrorCode::NotEnoughReplicas))] {
            test.shard.core.cluster_view().lose(now, NodeId(node));
            assert_eq!(
                test.shard.core.check_replicas(log),
                Ok(()),
                "it may be back"
            );
            now.monotonic_ns = now.plus_ms(REPLACED_MS);
            test.shard.core.cluster_view().tick(now);
            assert_eq!(test.shard.core.check_replicas(log), enough);
        }
        test.shard.core.cluster_view().reach(NodeId(2));
        assert_eq!(test.shard.core.check_replicas(log), Ok(()));
    }

    /// kafka-go was told of a leader that was not in sync, because another partition with the same replicas
    /// had another leader.
    #[test]
    fn a_leader_is_in_sync_though_its_node_is_catching_up() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1, 1]);
        let core = &mut test.shard.core;
        core.image.apply(&MetadataRecord::LeaderElected {
            topic_id: TOPIC.0,
            partition: 1,
            epoch: 5,
            leader: 2,
            leader_registration: 0,
            fenced: Vec::new(),
        });
        core.cluster_view().note_in_sync(NodeId(2), None);
        let topic = core.image.topic(TOPIC).expect("it was created").clone();
        let lists = ReplicaLists::of(core, std::iter::once(&topic));
        let in_sync = [0, 1].map(|at| &lists.partition(core, &topic, at).replicas.in_sync[..]);
        assert_eq!(in_sync, [&[1, 3][..], &[1, 2, 3]]);
    }

    #[test]
    fn the_isr_is_per_partition_and_has_new_replicas_that_have_caught_up() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1, 1]);
        let core = &mut test.shard.core;
        let (topic_id, nodes) = (TOPIC.0, vec![1, 2, 3, 4, 5]);
        core.image.apply(&MetadataRecord::Reassigned {
            topic_id,
            partition: 0,
            nodes,
        });
        let topic = core.image.topic(TOPIC).expect("it was created").clone();
        for (node, behind, arrived) in [(2, Some(1), None), (4, None, Some(0)), (5, None, None)] {
            let list = |it: Option<u32>| Vec::from_iter(it.map(|at| topic.partition(at)));
            let state = highwater_membership::SyncState {
                behind: list(behind),
                arrived: list(arrived),
            };
            core.cluster_view().reach(NodeId(node));
            core.cluster_view()
                .note_in_sync(NodeId(node), Some(state.into()));
        }
        assert_eq!(
            [0, 1].map(|at| core.replicas(&topic, at).in_sync),
            [vec![1, 2, 3, 4], vec![1, 3]]
        );
    }

    #[test]
    fn a_damaged_replica_has_no_say_in_who_leads_elsewhere() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1, 2]);
        let core = &mut test.shard.core;
        let topic = core.image.topic(TOPIC).expect("it was created").clone();
        let leaders = |core: &Core| [0, 1].map(|at| core.leading_broker(&topic, at));
        assert_eq!(leaders(core), [Some(1), Some(2)]);
        core.offline.learn(&[(TOPIC, 0), (TOPIC, 1)]);
        assert_eq!(leaders(core), [None, Some(2)]);
        assert_eq!(core.replicas(&topic, 1).in_sync, [2, 3]);
    }
}
