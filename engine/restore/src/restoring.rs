//! The order of a restore: the owner, topics, offsets, users and ACLs, and the settings of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_base::mutants::mutant;
use highwater_base::{Timestamp, TopicId};
use highwater_client::calls::{
    AlterConfig, AlterConfigs, ConfigOperation, ConfigResource, OffsetSpec, Target,
};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_meta::catalog::{Catalog, CatalogTopic};
use highwater_meta::change::{NewTopic, RestoreStep, RestoredTopic};
use highwater_meta::image::is_internal;
use highwater_meta::image::tiers::{ENABLE, Restored, Retired, TierRecord};
use highwater_meta::record::encode_batch;
use highwater_security::authorizer::MODE_KEY;
use highwater_tiering::chain::Author;
use highwater_tiering::{Bucket, TierError};

use crate::calls::Step;
use crate::error::{RestoreError, retried};
use crate::import::import;
use crate::offsets::Groups;
use crate::records::Chunks;
use crate::source::{PARTITIONS_AT_ONCE, Source, SourceTopic};

/// More leader epochs and tier numbers than the lost cluster can have used after its last write.
const JUMP: u32 = 1 << 20;

/// What to restore. Only `replication_factor` counts without `until`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Copy the records up to this time, instead of taking the bucket over.
    pub until: Option<Timestamp>,
    /// Leave out the chunks before this time, except in compacted topics.
    pub since: Option<Timestamp>,
    /// Only these topics, without offsets, users or the cluster's settings.
    pub topics: Vec<String>,
    /// For the names of those topics.
    pub prefix: String,
    pub replication_factor: Option<i32>,
}

/// Where a partition ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredPartition {
    pub topic: String,
    pub partition: i32,
    pub start: i64,
    pub end: i64,
    pub last_timestamp: Option<Timestamp>,
}

/// What a restore has done, or would do.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub partitions: Vec<RestoredPartition>,
    /// These topics were not tiered, so they are empty.
    pub empty_topics: Vec<String>,
    pub groups: usize,
    pub warnings: Vec<String>,
}

fn of_clients(source: &Source) -> impl Iterator<Item = &SourceTopic> {
    source
        .topics
        .iter()
        .filter(|it| !is_internal(&it.listed.name))
}

fn partitions_of(topic: &SourceTopic, prefix: &str) -> Result<Vec<RestoredPartition>, TierError> {
    (0..topic.listed.partitions as usize)
        .map(|at| {
            let span = topic.span(at)?;
            Ok(RestoredPartition {
                topic: format!("{prefix}{}", topic.listed.name),
                partition: at as i32,
                start: span.start,
                end: span.end,
                last_timestamp: span
                    .extents
                    .last()
                    .map(|it| it.max_timestamp)
                    .filter(|it| *it >= 0),
            })
        })
        .collect()
}

/// What the bucket has of each partition.
pub fn plan(source: &Source, options: &Options) -> Result<Report, RestoreError> {
    let mut report = Report::default();
    for topic in of_clients(source) {
        report
            .partitions
            .extend(partitions_of(topic, &options.prefix)?);
        report
            .empty_topics
            .extend(topic.heads.is_empty().then(|| topic.listed.name.clone()));
    }
    Ok(report)
}

struct Restoring<'a, R: Runtime> {
    client: &'a Client<R>,
    bucket: &'a dyn Bucket,
    options: &'a Options,
}

/// Restores `source`, which was read with the same options.
pub async fn restore<R: Runtime>(
    client: &Client<R>,
    bucket: &dyn Bucket,
    mut source: Source,
    options: &Options,
) -> Result<Report, RestoreError> {
    let it = Restoring {
        client,
        bucket,
        options,
    };
    it.check_target(&source).await?;
    if options.until.is_none() {
        source = it.take_over(&source).await?;
    }
    let mut report = Report {
        partitions: Vec::new(),
        ..plan(&source, options)?
    };
    for topic in of_clients(&source) {
        report
            .partitions
            .extend(it.topic(topic, &source.catalog).await?);
    }
    if !options.topics.is_empty() {
        return Ok(report);
    }
    for topic in source
        .topics
        .iter()
        .filter(|it| is_internal(&it.listed.name) && !it.heads.is_empty())
    {
        report.groups += it.offsets(topic, &source, &report.partitions).await?;
    }
    for batch in &source.catalog.batches {
        it.step(RestoreStep::Records(batch.clone())).await?;
    }
    let (mode, others) = source
        .catalog
        .settings
        .iter()
        .partition(|(key, _)| key == MODE_KEY);
    it.configure(others, &mut report).await;
    if options.until.is_none() {
        it.step(RestoreStep::Finish).await?;
    }
    it.configure(mode, &mut report).await;
    Ok(report)
}

