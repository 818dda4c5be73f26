//! The private APIs by which `highwater tier` changes the metadata.

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_meta::change::{ArchiveCommand, Change, ChangeOutcome};
use highwater_meta::image::archive::Attachment;
use highwater_tiering::bucket::BucketId;
use highwater_wire::accept_bucket_loss::{AcceptBucketLossRequest, AcceptBucketLossResponse};
use highwater_wire::attach_topic::{AttachTopicRequest, AttachTopicResponse};
use highwater_wire::claim_bucket::{ClaimBucketRequest, ClaimBucketResponse};
use highwater_wire::purge_bucket::{PurgeBucketRequest, PurgeBucketResponse};

use super::{Context, Handled, Owners, Respond, as_answer};
use crate::base::request::Arrived;
use crate::owners::metadata::screening::check_operator;
use crate::owners::tiering::settings::bucket_named;

/// The encoder of a response that has only a result.
macro_rules! result_as {
    ($response:ident) => {
        |to: Respond<'_>, outcome: &ChangeOutcome| {
            let (error_code, error_message) = as_answer(&outcome[0]);
            let response = $response {
                error_code,
                error_message,
                ..Default::default()
            };
            response.encode(to.version, to.bytes)
        }
    };
}

pub(super) fn claim_bucket(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let request = arrived.decode(ClaimBucketRequest::parse)?;
    // Other users get their denial below.
    let is_permitted =
        || check_operator(cx.core.access(&arrived.request), "the use of a bucket").is_ok();
    if !request.counts_losses && is_permitted() && !mutant("O84") {
        let response = ClaimBucketResponse {
            error_code: ErrorCode::PolicyViolation.code(),
            error_message: Some(
                "this command does not count what the claim loses; use that of the nodes' release",
            ),
            ..Default::default()
        };
        cx.core.respond(&arrived.request, cx.out, |_, bytes| {
            response.encode(arrived.request.version, bytes)
        });
        return Ok(());
    }

    let command = ArchiveCommand::Claim {
        replaces: (!request.replaces.is_zero()).then_some(request.replaces.0),
        last_number: request.last_number as u32,
        next_producer_id: request.next_producer_id,
    };
    let change = Change::Archive {
        command,
        validate_only: request.validate_only,
    };
    owners.request_change(cx, arrived, result_as!(ClaimBucketResponse), change, None);
    Ok(())
}

pub(super) fn purge_bucket(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let request = arrived.decode(PurgeBucketRequest::parse)?;
    let command = ArchiveCommand::Purge {
        topic: request.topic.map(str::to_owned),
        at_ms: cx.now.wall_ms,
    };
    let change = Change::Archive {
        command,
        validate_only: request.validate_only,
    };
    owners.request_change(cx, arrived, result_as!(PurgeBucketResponse), change, None);
    Ok(())
}

pub(super) fn accept_bucket_loss(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let request = arrived.decode(AcceptBucketLossRequest::parse)?;
    let command = ArchiveCommand::AcceptLoss {
        topic: request.topic.to_owned(),
        at_ms: cx.now.wall_ms,
    };
    let change = Change::Archive {
        command,
        validate_only: request.validate_only,
    };
    owners.request_change(
        cx,
        arrived,
        result_as!(AcceptBucketLossResponse),
        change,
        None,
    );
    Ok(())
}

pub(super) fn attach_topic(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let request = arrived.decode(AttachTopicRequest::parse)?;
    let is_unknown =
        bucket_named(cx.core, request.bucket) == BucketId::Unknown || cx.core.node.bucket.is_none();
    // Other users get their denial below, and do not learn which buckets there are.
    if is_unknown && check_operator(cx.core.access(&arrived.request), "the use of a bucket").is_ok()
    {
        let response = AttachTopicResponse {
            error_code: ErrorCode::InvalidConfig.code(),
            error_message: Some("this node's file does not name that bucket; see docs/attach.md"),
            ..Default::default()
        };
        cx.core.respond(&arrived.request, cx.out, |_, bytes| {
            response.encode(arrived.request.version, bytes)
        });
        return Ok(());
    }

    let command = ArchiveCommand::Attach {
        topic: request.name.to_owned(),
        partitions: request.partitions,
        replication_factor: request.replication_factor.into(),
        attachment: Attachment {
            bucket: request.bucket.to_owned(),
            source_id: request.source_id.0,
            number: request.number as u32,
            until_ms: Some(request.until_ms).filter(|ms| *ms >= 0),
        },
    };
    let change = Change::Archive {
        command,
        validate_only: request.validate_only,
    };
    owners.request_change(cx, arrived, result_as!(AttachTopicResponse), change, None);
    Ok(())
}
