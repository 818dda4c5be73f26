//! The segments of a log, and the file made ready for the next one.
//!
//! Segments ascend without gaps except at declared holes; only the last one takes appends. Something may
//! be left to do for the files of the last few (a name, an index beside them, their final size); whoever
//! does it looks at those and not at all.

use highwater_base::mutants::mutant;
use std::ops::{Deref, DerefMut};

use highwater_base::Offset;

use crate::segment::{FileState, Naming, Segment, SegmentFile, Stage};

/// The segments of a log, oldest first, as a slice.
#[derive(Debug, Default)]
pub(crate) struct Segments {
    segments: Vec<Segment>,
    /// So many of them, from the front, are known to be finished: nothing is left to do for their files.
    finished: usize,
    /// The file made ready for the next segment.
    pub prepared: Option<Box<SegmentFile>>,
    /// The number in the name of the next one made ready.
    pub next_prepared_number: u32,
}

impl Segments {
    /// Adds the newest one.
    pub fn push(&mut self, segment: Segment) {
        self.segments.push(segment);
    }

    /// Adds a finished one in its place.
    pub fn insert(&mut self, segment: Segment) {
        let base = segment.base_offset;
        let at = self.partition_point(|known| known.base_offset < base);
        self.finished += usize::from(at <= self.finished);
        self.segments.insert(at, segment);
    }

    /// Removes the one with this base offset.
    pub fn remove_at(&mut self, base: Offset) -> Option<Segment> {
        let found = self.binary_search_by_key(&base, |segment| segment.base_offset);
        let at = found.ok()?;
        self.finished -= usize::from(at < self.finished);
        Some(self.segments.remove(at))
    }

    /// Removes the newest one, if it begins at or behind `from`.
    pub fn pop_from(&mut self, from: Offset) -> Option<Segment> {
        let newest = self.segments.pop_if(|newest| newest.base_offset >= from);
        self.finished = self.finished.min(self.segments.len());
        newest
    }

    /// The newest one, which is not finished from now on.
    pub fn reopen_last(&mut self) -> Option<&mut Segment> {
        self.finished = self.finished.min(self.segments.len().saturating_sub(1));
        self.segments.last_mut()
    }

    /// Removes the oldest ones that end at `start` or in front of it.
    pub fn remove_below(&mut self, start: Offset) -> Vec<Segment> {
        let may_go = |it: &&Segment| it.is_finished() || mutant("S11");
        let oldest = self.segments.iter().take_while(may_go);
        let count = oldest.take_while(|it| it.next_offset <= start).count();
        self.finished = self.finished.saturating_sub(count);
        self.segments.drain(..count).collect()
    }

    /// The segment that takes appends, if there is one.
    pub fn active(&self) -> Option<&Segment> {
        self.segments.last().filter(|last| !last.is_sealed())
    }

    /// The same, to change it.
    pub fn active_mut(&mut self) -> Option<&mut Segment> {
        self.segments.last_mut().filter(|last| !last.is_sealed())
    }

    /// The next append begins a new segment.
    pub fn close_active(&mut self) {
        if let Some(active) = self.active_mut() {
            active.stage = Stage::Closing;
        }
    }

    /// The segment whose range holds `offset`, or the last one in front of it.
    pub fn holding(&self, offset: Offset) -> Option<&Segment> {
        let after = self.partition_point(|segment| segment.base_offset <= offset);
        self.get(after.checked_sub(1)?)
    }

    /// The segment with this base offset.
    pub fn at_base(&mut self, base: Offset) -> Option<&mut Segment> {
        let found = self.binary_search_by_key(&base, |segment| segment.base_offset);
        found.ok().map(|at| &mut self.segments[at])
    }

    /// Those that are known to be finished.
    pub fn finished(&self) -> &[Segment] {
        &self.segments[..self.finished]
    }

    /// The others, the last few: from the oldest one that is not finished on.
    pub fn unfinished(&mut self) -> &mut [Segment] {
        let others = self.segments[self.finished..].iter();
        self.finished += others.take_while(|it| it.is_finished()).count();
        &mut self.segments[self.finished..]
    }

    /// The oldest segment whose file still has the name it was made ready under.
    pub fn first_unnamed(&mut self) -> Option<&mut Segment> {
        let mut unfinished = self.unfinished().iter_mut();
        unfinished.find(|segment| segment.file.naming != Naming::Final)
    }

    /// The segment that already took appends while its file is still being made ready.
    pub fn being_prepared(&mut self) -> Option<&mut Segment> {
        let mut unfinished = self.unfinished().iter_mut();
        unfinished.find(|segment| {
            segment.file.state == FileState::Creating && segment.file.naming != Naming::Final
        })
    }

    /// The file made ready for the next segment, if it has room for so many bytes.
    pub fn take_prepared(&mut self, bytes: u64) -> Option<SegmentFile> {
        let fitting = self.prepared.take_if(|file| file.size_bytes >= bytes);
        fitting.map(|file| *file)
    }

    /// Bytes of batches.
    pub fn data_bytes(&self) -> u64 {
        self.iter().map(Segment::data_bytes).sum()
    }

    /// Bytes of memory held.
    pub fn memory_bytes(&self) -> usize {
        let indexes = self.iter().map(|segment| segment.index.memory_bytes());
        self.segments.capacity() * size_of::<Segment>() + indexes.sum::<usize>()
    }
}

impl Deref for Segments {
    type Target = [Segment];

    fn deref(&self) -> &[Segment] {
        &self.segments
    }
}

impl DerefMut for Segments {
    fn deref_mut(&mut self) -> &mut [Segment] {
        &mut self.segments
    }
}
