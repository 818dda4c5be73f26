//! What all parts of a shard work with: which core this is, what the node has, the logs, the clients.
//!
//! A part (produces, fetches, queries, groups) keeps its state to itself and has this borrowed for a step.
//! Parts do not know each other: `shard` and `service` bring them together.

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, Epoch, ErrorCode, Offset, TopicId};
use highwater_groups::{OFFSETS_TOPIC, offsets_partition};
use highwater_meta::Image;
use highwater_port::{CloseReason, Outbox, SendPiece};
use highwater_store::{LogId, Store};
use highwater_wire::EncodeError;

use crate::cluster::view::ClusterView;
use crate::connection::Answer;
use crate::connections::Connections;
use crate::identity::NodeIdentity;
use crate::log_map::LogMap;
use crate::message::{CoreCounters, Message};
use crate::meters::{Meters, PartitionMeter};
use crate::offline::partitions::OfflinePartitions;
use crate::partition_table::{Owner, PartitionTable};
use crate::query::pending::PendingRead;
use crate::request::{HeldRequest, Request};
use crate::slab::Slab;
use crate::unpacking::line::Unpacking;

/// Leader epoch of a partition before any election: a single node never changes it.
pub const INITIAL_EPOCH: Epoch = Epoch(0);

/// Leader epoch a client sends when it does not know one.
const NO_EPOCH: i32 = -1;

/// Writes the body of the response to a held request from `T`, everything that came in for it.
pub type Encoder<T> = fn(&Core, &HeldRequest, &T, &mut Vec<u8>) -> Result<(), EncodeError>;

/// Who has to know what happens to a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tenant {
    /// Clients only: producers that wait for the disk, consumers that wait for records.
    #[default]
    Clients,
    /// Clients, and the group coordinator: it is this partition of the log of offsets.
    Offsets(u32),
    /// The metadata's leader; clients never see it.
    Metadata,
}

/// Whether this node leads a log. A node alone leads all of its logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leadership {
    #[default]
    Leads,
    /// It does, and knows what is committed only once that has passed where its epoch begins.
    Unconfirmed {
        begins_at: Offset,
    },
    Follows,
}

/// What is known of a log beside what the store knows.
#[derive(Debug, Default)]
pub struct LogFacts {
    pub tenant: Tenant,
    pub leadership: Leadership,
    pub meter: PartitionMeter,
    /// Its marks were lost: how far it was durable is not known.
    pub is_unvouched: bool,
    /// In a cluster: clients have deleted what is in front of it. The store may not know yet.
    pub first_kept: Offset,
}

/// See the module.
pub struct Core {
    pub id: CoreId,
    /// Cores of the node.
    pub cores: usize,
    pub node: NodeIdentity,
    pub image: Image,
    pub table: PartitionTable,
    /// Only in a cluster of several nodes.
    pub cluster: Option<ClusterView>,
    /// Logs that got records in this turn and have followers.
    pub appended: Vec<LogId>,
    /// Of all cores.
    pub offline: OfflinePartitions,
    pub store: Store,
    pub logs: LogMap<LogFacts>,
    /// Reads of whole batches that are under way, and who waits for them.
    pub reads: Slab<PendingRead>,
    pub connections: Connections,
    pub unpacking: Unpacking,
    pub meters: Meters,
    pub counters: CoreCounters,
}

impl Core {
    /// Whether a log may lack acknowledged records because its marks were lost. A replica lacks none once
    /// it has caught up with a leader, which also ends the doubt about its tail.
    pub fn is_unvouched(&self, log: LogId) -> bool {
        self.logs[log].is_unvouched && (self.cluster.is_none() || self.store.is_tail_in_doubt(log))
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

    /// Clients write and read a log only where it is led.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER.
    pub fn check_leads(&self, log: LogId) -> Result<(), ErrorCode> {
        match self.logs[log].leadership {
            Leadership::Leads | Leadership::Unconfirmed { .. } => Ok(()),
            Leadership::Follows if mutant("B15") => Ok(()),
            Leadership::Follows => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Clients hear where a log ends only when that is known (KIP-207).
    ///
    /// # Errors
    /// OFFSET_NOT_AVAILABLE, or NOT_LEADER_OR_FOLLOWER.
    pub fn check_knows_end(&self, log: LogId) -> Result<(), ErrorCode> {
        match self.logs[log].leadership {
            Leadership::Leads => Ok(()),
            Leadership::Unconfirmed { .. } => Err(ErrorCode::OffsetNotAvailable),
            Leadership::Follows => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Where a log starts for clients.
    #[must_use]
    pub fn log_start(&self, log: LogId) -> Offset {
        self.store.log_start(log).max(self.logs[log].first_kept)
    }

    /// In a cluster: clients have deleted what is in front of an offset, here or where the log was led
    /// before.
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
        if self.cluster.is_some() {
            self.appended.push(log);
        }
    }

    /// The core that has a group.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE while there is no topic of offsets, NOT_COORDINATOR when other nodes have
    /// the group.
    pub fn core_of_group(&self, group: &str) -> Result<CoreId, ErrorCode> {
        let topic = self.image.topic_by_name(OFFSETS_TOPIC);
        let topic = topic.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let partition = offsets_partition(group, topic.partitions);
        let core = self.image.core_of(topic, partition, self.cores);
        core.ok_or(ErrorCode::NotCoordinator)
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

    /// Encodes a response (length prefix, header, and the body that `encode` writes) and puts it into the
    /// request's slot.
    pub fn respond(
        &mut self,
        request: &Request,
        out: &mut Outbox<Message>,
        encode: impl FnOnce(&Core, &mut Vec<u8>) -> Result<(), EncodeError>,
    ) {
        let mut bytes = out.take_bytes();
        bytes.extend_from_slice(&[0; 4]);
        highwater_wire::header::encode_response_header(
            request.api_key,
            request.version,
            request.correlation_id,
            &mut bytes,
        );
        if let Err(error) = encode(self, &mut bytes) {
            // Only a response beyond what its length fields hold gets here.
            tracing::error!(%error, api = ?request.api_key, "a response could not be encoded");
            out.close(request.connection, CloseReason::new(error.to_string()));
            return;
        }
        let length = (bytes.len() - 4) as u32;
        bytes[..4].copy_from_slice(&length.to_be_bytes());
        self.complete_bytes(request, bytes, out);
    }

    /// Puts a response that is one run of bytes into the request's slot.
    pub fn complete_bytes(&mut self, request: &Request, bytes: Vec<u8>, out: &mut Outbox<Message>) {
        let answer = Answer::One(SendPiece::Bytes(bytes));
        self.connections
            .complete(request.connection, request.sequence, answer, out);
    }
}
