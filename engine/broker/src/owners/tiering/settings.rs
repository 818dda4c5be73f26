//! What the metadata says to the tiered storage of a core.

use highwater_base::{Offset, TopicId};
use highwater_meta::config::topic::keys;
use highwater_meta::image::archive::ReadOnly;
use highwater_meta::image::is_internal;
use highwater_meta::image::tiers::Phase;
use highwater_meta::{Image, Topic};
use highwater_store::LogId;
use highwater_tiering::bucket::BucketId;
use highwater_tiering::format::Prefix;
use highwater_tiering::host::{Permission, Role, Settings};
use highwater_tiering::owner::Renewal;

use crate::base::log_facts::Leadership;
use crate::core::Core;

/// The last renewal of the bucket that the cluster has logged.
pub(crate) fn renewal_of(image: &Image) -> Renewal {
    let standing = image.tiers.archive.standing;
    Renewal {
        owner: image.tiers.owner.unwrap_or_default(),
        count: standing.renewals,
        at_ms: standing.renewed_ms,
    }
}

/// The `[bucket.NAME]` of this node's file, or its own bucket for an empty name.
pub(crate) fn bucket_named(core: &Core, name: &str) -> BucketId {
    match core
        .node
        .config
        .bucket
        .keys()
        .position(|known| known == name)
    {
        Some(index) => BucketId::Other(index),
        None if name.is_empty() => BucketId::Own,
        None => BucketId::Unknown,
    }
}

fn role_of(topic: &Topic) -> Role {
    if is_internal(&topic.name) {
        Role::Rewritten
    } else if topic.config.compacts {
        Role::Compacted
    } else {
        Role::History {
            total: topic.config.total_retention(),
            local: topic.config.local_retention(),
        }
    }
}

fn permission_of(image: &Image) -> Permission {
    match image.tiers.archive.standing.read_only {
        None => Permission::Granted,
        Some(ReadOnly::Recovered) => Permission::Recovered,
        Some(ReadOnly::Claiming { .. } | ReadOnly::Mismatch) => Permission::Suspended,
    }
}

fn settings_of(core: &Core, log: LogId) -> Option<Settings> {
    let key = core.store.key(log)?;
    let (partition, index) = ((key.topic_id, key.partition), key.partition.0 as u32);
    let topic = core.image.topic(key.topic_id)?;
    let tiers = &core.image.tiers;
    // A standalone node does not repeat deletions in its local log.
    let first_kept = core
        .image
        .first_kept(partition)
        .min(core.store.log_start(log));
    let first_kept = first_kept.max(core.logs[log].first_kept).0;

    if let Some(source) = tiers.attached.get(&topic.id) {
        let prefix = Prefix {
            topic: TopicId(source.source_id),
            number: source.number,
            partition: index,
        };
        return Some(Settings::attached(
            prefix,
            bucket_named(core, &source.bucket),
            source.until_ms,
            first_kept,
        ));
    }
    let prefix = Prefix {
        topic: topic.id,
        number: core.image.tier_number(topic)?,
        partition: index,
    };
    let role = role_of(topic);

    let unclean_epoch = core
        .image
        .cluster
        .partition(partition)
        .and_then(|it| it.unclean_epoch);
    let (orders, resumption) = (
        tiers.archive.orders(topic.id),
        tiers.archive.resumption(partition),
    );

    Some(Settings {
        prefix,
        role,
        copies: !(topic.config.is_tiered && topic.config.get(keys::REMOTE_LOG_COPY_DISABLE)),
        owner: tiers.owner.filter(|_| tiers.phase != Phase::Unclaimed),
        permission: permission_of(&core.image),
        first_kept,
        unclean_epoch: unclean_epoch.map(|it| it.as_leader_epoch()),
        awaits_catalog: topic.config.is_tiered
            && index >= tiers.archive.listed_partitions(topic.id),
        is_unsettled: topic.config.is_tiered
            && unclean_epoch.is_some_and(|it| it.0 > resumption.epoch),
        resumes_at: resumption.offset,
        restored_start: tiers
            .restored
            .get(&topic.id)
            .and_then(|it| it.starts.get(index as usize).copied()),
        accepted_ms: orders.accepted_ms,
        purged_ms: orders.purged_ms,
    })
}

/// The leadership of a log has changed, or something that the metadata says of it.
pub(crate) fn follow(core: &mut Core, log: LogId) {
    let settings = settings_of(core, log);
    if let Some(it) = settings {
        core.logs[log].first_kept = Offset(it.first_kept);
    }

    // An election may get here before the slice that configures the log. The store and the tiers must
    // switch together, or the store's retention would delete records that wait for their upload.
    if settings.is_some() != core.tiers.settings(log).is_some()
        && let Some(key) = core.store.key(log)
        && let Some(topic) = core.image.topic(key.topic_id)
    {
        core.store.set_config(log, topic.config.log_config());
    }

    let is_confirmed = match core.logs[log].leadership {
        Leadership::Leads | Leadership::Frozen => true,
        Leadership::Unconfirmed { begins_at } | Leadership::Held { begins_at } => {
            core.store.committed_end(log) >= begins_at
        }
        Leadership::Follows => false,
    };
    core.tiers.configure(log, settings, is_confirmed);
}
