//! Finds whatever would stop a restore, without changing the bucket or the cluster.

use std::collections::BTreeSet;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};
use highwater_client::ClientError;
use highwater_client::calls::{
    BucketState, InspectBucket, ListOffsets, ListStableOffsets, OffsetSpec, Target,
};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::change::{NewTopic, RestoredTopic};
use highwater_meta::internal_topics::OFFSETS;
use highwater_tiering::{Bucket, TierError};

use crate::calls::{Destination, InspectRestore, ValidateTopics, set_for_all_brokers};
use crate::error::{RestoreError, retried};
use crate::offsets::GroupOffsets;
use crate::options::{Options, READERS_AT_ONCE};
use crate::partition::{Partition, Role};
use crate::report::{NOT_UPLOADED, Report, plan};
use crate::source::{Source, SourceTopic, read_owner};
use crate::topics::{describe, lifted_limits};

/// A restore whose checks have run. Its report says whether they have passed.
#[derive(Debug)]
pub struct Checked {
    pub report: Report,
    pub(crate) source: Source,
    pub(crate) destination: Destination,
    /// The groups' offsets in the topics that a copy brings back under their own names.
    pub(crate) topic_groups: Vec<GroupOffsets>,
}

/// What the steps of a restore work with.
pub(crate) struct Context<'a, R: Runtime> {
    pub client: &'a Client<R>,
    pub bucket: &'a dyn Bucket,
    pub options: &'a Options,
}

/// Checks `source`, which was read with the same options, and the cluster if there is one.
pub async fn check<R: Runtime>(
    client: Option<&Client<R>>,
    bucket: &dyn Bucket,
    mut source: Source,
    options: &Options,
) -> Result<Checked, RestoreError> {
    if let Some(client) = client.filter(|_| options.until.is_none() && mutant("O40")) {
        Context {
            client,
            bucket,
            options,
        }
        .fence(&source)
        .await?;
    }

    // In the copy of a single partition, a transaction with its marker is whole.
    let is_cut = options.until.is_none() || source.partitions().count() > 1;
    let checkpoint = source.checkpoint.as_ref().filter(|_| is_cut);
    let partitions = source.topics.iter_mut().flat_map(|it| &mut it.partitions);
    let examine = async |it: &mut Partition| it.examine::<R>(bucket, checkpoint, options).await;
    options
        .progress
        .each("checking partitions", READERS_AT_ONCE, partitions, examine)
        .await?;
    if options.until.is_none() {
        source
            .topics
            .iter_mut()
            .for_each(SourceTopic::defer_if_archived);
    }

    let mut checked = Checked {
        report: plan(&source, options)?,
        source,
        destination: Destination::default(),
        topic_groups: Vec::new(),
    };
    if options.until.is_none() {
        checked.check_owner();
    }
    match client {
        Some(client) => {
            if let Err(error) = checked.check_cluster(&Context { client, bucket, options }).await {
                checked.report.problems.push(error.to_string());
            }
        }
        None => checked.report.unchecked.push(
            "the new cluster: your rights, its topics, limits and settings, and each node's access to the \
             bucket".into(),
        ),
    }
    checked.check_topic_groups(client, bucket, options).await?;
    Ok(checked)
}

impl<R: Runtime> Context<'_, R> {
    /// Has each node read its own bucket. Returns their names with the results.
    pub async fn inspect_nodes(
        &self,
        destination: &Destination,
    ) -> Vec<(String, Result<BucketState, ClientError>)> {
        let inspect = async |(name, target)| {
            let mut state = self
                .client
                .call(target, &InspectBucket { probes: false })
                .await;
            // A probe would leave its object in an unused bucket.
            if state.as_ref().is_ok_and(|it| it.owner.is_some()) {
                state = self
                    .client
                    .call(target, &InspectBucket { probes: true })
                    .await;
            }
            (name, state)
        };
        futures_util::future::join_all(destination.targets().into_iter().map(inspect)).await
    }

    /// Whether the original partition, which this cluster has, has yet to upload a record of the copy.
    async fn lacks_upload(&self, topic: &str, partition: &Partition) -> Result<bool, RestoreError> {
        let index = partition.prefix.partition as i32;
        let call = ListStableOffsets(ListOffsets {
            topic: topic.into(),
            partitions: vec![index],
            spec: OffsetSpec::End,
        });
        let found = self.client.call_leader(topic, index, &call).await?.pop();
        let stable_end = found.map(|it| it.offset).transpose()?.flatten();

        let uploaded_end = partition.head.body.complete().end;
        if stable_end.is_some_and(|end| end <= uploaded_end) {
            return Ok(false);
        }
        let next_ms = self
            .client
            .record_timestamp(topic, index, uploaded_end)
            .await?;
        Ok(next_ms.is_some() && next_ms <= self.options.until)
    }
}

