//! The keys of tables with names, which are `KIND.NAME.FIELD`.

use super::{issuers, listeners, tier};

const NAME_BYTES_MAX: usize = 32;

/// The kind of table that a key belongs to, and the fields of such a table.
pub(super) fn kind_of(written: &str, separator: char) -> Option<(&str, &'static [&'static str])> {
    match written.split_once(separator)?.0 {
        kind @ "listener" => Some((kind, &listeners::FIELDS)),
        kind @ "issuer" => Some((kind, &issuers::FIELDS)),
        kind @ "bucket" => Some((kind, &tier::BUCKET_FIELDS)),
        _ => None,
    }
}

/// The key for a name that is written with `separator` for the dots.
pub(super) fn key_of(written: &str, separator: char) -> Option<String> {
    let (kind, fields) = kind_of(written, separator)?;
    let (_, rest) = written.split_once(separator)?;
    let (name, field) = fields
        .iter()
        .find_map(|it| Some((rest.strip_suffix(it)?.strip_suffix(separator)?, it)))?;
    let is_name = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it));
    let name = if kind == "listener" {
        name.to_ascii_uppercase()
    } else {
        name.to_ascii_lowercase()
    };
    is_name.then(|| format!("{kind}.{name}.{field}"))
}
