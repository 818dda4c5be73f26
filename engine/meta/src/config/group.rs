//! The settings of groups: those that a group has of its own, and the broker keys behind them.

use super::broker::{BrokerKey, Pairs, Setting};
use super::node::NodeConfig;
use super::topic::ConfigType;
use super::units;
use crate::config::node::ConfigError;
use crate::image::{Effect, Image, Topic, is_internal};
use crate::record::MetadataRecord;
use highwater_groups::GroupKind;
use std::collections::BTreeMap;

/// Groups with settings.
pub const GROUPS_MAX: usize = 100_000;
const INT_MAX: i64 = i32::MAX as i64;
const MIGRATION_POLICIES: [&str; 4] = ["bidirectional", "upgrade", "downgrade", "disabled"];

/// A key of a group.
#[derive(Clone, Copy, Debug)]
pub struct GroupKey {
    pub name: &'static str,
    pub documentation: &'static str,
    values: Values,
}

#[derive(Clone, Copy, Debug)]
enum Values {
    /// Its default is a broker key, whose default is a node key.
    Number {
        min: i64,
        max: i64,
        broker_key: &'static str,
        node_key: &'static str,
        read: fn(&NodeConfig) -> i64,
    },
    /// The first is the default.
    Choice(&'static [&'static str]),
    Start,
    TopicName,
    /// A time that Kafka's tools set, and that changes nothing here.
    Unused,
}

macro_rules! keys {
    (
        numbers { $($number:ident $name:literal $min:literal to $max:tt $node:ident $text:literal)* }
        others { $($other:ident $other_name:literal $values:expr, $other_text:literal)* }
    ) => {
        $(pub const $number: GroupKey = GroupKey {
            name: $name,
            documentation: $text,
            values: Values::Number {
                min: $min,
                max: $max,
                broker_key: concat!("group.", $name),
                node_key: stringify!($node),
                read: |node| node.$node,
            },
        };)*
        $(pub const $other: GroupKey =
            GroupKey { name: $other_name, documentation: $other_text, values: $values };)*
        pub const KEYS: &[GroupKey] = &[$($number,)* $($other,)*];
    };
}

keys! {
    numbers {
        CONSUMER_HEARTBEAT "consumer.heartbeat.interval.ms" 10 to INT_MAX
            group_consumer_heartbeat_interval_ms
            "Heartbeat interval of KIP-848 members. At most a third of the session timeout is used."
        CONSUMER_SESSION "consumer.session.timeout.ms" 1000 to INT_MAX
            group_consumer_session_timeout_ms
            "Session timeout of members with group.protocol=consumer."
        SHARE_SESSION "share.session.timeout.ms" 1000 to INT_MAX
            group_share_session_timeout_ms
            "Session timeout of the members of a share group."
        SHARE_HEARTBEAT "share.heartbeat.interval.ms" 10 to INT_MAX
            group_share_heartbeat_interval_ms
            "Heartbeat interval of the members of a share group."
        LOCK_DURATION "share.record.lock.duration.ms" 100 to 3_600_000
            group_share_record_lock_duration_ms
            "Time after which an unacknowledged record is delivered again."
        DELIVERY_LIMIT "share.delivery.count.limit" 1 to 1000
            group_share_delivery_count_limit
            "Deliveries after which a record is archived."
        LOCKS_MAX "share.partition.max.record.locks" 1 to 10_000
            group_share_partition_max_record_locks
            "Unfinished records per share group and partition."
        BACKOFF "share.redelivery.backoff.ms" 0 to 3_600_000
            group_share_redelivery_backoff_ms
            "Delay before the second delivery of a record. It doubles with each further one."
        BACKOFF_MAX "share.redelivery.backoff.max.ms" 0 to 3_600_000
            group_share_redelivery_backoff_max_ms
            "The delay between two deliveries stops doubling here."
        STREAMS_SESSION "streams.session.timeout.ms" 1000 to INT_MAX
            group_streams_session_timeout_ms
            "Session timeout of the members of a Streams group."
        STREAMS_HEARTBEAT "streams.heartbeat.interval.ms" 10 to INT_MAX
            group_streams_heartbeat_interval_ms
            "Heartbeat interval of the members of a Streams group."
        STANDBYS "streams.num.standby.replicas" 0 to 4
            group_streams_num_standby_replicas
            "Standby replicas of each stateful task."
        STREAMS_DELAY "streams.initial.rebalance.delay.ms" 0 to INT_MAX
            group_streams_initial_rebalance_delay_ms
            "How long an empty Streams group waits for further members."
    }
    others {
        START "share.auto.offset.reset" Values::Start,
            "Where a share group starts in a partition: latest, earliest or by_duration:PT1H."
        ISOLATION "share.isolation.level" Values::Choice(&["read_uncommitted", "read_committed"]),
            "With read_committed a share group gets no records of open or aborted transactions."
        RENEWS "share.renew.acknowledge.enable" Values::Choice(&["true", "false"]),
            "Whether workers may renew their locks."
        DEAD_LETTER_TOPIC "errors.deadletterqueue.topic.name" Values::TopicName,
            "The topic for rejected and exhausted records; empty for none."
        COPIES_DEAD_LETTERS "errors.deadletterqueue.copy.record.enable" Values::Choice(&["true", "false"]),
            "Whether a dead letter has the key, value and headers of its record."
        CONSUMER_PACE "consumer.assignment.interval.ms" Values::Unused,
            "No effect: a group is assigned at once."
        SHARE_PACE "share.assignment.interval.ms" Values::Unused,
            "No effect: a group is assigned at once."
        STREAMS_PACE "streams.assignment.interval.ms" Values::Unused,
            "No effect: a group is assigned at once."
        CONSUMER_OFFLOAD "consumer.assignor.offload.enable" Values::Choice(&["true", "false"]),
            "No effect: the assignor runs on the coordinator's core."
        SHARE_OFFLOAD "share.assignor.offload.enable" Values::Choice(&["true", "false"]),
            "No effect: the assignor runs on the coordinator's core."
        STREAMS_OFFLOAD "streams.assignor.offload.enable" Values::Choice(&["true", "false"]),
            "No effect: the assignor runs on the coordinator's core."
    }
}

