//! Counts the entries of a request, on which its memory depends far more than on its size.

use crate::{ApiKey, DecodeError, count_request};

/// The elements of all arrays of a request, at any depth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Entries {
    /// Structures and texts, such as topics and group ids.
    pub rows: usize,
    /// Plain numbers, such as partition indexes and replicas.
    pub numbers: usize,
}

impl Entries {
    /// Counts those of a request's body.
    ///
    /// # Errors
    /// Bytes that are no such request.
    pub fn of_request(api_key: ApiKey, version: i16, body: &[u8]) -> Result<Entries, DecodeError> {
        let mut entries = Entries::default();
        count_request(api_key, version, body, &mut entries)?;
        Ok(entries)
    }
}
