//! Records as JSON objects: what `consume --json` prints and `produce --json` takes.
//!
//! Text stands as `NAME`, bytes that are no text as `NAME_base64`, so that nothing is lost. A key or value
//! that is an object, a list, a number or a boolean is stored as it was written. The objects that
//! `kcat -J` and `rpk topic consume` print are read too.

use std::borrow::Cow;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::moment::Moment;

type Header = (String, Option<Vec<u8>>);

/// The members of an object in their order, with those that have the same name.
pub(crate) struct Members<'a>(pub Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'a> Members<'a> {
    fn get(&self, name: &str) -> Option<&'a RawValue> {
        self.0
            .iter()
            .find(|(it, _)| it == name)
            .map(|(_, json)| *json)
    }

    fn remove(&mut self, name: &str) -> Option<&'a RawValue> {
        let at = self.0.iter().position(|(it, _)| it == name)?;
        Some(self.0.swap_remove(at).1)
    }
}

/// The members that stand for a key, or for a value.
pub(crate) struct PartNames {
    pub text: &'static str,
    pub base64: &'static str,
    pub schema: &'static str,
    pub error: &'static str,
}

pub(crate) const KEY: PartNames = PartNames {
    text: "key",
    base64: "key_base64",
    schema: "key_schema",
    error: "key_error",
};
pub(crate) const VALUE: PartNames = PartNames {
    text: "value",
    base64: "value_base64",
    schema: "value_schema",
    error: "value_error",
};

/// A record read from JSON, to be produced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JsonRecord {
    /// Where a consumer has found the record; empty if the object does not say.
    pub topic: String,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<Header>,
    pub timestamp: Option<Moment>,
    pub partition: Option<i32>,
    /// The object is rpk's and has no value, so the record was a tombstone or its value was empty.
    pub is_value_omitted: bool,
    /// The object names the schema from which its key or value was decoded.
    pub is_decoded: bool,
}

/// The error for bytes that are no JSON object. Its position counts from the start of the object.
pub fn no_object(error: &serde_json::Error) -> String {
    format!("no JSON object ({error} of the record); write {{\"key\": \"k\", \"value\": \"v\"}}")
}

/// Reads one object.
pub fn parse(bytes: &[u8]) -> Result<JsonRecord, String> {
    match highwater_base::text::decode(bytes) {
        Ok(text) => record_of(serde_json::from_str(&text).map_err(|it| no_object(&it))?),
        Err(_) => parse_binary(bytes).ok_or_else(|| {
            "invalid UTF-8; save the input as UTF-8, and put binary data into value_base64"
                .to_owned()
        }),
    }
}

/// kcat copies any bytes into its strings. Each is read as the character of that number, and turned back.
fn parse_binary(bytes: &[u8]) -> Option<JsonRecord> {
    let text = String::from_iter(bytes.iter().copied().map(char::from));
    let object: Members<'_> = serde_json::from_str(&text).ok()?;
    let mut record = record_of(Some(object).filter(|it| it.get("payload").is_some())?).ok()?;
    let narrow = |text: &str| {
        text.chars()
            .map(|it| u8::try_from(it).ok())
            .collect::<Option<Vec<u8>>>()
    };
    let mut values = vec![&mut record.key, &mut record.value];
    for (name, value) in &mut record.headers {
        *name = String::from_utf8(narrow(name)?).ok()?;
        values.push(value);
    }
    for value in values.into_iter().flatten() {
        *value = narrow(std::str::from_utf8(value).ok()?)?;
    }
    Some(record)
}

fn record_of(mut object: Members<'_>) -> Result<JsonRecord, String> {
    // These say where a consumer has found the record, not where it goes.
    let [topic, offset, broker, _] =
        ["topic", "offset", "broker", "tstype"].map(|it| object.remove(it));
    let is_printed = topic.is_some() && offset.is_some();
    rename(&mut object, "payload", "value")?;
    rename(&mut object, "ts", "timestamp")?;
    if object.get("value_size").is_some() {
        return Err(
            "rpk has printed only the size of the value; run it without meta-only".to_owned(),
        );
    }
    // A value that was filtered out of the output of `consume` or kcat must not become a tombstone.
    let are_ours = |headers: &str| headers == "[]" || headers.contains("\"name\":");
    let may_be_of_rpk = is_printed
        && broker.is_none()
        && !object.get("headers").is_some_and(|it| are_ours(it.get()));
    let [key_schema, value_schema, ..] =
        [KEY.schema, VALUE.schema, KEY.error, VALUE.error].map(|it| object.remove(it));
    let key = take_bytes(&mut object, &KEY)?.flatten();
    let value = take_bytes(&mut object, &VALUE)?;
    let timestamp = object
        .remove("timestamp")
        .map_or(Ok(None), |it| moment_of(it, is_printed))?;
    let partition = take(&mut object, "partition", "whole number")?;
    let headers = object
        .remove("headers")
        .map_or(Ok(Vec::new()), headers_of)?;
    nothing_left(&object)?;
    if value.is_none() && !may_be_of_rpk {
        return Err("no \"value\"; a record without one has \"value\": null".to_owned());
    }
    Ok(JsonRecord {
        key,
        is_decoded: key_schema.or(value_schema).is_some(),
        topic: topic.map_or("", RawValue::get).trim_matches('"').to_owned(),
        is_value_omitted: value.is_none(),
        value: value.flatten(),
        headers,
        timestamp,
        partition,
    })
}

