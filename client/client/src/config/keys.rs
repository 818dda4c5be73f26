//! Every key of Kafka's clients that is not about security, and what it does here.

use super::values::{
    self, ACKS, Applied, CODECS, named, number, optional, set, truth, unsupported,
};
use super::{Config, Role};
use crate::properties::is_listed;
use crate::security::{self, Security};

/// How alike a known key has to be for a suggestion, from 0 to 1.
const LIKENESS_MIN: f64 = 0.7;
/// A longer text is not compared with the known keys.
const KEY_BYTES_MAX: usize = 64;

/// Which clients a key concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    Only(Role),
    /// A consumer with a `group.id`.
    Member,
}

impl Scope {
    pub fn includes(self, role: Role, is_member: bool) -> bool {
        match self {
            Scope::All => true,
            Scope::Only(only) => only == role,
            Scope::Member => role == Role::Consumer && is_member,
        }
    }
}

const ALL: Scope = Scope::All;
const PRODUCER: Scope = Scope::Only(Role::Producer);
const CONSUMER: Scope = Scope::Only(Role::Consumer);
const MEMBER: Scope = Scope::Member;

type Apply = fn(&mut Config, &str) -> Applied;

pub(super) struct Row {
    pub names: &'static [&'static str],
    pub scope: Scope,
    pub apply: Apply,
}

impl Row {
    /// Of two keys in one source that set the same thing, the one with the higher position wins.
    pub fn position(&self) -> Option<usize> {
        APPLIED.iter().position(|row| row.names == self.names)
    }
}

const fn row(names: &'static [&'static str], scope: Scope, apply: Apply) -> Row {
    Row {
        names,
        scope,
        apply,
    }
}

/// The keys that change a [`Config`], in the order in which those of one source are applied.
pub(super) const APPLIED: &[Row] = &[
    row(
        &["bootstrap.servers", "metadata.broker.list"],
        ALL,
        |it, text| set(&mut it.bootstrap_servers, text.into()),
    ),
    row(&["client.id"], ALL, |it, text| {
        set(&mut it.client_id, text.into())
    }),
    row(&["socket.connection.setup.timeout.ms"], ALL, |it, text| {
        set(&mut it.connect_timeout_ms, number(text, 1)?)
    }),
    row(&["socket.timeout.ms"], ALL, |it, text| {
        set(&mut it.request_timeout_ms, number(text, 1)?)
    }),
    row(&["default.api.timeout.ms"], ALL, |it, text| {
        it.call_timeout_ms = number(text, 1)?;
        set(&mut it.call_limit_ms, Some(it.call_timeout_ms))
    }),
    row(&["request.timeout.ms"], ALL, values::request_timeout),
    row(&["enable.idempotence"], PRODUCER, values::idempotence),
    row(&["acks", "request.required.acks"], PRODUCER, |it, text| {
        set(&mut it.producer.acks, named(text, &ACKS)?)
    }),
    row(&["enable.gapless.guarantee"], PRODUCER, |it, text| {
        set(&mut it.producer.is_gapless, truth(text)?)
    }),
    row(
        &["compression.type", "compression.codec"],
        PRODUCER,
        |it, text| set(&mut it.producer.codec, named(text, &CODECS)?),
    ),
    row(
        &["linger.ms", "queue.buffering.max.ms"],
        PRODUCER,
        values::linger,
    ),
    row(&["batch.size"], PRODUCER, |it, text| {
        set(&mut it.producer.batch_bytes_max, number(text, 0)?)
    }),
    row(
        &["max.request.size", "message.max.bytes"],
        PRODUCER,
        |it, text| set(&mut it.producer.record_bytes_max, Some(number(text, 1)?)),
    ),
    row(&["buffer.memory"], PRODUCER, |it, text| {
        set(&mut it.producer.buffer_bytes_max, number(text, 1)?)
    }),
    row(
        &["queue.buffering.max.kbytes"],
        PRODUCER,
        values::buffer_kbytes,
    ),
    row(
        &["max.in.flight.requests.per.connection", "max.in.flight"],
        PRODUCER,
        values::in_flight,
    ),
    row(
        &["delivery.timeout.ms", "message.timeout.ms"],
        PRODUCER,
        values::delivery_timeout,
    ),
    row(
        &["retries", "message.send.max.retries"],
        PRODUCER,
        |it, text| set(&mut it.producer.may_duplicate, number::<i32>(text, 0)? > 0),
    ),
    row(&["partitioner"], PRODUCER, values::partitioner),
    row(&["transactional.id"], PRODUCER, |it, text| {
        set(&mut it.transaction.id, text.into())
    }),
    row(&["transaction.timeout.ms"], PRODUCER, |it, text| {
        set(&mut it.transaction.timeout_ms, number(text, 1)?)
    }),
    row(
        &["fetch.max.wait.ms", "fetch.wait.max.ms"],
        CONSUMER,
        |it, text| set(&mut it.consumer.max_wait_ms, number(text, 0)?),
    ),
    row(&["fetch.min.bytes"], CONSUMER, |it, text| {
        set(&mut it.consumer.min_bytes, number(text, 0)?)
    }),
    row(&["fetch.max.bytes"], CONSUMER, |it, text| {
        set(&mut it.consumer.max_bytes, number(text, 1)?)
    }),
    row(
        &["max.partition.fetch.bytes", "fetch.message.max.bytes"],
        CONSUMER,
        |it, text| set(&mut it.consumer.partition_max_bytes, number(text, 1)?),
    ),
    row(&["client.rack"], CONSUMER, |it, text| {
        set(&mut it.consumer.rack, optional(text))
    }),
    row(&["auto.offset.reset"], CONSUMER, values::offset_reset),
    row(&["isolation.level"], CONSUMER, |it, text| {
        set(&mut it.consumer.isolation, values::isolation_named(text)?)
    }),
    row(&["group.id"], CONSUMER, |it, text| {
        set(&mut it.group.group, text.into())
    }),
    row(&["group.instance.id"], MEMBER, |it, text| {
        set(&mut it.group.instance_id, optional(text))
    }),
    row(&["group.protocol"], CONSUMER, |it, text| {
        set(&mut it.protocol, values::protocol_named(text)?)
    }),
    row(&["group.remote.assignor"], MEMBER, |it, text| {
        set(&mut it.remote_assignor, optional(text))
    }),
    row(
        &["partition.assignment.strategy"],
        MEMBER,
        values::assignors,
    ),
    row(
        &["enable.auto.commit", "auto.commit.enable"],
        MEMBER,
        values::auto_commit,
    ),
    row(
        &["auto.commit.interval.ms"],
        MEMBER,
        values::commit_interval,
    ),
    row(&["enable.auto.offset.store"], MEMBER, values::offset_store),
    row(&["session.timeout.ms"], MEMBER, |it, text| {
        set(&mut it.group.session_timeout_ms, number(text, 1)?)
    }),
    row(&["heartbeat.interval.ms"], MEMBER, |it, text| {
        set(&mut it.group.heartbeat_interval_ms, number(text, 1)?)
    }),
    row(&["max.poll.interval.ms"], MEMBER, |it, text| {
        set(&mut it.group.poll_interval_max_ms, number(text, 1)?)
    }),
    row(&["metadata.max.age.ms"], ALL, values::metadata_age),
    row(
        &["topic.metadata.refresh.interval.ms"],
        ALL,
        values::refresh_interval,
    ),
];

