//! JSON as an encoded message. It descends through the text, so that no number is rounded on the way.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{WireType, encode_key};
use prost_reflect::prost_types::Any;
use prost_reflect::{
    DynamicMessage, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor,
};

use super::scalars::{self, delimited};
use super::shape::{NULL_VALUE, Shape, TYPE_URL, UNKNOWN, is_boxed, named_by};
use crate::reason;
use crate::values::{Members, items_of, members_of, string_of};

/// Parsers reject messages that are nested more deeply.
const LEVELS_MAX: usize = 100;
const NANOSECOND_DIGITS: usize = 9;

/// What the encoding needs of a field or an extension.
struct Field {
    number: u32,
    kind: Kind,
    is_list: bool,
    is_packed: bool,
    is_group: bool,
    has_presence: bool,
}

/// The two descriptors have the same methods, but no common trait.
macro_rules! field_from {
    ($descriptor:ty) => {
        impl From<$descriptor> for Field {
            fn from(field: $descriptor) -> Field {
                Field {
                    number: field.number(),
                    kind: field.kind(),
                    is_list: field.is_list(),
                    is_packed: field.is_packed(),
                    is_group: field.is_group(),
                    has_presence: field.supports_presence(),
                }
            }
        }
    };
}
field_from!(FieldDescriptor);
field_from!(ExtensionDescriptor);

impl Field {
    /// Whether `null` is a value of the field, rather than its absence.
    fn takes_null(&self) -> bool {
        match &self.kind {
            _ if self.is_list => false,
            Kind::Message(message) => Shape::of(message) == Shape::Dynamic,
            kind => kind
                .as_enum()
                .is_some_and(|it| it.full_name() == NULL_VALUE),
        }
    }

    fn encode(&self, json: &str, level: usize) -> Result<Vec<u8>, String> {
        let mut out = Vec::new();
        match self
            .kind
            .as_message()
            .filter(|message| message.is_map_entry())
        {
            Some(entry) => self.write_map(entry, json, level, &mut out)?,
            None if self.is_list => self.write_list(json, level, &mut out)?,
            None => {
                let start = self.write(json, level, &mut out)?;
                // Only the default consists of zeros. A negative zero has its sign.
                if !self.has_presence && out[start..].iter().all(|byte| *byte == 0) {
                    out.clear();
                }
            }
        }
        Ok(out)
    }

    /// Appends the key and one value. Returns where the value starts.
    fn write(&self, json: &str, level: usize, out: &mut Vec<u8>) -> Result<usize, String> {
        let wire_type = if self.is_group {
            WireType::StartGroup
        } else {
            self.kind.wire_type()
        };
        encode_key(self.number, wire_type, out);

        let start = out.len();
        match &self.kind {
            Kind::Message(inner) if self.is_group => {
                out.extend(message(inner, json, level + 1)?);
                encode_key(self.number, WireType::EndGroup, out);
            }
            Kind::Message(inner) => delimited(&message(inner, json, level + 1)?, out),
            kind => scalars::write(kind, json, out)?,
        }
        Ok(start)
    }

    fn write_list(&self, json: &str, level: usize, out: &mut Vec<u8>) -> Result<(), String> {
        let mut packed = Vec::new();
        for item in items_of(json)? {
            if self.is_packed {
                scalars::write(&self.kind, item.get(), &mut packed)?;
            } else {
                self.write(item.get(), level, out)?;
            }
        }

        if !packed.is_empty() {
            encode_key(self.number, WireType::LengthDelimited, out);
            delimited(&packed, out);
        }
        Ok(())
    }

    fn write_map(
        &self,
        entry: &MessageDescriptor,
        json: &str,
        level: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let [keys, values] =
            [entry.map_entry_key_field(), entry.map_entry_value_field()].map(Field::from);
        let mut seen = BTreeSet::new();
        for (key, value) in members_of(json)? {
            let (key, mut pair) = (serde_json::Value::from(key).to_string(), Vec::new());
            keys.write(&key, level, &mut pair)?;
            if !seen.insert(pair.clone()) {
                return Err(format!("{key} appears twice"));
            }

            values
                .write(value.get(), level + 1, &mut pair)
                .map_err(|why| format!("{key}: {why}"))?;
            encode_key(self.number, WireType::LengthDelimited, out);
            delimited(&pair, out);
        }
        Ok(())
    }
}

