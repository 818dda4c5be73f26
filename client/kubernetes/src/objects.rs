//! The fields of Kubernetes' objects that the updater reads. The API server omits empty and zero values.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub generation: u64,
    pub deletion_timestamp: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
pub struct StatefulSet {
    pub metadata: Metadata,
    pub spec: StatefulSetSpec,
    #[serde(default)]
    pub status: StatefulSetStatus,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StatefulSetSpec {
    pub replicas: usize,
    #[serde(default)]
    pub volume_claim_templates: Vec<Claim>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StatefulSetStatus {
    pub observed_generation: u64,
    /// The revision of the current template.
    pub update_revision: String,
    /// The pods that have been ready for `minReadySeconds`.
    pub available_replicas: usize,
}

impl StatefulSet {
    /// The names of the pods that should exist, in ascending order.
    pub fn pod_names(&self) -> impl Iterator<Item = String> {
        (0..self.spec.replicas).map(|ordinal| format!("{}-{ordinal}", self.metadata.name))
    }
}

#[derive(Debug, Deserialize)]
pub struct Pod {
    pub metadata: Metadata,
    spec: PodSpec,
    #[serde(default)]
    status: PodStatus,
}

#[derive(Debug, Deserialize)]
struct PodSpec {
    containers: Vec<Container>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    name: String,
    readiness_probe: Option<Probe>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Probe {
    http_get: Option<HttpGet>,
}

#[derive(Debug, Deserialize)]
struct HttpGet {
    scheme: String,
    path: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    phase: String,
    #[serde(rename = "podIP")]
    pod_ip: Option<std::net::IpAddr>,
    conditions: Vec<Condition>,
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Debug, Deserialize)]
struct Condition {
    r#type: String,
    status: String,
}

#[derive(Debug, Deserialize)]
struct ContainerStatus {
    name: String,
    /// One of `waiting`, `running` and `terminated`.
    #[serde(default)]
    state: BTreeMap<String, IgnoredAny>,
}

/// The chart's name for the container of a node. A pod may have sidecars too.
const NODE_CONTAINER: &str = "highwater";
const OPERATIONS_PORT: u16 = 9644;

impl Pod {
    pub fn revision(&self) -> Option<&str> {
        let labels = &self.metadata.labels;
        labels.get("controller-revision-hash").map(String::as_str)
    }

    pub fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    pub fn is_ready(&self) -> bool {
        let mut conditions = self.status.conditions.iter();
        conditions.any(|it| it.r#type == "Ready" && it.status == "True")
    }

    /// Whether the pod is known to run no node: it has not started, or its node has exited.
    pub fn is_stopped(&self) -> bool {
        let mut statuses = self.status.container_statuses.iter();
        match statuses.find(|it| it.name == NODE_CONTAINER) {
            Some(node) => ["waiting", "terminated"]
                .iter()
                .any(|state| node.state.contains_key(*state)),
            None => self.status.phase == "Pending",
        }
    }

    /// The URL that the kubelet probes for the node's readiness.
    pub fn readiness_url(&self) -> Option<String> {
        let mut containers = self.spec.containers.iter();
        let node = containers.find(|it| it.name == NODE_CONTAINER)?;
        let probe = node.readiness_probe.as_ref()?.http_get.as_ref()?;
        let address = std::net::SocketAddr::new(self.status.pod_ip?, OPERATIONS_PORT);
        let scheme = probe.scheme.to_ascii_lowercase();
        Some(format!("{scheme}://{address}{}", probe.path))
    }
}

/// A PersistentVolumeClaim, or the template of one.
#[derive(Debug, Deserialize)]
pub struct Claim {
    pub metadata: Metadata,
    spec: ClaimSpec,
}

#[derive(Debug, Deserialize)]
struct ClaimSpec {
    resources: Resources,
}

#[derive(Debug, Deserialize)]
struct Resources {
    requests: Requests,
}

#[derive(Debug, Deserialize)]
struct Requests {
    storage: String,
}

impl Claim {
    /// The requested size, such as `100Gi`.
    pub fn size(&self) -> &str {
        &self.spec.resources.requests.storage
    }
}
