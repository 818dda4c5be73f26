//! `highwater cluster upgrade`: the last step of a rolling upgrade, after which no node can go back.

use highwater_client::calls::{DescribeCluster, DescribeFeatures, Target, UpgradeFeature};
use serde_json::json;

use crate::CommandError;
use crate::arguments::Common;
use crate::output::{line, print_either};

const FEATURE: &str = "cluster.version";

pub(super) async fn run(common: Common, dry_run: bool) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let (mut from, mut to) = (0, 0);
    for node in client.call(Target::Any, &DescribeCluster).await?.brokers {
        let refused = |why: &str| CommandError::Failed(format!("node {} {why}", node.id));
        if node.fenced {
            return Err(refused(
                "is down: start it with the new release, or remove it",
            ));
        }
        let features = client
            .call(Target::Broker(node.id), &DescribeFeatures)
            .await?;
        let feature = features.get(FEATURE);
        let feature =
            feature.ok_or_else(|| refused("has no cluster version, so it is not Highwater"))?;
        (from, to) = (from.max(feature.finalized), to.max(feature.known));
    }
    let upgrade = UpgradeFeature {
        name: FEATURE.to_owned(),
        level: to,
        validate_only: dry_run,
    };
    client.call(Target::Controller, &upgrade).await?;
    let mut text = match dry_run {
        _ if from == to => {
            format!("The cluster has version {to}, the newest that its nodes know.\n")
        }
        true => format!(
            "The cluster has version {from}, and every node supports {to}. Run without --dry-run to \
             upgrade; after that no node can be downgraded.\n"
        ),
        false => format!("Upgraded the cluster from version {from} to {to}.\n"),
    };
    if let Ok(Some(report)) = super::balancer::report(&client).await
        && report.is_undecided
    {
        text += &line(&super::balancer::summary(&report).0);
    }
    let document = json!({ "from": from, "to": to, "dry_run": dry_run });
    Ok(print_either(common.json, &document, &text)?)
}
