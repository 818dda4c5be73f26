//! Rejects a number that is wider than its field. Protobuf lets a writer's `int64` be read as an `int32` or
//! a `bool`, and parsers then drop its upper bits.

use prost_reflect::prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, skip_field,
};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};

use crate::reason;

pub(super) fn decode(
    descriptor: &MessageDescriptor,
    mut bytes: &[u8],
) -> Result<DynamicMessage, String> {
    // The library goes first, because it limits the nesting.
    let message = DynamicMessage::decode(descriptor.clone(), bytes).map_err(reason)?;
    check_fields(descriptor, &mut bytes)?;
    Ok(message)
}

/// Reads to the end of a message or a group.
fn check_fields(descriptor: &MessageDescriptor, bytes: &mut &[u8]) -> Result<(), String> {
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(bytes).map_err(reason)?;
        if wire_type == WireType::EndGroup {
            break;
        }
        let value = *bytes;
        skip_field(wire_type, number, bytes, DecodeContext::default()).map_err(reason)?;
        let value = &value[..value.len() - bytes.len()];

        let check = |kind: Kind, name: &str| {
            check_value(&kind, wire_type, value).map_err(|why| format!("{name}: {why}"))
        };
        if let Some(field) = descriptor.get_field(number) {
            check(field.kind(), field.name())?;
        } else if let Some(extension) = descriptor.get_extension(number) {
            check(extension.kind(), extension.name())?;
        }
    }
    Ok(())
}

fn check_value(kind: &Kind, wire_type: WireType, mut bytes: &[u8]) -> Result<(), String> {
    if wire_type == WireType::LengthDelimited {
        decode_varint(&mut bytes).map_err(reason)?;
    }
    let range = match kind {
        Kind::Message(inner) => return check_fields(inner, &mut bytes),
        Kind::Int32 | Kind::Enum(_) => i64::from(i32::MIN)..=i64::from(i32::MAX),
        Kind::Uint32 | Kind::Sint32 => 0..=i64::from(u32::MAX),
        Kind::Bool => 0..=1,
        _ => return Ok(()),
    };

    while !bytes.is_empty() {
        let number = decode_varint(&mut bytes).map_err(reason)? as i64;
        if !range.contains(&number) {
            return Err(format!(
                "{number} is too wide for {kind:?}; use the writer's schema"
            ));
        }
    }
    Ok(())
}
