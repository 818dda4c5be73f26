//! Cuts one piece of whole batches from a buffer or a file, within a reader's budget.

use highwater_base::batch_verifier::ExpectedBatches;
use highwater_base::{BufferSlice, Offset};

use super::{Cursor, Piece, ReadPiece};
use crate::segment::Segment;
use crate::stretch::Boundary;
use crate::tail::TailBuffer;

/// Position of the index entry, or else of the buffer's first batch.
fn nearest(segment: &Segment, tail: &TailBuffer, entry: Option<usize>) -> u64 {
    let indexed = entry.map_or(0, |at| u64::from(segment.index.entries()[at].position));
    indexed.max(tail.first_position)
}

/// Where the batch that holds `offset`, which is in this buffer, begins in the file.
pub(super) fn position_in(tail: &TailBuffer, segment: &Segment, offset: Offset) -> u64 {
    let entry = segment.index.floor_offset(segment.base_offset, offset);
    let mut start = nearest(segment, tail, entry);
    let mut header = tail.header_at(start);
    while header.next_offset() <= offset {
        start += header.total_bytes() as u64;
        header = tail.header_at(start);
    }
    start
}

pub(super) fn memory_piece(
    segment: &Segment,
    tail: &TailBuffer,
    cursor: &Cursor,
    start: u64,
    bound: Boundary,
) -> Option<Piece> {
    let bound = bound.min((tail.end_position(), tail.end_offset));
    let end = if bound.0 <= start + cursor.budget {
        bound
    } else {
        let target = start + cursor.budget;
        let entry = segment.index.floor_position(target);
        let mut at = nearest(segment, tail, entry).max(start);
        let mut next_offset = None;
        while at < bound.0 {
            let header = tail.header_at(at);
            let first = cursor.must_progress && at == start;
            if at + header.total_bytes() as u64 > target && !first {
                next_offset = Some(Offset(header.base_offset));
                break;
            }
            at += header.total_bytes() as u64;
        }
        (at, next_offset.unwrap_or(bound.1))
    };
    if end.0 <= start {
        return None;
    }
    let len = end.0 - start;
    let from = (start - tail.file_start) as usize;
    let slice = BufferSlice::new(std::rc::Rc::clone(&tail.buffer), from, len as usize);
    Some((ReadPiece::Memory(slice), len, end))
}

pub(super) fn file_piece(
    segment: &Segment,
    cursor: &Cursor,
    start: u64,
    bound: Boundary,
) -> Option<Piece> {
    let entries = segment.index.entries();
    let boundary = |at: usize| segment.boundary(at);
    let target = start + cursor.budget;
    let end = if bound.0 <= target {
        bound
    } else {
        let fitting = segment.index.floor_position(target).map(boundary);
        match fitting.filter(|end| end.0 > start && end.1 > cursor.offset) {
            Some(end) => end.min(bound),
            None if cursor.must_progress => {
                let after = segment
                    .index
                    .floor_offset(segment.base_offset, cursor.offset);
                let next = after.map_or(0, |at| at + 1);
                match next < entries.len() {
                    true => boundary(next).min(bound),
                    false => bound,
                }
            }
            None => return None,
        }
    };
    let len = end.0.checked_sub(start).filter(|len| *len > 0)?;
    let piece = ReadPiece::File {
        file: segment.file.file,
        offset: start,
        len: len as usize,
        readable_end: bound.0,
        expected: ExpectedBatches {
            holds: cursor.offset,
            next_offset: end.1,
            epoch: segment.epoch,
        },
    };
    Some((piece, len, end))
}
