//! Holes are closed in place, with batches that another replica has.
//!
//! ```text
//! missing ──the host asks another replica──▶ repair ──▶ Repaired, until nothing is missing
//! ```
//! Replicas are equal byte by byte, so what is missing between two batches of a file has exactly the bytes
//! that another replica has of it. What arrives is held against everything that is known of it here before
//! anything is written (`batches`), and is checked once more from the disk before it is sent (`unchecked`).
//!
//! A crash in the middle does no harm: each byte on the disk stays as it was or becomes the right one, and
//! the next start finds what is still missing. Nothing is ever written to a file that is another segment.
//!
//! One repair at a time, of some hundred KiB or one batch: that is all the memory and disk it takes.

mod backward;
mod batches;
mod files;
mod gap;
mod place;

use std::rc::Rc;

use highwater_base::disk::{DiskError, DiskOperation, FileId, WriteClass};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::transaction::Marker;
use highwater_base::{AlignedBuffer, BatchHeader, Now, Offset, Timestamp};

use crate::log::{Hole, LogId, Quorum};
use crate::segment::{HEADER_BLOCK_BYTES, block_ceil, block_floor};
use crate::shutdown::Shutdown;
use crate::store::{Store, StoreEvent};
use crate::stretch::Boundary;
use crate::tokens::TokenKind;
pub use gap::{GapError, Loss};
use place::{Place, Upto};

/// What is said of bytes that were read and are not what must be there.
const EIO: i32 = 5;

/// Why batches were not taken; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RepairError {
    #[error("the log or its disk is busy, try again")]
    Busy,
    #[error("the range is no longer missing")]
    Outdated,
    #[error("the batches do not match the missing range: {0}")]
    Refused(&'static str),
}

/// What is being done.
#[derive(Debug)]
enum Phase {
    /// What lies in front of the place is read.
    Before(Rc<AlignedBuffer>),
    /// The block in which the batches end is read.
    Behind(Rc<AlignedBuffer>),
    Writing,
    /// Their segment is whole again, and what lies behind its end goes.
    Cutting,
    /// A segment is made for them.
    Creating {
        file: FileId,
        size_bytes: u64,
    },
    /// Another file has its name, and gets another one or goes.
    MovingAside {
        file: FileId,
        size_bytes: u64,
        /// Names that were tried for it.
        taken: u32,
    },
}

/// Whether a repair goes on with another request.
enum Step {
    GoesOn,
    Done,
}

/// Batches on their way to where they are missing.
#[derive(Debug)]
pub(crate) struct Repair {
    log: LogId,
    place: Place,
    headers: Vec<BatchHeader>,
    /// For each of them.
    markers: Vec<Option<Marker>>,
    bytes: Vec<u8>,
    /// The largest timestamp of its segment in front of them.
    max_timestamp: Timestamp,
    /// What is written: whole blocks.
    blocks: Rc<AlignedBuffer>,
    phase: Phase,
}

impl Repair {
    /// Where the batches end.
    fn end(&self) -> Boundary {
        let last = self.headers.last().expect("there is one at least");
        let position = self.place.at.0 + self.bytes.len() as u64;
        (position, last.next_offset())
    }

    /// Whether they are the first ones of a segment: its header block is written with them.
    fn is_first(&self) -> bool {
        self.place.at.0 == HEADER_BLOCK_BYTES
    }

    /// Where the blocks with them begin in the file.
    fn start(&self) -> u64 {
        match self.is_first() {
            true => 0,
            false => block_floor(self.place.at.0),
        }
    }

    /// Puts them behind what is in front of them in their first block.
    fn fill_blocks(&mut self, front: &[u8]) {
        let len = block_ceil(self.end().0) - self.start();
        self.blocks = Rc::new(AlignedBuffer::with_capacity(len as usize));
        self.blocks.append(front);
        self.blocks.append(&self.bytes);
    }
}

