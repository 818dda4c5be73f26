//! Reads the configuration of a node from all its layers, and remembers where each value comes from.
//!
//! Layers, later ones win: the shipped defaults, the file, `HIGHWATER_*` variables, `--set` and
//! flags. Each value is taken by the type of its default, one key at a time, so that an error names
//! the key and what is allowed, in the operator's words. Ranges are `node`'s.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::LazyLock;

use serde_json::Value;

use super::broker::{self, Setting};
use super::node::{ConfigError, ConfigFile, DEFAULTS_TOML, NodeConfig};
use super::topic;

/// Variables that the command line tools read.
const CLIENT_VARIABLES: [&str; 2] = ["HIGHWATER_BOOTSTRAP_SERVER", "HIGHWATER_PROFILE"];

/// Names less alike than this are not offered as what was meant.
const LIKENESS_MIN: f64 = 0.8;

/// Where a value was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    File(PathBuf),
    /// By its name.
    Variable(String),
    CommandLine,
    /// Not written anywhere: the default was reduced to what the memory has room for.
    Memory,
}

impl Origin {
    /// In a word, as `highwater config describe` shows it.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Origin::File(_) => "file",
            Origin::Variable(_) => "environment",
            Origin::CommandLine => "command line",
            Origin::Memory => "memory",
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File(path) => write!(out, "from {}", path.display()),
            Origin::Variable(name) => write!(out, "from the environment variable {name}"),
            Origin::CommandLine => write!(out, "from the command line"),
            Origin::Memory => write!(out, "from the memory there is"),
        }
    }
}

/// Where each key that was written comes from; topic defaults are `topic.` and their name.
pub type Origins = BTreeMap<String, Origin>;

/// Keys whose names here are not Kafka's with other punctuation.
const KAFKA_NAMES: [(&str, &str); 15] = [
    ("advertised.listeners", "advertised"),
    ("auto.create.topics.enable", "auto_create_topics"),
    ("broker.id", "node_id"),
    ("fetch.max.bytes", "fetch_bytes_max"),
    (
        "group.max.session.timeout.ms",
        "group_session_timeout_max_ms",
    ),
    ("group.max.size", "group_members_max"),
    (
        "group.min.session.timeout.ms",
        "group_session_timeout_min_ms",
    ),
    ("listeners", "listen"),
    ("log.dirs", "data_dir"),
    ("max.connections", "connections_max"),
    (
        "max.incremental.fetch.session.cache.slots",
        "fetch_sessions_max",
    ),
    ("offset.metadata.max.bytes", "offset_metadata_bytes_max"),
    ("offsets.topic.num.partitions", "offsets_topic_partitions"),
    (highwater_wire::OPS_LISTENER, "ops_listen"),
    ("socket.request.max.bytes", "frame_bytes_max"),
];

/// Where the value of a key of a broker or a topic, by Kafka's name, was written at the start.
#[must_use]
pub fn origin_word(origins: &Origins, kafka_name: &str) -> &'static str {
    let of_topics = match broker::find(kafka_name).map(|key| key.setting) {
        Some(Setting::TopicDefault(name)) => Some(name),
        Some(_) => None,
        None => Some(kafka_name),
    };
    let renamed = KAFKA_NAMES.iter().find(|(name, _)| *name == kafka_name);
    let key = match (of_topics, renamed) {
        (Some(name), _) => format!("topic.{name}"),
        (None, Some((_, key))) => (*key).to_owned(),
        (None, None) => kafka_name.replace('.', "_"),
    };
    origins.get(&key).map_or("default", Origin::word)
}

/// Values by key; those of topics are below `topic`, as texts.
type Values = serde_json::Map<String, Value>;

static DEFAULTS: LazyLock<Values> =
    LazyLock::new(|| parse_toml(DEFAULTS_TOML).expect("the shipped defaults are valid TOML"));

