//! Finds the versions of a chain without scanning those that were deleted.
//!
//! A versioned bucket keeps a marker for each deleted key, for years under Object Lock, and a listing has
//! to skip them all. So a listing starts shortly before the newest version that the reader knows of. For
//! readers that know none, writers leave *signposts*, which sort before the versions, the newest first.
//!
//! A signpost is only a hint: any listing that returns a version also returns the newest one.

use highwater_base::mutants::mutant;

use crate::bucket::{Bucket, Names, TierError};

const SIGNPOST: &str = "0-signpost-";
const VERSIONS_PER_SIGNPOST: u64 = 128;
/// More names than a short chain has, so that one request lists it.
const FIRST_NAMES: usize = 6;
/// How far before a known version a listing starts.
pub(super) const LOOK_BACK: u64 = 64;

/// The sequences of all versions after `after`, ascending.
struct Listed {
    after: u64,
    sequences: Vec<u64>,
}

impl Listed {
    fn of(names: &[String], after: u64) -> Listed {
        let mut sequences = Vec::from_iter(names.iter().flat_map(|name| name.parse::<u64>()));
        sequences.sort_unstable();
        Listed { after, sequences }
    }
}

async fn list_after(bucket: &dyn Bucket, directory: &str, after: u64) -> Result<Listed, TierError> {
    let names = match after {
        0 => Names::All,
        _ => Names::After(format!("{after:020}")),
    };
    Ok(Listed::of(
        &bucket.list_some(directory, names).await?,
        after,
    ))
}

/// Lists the end of a chain that has reached version `known`, or 0.
async fn list_end(
    bucket: &dyn Bucket,
    directory: &str,
    mut known: u64,
) -> Result<Listed, TierError> {
    if known == 0 && bucket.keeps_deleted_keys() {
        let first = bucket
            .list_some(directory, Names::First(FIRST_NAMES))
            .await?;
        if first.len() < FIRST_NAMES {
            return Ok(Listed::of(&first, 0));
        }

        let signposts = first
            .iter()
            .filter_map(|name| name.strip_prefix(SIGNPOST)?.parse().ok());
        known = u64::MAX - signposts.min().unwrap_or(u64::MAX);
    }

    let listed = list_after(bucket, directory, known.saturating_sub(LOOK_BACK)).await?;
    // The chain may have begun anew, or the bucket may be an old copy.
    if listed.sequences.is_empty() && listed.after > 0 && !mutant("O71") {
        return list_after(bucket, directory, 0).await;
    }
    Ok(listed)
}

/// The last sequences of a chain that has reached version `known`, ascending.
pub(super) async fn last_sequences(
    bucket: &dyn Bucket,
    directory: &str,
    known: u64,
) -> Result<Vec<u64>, TierError> {
    Ok(list_end(bucket, directory, known).await?.sequences)
}

/// All sequences, at the cost of skipping every deleted one.
pub(super) async fn every_sequence(
    bucket: &dyn Bucket,
    directory: &str,
) -> Result<Vec<u64>, TierError> {
    Ok(list_after(bucket, directory, 0).await?.sequences)
}

/// The sequences that a chain keeps, ascending. Strays before a long run of deleted ones may be left out.
pub async fn sequences(bucket: &dyn Bucket, directory: &str) -> Result<Vec<u64>, TierError> {
    let mut listed = list_end(bucket, directory, 0).await?;
    let mut step = LOOK_BACK;
    while let Some(first) = listed.sequences.first()
        && listed.after > 0
        && first.saturating_sub(listed.after) < LOOK_BACK / 2
    {
        step = step.saturating_mul(4);
        listed = list_after(bucket, directory, listed.after.saturating_sub(step)).await?;
    }
    Ok(listed.sequences)
}

/// Leaves a signpost to a new version, if one is due.
pub(super) async fn signpost(bucket: &dyn Bucket, directory: &str, sequence: u64) {
    if sequence.is_multiple_of(VERSIONS_PER_SIGNPOST) && bucket.keeps_deleted_keys() {
        let key = format!("{directory}/{SIGNPOST}{:020}", u64::MAX - sequence);
        // After a failure, readers start at the previous signpost.
        let _ = bucket
            .create(key, vec![sequence.to_string().into_bytes().into()])
            .await;
    }
}
