//! The chain of catalogs, from which a cluster is restored.

use highwater_base::Timestamp;
use serde::{Deserialize, Serialize};

use crate::bucket::{Bucket, TierError};
use crate::chain::{Author, Body, Version, key, sequences};
use crate::owner;

pub const CATALOG: &str = "catalog";
/// So many catalogs stay whatever their age. Earlier ones name the topics that were deleted since.
const KEPT_MIN: usize = 256;
const PRUNED_AT_ONCE: usize = 16;

/// The metadata that a restore needs, sealed by the controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog(pub Vec<u8>);

impl Body for Catalog {
    /// [`publish`] deletes catalogs by their age instead.
    const KEPT: u64 = u64::MAX;
}

/// Makes `catalog` the newest one, unless it is already. One that it replaces stays for `keep_ms`.
pub async fn publish(
    bucket: &dyn Bucket,
    author: Author,
    catalog: Catalog,
    keep_ms: i64,
) -> Result<(), TierError> {
    let known = match Version::<Catalog>::latest(bucket, CATALOG).await {
        // Unlike a head, a catalog can be written anew.
        Err(TierError::Corrupt { .. }) => Version {
            sequence: sequences(bucket, CATALOG).await?.pop().unwrap_or(0),
            author,
            body: Catalog::default(),
        },
        other => other?,
    };

    // The owner is read second, so a catalog of another owner is a former owner's.
    owner::read(bucket).await?.admits(author)?;
    if known.author.owner == author.owner {
        known.admits(author)?;
        if known.body == catalog {
            return Ok(());
        }
    }

    known.commit(bucket, CATALOG, author, catalog).await?;
    if known.sequence > KEPT_MIN as u64 {
        // The next publication repeats a deletion that fails.
        let _ = prune(bucket, author.at_ms.saturating_sub(keep_ms)).await;
    }
    Ok(())
}

/// Deletes the oldest catalogs, if they were replaced before `horizon_ms`.
async fn prune(bucket: &dyn Bucket, horizon_ms: Timestamp) -> Result<(), TierError> {
    let all = sequences(bucket, CATALOG).await?;
    for successor in PRUNED_AT_ONCE..=all.len().saturating_sub(KEPT_MIN) {
        match Version::<Catalog>::read(bucket, CATALOG, all[successor]).await {
            Ok(version) if version.author.at_ms < horizon_ms => {
                let old = all[..successor].iter().map(|it| key(CATALOG, *it));
                return bucket.delete(old.collect()).await;
            }
            // A corrupt catalog has no time, so the next one decides.
            Err(error) if error.is_unreadable() => {}
            other => return other.map(drop),
        }
    }
    Ok(())
}
