//! Walks the records of a batch without keeping any of them: whether they are what the batch header
//! counts, and the offset delta and timestamp of each.
//!
//! The bytes may come in pieces, cut anywhere, as a decompressor gives them; a record may be larger
//! than any piece. Nothing is allocated, and no byte is looked at more than twice. Stricter than
//! Kafka, which counts but does not compare the offset deltas of uncompressed batches: consumers
//! place records by them. Keys, values and the text of headers are anybody's bytes.

use highwater_base::{BatchHeader, Timestamp};

/// Bytes that a varint of 32 bits may take, and one of 64.
const VARINT_BYTES_MAX: u32 = 5;
const VARLONG_BYTES_MAX: u32 = 10;

/// The last byte of a record without headers: their number, zero.
const NO_HEADERS: u8 = 0;

/// A record that is not what it should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("record {record} of the batch: {fault}")]
pub struct RecordFlaw {
    /// Its place in the batch, from 0.
    pub record: i32,
    pub fault: RecordFault,
}

/// What is wrong with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    #[error("{field} is {found}; allowed is {allowed}")]
    Value {
        field: &'static str,
        found: i64,
        allowed: &'static str,
    },
    #[error("{field} is a number of more than {bytes_max} bytes")]
    Number { field: &'static str, bytes_max: u32 },
    #[error("its length ends before its {field} does")]
    TooShort { field: &'static str },
    #[error("its length is {left} bytes more than its fields take")]
    TooLong { left: u64 },
    #[error("the batch ends before it does, though the header counts {count} records")]
    Missing { count: i32 },
    #[error("the header counts only {count} records, and more bytes follow")]
    Uncounted { count: i32 },
}

/// The field that comes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    Length,
    Attributes,
    TimestampDelta,
    OffsetDelta,
    KeyLength,
    ValueLength,
    HeaderCount,
    HeaderKeyLength,
    HeaderValueLength,
}

impl Field {
    fn name(self) -> &'static str {
        match self {
            Field::Length => "length",
            Field::Attributes => "attributes",
            Field::TimestampDelta => "timestamp delta",
            Field::OffsetDelta => "offset delta",
            Field::KeyLength => "key length",
            Field::ValueLength => "value length",
            Field::HeaderCount => "number of headers",
            Field::HeaderKeyLength => "header key length",
            Field::HeaderValueLength => "header value length",
        }
    }
}

/// What a walk reports of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Walked {
    pub offset_delta: i32,
    pub timestamp: Timestamp,
    pub has_key: bool,
}

/// A walk over the records of one batch.
#[derive(Clone, Debug)]
pub struct RecordWalk {
    base_timestamp: Timestamp,
    count: i32,
    /// Offsets of the batch that have no record: none unless it was compacted.
    gaps: i64,
    /// Those of them that are behind.
    skipped: i64,
    /// Records that are behind.
    walked: i32,
    field: Field,
    /// Bits of the number being read, and how many bytes they came from.
    bits: u64,
    number_bytes: u32,
    /// Bytes of the record that are still to come.
    left: u64,
    /// How many of those belong to a key or a value.
    passing: u64,
    headers_left: i64,
    timestamp: Timestamp,
    offset_delta: i32,
    has_key: bool,
}

impl RecordWalk {
    /// At the first record of a batch.
    #[must_use]
    pub fn new(header: &BatchHeader) -> RecordWalk {
        RecordWalk {
            base_timestamp: header.base_timestamp,
            count: header.record_count,
            gaps: i64::from(header.last_offset_delta) + 1 - i64::from(header.record_count),
            skipped: 0,
            walked: 0,
            field: Field::Length,
            bits: 0,
            number_bytes: 0,
            left: 0,
            passing: 0,
            headers_left: 0,
            timestamp: -1,
            offset_delta: 0,
            has_key: false,
        }
    }

    /// Walks on over the next bytes. `visit` is given each record that ends in them.
    ///
    /// # Errors
    /// A record that is none, or bytes behind the last one.
    // Left to itself the compiler makes it a call in some builds: 6 % more instructions for a lone record.
    #[inline(always)]
    pub fn feed(
        &mut self,
        mut bytes: &[u8],
        mut visit: impl FnMut(Walked),
    ) -> Result<(), RecordFlaw> {
        loop {
            if self.field == Field::Length && self.number_bytes == 0 && self.skipped == 0 {
                let (base_timestamp, count, mut walked) =
                    (self.base_timestamp, self.count, self.walked);
                while walked < count
                    && let Some((timestamp_delta, has_key, rest)) = whole_record(bytes, walked)
                {
                    visit(Walked {
                        offset_delta: walked,
                        timestamp: base_timestamp.saturating_add(timestamp_delta),
                        has_key,
                    });
                    walked += 1;
                    bytes = rest;
                }
                self.walked = walked;
            }
            if bytes.is_empty() {
                return Ok(());
            }
            if let Some(record) = self.walk_torn(&mut bytes)? {
                visit(record);
            }
        }
    }

