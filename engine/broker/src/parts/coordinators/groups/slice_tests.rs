//! Work for many groups or members takes several turns, and leaves nothing out.

use highwater_base::coordinator::LIST_PAGE_KEYS;
use highwater_groups::OFFSETS_TOPIC;
use highwater_port::{ConnectionId, FrameVerdict, MemoryHost};
use highwater_wire::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use highwater_wire::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use highwater_wire::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use highwater_wire::join_group::JoinGroupResponse;
use highwater_wire::list_groups::ListGroupsResponse;
use highwater_wire::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
use highwater_wire::{ApiKey, Array};

use super::NARROW_ENTRIES_MAX;
use super::tests::{
    COMMIT, FETCH, JOIN, codes_of, commit, commit_body, committed, fetch_body, group_on, join_body,
    node,
};
use crate::parts::host::{Event, MetadataEvent};
use crate::testing::TestNode;

/// More than a page for each of two cores, in alphabetical order.
fn names() -> Vec<String> {
    (0..3 * LIST_PAGE_KEYS)
        .map(|it| format!("group-{it:04}"))
        .collect()
}

/// Each group has committed its index.
fn node_with_groups() -> (TestNode, ConnectionId) {
    let (mut node, client) = node();
    for (offset, group) in (0..).zip(names()) {
        assert_eq!(
            commit(&mut node, client, &group, "orders", &[(0, offset)]),
            [0]
        );
    }
    (node, client)
}

fn call(node: &mut TestNode, api: ApiKey, version: i16, body: &[u8]) -> Vec<u8> {
    let client = node.connect(0);
    node.request(0, client, api, version, body);
    node.settle();
    node.answers(0, client, api, version).remove(0)
}

#[test]
fn the_pages_of_a_listing_have_each_group_once() {
    let (mut node, _) = node_with_groups();
    let response = call(&mut node, ApiKey::ListGroups, 0, &[]);

    let groups = ListGroupsResponse::parse(0, &response).unwrap().groups;
    let mut listed = Vec::from_iter(groups.iter().map(|it| it.group_id));
    listed.sort_unstable();
    assert_eq!(listed, names());
}

#[test]
fn many_groups_have_their_own_offsets_after_a_load_in_slices() {
    let (mut node, _) = node_with_groups();
    node.restart();
    node.settle();

    let (client, names) = (node.connect(0), names());
    let found = committed(
        &mut node,
        client,
        &Vec::from_iter(names.iter().map(String::as_str)),
    );
    let expected = (0..).zip(names).map(|(offset, group)| (group, 0, offset));
    assert_eq!(found, Vec::from_iter(expected));
}

#[test]
fn groups_that_are_repeated_in_later_slices_are_described_once() {
    let ((mut node, _), names) = (node(), names());
    let twice = Vec::from_iter(names.iter().rev().chain(&names).map(String::as_str));

    let mut body = Vec::new();
    let request = DescribeGroupsRequest {
        groups: Array::from(&twice),
        ..Default::default()
    };
    request.encode(5, &mut body).unwrap();
    let response = call(&mut node, ApiKey::DescribeGroups, 5, &body);
    let groups = DescribeGroupsResponse::parse(5, &response).unwrap().groups;
    assert!(groups.iter().map(|it| it.group_id).eq(names.iter().rev()));

    body.clear();
    let request = ConsumerGroupDescribeRequest {
        group_ids: Array::from(&twice),
        ..Default::default()
    };
    request.encode(0, &mut body).unwrap();
    let response = call(&mut node, ApiKey::ConsumerGroupDescribe, 0, &body);
    let response = ConsumerGroupDescribeResponse::parse(0, &response).unwrap();
    assert!(response.groups.iter().map(|it| it.group_id).eq(&names));
}

#[test]
fn a_commit_waits_for_an_earlier_long_offset_fetch_of_its_connection() {
    let (mut node, client) = node();
    node.request(
        0,
        client,
        ApiKey::OffsetFetch,
        FETCH,
        &fetch_body(&[group_on(1).as_str(); 100]),
    );

    let verdict = node.request(0, client, ApiKey::OffsetCommit, 2, &[]);
    assert!(matches!(verdict, FrameVerdict::Defer), "{verdict:?}");
    node.settle();
    assert_eq!(node.resumed(0), [client]);
}

#[test]
fn the_offsets_of_a_wide_group_are_complete_in_the_versions_with_one_group() {
    let mut node = TestNode::new(1, &[("a", 1500), ("b", 1500), (OFFSETS_TOPIC, 1)]);
    let client = node.connect(0);
    let offsets = Vec::from_iter((0..1500).map(|it| (it, i64::from(it))));
    for topic in ["a", "b"] {
        for some in offsets.chunks(100) {
            assert_eq!(commit(&mut node, client, "wide", topic, some), [0; 100]);
        }
    }

    for version in 2..=7 {
        let mut body = Vec::new();
        let request = OffsetFetchRequest {
            group_id: "wide",
            topics: None,
            ..Default::default()
        };
        request.encode(version, &mut body).unwrap();
        let response = call(&mut node, ApiKey::OffsetFetch, version, &body);

        let response = OffsetFetchResponse::parse(version, &response).unwrap();
        let rows = response.topics.iter().flat_map(|it| it.partitions);
        let found = rows.map(|it| (it.partition_index, it.committed_offset));
        assert!(found.eq(offsets.repeat(2)), "version {version}");
    }
}

