//! Highwater's private APIs about the bucket of tiered storage.

use highwater_base::TopicId;
use highwater_wire::accept_bucket_loss::{AcceptBucketLossRequest, AcceptBucketLossResponse};
use highwater_wire::attach_topic::{AttachTopicRequest, AttachTopicResponse};
use highwater_wire::claim_bucket::{ClaimBucketRequest, ClaimBucketResponse};
use highwater_wire::inspect_bucket::{InspectBucketRequest, InspectBucketResponse};
use highwater_wire::list_archived_topics::{ListArchivedTopicsRequest, ListArchivedTopicsResponse};
use highwater_wire::purge_bucket::{PurgeBucketRequest, PurgeBucketResponse};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, Call};
use crate::ClientError;

/// Has one node read its bucket, with its own settings.
#[derive(Clone, Copy, Debug)]
pub struct InspectBucket {
    /// The node also tries a conditional write, which changes nothing in a bucket that is in use.
    pub probes: bool,
}

/// A bucket, as one node finds it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BucketState {
    /// The node's `tier_url`.
    pub url: String,
    /// The id of the bucket's owner. `None` if the bucket is unused.
    pub owner: Option<[u8; 16]>,
    /// When that owner last claimed or renewed the bucket, in milliseconds since 1970.
    pub written_ms: Option<i64>,
    /// The id under which the node's cluster writes. `None` until it uses a bucket.
    pub cluster_owner: Option<[u8; 16]>,
    /// Why that cluster does not write to this bucket.
    pub read_only_reason: Option<String>,
    /// Why the probe has failed.
    pub probe_error: Option<String>,
}

impl Call for InspectBucket {
    const API: ApiKey = ApiKey::InspectBucket;
    type Answer = BucketState;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        InspectBucketRequest {
            probes: self.probes,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<BucketState, AnswerError> {
        let response = InspectBucketResponse::parse(version, body)?;
        ClientError::check("the bucket", response.error_code, response.error_message)?;

        let [owner, cluster_owner] =
            [response.owner, response.cluster_owner].map(|id| (!id.is_zero()).then_some(id.0));
        Ok(BucketState {
            url: response.url.to_owned(),
            owner,
            written_ms: owner.and(Some(response.written_ms)),
            cluster_owner,
            read_only_reason: response.read_only_reason.map(str::to_owned),
            probe_error: response.probe_error.map(str::to_owned),
        })
    }
}

/// Has one node read the catalog of a bucket.
#[derive(Clone, Debug, Default)]
pub struct ListArchivedTopics {
    /// The name of a `[bucket.NAME]` in the node's file, or empty for its own bucket.
    pub bucket: String,
    /// Empty for all topics.
    pub topics: Vec<String>,
    /// The moment at which the topics had these names, in milliseconds since 1970.
    pub until_ms: Option<i64>,
}

/// A tiered topic in a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchivedTopic {
    pub name: String,
    pub id: TopicId,
    /// Differs each time that the topic has become tiered.
    pub number: i32,
    pub partitions: i32,
    /// The node's cluster has all of these partitions, and would upload them to the same place.
    pub is_continued: bool,
    /// The settings by which the bucket's owner keeps more records than that cluster, as `KEY=VALUE` words.
    pub stricter_settings: String,
}

/// The response to [`ListArchivedTopics`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchivedTopics {
    pub topics: Vec<ArchivedTopic>,
    /// The counters of the bucket's owner, for [`ClaimBucket`].
    pub last_number: i32,
    pub next_producer_id: i64,
    /// The owner's `delete_retention_hours`, if the node's cluster has fewer.
    pub longer_undo_hours: Option<u64>,
}

