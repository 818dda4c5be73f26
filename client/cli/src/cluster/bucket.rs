//! Lets a node check the bucket's owner for `highwater cluster status`.

use std::time::Duration;

use highwater_client::calls::{InspectBucket, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_health::{Condition, Severity, names};

/// The status is shown without this part when it takes longer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes report this condition too, but only after the controller has noticed, and without the reason.
pub(super) async fn finding(client: &Client) -> Option<Condition> {
    let call = client.call(Target::Any, &InspectBucket { probes: false });
    // Other brokers, and clusters without a bucket, return an error.
    let state = tokio::time::timeout(TIMEOUT, call).await.ok()?.ok()?;

    let reason = state.read_only_reason?;
    let cause = format!("Nothing is uploaded to {}: {reason}.", state.url);
    let name = names::BUCKET_READ_ONLY;
    Some(Condition::new(name, Severity::Warning, cause, ""))
}
