//! A *draft* is the directory of a log's next generation while it is written. Its steps reach the disk one
//! at a time, behind everything else.
//!
//! ```text
//! clear ─▶ for each file: create, write the pieces, sync ─▶ manifest ─▶ Ready ─▶ `swap`
//! ```
//!
//! A draft that fails or is discarded removes its directory, and recovery removes one that a crash has
//! left. A *repair* is a draft of the current generation: it rewrites pieces in place and removes nothing.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use highwater_base::disk::{DiskError, DiskOperation, FileId, WriteClass};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::{AlignedBuffer, Epoch, GenerationId, Offset};

use super::{Manifest, Piece, generation_directory};
use crate::log_file::LogFile;
use crate::outbox::SHORT_WRITE;
use crate::segment::blank_block;
use crate::shutdown::Shutdown;
use crate::tokens::TokenKind;
use crate::{LogId, Store, StoreEvent};

/// A draft takes more while fewer steps wait.
const STEPS_MAX: usize = 4;

/// Why a draft does not begin, or has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DraftError {
    #[error("the partition is busy")]
    Busy,
    #[error("the disk lacks {0} bytes for the compacted files")]
    NoSpace(u64),
    #[error("a compacted file cannot be written: {0}")]
    Disk(DiskError),
}

/// How far a draft is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DraftState {
    /// It takes more.
    Open,
    /// The disk has to catch up.
    Busy,
    /// It is whole and durable: see [`Store::adopt_draft`].
    Ready,
    /// It waits for [`Store::discard_draft`].
    Failed(DraftError),
}

#[derive(Debug)]
pub(super) enum Step {
    Clear,
    /// Creates the next file with so much room.
    Create(Offset, Epoch, u64),
    Write(u32, Rc<AlignedBuffer>),
    /// Gives the file this size, durably.
    Sync(u64),
    Manifest(Rc<Manifest>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Writing,
    Ready(Rc<Manifest>),
    /// Its mark is on the way.
    Marking(Rc<Manifest>),
    Failed(DraftError),
    Discarded,
}

#[derive(Debug)]
pub(super) struct Draft {
    pub id: GenerationId,
    pub phase: Phase,
    is_repair: bool,
    /// It frees more than it takes: see `space`.
    reclaims: bool,
    pub steps: VecDeque<Step>,
    in_flight: Option<Step>,
    file: Option<FileId>,
    /// The base offset of the file that a copy writes.
    copied_file: Option<Offset>,
    /// Files of the current generation that were found corrupt since it began. A repair may have missed
    /// them.
    pub corrupt_files: BTreeSet<Offset>,
    /// A written buffer, for the next piece.
    pub spare: Option<Rc<AlignedBuffer>>,
}

impl Store {
    /// Begins the draft of a generation of about `bytes`; of the current one, a repair.
    ///
    /// # Errors
    /// The log has a draft, or the disk has no room.
    pub fn begin_draft(
        &mut self,
        log: LogId,
        id: GenerationId,
        bytes: u64,
    ) -> Result<(), DraftError> {
        let is_repair = self.generation_id(log) == Some(id);
        let reclaims = !is_repair && bytes < self.replaced_bytes(log, id.base);
        let missing = self.missing_bytes(bytes, reclaims);
        if self.generations.drafts.contains_key(&log) {
            return Err(DraftError::Busy);
        } else if missing > 0 && !is_repair {
            return Err(DraftError::NoSpace(missing));
        }
        let draft = Draft {
            id,
            phase: Phase::Writing,
            is_repair,
            reclaims,
            steps: VecDeque::from_iter((!is_repair).then_some(Step::Clear)),
            in_flight: None,
            file: None,
            copied_file: None,
            corrupt_files: BTreeSet::new(),
            spare: None,
        };
        self.generations.drafts.insert(log, draft);
        Ok(())
    }

