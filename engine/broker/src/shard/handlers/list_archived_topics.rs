//! ListArchivedTopics (private): the tiered topics in the catalog of one of this node's buckets.

use highwater_base::{ErrorCode, Timestamp, TopicId};
use highwater_meta::catalog::{Catalog, CatalogTopic};
use highwater_meta::image::is_internal;
use highwater_tiering::bucket::BucketId;
use highwater_tiering::catalog_choice::{Listing, choose};
use highwater_tiering::format::unseal;
use highwater_tiering::{Bucket, TierError};
use highwater_wire::Array;
use highwater_wire::list_archived_topics::{
    ArchivedTopic, ListArchivedTopicsRequest, ListArchivedTopicsResponse,
};

use super::{Context, Encoded, Handled, Owners, check_entries};
use crate::base::request::Arrived;
use crate::owners::metadata::screening::check_operator;
use crate::owners::tiering::settings::bucket_named;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let request = arrived.decode(ListArchivedTopicsRequest::parse)?;
    check_entries([request.topics.len()])?;
    let version = arrived.request.version;
    if let Err(error) = check_operator(cx.core.access(&arrived.request), "the use of a bucket") {
        cx.core.respond(&arrived.request, cx.out, |_, bytes| {
            encode_error(error.code, &error.message, version, bytes)
        });
        return Ok(());
    }

    let id = bucket_named(cx.core, request.bucket);
    let names = Vec::from_iter(request.topics.iter().map(str::to_owned));
    let until_ms = Some(request.until_ms).filter(|ms| *ms >= 0);
    let requests = &mut owners.bucket.requests;
    requests.start(cx, arrived.request, async move |bucket, bytes| match read(
        bucket, id, &names, until_ms,
    )
    .await
    {
        Ok(catalog) => encode(&catalog, version, bytes),
        Err(error) => encode_error(
            ErrorCode::KafkaStorageError,
            &error.to_string(),
            version,
            bytes,
        ),
    });
    Ok(())
}

/// The catalog of the moment, with only the chosen topics. It is empty for a bucket that has none.
async fn read(
    bucket: &dyn Bucket,
    id: BucketId,
    names: &[String],
    until_ms: Option<Timestamp>,
) -> Result<Catalog, TierError> {
    let decode = |bytes: &[u8]| unseal::<Catalog>(bytes).ok().filter(Catalog::is_valid);
    let listing = |topic: CatalogTopic| Listing {
        name: topic.name.clone(),
        id: topic.id,
        is_tiered: topic.number.is_some(),
        topic,
    };
    let listings = |bytes: &[u8]| Some(decode(bytes)?.topics.into_iter().map(listing).collect());
    let mut choice = choose(bucket.select(id)?, names, until_ms, listings).await?;

    // A corrupt catalog matters only if no other one has what is wanted.
    let is_incomplete = choice.catalog.is_none() || choice.topics.len() < names.len();
    if let Some(error) = choice.corrupt.pop().filter(|_| is_incomplete) {
        return Err(error);
    }
    Ok(Catalog {
        topics: choice.topics.into_values().map(|it| it.topic).collect(),
        ..choice
            .catalog
            .and_then(|it| decode(&it.body.0))
            .unwrap_or_default()
    })
}

fn encode(catalog: &Catalog, version: i16, bytes: &mut Vec<u8>) -> Encoded {
    let of_clients = catalog
        .topics
        .iter()
        .filter(|topic| !is_internal(&topic.name));
    let topics = Vec::from_iter(of_clients.filter_map(|topic| {
        Some(ArchivedTopic {
            name: &topic.name,
            topic_id: TopicId(topic.id),
            number: topic.number? as i32,
            partitions: topic.partitions as i32,
        })
    }));
    let response = ListArchivedTopicsResponse {
        last_number: catalog.last_number as i32,
        next_producer_id: catalog.next_producer_id,
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(version, bytes)
}

fn encode_error(code: ErrorCode, message: &str, version: i16, bytes: &mut Vec<u8>) -> Encoded {
    let response = ListArchivedTopicsResponse {
        error_code: code.code(),
        error_message: Some(message),
        ..Default::default()
    };
    response.encode(version, bytes)
}
