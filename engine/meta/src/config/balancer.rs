//! The settings of the balancer, and the modes of a node.

use highwater_wire::{BALANCER_MODE, NODE_MODE};

use super::NodeConfig;
use super::broker::{BrokerKey, DynamicConfig, Layer, Setting};
use super::topic::ConfigType;

pub(super) const MODES: [&str; 3] = ["auto", "on", "off"];
const RATE: &str = "balancer.bytes.per.second";

pub(super) const KEYS: [BrokerKey; 3] = [
    BrokerKey {
        name: BALANCER_MODE,
        kind: ConfigType::String,
        documentation: "Whether the controller balances replicas and leaders: on, off, or auto, which is \
                        on unless an earlier release founded the cluster.",
        setting: Setting::Choice(&MODES, |node| node.balancer_mode.clone()),
    },
    BrokerKey {
        name: RATE,
        kind: ConfigType::Long,
        documentation: "Bytes of older records per second that a node sends, and receives, for the \
                        controller's moves.",
        setting: Setting::Positive(|node| node.balancer_bytes_per_second.to_string()),
    },
    BrokerKey {
        name: NODE_MODE,
        kind: ConfigType::String,
        documentation: "Whether a node is in service. The cluster commands maintain, drain, replace and \
                        resume set it.",
        setting: Setting::Choice(&["active", "maintenance", "drained", "replacing"], |_| {
            "active".to_owned()
        }),
    },
];

/// What an operator has decided for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeMode {
    Active,
    /// It keeps its replicas, and leads only what no other node can.
    Maintenance,
    /// It gets no replicas.
    Drained,
    /// Its disk is lost.
    Replacing,
}

impl NodeMode {
    pub(crate) fn of(text: Option<&str>) -> NodeMode {
        match text {
            Some("maintenance") => NodeMode::Maintenance,
            Some("drained") => NodeMode::Drained,
            Some("replacing") => NodeMode::Replacing,
            Some(_) | None => NodeMode::Active,
        }
    }
}

impl DynamicConfig {
    /// Whether the balancer is turned on; `None` for `auto`.
    #[must_use]
    pub fn balancer_switch(&self, node: &NodeConfig) -> Option<bool> {
        let mode = self
            .value(Layer::Cluster, BALANCER_MODE)
            .unwrap_or(&node.balancer_mode);
        (mode != "auto").then_some(mode == "on")
    }

    /// `balancer.bytes.per.second` in force.
    #[must_use]
    pub fn balancer_rate(&self, node: &NodeConfig) -> u64 {
        let rate = self
            .value(Layer::Cluster, RATE)
            .and_then(|it| it.parse().ok());
        rate.unwrap_or(node.balancer_bytes_per_second)
    }
}
