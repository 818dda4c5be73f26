//! Answers the web console's questions.

use highwater_base::{NodeId, Now};
use highwater_meta::Topic;
use highwater_meta::config::balancer::NodeMode;
use highwater_ops::inspection::{
    ElectionFigures, Found, Inspect, NodeFigures, Nodes, PAGE_MAX, Placement, Readings,
};

use crate::core::Core;
use crate::owners::relay::relay_to;
use crate::shard::Shard;

impl Shard {
    /// `None` if the question has to wait for a message.
    pub(super) fn inspect(&mut self, now: Now, question: &Inspect) -> Option<Found> {
        let core = &self.core;
        Some(match question {
            Inspect::Nodes => Found::Nodes(nodes(core)),
            Inspect::Placements(topic, index) => placements(core, topic, *index),
            Inspect::Elections => Found::Elections(elections(core, now)),
            Inspect::Readings => {
                let total = core.meters.total;
                Found::Readings(Box::new(Readings {
                    traffic: [
                        total.records_in - core.meters.internal.records_in,
                        total.bytes_in - core.meters.internal.bytes_in,
                        total.records_out,
                        total.bytes_out,
                    ],
                    connections: core.connections.len(),
                    partitions: core.counters.partitions,
                    latencies: core.meters.latencies(),
                }))
            }
            Inspect::Shares(_) => unreachable!("it has a draft"),
            Inspect::GroupNames(after, topic) => self
                .coordinators
                .groups
                .names(after.as_ref(), topic.as_deref()),
            Inspect::Relay(node, bytes) => {
                Found::Relay(relay_to(&mut self.core, NodeId(*node), bytes))
            }
            Inspect::HealthReport(since_ns, conditions) => {
                self.owners.inbox.health = Some((*since_ns, conditions.clone()));
                Found::HealthReport
            }
            Inspect::Inbox => self.owners.inbox.pop()?,
        })
    }
}

fn nodes(core: &Core) -> Nodes {
    let (here, mut brokers) = (core.node_id().0, core.known_brokers());
    if core.cluster.is_none() {
        // Its cores may appear to clients as brokers.
        brokers.truncate(1);
        brokers.iter_mut().for_each(|it| it.id = here);
    }
    let all = brokers.into_iter().map(|it| NodeFigures {
        id: it.id,
        address: format!("{}:{}", it.host, it.port),
        rack: it.rack,
        up: core.is_up(it.id),
        mode: match core.image.mode_of(NodeId(it.id)) {
            NodeMode::Active => "active",
            NodeMode::Maintenance => "maintenance",
            NodeMode::Drained => "drained",
            NodeMode::Replacing => "replacing",
        },
    });
    Nodes {
        all: all.collect(),
        controller: core.replicator.as_ref().map_or(Some(here), |it| {
            it.controller().map(|it| it.0).filter(|it| core.is_up(*it))
        }),
        is_standalone: core.cluster.is_none(),
        version: (
            core.metadata_applied.0,
            core.cluster.as_ref().map_or(0, |it| it.changes),
        ),
    }
}

fn placements(core: &Core, from: &str, index: u32) -> Found {
    let (mut topics, mut room) = (Vec::new(), PAGE_MAX as u32);
    for topic in core.image.topics_from(from) {
        let first = if *topic.name == *from {
            index.min(topic.partitions)
        } else {
            0
        };
        let end = topic.partitions.min(first + room);
        room -= end - first;
        topics.push((
            topic.name.to_string(),
            (first..end).map(|at| placement(core, topic, at)).collect(),
        ));
        if room == 0 {
            return Found::Placements(topics, Some((topic.name.to_string(), end)));
        }
    }
    Found::Placements(topics, None)
}

fn placement(core: &Core, topic: &Topic, index: u32) -> Placement {
    let (leader, here) = (core.leading_broker(topic, index), core.node_id().0);
    let Some(placed) = core
        .cluster
        .as_ref()
        .and(core.image.cluster.partition(topic.partition(index)))
    else {
        return Placement {
            leader: leader.and(Some(here)),
            replicas: vec![here],
            in_sync: vec![here],
            moving: None,
        };
    };
    let (list, ids) = (core.replicas(topic, index), |nodes: &[NodeId]| {
        nodes.iter().map(|it| it.0).collect()
    });
    Placement {
        leader,
        replicas: list.nodes,
        in_sync: list.in_sync,
        moving: (!placed.former.is_empty())
            .then(|| (ids(&placed.former), ids(&placed.target.nodes))),
    }
}

fn elections(core: &Core, now: Now) -> Vec<ElectionFigures> {
    core.control()
        .and_then(|it| it.controller())
        .into_iter()
        .flat_map(|it| it.recent_elections())
        .map(|it| ElectionFigures {
            ago_ms: now.monotonic_ns.saturating_sub(it.ended_ns) / 1_000_000,
            former_leader: it.origin.leader.map(|it| it.0),
            cause: it.origin.cause.to_owned(),
            partitions: it.partitions,
            longest_us: it.longest_ns / 1000,
        })
        .collect()
}
