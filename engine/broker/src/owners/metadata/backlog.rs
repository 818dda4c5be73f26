//! The logs that one batch of metadata has yet to open, configure or close. `replicas/sliced` does that.
//!
//! * The image takes a whole batch in one turn, so no request sees half a change. Only elections and
//!   reassignments, each a change of its own, and the skipped records of a snapshot may end a slice.
//! * Logs are closed before that turn, and opened or configured after it. So every log has its topic.
//! * A partition without a log counts as another node's: clients get NOT_LEADER_OR_FOLLOWER, and retry.
//! * The core reports the batch as applied, and begins the next, only when the backlog is empty. So the
//!   response to the change still means that it is in force on all cores of the node.
//! * Fences, leads and checkpoint requests may overtake a batch. They also do on a node that is slow to
//!   receive it, so their senders retry. A replica promises nothing before its log is open.

use std::collections::VecDeque;
use std::ops::Range;

use highwater_base::{Timestamp, TopicId};
use highwater_membership::Record;
use highwater_meta::image::{Effect, is_internal};
use highwater_meta::{MetadataRecord, Topic};

use crate::base::message::CommittedBatch;
use crate::base::shutdown::Stop;
use crate::core::Core;

/// The logs of one slice on a standalone node.
const SLICE_LOGS: usize = 128;
/// Opening a log takes as long as encoding or decoding this many records.
const RECORDS_PER_LOG: usize = 8;

/// In a cluster, opening or electing a replica takes twice as long as refreshing it in a sweep.
fn slice_logs(core: &Core) -> usize {
    let replicator = core.replicator.as_ref();
    replicator.map_or(SLICE_LOGS, |it| it.logs_per_turn().div_ceil(2))
}

/// The partitions of one slice. They are spread evenly over the cores.
pub(crate) fn slice_partitions(core: &Core) -> usize {
    slice_logs(core) * core.cores
}

/// The records that one slice encodes, decodes or skips.
pub(super) fn slice_records(core: &Core) -> usize {
    slice_logs(core) * RECORDS_PER_LOG
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Open,
    Configure,
    Close {
        decided_ms: Timestamp,
        /// This core has written the note of the topic's quarantine entry.
        has_note: bool,
    },
}

/// An action on those logs of a topic that are on this core.
#[derive(Debug)]
pub(crate) struct Job {
    pub action: Action,
    pub topic: TopicId,
    pub partitions: Range<u32>,
}

/// The jobs of the batch that a core is applying.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub jobs: VecDeque<Job>,
    /// How many partitions the batch has affected so far; `None` between batches.
    affected: Option<usize>,
    /// The records that [`Backlog::count_record`] has counted since it last ended a slice.
    records: usize,
    /// The records of the batches that have followed each other without a pause.
    records_in_a_row: usize,
}

impl Backlog {
    /// Plans the deletions at the start of a batch. Further calls for the same batch do nothing.
    pub fn begin_batch(&mut self, core: &Core, batch: &CommittedBatch) {
        if self.affected.is_some() {
            return;
        }
        self.affected = Some(0);
        // No log may be closed for a record that the image skips.
        if core.image.is_in_snapshot() {
            return;
        }

        for record in batch.records.iter() {
            let MetadataRecord::TopicDeleted { topic_id } = record else {
                break;
            };
            if let Some(topic) = core.image.topic(TopicId(*topic_id)) {
                let action = Action::Close {
                    decided_ms: batch.decided_ms,
                    has_note: false,
                };
                self.defer(core, action, topic, 0..topic.partitions);
            }
        }
    }

    /// Counts a record that the image has just taken. Returns whether a slice ends with it.
    pub fn count_record(&mut self, core: &Core, effect: &Effect) -> bool {
        let is_of_one_partition = matches!(
            effect,
            Effect::Cluster(
                Record::Elect { .. }
                    | Record::TransferLeadership { .. }
                    | Record::ChangeVoters { .. }
                    | Record::Reassign { .. },
                _
            )
        );
        let limit = if is_of_one_partition {
            slice_partitions(core).min(slice_records(core))
        } else if core.image.is_in_snapshot() {
            slice_records(core)
        } else {
            return false;
        };

        self.records += 1;
        let ends_slice = self.records >= limit && may_lag(core);
        if ends_slice {
            self.records = 0;
        }
        ends_slice
    }

    pub fn end_batch(&mut self) {
        assert!(self.jobs.is_empty(), "a batch ends after its jobs");
        self.affected = None;
    }

    /// Counts the records of a complete batch. Returns whether a slice ends before the next batch, which
    /// is already waiting if `is_behind`.
    pub fn count_batch(&mut self, core: &Core, records: usize, is_behind: bool) -> bool {
        self.records_in_a_row += records;
        let ends_slice = is_behind && self.records_in_a_row >= slice_records(core) && may_lag(core);
        if ends_slice || !is_behind {
            self.records_in_a_row = 0;
        }
        ends_slice
    }

    /// If so many partitions exceed a slice, even the first of them is deferred.
    pub fn expect(&mut self, core: &Core, partitions: usize) {
        if partitions > slice_partitions(core) {
            self.affected = self.affected.max(Some(partitions));
        }
    }

    /// Adds a job and returns true, unless the work has to be done together with its record.
    pub fn defer(
        &mut self,
        core: &Core,
        action: Action,
        topic: &Topic,
        partitions: Range<u32>,
    ) -> bool {
        let affected = self.affected.as_mut().expect("a batch has begun");
        *affected += partitions.len();

        // A coordinator expects all logs of its topic at once.
        let defers =
            *affected > slice_partitions(core) && may_lag(core) && !is_internal(&topic.name);
        if defers {
            self.jobs.push_back(Job {
                action,
                topic: topic.id,
                partitions,
            });
        }
        defers
    }
}

/// Whether metadata may be applied in slices. A joining core has no clients yet. It must also apply its
/// registration in the order of core 0's messages, and may be loading a snapshot.
pub(crate) fn may_lag(core: &Core) -> bool {
    !core.is_joining() && core.stop == Stop::Serving
}
