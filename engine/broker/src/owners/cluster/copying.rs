//! A process that has discarded a corrupt metadata log (`boot/metadata_copy`) follows the controller until
//! it has the whole log again, records that in a file, and restarts.
//!
//! So does one whose log was emptied for a snapshot that has not arrived yet. Only that one votes, because
//! the other lacks what it has acknowledged. Neither applies a record or opens a partition, because an old
//! record may remove a replica that has come back since.

use highwater_base::disk::DiskError;

use crate::parts::context::Context;

/// The file that says how far a copy is.
pub const COPY_PATH: &str = "metadata-copy";
pub(super) const COPY_TICKET: u32 = 1;
/// The delay before a failed write is retried.
const RETRY_MS: u64 = 1_000;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Copying {
    /// The file is not written before this time.
    write_at_ns: u64,
}

impl Copying {
    /// Writes the file if the copy is complete.
    pub fn end_turn(&mut self, cx: &mut Context<'_>) {
        let control = cx.core.control().expect("core 0 copies");
        let (has_caught_up, log) = (control.has_caught_up(), control.log());
        let store = &mut cx.core.store;
        let end = store.log_end(log);
        if cx.now.reached(self.write_at_ns)
            && has_caught_up
            && store.committed_durable_end(log) == end
        {
            self.write_at_ns = u64::MAX;
            store.write_file(
                COPY_PATH.to_owned(),
                end.0.to_le_bytes().to_vec(),
                COPY_TICKET,
            );
        }
    }

    /// The write of the file has ended.
    pub fn written(&mut self, cx: &mut Context<'_>, result: Result<(), DiskError>) {
        if let Err(error) = result {
            tracing::error!(%error, "cannot write {COPY_PATH}; retrying");
            self.write_at_ns = cx.now.plus_ms(RETRY_MS);
        } else {
            tracing::info!("the metadata log has been copied; restarting to load it");
            cx.out.start_again();
        }
    }
}
