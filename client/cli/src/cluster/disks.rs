//! Finds full disks for `highwater cluster status`.

use std::time::Duration;

use highwater_balancer::{Disk, Report};
use highwater_client::calls::{ClusterDescription, DescribeVolumes, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_health::{Condition, Severity, names};

use crate::output::size;

const TIMEOUT: Duration = Duration::from_secs(1);

/// One finding for each full disk. A node that the controller has no figures of, such as a standalone node,
/// is asked directly.
pub(super) async fn findings(
    client: &Client,
    cluster: &ClusterDescription,
    report: Option<&Report>,
) -> Vec<Condition> {
    let mut findings = Vec::new();
    for node in cluster.brokers.iter().filter(|it| !it.fenced) {
        let disks = match report.and_then(|it| it.layout.disk_of(node.id)) {
            Some(disk) => vec![disk],
            None => ask(client, node.id).await.unwrap_or_default(),
        };
        findings.extend(disks.iter().find(|it| it.is_full()).map(|disk| {
            let (free, total) = (size(disk.free_bytes), size(disk.total_bytes));
            Condition::new(
                names::DISK_FULL,
                Severity::Critical,
                format!(
                    "The disk of node {} is full: {free} of {total} are free.",
                    node.id
                ),
                "Enlarge it, shorten a retention or move partitions away; see HighwaterDiskFull in \
                 docs/runbooks.md.",
            )
        }));
    }
    findings
}

/// `None` if the node does not respond in time, or reports no sizes.
async fn ask(client: &Client, node: i32) -> Option<Vec<Disk>> {
    let call = async {
        client.refresh(Some(Vec::new())).await.ok()?;
        client
            .call(Target::Broker(node), &DescribeVolumes)
            .await
            .ok()
    };
    let directories = tokio::time::timeout(TIMEOUT, call).await.ok()??;
    let disks = directories.iter().map(|it| {
        Some(Disk {
            total_bytes: it.total_bytes?,
            free_bytes: it.usable_bytes?,
            rejects_writes: false,
        })
    });
    disks.collect()
}
