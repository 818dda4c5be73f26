//! What all parts of a shard work with: which core this is, what the node has, the logs, the clients.

pub mod access;
pub mod audit;
pub mod calls;
pub mod freshness;
pub mod gather;
pub mod hints;
pub mod leaders;
pub mod reader;

use std::collections::VecDeque;

use highwater_base::mutants::mutant;
use highwater_base::partitioning::partition_of_key;
use highwater_base::{BatchHeader, CoreId, Epoch, ErrorCode, NodeId, Now, Offset, TopicId};
use highwater_gossip::discovery::Voter;
use highwater_meta::internal_topics::InternalTopic;
use highwater_meta::{Image, Topic};
use highwater_port::{CloseReason, ConnectionId, ConnectionInfo, Outbox, SendPiece};
use highwater_replication::{ControlPlane, Effect, Replicator, Step};
use highwater_store::{AppendError, Appended, LogId, Store};
use highwater_tiering::host::Tiering;
use highwater_wire::EncodeError;

use crate::base::caller::Throttle;
use crate::base::cluster_view::ClusterView;
use crate::base::connection::Answer;
use crate::base::connections::Connections;
use crate::base::identity::NodeIdentity;
use crate::base::jobs::Jobs;
use crate::base::log_facts::{Leadership, LogFacts, Tenant};
use crate::base::log_map::LogMap;
use crate::base::lookup_line::LookupLine;
use crate::base::message::{CoreCounters, Message};
use crate::base::meters::Meters;
use crate::base::offline::OfflinePartitions;
use crate::base::partition_table::{Owner, PartitionTable};
use crate::base::reads::{PendingLookup, PendingRead};
use crate::base::request::{HeldRequest, Request};
use crate::base::shutdown::Stop;
use crate::base::slab::Slab;
use crate::base::unpacking::Unpacking;
use crate::core::audit::AuditState;

/// Leader epoch of a partition before any election: a single node never changes it.
pub const INITIAL_EPOCH: Epoch = Epoch(0);

/// Leader epoch a client sends when it does not know one.
const NO_EPOCH: i32 = -1;

/// Writes the body of the response to a held request from `T`, everything that came in for it.
pub type Encoder<T> = fn(Respond<'_>, &T) -> Encoded;
pub type Encoded = Result<(), EncodeError>;

/// A held request, and where the body of its response goes.
pub struct Respond<'a> {
    pub core: &'a Core,
    pub held: &'a HeldRequest,
    pub version: i16,
    pub bytes: &'a mut Vec<u8>,
}

impl<'a> Respond<'a> {
    pub fn new(core: &'a Core, held: &'a HeldRequest, bytes: &'a mut Vec<u8>) -> Self {
        Respond {
            core,
            held,
            version: held.request.version,
            bytes,
        }
    }
}

/// See the module.
pub struct Core {
    pub id: CoreId,
    /// Cores of the node.
    pub cores: usize,
    pub node: NodeIdentity,
    pub image: Image,
    pub table: PartitionTable,
    /// Only in a cluster.
    pub cluster: Option<ClusterView>,
    /// Only in a cluster.
    pub replicator: Option<Replicator>,
    /// In a cluster: the voters that this node was formatted with.
    pub founders: Vec<Voter>,
    /// Store events and effects of the replicator. Only `service` takes from this queue, and it empties the
    /// queue before the next input.
    pub effects: VecDeque<Effect>,
    pub jobs: Jobs,
    /// On core 0: the offset up to which every core has applied the metadata log.
    pub metadata_applied: Offset,
    pub stop: Stop,
    /// Of all cores.
    pub offline: OfflinePartitions,
    pub store: Store,
    /// The records that are in the bucket.
    pub tiers: Tiering,
    /// Lookups by time that wait for the bucket.
    pub bucket_lookups: Vec<PendingLookup>,
    pub lookup_line: LookupLine,
    pub logs: LogMap<LogFacts>,
    /// Reads of whole batches that are under way, and who waits for them.
    pub reads: Slab<PendingRead>,
    pub connections: Connections,
    pub unpacking: Unpacking,
    pub audit: AuditState,
    pub meters: Meters,
    pub counters: CoreCounters,
}

