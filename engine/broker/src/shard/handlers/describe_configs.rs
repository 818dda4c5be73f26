//! DescribeConfigs (key 32): every key with value, source, type, synonyms and documentation
//! (KIP-133, KIP-226, KIP-569). Always complete: old clients write back what they read here.

mod rows;

use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_meta::config::broker::{self, BrokerKey, Layer, Setting};
use highwater_meta::config::group;
use highwater_meta::config::layers::origin_word;
use highwater_meta::config::topic::{self, ConfigKey, ConfigType};
use highwater_security::acl::ResourceType;
use highwater_security::authorizer::{MODE_CONFLICT_KEY, MODE_KEY, Mode};
use highwater_wire::Array;
use highwater_wire::answer_text::shortened;
use highwater_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResult, DescribeConfigsSynonym,
};

use super::alter_configs::{RESOURCE_BROKER, RESOURCE_TOPIC};
use super::list_config_resources::{RESOURCE_BROKER_LOGGER, RESOURCE_GROUP};
use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::Access;
use crate::parts::long_responses::Slice;

/// Resources described in one answer; some kilobytes each.
const RESOURCES_PER_ANSWER_MAX: usize = 10_000;

/// Source number of a topic's own value.
pub(super) const SOURCE_TOPIC: i8 = 1;
const SOURCE_DYNAMIC_BROKER: i8 = 2;
const SOURCE_DYNAMIC_DEFAULT: i8 = 3;
const SOURCE_STATIC_BROKER: i8 = 4;
const SOURCE_DEFAULT: i8 = 5;
const SOURCE_DYNAMIC_LOGGER: i8 = 6;
const SOURCE_GROUP: i8 = 8;

/// One configuration value, owned until the answer is encoded.
#[derive(Debug)]
struct Entry {
    name: String,
    value: Option<String>,
    source: i8,
    kind: ConfigType,
    documentation: &'static str,
    read_only: bool,
    /// Its value and those it would fall back to, nearest first: name, value, source.
    synonyms: Vec<(String, String, i8)>,
}

/// A resource of the request, with the key lists of every place that names it.
#[derive(Debug, PartialEq)]
struct RequestedResource<'a> {
    resource_type: i8,
    name: &'a str,
    keys: Keys<'a>,
}

/// Which keys are wanted.
#[derive(Debug, PartialEq)]
enum Keys<'a> {
    All,
    Listed(Vec<Array<'a, &'a str>>),
}

/// Puts together what is requested of each resource: a small request repeating one would multiply the
/// answer.
fn distinct<'a>(
    resources: impl Iterator<Item = DescribeConfigsResource<'a>>,
) -> Vec<RequestedResource<'a>> {
    let mut places: BTreeMap<(i8, &str), usize> = BTreeMap::new();
    let mut distinct: Vec<RequestedResource<'a>> = Vec::new();
    for resource in resources {
        let (resource_type, name) = (resource.resource_type, resource.resource_name);
        let place = *places
            .entry((resource_type, name))
            .or_insert(distinct.len());
        if place == distinct.len() {
            distinct.push(RequestedResource {
                resource_type,
                name,
                keys: Keys::Listed(Vec::new()),
            });
        }
        let requested = &mut distinct[place];
        // An empty list means all, as none does.
        match resource.configuration_keys.filter(|keys| !keys.is_empty()) {
            None => requested.keys = Keys::All,
            Some(more) => {
                if let Keys::Listed(lists) = &mut requested.keys {
                    lists.push(more);
                }
            }
        }
    }
    distinct
}

/// What is known of one resource.
#[derive(Debug)]
struct Resource {
    error: ErrorCode,
    message: Option<String>,
    entries: Vec<Entry>,
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeConfigsRequest::parse)?;
    rows::respond(cx, &arrived.request, &decoded);
    Ok(())
}

