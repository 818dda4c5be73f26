//! Records as JSON, one object per line: what `consume --json` prints and `produce --json` takes.
//!
//! Text stands as `NAME`, bytes that are no text as `NAME_base64`, so that nothing is lost. A key or value
//! that is an object, a list, a number or a boolean is stored as it was written.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_client::FetchedRecord;
use highwater_client::consumer::Fetched;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

/// The members of an object, each as it was written.
type Members<'a> = BTreeMap<String, &'a RawValue>;

/// A record read from JSON, to be produced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JsonRecord {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    pub timestamp: Option<i64>,
    pub partition: Option<i32>,
}

/// The object of a fetched record.
pub(crate) fn object_of(fetched: &Fetched, record: &FetchedRecord) -> Value {
    let mut object = Map::new();
    object.insert("topic".to_string(), json!(*fetched.topic));
    object.insert("partition".to_string(), json!(fetched.partition));
    object.insert("offset".to_string(), json!(record.offset));
    object.insert("timestamp".to_string(), json!(record.timestamp));
    put_bytes(&mut object, "key", record.key.as_deref());
    put_bytes(&mut object, "value", record.value.as_deref());
    let headers = record.headers.iter().map(|(name, value)| {
        let mut header = Map::new();
        header.insert("name".to_string(), json!(name));
        put_bytes(&mut header, "value", value.as_deref());
        Value::Object(header)
    });
    object.insert("headers".to_string(), headers.collect());
    Value::Object(object)
}

fn put_bytes(object: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    match bytes.map(std::str::from_utf8) {
        None => object.insert(name.to_string(), Value::Null),
        Some(Ok(text)) => object.insert(name.to_string(), json!(text)),
        Some(Err(_)) => object.insert(
            format!("{name}_base64"),
            json!(STANDARD.encode(bytes.unwrap_or_default())),
        ),
    };
}

/// Reads a line. Topic and offset are where a record was, not where it goes.
pub(crate) fn parse(line: &[u8]) -> Result<JsonRecord, String> {
    // Editors on Windows begin a file with a byte order mark (RFC 8259, section 8.1).
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    let mut object: Members<'_> = serde_json::from_slice(line).map_err(|error| {
        format!(
            "no JSON object ({error}); each line is one, like {{\"key\": \"k\", \"value\": \"v\"}}"
        )
    })?;
    for place in ["topic", "offset"] {
        object.remove(place);
    }
    let key = take_bytes(&mut object, "key")?.flatten();
    let value = take_bytes(&mut object, "value")?;
    let timestamp: Option<i64> = take(&mut object, "timestamp", "whole number")?;
    let partition = take(&mut object, "partition", "whole number")?;
    let headers: Option<Vec<Members<'_>>> = take(&mut object, "headers", "list of objects")?;
    let headers = headers.into_iter().flatten().map(parse_header);
    let headers = headers.collect::<Result<_, String>>()?;
    nothing_left(&object)?;
    Ok(JsonRecord {
        key,
        value: value.ok_or("no \"value\"; a record without one has \"value\": null")?,
        headers,
        // -1 is how a record without a time is printed.
        timestamp: timestamp.filter(|timestamp| *timestamp >= 0),
        partition,
    })
}

fn parse_header(mut object: Members<'_>) -> Result<(String, Option<Vec<u8>>), String> {
    let name = take(&mut object, "name", "string")?.ok_or("a header without a \"name\"")?;
    let value = take_bytes(&mut object, "value")?.flatten();
    nothing_left(&object)?;
    Ok((name, value))
}

/// A member that has to be a `kind`; `None` when it is absent or null.
fn take<'a, T: serde::Deserialize<'a>>(
    object: &mut Members<'a>,
    name: &str,
    kind: &str,
) -> Result<Option<T>, String> {
    let text = object.remove(name).map_or("null", RawValue::get);
    serde_json::from_str(text).map_err(|_| format!("{name:?} is not a {kind}"))
}

