//! The broker keys of transactions.

use super::broker::{BrokerKey, Setting};
use super::node::NodeConfig;
use super::topic::ConfigType;
use crate::image::Image;

const fn key(name: &'static str, documentation: &'static str, setting: Setting) -> BrokerKey {
    BrokerKey {
        name,
        kind: ConfigType::Int,
        documentation,
        setting,
    }
}

pub const TRANSACTION_TIMEOUT_MAX: &str = "transaction.max.timeout.ms";
pub const ID_EXPIRATION: &str = "transactional.id.expiration.ms";

pub(super) const KEYS: [BrokerKey; 3] = [
    key(
        TRANSACTION_TIMEOUT_MAX,
        "Longest transaction.timeout.ms that a producer may request.",
        Setting::Positive(|node| node.transaction_max_timeout_ms.to_string()),
    ),
    key(
        ID_EXPIRATION,
        "Time after which an idle transactional id is removed.",
        Setting::Positive(|node| node.transactional_id_expiration_ms.to_string()),
    ),
    key(
        "transaction.state.log.num.partitions",
        "Partitions of __transaction_state, when it is created.",
        Setting::Fixed(|node| node.transaction_state_log_num_partitions.to_string()),
    ),
];

impl Image {
    /// The value of a broker key on this node: the shared one, that set at run time, or else `at_start`.
    #[must_use]
    pub fn number_in_force(&self, node: &NodeConfig, name: &str, at_start: i64) -> i64 {
        let at_run_time = || self.dynamic().in_force(node.node_id, name)?.parse().ok();
        self.shared()
            .number(name)
            .or_else(at_run_time)
            .unwrap_or(at_start)
    }
}

impl NodeConfig {
    /// Each key with its value, and the lowest and highest one allowed.
    pub(super) fn coordinator_ranges(&self) -> [(&'static str, i64, i64, i64); 8] {
        let max = i64::from(i32::MAX);
        let memory = |key, bytes| {
            (
                key,
                i64::try_from(bytes).unwrap_or(i64::MAX),
                16 << 10,
                1 << 40,
            )
        };
        [
            memory("group_memory_bytes", self.group_memory_bytes),
            memory("producer_memory_bytes", self.producer_memory_bytes),
            memory(
                "aborted_transaction_memory_bytes",
                self.aborted_transaction_memory_bytes,
            ),
            memory(
                "transactional_id_memory_bytes",
                self.transactional_id_memory_bytes,
            ),
            (
                "transaction_state_log_num_partitions",
                self.transaction_state_log_num_partitions.into(),
                1,
                highwater_base::limits::PARTITIONS_PER_TOPIC_MAX as i64,
            ),
            (
                "transaction_max_timeout_ms",
                self.transaction_max_timeout_ms,
                1,
                max,
            ),
            (
                "transactional_id_expiration_ms",
                self.transactional_id_expiration_ms,
                1,
                max,
            ),
            (
                "transactional_ids_max",
                self.transactional_ids_max.into(),
                1,
                max,
            ),
        ]
    }
}