/// Adds the row of a resource to `slice`. `options` is the request, whose resources are not read.
fn encode_resource(
    core: &Core,
    request: &Request,
    options: &DescribeConfigsRequest<'_>,
    (requested, resource): (&RequestedResource<'_>, &Resource),
    slice: &mut Slice,
) -> Encoded {
    let synonyms: Vec<_> = resource.entries.iter().map(Entry::synonyms).collect();
    let entries = resource.entries.iter().zip(&synonyms);
    let configs: Vec<_> = entries
        .map(|(entry, synonyms)| {
            let is_static = entry.source == SOURCE_STATIC_BROKER && !is_of_others(core, entry);
            DescribeConfigsResourceResult {
                origin: is_static.then(|| origin(core, &entry.name)),
                ..entry.row(
                    synonyms,
                    options.include_synonyms,
                    options.include_documentation,
                )
            }
        })
        .collect();

    let row = DescribeConfigsResult {
        error_code: as_code(resource.error),
        error_message: resource.message.as_deref(),
        resource_type: requested.resource_type,
        resource_name: requested.name,
        configs: Array::from(&configs),
        ..Default::default()
    };
    slice.push(request, &row)
}

/// What is known of one resource; `room` is how many more fit the answer.
fn describe(
    core: &Core,
    access: Access<'_>,
    requested: &RequestedResource<'_>,
    room: usize,
) -> Resource {
    let permit = match requested.resource_type {
        RESOURCE_TOPIC => access.to(ResourceType::Topic, requested.name),
        RESOURCE_GROUP => access.to(ResourceType::Group, requested.name),
        _ => access.to_cluster(),
    };
    if let Err(code) = permit {
        return Resource::refused(code, code.message().into());
    }
    let mut found = match requested.resource_type {
        RESOURCE_TOPIC | RESOURCE_BROKER | RESOURCE_GROUP | RESOURCE_BROKER_LOGGER if room == 0 => {
            let message = format!(
                "a response holds the configurations of at most {RESOURCES_PER_ANSWER_MAX} \
                 resources; request the others separately"
            );
            Resource::refused(ErrorCode::InvalidRequest, message)
        }
        RESOURCE_GROUP => group_entries(core, requested.name),
        RESOURCE_TOPIC => topic_entries(core, requested.name),
        RESOURCE_BROKER if requested.name.is_empty() => cluster_entries(core),
        RESOURCE_BROKER => broker_entries(core, requested.name),
        RESOURCE_BROKER_LOGGER => logger_entries(core, requested.name),
        other => {
            let message = format!(
                "resource type {other}; allowed are 2 (topic), 4 (broker), 8 (logger) and 32 (group)"
            );
            Resource::refused(ErrorCode::InvalidRequest, message)
        }
    };
    found.keep(&requested.keys);
    found
}

fn group_entries(core: &Core, name: &str) -> Resource {
    let entries = group::KEYS.iter().map(|key| {
        let default = key.broker_key();
        let defaults = match &default {
            Some(default) => broker_chain(core, default),
            None => vec![(
                key.name.to_owned(),
                key.default().to_owned(),
                SOURCE_DEFAULT,
            )],
        };
        let own = core
            .image
            .group_settings
            .value(name, key)
            .map(|it| (key.name.to_owned(), it.to_owned(), SOURCE_GROUP));
        let chain = Vec::from_iter(own.into_iter().chain(defaults));
        Entry {
            name: key.name.to_owned(),
            value: chain.first().map(|it| it.1.clone()),
            source: source_of(&chain),
            kind: default.map_or(ConfigType::String, |it| it.kind),
            documentation: key.documentation,
            read_only: false,
            synonyms: chain,
        }
    });
    Resource::described(entries.collect())
}

fn topic_entries(core: &Core, name: &str) -> Resource {
    let Some(topic) = core.image.topic_by_name(name) else {
        let message = format!("topic '{name}' does not exist");
        return Resource::refused(ErrorCode::UnknownTopicOrPartition, message);
    };
    let entries = topic::KEYS.iter().map(|key| {
        let mut chain = Vec::new();
        if topic.overrides.iter().any(|(name, _)| name == key.name) {
            chain.push((key.name.to_string(), topic.config.value(key), SOURCE_TOPIC));
        }
        chain.extend(default_chain(core, key));
        Entry {
            name: key.name.to_string(),
            // The topic of offsets has values of its own, whatever its overrides are.
            value: Some(topic.config.value(key)),
            source: source_of(&chain),
            kind: key.kind,
            documentation: key.documentation,
            read_only: false,
            synonyms: chain,
        }
    });
    Resource::described(entries.collect())
}

/// Where a topic key's value comes from when the topic has none of its own, nearest first.
fn default_chain(core: &Core, key: &ConfigKey) -> Vec<(String, String, i8)> {
    match broker::key_of_default(key.name) {
        Some(default) => broker_chain(core, default),
        None => {
            let value = core.image.file_defaults().value(key);
            file_chain(key.name, (value, key.default.to_string()))
        }
    }
}

/// Source number of the value that a topic without one of its own has.
pub(super) fn default_source(core: &Core, key: &ConfigKey) -> i8 {
    source_of(&default_chain(core, key))
}

/// Where a broker key's value comes from, nearest first.
fn broker_chain(core: &Core, key: &BrokerKey) -> Vec<(String, String, i8)> {
    let dynamic = core.image.dynamic();
    let layers = [
        (core.image.own_layer(), SOURCE_DYNAMIC_BROKER),
        (Layer::Cluster, SOURCE_DYNAMIC_DEFAULT),
    ];
    let mut chain = Vec::new();
    for (layer, source) in layers {
        if let Some(value) = dynamic.value(layer, key.name) {
            chain.push((key.name.to_string(), value.to_string(), source));
        }
    }
    let at_start = if matches!(key.setting, Setting::AdvertisedListeners) {
        let (host, port) = &core.node.advertised;
        match core.node.config.listener.is_empty() {
            true => (format!("PLAINTEXT://{host}:{port}"), String::new()),
            false => (core.node.config.advertised_listeners.clone(), String::new()),
        }
    } else if key.name == MODE_KEY {
        (
            core.image.strictest_file_mode().name().into(),
            Mode::Off.name().into(),
        )
    } else {
        let (value, built_in) = key.at_start(&core.node.config, core.image.file_defaults());
        let kept = core.image.shared().kept_value(key.name);
        (kept.map_or(value, str::to_owned), built_in)
    };
    chain.extend(file_chain(key.name, at_start));
    if matches!(key.setting, Setting::ReplicationFactor) {
        // Clients get the number that 0 stands for.
        for (_, value, _) in chain.iter_mut().filter(|(_, value, _)| value == "0") {
            *value = core.image.automatic_replication_factor().to_string();
        }
    }
    chain
}

fn broker_entries(core: &Core, name: &str) -> Resource {
    if let Some(refused) = refuse_stranger(core, name) {
        return refused;
    }
    let entries = broker::KEYS
        .iter()
        .filter_map(|key| {
            let entry = Entry::of_broker(key, broker_chain(core, key));
            // Kafka's tools parse a throttle that is listed.
            (entry.value.is_some() || !matches!(key.setting, Setting::Throttle)).then_some(entry)
        })
        .chain([retention_hours(core)]);
    Resource::described(entries.chain(mode_conflict(core)).collect())
}

/// Where the node has the value of a broker key or a topic key from, in a word.
fn origin(core: &Core, name: &str) -> &'static str {
    let broker_name = broker::key_of_default(name).map_or(name, |key| key.name);
    match core.image.shared().kept_value(broker_name) {
        Some(_) => "kept",
        None => origin_word(&core.node.config.origins, name),
    }
}

