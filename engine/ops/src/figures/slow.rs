//! The slowest produce requests. Consoles of different releases exchange these, so fields are only added.

use serde::{Deserialize, Serialize};

/// One of the slowest produce requests of a core and a minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowRequest {
    /// The time of the response, in milliseconds since 1970.
    pub timestamp: i64,
    /// The core of the client's connection.
    pub core: u16,
    /// The slowest partition of the request, and Kafka's name for its error.
    pub topic: String,
    pub partition: i32,
    pub error: Option<String>,
    /// All partitions of the request, and the bytes that were appended to them.
    pub partitions: usize,
    pub bytes: u64,
    /// From reading the request until its response.
    pub total_ns: u64,
    /// How long the core had been busy when it read the request. Not a part of `total_ns`.
    pub unread_ns: u64,
    /// `None` if a batch failed while it waited.
    pub stages: Option<Stages>,
    /// `None` if all turns were short.
    pub longest_turn: Option<LongestTurn>,
    /// The most bytes of pending disk writes that a core had when it appended a batch of the request.
    pub write_bytes_ahead: u64,
}

impl SlowRequest {
    /// The duration by which requests are ranked.
    #[must_use]
    pub fn delay_ns(&self) -> u64 {
        self.total_ns.saturating_add(self.unread_ns)
    }
}

/// The parts of [`SlowRequest::total_ns`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stages {
    pub queue_ns: u64,
    pub disk_ns: u64,
    pub replication_ns: u64,
}

/// The longest turn that ran while a request waited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LongestTurn {
    pub core: u16,
    pub took_ns: u64,
    /// The name of an API or of a background job.
    pub work: String,
}
