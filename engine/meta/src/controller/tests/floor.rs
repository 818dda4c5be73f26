//! The rules of the retention floor.

use super::*;

const OK: ErrorCode = ErrorCode::None;
const REJECTED: ErrorCode = ErrorCode::PolicyViolation;

/// A controller with the topic `ledger`.
struct Site {
    controller: Controller,
    image: Image,
}

/// Sets each `key=value` of `words`, and unsets each bare key.
fn settings(words: &str) -> ConfigChange {
    let operations = words
        .split_whitespace()
        .map(|word| match word.split_once('=') {
            Some((key, value)) => (key.to_owned(), ConfigOperation::Set, Some(value.to_owned())),
            None => (word.to_owned(), ConfigOperation::Delete, None),
        });
    ConfigChange {
        target: ConfigTarget::Topic("ledger".to_owned()),
        operations: operations.collect(),
        replace: false,
    }
}

impl Site {
    fn with(words: &str) -> Site {
        let (controller, mut image) = controller();
        image.tiers.has_bucket = true;
        let mut site = Site { controller, image };
        assert_eq!(site.run(create(vec![new_topic("ledger", 1)])), OK);
        assert_eq!(site.as_client(words), OK);
        site
    }

    fn run(&mut self, change: Change) -> ErrorCode {
        code(&run(&mut self.controller, &mut self.image, change)[0])
    }

    fn configure(&mut self, change: ConfigChange, by_super_user: bool) -> ErrorCode {
        self.run(Change::Configure {
            changes: vec![change],
            validate_only: false,
            by_super_user,
        })
    }

    fn as_client(&mut self, words: &str) -> ErrorCode {
        self.configure(settings(words), false)
    }

    fn as_super_user(&mut self, words: &str) -> ErrorCode {
        self.configure(settings(words), true)
    }
}

#[test]
fn anybody_raises_the_floor_and_only_a_super_user_lowers_it() {
    let mut site = Site::with("retention.floor.ms=1d");
    assert_eq!(site.as_client("retention.floor.ms=30d"), OK);
    for lowering in ["retention.floor.ms=1d", "retention.floor.ms"] {
        assert_eq!(site.as_client(lowering), REJECTED, "{lowering}");
        assert_eq!(site.as_super_user(lowering), OK, "{lowering}");
    }
}

#[test]
fn replacing_all_settings_drops_neither_the_floor_nor_the_retention() {
    let mut site = Site::with("retention.floor.ms=30d retention.ms=-1");
    for (words, expected) in [
        ("retention.ms=-1", REJECTED),
        ("retention.floor.ms=30d", REJECTED),
        ("retention.floor.ms=30d retention.ms=30d", OK),
    ] {
        let change = ConfigChange {
            replace: true,
            ..settings(words)
        };
        assert_eq!(site.configure(change, true), expected, "{words}");
    }
}

#[test]
fn no_setting_asks_for_an_age_below_the_floor() {
    for (words, expected) in [
        ("retention.ms=2555", REJECTED),
        ("retention.ms", REJECTED),
        ("cleanup.policy=compact", REJECTED),
        ("cleanup.policy=compact min.compaction.lag.ms=30d", OK),
        ("retention.ms=30d retention.bytes=1", OK),
        ("retention.ms=1d retention.floor.ms=1d", OK),
    ] {
        let mut site = Site::with("retention.floor.ms=30d retention.ms=-1");
        assert_eq!(site.as_super_user(words), expected, "{words}");
    }
}

#[test]
fn a_retention_that_is_below_the_floor_already_blocks_no_other_change() {
    let mut site = Site::with("retention.floor.ms=30d");
    assert_eq!(site.as_client("segment.ms=1h"), OK);
    assert_eq!(site.as_client("retention.ms=8d"), OK);
}

#[test]
fn a_topic_with_a_floor_stays_tiered() {
    let mut site = Site::with("retention.floor.ms=1d remote.storage.enable=true");
    assert_eq!(site.as_client("remote.log.copy.disable=true"), OK);
    assert_eq!(site.as_client("remote.log.delete.on.disable=true"), OK);
    assert_eq!(site.as_super_user("remote.storage.enable=false"), REJECTED);
    assert_eq!(site.as_super_user("remote.storage.enable"), REJECTED);
}

#[test]
fn a_topic_is_deleted_only_without_a_floor() {
    let mut site = Site::with("retention.floor.ms=1d");
    let delete = Change::DeleteTopics {
        topics: vec![TopicRef::Name("ledger".to_owned())],
    };
    assert_eq!(site.run(delete.clone()), REJECTED);
    assert_eq!(site.as_super_user("retention.floor.ms=0"), OK);
    assert_eq!(site.run(delete), OK);
}

#[test]
fn a_leader_that_has_missed_the_floor_deletes_nothing() {
    let mut site = Site::with("retention.floor.ms=5000");
    let topic_id = site.image.topic_by_name("ledger").expect("created").id;
    for (floor_ms, expected) in [(0, REJECTED), (4999, REJECTED), (5000, OK)] {
        let partitions = vec![Deletion {
            topic_id,
            partition: 0,
            before: 1,
            floor_ms,
        }];
        assert_eq!(
            site.run(Change::DeleteRecords { partitions }),
            expected,
            "{floor_ms}"
        );
    }
}
