//! Questions to a core, and its answers: plain data, copied out of the core's state.
//!
//! Every answer is bounded by its question, so that no question holds a core for long: lists come in
//! pages, and between two pages the core does its work.

pub mod compaction;
mod damage;
mod distribution;
mod groups;
pub mod slow;
pub mod tier;
pub mod transactions;

use std::sync::Arc;

use serde::Serialize;
use tokio::sync::oneshot;

use self::compaction::{CleanerFigures, CompactionFigures, TopicCompaction};
pub use self::damage::{DamageFigures, DamagedPartition, KeptPartition, ReplicaFigures};
pub use self::distribution::{Distribution, LADDER_NS};
pub use self::groups::{
    CommittedOffset, GroupFigures, GroupsPage, MEMBERS_LISTED_MAX, MemberFigures,
    OFFSETS_LISTED_MAX, QueueFigures,
};
use self::transactions::{TopicTransactions, TransactionFigures};

/// A question to one core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    Access {
        user: String,
    },
    Inspect(crate::inspection::Inspect),
    /// Its own figures.
    Core,
    /// Its slowest produce requests of the last minutes.
    SlowRequests,
    /// Its share of the topics in name order from `from` on: at most `topics_max`, and no further
    /// topic once the page has `partitions_max` partitions, of any core.
    Topics {
        from: String,
        topics_max: usize,
        partitions_max: usize,
    },
    /// Its partitions of one topic, among the `partitions_max` numbers from `from` on.
    Partitions {
        topic: String,
        from: u32,
        partitions_max: usize,
    },
    /// The first `connections_max` of its connections.
    Connections {
        connections_max: usize,
    },
    /// The groups it coordinates, behind `after`: at most `groups_max`, and no further group once
    /// `offsets_max` committed offsets are in the answer.
    Groups {
        after: Option<GroupPlace>,
        groups_max: usize,
        offsets_max: usize,
        detail: GroupDetail,
    },
    /// One group, if it coordinates it.
    Group {
        group: String,
    },
    /// What is wrong with its partitions, topics in name order from `from` on: at most `listed_max`
    /// partitions by name, and no further topic once `partitions_max` were looked at.
    Damage {
        from: String,
        partitions_max: usize,
        listed_max: usize,
    },
    /// The high-water marks of those of these partitions that it owns.
    Marks {
        partitions: Arc<Vec<(String, u32)>>,
    },
    /// The timestamps of the first records at or behind these offsets, by topic and partition.
    Timestamps {
        records: Arc<Vec<(String, u32, i64)>>,
    },
}

/// How much an answer has of groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupDetail {
    /// How many are in each state.
    Counts,
    /// Each group with its committed offsets as well.
    Offsets,
    /// Its members, too.
    Members,
}

/// A group in the order in which a core goes through its groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPlace {
    pub partition: u32,
    pub group: String,
}

/// Its answer.
#[derive(Clone, Debug)]
pub enum Answer {
    Access(Box<crate::access::AccessRules>),
    Found(crate::inspection::Found),
    Core(Box<CoreFigures>),
    SlowRequests(Vec<slow::SlowRequest>),
    Topics {
        topics: Vec<TopicFigures>,
        /// Where the next page begins.
        next: Option<String>,
    },
    Partitions {
        partitions: Vec<PartitionFigures>,
        /// Where the next page begins.
        next: Option<u32>,
    },
    Connections(Vec<ConnectionFigures>),
    Damage {
        damage: DamageFigures,
        /// Where the next page begins.
        next: Option<String>,
    },
    Groups(GroupsPage),
    Group(Option<GroupFigures>),
    /// In the order of the question; `None` where this core does not own the partition.
    Marks(Vec<Option<i64>>),
    /// In the order of the question, with its time of day.
    Timestamps {
        now_ms: i64,
        timestamps: Vec<NextRecord>,
    },
}

/// The first record at or behind an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRecord {
    /// Another core owns the partition, or the record is lost or has no timestamp.
    Unknown,
    /// There is none yet: the later offsets are deleted, or are transaction markers.
    Absent,
    /// Its timestamp, in milliseconds since 1970.
    At(i64),
}

/// A question on its way, with the way back.
#[derive(Debug)]
pub struct OpenQuestion {
    pub question: Question,
    reply: oneshot::Sender<Answer>,
}

