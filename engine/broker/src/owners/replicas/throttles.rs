//! How fast replicas that come to other nodes are filled: what Kafka's settings for it mean to one core.
//!
//! `leader.replication.throttled.rate` bounds what a node sends to the replicas of the partitions that
//! `leader.replication.throttled.replicas` lists, `follower.replication.throttled.rate` what a node gets
//! for those that the other list has. Leaders keep to both, so a rate is divided among the cores that send:
//! all of them find the same shares in the metadata.
//!
//! The controller's own moves count as listed on both sides. Where no rate is set they get
//! `balancer.bytes.per.second`, plus the rate of their producers, so that they always catch up.

use std::collections::BTreeSet;

use highwater_base::{CoreId, NodeId};
use highwater_consensus::Partition;
use highwater_meta::Topic;
use highwater_meta::config::Throttle;
use highwater_meta::config::topic::THROTTLED_REPLICAS;
use highwater_replication::{Limits, ThrottledBy};

use crate::base::partition_table::Owner;
use crate::core::Core;

const LEADERS: &str = THROTTLED_REPLICAS[0];
const FOLLOWERS: &str = THROTTLED_REPLICAS[1];

/// A list of replicas as a topic has it.
#[derive(Debug, Default)]
struct Listed<'a> {
    all: bool,
    replicas: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Listed<'a> {
    fn of(topic: &'a Topic, key: &str) -> Listed<'a> {
        let mut overrides = topic.overrides.iter();
        let text = overrides.find(|(name, _)| name == key);
        let text = text.map_or("", |(_, text)| text);
        let replicas = text.split(',').filter_map(|it| it.trim().split_once(':'));
        Listed {
            all: text == "*",
            replicas: replicas.collect(),
        }
    }

    fn is_empty(&self) -> bool {
        !self.all && self.replicas.is_empty()
    }

    fn has(&self, partition: u32, node: NodeId) -> bool {
        let (partition, node) = (partition.to_string(), node.0.to_string());
        self.all || self.replicas.contains(&(&partition, &node))
    }
}

/// A replica that comes to a node and is bounded.
struct Arriving {
    partition: Partition,
    /// Who fills it.
    from: (NodeId, CoreId),
    to: NodeId,
    bounds: ThrottledBy,
}

fn arriving(core: &Core) -> Vec<Arriving> {
    let (mut arriving, has_rates) = (Vec::new(), core.image.dynamic().has_throttles());
    for (partition, placed) in core.image.cluster.automatic_moves() {
        let Some(leader) = placed.leader.map(|it| it.node) else {
            continue;
        };
        let from = (
            leader,
            core.image
                .cluster
                .core_of(partition, leader)
                .unwrap_or(CoreId(0)),
        );
        let bounds = ThrottledBy {
            of_leader: true,
            of_follower: true,
        };
        let new = placed.replicas().filter(|it| placed.is_arriving(*it));
        arriving.extend(new.map(|to| Arriving {
            partition,
            from,
            to,
            bounds,
        }));
    }
    for topic in core.image.topics_by_name().take_while(|_| has_rates) {
        let (leaders, followers) = (Listed::of(topic, LEADERS), Listed::of(topic, FOLLOWERS));
        if leaders.is_empty() && followers.is_empty() {
            continue;
        }
        for number in 0..topic.partitions {
            let partition = topic.partition(number);
            let Some(placed) = core
                .image
                .cluster
                .partition(partition)
                .filter(|it| !it.is_automatic)
            else {
                continue;
            };
            let Some(leader) = placed.leader.map(|leader| leader.node) else {
                continue;
            };
            let core = core.image.cluster.core_of(partition, leader);
            let voters = placed.quorum.voters();
            for to in placed.replicas().filter(|node| !voters.contains(node)) {
                let bounds = ThrottledBy {
                    of_leader: leaders.has(number, leader),
                    of_follower: followers.has(number, to),
                };
                if bounds != ThrottledBy::default() {
                    arriving.push(Arriving {
                        partition,
                        from: (leader, core.unwrap_or(CoreId(0))),
                        to,
                        bounds,
                    });
                }
            }
        }
    }
    arriving
}

