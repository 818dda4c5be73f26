//! Chooses the catalog that describes a topic at a moment.
//!
//! The last catalog written by then says which topic had the name. If that topic was not tiered yet, the
//! first later catalog that lists it as tiered counts, because its earlier records were uploaded too.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::Timestamp;

use crate::bucket::{Bucket, TierError};
use crate::catalog::{CATALOG, Catalog};
use crate::chain::{Version, sequences};

/// What the choice needs to know of one topic in a catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing<T> {
    pub name: String,
    pub id: [u8; 16],
    pub is_tiered: bool,
    /// The caller's own description of the topic.
    pub topic: T,
}

/// The result of [`choose`].
#[derive(Clone, Debug)]
pub struct Choice<T> {
    /// The last readable catalog by the moment, or else the oldest one. `None` if there is none.
    pub catalog: Option<Version<Catalog>>,
    /// By name. It lacks a name that no catalog from the moment on lists.
    pub topics: BTreeMap<String, Listing<T>>,
    /// The corrupt catalogs that might have changed the choice.
    pub corrupt: Vec<TierError>,
}

/// Finds the topics with these names, or all if `names` is empty. No moment means the newest catalog.
/// `decode` gets the sealed bytes of a catalog, and returns `None` if they are corrupt.
pub async fn choose<T>(
    bucket: &dyn Bucket,
    names: &[String],
    moment_ms: Option<Timestamp>,
    decode: impl Fn(&[u8]) -> Option<Vec<Listing<T>>>,
) -> Result<Choice<T>, TierError> {
    let all = sequences(bucket, CATALOG).await?;
    let (earlier, later) = all.split_at(match moment_ms {
        Some(moment_ms) => count_written_by(bucket, &all, moment_ms).await?,
        None => all.len(),
    });
    let names = BTreeSet::from_iter(names);
    let mut choice = Choice {
        catalog: None,
        topics: BTreeMap::new(),
        corrupt: Vec::new(),
    };

    for &sequence in earlier.iter().rev() {
        choice.consider(read(bucket, sequence).await, &names, &decode)?;
        if choice.catalog.is_some() {
            break;
        }
    }
    for &sequence in later {
        let has_all = choice.catalog.is_some() && choice.topics.len() >= names.len();
        if has_all && choice.topics.values().all(|it| it.is_tiered) {
            break;
        }
        choice.consider(read(bucket, sequence).await, &names, &decode)?;
    }
    Ok(choice)
}

impl<T> Choice<T> {
    fn consider(
        &mut self,
        read: Result<Version<Catalog>, TierError>,
        names: &BTreeSet<&String>,
        decode: impl Fn(&[u8]) -> Option<Vec<Listing<T>>>,
    ) -> Result<(), TierError> {
        let decoded = read.and_then(|version| match decode(&version.body.0) {
            Some(listings) => Ok((version, listings)),
            None => Err(TierError::Corrupt {
                key: format!("{CATALOG}/{:020}", version.sequence),
                why: "it cannot be decoded",
            }),
        });
        let (version, listings) = match decoded {
            Err(error @ TierError::Corrupt { .. }) => {
                self.corrupt.push(error);
                return Ok(());
            }
            other => other?,
        };

        let takes_all = names.is_empty() && self.catalog.is_none();
        for listing in listings {
            let counts = match self.topics.get(&listing.name) {
                Some(known) => known.id == listing.id && !known.is_tiered && listing.is_tiered,
                None => takes_all || names.contains(&listing.name),
            };
            if counts {
                self.topics.insert(listing.name.clone(), listing);
            }
        }
        self.catalog.get_or_insert(version);
        Ok(())
    }
}

async fn read(bucket: &dyn Bucket, sequence: u64) -> Result<Version<Catalog>, TierError> {
    match Version::read(bucket, CATALOG, sequence).await {
        Err(TierError::Missing(key)) => Err(TierError::Unavailable(format!(
            "{key} was deleted while it was read"
        ))),
        other => other,
    }
}

/// A binary search. A corrupt catalog has the time of the readable one before it.
async fn count_written_by(
    bucket: &dyn Bucket,
    all: &[u64],
    moment_ms: Timestamp,
) -> Result<usize, TierError> {
    let (mut low, mut high) = (0, all.len());
    while low < high {
        let middle = low.midpoint(high);
        let mut written_ms = Timestamp::MIN;
        for &sequence in all[low..=middle].iter().rev() {
            match read(bucket, sequence).await {
                Err(TierError::Corrupt { .. }) => {}
                other => {
                    written_ms = other?.author.at_ms;
                    break;
                }
            }
        }
        if written_ms <= moment_ms {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::bucket::MemoryBucket;
    use crate::chain::Author;
    use crate::format::seal;

    /// The id of the topic "a" and its number, where 0 is not tiered. Catalog N is written at 10 * N.
    const CATALOGS: [&[u8]; 6] = [&[1, 0], &[1, 1], &[1, 0], &[], &[2, 0], &[2, 2]];

    fn chosen(moment_ms: Option<Timestamp>, corrupt: Option<u64>) -> (u8, usize) {
        let bucket = MemoryBucket::default();
        for (sequence, body) in (1..).zip(CATALOGS) {
            let mut bytes = seal(&Version {
                sequence,
                author: Author {
                    at_ms: 10 * sequence as i64,
                    ..Author::default()
                },
                body: Catalog(body.to_vec()),
            });
            bytes[5] ^= u8::from(corrupt == Some(sequence));
            let key = format!("{CATALOG}/{sequence:020}");
            bucket.0.borrow_mut().insert(key, bytes);
        }
        let decode = |bytes: &[u8]| {
            Some(Vec::from_iter(bytes.chunks(2).map(|pair| Listing {
                name: "a".into(),
                id: [pair[0]; 16],
                is_tiered: pair[1] > 0,
                topic: pair[1],
            })))
        };
        let choice = choose(&bucket, &["a".into()], moment_ms, decode)
            .now_or_never()
            .expect("memory does not wait")
            .expect("memory does not fail");
        (choice.topics["a"].topic, choice.corrupt.len())
    }

    #[test]
    fn a_name_means_the_topic_that_had_it_at_the_moment() {
        for (moment_ms, number) in [(0, 1), (19, 1), (29, 1), (30, 0), (45, 2), (99, 2)] {
            assert_eq!(chosen(Some(moment_ms), None), (number, 0), "at {moment_ms}");
        }
    }

    #[test]
    fn a_corrupt_catalog_is_reported_only_where_it_matters() {
        assert_eq!(chosen(None, Some(6)), (0, 1));
        assert_eq!(chosen(Some(25), Some(3)), (1, 1));
        assert_eq!(chosen(Some(25), Some(4)), (1, 0));
    }
}