impl OpenQuestion {
    /// A question and where its answer will be.
    #[must_use]
    pub fn new(question: Question) -> (OpenQuestion, oneshot::Receiver<Answer>) {
        let (reply, answer) = oneshot::channel();
        (OpenQuestion { question, reply }, answer)
    }

    /// Sends the answer. The receiver may have given up waiting: then nothing happens.
    pub fn answer(self, answer: Answer) {
        let _ = self.reply.send(answer);
    }
}

/// Requests of one API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ApiRequests {
    pub api: String,
    pub requests: u64,
}

/// The name and version that a client sends of its software (KIP-511).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ClientSoftware {
    pub name: String,
    pub version: String,
}

/// Connections that ended for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClosedConnections {
    pub reason: String,
    pub connections: u64,
}

/// Connections of one client software.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SoftwareConnections {
    pub software: ClientSoftware,
    pub connections: u64,
}

/// One of the bounds of the process or of a core.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BoundFigure {
    pub name: &'static str,
    pub limit: u64,
    /// `None` where counting would cost more than it is worth.
    pub used: Option<u64>,
    /// How often it was come to; `None` where that is not counted.
    pub met: Option<u64>,
    pub scope: BoundScope,
}

/// What a bound holds for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BoundScope {
    /// Each core for itself.
    Core,
    /// The process; every core reports the same.
    Process,
}

/// The times a core measures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Times {
    pub produce: Distribution,
    pub produce_queue: Distribution,
    pub produce_disk: Distribution,
    pub produce_replication: Distribution,
    pub produce_reply: Distribution,
    pub fetch: Distribution,
    pub fetch_queue: Distribution,
    pub fetch_disk: Distribution,
    pub fetch_reply: Distribution,
    pub fetch_wait: Distribution,
    pub barrier: Distribution,
    pub turn: Distribution,
}

/// A partition whose batches waited longest in the last ten seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SlowPartition {
    pub topic: String,
    pub partition: i32,
    /// The longest time from an append until it could be acknowledged.
    pub stored_ns: u64,
}

/// What one principal or address holds of one resource on the whole node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct Holder {
    pub party: String,
    pub resource: String,
    pub amount: u64,
}

/// One core.
#[derive(Clone, Debug, Default, Serialize)]
pub struct CoreFigures {
    pub core: u16,
    pub stopping: bool,
    /// Its appends have found no memory for some seconds.
    pub lacks_memory: bool,
    /// On core 0: the largest ones of each resource, in descending order.
    pub holders: Vec<Holder>,
    pub authorization: crate::access::ModeFigures,
    /// Shown as health conditions.
    #[serde(skip)]
    pub exposure: crate::health::Exposure,
    pub security: crate::access::SecurityCounts,
    pub requests: Vec<ApiRequests>,
    pub connections: u64,
    /// Since the start.
    pub closed: Vec<ClosedConnections>,
    pub clients: Vec<SoftwareConnections>,
    pub requests_in_flight: u64,
    pub times: Times,
    pub slowest: Vec<SlowPartition>,
    pub mail_waiting: u64,
    pub deferred_connections: u64,
    pub deferrals: u64,
    pub unacknowledged_bytes: u64,
    pub pending_produces: u64,
    pub pending_fetches: u64,
    pub parked_fetches: u64,
    pub send_queue_bytes: u64,
    pub forwarded_bytes: u64,
    pub tail_cache_bytes: u64,
    pub history_cache_bytes: u64,
    pub open_files: u64,
    pub fetch_sessions: u64,
    pub allocations: u64,
    pub copied_bytes: u64,
    pub zeroed_bytes: u64,
    pub cross_core_messages: u64,
    pub partitions: u64,
    pub barriers_in_flight: u64,
    pub journalled_bytes: u64,
    pub unsettled_bytes: u64,
    pub oldest_unsettled_ms: u64,
    pub topics_of_node: u64,
    pub partitions_of_node: u64,
    pub bounds: Vec<BoundFigure>,
    /// Of the volume of the data directory; 0 where it is not known.
    pub disk_bytes: u64,
    /// What the node may still use of it.
    pub disk_usable_bytes: u64,
    /// So little of it is free that replicas should leave.
    #[serde(skip)]
    pub is_disk_filling: bool,
    /// Nothing expires by a default, because an earlier release has not recorded its settings.
    pub is_retention_unconfirmed: bool,
    /// An estimate of the node's memory for topics and partitions.
    pub metadata_bytes: u64,
    /// An estimate of the memory of this core's replicas.
    pub replica_bytes: u64,
    /// The groups and topics of some queues whose dead letters cannot be written.
    #[serde(skip)]
    pub stalled_letters: Vec<(String, String)>,
    /// The same of some whose oldest jobs retention will soon remove.
    #[serde(skip)]
    pub jobs_near_removal: Vec<(String, String)>,
    pub records_in: u64,
    pub bytes_in: u64,
    pub records_out: u64,
    pub bytes_out: u64,
    /// Of them those of partitions that other nodes lead.
    pub follower_bytes_out: u64,
    pub cold_reads: u64,
    pub scrub: ScrubFigures,
    pub compaction: CleanerFigures,
    pub tier: tier::CoreTier,
    pub transactions: TransactionFigures,
    pub groups: CoordinatorFigures,
    /// Core 0 of a member of a cluster has it. A node alone has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterFigures>,
}

