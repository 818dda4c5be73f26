//! Encodes the JSON of one number, string or enum, without the key of its field.

use prost_reflect::Kind;
use prost_reflect::prost::encoding::encode_varint;

use super::shape::NULL_VALUE;
use crate::values::{bytes_of, exact_float, string_of};

/// No integer of 64 bits has more digits.
const DIGITS_MAX: usize = 20;

/// Also takes forms such as 1.0 and 1e3, without passing them through a double.
fn integer<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = Some(fraction.trim_end_matches('0')).filter(|it| it.len() <= DIGITS_MAX)?;

    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    let shift = i32::from(exponent.parse::<i16>().ok()?) - fraction.len() as i32;
    let factor = 10_i128.checked_pow(shift.unsigned_abs())?;
    let number = match shift {
        0.. => digits.checked_mul(factor)?,
        _ => (digits % factor == 0).then_some(digits / factor)?,
    };
    number.try_into().ok()
}

/// The standard allows base64 without padding, and with the alphabet for URLs.
pub(super) fn bytes(text: &str) -> Option<Vec<u8>> {
    bytes_of(text).or_else(|| {
        let padding = "=".repeat(text.len().next_multiple_of(4) - text.len());
        bytes_of(&(text.replace('-', "+").replace('_', "/") + &padding))
    })
}

pub(super) fn delimited(content: &[u8], out: &mut Vec<u8>) {
    encode_varint(content.len() as u64, out);
    out.extend_from_slice(content);
}

/// `None` if the type does not hold the value.
fn try_write(kind: &Kind, json: &str, out: &mut Vec<u8>) -> Option<()> {
    let string = string_of(json);
    let number = string.as_deref().unwrap_or(json);
    let zigzag = |number: i64| (number << 1 ^ number >> 63) as u64;
    match kind {
        Kind::Double => out.extend(exact_float::<f64>(number)?.to_le_bytes()),
        Kind::Float => out.extend(exact_float::<f32>(number)?.to_le_bytes()),
        Kind::Fixed32 => out.extend(integer::<u32>(number)?.to_le_bytes()),
        Kind::Fixed64 => out.extend(integer::<u64>(number)?.to_le_bytes()),
        Kind::Sfixed32 => out.extend(integer::<i32>(number)?.to_le_bytes()),
        Kind::Sfixed64 => out.extend(integer::<i64>(number)?.to_le_bytes()),
        Kind::Int32 => encode_varint(integer::<i32>(number)? as u64, out),
        Kind::Int64 => encode_varint(integer::<i64>(number)? as u64, out),
        Kind::Uint32 => encode_varint(integer::<u32>(number)?.into(), out),
        Kind::Uint64 => encode_varint(integer(number)?, out),
        Kind::Sint32 => encode_varint(zigzag(integer::<i32>(number)?.into()), out),
        Kind::Sint64 => encode_varint(zigzag(integer(number)?), out),
        Kind::Bool => out.push(number.parse::<bool>().ok()?.into()),
        Kind::String => delimited(string?.as_bytes(), out),
        Kind::Bytes => delimited(&bytes(&string?)?, out),
        Kind::Enum(symbols) => {
            let number: i32 = match string {
                Some(name) => symbols.get_value_by_name(&name)?.number(),
                None if json == "null" && symbols.full_name() == NULL_VALUE => 0,
                None => integer(json)?,
            };
            encode_varint(number as u64, out);
        }
        Kind::Message(_) => return None,
    }
    Some(())
}

pub(super) fn write(kind: &Kind, json: &str, out: &mut Vec<u8>) -> Result<(), String> {
    try_write(kind, json, out).ok_or_else(|| {
        let expected = match kind {
            Kind::Double | Kind::Float => format!("a number whose digits a {kind:?} holds"),
            Kind::Bytes => "base64".into(),
            Kind::Enum(symbols) => {
                let names = Vec::from_iter(symbols.values().map(|it| it.name().to_owned()));
                format!("one of {}", names.join(", "))
            }
            _ => format!("of type {kind:?}"),
        };
        format!("{json:.60} is not {expected}")
    })
}
