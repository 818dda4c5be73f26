//! Reads what a bucket says of its cluster: the owner, a catalog, the last checkpoint and the heads.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::{Timestamp, TopicId};
use highwater_client::driver::Runtime;
use highwater_meta::catalog::{Catalog, CatalogTopic};
use highwater_meta::image::is_internal;
use highwater_meta::internal_topics::OFFSETS;
use highwater_tiering::catalog_choice::{Choice, Listing, choose};
use highwater_tiering::chain::{Author, Version};
use highwater_tiering::checkpoint::{self, Checkpoint};
use highwater_tiering::format::{Prefix, unseal};
use highwater_tiering::{Bucket, TierError, catalog, owner};

use crate::error::{RestoreError, retried};
use crate::metadata::Metadata;
use crate::options::{Options, REQUESTS_AT_ONCE};
use crate::partition::{Partition, Role};

/// A topic of the catalog.
#[derive(Clone, Debug)]
pub(crate) struct SourceTopic {
    pub listed: CatalogTopic,
    /// The topic was not tiered yet at the moment of a copy.
    pub is_tiered_later: bool,
    /// Empty if the topic is not tiered.
    pub partitions: Vec<Partition>,
}

impl SourceTopic {
    /// The partition after its last one, if the topic is tiered.
    fn next_partition(&self) -> Option<Partition> {
        let prefix = Prefix {
            topic: TopicId(self.listed.id),
            number: self.listed.number?,
            partition: self.partitions.len() as u32,
        };
        let role = match self.listed.is_compacted {
            _ if is_internal(&self.listed.name) => Role::Offsets,
            true => Role::Compacted,
            false => Role::History,
        };
        Some(Partition::unread(prefix, role))
    }

    /// Partitions may have been added since the catalog was written.
    async fn find_added<R: Runtime>(&mut self, bucket: &dyn Bucket) -> Result<(), RestoreError> {
        while let Some(mut partition) = self.next_partition() {
            partition.read_head::<R>(bucket).await?;
            if partition.is_absent() {
                break;
            }
            self.partitions.push(partition);
            self.listed.partitions += 1;
        }
        Ok(())
    }
}

/// What a bucket has.
#[derive(Clone, Debug)]
pub struct Source {
    pub(crate) owner: Result<Author, TierError>,
    pub(crate) sealed_catalog: Version<catalog::Catalog>,
    /// Without its topics.
    pub(crate) catalog: Catalog,
    pub(crate) metadata: Metadata,
    /// The catalogs that would have counted instead.
    pub(crate) corrupt_catalogs: Vec<TierError>,
    pub(crate) checkpoint: Option<Checkpoint>,
    pub(crate) corrupt_checkpoint: Option<String>,
    /// By name.
    pub(crate) topics: Vec<SourceTopic>,
    /// `__consumer_offsets` as the catalog lists it, even if it is not among `topics`.
    pub(crate) offsets_topic: Option<CatalogTopic>,
}

/// The inner error says that the owner object is missing or corrupt.
pub(crate) async fn read_owner<R: Runtime>(
    bucket: &dyn Bucket,
) -> Result<Result<Author, TierError>, RestoreError> {
    retried::<R, _>(async || match owner::read(bucket).await {
        Err(error @ (TierError::NoOwner | TierError::Corrupt { .. })) => Ok(Err(error)),
        other => Ok(Ok(other?.author)),
    })
    .await
}

fn listings(sealed: &[u8]) -> Option<Vec<Listing<CatalogTopic>>> {
    let catalog = unseal::<Catalog>(sealed).ok().filter(Catalog::is_valid)?;
    Some(Vec::from_iter(catalog.topics.into_iter().map(|topic| {
        Listing {
            name: topic.name.clone(),
            id: topic.id,
            is_tiered: topic.number.is_some(),
            topic,
        }
    })))
}

fn check_names(choice: &Choice<CatalogTopic>, options: &Options) -> Result<(), RestoreError> {
    let is_tiered = |name: &String| choice.topics.get(name).is_some_and(|it| it.is_tiered);
    let Some(name) = options.topics.iter().find(|name| !is_tiered(name)) else {
        return Ok(());
    };
    let advice = match (choice.corrupt.first(), options.until) {
        (Some(error), _) => format!("; {error}"),
        (None, Some(_)) => {
            " at that time; choose a moment before it was deleted, or its tiered storage \
                            was turned off"
                .into()
        }
        (None, None) => String::new(),
    };
    Err(RestoreError::Other(format!(
        "the catalog has no tiered topic {name:?}{advice}"
    )))
}

impl Source {
    /// Reads these topics, or all of them.
    pub async fn read<R: Runtime>(
        bucket: &dyn Bucket,
        names: &[String],
        until: Option<Timestamp>,
    ) -> Result<Source, RestoreError> {
        let options = Options {
            topics: names.to_vec(),
            until,
            ..Options::default()
        };
        Source::read_for::<R>(bucket, &options).await
    }

