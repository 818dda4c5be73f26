//! Which appends of a log the journal takes, and their entries.
//!
//! They go on in a segment that has a durable batch or an entry already, and may begin one more segment.
//! Every segment before that one has its file.

use std::rc::Rc;

use highwater_base::limits::BLOCK_BYTES;

use super::block::{Beginning, Encoder, Entry, SegmentName};
use crate::log::{Log, LogEnd};
use crate::segment::{FileState, Naming, Segment, SegmentHeader, Stage};
use crate::tail::TailBuffer;
use crate::utilization::Load;

/// A log with more to write amortizes the filesystem's commit by itself.
const APPEND_BYTES_MAX: u64 = 128 << 10;

/// How much the journal takes of one log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub load: Load,
    /// The limit unless the load is low.
    pub bytes: u64,
}

/// The appends of a log from some place to its end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Appends {
    from: LogEnd,
    pub bytes: usize,
    /// The active segment begins among them...
    pub begins_segment: bool,
    /// ...and its file does not exist yet.
    pub lacks_file: bool,
}

impl Log {
    /// The appends for the log's next entries, if they are fit for the journal.
    pub(super) fn appends_to_journal(&self, share: Share) -> Option<Appends> {
        let active = self.segments.last()?;
        let from = self.journalled.end().unwrap_or(self.ends.durable());
        let begins_segment = from.offset <= active.base_offset;
        let has_place = self.has_unissued_appends()
            && active.stage == Stage::Active
            && self.holes.is_empty()
            && self.tail.loading.is_none()
            && match begins_segment {
                true => self.may_begin(active, from),
                false => from.segment_base == active.base_offset,
            };

        let bytes = has_place.then(|| self.bytes_between(from, self.memory_end()))?;
        let is_small = bytes <= APPEND_BYTES_MAX
            && match share.load {
                Load::Low => true,
                Load::High => bytes <= share.bytes && self.tail.large_batch_end <= from.offset,
                // A second copy of full batches would halve their throughput.
                Load::Saturated => bytes <= share.bytes && self.tail.full_batch_end <= from.offset,
            };
        is_small.then_some(Appends {
            from,
            bytes: bytes as usize,
            begins_segment,
            lacks_file: begins_segment && active.file.state != FileState::Ready,
        })
    }

    fn may_begin(&self, active: &Segment, from: LogEnd) -> bool {
        let continues =
            |it: &Segment| it.base_offset == from.segment_base && it.base_offset < from.offset;
        // Recovery may have found the segment, without a batch.
        let is_new = self
            .tail
            .find(active.base_offset)
            .is_some_and(|it| it.file_start == 0);
        is_new
            && self.owed_file.is_none()
            && (from.offset == active.base_offset || self.previous_segment().is_some_and(continues))
    }

    fn previous_segment(&self) -> Option<&Segment> {
        self.segments.iter().nth_back(1)
    }

    /// The sequence that the entries of `appends` do not reach.
    pub(super) fn journal_end_with(&self, appends: Appends, encoder: &Encoder<'_>) -> u64 {
        let beginnings = usize::from(appends.begins_segment);
        encoder.end_with(
            appends.bytes + beginnings * 2 * Beginning::BYTES_MAX,
            self.tail.newest_behind(appends.from.offset).count() + beginnings,
        )
    }

    pub(super) fn put_entries(&self, appends: Appends, encoder: &mut Encoder<'_>) {
        let active = self.segments.last().expect("the appends end in it");
        for tail in self.tail.behind(appends.from.offset) {
            let is_active = tail.segment_base == active.base_offset;
            let holder = if is_active {
                Some(active)
            } else {
                self.previous_segment()
            };
            let segment = SegmentName {
                key: self.key,
                base_offset: tail.segment_base,
                epoch: holder.expect("a buffer has its segment").epoch,
            };

            let mut position = tail.first_position;
            if !(is_active && appends.begins_segment) {
                position = position.max(appends.from.position);
            } else if tail.file_start == 0 {
                encoder.put_beginning(segment, &self.beginning(active, tail));
            }

            let at = (position - tail.file_start) as usize;
            let bytes = tail.buffer.slice(at, tail.buffer.filled() - at);
            encoder.put(Entry {
                segment,
                position: position as u32,
                bytes,
            });
        }
    }

    /// `first` is the buffer with the segment's header.
    #[cold]
    fn beginning(&self, segment: &Segment, first: &TailBuffer) -> Beginning {
        let header = SegmentHeader::decode(first.buffer.slice(0, BLOCK_BYTES));
        let header = header.expect("this process has encoded it");
        Beginning {
            cluster_id: header.cluster_id,
            prev_epoch: header.prev_epoch,
            prepared: match segment.file.naming {
                Naming::Prepared(number) | Naming::Renaming(number) => Some(number),
                Naming::Final => None,
            },
            topic: Rc::clone(&self.topic),
        }
    }
}