/// Gives a member of another tool our name.
fn rename(object: &mut Members<'_>, theirs: &str, ours: &'static str) -> Result<(), String> {
    if let Some(json) = object.remove(theirs) {
        if object.get(ours).is_some() {
            return Err(format!("both {ours:?} and {theirs:?}"));
        }
        object.0.push((ours.into(), json));
    }
    Ok(())
}

/// A time as in a flag. But a number that a consumer has printed is in milliseconds, whatever its size.
fn moment_of(written: &RawValue, is_printed: bool) -> Result<Option<Moment>, String> {
    let text = written.get();
    let moment = match text.parse::<i64>() {
        // -1 is how a record without a time is printed.
        Ok(..0) => return Ok(None),
        Ok(wall_ms) if is_printed => Ok(Moment::Absolute { wall_ms }),
        _ if text == "null" => return Ok(None),
        _ => serde_json::from_str::<String>(text)
            .as_deref()
            .unwrap_or(text)
            .parse(),
    };
    moment
        .map(Some)
        .map_err(|why| format!("\"timestamp\" is {text:.40}: {why}"))
}

/// A list of objects. kcat prints names and values in turn, or an object with the values of each name.
fn headers_of(written: &RawValue) -> Result<Vec<Header>, String> {
    let (text, mut headers) = (written.get(), Vec::new());
    if text.starts_with('{') {
        let Members(pairs) = serde_json::from_str(text).map_err(|it| no_object(&it))?;
        for (name, values) in pairs {
            for value in serde_json::from_str(values.get()).unwrap_or_else(|_| vec![values]) {
                headers.push((name.to_string(), bytes_of(&name, value)?));
            }
        }
        return Ok(headers);
    }
    let wrong =
        |_| "\"headers\" is not a list like [{\"name\": \"n\", \"value\": \"v\"}]".to_owned();
    let list: Option<Vec<&RawValue>> = serde_json::from_str(text).map_err(wrong)?;
    let mut items = list.into_iter().flatten();
    while let Some(item) = items.next() {
        if item.get().starts_with('{') {
            headers.push(header_of(serde_json::from_str(item.get()).map_err(wrong)?)?);
            continue;
        }
        let name: String = serde_json::from_str(item.get()).map_err(wrong)?;
        let value = items
            .next()
            .ok_or_else(|| format!("the header {name:?} has no value"))?;
        let value = bytes_of(&name, value)?;
        headers.push((name, value));
    }
    Ok(headers)
}

fn header_of(mut object: Members<'_>) -> Result<Header, String> {
    rename(&mut object, "key", "name")?;
    let name = take(&mut object, "name", "string")?.ok_or("a header without a \"name\"")?;
    let value = take_bytes(&mut object, &VALUE)?.flatten();
    nothing_left(&object)?;
    Ok((name, value))
}

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::with_capacity(8)))
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut map: M) -> Result<Self, M::Error> {
        /// A `Cow` borrows only as a field.
        #[derive(serde::Deserialize)]
        struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

        while let Some((Name(name), json)) = map.next_entry()? {
            self.0.push((name, json));
        }
        Ok(self)
    }
}

/// A member that has to be a `kind`; `None` when it is absent or null.
fn take<'a, T: Deserialize<'a>>(
    object: &mut Members<'a>,
    name: &str,
    kind: &str,
) -> Result<Option<T>, String> {
    let parsed = object
        .remove(name)
        .map_or(Ok(None), |json| serde_json::from_str(json.get()));
    parsed.map_err(|_| format!("{name:?} is not a {kind}"))
}

