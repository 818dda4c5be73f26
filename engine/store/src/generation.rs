//! A compacted partition is one immutable *generation*, which covers the offsets below its *base*, and the
//! *live log* of original batches from there on.
//!
//! ```text
//!  log start                  base                                   end
//!      │◀──── generation ─────▶│◀───────────── live log ────────────▶│
//! ```
//!
//! The generation is a second, sealed [`Log`], so reads, checks and the scrubber work on it unchanged. The
//! host never sees its id. The live log treats the base as its start. A generation is replaced only as a
//! whole: `draft` writes the next one, from a pass (`writer`) or from another replica (`pieces`), and
//! `swap` commits it with one mark. A greater generation is always valid, because it derives from
//! committed records only.

mod draft;
pub mod manifest;
mod pieces;
mod space;
mod swap;
pub(crate) mod times;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use highwater_base::{GenerationId, Now, Offset, Timestamp};

pub use self::draft::{DraftError, DraftState};
pub use self::manifest::{Manifest, Piece};
pub use self::pieces::PieceError;
pub use self::space::DraftSpace;
pub use self::writer::GenerationWriter;
use crate::log::Log;
use crate::segment::HEADER_BLOCK_BYTES;
use crate::{LogId, Quorum, Store};

const DIRECTORY_PREFIX: &str = "compacted-";

/// The directory of a generation, in that of its partition.
#[must_use]
pub fn generation_directory(partition: &str, id: GenerationId) -> String {
    let GenerationId {
        base,
        counter,
        nonce,
    } = id;
    format!(
        "{partition}/{DIRECTORY_PREFIX}{:020}-{counter}-{nonce:08x}",
        base.0
    )
}

/// The inverse of [`generation_directory`], for the last part of the path.
#[must_use]
pub fn parse_directory(name: &str) -> Option<GenerationId> {
    let mut parts = name.strip_prefix(DIRECTORY_PREFIX)?.split('-');
    let id = GenerationId {
        base: Offset(parts.next()?.parse().ok()?),
        counter: parts.next()?.parse().ok()?,
        nonce: u32::from_str_radix(parts.next()?, 16).ok()?,
    };
    (generation_directory("", id)[1..] == *name).then_some(id)
}

/// What a live log knows of its generation.
#[derive(Debug)]
pub(crate) struct Compacted {
    pub id: GenerationId,
    sealed: LogId,
    /// `None` when it is lost, and the generation with it.
    manifest: Option<Rc<Manifest>>,
    /// The log start, or the one that is on its way into the ledger.
    pub planned_start: Offset,
    /// Files with bytes that differ from the manifest, by base offset.
    corrupt_files: BTreeSet<Offset>,
    /// No replica has the bytes that are corrupt here.
    is_lost: bool,
    times: times::Times,
}

/// The generations of a core that are being written, or read for a copy.
#[derive(Debug, Default)]
pub(crate) struct Generations {
    drafts: BTreeMap<LogId, draft::Draft>,
    reads: pieces::Reads,
    space: DraftSpace,
}

/// What the host may know of a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GenerationInfo {
    pub id: GenerationId,
    pub data_bytes: u64,
    pub max_timestamp: Timestamp,
    /// It may have a tombstone before its last record.
    pub has_tombstones: bool,
    /// Some of its bytes are corrupt, or its manifest is lost.
    pub is_corrupt: bool,
    /// When this replica reached the base.
    pub reached_ms: Timestamp,
}

/// A live segment, as far as it lies after the base.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirtySegment {
    pub from: Offset,
    pub to: Offset,
    pub bytes: u64,
    /// Of its first batch, which may lie below the base. For batches without a time, when they arrived.
    pub first_timestamp: Timestamp,
    pub max_timestamp: Timestamp,
}

