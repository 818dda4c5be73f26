//! Goes through every key of Java's clients and of librdkafka. A system test compares the two lists with
//! the real clients.

use std::collections::BTreeSet;

use super::super::dialect::{JAVA_KEYS, LIBRDKAFKA_KEYS};
use super::*;

/// For each key that matters, one of these is not its default.
const VALUES: [&str; 9] = [
    "3",
    "0",
    "true",
    "gzip",
    "earliest",
    "read_committed",
    "consumer",
    "roundrobin",
    "fnv1a_random",
];

/// The settings that a client of any kind would get, or why it gets none.
fn effect(text: &str, role: Role) -> Result<String, String> {
    // `acks` gives `enable.idempotence` something to change, and the serializer fixes the dialect.
    let sources = [
        file("acks=1", role),
        file(format!("key.serializer=S\n{text}"), role),
    ];
    let mut config = apply(&sources, role)?;
    let checked = config.check_producer().and(config.check_consumer(true));
    checked.map_err(|error| error.to_string())?;
    config.role = Role::Admin;
    Ok(format!("{config:?}"))
}

#[test]
fn every_key_is_applied_rejected_or_listed_as_without_effect() {
    let unchanged = effect("", Role::Admin);
    let keys = BTreeSet::from_iter(
        [JAVA_KEYS, LIBRDKAFKA_KEYS]
            .into_iter()
            .flat_map(str::split_whitespace),
    );
    assert!(keys.len() > 200);

    for key in keys {
        match keys::find(key) {
            Key::Unknown => panic!("{key} is unknown"),
            // A pattern must not swallow a key that nobody has looked at.
            Key::Ignored => assert!(
                keys::IGNORED.split_whitespace().any(|it| it == key),
                "{key}"
            ),
            // These have effects only in combination, which the tests of `security` cover.
            Key::Security => {}
            Key::General(_) => {
                let effects = |role| VALUES.map(|value| effect(&format!("{key}={value}"), role));
                let of_admin = effects(Role::Admin);
                let is_applied = of_admin.iter().any(|it| it.is_ok() && *it != unchanged);
                assert_eq!(is_applied, keys::is_applied(key), "{key}");
                assert!(is_applied || of_admin.iter().any(Result::is_err), "{key}");

                for role in [Role::Producer, Role::Consumer] {
                    assert_eq!(effects(role), of_admin, "{key} for {role:?}");
                }
            }
        }
    }
}
