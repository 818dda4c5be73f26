//! Avro. The library reads and writes the bytes, and this module maps its values to readable JSON.

mod from_json;
mod lenient;
mod times;
mod to_json;

use std::path::Path;

use apache_avro::error::Details;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{NamesRef, ResolvedSchema};
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Schema, util};
use serde::Serialize;
use serde_json::{Value, json};

use self::lenient::{DEFAULT, document};
use crate::output::json_of;
use crate::schema::{References, read_text};
use crate::{BytesForm, DEPTH_MAX, REFERENCES_MAX, reason};

/// The library's memory for one decoded value.
const VALUE_BYTES_MAX: usize = 32 << 20;
/// The library counts a union and a reference to a name as levels too.
const LEVELS_MAX: usize = 3 * DEPTH_MAX;
/// Of a decimal, before or after its point.
const DIGITS_MAX: u64 = 1000;

/// Each is a record with a field for each reference, and the schema itself as the last field.
pub(crate) struct Avro {
    reading: Box<Schema>,
    writing: Box<Schema>,
}

fn root_of(whole: &Schema) -> &Schema {
    let Schema::Record(whole) = whole else {
        unreachable!("it was parsed from a record")
    };
    &whole.fields[whole.fields.len() - 1].schema
}

/// The schema of this full name among the `.avsc` files beside `file`.
fn sibling(file: &Path, wanted: &str) -> Option<Value> {
    let paths = file
        .parent()?
        .read_dir()
        .ok()?
        .flatten()
        .map(|it| it.path())
        .filter(|it| it.extension() == file.extension());
    paths
        .filter_map(|it| document(&read_text(&it).ok()?).ok())
        .find(|it| {
            let name = it["name"].as_str().unwrap_or_default();
            wanted
                == match it["namespace"].as_str() {
                    Some(space) if !space.is_empty() && !name.contains('.') => {
                        format!("{space}.{name}")
                    }
                    _ => name.to_owned(),
                }
        })
}

fn defined<'a>(schema: &'a Schema, names: &NamesRef<'a>) -> &'a Schema {
    match schema {
        Schema::Ref { name } => names.get(name).unwrap_or(&schema),
        _ => schema,
    }
}

/// What Avro's own JSON encoding calls a branch of a union.
fn type_name(schema: &Schema) -> String {
    match schema {
        _ if let Some(name) = schema.name() => name.fullname(None),
        Schema::Date | Schema::TimeMillis => "int".into(),
        Schema::Decimal(_) | Schema::BigDecimal => "bytes".into(),
        Schema::Uuid(_) => "string".into(),
        _ if times::Unit::of(schema).is_some() => "long".into(),
        _ => schema.to_string().to_lowercase(),
    }
}

/// The tag of a branch. A type named `map` beside a real map gets the dot of the null namespace.
fn branch_name(union: &apache_avro::schema::UnionSchema, branch: &Schema) -> String {
    let name = type_name(branch);
    let is_namesake = |other: &Schema| other.name().is_none() && type_name(other) == name;
    if branch.name().is_some() && union.variants().iter().any(is_namesake) {
        format!(".{name}")
    } else {
        name
    }
}

/// Whether the JSON names the branch, because there are several besides null.
fn is_tagged(union: &apache_avro::schema::UnionSchema) -> bool {
    union.variants().len() > 1 + usize::from(union.is_nullable())
}

impl Avro {
    pub fn parse(text: &str, references: &References) -> Result<Avro, String> {
        lenient::accept_any_name();
        util::max_allocation_bytes(VALUE_BYTES_MAX);
        util::max_decode_recursion_depth(LEVELS_MAX);
        let mut all = Vec::new();
        if let References::Listed(listed) = references {
            for (_, text) in listed {
                let it = document(text)?;
                if !all.contains(&it) {
                    all.push(it);
                }
            }
        }
        all.push(document(text)?);
        for _ in 0..=REFERENCES_MAX {
            let fields = all
                .iter()
                .zip(0..)
                .map(|(it, at)| json!({"name": format!("f{at}"), "type": it}));
            let fields = Value::from_iter(fields);
            let mut whole = json!({"type": "record", "name": "__references", "fields": fields});
            match (
                Schema::parse(whole.clone()).map_err(apache_avro::Error::into_details),
                references,
            ) {
                (Ok(writing), _) => {
                    lenient::read_uuids_as_text(&mut whole);
                    let reading = Schema::parse(whole).map_err(reason)?.into();
                    return Ok(Avro {
                        reading,
                        writing: writing.into(),
                    });
                }
                (Err(Details::ParsePrimitive(name)), References::Beside(file)) => {
                    let found = sibling(file, &name).ok_or_else(|| {
                        format!("no .avsc file in its directory defines the type {name}")
                    })?;
                    if all.last() == Some(&found) {
                        break;
                    }
                    all.retain(|it| *it != found);
                    all.insert(0, found);
                }
                (Err(why), _) => return Err(reason(why)),
            }
        }
        Err(format!(
            "its files refer to each other, or it has more than {REFERENCES_MAX} references"
        ))
    }

    pub fn decode(&self, mut payload: &[u8], bytes: BytesForm) -> Result<String, String> {
        let schema = root_of(&self.reading);
        // Confluent's serializers write these without their length.
        if let Schema::Bytes = schema {
            return json_of(|out| bytes.text(payload).serialize(out));
        }
        let resolved = ResolvedSchema::new(&self.reading).map_err(reason)?;
        let reader = GenericDatumReader::builder(schema)
            .resolved_writer_schemata(resolved.clone())
            .build()
            .map_err(reason)?;
        let value = &reader.read_value(&mut payload).map_err(reason)?;
        if !payload.is_empty() {
            return Err(format!(
                "{} bytes are left after its last field",
                payload.len()
            ));
        }
        json_of(|out| {
            to_json::Typed {
                value,
                schema,
                names: resolved.get_names(),
                bytes,
            }
            .serialize(out)
        })
    }

    pub fn encode(&self, json: &str, out: &mut Vec<u8>) -> Result<(), String> {
        let resolved = ResolvedSchema::new(&self.writing).map_err(reason)?;
        let value = from_json::convert(json, root_of(&self.writing), resolved.get_names())?;
        if let apache_avro::types::Value::Bytes(bytes) = value {
            out.extend(bytes);
            return Ok(());
        }
        let writer = GenericDatumWriter::builder(root_of(&self.writing))
            .resolved_schemata(resolved)
            .validate(false)
            .build()
            .map_err(reason)?;
        writer
            .write_value_ref(out, &value)
            .map(drop)
            .map_err(reason)
    }
}
