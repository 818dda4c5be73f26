//! The routes: `/metrics`, `/health`, `/ready` and the read-only JSON under `/v1/`.
//!
//! `openapi.json` describes each; a test compares the two. What cannot be answered because the node
//! starts, stops or a core is silent is 503 with a reason.

use std::sync::Arc;

use axum::extract::{Path, Query};
use axum::http::{StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use axum::{Extension, Json, Router};
use highwater_security::acl::ResourceType;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cluster::lacks;
use crate::collect::{self, Beyond, Cores, Silent};
use crate::figures::{DamageFigures, GroupFigures, LADDER_NS, TopicFigures};
use crate::group_walk::{self, GroupCursor};
use crate::metrics::{self, GROUPS_MAX, LAGS_MAX, Snapshot};
use crate::node::{Node, NotReady, readiness};
use crate::refusals::refusals;
use crate::text;
use crate::view::View;
use crate::visit;
use crate::{Answer, Question};

/// Topics in one answer, unless the request has a lower limit.
const TOPICS_LISTED_MAX: usize = 1000;
/// Groups in one answer, unless the request has a lower limit.
const GROUPS_LISTED_MAX: usize = 1000;

/// Damaged partitions that `/health` lists by name.
const DAMAGED_LISTED_MAX: usize = 100;

/// The description of all routes.
const OPENAPI: &str = include_str!("../openapi.json");

/// Something that cannot be answered now.
#[derive(Debug)]
struct Unavailable(NotReady);

impl From<NotReady> for Unavailable {
    fn from(reason: NotReady) -> Unavailable {
        Unavailable(reason)
    }
}

impl From<Silent> for Unavailable {
    fn from(silent: Silent) -> Unavailable {
        Unavailable(NotReady::because(silent.to_string()))
    }
}

impl IntoResponse for Unavailable {
    fn into_response(self) -> Response {
        (StatusCode::SERVICE_UNAVAILABLE, Json(self.0)).into_response()
    }
}

type Answered = Result<Response, Unavailable>;
type Routed = MethodRouter;

fn routes() -> Vec<(&'static str, Routed)> {
    vec![
        ("/metrics", get(metrics)),
        ("/health", get(health)),
        ("/ready", get(ready)),
        ("/in-sync", get(in_sync)),
        ("/v1/node", get(node)),
        ("/v1/cores", get(cores)),
        ("/v1/slow-requests", get(slow_requests)),
        ("/v1/topics", get(topics)),
        ("/v1/topics/{name}", get(topic)),
        ("/v1/connections", get(connections)),
        ("/v1/groups", get(groups)),
        ("/v1/groups/{group}", get(group)),
        ("/v1/config", get(config)),
        ("/v1/openapi.json", get(openapi)),
    ]
}

/// All routes of a node.
pub(crate) fn router(node: Arc<Node>) -> Router {
    let mut router = Router::new();
    for (path, route) in routes() {
        router = router.route(path, route);
    }
    let console = axum::routing::any(visit::pass_on).with_state(Arc::clone(&node));
    let guarded = router
        .fallback(unknown)
        .layer(from_fn_with_state(node, crate::access::guard));
    // The console has a stricter guard of its own.
    visit::PATHS
        .iter()
        .fold(guarded, |router, path| router.route(path, console.clone()))
}

async fn unknown() -> Response {
    let body = json!({"error": "no such path; /v1/openapi.json lists all paths"});
    (StatusCode::NOT_FOUND, Json(body)).into_response()
}

async fn metrics(Extension(view): Extension<View>) -> Answered {
    let way = view.cores()?;
    let cores = collect::core_figures(way).await?;
    let wanted = view.node.facts.metrics_topics_max;
    let topics = collect::topics(way, "", wanted, Beyond::AddUp).await?;
    let groups = group_walk::all(way, GROUPS_MAX, LAGS_MAX).await?;
    let damage = collect::damage(way, 0).await?;
    let snapshot = Snapshot {
        node: &view.node.facts,
        uptime_ms: view.node.uptime_ms(),
        is_ready: readiness(&cores).is_ok(),
        certificates: &view.node.facts.security.expiries(),
        process: (view.node.process)(),
        cores: &cores,
        topics: &topics,
        groups: &groups,
        damage: &damage,
        quarantine: &(view.node.quarantine)(),
    };
    let body = metrics::expose(&snapshot, &view.node.history());
    Ok(([(header::CONTENT_TYPE, text::CONTENT_TYPE)], body).into_response())
}

/// A node that recovers its logs is healthy: ending it would only make it begin again. So is one
/// with damage or a full disk, or whose cluster lacks other nodes, which a restart does not mend: it
/// reports what is wrong and serves the rest.
async fn health(Extension(view): Extension<View>) -> Answered {
    let Ok(way) = view.cores() else {
        return Ok(Json(json!({"healthy": true, "cores": 0})).into_response());
    };
    let cores = collect::core_figures(way).await?;
    if let Some(figures) = cores.iter().find(|it| it.lacks_memory) {
        let error = format!(
            "core {} has no memory for appends; raise tail_cache_mb",
            figures.core
        );
        let body = Json(json!({"healthy": false, "error": error}));
        return Ok((StatusCode::SERVICE_UNAVAILABLE, body).into_response());
    }

    let mut body = json!({"healthy": true, "cores": cores.len()});
    let mut damage = DamageFigures::default();
    for of_core in collect::damage(way, DAMAGED_LISTED_MAX).await? {
        damage.add(of_core, DAMAGED_LISTED_MAX);
    }
    let quarantine = (view.node.quarantine)();
    let unknown = quarantine.iter().find(|kept| kept.reason == "unknown");
    let unknown = unknown.map_or(0, |kept| kept.topics);
    let refuses = refusals(&cores, &damage);
    if !refuses.is_empty() {
        body["degraded"] = true.into();
        body["refuses"] = json!(refuses);
    }
    let lacks = lacks(&cores, &damage.replicas);
    if !lacks.is_empty() {
        body["degraded"] = true.into();
        body["lacks"] = json!(lacks);
    }
    if damage.any() || unknown > 0 {
        body["degraded"] = true.into();
        body["damage"] = json!(damage);
        body["unknown_topics_in_quarantine"] = unknown.into();
    }
    Ok(Json(body).into_response())
}

async fn in_sync(Extension(view): Extension<View>) -> Answered {
    crate::cluster::caught_up(&collect::core_figures(view.cores()?).await?)?;
    Ok(Json(json!({"in_sync": true})).into_response())
}

async fn ready(Extension(view): Extension<View>) -> Answered {
    let way = view.cores()?;
    let cores = collect::core_figures(way).await?;
    readiness(&cores)?;
    let mut damage = DamageFigures::default();
    for of_core in collect::damage(way, 0).await? {
        damage.add(of_core, 0);
    }
    let mut body = json!({"ready": true});
    // Consumers are served all the same: taking the node away from them would make it worse.
    let refuses = refusals(&cores, &damage);
    if !refuses.is_empty() {
        body["refuses"] = json!(refuses);
    }
    Ok(Json(body).into_response())
}

async fn node(Extension(view): Extension<View>) -> Answered {
    let cores = collect::core_figures(view.cores()?).await?;
    let first = cores.first();
    let body = json!({
        "node": view.node.facts,
        "cores": cores.len(),
        "topics": first.map(|core| core.topics_of_node),
        "partitions": first.map(|core| core.partitions_of_node),
        "connections": cores.iter().map(|core| core.connections).sum::<u64>(),
        "process": (view.node.process)(),
    });
    Ok(Json(body).into_response())
}

async fn cores(Extension(view): Extension<View>) -> Answered {
    let cores = collect::core_figures(view.cores()?).await?;
    Ok(Json(json!({"cores": cores, "bucket_ends_ns": LADDER_NS})).into_response())
}

async fn slow_requests(Extension(view): Extension<View>) -> Answered {
    let requests = collect::slow_requests(view.cores()?).await?;
    Ok(Json(json!({"requests": requests})).into_response())
}

/// A page of a list by name.
#[derive(Debug, Deserialize)]
struct Page {
    #[serde(default)]
    from: String,
    limit: Option<usize>,
}

#[derive(Debug, Serialize)]
struct TopicPage {
    topics: Vec<TopicFigures>,
    /// The value of `from` that gives the next page.
    next: Option<String>,
}

async fn topics(Extension(view): Extension<View>, Query(page): Query<Page>) -> Answered {
    let limit = page.limit.unwrap_or(TOPICS_LISTED_MAX);
    let limit = limit.clamp(1, TOPICS_LISTED_MAX);
    // One more than the page holds: the next page begins there.
    let found = collect::topics(view.cores()?, &page.from, limit + 1, Beyond::Skip).await?;
    let mut topics: Vec<TopicFigures> = found.topics.into_values().collect();
    let next = topics.get(limit).map(|topic| topic.name.clone());
    topics.truncate(limit);
    Ok(Json(TopicPage { topics, next }).into_response())
}

async fn topic(Extension(view): Extension<View>, Path(name): Path<String>) -> Answered {
    let partitions = collect::partitions(view.cores()?, &name).await?;
    if partitions.is_empty() || !view.sees(ResourceType::Topic, &name) {
        let body = json!({"error": format!("there is no topic {name:?}")});
        return Ok((StatusCode::NOT_FOUND, Json(body)).into_response());
    }
    Ok(Json(json!({"name": name, "partitions": partitions})).into_response())
}

async fn connections(Extension(view): Extension<View>) -> Answered {
    let way = view.cores()?;
    let connections = collect::connections(way).await?;
    let cores = collect::core_figures(way).await?;
    let total: u64 = cores.iter().map(|core| core.connections).sum();
    Ok(Json(json!({"total": total, "connections": connections})).into_response())
}

#[derive(Debug, Serialize)]
struct GroupPage {
    groups: Vec<GroupFigures>,
    /// The value of `from` that gives the next page.
    next: Option<String>,
}

async fn groups(Extension(view): Extension<View>, Query(page): Query<Page>) -> Answered {
    let from = match page.from.is_empty() {
        true => Some(GroupCursor::default()),
        false => GroupCursor::parse(&page.from),
    };
    let Some(from) = from else {
        let wrong = format!("from is {:?}; allowed is `next` of another page", page.from);
        return Ok((StatusCode::BAD_REQUEST, Json(json!({"error": wrong}))).into_response());
    };
    let limit = page.limit.unwrap_or(GROUPS_LISTED_MAX);
    let limit = limit.clamp(1, GROUPS_LISTED_MAX);
    let (groups, next) = group_walk::list(view.cores()?, from, limit).await?;
    let next = next.map(|cursor| cursor.text());
    Ok(Json(GroupPage { groups, next }).into_response())
}

async fn group(Extension(view): Extension<View>, Path(name): Path<String>) -> Answered {
    let Some(group) = group_walk::one(view.cores()?, &name).await? else {
        let body = json!({"error": format!("there is no group {name:?}, or it is being loaded")});
        return Ok((StatusCode::NOT_FOUND, Json(body)).into_response());
    };
    Ok(Json(group).into_response())
}

/// Does not depend on the cores: an operator needs the settings while the node starts or a core hangs.
async fn config(Extension(view): Extension<View>) -> Response {
    let mut config = view.node.facts.config.clone();
    if let Ok(cores) = view.cores()
        && let Ok(Answer::Core(core)) = collect::query(cores, 0, Question::Core).await
        && let Some(own) = config["authorization_mode"].as_str()
        && (own != core.authorization.mode || core.authorization.conflict.is_some())
    {
        config["authorization_in_force"] = json!(core.authorization);
    }
    Json(config).into_response()
}

async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_route_is_described_and_nothing_else() {
        let described: serde_json::Value = serde_json::from_str(OPENAPI).expect("valid JSON");
        assert_eq!(described["openapi"], "3.1.0");
        let mut paths = described["paths"]
            .as_object()
            .expect("an object of paths")
            .clone();
        // The console compares its own.
        paths.retain(|_, methods| {
            methods
                .as_object()
                .unwrap()
                .values()
                .all(|it| it["tags"][0] != "console")
        });
        let described: BTreeSet<&str> = paths.keys().map(String::as_str).collect();
        let routed: BTreeSet<&str> = routes().iter().map(|(path, _)| *path).collect();
        assert_eq!(described, routed);
        for (path, methods) in paths {
            let get = &methods["get"];
            assert!(get["summary"].is_string(), "{path} has no summary");
            assert!(get["responses"]["200"].is_object(), "{path} has no answer");
        }
    }
}
