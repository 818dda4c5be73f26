//! The shard: one core's share of the broker, a state machine the reactor steps.
//!
//! It consists of parts that do not know each other: requests that wait ([`Produces`], [`Fetches`],
//! [`Queries`]), the coordinator of groups ([`GroupHost`]), changes of the metadata. All of them work over
//! one [`Core`]: the logs, the connections, what the node is. `service` steps them, one file per API under
//! `handlers` begins what a client requests. Shards know each other by messages only (`message`).

pub mod core;

use highwater_base::{CoreId, NodeId, Now};
use highwater_meta::Image;
use highwater_port::ConnectionId;
use highwater_store::{LogId, Store, StoreEvent};

use self::core::{Core, Leadership, Tenant};
use crate::cluster::Member;
use crate::cluster::awaited_leaders::AwaitedLeaders;
use crate::cluster::leaving::Leaving;
use crate::cluster::view::ClusterView;
use crate::connections::Connections;
use crate::fetch::table::Fetches;
use crate::groups::host::GroupHost;
use crate::identity::NodeIdentity;
use crate::log_map::LogMap;
use crate::message::CoreCounters;
use crate::metadata_log::changes::Changes;
use crate::metadata_log::leader::MetadataLeader;
use crate::meters::Meters;
use crate::offline::partitions::OfflinePartitions;
use crate::partition_table::PartitionTable;
use crate::produce::Produces;
use crate::query::Queries;
use crate::slab::Slab;
use crate::unpacking::line::Unpacking;

/// One core's share of the broker.
pub struct Shard {
    pub(crate) core: Core,
    pub(crate) produces: Produces,
    pub(crate) fetches: Fetches,
    pub(crate) queries: Queries,
    pub(crate) groups: GroupHost,
    pub(crate) changes: Changes,
    /// Only on core 0.
    pub(crate) leader: Option<MetadataLeader>,
    /// Only in a cluster of several nodes.
    pub(crate) member: Option<Member>,
    /// In a cluster: requests for leaders.
    pub(crate) awaited: AwaitedLeaders,
    /// Connections that move to another core once nothing of theirs is under way.
    pub(crate) moving: Vec<ConnectionId>,
    /// Of the cores that have sent theirs, after a signal.
    pub(crate) counters_gathered: Vec<CoreCounters>,
    /// What the store reports of a step; its memory is used again.
    pub(crate) events: Vec<StoreEvent>,
    pub(crate) stop: Stop,
}

/// How far a shard is on its way to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// It serves.
    Serving,
    /// Other nodes take over what it leads; this step of that ends by this moment.
    Leaving(Leaving, u64),
    /// No further request is taken; the store brings to disk what was.
    Flushing,
    /// Everything is on disk. By this moment the core stops, whatever other cores still owe its clients.
    By(u64),
    /// It has ended.
    Stopped,
}

/// What recovery hands to a new shard.
pub struct ShardParts {
    pub core: CoreId,
    pub node: NodeIdentity,
    pub image: Image,
    pub store: Store,
    pub table: PartitionTable,
    pub logs: Vec<LogId>,
    /// Those of `logs` whose marks were lost.
    pub unvouched: Vec<LogId>,
    pub leader: Option<MetadataLeader>,
    pub member: Option<Member>,
    pub metadata_records_replayed: usize,
    /// Fresh randomness for the ids of group members.
    pub group_id_seed: u64,
}

impl Shard {
    /// A shard over what recovery found.
    #[must_use]
    pub fn new(parts: ShardParts, now: Now) -> Shard {
        let config = &parts.node.config;
        let cores = parts.node.cores;
        let produces = Produces::new(config.tail_cache_mb << 20);
        let groups = GroupHost::new(config, cores, parts.group_id_seed);
        let connections = Connections::new(config.connection_requests_max);
        let me = NodeId(config.node_id);
        let mut shard = Shard {
            core: Core {
                id: parts.core,
                cores,
                node: parts.node,
                image: parts.image,
                table: parts.table,
                cluster: parts.member.as_ref().map(|_| ClusterView::new(me)),
                appended: Vec::new(),
                offline: OfflinePartitions::default(),
                store: parts.store,
                logs: LogMap::default(),
                reads: Slab::default(),
                connections,
                unpacking: Unpacking::default(),
                meters: Meters::default(),
                counters: CoreCounters {
                    core: parts.core.0,
                    ..CoreCounters::default()
                },
            },
            produces,
            fetches: Fetches::default(),
            queries: Queries::default(),
            groups,
            changes: Changes::default(),
            leader: parts.leader,
            member: parts.member,
            awaited: AwaitedLeaders::default(),
            moving: Vec::new(),
            counters_gathered: Vec::new(),
            events: Vec::new(),
            stop: Stop::Serving,
        };
        for log in parts.logs {
            shard.open_log(log, Tenant::Clients);
        }
        shard.load_settings();
        for log in parts.unvouched {
            shard.core.logs[log].is_unvouched = true;
        }
        if let Some(log) = shard.leader.as_ref().map(MetadataLeader::log_id) {
            shard.open_log(log, Tenant::Metadata);
            if shard.member.is_none() {
                shard.log_restored(now);
                shard.snapshot_metadata_if_long(now, parts.metadata_records_replayed);
            }
        }
        shard
    }

    /// Partitions that are served here.
    #[must_use]
    pub fn partition_count(&self) -> u64 {
        self.core.counters.partitions
    }

    /// Every part makes room for what it keeps beside a log.
    pub(crate) fn open_log(&mut self, log: LogId, tenant: Tenant) {
        self.core.logs.open(log);
        self.core.logs[log].tenant = tenant;
        if self.member.is_some() {
            self.core.logs[log].leadership = Leadership::Follows;
        }
        self.produces.open_log(log);
        self.fetches.open_log(log);
        self.queries.open_log(log);
        if tenant != Tenant::Metadata {
            self.core.counters.partitions += 1;
        }
    }
}
