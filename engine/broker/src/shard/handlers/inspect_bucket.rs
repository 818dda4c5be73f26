//! InspectBucket (private): who owns the bucket, as this node finds it with its own settings.

use highwater_base::{ErrorCode, TopicId};
use highwater_tiering::chain::Version;
use highwater_tiering::owner::{OWNER, Tenure};
use highwater_wire::inspect_bucket::{InspectBucketRequest, InspectBucketResponse};

use super::{Context, Handled, Owners};
use crate::base::request::Arrived;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let probes = arrived.decode(InspectBucketRequest::parse)?.probes;
    let version = arrived.request.version;
    let url = cx.core.node.config.tier_url.clone();
    let cluster_owner = TopicId(cx.core.image.tiers.owner.unwrap_or_default());

    let requests = &mut owners.bucket.requests;
    requests.start(cx, arrived.request, async move |bucket, bytes| {
        let found = match Version::<Tenure>::latest(bucket, OWNER).await {
            Ok(found) => found,
            Err(error) => {
                let response = InspectBucketResponse {
                    error_code: ErrorCode::KafkaStorageError.code(),
                    error_message: Some(&error.to_string()),
                    ..Default::default()
                };
                return response.encode(version, bytes);
            }
        };
        let probe_error = match probes {
            true => bucket.probe().await.err().map(|error| error.to_string()),
            false => None,
        };

        let response = InspectBucketResponse {
            url: &url,
            owner: TopicId(found.author.owner),
            written_ms: if found.sequence > 0 {
                found.author.at_ms
            } else {
                -1
            },
            cluster_owner,
            probe_error: probe_error.as_deref(),
            ..Default::default()
        };
        response.encode(version, bytes)
    });
    Ok(())
}
