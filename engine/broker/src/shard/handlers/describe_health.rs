//! DescribeHealth (private): the conditions of this node.
//!
//! The console's thread evaluates them, because that takes the figures of all cores. The core does not wait
//! for it. The first request starts an evaluation and gets its time; the client repeats the request with
//! that time until an evaluation from then on is ready. So no client sees an outdated condition.

use highwater_health::Condition;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_wire::Array;
use highwater_wire::describe_health::{
    DescribeHealthRequest, DescribeHealthResponse, HealthCondition,
};

use super::{Context, Handled, Owners};
use crate::base::request::Arrived;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let requested_ns = arrived.decode(DescribeHealthRequest::parse)?.since_ns;
    // A time in the future is that of a former process.
    let now_ns = cx.now.monotonic_ns;
    let since_ns = u64::try_from(requested_ns).map_or(now_ns, |it| it.min(now_ns));
    let report = owners.inbox.health_since(since_ns);

    // Other users get only the conditions of topics and groups that they may describe.
    let access = cx.core.access(&arrived.request);
    let is_partial = !access.allows(Operation::Describe, ResourceType::Cluster, CLUSTER);
    let visible = |kind: ResourceType, names: &'_ [String]| -> Vec<String> {
        let names = names
            .iter()
            .filter(|it| access.allows(Operation::Describe, kind, it));
        names.cloned().collect()
    };
    let conditions = report.iter().flat_map(|it| it.iter()).map(|it| Condition {
        topics: visible(ResourceType::Topic, &it.topics),
        groups: visible(ResourceType::Group, &it.groups),
        ..it.clone()
    });
    let mut conditions = Vec::from_iter(conditions);
    conditions.retain(|it| !is_partial || !it.topics.is_empty() || !it.groups.is_empty());

    let names = conditions.iter().map(|it| {
        [&it.topics, &it.groups].map(|names| Vec::from_iter(names.iter().map(String::as_str)))
    });
    let names = Vec::from_iter(names);
    let rows = conditions
        .iter()
        .zip(&names)
        .map(|(it, [topics, groups])| HealthCondition {
            name: &it.name,
            severity: it.severity.name(),
            cause: &it.cause,
            remedy: &it.remedy,
            topics: Array::from(topics),
            groups: Array::from(groups),
        });
    let rows = Vec::from_iter(rows);
    let response = DescribeHealthResponse {
        node_id: cx.core.node_id().0,
        since_ns: since_ns as i64,
        is_ready: report.is_some(),
        is_partial,
        conditions: Array::from(&rows),
        ..Default::default()
    };
    let request = arrived.request;
    cx.core.respond(&request, cx.out, |_, bytes| {
        response.encode(request.version, bytes)
    });
    Ok(())
}
