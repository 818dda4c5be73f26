//! Checks that the bucket of a configuration file allows every request that a node makes.

use std::time::Duration;

use highwater_tiering::bucket::Names;
use highwater_tiering::{Bucket, TierError};

use super::{Check, DoctorArgs, ok, problem};
use crate::bucket::{open, within};

const TIMEOUT: Duration = Duration::from_secs(15);
/// With this directory and size, the object gets `tier_storage_class` as records do.
const DIRECTORY: &str = "doctor/objects";
const OBJECT_BYTES: usize = 128 << 10;

/// Returns the time of one read.
async fn exercise(bucket: &dyn Bucket) -> Result<Duration, TierError> {
    let name = crate::cluster_format::random_id().to_string();
    let key = format!("{DIRECTORY}/{name}");
    let content = Vec::from_iter(name.bytes().cycle().take(OBJECT_BYTES));
    bucket.create(key.clone(), vec![content.into()]).await?;
    let began = highwater_reactor::now();
    let part = bucket.read(&key, Some(1..5), Ok).await;
    let took = Duration::from_nanos(highwater_reactor::now().monotonic_ns - began.monotonic_ns);
    let listed = bucket
        .list_some(DIRECTORY, Names::After(name[..1].to_owned()))
        .await;
    bucket.delete(vec![key]).await?;
    if part? != name.as_bytes()[1..5] || !listed?.contains(&name) {
        return Err(TierError::Unavailable(
            "a read or a listing does not show a new object".into(),
        ));
    }
    Ok(took)
}

pub(super) fn check(args: &DoctorArgs) -> Option<Check> {
    let config = crate::configuration::load(args.config.as_deref(), &[])
        .ok()
        .filter(|it| !it.tier_url.is_empty())?;
    let result = open(&config)
        .and_then(|bucket| within(TIMEOUT, exercise(&bucket)).map_err(|it| it.to_string()));
    Some(match result {
        Ok(took) => ok(
            "bucket",
            format!(
                "{} honors conditional writes; a read takes {took:.1?}",
                config.tier_url
            ),
        ),
        Err(why) => problem(
            "bucket",
            why,
            "check the tier_* settings, and that the keys may put, get, list and delete",
        ),
    })
}