    /// The state of the log's draft of this generation; `None` once it is adopted or discarded.
    #[must_use]
    pub fn draft_state(&self, log: LogId, id: GenerationId) -> Option<DraftState> {
        let draft = self.generations.drafts.get(&log).filter(|it| it.id == id)?;
        match draft.phase {
            Phase::Writing if draft.steps.len() < STEPS_MAX => Some(DraftState::Open),
            Phase::Writing | Phase::Marking(_) => Some(DraftState::Busy),
            Phase::Ready(_) => Some(DraftState::Ready),
            Phase::Failed(error) => Some(DraftState::Failed(error)),
            Phase::Discarded => None,
        }
    }

    /// Whether the log has a draft of any generation, or is still removing one.
    #[must_use]
    pub fn has_draft(&self, log: LogId) -> bool {
        self.generations.drafts.contains_key(&log)
    }

    /// Adds the next piece of a copy, which the caller has verified. Pieces come in order, and a repair
    /// leaves out those that are intact.
    pub fn draft_piece(&mut self, log: LogId, manifest: &Manifest, piece: Piece, bytes: &[u8]) {
        let draft = self.draft(log);
        let size_of = |file| {
            manifest
                .file(file)
                .expect("the piece is of this manifest")
                .size_bytes()
        };
        let former = draft.copied_file.replace(piece.file);
        if former != Some(piece.file) {
            draft
                .steps
                .extend(former.map(|file| Step::Sync(size_of(file))));
            draft.steps.push_back(Step::Create(
                piece.file,
                Epoch(manifest.epoch),
                size_of(piece.file),
            ));
        }
        let buffer = draft.take_buffer(bytes.len());
        buffer.append(bytes);
        draft.steps.push_back(Step::Write(piece.position, buffer));
    }

    /// The draft has all its pieces. It becomes [`DraftState::Ready`].
    pub fn finish_draft(&mut self, log: LogId, manifest: Rc<Manifest>) {
        let draft = self.draft(log);
        assert_eq!(draft.id, manifest.id());
        let last = draft
            .copied_file
            .take()
            .and_then(|file| manifest.file(file));
        draft
            .steps
            .extend(last.map(|file| Step::Sync(file.size_bytes())));
        draft.steps.push_back(Step::Manifest(manifest));
    }

    /// Gives up the draft of this generation, unless it is being adopted.
    pub fn discard_draft(&mut self, log: LogId, id: GenerationId) {
        let is_resetting = self
            .logs
            .live(log)
            .is_some_and(|it| it.resets_to() == Some(id.base));
        let draft = self
            .generations
            .drafts
            .get_mut(&log)
            .filter(|it| it.id == id);
        let Some(draft) = draft else {
            return;
        };
        match draft.phase {
            Phase::Marking(_) | Phase::Discarded => {}
            Phase::Ready(_) if is_resetting => {}
            Phase::Writing | Phase::Ready(_) | Phase::Failed(_) => {
                draft.phase = Phase::Discarded;
                draft.steps = VecDeque::from_iter((!draft.is_repair).then_some(Step::Clear));
            }
        }
    }

    pub(super) fn draft(&mut self, log: LogId) -> &mut Draft {
        self.generations
            .drafts
            .get_mut(&log)
            .expect("the log has a draft")
    }

    /// Removes the draft of a log from memory.
    pub(super) fn take_draft(&mut self, log: LogId) -> Option<Draft> {
        let draft = self.generations.drafts.remove(&log)?;
        draft
            .file
            .into_iter()
            .for_each(|file| drop(self.files.detach(file, &mut self.outbox)));
        Some(draft)
    }

    /// Issues the next step of each draft.
    #[inline]
    pub(crate) fn issue_drafts(&mut self) {
        if self.generations.drafts.is_empty() || self.shutdown != Shutdown::Serving {
            return;
        }
        let mut from = LogId(0);
        while let Some((&log, _)) = self.generations.drafts.range(from..).next() {
            self.issue_draft(log);
            from = LogId(log.0 + 1);
        }
    }

