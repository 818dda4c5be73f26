//! A change that places many partitions is decided, encoded and appended in three turns.
//!
//! The controller appends nothing else meanwhile, so the decision still fits the image.

use highwater_base::Offset;
use highwater_meta::MetadataRecord;
use highwater_meta::record::encode_batch;

use super::backlog::{may_lag, slice_partitions};
use crate::base::message::Message;
use crate::core::Core;
use crate::parts::context::Context;

/// A decided change that is not in the log yet.
#[derive(Debug)]
pub(super) struct Proposal {
    /// The end of the metadata log when it was decided.
    pub at: Offset,
    stage: Stage,
    /// Its [`Message::ProposalSlice`] has arrived.
    pub is_due: bool,
}

#[derive(Debug)]
enum Stage {
    Decided(Vec<MetadataRecord>),
    Encoded(Vec<u8>),
}

/// Whether these records should take several turns.
pub(super) fn is_wide(core: &Core, records: &[MetadataRecord]) -> bool {
    let mut placed = 0;
    for record in records {
        if let MetadataRecord::Replicas { partitions, .. } = record {
            placed += partitions.len();
        }
    }
    placed > slice_partitions(core) && may_lag(core)
}

impl Proposal {
    pub fn new(cx: &mut Context<'_>, at: Offset, records: Vec<MetadataRecord>) -> Proposal {
        cx.out.continue_later(cx.core.id, Message::ProposalSlice);
        Proposal {
            at,
            stage: Stage::Decided(records),
            is_due: false,
        }
    }

    /// Takes the step that is due, and returns the batch after the last one.
    pub fn advance(&mut self, cx: &mut Context<'_>) -> Option<Vec<u8>> {
        // A node that is stopping does not wait for slices.
        while std::mem::take(&mut self.is_due) || !may_lag(cx.core) {
            match &mut self.stage {
                Stage::Decided(records) => {
                    self.stage = Stage::Encoded(encode_batch(records, cx.now.wall_ms));
                    cx.out.continue_later(cx.core.id, Message::ProposalSlice);
                }
                Stage::Encoded(batch) => return Some(std::mem::take(batch)),
            }
        }
        None
    }
}