impl<R: Runtime> Restoring<'_, R> {
    async fn step(&self, step: RestoreStep) -> Result<TopicId, RestoreError> {
        let call = Step(step);
        retried::<R, _>(async || Ok(self.client.call(Target::Controller, &call).await?)).await
    }

    /// Finds what would stop the restore after it has fenced the former cluster.
    async fn check_target(&self, source: &Source) -> Result<(), RestoreError> {
        source
            .topics
            .iter()
            .try_for_each(|it| partitions_of(it, "").map(drop))?;
        retried::<R, _>(async || Ok(self.client.refresh(None).await?)).await?;
        let factor = of_clients(source)
            .map(|it| {
                self.options
                    .replication_factor
                    .unwrap_or(it.listed.replication_factor)
            })
            .fold(0, i32::max);
        self.client.with_metadata(|known| {
            let brokers = known.brokers().count();
            let names = BTreeSet::from_iter(source.topics.iter().map(|it| &it.listed.name));
            Err(RestoreError::Other(if factor as usize > brokers {
                format!(
                    "a topic has {factor} replicas, but this cluster has {brokers} nodes; \
                     add nodes, or pass --replication-factor"
                )
            } else if let Some(other) = known.topics().find(|it| {
                self.options.topics.is_empty() && !it.is_internal && !names.contains(&it.name)
            }) {
                format!(
                    "this cluster has the topic {}; restore into an empty one, \
                     or use --until and --topic",
                    other.name
                )
            } else {
                return Ok(());
            }))
        })
    }

    async fn take_over(&self, source: &Source) -> Result<Source, RestoreError> {
        let catalog = &source.catalog;
        let epochs = source
            .topics
            .iter()
            .flat_map(|it| &it.heads)
            .flatten()
            .map(|it| it.author.epoch);
        let owner = self
            .step(RestoreStep::Begin {
                next_producer_id: if mutant("O11") {
                    1
                } else {
                    catalog.next_producer_id
                },
                last_number: catalog.last_number.saturating_add(JUMP),
                first_epoch: if mutant("O10") {
                    0
                } else {
                    epochs
                        .fold(catalog.first_epoch, u32::max)
                        .saturating_add(JUMP)
                },
            })
            .await?;
        Source::take_over::<R>(
            self.bucket,
            Author {
                owner: owner.0,
                epoch: 0,
                at_ms: self.client.now().wall_ms,
            },
        )
        .await
    }

    fn chunks(
        &self,
        topic: &SourceTopic,
        partition: usize,
        from: i64,
    ) -> Result<Chunks<'_>, TierError> {
        let span = topic.span(partition)?;
        Ok(Chunks::new(
            self.bucket,
            topic.prefix(partition),
            &span.extents,
            from.max(span.start),
        ))
    }

    async fn list_offsets(&self, topic: &str, spec: OffsetSpec) -> Result<Vec<i64>, RestoreError> {
        retried::<R, _>(async || {
            self.client
                .list_offsets(topic, spec)
                .await?
                .into_values()
                .map(|it| Ok(it?.unwrap_or(0)))
                .collect()
        })
        .await
    }

    fn describe(
        &self,
        listed: &CatalogTopic,
        catalog: &Catalog,
        restored: Restored,
    ) -> RestoredTopic {
        let is_copy = self.options.until.is_some();
        let mut configs = listed.overrides.clone();
        configs.extend(is_copy.then(|| (ENABLE.to_owned(), "false".to_owned())));
        let mut defaults = catalog.topic_defaults.clone();
        // In the source, this default did not apply to a tiered topic.
        for (_, policy) in defaults
            .iter_mut()
            .filter(|(_, value)| value.contains("compact") && !listed.is_compacted)
        {
            *policy = if policy.contains("delete") {
                "delete"
            } else {
                ""
            }
            .to_owned();
        }
        RestoredTopic {
            topic: NewTopic {
                name: format!("{}{}", self.options.prefix, listed.name),
                partitions: listed.partitions as i32,
                replication_factor: self
                    .options
                    .replication_factor
                    .unwrap_or(listed.replication_factor),
                assignments: Vec::new(),
                configs: configs
                    .into_iter()
                    .map(|(key, value)| (key, Some(value)))
                    .collect(),
            },
            id: (!is_copy).then_some(listed.id),
            number: listed.number.filter(|_| !is_copy),
            defaults,
            restored,
        }
    }

    async fn topic(
        &self,
        topic: &SourceTopic,
        catalog: &Catalog,
    ) -> Result<Vec<RestoredPartition>, RestoreError> {
        let Options { until, since, .. } = *self.options;
        let mut rows = partitions_of(topic, &self.options.prefix)?;
        if let Some(since) = since.filter(|_| !topic.listed.is_compacted) {
            for (at, row) in rows.iter_mut().enumerate() {
                row.start = self
                    .chunks(topic, at, 0)?
                    .next::<R>(since)
                    .await
                    .map_or(row.end, |(offsets, _)| offsets.start);
            }
        }
        let imports = !topic.heads.is_empty() && (until.is_some() || topic.listed.is_compacted);
        let wanted = self.describe(
            &topic.listed,
            catalog,
            Restored {
                source: format!("{} {since:?} {until:?}", TopicId(topic.listed.id)),
                starts: rows
                    .iter()
                    .map(|it| if imports { it.start } else { it.end })
                    .collect(),
                imports,
            },
        );
        let name = &wanted.topic.name.clone();
        if !self
            .step(RestoreStep::Topic(Box::new(wanted)))
            .await?
            .is_zero()
        {
            self.import(topic, name).await?;
            self.step(RestoreStep::Imported(name.clone())).await?;
        }
        if imports {
            for (row, end) in rows
                .iter_mut()
                .zip(self.list_offsets(name, OffsetSpec::End).await?)
            {
                row.end = end;
                row.last_timestamp = self
                    .client
                    .record_timestamp(name, row.partition, end - 1)
                    .await
                    .unwrap_or(None);
            }
        } else if let Err(error) = self.list_offsets(name, OffsetSpec::Beginning).await {
            return Err(RestoreError::Other(format!(
                "the nodes cannot read {name} from their bucket; do they have the same tier_url? {error}"
            )));
        }
        Ok(rows)
    }

    async fn import(&self, topic: &SourceTopic, name: &str) -> Result<(), RestoreError> {
        let ends = self
            .list_offsets(name, OffsetSpec::End)
            .await?
            .into_iter()
            .enumerate();
        let copies = stream::iter(ends).map(async |(at, end)| {
            import(
                self.client,
                (name, at as i32),
                self.chunks(topic, at, end)?,
                end,
                self.options.until.unwrap_or(Timestamp::MAX),
            )
            .await
        });
        copies
            .buffered(PARTITIONS_AT_ONCE)
            .try_collect::<()>()
            .await
    }

    async fn offsets(
        &self,
        topic: &SourceTopic,
        source: &Source,
        restored: &[RestoredPartition],
    ) -> Result<usize, RestoreError> {
        let names = BTreeMap::from_iter(
            source
                .topics
                .iter()
                .map(|it| (TopicId(it.listed.id), &it.listed.name[..])),
        );
        let ends = BTreeMap::from_iter(
            restored
                .iter()
                .map(|it| (TopicPartition::new(&it.topic, it.partition), it.end)),
        );
        let mut count = 0;
        for partition in 0..topic.heads.len() {
            let groups = Groups::read::<R>(
                self.chunks(topic, partition, 0)?,
                &names,
                self.options.until.unwrap_or(Timestamp::MAX),
            )
            .await?;
            count += groups.commit(self.client, &ends).await?;
        }
        // The new cluster has a topic of its own. One that does not own the bucket ignores this.
        let retired = TierRecord::Retired(Retired {
            topic_id: topic.listed.id,
            number: 0,
            partitions: topic.listed.partitions,
            is_deleted: true,
            due_ms: None,
        });
        self.step(RestoreStep::Records(encode_batch(&[retired.into()], 0)))
            .await?;
        Ok(count)
    }

    async fn configure(&self, settings: Vec<&(String, String)>, report: &mut Report) {
        for (name, value) in settings {
            let call = AlterConfigs {
                resource: ConfigResource::AllBrokers,
                changes: vec![AlterConfig {
                    name: name.clone(),
                    operation: ConfigOperation::Set(value.clone()),
                }],
                validate_only: false,
            };
            if let Err(error) =
                retried::<R, _>(async || Ok(self.client.call(Target::Controller, &call).await?))
                    .await
            {
                report.warnings.push(format!(
                    "the setting {name}={value} was not restored: {error}"
                ));
            }
        }
    }
}
