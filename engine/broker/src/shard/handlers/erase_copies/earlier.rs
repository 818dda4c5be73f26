//! Finds the objects of deleted topics that had a name. The metadata has only their ids, so the names come
//! from the bucket's catalogs.

use std::collections::BTreeMap;

use highwater_base::{Timestamp, TopicId};
use highwater_meta::Image;
use highwater_meta::catalog::Catalog;
use highwater_meta::image::tiers::Retired;
use highwater_tiering::catalog::{self, CATALOG};
use highwater_tiering::chain::{Version, sequences};
use highwater_tiering::format::{Prefix, unseal};
use highwater_tiering::{Bucket, TierError};

use crate::base::erasure::{COPIES_MAX, FoundCopy, Place};

/// The deleted topics that have objects in the bucket.
pub(super) struct Deleted {
    retired: Vec<Retired>,
    now_ms: Timestamp,
    is_owner: bool,
}

impl Deleted {
    /// `None` if there are none.
    pub fn of(image: &Image, now_ms: Timestamp) -> Option<Deleted> {
        // Number 0 is that of group offsets.
        let retired = image.retired_of_deleted().filter(|it| it.number > 0);
        let deleted = Deleted {
            retired: retired.copied().collect(),
            now_ms,
            is_owner: image.tiers.writer().is_some(),
        };
        (!deleted.retired.is_empty()).then_some(deleted)
    }

    /// A copy for each topic that had the name, or may have had it.
    pub async fn named(&self, bucket: &dyn Bucket, name: &str) -> Vec<FoundCopy> {
        self.search(bucket, name).await.unwrap_or_else(|error| {
            let detail = format!("its deleted topics are unknown: {error}");
            vec![FoundCopy::new(Place::Bucket, None, detail)]
        })
    }

    async fn search(&self, bucket: &dyn Bucket, name: &str) -> Result<Vec<FoundCopy>, TierError> {
        let names = self.read_names(bucket).await?;
        let mut copies = Vec::new();
        for retired in &self.retired {
            let id = TopicId(retired.topic_id);
            let topic = match &names[&retired.topic_id] {
                Some(known) if known == name => format!("an earlier topic {name} ({id})"),
                None if has_objects(bucket, retired).await? => {
                    format!("a deleted topic of unknown name ({id})")
                }
                Some(_) | None => continue,
            };

            // The client waits for a purge that is under way.
            copies.push(if self.is_owner && retired.is_due(self.now_ms) {
                FoundCopy::new(Place::Bucket, None, format!("{topic} is not deleted yet"))
            } else {
                let detail =
                    format!("{topic} is in the bucket; run `highwater tier purge --deleted`");
                FoundCopy::new(Place::EarlierTopic, None, detail)
            });
            if copies.len() == COPIES_MAX {
                break;
            }
        }
        Ok(copies)
    }

    /// Reads the catalogs from the newest one back, until each topic has its name.
    async fn read_names(
        &self,
        bucket: &dyn Bucket,
    ) -> Result<BTreeMap<[u8; 16], Option<String>>, TierError> {
        let mut names: BTreeMap<_, _> = self.retired.iter().map(|it| (it.topic_id, None)).collect();
        for sequence in sequences(bucket, CATALOG).await?.into_iter().rev() {
            // A topic that only an unreadable catalog lists is reported without its name.
            let version = match Version::<catalog::Catalog>::read(bucket, CATALOG, sequence).await {
                Err(error) if error.is_unreadable() => continue,
                other => other?,
            };
            let Ok(catalog) = unseal::<Catalog>(&version.body.0) else {
                continue;
            };

            for topic in catalog.topics {
                names
                    .entry(topic.id)
                    .and_modify(|name| *name = Some(topic.name));
            }
            if names.values().all(Option::is_some) {
                break;
            }
        }
        Ok(names)
    }
}

/// A topic that was deleted before any catalog listed it has uploaded nothing.
async fn has_objects(bucket: &dyn Bucket, retired: &Retired) -> Result<bool, TierError> {
    for partition in 0..retired.partitions {
        let prefix = Prefix {
            topic: TopicId(retired.topic_id),
            number: retired.number,
            partition,
        };
        if !bucket.list(&prefix.objects()).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}
