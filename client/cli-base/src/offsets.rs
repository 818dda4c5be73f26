//! Partitions that a command names, and offsets that it cannot do without.

use crate::position::Position;
use std::ops::Range;
use std::time::Duration;

use highwater_client::ClientError;
use highwater_client::calls::{ListOffsets, ListStableOffsets, OffsetSpec};
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use tokio::time::{Instant, sleep};

/// How long a command waits for a partition to get a leader.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Repeats a question about a topic while one of its partitions has no leader, as after a node has failed.
async fn despite_election<T>(
    client: &Client,
    topic: &str,
    ask: impl AsyncFn() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let deadline = Instant::now() + ELECTION_WAIT;
    loop {
        match ask().await {
            Err(ClientError::NoLeader { .. }) if Instant::now() < deadline => {
                sleep(ASK_EVERY).await;
                client.refresh(Some(vec![topic.to_owned()])).await?;
            }
            answer => return answer,
        }
    }
}

/// These partitions of a topic, which exist, in order and once each; all of them where none is named.
pub async fn chosen_partitions(
    client: &Client,
    topic: &str,
    named: &[i32],
) -> Result<Vec<i32>, ClientError> {
    let count = client.topic_partitions(topic).await?;
    if let Some(partition) = named.iter().find(|partition| **partition >= count) {
        return Err(ClientError::UnknownPartition {
            topic: topic.to_string(),
            partition: *partition,
            last: count - 1,
        });
    }
    Ok((0..count)
        .filter(|it| named.is_empty() || named.contains(it))
        .collect())
}

/// An offset for each of these partitions, in their order. Where no record is as late as a time, it is
/// the end.
pub async fn all_offsets(
    client: &Client,
    topic: &str,
    partitions: &[i32],
    spec: OffsetSpec,
) -> Result<Vec<i64>, ClientError> {
    let ask = async || offsets_at_leaders(client, topic, partitions, spec).await;
    despite_election(client, topic, ask).await
}

async fn offsets_at_leaders(
    client: &Client,
    topic: &str,
    partitions: &[i32],
    spec: OffsetSpec,
) -> Result<Vec<i64>, ClientError> {
    // The end first: a record that comes between the two questions may be late enough.
    let ends = client.list_offsets(topic, OffsetSpec::End).await?;
    let found = match spec {
        OffsetSpec::End => ends.clone(),
        spec => client.list_offsets(topic, spec).await?,
    };
    let offset = |partition: &i32| {
        let at = found.get(partition).cloned().transpose()?.flatten();
        let end = || {
            ends.get(partition)
                .cloned()
                .transpose()
                .map(Option::flatten)
        };
        let offset = if at.is_some() { at } else { end()? };
        offset.ok_or_else(|| ClientError::NoLeader {
            topic: topic.to_string(),
            partition: *partition,
        })
    };
    partitions.iter().map(offset).collect()
}

/// The offsets of each of these partitions, in their order, from its start up to `until`.
pub async fn offset_ranges(
    client: &Client,
    topic: &str,
    partitions: &[i32],
    until: OffsetSpec,
) -> Result<Vec<Range<i64>>, ClientError> {
    let starts = all_offsets(client, topic, partitions, OffsetSpec::Beginning).await?;
    let ends = all_offsets(client, topic, partitions, until).await?;
    let pairs = starts.into_iter().zip(ends);
    Ok(pairs.map(|(start, end)| start..end).collect())
}

/// Where `read_committed` ends in a partition; `None` if its leader cannot tell at the moment.
pub async fn last_stable_offset(
    client: &Client,
    at: &TopicPartition,
) -> Result<Option<i64>, ClientError> {
    let call = ListStableOffsets(ListOffsets {
        topic: at.topic.clone(),
        partitions: vec![at.partition],
        spec: OffsetSpec::End,
    });
    let ask = async || client.call_leader(&at.topic, at.partition, &call).await;
    let mut found = despite_election(client, &at.topic, ask).await?;
    Ok(found.pop().and_then(|it| it.offset.ok().flatten()))
}

/// The offset of a position in each partition of a topic; `None` if records have to be read for it.
pub async fn offsets_of(
    client: &Client,
    topic: &str,
    partitions: &[i32],
    position: Position,
) -> Result<Option<Vec<i64>>, ClientError> {
    let (count, from_end) = match position {
        Position::Time(_) | Position::Tail(_) => return Ok(None),
        Position::Offset(offset) => return Ok(Some(vec![offset; partitions.len()])),
        Position::AfterFirst(count) => (count, false),
        Position::Last(count) => (count, true),
    };
    let ranges = offset_ranges(client, topic, partitions, OffsetSpec::End).await?;
    let offsets = ranges.into_iter().map(|range| match from_end {
        true => range.end.saturating_sub(count).max(range.start),
        false => range.start.saturating_add(count).min(range.end),
    });
    Ok(Some(offsets.collect()))
}
