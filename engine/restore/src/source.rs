//! The catalog and the heads of a bucket, and the change of its owner.

use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_base::{Timestamp, TopicId};
use highwater_client::driver::Runtime;
use highwater_meta::catalog::{Catalog, CatalogTopic};
use highwater_tiering::catalog::{self, CATALOG};
use highwater_tiering::chain::{Author, Body, Version, sequences};
use highwater_tiering::format::{Prefix, unseal};
use highwater_tiering::head::{self, Head};
use highwater_tiering::owner::{OWNER, Tenure};
use highwater_tiering::{Bucket, TierError};

use crate::error::{RestoreError, retried};

/// Partitions that are worked on at once.
pub(crate) const PARTITIONS_AT_ONCE: usize = 16;

/// A topic of the catalog.
#[derive(Clone, Debug)]
pub struct SourceTopic {
    pub listed: CatalogTopic,
    until: Option<Timestamp>,
    /// By partition. Empty if the topic is not tiered.
    pub heads: Vec<Result<Version<Head>, TierError>>,
}

impl SourceTopic {
    pub fn prefix(&self, partition: usize) -> Prefix {
        Prefix {
            topic: TopicId(self.listed.id),
            number: self.listed.number.unwrap_or(0),
            partition: partition as u32,
        }
    }

    /// The records of a partition.
    pub fn span(&self, partition: usize) -> Result<highwater_tiering::head::Span, TierError> {
        self.heads
            .get(partition)
            .map_or(Ok(Default::default()), |it| {
                Ok(it.clone()?.body.as_of(self.until.unwrap_or(Timestamp::MAX)))
            })
    }

    async fn read<R: Runtime>(
        bucket: &dyn Bucket,
        listed: CatalogTopic,
        until: Option<Timestamp>,
    ) -> Result<SourceTopic, RestoreError> {
        let mut topic = SourceTopic {
            listed,
            until,
            heads: Vec::new(),
        };
        let read = |prefix| {
            retried::<R, _>(async move || match head::read(bucket, prefix).await {
                Err(error) if !error.is_loss() => Err(error.into()),
                other => Ok(other),
            })
        };
        if topic.listed.number.is_some() {
            topic.heads = stream::iter(0..topic.listed.partitions as usize)
                .map(|it| read(topic.prefix(it)))
                .buffered(PARTITIONS_AT_ONCE)
                .try_collect()
                .await?;
            // Partitions may have been added since the catalog was written.
            while let Ok(head) = read(topic.prefix(topic.heads.len())).await?
                && head.sequence > 0
            {
                topic.heads.push(Ok(head));
                topic.listed.partitions += 1;
            }
        }
        Ok(topic)
    }
}

/// What a bucket has.
#[derive(Clone, Debug)]
pub struct Source {
    /// Without its topics.
    pub catalog: Catalog,
    pub topics: Vec<SourceTopic>,
}

/// The last catalog that was written by a time, or else the oldest one.
async fn catalog_at(
    bucket: &dyn Bucket,
    until: Option<Timestamp>,
) -> Result<Catalog, RestoreError> {
    let mut found = None;
    for sequence in sequences(bucket, CATALOG).await?.into_iter().rev() {
        let it = found.insert(Version::<catalog::Catalog>::read(bucket, CATALOG, sequence).await?);
        if until.is_none_or(|until| it.author.at_ms <= until) {
            break;
        }
    }
    let found = found.ok_or(RestoreError::Other(
        "the bucket has no catalog, so no topic was tiered in it; check tier_url".into(),
    ))?;
    Ok(unseal(&found.body.0).or(Err(TierError::Corrupt {
        key: CATALOG.into(),
        why: "it cannot be decoded",
    }))?)
}

/// Repeats the newest version of a chain under a new owner, unless that has it already.
async fn adopt<R: Runtime, T: Body>(
    bucket: &dyn Bucket,
    directory: &str,
    author: Author,
    change: impl Fn(&mut T),
) -> Result<Version<T>, RestoreError> {
    retried::<R, _>(async || {
        let known = Version::<T>::latest(bucket, directory).await?;
        if known.author.owner == author.owner {
            return Ok(known);
        }
        let mut body = known.body.clone();
        change(&mut body);
        Ok(known.commit(bucket, directory, author, body).await?)
    })
    .await
}

impl Source {
    /// Reads these topics, or all of them.
    pub async fn read<R: Runtime>(
        bucket: &dyn Bucket,
        names: &[String],
        until: Option<Timestamp>,
    ) -> Result<Source, RestoreError> {
        let mut catalog = retried::<R, _>(async || catalog_at(bucket, until).await).await?;
        if let Some(name) = names.iter().find(|name| {
            !catalog
                .topics
                .iter()
                .any(|it| it.name == **name && it.number.is_some())
        }) {
            return Err(RestoreError::Other(format!(
                "the catalog has no tiered topic {name:?}{}",
                until.map_or("", |_| " at that time")
            )));
        }
        let wanted = catalog
            .topics
            .drain(..)
            .filter(|it| names.is_empty() || names.contains(&it.name));
        let topics = stream::iter(wanted)
            .map(|it| SourceTopic::read::<R>(bucket, it, until))
            .buffered(4)
            .try_collect()
            .await?;
        Ok(Source { catalog, topics })
    }

    /// Fences the former cluster, and returns what it has written until then.
    pub(crate) async fn take_over<R: Runtime>(
        bucket: &dyn Bucket,
        author: Author,
    ) -> Result<Source, RestoreError> {
        adopt::<R, Tenure>(bucket, OWNER, author, |it| it.renewals = 0).await?;
        adopt::<R, catalog::Catalog>(bucket, CATALOG, author, |_| {}).await?;
        let mut source = Source::read::<R>(bucket, &[], None).await?;
        for topic in &mut source.topics {
            // The import of a compacted log makes other batches, so its leader uploads it anew.
            let restart = |head: &mut Head| {
                if topic.listed.is_compacted {
                    let copy = head.complete().clone();
                    (head.span, head.last, head.complete_at) = (Default::default(), None, copy.end);
                    head.previous = Some(copy);
                }
            };
            let heads = stream::iter(0..topic.heads.len()).map(async |it| {
                topic.span(it)?;
                adopt::<R, Head>(bucket, &topic.prefix(it).heads(), author, restart)
                    .await
                    .map(Ok)
            });
            topic.heads = heads.buffered(PARTITIONS_AT_ONCE).try_collect().await?;
        }
        Ok(source)
    }
}
