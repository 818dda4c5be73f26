//! What a head records so that a restore can end it at a checkpoint, and what such a restore leaves in it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use highwater_base::Timestamp;
use highwater_base::mutants::mutant;
use serde::{Deserialize, Serialize};

use crate::object::{Aborted, Chunk};

/// The part of a head that checkpoints rely on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Identifies the head's span. It grows whenever uploaded offsets may get other batches: with each new
    /// backup, and with each cut but a restore's.
    pub number: u32,
    /// The number that the head's previous span had.
    pub previous: u32,
    /// No record from this offset on belongs to a transaction.
    pub transactional_end: i64,
    /// Transactions that a restore has aborted, although their chunks may say otherwise.
    pub undone: Vec<Undone>,
}

/// A transaction that was open at the checkpoint of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undone {
    /// Its `marker` is the last offset before the cut. No marker is there, and none is needed, because a
    /// restored cluster never repeats a producer id.
    pub range: Aborted,
    /// The time of the restore.
    pub at_ms: Timestamp,
}

/// One change of a [`Lineage`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// Uploaded records before `end` belong to transactions.
    Transactional { end: i64 },
    /// A restore aborts these transactions.
    Undo(Vec<Aborted>),
}

impl Lineage {
    /// That of a head of format 1.
    pub const FIRST: &Lineage = &Lineage {
        number: 0,
        previous: 0,
        transactional_end: 0,
        undone: Vec::new(),
    };

    pub fn note(&mut self, note: Note, now_ms: Timestamp) {
        match note {
            Note::Transactional { end } => self.transactional_end = self.transactional_end.max(end),
            Note::Undo(mut ranges) => {
                ranges.retain(|range| self.undone.iter().all(|it| it.range != *range));
                self.undone.extend(ranges.into_iter().map(|range| Undone {
                    range,
                    at_ms: now_ms,
                }));
            }
        }
    }

    /// Gives the span a new number. `becomes_previous` says whether the head keeps the former span.
    pub fn advance(&mut self, becomes_previous: bool) {
        if becomes_previous {
            self.previous = self.number;
        }
        self.number = self.number.wrapping_add(1);
    }

    /// Forgets the transactions that end before `start`, the first offset that can still be restored.
    pub fn forget_before(&mut self, start: i64) {
        self.undone.retain(|it| it.range.marker >= start);
    }

    /// The ranges that restores had aborted by a moment.
    pub fn aborted_by(&self, moment_ms: Timestamp) -> impl Iterator<Item = Aborted> {
        let undone = self.undone.iter().filter(move |it| it.at_ms <= moment_ms);
        undone.map(|it| it.range)
    }
}

/// Adds aborted ranges to a chunk that has `offsets`. It allocates only if one of them overlaps the chunk.
pub fn with_aborted(
    mut chunk: Arc<Chunk>,
    offsets: Range<i64>,
    ranges: impl IntoIterator<Item = Aborted>,
) -> Arc<Chunk> {
    let overlaps = |range: &Aborted| range.first < offsets.end && offsets.start <= range.marker;
    let added = Vec::from_iter(ranges.into_iter().filter(overlaps));
    if added.is_empty() || mutant("O52") {
        return chunk;
    }

    // The chunk lists the transaction already if it was aborted after the checkpoint.
    let known = BTreeSet::from_iter(chunk.aborted.iter().map(|it| (it.producer_id, it.first)));
    let is_new = |range: &Aborted| !known.contains(&(range.producer_id, range.first));
    let aborted = &mut Arc::make_mut(&mut chunk).aborted;
    aborted.extend(added.into_iter().filter(is_new));
    aborted.sort_unstable();
    chunk
}
