//! A message as JSON. Names are those of the schema, and zeros are shown, so that a filter finds them.

use std::collections::BTreeMap;

use prost_reflect::prost::Message;
use prost_reflect::prost_types::Any;
use prost_reflect::{DynamicMessage, Kind, MapKey, ReflectMessage, Value};
use serde::ser::{Error, Serialize, SerializeMap, Serializer};

use super::shape::{NULL_VALUE, Shape, TYPE_URL, UNKNOWN, is_boxed, named_by};
use crate::values::{BytesForm, write_float};

pub(super) struct Shown<'a> {
    pub message: &'a DynamicMessage,
    pub bytes: BytesForm,
}

struct Typed<'a> {
    value: &'a Value,
    kind: Kind,
    bytes: BytesForm,
}

impl Shown<'_> {
    fn typed<'a>(&self, value: &'a Value, kind: Kind) -> Typed<'a> {
        Typed {
            value,
            kind,
            bytes: self.bytes,
        }
    }

    fn write_fields<M: SerializeMap>(&self, out: &mut M) -> Result<(), M::Error> {
        let message = self.message;
        for field in message.descriptor().fields() {
            if !field.supports_presence() || message.has_field(&field) {
                out.serialize_entry(
                    field.name(),
                    &self.typed(&message.get_field(&field), field.kind()),
                )
                .map_err(|why| Error::custom(format!("{}: {why}", field.name())))?;
            }
        }
        for (extension, value) in message.extensions() {
            out.serialize_entry(extension.json_name(), &self.typed(value, extension.kind()))?;
        }

        let mut unknown = Vec::new();
        message
            .unknown_fields()
            .for_each(|field| field.encode(&mut unknown));
        self.write_unknown(&unknown, out)
    }

    fn write_unknown<M: SerializeMap>(&self, encoded: &[u8], out: &mut M) -> Result<(), M::Error> {
        if encoded.is_empty() {
            return Ok(());
        }
        out.serialize_entry(UNKNOWN, &self.bytes.text(encoded))
    }

    fn write_any<M: SerializeMap>(&self, out: &mut M) -> Result<(), M::Error> {
        let any: Any = self.message.transcode_to().map_err(Error::custom)?;
        if !any.type_url.is_empty() {
            out.serialize_entry(TYPE_URL, &any.type_url)?;
        }
        let Some(descriptor) = named_by(&self.message.descriptor(), &any.type_url) else {
            return self.write_unknown(&any.value, out);
        };

        let message = &super::widths::decode(&descriptor, &any.value).map_err(Error::custom)?;
        let inner = Shown { message, ..*self };
        if is_boxed(&descriptor) {
            out.serialize_entry("value", &inner)
        } else {
            inner.write_fields(out)
        }
    }

    /// The library normalizes an invalid time, so its text counts only if it leads back to the message.
    fn text(&self) -> Option<serde_json::Value> {
        let text = serde_json::to_value(self.message).ok()?;
        let again = DynamicMessage::deserialize(self.message.descriptor(), &text).ok()?;
        (again.encode_to_vec() == self.message.encode_to_vec()).then_some(text)
    }
}

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let (message, descriptor) = (self.message, self.message.descriptor());
        let invalid = || Error::custom(format!("JSON has no form for this {}", descriptor.name()));

        let shape = Shape::of(&descriptor);
        match &shape {
            Shape::Text if let Some(text) = self.text() => return text.serialize(out),
            Shape::Text | Shape::Fields => {}
            _ if message.unknown_fields().next().is_some() => return Err(invalid()),
            Shape::Any => {}
            Shape::Wrapper(field) => {
                return self
                    .typed(&message.get_field(field), field.kind())
                    .serialize(out);
            }
            Shape::Dynamic => {
                // These would return as a string or as a number.
                let is_plain = |value: &Value| {
                    value.as_f64().is_none_or(f64::is_finite)
                        && value.as_enum_number().unwrap_or(0) == 0
                };
                let (field, value) = message
                    .fields()
                    .find(|(_, it)| is_plain(it))
                    .ok_or_else(invalid)?;
                return self.typed(value, field.kind()).serialize(out);
            }
        }

        let mut object = out.serialize_map(None)?;
        match shape {
            Shape::Any => self.write_any(&mut object)?,
            _ => self.write_fields(&mut object)?,
        }
        object.end()
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(it) => it.to_string(),
        MapKey::I32(it) => it.to_string(),
        MapKey::I64(it) => it.to_string(),
        MapKey::U32(it) => it.to_string(),
        MapKey::U64(it) => it.to_string(),
        MapKey::String(it) => it.clone(),
    }
}

impl Serialize for Typed<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let bytes = self.bytes;
        match self.value {
            Value::Bool(it) => it.serialize(out),
            Value::I32(it) => it.serialize(out),
            Value::U32(it) => it.serialize(out),
            Value::I64(it) => out.collect_str(it),
            Value::U64(it) => out.collect_str(it),
            Value::F32(it) => write_float(*it, out),
            Value::F64(it) => write_float(*it, out),
            Value::String(it) => it.serialize(out),
            Value::Bytes(it) => bytes.text(it).serialize(out),
            Value::EnumNumber(number) => {
                match self.kind.as_enum().and_then(|it| it.get_value(*number)) {
                    Some(symbol) if symbol.parent_enum().full_name() == NULL_VALUE => {
                        out.serialize_unit()
                    }
                    Some(symbol) => symbol.name().serialize(out),
                    None => number.serialize(out),
                }
            }
            Value::Message(message) => Shown { message, bytes }.serialize(out),
            Value::List(items) => out.collect_seq(items.iter().map(|value| Typed {
                value,
                kind: self.kind.clone(),
                bytes,
            })),
            Value::Map(items) => {
                let entry = self.kind.as_message().expect("a map consists of entries");
                let field = entry.map_entry_value_field();
                let sorted = BTreeMap::from_iter(items).into_iter();
                out.collect_map(sorted.map(|(key, value)| {
                    (
                        key_text(key),
                        Typed {
                            value,
                            kind: field.kind(),
                            bytes,
                        },
                    )
                }))
            }
        }
    }
}
