//! The order of a restore: the checks, the fence, mirrors, topics, offsets, users and ACLs, and the
//! settings of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_base::TopicId;
use highwater_base::mutants::mutant;
use highwater_client::calls::{OffsetSpec, Target};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::catalog::batches_of;
use highwater_meta::change::RestoreStep;
use highwater_meta::image::is_internal;
use highwater_meta::image::tiers::{Retired, TierRecord};
use highwater_meta::record::MetadataRecord;
use highwater_security::authorizer::MODE_KEY;
use highwater_tiering::Bucket;

use crate::calls::{Step, set_for_all_brokers};
use crate::checks::{Checked, Context, check};
use crate::error::{RestoreError, retried};
use crate::import::import;
use crate::offsets::{GroupOffsets, Groups, Spans, commit_all};
use crate::options::{Options, READERS_AT_ONCE};
use crate::partition::Partition;
use crate::report::{Report, plan};
use crate::source::{Source, SourceTopic};
use crate::topics::describe;

/// The restore fails when no further partition of a topic has become available for this long, plus the
/// time in which a slow bucket lets the nodes open all others first.
const STALL_MS: u64 = 60_000;
const STALL_MS_PER_PARTITION: u64 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Checks and restores `source`, which was read with the same options.
pub async fn restore<R: Runtime>(
    client: &Client<R>,
    bucket: &dyn Bucket,
    source: Source,
    options: &Options,
) -> Result<Report, RestoreError> {
    let checked = check(Some(client), bucket, source, options).await?;
    checked.restore(client, bucket, options).await
}

impl Checked {
    /// Restores, unless a check has failed. The arguments are those of [`check`].
    pub async fn restore<R: Runtime>(
        self,
        client: &Client<R>,
        bucket: &dyn Bucket,
        options: &Options,
    ) -> Result<Report, RestoreError> {
        let Checked {
            mut report,
            mut source,
            destination,
            topic_groups,
        } = self;
        let cx = Context {
            client,
            bucket,
            options,
        };
        report.verdict(options)?;

        if options.until.is_none() {
            let unlisted = source.unlisted_topics();
            source = cx.take_over(&source, &destination).await?;

            // The fence has replaced what was corrupt, so only the checks know of all losses.
            let fenced = plan(&source, options)?;
            let late = fenced.losses.into_iter().filter(|_| options.accepts_loss);
            report = Report {
                losses: Vec::from_iter(BTreeSet::from_iter(late.chain(report.losses))),
                written_ms: report.written_ms,
                unchecked: report.unchecked,
                warnings: [unlisted, fenced.warnings].concat(),
                ..fenced
            };

            // Mirrors precede their topics, so that a copy is never writable.
            if !mutant("O48") {
                let partitions = source.partitions().map(|(_, partition)| partition);
                cx.send(&source.metadata.mirror_records(partitions)).await?;
            }
        }

        cx.restore_topics(&source).await?;
        if options.topics.is_empty() {
            cx.restore_cluster(&source, &mut report).await?;
        } else if !mutant("O79") {
            // The checks have counted the groups that they have found.
            report.groups = 0;
            cx.commit_groups(&topic_groups, &report.spans(), &mut report)
                .await?;
        }
        Ok(report)
    }
}

