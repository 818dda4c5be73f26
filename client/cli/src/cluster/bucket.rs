//! What `cluster status` reports of tiered storage.

use std::time::Duration;

use highwater_client::calls::{
    Call, ClusterDescription, InspectBucket, ListHeldPartitions, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_health::{Condition, Severity};

use crate::confirmation::some_of;

/// The status is shown without a node's part when that takes longer.
const TIMEOUT: Duration = Duration::from_secs(1);

async fn ask<C: Call>(client: &Client, target: Target, call: C) -> Option<C::Answer> {
    tokio::time::timeout(TIMEOUT, client.call(target, &call))
        .await
        .ok()?
        .ok()
}

pub(super) async fn findings(client: &Client, cluster: &ClusterDescription) -> Vec<Condition> {
    let mut findings = Vec::new();
    // Other brokers, and clusters without a bucket, return an error.
    if let Some(state) = ask(client, Target::Any, InspectBucket { probes: false }).await
        && let Some(reason) = state.read_only_reason
    {
        let cause = format!("Nothing is uploaded to {}: {reason}.", state.url);
        findings.push(Condition::new(
            "bucket-read-only",
            Severity::Warning,
            cause,
            "",
        ));
    }

    let mut held = Vec::new();
    for node in cluster.brokers.iter().filter(|node| !node.fenced) {
        let found = ask(client, Target::Broker(node.id), ListHeldPartitions).await;
        held.extend(
            found
                .iter()
                .flatten()
                .map(|(topic, index)| format!("{topic}-{index}")),
        );
    }
    if !held.is_empty() {
        findings.push(Condition::new(
            "partitions-held",
            Severity::Critical,
            format!(
                "Partitions that wait for their bucket: {} ({}).",
                held.len(),
                some_of(&held)
            ),
            "`highwater topic describe` has the reason.",
        ));
    }
    findings
}
