//! Avro, Protobuf and JSON Schema records as JSON, and back. `docs/schemas.md` has the mapping and the
//! limits.
//!
//! ```text
//! framed record := 0  schema id (int32, big-endian)  message indexes (Protobuf only)  payload
//! ```
//!
//! Schemas come from files or from a registry, whose HTTP client the caller brings. The libraries behind
//! this crate may panic on a malformed schema, so a node runs it only in a process of its own.

#![forbid(unsafe_code)]

mod avro;
mod catalog;
mod choice;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod json_schema;
mod output;
mod protobuf;
mod registry;
mod schema;
#[cfg(test)]
mod tests;
mod values;

pub use catalog::{Catalog, Decoded};
pub use choice::Choice;
pub use registry::Get;
pub use schema::framed_id;
pub use values::{BytesForm, hex_bytes};

/// The largest key or value that is decoded.
pub const RECORD_BYTES_MAX: usize = 4 << 20;
/// The largest JSON of one key or value.
pub const JSON_BYTES_MAX: usize = 16 << 20;
/// The largest schema file, and the most bytes that a registry may send for a schema and its references.
pub const SCHEMA_BYTES_MAX: usize = 4 << 20;
const REFERENCES_MAX: usize = 256;
const DEPTH_MAX: usize = 64;

/// Why a record was not decoded or encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The record or its schema is at fault.
    #[error("{0}")]
    Invalid(String),
    /// The registry is unreachable or denies access, so the record may be intact.
    #[error("{0}")]
    Unavailable(String),
}

impl From<String> for SchemaError {
    fn from(why: String) -> SchemaError {
        SchemaError::Invalid(why)
    }
}

/// For `map_err`. A library's message may quote a whole record.
fn reason(error: impl std::fmt::Display) -> String {
    format!("{:.400}", error.to_string())
}