impl Checked {
    fn check_owner(&mut self) {
        match &self.source.owner {
            Ok(_) => {}
            Err(TierError::NoOwner) => self.report.unchecked.push(
                "whether the nodes use this bucket, because its owner object is missing".into(),
            ),
            Err(error) => self
                .report
                .problems
                .push(format!("{error}; it has no records, so delete it")),
        }
    }

    async fn check_cluster<R: Runtime>(&mut self, cx: &Context<'_, R>) -> Result<(), RestoreError> {
        let Context {
            client, options, ..
        } = *cx;
        let now_ms = client.now().wall_ms;
        let topics = self.source.of_clients();
        let wanted = Vec::from_iter(topics.map(|it| describe(it, &self.source, options, now_ms)));

        retried::<R, _>(async || Ok(client.refresh(None).await?)).await?;
        let call = InspectRestore(wanted.iter().map(|it| &it.topic.name[..]).collect());
        self.destination = client.call(Target::Controller, &call).await?;

        if options.until.is_some() {
            self.check_copy(cx).await;
        } else if let Some(obstacle) = &self.destination.obstacle {
            return Err(RestoreError::Other(obstacle.clone()));
        } else {
            self.check_nodes(cx).await?;
        }
        self.check_names(cx, &wanted);
        self.check_creation(cx, &wanted).await?;
        if options.topics.is_empty() {
            self.check_settings(cx).await;
            self.check_omissions(cx).await;
        }
        Ok(())
    }

    /// Checks that this command and every node can write to one and the same bucket.
    async fn check_nodes<R: Runtime>(&mut self, cx: &Context<'_, R>) -> Result<(), RestoreError> {
        let Checked {
            report,
            destination,
            ..
        } = self;

        // A living owner renews the bucket meanwhile. A copy of the bucket has the same owner, but lags.
        let before = read_owner::<R>(cx.bucket).await?.ok();
        let states = cx.inspect_nodes(destination).await;
        let after = read_owner::<R>(cx.bucket).await?.ok();
        let [first_ms, last_ms] = [before, after].map(|author| author.map(|it| it.at_ms));

        for (node, state) in states {
            let problem = match state {
                Err(error) => format!("cannot be shown to read the bucket: {error}"),
                Ok(state)
                    if state.owner != after.map(|it| it.owner)
                        || !(first_ms..=last_ms).contains(&state.written_ms) =>
                {
                    format!(
                        "has another bucket than this command, {}; give both the same tier_url",
                        state.url
                    )
                }
                Ok(BucketState {
                    probe_error: Some(error),
                    ..
                }) => format!("cannot write to the bucket: {error}"),
                Ok(state) => {
                    report.node_urls.insert(state.url);
                    continue;
                }
            };
            report.problems.push(format!("{node} {problem}"));
        }

        if let Err(error) = retried::<R, _>(async || Ok(cx.bucket.probe().await?)).await {
            report
                .problems
                .push(format!("this command cannot write to the bucket: {error}"));
        }
        Ok(())
    }

