//! The chains at the root of a bucket: its owner, and the catalog from which a cluster is restored.

use serde::{Deserialize, Serialize};

use crate::bucket::{Bucket, TierError};
use crate::chain::{Author, Body, Version, sequences};

pub const OWNER: &str = "owner";
pub const CATALOG: &str = "catalog";

/// The chain [`OWNER`] has only authors, so every leader can afford to read it.
impl Body for () {
    const KEPT: u64 = 4;
}

/// The metadata that a restore needs, sealed by the controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog(pub Vec<u8>);

impl Body for Catalog {
    /// Earlier catalogs name the topics that were deleted since.
    const KEPT: u64 = 256;
}

/// The current owner of a bucket that has been claimed.
pub async fn owner(bucket: &dyn Bucket) -> Result<Version<()>, TierError> {
    Some(Version::latest(bucket, OWNER).await?)
        .filter(|it| it.sequence > 0)
        .ok_or(TierError::NoOwner)
}

/// Makes `author` the owner of an unused bucket.
pub async fn claim(bucket: &dyn Bucket, author: Author) -> Result<(), TierError> {
    let known = Version::latest(bucket, OWNER).await?;
    if known.sequence == 0 {
        known
            .commit(bucket, OWNER, Author { epoch: 0, ..author }, ())
            .await?;
    }
    known.admits(author)
}

/// Makes `catalog` the newest one, unless it is already.
pub async fn publish(
    bucket: &dyn Bucket,
    author: Author,
    catalog: Catalog,
) -> Result<(), TierError> {
    owner(bucket).await?.admits(author)?;
    let known = match Version::<Catalog>::latest(bucket, CATALOG).await {
        // Unlike a head, a catalog can be written anew.
        Err(TierError::Corrupt { .. }) => Version {
            sequence: sequences(bucket, CATALOG).await?.pop().unwrap_or(0),
            author,
            body: Catalog::default(),
        },
        other => other?,
    };
    known.admits(author)?;
    if known.body != catalog {
        known.commit(bucket, CATALOG, author, catalog).await?;
    }
    Ok(())
}
