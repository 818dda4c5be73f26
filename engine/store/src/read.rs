//! Reading: pieces of whole batches, from memory where the tail still holds them, else as ranges of a
//! segment file. Consumers read up to the committed end, replicas up to the end of the log.
//!
//! The first piece begins with the batch that holds the offset asked for: clients tell by the
//! first batch where they are, and not all of them skip earlier ones. In memory the headers are
//! walked from the nearest index entry. In a file the position must be known; when it is not,
//! `locate` finds it and the read is tried again. A memory piece ends at any batch, a file piece at
//! an index entry. No piece crosses a hole or the end of what may be read, and no file piece the settled
//! end.
//!
//! The store checks the bytes of a file before it gives them out (`check`), whoever wrote them: the read is
//! told to wait, and is then given the checked bytes from the cache. If the cache cannot keep or lend them,
//! they go out as a file piece. Such a piece says which batches it must hold ([`ExpectedBatches`]): the
//! sender verifies them for a consumer, and a follower verifies them itself.

mod pieces;
mod stable;

use std::ops::Range;

use highwater_base::batch_verifier::ExpectedBatches;
use highwater_base::disk::{DiskError, FileId};
use highwater_base::mutants::mutant;
use highwater_base::{BufferSlice, Offset};

use self::pieces::{file_piece, memory_piece, position_in};
use crate::chunks::ChunkKey;
use crate::log::{Log, LogEnd, LogId};
use crate::segment::{HEADER_BLOCK_BYTES, Segment};
use crate::store::Store;
use crate::stretch::Boundary;

/// A run of whole batches.
#[derive(Clone, Debug)]
pub enum ReadPiece {
    Memory(BufferSlice),
    File {
        file: FileId,
        offset: u64,
        len: usize,
        /// Up to where the file holds readable batches, which a reader that goes on will want
        /// next: the bound of reading ahead.
        readable_end: u64,
        expected: ExpectedBatches,
    },
}

/// Who reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// What is committed.
    Consumer,
    /// Everything, for another replica.
    Replica,
}

/// What a read covered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadOutcome {
    pub bytes: usize,
    /// First offset after what was returned; the offset asked for when that is nothing.
    pub next_offset: Offset,
    pub high_watermark: Offset,
    pub log_start: Offset,
}

/// Why there is nothing to read at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("the offset lies outside {log_start} to {high_watermark}")]
    OutOfRange {
        log_start: Offset,
        high_watermark: Offset,
    },
    /// The batches from `from` up to `to` are lost or corrupt.
    #[error("the log is corrupt from offset {from} to {to}")]
    Hole { from: Offset, to: Offset },
    /// Where the offset lies in its segment is being looked up: read again on
    /// [`crate::StoreEvent::Located`].
    #[error("the position of the offset is being looked up")]
    Locating,
    /// That look-up failed.
    #[error("the position of offset {offset} could not be found: {error}")]
    Unreadable { offset: Offset, error: DiskError },
}

/// A piece, its bytes and the boundary it ends at.
type Piece = (ReadPiece, u64, Boundary);

/// Why a file piece cannot begin.
enum Missing {
    /// Nobody has looked where it is.
    NotLooked,
    /// Nobody has checked what is there.
    Unchecked,
    /// It is in the journal, and not in the file yet.
    Unsettled,
    Failed(DiskError),
}

/// Where the read stands.
struct Cursor {
    offset: Offset,
    /// Where the last piece ended, in the segment that it was of.
    position: Option<u64>,
    /// Bytes that may still be returned.
    budget: u64,
    /// The next piece must make progress, even beyond the budget.
    must_progress: bool,
    /// An earlier end than the reader's own.
    end: Option<LogEnd>,
}

impl Cursor {
    fn new(offset: Offset, max_bytes: usize, at_least_one: bool) -> Cursor {
        Cursor {
            offset,
            position: None,
            budget: max_bytes as u64,
            must_progress: at_least_one,
            end: None,
        }
    }

    /// Position of the batch at `offset` in `segment`, the one that has it, where it is known. The end
    /// of the segment before says nothing.
    fn position_in(&self, segment: &Segment) -> Option<u64> {
        match self.offset == segment.base_offset {
            true => Some(HEADER_BLOCK_BYTES),
            false => self.position,
        }
    }
}

