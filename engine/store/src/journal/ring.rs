//! The journal's file: block `n` lies at `n` modulo its length.
//!
//! It is made for the first log or append, zeroed ahead of its first round, and kept for later runs.

use std::ops::Range;
use std::rc::Rc;

use highwater_base::disk::{BootDisk, DiskError, DiskOperation, FileId};
use highwater_base::mutants::mutant;
use highwater_base::{CoreId, Now};

use super::DIRECTORY;
use super::image::{JournalError, at, list};
use super::wiping::Wipe;
use crate::StoreEvent;
use crate::files::core_of;
use crate::segment::blank_block;
use crate::store::Store;
use crate::tokens::{TokenKind, token};

const BLOCK_BYTES: u64 = highwater_base::limits::BLOCK_BYTES as u64;
/// Blocks that one request zeroes, and how many are zeroed at first.
pub(super) const ZERO_BLOCKS: u64 = 256;
const AHEAD_BLOCKS: u64 = 2 * ZERO_BLOCKS;
/// After so many blocks the core counts as busy, and zeroes the rest of the lap at once. Otherwise its
/// appends would meet zeros for a long time.
const BUSY_BLOCKS: u64 = ZERO_BLOCKS;
/// Block 0 counts as released once there is a file. So the ledger shows that a missing one is a loss.
pub(super) const FIRST_SEQUENCE: u64 = 1;
/// How long a disk is left alone that had no room for the file.
const RETRY_MS: u64 = 10_000;

pub(super) fn path_of(core: CoreId) -> String {
    format!("{DIRECTORY}/core-{core}")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Absent {
        again_at_ns: u64,
    },
    Creating(FileId),
    Zeroing(FileId),
    /// The places from the fence up to this one are being wiped.
    Wiping(FileId, u64),
    Ready(FileId),
}

/// See the module.
#[derive(Debug)]
pub(super) struct Ring {
    state: State,
    /// Its length; 0 where there is to be no journal.
    pub blocks: u64,
    /// Blocks from the front that may be written to.
    pub zeroed: u64,
    /// Zeroing has failed, so a write may change file metadata.
    pub lacks_zeros: bool,
    /// The host knows that the file could not be created.
    has_reported_absence: bool,
    /// The blocks that are needed, or under way.
    pub used: Range<u64>,
    /// A durable write of the journal or the ledger says that the blocks in front of this one are released.
    pub durably_released: u64,
    /// The first place that is being wiped, or `u64::MAX`.
    fence: u64,
    pub wipe: Wipe,
}

impl Ring {
    pub fn new(bytes: u64) -> Ring {
        Ring {
            state: State::Absent { again_at_ns: 0 },
            blocks: bytes / BLOCK_BYTES,
            zeroed: 0,
            lacks_zeros: false,
            has_reported_absence: false,
            used: 0..0,
            durably_released: 0,
            fence: u64::MAX,
            wipe: Wipe::of_new_file(bytes / BLOCK_BYTES),
        }
    }

    /// The file, once it is there.
    pub fn file(&self) -> Option<FileId> {
        match self.state {
            State::Absent { .. } | State::Creating(_) => None,
            State::Zeroing(file) | State::Wiping(file, _) | State::Ready(file) => Some(file),
        }
    }

    /// The file, unless zeros are on their way into it.
    pub fn free_file(&self) -> Option<FileId> {
        self.file().filter(|file| self.state == State::Ready(*file))
    }

    /// The first block that there is no room for.
    ///
    /// A block is reused only after its release is durable. Otherwise a torn write could destroy both the
    /// block and the record of its release, and startup would report the block as corrupt.
    pub fn limit(&self) -> u64 {
        let free_end = match self.zeroed < self.blocks {
            true => self.zeroed,
            false if mutant("S75") => self.used.end + self.blocks,
            false if mutant("J13") => self.used.start + self.blocks,
            false => self.durably_released + self.blocks,
        };
        if mutant("K39") {
            return free_end;
        }
        free_end.min(self.fence)
    }

    pub fn note_durable_release(&mut self, released: u64) {
        self.durably_released = self.durably_released.max(released);
    }

    /// Where blocks lie in the file: in two places when they go round its end.
    pub fn places(&self, blocks: Range<u64>) -> impl Iterator<Item = Range<u64>> + use<> {
        let from = blocks.start % self.blocks;
        let to = from + (blocks.end - blocks.start);
        let places = [from..to.min(self.blocks), 0..to.saturating_sub(self.blocks)];
        let places = places.into_iter().filter(|place| !place.is_empty());
        places.map(|place| place.start * BLOCK_BYTES..place.end * BLOCK_BYTES)
    }

    pub fn used_bytes(&self) -> u64 {
        (self.used.end - self.used.start) * BLOCK_BYTES
    }

    pub fn is_idle(&self) -> bool {
        self.used.is_empty()
            && !self.wipe.is_under_way()
            && matches!(self.state, State::Absent { .. } | State::Ready(_))
    }

    fn to_zero(&self) -> u64 {
        ZERO_BLOCKS.min(self.blocks - self.zeroed)
    }
}

