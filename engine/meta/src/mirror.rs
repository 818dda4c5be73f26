//! The stored state of mirrors, and the requests about it. Those travel as JSON in a tagged field of
//! CreateTopics and between nodes, so their names are part of both protocols.

pub mod account;
pub mod ledger;
pub mod returns;
pub mod settings;

use serde::{Deserialize, Serialize};

use self::account::{History, Report};
use self::ledger::{Book, Fingerprint, TopicOrigin};
use self::returns::Mark;

pub const MIRRORS_MAX: usize = 16;
/// Partitions in one report or page.
pub const PAGE_MAX: usize = 256;
/// The notes of one node about one mirror.
pub const NOTES_MAX: usize = 32;
/// A client with this id can commit offsets only for topics that are being copied.
pub const COPIER_ID: &str = "highwater-mirror";
/// The client with which a promotion copies the rest.
pub const PROMOTION_ID: &str = "highwater-promotion";

/// The id of a client that works for one mirror; `kind` is [`COPIER_ID`] or [`PROMOTION_ID`]. Such a client
/// has only those of its rights that the mirror's owner has too, so nobody gains by claiming the id.
#[must_use]
pub fn client_id(kind: &str, mirror: &str) -> String {
    format!("{kind}({mirror})")
}

/// The mirror in a [`client_id`] of this kind. A truncated id gives the empty name, which no mirror has.
#[must_use]
pub fn named_by<'a>(kind: &str, client_id: &'a [u8]) -> Option<&'a str> {
    let rest = client_id
        .strip_prefix(kind.as_bytes())?
        .strip_prefix(b"(")?;
    let name = rest
        .strip_suffix(b")")
        .and_then(|name| str::from_utf8(name).ok());
    Some(name.unwrap_or_default())
}

/// A topic of this cluster by its id, and a partition.
pub type Key = ([u8; 16], i32);

#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub enum State {
    #[default]
    Running,
    Paused,
    /// All its topics were released, and it adds no others.
    Finished,
}

/// What an operator has asked for.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(default)]
pub struct Definition {
    pub name: String,
    /// Bootstrap addresses.
    pub source: String,
    /// The name of a properties file in `mirror_dir`, or empty.
    pub credentials: String,
    /// Regular expressions.
    pub topics: String,
    pub excluded: String,
    pub groups: String,
    /// Topic settings that replace those of the source.
    pub settings: Vec<(String, String)>,
    /// For each node; 0 is unlimited.
    pub bytes_per_second: u64,
    /// 0 is the cluster's default.
    pub replication_factor: i32,
    pub acls: bool,
    pub quotas: bool,
    pub state: State,
    /// A regular expression for the topics that go on after a loss. It is stored in a record of its own.
    #[rkyv(with = rkyv::with::Skip)]
    pub accepted_losses: String,
}

/// How far a topic is. It rejects producers until it is released.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub enum Phase {
    #[default]
    Copying,
    /// A promotion is copying the last group offsets.
    Held,
    /// It existed before the mirror, and is being cut back to what the source has too.
    Rewinding,
    Released,
}

/// Ties a topic to its original.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct Link {
    pub topic: String,
    pub mirror: String,
    pub id: [u8; 16],
    /// Zero if the source has no topic ids.
    pub source_id: [u8; 16],
    pub phase: Phase,
}

/// Whether records of the source are missing from a copy.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub enum Loss {
    #[default]
    None,
    Found,
    /// It holds until the copy has caught up.
    Accepted,
}

/// What a copier cannot learn from the copy itself. It changes rarely.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(default)]
pub struct Checkpoint {
    /// The copy has all that the source had committed at this time; 0 before it has begun.
    pub current_ms: i64,
    /// Once released: both logs agree below this offset.
    pub agreed_end: i64,
    /// The highest leader epoch of a batch of the source, stored before that batch is copied.
    pub epoch: Option<i32>,
    /// Why the partition has stopped, with the remedy; otherwise empty.
    pub stop: String,
    pub loss: Loss,
}

