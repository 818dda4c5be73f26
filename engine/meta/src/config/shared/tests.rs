use highwater_base::{DiskId, TopicId};
use highwater_membership::{Record, Registration};

use super::*;
use crate::{Image, MetadataRecord};

const TOPIC: TopicId = TopicId([1; 16]);
const WEEK_MS: i64 = 604_800_000;

type Sets<'a> = &'a [(&'a str, &'a str)];

fn pairs(sets: Sets<'_>) -> Vec<(String, String)> {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    sets.iter().map(owned).collect()
}

/// The metadata log of three registered nodes and one topic.
struct Log(Vec<MetadataRecord>);

impl Log {
    fn new() -> Log {
        let topic = MetadataRecord::Topic {
            topic_id: TOPIC.0,
            name: "orders".to_owned(),
            partitions: 1,
            core_slot_base: 0,
            config: Vec::new(),
        };
        let register = |node: i32| {
            let registration = Registration {
                node: NodeId(node),
                disk: DiskId([node as u8; 16]),
                starts: 1,
                cores: 1,
                rack: None,
                address: "127.0.0.1:9093".parse().expect("an address"),
                client_address: ("localhost".to_owned(), 9092),
            };
            let replaces = None;
            MetadataRecord::from(&Record::Register {
                registration,
                replaces,
            })
        };
        Log([topic, register(1), register(2), register(3)].into())
    }

    /// The image of a node that starts with these settings.
    fn image(&self, node: i32, sets: Sets<'_>) -> Image {
        let config = NodeConfig::load(None, [], &pairs(sets)).expect("valid");
        let mut image = Image::new(node, config.topic_defaults().expect("valid"));
        image.configure_node(&config);
        for (offset, record) in (0..).zip(&self.0) {
            image.apply_at(offset, record);
        }
        image
    }

    fn set(&mut self, node: Option<i32>, sets: Sets<'_>) {
        let image = self.image(1, &[]);
        let mut config = image
            .dynamic()
            .layer(node.map_or(Layer::Cluster, Layer::Node))
            .to_vec();
        config.retain(|(key, _)| sets.iter().all(|(name, _)| name != key));
        config.extend(pairs(sets));
        self.0.push(MetadataRecord::BrokerConfig {
            node_id: node,
            config,
        });
    }

    fn publish(&mut self, node: i32, sets: Sets<'_>) {
        let image = self.image(node, sets);
        let Some(Change::Configure { changes, .. }) =
            image.shared().publication(image.dynamic(), 3, false)
        else {
            panic!("node {node} has nothing new to publish");
        };
        let (key, _, value) = &changes[0].operations[0];
        self.set(Some(node), &[(key, value.as_deref().expect("a value"))]);
    }

    fn published() -> Log {
        let mut log = Log::new();
        (1..=3).for_each(|node| log.publish(node, &[]));
        log
    }
}

fn retention_ms(image: &Image) -> i64 {
    let topic = image.topic(TOPIC).expect("created");
    topic.config.log_config().retention_ms
}

#[test]
fn a_mistake_on_one_node_changes_nothing_and_is_reported() {
    let mistakes = [
        ("log.retention.ms", "1"),
        ("log.retention.bytes", "1"),
        ("unclean.leader.election.enable", "true"),
        ("offsets.retention.minutes", "1"),
        ("producer.id.expiration.ms", "1"),
        ("default.replication.factor", "1"),
    ];
    let mut log = Log::published();
    let before_publishing = log.image(2, &mistakes);
    log.publish(2, &mistakes);
    for image in [
        before_publishing,
        log.image(2, &mistakes),
        log.image(3, &[]),
    ] {
        let (config, shared) = (&image.topic(TOPIC).expect("created").config, image.shared());
        assert_eq!(config.log_config(), TopicConfig::default().log_config());
        assert!(!config.allows_unclean());
        assert_eq!(shared.offsets_retention_ms(), WEEK_MS as u64);
        assert_eq!(shared.producer_id_expiration_ms(), 86_400_000);
        assert_eq!(shared.replication_factor(3), 3);
        assert_eq!(shared.differences().len(), mistakes.len());
    }
}

#[test]
fn a_node_that_lacks_the_others_settings_follows_them() {
    let safer = [("log.cleanup.policy", ""), ("min.insync.replicas", "3")];
    let mut log = Log::new();
    log.publish(1, &safer);
    let image = log.image(2, &[]);
    assert_eq!(
        (retention_ms(&image), image.defaults().min_insync()),
        (-1, 3)
    );
    let reported = image.shared().differences()[1].to_string();
    assert_eq!(
        reported,
        r#"min.insync.replicas is "3" on node 1, "1" on node 2"#
    );
}

