//! A response that is encoded in slices has the rows of short ones, and holds only its own connection.

use highwater_base::ErrorCode;
use highwater_port::{ConnectionId, FrameVerdict};
use highwater_security::acl::Acl;
use highwater_security::authorizer::Mode;
use highwater_wire::ApiKey;
use highwater_wire::describe_acls::DescribeAclsRequest;
use highwater_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use highwater_wire::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use highwater_wire::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use highwater_wire::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};

use super::alter_configs::RESOURCE_TOPIC;
use crate::testing::{TestNode, batch};

/// More than the 127 whose number fits one byte in a flexible version.
const TOPICS: usize = 200;

fn node_with_topics() -> (TestNode, Vec<String>) {
    let names = Vec::from_iter((0..TOPICS).map(|it| format!("topic-{it:03}")));
    let topics = Vec::from_iter(names.iter().map(|it| (it.as_str(), 10)));
    (TestNode::new(1, &topics), names)
}

fn metadata_of(names: Option<&[String]>, version: i16) -> Vec<u8> {
    let topics = Vec::from_iter(
        names
            .into_iter()
            .flatten()
            .map(|name| MetadataRequestTopic {
                name: Some(name),
                ..Default::default()
            }),
    );
    let request = MetadataRequest {
        topics: (names.is_some() || version == 0).then(|| (&topics).into()),
        include_topic_authorized_operations: version >= 8,
        ..Default::default()
    };
    let mut body = Vec::new();
    request.encode(version, &mut body).unwrap();
    body
}

fn configs_of(names: &[String], keys: &[&str], version: i16) -> Vec<u8> {
    let resources = Vec::from_iter(names.iter().map(|name| DescribeConfigsResource {
        resource_type: RESOURCE_TOPIC,
        resource_name: name,
        configuration_keys: Some(keys.into()),
    }));
    let request = DescribeConfigsRequest {
        resources: (&resources).into(),
        include_synonyms: true,
        include_documentation: version >= 3,
    };
    let mut body = Vec::new();
    request.encode(version, &mut body).unwrap();
    body
}

/// Returns the response, and the turns that it has taken.
fn await_response(
    node: &mut TestNode,
    client: ConnectionId,
    api: ApiKey,
    version: i16,
) -> (Vec<u8>, usize) {
    let found = (1..1000).find_map(|turns| {
        for core in 0..node.cores.len() {
            node.turn(core);
        }
        Some((node.answers(0, client, api, version).pop()?, turns))
    });
    found.expect("a response")
}

fn call(node: &mut TestNode, api: ApiKey, version: i16, body: &[u8]) -> (Vec<u8>, usize) {
    let client = node.connect(0);
    node.request(0, client, api, version, body);
    let response = await_response(node, client, api, version);
    node.disconnect(0, client);
    response
}

#[test]
fn long_metadata_equals_its_short_parts_in_every_version() {
    let (mut node, names) = node_with_topics();
    let with_invalid = [&names[..], &["in/valid".to_owned()]].concat();
    for version in 0..=13 {
        let mut ask = |names| {
            call(
                &mut node,
                ApiKey::Metadata,
                version,
                &metadata_of(names, version),
            )
        };
        for (requested, listed) in [(None, &names), (Some(&with_invalid[..]), &with_invalid)] {
            let (long, turns) = ask(requested);
            assert!(turns > 3, "version {version}: {turns} turns");

            let parts = Vec::from_iter(listed.chunks(50).map(|it| ask(Some(it))));
            assert!(parts.iter().all(|(_, turns)| *turns == 1));
            let parts = Vec::from_iter(
                parts
                    .iter()
                    .map(|it| MetadataResponse::parse(version, &it.0).unwrap()),
            );
            let rows = Vec::from_iter(parts.iter().flat_map(|it| it.topics));
            let mut joined = Vec::new();
            MetadataResponse {
                topics: (&rows).into(),
                ..parts[0]
            }
            .encode(version, &mut joined)
            .unwrap();
            assert!(long == joined, "version {version}");
        }
    }
}

