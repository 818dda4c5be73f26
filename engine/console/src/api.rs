//! The routes, and the tasks that they run on single nodes. `engine/ops/openapi.json` describes the routes.

mod access;
pub(crate) mod cluster;
mod groups;
mod mirrors;
mod previews;
mod records;
mod scan;
mod settings;
mod topics;
mod transactions;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use highwater_cli_base::deletions::{Forecast, PreviewDeletion};
use highwater_ops::figures::slow::SlowRequest;
use serde_json::{Value, json};

use crate::Level::{self, Describe, Read, Write};
use crate::arguments::Arguments;
use crate::caller::{Caller, Task};
use crate::failure::{Failure, Outcome};
use crate::history::Sample;

const ACL: &str = "principal host resource_type name pattern_type operation permission";

/// Method, path after `/v1/`, the level that the console needs, and the fields.
#[rustfmt::skip]
const ROUTES: &[(&str, &str, Level, &str)] = &[
    ("GET", "session", Describe, ""),
    ("POST", "session", Describe, "user password token state code iss error"),
    ("POST", "sso", Describe, ""),
    ("DELETE", "session", Describe, ""),
    ("GET", "cluster", Describe, ""),
    ("GET", "cluster/history", Describe, "after span"),
    ("GET", "cluster/slow-requests", Describe, "skip limit"),
    ("GET", "cluster/moves", Describe, "skip limit"),
    ("POST", "cluster/nodes", Write, "node action force"),
    ("POST", "cluster/elections", Write, ""),
    ("GET", "cluster/topics", Describe, "search skip limit"),
    ("POST", "cluster/topics", Write, "topic partitions replication_factor settings"),
    ("DELETE", "cluster/topics", Write, "topic"),
    ("GET", "cluster/partitions", Describe, "topic skip limit"),
    ("POST", "cluster/partitions", Write, "topic partitions"),
    ("GET", "cluster/settings", Describe, "topic"),
    ("POST", "cluster/settings", Write, "topic settings"),
    ("POST", "cluster/previews", Write, "topic node settings offsets"),
    ("GET", "cluster/offsets", Describe, "topic time"),
    ("GET", "cluster/records", Read, "topic partition from to limit key value header"),
    ("POST", "cluster/records", Write, "topic partition key value headers base64"),
    ("POST", "cluster/encoded", Write, "topic part json"),
    ("DELETE", "cluster/records", Write, "topic partition before"),
    ("GET", "cluster/broker-settings", Describe, "node"),
    ("POST", "cluster/broker-settings", Write, "node settings"),
    ("GET", "cluster/download", Read, "topic partition offset part"),
    ("GET", "cluster/groups", Describe, "search topic skip limit"),
    ("GET", "cluster/group", Describe, "group"),
    ("POST", "cluster/group", Write, "group topic offsets"),
    ("DELETE", "cluster/group", Write, "group"),
    ("DELETE", "cluster/transactions", Write, "id started_ms"),
    ("GET", "cluster/transactions", Describe, "skip limit"),
    ("GET", "cluster/mirrors", Describe, "skip limit"),
    ("GET", "cluster/mirror", Describe, "mirror skip limit"),
    ("GET", "cluster/copy", Describe, "topic"),
    ("GET", "cluster/users", Read, "search skip limit"),
    ("POST", "cluster/users", Write, "user password replace"),
    ("DELETE", "cluster/users", Write, "user"),
    ("GET", "cluster/acls", Read, "search skip limit"),
    ("POST", "cluster/acls", Write, ACL),
    ("DELETE", "cluster/acls", Write, ACL),
    ("GET", "cluster/roles", Read, "search skip limit"),
    ("POST", "cluster/roles", Write, "role member"),
    ("DELETE", "cluster/roles", Write, "role member"),
    ("GET", "cluster/quotas", Read, "search skip limit"),
    ("POST", "cluster/quotas", Write, "entity quota value"),
];