/// A node of one core, and a commit of offset 1 that is just wide.
fn node_and_wide_commit() -> (TestNode, Vec<u8>) {
    let node = TestNode::new(1, &[("orders", 300), (OFFSETS_TOPIC, 1)]);
    let offsets = Vec::from_iter((0..=NARROW_ENTRIES_MAX as i32).map(|it| (it, 1)));
    (node, commit_body("wide", "orders", &offsets))
}

#[test]
fn a_wide_commit_takes_a_later_slice_and_is_not_overtaken() {
    let (mut node, wide) = node_and_wide_commit();
    let small = |offset| commit_body("wide", "orders", &[(0, offset)]);
    let client = node.connect(0);

    node.request(0, client, ApiKey::OffsetCommit, COMMIT, &wide);
    assert_eq!(node.shard(0).coordinators.groups.requests_waiting(), 0);
    for body in [small(2), wide, small(3)] {
        node.request(0, client, ApiKey::OffsetCommit, COMMIT, &body);
    }
    node.settle();

    let responses = node.answers(0, client, ApiKey::OffsetCommit, COMMIT);
    let codes = Vec::from_iter(responses.iter().map(|it| codes_of(it)));
    let all = [0; NARROW_ENTRIES_MAX + 1];
    assert_eq!(codes, [&all[..], &[0], &all, &[0]]);
    let found = committed(&mut node, client, &["wide"]);
    assert_eq!(found, [("wide".to_owned(), 0, 3)]);
}

#[test]
fn a_wide_commit_whose_client_leaves_before_its_slice_leaves_no_request_behind() {
    let (mut node, wide) = node_and_wide_commit();
    let client = node.connect(0);
    node.request(0, client, ApiKey::OffsetCommit, COMMIT, &wide);
    node.disconnect(0, client);
    node.settle();

    let groups = &node.shard(0).coordinators.groups;
    assert_eq!((groups.requests_indexed(), groups.gathers_open()), (0, 0));
}

#[test]
fn a_client_may_leave_while_its_requests_fill_the_queue() {
    let (mut node, wide) = node_and_wide_commit();
    let client = node.connect(0);
    node.request(0, client, ApiKey::JoinGroup, JOIN, &join_body("other"));
    node.request(0, client, ApiKey::OffsetCommit, COMMIT, &wide);
    // These get their responses as soon as they run.
    let heartbeat = b"\0\x04none\0\0\0\x01\0\x01m";
    for _ in 0..31 {
        node.request(0, client, ApiKey::Heartbeat, 0, heartbeat);
    }
    node.disconnect(0, client);
    node.settle();

    let groups = &node.shard(0).coordinators.groups;
    assert_eq!((groups.requests_indexed(), groups.gathers_open()), (0, 0));
}

#[test]
fn few_wide_commits_wait_for_a_slice() {
    let (mut node, wide) = node_and_wide_commit();
    for _ in 0..40 {
        let client = node.connect(0);
        node.request(0, client, ApiKey::OffsetCommit, COMMIT, &wide);
    }
    assert_eq!(node.shard(0).coordinators.groups.requests_waiting(), 8);
}

#[test]
fn a_waiting_wide_commit_does_not_outlive_its_topic() {
    let (mut node, wide) = node_and_wide_commit();
    let client = node.connect(0);
    node.request(0, client, ApiKey::OffsetCommit, COMMIT, &wide);

    let MemoryHost { service, out, .. } = &mut node.cores[0].host;
    let ended = Event::Metadata(MetadataEvent::TopicEnded(&"orders".into()));
    service.split(node.now, out).1.notify(ended);
    node.settle();

    let client = node.connect(0);
    let found = committed(&mut node, client, &["wide"]);
    assert_eq!(found, [("wide".to_owned(), 0, -1)]);
}

#[test]
fn every_member_of_a_large_group_gets_its_join_response() {
    let (mut node, _) = node();
    let members = [(); 100].map(|()| node.connect(0));
    for member in members {
        node.request(0, member, ApiKey::JoinGroup, JOIN, &join_body(&group_on(0)));
    }

    // The first rebalance waits once more, because members have joined.
    for _ in 0..3 {
        node.pass_ms(3000);
        node.settle();
    }
    for member in members {
        let responses = node.answers(0, member, ApiKey::JoinGroup, JOIN);
        let response = JoinGroupResponse::parse(JOIN, &responses[0]).unwrap();
        assert_eq!((response.error_code, response.generation_id), (0, 1));
    }
}

#[test]
fn many_groups_are_deleted_once_and_before_a_later_commit() {
    let ((mut node, client), names) = (node_with_groups(), names());
    let twice = Vec::from_iter(names.iter().chain(&names).map(String::as_str));
    let mut body = Vec::new();
    let request = DeleteGroupsRequest {
        groups_names: Array::from(&twice),
        ..Default::default()
    };
    request.encode(2, &mut body).unwrap();
    node.request(0, client, ApiKey::DeleteGroups, 2, &body);

    let verdict = node.request(0, client, ApiKey::OffsetCommit, 2, &[]);
    assert!(matches!(verdict, FrameVerdict::Defer), "{verdict:?}");
    node.settle();

    let response = node.answers(0, client, ApiKey::DeleteGroups, 2).remove(0);
    let results = DeleteGroupsResponse::parse(2, &response).unwrap().results;
    assert!(results.iter().map(|it| it.group_id).eq(&names));
    assert!(results.iter().all(|it| it.error_code == 0));
    let listing = call(&mut node, ApiKey::ListGroups, 0, &[]);
    assert!(
        ListGroupsResponse::parse(0, &listing)
            .unwrap()
            .groups
            .is_empty()
    );
}
