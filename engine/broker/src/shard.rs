//! The shard: one core's share of the broker, a state machine that the reactor steps.
//!
//! It has four layers, and each calls only those below it:
//!
//! 1. `service` routes inputs and effects; `handlers` has one file per API.
//! 2. The owners: [`Metadata`], [`Replicas`], [`Routing`] and [`Member`]. They borrow a [`Context`].
//! 3. The parts that hold requests: [`Produces`], [`Fetches`], [`Queries`] and the coordinators.
//! 4. [`Core`]: the store, the image, the connections and the replicator.
//!
//! Shards share nothing and exchange messages (`message`).

pub mod context;
pub mod core;
mod inspection;
pub mod shared_limits;
pub mod shutdown;
mod simulation;

use std::collections::VecDeque;

use highwater_base::{CoreId, NodeId, Now, Offset};
use highwater_gossip::discovery::Voter;
use highwater_meta::Image;
use highwater_port::Outbox;
use highwater_replication::Replicator;
use highwater_store::{Store, StoreEvent};

use self::context::Context;
use self::core::Core;
use self::shutdown::Stop;
use crate::cluster::Member;
use crate::compaction::Compaction;
use crate::connections::Connections;
use crate::coordinators::Coordinators;
use crate::counters::CounterReport;
use crate::fetch::table::Fetches;
use crate::identity::NodeIdentity;
use crate::log_map::LogMap;
use crate::message::{CoreCounters, Message};
use crate::metadata::Metadata;
use crate::metadata::controller::NodeMetadata;
use crate::meters::Meters;
use crate::offline::partitions::OfflinePartitions;
use crate::ops::relay::Inbox;
use crate::partition_table::PartitionTable;
use crate::policies::Policies;
use crate::produce::Produces;
use crate::query::Queries;
use crate::replicas::Replicas;
use crate::routing::Routing;
use crate::routing::view::ClusterView;
use crate::security::audit::AuditState;
use crate::security::login::Login;
use crate::security::login::Logins;
use crate::security::throttle::Quotas;
use crate::slab::Slab;
use crate::steering::Steering;
use crate::transactions::guards::Guards;
use crate::unpacking::line::Unpacking;

/// One core's share of the broker.
pub struct Shard {
    pub(crate) core: Core,
    pub(crate) policies: Policies,
    pub(crate) produces: Produces,
    pub(crate) fetches: Fetches,
    pub(crate) queries: Queries,
    pub(crate) coordinators: Coordinators,
    pub(crate) owners: Owners,
    pub(crate) steering: Steering,
    pub(crate) counter_report: CounterReport,
    /// Scratch space for the store's events.
    pub(crate) events: Vec<StoreEvent>,
}

/// The second layer.
pub(crate) struct Owners {
    pub metadata: Metadata,
    pub replicas: Replicas,
    pub routing: Routing,
    pub member: Member,
    pub logins: Logins,
    pub inbox: Inbox,
}

/// What recovery hands to a new shard.
pub struct ShardParts {
    pub core: CoreId,
    pub node: NodeIdentity,
    pub image: Image,
    pub store: Store,
    pub table: PartitionTable,
    pub replicas: Replicas,
    /// Only on core 0.
    pub metadata: Option<NodeMetadata>,
    /// Only in a cluster.
    pub cluster: Option<(Replicator, Member)>,
    /// The voters that a member was formatted with.
    pub founders: Vec<Voter>,
    /// Fresh randomness for the ids of group members and calls.
    pub group_id_seed: u64,
    /// Fresh randomness that no client ever sees, for the secret of key maps.
    pub compaction_seed: u64,
}

impl Shard {
    /// A shard over what recovery found. It opens its logs in `on_start`.
    #[must_use]
    pub fn new(parts: ShardParts) -> Shard {
        let (config, cores) = (&parts.node.config, parts.node.cores);
        let limits = parts.node.client_state.limits(config, cores);
        let (replicator, member) = parts.cluster.unzip();
        let logins = Logins::new(&parts.node.security, parts.core);
        Shard {
            policies: Policies {
                quotas: Quotas::default(),
                guards: Guards::new(parts.group_id_seed),
                compaction: Compaction::new(config, parts.compaction_seed),
            },
            produces: Produces::new(config.tail_cache_mb << 20),
            fetches: Fetches::new(limits.subscribed_partitions.clone()),
            queries: Queries::default(),
            coordinators: Coordinators::new(config, &limits, parts.group_id_seed),
            core: Core {
                id: parts.core,
                cores,
                cluster: member
                    .as_ref()
                    .map(|_| ClusterView::new(NodeId(config.node_id))),
                connections: Connections::new(config),
                is_format_raised: false,
                audit: AuditState::default(),
                node: parts.node,
                image: parts.image,
                table: parts.table,
                replicator,
                founders: parts.founders,
                effects: VecDeque::new(),
                metadata_applied: Offset::ZERO,
                stop: Stop::Serving,
                offline: OfflinePartitions::default(),
                store: parts.store,
                logs: LogMap::default(),
                reads: Slab::default(),
                unpacking: Unpacking::default(),
                meters: Meters::default(),
                counters: CoreCounters {
                    core: parts.core.0,
                    ..CoreCounters::default()
                },
            },
            owners: Owners {
                metadata: Metadata::new(parts.metadata),
                replicas: parts.replicas,
                routing: Routing::default(),
                inbox: Inbox::default(),
                logins,
                member: member.unwrap_or_default(),
            },
            steering: Steering::default(),
            counter_report: CounterReport::default(),
            events: Vec::new(),
        }
    }

    /// An input has arrived.
    #[inline]
    pub(crate) fn input(&mut self, now: Now) {
        self.policies.quotas.charge_time(&mut self.core, now);
        self.core.meters.input(now);
    }

    pub(crate) fn login<'a>(&'a mut self, out: &'a mut Outbox<Message>) -> Login<'a> {
        self.owners.logins.with(&mut self.core, out)
    }

    /// The owners, and the layers below them.
    pub(crate) fn split<'a>(
        &'a mut self,
        now: Now,
        out: &'a mut Outbox<Message>,
    ) -> (&'a mut Owners, Context<'a>) {
        let context = Context {
            now,
            out,
            core: &mut self.core,
            policies: &mut self.policies,
            produces: &mut self.produces,
            fetches: &mut self.fetches,
            queries: &mut self.queries,
            coordinators: &mut self.coordinators,
        };
        (&mut self.owners, context)
    }
}
