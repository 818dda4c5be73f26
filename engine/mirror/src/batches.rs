//! Turns fetched batches into those of a copy: committed records only, without producers, and stretched
//! over the gaps. The input is untrusted.

use std::ops::Range;

use highwater_base::gap::gap_marker;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::{
    ATTRIBUTE_CODEC_MASK, ATTRIBUTE_LOG_APPEND_TIME, BatchHeaderError,
};
use highwater_base::{BatchHeader, Epoch, Offset};
use highwater_client::Codec;
use highwater_client::consumer::aborted::Aborted;
use highwater_compaction::stretcher::{SPAN_MAX, Stretcher};
use highwater_wire::fetch::PartitionData;
use highwater_wire::record_stream::{RecordStream, StreamError, Streamed};

/// Each 2^31 offsets of a gap take a segment.
const GAP_MAX: i64 = 1 << 38;
const MAGIC_AT: usize = 16;

/// How far a partition is copied. The offsets between `written` and `read` have no committed record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub read: i64,
    pub written: i64,
    /// Of the last batch that was read.
    pub timestamp: i64,
    /// One of those offsets has a transaction marker in the source.
    pub skips_marker: bool,
}

impl Position {
    pub fn at(offset: i64) -> Position {
        Position {
            read: offset,
            written: offset,
            timestamp: -1,
            skips_marker: false,
        }
    }

