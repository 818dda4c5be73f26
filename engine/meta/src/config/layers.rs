//! Reads the configuration of a node from all its layers, and remembers where each value comes from.
//!
//! Layers, later ones win: the shipped defaults, those of the container [`image`], the file,
//! `HIGHWATER_*` variables, `--set` and flags. Each value is taken by the type of its default, one key
//! at a time, so that an error names the key and what is allowed, in the operator's words. Ranges are
//! `node`'s.

pub mod image;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::LazyLock;

use serde_json::Value;

use super::node::{ConfigError, ConfigFile, DEFAULTS_TOML, NodeConfig};
use super::{broker, file, kafka_names, tables, topic, units};

/// Variables that the command line tools read.
const CLIENT_VARIABLES: [&str; 3] = [
    "HIGHWATER_BOOTSTRAP_SERVER",
    "HIGHWATER_COMMAND_CONFIG",
    "HIGHWATER_PROFILE",
];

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
            Origin::Memory => write!(out, "derived from the available memory"),
        }
    }
}

/// Where each key that was written comes from; topic defaults are `topic.` and their name.
pub type Origins = BTreeMap<String, Origin>;

/// Where the value of a key of a broker or a topic, by Kafka's name, was written at the start.
#[must_use]
pub fn origin_word(origins: &Origins, kafka_name: &str) -> &'static str {
    origin_of(origins, kafka_name).map_or("default", Origin::word)
}

/// As [`origin_word`]; `None` if the key was not written.
pub(super) fn origin_of<'a>(origins: &'a Origins, kafka_name: &str) -> Option<&'a Origin> {
    let key = match (
        kafka_names::counterpart(kafka_name),
        broker::find(kafka_name),
    ) {
        (Some(key), _) => key,
        (None, Some(_)) => kafka_name.replace('.', "_"),
        (None, None) => format!("topic.{kafka_name}"),
    };
    origins.get(&key)
}

/// Values by key; those of topics are below `topic`, as texts.
type Values = serde_json::Map<String, Value>;

static DEFAULTS: LazyLock<Values> =
    LazyLock::new(|| toml::from_str(DEFAULTS_TOML).expect("the shipped defaults are valid TOML"));

/// The default of a key that is not below `[topic]`.
fn node_default(key: &str) -> Option<&'static Value> {
    DEFAULTS.get(key).filter(|default| !default.is_object())
}

/// The names that are most like a name that is none, as a question.
fn did_you_mean<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    let alike = known.map(|known| (strsim::jaro_winkler(name, known), known));
    match alike.max_by(|one, other| one.0.total_cmp(&other.0)) {
        Some((likeness, known)) if likeness >= LIKENESS_MIN => format!("; did you mean {known}?"),
        _ => String::new(),
    }
}

/// Our key for a name as it was written; topic defaults are `topic.` and their name. In the name of
/// a node key, dots and dashes read as underscores.
fn key_of(name: &str, value: &Value) -> Option<String> {
    if let Some(of_topic) = name.strip_prefix("topic.") {
        let key = topic::find(of_topic).map(|_| name.to_owned());
        let by_broker_name = || kafka_names::counterpart(of_topic);
        return key.or_else(|| by_broker_name().filter(|key| key.starts_with("topic.")));
    }
    let key = name.replace(['.', '-'], "_");
    match node_default(&key) {
        Some(_) => Some(key),
        None if tables::kind_of(name, '.').is_some() => tables::key_of(name, '.'),
        None if kafka_names::advice(name, &text_of(value)).is_some() => None,
        None => kafka_names::counterpart(name),
    }
}

