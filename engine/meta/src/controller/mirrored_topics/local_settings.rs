//! Maintains the list of the settings that a copy no longer takes from its source.

use highwater_base::ErrorCode;

use crate::change::{ChangeError, ChangeOutcome, ConfigChange, ConfigTarget};
use crate::config::topic::KEYS;
use crate::controller::refuse;
use crate::image::{Image, Topic};
use crate::mirror::Definition;
use crate::mirror::settings::{LOCAL_KEYS, RETENTION_KEYS, Settings, is_copied, make_local};
use crate::record::MetadataRecord;

fn overrides_of(topic: &Topic) -> Settings {
    topic.overrides.iter().cloned().collect()
}

/// The record that gives a topic these overrides, unless it has them.
fn configured(topic: &Topic, overrides: Settings) -> Option<MetadataRecord> {
    (overrides != overrides_of(topic)).then(|| MetadataRecord::TopicConfig {
        topic_id: topic.id.0,
        config: overrides.into_iter().collect(),
    })
}

/// A topic that existed before its mirror keeps its retention, and so its history.
pub(super) fn keep_retention(topic: &Topic) -> Option<MetadataRecord> {
    let mut overrides = overrides_of(topic);
    make_local(&mut overrides, &RETENTION_KEYS);
    configured(topic, overrides)
}

/// A released topic has no source any more, so it needs no list.
pub(super) fn clear(topic: &Topic) -> Option<MetadataRecord> {
    let mut overrides = overrides_of(topic);
    overrides.remove(LOCAL_KEYS);
    configured(topic, overrides)
}

/// Completes the `wanted` overrides of a copy, so that the mirror does not undo an operator's change.
fn keep_change(
    mirror: &Definition,
    topic: &Topic,
    change: &ConfigChange,
    mut wanted: Settings,
) -> Result<Settings, ChangeError> {
    let former = overrides_of(topic);
    let is_named = |key: &str| change.operations.iter().any(|(name, ..)| name == key);
    let is_changed = |key: &str| wanted.get(key) != former.get(key);

    if let Some((key, value)) = mirror.settings.iter().find(|(key, _)| is_changed(key)) {
        let name = &mirror.name;
        let message = format!(
            "the mirror {name} sets {key} to {value:?}; change that with `highwater mirror create {name} \
             --replace --config`"
        );
        return refuse(ErrorCode::PolicyViolation, message);
    }

    // A request that replaces all overrides also names those that it merely repeats.
    let mut keys = Vec::from_iter(KEYS.iter().map(|key| key.name));
    keys.retain(|key| is_copied(key) && (is_changed(key) || is_named(key) && !change.replace));

    // Such a request must not clear the list by leaving it out.
    if let Some(list) = former.get(LOCAL_KEYS).filter(|_| !is_named(LOCAL_KEYS)) {
        wanted.insert(LOCAL_KEYS.into(), list.clone());
    }
    if !keys.is_empty() {
        make_local(&mut wanted, &keys);
    }
    Ok(wanted)
}

/// Makes each accepted change of a copy stay, or rejects it. `records` has one record for each accepted
/// change, in their order.
pub(in crate::controller) fn keep_changes_of_copies(
    changes: &[ConfigChange],
    mut outcome: ChangeOutcome,
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> ChangeOutcome {
    let mut accepted = changes
        .iter()
        .zip(&mut outcome)
        .filter(|(_, result)| result.is_ok());
    records.retain_mut(|record| {
        if let Some((change, result)) = accepted.next()
            && let ConfigTarget::Topic(name) = &change.target
            && let MetadataRecord::TopicConfig { config, .. } = record
            && let Some(mirror) = image.mirrors.definition_of(name)
            && let Some(topic) = image.topic_by_name(name)
        {
            match keep_change(mirror, topic, change, config.drain(..).collect()) {
                Ok(overrides) => config.extend(overrides),
                Err(error) => *result = Err(error),
            }
            return result.is_ok();
        }
        true
    });
    outcome
}
