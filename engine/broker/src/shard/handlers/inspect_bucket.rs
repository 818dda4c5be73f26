//! InspectBucket (private): who owns the bucket, as this node finds it with its own settings.

use highwater_base::{ErrorCode, TopicId};
use highwater_meta::image::archive::ReadOnly;
use highwater_meta::image::tiers::Phase;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_tiering::TierError;
use highwater_tiering::chain::Version;
use highwater_tiering::owner::{OWNER, Tenure};
use highwater_wire::inspect_bucket::{InspectBucketRequest, InspectBucketResponse};

use super::{Context, Handled, Owners};
use crate::base::request::Arrived;
use crate::owners::tiering::settings::renewal_of;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let probes = arrived.decode(InspectBucketRequest::parse)?.probes;
    let may_probe = probes
        && cx.core.access(&arrived.request).allows(
            Operation::Alter,
            ResourceType::Cluster,
            CLUSTER,
        );
    let version = arrived.request.version;
    let url = cx.core.node.config.tier_url.clone();
    let renewal = renewal_of(&cx.core.image);
    let tiers = &cx.core.image.tiers;
    let (is_unclaimed, read_only) = (
        tiers.phase == Phase::Unclaimed,
        tiers.archive.standing.read_only,
    );
    let is_in_use = tiers.phase == Phase::Active || !tiers.live.is_empty();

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
            true if !may_probe => Some("a probe needs Alter on the cluster".to_owned()),
            true => bucket.probe().await.err().map(|error| error.to_string()),
            false => None,
        };
        let reason = match (read_only, renewal.check(&found)) {
            (Some(ReadOnly::Recovered), _) => Some(TierError::Recovered.to_string()),
            (Some(ReadOnly::Claiming { .. }), _) => {
                Some("the controller is claiming the bucket".to_owned())
            }
            // The controller has renewed the bucket during the read, or is about to claim it.
            (None, Err(TierError::StaleCluster)) => None,
            (None, Err(TierError::NoOwner)) if is_unclaimed => None,
            (_, Err(error)) => Some(error.to_string()),
            (Some(ReadOnly::Mismatch), Ok(())) => {
                Some("the controller's log has the reason".to_owned())
            }
            (None, Ok(())) => None,
        };

        let response = InspectBucketResponse {
            url: &url,
            owner: TopicId(found.author.owner),
            written_ms: if found.sequence > 0 {
                found.author.at_ms
            } else {
                -1
            },
            cluster_owner: TopicId(renewal.owner),
            read_only_reason: reason.as_deref().filter(|_| is_in_use),
            probe_error: probe_error.as_deref(),
            ..Default::default()
        };
        response.encode(version, bytes)
    });
    Ok(())
}
