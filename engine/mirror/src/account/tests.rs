use highwater_meta::mirror::account::History;
use highwater_meta::mirror::{Checkpoint, Definition, Link, MirroredTopic, Progress};

use super::*;

const NOW_MS: i64 = 100_000;

fn caught_up() -> Progress {
    Progress {
        at_ms: NOW_MS,
        end: Some(10),
        source_end: Some(10),
        source_high: Some(10),
        history: History::Same,
        ..Progress::default()
    }
}

fn report(node: i32, at_ms: i64, entries: Vec<Entry>) -> Report {
    Report {
        mirror: "m".into(),
        node,
        at_ms,
        topics_ms: Some(at_ms),
        groups_ms: Some(at_ms),
        entries,
    }
}

fn account(partitions: Vec<Progress>, reports: Vec<Report>) -> Account {
    let link = Link {
        topic: "orders".into(),
        mirror: "m".into(),
        ..Link::default()
    };
    let partitions = partitions
        .into_iter()
        .map(|it| (Checkpoint::default(), it))
        .collect();
    let all = Description {
        mirrors: vec![Definition {
            name: "m".into(),
            ..Definition::default()
        }],
        topics: vec![MirroredTopic { link, partitions }],
        reports,
        ..Description::default()
    };
    Account::reported(&all, "m", NOW_MS)
}

fn labels(account: &Account) -> Vec<&'static str> {
    account
        .lines()
        .into_iter()
        .map(|(label, _)| label)
        .collect()
}

#[test]
fn only_a_copy_that_is_measured_in_every_part_has_an_empty_account() {
    let compared = || vec![report(1, NOW_MS, Vec::new())];
    assert!(account(vec![caught_up()], compared()).is_empty());

    let uncompared = Progress {
        history: History::Unknown,
        ..caught_up()
    };
    for unknown in [Progress::default(), uncompared] {
        assert_eq!(labels(&account(vec![unknown], compared())), ["unknown"]);
    }
    assert_eq!(
        labels(&account(vec![caught_up()], Vec::new())),
        ["unknown"; 2]
    );
}

#[test]
fn records_behind_an_open_transaction_count() {
    let stuck = Progress {
        source_high: Some(5010),
        ..caught_up()
    };
    assert_eq!(
        account(
            vec![caught_up(), stuck],
            vec![report(1, NOW_MS, Vec::new())]
        )
        .sentences(),
        [
            "topic orders: the copy lacks the last 5000 offsets, 5000 of them in or behind an open \
             transaction"
        ]
    );
}

#[test]
fn the_faults_of_a_node_that_is_down_end() {
    let fault = || vec![Entry::new(Subject::Topics, Weight::Fault, "x")];
    let with_age = |ms: i64| {
        account(
            Vec::new(),
            vec![
                report(1, NOW_MS, Vec::new()),
                report(2, NOW_MS - ms, fault()),
            ],
        )
    };
    assert!(with_age(1000).has_faults() && !with_age(REPORT_AGE_MS_MAX + 1).has_faults());
}

#[test]
fn a_promotion_waits_for_what_may_concern_its_topics_and_is_not_accepted() {
    let entry = |subject, weight| Entry::new(subject, weight, "x");
    let all = Account::from_iter([
        entry(Subject::Topics, Weight::Fault).of_topic("other"),
        entry(Subject::Groups, Weight::Fault),
        entry(Subject::History, Weight::Pending).of_topic("orders"),
        entry(Subject::Rights, Weight::Note),
    ]);
    let subjects = |accepted: &[Subject]| {
        let obstacles = all.clone().about(&["orders".into()]).obstacles(accepted);
        Vec::from_iter(obstacles.entries().iter().map(|it| it.subject))
    };
    assert_eq!(subjects(&[]), [Subject::Groups, Subject::History]);
    assert_eq!(subjects(&[Subject::Groups]), [Subject::History]);
}

#[test]
fn entries_with_the_same_text_share_a_line() {
    let entry = |at: i32| {
        Entry::new(Subject::Groups, Weight::Note, "x")
            .of_group("g")
            .of_topic(&at.to_string())
    };
    assert_eq!(
        Account::from_iter((0..7).map(entry)).sentences(),
        ["group g in topics 0, 1, 2, 3, 4 and 2 more: x"]
    );
}