impl GroupKey {
    /// The broker key that is its default.
    #[must_use]
    pub fn broker_key(&self) -> Option<BrokerKey> {
        let Values::Number {
            min,
            max,
            broker_key,
            read,
            ..
        } = self.values
        else {
            return None;
        };
        // Earlier releases accept any positive number for these.
        let (min, max) = if self.name.starts_with("consumer.") {
            (1, i64::MAX)
        } else {
            (min, max)
        };
        Some(BrokerKey {
            name: broker_key,
            kind: ConfigType::Int,
            documentation: self.documentation,
            setting: Setting::Within(min, max, read),
        })
    }

    /// The least and the greatest value of a number.
    pub(super) fn range(&self) -> (i64, i64) {
        if let Values::Number { min, max, .. } = self.values {
            (min, max)
        } else {
            (0, INT_MAX)
        }
    }

    /// The default of a key without a broker key.
    #[must_use]
    pub fn default(&self) -> &'static str {
        match self.values {
            Values::Choice(words) => words[0],
            Values::Start => "latest",
            Values::Unused => "0",
            Values::Number { .. } | Values::TopicName => "",
        }
    }

    /// The value as it is stored, or what is allowed.
    pub(crate) fn parse(&self, value: &str, image: &Image) -> Result<String, String> {
        let value = value.trim();
        let word = value.to_ascii_lowercase();
        match self.values {
            Values::Number { .. } | Values::Unused => {
                let (min, max) = self.range();
                let number = units::number(self.name, value).filter(|it| (min..=max).contains(it));
                number
                    .map(|it| it.to_string())
                    .ok_or(format!("{min} to {max}"))
            }
            Values::Choice(words) if words.contains(&&*word) => Ok(word),
            Values::Choice(words) => Err(words.join(" or ")),
            Values::Start if word == "latest" || word == "earliest" => Ok(word),
            Values::Start if by_duration_ms(value).is_some() => Ok(value.to_owned()),
            Values::Start => {
                Err("latest, earliest, or by_duration:PnDTnHnMnS such as by_duration:PT1H".into())
            }
            Values::TopicName if value.is_empty() || image.dead_letter_topic(value).is_some() => {
                Ok(value.to_owned())
            }
            Values::TopicName => {
                Err("an existing topic that is neither compacted nor internal".into())
            }
        }
    }
}

/// Reads `by_duration:` and a duration of ISO 8601 (KIP-1106).
#[must_use]
pub fn by_duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix("by_duration:")?.to_ascii_uppercase();
    let text = text
        .strip_prefix('P')
        .filter(|it| it.ends_with(['D', 'H', 'M', 'S']))?;
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let mut seconds = 0.0;
    for (mut rest, units) in [
        (days, &[('D', 86_400.0)][..]),
        (time, &[('H', 3600.0), ('M', 60.0), ('S', 1.0)]),
    ] {
        for (unit, factor) in units {
            if let Some((count, after)) = rest.split_once(*unit) {
                seconds += factor
                    * count
                        .parse::<f64>()
                        .ok()
                        .filter(|it| (0.0..1e10).contains(it))?;
                rest = after;
            }
        }
        if !rest.is_empty() {
            return None;
        }
    }
    Some((seconds * 1000.0) as i64)
}

pub(super) fn broker_keys() -> impl Iterator<Item = BrokerKey> {
    let fixed = |name, kind, documentation, read| BrokerKey {
        name,
        kind,
        documentation,
        setting: Setting::Fixed(read),
    };
    let others = [
        fixed(
            "group.share.max.size",
            ConfigType::Int,
            "Members of one share group.",
            |node| node.group_share_max_size.to_string(),
        ),
        fixed(
            "group.share.max.share.sessions",
            ConfigType::Int,
            "Share sessions of the node. A worker has one on each node that it fetches from.",
            |node| node.group_share_max_share_sessions.to_string(),
        ),
        fixed(
            "group.consumer.migration.policy",
            ConfigType::String,
            "How a running group may change its protocol: bidirectional, upgrade, downgrade or disabled.",
            |node| node.group_consumer_migration_policy.clone(),
        ),
        fixed(
            "group.coordinator.rebalance.protocols",
            ConfigType::String,
            "The kinds of group that clients may join. It must include classic.",
            |node| node.group_coordinator_rebalance_protocols.clone(),
        ),
    ];
    KEYS.iter()
        .filter_map(GroupKey::broker_key)
        .chain(others)
        .chain(super::group_bounds::KEYS)
}

