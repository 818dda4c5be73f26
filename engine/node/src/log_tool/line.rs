//! One line of output: a word for its kind, then names and values. As text for people, as a JSON
//! object for programs, with the same names.

use std::io::{self, Write};

use highwater_cli::printable;
use serde_json::{Map, Value};

use super::Format;

/// A line under construction.
#[derive(Debug)]
pub(super) struct Line {
    kind: &'static str,
    fields: Vec<(&'static str, Value)>,
}

impl Line {
    pub fn new(kind: &'static str) -> Line {
        Line {
            kind,
            fields: Vec::new(),
        }
    }

    /// The same with one more value.
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Line {
        self.fields.push((name, value.into()));
        self
    }

    /// The same with bytes: as text where they are text.
    pub fn with_bytes(self, name: &'static str, bytes: Option<&[u8]>) -> Line {
        match bytes.map(std::str::from_utf8) {
            None => self.with(name, Value::Null),
            Some(Ok(text)) => self.with(name, text),
            Some(Err(_)) => self.with(name, bytes_value(bytes.unwrap_or_default())),
        }
    }

    /// Writes it.
    pub fn write(self, format: Format, out: &mut dyn Write) -> io::Result<()> {
        match format {
            Format::Json => {
                let mut object = Map::new();
                object.insert("type".to_string(), self.kind.into());
                let fields = self.fields.into_iter();
                object.extend(fields.map(|(name, value)| (name.to_string(), value)));
                writeln!(
                    out,
                    "{}",
                    printable::json(&Value::Object(object).to_string())
                )
            }
            Format::Text => {
                write!(out, "{:<9}", self.kind)?;
                for (name, value) in &self.fields {
                    match value {
                        Value::String(text) if is_plain(text) => write!(out, " {name}={text}")?,
                        Value::Number(number) => write!(out, " {name}={number}")?,
                        value => write!(out, " {name}={}", printable::json(&value.to_string()))?,
                    }
                }
                writeln!(out)
            }
        }
    }
}

/// Whether a text needs no quotes to be distinguished from what follows it.
fn is_plain(text: &str) -> bool {
    let plain = |it: char| it.is_alphanumeric() || "-_./:+,;@#".contains(it);
    !text.is_empty() && text.chars().all(plain)
}

/// Bytes that are no text.
pub(super) fn bytes_value(bytes: &[u8]) -> Value {
    format!("hex:{}", hex::encode(bytes)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_control_character_reaches_the_terminal() {
        for format in [Format::Text, Format::Json] {
            let (line, mut out) = (Line::new("record"), Vec::new());
            let line = line.with("key", "a\u{1b}\u{9b}\u{202e}b");
            line.write(format, &mut out).expect("it is in memory");
            let text = String::from_utf8(out).expect("it is text");
            assert!(text.contains(r"a\u001b\u009b\u202eb"), "{text}");
        }
    }
}
