//! Decides on configurations: the overrides a change leaves a topic with, and what it changes of
//! a running broker.

use std::collections::BTreeSet;

use highwater_base::{ErrorCode, NodeId};
use highwater_security::authorizer::{MODE_KEY, Mode};
use highwater_wire::NODE_MODE;

use super::{
    ChangeError, ChangeOutcome, Changed, ConfigChange, ConfigOperation, ConfigTarget,
    check_not_internal, known_topic, refuse, repeated,
};
use crate::config::broker::{self, BrokerConfigError, Layer, Setting};
use crate::config::group;
use crate::config::shared::{PUBLISHED, PUBLISHED_BYTES_MAX};
use crate::config::topic::{self, ConfigType, TopicConfigError};
use crate::image::Image;
use crate::image::nodes::REMOVED_DISKS;
use crate::image::tiers::ENABLE;
use crate::record::MetadataRecord;

/// Keys of a node's layer that the cluster maintains, and that no client deletes.
const INTERNAL_KEYS: [&str; 2] = [PUBLISHED, REMOVED_DISKS];

pub(super) fn check_configs(
    configs: &[(String, Option<String>)],
    image: &Image,
) -> Result<Vec<(String, String)>, ChangeError> {
    let by_default = image
        .defaults()
        .is_tiered
        .then(|| (ENABLE.to_owned(), "true".to_owned()));
    super::tiers::check_overrides(
        None,
        check_changed_configs(configs, Vec::from_iter(by_default), None, image)?,
        image,
    )
}

/// Validates `configs` and adds them to the `kept` overrides. Those were valid for the release that
/// stored them. If they no longer are, or already conflict, they do not block a change of other keys.
fn check_changed_configs(
    configs: &[(String, Option<String>)],
    kept: Vec<(String, String)>,
    stored_conflict: Option<&TopicConfigError>,
    image: &Image,
) -> Result<Vec<(String, String)>, ChangeError> {
    let mut parsed = image.defaults().clone();
    for (name, value) in &kept {
        // The image ignores an invalid override too, and logs it.
        let _ = parsed.set(name, value);
    }
    let mut overrides = kept;
    for (name, value) in configs {
        let Some(value) = value else {
            let message = format!("{name} is null; leave it out to have the default");
            return refuse(ErrorCode::InvalidConfig, message);
        };
        if let Err(error) = parsed.set(name, value) {
            return refuse(ErrorCode::InvalidConfig, error.to_string());
        }
        let value = topic::find(name).map_or_else(String::new, |key| parsed.value(key));
        overrides.retain(|(known, _)| known != name);
        overrides.push((name.clone(), value));
    }
    if let Err(error) = parsed.check_together()
        && stored_conflict != Some(&error)
    {
        return refuse(ErrorCode::InvalidConfig, error.to_string());
    }
    overrides.sort();
    Ok(overrides)
}

/// Who asks for a change of settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requester {
    Client,
    SuperUser,
    Mirror,
}

impl Requester {
    pub(super) fn client(is_super_user: bool) -> Requester {
        if is_super_user {
            Requester::SuperUser
        } else {
            Requester::Client
        }
    }
}

/// Decides on the settings that a mirror gives its copies.
pub(super) fn configure_all(
    changes: &[ConfigChange],
    image: &Image,
    broker_ids: &[i32],
    records: &mut Vec<MetadataRecord>,
) -> ChangeOutcome {
    configure_as(Requester::Mirror, changes, image, broker_ids, records)
}

/// Decides on the changes of one request. Each entry succeeds or fails by itself.
pub(super) fn configure_as(
    requester: Requester,
    changes: &[ConfigChange],
    image: &Image,
    broker_ids: &[i32],
    records: &mut Vec<MetadataRecord>,
) -> ChangeOutcome {
    let keys: Vec<(u8, &str)> = changes
        .iter()
        .map(|change| target_key(&change.target, image))
        .collect();
    let mut seen = BTreeSet::new();
    let repeated: BTreeSet<_> = keys.iter().filter(|key| !seen.insert(**key)).collect();
    changes
        .iter()
        .zip(&keys)
        .map(|(change, key)| {
            if repeated.contains(key) {
                let message = format!(
                    "{} is named more than once in the request",
                    spoken(&change.target)
                );
                return refuse(ErrorCode::InvalidRequest, message);
            }
            records.push(match &change.target {
                ConfigTarget::Group(name) => configure_group(name, change, image)?,
                ConfigTarget::Topic(name) => configure_topic(name, change, requester, image)?,
                ConfigTarget::Broker(name) => configure_broker(name, change, image, broker_ids)?,
            });
            Ok(Changed::Done)
        })
        .collect()
}