impl NodeConfig {
    /// Each key with its value, and the lowest and highest one allowed.
    pub(super) fn group_ranges(&self) -> impl Iterator<Item = (&'static str, i64, i64, i64)> {
        let defaults = KEYS.iter().filter_map(|key| {
            let Values::Number {
                min,
                max,
                node_key,
                read,
                ..
            } = key.values
            else {
                return None;
            };
            Some((node_key, read(self), min, max))
        });
        defaults.chain([
            (
                "group_share_max_size",
                self.group_share_max_size,
                1,
                INT_MAX,
            ),
            (
                "group_share_max_share_sessions",
                self.group_share_max_share_sessions,
                1,
                INT_MAX,
            ),
        ])
    }

    /// The kinds of group that clients may join.
    pub fn group_protocols(&self) -> impl Iterator<Item = &str> {
        self.group_coordinator_rebalance_protocols
            .split(',')
            .map(str::trim)
    }

    pub(super) fn check_group_protocols(&self) -> Result<(), ConfigError> {
        let policy = self.group_consumer_migration_policy.as_str();
        if !MIGRATION_POLICIES.contains(&policy) {
            return Err(ConfigError::of(
                "group_consumer_migration_policy",
                &policy.into(),
                &MIGRATION_POLICIES.join(" or "),
            ));
        }
        let is_known = |it| ["classic", "consumer", "share", "streams"].contains(&it);
        if !self.group_protocols().all(is_known)
            || !self.group_protocols().any(|it| it == "classic")
        {
            return Err(ConfigError::of(
                "group_coordinator_rebalance_protocols",
                &self.group_coordinator_rebalance_protocols.as_str().into(),
                "classic and any of consumer, share and streams, separated by commas",
            ));
        }
        Ok(())
    }
}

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
        self.records_from(String::new()).map(|(_, record)| record)
    }

    /// The groups from `first` on, each with the record of its settings.
    pub(crate) fn records_from(
        &self,
        first: String,
    ) -> impl Iterator<Item = (&String, MetadataRecord)> {
        self.0.range(first..).map(|(group, config)| {
            let record = MetadataRecord::GroupConfig {
                group: group.clone(),
                config: config.clone(),
            };
            (group, record)
        })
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
    /// A number that is in force for a group.
    #[must_use]
    pub fn group_number(&self, node: &NodeConfig, group: &str, key: &GroupKey) -> i32 {
        let Values::Number {
            min,
            max,
            broker_key,
            read,
            ..
        } = key.values
        else {
            unreachable!("{} is no number", key.name)
        };
        let own = self
            .group_settings
            .value(group, key)
            .and_then(|it| it.parse().ok());
        own.unwrap_or_else(|| self.number_in_force(node, broker_key, read(node)))
            .clamp(min, max) as i32
    }

    /// The same for the other keys.
    #[must_use]
    pub fn group_text(&self, group: &str, key: &GroupKey) -> &str {
        self.group_settings
            .value(group, key)
            .unwrap_or(key.default())
    }

    /// The heartbeat interval and the session timeout of a group.
    #[must_use]
    pub fn group_timing_ms(&self, node: &NodeConfig, group: &str, kind: GroupKind) -> (i32, i32) {
        let keys = match kind {
            GroupKind::Consumer => [CONSUMER_HEARTBEAT, CONSUMER_SESSION],
            GroupKind::Share => [SHARE_HEARTBEAT, SHARE_SESSION],
            GroupKind::Streams => [STREAMS_HEARTBEAT, STREAMS_SESSION],
        };
        let [interval_ms, session_ms] = keys.map(|it| self.group_number(node, group, &it));
        (interval_ms.min(session_ms / 3), session_ms)
    }

    /// The topic of this name, if it can keep dead letters. Compaction would remove some.
    #[must_use]
    pub fn dead_letter_topic(&self, name: &str) -> Option<&Topic> {
        self.topic_by_name(name)
            .filter(|it| !it.config.compacts && !is_internal(name))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn durations_follow_iso_8601() {
        let ms = |text| super::by_duration_ms(&format!("by_duration:{text}"));
        assert_eq!(
            ["PT1H", "p1dt1m", "PT0.5S"].map(ms),
            [3_600_000, 86_460_000, 500].map(Some)
        );
        assert_eq!(
            ["", "P", "PT", "P1M", "PT-1S", "PT1S1H", "PTNANS", "1h"].map(ms),
            [None; 8]
        );
    }
}
