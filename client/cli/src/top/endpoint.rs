//! What `top` reads of a node's operations endpoint (`/v1/openapi.json` there describes it).

use crate::http::OpsClient;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A node's counters at one moment.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Sample {
    #[serde(skip)]
    pub node: Node,
    #[serde(skip)]
    pub at_ns: u64,
    pub bucket_ends_ns: Vec<u64>,
    pub cores: Vec<Core>,
    #[serde(skip)]
    pub topics: Topics,
    #[serde(skip)]
    pub connections: Connections,
    #[serde(skip)]
    pub slow: SlowRequests,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct SlowRequests {
    pub requests: Vec<SlowRequest>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct SlowRequest {
    /// The endpoint does not send it; the view fills it in.
    #[serde(skip_deserializing)]
    pub node: i32,
    pub timestamp: i64,
    pub core: u16,
    pub topic: String,
    pub partition: i32,
    pub error: Option<String>,
    pub partitions: u64,
    pub bytes: u64,
    pub total_ns: u64,
    pub unread_ns: u64,
    pub stages: Option<Stages>,
    pub longest_turn: Option<Turn>,
    pub write_bytes_ahead: u64,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(super) struct Stages {
    pub queue_ns: u64,
    pub disk_ns: u64,
    pub replication_ns: u64,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Turn {
    pub core: u16,
    pub took_ns: u64,
    pub work: String,
}

/// The first page, in name order.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Topics {
    pub topics: Vec<Topic>,
    pub next: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Topic {
    pub name: String,
    pub log_bytes: u64,
    pub records_in: u64,
    pub bytes_in: u64,
    pub records_out: u64,
    pub bytes_out: u64,
    pub tier: Option<Tier>,
}

/// What the bucket has of the partitions that a node leads.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Tier {
    pub bucket_bytes: u64,
    pub known_partitions: u64,
    pub topic_partitions: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Connections {
    pub total: usize,
    pub connections: Vec<Connection>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Connection {
    pub client_id: String,
    pub peer: String,
    pub requests_in_flight: u64,
    pub send_queue_bytes: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Node {
    #[serde(rename = "node")]
    pub facts: Facts,
    pub process: Process,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Facts {
    pub node_id: i32,
    pub cluster_id: String,
    pub started_ms: i64,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Process {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Core {
    pub core: u16,
    pub connections: u64,
    pub partitions: u64,
    pub records_in: u64,
    pub bytes_in: u64,
    pub records_out: u64,
    pub bytes_out: u64,
    pub disk_usable_bytes: u64,
    pub times: Times,
    pub slowest: Vec<SlowPartition>,
    pub clients: Vec<SoftwareConnections>,
    pub holders: Vec<Holder>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Holder {
    pub party: String,
    pub resource: String,
    pub amount: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Times {
    pub produce: Distribution,
    pub produce_queue: Distribution,
    pub produce_disk: Distribution,
    pub produce_replication: Distribution,
    pub produce_reply: Distribution,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Distribution {
    pub buckets: Vec<u64>,
    pub count: u64,
    pub sum_ns: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct SlowPartition {
    pub topic: String,
    pub partition: u32,
    pub stored_ns: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct SoftwareConnections {
    pub software: Software,
    pub connections: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Software {
    pub name: String,
    pub version: String,
}

pub(crate) fn get<T: DeserializeOwned>(
    agent: &OpsClient,
    address: &str,
    path: &str,
) -> Result<T, String> {
    let (status, body) = agent
        .get(address, path)
        .map_err(|error| format!("{address}: {error}"))?;
    if !status.is_success() {
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let why = body["error"].as_str().map(|it| format!(": {it}"));
        return Err(format!("{address}: {status}{}", why.unwrap_or_default()));
    }
    serde_json::from_slice(&body)
        .map_err(|error| format!("{address} is not a Highwater operations endpoint: {error}"))
}

pub(super) fn sample(agent: &OpsClient, address: &str, at_ns: u64) -> Result<Sample, String> {
    let cores = get(agent, address, "/v1/cores")?;
    let node = get(agent, address, "/v1/node")?;
    Ok(Sample {
        node,
        at_ns,
        topics: get(agent, address, "/v1/topics")?,
        connections: get(agent, address, "/v1/connections")?,
        slow: get(agent, address, "/v1/slow-requests")?,
        ..cores
    })
}
