//! The offsets and the leader epochs of many partitions, with one request for each leader.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::ClientError;
use highwater_client::calls::{AnswerError, Call};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_wire::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use highwater_wire::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{Results, at_brokers, until_settled};

const TIMEOUT_MS: i32 = 10_000;

/// One offset of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    Start,
    /// The last stable offset.
    StableEnd,
    /// The high-water mark.
    End,
}

/// Groups the rows of consecutive partitions by their topics.
fn by_topic<'a, A, P>(
    rows: &'a [(TopicPartition, A)],
    row_of: impl Fn(i32, &A) -> P,
) -> Vec<(&'a str, Vec<P>)> {
    let topics = rows.chunk_by(|(one, _), (next, _)| one.topic == next.topic);
    let of_topic = |same: &'a [(TopicPartition, A)]| {
        let partitions = same.iter().map(|(at, it)| row_of(at.partition, it));
        (&same[0].0.topic[..], partitions.collect())
    };
    topics.map(of_topic).collect()
}

/// ListOffsets. A timestamp after the last record gives -1.
pub(crate) struct ListBounds {
    timestamps: Vec<(TopicPartition, i64)>,
    is_stable: bool,
}

impl ListBounds {
    pub fn new(partitions: impl IntoIterator<Item = TopicPartition>, bound: Bound) -> ListBounds {
        let timestamp = if bound == Bound::Start { -2 } else { -1 };
        ListBounds {
            timestamps: partitions.into_iter().map(|at| (at, timestamp)).collect(),
            is_stable: bound == Bound::StableEnd,
        }
    }
}

impl Call for ListBounds {
    const API: ApiKey = ApiKey::ListOffsets;
    type Answer = Results<TopicPartition, i64>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let rows = by_topic(&self.timestamps, |partition_index, timestamp| {
            ListOffsetsPartition {
                partition_index,
                timestamp: *timestamp,
                ..Default::default()
            }
        });
        let topics = Vec::from_iter(rows.iter().map(|(name, partitions)| ListOffsetsTopic {
            name,
            partitions: Array::from(partitions),
        }));
        ListOffsetsRequest {
            topics: Array::from(&topics),
            isolation_level: self.is_stable.into(),
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let mut results = Results::new();
        for topic in ListOffsetsResponse::parse(version, body)?.topics {
            for row in topic.partitions {
                let offset =
                    ClientError::check(topic.name, row.error_code, None).map(|()| row.offset);
                results.insert(TopicPartition::new(topic.name, row.partition_index), offset);
            }
        }
        Ok(results)
    }
}

/// What OffsetForLeaderEpoch asks about one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Epochs {
    /// The epoch that the leader has to be in, or -1.
    pub current: i32,
    pub wanted: i32,
}

/// Finds the last epoch up to the wanted one that each partition knows, and where that ends.
pub(crate) struct EpochEnds(pub Vec<(TopicPartition, Epochs)>);

impl Call for EpochEnds {
    const API: ApiKey = ApiKey::OffsetForLeaderEpoch;
    type Answer = Results<TopicPartition, (i32, i64)>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let rows = by_topic(&self.0, |partition, epochs| OffsetForLeaderPartition {
            partition,
            current_leader_epoch: epochs.current,
            leader_epoch: epochs.wanted,
        });
        let topics = Vec::from_iter(rows.iter().map(|(topic, partitions)| OffsetForLeaderTopic {
            topic,
            partitions: Array::from(partitions),
        }));
        OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: Array::from(&topics),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let mut results = Results::new();
        for topic in OffsetForLeaderEpochResponse::parse(version, body)?.topics {
            for row in topic.partitions {
                let found = ClientError::check(topic.topic, row.error_code, None)
                    .map(|()| (row.leader_epoch, row.end_offset));
                results.insert(TopicPartition::new(topic.topic, row.partition), found);
            }
        }
        Ok(results)
    }
}

async fn at_leaders<R: Runtime, T, C: Call<Answer = Results<TopicPartition, T>>>(
    client: &Client<R>,
    partitions: Vec<TopicPartition>,
    call_of: impl Fn(Vec<TopicPartition>) -> C,
) -> Results<TopicPartition, T> {
    let leader_of =
        |at: &TopicPartition| client.with_metadata(|it| it.leader(&at.topic, at.partition));
    let attempt = async |partitions: Vec<TopicPartition>, is_repeated: bool| {
        let stale = partitions
            .iter()
            .filter(|at| is_repeated || leader_of(at).is_err());
        let stale = BTreeSet::from_iter(stale.map(|at| at.topic.clone()));
        if !stale.is_empty()
            && let Err(error) = client.refresh(Some(Vec::from_iter(stale))).await
        {
            return partitions
                .into_iter()
                .map(|at| (at, Err(error.clone())))
                .collect();
        }

        let (mut results, mut led) = (Results::new(), Vec::new());
        for at in partitions {
            match leader_of(&at) {
                Ok((leader, _)) => led.push((Some(leader), at)),
                Err(error) => _ = results.insert(at, Err(error)),
            }
        }
        results.extend(at_brokers(client, led, &call_of).await);
        results
    };
    until_settled::<R, _, _>(partitions, attempt).await
}

pub(crate) async fn bounds<R: Runtime>(
    client: &Client<R>,
    partitions: &[TopicPartition],
    bound: Bound,
) -> Results<TopicPartition, i64> {
    at_leaders(client, partitions.to_vec(), |some| {
        ListBounds::new(some, bound)
    })
    .await
}

/// The first offset of each partition with this timestamp or a later one, or -1.
pub(crate) async fn offsets_since<R: Runtime>(
    client: &Client<R>,
    timestamps: &BTreeMap<TopicPartition, i64>,
) -> Results<TopicPartition, i64> {
    let call_of = |some: Vec<TopicPartition>| ListBounds {
        timestamps: Vec::from_iter(some.into_iter().map(|at| {
            let timestamp = timestamps[&at].max(0);
            (at, timestamp)
        })),
        is_stable: false,
    };
    at_leaders(client, timestamps.keys().cloned().collect(), call_of).await
}

/// [`EpochEnds`] at whichever brokers lead the partitions now.
pub(crate) async fn epoch_ends<R: Runtime>(
    client: &Client<R>,
    epochs: &BTreeMap<TopicPartition, i32>,
) -> Results<TopicPartition, (i32, i64)> {
    let row_of = |at: TopicPartition| {
        let wanted = epochs[&at];
        (
            at,
            Epochs {
                current: -1,
                wanted,
            },
        )
    };
    let call_of = |some: Vec<TopicPartition>| EpochEnds(some.into_iter().map(row_of).collect());
    at_leaders(client, epochs.keys().cloned().collect(), call_of).await
}
