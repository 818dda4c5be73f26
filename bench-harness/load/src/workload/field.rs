//! A value of a TOML or YAML file with its line, and the errors that name both.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;

use highwater_client::Security;
use serde_json::Value;
use toml::de::{DeTable, DeValue};

use super::SECONDS_MAX;

/// A key and its value. The items of a list have the list's key.
#[derive(Clone, Debug)]
pub struct Field {
    pub line: usize,
    pub key: String,
    item: Item,
}

#[derive(Clone, Debug)]
enum Item {
    /// In digits, so that a large integer stays exact.
    Number(String),
    Text(String),
    Truth(bool),
    List(Vec<Field>),
    Table(Vec<Field>),
}

/// A table whose keys are all known.
pub struct Table<'a> {
    pub owner: &'a Field,
    fields: &'a [Field],
}

/// Finds the line of a position in a text.
struct Lines(Vec<usize>);

impl Lines {
    fn of(text: &str) -> Lines {
        Lines(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    fn at(&self, position: usize) -> usize {
        self.0.partition_point(|end| *end < position) + 1
    }
}

fn fields_of_toml(table: &DeTable<'_>, lines: &Lines) -> Vec<Field> {
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);

    let fields = entries.into_iter().map(|(key, value)| Field {
        line: lines.at(key.span().start),
        key: key.get_ref().to_string(),
        item: item_of_toml(key.get_ref(), value.get_ref(), lines),
    });
    fields.collect()
}

fn item_of_toml(key: &str, value: &DeValue<'_>, lines: &Lines) -> Item {
    match value {
        DeValue::String(text) => Item::Text(text.to_string()),
        DeValue::Integer(number) => Item::Number(
            i128::from_str_radix(number.as_str(), number.radix())
                .map_or_else(|_| number.to_string(), |it| it.to_string()),
        ),
        DeValue::Float(number) => Item::Number(number.as_str().to_owned()),
        DeValue::Boolean(truth) => Item::Truth(*truth),
        DeValue::Datetime(moment) => Item::Text(moment.to_string()),
        DeValue::Table(table) => Item::Table(fields_of_toml(table, lines)),
        DeValue::Array(items) => {
            let fields = items.iter().map(|item| Field {
                line: lines.at(item.span().start),
                key: key.to_owned(),
                item: item_of_toml(key, item.get_ref(), lines),
            });
            Item::List(fields.collect())
        }
    }
}

/// A nested value gets the line of its outermost key.
fn field_of_yaml(line: usize, key: String, value: Value) -> Field {
    let item = match value {
        Value::Null => Item::Text(String::new()),
        Value::Bool(truth) => Item::Truth(truth),
        Value::Number(number) => Item::Number(number.to_string()),
        Value::String(text) => Item::Text(text),
        Value::Array(items) => {
            let field = |item| field_of_yaml(line, key.clone(), item);
            Item::List(items.into_iter().map(field).collect())
        }
        Value::Object(map) => {
            let field = |(key, item)| field_of_yaml(line, key, item);
            Item::Table(map.into_iter().map(field).collect())
        }
    };
    Field { line, key, item }
}

impl Field {
    fn root(fields: Vec<Field>) -> Field {
        Field {
            line: 1,
            key: "the file".to_owned(),
            item: Item::Table(fields),
        }
    }

    pub fn of_toml(text: &str) -> Result<Field, String> {
        let lines = Lines::of(text);
        let table = DeTable::parse(text).map_err(|error| {
            let line = lines.at(error.span().map_or(0, |it| it.start));
            format!("line {line}: this is not TOML: {}", error.message())
        })?;
        Ok(Field::root(fields_of_toml(table.get_ref(), &lines)))
    }

    pub fn of_yaml(text: &str) -> Result<Field, String> {
        type Document = BTreeMap<String, serde_saphyr::Spanned<Value>>;

        // A snippet of a driver's file may have a password.
        let document: Document = serde_saphyr::from_str(text)
            .map_err(|error| format!("this is not YAML with keys: {}", error.without_snippet()))?;
        let fields = document
            .into_iter()
            .map(|(key, it)| field_of_yaml(it.referenced.line() as usize, key, it.value));
        Ok(Field::root(fields.collect()))
    }

    /// A message about this field, with its line.
    pub fn fault(&self, message: impl Display) -> String {
        format!("line {}: {message}", self.line)
    }

    /// A message that names the field and its value, and then the remedy.
    pub fn wrong(&self, remedy: impl Display) -> String {
        let value = match &self.item {
            _ if Security::is_secret(&self.key) => "a secret".to_owned(),
            Item::Number(digits) => digits.clone(),
            Item::Text(text) => format!("{text:?}"),
            Item::Truth(truth) => truth.to_string(),
            Item::List(_) => "a list".to_owned(),
            Item::Table(_) => "a table".to_owned(),
        };
        self.fault(format!("{} is {value}; {remedy}", self.key.escape_debug()))
    }

    pub fn is_table(&self) -> bool {
        matches!(self.item, Item::Table(_))
    }

    /// A number or a truth value counts as the text that spells it.
    pub fn text(&self) -> Result<&str, String> {
        match &self.item {
            Item::Text(text) | Item::Number(text) => Ok(text),
            Item::Truth(truth) => Ok(if *truth { "true" } else { "false" }),
            Item::List(_) | Item::Table(_) => Err(self.wrong("write one value")),
        }
    }

