//! The rules for the names of topics.

use highwater_base::limits::TOPIC_NAME_BYTES_MAX;

use crate::METADATA_TOPIC;

/// Whether a client's topic may have this name, by Kafka's rules.
#[must_use]
pub fn is_topic_name(name: &str) -> bool {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let fits = !name.is_empty() && name.len() <= TOPIC_NAME_BYTES_MAX;
    let special = name == "." || name == ".." || name == METADATA_TOPIC;
    fits && !special && name.bytes().all(legal)
}

/// Whether a topic is the broker's own: clients read it and nothing else.
#[must_use]
pub fn is_internal(topic: &str) -> bool {
    crate::internal_topics::named(topic).is_some()
}

/// A topic's name with `_` for `.`, if it has either: in the names of Kafka's metrics they are the same.
#[must_use]
pub fn unified(topic: &str) -> Option<String> {
    topic.contains(['.', '_']).then(|| topic.replace('.', "_"))
}
