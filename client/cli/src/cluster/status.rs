//! `highwater cluster status`: what somebody on call wants to know first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_balancer::{Healing, INTERNAL_REPLICAS, NodeState};
use highwater_client::calls::{
    ClusterDescription, ConfigResource, DescribeCluster, DescribeConfigs, ElectionInDoubt,
    FetchMetadata, ListElectionsInDoubt, ListReassignments, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::metadata::MetadataAnswer;
use highwater_health::Severity::{Notice, Warning};
use highwater_health::{Condition, Verdict, names};
use highwater_security::authorizer::MODE_CONFLICT_KEY;
use serde_json::{Value, json};

use super::survival::{self, Survival};
use crate::CommandError;
use crate::confirmation::some_of;
use crate::health::{self, Replicas};
use crate::output::{BAD, GOOD, Lean, Table, WARNING, line, listed};
use crate::partition::layout::Layout;
use crate::watch::Report;

/// The status is shown without the controller's part when that takes longer.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(1);
/// For the conditions of the nodes, and for the settings of all topics.
const NODES_TIMEOUT: Duration = Duration::from_secs(5);

async fn elections_in_doubt(client: &Client, cluster: &ClusterDescription) -> Vec<ElectionInDoubt> {
    if cluster.controller_id.is_none() {
        return Vec::new();
    }
    let call = client.call(Target::Controller, &ListElectionsInDoubt);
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
            highwater_times::rfc3339_seconds(last.at_ms),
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

/// The balancer's report, if the controller sends one in time.
async fn balancer(
    client: &Client,
    cluster: &ClusterDescription,
    metadata: &MetadataAnswer,
) -> Option<highwater_balancer::Report> {
    cluster.controller_id?;
    let report = tokio::time::timeout(CONTROLLER_TIMEOUT, super::balancer::report(client));
    let mut report = report.await.ok()?.ok()??;

    if let Some(healing) = &mut report.healing {
        // The controller counts no partition that is being copied, but its lost replica is still needed.
        let partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
        let is_lost = |node: &i32| healing.lost_nodes.contains(node);
        let left = partitions.filter(|it| it.replicas.iter().any(is_lost));
        healing.partitions_left = healing.partitions_left.max(left.count());
    }
    Some(report)
}

/// Rejected nodes, and replicas that no list of a partition shows as missing.
fn absences(
    cluster: &ClusterDescription,
    metadata: &MetadataAnswer,
    report: &highwater_balancer::Report,
) -> Vec<Condition> {
    let mut findings = Vec::from_iter(report.rejections.iter().map(|why| {
        let cause = format!("The controller rejects a node: {why}.");
        Condition::new(names::NODE_REJECTED, Warning, cause, "")
    }));
    if let left @ 1.. = report.refills_left {
        findings.push(Condition::new(
            names::REFILLS_LEFT,
            Warning,
            format!("Partitions that lack the replica of a replaced node: {left}."),
            "They are refilled once its replacement runs.",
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
        let name = &topic.name;
        findings.extend(least.filter(|it| *it < INTERNAL_REPLICAS).map(|least| {
            Condition::new(
                names::INTERNAL_REPLICAS,
                Warning,
                format!("{name} has only {least} of {INTERNAL_REPLICAS} replicas."),
                format!(
                    "The balancer adds the others; or run `highwater partition balance {name} \
                     --replication-factor {INTERNAL_REPLICAS}`."
                ),
            )
        }));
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
        .chain(report.healing.as_ref().map(healing_note))
        .map(|it| line(&it))
        .collect()
}

fn healing_note(healing: &Healing) -> String {
    let lost = listed(&healing.lost_nodes);
    let delay = highwater_times::format_duration(healing.delay_ms);
    match (healing.lost_nodes.len(), healing.partitions_left) {
        _ if !healing.is_on => {
            "Healing is off; `highwater config set --all-brokers healing.mode=on` starts it."
                .to_owned()
        }
        (0, _) => {
            format!("Healing is on: the replicas of a node that is down for {delay} are rebuilt.")
        }
        (_, 0) => format!(
            "Other nodes have taken over the replicas of node {lost}. Restart it, or run \
             `highwater cluster remove` if it is gone for good."
        ),
        (_, left) => {
            format!("Node {lost} is lost; partitions that healing has yet to rebuild: {left}.")
        }
    }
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

/// `None` without a controller, or if the user may not describe the voters and the topics' settings.
async fn survival(
    client: &Client,
    cluster: &ClusterDescription,
    layout: &Layout,
) -> Option<Survival> {
    cluster.controller_id?;
    let quorums = tokio::time::timeout(NODES_TIMEOUT, survival::quorums(client, layout, |_| true));
    let quorums = quorums.await.ok()?.ok()?;
    let racks = (cluster.brokers.iter()).filter_map(|it| Some((it.id, it.rack.as_deref()?)));
    Some(Survival::of(&quorums, &BTreeMap::from_iter(racks)))
}

/// Adds what this command finds out by itself.
async fn add_own_checks(
    client: &Client,
    (cluster, metadata): (&ClusterDescription, &MetadataAnswer),
    balancer: Option<&highwater_balancer::Report>,
    verdict: &mut Verdict,
) {
    verdict.add(super::addresses::findings(client, cluster).await);
    verdict.add(
        balancer
            .iter()
            .flat_map(|it| absences(cluster, metadata, it)),
    );
    verdict.add(super::disks::findings(client, cluster, balancer).await);
    verdict.add(super::bucket::finding(client).await);
    let conflict = mode_conflict(client).await;
    verdict.add(conflict.map(|text| Condition::new(names::MODE_CONFLICT, Notice, text, "")));
}

pub(crate) async fn look(client: &Client) -> Result<Report, CommandError> {
    let cluster = client.call(Target::Any, &DescribeCluster).await?;
    let metadata = client
        .call(Target::Any, &FetchMetadata { topics: None })
        .await?;
    let moving = client.call(Target::Any, &ListReassignments).await;
    // Other brokers may not know the question.
    let moving = moving.unwrap_or_default();
    let (replicas, moves) = (Replicas::of(&metadata, &moving), moving.len());

    let mut verdict = health::verdict(client, &cluster, &replicas, NODES_TIMEOUT).await;
    let balancer = balancer(client, &cluster, &metadata).await;
    add_own_checks(
        client,
        (&cluster, &metadata),
        balancer.as_ref(),
        &mut verdict,
    )
    .await;
    let layout = Layout::of(cluster.brokers.clone(), metadata.topics, moving);
    let survival = survival(client, &cluster, &layout).await;
    let voters = survival.as_ref().map(|it| &it.voters[..]);
    let (table, nodes) = nodes(&cluster, &replicas, voters);
    let (doubts, elections) = describe_elections(&elections_in_doubt(client, &cluster).await);

    let conditions = verdict.conditions();
    let findings =
        (conditions.iter()).filter(|it| it.is_fault() || it.name == names::MODE_CONFLICT);
    let document = json!({
        "cluster_id": cluster.cluster_id,
        "coordinator": cluster.controller_id,
        "nodes": nodes,
        "voters": voters,
        "survives": survival.as_ref().map(Survival::document),
        "partitions": replicas.partitions,
        "unavailable": replicas.unavailable,
        "under_replicated": replicas.under_replicated,
        "moving": moves,
        "healthy": verdict.is_healthy(),
        "conditions": conditions,
        "findings": Vec::from_iter(findings.map(Condition::text)),
        "balancer": balancer.as_ref().map(|it| super::balancer::summary(it).1),
        "healing": balancer.as_ref().and_then(|it| it.healing.as_ref()).map(healing_document),
        "elections_in_doubt": elections,
    });

    let mut text = format!(
        "Cluster {}\n{}\n",
        line(&cluster.cluster_id),
        table.render()
    );
    text += &verdict_text(&verdict, replicas.partitions, !doubts.is_empty());
    if moves > 0 {
        text += &format!(
            "Reassignments in progress: {moves} (`highwater partition moves` lists them).\n"
        );
    }
    // A standalone node has no balancer, and nothing to say about failures.
    if let Some(balancer) = &balancer {
        let unknown = || "It is unknown which failures the cluster survives.".to_owned();
        text += &line(&survival.as_ref().map_or_else(unknown, Survival::text));
        text += &notes(balancer);
    }
    text += &doubts;

    let mut report = Report::new(document, text);
    report.failure = (!verdict.is_healthy()).then_some(CommandError::Shown);
    Ok(report)
}

/// `lists_doubts`: a paragraph about elections in doubt follows, which says more than their condition.
fn verdict_text(verdict: &Verdict, partitions: usize, lists_doubts: bool) -> String {
    let mut text = match (verdict.is_healthy(), partitions) {
        (false, _) => String::new(),
        (true, 0) => "All nodes are up; there are no topics yet.\n".to_owned(),
        (true, all) => format!("All {all} partitions have a leader and all their replicas.\n"),
    };
    let is_shown = |it: &&Condition| it.name != names::ELECTION_IN_DOUBT || !lists_doubts;
    text.extend(
        verdict
            .conditions()
            .iter()
            .filter(is_shown)
            .map(health::styled_line),
    );
    text
}

fn healing_document(healing: &Healing) -> Value {
    json!({
        "on": healing.is_on, "delay_ms": healing.delay_ms, "lost_nodes": healing.lost_nodes,
        "held_back": healing.is_held_back, "partitions_left": healing.partitions_left,
    })
}

/// A row for each node, and the same as JSON.
fn nodes(
    cluster: &ClusterDescription,
    replicas: &Replicas,
    voters: Option<&[i32]>,
) -> (Table, Vec<Value>) {
    let mut table = Table::new(&[
        ("NODE", Lean::Right),
        ("ADDRESS", Lean::Left),
        ("RACK", Lean::Left),
        ("STATE", Lean::Left),
        ("LEADS", Lean::Right),
        ("REPLICAS", Lean::Right),
        ("MISSING", Lean::Right),
        ("VOTER", Lean::Left),
    ]);
    let mut nodes: Vec<Value> = Vec::new();
    for node in &cluster.brokers {
        let share = replicas.shares.get(&node.id).copied().unwrap_or_default();
        // The JSON values are older than the labels, and are an interface.
        let (state, label, style) = match node.fenced {
            true => ("gone", "down", BAD),
            false if replicas.are_missing_on(node.id) => ("catching up", "catching up", WARNING),
            false if cluster.controller_id == Some(node.id) => ("coordinator", "controller", GOOD),
            false => ("there", "up", GOOD),
        };
        // A standalone node has no voters.
        let votes = (voters.filter(|it| !it.is_empty())).map(|it| it.contains(&node.id));
        table.row(vec![
            node.id.to_string(),
            format!("{}:{}", node.host, node.port),
            node.rack.clone().unwrap_or_else(|| "-".to_owned()),
            label.to_owned(),
            share.leads.to_string(),
            share.replicas.to_string(),
            share.missing.to_string(),
            votes
                .map_or("-", |it| if it { "yes" } else { "no" })
                .to_owned(),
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
            "voter": votes,
        }));
    }
    (table, nodes)
}