/// What makes two targets the same: all ids that a node alone shows are that node.
fn target_key<'a>(target: &'a ConfigTarget, image: &Image) -> (u8, &'a str) {
    match target {
        ConfigTarget::Topic(name) => (0, name),
        ConfigTarget::Group(name) => (3, name),
        ConfigTarget::Broker(name) if name.is_empty() => (1, ""),
        ConfigTarget::Broker(name) if node_of_cluster(name, image).is_some() => (2, name),
        ConfigTarget::Broker(_) => (2, ""),
    }
}

/// The node of a cluster that has this id.
fn node_of_cluster(name: &str, image: &Image) -> Option<Layer> {
    let id = name.parse().ok()?;
    image.cluster.node(NodeId(id)).map(|_| Layer::Node(id))
}

fn spoken(target: &ConfigTarget) -> String {
    match target {
        ConfigTarget::Group(name) => format!("group {name}"),
        ConfigTarget::Topic(name) => format!("topic {name}"),
        ConfigTarget::Broker(name) if name.is_empty() => "the default of all brokers".to_string(),
        ConfigTarget::Broker(name) => format!("broker {name}"),
    }
}

fn configure_topic(
    name: &str,
    change: &ConfigChange,
    requester: Requester,
    image: &Image,
) -> Result<MetadataRecord, ChangeError> {
    let topic = known_topic(name, image)?;
    // Its partitions move as others do.
    let is_throttle = |key: &str| topic::THROTTLED_REPLICAS.contains(&key);
    if change.replace || !change.operations.iter().all(|it| is_throttle(&it.0)) {
        check_not_internal(&topic.name)?;
    }
    let overrides = fold_operations(change, &topic.overrides, |name| match topic::find(name) {
        Some(known) => Ok((known.kind, known.default.to_string())),
        None => {
            let message = format!("unknown topic configuration {name}");
            refuse(ErrorCode::InvalidConfig, message)
        }
    })?;
    // A request that replaces all overrides has to repeat those that it keeps.
    let is_named = |key: &str| !change.replace && change.operations.iter().any(|it| it.0 == key);
    let (kept, changed): (Vec<_>, Vec<_>) = overrides
        .into_iter()
        .partition(|pair| topic.overrides.contains(pair) && !is_named(&pair.0));
    let pairs: Vec<(String, Option<String>)> = changed
        .into_iter()
        .map(|(key, value)| (key, Some(value)))
        .collect();
    let stored_conflict = topic.config.check_together().err();
    let config = check_changed_configs(&pairs, kept, stored_conflict.as_ref(), image)?;
    let config = super::tiers::check_overrides(Some(topic), config, image)?;
    super::floor::check_settings(topic, &image.config_with(topic, &config), change, requester)?;
    Ok(MetadataRecord::TopicConfig {
        topic_id: topic.id.0,
        config,
    })
}

fn configure_group(
    name: &str,
    change: &ConfigChange,
    image: &Image,
) -> Result<MetadataRecord, ChangeError> {
    let current = image.group_settings.of(name);
    if name.is_empty() {
        return refuse(
            ErrorCode::InvalidRequest,
            "the group id is empty; defaults are the broker keys group.*",
        );
    }
    if current.is_empty() && image.group_settings.groups().len() >= group::GROUPS_MAX {
        return refuse(
            ErrorCode::PolicyViolation,
            format!(
                "{} groups have settings; delete some first",
                group::GROUPS_MAX
            ),
        );
    }
    let find = |name: &str| match group::KEYS.iter().find(|it| it.name == name) {
        Some(key) => Ok(key),
        None => refuse(
            ErrorCode::InvalidConfig,
            format!(
                "unknown group configuration {name}; allowed are {}",
                Vec::from_iter(group::KEYS.iter().map(|it| it.name)).join(", ")
            ),
        ),
    };
    let mut config = fold_operations(change, current, |name| {
        find(name).map(|_| (ConfigType::Int, String::new()))
    })?;
    for (name, value) in &mut config {
        if current.iter().any(|(key, old)| key == name && old == value) {
            continue;
        }
        *value = find(name)?.parse(value, image).or_else(|allowed| {
            refuse(
                ErrorCode::InvalidConfig,
                format!("{name} is {value:?}; allowed is {allowed}"),
            )
        })?;
    }
    Ok(MetadataRecord::GroupConfig {
        group: name.to_owned(),
        config,
    })
}

