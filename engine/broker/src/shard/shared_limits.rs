//! Limits that hold for all shards of a node together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use super::Shard;

/// The host creates one for each process, and applies it to every shard before the shard starts.
#[derive(Debug)]
pub struct SharedLimits {
    /// The peer connections for which the process has descriptors and memory.
    pub peer_capacity: usize,
    /// The peer connections that the host allows at present. Core 0 derives it from the registrations.
    pub peer_limit: Arc<AtomicUsize>,
    scrub_schedule: Arc<AtomicU64>,
}

impl SharedLimits {
    #[must_use]
    pub fn new(peer_capacity: usize) -> SharedLimits {
        SharedLimits {
            peer_capacity,
            peer_limit: Arc::new(AtomicUsize::new(peer_capacity)),
            scrub_schedule: Arc::default(),
        }
    }

    pub fn apply_to(&self, shard: &mut Shard) {
        shard
            .core
            .store
            .share_scrub_rate(Arc::clone(&self.scrub_schedule));
        if let Some(replicator) = &mut shard.core.replicator {
            replicator
                .links()
                .set_capacity(self.peer_capacity, Arc::clone(&self.peer_limit));
        }
    }
}