    pub fn truth(&self) -> Result<bool, String> {
        let truth = self.text().ok().and_then(|it| it.parse().ok());
        truth.ok_or_else(|| self.wrong("write true or false"))
    }

    pub fn number(&self, allowed: RangeInclusive<f64>) -> Result<f64, String> {
        let number = self.text().ok().and_then(|it| it.parse().ok());
        number.filter(|it| allowed.contains(it)).ok_or_else(|| {
            let (low, high) = allowed.into_inner();
            self.wrong(format!("write a number from {low} to {high}"))
        })
    }

    pub fn count(&self, allowed: RangeInclusive<usize>) -> Result<usize, String> {
        let (low, high) = allowed.into_inner();
        let number = self.number(low as f64..=high as f64).ok();
        let whole = number.filter(|it| it.fract() == 0.0).map(|it| it as usize);
        whole.ok_or_else(|| self.wrong(format!("write a whole number from {low} to {high}")))
    }

    pub fn seconds(&self) -> Result<f64, String> {
        let duration = self.text().ok().and_then(highwater_times::parse_duration);
        let seconds = duration.map(|it| it.as_secs_f64());
        seconds.filter(|it| *it <= SECONDS_MAX).ok_or_else(|| {
            self.wrong("write up to 11 days with a unit, such as \"500ms\" or \"1m30s\"")
        })
    }

    pub fn bytes(&self, allowed: RangeInclusive<u64>) -> Result<u64, String> {
        let bytes = self
            .text()
            .ok()
            .and_then(|it| parse_size::parse_size(it).ok());
        bytes.filter(|it| allowed.contains(it)).ok_or_else(|| {
            let (low, high) = allowed.into_inner();
            self.wrong(format!(
                "write {low} to {high} bytes, as a number or like \"4KiB\""
            ))
        })
    }

    /// The index of this field's text among `names`.
    pub fn one_of(&self, names: &[&str]) -> Result<usize, String> {
        let text = self.text()?;
        let index = names.iter().position(|it| *it == text);
        index.ok_or_else(|| self.wrong(format!("write one of {names:?}")))
    }

    /// A single value counts as a list of one.
    pub fn list(&self) -> &[Field] {
        match &self.item {
            Item::List(items) => items,
            _ => std::slice::from_ref(self),
        }
    }

    /// The entries of a table with any keys.
    pub fn entries(&self) -> Result<&[Field], String> {
        match &self.item {
            Item::Table(fields) => Ok(fields),
            // The value may be a list of settings with a password.
            _ => Err(self.fault(format!(
                "{} is no table; write it like {{ key = \"value\" }}",
                self.key.escape_debug()
            ))),
        }
    }

    /// The values of a table, in which `a.b = 1` is one key and not a table.
    pub fn flattened(&self) -> Result<Vec<Field>, String> {
        let mut flat = Vec::new();
        for field in self.entries()? {
            if field.is_table() {
                flat.extend(field.flattened()?.into_iter().map(|inner| Field {
                    key: format!("{}.{}", field.key, inner.key),
                    ..inner
                }));
            } else {
                flat.push(field.clone());
            }
        }
        Ok(flat)
    }

    /// [`Field::flattened`] as keys and texts.
    pub fn pairs(&self) -> Result<Vec<(String, String)>, String> {
        let pair = |field: &Field| Ok((field.key.clone(), field.text()?.to_owned()));
        self.flattened()?.iter().map(pair).collect()
    }

    /// Rejects every key but the `known` ones, which are separated by white space.
    pub fn table(&self, known: &str) -> Result<Table<'_>, String> {
        let known: Vec<&str> = known.split_whitespace().collect();
        let allowed = known.join(", ");
        let Item::Table(fields) = &self.item else {
            return Err(self.wrong(format!("write a table with the keys {allowed}")));
        };

        match fields.iter().find(|it| !known.contains(&it.key.as_str())) {
            Some(unknown) => Err(unknown.fault(format!(
                "{} has no key {:?}; allowed are {allowed}",
                self.key.escape_debug(),
                unknown.key
            ))),
            None => Ok(Table {
                owner: self,
                fields,
            }),
        }
    }
}

impl<'a> Table<'a> {
    pub fn get(&self, key: &str) -> Option<&'a Field> {
        self.fields.iter().find(|it| it.key == key)
    }

    pub fn require(&self, key: &str) -> Result<&'a Field, String> {
        let owner = self.owner;
        self.get(key)
            .ok_or_else(|| owner.fault(format!("{} lacks the key {key}; add it", owner.key)))
    }

    /// Reads a key that may be absent.
    pub fn read<T>(
        &self,
        key: &str,
        read: impl FnOnce(&'a Field) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.get(key).map(read).transpose()
    }

    /// The items of a list that may be absent.
    pub fn list(&self, key: &str) -> &'a [Field] {
        self.get(key).map_or(&[], Field::list)
    }

    /// Fails if the table has one of these keys, which are separated by white space.
    pub fn forbid(&self, keys: &str, why: &str) -> Result<(), String> {
        match keys.split_whitespace().find_map(|key| self.get(key)) {
            Some(field) => Err(field.wrong(format!("remove it, because {why}"))),
            None => Ok(()),
        }
    }
}
