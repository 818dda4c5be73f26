//! Requests to the controller, and their outcomes. Nodes forward them as JSON, so the names of their
//! variants and fields are part of the peer protocol.

use highwater_balancer::{Cursor, Disk, Report};
use highwater_base::{CoreId, ErrorCode, NodeId, TopicId};
use highwater_security::Secret;
use highwater_security::acl::{Acl, AclFilter};
use highwater_security::groups::Membership;
use highwater_security::scram::Hash;
use highwater_security::users::User;
use highwater_wire::answer_text::shortened;
use serde::{Deserialize, Serialize};

use crate::config::group::{COPIES_DEAD_LETTERS, DEAD_LETTER_TOPIC};
use crate::image::delegations::Owner;
use crate::image::tiers::Restored;
use crate::internal_topics::InternalTopic;

/// Ids and codes of errors as nodes pass changes on to each other.
mod as_numbers {
    pub mod topic_id {
        use highwater_base::TopicId;
        use serde::{Deserialize, Deserializer, Serialize, Serializer};

        pub fn serialize<S: Serializer>(id: &TopicId, to: S) -> Result<S::Ok, S::Error> {
            id.0.serialize(to)
        }

        pub fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<TopicId, D::Error> {
            <[u8; 16]>::deserialize(from).map(TopicId)
        }
    }

    pub mod error_code {
        use highwater_base::ErrorCode;
        use serde::{Deserialize, Deserializer, Serialize, Serializer};

        pub fn serialize<S: Serializer>(code: &ErrorCode, to: S) -> Result<S::Ok, S::Error> {
            code.code().serialize(to)
        }

        pub fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<ErrorCode, D::Error> {
            let code = ErrorCode::from_code(i16::deserialize(from)?);
            Ok(code.unwrap_or(ErrorCode::UnknownServerError))
        }
    }
}

/// A topic as it is named in a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicRef {
    Name(String),
    Id(#[serde(with = "as_numbers::topic_id")] TopicId),
    /// By both, or by neither.
    Unclear,
}

/// A topic to create. -1 partitions or replicas stand for the broker's default (KIP-464).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i32,
    /// Manual assignment: partition index and broker ids.
    pub assignments: Vec<(i32, Vec<i32>)>,
    pub configs: Vec<(String, Option<String>)>,
}

/// One step of IncrementalAlterConfigs (KIP-339).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigOperation {
    Set,
    Delete,
    Append,
    Subtract,
    /// A number Kafka does not define.
    Unknown(i8),
}

/// Whose configuration changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigTarget {
    Topic(String),
    /// A broker by its id as text; no text means all brokers of the cluster.
    Broker(String),
    Group(String),
}

/// New configuration of a topic or a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigChange {
    pub target: ConfigTarget,
    pub operations: Vec<(String, ConfigOperation, Option<String>)>,
    /// Start from nothing (AlterConfigs) instead of from those in force.
    pub replace: bool,
}

impl ConfigChange {
    /// The group whose settings for dead letters this change names.
    #[must_use]
    pub fn directs_dead_letters(&self) -> Option<&str> {
        let ConfigTarget::Group(group) = &self.target else {
            return None;
        };
        let mut keys = self.operations.iter().map(|(key, ..)| key);
        keys.any(|key| key == DEAD_LETTER_TOPIC.name || key == COPIES_DEAD_LETTERS.name)
            .then_some(group)
    }
}

/// Records of a partition that go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    #[serde(with = "as_numbers::topic_id")]
    pub topic_id: TopicId,
    pub partition: i32,
    /// The first offset that stays.
    pub before: i64,
    /// Since version 6: the retention floor against which the leader has checked the records.
    #[serde(default, skip_serializing_if = "is_default")]
    pub floor_ms: i64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Where a partition is to be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    pub topic: String,
    pub partition: i32,
    /// The preferred leader first; nothing to stay where it was.
    pub brokers: Option<Vec<i32>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub pinning: Pinning,
}

/// Whether the balancer may move a partition after its reassignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pinning {
    #[default]
    Pin,
    Keep,
    Unpin,
}

/// The size of a partition in bytes, and the bytes per second between its leader and clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load(pub u64, pub u64);

/// What a core has measured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    pub loads: Vec<(Cursor, Load)>,
    /// The largest recent size of each of those partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peak_bytes: Vec<u64>,
    /// From core 0: the disk of its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Disk>,
}

/// Broker ids per added partition.
pub type Assignments = Vec<Vec<i32>>;

