//! The broker's part in bringing a short log to the end of the bucket.

use std::collections::BTreeMap;

use highwater_base::BatchHeader;
use highwater_meta::Change;
use highwater_meta::image::archive::{Proposal, Resumption};
use highwater_store::{AppendError, LogId};

use crate::core::Core;
use crate::parts::context::Context;

/// In one change of the metadata. Leaders repeat the others at their next check.
const PROPOSALS_MAX: usize = 1000;

/// What the leaders of this core want the metadata to record.
#[derive(Debug, Default)]
pub(crate) struct Proposals(BTreeMap<LogId, Proposal>);

impl Proposals {
    pub fn add(&mut self, core: &Core, log: LogId, offset: i64) {
        let Some(settings) = core
            .tiers
            .settings(log)
            .filter(|_| self.0.len() < PROPOSALS_MAX)
        else {
            return;
        };
        let proposal = Proposal {
            topic_id: settings.prefix.topic.0,
            partition: settings.prefix.partition as i32,
            number: settings.prefix.number,
            accepted_ms: settings.accepted_ms,
            resumption: Resumption {
                epoch: core.store.epoch(log).0,
                offset,
            },
        };
        self.0.insert(log, proposal);
    }

    pub fn take(&mut self) -> Option<Change> {
        (!self.0.is_empty())
            .then(|| Change::Resume(std::mem::take(&mut self.0).into_values().collect()))
    }
}

/// Appends the batches as far as they continue the log. Its leader offers the rest again.
pub(super) fn append(
    cx: &mut Context<'_>,
    log: LogId,
    batches: &[Vec<u8>],
) -> Result<(), AppendError> {
    for batch in batches {
        let header = BatchHeader::parse(batch).expect("the core has built it");
        if !cx.core.may_append(log) || header.base_offset != cx.core.store.log_end(log).0 {
            break;
        }
        // No client has sent these offsets, so the meters do not count them.
        match cx.core.store.append(log, cx.now, &header, batch, None) {
            Ok(_) => cx.core.note_appended(log),
            Err(AppendError::Busy | AppendError::NoMemory) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
