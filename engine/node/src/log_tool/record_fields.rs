//! The place and value of each field of a record.

use highwater_store::inspect::Field;
use highwater_wire::error::DecodeError;
use highwater_wire::reader::Reader;

/// The fields of the next record of an unpacked body; `at` is where it begins in there.
pub(super) fn fields(body: &[u8], at: usize) -> Result<(Vec<Field>, usize), DecodeError> {
    let mut walk = FieldWalk {
        reader: Reader::new(body.get(at..).unwrap_or_default()),
        total: body.len(),
        found: Vec::new(),
    };
    let length = walk.number("length")?;
    let end = walk.at() + usize::try_from(length).unwrap_or(0);
    let start = walk.at();
    let attributes = walk.reader.fixed::<i8>("attributes")?;
    walk.push(start, "attributes", attributes.to_string());
    walk.number("timestamp_delta")?;
    walk.number("offset_delta")?;
    walk.nullable("key_length", "key")?;
    walk.nullable("value_length", "value")?;
    for _ in 0..walk.number("header_count")? {
        walk.nullable("header_key_length", "header_key")?;
        walk.nullable("header_value_length", "header_value")?;
    }
    Ok((walk.found, end))
}

struct FieldWalk<'a> {
    reader: Reader<'a>,
    total: usize,
    found: Vec<Field>,
}

impl FieldWalk<'_> {
    fn at(&self) -> usize {
        self.total - self.reader.left()
    }

    fn push(&mut self, at: usize, name: &'static str, value: String) {
        let len = self.at() - at;
        self.found.push(Field {
            at,
            len,
            name,
            value,
        });
    }

    fn number(&mut self, name: &'static str) -> Result<i64, DecodeError> {
        let at = self.at();
        let value = self.reader.varlong(name)?;
        self.push(at, name, value.to_string());
        Ok(value)
    }

    fn nullable(
        &mut self,
        length_name: &'static str,
        name: &'static str,
    ) -> Result<(), DecodeError> {
        let Ok(length) = usize::try_from(self.number(length_name)?) else {
            return Ok(());
        };
        let at = self.at();
        let bytes = self.reader.take(length, name)?;
        let shown: String = String::from_utf8_lossy(bytes).chars().take(60).collect();
        self.push(at, name, format!("{shown:?}"));
        Ok(())
    }
}
