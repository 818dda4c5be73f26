//! Health, nodes, moves and elections.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_cli::node_actions::{self, NodeAction};
use highwater_client::calls::ElectPreferredLeaders;
use highwater_health::{Condition, NodeOverview, Overview, Severity, Tally, Verdict, names};
use highwater_ops::collect;
use highwater_ops::figures::Holder;
use highwater_ops::figures::slow::SlowRequest;
use highwater_ops::health::Examination;
use highwater_ops::inspection::{ElectionFigures, Found, Inspect, Nodes};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::listing;
use super::topics::GetReplicas;
use crate::arguments::Arguments;
use crate::caller::{Caller, Gathered};
use crate::failure::{Failure, Outcome};
use crate::history::{CoreLoad, Sample};
use crate::layout::{Layout, lagging};
use crate::{Console, MATCHING, wall_ms};

const MAINTENANCE: &str = "node-in-maintenance";
/// The notices that `findings` has beside the faults.
const NOTICES_AS_FINDINGS: [&str; 3] = [MAINTENANCE, names::SETTINGS_DIFFER, names::MODE_CONFLICT];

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
    /// The faults as words after the node's name. Release 0.4.0 requires the field.
    problems: Vec<String>,
    /// `None` until the node has examined itself; `problems` then says so.
    conditions: Option<Vec<Condition>>,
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

fn overview(nodes: &Nodes, layout: &Layout) -> Overview {
    let tally = |count: u64| Tally {
        count: count as usize,
        examples: Vec::new(),
    };
    let all = nodes.all.iter().map(|node| NodeOverview {
        id: node.id,
        address: node.address.clone(),
        is_down: !node.up,
        down_since: None,
        is_behind: layout.count(&|it| lagging(it).any(|it| it == node.id)) > 0,
        is_being_replaced: node.mode == "replacing",
    });
    Overview {
        has_controller: nodes.controller.is_some(),
        nodes: all.collect(),
        unavailable: tally(layout.count(&|it| it.leader.is_none())),
        under_replicated: tally(layout.under_replicated()),
    }
}

/// The conditions that the nodes report.
fn verdict_of(reports: &Gathered<Status>) -> Verdict {
    let mut verdict = Verdict::default();
    for (node, Status { health, .. }) in &reports.results {
        let of_words = health.problems.iter().map(|words| {
            Condition::new(
                "node-problem",
                Severity::Warning,
                format!("It {words}."),
                "",
            )
        });
        let conditions = health.conditions.clone();
        verdict.add_node(*node, conditions.unwrap_or_else(|| of_words.collect()));
    }
    verdict
}

/// The conditions that the nodes report, without the metadata's.
pub(super) async fn node_conditions(caller: &Caller) -> Outcome<Verdict> {
    Ok(verdict_of(&caller.on_all(&|_| GetStatus).await?))
}

pub(super) async fn status(caller: &Caller) -> Outcome {
    let (reports, layout) =
        futures_util::future::join(caller.on_all(&|_| GetStatus), caller.layout()).await;
    let (reports, layout, nodes) = (reports?, layout?, caller.console.nodes().await?);

    let mut verdict = verdict_of(&reports);
    verdict.add(overview(&nodes, &layout).conditions());
    for node in nodes.all.iter().filter(|it| it.up) {
        if !reports.results.contains_key(&node.id) {
            verdict.add_silent(node.id, "it does not respond");
        } else if node.mode == "maintenance" {
            let cause = format!("Node {} is in maintenance.", node.id);
            let remedy = "Resume it when the work is done.";
            verdict.add([Condition::new(MAINTENANCE, Severity::Notice, cause, remedy)]);
        }
    }
    let conditions = verdict.conditions();
    let is_finding = |it: &&Condition| it.is_fault() || NOTICES_AS_FINDINGS.contains(&&it.name[..]);
    let findings = Vec::from_iter(conditions.iter().filter(is_finding).map(Condition::text));
    let conditions = Vec::from_iter(conditions.iter().map(|condition| {
        let mut row = json!(condition);
        row["text"] = condition.text().into();
        row
    }));

    let listed = Vec::from_iter(nodes.all.iter().map(|node| {
        let (report, mut row) = (reports.of(Some(node.id)), json!(node));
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
        "healthy": verdict.is_healthy(), "conditions": conditions,
        "elections": reports.of(nodes.controller).map_or(&[][..], |it| &it.elections),
        "under_replicated": layout.under_replicated(), "warnings": reports.warnings,
    }))
}

/// What only this node knows of its health. All callers share it.
async fn health(console: Rc<Console>) -> Outcome<Health> {
    let pause = async || console.health.pause().await;
    let examination = Examination::collect(console.node.cores()?, pause).await?;
    let (conditions, cores) = (examination.conditions(&console.node), &examination.cores);
    let faults = conditions.iter().filter(|it| it.is_fault());
    let problems = faults.map(|it| format!("reports: {}", it.cause.trim_end_matches('.')));
    Ok(Health {
        holders: cores.first().map(|it| it.holders.clone()),
        problems: problems.collect(),
        conditions: Some(conditions),
        version: Some(console.node.facts.version.clone()),
        disk_bytes: Some(cores[0].disk_bytes),
        disk_usable_bytes: Some(cores[0].disk_usable_bytes),
    })
}

pub(super) async fn status_here(caller: &Caller, _: GetStatus) -> Outcome<Status> {
    let console = &caller.console;
    let collect = health(Rc::clone(console));
    let mut health = match console.health.recent(Default::default(), collect).await {
        Some(health) => Health::clone(&*health?),
        None => Health {
            problems: vec!["has not reported on its partitions yet".into()],
            ..Health::default()
        },
    };
    for condition in health.conditions.iter_mut().flatten() {
        condition.topics.retain(|it| caller.sees_topic(it));
        condition.groups.retain(|it| caller.sees_group(it));
    }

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
    // The first question has already warned of the nodes that do not respond.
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
        // A node that has responded without the replica has not begun to copy it.
        let copied = |node: &i32| {
            found
                .of(Some(*node))
                .map(|_| bytes(Some(*node)).unwrap_or(0))
        };
        let copied = to.iter().map(copied).min().flatten();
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