impl Call for ListArchivedTopics {
    const API: ApiKey = ApiKey::ListArchivedTopics;
    type Answer = ArchivedTopics;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let topics = Vec::from_iter(self.topics.iter().map(String::as_str));
        let request = ListArchivedTopicsRequest {
            bucket: &self.bucket,
            topics: Array::from(&topics),
            until_ms: self.until_ms.map_or(-1, |ms| ms.max(0)),
            ..Default::default()
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<ArchivedTopics, AnswerError> {
        let response = ListArchivedTopicsResponse::parse(version, body)?;
        ClientError::check("the catalog", response.error_code, response.error_message)?;

        let topics = response.topics.iter().map(|topic| ArchivedTopic {
            name: topic.name.to_owned(),
            id: topic.topic_id,
            number: topic.number,
            partitions: topic.partitions,
            is_continued: topic.is_continued,
            stricter_settings: topic.stricter_settings.to_owned(),
        });
        Ok(ArchivedTopics {
            topics: topics.collect(),
            last_number: response.last_number,
            next_producer_id: response.next_producer_id,
            longer_undo_hours: response.longer_undo_hours.try_into().ok(),
        })
    }
}

/// Makes the cluster the owner of its bucket. The controller writes that after the response.
///
/// The bucket then follows this cluster's deletions. The caller has to count those first, as
/// `highwater tier claim` does.
#[derive(Clone, Copy, Debug)]
pub struct ClaimBucket {
    /// The present owner, or `None` for an unused bucket. The claim fails if the bucket has another one.
    pub replaces: Option<[u8; 16]>,
    /// From [`ArchivedTopics`].
    pub last_number: i32,
    pub next_producer_id: i64,
    pub validate_only: bool,
}

impl Call for ClaimBucket {
    const API: ApiKey = ApiKey::ClaimBucket;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let request = ClaimBucketRequest {
            replaces: TopicId(self.replaces.unwrap_or_default()),
            last_number: self.last_number,
            next_producer_id: self.next_producer_id,
            validate_only: self.validate_only,
            counts_losses: true,
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(), AnswerError> {
        let response = ClaimBucketResponse::parse(version, body)?;
        ClientError::check("the claim", response.error_code, response.error_message)?;
        Ok(())
    }
}

/// Erases dropped records from the bucket before `delete_retention_hours` have passed.
#[derive(Clone, Debug)]
pub struct PurgeBucket {
    /// `None` stands for all deleted topics.
    pub topic: Option<String>,
    pub validate_only: bool,
}

impl Call for PurgeBucket {
    const API: ApiKey = ApiKey::PurgeBucket;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let request = PurgeBucketRequest {
            topic: self.topic.as_deref(),
            validate_only: self.validate_only,
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(), AnswerError> {
        let response = PurgeBucketResponse::parse(version, body)?;
        ClientError::check("the purge", response.error_code, response.error_message)?;
        Ok(())
    }
}

/// Lets the logs of a topic go on without the bucket, and drops the uploaded records that differ from them.
#[derive(Clone, Debug)]
pub struct AcceptBucketLoss {
    pub topic: String,
    pub validate_only: bool,
}

impl Call for AcceptBucketLoss {
    const API: ApiKey = ApiKey::AcceptBucketLoss;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let request = AcceptBucketLossRequest {
            topic: &self.topic,
            validate_only: self.validate_only,
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(), AnswerError> {
        let response = AcceptBucketLossResponse::parse(version, body)?;
        ClientError::check(
            &format!("topic {:?}", self.topic),
            response.error_code,
            response.error_message,
        )?;
        Ok(())
    }
}

/// Creates a read-only topic that serves the records of a topic in a bucket.
#[derive(Clone, Debug)]
pub struct AttachTopic {
    pub name: String,
    /// As in [`ListArchivedTopics`], which has returned `source`.
    pub bucket: String,
    pub until_ms: Option<i64>,
    pub source: ArchivedTopic,
    /// `None` is the cluster's default.
    pub replication_factor: Option<i16>,
    pub validate_only: bool,
}

impl Call for AttachTopic {
    const API: ApiKey = ApiKey::AttachTopic;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let request = AttachTopicRequest {
            name: &self.name,
            partitions: self.source.partitions,
            replication_factor: self.replication_factor.unwrap_or(-1),
            bucket: &self.bucket,
            source_id: self.source.id,
            number: self.source.number,
            until_ms: self.until_ms.map_or(-1, |ms| ms.max(0)),
            validate_only: self.validate_only,
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(), AnswerError> {
        let response = AttachTopicResponse::parse(version, body)?;
        ClientError::check(
            &format!("topic {:?}", self.name),
            response.error_code,
            response.error_message,
        )?;
        Ok(())
    }
}
