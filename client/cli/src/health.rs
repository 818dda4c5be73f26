//! Puts the verdict on a cluster's health together, for `cluster status`, `topic list` and `top`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_client::ClientError;
use highwater_client::calls::{
    ClusterDescription, DescribeHealth, DescribedBroker, NodeCondition, NodeHealth,
    OngoingReassignment, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::metadata::{MetadataAnswer, PartitionMetadata};
use highwater_health::{Condition, NodeOverview, Overview, Severity, Tally, Verdict, names};

use crate::output::{BAD, WARNING, listed};
use crate::topic;

/// The first pause between two requests for a node's conditions. It doubles up to the second.
const POLL: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));
/// Nodes learn of a recovery within this time of each other.
const NEWS_DELAY: Duration = Duration::from_millis(500);
/// The conditions that depend on what a node has heard of the others.
const HEARSAY: [&str; 6] = [
    names::NODES_DOWN,
    names::NO_CONTROLLER,
    names::UNAVAILABLE,
    names::UNDER_MIN_ISR,
    names::UNDER_REPLICATED,
    names::INTERNAL_REPLICAS,
];

/// What a node has of the partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    pub leads: usize,
    pub replicas: usize,
    /// Replicas that are not in sync.
    pub missing: usize,
}

/// The partitions with something missing, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Replicas {
    pub partitions: usize,
    /// Without a leader, or without a majority of their replicas.
    pub unavailable: Vec<String>,
    /// Served by those that are there.
    pub under_replicated: Vec<String>,
    pub shares: BTreeMap<i32, Share>,
}

impl Replicas {
    /// Replicas that are on their way are not missing.
    pub fn of(metadata: &MetadataAnswer, moving: &[OngoingReassignment]) -> Replicas {
        let moving = BTreeMap::from_iter(moving.iter().map(|it| ((&it.topic, it.partition), it)));
        let mut replicas = Replicas::default();
        for topic in &metadata.topics {
            for partition in &topic.partitions {
                let mut partition = partition.clone();
                if let Some(moving) = moving.get(&(&topic.name, partition.index)) {
                    let there = &partition.in_sync;
                    let is_new = |node: &i32| moving.adding.contains(node) && !there.contains(node);
                    partition.replicas.retain(|node| !is_new(node));
                }
                replicas.add(&topic.name, &partition);
            }
        }
        replicas
    }

    fn add(&mut self, topic: &str, partition: &PartitionMetadata) {
        self.partitions += 1;
        let name = || format!("{topic}-{}", partition.index);
        if let Some(leader) = partition.leader {
            self.shares.entry(leader).or_default().leads += 1;
        }
        match topic::Health::of(partition) {
            topic::Health::Unavailable => self.unavailable.push(name()),
            topic::Health::UnderReplicated => self.under_replicated.push(name()),
            _ => {}
        }
        for node in &partition.replicas {
            let share = self.shares.entry(*node).or_default();
            share.replicas += 1;
            share.missing += usize::from(!partition.in_sync.contains(node));
        }
    }

    /// Whether some replicas of a node are not in sync.
    pub fn are_missing_on(&self, node: i32) -> bool {
        self.shares.get(&node).is_some_and(|it| it.missing > 0)
    }
}

fn overview(cluster: &ClusterDescription, replicas: &Replicas) -> Overview {
    let node = |broker: &DescribedBroker| NodeOverview {
        id: broker.id,
        address: format!("{}:{}", broker.host, broker.port),
        is_down: broker.fenced,
        down_since: broker.gone_since_ms.map(highwater_times::rfc3339_seconds),
        is_behind: replicas.are_missing_on(broker.id),
        is_being_replaced: false,
    };
    let tally = |names: &[String]| Tally {
        count: names.len(),
        examples: names.iter().take(16).cloned().collect(),
    };
    Overview {
        has_controller: cluster.controller_id.is_some(),
        nodes: cluster.brokers.iter().map(node).collect(),
        unavailable: tally(&replicas.unavailable),
        under_replicated: tally(&replicas.under_replicated),
    }
}

