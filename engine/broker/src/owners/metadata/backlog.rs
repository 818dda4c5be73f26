//! The logs that one batch of metadata has yet to open, configure or close. `replicas/sliced` does that.
//!
//! * The image takes a whole batch in one turn, so no request sees half a change.
//! * Logs are closed before that turn, and opened or configured after it. So every log has its topic.
//! * A partition without a log counts as another node's: clients get NOT_LEADER_OR_FOLLOWER, and retry.
//! * The core reports the batch as applied, and begins the next, only when the backlog is empty. So the
//!   response to the change still means that it is in force everywhere.

use std::collections::VecDeque;
use std::ops::Range;

use highwater_base::{Timestamp, TopicId};
use highwater_meta::image::is_internal;
use highwater_meta::{MetadataRecord, Topic};

use crate::base::message::CommittedBatch;
use crate::base::shutdown::Stop;
use crate::core::Core;

/// The logs of one slice.
const SLICE_LOGS: usize = 128;

/// The partitions of one slice. A standalone node spreads them evenly over its cores.
pub(crate) fn slice_partitions(core: &Core) -> usize {
    SLICE_LOGS * core.cores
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

    pub fn end_batch(&mut self) {
        assert!(self.jobs.is_empty(), "a batch ends after its jobs");
        self.affected = None;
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

/// Whether the logs may lag the image. In a cluster an election would wait behind them. The messages of
/// replicas and of the bucket's checkpoints also rely on a core applying a batch as it arrives.
pub(crate) fn may_lag(core: &Core) -> bool {
    core.cluster.is_none() && !core.image.tiers.is_used() && core.stop == Stop::Serving
}
