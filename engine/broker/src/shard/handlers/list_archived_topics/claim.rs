//! Counts what some partitions lose in the bucket if this cluster claims it.
//!
//! Only leaders know their logs, so the command collects those figures and sends them along. The response
//! has one row for each partition of the request, in the same order.

use std::collections::BTreeMap;

use highwater_base::{ErrorCode, Now};
use highwater_meta::Image;
use highwater_store::Retention;
use highwater_tiering::Bucket;
use highwater_tiering::bucket::BucketId;
use highwater_tiering::format::Prefix;
use highwater_tiering::owner::claim::{
    Cause, Claimant, Continuation, Loss, Question, Uncounted, count_all,
};
use highwater_wire::list_archived_topics::{
    ClaimedCause, ClaimedLoss, ClaimedPartition, ListArchivedTopicsRequest,
    ListArchivedTopicsResponse,
};
use highwater_wire::{Array, DecodeError};

use super::{Arrived, Context, Encoded, Handled, Limits, Owners, encode_error, read};

/// The heads of so many partitions can be read within the time of one request.
const PARTITIONS_MAX: usize = 256;

/// `None` stands for a partition whose leader has not reported its log.
type Partition = (Prefix, Option<Claimant>);

pub(super) fn handle(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
    request: &ListArchivedTopicsRequest<'_>,
) -> Handled {
    if request.claimed.len() > PARTITIONS_MAX {
        return Err(DecodeError::Invalid {
            field: "number of claimed partitions",
            found: request.claimed.len() as i64,
            allowed: "at most 256 in one request",
        });
    }

    let describe = |row: ClaimedPartition| {
        let prefix = Prefix {
            topic: row.topic_id,
            number: row.number as u32,
            partition: row.partition_index as u32,
        };
        (prefix, claimant_of(&cx.core.image, prefix, &row))
    };
    let partitions: Vec<Partition> = request.claimed.iter().map(describe).collect();

    let (version, now) = (arrived.request.version, cx.now);
    let job = async move |bucket: &dyn Bucket, bytes: &mut Vec<u8>| {
        respond(bucket, &partitions, now, version, bytes).await
    };
    owners.bucket.requests.start(cx, arrived.request, job);
    Ok(())
}

fn claimant_of(image: &Image, prefix: Prefix, row: &ClaimedPartition) -> Option<Claimant> {
    let Some(topic) = image.topic(prefix.topic) else {
        let is_deleted = image
            .tiers
            .retired
            .contains_key(&(prefix.topic, prefix.number));
        return Some(Claimant::Abandons(if is_deleted {
            Cause::DeletedTopic
        } else {
            Cause::MissingPartition
        }));
    };
    if image.tier_number(topic) != Some(prefix.number) {
        return Some(Claimant::Abandons(Cause::TieringOff));
    }
    if prefix.partition >= topic.partitions {
        return Some(Claimant::Abandons(Cause::MissingPartition));
    }

    let archive = &image.tiers.archive;
    let renewed_ms = archive.standing.renewed_ms;
    // A pass from before the last renewal is part of the owner's own history.
    let is_pass_of_owner = (0..renewed_ms).contains(&row.compacted_ms);
    (row.log_start >= 0).then(|| {
        Claimant::Continues(Continuation {
            offsets: row.log_start..row.log_end,
            retention: topic.config.total_retention(),
            is_compacted: topic.config.compacts,
            compacted_below: if is_pass_of_owner {
                0
            } else {
                row.compacted_below
            },
            renewed_ms,
            accepted_ms: archive.orders(topic.id).accepted_ms,
            conflicting: row.conflicting_records.try_into().ok(),
        })
    })
}

async fn respond(
    bucket: &dyn Bucket,
    partitions: &[Partition],
    now: Now,
    version: i16,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let code = ErrorCode::KafkaStorageError;
    let (catalog, corruption) = match read(bucket, BucketId::Own, &[], None).await {
        Ok(found) => found,
        Err(error) => return encode_error(code, &error.to_string(), version, bytes),
    };
    let listed: BTreeMap<_, _> = catalog
        .topics
        .iter()
        .map(|topic| (topic.id, topic))
        .collect();

    let mut questions = Vec::new();
    for (prefix, claimant) in partitions {
        let Some(topic) = listed.get(&prefix.topic.0) else {
            let message = "the bucket's owner has changed its topics meanwhile; repeat the command";
            return encode_error(ErrorCode::InvalidRequest, message, version, bytes);
        };
        questions.push(Question {
            prefix: *prefix,
            owner: Limits::in_catalog(&catalog, topic).retention,
            claimant: claimant.clone(),
        });
    }

    let losses = count_all(bucket, &questions, now).await;
    let arena = bumpalo::Bump::new();
    let rows: Vec<_> = questions
        .iter()
        .zip(&losses)
        .map(|(question, loss)| row_of(question.owner, loss, &arena))
        .collect();
    let response = ListArchivedTopicsResponse {
        corrupt_catalog: &corruption.map_or_else(String::new, |error| error.to_string()),
        losses: Array::from(&rows),
        ..Default::default()
    };
    response.encode(version, bytes)
}

fn row_of<'a>(
    owner: Retention,
    loss: &Result<Loss, Uncounted>,
    arena: &'a bumpalo::Bump,
) -> ClaimedLoss<'a> {
    let mut row = ClaimedLoss {
        floor_ms: owner.floor_ms,
        uncounted: None,
        ..Default::default()
    };
    match loss {
        Ok(loss) => {
            let causes = loss.causes.iter().map(|(cause, records)| ClaimedCause {
                cause: cause.name(),
                records: *records as i64,
            });
            row.causes = Array::from(&*arena.alloc_slice_fill_iter(causes));
            row.protected_records = loss.protected as i64;
        }
        Err(why) => row.uncounted = Some(arena.alloc_str(&why.to_string())),
    }
    row
}
