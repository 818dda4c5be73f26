//! The marks ledger of a core: how far each of its logs is durable, where its epochs begin, what it
//! no longer keeps. Recovery judges by it whether bad bytes are a torn tail or damage.
//!
//! Two copies of everything. Each copy has two files, `a` and `b`; a *generation* lives in one of
//! them (even in `a`, odd in `b`): a snapshot of all partitions, then the marks since, block after
//! block, none ever rewritten. When a file has no room left, the next generation starts in the other
//! one; the old stays whole until the new snapshot is on disk, and a generation without a complete
//! snapshot does not count. At recovery a block is taken from whichever copy has it.
//!
//! Every block carries the run of the node that wrote it. A ledger of a run before the one that the
//! superblock says served last is an old copy that somebody put back: what it says is true of that time
//! and not of now.
//!
//! A durable flush is also the barrier of a group commit: on a device with a volatile cache it
//! flushes every write that completed before it. The second copy is written along plainly and
//! becomes durable with a later flush.

mod entry;
mod former;
mod image;
mod partition_marks;
mod snapshot;

use highwater_base::mutants::mutant;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use highwater_base::disk::{
    BootDisk, DiskCompletion, DiskError, DiskOperation, DiskRequest, DiskToken, FileId, WriteClass,
};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{AlignedBuffer, CoreId, Epoch};

use self::entry::{
    Entry, PENDING_BASE, PENDING_CLEAN, PENDING_DROPPED, PENDING_EPOCH, PENDING_LOG_START,
    PENDING_PROGRESS, PENDING_RESET, PENDING_TRUNCATED, PENDING_UNVOUCHED,
};
use self::snapshot::Snapshot;
use crate::marks::{
    BlockHeader, Mark, PartitionKey, RECORDS_PER_BLOCK, decode_block, encode_block,
};
use crate::outbox::SHORT_WRITE;

pub use former::forget_former_process;
pub use image::LedgerImage;
pub(crate) use image::{cores_found, read_what_can_be};
pub use partition_marks::{Cut, PartitionMarks};

pub(crate) const DIRECTORY: &str = "marks";
pub(crate) const COPIES: usize = 2;
/// Blocks of a generation's file at least.
const FILE_BLOCKS_MIN: usize = 256;
/// Partitions that the next snapshot gains with each block that is flushed.
const RESTATED_PER_BLOCK: usize = 128;
/// Token kind of the ledger's requests, in the top byte.
const TOKEN_KIND: u64 = 0x01;

/// A ledger that cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {error}")]
pub struct LedgerError {
    pub path: String,
    pub error: DiskError,
}

pub(crate) fn path_of(core: CoreId, copy: usize, generation: u64) -> String {
    let half = if generation.is_multiple_of(2) {
        "a"
    } else {
        "b"
    };
    format!("{DIRECTORY}/core-{core}-{copy}{half}")
}

/// One flush; later ones are greater, and the first is 1: with 0, none has ended yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LedgerFlush(pub u64);

#[derive(Debug)]
struct Flight {
    flush: LedgerFlush,
    writes_left: usize,
    /// Bytes of each write.
    len: usize,
}

/// The running ledger of one core.
#[derive(Debug)]
pub struct MarksLedger {
    core: CoreId,
    /// The run of the node that this ledger is of.
    run: u64,
    partitions: BTreeMap<PartitionKey, Entry>,
    dirty: Vec<PartitionKey>,
    scratch: Vec<Mark>,
    generation: u64,
    next_block: usize,
    /// Blocks of the current file that are there without growing it.
    file_blocks: [usize; 2],
    next_flush: u64,
    /// The flush with the snapshot of the current generation.
    switched_by: LedgerFlush,
    flights: VecDeque<Flight>,
    buffers: Vec<Rc<AlignedBuffer>>,
    next_snapshot: Option<Snapshot>,
    /// Kept for its memory.
    last_snapshot: Option<Rc<AlignedBuffer>>,
    pub(crate) restated_per_block: usize,
    /// Blocks of the generation before the first that are damaged in a copy.
    flawed_blocks: Vec<u32>,
    /// What every block says of the journal.
    journal_released: u64,
    journal_written: u64,
    attached: bool,
    failed: bool,
}