/// Kafka's tools remove keys that only Kafka has. Such a key is not set, so its removal has succeeded.
fn without_unknown_deletions(change: &ConfigChange) -> ConfigChange {
    let mut change = change.clone();
    change.operations.retain(|(name, operation, _)| {
        let is_unknown = matches!(
            broker::find_dynamic(name),
            Err(BrokerConfigError::Unknown(_))
        );
        *operation != ConfigOperation::Delete || !is_unknown || INTERNAL_KEYS.contains(&&name[..])
    });
    change
}

fn configure_broker(
    name: &str,
    change: &ConfigChange,
    image: &Image,
    broker_ids: &[i32],
) -> Result<MetadataRecord, ChangeError> {
    let layer = if name.is_empty() {
        Layer::Cluster
    } else if let Some(layer) = node_of_cluster(name, image) {
        layer
    } else if broker_ids.iter().any(|id| id.to_string() == name) {
        image.own_layer()
    } else {
        let message = format!("unexpected broker id {name:?}; expected is one of {broker_ids:?}");
        return refuse(ErrorCode::InvalidRequest, message);
    };
    let current = image.dynamic().layer(layer);
    if let (Layer::Node(node_id), false, [(key, ConfigOperation::Set, Some(value))]) =
        (layer, change.replace, &change.operations[..])
        && key == PUBLISHED
    {
        return publish(node_id, current, value);
    }
    let folded = fold_operations(&without_unknown_deletions(change), current, |name| {
        let key = broker::find_dynamic(name).or_else(|error| {
            let code = match error {
                BrokerConfigError::Fixed(_) | BrokerConfigError::Coarser(..) => {
                    ErrorCode::InvalidRequest
                }
                _ => ErrorCode::InvalidConfig,
            };
            refuse(code, error.to_string())
        })?;
        let in_force = match key.setting {
            Setting::TopicDefault(of) => topic::find(of).map(|of| image.defaults().value(of)),
            _ => None,
        };
        Ok((key.kind, in_force.unwrap_or_default()))
    })?;
    let mut config: Vec<(String, String)> = Vec::with_capacity(folded.len());
    for (name, value) in folded {
        // What is in force was checked when it came; only what changes is looked at.
        let is_kept = current
            .iter()
            .any(|(key, old)| *key == name && *old == value);
        let value = if is_kept {
            value
        } else {
            check_broker_value(layer, &name, &value, image)?
        };
        config.push((name, value));
    }
    if change.replace {
        // Leaving the mode out must not turn authorization off.
        let keeps_mode = !config.iter().any(|it| it.0 == MODE_KEY);
        let stays = |key: &str| INTERNAL_KEYS.contains(&key) || key == MODE_KEY && keeps_mode;
        config.extend(current.iter().filter(|it| stays(&it.0)).cloned());
    }
    config.sort();
    Ok(MetadataRecord::BrokerConfig {
        node_id: match layer {
            Layer::Cluster => None,
            Layer::Node(node_id) => Some(node_id),
        },
        config,
    })
}

fn check_broker_value(
    layer: Layer,
    name: &str,
    value: &str,
    image: &Image,
) -> Result<String, ChangeError> {
    let scope = match layer {
        Layer::Cluster if name == NODE_MODE => Some("one broker"),
        Layer::Node(_) if name.starts_with("balancer.") || name == MODE_KEY => {
            Some("all brokers together")
        }
        Layer::Cluster | Layer::Node(_) => None,
    };
    if let Some(scope) = scope {
        return refuse(
            ErrorCode::InvalidRequest,
            format!("{name} can only be set for {scope}"),
        );
    }
    match broker::find_dynamic(name).and_then(|key| key.parse(value)) {
        Ok(value) => {
            if name == MODE_KEY && Mode::named(&value) == Mode::Enforce {
                super::security::check_enforceable(image)?;
            }
            Ok(value)
        }
        // Kafka's own code for a broker's value; for a topic's it is INVALID_CONFIG.
        Err(error) => refuse(ErrorCode::InvalidRequest, error.to_string()),
    }
}

