//! What core 0 has of the metadata log beyond other cores.

use std::sync::Arc;

use highwater_meta::{Controller, MetadataRecord};
use highwater_store::LogId;

use super::shared_settings::Sharing;
use crate::machine_log::MachineLog;
use crate::quarantine::{DeleteRetention, Entry, Removals};

/// What a batch of the metadata log is for, once it is durable.
#[derive(Debug)]
pub(super) enum MetadataWrite {
    /// A change: every core applies it.
    Change(Arc<Vec<MetadataRecord>>),
    /// The whole image: what is before it in the log may go.
    Snapshot,
    /// Topics that were put back from quarantine: their entries there are done with.
    Restored(Vec<Entry>),
}

/// The one place of a node that writes metadata.
#[derive(Debug)]
pub struct MetadataLeader {
    pub controller: Controller,
    pub(super) log: MachineLog<MetadataWrite>,
    /// Topics put back from quarantine: the image has them though the log does not.
    pub(super) restored: Vec<(MetadataRecord, Entry)>,
    /// Data in quarantine that goes when its time has come.
    pub removals: Removals,
    pub(super) sharing: Sharing,
}

impl MetadataLeader {
    /// Leads the metadata log `log`.
    #[must_use]
    pub fn new(controller: Controller, log: LogId, retention: DeleteRetention) -> MetadataLeader {
        MetadataLeader {
            controller,
            log: MachineLog::new(log),
            restored: Vec::new(),
            removals: Removals::new(retention),
            sharing: Sharing::default(),
        }
    }

    /// The metadata log in the store.
    #[must_use]
    pub fn log_id(&self) -> LogId {
        self.log.id()
    }

    /// The image has these topics though the log does not; their entries go once it does.
    pub fn restore(&mut self, topics: Vec<(MetadataRecord, Entry)>) {
        self.restored = topics;
    }
}