#[test]
fn long_configurations_equal_their_short_parts_in_every_version() {
    let (mut node, mut names) = node_with_topics();
    names.push("unknown".to_owned());
    let twice = [&names[..], &names].concat();
    for version in 1..=4 {
        for keys in [&[][..], &["segment.ms"]] {
            let api = ApiKey::DescribeConfigs;
            let mut ask = |names| call(&mut node, api, version, &configs_of(names, keys, version));
            let (long, turns) = ask(&twice);
            assert!(turns > TOPICS / 8, "version {version}: {turns} turns");
            assert_eq!(ask(&names).0, long);

            let parts = Vec::from_iter(names.chunks(3).map(|it| ask(it).0));
            let rows = |bytes| {
                DescribeConfigsResponse::parse(version, bytes)
                    .unwrap()
                    .results
            };
            assert!(
                rows(&long).iter().eq(parts.iter().flat_map(|it| rows(it))),
                "version {version}"
            );
        }
    }
}

#[test]
fn a_long_response_is_charged_at_once_and_holds_back_only_its_own_connection() {
    let (mut node, names) = node_with_topics();
    let (api, client, gone) = (ApiKey::DescribeConfigs, node.connect(0), node.connect(0));
    let held_bytes = |node: &mut TestNode| {
        node.shard(0)
            .core
            .connections
            .get(client)
            .unwrap()
            .footprint()
            .own
    };
    node.request(0, gone, api, 1, &configs_of(&names, &[], 1));
    node.request(0, client, api, 1, &configs_of(&names, &[], 1));
    let charged = held_bytes(&mut node);

    assert_eq!(
        call(&mut node, api, 1, &configs_of(&names[..1], &[], 1)).1,
        1
    );
    let verdict = node.request(0, client, ApiKey::IncrementalAlterConfigs, 0, &[0; 5]);
    assert!(matches!(verdict, FrameVerdict::Defer), "{verdict:?}");

    node.disconnect(0, gone);
    let bytes = await_response(&mut node, client, api, 1).0.len();
    assert!(
        (bytes * 3 / 4..2 * bytes).contains(&charged),
        "{charged} for {bytes} bytes"
    );
    assert_eq!((node.resumed(0), held_bytes(&mut node)), (vec![client], 0));
}

#[test]
fn a_topic_that_is_deleted_between_two_slices_is_not_listed() {
    let (mut node, names) = node_with_topics();
    let client = node.connect(0);
    node.request(0, client, ApiKey::Metadata, 9, &metadata_of(None, 9));

    let topic_id = node
        .shard(0)
        .core
        .topic_id_of(&names[TOPICS - 1])
        .unwrap()
        .0;
    node.apply(&[highwater_meta::MetadataRecord::TopicDeleted { topic_id }]);

    let (response, _) = await_response(&mut node, client, ApiKey::Metadata, 9);
    let topics = MetadataResponse::parse(9, &response).unwrap().topics;
    assert!(
        topics
            .iter()
            .map(|it| it.name.unwrap())
            .eq(&names[..TOPICS - 1])
    );
}

#[test]
fn neither_longer_responses_nor_those_of_closed_connections_hold_up_a_shorter_one() {
    let (mut node, names) = node_with_topics();
    let (api, two_slices) = (ApiKey::DescribeConfigs, configs_of(&names[..16], &[], 1));
    for _ in 0..20 {
        let (stays, leaves) = (node.connect(0), node.connect(0));
        node.request(0, stays, api, 1, &configs_of(&names, &[], 1));
        node.request(0, leaves, api, 1, &two_slices);
        node.disconnect(0, leaves);
    }

    let (_, turns) = call(&mut node, api, 1, &two_slices);
    assert!(turns <= 5, "{turns} turns");
}

/// The partitions of a topic that takes several slices.
const WIDE: i32 = 2100;

/// Only the last partition of `wide` has a record.
fn node_with_wide_topic() -> TestNode {
    let mut node = TestNode::new(2, &[("a", 3), ("wide", WIDE as u32), ("z", 2)]);
    node.append("wide", WIDE - 1, &batch(39));
    node
}

fn latest_offsets_of(topics: &[(&str, std::ops::Range<i32>)], version: i16) -> Vec<u8> {
    let arena = bumpalo::Bump::new();
    let latest = |partition_index| ListOffsetsPartition {
        partition_index,
        timestamp: -1,
        ..Default::default()
    };
    let topics = topics.iter().map(|(name, partitions)| ListOffsetsTopic {
        name,
        partitions: super::list(&arena, partitions.clone().map(latest)),
    });
    let request = ListOffsetsRequest {
        topics: super::list(&arena, topics),
        ..Default::default()
    };
    let mut body = Vec::new();
    request.encode(version, &mut body).unwrap();
    body
}