/// `None` when neither `NAME` nor `NAME_base64` is there, `Some(None)` for null.
fn take_bytes(
    object: &mut Members<'_>,
    names: &PartNames,
) -> Result<Option<Option<Vec<u8>>>, String> {
    let (name, encoded_name) = (names.text, names.base64);
    let encoded: Option<String> = take(object, encoded_name, "text")?;
    match (object.remove(name), encoded) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(format!("both {name:?} and {encoded_name:?}")),
        (Some(written), None) => bytes_of(name, written).map(Some),
        (None, Some(text)) => match STANDARD.decode(text) {
            Ok(bytes) => Ok(Some(Some(bytes))),
            Err(_) => Err(format!("{encoded_name:?} is not padded base64")),
        },
    }
}

/// `None` for null.
fn bytes_of(name: &str, written: &RawValue) -> Result<Option<Vec<u8>>, String> {
    match written.get() {
        "null" => Ok(None),
        // The parser has checked the string, so only escapes need another pass.
        quoted if quoted.starts_with('"') && memchr::memchr(b'\\', quoted.as_bytes()).is_none() => {
            Ok(Some(quoted.as_bytes()[1..quoted.len() - 1].to_vec()))
        }
        quoted if quoted.starts_with('"') => match serde_json::from_str::<String>(quoted) {
            Ok(text) => Ok(Some(text.into_bytes())),
            Err(error) => Err(format!("{name:?} is not a string: {error}")),
        },
        other => Ok(Some(other.as_bytes().to_vec())),
    }
}

/// A misspelt name must not lose what it stands for.
fn nothing_left(object: &Members<'_>) -> Result<(), String> {
    match object.0.first() {
        None => Ok(()),
        Some((name, _)) => Err(format!(
            "the repeated or unknown name {name:?}; known are key, value, headers, timestamp, partition"
        )),
    }
}

/// A key or value as JSON, for a schema.
pub(crate) struct Written<'a> {
    pub json: &'a [u8],
    pub schema: Option<String>,
}

