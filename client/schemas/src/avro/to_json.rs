//! An Avro value as JSON.

use std::collections::BTreeMap;

use apache_avro::schema::NamesRef;
use apache_avro::types::Value;
use apache_avro::{BigDecimal, Schema};
use serde::ser::{Error, Serialize, Serializer};

use super::times::Unit;
use super::{DIGITS_MAX, branch_name, defined, type_name};
use crate::values::{BytesForm, write_float};

pub(super) struct Typed<'a> {
    pub value: &'a Value,
    pub schema: &'a Schema,
    pub names: &'a NamesRef<'a>,
    pub bytes: BytesForm,
}

fn decimal<S: Serializer>(number: &BigDecimal, out: S) -> Result<S::Ok, S::Error> {
    let (digits, scale) = number.as_bigint_and_scale();
    // Counting the digits would take quadratic time.
    if digits.bits() > 4 * DIGITS_MAX || scale.unsigned_abs() > DIGITS_MAX {
        return Err(Error::custom(format!(
            "a decimal has more than {DIGITS_MAX} digits"
        )));
    }
    // Zeros in place of the exponent would change the scale.
    if scale < 0 {
        return out.collect_str(&format_args!("{digits}e{}", -scale));
    }
    out.serialize_str(&number.to_plain_string())
}

fn integer<S: Serializer>(number: i64, schema: &Schema, out: S) -> Result<S::Ok, S::Error> {
    match Unit::of(schema).and_then(|it| it.text(number)) {
        Some(text) => out.serialize_str(&text),
        None => out.serialize_i64(number),
    }
}

impl Serialize for Typed<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let typed = |value, schema| Typed {
            value,
            schema,
            ..*self
        };
        match (self.value, defined(self.schema, self.names)) {
            (Value::Null, _) => out.serialize_unit(),
            (Value::Boolean(it), _) => out.serialize_bool(*it),
            (Value::Int(it) | Value::Date(it) | Value::TimeMillis(it), schema) => {
                integer((*it).into(), schema, out)
            }
            (
                Value::Long(it)
                | Value::TimeMicros(it)
                | Value::TimestampMillis(it)
                | Value::TimestampMicros(it)
                | Value::TimestampNanos(it)
                | Value::LocalTimestampMillis(it)
                | Value::LocalTimestampMicros(it)
                | Value::LocalTimestampNanos(it),
                schema,
            ) => integer(*it, schema, out),
            (Value::Float(it), _) => write_float(*it, out),
            (Value::Double(it), _) => write_float(*it, out),
            (Value::Bytes(it) | Value::Fixed(_, it), _) => out.serialize_str(&self.bytes.text(it)),
            (Value::String(it) | Value::Enum(_, it), _) => out.serialize_str(it),
            (Value::Uuid(it), _) => out.collect_str(it),
            (Value::Decimal(it), Schema::Decimal(schema)) => decimal(
                &BigDecimal::new(it.clone().into(), schema.scale as i64),
                out,
            ),
            (Value::BigDecimal(it), _) => decimal(it, out),
            (Value::Duration(it), _) => out.collect_map([
                ("months", u32::from(it.months())),
                ("days", it.days().into()),
                ("milliseconds", it.millis().into()),
            ]),
            (Value::Array(items), Schema::Array(schema)) => {
                out.collect_seq(items.iter().map(|it| typed(it, &schema.items)))
            }
            (Value::Map(items), Schema::Map(schema)) => out.collect_map(BTreeMap::from_iter(
                items
                    .iter()
                    .map(|(key, it)| (key, typed(it, &schema.types))),
            )),
            (Value::Record(fields), Schema::Record(schema)) => out.collect_map(
                fields
                    .iter()
                    .zip(&schema.fields)
                    .map(|((name, it), field)| (name, typed(it, &field.schema))),
            ),
            (Value::Union(index, it), Schema::Union(union))
                if let Some(branch) = union.variants().get(*index as usize) =>
            {
                if matches!(branch, Schema::Null) || !super::is_tagged(union) {
                    typed(it, branch).serialize(out)
                } else {
                    out.collect_map([(branch_name(union, branch), typed(it, branch))])
                }
            }
            (_, it) => Err(Error::custom(format!("a value is no {}", type_name(it)))),
        }
    }
}