/// Whether a value comes from the files of other nodes.
fn is_of_others(core: &Core, entry: &Entry) -> bool {
    entry.name == MODE_CONFLICT_KEY || entry.name == MODE_KEY && core.image.has_mode_of_others()
}

fn mode_conflict(core: &Core) -> Option<Entry> {
    Some(Entry {
        name: MODE_CONFLICT_KEY.into(),
        value: Some(shortened(core.image.mode_conflict()?)),
        source: SOURCE_STATIC_BROKER,
        kind: ConfigType::String,
        documentation: "How the nodes' files contradict authorization.mode.",
        read_only: true,
        synonyms: Vec::new(),
    })
}

/// No name means what was changed at run time for all brokers of the cluster.
fn cluster_entries(core: &Core) -> Resource {
    let changed = core.image.dynamic().layer(Layer::Cluster).iter();
    let entries = changed.filter_map(|(name, value)| {
        let key = broker::find(name)?;
        let chain = vec![(name.clone(), value.clone(), SOURCE_DYNAMIC_DEFAULT)];
        Some(Entry::of_broker(key, chain))
    });
    Resource::described(entries.chain(mode_conflict(core)).collect())
}

/// The log levels in force: one for everything, others by module.
fn logger_entries(core: &Core, name: &str) -> Resource {
    if let Some(refused) = refuse_stranger(core, name) {
        return refused;
    }
    let levels = core.node.log_levels.all(&core.node.config.log_level);
    let entries = levels.into_iter().map(|(name, level)| Entry {
        name,
        value: Some(level),
        source: SOURCE_DYNAMIC_LOGGER,
        kind: ConfigType::String,
        documentation: "",
        read_only: false,
        synonyms: Vec::new(),
    });
    Resource::described(entries.collect())
}

