//! What the checks need of a client. Every call waits for its result.

use std::collections::BTreeMap;
use std::time::Duration;

use super::records::Record;

/// The session timeout and the heartbeat interval of a member of a classic group.
pub const SESSION_MS: u64 = 6000;
pub const HEARTBEAT_MS: u64 = 300;

/// An error of the client's library.
#[derive(Debug)]
pub struct FailedCall {
    /// The protocol's error code, if the error stands for one.
    pub code: Option<i16>,
    pub text: String,
}

pub type Called<T> = Result<T, FailedCall>;

/// A producer's settings.
#[derive(Clone, Copy)]
pub struct Sending<'a> {
    pub acks: &'a str,
    pub codec: &'a str,
    /// Makes the producer idempotent, with batches of about ten records and no linger.
    pub has_small_batches: bool,
    /// Raises the limit of a record's size.
    pub record_bytes_max: Option<usize>,
}

impl Sending<'_> {
    pub const USUAL: Sending<'static> = Sending {
        acks: "all",
        codec: "none",
        has_small_batches: false,
        record_bytes_max: None,
    };
}

/// A member's settings. It starts at the beginning, and commits only when it is told to.
#[derive(Clone, Copy, Default)]
pub struct Joining<'a> {
    pub is_cooperative: bool,
    pub instance_id: Option<&'a str>,
}

#[derive(Clone, Copy)]
pub enum Position {
    Beginning,
    End,
    Offset(i64),
}

pub struct Partition {
    pub index: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
}

#[derive(Debug, PartialEq)]
pub enum Source {
    Topic,
    Default,
    Other,
}

pub struct Group {
    pub state: String,
    pub protocol_type: String,
    pub members: usize,
}

/// What rebalances have done to a member.
#[derive(Clone, Default)]
pub struct Rebalances {
    /// How often it has got partitions.
    pub assignments: usize,
    pub revoked: Vec<i32>,
}

pub trait Client: Sized + Sync {
    type Consumer: Consumer;

    fn connect(bootstrap: &str) -> Called<Self>;

    /// Sends all records with a new producer, and returns their offsets in the same order.
    fn produce(
        &self,
        topic: &str,
        records: &[Record],
        how: Sending<'_>,
    ) -> Called<Vec<Option<i64>>>;
    /// Starts a consumer of the first `partitions`, for which an offset out of range is an error.
    fn assign(&self, topic: &str, partitions: i32, from: Position) -> Called<Self::Consumer>;
    fn join(&self, group: &str, topic: &str, how: Joining<'_>) -> Called<Self::Consumer>;

    fn broker_ids(&self) -> Called<Vec<i32>>;
    fn list_topics(&self) -> Called<Vec<String>>;
    fn create_topic(&self, topic: &str, partitions: i32, configs: &[(&str, &str)]) -> Called<()>;
    fn describe_topic(&self, topic: &str) -> Called<Vec<Partition>>;
    fn grow_topic(&self, topic: &str, total: i32) -> Called<()>;
    fn delete_topic(&self, topic: &str) -> Called<()>;
    fn topic_config(&self, topic: &str) -> Called<BTreeMap<String, (String, Source)>>;

    /// The first offset and the end of a partition.
    fn offset_range(&self, topic: &str, partition: i32) -> Called<(i64, i64)>;
    /// The first record at or after a time, if there is one.
    fn offset_at(&self, topic: &str, partition: i32, timestamp_ms: i64) -> Called<Option<i64>>;
    /// Returns the new first offset of partition 0.
    fn delete_records(&self, topic: &str, before: i64) -> Called<i64>;

    /// `None` if the brokers do not list the group.
    fn group(&self, group: &str) -> Called<Option<Group>>;
    fn delete_group(&self, group: &str) -> Called<()>;
    /// The offset that a group has committed for partition 0.
    fn committed(&self, group: &str, topic: &str) -> Called<Option<i64>>;
    /// Commits that offset without joining the group.
    fn reset(&self, group: &str, topic: &str, offset: i64) -> Called<()>;
}

/// A member takes part in rebalances only while it is polled. Dropping it closes it.
pub trait Consumer {
    /// The next record and its offset, if one comes in time.
    fn poll(&mut self, limit: Duration) -> Called<Option<(i64, Record)>>;
    /// Commits the offset after the last record that `poll` has returned.
    fn commit(&mut self) -> Called<()>;
    fn set_paused(&mut self, topic: &str, partition: i32, is_paused: bool) -> Called<()>;
    /// The member's topics and partitions, sorted.
    fn owned(&self) -> Vec<(String, i32)>;
    fn rebalances(&self) -> Rebalances;
}

/// Whether members use the protocol of KIP-848.
pub fn is_consumer_protocol() -> bool {
    std::env::var("GROUP_PROTOCOL").is_ok_and(|it| it == "consumer")
}

/// The file with the settings for TLS and SASL, in librdkafka's dialect, if the cluster is secure.
pub fn security_file() -> Option<String> {
    std::env::var("SECURE_PORT")
        .and(std::env::var("KCAT_CONFIG"))
        .ok()
}