impl Store {
    /// Appends pieces that cover whole batches, from the one that holds `offset`, below the
    /// high-water mark, of at most `max_bytes`, but at least one batch when `at_least_one`. Reading
    /// at the high-water mark gives zero bytes.
    ///
    /// # Errors
    /// [`ReadError`]; no piece was added then.
    pub fn read(
        &mut self,
        log: LogId,
        offset: Offset,
        max_bytes: usize,
        at_least_one: bool,
        pieces: &mut Vec<ReadPiece>,
    ) -> Result<ReadOutcome, ReadError> {
        let cursor = Cursor::new(offset, max_bytes, at_least_one);
        self.read_committed(log, cursor, true, pieces)
    }

    /// As [`Store::read`], up to the end of the log, for a replica that does not have it yet. What is not
    /// on this disk comes from memory. Replicas may borrow memory when consumers may not any more.
    ///
    /// # Errors
    /// [`ReadError`]; no piece was added then.
    pub fn read_for_replication(
        &mut self,
        log: LogId,
        offset: Offset,
        max_bytes: usize,
        pieces: &mut Vec<ReadPiece>,
    ) -> Result<ReadOutcome, ReadError> {
        let cursor = Cursor::new(offset, max_bytes, true);
        self.read_from(log, cursor, (Reader::Replica, true), pieces)
    }

    /// What another replica lacks, from the batch that holds `offset` on: from memory, or as a check has
    /// found it just now. Its own file may be damaged at the same place.
    ///
    /// # Errors
    /// [`ReadError`]; no piece was added then.
    pub fn read_for_repair(
        &mut self,
        log: LogId,
        offset: Offset,
        max_bytes: usize,
        pieces: &mut Vec<ReadPiece>,
    ) -> Result<(), ReadError> {
        let state = &self.logs[log];
        let end = state.ends.committed().offset;
        state.check_readable(offset, state.first_offset(), end)?;
        if offset == end {
            return Ok(());
        }
        let is_in_memory = state.tail.find(offset).is_some();
        if !is_in_memory && self.chunk_with(log, offset).is_none() {
            self.check(log, offset);
            return Err(ReadError::Locating);
        }
        let first = pieces.len();
        self.read_for_replication(log, offset, max_bytes, pieces)?;
        pieces.truncate(first + 1);
        Ok(())
    }

    /// As [`Store::read`], when readers have borrowed all the memory that they may: file ranges only.
    ///
    /// # Errors
    /// [`ReadError`]; no piece was added then.
    pub fn read_files(
        &mut self,
        log: LogId,
        offset: Offset,
        max_bytes: usize,
        at_least_one: bool,
        pieces: &mut Vec<ReadPiece>,
    ) -> Result<ReadOutcome, ReadError> {
        let cursor = Cursor::new(offset, max_bytes, at_least_one);
        self.read_committed(log, cursor, false, pieces)
    }

    /// Below the base a consumer reads the generation.
    fn read_committed(
        &mut self,
        log: LogId,
        cursor: Cursor,
        memory: bool,
        pieces: &mut Vec<ReadPiece>,
    ) -> Result<ReadOutcome, ReadError> {
        let part = self.part_at(log, cursor.offset);
        let mut outcome = self.read_from(part, cursor, (Reader::Consumer, memory), pieces);
        if let Ok(outcome) = &mut outcome
            && self.logs[log].compacted.is_some()
        {
            (outcome.log_start, outcome.high_watermark) =
                (self.log_start(log), self.committed_end(log));
        }
        outcome
    }

    fn read_from(
        &mut self,
        log: LogId,
        mut cursor: Cursor,
        (reader, memory): (Reader, bool),
        pieces: &mut Vec<ReadPiece>,
    ) -> Result<ReadOutcome, ReadError> {
        let state = &self.logs[log];
        let (offset, upto) = (
            cursor.offset,
            cursor.end.unwrap_or_else(|| state.end_for(reader)),
        );
        state.check_readable(offset, state.start_for(reader), upto.offset)?;
        let end = state.hole_or_end(offset, upto.offset);
        let mut bytes = 0;
        while cursor.offset < end && (cursor.budget > 0 || cursor.must_progress) {
            let from_memory = memory && self.lend(log, cursor.offset, reader);
            let piece = if !from_memory && let Some((key, _)) = self.chunk_with(log, cursor.offset)
            {
                Ok(self.checked_piece((log, key), &cursor, upto, memory))
            } else {
                self.logs[log].next_piece(&cursor, upto, from_memory)
            };
            let piece = match piece {
                Ok(piece) => piece,
                Err(missing) if bytes > 0 => {
                    // The next read begins here; by then it is known what is there.
                    if let Missing::Unchecked = missing {
                        self.check(log, cursor.offset);
                    }
                    None
                }
                Err(missing) => return Err(self.look_for(log, offset, &missing)),
            };
            let Some((piece, len, next)) = piece else {
                break;
            };
            assert!(next.1 > cursor.offset, "a piece makes progress");
            bytes += len;
            cursor.budget = cursor.budget.saturating_sub(len);
            cursor.must_progress = false;
            cursor.offset = next.1;
            cursor.position = Some(next.0);
            pieces.push(piece);
        }
        let state = &mut self.logs[log];
        state.tail.was_used = true;
        if let Some(position) = cursor.position {
            state.note_end(offset, cursor.offset, position);
        }
        Ok(ReadOutcome {
            bytes: bytes as usize,
            next_offset: cursor.offset,
            high_watermark: state.ends.committed().offset,
            log_start: state.ends.start(),
        })
    }

