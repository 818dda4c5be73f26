//! A value that changes, in a store that can only create: each version is an object with the next number.
//!
//! Of two writers only one can create a number. Old numbers are deleted, though, so a stale writer can
//! create one again. A version therefore counts only when a later listing shows that it is the newest.

mod listing;

use highwater_base::Timestamp;
use highwater_base::mutants::mutant;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::listing::{LOOK_BACK, every_sequence, last_sequences, signpost};
use crate::bucket::{Bucket, TierError};
use crate::format::{FORMAT, Flaw, require, seal_as, unseal_extended};

pub use self::listing::sequences;

/// The random id under which a cluster writes. Unlike the cluster id, no configuration can repeat it.
pub type Owner = [u8; 16];
/// The content of a chain.
pub trait Body: Clone + Default + Serialize + DeserializeOwned {
    /// How many versions stay. At least two.
    const KEPT: u64;

    fn is_valid(&self) -> bool {
        true
    }
}

/// Who writes a version, and when.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    pub owner: Owner,
    /// The leader epoch, or the controller's term.
    pub epoch: u32,
    pub at_ms: Timestamp,
}

/// One version. The default, with sequence 0, stands for an empty chain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version<T> {
    pub sequence: u64,
    pub author: Author,
    pub body: T,
}

pub(crate) fn key(directory: &str, sequence: u64) -> String {
    format!("{directory}/{sequence:020}")
}

impl<T: Body> Version<T> {
    pub fn decode(bytes: &[u8], sequence: u64) -> Result<Self, Flaw> {
        let it: Self = unseal_extended(bytes)?;
        require(
            it.sequence == sequence && sequence < u64::MAX,
            "its name has another sequence",
        )?;
        require(it.body.is_valid(), "its fields contradict each other").and(Ok(it))
    }

    pub async fn read(
        bucket: &dyn Bucket,
        directory: &str,
        sequence: u64,
    ) -> Result<Self, TierError> {
        bucket
            .read(&key(directory, sequence), None, |bytes| {
                Self::decode(&bytes, sequence)
            })
            .await
    }

    pub async fn latest(bucket: &dyn Bucket, directory: &str) -> Result<Self, TierError> {
        Self::latest_since(bucket, directory, 0).await
    }

    /// As [`Version::latest`]. A sequence that the caller has seen before saves a request.
    pub async fn latest_since(
        bucket: &dyn Bucket,
        directory: &str,
        known: u64,
    ) -> Result<Self, TierError> {
        let Some(sequence) = last_sequences(bucket, directory, known).await?.pop() else {
            return Ok(Self::default());
        };
        Self::read(bucket, directory, sequence)
            .await
            .map_err(|error| match error {
                TierError::Missing(key) => {
                    TierError::Unavailable(format!("{key} was replaced while it was read"))
                }
                other => other,
            })
    }

    /// Checks that no other cluster and no later leader has written this version.
    pub fn admits(&self, author: Author) -> Result<(), TierError> {
        if self.sequence > 0 && self.author.owner != author.owner && !mutant("O12") {
            Err(TierError::OtherOwner)
        } else if self.author.epoch > author.epoch && !mutant("O13") {
            Err(TierError::Fenced(self.author.epoch))
        } else {
            Ok(())
        }
    }

    /// Writes the next version. After an error it may or may not have become the newest.
    pub async fn commit(
        &self,
        bucket: &dyn Bucket,
        directory: &str,
        author: Author,
        body: T,
    ) -> Result<Self, TierError> {
        let next = Version {
            sequence: self.sequence + 1,
            author,
            body,
        };
        let name = key(directory, next.sequence);
        if mutant("O01") {
            bucket.delete(vec![name.clone()]).await?;
        }
        bucket
            .create(name.clone(), vec![seal_as(FORMAT, &next).into()])
            .await?;

        let all = last_sequences(bucket, directory, next.sequence).await?;
        if all != [1] && !all.ends_with(&[self.sequence, next.sequence]) && !mutant("O14") {
            // Without its predecessor, the directory was purged, unmounted or replaced by an old copy.
            // The version must not count there, because the objects that it names are missing.
            if all.last() == Some(&next.sequence) && !mutant("O20") {
                bucket.delete(vec![name]).await?;
                return Err(TierError::StaleBucket);
            }
            // The present writer no longer lists so far back, and would never delete this version.
            if all.last() >= Some(&next.sequence.saturating_add(LOOK_BACK / 2)) {
                let _ = bucket.delete(vec![name.clone()]).await;
            }
            return Err(TierError::Exists(name));
        }

        signpost(bucket, directory, next.sequence).await;
        // The next commit repeats a deletion that fails.
        let _ = next.delete_old(bucket, directory, &all).await;
        Ok(next)
    }

    async fn delete_old(
        &self,
        bucket: &dyn Bucket,
        directory: &str,
        listed: &[u64],
    ) -> Result<(), TierError> {
        let old_keys = |sequences: &[u64]| {
            let old = sequences
                .iter()
                .filter(|it| it.saturating_add(T::KEPT) <= self.sequence);
            Vec::from_iter(old.map(|it| key(directory, *it)))
        };

        let keys = old_keys(listed);
        let has_backlog = keys.len() as u64 >= LOOK_BACK / 2;
        bucket.delete(keys).await?;

        // Deletions have failed for so long that more versions may be left before the listed ones.
        if has_backlog {
            bucket
                .delete(old_keys(&every_sequence(bucket, directory).await?))
                .await?;
        }
        Ok(())
    }
}