/// The answer about a broker that is not this node.
fn refuse_stranger(core: &Core, name: &str) -> Option<Resource> {
    let brokers = core.node.brokers();
    if brokers.iter().any(|broker| broker.id.to_string() == name) {
        return None;
    }
    let message = format!("there is no broker {name:?}");
    Some(Resource::refused(ErrorCode::InvalidRequest, message))
}

/// Where the value in force comes from: the nearest of a chain.
fn source_of(chain: &[(String, String, i8)]) -> i8 {
    let nearest = chain.first();
    nearest.map_or(SOURCE_DEFAULT, |(_, _, source)| *source)
}

/// The file's value, where it is not the built-in one, and the built-in one.
fn file_chain(name: &str, (value, built_in): (String, String)) -> Vec<(String, String, i8)> {
    let mut chain = Vec::new();
    if value != built_in {
        chain.push((name.to_string(), value, SOURCE_STATIC_BROKER));
    }
    chain.push((name.to_string(), built_in, SOURCE_DEFAULT));
    chain
}

impl Resource {
    fn described(entries: Vec<Entry>) -> Resource {
        Resource {
            error: ErrorCode::None,
            message: None,
            entries,
        }
    }

    fn refused(error: ErrorCode, message: String) -> Resource {
        Resource {
            error,
            message: Some(shortened(message)),
            entries: Vec::new(),
        }
    }

    /// Drops the entries that are not wanted.
    fn keep(&mut self, keys: &Keys<'_>) {
        let Keys::Listed(lists) = keys else { return };
        let mut wanted = vec![false; self.entries.len()];
        for key in lists.iter().flat_map(Array::iter) {
            if let Some(at) = self.entries.iter().position(|entry| entry.name == key) {
                wanted[at] = true;
            }
        }
        let mut wanted = wanted.into_iter();
        self.entries.retain(|_| wanted.next().unwrap_or(false));
    }
}

impl Entry {
    /// A broker key whose value is the first of `chain`.
    fn of_broker(key: &BrokerKey, mut chain: Vec<(String, String, i8)>) -> Entry {
        chain.retain(|(_, value, _)| !(key.is_optional() && value.is_empty()));
        let value = chain.first().map(|(_, value, _)| value.clone());
        Entry {
            name: key.name.to_string(),
            value,
            source: source_of(&chain),
            kind: key.kind,
            documentation: key.documentation,
            read_only: !key.is_dynamic(),
            synonyms: chain,
        }
    }

    fn synonyms(&self) -> Vec<DescribeConfigsSynonym<'_>> {
        self.synonyms
            .iter()
            .map(|(name, value, source)| DescribeConfigsSynonym {
                name,
                value: Some(value),
                source: *source,
            })
            .collect()
    }

    fn row<'a>(
        &'a self,
        synonyms: &'a Vec<DescribeConfigsSynonym<'a>>,
        include_synonyms: bool,
        include_documentation: bool,
    ) -> DescribeConfigsResourceResult<'a> {
        DescribeConfigsResourceResult {
            name: &self.name,
            value: self.value.as_deref(),
            read_only: self.read_only,
            config_source: self.source,
            is_sensitive: false,
            synonyms: if include_synonyms {
                Array::from(synonyms)
            } else {
                Array::default()
            },
            config_type: self.kind as i8,
            documentation: include_documentation.then_some(self.documentation),
            ..Default::default()
        }
    }
}

/// `log.retention.ms` in force, for tools that read only the coarser key.
fn retention_hours(core: &Core) -> Entry {
    let hours = core
        .image
        .defaults()
        .retention_ms
        .div_euclid(3_600_000)
        .min(i32::MAX.into());
    Entry {
        name: "log.retention.hours".into(),
        value: Some(hours.to_string()),
        source: SOURCE_DEFAULT,
        kind: ConfigType::Int,
        documentation: "log.retention.ms in whole hours.",
        read_only: true,
        synonyms: Vec::new(),
    }
}

#[cfg(test)]
mod tests;