    /// Covers the offsets up to `end` with markers.
    pub fn cover(&mut self, end: i64, batches: &mut Vec<Vec<u8>>) -> Result<(), String> {
        if end - self.written > GAP_MAX {
            return Err(format!(
                "the source has no record from offset {} to {end}; a mirror allows a gap of 2^38",
                self.written
            ));
        }
        while self.written < end {
            let from = self.written;
            self.written += SPAN_MAX.min(end - from);
            batches.push(gap_marker(from..self.written, self.timestamp));
        }
        self.read = self.read.max(end);
        self.skips_marker = false;
        Ok(())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Converted {
    pub batches: Vec<Vec<u8>>,
    /// The highest leader epoch that was read.
    pub epoch: Option<i32>,
    /// The source has removed records from this range.
    pub is_compacted: bool,
}

pub(crate) struct Converter {
    stream: RecordStream,
    stretcher: Stretcher,
    /// For one batch after decompression.
    bytes_max: usize,
    /// No further batch is begun once this many bytes are written.
    pub room: usize,
}

fn first_batch(bytes: &[u8]) -> Result<Option<(BatchHeader, &[u8])>, String> {
    if let Some(magic @ (0 | 1)) = bytes.get(MAGIC_AT) {
        return Err(format!(
            "it has message format {magic}, and a mirror needs format 2"
        ));
    }
    match BatchHeader::parse(bytes).and_then(|it| it.verify_crc(bytes).map(|()| it)) {
        Ok(header) => Ok(Some((header, &bytes[..header.total_bytes()]))),
        Err(BatchHeaderError::Truncated { .. }) => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

impl Converter {
    pub fn new(bytes_max: usize) -> Converter {
        let mut stretcher = Stretcher::default();
        stretcher.imports = true;
        Converter {
            stream: RecordStream::default(),
            stretcher,
            bytes_max,
            room: usize::MAX,
        }
    }

    /// Converts the records from the position up to `end`. It fails only if the first batch does, so that
    /// all before a bad batch is copied.
    pub fn convert(
        &mut self,
        row: &PartitionData<'_>,
        position: &mut Position,
        end: i64,
    ) -> Result<Converted, String> {
        let (mut rest, mut aborted, mut all, from) = (
            row.records.unwrap_or_default(),
            Aborted::of(row),
            Converted::default(),
            position.read,
        );
        while self.room > 0 && position.read < end {
            let (before, count) = (*position, all.batches.len());
            let taken = first_batch(rest).and_then(|found| {
                found
                    .map(|(header, batch)| {
                        let is_hidden = aborted.hides(&header) || header.is_control();
                        self.take((header, batch), is_hidden, (position, end), &mut all)
                            .map(|()| batch.len())
                    })
                    .transpose()
            });
            match taken {
                Ok(Some(bytes)) => rest = &rest[bytes..],
                Ok(None) => break,
                Err(why) => {
                    (*position, *self) = (
                        before,
                        Converter {
                            room: self.room,
                            ..Converter::new(self.bytes_max)
                        },
                    );
                    all.batches.truncate(count);
                    return (position.read > from).then_some(all).ok_or(why);
                }
            }
            self.room = self
                .room
                .saturating_sub(all.batches[count..].iter().map(Vec::len).sum());
        }
        Ok(all)
    }

    fn take(
        &mut self,
        (mut header, batch): (BatchHeader, &[u8]),
        is_hidden: bool,
        (position, end): (&mut Position, i64),
        all: &mut Converted,
    ) -> Result<(), String> {
        let offsets = position.read..header.next_offset().0.min(end);
        if offsets.is_empty() {
            return Ok(());
        }
        if i64::from(header.last_offset_delta) == SPAN_MAX {
            return Err("it spans 2^31 offsets".into());
        }
        let is_dense = header.record_count - 1 == header.last_offset_delta;
        all.is_compacted |= header.base_offset > offsets.start || !is_dense;
        if !is_hidden {
            let codec = Codec::from_attributes(header.attributes).ok_or("its codec is unknown")?;
            let is_whole = is_dense && offsets == (header.base_offset..header.next_offset().0);
            // Stretching a compressed batch would compress it again. Readers of the source have met a
            // marker in this gap, so those of the copy can get one too.
            let takes_marker = is_whole && codec != Codec::None && position.skips_marker;
            if takes_marker || offsets.end - position.written > SPAN_MAX {
                position.cover(
                    header.base_offset.clamp(offsets.start, offsets.end),
                    &mut all.batches,
                )?;
            }
            header.attributes &= ATTRIBUTE_CODEC_MASK | ATTRIBUTE_LOG_APPEND_TIME;
            self.stretcher.next = Offset(position.written);
            if is_whole && offsets.start == position.written {
                self.stretcher.copy(&header, batch, Epoch(0), &mut |_, it| {
                    all.batches
                        .push(if mutant("X03") { batch } else { it }.to_vec())
                });
            } else if !self
                .rewrite((&header, codec), batch, &offsets, &mut all.batches)
                .map_err(|it| it.to_string())?
            {
                return Err(format!(
                    "it decompresses to more than {} bytes, half of mirror_memory_mb",
                    self.bytes_max
                ));
            }
            position.written = self.stretcher.next.0;
        }
        position.skips_marker = is_hidden && (position.skips_marker || header.is_control());
        (position.read, position.timestamp) = (offsets.end, header.max_timestamp);
        all.epoch = all
            .epoch
            .max(Some(header.partition_leader_epoch).filter(|it| *it >= 0));
        Ok(())
    }

    /// False if the batch is too large.
    fn rewrite(
        &mut self,
        (header, codec): (&BatchHeader, Codec),
        batch: &[u8],
        offsets: &Range<i64>,
        batches: &mut Vec<Vec<u8>>,
    ) -> Result<bool, StreamError> {
        let (sink, mut unpacked) = (
            &mut |_: &BatchHeader, it: &[u8]| batches.push(it.to_vec()),
            0,
        );
        self.stream.begin(header, codec);
        while unpacked <= self.bytes_max {
            match self.stream.step(header, batch)? {
                Streamed::Record(it) if offsets.contains(&it.offset.0) => {
                    self.stretcher.put((header, codec), &it, Epoch(0), sink)?
                }
                Streamed::Record(_) => {}
                Streamed::Unpacked(bytes) => unpacked += bytes,
                Streamed::End => return self.stretcher.close(sink).map(|()| true),
            }
        }
        Ok(false)
    }
}
