//! ListArchivedTopics (private): the tiered topics in the catalog of one of this node's buckets. With a
//! tagged field, it counts what `highwater tier claim` would delete instead.

mod claim;

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Timestamp, TopicId};
use highwater_meta::catalog::{Catalog, CatalogTopic};
use highwater_meta::config::TopicConfig;
use highwater_meta::config::topic::keys;
use highwater_meta::image::is_internal;
use highwater_store::Retention;
use highwater_tiering::bucket::BucketId;
use highwater_tiering::catalog_choice::{Listing, choose};
use highwater_tiering::format::unseal;
use highwater_tiering::{Bucket, TierError};
use highwater_wire::Array;
use highwater_wire::list_archived_topics::{
    ArchivedTopic, ListArchivedTopicsRequest, ListArchivedTopicsResponse,
};

use super::{Context, Encoded, Handled, Owners};
use crate::base::request::Arrived;
use crate::owners::metadata::screening::check_operator;
use crate::owners::tiering::settings::bucket_named;

/// The partitions and the limits of this cluster's tiered topics, by id and number.
type OwnTopics = BTreeMap<([u8; 16], u32), (u32, Limits)>;

/// The settings by which a topic loses records.
#[derive(Clone, Copy)]
struct Limits {
    retention: Retention,
    /// -1 for a topic that is not compacted.
    compaction_lag_ms: i64,
}

impl Limits {
    fn of(config: &TopicConfig) -> Limits {
        Limits {
            retention: config.total_retention(),
            compaction_lag_ms: if config.compacts {
                config.get(keys::MIN_COMPACTION_LAG_MS)
            } else {
                -1
            },
        }
    }

    /// The limits under which the bucket's owner keeps a topic.
    fn in_catalog(catalog: &Catalog, topic: &CatalogTopic) -> Limits {
        let mut config = TopicConfig::default();
        for (key, value) in catalog.topic_defaults.iter().chain(&topic.overrides) {
            // A node ignores an override that it does not know, too.
            let _ = config.set(key, value);
        }
        Limits::of(&config)
    }
}

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let request = arrived.decode(ListArchivedTopicsRequest::parse)?;
    let version = arrived.request.version;
    if let Err(error) = check_operator(cx.core.access(&arrived.request), "the use of a bucket") {
        cx.core.respond(&arrived.request, cx.out, |_, bytes| {
            encode_error(error.code, &error.message, version, bytes)
        });
        return Ok(());
    }
    if !request.claimed.is_empty() {
        return claim::handle(cx, owners, arrived, &request);
    }

    let id = bucket_named(cx.core, request.bucket);
    let names = Vec::from_iter(request.topics.iter().map(str::to_owned));
    let until_ms = Some(request.until_ms).filter(|ms| *ms >= 0);
    let image = &cx.core.image;
    let own = Vec::from_iter(image.numbered_topics().filter_map(|(topic, number)| {
        let key = (topic.id.0, number?);
        Some((key, (topic.partitions, Limits::of(&topic.config))))
    }));
    let undo_hours = image.shared().bucket_undo_hours();

    let respond = async move |bucket: &dyn Bucket, bytes: &mut Vec<u8>| {
        let code = ErrorCode::KafkaStorageError;
        match read(bucket, id, &names, until_ms).await {
            Ok((catalog, _)) => encode(
                &catalog,
                &OwnTopics::from_iter(own),
                undo_hours,
                version,
                bytes,
            ),
            Err(error) => encode_error(code, &error.to_string(), version, bytes),
        }
    };
    owners.bucket.requests.start(cx, arrived.request, respond);
    Ok(())
}

/// The catalog of the moment, with only the chosen topics. It is empty for a bucket that has none.
/// The error beside it is that of a later catalog, which is corrupt.
async fn read(
    bucket: &dyn Bucket,
    id: BucketId,
    names: &[String],
    until_ms: Option<Timestamp>,
) -> Result<(Catalog, Option<TierError>), TierError> {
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
    let mut corruption = choice.corrupt.pop();
    if let Some(error) = corruption.take_if(|_| is_incomplete) {
        return Err(error);
    }
    let catalog = Catalog {
        topics: choice.topics.into_values().map(|it| it.topic).collect(),
        ..choice
            .catalog
            .and_then(|it| decode(&it.body.0))
            .unwrap_or_default()
    };
    Ok((catalog, corruption))
}

/// The settings by which the catalog keeps more of a topic than `own` does, as `KEY=VALUE` words.
fn stricter_settings(catalog: &Catalog, topic: &CatalogTopic, own: Limits) -> String {
    let listed = Limits::in_catalog(catalog, topic);
    let limits = [
        ("retention.ms", listed.retention.ms, own.retention.ms),
        (
            "retention.bytes",
            listed.retention.bytes,
            own.retention.bytes,
        ),
        (
            "retention.floor.ms",
            listed.retention.floor_ms,
            own.retention.floor_ms,
        ),
        (
            "min.compaction.lag.ms",
            listed.compaction_lag_ms,
            own.compaction_lag_ms,
        ),
    ];
    let keeps_more = |listed: i64, own: i64| own >= 0 && !(0..=own).contains(&listed);
    let stricter = limits
        .into_iter()
        .filter(|(_, listed, own)| keeps_more(*listed, *own));
    Vec::from_iter(stricter.map(|(key, value, _)| format!("{key}={value}"))).join(" ")
}

/// `own` and `undo_hours` describe this cluster.
fn encode(
    catalog: &Catalog,
    own: &OwnTopics,
    undo_hours: u64,
    version: i16,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let arena = bumpalo::Bump::new();
    let of_clients = catalog
        .topics
        .iter()
        .filter(|topic| !is_internal(&topic.name));
    let topics = Vec::from_iter(of_clients.filter_map(|topic| {
        let here = own.get(&(topic.id, topic.number?));
        let stricter = here.map(|(_, limits)| stricter_settings(catalog, topic, *limits));
        Some(ArchivedTopic {
            name: &topic.name,
            topic_id: TopicId(topic.id),
            number: topic.number? as i32,
            partitions: topic.partitions as i32,
            is_continued: here.is_some_and(|(partitions, _)| *partitions >= topic.partitions),
            stricter_settings: arena.alloc_str(&stricter.unwrap_or_default()),
        })
    }));
    let longer_undo =
        Some(catalog.undo_hours()).filter(|hours| *hours > undo_hours && !mutant("O85"));
    let response = ListArchivedTopicsResponse {
        longer_undo_hours: longer_undo.map_or(-1, |hours| hours as i64),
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