/// The keys that matter, and that this client can honour for some values only.
const CHECKED: &[Row] = &[
    row(&["bootstrap.controllers"], ALL, |_, text| {
        unsupported(!text.is_empty())
    }),
    row(&["partitioner.class"], PRODUCER, values::partitioner_class),
    row(&["partitioner.ignore.keys"], PRODUCER, |_, text| {
        unsupported(truth(text)?)
    }),
    row(
        &["transaction.two.phase.commit.enable"],
        PRODUCER,
        |_, text| unsupported(truth(text)?),
    ),
    row(&["queuing.strategy"], PRODUCER, |_, text| {
        named(text, &[("fifo", ())])
    }),
    row(&["group.protocol.type"], MEMBER, |_, text| {
        named(text, &[("consumer", ())])
    }),
    row(&["offset.store.method"], MEMBER, |_, text| {
        named(text, &[("broker", ())])
    }),
    row(&["topic.blacklist"], CONSUMER, |_, text| {
        unsupported(!text.is_empty())
    }),
];

/// The keys that change neither which records are read or written, nor where: tuning, logging, the
/// application's own serializers, and checks that this client always makes.
pub(super) const IGNORED: &str = include_str!("ignored_keys.txt");

pub(super) enum Key {
    General(&'static Row),
    Security,
    Ignored,
    Unknown,
}

/// librdkafka also takes the settings of topics with this prefix.
pub(super) fn without_topic(key: &str) -> &str {
    key.strip_prefix("topic.").unwrap_or(key)
}

fn row_in(table: &'static [Row], key: &str) -> Option<&'static Row> {
    let is_named = |name: &&str| *name == key || *name == without_topic(key);
    table.iter().find(|row| row.names.iter().any(is_named))
}

pub(super) fn find(key: &str) -> Key {
    if let Some(row) = row_in(APPLIED, key).or_else(|| row_in(CHECKED, key)) {
        Key::General(row)
    } else if Security::knows(key) {
        Key::Security
    } else if is_listed(IGNORED, key) || is_listed(IGNORED, without_topic(key)) {
        Key::Ignored
    } else {
        Key::Unknown
    }
}

pub(super) fn is_applied(key: &str) -> bool {
    row_in(APPLIED, key).is_some()
        || security::KEYS.contains(&key)
        || security::SECRET_KEYS.contains(&key)
}

/// The one name under which the aliases of a key compare equal.
pub(super) fn first_name(key: &str) -> &str {
    match find(key) {
        Key::General(row) => row.names[0],
        Key::Security | Key::Ignored | Key::Unknown => key,
    }
}

/// The known key that an unknown one is most like.
pub(super) fn suggest(key: &str) -> Option<&'static str> {
    if key.len() > KEY_BYTES_MAX {
        return None;
    }
    let key = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let rows = APPLIED.iter().chain(CHECKED);
    let known = rows
        .flat_map(|row| row.names.iter().copied())
        .chain(security::known_keys())
        .chain(IGNORED.split_whitespace())
        .filter(|known| !known.ends_with('*'));
    let (likeness, known) = known
        .map(|known| (strsim::normalized_damerau_levenshtein(&key, known), known))
        .max_by(|one, other| one.0.total_cmp(&other.0))?;
    (likeness >= LIKENESS_MIN).then_some(known)
}
