//! Encodes keys and values with the schemas that the flags or the input name.

use highwater_client::RecordToSend;
use highwater_client::config::Source;

use crate::CommandError;
use crate::record_json::{self, JsonRecord, Written};
use crate::schemas::{SchemaArguments, Schemas};

pub(super) struct Encoder<'a> {
    arguments: &'a SchemaArguments,
    sources: Vec<Source>,
    /// Not opened until it is needed, so a file's settings for a registry cannot fail other uses.
    schemas: Option<Schemas>,
}

impl<'a> Encoder<'a> {
    pub fn new(
        arguments: &'a SchemaArguments,
        sources: Vec<Source>,
        reads_objects: bool,
    ) -> Result<Self, CommandError> {
        if arguments.are_given() && !arguments.name_a_schema() && !reads_objects {
            return Err(CommandError::Usage(
                "name the schema too, as in --value-schema TOPIC-value".into(),
            ));
        }
        let schemas = arguments
            .are_given()
            .then(|| Schemas::open(arguments, &sources))
            .transpose()?;
        Ok(Encoder {
            arguments,
            sources,
            schemas,
        })
    }

    /// The key and the value of `record`, where they have a schema. With --json, `parsed` is of `object`.
    pub fn encode(
        &mut self,
        record: &RecordToSend<'_>,
        object: Option<&[u8]>,
        parsed: &JsonRecord,
    ) -> Result<[Option<Vec<u8>>; 2], String> {
        let schemas = match &mut self.schemas {
            Some(it) => it,
            None if parsed.is_decoded => self
                .schemas
                .insert(Schemas::open(self.arguments, &self.sources).map_err(|it| it.to_string())?),
            None => return Ok([None, None]),
        };
        let [key, value] =
            [record.key, record.value].map(|it| it.map(|json| Written { json, schema: None }));
        let parts = match object.map(record_json::written).transpose()? {
            // --key is for objects without a key.
            Some([own_key, value]) => [own_key.or(key.filter(|_| parsed.key.is_none())), value],
            None => [key, value],
        };

        if self.arguments.are_given() && !self.arguments.name_a_schema() {
            check_has_schema("value", parts[1].as_ref())?;
            check_has_schema("key", parts[0].as_ref().filter(|_| parsed.key.is_some()))?;
        }
        schemas.encode(parts)
    }
}

/// `consume` prints a part without a schema as a string. Plain JSON would stop the topic's readers.
fn check_has_schema(name: &str, part: Option<&Written<'_>>) -> Result<(), String> {
    if part.is_none_or(|it| it.schema.is_some() || it.json.starts_with(b"\"")) {
        return Ok(());
    }
    Err(format!(
        "the {name} has no schema; pass --{name}-schema TOPIC-{name}, or write it as a string"
    ))
}