/// What a node knows of the other nodes of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ClusterFigures {
    /// Reassignments that the controller has started and that have not ended.
    pub automatic_moves: u64,
    /// Partitions that lack the replica of a replaced node.
    pub refills_left: u64,
    /// All replicas of this node are in sync.
    pub in_sync: bool,
    /// Before that it serves no client.
    pub joined: bool,
    /// The node that decides on changes, where it can be reached or is this one.
    pub coordinator: Option<i32>,
    /// Nodes that have joined once and cannot be reached from here.
    pub unreachable: Vec<i32>,
    /// The version that is finalized, and the newest one that this node knows.
    pub version: u16,
    pub version_known: u16,
    /// Why this node asks others to lead in its place.
    pub ailment: Option<&'static str>,
    /// Shared settings whose values differ between nodes, each with the values by node.
    pub differing_settings: Vec<String>,
    /// On the coordinator: partitions for which no election can end.
    pub deadlocked: u64,
    /// Elections that this node ended without all voters although they depended on a tail in doubt.
    pub elections_in_doubt: u64,
    /// What gossip says: nodes that are suspected or down, cores of other nodes that stand still, and
    /// records of the metadata that another node has applied and this one has not.
    pub suspected: u64,
    pub stalled_cores: u64,
    pub metadata_lag_records: u64,
    /// Only on the active controller.
    #[serde(skip)]
    pub controller: Option<ControllerFigures>,
}

/// What only the active controller knows of the cluster's health. The counts are of partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControllerFigures {
    pub voters_never_joined: Vec<i32>,
    /// With three racks or more: one that the voters would not survive.
    pub rack_of_majority: Option<String>,
    /// Likewise, with a majority of their replicas in one rack.
    pub crowded_partitions: usize,
    /// Racks in `leader.racks` that have no node.
    pub empty_leader_racks: Vec<String>,
    /// Of internal topics, with fewer replicas than the nodes allow.
    pub weak_internal_partitions: usize,
    /// Why nodes were rejected in the last seconds.
    pub rejections: Vec<String>,
    pub is_healing_held_back: bool,
    /// With a replica on a lost node that cannot be rebuilt.
    pub unhealable_without_leader: usize,
    pub unhealable_without_space: usize,
}

/// What the scrubber of one core has done since the process began, and where it is.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ScrubFigures {
    pub bytes: u64,
    pub holes: u64,
    pub passes: u64,
    /// Logs of the pass under way, each counted for its sealed segments and for its last one.
    pub logs: u64,
    pub logs_done: u64,
    /// Time of day; 0 before the first pass has ended.
    pub last_pass_began_seconds: u64,
    /// What was damaged, whoever has found it, and is there again from other replicas.
    pub repaired_batches: u64,
    pub repaired_bytes: u64,
    /// Digests of leaders that this core has held against its replicas, and those that it could not.
    pub digests_equal: u64,
    pub digests_different: u64,
    pub digests_skipped: u64,
}

