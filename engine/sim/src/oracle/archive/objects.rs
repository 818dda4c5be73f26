//! The objects of one partition, each decoded once, and the records to which a span leads.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_base::Now;
use highwater_base::record_batch::{HEADER_BYTES, batches_in};
use highwater_tiering::format::{Extent, Name, unseal};
use highwater_tiering::head::Span;
use highwater_wire::records::RecordIterator;

/// The keys of each topic.
const KEYS: u64 = 5;

/// Identifies a record. Its value begins with this, and no two records have the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token {
    Plain(u64),
    /// Of a transaction that its producer tries to commit.
    Committing(u64),
    /// Of a transaction that its producer never commits.
    Aborting(u64),
    /// The end of a transaction, with the checksum of its batch.
    Marker(u32),
}

impl Token {
    fn bits(self) -> u64 {
        match self {
            Token::Plain(number) => number << 2,
            Token::Committing(number) => number << 2 | 1,
            Token::Aborting(number) => number << 2 | 2,
            Token::Marker(_) => unreachable!("no producer sends a marker"),
        }
    }

    pub fn key(self) -> [u8; 1] {
        [(self.bits() % KEYS) as u8]
    }

    pub fn value(self, repeats: usize) -> Vec<u8> {
        self.bits().to_be_bytes().repeat(repeats)
    }

    pub fn of_value(value: Option<&[u8]>) -> Token {
        let bits = u64::from_be_bytes(
            *value
                .and_then(<[u8]>::first_chunk)
                .expect("a value has a token"),
        );
        [Token::Plain, Token::Committing, Token::Aborting][bits as usize & 3](bits >> 2)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub token: Token,
    pub timestamp: i64,
}

/// By offset.
pub type Records = BTreeMap<i64, Record>;

#[derive(Clone, Debug)]
enum Object {
    Page(Vec<Extent>),
    Data { created_ms: i64, records: Records },
}

#[derive(Clone, Debug, Default)]
pub struct Objects(BTreeMap<Name, Object>);

impl Objects {
    pub fn add(&mut self, now: Now, name: Name, bytes: &[u8]) {
        let object = match unseal(bytes) {
            Ok(extents) => Object::Page(extents),
            Err(_) => Object::Data {
                created_ms: now.wall_ms,
                records: decode(bytes),
            },
        };
        self.0.insert(name, object);
    }

    pub fn remove(&mut self, name: Name) {
        self.0.remove(&name);
    }

    /// When an object with records was created. `None` for a page.
    pub fn created_ms(&self, name: Name) -> Option<i64> {
        match self.0.get(&name)? {
            Object::Page(_) => None,
            Object::Data { created_ms, .. } => Some(*created_ms),
        }
    }

    /// The records of a span at these offsets, or else the object that is missing.
    pub fn read(&self, span: &Span, offsets: Range<i64>) -> Result<Records, Name> {
        let mut found = Vec::new();
        self.collect(
            &span.extents,
            offsets.start.max(span.start)..offsets.end.min(span.end),
            &mut found,
        )?;
        Ok(Records::from_iter(found))
    }

    fn collect(
        &self,
        extents: &[Extent],
        offsets: Range<i64>,
        found: &mut Vec<(i64, Record)>,
    ) -> Result<(), Name> {
        for extent in extents {
            let within = offsets.start.max(extent.from)..offsets.end.min(extent.to);
            if within.is_empty() {
                continue;
            }
            match self.0.get(&extent.name).ok_or(extent.name)? {
                Object::Page(children) => self.collect(children, within, found)?,
                Object::Data { records, .. } => found.extend(
                    records
                        .range(within)
                        .map(|(offset, record)| (*offset, *record)),
                ),
            }
        }
        Ok(())
    }
}

fn decode(object: &[u8]) -> Records {
    let (rest, footer_len) = object
        .split_last_chunk()
        .expect("an object ends with a length");
    let footer = &rest[rest.len() - u32::from_le_bytes(*footer_len) as usize..];

    let mut records = Records::new();
    for chunk in unseal::<Vec<Extent>>(footer).expect("a valid footer") {
        let batches = &object[chunk.position as usize..][..chunk.batch_bytes as usize];
        for (header, place) in batches_in(batches) {
            for record in RecordIterator::new(&header, &batches[place][HEADER_BYTES..]) {
                let record = record.expect("a valid record");
                let token = match header.is_control() {
                    true => Token::Marker(header.crc),
                    false => Token::of_value(record.value),
                };
                records.insert(
                    record.offset,
                    Record {
                        token,
                        timestamp: record.timestamp,
                    },
                );
            }
        }
    }
    records
}