impl Store {
    /// Takes over the file of an earlier run. This run has to have claimed the journal.
    ///
    /// # Errors
    /// The disk fails.
    pub fn open_journal(&mut self, boot: &mut dyn BootDisk) -> Result<(), JournalError> {
        let (ring, core) = (&mut self.journal.ring, self.config.core);
        let mut entries = list(boot, DIRECTORY)?.into_iter();
        let Some(entry) = entries.find(|it| core_of(&it.name) == Some(core.0)) else {
            return Ok(());
        };

        let path = path_of(core);
        let has_size = ring.blocks > 0 && entry.size_bytes == ring.blocks * BLOCK_BYTES;
        let Some(Ok(written_bytes)) = has_size.then(|| boot.prepare_overwrites(&path)) else {
            // Its blocks are void, and a new file is made when appends want one.
            return boot.remove(&path).map_err(at(&path));
        };

        ring.zeroed = if mutant("J04") {
            ring.blocks
        } else {
            ring.blocks.min(written_bytes / BLOCK_BYTES)
        };
        // A sparse copy may have blocks after the written front.
        let is_rest_blank = boot.next_written(&path, written_bytes) == Ok(u64::MAX);
        ring.wipe = Wipe::of_inherited_file(if is_rest_blank {
            ring.zeroed
        } else {
            ring.blocks
        });

        let file = self.files.attach(path, &mut self.outbox);
        self.begin_journal(file);
        Ok(())
    }

    /// Zeroes places within one lap, for a wipe.
    pub(super) fn zero_places(&mut self, file: FileId, places: Range<u64>) {
        let ring = &mut self.journal.ring;
        assert!(
            places.start >= ring.used.end,
            "a wipe stays ahead of the writes"
        );
        (ring.state, ring.fence) = (State::Wiping(file, places.end), places.start);

        let zero = DiskOperation::Zero {
            file,
            offset: places.start % ring.blocks * BLOCK_BYTES,
            len: (places.end - places.start) * BLOCK_BYTES,
        };
        self.outbox.request(token(TokenKind::JournalFile, 0), zero);
    }

    fn begin_journal(&mut self, file: FileId) {
        self.journal.ring.state = State::Ready(file);
        self.journal.ring.used = FIRST_SEQUENCE..FIRST_SEQUENCE;
        self.journal.ring.durably_released = FIRST_SEQUENCE;
        self.ledger.release_journal(FIRST_SEQUENCE);
    }

    /// Makes the file once the core has a log, so that its first record finds a journal.
    pub(crate) fn prepare_first_journal(&mut self, now: Now) {
        let ring = &self.journal.ring;
        let is_first = ring.blocks > 0 && ring.state == State::Absent { again_at_ns: 0 };
        if is_first
            && self.config.journal_logs_min == 1
            && self.logs.id_count() > 0
            && !self.is_space_low()
        {
            self.prepare_journal(now);
        }
    }

    /// Makes the file, or zeroes on, if that is due.
    pub(super) fn prepare_journal(&mut self, now: Now) {
        let ring = &mut self.journal.ring;
        let operation = match ring.state {
            State::Absent { again_at_ns } if now.reached(again_at_ns) => {
                let file = self
                    .files
                    .attach(path_of(self.config.core), &mut self.outbox);
                ring.state = State::Creating(file);
                DiskOperation::Create {
                    is_essential: false,
                    file,
                    size_bytes: ring.blocks * BLOCK_BYTES,
                    first_block: Rc::new(blank_block()),
                    first_len: BLOCK_BYTES as usize,
                }
            }
            State::Ready(file)
                if ring.zeroed < ring.blocks
                    && (ring.zeroed < AHEAD_BLOCKS || ring.used.end >= BUSY_BLOCKS) =>
            {
                ring.state = State::Zeroing(file);
                DiskOperation::Zero {
                    file,
                    offset: ring.zeroed * BLOCK_BYTES,
                    len: ring.to_zero() * BLOCK_BYTES,
                }
            }
            State::Absent { .. }
            | State::Creating(_)
            | State::Zeroing(_)
            | State::Wiping(..)
            | State::Ready(_) => {
                return;
            }
        };
        self.outbox
            .request(token(TokenKind::JournalFile, 0), operation);
    }

    /// That has ended.
    pub(crate) fn journal_prepared(&mut self, now: Now, result: Result<usize, DiskError>) {
        let ring = &mut self.journal.ring;
        match (ring.state, result) {
            (State::Creating(file), Ok(_)) => {
                self.begin_journal(file);
                self.prepare_journal(now);
            }
            (State::Creating(file), Err(error)) => {
                self.files.detach(file, &mut self.outbox);
                let again_at_ns = now.plus_ms(RETRY_MS);
                ring.state = State::Absent { again_at_ns };

                if !std::mem::replace(&mut ring.has_reported_absence, true) {
                    let path = path_of(self.config.core);
                    self.outbox.event(StoreEvent::NoJournal { path, error });
                }
            }
            // Without zeros the first round is slower, and as safe: each write is durable itself.
            (State::Zeroing(file), _) => {
                ring.zeroed += ring.to_zero();
                ring.lacks_zeros |= result.is_err();
                ring.state = State::Ready(file);
            }
            (State::Wiping(file, end), _) => {
                (ring.state, ring.fence) = (State::Ready(file), u64::MAX);
                match result {
                    Ok(_) => ring.wipe.advance(end),
                    Err(_) => ring.wipe.abandon(),
                }
            }
            (State::Absent { .. } | State::Ready(_), _) => unreachable!("nothing was under way"),
        }
        self.step_wipe();
    }
}
