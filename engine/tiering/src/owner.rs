//! Who owns a bucket, and whether a cluster is the current copy of that owner.
//!
//! Every copy of a data directory has the owner's id, so the id proves nothing alone. The owner therefore
//! *renews* the bucket regularly: it logs the next [`Renewal`] in its metadata, and then writes it here.
//!
//! | the bucket has | so |
//! |---|---|
//! | the metadata's renewal, or the one before | both are current |
//! | a later one, or another one with the same count | the cluster is an old copy |
//! | an earlier one | the bucket is an old copy |

pub mod claim;

use highwater_base::Timestamp;
use highwater_base::mutants::mutant;
use serde::{Deserialize, Serialize};

use crate::bucket::{Bucket, TierError};
use crate::chain::{Author, Body, Owner, Version};

pub const OWNER: &str = "owner";

/// The body of the chain [`OWNER`]. It is small, so every leader can afford to read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenure {
    /// How often the present owner has renewed the bucket.
    pub renewals: u64,
}

impl Body for Tenure {
    const KEPT: u64 = 4;
}

/// The last renewal in a cluster's metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Renewal {
    pub owner: Owner,
    pub count: u64,
    /// Distinguishes the renewals of two copies that have reached the same count.
    pub at_ms: Timestamp,
}

impl Renewal {
    /// Checks that `found` is what this cluster has left in the bucket.
    pub fn check(&self, found: &Version<Tenure>) -> Result<(), TierError> {
        let count = found.body.renewals;
        let is_of_other_copy = count > self.count
            || count == self.count && count > 0 && found.author.at_ms != self.at_ms;

        if found.sequence == 0 {
            Err(TierError::NoOwner)
        } else if found.author.owner != self.owner && !mutant("O12") {
            Err(TierError::OtherOwner)
        } else if is_of_other_copy && !mutant("O21") {
            Err(TierError::StaleCluster)
        } else if count < self.count.saturating_sub(1) && !mutant("O22") {
            Err(TierError::StaleBucket)
        } else {
            Ok(())
        }
    }

    /// Makes this the bucket's last renewal, unless it is already.
    pub async fn write(self, bucket: &dyn Bucket) -> Result<(), TierError> {
        let known = read(bucket).await?;
        self.check(&known)?;

        if known.body.renewals < self.count {
            let author = Author {
                owner: self.owner,
                epoch: 0,
                at_ms: self.at_ms,
            };
            known
                .commit(
                    bucket,
                    OWNER,
                    author,
                    Tenure {
                        renewals: self.count,
                    },
                )
                .await?;
        }
        Ok(())
    }
}

/// The current owner of a bucket that has been claimed.
pub async fn read(bucket: &dyn Bucket) -> Result<Version<Tenure>, TierError> {
    Some(Version::latest(bucket, OWNER).await?)
        .filter(|it| it.sequence > 0)
        .ok_or(TierError::NoOwner)
}

/// Makes `author` the owner, unless it is already. The present one must be `replaces`, where `None` stands
/// for an unused bucket.
pub async fn hand_over(
    bucket: &dyn Bucket,
    author: Author,
    replaces: Option<Owner>,
) -> Result<(), TierError> {
    let known = Version::<Tenure>::latest(bucket, OWNER).await?;
    let present = (known.sequence > 0).then_some(known.author.owner);
    if present == Some(author.owner) {
        return Ok(());
    }
    if present != replaces {
        return Err(present.map_or(TierError::NoOwner, |_| TierError::OtherOwner));
    }

    let author = Author { epoch: 0, ..author };
    known
        .commit(bucket, OWNER, author, Tenure::default())
        .await
        .map(drop)
}