/// The groups of one core together.
#[derive(Clone, Debug, Default, Serialize)]
pub struct CoordinatorFigures {
    pub rebalances: u64,
    pub joins: u64,
    pub member_expirations: u64,
    pub commits: u64,
    pub offsets_committed: u64,
    pub offsets_expired: u64,
    pub records_skipped: u64,
    pub snapshots: u64,
    pub writes_failed: u64,
    pub pending_writes: u64,
    pub log_bytes: u64,
    /// Requests about groups that wait for an answer: joins, syncs, commits that are not durable.
    pub requests_waiting: u64,
    /// Partitions whose groups cannot be served yet because their offsets are being read.
    pub partitions_loading: u64,
    /// Partitions of offsets of which a part is lost, and no operator has accepted the loss.
    pub partitions_damaged: u64,
    /// Partitions of offsets that could not be recovered.
    pub partitions_unavailable: u64,
    /// Known offsets that may be older than what was committed last: clients get an error instead.
    pub offsets_uncertain: u64,
}

/// A core's share of a topic, or all shares together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct TopicFigures {
    pub name: String,
    pub partitions: u64,
    pub segments: u64,
    pub log_bytes: u64,
    pub records_in: u64,
    pub bytes_in: u64,
    pub records_out: u64,
    pub bytes_out: u64,
    /// Only of a compacted topic.
    pub compaction: Option<TopicCompaction>,
    pub transactions: TopicTransactions,
    /// Only of a tiered topic.
    pub tier: Option<tier::TopicTier>,
    /// Led partitions whose last request to the bucket has failed.
    #[serde(skip)]
    pub tier_failing: u64,
    /// Those of them that take no records.
    #[serde(skip)]
    pub tier_blocked: u64,
    /// The mirror that keeps the topic read-only.
    #[serde(skip)]
    pub mirror: Option<Box<str>>,
}

impl TopicFigures {
    /// Adds another core's share, or another topic's figures.
    pub fn add(&mut self, other: &TopicFigures) {
        self.partitions += other.partitions;
        self.segments += other.segments;
        self.log_bytes += other.log_bytes;
        self.records_in += other.records_in;
        self.bytes_in += other.bytes_in;
        self.records_out += other.records_out;
        self.bytes_out += other.bytes_out;
        self.tier_failing += other.tier_failing;
        self.tier_blocked += other.tier_blocked;
        self.transactions.add(&other.transactions);
        if let Some(tier) = &other.tier {
            self.tier.get_or_insert_default().add(tier);
        }
        if let Some(compaction) = &other.compaction {
            self.compaction.get_or_insert_default().add(compaction);
        }
    }
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct PartitionFigures {
    pub partition: u32,
    pub core: u16,
    pub log_start: i64,
    pub high_watermark: i64,
    pub log_end: i64,
    pub log_bytes: u64,
    pub segments: u64,
    pub leader_epoch: i32,
    /// Ranges of offsets whose records are damaged on disk.
    pub holes: Vec<(i64, i64)>,
    /// Why the partition cannot be served at all.
    pub offline: Option<String>,
    /// False when the marks are lost, so that it is not known how far it was durable.
    pub vouched: bool,
    /// Only in a compacted topic.
    pub compaction: Option<CompactionFigures>,
    /// Only on the leader of a tiered partition.
    pub tier: Option<tier::PartitionTier>,
}

/// What lies in quarantine for one reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct QuarantineFigures {
    pub reason: &'static str,
    pub topics: u64,
    pub bytes: u64,
}

/// One client connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConnectionFigures {
    pub core: u16,
    pub peer: String,
    pub listener: String,
    pub client_id: String,
    pub software: Option<ClientSoftware>,
    pub requests_in_flight: u64,
    pub pending_fetches: u64,
    pub session_partitions: u64,
    pub send_queue_bytes: u64,
}

/// The operating system's figures of the process.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct ProcessFigures {
    pub resident_bytes: u64,
    pub open_descriptors: u64,
    pub descriptors_max: u64,
    pub cpu_seconds: f64,
    /// What the CPU limit of its control group has cost; `None` if no group reports that.
    #[serde(skip)]
    pub cpu_periods: Option<u64>,
    #[serde(skip)]
    pub cpu_throttled_periods: Option<u64>,
    #[serde(skip)]
    pub cpu_throttled_seconds: Option<f64>,
    pub threads: u64,
    /// Log lines that could not be written, or came faster than they could.
    pub log_lines_lost: u64,
    /// Whether any core runs on that driver.
    pub uses_io_uring: bool,
    pub uses_epoll: bool,
}
