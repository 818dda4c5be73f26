//! Fields of the records that coordinators store, in Kafka's flexible encoding (KIP-482).

use crate::writer::{Fixed, put_count, put_unsigned_varint};
use crate::{DecodeError, Reader};

/// The tag of Highwater's own fields. Kafka's tools skip it.
pub const OWN_TAG: u32 = 10_000;

/// A key: its kind, and texts that came in requests and so have less than 32 KiB.
#[must_use]
pub fn key(kind: i16, texts: &[&str]) -> Vec<u8> {
    let text_bytes: usize = texts.iter().map(|it| size_of::<i16>() + it.len()).sum();
    let mut out = Vec::with_capacity(size_of::<i16>() + text_bytes);
    kind.put(&mut out);
    for text in texts {
        put_count_i16(&mut out, text.len());
        out.extend_from_slice(text.as_bytes());
    }
    out
}

fn put_count_i16(out: &mut Vec<u8>, count: usize) {
    i16::try_from(count)
        .expect("a text of a request fits")
        .put(out);
}

/// A text, or null.
pub fn put_text<'a>(out: &mut Vec<u8>, text: impl Into<Option<&'a str>>) {
    match text.into() {
        Some(text) => {
            put_count(out, text.len(), true);
            out.extend_from_slice(text.as_bytes());
        }
        None => put_unsigned_varint(out, 0),
    }
}

pub fn put_list<I: IntoIterator<IntoIter: ExactSizeIterator>>(
    out: &mut Vec<u8>,
    items: I,
    mut put: impl FnMut(&mut Vec<u8>, I::Item),
) {
    let items = items.into_iter();
    put_count(out, items.len(), true);
    items.for_each(|item| put(out, item));
}

/// Reads a list, which is empty if it is null. `read` must take at least one byte.
///
/// # Errors
/// Those of `read`, or a truncated list.
pub fn list<'a, T, C: FromIterator<T>>(
    reader: &mut Reader<'a>,
    mut read: impl FnMut(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<C, DecodeError> {
    (1..reader.unsigned_varint("length of a list")?)
        .map(|_| read(reader))
        .collect()
}

/// Passes each tagged field to `read`.
///
/// # Errors
/// Those of `read`, or truncated fields.
pub fn tagged<'a>(
    reader: &mut Reader<'a>,
    mut read: impl FnMut(u32, &mut Reader<'a>) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let mut tags = reader.tags()?;
    while let Some((tag, mut field)) = tags.next(reader)? {
        read(tag, &mut field)?;
    }
    Ok(())
}

/// The error for a number that stands for nothing.
#[must_use]
pub fn unknown(field: &'static str, found: impl Into<i64>) -> DecodeError {
    DecodeError::Invalid {
        field,
        found: found.into(),
        allowed: "a value that this release knows",
    }
}

/// Begins to read a key or value.
///
/// # Errors
/// It has another version.
pub fn of_version(bytes: &[u8], version: i16) -> Result<Reader<'_>, DecodeError> {
    let mut reader = Reader::new(bytes);
    match reader.fixed::<i16>("version")? {
        found if found == version => Ok(reader),
        found => Err(unknown("version", found)),
    }
}