impl Store {
    /// The first range at `from` or behind it that is missing of a log and can be had from others, because
    /// it is committed. It begins with a whole batch, or is one offset of the last missing batch.
    #[must_use]
    pub fn missing(&self, log: LogId, from: Offset) -> Option<Hole> {
        let state = &self.logs[log];
        let holes = state.holes.as_slice().iter();
        // A batch of which some records are deleted begins in front of its hole.
        let place = holes
            .filter(|hole| hole.from >= from.0)
            .map(|hole| state.place_of(hole))
            .find(|place| place.at.1 >= from)?;
        let to = place.to.min(state.ends.committed().offset).0;
        let from = state.wanted_offset(&place).0;
        (from < to).then_some(Hole { from, to })
    }

    /// Puts batches that another replica has committed where they are missing, from the front of what
    /// [`Store::missing`] said on: as many as are right. [`StoreEvent::Repaired`] follows when they are
    /// durable, [`StoreEvent::NotRepaired`] when that came to nothing.
    ///
    /// # Errors
    /// [`RepairError`]; nothing changed then.
    pub fn repair(&mut self, log: LogId, from: Offset, bytes: &[u8]) -> Result<(), RepairError> {
        self.check_idle(log)?;
        let state = &self.logs[log];
        let holes = state.holes.as_slice().iter();
        let mut places = holes.map(|hole| state.place_of(hole));
        let place = places.find(|place| state.wanted_offset(place) == from);
        let place = place.ok_or(RepairError::Outdated)?;
        self.check_at_rest(log, &place)?;

        let state = &self.logs[log];
        let place = state.place_from_end(place, bytes)?;
        self.begin_repair(log, state.with_deleted_records(place, bytes), bytes)
    }

    fn check_idle(&self, log: LogId) -> Result<(), RepairError> {
        // A file of the same name may be on its way out.
        let is_serving = self.shutdown == Shutdown::Serving && self.outbox.background_is_idle();
        let is_idle = is_serving && self.repair.is_none() && self.logs[log].truncation.is_none();
        is_idle.ok_or(RepairError::Busy)
    }

    fn check_at_rest(&mut self, log: LogId, place: &Place) -> Result<(), RepairError> {
        let is_at_rest = self.leaves_journal(log) && self.logs[log].is_at_rest(place);
        is_at_rest.ok_or(RepairError::Busy)
    }

    fn begin_repair(&mut self, log: LogId, place: Place, bytes: &[u8]) -> Result<(), RepairError> {
        let state = &self.logs[log];
        let (headers, len) = state.take_missing(&place, bytes, self.is_unverified(log))?;
        let place = state.place_for(place, &headers, len);
        let before = place.before();
        let buffer = AlignedBuffer::with_capacity((before.end - before.start) as usize);
        let markers = headers.iter().scan(bytes, |rest, header| {
            Some(Marker::parse(
                header,
                rest.split_off(..header.total_bytes())?,
            ))
        });
        let mut repair = Repair {
            markers: markers.collect(),
            log,
            place,
            headers,
            bytes: bytes[..len].to_vec(),
            max_timestamp: -1,
            blocks: Rc::new(AlignedBuffer::with_capacity(BLOCK_BYTES)),
            phase: Phase::Before(Rc::new(buffer)),
        };
        match (place.file, &repair.phase) {
            (Some(file), Phase::Before(buffer)) => {
                self.read_around(log, file, before.start, Rc::clone(buffer));
            }
            _ => {
                let step = self.create_missing(&mut repair);
                assert!(matches!(step, Ok(Step::GoesOn)), "it waits for the file");
            }
        }
        self.repair = Some(Box::new(repair));
        Ok(())
    }

    /// No replica has some of what a log lacks: it takes no more records, until its start is moved behind
    /// that. Or one may have it after all. Whether that is news.
    pub fn set_lost(&mut self, log: LogId, is_lost: bool) -> bool {
        self.logs[log].holes.set_lost(is_lost)
    }

    /// Whether a log has other replicas, from which its holes can be repaired.
    #[must_use]
    pub fn has_several_replicas(&self, log: LogId) -> bool {
        self.logs[log].ends.quorum() == Quorum::OfSeveral
    }