/// What bounds this core when it fills replicas.
fn replication_limits(core: &Core) -> Limits {
    let dynamic = core.image.dynamic();
    let rate = |throttle, node: NodeId| dynamic.throttled_rate(throttle, node.0);
    let is_balancing = core.image.cluster.automatic_moves().len() > 0;
    if !dynamic.has_throttles() && !is_balancing {
        return Limits::default();
    }
    let arriving = arriving(core);
    let me = (NodeId(core.node.config.node_id), core.id);
    let log_of = |it: &Arriving| match core.owner_of(it.partition.0, it.partition.1.0)? {
        Owner::Here(log) => Some(log),
        Owner::Offline | Owner::Elsewhere(_) | Owner::OtherNode => None,
    };
    let share = |rate: Option<u64>, counts: &dyn Fn(&Arriving) -> bool| {
        let senders = arriving.iter().filter(|it| counts(it)).map(|it| it.from);
        let senders = senders.collect::<BTreeSet<_>>().len() as u64;
        let of_balancer = || {
            let mine = arriving.iter().filter(|it| it.from == me && counts(it));
            let produced = mine
                .filter_map(log_of)
                .map(|log| core.logs[log].reading.rate_in)
                .sum();
            (dynamic.balancer_rate(&core.node.config) / senders.max(1)).saturating_add(produced)
        };
        rate.map(|rate| rate / senders.max(1))
            .or_else(|| is_balancing.then(of_balancer))
    };
    let mine = || arriving.iter().filter(|it| it.from == me);
    let replicas = mine().filter_map(|it| Some(((log_of(it)?, it.to), it.bounds)));
    let sent_to = BTreeSet::from_iter(mine().map(|it| it.to))
        .into_iter()
        .filter_map(|to| {
            Some((
                to,
                share(rate(Throttle::Follower, to), &|other| {
                    other.to == to && other.bounds.of_follower
                })?,
            ))
        });
    Limits {
        replicas: replicas.collect(),
        sent: share(rate(Throttle::Leader, me.0), &|other| {
            other.from.0 == me.0 && other.bounds.of_leader
        }),
        sent_to: sent_to.collect(),
    }
}

/// Passes the throttles of the current metadata to the replicator.
pub(crate) fn limit_replication(core: &mut Core) {
    let limits = replication_limits(core);
    if let Some(replicator) = &mut core.replicator {
        replicator.limit(limits);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use highwater_meta::MetadataRecord;
    use highwater_store::StoreConfig;

    use super::*;
    use crate::test_shard::{TOPIC, TestShard};

    fn pairs(config: &[(&str, &str)]) -> Vec<(String, String)> {
        let config = config.iter();
        config
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    }

    /// Node 1 leads partitions 0 and 1, node 2 leads partition 2. Of each a replica comes to node 4.
    #[test]
    fn a_rate_is_divided_among_those_that_fill_the_listed_replicas() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1, 1, 2]);
        let moves =
            [1, 1, 2]
                .iter()
                .enumerate()
                .map(|(partition, leader)| MetadataRecord::Reassigned {
                    topic_id: TOPIC.0,
                    partition: partition as i32,
                    nodes: vec![*leader, 3, 4],
                });
        test.apply(&moves.collect::<Vec<_>>());
        let mut limits = |lists: &[(&str, &str)], rates: &[(&str, &str)]| {
            test.apply(&[
                MetadataRecord::TopicConfig {
                    topic_id: TOPIC.0,
                    config: pairs(lists),
                },
                MetadataRecord::BrokerConfig {
                    node_id: None,
                    config: pairs(rates),
                },
            ]);
            replication_limits(&test.shard.core)
        };
        let rates = [
            ("leader.replication.throttled.rate", "1000"),
            ("follower.replication.throttled.rate", "800"),
        ];
        assert_eq!(limits(&[(LEADERS, "*")], &[]), Limits::default());
        assert!(limits(&[], &rates).replicas.is_empty());
        let both = limits(&[(LEADERS, "0:1, 1:1"), (FOLLOWERS, "*")], &rates);
        assert_eq!(both.sent, Some(1000), "one core sends both");
        assert_eq!(
            both.sent_to,
            BTreeMap::from([(NodeId(4), 400)]),
            "two nodes do"
        );
        let replicas = both.replicas.keys().map(|(_, node)| node.0);
        assert_eq!(
            replicas.collect::<Vec<_>>(),
            [4, 4],
            "voters are not bounded"
        );
        let one = limits(&[(FOLLOWERS, "0:4,2:3")], &rates);
        let bounds = ThrottledBy {
            of_leader: false,
            of_follower: true,
        };
        assert_eq!(one.replicas.values().collect::<Vec<_>>(), [&bounds]);
        assert_eq!(one.sent_to, BTreeMap::from([(NodeId(4), 800)]));
    }
}
