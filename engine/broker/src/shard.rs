//! The shard: one core's share of the broker, a state machine that the reactor steps.
//!
//! This is the top layer: `service` routes inputs and effects, and `handlers` has one file per API.
//! Shards share nothing and exchange messages (`message`).

mod admission;
pub mod boot;
mod handlers;
mod inspection;
mod invariants;
mod ops;
mod request_memory;
mod service;
pub mod shared_limits;
mod simulation;
mod unpacking;

use std::collections::VecDeque;

use highwater_base::{CoreId, NodeId, Now, Offset};
use highwater_gossip::discovery::Voter;
use highwater_meta::Image;
use highwater_port::Outbox;
use highwater_replication::Replicator;
use highwater_store::{Store, StoreEvent};

use crate::base::cluster_view::ClusterView;
use crate::base::connections::Connections;
use crate::base::identity::NodeIdentity;
use crate::base::jobs::Jobs;
use crate::base::log_map::LogMap;
use crate::base::lookup_line::LookupLine;
use crate::base::memory_budget::request_bytes_max;
use crate::base::message::{CoreCounters, Message};
use crate::base::meters::Meters;
use crate::base::offline::OfflinePartitions;
use crate::base::partition_table::PartitionTable;
use crate::base::shutdown::Stop;
use crate::base::slab::Slab;
use crate::base::unpacking::Unpacking;
use crate::core::Core;
use crate::core::audit::AuditState;
use crate::owners::checkpoints::Checkpoints;
use crate::owners::cluster::Member;
use crate::owners::counters::CounterReport;
use crate::owners::erasure::Erasures;
use crate::owners::logins::{Login, Logins};
use crate::owners::metadata::Metadata;
use crate::owners::metadata::controller::NodeMetadata;
use crate::owners::relay::Inbox;
use crate::owners::replicas::Replicas;
use crate::owners::routing::Routing;
use crate::owners::tiering;
use crate::owners::tiering::BucketHost;
use crate::parts::context::Context;
use crate::parts::coordinators::Coordinators;
use crate::parts::fetch::table::Fetches;
use crate::parts::long_responses::LongResponses;
use crate::parts::produce::Produces;
use crate::parts::query::Queries;
use crate::parts::queues::Queues;
use crate::parts::steering::Steering;
use crate::policies::Policies;
use crate::policies::calls::Calls;
use crate::policies::compaction::Compaction;
use crate::policies::guards::Guards;
use crate::policies::quotas::Quotas;

/// One core's share of the broker.
pub struct Shard {
    pub(crate) core: Core,
    pub(crate) policies: Policies,
    pub(crate) produces: Produces,
    pub(crate) fetches: Fetches,
    pub(crate) queries: Queries,
    pub(crate) long_responses: LongResponses,
    pub(crate) queues: Queues,
    pub(crate) coordinators: Coordinators,
    pub(crate) owners: Owners,
    pub(crate) steering: Steering,
    pub(crate) questions: ops::sliced::Questions,
    pub(crate) counter_report: CounterReport,
    /// Scratch space for the store's events.
    pub(crate) events: Vec<StoreEvent>,
}

/// The state of the layer `owners`.
pub(crate) struct Owners {
    pub metadata: Metadata,
    pub replicas: Replicas,
    pub routing: Routing,
    pub member: Member,
    pub logins: Logins,
    pub inbox: Inbox,
    pub bucket: BucketHost,
    pub checkpoints: Checkpoints,
    pub erasures: Erasures,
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
        let accounts = parts.node.client_state.accounts(config, parts.core, cores);
        let (replicator, member) = parts.cluster.unzip();
        let logins = Logins::new(&parts.node.security, parts.core);
        Shard {
            policies: Policies {
                quotas: Quotas::default(),
                calls: Calls::new(parts.group_id_seed),
                guards: Guards::default(),
                compaction: Compaction::new(config, parts.compaction_seed),
            },
            produces: Produces::new(config.tail_cache_mb << 20),
            fetches: Fetches::new(limits.subscribed_partitions),
            queries: Queries::default(),
            long_responses: LongResponses::default(),
            queues: Queues::new(&limits),
            coordinators: Coordinators::new(config, &limits, parts.group_id_seed),
            core: Core {
                id: parts.core,
                cores,
                cluster: member
                    .as_ref()
                    .map(|_| ClusterView::new(NodeId(config.node_id))),
                connections: Connections::new(config, accounts),
                tiers: tiering::of_core(config, parts.group_id_seed),
                bucket_lookups: Vec::new(),
                lookup_line: LookupLine::default(),
                audit: AuditState::default(),
                unpacking: Unpacking::new(request_bytes_max(config)),
                node: parts.node,
                image: parts.image,
                table: parts.table,
                replicator,
                founders: parts.founders,
                effects: VecDeque::new(),
                jobs: Jobs::default(),
                metadata_applied: Offset::ZERO,
                stop: Stop::Serving,
                offline: OfflinePartitions::default(),
                store: parts.store,
                logs: LogMap::default(),
                reads: Slab::default(),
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
                bucket: BucketHost::default(),
                checkpoints: Checkpoints::default(),
                erasures: Erasures::default(),
                logins,
                member: member.unwrap_or_default(),
            },
            steering: Steering::default(),
            questions: Default::default(),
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
            long_responses: &mut self.long_responses,
            queues: &mut self.queues,
            coordinators: &mut self.coordinators,
        };
        (&mut self.owners, context)
    }
}