impl<R: Runtime> Context<'_, R> {
    pub async fn step(&self, step: RestoreStep) -> Result<TopicId, RestoreError> {
        let call = Step(step);
        retried::<R, _>(async || Ok(self.client.call(Target::Controller, &call).await?)).await
    }

    async fn send(&self, records: &[MetadataRecord]) -> Result<(), RestoreError> {
        for batch in batches_of(records) {
            self.step(RestoreStep::Records(batch)).await?;
        }
        Ok(())
    }

    fn name_of(&self, topic: &SourceTopic) -> String {
        format!("{}{}", self.options.prefix, topic.listed.name)
    }

    async fn restore_topics(&self, source: &Source) -> Result<(), RestoreError> {
        let (progress, now_ms) = (&self.options.progress, self.client.now().wall_ms);
        let create = async |topic: &SourceTopic| {
            let wanted = describe(topic, source, self.options, now_ms);
            Ok(!self
                .step(RestoreStep::Topic(Box::new(wanted)))
                .await?
                .is_zero())
        };
        // The controller makes one change at a time.
        let imports = progress
            .each("creating topics", 1, source.of_clients(), create)
            .await?;
        retried::<R, _>(async || Ok(self.client.refresh(None).await?)).await?;

        let total = source
            .of_clients()
            .map(|it| it.listed.partitions as usize)
            .sum();
        let (mut done, mut copies, mut importing) = (0, Vec::new(), Vec::new());
        for (topic, imports) in source.of_clients().zip(imports) {
            if topic.is_copied_by_leaders() {
                self.await_holds(topic).await?;
                done += topic.partitions.len();
                continue;
            }

            // A leader knows the start of a tiered partition only once it has read the head.
            let spec = if imports {
                OffsetSpec::End
            } else {
                OffsetSpec::Beginning
            };
            let offsets = self.await_offsets(topic, spec, done, total).await?;
            done += offsets.len();
            if imports {
                importing.push(self.name_of(topic));
                copies.extend(
                    topic
                        .partitions
                        .iter()
                        .zip(offsets)
                        .map(|(it, end)| (topic, it, end)),
                );
            }
        }

        let copy = async |(topic, partition, end): (&SourceTopic, &Partition, i64)| {
            let selection = partition.selection.as_ref().expect("it was examined");
            let chunks = partition.chunks(self.bucket, end..selection.end());
            let index = partition.prefix.partition as i32;
            import(
                self.client,
                (&self.name_of(topic), index),
                chunks,
                end,
                selection,
            )
            .await
        };
        progress
            .each("copying partitions", READERS_AT_ONCE, copies, copy)
            .await?;
        let open = async |name| self.step(RestoreStep::Imported(name)).await;
        progress
            .each("opening topics", 1, importing, open)
            .await
            .map(drop)
    }

    /// Waits until each partition's leader returns an offset. `done` of `total` partitions precede these.
    async fn await_offsets(
        &self,
        topic: &SourceTopic,
        spec: OffsetSpec,
        done: usize,
        total: usize,
    ) -> Result<Vec<i64>, RestoreError> {
        let (name, stall_ms) = (
            self.name_of(topic),
            STALL_MS + STALL_MS_PER_PARTITION * total as u64,
        );
        let mut deadline_ns = self.client.now().plus_ms(stall_ms);
        let mut offsets = BTreeMap::new();
        loop {
            let mut failure = None;
            let list = async || Ok(self.client.list_offsets(&name, spec).await?);
            for (partition, result) in retried::<R, _>(list).await? {
                match result {
                    _ if offsets.contains_key(&partition) => {}
                    Ok(offset) => {
                        offsets.insert(partition, offset.unwrap_or(0));
                        deadline_ns = self.client.now().plus_ms(stall_ms);
                    }
                    Err(error) => failure = Some(error),
                }
            }
            self.options
                .progress
                .report("waiting for leaders", done + offsets.len(), total);

            let Some(error) = failure else {
                return Ok(offsets.into_values().collect());
            };
            if self.client.now().reached(deadline_ns) {
                return Err(RestoreError::Other(format!(
                    "{error}; see `highwater topic describe {name}`, and then repeat the restore"
                )));
            }
            R::sleep(POLL_INTERVAL).await;
            retried::<R, _>(async || Ok(self.client.refresh(Some(vec![name.clone()])).await?))
                .await?;
        }
    }

    async fn restore_cluster(
        &self,
        source: &Source,
        report: &mut Report,
    ) -> Result<(), RestoreError> {
        for topic in &source.topics {
            if is_internal(&topic.listed.name) && !topic.partitions.is_empty() {
                self.restore_groups(topic, source, report).await?;
            }
        }
        self.send(&source.metadata.records).await?;

        // ACLs are enforced last, because they might deny the other steps.
        let (mode, others) = source
            .catalog
            .settings
            .iter()
            .partition(|(key, _)| key == MODE_KEY);
        self.configure(others, report).await;
        if self.options.until.is_none() {
            self.step(RestoreStep::Finish).await?;
        }
        self.configure(mode, report).await;
        Ok(())
    }

    async fn restore_groups(
        &self,
        topic: &SourceTopic,
        source: &Source,
        report: &mut Report,
    ) -> Result<(), RestoreError> {
        let (names, spans) = (source.names(), report.spans());
        let progress = &self.options.progress;
        for (done, partition) in topic.partitions.iter().enumerate() {
            progress.report("restoring offsets", done, topic.partitions.len());
            let selection = partition.selection.as_ref().expect("it was examined");
            let chunks = partition.chunks(self.bucket, 0..i64::MAX);
            let groups = Groups::read::<R>(chunks, &names, selection).await?;

            if let Some(loss) = groups.undecodable() {
                self.accept(loss, "use the command of a newer release", report)?;
            }
            self.commit_groups(&groups.within(&spans), &spans, report)
                .await?;
        }
        progress.report(
            "restoring offsets",
            topic.partitions.len(),
            topic.partitions.len(),
        );

        // The new cluster has a topic of its own. One that does not own the bucket ignores this.
        let retired = TierRecord::Retired(Retired {
            topic_id: topic.listed.id,
            number: 0,
            partitions: topic.listed.partitions,
            is_deleted: true,
            due_ms: None,
        });
        self.send(&[retired.into()]).await
    }

    async fn commit_groups(
        &self,
        groups: &[GroupOffsets],
        spans: &Spans,
        report: &mut Report,
    ) -> Result<(), RestoreError> {
        for (group, result) in groups
            .iter()
            .zip(commit_all(self.client, groups, spans).await?)
        {
            match result {
                Ok(()) => report.groups += 1,
                Err(error) => {
                    let loss = format!("the offsets of group {:?}: {error}", group.id);
                    self.accept(loss, "stop its members and repeat the restore", report)?;
                }
            }
        }
        Ok(())
    }

    /// Goes on after a loss that the checks have not found only if the operator accepts losses.
    fn accept(&self, loss: String, remedy: &str, report: &mut Report) -> Result<(), RestoreError> {
        if !self.options.accepts_loss {
            return Err(RestoreError::Other(format!(
                "cannot restore {loss}; {remedy}, or pass --accept-loss"
            )));
        }
        report.losses.push(loss);
        Ok(())
    }

    async fn configure(&self, settings: Vec<&(String, String)>, report: &mut Report) {
        for (name, value) in settings {
            let call = set_for_all_brokers(name, value, false);
            let attempt = async || Ok(self.client.call(Target::Controller, &call).await?);
            if let Err(error) = retried::<R, _>(attempt).await {
                report.lacks_settings = true;
                report.warnings.push(format!(
                    "the setting {name}={value} was not restored: {error}"
                ));
            }
        }
    }
}
