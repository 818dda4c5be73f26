//! What must hold of a shard between two turns, as code: its books agree with what they are about. Tests
//! and simulations check it after each turn; a node that serves does not, because it goes through all there
//! is.

use highwater_base::CoreId;

use crate::shard::Shard;

impl Shard {
    /// Panics with the rule when one does not hold.
    pub fn check_invariants(&self) {
        self.core.store.check_invariants();
        assert!(self.core.effects.is_empty(), "a turn leaves no effect");
        self.check_replication();
        self.check_connections();
        self.check_backlog();
        self.check_memory();
    }

    /// The part of [`Shard::check_invariants`] that is about consensus and replication.
    pub fn check_replication(&self) {
        if let Some(replicator) = &self.core.replicator {
            replicator.check_invariants(&self.core.store);
        }
    }

    /// Compares what this core's fetches take for granted with the logs, which `shard_of` has. Returns how
    /// many partitions that were.
    pub fn audit_fetches<'a>(&self, shard_of: impl Fn(CoreId) -> Option<&'a Shard>) -> u64 {
        self.fetches
            .audit(|core| shard_of(core).map(|it| (&it.core, &it.fetches)))
    }

    fn check_connections(&self) {
        let connections = || self.core.connections.iter().map(|(_, one)| one);
        let sessions = connections().filter(|one| one.session.is_some()).count();
        assert_eq!(
            self.core.counters.fetch_sessions, sessions as u64,
            "fetch sessions are counted"
        );
        let listed: usize = connections().map(|one| one.fetches.len()).sum();
        assert_eq!(
            self.fetches.pending_count(),
            listed,
            "every pending fetch is of a connection, and known to it"
        );
        let kept = connections()
            .filter(|one| one.subscription.is_some())
            .count();
        assert_eq!(
            self.fetches.subscriptions.count(),
            listed + kept,
            "every subscription is of a fetch or a connection"
        );
        let listed: usize = connections()
            .map(|one| one.coordinator_requests.len())
            .sum();
        assert_eq!(
            self.coordinators.gathers_open(),
            listed,
            "every request to a coordinator is of a connection, and known to it"
        );
    }

    fn check_backlog(&self) {
        assert_eq!(
            self.produces.backlog().bytes(),
            self.produces.unacknowledged_bytes()
                + self.core.unpacking.produced_bytes()
                + self.produces.unverified_bytes(),
            "the backlog is what waits for the disk and what waits to be unpacked or verified"
        );
    }

    fn check_memory(&self) {
        let config = &self.core.node.config;
        let cache_bytes = (config.tail_cache_mb << 20) + config.read_cache_bytes();
        let bytes = self.core.store.buffer_bytes();
        assert!(
            bytes <= cache_bytes,
            "buffers take {bytes} of {cache_bytes} bytes"
        );
    }
}
