//! JSON as an Avro value. It descends through the text, so that no number is rounded on the way.

use std::cell::Cell;

use apache_avro::schema::{DecimalSchema, NamesRef, RecordSchema, UnionSchema, UuidSchema};
use apache_avro::types::Value;
use apache_avro::{BigDecimal, Decimal, Duration, Schema};

use super::times::Unit;
use super::{DEFAULT, DIGITS_MAX, LEVELS_MAX, branch_name, defined, is_tagged, type_name};
use crate::reason;
use crate::values::{
    Float, Members, bytes_of, exact_float, is_unbounded, items_of, members_of, string_of, validated,
};

/// Values that are tried for one record. Nested unions could take exponential time.
const STEPS_MAX: usize = 1 << 20;

#[derive(Clone, Copy)]
struct Converter<'a> {
    names: &'a NamesRef<'a>,
    steps: &'a Cell<usize>,
    level: usize,
    /// A default has one character for each byte, instead of base64.
    is_default: bool,
}

pub(super) fn convert(json: &str, schema: &Schema, names: &NamesRef<'_>) -> Result<Value, String> {
    Converter {
        names,
        steps: &Cell::new(0),
        level: 0,
        is_default: false,
    }
    .value(validated(json)?, schema)
    .map_err(reason)
}

fn big_decimal(text: &str) -> Option<BigDecimal> {
    let number: BigDecimal = (text.len() as u64 <= 3 * DIGITS_MAX).then(|| text.parse().ok())??;
    (number.fractional_digit_count().unsigned_abs() <= DIGITS_MAX).then_some(number)
}

fn decimal(text: &str, schema: &DecimalSchema) -> Option<Vec<u8>> {
    let number = big_decimal(text).filter(|_| schema.scale as u64 <= DIGITS_MAX)?;
    let scaled = number.with_scale(schema.scale as i64);
    (scaled == number && scaled.digits() <= schema.precision.get() as u64)
        .then(|| scaled.as_bigint_and_scale().0.to_signed_bytes_be())
}

fn duration(json: &str) -> Option<Duration> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parts {
        months: u32,
        days: u32,
        milliseconds: u32,
    }
    let it: Parts = serde_json::from_str(json).ok()?;
    let bytes = [it.months, it.days, it.milliseconds].map(u32::to_le_bytes);
    <[u8; 12]>::try_from(bytes.as_flattened())
        .ok()
        .map(Duration::from)
}

fn mismatch(json: &str, schema: &Schema) -> String {
    let expected = match schema {
        Schema::Enum(it) => format!("one of {}", it.symbols.join(", ")),
        Schema::Union(it) => format!(
            "one of {}",
            Vec::from_iter(it.variants().iter().map(type_name)).join(", ")
        ),
        Schema::Decimal(it) => format!(
            "a decimal of {} digits, {} of them after the point",
            it.precision, it.scale
        ),
        Schema::Float | Schema::Double => {
            format!("a number whose digits a {} holds", type_name(schema))
        }
        Schema::Bytes => "base64".into(),
        Schema::Fixed(it) => format!("{} bytes in base64", it.size),
        _ if let Some(example) = Unit::of(schema).and_then(|it| it.text(1)) => {
            format!("a number or a text like {example}")
        }
        _ => format!("of type {}", schema.to_string().to_lowercase()),
    };
    format!("{json:.60} is not {expected}")
}

/// How far a branch is from taking a plain value as it is, instead of reading it as a float, bytes
/// or a time.
fn distance(json: &str, branch: &Schema) -> u8 {
    match branch {
        Schema::String | Schema::Enum(_) | Schema::Uuid(UuidSchema::String) => 0,
        _ if json.starts_with('"') || Unit::of(branch).is_some() => 2,
        Schema::Float => 2,
        Schema::Double => 1,
        _ => 0,
    }
}