    /// Whether other replicas may still have what a log lacks.
    #[must_use]
    pub fn awaits_repair(&self, log: LogId) -> bool {
        let state = &self.logs[log];
        state.holes.may_be_had(state.ends.quorum()) && !self.is_generation_lost(log)
    }

    fn read_around(&mut self, log: LogId, file: FileId, offset: u64, buffer: Rc<AlignedBuffer>) {
        let read = DiskOperation::Read {
            file,
            offset,
            len: buffer.capacity(),
            buffer,
            aside: true,
        };
        self.request(TokenKind::RepairRead, log, read);
    }

    /// A disk request of the repair has ended.
    pub(crate) fn repair_step_done(
        &mut self,
        now: Now,
        log: LogId,
        result: Result<usize, DiskError>,
    ) {
        let repair = self.repair.take();
        let mut repair = repair.expect("a repair waits for its requests");
        if !self.operation_done(log) {
            // The log is gone.
            return;
        }
        let segment = self.logs[log].segments.at_base(repair.place.segment_base);
        let is_there = segment.map(|it| it.file.file) == repair.place.file;
        let step = match (&repair.phase, result) {
            // Retention has taken the segment meanwhile.
            (Phase::Before(_) | Phase::Behind(_), _) if !is_there => Err(DiskError::NotFound),
            (Phase::Before(buffer), _) => {
                let buffer = Rc::clone(buffer);
                self.go_on_behind(&mut repair, &buffer, result)
            }
            (Phase::Behind(block), _) => {
                let block = Rc::clone(block);
                self.go_on_in_front(&mut repair, &block, result)
            }
            (Phase::Writing, Ok(_)) => self.take_back_in(now, &mut repair),
            (Phase::Cutting, _) => {
                self.save_repaired_index(log, repair.place.segment_base);
                Ok(Step::Done)
            }
            (&Phase::Creating { file, size_bytes }, Ok(_)) => {
                self.insert_segment(&repair, file, size_bytes);
                self.take_back_in(now, &mut repair)
            }
            (&Phase::Creating { file, size_bytes }, Err(DiskError::Exists)) => {
                self.move_aside_for(&mut repair, file, size_bytes, 0)
            }
            (
                &Phase::MovingAside {
                    file,
                    size_bytes,
                    taken,
                },
                Err(DiskError::Exists),
            ) => self.move_aside_for(&mut repair, file, size_bytes, taken + 1),
            (
                &Phase::MovingAside {
                    file, size_bytes, ..
                },
                Ok(_),
            ) => self.create_file(&mut repair, file, size_bytes),
            (&Phase::Creating { file, .. } | &Phase::MovingAside { file, .. }, Err(error)) => {
                self.files.detach(file, &mut self.outbox);
                Err(error)
            }
            (Phase::Writing, Err(error)) => Err(error),
        };
        match step {
            Ok(Step::GoesOn) => self.repair = Some(repair),
            Ok(Step::Done) => self.report_repaired(&repair),
            Err(error) => {
                let event = StoreEvent::NotRepaired { log, error };
                self.outbox.event(event);
            }
        }
    }