    /// Nothing more comes.
    ///
    /// # Errors
    /// The record that is missing or cut off.
    pub fn finish(&self) -> Result<(), RecordFlaw> {
        match self.walked == self.count {
            true => Ok(()),
            false => Err(self.flaw(RecordFault::Missing { count: self.count })),
        }
    }

    fn flaw(&self, fault: RecordFault) -> RecordFlaw {
        RecordFlaw {
            record: self.walked,
            fault,
        }
    }

    /// Goes on field by field: through a record that is cut off where the bytes end, and through one
    /// with a fault, to name it. Stops behind the record.
    #[cold]
    fn walk_torn(&mut self, bytes: &mut &[u8]) -> Result<Option<Walked>, RecordFlaw> {
        if self.walked == self.count {
            return Err(self.flaw(RecordFault::Uncounted { count: self.count }));
        }
        while !bytes.is_empty() {
            if self.passing > 0 {
                let passed = self.passing.min(bytes.len() as u64);
                self.passing -= passed;
                self.left -= passed;
                *bytes = &bytes[passed as usize..];
            } else if let Some(number) = self.read_number(bytes)? {
                self.take(number)?;
            }
            let is_over = self.field == Field::HeaderKeyLength && self.headers_left == 0;
            if is_over && self.passing == 0 {
                return self.end_record().map(Some);
            }
        }
        Ok(None)
    }

    /// The next byte of a number; the number, when that was its last.
    fn read_number(&mut self, bytes: &mut &[u8]) -> Result<Option<i64>, RecordFlaw> {
        let field = self.field;
        let Some((byte, rest)) = bytes.split_first() else {
            return Ok(None);
        };
        if field != Field::Length {
            let short = RecordFault::TooShort {
                field: field.name(),
            };
            self.left = self.left.checked_sub(1).ok_or(self.flaw(short))?;
        }
        *bytes = rest;
        if field == Field::Attributes {
            return Ok(Some(i64::from(*byte)));
        }
        self.bits |= u64::from(byte & 0x7f) << (7 * self.number_bytes);
        self.number_bytes += 1;
        let bytes_max = match field {
            Field::TimestampDelta => VARLONG_BYTES_MAX,
            _ => VARINT_BYTES_MAX,
        };
        if byte & 0x80 != 0 {
            let endless = RecordFault::Number {
                field: field.name(),
                bytes_max,
            };
            return match self.number_bytes < bytes_max {
                true => Ok(None),
                false => Err(self.flaw(endless)),
            };
        }
        let number = zigzag(self.bits);
        (self.bits, self.number_bytes) = (0, 0);
        Ok(Some(number))
    }

    /// Takes the number of the current field and sets the next field.
    fn take(&mut self, number: i64) -> Result<(), RecordFlaw> {
        let place = i64::from(self.walked);
        let (lowest, allowed) = match self.field {
            Field::Attributes | Field::TimestampDelta => (i64::MIN, ""),
            Field::Length | Field::HeaderCount | Field::HeaderKeyLength => (0, "0 or more"),
            Field::OffsetDelta if self.gaps > 0 => (
                place + self.skipped,
                "above the previous record's, and within the batch",
            ),
            Field::OffsetDelta => (place, "its place in the batch, from 0"),
            Field::KeyLength | Field::ValueLength | Field::HeaderValueLength => {
                (-1, "-1 (null) or more")
            }
        };
        let is_displaced = self.field == Field::OffsetDelta && number > place + self.gaps;
        if number < lowest || is_displaced {
            return Err(self.flaw(RecordFault::Value {
                field: self.field.name(),
                found: number,
                allowed,
            }));
        }
        self.field = match self.field {
            Field::Length => {
                self.left = number as u64;
                Field::Attributes
            }
            Field::Attributes => Field::TimestampDelta,
            Field::TimestampDelta => {
                self.timestamp = self.base_timestamp.saturating_add(number);
                Field::OffsetDelta
            }
            Field::OffsetDelta => {
                self.offset_delta = number as i32;
                self.skipped = number - place;
                Field::KeyLength
            }
            Field::KeyLength => {
                self.has_key = number >= 0;
                self.pass(number, Field::ValueLength)?
            }
            Field::ValueLength => self.pass(number, Field::HeaderCount)?,
            Field::HeaderCount => {
                self.headers_left = number;
                Field::HeaderKeyLength
            }
            Field::HeaderKeyLength => self.pass(number, Field::HeaderValueLength)?,
            Field::HeaderValueLength => {
                self.headers_left -= 1;
                self.pass(number, Field::HeaderKeyLength)?
            }
        };
        Ok(())
    }