#[test]
fn a_rolling_restart_shortens_retention_with_the_last_node() {
    let (mut log, shorter) = (Log::published(), [("log.retention.ms", "5")]);
    for (node, expected) in [(1, WEEK_MS), (2, WEEK_MS), (3, 5)] {
        log.publish(node, &shorter);
        assert_eq!(retention_ms(&log.image(1, &shorter)), expected);
    }
    assert_eq!(log.image(1, &shorter).shared().differences(), []);
}

#[test]
fn a_setting_for_all_brokers_applies_at_once_and_one_for_a_single_broker_does_not() {
    let mut log = Log::published();
    log.set(Some(2), &[("log.retention.ms", "5")]);
    assert_eq!(retention_ms(&log.image(2, &[])), WEEK_MS);
    log.set(None, &[("log.retention.ms", "7")]);
    assert_eq!(retention_ms(&log.image(2, &[])), 7);
}

#[test]
fn nothing_is_deleted_until_a_second_node_has_published() {
    let (mut log, short) = (Log::new(), [("log.retention.ms", "5")]);
    assert_eq!(retention_ms(&log.image(1, &short)), -1);
    log.publish(2, &short);
    assert_eq!(retention_ms(&log.image(1, &short)), 5);
}

#[test]
fn a_removed_node_stops_counting_for_explicit_values_and_a_snapshot_keeps_the_others() {
    let mut log = Log::published();
    log.publish(3, &[("log.retention.ms", "-1")]);
    let from_snapshot = Log(log.image(1, &[]).snapshot());
    assert_eq!(retention_ms(&from_snapshot.image(1, &[])), -1);
    log.0.push(MetadataRecord::NodeRemoved {
        node_id: 3,
        registration: 3,
    });
    let image = log.image(1, &[("log.retention.ms", "7d")]);
    assert_eq!(retention_ms(&image), WEEK_MS);
    assert_eq!(image.automatic_replication_factor(), 3);

    // The removed node may have been the only one with the file.
    assert_eq!(retention_ms(&log.image(1, &[])), -1);
}

/// Values that an omission must not replace. The other shared keys have the safest value as their default.
const KEEPING: [(&str, &str); 13] = [
    ("default.replication.factor", "5"),
    ("delete.retention.hours", "720"),
    ("group.share.delivery.count.limit", "100"),
    ("log.cleaner.delete.retention.ms", "864000000"),
    ("log.cleaner.max.compaction.lag.ms", "7200000"),
    ("log.cleaner.min.compaction.lag.ms", "3600000"),
    ("log.cleanup.policy", "compact"),
    ("log.message.timestamp.type", "LogAppendTime"),
    ("log.retention.ms", "-1"),
    ("min.insync.replicas", "3"),
    ("offsets.retention.minutes", "100000"),
    ("producer.id.expiration.ms", "864000000"),
    ("transactional.id.expiration.ms", "2000000000"),
];

#[test]
fn nodes_that_all_lose_their_files_keep_every_value() {
    let mut log = Log::new();
    (1..=3).for_each(|node| log.publish(node, &KEEPING));

    for node in 1..=3 {
        let image = log.image(node, &[]);
        for (key, value) in KEEPING {
            assert_eq!(image.shared().in_force[key], value, "{key}");
        }
        assert_eq!(image.shared().kept().len(), KEEPING.len());
        assert_eq!(image.shared().quarantine_hours(), 720);
        assert_eq!(image.shared().publication(image.dynamic(), 3, false), None);
    }
}

#[test]
fn an_explicit_default_replaces_the_kept_value() {
    for (key, value) in KEEPING {
        let (built_in, _) = broker_key(key).at_start(&BUILT_IN, &TopicConfig::default());
        let mut log = Log(Vec::new());
        log.publish(1, &[(key, value)]);

        let image = log.image(1, &[(key, &built_in)]);
        assert_eq!(image.shared().in_force[key], built_in, "{key}");
        assert_eq!(image.shared().kept(), []);
    }
}

#[test]
fn an_omission_returns_to_a_default_that_keeps_more() {
    let keeping_less = [
        ("default.replication.factor", "1"),
        ("delete.retention.hours", "0"),
        ("log.cleanup.policy", "compact,delete"),
        ("log.retention.bytes", "1"),
        ("log.retention.ms", "1"),
        ("unclean.leader.election.enable", "true"),
    ];
    let mut log = Log(Vec::new());
    log.publish(1, &keeping_less);

    let built_in = Log(Vec::new()).image(1, &[]);
    assert_eq!(
        log.image(1, &[]).shared().in_force,
        built_in.shared().in_force
    );
}

