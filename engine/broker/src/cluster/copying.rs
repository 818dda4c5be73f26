//! A process that has given up a damaged metadata log (`boot/metadata_copy`) follows the coordinator until
//! it has the whole log again, notes that, and starts again.
//!
//! It gives no vote, for it lacks what it has acknowledged. It applies nothing and opens no partition: an
//! old record may move away what has come back since.

use highwater_base::Now;
use highwater_base::disk::DiskError;
use highwater_port::Outbox;

use crate::message::Message;
use crate::shard::Shard;

/// The file that says how far a copy is.
pub const COPY_PATH: &str = "metadata-copy";
/// Of its write.
pub(super) const COPY_TICKET: u32 = 1;
/// What the disk has not taken is written again after this time.
const AGAIN_MS: u64 = 1_000;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Copying {
    /// Nothing is noted before this moment.
    note_at_ns: u64,
}

impl Shard {
    /// The turn ends: notes that the copy is whole, if it is.
    pub(super) fn note_copy(&mut self, now: Now) {
        let Shard { member, core, .. } = self;
        if let Some(member) = member
            && let Some(copying) = member.metadata.as_mut().and_then(|it| it.copying.as_mut())
            && let Some(control) = member.replicator.control()
            && now.reached(copying.note_at_ns)
            && control.has_caught_up()
        {
            let (store, log) = (&mut core.store, control.log());
            let end = store.log_end(log);
            if store.committed_durable_end(log) == end {
                copying.note_at_ns = u64::MAX;
                store.write_file(
                    COPY_PATH.to_owned(),
                    end.0.to_le_bytes().to_vec(),
                    COPY_TICKET,
                );
            }
        }
    }

    /// That is on disk, or could not be written.
    pub(super) fn copy_noted(
        &mut self,
        now: Now,
        result: Result<(), DiskError>,
        out: &mut Outbox<Message>,
    ) {
        if let Err(error) = result {
            tracing::error!(%error, "cannot write {COPY_PATH}; retrying");
            let note_at_ns = now.plus_ms(AGAIN_MS);
            self.metadata_replica().expect("core 0 copies").copying = Some(Copying { note_at_ns });
        } else {
            tracing::info!("the metadata log has been copied; restarting to load it");
            out.start_again();
        }
    }
}