/// What the leader of a partition reports. Only the controller's memory has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub at_ms: i64,
    pub leader_epoch: i32,
    /// The acknowledged end of the copy.
    pub end: Option<i64>,
    /// The last stable offset of the source.
    pub source_end: Option<i64>,
    /// Its high-water mark.
    pub source_high: Option<i64>,
    /// The copy has all that the source had acknowledged at this time; 0 until it has caught up once.
    pub complete_ms: i64,
    /// The offsets that the source deleted before they were copied, as far as a rule has accepted that.
    pub skipped: i64,
    pub history: History,
    /// As in [`Checkpoint`].
    pub current_ms: i64,
    /// A failure that is being retried; otherwise empty.
    pub problem: String,
}

/// A topic as the source has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTopic {
    pub name: String,
    pub id: [u8; 16],
    /// The log start of each partition.
    pub starts: Vec<i64>,
    pub settings: Vec<(String, String)>,
}

/// A request about one mirror. Each can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Lists the mirrors, and a page of this one's partitions from a topic and index on.
    Describe(String, i32),
    Define {
        definition: Definition,
        replaces: bool,
    },
    SetState(State),
    /// Restarts the partitions of these topics, or of all, that have stopped for a loss.
    AcceptLoss(Vec<String>),
    Delete,
    /// Creates the copy of a topic, or updates its partitions and settings.
    Topic(SourceTopic),
    /// Links an existing topic, in the phase `Rewinding`. It keeps its retention.
    Adopt(Link),
    /// Creates a topic in that phase. It replaces a rewinding one with this id, or else saves the one with
    /// the source's id, and inherits the settings and the replication factor of that topic.
    Rebuild(SourceTopic, [u8; 16]),
    SetPhase(Vec<String>, Phase),
    Checkpoints(Vec<(Key, Checkpoint)>),
    Report(Vec<(Key, Progress)>),
    /// What a node has to say about the mirror as a whole.
    Notes(i32, Vec<String>),
    /// The same as entries of the account.
    Account(Report),
    /// Lists the marks of a rollback, for at most [`PAGE_MAX`] partitions.
    Marks(Vec<Key>),
    /// Replaces the previous version of a mark.
    Mark(Key, Mark),
    /// Lists a book of the ledger, from the fingerprints with this first byte on.
    Ledger(Book, u8),
    /// Sets at most [`PAGE_MAX`] entries of a book, and removes those without a value.
    Amend(Book, Vec<(Fingerprint, Option<String>)>),
    /// Asks for the origins of at most [`PAGE_MAX`] topics, by their ids.
    Origins(Vec<[u8; 16]>),
}

impl Step {
    /// Whether it is too frequent for the audit log.
    #[must_use]
    pub fn is_routine(&self) -> bool {
        matches!(
            self,
            Step::Describe(..)
                | Step::Checkpoints(_)
                | Step::Report(_)
                | Step::Notes(..)
                | Step::Account(_)
                | Step::Marks(_)
                | Step::Mark(..)
                | Step::Ledger(..)
                | Step::Amend(..)
                | Step::Origins(_)
        )
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredTopic {
    pub link: Link,
    /// Empty if it was released and then deleted.
    pub partitions: Vec<(Checkpoint, Progress)>,
}

/// The result of [`Step::Describe`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    pub mirrors: Vec<Definition>,
    pub topics: Vec<MirroredTopic>,
    /// By node.
    pub notes: Vec<(i32, Vec<String>)>,
    /// A description of all mirrors has only the entries that are faults.
    #[serde(default)]
    pub reports: Vec<Report>,
    /// The result of [`Step::Marks`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marks: Vec<(Key, Mark)>,
    /// The result of [`Step::Ledger`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ledger: Vec<(Fingerprint, String)>,
    /// The result of [`Step::Origins`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub origins: Vec<TopicOrigin>,
    /// Where the next page begins.
    pub next: Option<(String, i32)>,
}