    /// What lies in front of the place was read: a header block, or the batches from the last one on that
    /// the index knows.
    fn go_on_behind(
        &mut self,
        repair: &mut Repair,
        before: &AlignedBuffer,
        result: Result<usize, DiskError>,
    ) -> Result<Step, DiskError> {
        let bytes = before.slice(0, before.filled());
        let place = repair.place;
        let is_gone = result == Err(DiskError::NotFound);
        if is_gone || (repair.is_first() && self.is_foreign(repair, bytes)) {
            self.give_up_segment(repair)?;
            return self.create_missing(repair);
        }
        if repair.is_first() {
            let header = self.header_for(repair.log, place.at.1, place.epoch);
            repair.fill_blocks(&header);
        } else {
            let found = place.max_timestamp_in(bytes);
            let Some(max_timestamp) = found.or_else(|| place.max_timestamp_of_deleted(bytes))
            else {
                // More is damaged than was known.
                self.suspect_in(repair.log, place.segment_base, place.since.0);
                return Err(result.err().unwrap_or(DiskError::Io(EIO)));
            };
            repair.max_timestamp = max_timestamp;
            let front = (repair.start() - place.before().start) as usize;
            let front_end = (place.at.0 - place.before().start) as usize;
            repair.fill_blocks(&bytes[front..front_end]);
        }
        let (end, file) = (repair.end().0, place.file.expect("it was read"));
        if block_floor(end) == end {
            return self.write_blocks(repair, file);
        }
        let block = Rc::new(AlignedBuffer::with_capacity(BLOCK_BYTES));
        self.read_around(repair.log, file, block_floor(end), Rc::clone(&block));
        repair.phase = Phase::Behind(block);
        Ok(Step::GoesOn)
    }

    /// The block in which the batches end was read: what follows in it stays as it is.
    fn go_on_in_front(
        &mut self,
        repair: &mut Repair,
        block: &AlignedBuffer,
        result: Result<usize, DiskError>,
    ) -> Result<Step, DiskError> {
        let (end, file) = (repair.end().0, repair.place.file.expect("it was read"));
        if let (Err(error), Upto::Batch(_)) = (result, repair.place.upto) {
            self.suspect_in(repair.log, repair.place.segment_base, end);
            return Err(error);
        }
        let from = (end % BLOCK_BYTES as u64) as usize;
        if let Some(behind) = block.filled().checked_sub(from) {
            repair.blocks.append(block.slice(from, behind));
        }
        self.write_blocks(repair, file)
    }

    fn write_blocks(&mut self, repair: &mut Repair, file: FileId) -> Result<Step, DiskError> {
        repair.phase = Phase::Writing;
        let write = DiskOperation::Write {
            file,
            offset: repair.start(),
            buffer: Rc::clone(&repair.blocks),
            start: 0,
            len: repair.blocks.zero_block_rest(),
            durable: true,
            class: WriteClass::Bulk,
        };
        self.request(TokenKind::Repair, repair.log, write);
        Ok(Step::GoesOn)
    }

    /// The cache may have the batches from before their corruption, and a gap has others in their place.
    fn forget_repaired(&mut self, repair: &Repair) {
        let state = &mut self.logs[repair.log];
        let (end, settled) = (repair.end().1, state.ends.settled().offset);
        while let Some(oldest) = state.tail.buffers.front()
            && oldest.first_offset < end
            && oldest.end_offset <= settled
        {
            self.buffers
                .release(state.tail.pop_oldest().expect("it is there"));
        }

        if let Some(file) = repair.place.file {
            self.buffers.drop_chunks_of(file);
        }
    }

    /// The batches are on disk.
    fn take_back_in(&mut self, now: Now, repair: &mut Repair) -> Result<Step, DiskError> {
        let stable = self.stable_end(repair.log);
        let state = &mut self.logs[repair.log];
        let Some(arrivals) = state.take_back_in(now.wall_ms, repair) else {
            // Retention has taken the segment meanwhile.
            return Err(DiskError::NotFound);
        };
        if !mutant("F10") {
            self.forget_repaired(repair);
        }
        self.count_producers(repair.log);
        for (header, arrival) in &arrivals {
            self.count_arrival(repair.log, header, *arrival);
        }

        let event = self.stable_end_event(repair.log, stable);
        self.outbox.events.extend(event);
        Ok(self.finalize_repaired(repair))
    }

    fn report_repaired(&mut self, repair: &Repair) {
        let log = repair.log;
        let hole = Hole {
            from: repair.place.at.1.0,
            to: repair.end().1.0,
        };
        self.outbox.event(StoreEvent::Repaired {
            log,
            hole,
            batches: repair.headers.len(),
            bytes: repair.bytes.len(),
        });
        // Who reads here may go on.
        self.outbox.event(StoreEvent::Located { log });
    }
}
