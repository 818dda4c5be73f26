//! Kafka's broker keys that bound the settings of groups. Tools read them; they cannot be changed here.

use super::broker::{BrokerKey, Setting};
use super::group;
use super::node::NodeConfig;
use super::topic::ConfigType;

const fn fixed(
    name: &'static str,
    kind: ConfigType,
    documentation: &'static str,
    read: fn(&NodeConfig) -> String,
) -> BrokerKey {
    BrokerKey {
        name,
        kind,
        documentation,
        setting: Setting::Fixed(read),
    }
}

const fn members_max(name: &'static str) -> BrokerKey {
    fixed(name, ConfigType::Int, "Members a group may have.", |node| {
        node.group_members_max.to_string()
    })
}

macro_rules! least {
    ($name:literal, $key:ident) => {
        fixed(
            $name,
            ConfigType::Int,
            "The least value that a group may set.",
            |_| group::$key.range().0.to_string(),
        )
    };
}

macro_rules! greatest {
    ($name:literal, $key:ident) => {
        fixed(
            $name,
            ConfigType::Int,
            "The greatest value that a group may set.",
            |_| group::$key.range().1.to_string(),
        )
    };
}

macro_rules! default {
    ($name:literal, $kind:ident, $key:ident) => {
        fixed($name, ConfigType::$kind, group::$key.documentation, |_| {
            group::$key.default().to_owned()
        })
    };
}

#[rustfmt::skip]
pub(super) const KEYS: [BrokerKey; 33] = [
    least!("group.consumer.min.session.timeout.ms", CONSUMER_SESSION),
    greatest!("group.consumer.max.session.timeout.ms", CONSUMER_SESSION),
    least!("group.consumer.min.heartbeat.interval.ms", CONSUMER_HEARTBEAT),
    greatest!("group.consumer.max.heartbeat.interval.ms", CONSUMER_HEARTBEAT),
    least!("group.consumer.min.assignment.interval.ms", CONSUMER_PACE),
    greatest!("group.consumer.max.assignment.interval.ms", CONSUMER_PACE),
    default!("group.consumer.assignment.interval.ms", Int, CONSUMER_PACE),
    default!("group.consumer.assignor.offload.enable", Boolean, CONSUMER_OFFLOAD),
    least!("group.share.min.session.timeout.ms", SHARE_SESSION),
    greatest!("group.share.max.session.timeout.ms", SHARE_SESSION),
    least!("group.share.min.heartbeat.interval.ms", SHARE_HEARTBEAT),
    greatest!("group.share.max.heartbeat.interval.ms", SHARE_HEARTBEAT),
    least!("group.share.min.assignment.interval.ms", SHARE_PACE),
    greatest!("group.share.max.assignment.interval.ms", SHARE_PACE),
    default!("group.share.assignment.interval.ms", Int, SHARE_PACE),
    default!("group.share.assignor.offload.enable", Boolean, SHARE_OFFLOAD),
    least!("group.streams.min.session.timeout.ms", STREAMS_SESSION),
    greatest!("group.streams.max.session.timeout.ms", STREAMS_SESSION),
    least!("group.streams.min.heartbeat.interval.ms", STREAMS_HEARTBEAT),
    greatest!("group.streams.max.heartbeat.interval.ms", STREAMS_HEARTBEAT),
    least!("group.streams.min.assignment.interval.ms", STREAMS_PACE),
    greatest!("group.streams.max.assignment.interval.ms", STREAMS_PACE),
    default!("group.streams.assignment.interval.ms", Int, STREAMS_PACE),
    default!("group.streams.assignor.offload.enable", Boolean, STREAMS_OFFLOAD),
    least!("group.share.min.record.lock.duration.ms", LOCK_DURATION),
    greatest!("group.share.max.record.lock.duration.ms", LOCK_DURATION),
    least!("group.share.min.delivery.count.limit", DELIVERY_LIMIT),
    greatest!("group.share.max.delivery.count.limit", DELIVERY_LIMIT),
    least!("group.share.min.partition.max.record.locks", LOCKS_MAX),
    greatest!("group.share.max.partition.max.record.locks", LOCKS_MAX),
    greatest!("group.streams.max.standby.replicas", STANDBYS),
    members_max("group.consumer.max.size"),
    members_max("group.streams.max.size"),
];
