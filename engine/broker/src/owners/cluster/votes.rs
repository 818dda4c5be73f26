//! Writes the elector's states one at a time, so that an earlier state never replaces a later one.

use highwater_base::disk::DiskError;
use highwater_consensus::QuorumState;
use highwater_store::Store;

use super::vote_file;
use crate::parts::context::Context;

const VOTE_TICKET: u32 = 0;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct VoteWriter {
    run: u64,
    in_flight: Option<QuorumState>,
    /// The result for the first of its two files.
    first: Option<Result<(), DiskError>>,
    next: Option<QuorumState>,
}

impl VoteWriter {
    pub fn of_run(run: u64) -> VoteWriter {
        VoteWriter {
            run,
            ..VoteWriter::default()
        }
    }

    pub fn write(&mut self, store: &mut Store, state: QuorumState) {
        if self.in_flight.is_some() {
            self.next = Some(state);
            return;
        }
        for (path, bytes) in vote_file::files(&state, self.run) {
            store.write_file(path, bytes, VOTE_TICKET);
        }
        self.in_flight = Some(state);
    }

    /// The write of one of the two files has ended.
    pub fn written(&mut self, cx: &mut Context<'_>, result: Result<(), DiskError>) {
        let Some(first) = self.first.take() else {
            self.first = Some(result);
            return;
        };
        let result = first.and(result);
        let state = self.in_flight.take().expect("a state was being written");
        if let Err(error) = result {
            tracing::error!(%error, "cannot write a vote or the voter set; this node takes no \
                part in elections until the write succeeds");
        }
        if let Some(next) = self.next.take() {
            self.write(&mut cx.core.store, next);
        }
        cx.replicate(|replicator, step| replicator.persisted(step, &state, result.is_ok()));
    }
}