    /// Reads what a restore with these options needs.
    pub async fn read_for<R: Runtime>(
        bucket: &dyn Bucket,
        options: &Options,
    ) -> Result<Source, RestoreError> {
        let mut source = Source::read_catalog::<R>(bucket, options).await?;

        // The heads are read after the checkpoint, so they have all that it names.
        let first_epoch = source.catalog.first_epoch;
        match retried::<R, _>(async || Ok(checkpoint::last(bucket, first_epoch).await?)).await {
            Err(error) if error.is_loss() => source.corrupt_checkpoint = Some(error.to_string()),
            other => source.checkpoint = other?,
        }

        let progress = &options.progress;
        let partitions = source.topics.iter_mut().flat_map(|it| &mut it.partitions);
        let read = async |partition: &mut Partition| partition.read_head::<R>(bucket).await;
        progress
            .each("reading heads", REQUESTS_AT_ONCE, partitions, read)
            .await?;
        let find = async |topic: &mut SourceTopic| topic.find_added::<R>(bucket).await;
        progress
            .each(
                "looking for added partitions",
                REQUESTS_AT_ONCE,
                &mut source.topics,
                find,
            )
            .await?;

        for partition in source.topics.iter_mut().flat_map(|it| &mut it.partitions) {
            partition.choose(source.checkpoint.as_ref(), options);
        }
        Ok(source)
    }

    /// A source without its checkpoint and heads.
    async fn read_catalog<R: Runtime>(
        bucket: &dyn Bucket,
        options: &Options,
    ) -> Result<Source, RestoreError> {
        let owner = read_owner::<R>(bucket).await?;
        let attempt = async || Ok(choose(bucket, &options.topics, options.until, listings).await?);
        let mut choice = retried::<R, _>(attempt).await?;
        let decode = |sealed: Version<catalog::Catalog>| {
            Some((unseal::<Catalog>(&sealed.body.0).ok()?, sealed))
        };
        let Some((mut catalog, sealed_catalog)) = choice.catalog.take().and_then(decode) else {
            return Err(RestoreError::Other(match choice.corrupt.first() {
                Some(error) => format!("no catalog of the bucket can be read: {error}"),
                None => {
                    "the bucket has no catalog, so no topic was tiered in it; check tier_url".into()
                }
            }));
        };
        check_names(&choice, options)?;

        let offsets_topic = catalog
            .topics
            .iter()
            .find(|it| it.name == OFFSETS.name)
            .cloned();
        let is_in_time = options
            .until
            .is_none_or(|it| sealed_catalog.author.at_ms <= it);
        let tiered = catalog
            .topics
            .drain(..)
            .filter(|it| is_in_time && it.number.is_some());
        let tiered = BTreeSet::from_iter(tiered.map(|it| it.id));
        let metadata = Metadata::of(&catalog);

        let mut topics = Vec::new();
        for Listing { topic: listed, .. } in choice.topics.into_values() {
            let mut topic = SourceTopic {
                is_tiered_later: !tiered.contains(&listed.id),
                listed,
                partitions: Vec::new(),
            };
            for _ in 0..topic.listed.partitions {
                topic.partitions.extend(topic.next_partition());
            }
            topics.push(topic);
        }
        Ok(Source {
            owner,
            sealed_catalog,
            catalog,
            metadata,
            corrupt_catalogs: choice.corrupt,
            checkpoint: None,
            corrupt_checkpoint: None,
            topics,
            offsets_topic,
        })
    }

    /// The topics that a restore creates.
    pub(crate) fn of_clients(&self) -> impl Iterator<Item = &SourceTopic> {
        self.topics.iter().filter(|topic| {
            !is_internal(&topic.listed.name) && !self.metadata.attached.contains(&topic.listed.id)
        })
    }

    /// The name of each topic, by its id in the former cluster.
    pub(crate) fn names(&self) -> BTreeMap<TopicId, &str> {
        let listed = self.topics.iter().map(|topic| &topic.listed);
        listed.map(|it| (TopicId(it.id), &it.name[..])).collect()
    }

    /// Every tiered partition, with its topic.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&SourceTopic, &Partition)> {
        let topics = self.topics.iter();
        topics.flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)))
    }

    /// When the owner last wrote one of the objects that were read.
    pub(crate) fn written_ms(&self) -> Timestamp {
        let heads = self
            .partitions()
            .map(|(_, partition)| &partition.head.author);
        let times = heads.chain(&self.owner).map(|author| author.at_ms);
        times.fold(self.sealed_catalog.author.at_ms, Timestamp::max)
    }

    /// Describes the topics with records that only the checkpoint knows. It needs a source with all topics.
    pub(crate) fn unlisted_topics(&self) -> Vec<String> {
        let listed = BTreeSet::from_iter(self.topics.iter().map(|it| it.listed.id));
        let newer = self
            .checkpoint
            .iter()
            .filter(|it| it.taken_ms > self.sealed_catalog.author.at_ms);
        newer
            .flat_map(|checkpoint| &checkpoint.topics)
            .filter(|(id, topic)| {
                !listed.contains(*id) && topic.partitions.iter().flatten().any(|cut| cut.end > 0)
            })
            .map(|(id, _)| {
                format!(
                    "the checkpoint has the topic with id {}, but its catalog is missing",
                    TopicId(*id)
                )
            })
            .collect()
    }
}
