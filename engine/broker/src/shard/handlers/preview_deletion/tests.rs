//! A preview of more partitions than fit one slice.

use highwater_wire::ApiKey;
use highwater_wire::preview_deletion::ProposedSetting;

use super::*;
use crate::testing::TestNode;

const TOPICS: [(&str, u32); 3] = [("a", 3), ("wide", 700), ("z", 2)];

fn all_partitions() -> impl Iterator<Item = (&'static str, i32)> {
    TOPICS
        .into_iter()
        .flat_map(|(name, count)| (0..count as i32).map(move |it| (name, it)))
}

#[track_caller]
fn assert_rows_of_new_default(listed: Option<&[ProposedPartition<'_>]>, expected: &[(&str, i32)]) {
    let settings = [ProposedSetting {
        key: "log.retention.ms",
        value: Some("1000"),
    }];
    let request = PreviewDeletionRequest {
        action: BROKER_SETTINGS,
        name: "",
        settings: (&settings).into(),
        partitions: listed.map(Into::into),
    };
    let mut node = TestNode::new(2, &TOPICS);
    let (client, mut body) = (node.connect(0), Vec::new());
    request.encode(0, &mut body).unwrap();
    node.request(0, client, ApiKey::PreviewDeletion, 0, &body);
    node.settle();

    let bytes = node
        .answers(0, client, ApiKey::PreviewDeletion, 0)
        .remove(0);
    let rows = PreviewDeletionResponse::parse(0, &bytes)
        .unwrap()
        .partitions;
    assert!(rows.iter().all(|row| row.error_code == 0));
    assert_eq!(
        Vec::from_iter(rows.iter().map(|row| (row.topic, row.partition_index))),
        expected
    );
}

#[test]
fn a_new_default_has_one_row_for_each_partition() {
    assert_rows_of_new_default(None, &Vec::from_iter(all_partitions()));
}

#[test]
fn listed_partitions_are_sorted_and_counted_once() {
    let some = Vec::from_iter(all_partitions().skip(4).step_by(2));
    let twice = some.iter().rev().chain(&some);
    let listed = Vec::from_iter(twice.map(|&(topic, partition_index)| ProposedPartition {
        topic,
        partition_index,
        before: -1,
    }));
    assert_rows_of_new_default(Some(&listed), &some);
    assert_rows_of_new_default(Some(&[]), &[]);
}
