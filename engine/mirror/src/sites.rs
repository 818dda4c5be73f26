//! The two clusters of a mirror, and the questions that several of its parts ask them.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{FetchMetadata, OffsetSpec, Target};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::metadata::TopicMetadata;
use highwater_meta::mirror::{Definition, PAGE_MAX, Step};

use crate::MirrorError;
use crate::calls::{Bound, EpochEnd, Request};

pub(crate) const CALLS_AT_ONCE: usize = 32;

#[derive(Clone)]
pub struct Sites<R: Runtime> {
    pub mirror: Definition,
    pub local: Client<R>,
    pub source: Client<R>,
}

pub async fn change<R: Runtime>(
    client: &Client<R>,
    mirror: &str,
    step: Step,
) -> Result<(), ClientError> {
    client
        .call(Target::Any, &Request(mirror, step))
        .await
        .map(drop)
}

pub(crate) async fn change_in_pages<R: Runtime, T: Clone>(
    client: &Client<R>,
    mirror: &str,
    rows: &[T],
    step: impl Fn(Vec<T>) -> Step,
) -> Result<(), ClientError> {
    for page in rows.chunks(PAGE_MAX) {
        change(client, mirror, step(page.to_vec())).await?;
    }
    Ok(())
}

pub(crate) type Topics = BTreeMap<String, TopicMetadata>;

/// These topics or all, without those that do not exist.
pub(crate) async fn topics_of<R: Runtime>(
    client: &Client<R>,
    topics: Option<Vec<String>>,
) -> Result<Topics, ClientError> {
    let found = client.call(Target::Any, &FetchMetadata { topics }).await?;
    client.learn(found.clone());
    Ok(found
        .topics
        .into_iter()
        .filter(|it| it.error_code != ErrorCode::UnknownTopicOrPartition.code())
        .map(|it| (it.name.clone(), it))
        .collect())
}

/// Runs a task for each of so many partitions.
pub(crate) async fn for_partitions<T, E>(
    count: usize,
    task: impl AsyncFn(i32) -> Result<T, E>,
) -> Result<Vec<T>, E> {
    stream::iter(0..count as i32)
        .map(|it| task(it))
        .buffered(CALLS_AT_ONCE)
        .try_collect()
        .await
}

pub(crate) async fn offset<R: Runtime>(
    client: &Client<R>,
    topic: &str,
    partition: i32,
    spec: OffsetSpec,
) -> Result<i64, ClientError> {
    client
        .call_leader(topic, partition, &Bound::new(topic, partition, spec))
        .await
}

/// From the log start to the last stable offset.
pub(crate) async fn stable_range<R: Runtime>(
    client: &Client<R>,
    topic: &str,
    partition: i32,
) -> Result<Range<i64>, ClientError> {
    Ok(
        offset(client, topic, partition, OffsetSpec::Beginning).await?
            ..client
                .call_leader(topic, partition, &Bound::stable_end(topic, partition))
                .await?,
    )
}

pub(crate) async fn epoch_end<R: Runtime>(
    client: &Client<R>,
    topic: &str,
    partition: i32,
    epoch: i32,
) -> Result<(i32, i64), ClientError> {
    client
        .call_leader(
            topic,
            partition,
            &EpochEnd {
                topic,
                partition,
                leader_epoch: -1,
                epoch,
            },
        )
        .await
}

impl<R: Runtime> Sites<R> {
    pub(crate) async fn change(&self, step: Step) -> Result<(), ClientError> {
        change(&self.local, &self.mirror.name, step).await
    }

    pub(crate) async fn source_topics(
        &self,
        names: Option<Vec<String>>,
    ) -> Result<Topics, MirrorError> {
        topics_of(&self.source, names)
            .await
            .map_err(MirrorError::Source)
    }
}
