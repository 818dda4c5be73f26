//! The schemas of `produce` and `consume`, and the process that decodes for the console.

pub mod decoder;
pub(crate) mod registry;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use highwater_client::FetchedRecord;
use highwater_client::config::Source;
use highwater_client::consumer::Fetched;
use highwater_schemas::{BytesForm, Catalog, Choice, Decoded, SchemaError};
use serde_json::json;

use crate::CommandError;
use crate::output::warn;
use crate::record_json::Written;

/// Records that do not decode get this many warnings.
const WARNINGS_MAX: u32 = 10;

#[derive(Debug, Args)]
#[command(next_help_heading = "Schemas (Avro, Protobuf, JSON Schema)")]
pub(crate) struct SchemaArguments {
    /// The URLs of a schema registry. Default: schema.registry.url of the properties file, which also has
    /// its login and CA.
    #[arg(long, value_name = "URL", conflicts_with = "raw")]
    schema_registry: Option<String>,
    /// The schema of values, which are then JSON: an ID or SUBJECT[@VERSION] of the registry, or a .avsc,
    /// .proto, .desc or .json FILE. To produce, write FILE@ID, or FILE@none for no framing. A final
    /// #MESSAGE chooses a Protobuf message other than the first. A record that names its own schema is
    /// read with that.
    #[arg(long, value_name = "SCHEMA", conflicts_with = "raw")]
    value_schema: Option<Choice>,
    /// The same for keys.
    #[arg(long, value_name = "SCHEMA", conflicts_with = "raw")]
    key_schema: Option<Choice>,
}

impl SchemaArguments {
    pub fn are_given(&self) -> bool {
        self.schema_registry.is_some() || self.name_a_schema()
    }

    pub fn name_a_value_schema(&self) -> bool {
        self.value_schema.is_some()
    }

    pub fn name_a_schema(&self) -> bool {
        self.value_schema.is_some() || self.key_schema.is_some()
    }
}

impl From<SchemaError> for CommandError {
    fn from(error: SchemaError) -> CommandError {
        match error {
            SchemaError::Invalid(why) => CommandError::Usage(why),
            SchemaError::Unavailable(why) => CommandError::Failed(why),
        }
    }
}

/// The JSON of a key or value, or why it has none. `None` if it has no schema.
pub(crate) type Reading = Option<Result<Decoded, String>>;

/// Its arrays have the key first, and then the value.
pub(crate) struct Schemas {
    catalog: Catalog,
    choices: [Option<Choice>; 2],
    /// The id in the first record that was read with a file.
    assumed_ids: [Option<i32>; 2],
    warnings: u32,
}

impl Schemas {
    pub fn open(arguments: &SchemaArguments, sources: &[Source]) -> Result<Schemas, CommandError> {
        let registry = registry::connect(arguments.schema_registry.as_deref(), sources)
            .map_err(CommandError::Usage)?;
        if registry.is_none() && !arguments.are_given() {
            return Err(CommandError::Usage(
                "schemas need --schema-registry, schema.registry.url or --value-schema".into(),
            ));
        }
        let mut catalog = Catalog::new(registry);
        let choices = [arguments.key_schema.clone(), arguments.value_schema.clone()];
        choices
            .iter()
            .flatten()
            .try_for_each(|it| catalog.check(it))?;
        Ok(Schemas {
            catalog,
            choices,
            assumed_ids: [None; 2],
            warnings: 0,
        })
    }

    pub fn show_bytes_as(&mut self, form: BytesForm) {
        self.catalog.bytes = form;
    }

    /// An Avro file can stand for only one id: another version may fit too, with its fields swapped.
    fn check_assumption(&mut self, part: usize, decoded: &Decoded) -> Result<(), CommandError> {
        let Some(id) = decoded.assumed_id.filter(|_| decoded.format == "Avro") else {
            return Ok(());
        };

        let first = *self.assumed_ids[part].get_or_insert(id);
        if first != id {
            return Err(CommandError::Failed(format!(
                "the records name the schemas {first} and {id}, so some may have been misread; pass \
                 --schema-registry, or write {}@ID",
                decoded.schema
            )));
        }
        Ok(())
    }

    /// An unavailable registry is an error, so that a group commits nothing that was not readable.
    pub fn decode(
        &mut self,
        fetched: &Fetched,
        record: &FetchedRecord,
    ) -> Result<[Reading; 2], CommandError> {
        let key = record
            .key
            .as_ref()
            .map(|it| self.catalog.decode_key(it, self.choices[0].as_ref()));
        let value = record
            .value
            .as_ref()
            .map(|it| self.catalog.decode(it, self.choices[1].as_ref()));
        let [key, value] =
            [("key", key), ("value", value)].map(|(name, it)| match it.unwrap_or(Ok(None)) {
                Err(SchemaError::Invalid(why)) => {
                    if self.warnings < WARNINGS_MAX {
                        self.warnings += 1;
                        let last = if self.warnings == WARNINGS_MAX {
                            "; further ones get no warning"
                        } else {
                            ""
                        };
                        warn(&format!(
                            "the {name} at offset {} of {}-{} does not decode: {why}{last}",
                            record.offset, fetched.topic, fetched.partition
                        ));
                    }
                    Ok(Some(Err(why)))
                }
                other => other.map(|it| it.map(Ok)),
            });

        let readings = [key?, value?];
        for (part, reading) in readings.iter().enumerate() {
            if let Some(Ok(decoded)) = reading {
                self.check_assumption(part, decoded)?;
            }
        }
        Ok(readings)
    }

    /// Returns the bytes of those parts that have a schema. A flag overrides the schema that a part names.
    pub fn encode(
        &mut self,
        parts: [Option<Written<'_>>; 2],
    ) -> Result<[Option<Vec<u8>>; 2], String> {
        let mut encoded = [None, None];
        for (at, name) in ["key", "value"].into_iter().enumerate() {
            let Some(Written { json, schema }) = &parts[at] else {
                continue;
            };
            let choice = match (&self.choices[at], schema) {
                (None, None) => continue,
                (Some(choice), Some(text)) if let Ok(own) = text.parse() => {
                    &choice.or_message_of(own)
                }
                (Some(choice), _) => choice,
                // The input may be anybody's, so it opens no file.
                (None, Some(text)) => &text
                    .parse()
                    .ok()
                    .filter(|it: &Choice| !it.is_file())
                    .ok_or_else(|| {
                        format!("{name}_schema is {text:?}; pass a file as --{name}-schema")
                    })?,
            };
            encoded[at] = Some(
                self.catalog
                    .encode(json, choice)
                    .map_err(|why| format!("the {name}: {why}"))?,
            );
        }
        Ok(encoded)
    }
}

/// The record as formats and filters see it.
pub(crate) fn as_text(record: &FetchedRecord, [key, value]: &[Reading; 2]) -> FetchedRecord {
    let text = |reading: &Reading, bytes: &Option<Vec<u8>>| match reading {
        None => bytes.clone(),
        Some(Ok(it)) => Some(crate::printable::json(&it.json).as_bytes().to_vec()),
        Some(Err(why)) => Some(
            json!({"decode_error": why, "base64": bytes.as_ref().map(|it| STANDARD.encode(it))})
                .to_string()
                .into(),
        ),
    };
    FetchedRecord {
        key: text(key, &record.key),
        value: text(value, &record.value),
        headers: record.headers.clone(),
        ..*record
    }
}
