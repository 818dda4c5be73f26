//! The JSON of the values that Avro and Protobuf share. Nothing here rounds or drops a value.

use std::collections::BTreeMap;
use std::fmt::{self, LowerExp};
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

/// Hex digits alone are valid base64 too, and would be read as other bytes.
const HEX: &str = "hex:";

/// How bytes are shown. Encoding takes both forms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BytesForm {
    #[default]
    Base64,
    /// Lowercase digits after `hex:`.
    Hex,
}

impl BytesForm {
    #[must_use]
    pub fn text(self, bytes: &[u8]) -> String {
        match self {
            BytesForm::Base64 => BASE64_STANDARD.encode(bytes),
            BytesForm::Hex => HEX.to_owned() + &hex::encode(bytes),
        }
    }
}

/// Reads either [`BytesForm`].
pub(crate) fn bytes_of(text: &str) -> Option<Vec<u8>> {
    hex_bytes(text).or_else(|| BASE64_STANDARD.decode(text).ok())
}

/// Reads [`BytesForm::Hex`].
#[must_use]
pub fn hex_bytes(text: &str) -> Option<Vec<u8>> {
    hex::decode(text.strip_prefix(HEX)?).ok()
}

/// The content of a JSON string.
pub(crate) fn string_of(json: &str) -> Option<String> {
    json.starts_with('"')
        .then(|| serde_json::from_str(json).ok())?
}

pub(crate) trait Float: Copy + FromStr + Into<f64> + LowerExp + Serialize {}

impl Float for f32 {}
impl Float for f64 {}

/// JSON has no number for NaN and the infinities.
pub(crate) fn write_float<S: Serializer>(number: impl Float, out: S) -> Result<S::Ok, S::Error> {
    match number.into() {
        wide if wide.is_finite() => number.serialize(out),
        wide => out.serialize_str(&wide.to_string().replace("inf", "Infinity")),
    }
}

pub(crate) fn is_unbounded(text: &str) -> bool {
    matches!(text, "NaN" | "Infinity" | "-Infinity")
}

/// The nearest float, if printing it gives the same digits again. So 0.1 is a float, and 1234567.89 is not.
pub(crate) fn exact_float<F: Float>(text: &str) -> Option<F> {
    let number: F = text.parse().ok()?;
    if !number.into().is_finite() {
        return is_unbounded(text).then_some(number);
    }

    let digits = significant_digits(text);
    let is_shortest = significant_digits(&serde_json::to_string(&number).ok()?) == digits;
    // Other programs print 17 or more digits, or a float as the double that it widens to. Fewer
    // fixed digits may be a price: 1234567.88 is how the float 1234567.875 rounds.
    let is_longer = || {
        let decimals = usize::from(u8::try_from(digits.len().checked_sub(1)?).ok()?).max(16);
        let forms = [
            format!("{number:.decimals$e}"),
            format!("{number:e}"),
            format!("{:e}", number.into()),
            serde_json::to_string(&number.into()).ok()?,
        ];
        Some(forms.iter().any(|form| significant_digits(form) == digits))
    };
    (is_shortest || is_longer()?).then_some(number)
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa
        .replace(['+', '-', '.'], "")
        .trim_matches('0')
        .to_owned()
}

/// The members of an object, each as it was written.
pub(crate) type Members<'a> = BTreeMap<String, &'a RawValue>;

/// Rejects a repeated name, because one of its values would be lost.
pub(crate) fn members_of(json: &str) -> Result<Members<'_>, String> {
    if !json.starts_with('{') {
        return Err(format!("{json:.60} is not an object"));
    }
    serde_json::Deserializer::from_str(json)
        .deserialize_map(Distinct)
        .map_err(crate::reason)
}

pub(crate) fn items_of(json: &str) -> Result<Vec<&RawValue>, String> {
    serde_json::from_str(json).map_err(|_| format!("{json:.60} is not a list"))
}

/// The text of one JSON value, without the blanks around it.
pub(crate) fn validated(json: &str) -> Result<&str, String> {
    serde_json::from_str(json)
        .map(RawValue::get)
        .map_err(|why| format!("it is not valid JSON: {why}"))
}

struct Distinct;

impl<'a> Visitor<'a> for Distinct {
    type Value = Members<'a>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<Members<'a>, M::Error> {
        let mut members = Members::new();
        while let Some((name, value)) = map.next_entry::<String, _>()? {
            if members.contains_key(&name) {
                return Err(Error::custom(format!("{name:?} appears twice")));
            }
            members.insert(name, value);
        }
        Ok(members)
    }
}