/// A request to the controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// ACLs, users or quotas.
    Security {
        entries: Vec<SecurityChange>,
        validate_only: bool,
    },
    CreateTopics {
        topics: Vec<NewTopic>,
        validate_only: bool,
    },
    DeleteTopics {
        topics: Vec<TopicRef>,
    },
    CreatePartitions {
        topics: Vec<(String, i32, Option<Assignments>)>,
        validate_only: bool,
    },
    Configure {
        changes: Vec<ConfigChange>,
        validate_only: bool,
        /// Since version 6: the node that the client asked vouches that it may lower a retention floor.
        #[serde(default, skip_serializing_if = "is_default")]
        by_super_user: bool,
    },
    ProducerIds,
    /// Since version 5.
    Restore(RestoreStep),
    /// Since version 6: a command of `highwater tier`.
    Archive {
        command: ArchiveCommand,
        validate_only: bool,
    },
    /// Since version 6: leaders have compared their logs with the bucket.
    Resume(Vec<crate::image::archive::Proposal>),
    /// Since version 5: a request about the mirror with this name.
    Mirror(String, Box<crate::mirror::Step>),
    /// Since version 6: a change that [orders work](Change::orders_work), with the user who requested it.
    Owned(Box<Owner>, Box<Change>),
    /// A coordinator's topic, unless it exists. Nodes send [`InternalTopic::creation`] for it.
    #[serde(skip)]
    CreateInternalTopic(&'static InternalTopic),
    /// Clients delete records, and every later leader has to know.
    DeleteRecords {
        partitions: Vec<Deletion>,
    },
    /// The preferred replicas of these partitions lead them.
    ElectPreferredLeaders {
        partitions: Vec<(String, i32)>,
    },
    /// These partitions get leaders, though committed records may be lost by it.
    ElectUncleanLeaders {
        partitions: Vec<(String, i32)>,
    },
    /// The cluster has this version from now on.
    Finalize {
        version: u16,
        validate_only: bool,
    },
    /// Nothing changes: who keeps the metadata log, which only the controller knows.
    DescribeQuorum,
    /// Since version 4, and nothing changes: the balancer's state, with a page of partitions if one is
    /// named.
    DescribeBalancer {
        page: Option<Cursor>,
    },
    /// Since version 4: the loads of partitions that a core leads. They are not logged.
    ReportLoads(LoadReport),
    /// A broker has left for good.
    Unregister {
        broker: i32,
    },
    /// Partitions go to other brokers.
    Reassign {
        partitions: Vec<Reassignment>,
        /// As many replicas as before are asked for.
        keeps_replication_factor: bool,
    },
}

/// What an operator does with the bucket. Times are those of the node that got the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveCommand {
    /// The counters are those of the bucket's catalog, which this cluster must not use again.
    Claim {
        replaces: Option<[u8; 16]>,
        last_number: u32,
        next_producer_id: i64,
    },
    AcceptLoss {
        topic: String,
        at_ms: i64,
    },
    Attach {
        topic: String,
        partitions: i32,
        replication_factor: i32,
        attachment: crate::image::archive::Attachment,
    },
    /// No topic stands for all deleted ones.
    Purge {
        topic: Option<String>,
        at_ms: i64,
    },
}

/// One entry of [`Change::Security`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityChange {
    CreateAcl(Acl),
    DeleteAcls(AclFilter),
    /// Since version 5.
    Membership {
        membership: Membership,
        is_present: bool,
    },
    /// Adds or replaces credentials. `random` becomes the secret for false salts, unless there is one.
    SetUser {
        user: User,
        is_first: bool,
        random: Secret,
    },
    DeleteCredentials {
        user: String,
        hashes: Vec<Hash>,
    },
    /// A value is the bits of an `f64`; `None` removes the quota.
    Quota {
        entity: Vec<(String, Option<String>)>,
        values: Vec<(String, Option<u64>)>,
    },
    /// The entry could not be decoded, and this is its result.
    Invalid(ChangeError),
}

impl Change {
    /// Whether the change may start work that has an owner.
    #[must_use]
    pub fn orders_work(&self) -> bool {
        match self {
            Change::Mirror(_, step) => matches!(**step, crate::mirror::Step::Define { .. }),
            Change::Configure { changes, .. } => {
                changes.iter().any(|it| it.directs_dead_letters().is_some())
            }
            _ => false,
        }
    }

    /// Whether the change is checked but not made.
    #[must_use]
    pub fn only_validates(&self) -> bool {
        match self {
            Change::CreateTopics { validate_only, .. }
            | Change::CreatePartitions { validate_only, .. }
            | Change::Configure { validate_only, .. }
            | Change::Archive { validate_only, .. }
            | Change::Finalize { validate_only, .. }
            | Change::Security { validate_only, .. } => *validate_only,
            Change::Owned(_, change) => change.only_validates(),
            _ => false,
        }
    }

