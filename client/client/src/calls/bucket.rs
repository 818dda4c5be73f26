//! Highwater's private APIs about the bucket of tiered storage.

use highwater_wire::inspect_bucket::{InspectBucketRequest, InspectBucketResponse};
use highwater_wire::{ApiKey, EncodeError};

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
