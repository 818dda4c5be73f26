//! The settings that a group of the consumer protocol (KIP-848) has of its own.

use std::collections::BTreeMap;

use super::coordinators::{HEARTBEAT_INTERVAL, SESSION_TIMEOUT};
use super::dynamic::Pairs;
use super::node::NodeConfig;
use crate::image::{Effect, Image};
use crate::record::MetadataRecord;

/// Groups with settings.
pub const GROUPS_MAX: usize = 100_000;

/// A key of a group.
#[derive(Clone, Copy, Debug)]
pub struct GroupKey {
    pub name: &'static str,
    /// The broker key that is its default.
    pub default: &'static str,
    pub min: i64,
}

pub const KEYS: [GroupKey; 2] = [
    GroupKey {
        name: "consumer.heartbeat.interval.ms",
        default: HEARTBEAT_INTERVAL,
        min: 10,
    },
    GroupKey {
        name: "consumer.session.timeout.ms",
        default: SESSION_TIMEOUT,
        min: 1000,
    },
];

/// By group id. They outlive their group, as in Kafka.
#[derive(Clone, Debug, Default)]
pub struct GroupSettings(BTreeMap<String, Pairs>);

impl GroupSettings {
    pub(crate) fn put(&mut self, group: &str, pairs: &Pairs) -> Effect {
        match pairs.is_empty() {
            true => self.0.remove(group),
            false => self.0.insert(group.to_owned(), pairs.clone()),
        };
        Effect::None
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.0
            .clone()
            .into_iter()
            .map(|(group, config)| MetadataRecord::GroupConfig { group, config })
    }

    pub fn groups(&self) -> impl ExactSizeIterator<Item = &String> {
        self.0.keys()
    }

    #[must_use]
    pub fn of(&self, group: &str) -> &[(String, String)] {
        self.0.get(group).map_or(&[], Vec::as_slice)
    }

    #[must_use]
    pub fn value(&self, group: &str, key: &GroupKey) -> Option<&str> {
        Some(&self.of(group).iter().find(|it| it.0 == key.name)?.1)
    }
}

impl Image {
    /// The heartbeat interval and the session timeout of a group.
    #[must_use]
    pub fn consumer_timing_ms(&self, node: &NodeConfig, group: &str) -> (i32, i32) {
        let value = |key: &GroupKey, at_start| {
            let own = self
                .group_settings
                .value(group, key)
                .and_then(|it| it.parse().ok());
            own.unwrap_or_else(|| self.number_in_force(node, key.default, at_start))
                .clamp(key.min, i32::MAX.into()) as i32
        };
        let session_ms = value(&KEYS[1], node.group_consumer_session_timeout_ms);
        (
            value(&KEYS[0], node.group_consumer_heartbeat_interval_ms).min(session_ms / 3),
            session_ms,
        )
    }
}