pub(crate) fn find(method: &str, path: &str) -> Outcome<(Level, &'static str)> {
    let mut of_path = ROUTES
        .iter()
        .filter(|it| path.strip_prefix("/v1/") == Some(it.1))
        .peekable();
    let status = if of_path.peek().is_some() {
        StatusCode::METHOD_NOT_ALLOWED
    } else {
        StatusCode::NOT_FOUND
    };
    of_path
        .find(|it| it.0 == method)
        .map(|it| (it.2, it.3))
        .ok_or(Failure(
            status,
            "no such route; /v1/openapi.json lists all".into(),
        ))
}

/// The reply of a task that only changes something.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Done {}

/// A page of rows, and what is missing from it.
fn listing(rows: Vec<Value>, total: usize, warnings: &[String]) -> Value {
    Value::from_iter([
        ("rows", Value::from(rows)),
        ("total", total.into()),
        ("warnings", warnings.into()),
    ])
}

/// The partitions that the caller may see, as pairs of topic and index.
fn visible(
    caller: &Caller,
    partitions: &[highwater_client::group::TopicPartition],
) -> Vec<(String, i32)> {
    partitions
        .iter()
        .filter(|it| caller.sees_topic(&it.topic))
        .map(|it| (it.topic.to_string(), it.partition))
        .collect()
}

/// Runs a route that [`find`] has found.
pub(crate) async fn respond(
    caller: &Caller,
    method: &str,
    path: &str,
    it: &Arguments,
) -> Outcome<Response> {
    let outcome = match (method, path.rsplit('/').next().unwrap_or_default()) {
        ("GET", "cluster") => cluster::status(caller).await,
        ("GET", "history") => cluster::history(caller, it).await,
        ("GET", "slow-requests") => cluster::slow_requests(caller, it).await,
        ("GET", "moves") => cluster::moves(caller, it).await,
        ("POST", "nodes") => cluster::act(caller, it).await,
        ("POST", "elections") => cluster::elect(caller).await,
        ("GET", "topics") => topics::list(caller, it).await,
        ("POST", "topics") => topics::create(caller, it).await,
        ("DELETE", "topics") => topics::delete(caller, it).await,
        ("GET", "partitions") => topics::partitions(caller, it).await,
        ("POST", "partitions") => topics::grow(caller, it).await,
        ("GET", "settings") => settings::of_topic(caller, it).await,
        ("POST", "settings") => settings::configure_topic(caller, it).await,
        ("POST", "previews") => previews::preview(caller, it).await,
        ("GET", "offsets") => records::offsets(caller, it).await,
        ("GET", "records") => scan::scan(caller, it).await,
        ("POST", "encoded") => records::encode(caller, it).await,
        ("POST", "records") => records::produce(caller, it).await,
        ("GET", "download") => return records::download(caller, it).await,
        ("GET", "groups") => groups::list(caller, it).await,
        ("GET", "group") => groups::describe(caller, it).await,
        ("POST", "group") => groups::reset(caller, it).await,
        ("GET", "transactions") => transactions::list(caller, it).await,
        ("DELETE", "transactions") => transactions::abort(caller, it).await,
        ("DELETE", "group") => groups::delete(caller, it).await,
        ("DELETE", "records") => records::delete(caller, it).await,
        ("GET", "broker-settings") => settings::of_broker(caller, it).await,
        ("POST", "broker-settings") => settings::configure_brokers(caller, it).await,
        ("GET", "mirrors") => mirrors::list(caller, it).await,
        ("GET", "copy") => mirrors::of_topic(caller, it).await,
        ("GET", "mirror") => mirrors::partitions(caller, it).await,
        ("GET", "users") => access::users(caller, it).await,
        ("POST", "users") => access::set_user(caller, it).await,
        ("DELETE", "users") => access::delete_user(caller, it).await,
        ("GET", "acls") => access::acls(caller, it).await,
        (_, "acls") => access::set_acl(caller, it, method == "POST").await,
        ("GET", "roles") => access::roles(caller, it).await,
        (_, "roles") => access::set_member(caller, it, method == "POST").await,
        ("GET", "quotas") => access::quotas(caller, it).await,
        ("POST", "quotas") => access::set_quota(caller, it).await,
        _ => Err(Failure::missing("no such route")),
    }?;
    if method != "GET" {
        caller.console.layout.expect_change();
    }
    Ok(Json(outcome).into_response())
}

