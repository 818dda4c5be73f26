//! Reads the records inside batches, which may be compressed, a bounded amount in each turn.

use std::ops::Range;

use highwater_base::record_batch::batches_in;
use highwater_base::{BatchHeader, Offset};
use highwater_wire::compression::Codec;
use highwater_wire::record_stream::{RawRecord, RecordStream, Streamed};
use highwater_wire::records::RecordIterator;

use crate::core::reader::Batches;
use crate::parts::queues::letters::Letters;

const TURN_BYTES: usize = 256 << 10;

pub enum Goal {
    /// The offsets of up to `max` records of one compacted batch. `rest` is its part that is still unknown.
    Offsets {
        rest: Range<i64>,
        max: usize,
        found: Vec<i64>,
    },
    Letters(Box<Letters>),
}

impl Goal {
    fn wanted(&self) -> Option<i64> {
        match self {
            Goal::Offsets { rest, .. } => Some(rest.start),
            Goal::Letters(it) => it.open.front().map(|it| it.offset),
        }
    }

    /// Takes a record at or after the wanted one, and returns whether to go on.
    fn take(&mut self, header: &BatchHeader, record: RawRecord<'_>) -> bool {
        let offset = record.offset.0;
        match self {
            Goal::Offsets { rest, max, found } => {
                found.push(offset);
                rest.start = offset + 1;
                found.len() < *max
            }
            Goal::Letters(letters) => {
                if !letters.write_before(offset) {
                    return false;
                }
                if letters.open.front().is_none_or(|it| it.offset > offset) {
                    return true;
                }
                let mut bytes = Vec::new();
                if record.tail.len() < letters.bytes_max {
                    record.put_head(Offset(header.base_offset), &mut bytes);
                    bytes.extend_from_slice(record.tail);
                }
                letters.write(
                    RecordIterator::new(header, &bytes)
                        .flatten()
                        .next()
                        .map(|it| (it, bytes.len())),
                )
            }
        }
    }

    /// The batch that ends at `end` has no further record.
    fn pass(&mut self, end: i64) -> bool {
        match self {
            Goal::Offsets { rest, .. } => {
                rest.start = rest.end;
                false
            }
            Goal::Letters(letters) => letters.write_before(end),
        }
    }
}

/// A core runs one at a time.
pub struct Scan {
    pub queue: u64,
    pub goal: Goal,
    batches: Batches,
    at: usize,
    is_in_batch: bool,
    stream: RecordStream,
}

impl Scan {
    /// It begins with the batch at position `at`.
    pub fn new(queue: u64, batches: Batches, at: usize, goal: Goal) -> Box<Scan> {
        Box::new(Scan {
            queue,
            goal,
            batches,
            at,
            is_in_batch: false,
            stream: RecordStream::default(),
        })
    }

    /// Returns whether it has ended, or why the records cannot be read.
    pub fn step(&mut self) -> Result<bool, String> {
        let mut work = 0;
        while work < TURN_BYTES {
            let rest = &self.batches.bytes()[self.at..];
            let Some(((header, place), wanted)) = batches_in(rest).next().zip(self.goal.wanted())
            else {
                return Ok(true);
            };
            work += 64;
            if header.next_offset().0 <= wanted {
                self.at += place.end;
                self.is_in_batch = false;
                if matches!(self.goal, Goal::Offsets { .. }) {
                    return Ok(true);
                }
                continue;
            }
            if !std::mem::replace(&mut self.is_in_batch, true) {
                self.stream.begin(
                    &header,
                    Codec::from_attributes(header.attributes).ok_or("the codec is unknown")?,
                );
            }
            let goes_on = match self
                .stream
                .step(&header, &rest[place])
                .map_err(|it| it.to_string())?
            {
                Streamed::Unpacked(bytes) => {
                    work += bytes;
                    true
                }
                Streamed::Record(it) => it.offset.0 < wanted || self.goal.take(&header, it),
                Streamed::End => self.goal.pass(header.next_offset().0),
            };
            if !goes_on {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
