//! Topic overrides that an earlier release stored and this one rejects.

use highwater_base::CoreId;
use highwater_meta::change::{ConfigChange, ConfigOperation, ConfigTarget, NewTopic, Origin};
use highwater_meta::config::TopicConfig;
use highwater_meta::controller::{ControllerConfig, Step};
use highwater_meta::{Change, Controller, Image, MetadataRecord};

/// Applies a change to the image. Returns whether the controller accepted it.
fn apply(image: &mut Image, change: Change) -> bool {
    let config = ControllerConfig {
        broker_ids: vec![1],
        num_partitions: 1,
        internal_partitions: [1; _],
        cores: 1,
        is_cluster: false,
        metadata_nodes: Vec::new(),
        topics_max: 10,
        partitions_max: 10,
        partition_memory_bytes: usize::MAX,
    };
    let mut controller = Controller::new(config, 1);
    let origin = Origin {
        node: None,
        core: CoreId(0),
        ticket: 1,
    };
    assert!(controller.submit(origin, change).is_none());
    let Step::Log(records) = controller.step(image) else {
        return false;
    };
    for record in &records {
        image.apply(record);
    }
    true
}

fn image_with(stored: &[(&str, &str)]) -> Image {
    let mut image = Image::new(1, TopicConfig::default());
    let topic = NewTopic {
        name: "t".to_owned(),
        partitions: 1,
        replication_factor: -1,
        ..NewTopic::default()
    };
    let create = Change::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    };
    assert!(apply(&mut image, create));
    let config = stored
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let record = MetadataRecord::TopicConfig {
        topic_id: image.topic_by_name("t").expect("created").id.0,
        config: config.collect(),
    };
    image.apply(&record);
    image
}

/// Sets a key, or deletes it if there is no value.
fn alter(image: &mut Image, key: &str, value: Option<&str>) -> bool {
    let operation = value.map_or(ConfigOperation::Delete, |_| ConfigOperation::Set);
    let change = ConfigChange {
        target: ConfigTarget::Topic("t".to_owned()),
        operations: vec![(key.to_owned(), operation, value.map(String::from))],
        replace: false,
    };
    let configure = Change::Configure {
        changes: vec![change],
        validate_only: false,
        by_super_user: false,
    };
    apply(image, configure)
}

fn overrides(image: &Image) -> Vec<String> {
    let pairs = image.topic_by_name("t").expect("created").overrides.iter();
    pairs.map(|(key, value)| format!("{key}={value}")).collect()
}

#[test]
fn an_invalid_stored_setting_does_not_block_other_keys_and_can_be_deleted() {
    for (key, value) in [("segment.bytes", "1"), ("unknown.key", "1")] {
        let mut image = image_with(&[(key, value)]);
        assert!(alter(&mut image, "retention.ms", Some("5")), "{key}");
        assert_eq!(
            overrides(&image),
            ["retention.ms=5", &format!("{key}={value}")]
        );
        assert!(
            !alter(&mut image, key, Some(value)),
            "{key} is still invalid"
        );
        assert!(!alter(&mut image, "retention.ms", Some("soon")));
        assert!(alter(&mut image, key, None), "{key}");
        assert_eq!(overrides(&image), ["retention.ms=5"]);
    }
}

#[test]
fn a_stored_conflict_does_not_block_other_keys_but_a_new_one_is_rejected() {
    let mut image = image_with(&[
        ("max.compaction.lag.ms", "5"),
        ("min.compaction.lag.ms", "9"),
    ]);
    assert!(alter(&mut image, "retention.ms", Some("5")));
    assert!(!alter(&mut image, "min.compaction.lag.ms", Some("8")));
    assert!(alter(&mut image, "min.compaction.lag.ms", Some("4")));
    assert!(!alter(&mut image, "max.compaction.lag.ms", Some("3")));
}
