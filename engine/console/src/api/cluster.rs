//! Health, nodes, moves and elections.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_cli::node_actions::{self, NodeAction};
use highwater_client::calls::ElectPreferredLeaders;
use highwater_ops::figures::slow::SlowRequest;
use highwater_ops::figures::{DamageFigures, Holder};
use highwater_ops::inspection::{ElectionFigures, Found, Inspect, Nodes};
use highwater_ops::{Answer, Question, cluster, collect, refusals};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::listing;
use super::topics::GetReplicas;
use crate::arguments::Arguments;
use crate::caller::Caller;
use crate::failure::{Failure, Outcome};
use crate::history::{CoreLoad, Sample};
use crate::layout::{Layout, lagging};
use crate::{Console, MATCHING, wall_ms};

/// Partitions that a core checks between two pauses.
const CHECKED_PER_QUESTION: usize = 100;

#[derive(Serialize, Deserialize)]
pub(crate) struct GetStatus;

#[derive(Serialize, Deserialize)]
pub(crate) struct Status {
    #[serde(flatten)]
    health: Health,
    elections: Vec<ElectionFigures>,
    uptime_ms: i64,
    cores: Vec<CoreLoad>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Health {
    problems: Vec<String>,
    version: Option<String>,
    disk_bytes: Option<u64>,
    disk_usable_bytes: Option<u64>,
    holders: Option<Vec<Holder>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetHistory {
    after: i64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct GetCopies {
    after: i64,
    known_from: BTreeMap<i32, Option<i64>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetSlowRequests {}

/// What is wrong with the cluster and what to do, the worst first.
fn findings(nodes: &Nodes, layout: &Layout) -> Vec<String> {
    let mut findings = Vec::new();
    if 2 * nodes.all.iter().filter(|it| it.up).count() <= nodes.all.len() {
        findings
            .push("This node reaches no majority. Start the others, or repair the network.".into());
    } else if nodes.controller.is_none() {
        findings.push("No controller is reachable. Start a majority of the nodes.".into());
    }
    if let count @ 1.. = layout.count(&|it| it.leader.is_none()) {
        findings.push(format!(
            "Partitions without a leader: {count}. They need a majority of their replicas."
        ));
    }
    if let count @ 1.. = layout.under_replicated() {
        findings.push(format!("Under-replicated partitions: {count}."));
    }
    for node in &nodes.all {
        let id = node.id;
        findings.extend(match node.mode {
            "replacing" => Some(format!(
                "Node {id} is being replaced. Start its replacement."
            )),
            _ if !node.up => Some(format!(
                "Node {id} is down. Restart it; its replicas catch up automatically."
            )),
            _ if layout.count(&|it| lagging(it).any(|it| it == id)) > 0 => Some(format!(
                "Node {id} is catching up. Wait for it before you stop another node."
            )),
            "maintenance" => Some(format!(
                "Node {id} is in maintenance. Resume it when the work is done."
            )),
            _ => None,
        });
    }
    findings
}

pub(super) async fn status(caller: &Caller) -> Outcome {
    let (reports, layout) =
        futures_util::future::join(caller.on_all(&|_| GetStatus), caller.layout()).await;
    let (reports, layout, nodes) = (reports?, layout?, caller.console.nodes().await?);
    let mut findings = findings(&nodes, &layout);
    let listed = Vec::from_iter(nodes.all.iter().map(|node| {
        let (report, mut row) = (reports.of(Some(node.id)), json!(node));
        let problems = report.iter().flat_map(|it| &it.health.problems);
        findings.extend(problems.map(|it| format!("Node {} {it}.", node.id)));
        row["leaders"] = layout.count(&|it| it.leader == Some(node.id)).into();
        row["replicas"] = layout.count(&|it| it.replicas.contains(&node.id)).into();
        row["lagging"] = layout
            .count(&|it| lagging(it).any(|it| it == node.id))
            .into();
        row["version"] = json!(report.map(|it| &it.health.version));
        row["uptime_ms"] = json!(report.map(|it| &it.uptime_ms));
        row["cores"] = json!(report.map(|it| &it.cores));
        row["holders"] = json!(report.map(|it| &it.health.holders));
        row["disk_bytes"] = json!(report.map(|it| &it.health.disk_bytes));
        row["disk_usable_bytes"] = json!(report.map(|it| &it.health.disk_usable_bytes));
        row
    }));
    Ok(json!({
        "controller": nodes.controller, "standalone": nodes.is_standalone, "nodes": listed,
        "topics": layout.topics.len(), "partitions": layout.count(&|_| true), "findings": findings,
        "elections": reports.of(nodes.controller).map_or(&[][..], |it| &it.elections),
        "under_replicated": layout.under_replicated(), "warnings": reports.warnings,
    }))
}

/// What only this node knows of its health. All callers share it, so it names no topic or group.
async fn health(console: Rc<Console>) -> Outcome<Health> {
    let (mut cores, mut damage) = (
        collect::core_figures(console.node.cores()?).await?,
        DamageFigures::default(),
    );
    for core in console.cores()? {
        let mut from = String::new();
        loop {
            let question = Question::Damage {
                from,
                partitions_max: CHECKED_PER_QUESTION,
                listed_max: 0,
            };
            let Answer::Damage { damage: page, next } =
                collect::query(console.node.cores()?, core, question).await?
            else {
                unreachable!("{MATCHING}")
            };
            damage.add(page, 0);
            let Some(next) = next else { break };
            from = next;
            console.health.pause().await;
        }
    }
    // The layout tells what the cluster lacks.
    cores[0]
        .cluster
        .iter_mut()
        .for_each(|it| it.unreachable.clear());
    let mut problems = Vec::from_iter(
        cluster::lacks(&cores, &Default::default())
            .iter()
            .map(|it| format!("lacks {}: {}", it.what, it.because)),
    );
    cores[0].cluster = None;
    problems.extend(
        refusals::refusals(&cores, &damage)
            .iter()
            .map(|it| format!("rejects {}: {}", it.work, it.because)),
    );
    problems.extend(
        damage
            .any()
            .then(|| "has corrupt or unverified partitions; its /health lists them".to_owned()),
    );
    problems.extend(
        cores
            .iter()
            .filter(|it| it.lacks_memory)
            .map(|it| format!("has no memory for appends on core {}", it.core)),
    );
    Ok(Health {
        holders: cores.first().map(|it| it.holders.clone()),
        problems,
        version: Some(console.node.facts.version.clone()),
        disk_bytes: Some(cores[0].disk_bytes),
        disk_usable_bytes: Some(cores[0].disk_usable_bytes),
    })
}

pub(super) async fn status_here(caller: &Caller, _: GetStatus) -> Outcome<Status> {
    let console = &caller.console;
    let collect = health(Rc::clone(console));
    let health = match console.health.recent(Default::default(), collect).await {
        Some(health) => Health::clone(&*health?),
        None => Health {
            problems: vec!["has not reported on its partitions yet".into()],
            ..Health::default()
        },
    };
    let Found::Elections(elections) = console.inspect(0, Inspect::Elections).await? else {
        unreachable!("{MATCHING}")
    };
    Ok(Status {
        health,
        elections,
        uptime_ms: wall_ms() - console.node.facts.started_ms,
        cores: console.history.borrow().cores.clone(),
    })
}

pub(super) async fn history_here(caller: &Caller, it: GetHistory) -> Outcome<Vec<Sample>> {
    Ok(caller.console.history.borrow().after(it.after))
}

pub(super) async fn copies_here(caller: &Caller, it: GetCopies) -> Outcome<Vec<(i32, Sample)>> {
    let history = caller.console.history.borrow();
    Ok(history.copies_after(it.after, &it.known_from))
}

pub(super) async fn history(caller: &Caller, it: &Arguments) -> Outcome {
    let after = it
        .number("after", i64::MAX, Some(0))?
        .max(wall_ms() - it.number("span", i64::MAX, Some(i64::MAX))?);
    let found = caller.on_all(&|_| GetHistory { after }).await?;
    let firsts = found
        .results
        .iter()
        .map(|(node, samples)| (*node, samples.first().map(|it| it.0)));
    let known_from = firsts.collect();
    let wanted = GetCopies { after, known_from };
    // Nodes of earlier releases have no copies, which is worth no warning.
    let copies = caller.on_all(&|_| wanted.clone()).await?;
    let nodes = crate::history::with_copies(found.results, copies.results.into_values().flatten());
    let members = Vec::from_iter(caller.console.nodes().await?.all.iter().map(|it| it.id));
    Ok(json!({
        "now_ms": wall_ms(), "interval_ms": crate::history::INTERVAL_MS,
        "nodes": nodes, "members": members, "warnings": found.warnings,
    }))
}

/// The caller's view leaves out the topics that it may not describe.
pub(super) async fn slow_requests_here(
    caller: &Caller,
    _: GetSlowRequests,
) -> Outcome<Vec<SlowRequest>> {
    Ok(collect::slow_requests(&caller.view).await?)
}

pub(super) async fn slow_requests(caller: &Caller, it: &Arguments) -> Outcome {
    let found = caller.on_all(&|_| GetSlowRequests {}).await?;
    let mut all = Vec::new();
    for (node, requests) in &found.results {
        all.extend(requests.iter().map(|request| (*node, request)));
    }
    all.sort_by_key(|(_, request)| Reverse(request.delay_ns()));

    let (page, total) = it.page(all.into_iter())?;
    let rows = page.into_iter().map(|(node, request)| {
        let mut row = json!(request);
        row["node"] = node.into();
        row
    });
    Ok(listing(rows.collect(), total, &found.warnings))
}

pub(super) async fn moves(caller: &Caller, it: &Arguments) -> Outcome {
    let layout = caller.layout().await?;
    if layout.count(&|it| it.moving.is_some()) == 0 {
        return Ok(listing(Vec::new(), 0, &[]));
    }
    let all = layout.topics.iter().flat_map(|(topic, partitions)| {
        partitions
            .iter()
            .enumerate()
            .filter_map(move |(index, it)| Some((topic, index, it.leader, it.moving.as_ref()?)))
    });
    let (page, total) = it.page(all.filter(|it| caller.sees_topic(it.0)))?;
    let ranges = || {
        page.iter()
            .map(|it| (it.0.clone(), it.1 as u32, 1))
            .collect()
    };
    let found = caller.on_all(&|_| GetReplicas { ranges: ranges() }).await?;
    let listed = page.iter().map(|(topic, index, leader, (from, to))| {
        let bytes = |node| {
            Some(
                found
                    .of(node)?
                    .get(*topic)?
                    .get(&(*index as u32))?
                    .log_bytes,
            )
        };
        let copied = to.iter().map(|node| bytes(Some(*node)).unwrap_or(0)).min();
        json!({
            "topic": topic, "partition": index, "from": from, "to": to,
            "bytes": bytes(*leader), "copied_bytes": copied,
        })
    });
    Ok(listing(listed.collect(), total, &found.warnings))
}

pub(super) async fn act(caller: &Caller, it: &Arguments) -> Outcome {
    let force = it.or_default("force")?;
    let action = match &it.text("action")?[..] {
        "maintain" => NodeAction::Maintain {
            allow_unreplicated: force,
        },
        "drain" => NodeAction::Drain {
            fewer_replicas: force,
        },
        "resume" => NodeAction::Resume,
        other => {
            return Err(Failure::invalid(format!(
                "action is {other:?}; allowed is maintain, drain or resume"
            )));
        }
    };
    node_actions::perform(&caller.client().await?, it.int("node", None)?, action).await?;
    Ok(json!({}))
}

pub(super) async fn elect(caller: &Caller) -> Outcome {
    Ok(json!({"elected": caller.call(&ElectPreferredLeaders).await?}))
}
