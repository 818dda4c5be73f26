//! Makes the library accept the schemas that registries and other serializers accept.

use std::io;

use apache_avro::AvroResult;
use apache_avro::validator::{
    self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator,
    SchemaNamespaceValidator,
};
use json_strip_comments::StripComments;
use serde_json::Value;

use crate::reason;
use crate::values::{Members, items_of};

/// Holds the JSON text of a field's default. The library rejects invalid defaults, and rounds numbers.
pub(super) const DEFAULT: &str = "unchecked-default";

/// Java allows accents, and change-data capture makes namespaces of host names. Records hold no names.
struct AnyName;

impl SchemaNameValidator for AnyName {
    /// Returns where the name begins after its namespace.
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

pub(super) fn accept_any_name() {
    // Each fails if it was set before.
    let _ = validator::set_schema_name_validator(Box::new(AnyName));
    let _ = validator::set_schema_namespace_validator(Box::new(AnyName));
    let _ = validator::set_enum_symbol_name_validator(Box::new(AnyName));
    let _ = validator::set_record_field_name_validator(Box::new(AnyName));
}

/// Parses the text of a schema for the library. It may have comments, as for Java's parser.
pub(super) fn document(text: &str) -> Result<Value, String> {
    let text = io::read_to_string(StripComments::new(text.as_bytes()))
        .map_err(|_| "it has a stray slash, or a comment or a string without an end")?;

    let mut schema = serde_json::from_str(&text).map_err(reason)?;
    adapt(&mut schema, &text)?;
    Ok(schema)
}

fn adapt(schema: &mut Value, text: &str) -> Result<(), String> {
    match schema {
        Value::Array(all) => {
            for (inner, written) in all.iter_mut().zip(items_of(text)?) {
                adapt(inner, written.get())?;
            }
        }
        Value::Object(object) => {
            for (name, written) in serde_json::from_str::<Members<'_>>(text).map_err(reason)? {
                if name == "default" {
                    object.remove(&name);
                    object.insert(DEFAULT.into(), written.get().into());
                } else if let Some(inner) = object.get_mut(&name) {
                    adapt(inner, written.get())?;
                }
            }

            // A protocol's error is encoded as a record.
            if object.contains_key("fields") && schema["type"] == "error" {
                schema["type"] = "record".into();
            }
        }
        _ => {}
    }
    Ok(())
}

/// The library would normalize the text of a UUID when it reads one, or reject the whole record.
pub(super) fn read_uuids_as_text(schema: &mut Value) {
    let is_uuid = schema["type"] == "string" && schema["logicalType"] == "uuid";
    match schema {
        Value::Array(all) => all.iter_mut().for_each(read_uuids_as_text),
        Value::Object(object) if is_uuid => _ = object.remove("logicalType"),
        Value::Object(object) => object.values_mut().for_each(read_uuids_as_text),
        _ => {}
    }
}
