//! A wide change is received, decided, encoded and appended in separate turns.
//!
//! From the decision on, the controller appends nothing else, so the decision still fits the image.

use highwater_base::Offset;
use highwater_meta::record::BatchEncoder;
use highwater_meta::{Change, MetadataRecord};

use super::backlog::{may_lag, slice_partitions, slice_records};
use crate::base::jobs::Job;
use crate::core::Core;
use crate::parts::context::Context;

/// A decided change that is not in the log yet.
#[derive(Debug)]
pub(super) struct Proposal {
    /// The end of the metadata log when it was decided.
    pub at: Offset,
    unencoded: std::vec::IntoIter<MetadataRecord>,
    encoder: BatchEncoder,
}

/// Whether this change should be decided in a later turn than the one that has decoded it.
pub(super) fn has_many_entries(core: &Core, change: &Change) -> bool {
    change.entries() > slice_records(core) && may_lag(core)
}

/// Whether these records should take several turns.
pub(super) fn is_wide(core: &Core, records: &[MetadataRecord]) -> bool {
    let mut placed = 0;
    for record in records {
        if let MetadataRecord::Replicas { partitions, .. } = record {
            placed += partitions.len();
        }
    }
    (placed > slice_partitions(core) || records.len() > slice_records(core)) && may_lag(core)
}

impl Proposal {
    pub fn new(cx: &mut Context<'_>, at: Offset, records: Vec<MetadataRecord>) -> Proposal {
        cx.core.jobs.request(Job::Proposal);
        Proposal {
            at,
            unencoded: records.into_iter(),
            encoder: BatchEncoder::default(),
        }
    }

    /// Takes one step for each slice of [`Job::Proposal`], and returns the batch after the last one.
    pub fn advance(&mut self, cx: &mut Context<'_>) -> Option<Vec<u8>> {
        // A node that is stopping does not wait for slices.
        while !cx.core.jobs.is_queued(Job::Proposal) || !may_lag(cx.core) {
            if self.unencoded.as_slice().is_empty() {
                return Some(std::mem::take(&mut self.encoder).finish());
            }
            self.encoder.step(&mut self.unencoded, cx.now.wall_ms);
            cx.core.jobs.request(Job::Proposal);
        }
        None
    }
}
