//! Queries of single partitions, answered by a shard on a disk in memory.

use highwater_base::Now;
use highwater_port::Service;
use highwater_store::StoreConfig;

use super::*;
use crate::base::log_facts::Leadership;
use crate::base::preview::Proposal;
use crate::test_shard::TestShard;

/// A small cache, and more records than it holds: look-ups in the first ones read the disk.
fn cold_shard(config: &[(&str, &str)]) -> TestShard {
    let mut shard = TestShard::new(StoreConfig {
        tail_cache_bytes: 64 << 10,
        ..StoreConfig::default()
    });
    shard.create_topic(1, config);
    for at in 0..200 {
        shard.append(0, &[at * 10], 1000);
    }
    shard
}

const NOW: Now = Now {
    monotonic_ns: 0,
    wall_ms: 1_000_000,
};
/// At [`NOW`] it protects the records from the time 1000 on: in [`cold_shard`], from offset 100.
const FLOOR: (&str, &str) = ("retention.floor.ms", "999000");

fn delete_before(offset: i64) -> Query {
    Query::DeleteRecords { offset, now: NOW }
}

fn settled(shard: &mut TestShard, query: &Query) -> String {
    shard.query(0, query) + &shard.settle()
}

fn by_time(timestamp: i64) -> Query {
    Query::ListOffset {
        isolation: Default::default(),
        timestamp,
        leader_epoch: -1,
    }
}

#[test]
fn a_topic_deleted_during_a_timestamp_look_up_is_answered_as_unknown() {
    let mut shard = cold_shard(&[]);
    let sent = shard.query(0, &by_time(15));
    assert!(!sent.contains("QueryDone"), "it reads the disk: {sent}");
    shard.delete_topic();
    let sent = shard.settle();
    assert!(sent.contains("UnknownTopicOrPartition"), "{sent}");
    assert_eq!(shard.shard.core.reads.len(), 0);
}

#[test]
fn more_look_ups_than_places_wait_for_their_turn() {
    let mut shard = cold_shard(&[]);
    let queries = Vec::from_iter((0..200).map(|at| (0, by_time(at * 5))));
    let mut sent = shard.query_all(&queries);
    assert!(shard.shard.core.lookup_line.count() > 0);

    while let Some(at_ns) = shard.shard.core.lookup_line.deadline_ns() {
        sent += &shard.settle();
        shard.now.monotonic_ns = at_ns;
        sent += &shard.step(|shard, now, out| shard.on_timer(now, out));
    }
    sent += &shard.settle();
    for at in 0..200 {
        let reply = format!("({at}, Offset {{ offset: {},", (at + 1) / 2);
        assert!(sent.contains(&reply), "{reply} is not in {sent}");
    }
}

#[test]
fn a_look_up_in_line_ends_with_its_topic() {
    let mut shard = cold_shard(&[]);
    shard.query_all(&vec![(0, by_time(15)); 100]);
    shard.delete_topic();
    let sent = shard.settle();
    assert_eq!(sent.matches("Error(").count(), 100, "{sent}");
}

#[test]
fn a_new_leader_tells_where_its_log_begins_and_no_end_until_that_is_confirmed() {
    let mut shard = TestShard::new(StoreConfig::default());
    shard.create_topic(1, &[]);
    shard.append(0, &[10], 1000);
    let log = shard.log(0);
    shard.shard.core.logs[log].leadership = Leadership::Unconfirmed {
        begins_at: Offset(2),
    };
    for timestamp in [EARLIEST, EARLIEST_LOCAL] {
        let sent = shard.query(0, &by_time(timestamp));
        assert!(sent.contains("offset: 0"), "{sent}");
    }
    for timestamp in [LATEST, MAX_TIMESTAMP, 5] {
        let sent = shard.query(0, &by_time(timestamp));
        assert!(sent.contains("OffsetNotAvailable"), "{sent}");
    }
}

fn found(shard: &mut TestShard, timestamp: i64) -> String {
    let mut sent = shard.query(0, &by_time(timestamp));
    sent.push_str(&shard.settle());
    let from = sent.find("Offset {").expect("an offset");
    let to = sent[from..].find(", leader_epoch").expect("all of it");
    sent[from + 9..from + to].to_owned()
}

#[test]
fn a_time_before_the_log_start_leads_to_the_first_record_left() {
    let mut shard = cold_shard(&[]);
    assert_eq!(found(&mut shard, 15), "offset: 2, timestamp: 20");
    shard.query(0, &delete_before(57));
    assert!(shard.settle().contains("LogStart"));
    assert_eq!(found(&mut shard, 15), "offset: 57, timestamp: 570");
    assert_eq!(found(&mut shard, 571), "offset: 58, timestamp: 580");
    assert_eq!(found(&mut shard, 2000), "offset: -1, timestamp: -1");
}