macro_rules! tasks {
    ($($name:literal $parse:path => $run:path, $task:ty => $reply:ty;)*) => {
        $(impl Task for $task {
            const NAME: &str = $name;
            type Reply = $reply;

            async fn run(self, caller: &Caller) -> Outcome<$reply> {
                $run(caller, self).await
            }
        })*

        /// Runs a task that another node has sent.
        pub(crate) async fn serve(caller: &Caller, task: &str, it: &Arguments) -> Outcome {
            match task {
                $($name => Ok(json!($run(caller, $parse(it)?).await?)),)*
                _ => Err(Failure::missing(format!("its release does not know {task:?}"))),
            }
        }
    };
}

// Nodes of other releases call these too, so names and fields may be added but not changed. A task with a
// parser of its own may arrive as the browser sent it, with numbers as text.
tasks! {
    "status" Arguments::whole => cluster::status_here, cluster::GetStatus => cluster::Status;
    "history" Arguments::whole => cluster::history_here, cluster::GetHistory => Vec<Sample>;
    "history-copies" Arguments::whole => cluster::copies_here, cluster::GetCopies => Vec<(i32, Sample)>;
    "slow-requests" Arguments::whole => cluster::slow_requests_here,
        cluster::GetSlowRequests => Vec<SlowRequest>;
    "shares" Arguments::whole => topics::shares_here, topics::GetShares => topics::Shares;
    "replicas" Arguments::whole => topics::replicas_here, topics::GetReplicas => topics::Replicas;
    "offsets" Arguments::whole => records::offsets_here, records::GetOffsets => records::Offsets;
    "scan" scan::Scan::of => scan::scan_here, scan::Scan => scan::Scanned;
    "download" records::Download::of => records::download_here, records::Download => Option<String>;
    "produce" records::Produce::placed => records::produce_here, records::Produce => records::Produced;
    "group-names" groups::GetNames::of => groups::names_here, groups::GetNames => groups::Names;
    "groups" Arguments::whole => groups::summaries_here, groups::GetSummaries => Vec<groups::Summary>;
    "members" Arguments::whole => groups::members_here, groups::GetMembers => Vec<groups::Member>;
    "lags" Arguments::whole => groups::lags_here, groups::GetLags => Vec<groups::Lag>;
    "reset" Arguments::whole => groups::reset_here, groups::Reset => Done;
    "transactions" Arguments::whole => transactions::list_here,
        transactions::GetOpen => Vec<transactions::Open>;
    "abort" Arguments::whole => transactions::abort_here, transactions::Abort => Done;
    "delete-group" Arguments::whole => groups::delete_here, groups::Delete => Done;
    "delete-records" Arguments::whole => records::delete_here, records::Delete => i64;
    "produce-bytes" Arguments::whole => records::produce_bytes_here,
        records::ProduceBytes => records::Produced;
    "settings" Arguments::whole => settings::settings_here, settings::GetSettings => Vec<settings::Setting>;
    "configure" Arguments::whole => settings::configure_here, settings::Configure => Done;
    "preview" Arguments::whole => previews::preview_here, PreviewDeletion => Forecast;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_is_described_with_its_fields_and_only_reads_are_open() {
        let described: Value =
            serde_json::from_str(include_str!("../../ops/openapi.json")).unwrap();
        let all = described["paths"]
            .as_object()
            .unwrap()
            .values()
            .flat_map(|it| it.as_object().unwrap().values());
        assert_eq!(
            all.filter(|it| it["tags"][0] == "console").count(),
            ROUTES.len()
        );
        for (method, path, level, fields) in ROUTES {
            let route = &described["paths"][format!("/v1/{path}")][method.to_lowercase()];
            let body = route["requestBody"]["content"]["application/json"]["schema"]["properties"]
                .as_object();
            let query = route["parameters"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|it| it["name"].as_str());
            let names = std::collections::BTreeSet::from_iter(
                body.into_iter().flatten().map(|it| &it.0[..]).chain(query),
            );
            assert!(route["summary"].is_string(), "{method} {path}");
            assert_eq!(
                names,
                fields.split_whitespace().collect(),
                "{method} {path}"
            );
            assert_eq!(
                *level == Write,
                *method != "GET" && !["session", "sso"].contains(path)
            );
        }
    }
}