#[test]
fn long_offsets_have_one_row_for_each_partition_in_the_order_of_the_request() {
    let mut node = node_with_wide_topic();
    let topics = [
        ("z", 0..2),
        ("wide", 0..WIDE),
        ("a", 0..0),
        ("unknown", 0..600),
        ("wide", 7..8),
    ];
    let row = |name, partition| match (name, partition) {
        ("unknown", _) => (partition, ErrorCode::UnknownTopicOrPartition.code(), -1),
        ("wide", 7) => (partition, ErrorCode::InvalidRequest.code(), -1),
        _ => (partition, 0, i64::from(partition == WIDE - 1)),
    };
    let mut expected = topics
        .clone()
        .map(|(name, all)| (name, Vec::from_iter(all.map(|it| row(name, it)))));
    expected[4].1.clear();

    for version in [1, 5, 6, 11] {
        let body = latest_offsets_of(&topics, version);
        let (response, turns) = call(&mut node, ApiKey::ListOffsets, version, &body);
        assert!(turns > 10, "version {version}: {turns} turns");

        let response = ListOffsetsResponse::parse(version, &response).unwrap();
        let found = response.topics.iter().map(|topic| {
            let rows = topic
                .partitions
                .iter()
                .map(|it| (it.partition_index, it.error_code, it.offset));
            (topic.name, Vec::from_iter(rows))
        });
        assert_eq!(Vec::from_iter(found), expected, "version {version}");
    }
}

#[test]
fn a_long_response_that_waits_for_another_core_takes_no_turns_and_holds_up_no_other() {
    let (mut node, api) = (node_with_wide_topic(), ApiKey::ListOffsets);
    let [waits, leaves, other] = [(); 3].map(|()| node.connect(0));
    for (client, topic) in [(waits, "wide"), (leaves, "wide"), (other, "unknown")] {
        node.request(0, client, api, 6, &latest_offsets_of(&[(topic, 0..600)], 6));
    }

    assert!((0..20).any(|_| !node.turn(0)), "core 0 becomes idle");
    assert_eq!(node.answers(0, other, api, 6).len(), 1);
    assert_eq!(node.answers(0, waits, api, 6).len(), 0);

    node.disconnect(0, leaves);
    node.settle();
    assert_eq!(node.answers(0, waits, api, 6).len(), 1);
}

#[test]
fn log_dirs_that_are_listed_in_slices_have_every_topic() {
    let ((mut node, names), mut body) = (node_with_topics(), Vec::new());
    let all = DescribeLogDirsRequest { topics: None };
    all.encode(4, &mut body).unwrap();

    let (response, _) = call(&mut node, ApiKey::DescribeLogDirs, 4, &body);
    let response = DescribeLogDirsResponse::parse(4, &response).unwrap();
    let topics = response.results.iter().flat_map(|it| it.topics);
    let widths = topics.map(|it| (it.name, it.partitions.len()));
    assert!(widths.eq(names.iter().map(|it| (it.as_str(), 10))));
}

#[test]
fn long_log_dirs_list_every_partition_that_still_exists() {
    let (mut node, api) = (node_with_wide_topic(), ApiKey::DescribeLogDirs);
    let topic_id = node.shard(0).core.topic_id_of("z").unwrap().0;
    let clients = [1, 2, 4].map(|version| {
        let (client, mut body) = (node.connect(0), Vec::new());
        let all = DescribeLogDirsRequest { topics: None };
        all.encode(version, &mut body).unwrap();
        node.request(0, client, api, version, &body);
        (client, version)
    });
    node.apply(&[highwater_meta::MetadataRecord::TopicDeleted { topic_id }]);

    for (client, version) in clients {
        let (response, _) = await_response(&mut node, client, api, version);
        let response = DescribeLogDirsResponse::parse(version, &response).unwrap();
        let topics = Vec::from_iter(response.results.iter().flat_map(|it| it.topics));
        assert!(topics.iter().map(|it| it.name).eq(["a", "wide"]));

        let rows = topics[1]
            .partitions
            .iter()
            .map(|it| (it.partition_index, it.partition_size > 0));
        assert!(rows.eq((0..WIDE).map(|it| (it, it == WIDE - 1))));
    }
}

/// The topics of a Metadata response with their numbers of partitions, which have to be in order.
fn widths(response: &[u8], version: i16) -> Vec<(&str, i32)> {
    let topics = MetadataResponse::parse(version, response).unwrap().topics;
    Vec::from_iter(topics.iter().map(|topic| {
        let count = topic.partitions.len() as i32;
        let numbers = topic.partitions.iter().map(|it| it.partition_index);
        assert!(numbers.eq(0..count));
        (topic.name.unwrap(), count)
    }))
}