impl MarksLedger {
    /// This core's ledger with all that `image` knows. Nothing of it is on disk until
    /// [`MarksLedger::begin`].
    #[must_use]
    pub fn new(core: CoreId, image: &LedgerImage) -> MarksLedger {
        let partitions = image.partitions().map(|(key, marks)| {
            // From now on the process runs: nothing is clean any more.
            let marks = PartitionMarks {
                clean: None,
                ..marks.clone()
            };
            (*key, Entry::new(marks))
        });
        MarksLedger {
            core,
            run: image.run(),
            partitions: partitions.collect(),
            dirty: Vec::new(),
            scratch: Vec::new(),
            generation: image.next_generation(core),
            next_block: 0,
            file_blocks: [0; 2],
            next_flush: 0,
            switched_by: LedgerFlush(0),
            flights: VecDeque::new(),
            buffers: Vec::new(),
            next_snapshot: None,
            last_snapshot: None,
            restated_per_block: RESTATED_PER_BLOCK,
            flawed_blocks: image.flawed_blocks(core),
            journal_released: 0,
            journal_written: 0,
            attached: false,
            failed: false,
        }
    }

    /// [`MarksLedger::new`] and [`MarksLedger::begin`].
    ///
    /// # Errors
    /// The disk refuses.
    pub fn create(
        boot: &mut dyn BootDisk,
        core: CoreId,
        image: &LedgerImage,
        owned: impl Fn(&PartitionKey) -> bool,
    ) -> Result<MarksLedger, LedgerError> {
        let mut ledger = MarksLedger::new(core, image);
        ledger.begin(boot, owned)?;
        Ok(ledger)
    }