/// The index knows the time only of records that are gone: the rest is searched.
#[test]
fn the_search_goes_on_when_the_record_the_index_knows_of_is_gone() {
    let mut shard = TestShard::new(StoreConfig {
        tail_cache_bytes: 512 << 10,
        ..StoreConfig::default()
    });
    shard.create_topic(1, &[("segment.bytes", "262144")]);
    shard.append(0, &[90_000], 1000);
    for at in 1..2000 {
        let timestamp = if at == 1500 { 70_000 } else { at };
        shard.append(0, &[timestamp], 1000);
    }
    let largest = |shard: &mut TestShard| found(shard, MAX_TIMESTAMP);
    assert_eq!(found(&mut shard, 60_000), "offset: 0, timestamp: 90000");
    assert_eq!(largest(&mut shard), "offset: 0, timestamp: 90000");
    shard.query(0, &delete_before(1));
    assert!(shard.settle().contains("LogStart"));
    assert_eq!(found(&mut shard, 60_000), "offset: 1500, timestamp: 70000");
    assert_eq!(largest(&mut shard), "offset: 1500, timestamp: 70000");
    assert_eq!(found(&mut shard, 1999), "offset: 1500, timestamp: 70000");
    shard.query(0, &delete_before(1501));
    assert!(shard.settle().contains("LogStart"));
    assert_eq!(found(&mut shard, 1999), "offset: 1999, timestamp: 1999");
    assert_eq!(largest(&mut shard), "offset: 1999, timestamp: 1999");
}

/// The index already knows of records that are not durable yet.
#[test]
fn the_largest_time_is_that_of_a_durable_record() {
    let mut shard = cold_shard(&[]);
    let log = shard.log(0);
    let batch = crate::test_shard::batch(&[9000], 10);
    let header = highwater_base::BatchHeader::parse(&batch).expect("valid");
    let now = shard.now;
    let appended = shard
        .shard
        .core
        .store
        .append(log, now, &header, &batch, None);
    appended.expect("room");
    let mut sent = shard.query(0, &by_time(MAX_TIMESTAMP));
    while !sent.contains("QueryDone") {
        let is_read = |it: &highwater_base::disk::DiskRequest| {
            matches!(
                it.operation,
                highwater_base::disk::DiskOperation::Read { .. }
            )
        };
        let at = shard.pending.iter().position(is_read).expect("it reads");
        let read = shard.pending.remove(at).expect("it is there");
        shard.pending.push_front(read);
        sent = shard.execute(None);
    }
    assert!(sent.contains("offset: 199, timestamp: 1990"), "{sent}");
}

/// A mailbox is bounded, and so is what one request may make of it.
#[test]
fn the_answers_of_a_turn_are_one_message() {
    let mut shard = TestShard::new(StoreConfig::default());
    shard.create_topic(2, &[]);
    for _ in 0..10 {
        shard.append(0, &[1], 10);
    }
    let delete = |offset| (0, delete_before(offset));
    let queries: Vec<_> = (0..5000).map(|at| delete(at % 9)).collect();
    let mut sent = shard.query_all(&queries);
    sent.push_str(&shard.settle());
    let messages = sent.matches("QueryDone").count();
    assert!(messages <= 2, "{messages} messages");
    assert_eq!(sent.matches("LogStart").count(), 5000);
}

#[test]
fn records_are_deleted_up_to_the_floor_and_no_further() {
    let mut shard = cold_shard(&[FLOOR]);
    for offset in [101, -1] {
        let sent = settled(&mut shard, &delete_before(offset));
        assert!(
            sent.contains("offset 100 of partition 0 is younger"),
            "{sent}"
        );
        assert_eq!(shard.shard.core.log_start(shard.log(0)), Offset(0));
    }
    settled(&mut shard, &delete_before(100));
    assert_eq!(shard.shard.core.log_start(shard.log(0)), Offset(100));
}

#[test]
fn the_floor_protects_records_out_of_order_and_without_timestamps() {
    for timestamps in [[5, 2000, 5], [-1; 3]] {
        let mut shard = TestShard::new(StoreConfig::default());
        shard.create_topic(1, &[FLOOR]);
        shard.append(0, &timestamps, 10);
        let sent = settled(&mut shard, &delete_before(3));
        assert!(sent.contains("Protected"), "{timestamps:?}: {sent}");
    }
}

#[test]
fn the_floor_protects_records_whose_age_cannot_be_read() {
    let mut shard = cold_shard(&[FLOOR]);
    shard.query(0, &delete_before(101));
    let sent = shard.execute(Some(DiskError::NotFound)) + &shard.settle();
    assert!(sent.contains("QueryDone"), "{sent}");
    assert_eq!(shard.shard.core.log_start(shard.log(0)), Offset(0));
}

#[test]
fn a_preview_counts_expired_records_that_share_a_segment_with_young_ones() {
    let mut shard = cold_shard(&[]);
    let old = shard.shard.core.image.defaults().clone();
    let mut new = old.clone();
    // A minute after NOW, this has expired the records before the time 500.
    new.set("retention.ms", "1059500").expect("valid");
    let proposal = Box::new(Proposal::Settings(
        old.tightening(&new).expect("it is shorter"),
    ));

    let sent = settled(&mut shard, &Query::Preview { proposal, now: NOW });
    assert!(
        sent.contains(&format!("new_start: {:?}", Offset(50))),
        "{sent}"
    );
    assert_eq!(shard.shard.core.log_start(shard.log(0)), Offset(0));
}