impl Log {
    fn dirty_segments(&self) -> impl Iterator<Item = DirtySegment> {
        let start = self.ends.start();
        let dirty = self
            .segments
            .iter()
            .filter(move |it| it.next_offset > start);
        dirty.map(move |segment| {
            let entry = segment.index.floor_offset(segment.base_offset, start);
            let position = entry.map_or(HEADER_BLOCK_BYTES, |at| segment.boundary(at).0);
            DirtySegment {
                from: segment.base_offset.max(start),
                to: segment.next_offset,
                bytes: segment.end_position.saturating_sub(position),
                first_timestamp: match segment.first_timestamp {
                    0.. => segment.first_timestamp,
                    _ => segment.opened_ms,
                },
                max_timestamp: segment.youngest_ms(),
            }
        })
    }
}

impl Store {
    /// The generation of a log, if it has one.
    #[must_use]
    pub fn generation(&self, log: LogId) -> Option<GenerationInfo> {
        let compacted = self.logs[log].compacted.as_deref()?;
        Some(GenerationInfo {
            id: compacted.id,
            data_bytes: self.logs[compacted.sealed].segments.data_bytes(),
            max_timestamp: self.largest_timestamp(compacted.sealed),
            has_tombstones: compacted
                .manifest
                .as_ref()
                .is_some_and(|it| it.has_tombstones),
            is_corrupt: compacted.manifest.is_none() || !compacted.corrupt_files.is_empty(),
            reached_ms: compacted.times.last_ms(),
        })
    }

    /// The id of [`Store::generation`].
    #[must_use]
    pub fn generation_id(&self, log: LogId) -> Option<GenerationId> {
        self.logs[log].compacted.as_ref().map(|it| it.id)
    }

    /// The segments with records that were not compacted yet, oldest first.
    pub fn dirty_segments(&self, log: LogId) -> impl Iterator<Item = DirtySegment> {
        self.logs[log].dirty_segments()
    }

    /// Their bytes.
    #[must_use]
    pub fn dirty_bytes(&self, log: LogId) -> u64 {
        self.dirty_segments(log).map(|segment| segment.bytes).sum()
    }

    /// The greatest base that this replica has had for `age_ms`. Tombstones below it have expired here.
    #[must_use]
    pub fn aged_base(&self, now: Now, log: LogId, age_ms: i64) -> Offset {
        let compacted = self.logs[log].compacted.as_ref();
        compacted.map_or(Offset::ZERO, |it| {
            it.times.reached_by(now.wall_ms.saturating_sub(age_ms))
        })
    }

    /// No replica has what is corrupt in the generation. Returns whether that is news.
    pub fn set_generation_lost(&mut self, log: LogId) -> bool {
        let has_holes = !self.generation_holes(log).is_empty();
        let compacted = self.logs[log].compacted.as_mut().filter(|_| has_holes);
        compacted.is_some_and(|it| !std::mem::replace(&mut it.is_lost, true))
    }

    /// Whether the generation has a hole that nobody will fill.
    #[inline]
    pub(crate) fn is_generation_lost(&self, log: LogId) -> bool {
        let state = &self.logs[log];
        state.compacted.as_ref().is_some_and(|it| {
            (it.is_lost || state.ends.quorum() == Quorum::OfOne)
                && !self.holes(it.sealed).is_empty()
        })
    }

    pub(crate) fn note_corrupt_file(&mut self, log: LogId, file: Offset) {
        if let Some(draft) = self.generations.drafts.get_mut(&log) {
            draft.corrupt_files.insert(file);
        }
        let compacted = self.logs[log].compacted.as_mut();
        compacted
            .expect("a sealed log is a generation")
            .corrupt_files
            .insert(file);
    }

    /// The sealed log of a live log.
    #[inline]
    pub(crate) fn sealed_log(&self, log: LogId) -> Option<LogId> {
        self.logs[log].compacted.as_ref().map(|it| it.sealed)
    }

    /// The live log or its sealed log, whichever has an offset.
    #[inline]
    pub(crate) fn part_at(&self, log: LogId, offset: Offset) -> LogId {
        let compacted = self.logs[log].compacted.as_ref();
        compacted
            .filter(|it| offset < it.id.base)
            .map_or(log, |it| it.sealed)
    }

    /// The live log of either part: the one that the host knows.
    pub(crate) fn partition_log(&self, part: LogId) -> LogId {
        self.logs[part]
            .generation_of
            .as_ref()
            .map_or(part, |it| it.0)
    }
}
