//! The object of `--json`, written without building a tree. Its members are in alphabetical order, and
//! decoded values keep their order of fields and all digits.

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::FetchedRecord;
use highwater_client::consumer::Fetched;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::printable;
use crate::record_json::{KEY, Members, PartNames, VALUE};
use crate::schemas::Reading;

/// Deeper levels stay on one line.
const INDENTED_LEVELS: u8 = 16;

pub(crate) struct Object<'a> {
    pub fetched: &'a Fetched,
    pub record: &'a FetchedRecord,
    /// Of the key and of the value.
    pub readings: &'a [Reading; 2],
    pub is_pretty: bool,
}

impl Object<'_> {
    /// Appends the object and a line end.
    pub fn push(&self, out: &mut Vec<u8>) -> std::io::Result<()> {
        match self.is_pretty {
            true => serde_json::to_writer_pretty(&mut *out, self)?,
            false => serde_json::to_writer(&mut *out, self)?,
        }
        out.push(b'\n');
        Ok(())
    }

    /// Like [`push`](Self::push), but also escapes the characters that JSON allows in a string and that
    /// control a terminal, such as U+009B.
    pub fn push_printable(&self, out: &mut Vec<u8>) -> std::io::Result<()> {
        let mut text = Vec::new();
        self.push(&mut text)?;
        out.extend(printable::json(&String::from_utf8_lossy(&text)).as_bytes());
        Ok(())
    }

    fn write_part<M: SerializeMap>(
        &self,
        names: &PartNames,
        bytes: Option<&[u8]>,
        reading: &Reading,
        out: &mut M,
    ) -> Result<(), M::Error> {
        match reading {
            None => write_bytes(names, bytes, out),
            Some(Ok(decoded)) => {
                let json = serde_json::from_str(&decoded.json).expect("it was decoded to JSON");
                let levels = if self.is_pretty { INDENTED_LEVELS } else { 0 };
                out.serialize_entry(names.text, &Indented(json, levels))?;
                out.serialize_entry(names.schema, &decoded.schema)
            }
            Some(Err(why)) => {
                out.serialize_entry(names.base64, &bytes.map(|it| BASE64_STANDARD.encode(it)))?;
                out.serialize_entry(names.error, why)
            }
        }
    }
}

fn write_bytes<M: SerializeMap>(
    names: &PartNames,
    bytes: Option<&[u8]>,
    out: &mut M,
) -> Result<(), M::Error> {
    match bytes.map(str::from_utf8).transpose() {
        Ok(text) => out.serialize_entry(names.text, &text),
        Err(_) => out.serialize_entry(names.base64, &bytes.map(|it| BASE64_STANDARD.encode(it))),
    }
}

impl Serialize for Object<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let (record, [key, value]) = (self.record, self.readings);
        let mut object = out.serialize_map(None)?;
        object.serialize_entry(
            "headers",
            &Vec::from_iter(record.headers.iter().map(Header)),
        )?;
        self.write_part(&KEY, record.key.as_deref(), key, &mut object)?;
        object.serialize_entry("offset", &record.offset)?;
        object.serialize_entry("partition", &self.fetched.partition)?;
        object.serialize_entry("timestamp", &record.timestamp)?;
        object.serialize_entry("topic", &*self.fetched.topic)?;
        self.write_part(&VALUE, record.value.as_deref(), value, &mut object)?;
        object.end()
    }
}

struct Header<'a>(&'a (String, Option<Vec<u8>>));

impl Serialize for Header<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let (name, value) = self.0;
        let mut object = out.serialize_map(None)?;
        object.serialize_entry("name", name)?;
        write_bytes(&VALUE, value.as_deref(), &mut object)?;
        object.end()
    }
}

/// JSON with the number of its levels to indent.
struct Indented<'a>(&'a RawValue, u8);

impl Serialize for Indented<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Indented(json, levels @ 1..) = *self else {
            return self.0.serialize(out);
        };

        let inner = |json| Indented(json, levels - 1);
        if let Ok(Members(members)) = serde_json::from_str(json.get()) {
            out.collect_map(members.into_iter().map(|(name, json)| (name, inner(json))))
        } else if let Ok(items) = serde_json::from_str::<Vec<_>>(json.get()) {
            out.collect_seq(items.into_iter().map(inner))
        } else {
            json.serialize(out)
        }
    }
}
