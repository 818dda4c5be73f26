//! A whole draft becomes the generation of its log with one mark. Only when that is durable do the former
//! generation and the live segments below the base go.
//!
//! A replica whose live log ends below the base cannot swap. It is reset to the base, and the same mark
//! does both, so it gives up nothing before it has the replacement.

use std::rc::Rc;

use highwater_base::disk::{DiskOperation, FileId};
use highwater_base::mutants::mutant;
use highwater_base::{Epoch, Now, Offset};

use super::draft::Phase;
use super::manifest::ManifestFile;
use super::times::Times;
use super::{Compacted, Manifest, generation_directory};
use crate::awaited_marks::AwaitedMark;
use crate::index::SparseIndex;
use crate::log::{Ends, Log};
use crate::log_file::LogFile;
use crate::recovery::generation::Found;
use crate::segment::{FileState, Segment, SegmentFile, Stage};
use crate::unchecked::Unchecked;
use crate::{LogId, Mark, PartitionSpec, Quorum, Store, StoreEvent};

impl Store {
    /// Makes a ready draft the generation. [`StoreEvent::Compacted`] follows. False while this replica has
    /// not committed the base on its disk, or is being truncated.
    pub fn adopt_draft(&mut self, log: LogId) -> bool {
        let state = &self.logs[log];
        let is_committed = |base| {
            base <= state.ends.committed_on_disk().offset && state.has_files_before(base)
                || mutant("K23")
        };
        if state.truncation.is_some() || !is_committed(self.generations.drafts[&log].id.base) {
            return false;
        }
        let mark = self.mark_draft(log, false);
        self.ledger.record(mark.expect("the draft is ready"));
        if mutant("K15") {
            let former = self
                .sealed_log(log)
                .map(|sealed| self.logs[sealed].directory());
            former.into_iter().for_each(|path| self.outbox.remove(path));
        }
        self.awaited_marks.push(log, AwaitedMark::Base);
        true
    }

    /// Whether a reset to `base` keeps the records below it.
    #[must_use]
    pub fn has_generation_at(&self, log: LogId, base: Offset) -> bool {
        let draft = self.generations.drafts.get(&log);
        draft.is_some_and(|it| it.id.base == base && matches!(it.phase, Phase::Ready(_)))
            || self.generation_id(log).is_some_and(|id| id.base == base)
    }

    /// Whether the log is being reset.
    #[must_use]
    pub fn is_resetting(&self, log: LogId) -> bool {
        self.logs[log].resets_to().is_some()
    }

    fn mark_draft(&mut self, log: LogId, resets: bool) -> Option<Mark> {
        let key = self.logs[log].key;
        let draft = self.generations.drafts.get_mut(&log)?;
        let Phase::Ready(manifest) = draft.phase.clone() else {
            return None;
        };
        let start = Offset(manifest.start);
        draft.phase = Phase::Marking(manifest);
        Some(Mark::Base {
            key,
            generation: draft.id,
            start,
            resets,
        })
    }

    /// The mark of a reset to `to`, if a generation ends there.
    pub(crate) fn reset_to_base(&mut self, log: LogId, to: Offset) -> Option<Mark> {
        let is_drafted = self
            .generations
            .drafts
            .get(&log)
            .is_some_and(|it| it.id.base == to);
        is_drafted
            .then(|| self.mark_draft(log, true))
            .flatten()
            .or_else(|| {
                let generation = self.generation_id(log).filter(|id| id.base == to)?;
                let (key, start) = (self.logs[log].key, self.log_start(log));
                Some(Mark::Base {
                    key,
                    generation,
                    start,
                    resets: true,
                })
            })
    }

    /// The mark of a reset is durable, and the live log is empty.
    pub(crate) fn generation_reset(&mut self, now: Now, log: LogId) {
        let (to, draft) = (self.live_start(log), self.generations.drafts.get(&log));
        if draft.is_some_and(|it| it.id.base == to && matches!(it.phase, Phase::Marking(_))) {
            self.swap_generation(now, log);
        } else if self.generation_id(log).is_some_and(|id| id.base < to) {
            self.trim_generation(log, to);
        }
    }

    /// The mark of the draft is durable.
    pub(crate) fn swap_generation(&mut self, now: Now, log: LogId) {
        let draft = self.take_draft(log).map(|it| (it.phase, it.corrupt_files));
        let Some((Phase::Marking(manifest), corrupt_files)) = draft else {
            unreachable!("a draft stays while its mark is on the way");
        };
        let (id, key, directory) = (
            manifest.id(),
            self.logs[log].key,
            self.logs[log].directory(),
        );
        // The ledger has every deletion that is durable or on its way.
        let start = self
            .ledger
            .marks(&key)
            .map_or(Offset::ZERO, |it| it.log_start);
        let is_repair = self.generation_id(log) == Some(id);
        self.outbox.event(StoreEvent::Compacted { log });
        if start >= id.base {
            return self.remove_later(generation_directory(&directory, id));
        }
        let former = self.close_generation(log);
        let times = former.map_or_else(Times::default, |(path, times)| {
            if !is_repair {
                self.remove_later(path);
            }
            times
        });
        let (manifest, missing) = (Some(manifest), Vec::new());
        self.open_generation(
            now,
            log,
            Found {
                id,
                start,
                manifest,
                missing,
                times,
            },
        );
        if is_repair && !mutant("K34") {
            let sealed = self.sealed_log(log).expect("it was opened");
            for file in corrupt_files {
                if self.logs[sealed].segments.at_base(file).is_some() {
                    self.note_corrupt_file(log, file);
                }
            }
        }
        let state = &mut self.logs[log];
        let overtaken = state.ends.skip_to(id.base);
        state.holes.note_peer_start(id.base);
        state.forget_deleted_holes();
        if state
            .segments
            .active()
            .is_some_and(|it| it.base_offset < id.base)
        {
            self.seal_active(log);
        }
        overtaken
            .into_iter()
            .for_each(|offset| self.move_log_start(log, offset));
        self.outbox
            .event(StoreEvent::LogStart { log, offset: start });
        self.remove_below(log, id.base);
        self.wake(log);
    }

