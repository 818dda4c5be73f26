//! Settings of one core's store.

use highwater_base::CoreId;
use highwater_base::allowance::{NodeLimit, Total};
use highwater_base::spare_memory::SpareMemory;
use highwater_base::volume::VolumeGauge;

/// Groups of writes that may be under way at once on a core, at most.
pub const BARRIERS_IN_FLIGHT_MAX: usize = 16;

/// What makes a completed write durable on this device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Barrier {
    /// Volatile write cache without FUA: one durable write flushes everything completed before it.
    DeviceFlush,
    /// FUA: each write must be durable itself.
    PerWrite,
    /// Nothing to flush: a plain direct write into written blocks is durable when it completes.
    WriteThrough,
}

/// Settings of one core's store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    pub core: CoreId,
    /// How many cores the node has.
    pub cores: usize,
    /// The memory that the buffers can count on: append windows, recent records and reads.
    pub tail_cache_bytes: usize,
    /// They take so much more for recent records and history, as far as `spare_memory` allows.
    pub read_cache_bytes: usize,
    pub spare_memory: SpareMemory,
    pub barrier: Barrier,
    /// Set if the journal is on another device, whose writes flush nothing of this one.
    pub journal_barrier: Option<Barrier>,
    /// The journal's device has no cache to flush, even if its filesystem needs a barrier for each write.
    pub is_journal_uncached: bool,
    /// Progress marks reach the ledger at most this long after the acknowledgement...
    pub ledger_lag_ms: u64,
    /// ...or after this many appended bytes.
    pub ledger_lag_bytes: u64,
    /// Groups of writes under way at once.
    pub barriers_in_flight_max: usize,
    /// Writes of this size follow each other without waiting. Two blocks or more.
    pub large_write_bytes: usize,
    /// Size of the journal; 0 for none.
    pub journal_bytes: u64,
    /// With fewer busy logs appends go straight into their segments.
    pub journal_logs_min: usize,
    /// How long something stays in the journal before it is settled, at most.
    pub journal_settle_ms: u64,
    /// Size of a partition's first segment; each next one is four times as large.
    pub first_segment_bytes: u64,
    /// The logs share this much space for segments that are larger than all their data so far.
    pub preallocation_bytes: u64,
    /// The space on the disk.
    pub volume: VolumeGauge,
    /// The space that all cores need for files of which the journals have acknowledged records.
    pub owed_bytes: Total,
    /// The bytes of large appends that all cores are writing.
    pub writing_bytes: Total,
    /// `producer.id.expiration.ms`
    pub producer_id_expiration_ms: i64,
    /// The node's memory for producer tables.
    pub producer_bytes: NodeLimit,
    /// The node's memory for aborted ranges.
    pub aborted_bytes: NodeLimit,
    /// `log.retention.check.interval.ms`
    pub retention_check_interval_ms: u64,
    /// How long copies of truncated bytes stay in quarantine; with 0 none are made.
    pub quarantine_ms: u64,
}

impl Default for StoreConfig {
    fn default() -> StoreConfig {
        StoreConfig {
            core: CoreId(0),
            cores: 1,
            tail_cache_bytes: 64 << 20,
            read_cache_bytes: 0,
            spare_memory: SpareMemory::default(),
            barrier: Barrier::DeviceFlush,
            journal_barrier: None,
            is_journal_uncached: false,
            ledger_lag_ms: 10,
            ledger_lag_bytes: 1 << 20,
            barriers_in_flight_max: 2,
            large_write_bytes: 128 << 10,
            journal_bytes: 64 << 20,
            journal_logs_min: 1,
            journal_settle_ms: 10_000,
            first_segment_bytes: 128 << 10,
            preallocation_bytes: 256 << 20,
            volume: VolumeGauge::default(),
            owed_bytes: Total::default(),
            writing_bytes: Total::default(),
            producer_id_expiration_ms: 24 * 3600 * 1000,
            retention_check_interval_ms: 5 * 60 * 1000,
            quarantine_ms: 0,
            producer_bytes: NodeLimit::of_one_core(512 << 20),
            aborted_bytes: NodeLimit::of_one_core(128 << 20),
        }
    }
}