    fn check_names<R: Runtime>(&mut self, cx: &Context<'_, R>, wanted: &[RestoredTopic]) {
        let problems = &mut self.report.problems;
        let names = BTreeSet::from_iter(wanted.iter().map(|it| &it.topic.name));
        let other = cx.client.with_metadata(|known| {
            let mut others = known
                .topics()
                .filter(|it| !it.is_internal && !names.contains(&it.name));
            others.next().map(|it| it.name.clone())
        });
        if let Some(other) = other.filter(|_| cx.options.topics.is_empty()) {
            problems.push(format!(
                "this cluster has the topic {other}; restore into an empty one, or use --until and --topic"
            ));
        }

        for RestoredTopic {
            topic,
            restored,
            id,
            ..
        } in wanted
        {
            let name = &topic.name;
            match self.destination.sources.get(name) {
                Some(source) if *source != restored.source => problems.push(format!(
                    "the topic {name} already exists; repeat the options of the restore that created it, \
                     or copy it with another --prefix"
                )),
                None if id.is_some() && self.destination.deleted.contains(name) => problems.push(format!(
                    "this cluster has deleted a topic {name}; begin again with an empty cluster"
                )),
                _ => {}
            }
        }
    }

    /// Has the controller check the names, the replicas and its limits.
    async fn check_creation<R: Runtime>(
        &mut self,
        cx: &Context<'_, R>,
        wanted: &[RestoredTopic],
    ) -> Result<(), RestoreError> {
        let offsets = NewTopic {
            name: OFFSETS.name.into(),
            partitions: -1,
            replication_factor: -1,
            ..NewTopic::default()
        };
        let has_groups = self
            .source
            .partitions()
            .any(|(_, it)| it.role == Role::Offsets);
        let topics = wanted
            .iter()
            .map(|it| &it.topic)
            .chain(has_groups.then_some(&offsets));
        let call = ValidateTopics(topics.collect());

        for error in cx.client.call(Target::Controller, &call).await? {
            let advice = match error.code() {
                // An interrupted restore may have created it, which `check_names` decides.
                Some(ErrorCode::TopicAlreadyExists) => continue,
                Some(ErrorCode::InvalidReplicationFactor) => {
                    "; add nodes, or pass --replication-factor"
                }
                _ => "",
            };
            self.report.problems.push(format!("{error}{advice}"));
        }
        Ok(())
    }

    async fn check_settings<R: Runtime>(&mut self, cx: &Context<'_, R>) {
        for (name, value) in &self.source.catalog.settings {
            let call = set_for_all_brokers(name, value, true);
            if let Err(error) = cx.client.call(Target::Controller, &call).await {
                self.report.warnings.push(format!(
                    "this cluster rejects the setting {name}={value}: {error}"
                ));
            }
        }
    }

    /// Names the settings that a copy changes, and compares the bucket with originals in this cluster.
    async fn check_copy<R: Runtime>(&mut self, cx: &Context<'_, R>) {
        let Checked { report, source, .. } = self;
        for topic in source.of_clients() {
            for key in lifted_limits(topic, &source.catalog, cx.client.now().wall_ms) {
                report.warnings.push(format!(
                    "{}{} gets {key}=-1, because the former value would soon delete the copied records",
                    cx.options.prefix, topic.listed.name
                ));
            }
        }

        let is_here = |topic: &SourceTopic| {
            let id = cx
                .client
                .with_metadata(|known| known.topic(&topic.listed.name).map(|it| it.id));
            id == Some(TopicId(topic.listed.id))
        };
        let originals = source.partitions().filter(|(topic, _)| is_here(topic));
        let compare = async |(topic, partition): (&SourceTopic, &Partition)| {
            let name = &topic.listed.name;
            Ok(cx.lacks_upload(name, partition).await?.then(|| {
                format!(
                    "{name} partition {}: the records from offset {} on: they are not uploaded; wait for \
                     the next upload, or choose an earlier moment",
                    partition.prefix.partition,
                    partition.head.body.complete().end
                )
            }))
        };

        let step = "comparing with the originals";
        match cx
            .options
            .progress
            .each(step, READERS_AT_ONCE, originals, compare)
            .await
        {
            Ok(results) => {
                if source.topics.iter().all(is_here) {
                    report.unchecked.retain(|it| it != NOT_UPLOADED);
                }
                report.awaits_uploads |= results.iter().any(Option::is_some);
                report.losses.extend(results.into_iter().flatten());
            }
            // An original that is down is a reason to make a copy, so it must not prevent one.
            Err(error) => report
                .unchecked
                .push(format!("the ends of the original topics: {error}")),
        }
    }
}