/// Adds the nodes that lack the client's listener. The metadata shows no leader for the partitions that
/// they lead, which is no reason to recover those.
fn explain_unlisted(unlisted: &[i32], conditions: &mut Vec<Condition>) {
    if unlisted.is_empty() {
        return;
    }

    for condition in conditions
        .iter_mut()
        .filter(|it| it.name == names::UNAVAILABLE)
    {
        "Their leaders may be the nodes that lack this listener.".clone_into(&mut condition.remedy);
    }
    let cause = format!(
        "Nodes that lack the listener of this connection: {}. Its clients cannot reach them, and their \
         conditions are unknown.",
        listed(unlisted)
    );
    let remedy = "Give all nodes the same listeners (docs/security.md).";
    conditions.push(Condition::new(
        "listener-missing",
        Severity::Critical,
        cause,
        remedy,
    ));
}

async fn evaluation(client: &Client, broker: i32) -> Result<NodeHealth, ClientError> {
    let (mut call, mut pause) = (DescribeHealth::default(), POLL.0);
    loop {
        let health = client.call(Target::Broker(broker), &call).await?;
        if health.conditions.is_some() {
            return Ok(health);
        }
        call.since = Some(health.since);
        tokio::time::sleep(pause).await;
        pause = POLL.1.min(2 * pause);
    }
}

fn condition(reported: NodeCondition) -> Condition {
    let severity = Severity::named(&reported.severity);
    Condition {
        topics: reported.topics,
        groups: reported.groups,
        ..Condition::new(&reported.name, severity, reported.cause, reported.remedy)
    }
}

fn unknown(why: &str, remedy: &str) -> Condition {
    let cause = format!("Only its replicas are checked, because {why}.");
    Condition::new(names::UNKNOWN, Severity::Notice, cause, remedy)
}

/// The conditions that the nodes report, each within `timeout`.
pub(crate) async fn of_nodes(
    client: &Client,
    cluster: &ClusterDescription,
    timeout: Duration,
) -> Verdict {
    // Requests to single brokers need their present addresses.
    let is_known = |broker: &DescribedBroker| {
        client.with_metadata(|metadata| {
            let known = metadata.broker(broker.id);
            known.is_some_and(|it| it.host == broker.host && i32::from(it.port) == broker.port)
        })
    };
    if !cluster.brokers.iter().all(|it| it.fenced || is_known(it)) {
        let _ = tokio::time::timeout(timeout, client.refresh(Some(Vec::new()))).await;
    }

    let up = cluster.brokers.iter().filter(|it| !it.fenced);
    let reports = up.map(async |it| {
        (
            it.id,
            tokio::time::timeout(timeout, evaluation(client, it.id)).await,
        )
    });

    let mut verdict = Verdict::default();
    for (broker, report) in join_all(reports).await {
        match report {
            Ok(Ok(health)) => {
                let partial = unknown("this user lacks Describe on the cluster", "");
                let conditions = health.conditions.into_iter().flatten().map(condition);
                verdict.add_node(
                    health.node,
                    conditions.chain(health.is_partial.then_some(partial)),
                );
            }
            Ok(Err(ClientError::NoCommonVersion { .. })) => {
                let why = "it runs another broker, or an unsupported release";
                verdict.add_node(broker, [unknown(why, "Its /health may have more.")]);
            }
            Ok(Err(error)) => verdict.add_silent(broker, &error.to_string()),
            Err(_) => verdict.add_silent(
                broker,
                &format!("no response within {} s", timeout.as_secs()),
            ),
        }
    }
    verdict
}

/// The conditions of the metadata, and those that the nodes report within `timeout`.
pub(crate) async fn verdict(
    client: &Client,
    cluster: &ClusterDescription,
    replicas: &Replicas,
    timeout: Duration,
) -> Verdict {
    let reported = of_nodes(client, cluster, timeout).await;
    complete(client, cluster, replicas, reported, timeout).await
}

