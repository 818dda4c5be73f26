//! Bytes of a file that are not what they must be: who has to know.

use std::sync::Arc;

use highwater_base::CoreId;
use highwater_base::disk::FileId;
use highwater_port::Outbox;
use highwater_store::{Hole, LogId};

use super::table::Fetches;
use crate::base::message::Message;
use crate::core::Core;

impl Fetches {
    /// A range of a file could not be sent: the core whose log it is of checks it.
    pub fn bad_range(
        &self,
        core: &mut Core,
        file: FileId,
        position: u64,
        out: &mut Outbox<Message>,
    ) {
        let own = core.store.file_name(file).map(|name| name.path.clone());
        if let Some(path) = own {
            tracing::warn!(
                path,
                position,
                "cannot send a range of a segment; verifying it"
            );
            core.store.suspect(&path, position);
            return;
        }
        // Whose it is the path does not say.
        if let Some(path) = self.foreign_files.path_of(file) {
            for other in (0..core.cores).map(|other| CoreId(other as u16)) {
                if other != core.id {
                    let path = Arc::clone(&path);
                    out.mail(other, Message::BadRange { path, position });
                }
            }
        }
    }
}

/// Logs that records are damaged on disk.
pub(crate) fn report_damage(core: &Core, log: LogId, hole: Hole) {
    let key = core.store.key(log);
    let entry = key.and_then(|key| core.table.by_id(key.topic_id));
    let topic = entry.map_or("", |entry| &entry.name);
    let partition = key.map_or(-1, |key| key.partition.0);
    let (from, to) = (hole.from, hole.to);
    if core.store.awaits_repair(log) {
        tracing::warn!(
            topic,
            partition,
            from,
            to,
            "records are corrupt on disk; requesting them from other replicas"
        );
        return;
    }
    tracing::error!(
        topic,
        partition,
        from,
        to,
        "records are corrupt on disk: reads of them fail, and the partition rejects new records; \
         `highwater log verify` on the stopped node has details"
    );
}