    fn issue_draft(&mut self, log: LogId) {
        // A truncation waits until nothing is under way for the log.
        if self.logs[log].truncation.is_some() || self.draft(log).in_flight.is_some() {
            return;
        }
        let draft = self.draft(log);
        let Some(step) = draft.steps.pop_front() else {
            if draft.phase == Phase::Discarded {
                self.take_draft(log);
            }
            return;
        };
        let (id, is_repair, file) = (draft.id, draft.is_repair, draft.file);
        let reclaims = draft.reclaims;
        let directory = generation_directory(&self.logs[log].directory(), id);
        let open = || file.expect("a file is created first");
        let operation = match &step {
            &Step::Create(.., bytes)
                if !is_repair && let missing @ 1.. = self.missing_bytes(bytes, reclaims) =>
            {
                return self.fail_draft(log, DraftError::NoSpace(missing));
            }
            Step::Clear => {
                self.removals.take(&directory);
                DiskOperation::Remove { path: directory }
            }
            &Step::Create(base, epoch, size_bytes) => {
                file.into_iter()
                    .for_each(|file| drop(self.files.detach(file, &mut self.outbox)));
                let file = self.files.attach(
                    LogFile::Segment(base, epoch).path(&directory),
                    &mut self.outbox,
                );
                self.draft(log).file = Some(file);
                let first_block = Rc::new(blank_block());
                DiskOperation::Create {
                    file,
                    size_bytes,
                    first_block,
                    first_len: BLOCK_BYTES,
                    is_essential: reclaims,
                }
            }
            Step::Write(position, buffer) => DiskOperation::Write {
                file: open(),
                offset: u64::from(*position),
                buffer: Rc::clone(buffer),
                start: 0,
                len: buffer.filled(),
                durable: false,
                class: WriteClass::Aside,
            },
            Step::Manifest(manifest) if mutant("K11") => {
                return self.draft(log).phase = Phase::Ready(Rc::clone(manifest));
            }
            Step::Sync(_) if mutant("K14") => return self.issue_draft(log),
            &Step::Sync(size_bytes) => DiskOperation::Truncate {
                file: open(),
                size_bytes,
            },
            Step::Manifest(manifest) => DiskOperation::WriteWhole {
                path: LogFile::Manifest.path(&directory),
                bytes: manifest.encode(),
            },
        };
        self.draft(log).in_flight = Some(step);
        self.request(TokenKind::Draft, log, operation);
    }

    pub(crate) fn draft_step_done(&mut self, log: LogId, result: Result<usize, DiskError>) {
        if !self.operation_done(log) {
            return;
        }
        let draft = self.draft(log);
        let step = draft.in_flight.take().expect("a step was under way");
        match (step, result) {
            _ if draft.phase == Phase::Discarded => {}
            // The file may have lost its end.
            (Step::Create(.., bytes), Err(DiskError::Exists)) if draft.is_repair => {
                draft.steps.push_front(Step::Sync(bytes));
            }
            (Step::Write(_, buffer), Ok(len)) if len < buffer.filled() => {
                self.fail_draft(log, DraftError::Disk(SHORT_WRITE));
            }
            (Step::Write(_, buffer), Ok(_)) => draft.spare = Some(buffer),
            (Step::Manifest(manifest), Ok(_)) => draft.phase = Phase::Ready(manifest),
            (Step::Create(.., bytes), Err(DiskError::Full)) => {
                self.fail_draft(log, DraftError::NoSpace(bytes))
            }
            (_, Err(error)) => self.fail_draft(log, DraftError::Disk(error)),
            (Step::Clear | Step::Create(..) | Step::Sync(_), Ok(_)) => {}
        }
        self.outbox.event(StoreEvent::Drafted { log });
    }

    fn fail_draft(&mut self, log: LogId, error: DraftError) {
        let draft = self.draft(log);
        draft.phase = Phase::Failed(error);
        draft.steps.clear();
    }
}

impl Draft {
    /// An empty buffer for a piece.
    pub fn take_buffer(&mut self, bytes: usize) -> Rc<AlignedBuffer> {
        if let Some(mut spare) = self.spare.take().filter(|it| it.capacity() >= bytes)
            && let Some(sole) = Rc::get_mut(&mut spare)
        {
            sole.reset();
            return spare;
        }
        Rc::new(AlignedBuffer::with_capacity(bytes))
    }
}
