//! `highwater cluster status`: what somebody on call wants to know first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use highwater_balancer::{INTERNAL_REPLICAS, NodeState};
use highwater_client::calls::{
    ClusterDescription, ConfigResource, DescribeCluster, DescribeConfigs, ElectionInDoubt,
    FetchMetadata, ListElectionsInDoubt, ListReassignments, OngoingReassignment, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::metadata::{MetadataAnswer, PartitionMetadata};
use highwater_security::authorizer::MODE_CONFLICT_KEY;
use serde_json::{Value, json};

use crate::CommandError;
use crate::confirmation::some_of;
use crate::output::{BAD, GOOD, Lean, Table, WARNING, line};
use crate::topic;
use crate::watch::Report;

/// The status is shown without the controller's part when that takes longer.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node has of the partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Share {
    leads: usize,
    replicas: usize,
    /// Replicas that are not in sync.
    missing: usize,
}

/// The partitions with something missing, by name.
#[derive(Debug, Default, PartialEq, Eq)]
struct Health {
    partitions: usize,
    /// Without a leader, or without a majority of their replicas.
    unavailable: Vec<String>,
    /// Served by those that are there.
    under_replicated: Vec<String>,
    shares: BTreeMap<i32, Share>,
}

impl Health {
    /// Replicas that are on their way are not missing.
    fn of(metadata: &MetadataAnswer, moving: &[OngoingReassignment]) -> Health {
        let mut health = Health::default();
        for topic in &metadata.topics {
            for partition in &topic.partitions {
                let mut partition = partition.clone();
                let mut moving = moving.iter();
                let is_it = |it: &&OngoingReassignment| {
                    it.topic == topic.name && it.partition == partition.index
                };
                if let Some(moving) = moving.find(is_it) {
                    let there = &partition.in_sync;
                    let is_new = |node: &i32| moving.adding.contains(node) && !there.contains(node);
                    partition.replicas.retain(|node| !is_new(node));
                }
                health.add(&topic.name, &partition);
            }
        }
        health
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
            topic::Health::Ok | topic::Health::Damaged => {}
        }
        for node in &partition.replicas {
            let share = self.shares.entry(*node).or_default();
            share.replicas += 1;
            share.missing += usize::from(!partition.in_sync.contains(node));
        }
    }

    /// Whether some replicas of a node are not in sync.
    fn misses_replicas_of(&self, node: i32) -> bool {
        self.shares.get(&node).is_some_and(|it| it.missing > 0)
    }
}

fn moment(ms: i64) -> String {
    let moment = UNIX_EPOCH + Duration::from_millis(ms.unsigned_abs());
    humantime::format_rfc3339_seconds(moment).to_string()
}

/// A moment as words behind a state.
fn since(ms: i64) -> String {
    format!(" since {}", moment(ms))
}

async fn elections_in_doubt(client: &Client, cluster: &ClusterDescription) -> Vec<ElectionInDoubt> {
    if cluster.controller_id.is_none() {
        return Vec::new();
    }
    let call = client.call(Target::Any, &ListElectionsInDoubt);
    // Other brokers may not know the question.
    let response = tokio::time::timeout(CONTROLLER_TIMEOUT, call).await;
    response.ok().and_then(Result::ok).unwrap_or_default()
}

/// A paragraph about these elections, and the same as JSON. They do not change the exit code.
fn describe_elections(elections: &[ElectionInDoubt]) -> (String, Vec<Value>) {
    let name = |it: &ElectionInDoubt| format!("{}-{}", it.topic, it.partition);
    let text = elections.first().map_or_else(String::new, |last| {
        let absent: BTreeSet<i32> = elections.iter().flat_map(|it| it.absent.clone()).collect();
        let absent: Vec<String> = absent.iter().map(i32::to_string).collect();
        let names: Vec<String> = elections.iter().map(name).collect();
        format!(
            "Elections in doubt: {} ({}), the last at {}. They were held without node {} after an \
             unclean shutdown of another node. If that node's disk also corrupted its last records, \
             acknowledged \
             records are lost: see HighwaterElectionInDoubt in docs/runbooks.md.\n",
            elections.len(),
            some_of(&names),
            moment(last.at_ms),
            absent.join(", ")
        )
    });
    let document = |it| {
        json!({
            "partition": name(it), "leader_epoch": it.leader_epoch, "at_ms": it.at_ms, "absent": it.absent,
        })
    };
    (text, elections.iter().map(document).collect())
}

