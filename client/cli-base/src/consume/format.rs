//! What is printed of a record: JSON, or a text with the fields of kcat and rpk.
//!
//! Where the two disagree kcat counts: `%T` is the timestamp, and `%h` is all headers. Lengths of what is
//! null are -1.

use std::io::Write;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_client::FetchedRecord;
use highwater_client::consumer::Fetched;

use super::json::Object;
use crate::escapes::{push_printable, unescape};
use crate::output::time_of_day;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Text(Vec<Part>),
    Json,
    PrettyJson,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Literal(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Key(Encoding),
    Value(Encoding),
    KeyLength,
    ValueLength,
    ValueLengthBytes,
    Headers,
    HeaderCount,
    Timestamp,
    TimeOfDay,
    Count,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Plain,
    Hex,
    Base64,
}

/// How bytes are shown, whatever the format is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Showing {
    pub is_terminal: bool,
    pub shows_null: bool,
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Format, String> {
        match text {
            "value" => Ok(Format::delimited(None, b"\n")),
            "key-value" => Ok(Format::delimited(Some(b"\t"), b"\n")),
            "json" => Ok(Format::Json),
            "pretty" => Ok(Format::PrettyJson),
            _ if text.contains(['%', '\\']) => parts_of(text).map(Format::Text),
            _ => Err(r"write value, key-value, json, pretty, or fields like '%k %s\n'".to_string()),
        }
    }
}

fn parts_of(mut text: &str) -> Result<Vec<Part>, String> {
    let mut parts = Vec::new();
    while let Some((literal, field)) = text.split_once('%') {
        let mut letters = field.chars();
        let letter = letters
            .next()
            .ok_or("it ends with %; write %% for a literal %")?;
        text = letters.as_str();
        let braced = text.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let is_word = |word: &str| !word.is_empty() && word.chars().all(char::is_alphanumeric);
        let modifier = braced.filter(|(word, _)| letter.is_alphabetic() && is_word(word));
        text = modifier.map_or(text, |(_, rest)| rest);
        parts.push(Part::Literal(unescape(literal)?));
        parts.push(field_of(letter, modifier.map(|(word, _)| word))?);
    }
    parts.push(Part::Literal(unescape(text)?));
    Ok(parts)
}

fn field_of(letter: char, modifier: Option<&str>) -> Result<Part, String> {
    let encoding = || match modifier {
        None => Ok(Encoding::Plain),
        Some("hex") => Ok(Encoding::Hex),
        Some("base64") => Ok(Encoding::Base64),
        Some(other) => Err(format!(
            "%{letter} cannot be {{{other}}}; it can be {{hex}} or {{base64}}"
        )),
    };
    Ok(match (letter, modifier) {
        ('k', _) => Part::Key(encoding()?),
        ('s' | 'v', _) => Part::Value(encoding()?),
        ('T' | 'd', Some("iso")) => Part::TimeOfDay,
        (_, Some(other)) => return Err(format!("%{letter} cannot be {{{other}}}; see --help")),
        ('T' | 'd', None) => Part::Timestamp,
        ('t', None) => Part::Topic,
        ('p', None) => Part::Partition,
        ('o', None) => Part::Offset,
        ('K', None) => Part::KeyLength,
        ('S' | 'V', None) => Part::ValueLength,
        ('R', None) => Part::ValueLengthBytes,
        ('h', None) => Part::Headers,
        ('H', None) => Part::HeaderCount,
        ('i', None) => Part::Count,
        ('%' | '{' | '}', None) => Part::Literal(vec![letter as u8]),
        _ => return Err(format!("there is no field %{letter}; see --help")),
    })
}

impl Showing {
    fn push(self, bytes: Option<&[u8]>, encoding: Encoding, out: &mut Vec<u8>) {
        match (bytes, encoding) {
            (None, _) if self.shows_null => out.extend_from_slice(b"NULL"),
            (None, _) => {}
            (Some(bytes), Encoding::Plain) if self.is_terminal => push_printable(bytes, out),
            (Some(bytes), Encoding::Plain) => out.extend_from_slice(bytes),
            (Some(bytes), Encoding::Base64) => out.extend(STANDARD.encode(bytes).bytes()),
            (Some(bytes), Encoding::Hex) => out.extend(hex::encode(bytes).bytes()),
        }
    }

