//! The name, settings and first offsets with which a restore creates a topic.

use highwater_base::mutants::mutant;
use highwater_base::{Timestamp, TopicId};
use highwater_meta::catalog::{Catalog, CatalogTopic};
use highwater_meta::change::{NewTopic, RestoredTopic};
use highwater_meta::config::topic::{RETENTION_FLOOR, TopicConfig};
use highwater_meta::image::tiers::{ENABLE, Restored};
use highwater_tiering::format::batch_bytes;

use crate::options::Options;
use crate::source::{Source, SourceTopic};

/// A copy keeps its retention only if that deletes none of its records within this time.
const COPY_LIFE_MIN_MS: i64 = 24 * 3_600_000;

/// The settings with which the topic ran, and descriptions of those that this release rejects.
pub(crate) fn settings_of(listed: &CatalogTopic, catalog: &Catalog) -> (TopicConfig, Vec<String>) {
    let (mut config, mut invalid) = (TopicConfig::default(), Vec::new());
    for (key, value) in catalog.topic_defaults.iter().chain(&listed.overrides) {
        if let Err(error) = config.set(key, value) {
            invalid.push(format!(
                "the setting {key}={value} of topic {}: {error}",
                listed.name
            ));
        }
    }
    (config, invalid)
}

/// The settings by which a copy would soon delete what was just restored. They become -1.
pub(crate) fn lifted_limits(
    topic: &SourceTopic,
    catalog: &Catalog,
    now_ms: Timestamp,
) -> Vec<&'static str> {
    let retention = settings_of(&topic.listed, catalog).0.total_retention();
    let expired_ms = (now_ms + COPY_LIFE_MIN_MS).saturating_sub(retention.ms);
    let (mut is_too_old, mut is_too_large) = (false, false);
    for partition in &topic.partitions {
        if let Some(run) = partition.selection.as_ref().and_then(|it| it.selected) {
            let bytes = batch_bytes(&partition.kept.span.extents);
            is_too_old |= retention.ms >= 0 && run.oldest_ms < expired_ms && !mutant("O47");
            is_too_large |= u64::try_from(retention.bytes).is_ok_and(|limit| bytes > limit);
        }
    }

    let limits = [
        is_too_old.then_some("retention.ms"),
        is_too_large.then_some("retention.bytes"),
    ];
    limits.into_iter().flatten().collect()
}

fn defaults_of(listed: &CatalogTopic, catalog: &Catalog) -> Vec<(String, String)> {
    let mut defaults = catalog.topic_defaults.clone();
    for (_, value) in &mut defaults {
        // In the source, this default did not apply to a tiered topic.
        if value.contains("compact") && !listed.is_compacted {
            *value = if value.contains("delete") {
                "delete"
            } else {
                ""
            }
            .to_owned();
        }
    }
    defaults
}

pub(crate) fn describe(
    topic: &SourceTopic,
    source: &Source,
    options: &Options,
    now_ms: Timestamp,
) -> RestoredTopic {
    let Options { since, until, .. } = *options;
    let (listed, is_copy) = (&topic.listed, until.is_some());
    let mut configs = listed.overrides.clone();
    let defaults = defaults_of(listed, &source.catalog);
    if is_copy {
        let lifted = lifted_limits(topic, &source.catalog, now_ms);
        configs.extend(lifted.into_iter().map(|key| (key.into(), "-1".into())));
        configs.push((ENABLE.into(), "false".into()));
    }
    if !options.topics.is_empty() && !options.prefix.is_empty() {
        // A floor would keep the operator from deleting a copy beside the original.
        configs.retain(|(key, _)| key != RETENTION_FLOOR);
    }

    let is_awaited = topic.is_copied_by_leaders();
    let imports = !topic.partitions.is_empty() && (is_copy || listed.is_compacted) && !is_awaited;
    // The logs of an awaited topic begin at 0, so their leaders copy the whole backup.
    let offsets = topic
        .partitions
        .iter()
        .filter(|_| !is_awaited)
        .map(|it| it.offsets());
    let mut starts = Vec::from_iter(offsets.map(|it| if imports { it.start } else { it.end }));
    starts.resize(listed.partitions as usize, 0);
    let mode = if options.all_uploads { " all" } else { "" };

    RestoredTopic {
        topic: NewTopic {
            name: format!("{}{}", options.prefix, listed.name),
            partitions: listed.partitions as i32,
            replication_factor: options
                .replication_factor
                .unwrap_or(listed.replication_factor),
            assignments: Vec::new(),
            configs: configs
                .into_iter()
                .map(|(key, value)| (key, Some(value)))
                .collect(),
        },
        id: (!is_copy).then_some(listed.id),
        number: listed.number.filter(|_| !is_copy),
        defaults,
        restored: Restored {
            source: format!("{} {since:?} {until:?}{mode}", TopicId(listed.id)),
            starts,
            imports,
        },
    }
}
