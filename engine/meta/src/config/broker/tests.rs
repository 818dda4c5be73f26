use super::*;

#[test]
fn every_table_row_became_a_key_and_every_default_passes_its_rule() {
    assert_eq!(
        KEYS.len(),
        topic::KEYS.iter().filter_map(|it| it.broker_name).count()
            + FIXED.len()
            + balancer::KEYS.len()
            + crate::config::group::broker_keys().count()
            + crate::config::coordinators::KEYS.len()
            + crate::config::security::KEYS.len()
            + 8
    );
    for key in KEYS.iter().filter(|key| key.is_dynamic()) {
        let (_, built_in) = key.at_start(&BUILT_IN, &TopicConfig::default());
        if key.is_optional() {
            assert_eq!(built_in, "", "a throttle is unset by default");
            continue;
        }
        key.parse(&built_in)
            .unwrap_or_else(|error| panic!("{error}"));
    }
    let doubled = KEYS.windows(2).find(|two| two[0].name >= two[1].name);
    assert!(doubled.is_none(), "{doubled:?}");
}

#[test]
fn a_nodes_own_layer_wins_over_the_clusters_and_both_over_the_file() {
    let mut dynamic = DynamicConfig::default();
    let pair = |name: &str, value: &str| (name.to_string(), value.to_string());
    let mut file = TopicConfig::default();
    file.set("retention.bytes", "77").expect("allowed");
    let cluster = [
        pair("log.retention.ms", "5"),
        pair("log.retention.bytes", "6"),
    ];
    dynamic.put(Layer::Cluster, &cluster);
    dynamic.put(Layer::Node(1), &[pair("log.retention.ms", "7")]);
    dynamic.put(Layer::Node(2), &[pair("log.retention.ms", "8")]);
    let of = |dynamic: &DynamicConfig, node_id| {
        let config = dynamic.topic_defaults(&file, node_id);
        (config.retention_ms, config.retention_bytes)
    };
    assert_eq!(of(&dynamic, 1), (7, 6));
    assert_eq!(of(&dynamic, 3), (5, 6));
    dynamic.put(Layer::Cluster, &[]);
    assert_eq!(of(&dynamic, 1), (7, 77));
}

#[test]
fn refusals_have_the_reason_why_a_key_cannot_be_changed() {
    let refused = |name: &str| find_dynamic(name).expect_err("refused").to_string();
    assert!(refused("num.partitions").starts_with("cannot update num.partitions dynamically"));
    assert!(refused("log.retention.hours").contains("log.retention.ms"));
    assert_eq!(refused("x"), "unknown broker configuration x");
    let key = find_dynamic("log.segment.bytes").expect("dynamic");
    let error = key.parse("12").expect_err("too small").to_string();
    assert!(
        error.starts_with("log.segment.bytes is \"12\"; allowed is"),
        "{error}"
    );
}