fn parse_toml(text: &str) -> Result<Values, String> {
    let table: toml::Table = toml::from_str(text).map_err(|error| error.to_string())?;
    match serde_json::to_value(table) {
        Ok(Value::Object(values)) => Ok(values),
        Ok(_) => Err("it is no table".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// The names that are most like a name that is none, as a question.
fn did_you_mean<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    let alike = known.map(|known| (strsim::jaro_winkler(name, known), known));
    match alike.max_by(|one, other| one.0.total_cmp(&other.0)) {
        Some((likeness, known)) if likeness >= LIKENESS_MIN => format!("; did you mean {known}?"),
        _ => String::new(),
    }
}

/// All layers, merged so far.
pub(super) struct Layers {
    values: Values,
    origins: Origins,
    /// `HIGHWATER_*` variables that name no key.
    unknown_variables: Vec<String>,
}

impl Layers {
    /// The shipped defaults.
    pub fn new() -> Layers {
        Layers {
            values: DEFAULTS.clone(),
            origins: Origins::new(),
            unknown_variables: Vec::new(),
        }
    }

    /// Puts a file over what there is.
    pub fn file(&mut self, file: &ConfigFile) -> Result<(), ConfigError> {
        let shown = file.path.display();
        let values = parse_toml(&file.text)
            .map_err(|error| ConfigError::new(format!("configuration file {shown}: {error}")))?;
        let mut found = Vec::new();
        flatten("", Value::Object(values), &mut found);
        for (key, value) in found {
            self.put(&key, value, &Origin::File(file.path.clone()))?;
        }
        Ok(())
    }

    /// Puts variables over what there is; those of strangers are only noted.
    pub fn environment(
        &mut self,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), ConfigError> {
        for (name, value) in variables {
            match key_of_variable(&name) {
                VariableKey::Known(key) => {
                    self.put(&key, Value::String(value), &Origin::Variable(name))?;
                }
                VariableKey::Unknown => self.unknown_variables.push(name),
                VariableKey::Foreign => {}
            }
        }
        Ok(())
    }

    /// Puts pairs of the command line over what there is.
    pub fn command_line(&mut self, pairs: &[(String, String)]) -> Result<(), ConfigError> {
        for (key, value) in pairs {
            self.put(key, Value::String(value.clone()), &Origin::CommandLine)?;
        }
        Ok(())
    }

    /// Takes one value. Dots and dashes of a key read as underscores, but for topic defaults.
    fn put(&mut self, key: &str, value: Value, origin: &Origin) -> Result<(), ConfigError> {
        if let Some(of_topic) = key.strip_prefix("topic.") {
            return self.put_topic_default(of_topic, &value, origin);
        }
        let key = key.replace(['.', '-'], "_");
        let default = DEFAULTS.get(&key).filter(|default| !default.is_object());
        let Some(default) = default else {
            let known = DEFAULTS.keys().map(String::as_str);
            return Err(ConfigError::new(format!(
                "{key} is no configuration key, {origin}{}; `highwater config-template` prints \
                 every key",
                did_you_mean(&key, known)
            )));
        };
        let value = by_type(default, value);
        let mut alone = DEFAULTS.clone();
        alone.insert(key.clone(), value.clone());
        if let Err(error) = serde_json::from_value::<NodeConfig>(Value::Object(alone)) {
            let allowed = allowed(default, &error.to_string());
            return Err(ConfigError::of(&key, &value, &allowed).from(Some(origin)));
        }
        self.values.insert(key.clone(), value);
        self.origins.insert(key, origin.clone());
        Ok(())
    }

    fn put_topic_default(
        &mut self,
        key: &str,
        value: &Value,
        origin: &Origin,
    ) -> Result<(), ConfigError> {
        if topic::find(key).is_none() {
            let known = topic::KEYS.iter().map(|known| known.name);
            return Err(ConfigError::new(format!(
                "topic.{key} is no topic configuration, {origin}{}",
                did_you_mean(key, known)
            )));
        }
        if let Some(Value::Object(of_topics)) = self.values.get_mut("topic") {
            of_topics.insert(key.to_owned(), Value::String(text_of(value)));
        }
        self.origins.insert(format!("topic.{key}"), origin.clone());
        Ok(())
    }

    /// The configuration; its ranges are not checked.
    pub fn finish(self) -> Result<NodeConfig, ConfigError> {
        let config = serde_json::from_value::<NodeConfig>(Value::Object(self.values));
        let config = config.map_err(|error| ConfigError::new(error.to_string()))?;
        Ok(NodeConfig {
            origins: self.origins,
            unknown_variables: self.unknown_variables,
            ..config
        })
    }
}

/// The keys of a file: a table in it is a prefix, as in `[topic]` or `retention.ms = 1`.
fn flatten(prefix: &str, value: Value, found: &mut Vec<(String, Value)>) {
    let Value::Object(values) = value else {
        found.push((prefix.to_owned(), value));
        return;
    };
    for (name, value) in values {
        let key = match prefix {
            "" => name,
            prefix => format!("{prefix}.{name}"),
        };
        flatten(&key, value, found);
    }
}

/// A value as it is written.
fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// A text as a value of the type of its key's default, where it is one.
fn by_type(default: &Value, value: Value) -> Value {
    let Value::String(text) = &value else {
        return value;
    };
    let trimmed = text.trim();
    let parsed = match default {
        Value::Number(_) => trimmed.parse::<i64>().ok().map(Value::from),
        Value::Bool(_) => trimmed.parse::<bool>().ok().map(Value::from),
        _ => None,
    };
    parsed.unwrap_or(value)
}

/// What a key takes, in words. `error` is serde's, which knows the names of choices.
fn allowed(default: &Value, error: &str) -> String {
    match default {
        Value::Bool(_) => "true or false".to_owned(),
        Value::Number(_) if error.contains("expected u") => {
            "a number of 0 or more, in digits".to_owned()
        }
        Value::Number(_) => "a whole number, in digits".to_owned(),
        _ => match error.split_once("expected one of ") {
            Some((_, choices)) => choices.replace('`', "\""),
            None => "a text".to_owned(),
        },
    }
}

/// What an environment variable means for the configuration.
enum VariableKey {
    Known(String),
    /// It has our prefix but names no key.
    Unknown,
    /// Not ours, or read by another part of the binary.
    Foreign,
}

/// `HIGHWATER_IDLE_SPIN_US` is `idle_spin_us`, `HIGHWATER_TOPIC_RETENTION_MS` is
/// `topic.retention.ms`.
fn key_of_variable(name: &str) -> VariableKey {
    let Some(rest) = name.strip_prefix("HIGHWATER_") else {
        return VariableKey::Foreign;
    };
    if CLIENT_VARIABLES.contains(&name) {
        return VariableKey::Foreign;
    }
    let key = rest.to_ascii_lowercase();
    if let Some(topic_key) = key.strip_prefix("topic_") {
        let topic_key = topic_key.replace('_', ".");
        return match topic::find(&topic_key) {
            Some(_) => VariableKey::Known(format!("topic.{topic_key}")),
            None => VariableKey::Unknown,
        };
    }
    match DEFAULTS
        .get(&key)
        .is_some_and(|default| !default.is_object())
    {
        true => VariableKey::Known(key),
        false => VariableKey::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(key: &str, value: &str) -> (String, String) {
        (key.to_owned(), value.to_owned())
    }

    fn refused(variables: &[(String, String)], sets: &[(String, String)]) -> String {
        let loaded = NodeConfig::load(None, variables.iter().cloned(), sets);
        loaded.expect_err("refused").to_string()
    }

    #[test]
    fn errors_name_key_value_origin_and_what_is_allowed() {
        let number = refused(&[pair("HIGHWATER_NUM_PARTITIONS", "six")], &[]);
        assert_eq!(
            number,
            "num_partitions is \"six\"; allowed is a whole number, in digits \
             (from the environment variable HIGHWATER_NUM_PARTITIONS)"
        );
        let range = refused(&[pair("HIGHWATER_NUM_PARTITIONS", "0")], &[]);
        assert!(range.ends_with("(from the environment variable HIGHWATER_NUM_PARTITIONS)"));
        let choice = refused(&[], &[pair("log_format", "jsn")]);
        assert_eq!(
            choice,
            "log_format is \"jsn\"; allowed is \"auto\", \"human\", \"json\" (from the command line)"
        );
        let flag = refused(&[], &[pair("steering", "yes")]);
        assert!(
            flag.contains("steering is \"yes\"; allowed is true or false"),
            "{flag}"
        );
        let key = refused(&[], &[pair("num_partition", "1")]);
        assert!(key.contains("did you mean num_partitions?"), "{key}");
        let topic = refused(&[], &[pair("topic.retention.msec", "1")]);
        assert!(topic.contains("did you mean retention.ms?"), "{topic}");
        let level = refused(&[], &[pair("log_level", "inof")]);
        assert!(level.contains("log_level is \"inof\""), "{level}");
        for error in [number, range, choice, flag, key, topic, level] {
            let leaks = ["i32", "usize", "expected", "struct", "figment", "serde"];
            assert!(!leaks.iter().any(|word| error.contains(word)), "{error}");
        }
    }

    #[test]
    fn each_key_of_a_broker_knows_where_its_value_was_written() {
        let variables = [pair("HIGHWATER_GROUP_MEMBERS_MAX", "7")];
        let sets = [
            pair("topic.retention.ms", "1000"),
            pair("num.partitions", "2"),
        ];
        let config = NodeConfig::load(None, variables, &sets).expect("valid");
        for (name, word) in [
            ("group.max.size", "environment"),
            ("log.retention.ms", "command line"),
            ("retention.ms", "command line"),
            ("num.partitions", "command line"),
            ("listeners", "default"),
        ] {
            assert_eq!(origin_word(&config.origins, name), word, "{name}");
        }
        let without = [
            "default.replication.factor",
            "delete.topic.enable",
            highwater_wire::SCRUB_REQUESTED,
        ];
        for key in broker::KEYS
            .iter()
            .filter(|key| !without.contains(&key.name))
        {
            let renamed = KAFKA_NAMES.iter().find(|(name, _)| *name == key.name);
            let ours =
                renamed.map_or_else(|| key.name.replace('.', "_"), |(_, key)| key.to_string());
            let is_of_topics = matches!(key.setting, Setting::TopicDefault(_) | Setting::Throttle);
            assert!(
                is_of_topics || DEFAULTS.contains_key(&ours),
                "{} is not {ours}",
                key.name
            );
        }
    }

    #[test]
    fn a_file_may_be_written_as_people_write_it() {
        let path = PathBuf::from("/etc/highwater.toml");
        let load = |text: &str| {
            let file = ConfigFile {
                path: path.clone(),
                text: text.to_owned(),
            };
            NodeConfig::load(Some(&file), [], &[])
        };
        let text =
            "num.partitions = 6\n[topic]\nretention.ms = 1000\n\"segment.bytes\" = 1048576\n";
        let config = load(text).expect("valid");
        let topic = config.topic_defaults().expect("valid");
        assert_eq!((config.num_partitions, topic.retention_ms), (6, 1000));
        let from = Some(&Origin::File(path.clone()));
        assert_eq!(config.origins.get("num_partitions"), from);
        assert_eq!(config.origins.get("topic.retention.ms"), from);
        assert_eq!(config.origins.get("cores"), None);
        let error = load("[topic]\nretention.ms = \"soon\"\n")
            .expect_err("refused")
            .to_string();
        let file = format!("(from {})", path.display());
        assert!(error.contains("soon") && error.ends_with(&file), "{error}");
        let error = load("cores = = 1\n").expect_err("refused").to_string();
        assert!(
            error.contains(&path.display().to_string()) && error.contains("line 1"),
            "{error}"
        );
    }
}