    /// So many bytes of a key or value come in front of the next field; -1 is null.
    fn pass(&mut self, length: i64, next: Field) -> Result<Field, RecordFlaw> {
        self.passing = length.max(0) as u64;
        match self.passing <= self.left {
            true => Ok(next),
            false => Err(self.flaw(RecordFault::Value {
                field: self.field.name(),
                found: length,
                allowed: "at most what is left of the record",
            })),
        }
    }

    fn end_record(&mut self) -> Result<Walked, RecordFlaw> {
        if self.left > 0 {
            return Err(self.flaw(RecordFault::TooLong { left: self.left }));
        }
        let record = Walked {
            offset_delta: self.offset_delta,
            timestamp: self.timestamp,
            has_key: self.has_key,
        };
        self.field = Field::Length;
        self.walked += 1;
        Ok(record)
    }
}

/// The record at the front of `bytes`, if it is there as a whole and without fault: its timestamp
/// delta, whether it has a key, and the bytes behind it. This is the hot path: everything is inlined.
#[inline(always)]
fn whole_record(bytes: &[u8], offset_delta: i32) -> Option<(i64, bool, &[u8])> {
    let mut rest = bytes;
    let length = varint(&mut rest)?;
    let (record, rest) = rest.split_at_checked(length as usize)?;
    let mut record = record.get(1..)?;
    let timestamp_delta = number::<VARLONG_BYTES_MAX>(&mut record)?;
    if varint(&mut record)? != i64::from(offset_delta) {
        return None;
    }
    let has_key = pass_nullable(&mut record)?;
    pass_nullable(&mut record)?;
    if *record != [NO_HEADERS] {
        pass_headers(&mut record)?;
    }
    Some((timestamp_delta, has_key, rest))
}

/// Passes over the number of headers and the headers, which end the record.
fn pass_headers(record: &mut &[u8]) -> Option<()> {
    let headers = varint(record)?;
    if headers < 0 {
        return None;
    }
    for _ in 0..headers {
        let key_length = varint(record)?;
        *record = record.get(key_length as usize..)?;
        pass_nullable(record)?;
    }
    record.is_empty().then_some(())
}

/// Passes over a length and so many bytes; false for null. A negative length is too large as an unsigned
/// one.
#[inline(always)]
fn pass_nullable(bytes: &mut &[u8]) -> Option<bool> {
    let length = varint(bytes)?;
    if length != -1 {
        *bytes = bytes.get(length as usize..)?;
    }
    Some(length != -1)
}

#[inline(always)]
fn varint(bytes: &mut &[u8]) -> Option<i64> {
    number::<VARINT_BYTES_MAX>(bytes)
}

/// Nearly every number of a record has one or two bytes.
#[inline(always)]
fn number<const BYTES_MAX: u32>(bytes: &mut &[u8]) -> Option<i64> {
    match **bytes {
        [only, ref rest @ ..] if only < 0x80 => {
            *bytes = rest;
            Some(zigzag(u64::from(only)))
        }
        [first, last, ref rest @ ..] if last < 0x80 => {
            *bytes = rest;
            Some(zigzag(u64::from(first & 0x7f) | u64::from(last) << 7))
        }
        _ => long_number(bytes, BYTES_MAX),
    }
}

#[inline(never)]
fn long_number(bytes: &mut &[u8], bytes_max: u32) -> Option<i64> {
    let mut bits = 0;
    for at in 0..bytes_max {
        let byte = *bytes.get(at as usize)?;
        bits |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            *bytes = &bytes[at as usize + 1..];
            return Some(zigzag(bits));
        }
    }
    None
}

#[inline(always)]
fn zigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}
