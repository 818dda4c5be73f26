//! The settings of the balancer and of healing, and the modes of a node.

use std::ops::RangeInclusive;

use highwater_wire::{BALANCER_MODE, NODE_MODE};

use super::NodeConfig;
use super::broker::{BrokerKey, DynamicConfig, Layer, Setting};
use super::topic::ConfigType;

pub(super) const MODES: [&str; 3] = ["auto", "on", "off"];
const RATE: &str = "balancer.bytes.per.second";
pub(crate) const HEALING_MODE: &str = "healing.mode";
pub(crate) const HEALING_DELAY: &str = "healing.delay.ms";
/// From a second to a year.
pub(super) const HEALING_DELAYS_MS: RangeInclusive<u64> = 1_000..=31_536_000_000;

pub(super) const KEYS: [BrokerKey; 5] = [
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
        name: HEALING_MODE,
        kind: ConfigType::String,
        documentation: "Whether the controller rebuilds the replicas of lost nodes and relieves disks that \
                        are filling: on, off, or auto, which is on unless an earlier release founded the \
                        cluster.",
        setting: Setting::Choice(&MODES, |node| node.healing_mode.clone()),
    },
    BrokerKey {
        name: HEALING_DELAY,
        kind: ConfigType::Long,
        documentation: "A node counts as lost when it has been down for this long, unless it is in \
                        maintenance.",
        setting: Setting::Within(
            *HEALING_DELAYS_MS.start() as i64,
            *HEALING_DELAYS_MS.end() as i64,
            |node| node.healing_delay_ms as i64,
        ),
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
        self.switch(BALANCER_MODE, &node.balancer_mode)
    }

    /// Whether healing is turned on; `None` for `auto`.
    #[must_use]
    pub fn healing_switch(&self, node: &NodeConfig) -> Option<bool> {
        self.switch(HEALING_MODE, &node.healing_mode)
    }

    fn switch(&self, key: &str, in_file: &str) -> Option<bool> {
        let mode = self.value(Layer::Cluster, key).unwrap_or(in_file);
        (mode != "auto").then_some(mode == "on")
    }

    /// `healing.delay.ms` in force.
    #[must_use]
    pub fn healing_delay_ms(&self, node: &NodeConfig) -> u64 {
        let delay_ms = self
            .value(Layer::Cluster, HEALING_DELAY)
            .and_then(|it| it.parse().ok());
        delay_ms.unwrap_or(node.healing_delay_ms)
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