    /// Writes a fresh generation that holds what is known of the partitions this core owns, and of no
    /// others: whose owner another core is, that one says how far it is. What was there before stays whole
    /// until the new one is durable.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn begin(
        &mut self,
        boot: &mut dyn BootDisk,
        owned: impl Fn(&PartitionKey) -> bool,
    ) -> Result<(), LedgerError> {
        assert_eq!(self.next_flush, 0, "a ledger begins once");
        // What was recorded so far is in the snapshot.
        self.dirty.clear();
        self.partitions
            .retain(|key, entry| owned(key) && entry.pending != PENDING_DROPPED);
        for entry in self.partitions.values_mut() {
            *entry = Entry::new(std::mem::take(&mut entry.marks));
        }
        let generation = self.generation;
        let snapshot = self.finish_snapshot();
        let blocks = snapshot.filled() / BLOCK_BYTES;
        self.next_flush = 1;
        let file_blocks = (4 * blocks).max(FILE_BLOCKS_MIN);
        self.file_blocks = [file_blocks; 2];
        for copy in 0..COPIES {
            for number in [generation, generation + 1] {
                // The other file may hold the only good generation; it is made only when absent.
                let path = path_of(self.core, copy, number);
                let fresh = number == generation
                    || mutant("S69")
                    || matches!(boot.read(&path, 0, &mut [0u8; 1]), Err(DiskError::NotFound));
                if fresh {
                    let size = (file_blocks * BLOCK_BYTES) as u64;
                    // What the file held is in the image by now, or in the other one.
                    let made = boot
                        .remove(&path)
                        .and_then(|()| boot.create_zeroed(&path, size));
                    made.map_err(|error| LedgerError {
                        path: path.clone(),
                        error,
                    })?;
                }
            }
        }
        // Only now that both copies are blank: a switch that did not complete may have left blocks
        // of the same number.
        for copy in 0..COPIES {
            let path = path_of(self.core, copy, generation);
            boot.write(&path, 0, snapshot.slice(0, snapshot.filled()))
                .map_err(|error| LedgerError { path, error })?;
        }
        self.next_block = blocks;
        for index in std::mem::take(&mut self.flawed_blocks) {
            self.mend_former_block(boot, u64::from(index) * BLOCK_BYTES as u64);
        }
        Ok(())
    }

    /// Gives a block of the former generation to the copy that lacks it, if the disk takes it: no start
    /// depends on that.
    fn mend_former_block(&self, boot: &mut dyn BootDisk, offset: u64) {
        let copies = [0, 1].map(|copy| {
            let path = path_of(self.core, copy, self.generation + 1);
            let mut block = vec![0; BLOCK_BYTES];
            let is_read = boot.read(&path, offset, &mut block) == Ok(BLOCK_BYTES);
            (
                path,
                (is_read && decode_block(&block).is_some()).then_some(block),
            )
        });
        if let [(path, None), (_, Some(block))] | [(_, Some(block)), (path, None)] = copies {
            let _ = boot.write(&path, offset, &block);
        }
    }

    fn header(&self, index: usize, flags: u16) -> BlockHeader {
        BlockHeader {
            core: self.core,
            run: self.run,
            generation: self.generation,
            index: index as u32,
            flags,
            journal_released: self.journal_released,
            journal_unreleased: self.journal_written.saturating_sub(self.journal_released) as u32,
            flush: self.next_flush + 1,
            completed_flush: match self.flights.front() {
                Some(oldest) => oldest.flush.0,
                None => self.next_flush,
            },
        }
    }

    /// The next snapshot, with up to `count` further partitions.
    fn extend_snapshot(&mut self, count: usize) -> Snapshot {
        let mut snapshot = self.next_snapshot.take().unwrap_or_else(|| {
            let spare = self.last_snapshot.take().and_then(Rc::into_inner);
            Snapshot::new(self.partitions.len(), spare)
        });
        snapshot.restate(&self.partitions, count, &mut self.scratch);
        snapshot
    }

    /// Restates the partitions that the remaining flushes of this generation will not get to.
    fn prepare_snapshot(&mut self) {
        let free_blocks =
            self.file_blocks[(self.generation % 2) as usize].saturating_sub(self.next_block);
        let restated = self.next_snapshot.as_ref().map_or(0, |it| it.restated);
        let covered = restated + (free_blocks + 1) * self.restated_per_block;
        if covered < self.partitions.len() {
            self.next_snapshot = Some(self.extend_snapshot(self.partitions.len() - covered));
        }
    }

    /// The snapshot of the current generation.
    fn finish_snapshot(&mut self) -> Rc<AlignedBuffer> {
        let snapshot = self.extend_snapshot(usize::MAX);
        let blocks = snapshot.seal(|index, flags| self.header(index, flags));
        Rc::clone(self.last_snapshot.insert(Rc::new(blocks)))
    }

    /// The run of the node that this ledger is of.
    #[must_use]
    pub fn run(&self) -> u64 {
        self.run
    }

    /// The marks of a partition, durable or not.
    pub(crate) fn marks(&self, key: &PartitionKey) -> Option<&PartitionMarks> {
        self.partitions.get(key).map(|entry| &entry.marks)
    }

    /// Notes a fact; it becomes durable with a flush.
    pub fn record(&mut self, mark: Mark) {
        let key = mark.key();
        let entry = self
            .partitions
            .entry(key)
            .or_insert_with(|| Entry::new(PartitionMarks::default()));
        if entry.pending == 0 {
            self.dirty.push(key);
        }
        let kind = match mark {
            Mark::Epoch { .. } => PENDING_EPOCH,
            Mark::Progress { .. } => PENDING_PROGRESS,
            Mark::Truncated { .. } => PENDING_TRUNCATED,
            Mark::LogStart { .. } => PENDING_LOG_START,
            Mark::Clean { .. } => PENDING_CLEAN,
            Mark::Dropped { .. } => PENDING_DROPPED,
            Mark::Unvouched { .. } => PENDING_UNVOUCHED,
            Mark::Reset { .. } => PENDING_RESET,
            Mark::Base { .. } => PENDING_BASE,
        };
        entry.marks.apply(&mark);
        match mark {
            Mark::Dropped { .. } => *entry = Entry::new(PartitionMarks::default()),
            Mark::Reset { .. } | Mark::Base { resets: true, .. } => {
                *entry = Entry {
                    pending: entry.pending & (PENDING_DROPPED | PENDING_UNVOUCHED),
                    reset: Some(mark),
                    ..Entry::new(std::mem::take(&mut entry.marks))
                };
            }
            Mark::Epoch { epoch, .. } => entry.epochs_from = entry.epochs_from.min(epoch),
            Mark::Truncated {
                epoch,
                position,
                to,
                ..
            } => {
                let before = entry.truncated;
                entry.truncated = Some(Cut {
                    to: before.map_or(to, |before| before.to.min(to)),
                    position,
                    epoch: before.map_or(epoch, |before| before.epoch.min(epoch)),
                });
            }
            _ => {}
        }
        entry.pending |= kind;
    }

    /// Blocks of the journal in front of this one are needed no more; the next flush says so.
    pub(crate) fn release_journal(&mut self, upto: u64) {
        self.journal_released = upto;
    }

    /// Blocks of the journal before this one are durable; the next flush says so.
    pub(crate) fn note_journal_written(&mut self, upto: u64) {
        self.journal_written = upto;
    }

    /// Whether anything was recorded since the last flush.
    #[must_use]
    pub fn has_pending(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Names the ledger's files, which the first flush does otherwise.
    pub fn attach(&mut self, disk: &mut Vec<DiskRequest>) {
        if std::mem::replace(&mut self.attached, true) {
            return;
        }
        for copy in 0..COPIES {
            for half in 0..2u64 {
                let path = path_of(self.core, copy, half);
                let operation = DiskOperation::Attach {
                    file: file_of(copy, half),
                    path,
                    former: None,
                };
                disk.push(DiskRequest {
                    token: DiskToken(TOKEN_KIND << 56),
                    operation,
                });
            }
        }
    }

    /// Writes what was recorded. With `durable` it is a barrier, even if nothing was recorded.
    pub fn flush(&mut self, durable: bool, disk: &mut Vec<DiskRequest>) -> LedgerFlush {
        self.attach(disk);
        self.collect_pending();
        if let Some(snapshot) = &mut self.next_snapshot {
            snapshot.follow(&self.scratch);
        }

        let blocks = self.scratch.len().div_ceil(RECORDS_PER_BLOCK).max(1);
        let half = (self.generation % 2) as usize;
        let switches = self.next_block + blocks > self.file_blocks[half] && self.may_switch();
        let buffer = if switches {
            self.start_generation()
        } else {
            let buffer = self.take_buffer(blocks);
            for index in 0..blocks {
                let from = index * RECORDS_PER_BLOCK;
                let upto = (from + RECORDS_PER_BLOCK).min(self.scratch.len());
                let header = self.header(self.next_block + index, 0);
                let marks = &self.scratch[from..upto];
                buffer.append_with(BLOCK_BYTES, |block| encode_block(&header, marks, block));
            }
            self.buffers.push(Rc::clone(&buffer));
            buffer
        };
        let flush = LedgerFlush(self.next_flush);
        self.next_flush += 1;
        let offset = (self.next_block * BLOCK_BYTES) as u64;
        let len = buffer.filled();
        self.next_block += len / BLOCK_BYTES;
        for copy in 0..COPIES {
            let operation = DiskOperation::Write {
                file: file_of(copy, self.generation % 2),
                offset,
                buffer: Rc::clone(&buffer),
                start: 0,
                len,
                // Flushes behind a snapshot are worth nothing without it.
                durable: (durable || (switches && !mutant("S19"))) && copy == 0,
                class: WriteClass::Overwrite,
            };
            disk.push(DiskRequest {
                token: token_of(flush),
                operation,
            });
        }
        self.flights.push_back(Flight {
            flush,
            writes_left: COPIES - usize::from(mutant("S26")),
            len,
        });

        self.prepare_snapshot();
        flush
    }

    /// Turns what is pending into marks, in `scratch`.
    fn collect_pending(&mut self) {
        self.scratch.clear();
        for key in self.dirty.drain(..) {
            let Some(entry) = self.partitions.get_mut(&key) else {
                continue;
            };
            let pending = std::mem::take(&mut entry.pending);
            let (truncated, reset) = (entry.truncated.take(), entry.reset.take());
            let epochs_from = std::mem::replace(&mut entry.epochs_from, Epoch(u32::MAX));
            let marks = &entry.marks;
            if pending & PENDING_DROPPED != 0 {
                self.scratch.push(Mark::Dropped { key });
                if pending == PENDING_DROPPED {
                    self.partitions.remove(&key);
                    continue;
                }
            }
            self.scratch.extend(reset);
            if let Some(truncated) = truncated {
                self.scratch.push(truncated.mark(key));
            }
            if pending & PENDING_EPOCH != 0 {
                let new = marks.epochs.iter().filter(|known| known.0 >= epochs_from);
                let restated = new.map(|&(epoch, start)| Mark::Epoch { key, epoch, start });
                self.scratch.extend(restated);
            }
            if pending & (PENDING_PROGRESS | PENDING_TRUNCATED) != 0 {
                self.scratch.push(marks.progress(key));
            }
            if pending & PENDING_BASE != 0 {
                self.scratch.extend(marks.base(key));
            }
            if pending & PENDING_LOG_START != 0 {
                self.scratch.push(Mark::LogStart {
                    key,
                    offset: marks.log_start,
                });
            }
            if pending & PENDING_UNVOUCHED != 0 {
                self.scratch.push(marks.unvouched(key));
            }
            if pending & PENDING_CLEAN != 0
                && let Some(position) = marks.clean
            {
                self.scratch.push(Mark::Clean { key, position });
            }
        }
    }

    /// The other file has the only complete generation until the last switch is durable. On a stalled
    /// disk this file grows instead.
    fn may_switch(&self) -> bool {
        self.flights
            .front()
            .is_none_or(|oldest| oldest.flush > self.switched_by)
            || mutant("J12")
    }

    /// Goes on in the other file with a snapshot of everything, pending marks included. A snapshot
    /// larger than the file makes it grow, which is slower and just as safe.
    fn start_generation(&mut self) -> Rc<AlignedBuffer> {
        self.generation += 1;
        self.switched_by = LedgerFlush(self.next_flush);
        self.next_block = 0;
        let buffer = self.finish_snapshot();
        let half = (self.generation % 2) as usize;
        // Snapshots of the same partitions vary in size, and a full disk has no room for growth.
        let blocks = buffer.filled() / BLOCK_BYTES;
        if 2 * blocks > self.file_blocks[half] {
            self.file_blocks[half] = 4 * blocks;
        }
        buffer
    }

    /// An empty buffer of at least so many blocks; one that nobody holds any more if there is one.
    fn take_buffer(&mut self, blocks: usize) -> Rc<AlignedBuffer> {
        let bytes = blocks * BLOCK_BYTES;
        let free = self
            .buffers
            .iter()
            .position(|buffer| Rc::strong_count(buffer) == 1 && buffer.capacity() >= bytes);
        if let Some(at) = free {
            let mut buffer = self.buffers.swap_remove(at);
            if let Some(sole) = Rc::get_mut(&mut buffer) {
                sole.reset();
                return buffer;
            }
        }
        // Large flushes are rare; only buffers for ordinary ones are kept.
        self.buffers
            .retain(|buffer| Rc::strong_count(buffer) > 1 || buffer.capacity() <= 16 * BLOCK_BYTES);
        Rc::new(AlignedBuffer::pooled(bytes.max(4 * BLOCK_BYTES)))
    }

    /// Whether a token is one of the ledger's.
    #[must_use]
    pub fn owns(token: DiskToken) -> bool {
        token.0 >> 56 == TOKEN_KIND
    }

    /// Steps with a finished write of the ledger: the newest flush that is now complete together
    /// with all before it, if this write completed one.
    pub fn complete(
        &mut self,
        completion: DiskCompletion,
    ) -> Option<Result<LedgerFlush, DiskError>> {
        if self.failed {
            return None;
        }
        if let Err(error) = completion.result {
            self.failed = true;
            return Some(Err(error));
        }
        let flush = LedgerFlush(completion.token.0 & !(0xff << 56));
        let flight = self
            .flights
            .iter_mut()
            .find(|flight| flight.flush == flush)?;
        if completion.result != Ok(flight.len) && !mutant("S32") {
            self.failed = true;
            return Some(Err(SHORT_WRITE));
        }
        flight.writes_left = flight.writes_left.saturating_sub(1);
        let mut done = None;
        while self
            .flights
            .front()
            .is_some_and(|flight| flight.writes_left == 0)
        {
            done = self.flights.pop_front().map(|flight| Ok(flight.flush));
        }
        done
    }
}

fn token_of(flush: LedgerFlush) -> DiskToken {
    DiskToken(TOKEN_KIND << 56 | flush.0)
}

fn file_of(copy: usize, half: u64) -> FileId {
    FileId(1 + copy as u32 * 2 + half as u32)
}
