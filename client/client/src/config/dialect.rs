//! Tells a file for librdkafka from one for Java, because the two clients have different defaults.

use super::Config;
use super::keys::without_topic;
use crate::Isolation;
use crate::group::assignor::Assignor;
use crate::partitioner::Partitioner;
use crate::properties::{Entry, is_listed};

/// Every key of the producer, consumer and admin client of Apache Kafka 4.3.
pub(super) const JAVA_KEYS: &str = include_str!("java_keys.txt");
/// Every key of librdkafka 2.16 that a file can set.
pub(super) const LIBRDKAFKA_KEYS: &str = include_str!("librdkafka_keys.txt");

/// The client for which a file was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Java,
    Librdkafka,
}

impl Dialect {
    /// `None` if both clients have all keys. A file that mixes them is for Java, which skips the keys that
    /// it lacks, while librdkafka rejects them.
    pub fn of(entries: &[Entry]) -> Option<Dialect> {
        let is_javas = |key| is_listed(JAVA_KEYS, key);
        let is_librdkafkas =
            |key| is_listed(LIBRDKAFKA_KEYS, key) || is_listed(LIBRDKAFKA_KEYS, without_topic(key));
        let mut keys = entries.iter().map(|entry| &entry.key[..]);

        if keys
            .clone()
            .any(|key| is_javas(key) && !is_librdkafkas(key))
        {
            return Some(Dialect::Java);
        }
        keys.any(|key| is_librdkafkas(key) && !is_javas(key))
            .then_some(Dialect::Librdkafka)
    }
}

impl Config {
    /// Takes the defaults of librdkafka that decide where a record goes, and which ones are read or given
    /// up. A value that is not this client's default was chosen, and stays.
    pub(super) fn take_defaults_of_librdkafka(&mut self) {
        fn change<T: PartialEq>(place: &mut T, own_default: T, value: T) {
            if *place == own_default {
                *place = value;
            }
        }

        let own = Config::new(self.role);
        let (producer, assignors) = (
            &mut self.producer,
            vec![Assignor::Range, Assignor::RoundRobin],
        );
        change(
            &mut producer.partitioner,
            own.producer.partitioner,
            Partitioner::ConsistentRandom,
        );
        change(
            &mut producer.delivery_timeout_ms,
            own.producer.delivery_timeout_ms,
            300_000,
        );
        change(
            &mut self.consumer.isolation,
            own.consumer.isolation,
            Isolation::ReadCommitted,
        );
        change(&mut self.group.assignors, own.group.assignors, assignors);
    }
}