pub(super) fn message(
    descriptor: &MessageDescriptor,
    json: &str,
    level: usize,
) -> Result<Vec<u8>, String> {
    if level >= LEVELS_MAX {
        return Err(format!("it is nested more than {LEVELS_MAX} levels deep"));
    }

    match Shape::of(descriptor) {
        Shape::Text if !json.starts_with('{') => text(descriptor, json),
        Shape::Text | Shape::Fields => fields(descriptor, members_of(json)?, level),
        Shape::Any => any(descriptor, members_of(json)?, level),
        Shape::Wrapper(field) => Field::from(field).encode(json, level),
        Shape::Dynamic => {
            let name = match json.as_bytes().first() {
                Some(b'n') => "null_value",
                Some(b'"') => "string_value",
                Some(b't' | b'f') => "bool_value",
                Some(b'{') => "struct_value",
                Some(b'[') => "list_value",
                _ => "number_value",
            };
            let field = descriptor
                .get_field_by_name(name)
                .ok_or_else(|| format!("Value has no {name}"))?;
            Field::from(field).encode(json, level)
        }
    }
}

fn text(descriptor: &MessageDescriptor, json: &str) -> Result<Vec<u8>, String> {
    let (_, fraction) = json.split_once('.').unwrap_or_default();
    let mut finer = fraction
        .bytes()
        .take_while(u8::is_ascii_digit)
        .skip(NANOSECOND_DIGITS);
    if finer.any(|digit| digit != b'0') || json.contains(":60") {
        return Err(format!(
            "{json:.60} is finer than a nanosecond, or a leap second"
        ));
    }

    let parsed = DynamicMessage::deserialize(
        descriptor.clone(),
        &mut serde_json::Deserializer::from_str(json),
    );
    Ok(parsed.map_err(reason)?.encode_to_vec())
}

fn fields(
    descriptor: &MessageDescriptor,
    mut members: Members<'_>,
    level: usize,
) -> Result<Vec<u8>, String> {
    let unknown = take_unknown(&mut members)?;
    // They would make the record unreadable, or replace a value.
    let parsed = DynamicMessage::decode(descriptor.clone(), &unknown[..]);
    if !parsed.is_ok_and(|it| {
        it.unknown_fields()
            .map(|it| it.encoded_len())
            .sum::<usize>()
            == unknown.len()
    }) {
        return Err(format!(
            "{UNKNOWN} is malformed, or has fields that {} defines",
            descriptor.name()
        ));
    }

    // By the number of the field, or of the first one of its oneof.
    let mut names = BTreeMap::new();
    let mut encoded = BTreeMap::new();
    for (name, json) in &members {
        let own = descriptor
            .get_field_by_name(name)
            .or_else(|| descriptor.get_field_by_json_name(name));
        let first = own
            .as_ref()
            .and_then(|it| Some(it.containing_oneof()?.fields().next()?.number()));
        let field = own
            .map(Field::from)
            .or_else(|| descriptor.get_extension_by_json_name(name).map(Field::from))
            .ok_or_else(|| format!("{} has no field {name:?}", descriptor.full_name()))?;
        if json.get() == "null" && !field.takes_null() {
            continue;
        }

        if let Some(other) = names.insert(first.unwrap_or(field.number), name) {
            return Err(format!("{name}: it would replace {other}"));
        }
        let bytes = field
            .encode(json.get(), level)
            .map_err(|why| format!("{name}: {why}"))?;
        encoded.insert(field.number, bytes);
    }

    match descriptor
        .fields()
        .find(|it| it.is_required() && !encoded.contains_key(&it.number()))
    {
        Some(missing) => Err(format!("{}: it is required", missing.name())),
        None => Ok(Vec::from_iter(encoded.into_values().chain([unknown])).concat()),
    }
}

fn take_unknown(members: &mut Members<'_>) -> Result<Vec<u8>, String> {
    let Some(json) = members.remove(UNKNOWN) else {
        return Ok(Vec::new());
    };
    let bytes = string_of(json.get()).and_then(|text| scalars::bytes(&text));
    bytes.ok_or_else(|| format!("{UNKNOWN} is not base64"))
}

fn any(
    descriptor: &MessageDescriptor,
    mut members: Members<'_>,
    level: usize,
) -> Result<Vec<u8>, String> {
    let type_url = match members.remove(TYPE_URL) {
        Some(json) => string_of(json.get()).ok_or_else(|| format!("{TYPE_URL} is not a string"))?,
        None => String::new(),
    };

    let value = match named_by(descriptor, &type_url) {
        Some(inner) if !is_boxed(&inner) => {
            fields(&inner, std::mem::take(&mut members), level + 1)?
        }
        Some(inner) if let Some(json) = members.remove("value") => {
            message(&inner, json.get(), level + 1)?
        }
        Some(_) | None => take_unknown(&mut members)?,
    };
    match members.pop_first() {
        Some((name, _)) => Err(format!(
            "the schema has no field {name:?} for the {TYPE_URL} {type_url:?}"
        )),
        None => Ok(Any { type_url, value }.encode_to_vec()),
    }
}
