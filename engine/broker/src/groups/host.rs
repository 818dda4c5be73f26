//! The coordinator of a core, and what it waits for.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_base::{CoreId, ErrorCode, Offset};
use highwater_groups::{Coordinator, GroupAnswer, GroupConfig, Output, WriteId};
use highwater_meta::config::NodeConfig;
use highwater_store::LogId;

use crate::gather::Gathers;
use crate::groups::confirming::Unconfirmed;
use crate::machine_log::MachineLog;
use crate::message::ReplyTo;
use crate::query::pending::PendingTrim;
use crate::slab::{Key, Slab};

/// The bytes of one group's members are at most the tail cache divided by this: they are one record,
/// and its batch has to fit an append window beside those of other partitions.
const GROUP_BYTES_SHARES: usize = 16;

/// What came of an operator's decision to accept a loss.
#[derive(Clone, Copy, Debug)]
pub enum AcceptedLoss {
    /// The log starts behind the damage once this offset is its start.
    Trim(LogId, PendingTrim),
    /// The damage is as it was.
    Refused(ReplyTo, ErrorCode),
}

/// The coordinator of this core and what it waits for.
#[derive(Debug)]
pub struct GroupHost {
    /// Requests of this core's clients, wherever their groups are.
    pub(super) gathers: Gathers<GroupAnswer>,
    pub(super) coordinator: Coordinator,
    pub(super) outbox: Vec<Output>,
    /// Requests that the coordinator has not answered.
    pub(super) pending: Slab<ReplyTo>,
    /// The same by whose they are, so that a request can be forgotten.
    pub(super) waiting: BTreeSet<(CoreId, u64, Key)>,
    /// The partitions of `__consumer_offsets` on this core.
    pub(super) logs: BTreeMap<u32, MachineLog<WriteId>>,
    pub(super) loads: Loads,
    /// Operators who accept the loss of a damaged partition, by partition.
    pub(super) accepting: Vec<(u32, ReplyTo)>,
    pub(super) accepted: Vec<AcceptedLoss>,
    pub(super) unconfirmed: Unconfirmed,
}

/// The coordinator's part of the node's configuration.
fn group_config(config: &NodeConfig, cores: usize) -> GroupConfig {
    let cache_share = (config.tail_cache_mb << 20) / GROUP_BYTES_SHARES;
    GroupConfig {
        offsets_partitions: config.offsets_topic_partitions,
        session_timeout_min_ms: config.group_session_timeout_min_ms,
        session_timeout_max_ms: config.group_session_timeout_max_ms,
        initial_rebalance_delay_ms: config.group_initial_rebalance_delay_ms,
        group_members_max: config.group_members_max,
        groups_max: config.groups_max.div_ceil(cores.max(1)),
        group_bytes_max: config.group_bytes_max.min(cache_share),
        offset_metadata_bytes_max: config.offset_metadata_bytes_max,
        offsets_retention_ms: config.offsets_retention_minutes * 60_000,
    }
}

impl GroupHost {
    /// A host without partitions. `id_seed` is fresh randomness for member ids.
    #[must_use]
    pub fn new(config: &NodeConfig, cores: usize, id_seed: u64) -> GroupHost {
        let config = group_config(config, cores);
        GroupHost {
            gathers: Gathers::default(),
            coordinator: Coordinator::new(config, id_seed),
            outbox: Vec::new(),
            pending: Slab::default(),
            waiting: BTreeSet::new(),
            logs: BTreeMap::new(),
            loads: Loads::default(),
            accepting: Vec::new(),
            accepted: Vec::new(),
            unconfirmed: Unconfirmed::default(),
        }
    }

    /// Changes the coordinator's configuration.
    pub(crate) fn configure(&mut self, change: impl FnOnce(&mut GroupConfig)) {
        let mut config = self.coordinator.config().clone();
        change(&mut config);
        self.coordinator.set_config(config);
    }

    /// What decides about the groups, to look at.
    #[must_use]
    pub fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// Clients' requests that wait for coordinators.
    #[must_use]
    pub fn gathers_open(&self) -> usize {
        self.gathers.open_count()
    }

    /// Requests the coordinator has not answered.
    #[must_use]
    pub fn requests_waiting(&self) -> usize {
        self.pending.len()
    }

    /// When [`GroupHost::tick`] is wanted next.
    #[must_use]
    pub fn next_deadline_ns(&self) -> Option<u64> {
        let deadlines = [self.coordinator.next_deadline_ns(), self.loads.retry_at_ns];
        deadlines.into_iter().flatten().min()
    }
}

/// Partitions that are being loaded.
#[derive(Debug, Default)]
pub(super) struct Loads {
    pub(super) waiting: VecDeque<u32>,
    /// What comes next, by partition.
    pub(super) reading: BTreeMap<u32, Offset>,
    /// Those of `reading` that have no read under way.
    pub(super) stalled: Vec<u32>,
    /// Those that could not be read before: that is logged once.
    pub(super) failed: BTreeSet<u32>,
    pub retry_at_ns: Option<u64>,
}

impl Loads {
    /// A partition is not to be read any more.
    pub(super) fn forget(&mut self, partition: u32) {
        self.waiting.retain(|it| *it != partition);
        self.stalled.retain(|it| *it != partition);
        self.reading.remove(&partition);
        self.failed.remove(&partition);
    }
}
