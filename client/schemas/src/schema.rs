//! A compiled schema of any format, and the framing of its records.

use std::path::Path;

use highwater_client::file;

use crate::avro::Avro;
use crate::json_schema::JsonSchema;
use crate::protobuf::Protobuf;
use crate::{BytesForm, RECORD_BYTES_MAX, SCHEMA_BYTES_MAX};

pub(crate) const EXTENSIONS: [&str; 7] =
    ["avsc", "proto", "desc", "binpb", "pb", "protoset", "json"];
const FRAME_BYTES: usize = 5;

/// The schema id, if the bytes begin like a framed record.
#[must_use]
pub fn framed_id(bytes: &[u8]) -> Option<i32> {
    let [0, id @ ..] = bytes.first_chunk::<FRAME_BYTES>()? else {
        return None;
    };
    Some(i32::from_be_bytes(*id)).filter(|id| *id > 0)
}

/// Where the schemas are that another one refers to.
#[derive(Clone)]
pub(crate) enum References {
    /// Names and texts, each after those that it refers to.
    Listed(Vec<(String, String)>),
    /// Near the file with this absolute path.
    Beside(std::path::PathBuf),
}

pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    file::decode(&file::read_bytes(path, SCHEMA_BYTES_MAX as u64)?)
}

/// How one record is read.
#[derive(Clone, Copy, Default)]
pub(crate) struct Decoding<'a> {
    pub is_framed: bool,
    /// Of Protobuf.
    pub message: Option<&'a str>,
    pub bytes: BytesForm,
}

pub(crate) enum Schema {
    Avro(Avro),
    Protobuf(Protobuf),
    Json(JsonSchema),
}

impl Schema {
    /// `kind` is a registry's `schemaType`, or the extension of a file.
    pub fn parse(kind: &str, text: &str, references: &References) -> Result<Schema, String> {
        match kind {
            "AVRO" | "avsc" => Avro::parse(text, references).map(Schema::Avro),
            "PROTOBUF" | "proto" => Protobuf::parse(text, references).map(Schema::Protobuf),
            "JSON" | "json" => JsonSchema::parse(text, references).map(Schema::Json),
            _ => Err(format!(
                "its type is {kind:?}; allowed is AVRO, PROTOBUF or JSON"
            )),
        }
    }

    pub fn read(path: &Path) -> Result<Schema, String> {
        let path = std::path::absolute(file::expand_home(path)?).map_err(crate::reason)?;
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        match extension.to_str() {
            Some(kind @ ("avsc" | "proto" | "json")) => {
                Schema::parse(kind, &read_text(&path)?, &References::Beside(path.clone()))
            }
            _ => Protobuf::of_descriptors(&file::read_bytes(&path, SCHEMA_BYTES_MAX as u64)?)
                .map(Schema::Protobuf),
        }
    }

    pub fn format(&self) -> &'static str {
        match self {
            Schema::Avro(_) => "Avro",
            Schema::Protobuf(_) => "Protobuf",
            Schema::Json(_) => "JSON Schema",
        }
    }

    /// Returns the JSON, and for Protobuf the name of the message.
    pub fn decode(
        &self,
        bytes: &[u8],
        how: Decoding<'_>,
    ) -> Result<(String, Option<String>), String> {
        if bytes.len() > RECORD_BYTES_MAX {
            return Err("it has more than 4 MiB".into());
        }
        let payload = if how.is_framed {
            &bytes[FRAME_BYTES..]
        } else {
            bytes
        };
        match self {
            Schema::Avro(it) => Ok((it.decode(payload, how.bytes)?, None)),
            Schema::Json(_) => Ok((crate::json_schema::decode(payload)?, None)),
            Schema::Protobuf(it) => it
                .decode(payload, how)
                .map(|(json, name)| (json, Some(name))),
        }
    }

    /// Without an id, the record has no framing.
    pub fn encode(
        &self,
        json: &str,
        id: Option<i32>,
        message: Option<&str>,
    ) -> Result<Vec<u8>, String> {
        let mut out = id.map_or_else(Vec::new, |id| [&[0][..], &id.to_be_bytes()].concat());
        match self {
            Schema::Avro(it) => it.encode(json, &mut out)?,
            Schema::Protobuf(it) => it.encode(json, id.is_some(), message, &mut out)?,
            Schema::Json(it) => it.encode(json, &mut out)?,
        }
        Ok(out)
    }
}