/// What is wrong, each with what to do.
fn findings(cluster: &ClusterDescription, health: &Health) -> Vec<String> {
    let mut findings = Vec::new();
    if cluster.controller_id.is_none() {
        findings.push(
            "No active controller: a majority of the metadata voters is unreachable. Start the nodes \
             that are down; until then topics cannot be changed and no leader is replaced."
                .to_owned(),
        );
    }
    for node in cluster.brokers.iter().filter(|node| node.fenced) {
        findings.push(format!(
            "Node {} ({}:{}) is down{}. Restart it; its replicas catch up automatically.",
            node.id,
            node.host,
            node.port,
            node.gone_since_ms.map(since).unwrap_or_default()
        ));
    }
    if !health.unavailable.is_empty() {
        findings.push(format!(
            "Unavailable partitions: {} ({}). They need a majority of their replicas; if those are \
             lost, see `highwater partition recover`.",
            health.unavailable.len(),
            some_of(&health.unavailable)
        ));
    }
    for node in cluster.brokers.iter().filter(|node| !node.fenced) {
        if health.misses_replicas_of(node.id) {
            findings.push(format!(
                "Node {} ({}:{}) is catching up: it lacks records that others have. Wait for it before you \
                 stop another one.",
                node.id, node.host, node.port
            ));
        }
    }
    if !health.under_replicated.is_empty() {
        findings.push(format!(
            "Under-replicated partitions: {} ({}).",
            health.under_replicated.len(),
            some_of(&health.under_replicated)
        ));
    }
    findings
}

/// The balancer's report, if the controller sends one in time.
async fn balancer(
    client: &Client,
    cluster: &ClusterDescription,
) -> Option<highwater_balancer::Report> {
    cluster.controller_id?;
    tokio::time::timeout(CONTROLLER_TIMEOUT, super::balancer::report(client))
        .await
        .ok()?
        .ok()?
}

/// Rejected nodes, and replicas that no list of a partition shows as missing.
fn absences(
    cluster: &ClusterDescription,
    metadata: &MetadataAnswer,
    report: &highwater_balancer::Report,
) -> Vec<String> {
    let mut findings = Vec::from_iter(
        report
            .rejections
            .iter()
            .map(|why| format!("The controller rejects a node: {why}.")),
    );
    if report.refills_left > 0 {
        findings.push(format!(
            "Partitions that lack the replica of a replaced node: {}. They are refilled once its \
             replacement runs.",
            report.refills_left
        ));
        return findings;
    }
    let nodes = cluster
        .brokers
        .iter()
        .filter(|it| report.layout.state_of(it.id) != Some(NodeState::Drained));
    let are_enough = nodes.count() >= INTERNAL_REPLICAS;
    for topic in metadata
        .topics
        .iter()
        .filter(|it| it.name == "__consumer_offsets" && are_enough)
    {
        let least = topic.partitions.iter().map(|it| it.replicas.len()).min();
        findings.extend(least.filter(|it| *it < INTERNAL_REPLICAS).map(|least| format!(
            "{0} has only {least} of {INTERNAL_REPLICAS} replicas. The balancer adds the others; or run \
             `highwater partition balance {0} --replication-factor {INTERNAL_REPLICAS}`.", topic.name
        )));
    }
    findings
}

/// What operators have switched, which does not change the exit code.
fn notes(report: &highwater_balancer::Report) -> String {
    let resting = report
        .layout
        .nodes
        .iter()
        .filter(|it| matches!(it.state, NodeState::Maintenance | NodeState::Drained));
    let resting = resting.map(|it| {
        format!(
            "Node {0} is {1} until `highwater cluster resume {0}`.",
            it.id,
            it.state.words()
        )
    });
    resting
        .chain(super::balancer::space_notes(&report.layout))
        .chain([super::balancer::summary(report).0])
        .map(|it| line(&it))
        .collect()
}

/// It does not change the exit code, because the rolling restart that resolves it waits for code 0.
async fn mode_conflict(client: &Client) -> Option<String> {
    let call = DescribeConfigs {
        resource: ConfigResource::AllBrokers,
    };
    let settings = tokio::time::timeout(CONTROLLER_TIMEOUT, client.call(Target::Any, &call)).await;
    // The user may lack DescribeConfigs.
    let mut settings = settings.ok()?.ok()?.into_iter();
    settings.find(|it| it.name == MODE_CONFLICT_KEY)?.value
}