    /// Opens the generation that recovery has found.
    pub(crate) fn open_recovered_generation(&mut self, now: Now, log: LogId, found: Found) {
        let (key, generation, start) = (self.logs[log].key, found.id, found.start);
        if self.ledger.marks(&key).and_then(|it| it.generation) != Some(generation) {
            self.ledger.record(Mark::Base {
                key,
                generation,
                start,
                resets: false,
            });
        }
        self.open_generation(now, log, found);
    }

    fn open_generation(&mut self, now: Now, log: LogId, found: Found) {
        let Found {
            id,
            start,
            manifest,
            missing,
            mut times,
        } = found;
        let live = &self.logs[log];
        let spec = PartitionSpec {
            topic_id: live.key.topic_id,
            topic: String::new(),
            partition: live.key.partition,
            quorum: Quorum::OfOne,
            has_peers: false,
            config: live.config.clone(),
        };
        let path = LogFile::CompactionTimes.path(&live.directory());
        let mut sealed = Log::empty(spec, Rc::clone(&live.topic));
        sealed.generation_of = Some(Box::new((log, id)));
        match &manifest {
            Some(manifest) => sealed.open_files(now, manifest, start, &missing),
            None => drop(sealed.holes.declare(start, id.base)),
        }
        sealed.ends = Ends::recovered(start, sealed.end_at(id.base));
        self.attach_segments(&mut sealed);
        if times.note(id.base, now.wall_ms) {
            self.request_in_background(
                log,
                DiskOperation::WriteWhole {
                    path,
                    bytes: times.encode(),
                },
            );
        }
        self.logs[log].compacted = Some(Box::new(Compacted {
            id,
            sealed: self.logs.add(sealed),
            manifest,
            planned_start: start,
            corrupt_files: missing.into_iter().collect(),
            is_lost: false,
            times,
        }));
    }

    /// Forgets the generation of a log. Returns its directory and its times.
    fn close_generation(&mut self, log: LogId) -> Option<(String, Times)> {
        let compacted = self.logs[log].compacted.take()?;
        let sealed = self.logs.remove(compacted.sealed);
        for segment in sealed.segments.iter() {
            self.detach_segment(segment.file.file);
        }
        self.dropped.retired.push(compacted.sealed);
        Some((sealed.directory(), compacted.times))
    }

    /// The log is dropped, and its directory with all generations.
    pub(crate) fn forget_generations(&mut self, log: LogId) {
        self.take_draft(log);
        self.close_generation(log);
    }

    /// A log start is durable: the generation, or its files below, go.
    pub(crate) fn trim_generation(&mut self, log: LogId, start: Offset) {
        let Some(compacted) = self.logs[log].compacted.as_mut() else {
            return;
        };
        let (id, sealed) = (compacted.id, compacted.sealed);
        compacted.planned_start = compacted.planned_start.max(start);
        if start >= id.base {
            self.discard_draft(log, id);
            let (directory, _) = self.close_generation(log).expect("it has one");
            self.remove_later(directory);
            self.outbox.event(StoreEvent::Compacted { log });
            return self.wake(log);
        }
        let state = &mut self.logs[sealed];
        let offset = start.max(state.ends.start());
        state.ends.move_start(offset);
        state.holes.forget_below(offset);
        for segment in state.segments.remove_below(offset) {
            let path = self.detach_segment(segment.file.file);
            self.remove_later(path);
            let compacted = self.logs[log].compacted.as_mut().expect("it has one");
            compacted.corrupt_files.remove(&segment.base_offset);
        }
        self.outbox.event(StoreEvent::LogStart { log, offset });
    }
}

impl Log {
    /// Gives a sealed log its segments. Those in `missing` are holes.
    fn open_files(&mut self, now: Now, manifest: &Manifest, start: Offset, missing: &[Offset]) {
        for file in manifest.files_from(start) {
            let segment = sealed_segment(now, Epoch(manifest.epoch), file);
            if missing.contains(&segment.base_offset) && !mutant("K16") {
                self.holes
                    .declare(segment.base_offset.max(start), segment.next_offset);
            }
            self.segments.push(segment);
        }
    }
}

fn sealed_segment(now: Now, epoch: Epoch, file: &ManifestFile) -> Segment {
    let on_disk = SegmentFile {
        state: FileState::Ready,
        ..SegmentFile::absent(FileId(0), file.size_bytes())
    };
    let index = SparseIndex::from_entries(file.index.clone()).expect("the manifest is valid");
    Segment {
        end_position: file.end_position,
        next_offset: Offset(file.next_offset),
        max_timestamp: file.max_timestamp,
        last_append_ms: now.wall_ms,
        unchecked: Unchecked::upto(file.end_position),
        ..Segment::empty(
            (Offset(file.base_offset), epoch),
            on_disk,
            index,
            Stage::Finalized,
        )
    }
}