#[test]
fn nodes_use_the_cleanup_that_all_their_policies_allow() {
    for (odd, others, expected) in [
        ("delete", "compact", ""),
        ("compact", "delete", ""),
        ("compact,delete", "compact", "compact"),
        ("compact,delete", "delete", "delete"),
    ] {
        let policy = |node| [("log.cleanup.policy", if node == 3 { odd } else { others })];
        let mut log = Log::new();
        (1..=3).for_each(|node| log.publish(node, &policy(node)));

        for node in 1..=3 {
            let image = log.image(node, &policy(node));
            assert_eq!(image.shared().in_force["log.cleanup.policy"], expected);
        }
    }
}

#[test]
fn one_node_empties_its_quarantine_but_not_the_bucket() {
    let image = Log::published().image(2, &[("delete_retention_hours", "0")]);
    assert_eq!(image.shared().quarantine_hours(), 0);
    assert_eq!(image.shared().bucket_undo_hours(), 24);
}

#[test]
fn nothing_expires_on_a_directory_of_an_earlier_release_until_its_retention_is_set() {
    let mut log = Log::new();
    log.0.truncate(1);
    let started = |log: &Log, sets: Sets<'_>, follows_earlier_release| {
        let config = NodeConfig {
            follows_earlier_release,
            ..NodeConfig::load(None, [], &pairs(sets)).expect("valid")
        };
        let mut image = log.image(1, sets);
        image.configure_node(&config);
        image
    };
    let publish = |log: &mut Log, image: Image| {
        let Some(Change::Configure { changes, .. }) =
            image.shared().publication(image.dynamic(), 0, false)
        else {
            panic!("the node has something to publish");
        };
        let text = changes[0].operations[0].2.as_deref().expect("a value");
        log.set(Some(1), &[(PUBLISHED, text)]);
    };

    let image = started(&log, &[], false);
    assert_eq!(retention_ms(&image), -1);
    assert_eq!(image.defaults().compaction_lag_ms(), i64::MAX);
    assert_eq!(image.shared().quarantine_hours(), 87_600);
    assert_eq!(image.shared().bucket_undo_hours(), 24);
    publish(&mut log, image);
    assert!(started(&log, &[], false).shared().is_unconfirmed());

    let confirmed = started(&log, &[("log.retention.ms", "7d")], false);
    assert_eq!(confirmed.shared().kept(), []);
    publish(&mut log, confirmed);
    assert_eq!(retention_ms(&started(&log, &[], false)), WEEK_MS);

    // After a downgrade, the earlier release may have had another retention.
    assert_eq!(retention_ms(&started(&log, &[], true)), -1);
}

#[test]
fn malformed_published_values_are_ignored() {
    let mut log = Log::published();
    log.set(
        Some(2),
        &[(PUBLISHED, "=;;log.retention.ms=soon;log.retention.bytes")],
    );
    assert_eq!(retention_ms(&log.image(1, &[])), WEEK_MS);
}

#[test]
fn the_strictest_mode_of_any_file_applies_until_the_last_one_changes() {
    let strict = [("authorization_mode", "enforce")];
    let seen = |image: Image| {
        (
            image.security.mode.name(),
            image.mode_conflict().unwrap_or_default(),
        )
    };
    let mut log = Log::published();
    assert_eq!(seen(log.image(3, &[])), ("off", String::new()));
    log.publish(1, &strict);
    log.publish(2, &[("authorization_mode", "audit")]);
    let (mode, conflict) = seen(log.image(3, &[]));
    assert!(
        mode == "enforce" && conflict.contains("audit on node 2, off on node 3"),
        "{conflict}"
    );
    assert!(log.image(3, &[]).has_mode_of_others() && !log.image(1, &strict).has_mode_of_others());
    assert_eq!(
        seen(Log(log.image(1, &strict).snapshot()).image(3, &[])).0,
        "enforce"
    );
    assert_eq!(seen(log.image(1, &[])).0, "audit");

    log.set(None, &[(MODE_KEY, "enforce")]);
    assert_eq!(seen(log.image(3, &[])), ("enforce", String::new()));
    log.set(None, &[(MODE_KEY, "audit")]);
    let (mode, conflict) = seen(log.image(3, &[]));
    assert!(
        mode == "audit" && conflict.contains("which is enforce on node 1."),
        "{conflict}"
    );
}
