//! Reads the records inside batches, which may be compressed, and compresses a large dead letter. Each turn
//! does a bounded amount.

use std::ops::Range;

use highwater_base::record_batch::{HEADER_BYTES, batches_in};
use highwater_base::{BatchHeader, Offset};
use highwater_wire::compression::Codec;
use highwater_wire::pack::Packer;
use highwater_wire::record_stream::{RawRecord, RecordStream, Streamed};
use highwater_wire::records::RecordIterator;

use crate::core::reader::Batches;
use crate::parts::queues::letters::{Letters, Missing, Original};

const TURN_BYTES: usize = 256 << 10;
/// Compression is slower than its reverse.
const PACKED_PER_TURN_BYTES: usize = 32 << 10;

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
                if !letters.write_before(offset, Missing::Removed) {
                    return false;
                }
                if letters.open.front().is_none_or(|it| it.offset > offset) {
                    return true;
                }
                write_letter(letters, header, record)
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
            Goal::Letters(letters) => letters.write_before(end, Missing::Removed),
        }
    }
}

/// Returns whether the batch of letters takes further ones.
fn write_letter(letters: &mut Letters, header: &BatchHeader, record: RawRecord<'_>) -> bool {
    let codec = Codec::from_attributes(header.attributes).unwrap_or(Codec::None);
    if !letters.may_fit(record.tail.len(), codec) {
        return letters.write(Err(Missing::TooLarge));
    }

    let mut bytes = Vec::new();
    record.put_head(Offset(header.base_offset), &mut bytes);
    bytes.extend_from_slice(record.tail);
    let parsed = RecordIterator::new(header, &bytes).flatten().next();
    let original = parsed.map(|record| Original {
        record,
        bytes: bytes.len(),
        codec,
    });
    letters.write(original.ok_or(Missing::Unreadable)) && letters.needs_codec.is_none()
}

/// A batch of letters that is being compressed.
struct Packing {
    packer: Packer,
    plain: Vec<u8>,
    taken: usize,
    output: Vec<u8>,
}

impl Packing {
    fn begin(letters: &Letters, codec: Codec) -> Option<Packing> {
        let (mut packer, mut output) = (Packer::default(), vec![0; HEADER_BYTES]);
        packer.begin(codec, None, &mut output).ok()?;
        let plain = letters.batch.finish();
        Some(Packing {
            packer,
            plain,
            taken: HEADER_BYTES,
            output,
        })
    }

    /// Returns whether the output is complete, or `None` if it would exceed `bytes_max`.
    fn step(&mut self, codec: Codec, bytes_max: usize) -> Option<bool> {
        let end = self.plain.len().min(self.taken + PACKED_PER_TURN_BYTES);
        self.packer
            .write(&self.plain[self.taken..end], &mut self.output)
            .ok()?;
        self.taken = end;

        let is_complete = end == self.plain.len();
        if is_complete {
            self.packer.finish(&mut self.output).ok()?;
            let header = BatchHeader {
                attributes: codec as i16,
                ..BatchHeader::parse(&self.plain).ok()?
            };
            header.seal(&mut self.output);
        }
        (self.output.len() <= bytes_max).then_some(is_complete)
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
    packing: Option<Packing>,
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
            packing: None,
        })
    }

    /// Returns whether it has ended, or why the records cannot be read.
    pub fn step(&mut self) -> Result<bool, String> {
        if self.packing.is_none() && !self.read()? {
            return Ok(false);
        }
        let Goal::Letters(letters) = &mut self.goal else {
            return Ok(true);
        };
        let Some(codec) = letters.needs_codec else {
            return Ok(true);
        };

        self.packing = self
            .packing
            .take()
            .or_else(|| Packing::begin(letters, codec));
        let step = |packing: &mut Packing| packing.step(codec, letters.bytes_max(codec));
        match self.packing.as_mut().and_then(step) {
            Some(false) => return Ok(false),
            Some(true) => letters.packed = self.packing.take().map(|it| it.output),
            None => letters.drop_record(),
        }
        Ok(true)
    }

    fn read(&mut self) -> Result<bool, String> {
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