impl Core {
    /// Whether a log may lack acknowledged records because its marks were lost. A replica lacks none once
    /// it has caught up with a leader, which also ends the doubt about its tail.
    pub fn is_unverified(&self, log: LogId) -> bool {
        self.logs[log].is_unverified && (self.cluster.is_none() || self.store.is_tail_in_doubt(log))
    }

    /// The id of a topic that a request names.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION.
    pub fn topic_id_of(&self, name: &str) -> Result<TopicId, ErrorCode> {
        let entry = self.table.by_name(name);
        entry
            .map(|entry| entry.id)
            .ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    /// Who has a partition; `None` when there is no such topic or partition.
    #[must_use]
    pub fn owner_of(&self, topic_id: TopicId, partition: i32) -> Option<Owner> {
        self.table.by_id(topic_id)?.owner(partition, self.cores)
    }

    /// A coordinator's topic and the partition of a key; `None` until the topic is created.
    pub fn locate(&self, topic: &InternalTopic, key: &str) -> Option<(&Topic, u32)> {
        let topic = self.image.topic_by_name(topic.name)?;
        Some((topic, partition_of_key(key, topic.partitions)))
    }

    /// Clients write and read a log only where it is led.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER.
    pub fn check_leads(&self, log: LogId) -> Result<(), ErrorCode> {
        match self.logs[log].leadership {
            Leadership::Leads | Leadership::Frozen | Leadership::Unconfirmed { .. } => Ok(()),
            Leadership::Follows if mutant("B15") => Ok(()),
            Leadership::Follows | Leadership::Held { .. } => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Whether a log takes records here.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER, or NOT_ENOUGH_REPLICAS for a frozen log. Producers retry both.
    #[inline]
    pub fn check_writable(&self, log: LogId) -> Result<(), ErrorCode> {
        match self.logs[log].leadership {
            Leadership::Leads => Ok(()),
            Leadership::Frozen => Err(ErrorCode::NotEnoughReplicas),
            Leadership::Unconfirmed { .. } | Leadership::Held { .. } | Leadership::Follows => {
                self.check_leads(log)
            }
        }
    }

    /// Clients hear where a log ends only when that is known (KIP-207).
    ///
    /// # Errors
    /// OFFSET_NOT_AVAILABLE, or NOT_LEADER_OR_FOLLOWER.
    pub fn check_knows_end(&self, log: LogId) -> Result<(), ErrorCode> {
        match self.logs[log].leadership {
            Leadership::Leads | Leadership::Frozen => Ok(()),
            Leadership::Unconfirmed { .. } => Err(ErrorCode::OffsetNotAvailable),
            Leadership::Follows | Leadership::Held { .. } => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Where a log starts for clients. While the bucket's part is unknown this is too low, never too high.
    #[inline]
    pub fn log_start(&self, log: LogId) -> Offset {
        self.tiers
            .start(log, self.store.log_start(log))
            .unwrap_or_default()
            .max(self.logs[log].first_kept)
    }

    /// Clients have deleted the records before `first_kept`, here or under a previous leader.
    pub fn keep_from(&mut self, log: LogId, first_kept: Offset) {
        let known = &mut self.logs[log].first_kept;
        *known = first_kept.max(*known);
        self.delete_unkept(log);
    }

    /// More of a log is committed: of what clients have deleted in it, more can go.
    pub fn delete_unkept(&mut self, log: LogId) {
        let first_kept = self.logs[log].first_kept;
        if first_kept > self.store.log_start(log) {
            self.store.follow_log_start(log, first_kept);
        }
    }

    /// A log that is led here got records: its followers get them when the turn ends.
    pub fn note_appended(&mut self, log: LogId) {
        if let Some(replicator) = &mut self.replicator {
            replicator.appended(log);
        }
    }

    /// Appends a batch that the broker has built. The caller has checked [`Core::may_append`].
    ///
    /// # Errors
    /// The store has rejected the batch.
    pub fn append(&mut self, now: Now, log: LogId, batch: &[u8]) -> Result<Appended, AppendError> {
        assert!(self.may_append(log), "only its leader appends");
        let header = BatchHeader::parse(batch).expect("a batch just built is valid");
        assert_eq!(header.total_bytes(), batch.len(), "it is one batch");
        let append = |store: &mut Store| store.append(log, now, &header, batch, None);
        let appended = self.store.with_producer_reserve(None, append)?;
        self.note_appended(log);
        if self.logs[log].tenant != Tenant::Metadata {
            let records = appended.next_offset.0 - appended.base_offset.0;
            self.logs[log].meter.count_in(records, batch.len());
            self.meters.total.count_in(records, batch.len());
            self.meters.internal.count_in(records, batch.len());
        }
        Ok(appended)
    }

    /// Calls the replicator, which queues its effects. `None` on a standalone node, and once the store is
    /// shutting down.
    pub fn replicate<R>(
        &mut self,
        now: Now,
        out: &mut Outbox<Message>,
        call: impl FnOnce(&mut Replicator, &mut Step<'_, Message>) -> R,
    ) -> Option<R> {
        let replicator = self.replicator.as_mut().filter(|_| self.stop.is_active())?;
        let mut step = Step {
            now,
            store: &mut self.store,
            cluster: &self.image.cluster,
            applied: self.metadata_applied,
            out,
            effects: &mut self.effects,
        };
        Some(call(replicator, &mut step))
    }

    /// The replicator, for input that only a member of a cluster gets.
    pub fn replicator_mut(&mut self) -> &mut Replicator {
        self.replicator
            .as_mut()
            .expect("a standalone node has no peers")
    }

    /// The control plane, on core 0 of a member of a cluster.
    pub fn control(&self) -> Option<&ControlPlane> {
        self.replicator.as_ref()?.control()
    }

    /// Whether this process has yet to register with its cluster. It serves no client until then.
    pub fn is_joining(&self) -> bool {
        self.replicator
            .as_ref()
            .is_some_and(|it| it.member().is_none())
    }

    /// Whether the broker may append its own records to a log. The replica knows of a resignation before
    /// the queued notice reaches [`LogFacts::leadership`].
    pub fn may_append(&self, log: LogId) -> bool {
        self.replicator.as_ref().is_none_or(|it| it.leads(log))
    }

    /// This node.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.node.config.node_id)
    }

    /// The topic and partition of a log, for messages.
    pub fn name_of(&self, log: LogId) -> (&str, i32) {
        let key = self.store.key(log);
        let entry = key.and_then(|key| self.table.by_id(key.topic_id));
        let topic = entry.map_or("", |entry| &entry.name);
        (topic, key.map_or(-1, |key| key.partition.0))
    }

    /// Whether a restore or a mirror decides the offsets of a log, so that nothing else may take one.
    pub fn imports(&self, log: LogId) -> bool {
        self.store
            .key(log)
            .and_then(|it| self.table.by_id(it.topic_id))
            .is_some_and(|it| it.config.imports)
    }

    /// Checks the leader epoch that a client knows against the partition's (KIP-320).
    ///
    /// # Errors
    /// FENCED_LEADER_EPOCH when the client's is older, UNKNOWN_LEADER_EPOCH when it is newer.
    pub fn check_leader_epoch(&self, log: LogId, epoch: i32) -> Result<(), ErrorCode> {
        let current = self.store.epoch(log).as_leader_epoch();
        match epoch {
            NO_EPOCH => Ok(()),
            older if older < current => Err(ErrorCode::FencedLeaderEpoch),
            newer if newer > current => Err(ErrorCode::UnknownLeaderEpoch),
            _ => Ok(()),
        }
    }

    /// Counts bytes of a request that belong to partitions of a core, for steering.
    pub fn count_traffic(&mut self, request: &Request, core: CoreId, bytes: u64) {
        let cores = self.cores;
        if let Some(connection) = self.connections.get_mut(request.connection) {
            connection.count_traffic(core, cores, bytes);
        }
    }

    /// Counts what an answer carries of a log.
    pub fn count_out(&mut self, log: LogId, records: i64, bytes: usize) {
        self.logs[log].meter.count_out(records, bytes);
        self.meters.total.count_out(records, bytes);
        if self.check_leads(log).is_err() {
            self.meters.follower_bytes_out += bytes as u64;
        }
    }

    #[inline]
    pub fn has_quotas(&self) -> bool {
        !self.image.security.quotas.0.is_empty()
    }

    pub fn throttle(&self, id: ConnectionId) -> Option<&Throttle> {
        Some(&self.connections.get(id)?.caller.throttle)
            .filter(|it| it.generation == self.image.security.quota_generation)
    }

    /// The throttle time for a response.
    #[inline]
    pub fn throttle_ms(&self, request: &Request) -> i32 {
        let throttle = self
            .has_quotas()
            .then(|| self.throttle(request.connection))
            .flatten();
        throttle.map_or(0, |it| {
            it.until_ns
                .saturating_sub(self.meters.now_ns)
                .div_ceil(1_000_000) as i32
        })
    }

    /// A peer can greet only as the node that its certificate names.
    pub(crate) fn certify_peer(&mut self, id: ConnectionId, info: &ConnectionInfo) {
        if let Some(node) = info.certified_node {
            self.replicator_mut().links().certify(id, node);
        }
    }

    /// Encodes a response (length prefix, header, and the body that `encode` writes) and puts it into the
    /// request's slot.
    pub fn respond(
        &mut self,
        request: &Request,
        out: &mut Outbox<Message>,
        encode: impl FnOnce(&Core, &mut Vec<u8>) -> Result<(), EncodeError>,
    ) {
        if let Some(bytes) = self.begin_response(request, 0, out, encode) {
            self.complete_bytes(request, bytes, out);
        }
    }

    /// Encodes a response up to its last `rest_bytes`. If `encode` fails, it closes the connection.
    #[inline]
    pub fn begin_response(
        &mut self,
        request: &Request,
        rest_bytes: usize,
        out: &mut Outbox<Message>,
        encode: impl FnOnce(&Core, &mut Vec<u8>) -> Result<(), EncodeError>,
    ) -> Option<Vec<u8>> {
        let mut bytes = out.take_bytes();
        bytes.extend_from_slice(&[0; 4]);
        highwater_wire::header::encode_response_header(
            request.api_key,
            request.version,
            request.correlation_id,
            &mut bytes,
        );
        let body_at = bytes.len();
        if let Err(error) = encode(self, &mut bytes) {
            // Only a response beyond its length fields or its memory gets here.
            tracing::error!(%error, api = ?request.api_key, "a response could not be encoded");
            out.close(request.connection, CloseReason::new(error.to_string()));
            return None;
        }
        if let throttle_ms @ 1.. = self.throttle_ms(request)
            && let Some(at) = request.api_key.throttle_position(request.version)
        {
            bytes[body_at + at..][..4].copy_from_slice(&throttle_ms.to_be_bytes());
        }
        self.connections
            .response_sizes
            .note(request.api_key, bytes.len() + rest_bytes);
        let length = (bytes.len() + rest_bytes - 4) as u32;
        bytes[..4].copy_from_slice(&length.to_be_bytes());
        Some(bytes)
    }

    /// Puts a response that is one run of bytes into the request's slot.
    pub fn complete_bytes(&mut self, request: &Request, bytes: Vec<u8>, out: &mut Outbox<Message>) {
        let answer = Answer::One(SendPiece::Bytes(bytes));
        self.connections
            .complete(request.connection, request.sequence, answer, out);
    }
}
