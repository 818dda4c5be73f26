//! Changes of the metadata that a core has requested, and its supply of producer ids, which comes the same
//! way.

use highwater_meta::change::{ChangeOutcome, Deletion};

use crate::producer_ids::ProducerIds;
use crate::request::HeldRequest;
use crate::shard::core::Encoder;
use crate::slab::Slab;

/// A change that this core has requested.
#[derive(Debug)]
pub enum PendingChange {
    /// For a client's request. The response is written from the outcome.
    Client(HeldRequest, Encoder<ChangeOutcome>),
    /// For this core's own supply of producer ids.
    ProducerIds,
    /// For this node's shared settings.
    Publication,
    /// For clients that delete records of this core's partitions.
    Deletions(Vec<Deletion>),
}

/// See the module.
#[derive(Debug, Default)]
pub struct Changes {
    pub(super) pending: Slab<PendingChange>,
    pub producer_ids: ProducerIds,
}
