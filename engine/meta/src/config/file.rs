//! Reads a configuration file into its entries, in the order in which they were written.

use std::fmt;
use std::path::PathBuf;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use toml::Spanned;

use super::kafka_names;
use super::node::{ConfigError, ConfigFile};

/// One `name = value`. A table is a prefix of the name, as in `[topic]` or `retention.ms = 1`.
#[derive(Debug)]
pub(super) struct Entry {
    pub name: String,
    pub value: Value,
    pub line: usize,
}

/// A TOML value whose keys know their position, which `toml::Value` forgets.
enum Item {
    Value(Value),
    Table(Vec<(Spanned<String>, Item)>),
}

struct ItemVisitor;

impl<'de> Visitor<'de> for ItemVisitor {
    type Value = Item;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a text in quotes, a number, true or false")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Item, E> {
        Ok(Item::Value(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Item, E> {
        Ok(Item::Value(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Item, E> {
        Ok(Item::Value(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Item, E> {
        Ok(Item::Value(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Item, A::Error> {
        Value::deserialize(de::value::SeqAccessDeserializer::new(list)).map(Item::Value)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut table: A) -> Result<Item, A::Error> {
        // The parser presents a date as a table whose key has no position.
        let date = |_| de::Error::custom("no key takes a date or a time; put a text in quotes");
        let mut items = Vec::new();
        while let Some(key) = table.next_key().map_err(date)? {
            items.push((key, table.next_value()?));
        }
        Ok(Item::Table(items))
    }
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Item, D::Error> {
        from.deserialize_any(ItemVisitor)
    }
}

impl ConfigFile {
    /// A file with these bytes.
    ///
    /// # Errors
    /// They are not text.
    pub fn decode(path: PathBuf, bytes: &[u8]) -> Result<ConfigFile, ConfigError> {
        match highwater_base::text::decode(bytes) {
            Ok(text) => Ok(ConfigFile {
                path,
                text: text.into_owned(),
            }),
            Err(why) => Err(ConfigError::new(format!(
                "configuration file {}: {why}",
                path.display()
            ))),
        }
    }
}

/// The entries of a file, first line first.
pub(super) fn entries(file: &ConfigFile) -> Result<Vec<Entry>, ConfigError> {
    let item = toml::from_str(&file.text).map_err(|error| syntax_error(file, &error))?;
    let mut found = Vec::new();
    flatten((String::new(), 0), item, &mut found);
    found.sort_by_key(|(position, ..)| *position);
    let entries = found.into_iter().map(|(position, name, value)| Entry {
        name,
        value,
        line: line_at(file.text.as_bytes(), position),
    });
    Ok(entries.collect())
}

fn flatten((name, position): (String, usize), item: Item, found: &mut Vec<(usize, String, Value)>) {
    match item {
        Item::Value(value) => found.push((position, name, value)),
        Item::Table(items) => {
            for (key, item) in items {
                let longer = match name.as_str() {
                    "" => key.get_ref().clone(),
                    prefix => format!("{prefix}.{}", key.get_ref()),
                };
                flatten((longer, key.span().start), item, found);
            }
        }
    }
}

fn line_at(text: &[u8], position: usize) -> usize {
    let before = text.iter().take(position);
    1 + before.filter(|byte| **byte == b'\n').count()
}

/// The name that a line assigns to, as it is written.
fn assigned_name(line: &str) -> Option<&str> {
    let (name, _) = line.split_once('=')?;
    Some(name.trim()).filter(|name| !name.starts_with('#'))
}

/// Whether the file is Kafka's: by its name, or because it has Kafka's keys and nothing of ours.
fn is_properties(file: &ConfigFile) -> bool {
    let mut names = file.text.lines().filter_map(assigned_name);
    let has_table = file.text.lines().any(|line| line.trim().starts_with('['));
    file.path.extension().is_some_and(|it| it == "properties")
        || !has_table
            && names.clone().any(kafka_names::is_known)
            && names.all(|name| name.contains('.') || kafka_names::is_known(name))
}

/// The name on `line`, and the nearest line before it that assigns to the same name.
fn earlier_assignment(text: &str, line: usize) -> Option<(&str, usize)> {
    let unquoted = |line| assigned_name(line).map(|name| name.trim_matches(['"', '\'']));
    let names: Vec<Option<&str>> = text.lines().take(line).map(unquoted).collect();
    let (last, before) = names.split_last()?;
    let earlier = before.iter().rposition(|name| name == last)?;
    Some(((*last)?, earlier + 1))
}

/// Names what editors and web pages leave in a line, which the parser's message does not reveal.
fn stray_character(line: &str) -> Option<&'static str> {
    let code = line.split('#').next().unwrap_or_default();
    if line.contains('\r') {
        Some("ends with a carriage return alone; save the file with LF or CRLF line endings")
    } else if code.trim_start().starts_with("```") {
        Some("is a Markdown code fence; remove it")
    } else if code.contains(|it: char| it.is_whitespace() && !it.is_ascii()) {
        Some("has a non-breaking or other special space; replace it with a plain space")
    } else if code.contains(['\u{201c}', '\u{201d}', '\u{2018}', '\u{2019}']) {
        Some("has typographic quotes; replace them with plain ones")
    } else {
        None
    }
}

fn syntax_error(file: &ConfigFile, error: &toml::de::Error) -> ConfigError {
    let shown = file.path.display();
    let line = error
        .span()
        .map(|span| line_at(file.text.as_bytes(), span.start));
    if let Some(line) = line
        && let Some(problem) = file.text.lines().nth(line - 1).and_then(stray_character)
    {
        return ConfigError::new(format!("configuration file {shown}: line {line} {problem}"));
    }
    if let Some(line) = line.filter(|_| error.message().starts_with("duplicate key"))
        && let Some((name, earlier)) = earlier_assignment(&file.text, line)
        && !is_properties(file)
    {
        return ConfigError::new(format!(
            "configuration file {shown}: {name} is set twice, on lines {earlier} and {line}; remove \
             one of them"
        ));
    }
    ConfigError::new(match is_properties(file) {
        true => format!(
            "configuration file {shown} looks like a Kafka server.properties, but Highwater reads \
             TOML. Start from `highwater config-template`; docs/configuration.md maps Kafka's keys \
             to ours. {error}"
        ),
        false => format!("configuration file {shown}: {error}"),
    })
}
