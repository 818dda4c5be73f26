//! What a node in memory tells the operations thread.

use highwater_groups::{OFFSETS_TOPIC, offsets_partition};
use highwater_ops::figures::slow::SlowRequest;
use highwater_ops::figures::{
    CoreFigures, GroupDetail, GroupPlace, GroupsPage, NextRecord, OFFSETS_LISTED_MAX,
};
use highwater_ops::{Answer, OpenQuestion, Question};
use highwater_port::{CoreGauges, Outbox, Service};
use highwater_wire::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use highwater_wire::records::RecordBatchBuilder;
use highwater_wire::{ApiKey, Array};

use crate::base::jobs::Job;
use crate::base::message::Message;
use crate::parts::coordinators::groups;
use crate::parts::host::Input;
use crate::test_shard::batch;
use crate::testing::{PRODUCE_TIMEOUT_MS, TestNode};

const OFFSETS_PARTITIONS: u32 = 4;
const COMMIT: i16 = 8;

fn node() -> TestNode {
    TestNode::new(2, &[("orders", 2), (OFFSETS_TOPIC, OFFSETS_PARTITIONS)])
}

fn ask(node: &mut TestNode, core: usize, question: Question) -> Answer {
    let (asked, mut answer) = OpenQuestion::new(question);
    let now = node.now;
    let shard = node.shard(core);
    let mut out = Outbox::default();
    shard.on_outside(
        now,
        &CoreGauges::default(),
        Message::Ops(Box::new(asked)),
        &mut out,
    );
    while shard.core.jobs.is_queued(Job::Questions) {
        shard.on_message(now, shard.core.id, Message::Slice, &mut out);
    }
    answer.try_recv().expect("it needs only turns of its core")
}

fn figures(node: &mut TestNode, core: usize) -> CoreFigures {
    match ask(node, core, Question::Core) {
        Answer::Core(figures) => *figures,
        other => panic!("not a core's figures: {other:?}"),
    }
}

fn page(node: &mut TestNode, after: Option<GroupPlace>, detail: GroupDetail) -> GroupsPage {
    let question = Question::Groups {
        after,
        groups_max: 2,
        offsets_max: 100,
        detail,
    };
    match ask(node, 0, question) {
        Answer::Groups(page) => page,
        other => panic!("not groups: {other:?}"),
    }
}

/// Groups whose coordinator is the first core.
fn groups_of_the_first_core(count: usize) -> Vec<String> {
    let names = (0..).map(|at| format!("group-{at}"));
    let here = |name: &String| offsets_partition(name, OFFSETS_PARTITIONS).is_multiple_of(2);
    names.filter(here).take(count).collect()
}

fn commit(node: &mut TestNode, group: &str, offset: i64) {
    let partitions = [OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: offset,
        ..Default::default()
    }];
    let topics = [OffsetCommitRequestTopic {
        name: "orders",
        partitions: Array::from(&partitions),
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: group,
        topics: Array::from(&topics),
        ..Default::default()
    };
    let mut body = Vec::new();
    request.encode(COMMIT, &mut body).expect("encodes");
    let client = node.connect(0);
    node.request(0, client, ApiKey::OffsetCommit, COMMIT, &body);
    node.settle();
}

