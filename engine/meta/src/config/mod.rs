//! Configuration of a node, of a topic, and of a running broker.

mod advertised;
pub mod balancer;
pub mod broker;
pub mod cluster;
pub mod coordinators;
mod dynamic;
mod file;
pub mod group;
mod group_bounds;
pub mod issuers;
mod kafka_names;
pub mod layers;
pub mod listeners;
pub mod log_level;
pub mod node;
mod ops_login;
pub mod protections;
pub mod replica_selector;
mod security;
pub mod shared;
mod tables;
pub mod throttle;
mod tier;
pub mod topic;
pub(crate) mod units;

pub use layers::Origin;
pub use node::{
    Advertise, ConfigError, ConfigFile, IdlePolicy, IoDriverChoice, LogFormat, NodeConfig,
};
pub use ops_login::OpsLogin;
pub use replica_selector::ReplicaSelector;
pub use throttle::Throttle;
pub use topic::TopicConfig;