/// `None` when neither `NAME` nor `NAME_base64` is there, `Some(None)` for null.
fn take_bytes(object: &mut Members<'_>, name: &str) -> Result<Option<Option<Vec<u8>>>, String> {
    let encoded_name = format!("{name}_base64");
    let encoded: Option<String> = take(object, &encoded_name, "text")?;
    let bytes = match (object.remove(name).map(RawValue::get), encoded) {
        (None, None) => return Ok(None),
        (Some("null"), None) => return Ok(Some(None)),
        (Some(_), Some(_)) => return Err(format!("both {name:?} and {encoded_name:?}")),
        (None, Some(text)) => {
            let decoded = STANDARD.decode(text);
            decoded.map_err(|_| format!("{encoded_name:?} is not padded base64"))?
        }
        (Some(quoted), None) if quoted.starts_with('"') => {
            let text = serde_json::from_str::<String>(quoted);
            text.map_err(|error| format!("{name:?} is not a string: {error}"))?
                .into_bytes()
        }
        (Some(written), None) => written.as_bytes().to_vec(),
    };
    Ok(Some(Some(bytes)))
}

/// A misspelt name must not lose what it stands for.
fn nothing_left(object: &Members<'_>) -> Result<(), String> {
    match object.keys().next() {
        None => Ok(()),
        Some(name) => Err(format!(
            "the unknown name {name:?}; known are key, value, headers, timestamp, partition"
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[test]
    fn any_other_value_is_stored_as_it_was_written() {
        let line = br#"{"key": 7, "value": {"b": 1.10, "a": [12345678901234567890123]}}"#;
        let parsed = parse(line).expect("a record");
        assert_eq!(parsed.key.as_deref(), Some(&b"7"[..]));
        let written = br#"{"b": 1.10, "a": [12345678901234567890123]}"#;
        assert_eq!(parsed.value.as_deref(), Some(&written[..]));
    }

    #[test]
    fn what_consume_prints_produce_takes() {
        let record = FetchedRecord {
            offset: 7,
            timestamp: 9,
            key: Some(b"k\"".to_vec()),
            value: Some(vec![0xff, 0]),
            headers: vec![
                ("h".to_string(), None),
                ("g".to_string(), Some(vec![0x80])),
                ("g".to_string(), Some(b"text".to_vec())),
            ],
        };
        let fetched = Fetched {
            topic: Rc::from("t"),
            partition: 1,
            records: Vec::new(),
            batch: Vec::new(),
        };
        let line = object_of(&fetched, &record).to_string();
        assert!(!line.contains('\n'));
        let parsed = parse(line.as_bytes()).expect("a record");
        let expected = JsonRecord {
            key: record.key,
            value: record.value,
            headers: record.headers,
            timestamp: Some(9),
            partition: Some(1),
        };
        assert_eq!(parsed, expected);
    }

    #[test]
    fn a_line_that_could_lose_something_is_refused() {
        let tombstone = parse(br#"{"key": "k", "value": null}"#).expect("a tombstone");
        assert_eq!(
            (tombstone.key, tombstone.value),
            (Some(b"k".to_vec()), None)
        );
        for (line, why) in [
            ("hello", "no JSON"),
            ("[1]", "no JSON object"),
            (r#"{"key": "k"}"#, "\"value\": null"),
            (r#"{"value": 7, "partition": "1"}"#, "whole number"),
            (r#"{"value": "v", "kye": "k"}"#, "unknown name \"kye\""),
            (r#"{"valu": "v"}"#, "unknown name \"valu\""),
            (r#"{"value": "v", "value_base64": "Zg=="}"#, "both"),
            (r#"{"value_base64": "Zg"}"#, "not padded base64"),
            (r#"{"value": "v", "headers": {"a": "b"}}"#, "not a list"),
            (r#"{"value": "v", "headers": [{"value": "b"}]}"#, "\"name\""),
            (r#"{"value": "v", "timestamp": "now"}"#, "whole number"),
        ] {
            let error = parse(line.as_bytes()).expect_err(line);
            assert!(error.contains(why), "{line}: {error}");
        }
    }
}