    /// A piece of the chunk that holds the cursor.
    fn checked_piece(
        &mut self,
        (log, key): (LogId, ChunkKey),
        cursor: &Cursor,
        end: LogEnd,
        memory: bool,
    ) -> Option<Piece> {
        let borrowed = memory && self.lend_chunk(key);
        let chunk = self.buffers.chunks.find(key.0, cursor.offset)?;
        let (chunk_end, positions) = (chunk.end_offset, chunk.first_position..chunk.end_position());

        let state = &self.logs[log];
        let segment = state.segment_with(cursor.offset);
        let bound = state.segment_bound(segment, cursor.offset, end);
        let known = cursor
            .position_in(segment)
            .filter(|position| *position >= chunk.first_position);
        let start = known.unwrap_or_else(|| position_in(chunk, segment, cursor.offset));
        let piece = if borrowed {
            memory_piece(segment, chunk, cursor, start, bound)
        } else {
            // Too much memory is borrowed: the file had the same a moment ago.
            let bound = bound.min((chunk.end_position(), chunk.end_offset));
            file_piece(segment, cursor, start, bound)
        };

        if piece
            .as_ref()
            .is_some_and(|(_, _, next)| next.1 >= chunk_end)
        {
            self.note_chunk_read(log, key, positions);
        }
        let chunks = self.buffers.chunks.take_read_ahead(key);
        self.check_ahead(log, chunk_end, chunks);
        piece
    }

    /// A reader has reached the end of a chunk.
    fn note_chunk_read(&mut self, log: LogId, key: ChunkKey, positions: Range<u64>) {
        self.buffers.chunks.note_read(key);

        // Once the read cache has evicted it, the next reader brings it back. A chunk that is evicted
        // unread stays checked and goes out from its file, or a fetch that is wider than the cache would
        // load it again in every round.
        if self.config.read_cache_bytes > 0 {
            let segments = &mut self.logs[log].segments;
            let base = segments
                .holding(key.1)
                .expect("it was just read")
                .base_offset;
            segments
                .at_base(base)
                .expect("it was just found")
                .unchecked
                .add(positions);
        }
    }

    /// Has what is missing looked up, unless that failed just now.
    fn look_for(&mut self, log: LogId, offset: Offset, missing: &Missing) -> ReadError {
        match *missing {
            Missing::NotLooked => {
                self.locate(log, offset);
                ReadError::Locating
            }
            Missing::Unchecked => {
                self.check(log, offset);
                ReadError::Locating
            }
            Missing::Unsettled => {
                self.settle_soon(log);
                self.lookups.readers.push(log);
                ReadError::Locating
            }
            Missing::Failed(error) => {
                self.logs[log].forget_position(offset);
                ReadError::Unreadable { offset, error }
            }
        }
    }
}

impl Log {
    /// Where the log ends for a reader.
    fn end_for(&self, reader: Reader) -> LogEnd {
        match reader {
            Reader::Consumer => self.ends.committed(),
            Reader::Replica => self.memory_end(),
        }
    }

    /// Replicas also get what was deleted of a batch or a segment, and is there for the sake of the rest.
    fn start_for(&self, reader: Reader) -> Offset {
        match reader {
            Reader::Consumer => self.ends.start(),
            Reader::Replica => self.first_offset(),
        }
    }

    /// Offset of the first batch that is there, after any corruption in deleted records.
    pub(crate) fn first_offset(&self) -> Offset {
        let (first, start) = (self.segments.first(), self.ends.start());
        let first = first.map_or(start, |first| first.base_offset);
        first.max(self.holes.forgotten_upto()).min(start)
    }

