//! When the data directory gets the format that earlier releases reject: before its first compacted topic,
//! transaction, group of KIP-848, user, ACL or quota. They would serve aborted records, drop the records of
//! such groups, and ignore the ACLs. The first share group, Streams group, mirror, role or tiered topic
//! raises it once more, and so does the first retention floor, renewal of the bucket, attached topic or
//! owner of a mirror or of dead letters.

use highwater_base::CoreId;
use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_meta::config::topic::protects_records;
use highwater_meta::image::Image;
use highwater_meta::image::mirrors::MirrorRecord;
use highwater_meta::image::tiers::TierRecord;
use highwater_meta::internal_topics;
use highwater_meta::record::MetadataRecord;
use highwater_port::Outbox;
use highwater_security::authorizer::MODE_KEY;
use highwater_store::superblock::{
    FORMAT_VERSION_ARCHIVE, FORMAT_VERSION_COMPACTED, FORMAT_VERSION_QUEUES,
};

use crate::base::message::Message;
use crate::core::Core;

fn is_of_format_5(record: &MirrorRecord) -> bool {
    matches!(
        record,
        MirrorRecord::AcceptedLosses(..) | MirrorRecord::Mark(..)
    )
}

/// The format that a record of the metadata needs; 0 if any will do.
pub fn needed_by(record: &MetadataRecord, image: &Image) -> u32 {
    if matches!(record, MetadataRecord::Tier(it) if matches!(**it, TierRecord::Archive(_))) {
        return FORMAT_VERSION_ARCHIVE;
    }
    if matches!(record, MetadataRecord::Delegation(_))
        || matches!(record, MetadataRecord::Mirror(it) if is_of_format_5(it))
    {
        return FORMAT_VERSION_ARCHIVE;
    }
    let needs_fourth = if let MetadataRecord::Topic { config, .. }
    | MetadataRecord::TopicConfig { config, .. } = record
    {
        if is_protected(config) && !mutant("O69") {
            return FORMAT_VERSION_ARCHIVE;
        }
        highwater_meta::image::tiers::is_enabled(config)
    } else {
        matches!(
            record,
            MetadataRecord::Tier(_) | MetadataRecord::Mirror(_) | MetadataRecord::Membership { .. }
        )
    };
    version(needs_fourth, is_needed_by(record, image))
}

/// The same for all of the metadata.
pub fn needed_in(image: &Image) -> u32 {
    if image.tiers.archive != Default::default()
        || !image.tiers.attached.is_empty()
        || (image.mirrors.definitions.values()).any(|it| !it.accepted_losses.is_empty())
        || !image.mirrors.marks.is_empty()
        || image.delegations.records().next().is_some()
        || image
            .topics_by_name()
            .any(|topic| is_protected(&topic.overrides))
    {
        return FORMAT_VERSION_ARCHIVE;
    }
    version(
        image.tiers.is_used()
            || image.security.acls.roles.count() > 0
            || !image.tiers.restored.is_empty()
            || image.mirrors.records().next().is_some(),
        is_needed_in(image),
    )
}

fn is_protected(overrides: &[(String, String)]) -> bool {
    overrides
        .iter()
        .any(|(key, value)| protects_records(key, value))
}

fn version(needs_fourth: bool, needs_third: bool) -> u32 {
    if needs_fourth {
        FORMAT_VERSION_QUEUES
    } else if needs_third {
        FORMAT_VERSION_COMPACTED
    } else {
        0
    }
}

/// Whether a record of the metadata needs format 3.
fn is_needed_by(record: &MetadataRecord, image: &Image) -> bool {
    matches!(record, MetadataRecord::GroupConfig { .. })
        || record.is_of_security()
        || matches!(record, MetadataRecord::BrokerConfig { config, .. }
            if config.iter().any(|it| it.0 == MODE_KEY))
        || matches!(record, MetadataRecord::Topic { name, .. } if is_newer_topic(name))
        || may_compact(record, image)
}

/// The same for all of the metadata.
fn is_needed_in(image: &Image) -> bool {
    image.topics_by_name().any(|it| is_newer_topic(&it.name))
        || image.group_settings.groups().len() > 0
        || image.defaults().compacts
        || image.security.records().next().is_some()
        || image.topics_by_name().any(|topic| topic.config.compacts)
}

/// Whether a topic is that of a coordinator which earlier releases lack.
pub fn is_newer_topic(name: &str) -> bool {
    internal_topics::named(name).is_some_and(|it| it.since.is_some())
}

/// Whether a record may make a topic compacted.
fn may_compact(record: &MetadataRecord, image: &Image) -> bool {
    let config = if let MetadataRecord::Topic { name, config, .. } = record {
        (!highwater_meta::image::is_internal(name)).then_some(config)
    } else if let MetadataRecord::TopicConfig { topic_id, config } = record {
        let topic = image.topic(highwater_base::TopicId(*topic_id));
        topic
            .is_none_or(|it| !highwater_meta::image::is_internal(&it.name))
            .then_some(config)
    } else if let MetadataRecord::BrokerConfig { config, .. } = record {
        Some(config)
    } else {
        None
    };
    let mut values = config.into_iter().flatten().map(|(_, value)| value);
    values.any(|value| {
        value
            .split(|it: char| !it.is_alphanumeric())
            .any(|word| word == "compact")
    })
}

/// Only core 0 writes the superblock. Every core gets [`Message::FormatRaised`].
pub fn request(version: u32, out: &mut Outbox<Message>) {
    out.mail(CoreId(0), Message::RaiseFormat(version));
}

/// On core 0: the write has ended.
pub fn announce(core: &Core, result: Result<u32, DiskError>, out: &mut Outbox<Message>) {
    if let Err(error) = result {
        tracing::error!(%error, "cannot update the superblock; retrying");
    }
    (0..core.cores as u16).for_each(|to| out.mail(CoreId(to), Message::FormatRaised(result.ok())));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_floor_locks_earlier_releases_out() {
        for (floor_ms, format) in [("0", 0), ("1", FORMAT_VERSION_ARCHIVE)] {
            let mut image = Image::new(1, Default::default());
            let record = MetadataRecord::Topic {
                topic_id: [7; 16],
                name: "ledger".to_owned(),
                partitions: 1,
                core_slot_base: 0,
                config: vec![("retention.floor.ms".to_owned(), floor_ms.to_owned())],
            };
            assert_eq!(needed_by(&record, &image), format);
            image.apply(&record);
            assert_eq!(needed_in(&image), format);
        }
    }
}