/// A node publishes the shared settings that it started with; the rest of its layer stays.
fn publish(
    node_id: i32,
    current: &[(String, String)],
    value: &str,
) -> Result<MetadataRecord, ChangeError> {
    if value.len() > PUBLISHED_BYTES_MAX {
        let message = format!(
            "{PUBLISHED} has {} bytes; allowed are {PUBLISHED_BYTES_MAX}",
            value.len()
        );
        return refuse(ErrorCode::InvalidRequest, message);
    }
    let mut config = current.to_vec();
    config.retain(|(key, _)| key != PUBLISHED);
    config.push((PUBLISHED.to_owned(), value.to_owned()));
    config.sort();
    let node_id = Some(node_id);
    Ok(MetadataRecord::BrokerConfig { node_id, config })
}

/// What the operations leave of `current`. `known` gives a key's type and the list that appending
/// starts from, or refuses the key.
fn fold_operations(
    change: &ConfigChange,
    current: &[(String, String)],
    known: impl Fn(&str) -> Result<(ConfigType, String), ChangeError>,
) -> Result<Vec<(String, String)>, ChangeError> {
    let keys = change.operations.iter().map(|(name, ..)| name.as_str());
    if let Some(name) = repeated(keys).first() {
        let target = spoken(&change.target);
        let message = format!("{name} is given more than once for {target}");
        return refuse(ErrorCode::InvalidRequest, message);
    }
    let mut values = if change.replace {
        Vec::new()
    } else {
        current.to_vec()
    };
    for (name, operation, value) in &change.operations {
        let found = values.iter().find(|(key, _)| key == name);
        // A stored key can be deleted even if this release does not know it.
        if (found.is_some() || matches!(change.target, ConfigTarget::Topic(_)))
            && matches!(operation, ConfigOperation::Delete)
            && !INTERNAL_KEYS.contains(&name.as_str())
        {
            values.retain(|(key, _)| key != name);
            continue;
        }
        let (kind, default) = known(name)?;
        let list = found.map_or(default, |(_, value)| value.clone());
        let wanted = operated(name, *operation, value.as_deref(), kind, &list)?;
        values.retain(|(key, _)| key != name);
        if let Some(wanted) = wanted {
            values.push((name.clone(), wanted));
        }
    }
    Ok(values)
}

/// The value that one operation leaves a key with, or none.
fn operated(
    name: &str,
    operation: ConfigOperation,
    value: Option<&str>,
    kind: ConfigType,
    current: &str,
) -> Result<Option<String>, ChangeError> {
    match (operation, value) {
        (ConfigOperation::Delete, _) => Ok(None),
        (ConfigOperation::Set, None) => refuse(
            ErrorCode::InvalidRequest,
            format!("{name} is null; delete it to have the default"),
        ),
        (ConfigOperation::Set, Some(value)) => Ok(Some(value.to_string())),
        (ConfigOperation::Unknown(number), _) => refuse(
            ErrorCode::InvalidRequest,
            format!(
                "operation {number} on {name}; allowed are 0 set, 1 delete, 2 append, 3 subtract"
            ),
        ),
        (_, _) if kind != ConfigType::List => refuse(
            ErrorCode::InvalidConfig,
            format!("{name} is not a list; append and subtract are for lists"),
        ),
        (ConfigOperation::Append, value) => Ok(Some(list_with(current, value, true))),
        (ConfigOperation::Subtract, value) => Ok(Some(list_with(current, value, false))),
    }
}

/// A comma-separated list with the entries added that it lacks, or with entries taken away.
fn list_with(current: &str, entries: Option<&str>, add: bool) -> String {
    let entries = entries.unwrap_or("");
    if add {
        let mut seen = BTreeSet::new();
        let both = list_entries(current).chain(list_entries(entries));
        let list: Vec<&str> = both.filter(|entry| seen.insert(*entry)).collect();
        return list.join(",");
    }
    let gone: BTreeSet<&str> = list_entries(entries).collect();
    let list: Vec<&str> = list_entries(current)
        .filter(|entry| !gone.contains(entry))
        .collect();
    list.join(",")
}

fn list_entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
}