pub(crate) async fn look(client: &Client) -> Result<Report, CommandError> {
    let cluster = client.call(Target::Any, &DescribeCluster).await?;
    let metadata = client
        .call(Target::Any, &FetchMetadata { topics: None })
        .await?;
    let moving = client.call(Target::Any, &ListReassignments).await;
    // Other brokers may not know the question.
    let moving = moving.unwrap_or_default();
    let health = Health::of(&metadata, &moving);
    let mut findings = findings(&cluster, &health);
    findings.extend(super::addresses::findings(client, &cluster).await);
    let balancer = balancer(client, &cluster).await;
    findings.extend(
        balancer
            .iter()
            .flat_map(|it| absences(&cluster, &metadata, it)),
    );
    findings.extend(super::disks::findings(client, &cluster, balancer.as_ref()).await);
    findings.extend(super::bucket::findings(client, &cluster).await);
    let conflict = mode_conflict(client).await;
    let notes = String::from_iter(
        conflict
            .iter()
            .map(|it| line(it))
            .chain(balancer.as_ref().map(notes)),
    );
    let (table, nodes) = nodes(&cluster, &health);
    let (doubts, elections) = describe_elections(&elections_in_doubt(client, &cluster).await);
    let document = json!({
        "cluster_id": cluster.cluster_id,
        "coordinator": cluster.controller_id,
        "nodes": nodes,
        "partitions": health.partitions,
        "unavailable": health.unavailable,
        "under_replicated": health.under_replicated,
        "moving": moving.len(),
        "findings": Vec::from_iter(findings.iter().chain(&conflict)),
        "balancer": balancer.map(|it| super::balancer::summary(&it).1),
        "elections_in_doubt": elections,
    });
    let said = match findings.is_empty() {
        true if health.partitions == 0 => "All nodes are up; there are no topics yet.\n".to_owned(),
        true => format!(
            "All {} partitions have a leader and all their replicas.\n",
            health.partitions
        ),
        false => findings.iter().map(|finding| line(finding)).collect(),
    };
    let said = match moving.len() {
        0 => said,
        moving => format!(
            "{said}Reassignments in progress: {moving} (`highwater partition moves` lists them).\n"
        ),
    };
    let text = format!(
        "Cluster {}\n{}\n{said}{notes}{doubts}",
        line(&cluster.cluster_id),
        table.render()
    );
    let mut report = Report::new(document, text);
    report.failure = (!findings.is_empty()).then_some(CommandError::Shown);
    Ok(report)
}

/// A row for each node, and the same as JSON.
fn nodes(cluster: &ClusterDescription, health: &Health) -> (Table, Vec<Value>) {
    let mut table = Table::new(&[
        ("NODE", Lean::Right),
        ("ADDRESS", Lean::Left),
        ("RACK", Lean::Left),
        ("STATE", Lean::Left),
        ("LEADS", Lean::Right),
        ("REPLICAS", Lean::Right),
        ("MISSING", Lean::Right),
    ]);
    let mut nodes: Vec<Value> = Vec::new();
    for node in &cluster.brokers {
        let share = health.shares.get(&node.id).copied().unwrap_or_default();
        // The JSON values are older than the labels, and are an interface.
        let (state, label, style) = match node.fenced {
            true => ("gone", "down", BAD),
            false if health.misses_replicas_of(node.id) => ("catching up", "catching up", WARNING),
            false if cluster.controller_id == Some(node.id) => ("coordinator", "controller", GOOD),
            false => ("there", "up", GOOD),
        };
        table.row(vec![
            node.id.to_string(),
            format!("{}:{}", node.host, node.port),
            node.rack.clone().unwrap_or_else(|| "-".to_owned()),
            label.to_owned(),
            share.leads.to_string(),
            share.replicas.to_string(),
            share.missing.to_string(),
        ]);
        table.highlight("STATE", style);
        nodes.push(json!({
            "id": node.id,
            "host": node.host,
            "port": node.port,
            "rack": node.rack,
            "state": state,
            "gone_since_ms": node.gone_since_ms,
            "leads": share.leads,
            "replicas": share.replicas,
            "missing": share.missing,
        }));
    }
    (table, nodes)
}

#[cfg(test)]
mod tests {
    use highwater_client::calls::DescribedBroker;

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
            port: 9092,
            rack: None,
            fenced,
            gone_since_ms: fenced.then_some(1_797_942_000_000),
        }
    }

    #[test]
    fn what_is_missing_is_said_with_what_to_do() {
        let mut health = Health::default();
        health.add("a", &partition(0, Some(1), &[1, 2, 3]));
        let mut cluster = ClusterDescription {
            cluster_id: "c".to_owned(),
            controller_id: Some(1),
            brokers: vec![broker(1, false), broker(2, false)],
        };
        assert!(findings(&cluster, &health).is_empty());
        health.add("a", &partition(1, Some(1), &[1, 3]));
        health.add("a", &partition(2, None, &[3]));
        health.add("a", &partition(3, Some(1), &[1]));
        cluster.brokers[1] = broker(2, true);
        cluster.controller_id = None;
        let all = findings(&cluster, &health).join("\n");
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
        let all = findings(&cluster, &health).join("\n");
        assert!(all.contains(catches_up), "{all}");
        let second = health.shares[&2];
        assert_eq!((second.leads, second.replicas, second.missing), (0, 4, 3));
    }
}