/// The key and the value of an object, except those in base64 and tombstones.
pub(crate) fn written(bytes: &[u8]) -> Result<[Option<Written<'_>>; 2], String> {
    let mut object: Members<'_> = serde_json::from_slice(bytes).map_err(|it| no_object(&it))?;
    rename(&mut object, "payload", "value")?;
    let [key, value] = [KEY, VALUE].map(|names| {
        let schema: Option<String> = take(&mut object, names.schema, "string")?;
        let json = object
            .remove(names.text)
            .map(RawValue::get)
            .filter(|it| *it != "null" || schema.is_some());
        Ok::<_, String>(json.map(|it| Written {
            json: it.as_bytes(),
            schema,
        }))
    });
    Ok([key?, value?])
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use highwater_client::FetchedRecord;
    use highwater_client::consumer::Fetched;

    use super::*;
    use crate::consume::json::Object;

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
        let object = Object {
            fetched: &fetched,
            record: &record,
            readings: &[None, None],
            is_pretty: false,
        };
        let line = serde_json::to_string(&object).unwrap();
        assert_eq!(
            line,
            line.parse::<serde_json::Value>().unwrap().to_string(),
            "the members are sorted"
        );
        assert!(!line.contains('\n'));
        let parsed = parse(line.as_bytes()).expect("a record");
        let expected = JsonRecord {
            key: record.key,
            value: record.value,
            headers: record.headers,
            timestamp: Some(Moment::Absolute { wall_ms: 9 }),
            partition: Some(1),
            is_value_omitted: false,
            is_decoded: false,
            topic: "t".into(),
        };
        assert_eq!(parsed, expected);
    }

    fn printed_record(value: Option<&[u8]>, headers: &[(&str, Option<&str>)]) -> JsonRecord {
        let header =
            |&(name, value): &(&str, Option<&str>)| (name.to_owned(), value.map(Vec::from));
        JsonRecord {
            key: Some(b"k".to_vec()),
            value: value.map(Vec::from),
            headers: headers.iter().map(header).collect(),
            timestamp: Some(Moment::Absolute {
                wall_ms: 1_767_225_601_007,
            }),
            partition: Some(2),
            is_value_omitted: false,
            is_decoded: false,
            topic: "t".into(),
        }
    }

    #[test]
    fn the_objects_of_kcat_are_read_with_their_binary_data() {
        let kcat = |headers: &str, payload: &[u8]| {
            let start =
                r#"{"topic":"t","partition":2,"offset":7,"tstype":"create","ts":1767225601007"#;
            let middle = format!(r#","broker":1,{headers}"key":"k","payload":"#);
            parse(&[start.as_bytes(), middle.as_bytes(), payload, b"}"].concat())
        };
        let headers = [("z", Some("ä")), ("z", None), ("a", Some(""))];
        for written in [
            r#""headers":["z","ä","z",null,"a",""],"#,
            r#""headers":{"z":["ä",null],"a":[""]},"#,
            r#""headers":{"z":"ä","z":null,"a":""},"#,
        ] {
            let text = printed_record(Some(b"v"), &headers);
            assert_eq!(kcat(written, b"\"v\""), Ok(text), "{written}");
            let binary = printed_record(Some(b"\0\xff\xc3\xa4"), &headers);
            assert_eq!(
                kcat(written, b"\"\\u0000\xff\xc3\xa4\""),
                Ok(binary),
                "{written}"
            );
        }
        assert_eq!(kcat("", b"null"), Ok(printed_record(None, &[])));
        let error = parse(b"{\"value\": \"\xe4\"}").expect_err("it is not kcat's");
        assert!(error.contains("UTF-8"), "{error}");
    }

    #[test]
    fn the_objects_of_rpk_are_read_with_their_tombstones() {
        let rpk = |middle: &str| {
            let end = r#""timestamp":1767225601007,"partition":2,"offset":7}"#;
            parse(format!(r#"{{"topic":"t","key":"k",{middle}{end}"#).as_bytes())
        };
        let whole = rpk(r#""value":"v","headers":[{"key":"h","value":"x"}],"#);
        assert_eq!(whole, Ok(printed_record(Some(b"v"), &[("h", Some("x"))])));
        let tombstone = JsonRecord {
            is_value_omitted: true,
            ..printed_record(None, &[])
        };
        assert_eq!(rpk(""), Ok(tombstone));
    }

    #[test]
    fn a_timestamp_means_the_same_as_in_a_flag() {
        let timestamp = |members: &str| {
            let parsed = parse(format!(r#"{{"value": "v", {members}}}"#).as_bytes());
            parsed.expect(members).timestamp
        };
        for text in [
            "1767225601",
            "1767225601.25",
            "1767225601007",
            "1767225601007000",
            "5",
        ] {
            assert_eq!(
                timestamp(&format!(r#""timestamp": {text}"#)),
                text.parse().ok()
            );
            assert_eq!(
                timestamp(&format!(r#""timestamp": "{text}""#)),
                text.parse().ok()
            );
        }
        let new_year = Some(Moment::Absolute {
            wall_ms: 1_767_225_600_000,
        });
        assert_eq!(timestamp(r#""timestamp": 1767225600"#), new_year);
        assert_eq!(
            timestamp(r#""timestamp": "2026-01-01T01:00:00+01:00""#),
            new_year
        );
        assert_eq!(timestamp(r#""timestamp": -1"#), None);
        let copied = timestamp(r#""topic": "t", "offset": 0, "timestamp": 1767225600"#);
        assert_eq!(
            copied,
            Some(Moment::Absolute {
                wall_ms: 1_767_225_600
            }),
            "a copy is exact"
        );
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
            (r#"{"value": "v", "value": "w"}"#, "repeated"),
            (r#"{"valu": "v"}"#, "unknown name \"valu\""),
            (r#"{"value": "v", "value_base64": "Zg=="}"#, "both"),
            (r#"{"value_base64": "Zg"}"#, "not padded base64"),
            (r#"{"value": "v", "headers": "a=b"}"#, "not a list"),
            (
                r#"{"value": "v", "headers": ["a", "b", "c"]}"#,
                "\"c\" has no value",
            ),
            (r#"{"value": "v", "payload": "p"}"#, "both"),
            (
                r#"{"topic": "t", "offset": 0, "broker": 1}"#,
                "no \"value\"",
            ),
            (
                r#"{"topic": "t", "offset": 0, "headers": [{"name": "h"}]}"#,
                "no \"value\"",
            ),
            (r#"{"value": "v", "ts": 1, "timestamp": 2}"#, "both"),
            (
                r#"{"payload": {}, "value_schema_id": 7}"#,
                "value_schema_id",
            ),
            (
                r#"{"topic": "t", "value_size": 3, "timestamp": 1, "offset": 0}"#,
                "only the size",
            ),
            (
                r#"{"topic": "t", "headers": [], "timestamp": 1, "offset": 0}"#,
                "\"value\": null",
            ),
            (r#"{"value": "v", "headers": [{"value": "b"}]}"#, "\"name\""),
            (r#"{"value": "v", "timestamp": "now"}"#, "invalid time"),
        ] {
            let error = parse(line.as_bytes()).expect_err(line);
            assert!(error.contains(why), "{line}: {error}");
        }
    }
}