    /// `NAME=VALUE` with commas between.
    fn push_headers(self, record: &FetchedRecord, out: &mut Vec<u8>) {
        for (at, (name, value)) in record.headers.iter().enumerate() {
            out.extend((at > 0).then_some(b','));
            self.push(Some(name.as_bytes()), Encoding::Plain, out);
            out.push(b'=');
            self.push(value.as_deref(), Encoding::Plain, out);
        }
    }
}

impl Format {
    /// The value and `end`, perhaps behind the key and a separator.
    pub fn delimited(key_separator: Option<&[u8]>, end: &[u8]) -> Format {
        let key = key_separator.map(|it| [Part::Key(Encoding::Plain), Part::Literal(it.to_vec())]);
        let value = [Part::Value(Encoding::Plain), Part::Literal(end.to_vec())];
        Format::Text(key.into_iter().flatten().chain(value).collect())
    }

    /// Appends a record; `count` is 1 for the first that is printed.
    pub fn push(
        &self,
        (fetched, record): (&Fetched, &FetchedRecord),
        count: u64,
        showing: Showing,
        out: &mut Vec<u8>,
    ) -> std::io::Result<()> {
        let parts = match self {
            Format::Json | Format::PrettyJson => {
                let is_pretty = *self == Format::PrettyJson;
                let object = Object {
                    fetched,
                    record,
                    readings: &[None, None],
                    is_pretty,
                };
                return if showing.is_terminal {
                    object.push_printable(out)
                } else {
                    object.push(out)
                };
            }
            Format::Text(parts) => parts,
        };
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(-1, |it| it.len() as i32);
        for part in parts {
            match part {
                Part::Literal(bytes) => out.extend_from_slice(bytes),
                Part::Topic => out.extend_from_slice(fetched.topic.as_bytes()),
                Part::Partition => write!(out, "{}", fetched.partition)?,
                Part::Offset => write!(out, "{}", record.offset)?,
                Part::Key(encoding) => showing.push(record.key.as_deref(), *encoding, out),
                Part::Value(encoding) => showing.push(record.value.as_deref(), *encoding, out),
                Part::KeyLength => write!(out, "{}", length(&record.key))?,
                Part::ValueLength => write!(out, "{}", length(&record.value))?,
                Part::ValueLengthBytes => out.extend(length(&record.value).to_be_bytes()),
                Part::Headers => showing.push_headers(record, out),
                Part::HeaderCount => write!(out, "{}", record.headers.len())?,
                Part::Timestamp => write!(out, "{}", record.timestamp)?,
                Part::TimeOfDay => write!(out, "{}", time_of_day(record.timestamp))?,
                Part::Count => write!(out, "{count}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(format: &str) -> Result<Vec<u8>, String> {
        let record = FetchedRecord {
            offset: 7,
            timestamp: 9,
            key: None,
            value: Some(b"v\xff".to_vec()),
            headers: vec![
                ("h".to_string(), None),
                ("g".to_string(), Some(b"1".to_vec())),
            ],
        };
        let fetched = Fetched {
            topic: "t".into(),
            partition: 1,
            records: Vec::new(),
            batch: Vec::new(),
        };
        let mut out = Vec::new();
        let pushed =
            format
                .parse::<Format>()?
                .push((&fetched, &record), 3, Showing::default(), &mut out);
        pushed.expect("memory takes it");
        Ok(out)
    }

    #[test]
    fn every_field_is_printed_and_an_unknown_one_refused() {
        for (format, expected) in [
            ("key-value", &b"\tv\xff\n"[..]),
            (r"%t %p %o %i %T %d\x00", b"t 1 7 3 9 9\0"),
            ("%k|%K|%s|%v|%S|%V|%R", b"|-1|v\xff|v\xff|2|2|\0\0\0\x02"),
            ("%H %h 100%%", b"2 h=,g=1 100%"),
            (
                "%v{hex} %v{base64} %T{iso}",
                b"76ff dv8= 1970-01-01T00:00:00.009Z",
            ),
            (r#"%o{"a": %p} %{%}"#, br#"7{"a": 1} {}"#),
        ] {
            assert_eq!(printed(format).as_deref(), Ok(expected), "{format}");
        }
        for wrong in ["jsn", "%", "%q", "%v{rot13}", "%o{hex}", r"%o\q"] {
            assert!(printed(wrong).is_err(), "{wrong}");
        }
    }
}