#[test]
fn groups_are_told_in_pages_that_neither_repeat_nor_skip_one() {
    let mut node = node();
    let mut names = groups_of_the_first_core(5);
    for (at, name) in names.iter().enumerate() {
        commit(&mut node, name, at as i64);
    }
    for detail in [GroupDetail::Offsets, GroupDetail::Counts] {
        let (mut told, mut counted, mut after) = (Vec::new(), 0, None);
        loop {
            let page = page(&mut node, after, detail);
            told.extend(page.groups.into_iter().map(|group| group.group));
            counted += page.states.get("Empty").copied().unwrap_or(0);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(counted, 5, "{detail:?}");
        told.sort_unstable();
        names.sort_unstable();
        match detail {
            GroupDetail::Counts => assert!(told.is_empty()),
            _ => assert_eq!(told, names),
        }
    }
    let figures = figures(&mut node, 0);
    assert_eq!(figures.groups.commits, 5);
    assert!(figures.groups.log_bytes > 0);
    let groups = figures.bounds.iter().find(|bound| bound.name == "groups");
    assert_eq!(groups.and_then(|bound| bound.used), Some(5));
}

#[test]
fn one_group_is_told_by_the_core_that_coordinates_it_with_its_offsets() {
    let mut node = node();
    let name = groups_of_the_first_core(1).remove(0);
    commit(&mut node, &name, 17);
    for core in 0..2 {
        let question = Question::Group {
            group: name.clone(),
        };
        let Answer::Group(group) = ask(&mut node, core, question) else {
            panic!("not a group");
        };
        assert_eq!(group.is_some(), core == 0);
        if let Some(group) = group {
            assert_eq!((group.committed_count, group.committed[0].offset), (1, 17));
        }
    }
}

#[test]
fn a_wide_group_lists_each_offset_once_up_to_the_limit() {
    let topics = [("a", 1024), ("b", 1500), ("c", 8000), (OFFSETS_TOPIC, 1)];
    let mut node = TestNode::new(1, &topics);
    let client = node.connect(0);
    let mut expected = Vec::new();

    for (topic, partitions) in &topics[..3] {
        let offsets = Vec::from_iter((0..*partitions as i32).map(|it| (it, i64::from(it))));
        for some in offsets.chunks(1000) {
            groups::tests::commit(&mut node, client, "wide", topic, some);
        }
        expected.extend((0..*partitions).map(|it| (*topic, it, i64::from(it))));

        let group = "wide".to_owned();
        let Answer::Group(Some(one)) = ask(&mut node, 0, Question::Group { group }) else {
            panic!("not a group");
        };
        let listed = one.committed.iter();
        let listed = Vec::from_iter(listed.map(|it| (&*it.topic, it.partition, it.offset)));
        assert_eq!(listed, expected[..expected.len().min(OFFSETS_LISTED_MAX)]);
        assert_eq!(one.committed_count, expected.len() as u64);
        assert_eq!(page(&mut node, None, GroupDetail::Offsets).groups, [one]);
    }
}

#[test]
fn a_wide_group_that_leaves_between_two_slices_is_not_listed_in_part() {
    let mut node = TestNode::new(1, &[("orders", 1500), (OFFSETS_TOPIC, 1)]);
    let client = node.connect(0);
    let offsets = Vec::from_iter((0..1500).map(|it| (it, 0)));
    groups::tests::commit(&mut node, client, "wide", "orders", &offsets);

    let group = "wide".to_owned();
    let (asked, mut answer) = OpenQuestion::new(Question::Group { group });
    let (now, mut out) = (node.now, Outbox::default());
    let shard = node.shard(0);
    shard.answer_ops(now, &CoreGauges::default(), asked);
    shard.step_questions(now, &mut out);
    shard.coordinators.groups.step(now, Input::Resign(0));
    shard.step_questions(now, &mut out);

    assert!(matches!(answer.try_recv(), Ok(Answer::Group(None))));
}

#[test]
fn marks_come_from_the_core_that_owns_the_partition() {
    let mut node = node();
    let mut builder = RecordBatchBuilder::new();
    builder.append(1, None, Some(b"value"), &[]);
    node.append("orders", 1, &builder.finish());
    node.settle();
    let wanted = vec![
        ("orders".to_owned(), 0),
        ("orders".to_owned(), 1),
        ("missing".to_owned(), 0),
    ];
    let partitions = std::sync::Arc::new(wanted);
    let mut marks = |core| {
        let partitions = std::sync::Arc::clone(&partitions);
        match ask(&mut node, core, Question::Marks { partitions }) {
            Answer::Marks(marks) => marks,
            other => panic!("not marks: {other:?}"),
        }
    };
    assert_eq!(marks(0), [Some(0), None, None]);
    assert_eq!(marks(1), [None, Some(1), None]);
}

#[test]
fn the_timestamp_of_an_offset_is_that_of_its_record_and_not_of_its_batch() {
    let mut node = node();
    for timestamps in [[30, 10, 20], [5, 50, 40]] {
        let mut builder = RecordBatchBuilder::new();
        for timestamp in timestamps {
            builder.append(timestamp, None, Some(b"value"), &[]);
        }
        node.append("orders", 1, &builder.finish());
    }
    node.settle();
    let records = (0..7).map(|offset| ("orders".to_owned(), 1, offset));
    let records = std::sync::Arc::new(records.collect::<Vec<_>>());
    let mut timestamps = |core| {
        let records = std::sync::Arc::clone(&records);
        match ask(&mut node, core, Question::Timestamps { records }) {
            Answer::Timestamps { timestamps, .. } => timestamps,
            other => panic!("not timestamps: {other:?}"),
        }
    };
    assert_eq!(timestamps(0), [NextRecord::Unknown; 7]);
    let known = [30, 10, 20, 5, 50, 40].map(NextRecord::At);
    assert_eq!(timestamps(1), [&known[..], &[NextRecord::Absent]].concat());
}

#[test]
fn the_slices_of_a_wide_topic_add_up_to_one_entry() {
    let mut node = TestNode::new(2, &[("a", 2), ("b", 1200), ("c", 2)]);
    let question = Question::Topics {
        from: String::new(),
        topics_max: 10,
        partitions_max: 1000,
    };
    let Answer::Topics { topics, next } = ask(&mut node, 0, question) else {
        panic!("not topics");
    };

    let found = Vec::from_iter(topics.iter().map(|it| (&*it.name, it.partitions)));
    assert_eq!(found, [("a", 1), ("b", 600)]);
    assert_eq!(next.as_deref(), Some("c"));
}

#[test]
fn a_page_of_partitions_looks_only_at_its_own_indexes() {
    let mut node = TestNode::new(2, &[("orders", 7)]);
    let mut page = |from| {
        let question = Question::Partitions {
            topic: "orders".to_owned(),
            from,
            partitions_max: 3,
        };
        let Answer::Partitions { partitions, next } = ask(&mut node, 0, question) else {
            panic!("not partitions");
        };
        (
            Vec::from_iter(partitions.iter().map(|it| it.partition)),
            next,
        )
    };
    assert_eq!(page(0), (vec![0, 2], Some(3)));
    assert_eq!(page(3), (vec![4], Some(6)));
    assert_eq!(page(6), (vec![6], None));
    assert_eq!(page(9), (vec![], None));
}

/// Those of the first core, the slowest first.
fn slow_requests(node: &mut TestNode) -> Vec<SlowRequest> {
    let Answer::SlowRequests(mut requests) = ask(node, 0, Question::SlowRequests) else {
        panic!("not slow requests");
    };
    requests.sort_by_key(|it| std::cmp::Reverse(it.total_ns));
    requests
}

/// A client of the first core produces twice to a partition of `owner`, whose disk and timers are slow.
fn assert_slow_request_is_explained(owner: usize) {
    let mut node = node();
    let (client, records) = (node.connect(0), batch(&[1], 100));
    node.hold_disk(owner);
    for _ in 0..2 {
        node.produce(0, client, owner as i32, -1, &records);
        node.settle();
        node.pass_ms(10);
    }
    let now = node.now;
    node.shard(owner).on_timer(now, &mut Outbox::default());
    node.now.monotonic_ns += 5_000_000;
    node.settle();
    node.release_disk(owner);

    let second = slow_requests(&mut node).remove(1);
    assert_eq!((&*second.topic, second.partition), ("orders", owner as i32));
    assert_eq!(second.stages.map(|it| it.disk_ns), Some(15_000_000));
    assert_eq!(second.bytes, records.len() as u64);
    assert!(second.write_bytes_ahead > 0, "the first one was pending");
    let turn = second.longest_turn.expect("the timers took long");
    assert_eq!(
        (turn.core, turn.took_ns, &*turn.work),
        (owner as u16, 5_000_000, "timers")
    );
}

#[test]
fn a_slow_request_has_its_stages_and_what_ran_ahead() {
    assert_slow_request_is_explained(0);
}

#[test]
fn a_request_that_timed_out_has_its_error_and_no_stages() {
    let mut node = node();
    let client = node.connect(0);
    node.hold_disk(0);
    node.produce(0, client, 0, -1, &batch(&[1], 100));
    node.settle();
    node.pass_ms(PRODUCE_TIMEOUT_MS as u64);

    let request = slow_requests(&mut node).remove(0);
    assert_eq!(request.error.as_deref(), Some("REQUEST_TIMED_OUT"));
    assert_eq!(request.stages, None);
}

#[test]
fn a_forwarded_request_has_what_ran_ahead_on_the_other_core() {
    assert_slow_request_is_explained(1);
}
