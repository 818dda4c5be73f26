//! EraseCopies (private): this node removes its copies of erased records and reports those that are left,
//! or checks that the bucket has followed a purge. A check without partitions looks for earlier topics.
//!
//! The request only hurries what would happen anyway to the logs, so wrong offsets delete no record.

mod earlier;

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_base::{ErrorCode, Offset, Timestamp, TopicId};
use highwater_meta::Topic;
use highwater_meta::config::topic::keys;
use highwater_meta::controller::floor::violation;
use highwater_meta::image::is_internal;
use highwater_tiering::format::Prefix;
use highwater_tiering::purge;
use highwater_wire::erase_copies::{EraseCopiesRequest, EraseCopiesResponse};

use super::{Context, Handled, Owners};
use crate::base::erasure::{Extent, FoundCopy, Order, Place, Subject};
use crate::base::request::Arrived;
use crate::core::Core;
use crate::owners::erasure::{encode, reject, retired_objects};
use crate::owners::metadata::screening::check_operator;

/// The partitions whose objects one request lists.
const BUCKET_PARTITIONS_MAX: usize = 16;

type Rejection = (ErrorCode, String);

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let request = arrived.decode(EraseCopiesRequest::parse)?;

    let permitted = check_operator(cx.core.access(&arrived.request), "files by an erasure");
    let topic = permitted
        .map_err(|error| (error.code, error.message))
        .and_then(|_| {
            request
                .topic
                .map(|name| erasable(cx.core, name))
                .transpose()
        });
    let topic = match topic {
        Ok(topic) => topic,
        Err((code, message)) => {
            reject(cx, &arrived.request, code, &message);
            return Ok(());
        }
    };

    let subject = match topic {
        Some(topic) if request.checks_bucket => {
            check_bucket(cx, owners, arrived, &topic, &request);
            return Ok(());
        }
        Some(topic) => subject_of(cx.core, &topic, &request),
        None => Subject::Deleted(deleted_topics(cx.core, &request)),
    };

    // A time in the future is that of a former process.
    let now_ns = cx.now.monotonic_ns;
    let since_ns = u64::try_from(request.since_ns).map_or(now_ns, |ns| ns.min(now_ns));
    let order = Order {
        subject,
        executes: !request.validate_only,
        accepts_loss: request.accepts_loss,
        journal_since_ns: (request.wipes_journal && !request.validate_only).then_some(since_ns),
        began_ms: cx.now.wall_ms,
    };
    owners.erasures.begin(cx, arrived.request, order);
    Ok(())
}

fn erasable(core: &Core, name: &str) -> Result<Topic, Rejection> {
    let Some(topic) = core.image.topic_by_name(name) else {
        let message = format!("there is no topic {name:?}");
        return Err((ErrorCode::UnknownTopicOrPartition, message));
    };
    if is_internal(name) {
        let message = format!("topic {name} is internal, and its records cannot be erased");
        return Err((ErrorCode::PolicyViolation, message));
    }
    if topic.config.floor_ms > 0 {
        let problem = "which forbids an erasure";
        let message = violation(name, topic.config.floor_ms, problem);
        return Err((ErrorCode::PolicyViolation, message));
    }
    Ok(topic.clone())
}

fn subject_of(core: &Core, topic: &Topic, request: &EraseCopiesRequest<'_>) -> Subject {
    let extents = request.partitions.iter().filter_map(|row| {
        let extent = Extent {
            superseded_below: Offset(row.superseded_below),
            log_start: Offset(row.log_start),
            log_end: Offset(row.log_end),
        };
        Some((u32::try_from(row.partition_index).ok()?, extent))
    });

    let log_starts = request.purged_partitions.iter().filter_map(|row| {
        Some((
            u32::try_from(row.partition_index).ok()?,
            Offset(row.log_start),
        ))
    });

    Subject::Topic {
        log_starts: log_starts.collect(),
        name: Arc::clone(&topic.name),
        id: topic.id,
        extents: extents.collect(),
        had_unclean_election: core.image.cluster.had_unclean_election_in(topic.id),
    }
}

/// The topics that this node knows as deleted from the bucket, and those that other nodes have reported.
fn deleted_topics(core: &Core, request: &EraseCopiesRequest<'_>) -> BTreeSet<TopicId> {
    core.image
        .retired_of_deleted()
        .map(|it| TopicId(it.topic_id))
        .chain(request.deleted_topics.iter().map(|row| row.topic_id))
        .collect()
}

/// What the metadata alone says that the bucket has left of a topic.
fn obstacles(core: &Core, topic: &Topic, now_ms: Timestamp) -> Vec<FoundCopy> {
    let mut copies = Vec::new();
    if retired_objects(core, topic.id).next().is_some() {
        let detail = "the objects from before tiered storage was turned off are not deleted yet";
        copies.push(FoundCopy {
            may_be_last: retired_objects(core, topic.id).any(|it| !it.is_due(now_ms)),
            ..FoundCopy::new(Place::Bucket, None, detail)
        });
    }
    if topic.config.is_tiered && topic.config.get(keys::REMOTE_LOG_COPY_DISABLE) {
        let detail = "remote.log.copy.disable keeps the backup from being replaced";
        copies.push(FoundCopy::new(Place::Bucket, None, detail));
    }
    copies
}

fn check_bucket(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
    topic: &Topic,
    request: &EraseCopiesRequest<'_>,
) {
    if request.partitions.len() > BUCKET_PARTITIONS_MAX {
        let count = request.partitions.len();
        let message =
            format!("it names {count} partitions; check {BUCKET_PARTITIONS_MAX} at a time");
        return reject(cx, &arrived.request, ErrorCode::InvalidRequest, &message);
    }

    let mut copies = obstacles(cx.core, topic, cx.now.wall_ms);
    let tiers = &cx.core.image.tiers;
    let order_ms = tiers
        .archive
        .orders(topic.id)
        .purged_ms
        .max(request.purged_ms);
    let prefixes = request.partitions.iter().filter_map(|row| {
        Some(Prefix {
            topic: topic.id,
            number: *tiers.live.get(&topic.id)?,
            partition: u32::try_from(row.partition_index).ok()?,
        })
    });
    let prefixes: Vec<Prefix> = prefixes.collect();

    let deleted = request
        .partitions
        .is_empty()
        .then(|| earlier::Deleted::of(&cx.core.image, cx.now.wall_ms))
        .flatten();

    // A cluster without a bucket gets here too.
    let version = arrived.request.version;
    if prefixes.is_empty() && deleted.is_none() {
        cx.core.respond(&arrived.request, cx.out, |_, bytes| {
            encode(EraseCopiesResponse::default(), &copies, version, bytes)
        });
        return;
    }

    let name = Arc::clone(&topic.name);
    let requests = &mut owners.bucket.requests;
    requests.start(cx, arrived.request, async move |bucket, bytes| {
        if let Some(deleted) = deleted {
            copies.extend(deleted.named(bucket, &name).await);
        }
        for prefix in prefixes {
            let detail = match purge::check(bucket, prefix, order_ms).await {
                Ok(None) => continue,
                Ok(Some(unpurged)) => unpurged.to_string(),
                Err(error) => error.to_string(),
            };
            copies.push(FoundCopy::new(
                Place::Bucket,
                Some(prefix.partition),
                detail,
            ));
        }
        encode(EraseCopiesResponse::default(), &copies, version, bytes)
    });
}