/// The error for a name that [`key_of`] does not know. `place` is where it was written.
fn unknown_key(name: &str, value: &Value, place: &str) -> ConfigError {
    let text = text_of(value);
    if let Some((kind, fields)) = tables::kind_of(name, '.') {
        return ConfigError::new(format!(
            "{name} is not a configuration key, {place}; a table [{kind}.NAME] has {}, and node keys go \
             above it",
            fields.join(", ")
        ));
    }
    let Some(of_topic) = name.strip_prefix("topic.") else {
        let advice = kafka_names::advice(name, &text).or_else(|| {
            let as_default =
                |_| format!("it is a topic key: write topic.{name}, or put it below [topic]");
            topic::find(name).map(as_default)
        });
        let advice = advice
            .map(|advice| format!("; {advice}"))
            .unwrap_or_else(|| {
                let known = DEFAULTS.keys().map(String::as_str);
                let alike = did_you_mean(&name.replace(['.', '-'], "_"), known);
                format!("{alike}; `highwater config-template` prints every key")
            });
        return ConfigError::new(format!(
            "{name} is not a configuration key, {place}{advice}"
        ));
    };
    let advice = match (
        key_of(of_topic, value),
        kafka_names::advice(of_topic, &text),
    ) {
        (Some(_), _) => format!("; {of_topic} is a node key: in a file, put it above [topic]"),
        (None, Some(advice)) => format!("; {advice}"),
        (None, None) => did_you_mean(of_topic, topic::KEYS.iter().map(|known| known.name)),
    };
    ConfigError::new(format!(
        "{name} is not a topic configuration, {place}{advice}"
    ))
}

/// A value of one source, as it was written.
struct Written {
    name: String,
    value: Value,
    origin: Origin,
    /// Only in a file.
    line: Option<usize>,
}

impl Written {
    fn place(&self) -> String {
        match self.line {
            Some(line) => format!("{}, line {line}", self.origin),
            None => self.origin.to_string(),
        }
    }
}

impl fmt::Display for Written {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{} = {} ({})",
            self.name,
            text_of(&self.value),
            self.place()
        )
    }
}

/// All layers, merged so far.
pub(super) struct Layers {
    values: Values,
    origins: Origins,
    /// `HIGHWATER_*` variables that name no key.
    unknown_variables: Vec<String>,
    warnings: Vec<String>,
    /// The values of the container image's variables, by name.
    image_variables: BTreeMap<String, String>,
}

impl Layers {
    /// The shipped defaults.
    pub fn new() -> Layers {
        Layers {
            values: DEFAULTS.clone(),
            origins: Origins::new(),
            unknown_variables: Vec::new(),
            warnings: Vec::new(),
            image_variables: BTreeMap::new(),
        }
    }

    /// Puts a file over what there is.
    pub fn file(&mut self, file: &ConfigFile) -> Result<(), ConfigError> {
        if file.text.trim().is_empty() {
            let shown = file.path.display();
            self.warnings.push(format!(
                "configuration file {shown} is empty, so the defaults apply"
            ));
        }
        let written = file::entries(file)?.into_iter().map(|entry| Written {
            name: entry.name,
            value: entry.value,
            origin: Origin::File(file.path.clone()),
            line: Some(entry.line),
        });
        self.put_source(written)
    }

    /// Puts variables over what there is; those of strangers are only noted.
    pub fn environment(
        &mut self,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), ConfigError> {
        let mut written = Vec::new();
        for (name, value) in variables {
            match key_of_variable(&name) {
                VariableKey::Known(key) => written.push(Written {
                    name: key,
                    value: Value::String(value),
                    origin: Origin::Variable(name),
                    line: None,
                }),
                VariableKey::Unknown if image::is_variable(&name) => {
                    self.image_variables.insert(name, value);
                }
                VariableKey::Unknown => {
                    self.warnings.extend(kafka_variable_warning(&name));
                    self.unknown_variables.push(name);
                }
                VariableKey::Foreign => {}
            }
        }
        self.put_source(written)
    }

    /// Puts pairs of the command line over what there is.
    pub fn command_line(&mut self, pairs: &[(String, String)]) -> Result<(), ConfigError> {
        self.put_source(pairs.iter().map(|(name, value)| Written {
            name: name.clone(),
            value: Value::String(value.clone()),
            origin: Origin::CommandLine,
            line: None,
        }))
    }

    /// Takes the values of one source in their order. Of two spellings of a key the later one wins,
    /// with a warning. Repeating one spelling is how a command line overrides a value, and gets none.
    fn put_source(&mut self, source: impl IntoIterator<Item = Written>) -> Result<(), ConfigError> {
        let mut seen: BTreeMap<String, Written> = BTreeMap::new();
        for written in source {
            let Some(key) = key_of(&written.name, &written.value) else {
                return Err(unknown_key(&written.name, &written.value, &written.place()));
            };
            self.put(&key, written.value.clone(), &written.origin)?;
            if let Some(earlier) = seen.get(&key)
                && (&earlier.name, &earlier.origin, earlier.line)
                    != (&written.name, &written.origin, written.line)
            {
                self.warnings.push(format!(
                    "{key} is set twice: {written} overrides {earlier}; remove one of them"
                ));
            }
            seen.insert(key, written);
        }
        Ok(())
    }