    /// Number of results its outcome has.
    #[must_use]
    pub fn entries(&self) -> usize {
        match self {
            Change::CreateTopics { topics, .. } => topics.len(),
            Change::DeleteTopics { topics } => topics.len(),
            Change::Owned(_, change) => change.entries(),
            Change::Security { entries, .. } => entries.len(),
            Change::CreatePartitions { topics, .. } => topics.len(),
            Change::Configure { changes, .. } => changes.len(),
            Change::DeleteRecords { partitions } => partitions.len(),
            Change::Reassign { partitions, .. } => partitions.len(),
            Change::ElectUncleanLeaders { partitions }
            | Change::ElectPreferredLeaders { partitions } => partitions.len(),
            Change::ProducerIds
            | Change::Restore(_)
            | Change::Mirror(..)
            | Change::Archive { .. }
            | Change::Resume(_)
            | Change::CreateInternalTopic(_)
            | Change::DescribeQuorum
            | Change::DescribeBalancer { .. }
            | Change::ReportLoads { .. }
            | Change::Finalize { .. }
            | Change::Unregister { .. } => 1,
        }
    }
}

/// A node that has the metadata log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumMember {
    pub node: i32,
    /// The id of its disk; zeros where it is not known.
    pub disk: [u8; 16],
    pub votes: bool,
    /// Up to where it has the log; -1 where it cannot be reached.
    pub log_end: i64,
    /// Where it listens for other nodes.
    pub address: Option<(String, u16)>,
}

/// Who keeps the metadata log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataQuorum {
    pub leader: i32,
    pub epoch: i32,
    pub high_watermark: i64,
    /// Where the leader's log ends.
    pub log_end: i64,
    /// When the leader said so, in milliseconds since 1970.
    pub at_ms: i64,
    pub members: Vec<QuorumMember>,
    /// Newest first.
    pub elections_in_doubt: Vec<ReportedElection>,
}

/// An election that depended on a tail in doubt, and that the controller ended without all voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedElection {
    pub topic: String,
    pub partition: i32,
    pub epoch: i32,
    /// In milliseconds since 1970.
    pub at_ms: i64,
    pub absent: Vec<i32>,
}

/// The result of one entry of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Changed {
    Created {
        #[serde(with = "as_numbers::topic_id")]
        topic_id: TopicId,
        partitions: u32,
        replication_factor: u16,
        overrides: Vec<(String, String)>,
    },
    Deleted {
        #[serde(with = "as_numbers::topic_id")]
        topic_id: TopicId,
        name: String,
    },
    Done,
    /// This partition is about to get the leader that was asked for.
    HandedOver {
        topic: String,
        partition: i32,
    },
    ProducerIds {
        first: i64,
        count: i64,
    },
    Quorum(MetadataQuorum),
    Balancer(Box<Report>),
    AclsDeleted(Vec<Acl>),
    Mirrors(Box<crate::mirror::Description>),
}

/// Why one entry of a change was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeError {
    #[serde(with = "as_numbers::error_code")]
    pub code: ErrorCode,
    pub message: String,
}

impl ChangeError {
    /// A refusal with this code, and why.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> ChangeError {
        ChangeError {
            code,
            message: shortened(message.into()),
        }
    }
}

/// One result per entry of the change, in its order.
pub type ChangeOutcome = Vec<Result<Changed, ChangeError>>;

/// Where a change comes from: the answer goes to this core under this ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Another node that has passed it on; else it is a core of this one.
    pub node: Option<NodeId>,
    pub core: CoreId,
    pub ticket: u64,
}

/// A topic to restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredTopic {
    pub topic: NewTopic,
    /// Its former id and its number in the bucket, unless it is a copy.
    pub id: Option<[u8; 16]>,
    pub number: Option<u32>,
    /// The source's defaults, which become overrides where this cluster has others.
    pub defaults: Vec<(String, String)>,
    pub restored: Restored,
}

/// One step of a restore. It travels as JSON in a tagged field of CreateTopics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// An empty cluster prepares to own the bucket. The result has its id as the owner.
    Begin {
        next_producer_id: i64,
        last_number: u32,
        first_epoch: u32,
        /// The command has compared the nodes' settings with the former cluster's. That of 0.4.0 does not.
        #[serde(default)]
        has_checked_settings: bool,
    },
    /// The result has the topic's id while its records have to be imported.
    Topic(Box<RestoredTopic>),
    Imported(String),
    /// A batch of the catalog.
    Records(Vec<u8>),
    Finish,
}