    /// Whether there is something at `offset` to be read by somebody for whom the log goes from `log_start`
    /// to `end`.
    pub(crate) fn check_readable(
        &self,
        offset: Offset,
        log_start: Offset,
        end: Offset,
    ) -> Result<(), ReadError> {
        if offset < log_start || offset > end {
            return Err(ReadError::OutOfRange {
                log_start,
                high_watermark: end,
            });
        }
        match self.holes.at(offset) {
            Some(hole) => Err(ReadError::Hole {
                from: Offset(hole.from),
                to: Offset(hole.to),
            }),
            None => Ok(()),
        }
    }

    /// Where a read that starts at `offset` must stop: at the next hole, or at `end`.
    fn hole_or_end(&self, offset: Offset, end: Offset) -> Offset {
        let hole = self.holes.next_from(offset);
        hole.map_or(end, |hole| end.min(Offset(hole.from)))
    }

    /// The end of what may be read of a segment in a log that ends at `end`: there, or in front of the next
    /// hole.
    pub(crate) fn segment_bound(&self, segment: &Segment, offset: Offset, end: LogEnd) -> Boundary {
        let bound = end_in(segment, end);
        let hole = self.holes.next_from(offset);
        let Some(hole) = hole.filter(|hole| hole.from < bound.1.0) else {
            return bound;
        };
        // The position in front of a hole is that of the batch end recovery recorded there.
        let at = segment.hole_positions.iter().find(|at| at.1.0 == hole.from);
        at.copied().unwrap_or(bound)
    }

    /// The segment that holds a readable offset.
    fn segment_with(&self, offset: Offset) -> &Segment {
        let segment = self.segments.holding(offset);
        segment.expect("what can be read is in a segment")
    }

    /// What its file has of a segment in front of `bound`.
    fn on_disk(&self, segment: &Segment, bound: Boundary) -> Boundary {
        let settled = self.ends.settled();
        match settled.offset < bound.1 {
            true => end_in(segment, settled),
            false => bound,
        }
    }

    /// The next piece in front of `end`, if there is one.
    fn next_piece(
        &self,
        cursor: &Cursor,
        end: LogEnd,
        from_memory: bool,
    ) -> Result<Option<Piece>, Missing> {
        let segment = self.segment_with(cursor.offset);
        let bound = self.segment_bound(segment, cursor.offset, end);
        if cursor.offset >= bound.1 {
            return Ok(None);
        }
        let position = cursor.position_in(segment);
        if let Some(tail) = self.tail.find(cursor.offset) {
            let start = position.unwrap_or_else(|| position_in(tail, segment, cursor.offset));
            if from_memory {
                return Ok(memory_piece(segment, tail, cursor, start, bound));
            }
            if (self.ends.settled().offset..self.ends.durable().offset).contains(&cursor.offset) {
                return Err(Missing::Unsettled);
            }
            // Too much memory is borrowed: the file has it as well, as far as it is written.
            let bound = self.on_disk(segment, bound);
            if !self.config.verify_on_fetch || cursor.offset >= bound.1 {
                return Ok(file_piece(segment, cursor, start, bound));
            }
        }
        let bound = self.on_disk(segment, bound);
        let failure = self.positions.failure(segment.base_offset, cursor.offset);
        if let Some(error) = failure {
            return Err(Missing::Failed(error));
        }
        if self.is_unchecked(segment, cursor.offset) {
            return Err(Missing::Unchecked);
        }
        let start = match position {
            Some(position) => position,
            None => match self.known_position(segment, cursor.offset) {
                Some(Ok(position)) => position,
                Some(Err(error)) => return Err(Missing::Failed(error)),
                None => return Err(Missing::NotLooked),
            },
        };
        let bound = self.checked_bound(segment, start, bound);
        let cached = self.tail.first_from(segment.base_offset, cursor.offset);
        let bound = cached.map_or(bound, |tail| {
            bound.min((tail.first_position, tail.first_offset))
        });
        Ok(file_piece(segment, cursor, start, bound))
    }

    /// The last boundary that the index knows in front of what is still to be checked.
    fn checked_bound(&self, segment: &Segment, start: u64, bound: Boundary) -> Boundary {
        let unchecked = segment.unchecked.first_from(start);
        if unchecked >= bound.0 || mutant("S88") {
            return bound;
        }
        let entry = segment.index.floor_position(unchecked);
        entry.map_or(bound, |at| segment.boundary(at).min(bound))
    }
}

/// Where a segment ends in a log that ends at `end`.
fn end_in(segment: &Segment, end: LogEnd) -> Boundary {
    match segment.base_offset == end.segment_base {
        true => (end.position, end.offset),
        // `end` is in a segment before, and nothing of this one is in front of it.
        false if segment.base_offset >= end.offset => (HEADER_BLOCK_BYTES, segment.base_offset),
        false => (segment.end_position, segment.next_offset),
    }
}