impl Converter<'_> {
    /// A default is rounded, as every other reader of the schema does.
    fn float<F: Float>(self, text: &str) -> Option<F> {
        if self.is_default {
            text.parse().ok()
        } else {
            exact_float(text)
        }
    }

    fn scalar(self, json: &str, schema: &Schema) -> Option<Value> {
        let string = string_of(json);
        let text = string.as_deref();
        let bytes = || {
            if self.is_default {
                text?.chars().map(|it| u8::try_from(it).ok()).collect()
            } else {
                bytes_of(text?)
            }
        };
        let number = text.filter(|it| is_unbounded(it)).unwrap_or(json);
        let time = || {
            json.parse()
                .ok()
                .or_else(|| Unit::of(schema)?.number(text?))
        };
        Some(match schema {
            Schema::Null if json == "null" => Value::Null,
            Schema::Boolean => Value::Boolean(json.parse().ok()?),
            Schema::Int | Schema::Date | Schema::TimeMillis => Value::Int(time()?.try_into().ok()?),
            _ if matches!(schema, Schema::Long) || Unit::of(schema).is_some() => {
                Value::Long(time()?)
            }
            Schema::Float => Value::Float(self.float(number)?),
            Schema::Double => Value::Double(self.float(number)?),
            Schema::String => Value::String(string?),
            Schema::Bytes => Value::Bytes(bytes()?),
            Schema::Fixed(it) => {
                Value::Fixed(it.size, bytes().filter(|bytes| bytes.len() == it.size)?)
            }
            Schema::Enum(it) => Value::Enum(
                it.symbols.iter().position(|it| Some(&it[..]) == text)? as u32,
                string?,
            ),
            // The library would write it in lowercase and with hyphens.
            Schema::Uuid(UuidSchema::String) => {
                Value::String(string.filter(|it| it.parse::<apache_avro::Uuid>().is_ok())?)
            }
            Schema::Uuid(_) => Value::Uuid(text?.parse().ok()?),
            Schema::Decimal(_) if self.is_default => Value::Decimal(Decimal::new(bytes()?).ok()?),
            Schema::Decimal(it) => {
                Value::Decimal(Decimal::new(decimal(text.unwrap_or(json), it)?).ok()?)
            }
            Schema::BigDecimal => Value::BigDecimal(big_decimal(text.unwrap_or(json))?),
            Schema::Duration(_) => Value::Duration(duration(json)?),
            _ => return None,
        })
    }

    fn record(self, mut members: Members<'_>, schema: &RecordSchema) -> Result<Value, String> {
        if let Some(name) = members
            .keys()
            .find(|name| schema.fields.iter().all(|it| it.name != **name))
        {
            return Err(format!("{} has no field {name:?}", schema.name));
        }
        let fields = schema.fields.iter().map(|it| {
            let value = match (members.remove(&it.name), it.custom_attributes.get(DEFAULT)) {
                (Some(json), _) => self.value(json.get(), &it.schema),
                (None, Some(serde_json::Value::String(default))) => Converter {
                    is_default: true,
                    ..self
                }
                .value(default, &it.schema),
                (None, _) => Err("it is missing, and has no default".into()),
            };
            Ok((
                it.name.clone(),
                value.map_err(|why| format!("{}: {why}", it.name))?,
            ))
        });
        fields.collect::<Result<_, _>>().map(Value::Record)
    }

    /// Takes `{"TYPE": value}`, and a plain value for the most literal branch that holds it.
    fn union(self, json: &str, union: &UnionSchema) -> Result<Value, Option<String>> {
        let branches = || (0..).zip(union.variants());
        let convert =
            |json, (index, branch)| Ok(Value::Union(index, Box::new(self.value(json, branch)?)));
        let tagged = || {
            let mut members = members_of(json).ok()?;
            let (name, inner) = members.pop_first().filter(|_| members.is_empty())?;
            Some(convert(
                inner.get(),
                branches().find(|(_, it)| branch_name(union, it) == name)?,
            ))
        };
        if is_tagged(union) {
            return tagged().unwrap_or_else(|| {
                let mut ranked = Vec::from_iter(branches());
                // A default belongs to the first branch that it fits.
                if !self.is_default {
                    ranked.sort_by_key(|(_, branch)| distance(json, defined(branch, self.names)));
                }
                ranked
                    .into_iter()
                    .find_map(|it| convert(json, it).ok())
                    .ok_or(None)
            });
        }
        let branch = branches()
            .find(|(_, it)| matches!(it, Schema::Null) == (json == "null"))
            .ok_or(None)?;
        convert(json, branch).or_else(|why| tagged().unwrap_or(Err(why)))
    }

    fn value(mut self, json: &str, schema: &Schema) -> Result<Value, String> {
        self.level += 1;
        self.steps.set(self.steps.get() + 1);
        if self.level > LEVELS_MAX || self.steps.get() > STEPS_MAX {
            return Err("it is nested too deeply, or has more than a million values".into());
        }
        let schema = defined(schema, self.names);
        let wrong = || mismatch(json, schema);
        match schema {
            Schema::Record(it) => self.record(members_of(json)?, it),
            Schema::Union(it) => self
                .union(json, it)
                .map_err(|why| why.unwrap_or_else(wrong)),
            Schema::Map(it) => members_of(json)?
                .into_iter()
                .map(|(key, json)| {
                    let value = self
                        .value(json.get(), &it.types)
                        .map_err(|why| format!("{key:?}: {why}"))?;
                    Ok((key, value))
                })
                .collect::<Result<_, _>>()
                .map(Value::Map),
            Schema::Array(it) => items_of(json)?
                .iter()
                .map(|json| self.value(json.get(), &it.items))
                .collect::<Result<_, _>>()
                .map(Value::Array),
            _ => self.scalar(json, schema).ok_or_else(wrong),
        }
    }
}