/// Adds the conditions of the metadata to the result of [`of_nodes`].
pub(crate) async fn complete(
    client: &Client,
    cluster: &ClusterDescription,
    replicas: &Replicas,
    mut verdict: Verdict,
    timeout: Duration,
) -> Verdict {
    let mut of_metadata = overview(cluster, replicas).conditions();
    explain_unlisted(&cluster.unlisted, &mut of_metadata);

    // A script that has just seen a node return must not fail on what another node has not heard yet.
    if of_metadata.is_empty() && verdict.faults().any(|it| HEARSAY.contains(&&it.name[..])) {
        tokio::time::sleep(NEWS_DELAY).await;
        verdict = of_nodes(client, cluster, timeout).await;
    }
    verdict.add(of_metadata);
    verdict
}

/// One line for people, which begins with the severity.
pub(crate) fn styled_line(condition: &Condition) -> String {
    let style = match condition.severity {
        Severity::Critical => BAD,
        Severity::Warning => WARNING,
        Severity::Notice => Default::default(),
    };
    let (severity, text) = (
        condition.severity.name(),
        crate::output::line(&condition.text()),
    );
    format!("{style}{severity}:{style:#} {text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(index: i32, leader: Option<i32>, in_sync: &[i32]) -> PartitionMetadata {
        PartitionMetadata {
            index,
            leader,
            leader_epoch: 1,
            replicas: vec![1, 2, 3],
            in_sync: in_sync.to_vec(),
        }
    }

    fn broker(id: i32, fenced: bool) -> DescribedBroker {
        DescribedBroker {
            id,
            host: "h".to_owned(),
            port: 9090 + id,
            rack: None,
            fenced,
            gone_since_ms: fenced.then_some(1_797_942_000_000),
        }
    }

    fn findings(cluster: &ClusterDescription, replicas: &Replicas) -> String {
        let conditions = overview(cluster, replicas).conditions();
        Vec::from_iter(conditions.iter().map(Condition::text)).join("\n")
    }

    #[test]
    fn what_is_missing_is_said_with_what_to_do() {
        let mut replicas = Replicas::default();
        replicas.add("a", &partition(0, Some(1), &[1, 2, 3]));
        let mut cluster = ClusterDescription {
            cluster_id: "c".to_owned(),
            controller_id: Some(1),
            brokers: vec![broker(1, false), broker(2, false)],
            unlisted: Vec::new(),
        };
        assert_eq!(findings(&cluster, &replicas), "");

        replicas.add("a", &partition(1, Some(1), &[1, 3]));
        replicas.add("a", &partition(2, None, &[3]));
        replicas.add("a", &partition(3, Some(1), &[1]));
        cluster.brokers[1] = broker(2, true);
        cluster.controller_id = None;
        let all = findings(&cluster, &replicas);
        for part in [
            "No active controller",
            "Node 2 (h:9092) is down since 2026-12-22T12:20:00Z. Restart it",
            "Unavailable partitions: 2 (a-2, a-3)",
            "Under-replicated partitions: 1 (a-1)",
        ] {
            assert!(all.contains(part), "{part}: {all}");
        }

        let catches_up = "Node 2 (h:9092) is catching up";
        assert!(!all.contains(catches_up), "it is gone: {all}");
        cluster.brokers[1].fenced = false;
        cluster.controller_id = Some(1);
        let all = findings(&cluster, &replicas);
        assert!(all.contains(catches_up), "{all}");
        let second = replicas.shares[&2];
        assert_eq!((second.leads, second.replicas, second.missing), (0, 4, 3));
    }

    #[test]
    fn two_nodes_that_are_up_cannot_share_an_address() {
        let mut cluster = ClusterDescription {
            cluster_id: "c".to_owned(),
            controller_id: Some(1),
            brokers: vec![broker(1, false), broker(2, false)],
            unlisted: Vec::new(),
        };
        cluster.brokers[1].port = cluster.brokers[0].port;
        let shared = "Nodes 1 and 2 both advertise h:9091";
        assert!(findings(&cluster, &Replicas::default()).contains(shared));

        cluster.brokers[1].fenced = true;
        assert!(!findings(&cluster, &Replicas::default()).contains(shared));
    }
}
