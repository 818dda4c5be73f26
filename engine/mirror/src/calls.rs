//! The requests that only a mirror makes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::TopicId;
use highwater_base::mutants::mutant;
use highwater_client::calls::{AnswerError, Call, ListOffsets, ListStableOffsets, OffsetSpec};
use highwater_client::connection::{RequestHead, Response};
use highwater_client::driver::{Link, Runtime};
use highwater_client::{ClientError, Isolation};
use highwater_meta::change::{ChangeError, Changed};
use highwater_meta::mirror::Step;
use highwater_wire::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use highwater_wire::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use highwater_wire::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use crate::MirrorError;
use crate::cursor::Identity;

/// The last version of Fetch that names topics.
const FETCH_BY_NAME: i16 = 12;
const FETCH_WAIT_MS: i32 = 250;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// It names no topic, so a broker that does not know the tag changes nothing.
pub(crate) struct Request<'a>(pub &'a str, pub Step);

impl Call for Request<'_> {
    const API: ApiKey = ApiKey::CreateTopics;

    /// With the size of the response.
    type Answer = (Changed, usize);

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        CreateTopicsRequest {
            mirror: Some(&serde_json::to_vec(&(self.0, &self.1)).expect("it has no map")),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let result: Result<Changed, ChangeError> = serde_json::from_slice(
            CreateTopicsResponse::parse(version, body)?
                .mirrors
                .unwrap_or_default(),
        )
        .or(Err(ClientError::Usage(
            "this broker has no mirrors; they need Highwater 0.3.0 or later".into(),
        )))?;
        let changed = result.map_err(|it| ClientError::Broker {
            subject: format!("mirror {}", self.0),
            code: it.code,
            detail: Some(it.message),
        })?;
        Ok((changed, body.len()))
    }
}

/// The last epoch up to `epoch` that a partition knows, and where that ends.
pub(crate) struct EpochEnd<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub leader_epoch: i32,
    pub epoch: i32,
}

impl Call for EpochEnd<'_> {
    const API: ApiKey = ApiKey::OffsetForLeaderEpoch;

    type Answer = (i32, i64);

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let partitions = [OffsetForLeaderPartition {
            partition: self.partition,
            current_leader_epoch: self.leader_epoch,
            leader_epoch: self.epoch,
        }];
        OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: Array::from(&[OffsetForLeaderTopic {
                topic: self.topic,
                partitions: Array::from(&partitions),
            }]),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(i32, i64), AnswerError> {
        let row = OffsetForLeaderEpochResponse::parse(version, body)?
            .topics
            .iter()
            .find_map(|it| it.partitions.iter().next())
            .ok_or_else(|| AnswerError::Missing(self.topic.into()))?;
        ClientError::check(self.topic, row.error_code, None)?;
        Ok((row.leader_epoch, row.end_offset))
    }
}

/// One offset of one partition, as a reader with this isolation sees it.
pub(crate) struct Bound(ListOffsets, Isolation);

impl Bound {
    pub fn new(topic: &str, partition: i32, spec: OffsetSpec) -> Bound {
        Bound(
            ListOffsets {
                topic: topic.into(),
                partitions: vec![partition],
                spec,
            },
            Isolation::ReadUncommitted,
        )
    }

    pub fn stable_end(topic: &str, partition: i32) -> Bound {
        Bound(
            Bound::new(topic, partition, OffsetSpec::End).0,
            Isolation::ReadCommitted,
        )
    }
}

impl Call for Bound {
    const API: ApiKey = ApiKey::ListOffsets;

    type Answer = i64;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        match self.1 {
            Isolation::ReadUncommitted => self.0.encode(version, out),
            Isolation::ReadCommitted => ListStableOffsets(self.0.clone()).encode(version, out),
        }
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<i64, AnswerError> {
        self.0
            .decode(version, body)?
            .pop()
            .map_or(Ok(None), |it| it.offset)?
            .ok_or_else(|| AnswerError::Missing(self.0.topic.clone()))
    }
}

/// A dedicated link, which is closed when it is dropped.
pub(crate) struct OwnedLink(pub Rc<Link>);

impl Drop for OwnedLink {
    fn drop(&mut self) {
        self.0.close(ClientError::Ended);
    }
}

/// Fetches the committed records of partitions from their offsets, by topic id if the source allows.
pub(crate) async fn fetch<R: Runtime>(
    link: &Rc<Link>,
    wanted: &[(Rc<Identity>, i64)],
    bytes_max: usize,
    waits: bool,
) -> Result<Response, ClientError> {
    let has_ids = wanted.iter().all(|(it, _)| !it.source_id.is_zero());
    let version = link.version(
        ApiKey::Fetch,
        if has_ids && !mutant("X05") {
            FETCH_BY_NAME + 1
        } else {
            FETCH_BY_NAME
        },
    )?;
    let max_bytes = bytes_max as i32;
    let partitions = Vec::from_iter(wanted.iter().map(|(it, offset)| FetchPartition {
        partition: it.key.1,
        current_leader_epoch: it.source_epoch,
        fetch_offset: *offset,
        partition_max_bytes: max_bytes,
        ..Default::default()
    }));
    let mut rest = &partitions[..];
    let topics = Vec::from_iter(
        wanted
            .chunk_by(|(one, _), (next, _)| one.key.0 == next.key.0)
            .map(|same| {
                let (it, _) = &same[0];
                FetchTopic {
                    topic: &it.topic,
                    topic_id: it.source_id,
                    partitions: Array::from(rest.split_off(..same.len()).unwrap_or_default()),
                }
            }),
    );
    let request = FetchRequest {
        max_wait_ms: FETCH_WAIT_MS,
        min_bytes: waits.into(),
        max_bytes,
        isolation_level: i8::from(!mutant("X02")),
        topics: Array::from(&topics),
        ..Default::default()
    };
    let answer = link.send(RequestHead::new(ApiKey::Fetch, version), |out| {
        request.encode(version, out)
    })?;
    link.within::<R>(TIMEOUT, "Fetch", answer).await
}

/// The row of each partition that was fetched. A throttled response has none.
pub(crate) fn rows_of<'a>(
    response: &'a Response,
    wanted: &[(Rc<Identity>, i64)],
) -> Result<Vec<Option<PartitionData<'a>>>, MirrorError> {
    let parsed = FetchResponse::parse(response.version, &response.body).map_err(|it| {
        MirrorError::Other(format!(
            "the source's response to Fetch cannot be decoded: {it}"
        ))
    })?;
    ClientError::check("Fetch", parsed.error_code, None).map_err(MirrorError::Source)?;
    let rows = parsed.responses.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |it| ((topic.topic, topic.topic_id, it.partition_index), it))
    });
    let mut found = BTreeMap::new();
    found.extend(rows.take(wanted.len()));
    Ok(wanted
        .iter()
        .map(|(it, _)| {
            found.remove(&if response.version > FETCH_BY_NAME {
                ("", it.source_id, it.key.1)
            } else {
                (&it.topic[..], TopicId::ZERO, it.key.1)
            })
        })
        .collect())
}
