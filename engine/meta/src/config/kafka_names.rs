//! Kafka's broker keys in a node's configuration: our key for each, or advice where a value cannot be
//! taken over as it is.

use super::broker::{self, COARSER, Setting};

/// Keys whose names here are not Kafka's with other punctuation.
const RENAMED: [(&str, &str); 18] = [
    ("advertised.listeners", "advertised"),
    ("auto.create.topics.enable", "auto_create_topics"),
    ("broker.id", "node_id"),
    ("broker.rack", "rack"),
    ("fetch.max.bytes", "fetch_bytes_max"),
    (
        "group.max.session.timeout.ms",
        "group_session_timeout_max_ms",
    ),
    ("group.max.size", "group_members_max"),
    (
        "group.min.session.timeout.ms",
        "group_session_timeout_min_ms",
    ),
    ("listeners", "listen"),
    ("log.dir", "data_dir"),
    ("log.dirs", "data_dir"),
    ("max.connections", "connections_max"),
    ("max.connections.per.ip", "connections_per_address_max"),
    (
        "max.incremental.fetch.session.cache.slots",
        "fetch_sessions_max",
    ),
    ("offset.metadata.max.bytes", "offset_metadata_bytes_max"),
    ("offsets.topic.num.partitions", "offsets_topic_partitions"),
    (highwater_wire::OPS_LISTENER, "ops_listen"),
    ("socket.request.max.bytes", "frame_bytes_max"),
];

/// Keys that are not accepted, with what to do instead. A name that ends in a dot is a prefix.
const REJECTED: [(&[&str], &str); 8] = [
    (
        &["listeners"],
        "write listen = \"HOST:PORT\", one address without a protocol, or tables [listener.NAME]",
    ),
    (
        &["advertised.listeners"],
        "write advertised = \"HOST:PORT\", one address without a protocol",
    ),
    (
        &[
            "process.roles",
            "controller.",
            "zookeeper.",
            "inter.broker.",
        ],
        "every node is broker and controller; set cluster_name and seeds to form a cluster",
    ),
    (
        &[
            "num.network.threads",
            "num.io.threads",
            "num.replica.fetchers",
            "num.recovery.",
        ],
        "a node runs one thread for each core: set cores",
    ),
    (
        &["offsets.topic.replication.factor"],
        "__consumer_offsets follows default_replication_factor",
    ),
    (
        &[
            "transaction.state.log.replication.factor",
            "transaction.state.log.min.isr",
        ],
        "__transaction_state follows default_replication_factor, and commits on a majority",
    ),
    (
        &["ssl.", "sasl.", "listener.", "security.", "authorizer."],
        "docs/security.md has the keys for TLS, SASL and ACLs",
    ),
    (
        &["delete.topic.enable"],
        "topics can always be deleted; see delete_retention_hours",
    ),
];

/// Our key for a Kafka broker key whose name differs by more than punctuation.
pub(super) fn counterpart(name: &str) -> Option<String> {
    if let Some(Setting::TopicDefault(of)) = broker::find(name).map(|key| key.setting) {
        return Some(format!("topic.{of}"));
    }
    let renamed = RENAMED.iter().find(|(kafka, _)| *kafka == name);
    renamed.map(|(_, ours)| (*ours).to_owned())
}

/// What to write instead of a Kafka broker key that is not accepted with this value.
pub(super) fn advice(name: &str, value: &str) -> Option<String> {
    let matches = |known: &&str| name == *known || known.ends_with('.') && name.starts_with(known);
    let rejected = REJECTED.iter().find(|(names, _)| names.iter().any(matches));
    let instead = match (
        rejected,
        COARSER.iter().find(|(coarser, _)| *coarser == name),
    ) {
        (Some((_, instead)), _) => (*instead).to_owned(),
        // Kafka prefers milliseconds wherever they stand; here a later line in hours would win.
        (_, Some((_, finer))) => match milliseconds(name, value) {
            Some(ms) => format!("write {finer} = {ms}"),
            None => format!("write {finer}, in milliseconds"),
        },
        _ if name == "log.dirs" && value.contains(',') => "a node has one data_dir".to_owned(),
        _ if broker::find(name).is_some_and(|key| matches!(key.setting, Setting::Throttle)) => {
            "set it at run time with `highwater config set --all-brokers`".to_owned()
        }
        _ => return None,
    };
    Some(format!("it is a Kafka broker key; {instead}"))
}

fn milliseconds(name: &str, value: &str) -> Option<i64> {
    let unit_ms = if name.ends_with("hours") {
        3_600_000
    } else {
        60_000
    };
    match value.trim().parse::<i64>().ok()? {
        ..0 => Some(-1),
        count => count.checked_mul(unit_ms),
    }
}

/// Whether Kafka is known to have this broker key.
pub(super) fn is_known(name: &str) -> bool {
    broker::find(name).is_some() || counterpart(name).is_some() || advice(name, "").is_some()
}
