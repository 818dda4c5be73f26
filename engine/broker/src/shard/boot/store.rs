//! The store of a core before its logs are recovered.

use highwater_base::CoreId;
use highwater_store::{MarksLedger, Store, StoreConfig};

use super::BootFacts;

/// The journals of all cores take at most this fraction of the data's volume.
const JOURNAL_SHARES: u64 = 8;
const USEFUL_JOURNAL_BYTES: u64 = 1 << 20;

impl BootFacts<'_> {
    pub(super) fn empty_store(&self, core: CoreId) -> Store {
        let ledger = MarksLedger::new(core, self.ledgers);
        Store::new(self.store_config(core), self.identity.cluster_id, ledger)
    }

    fn journal_bytes(&self) -> u64 {
        let configured = self.identity.config.journal_bytes;
        let (Some(space), None) = (self.identity.volume.read(), self.journal_barrier) else {
            return configured;
        };
        // A power of two stays the same across restarts, although some filesystems report varying sizes.
        let share = space.total_bytes / JOURNAL_SHARES / self.identity.cores as u64;
        configured.min(1 << share.max(USEFUL_JOURNAL_BYTES).ilog2())
    }

    fn store_config(&self, core: CoreId) -> StoreConfig {
        let config = &self.identity.config;
        let limits = self
            .identity
            .client_state
            .limits(config, self.identity.cores);
        StoreConfig {
            core,
            cores: self.identity.cores,
            producer_bytes: limits.producer_bytes,
            aborted_bytes: limits.aborted_bytes,
            tail_cache_bytes: config.tail_cache_mb << 20,
            read_cache_bytes: config.read_cache_bytes() - config.splice_bytes(),
            spare_memory: self.identity.store_totals.spare_memory.clone(),
            barrier: self.barrier,
            journal_barrier: self.journal_barrier,
            is_journal_uncached: self.is_journal_uncached,
            ledger_lag_ms: config.ledger_lag_ms,
            ledger_lag_bytes: config.ledger_lag_bytes,
            barriers_in_flight_max: config.barriers_in_flight_max,
            large_write_bytes: config.large_write_bytes,
            journal_bytes: self.journal_bytes(),
            volume: self.identity.volume.clone(),
            owed_bytes: self.identity.store_totals.owed_bytes.clone(),
            writing_bytes: self.identity.store_totals.writing_bytes.clone(),
            journal_logs_min: config.journal_logs_min,
            journal_settle_ms: config.journal_settle_ms,
            first_segment_bytes: config.first_segment_bytes,
            preallocation_bytes: StoreConfig::default().preallocation_bytes
                / self.identity.cores as u64,
            producer_id_expiration_ms: config.producer_id_expiration_ms,
            quarantine_ms: config.delete_retention_hours * 3_600_000,
            retention_check_interval_ms: config.log_retention_check_interval_ms as u64,
        }
    }
}
