//! The two clusters of a mirror, and the questions that several of its parts ask them.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{FetchMetadata, Target};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_client::metadata::TopicMetadata;
use highwater_meta::mirror::{Definition, PAGE_MAX, Step};

use crate::MirrorError;
use crate::bulk::partitions::{Bound, bounds, epoch_ends};
use crate::bulk::take;
use crate::calls::Request;

const CALLS_AT_ONCE: usize = 32;

/// What a comparison of both clusters does with the differences that it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Look,
    Apply,
}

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
    let pages = rows.chunks(PAGE_MAX);
    let results = for_each(pages, async |page: &[T]| {
        change(client, mirror, step(page.to_vec())).await
    });
    results.await.into_iter().collect()
}

/// Runs a task for each item, a few at a time.
pub(crate) async fn for_each<I, T>(
    items: impl IntoIterator<Item = I>,
    task: impl AsyncFn(I) -> T,
) -> Vec<T> {
    stream::iter(items)
        .map(|item| task(item))
        .buffered(CALLS_AT_ONCE)
        .collect()
        .await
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
    bound: Bound,
) -> Result<i64, ClientError> {
    let at = TopicPartition::new(topic, partition);
    take(
        &mut bounds(client, std::slice::from_ref(&at), bound).await,
        &at,
    )
}

/// From the log start to the last stable offset.
pub(crate) async fn stable_range<R: Runtime>(
    client: &Client<R>,
    topic: &str,
    partition: i32,
) -> Result<Range<i64>, ClientError> {
    let start = offset(client, topic, partition, Bound::Start).await?;
    Ok(start..offset(client, topic, partition, Bound::StableEnd).await?)
}

pub(crate) async fn epoch_end<R: Runtime>(
    client: &Client<R>,
    topic: &str,
    partition: i32,
    epoch: i32,
) -> Result<(i32, i64), ClientError> {
    let at = TopicPartition::new(topic, partition);
    take(
        &mut epoch_ends(client, &[(at.clone(), epoch)].into()).await,
        &at,
    )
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