#[test]
fn the_metadata_of_a_wide_topic_takes_several_slices() {
    let mut node = node_with_wide_topic();
    let (all, wide) = ([("a", 3), ("wide", WIDE), ("z", 2)], ["wide".to_owned()]);
    for version in [0, 8, 9, 13] {
        for (names, expected) in [(None, &all[..]), (Some(&wide[..]), &all[1..2])] {
            let body = metadata_of(names, version);
            let (response, turns) = call(&mut node, ApiKey::Metadata, version, &body);
            assert!(turns > 3, "version {version}: {turns} turns");
            assert_eq!(widths(&response, version), expected);
        }
    }
}

#[test]
fn a_wide_topic_that_is_deleted_between_its_slices_leaves_no_partitions_to_the_next() {
    let mut node = TestNode::new(1, &[("first", WIDE as u32), ("next", 1100)]);
    let client = node.connect(0);
    node.request(0, client, ApiKey::Metadata, 9, &metadata_of(None, 9));
    assert!((0..3).all(|_| node.turn(0)));

    let topic_id = node.shard(0).core.topic_id_of("first").unwrap().0;
    node.apply(&[highwater_meta::MetadataRecord::TopicDeleted { topic_id }]);

    let (response, _) = await_response(&mut node, client, ApiKey::Metadata, 9);
    assert_eq!(widths(&response, 9), [("next", 1100)]);
}

#[test]
fn long_metadata_that_creates_a_topic_takes_slices_too() {
    let mut node = node_with_wide_topic();
    std::sync::Arc::make_mut(&mut node.shard(0).core.node.config).auto_create_topics = true;
    let mut ask = |names: [&str; 2]| {
        let body = metadata_of(Some(&names.map(str::to_owned)), 9);
        call(&mut node, ApiKey::Metadata, 9, &body)
    };
    // The first change also creates the file of the metadata log.
    ask(["a", "first"]);

    let (_, short_turns) = ask(["a", "second"]);
    let (response, turns) = ask(["wide", "third"]);
    assert!(turns > short_turns + 2, "{turns} and {short_turns} turns");
    assert_eq!(widths(&response, 9), [("wide", WIDE), ("third", 1)]);
}

#[test]
fn a_topic_that_is_named_in_two_slices_has_one_row() {
    let (mut node, names) = node_with_topics();
    let twice = [&names[..], &names].concat();
    let mut ask = |names| call(&mut node, ApiKey::Metadata, 9, &metadata_of(Some(names), 9)).0;
    assert!(ask(&twice) == ask(&names));
}

/// Literal and prefixed permissions of seven users, who share their topics.
fn add_acls(node: &mut TestNode, numbers: std::ops::Range<usize>) {
    let security = &mut node.shard(0).core.image.security;
    security.mode = Mode::Audit;
    security.acl_generation += 1;
    for number in numbers {
        let codes = [RESOURCE_TOPIC, 3 + (number % 2) as i8, 3, 3];
        let (topic, user) = (format!("t{}", number / 4), format!("User:{}", number % 7));
        let acl = Acl::from_parts(codes, [&topic, &user, "*"]).unwrap();
        std::sync::Arc::make_mut(&mut security.acls).set(&acl, true);
    }
}

#[test]
fn long_acls_equal_those_of_one_step_even_if_they_change_between_slices() {
    let (mut node, api) = (TestNode::new(1, &[]), ApiKey::DescribeAcls);
    // A request that also lists the roles takes one step.
    let [sliced, whole] = [false, true].map(|lists_roles| {
        let any = DescribeAclsRequest {
            resource_type_filter: 1,
            resource_name_filter: None,
            pattern_type_filter: 1,
            principal_filter: None,
            host_filter: None,
            operation: 1,
            permission_type: 1,
            lists_roles,
        };
        let mut body = Vec::new();
        any.encode(3, &mut body).unwrap();
        body
    });

    add_acls(&mut node, 0..2000);
    let (response, turns) = call(&mut node, api, 3, &sliced);
    assert!(turns > 8, "{turns} turns");
    assert!(response == call(&mut node, api, 3, &whole).0);

    let client = node.connect(0);
    node.request(0, client, api, 3, &sliced);
    assert!((0..3).all(|_| node.turn(0)));
    add_acls(&mut node, 2000..2100);
    let (response, _) = await_response(&mut node, client, api, 3);
    assert!(response == call(&mut node, api, 3, &whole).0);
}
