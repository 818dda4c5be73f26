//! Checks in the bucket itself whether a partition has followed `tier purge`.

use std::collections::BTreeSet;

use highwater_base::Timestamp;

use crate::bucket::{Bucket, TierError};
use crate::format::{Name, Prefix};
use crate::{garbage, head};

/// Why a partition may still have objects from before a purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unpurged {
    #[error("the leader has not replaced the backup yet")]
    NotFollowed,
    #[error("the leader has not deleted the former objects yet")]
    Garbage,
    #[error("{0} objects of former leaders are left; the next purge deletes them")]
    Orphans(usize),
}

/// `None` if the partition has only objects that the purge of `order_ms` has kept, and later uploads.
pub async fn check(
    bucket: &dyn Bucket,
    prefix: Prefix,
    order_ms: Timestamp,
) -> Result<Option<Unpurged>, TierError> {
    let head = head::read(bucket, prefix).await?.body;
    // A later time may be that of another cluster's order, which makes the leader ignore this one.
    if head.history.as_ref().map(|it| it.purged_ms) != Some(order_ms) || order_ms == 0 {
        return Ok(Some(Unpurged::NotFollowed));
    }

    // A page of garbage is deleted after its objects, and the head lists it for a while longer.
    let listed = bucket.list(&prefix.objects()).await?;
    let names: BTreeSet<Name> = listed.iter().filter_map(|it| Name::parse(it)).collect();
    if head.garbage.iter().any(|it| names.contains(&it.page.name)) {
        return Ok(Some(Unpurged::Garbage));
    }

    // The current leader's objects are uploads that it is about to commit.
    let unreferenced = garbage::unreferenced(bucket, prefix, &head).await?;
    let orphans = unreferenced.iter().filter(|it| it.takeover < head.takeover);
    Ok(Some(orphans.count())
        .filter(|count| *count > 0)
        .map(Unpurged::Orphans))
}