    /// Takes the value of a key that [`key_of`] returned.
    fn put(&mut self, key: &str, value: Value, origin: &Origin) -> Result<(), ConfigError> {
        if let Some(default) = node_default(key) {
            let value = by_type(key, default, value);
            let mut alone = DEFAULTS.clone();
            alone.insert(key.to_owned(), value.clone());
            if let Err(error) = serde_json::from_value::<NodeConfig>(Value::Object(alone)) {
                let allowed =
                    allowed(default, &error.to_string()) + units::hint(key, &text_of(&value));
                return Err(ConfigError::of(key, &value, &allowed).from(Some(origin)));
            }
            self.values.insert(key.to_owned(), value);
        } else if let [kind, name, field] = Vec::from_iter(key.split('.'))[..]
            && tables::kind_of(key, '.').is_some()
        {
            let text = value.as_array().map_or(text_of(&value), |all| {
                Vec::from_iter(all.iter().map(text_of)).join(",")
            });
            self.values.entry(kind).or_insert(Value::Null)[name][field] = text.into();
        } else if let (Some(name), Some(Value::Object(of_topics))) =
            (key.strip_prefix("topic."), self.values.get_mut("topic"))
        {
            of_topics.insert(name.to_owned(), Value::String(text_of(&value)));
        }
        self.origins.insert(key.to_owned(), origin.clone());
        Ok(())
    }

    /// The configuration; its ranges are not checked.
    pub fn finish(mut self) -> Result<NodeConfig, ConfigError> {
        self.put_image_defaults()?;
        // Named listeners replace the default one, which is open.
        if self.values.contains_key("listener") && !self.origins.contains_key("listen") {
            self.values["listen"] = "".into();
        }
        let config = serde_json::from_value::<NodeConfig>(Value::Object(self.values));
        let config = config.map_err(|error| ConfigError::new(error.to_string()))?;
        Ok(NodeConfig {
            origins: self.origins,
            unknown_variables: self.unknown_variables,
            warnings: self.warnings,
            ..config
        })
    }
}

/// Names our variable for one that spells a Kafka key. Such a variable stays ignored, as in earlier
/// releases: an upgrade must not put a forgotten HIGHWATER_LOG_RETENTION_MS into effect.
fn kafka_variable_warning(name: &str) -> Option<String> {
    let kafka_name = name.strip_prefix("HIGHWATER_")?.to_ascii_lowercase();
    let key = kafka_names::counterpart(&kafka_name.replace('_', "."))?;
    let ours = key.replace('.', "_").to_ascii_uppercase();
    Some(format!(
        "{name} has no effect; the variable for this Kafka key is HIGHWATER_{ours}"
    ))
}

/// A value as it is written.
fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// A text as a value of the type of its key's default, where it is one.
fn by_type(key: &str, default: &Value, value: Value) -> Value {
    let Value::String(text) = &value else {
        return value;
    };
    let trimmed = text.trim();
    let parsed = match default {
        Value::Number(_) => units::number(key, trimmed).map(Value::from),
        // The subject of a certificate has commas and spaces.
        Value::Array(_) if key == "super_users" => Some(
            trimmed
                .split(';')
                .map(str::trim)
                .filter(|it| !it.is_empty())
                .collect(),
        ),
        Value::Array(_) => Some(
            trimmed
                .split([',', ' ', '\n'])
                .filter(|it| !it.is_empty())
                .collect(),
        ),
        Value::Bool(_) => trimmed.parse::<bool>().ok().map(Value::from),
        _ => None,
    };
    parsed.unwrap_or(value)
}

/// What a key takes, in words. `error` is serde's, which knows the names of choices.
fn allowed(default: &Value, error: &str) -> String {
    match default {
        Value::Bool(_) => "true or false".to_owned(),
        Value::Array(_) => "a list of texts".to_owned(),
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
    match node_default(&key) {
        Some(_) => VariableKey::Known(key),
        None => tables::key_of(&key, '_').map_or(VariableKey::Unknown, VariableKey::Known),
    }
}

#[cfg(test)]
mod tests;
