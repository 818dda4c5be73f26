//! Changes and their outcomes cross the wire under their Rust names. Release 1dc8713 reads and writes this
//! JSON, so renaming a variant or a field must fail here.

use serde_json::Value;

use super::*;

const CHANGES: &str = r#"[
    {"CreateTopics": {"validate_only": false, "topics": [{"name": "t", "partitions": 1,
        "replication_factor": -1, "assignments": [[0, [1, 2]]], "configs": [["k", "v"], ["l", null]]}]}},
    {"DeleteTopics": {"topics": [{"Name": "t"}, {"Id": TOPIC_ID}, "Unclear"]}},
    {"CreatePartitions": {"topics": [["t", 2, [[1]]], ["u", 2, null]], "validate_only": true}},
    {"Configure": {"validate_only": false, "changes": [
        {"target": {"Topic": "t"}, "replace": true,
            "operations": [["k", "Set", "v"], ["k", "Delete", null]]},
        {"target": {"Broker": ""}, "replace": false,
            "operations": [["k", "Append", "v"], ["k", "Subtract", "v"], ["k", {"Unknown": 9}, null]]}]}},
    "ProducerIds",
    "CreateOffsetsTopic",
    "CreateTransactionTopic",
    {"DeleteRecords": {"partitions": [{"topic_id": TOPIC_ID, "partition": 0, "before": 5}]}},
    {"ElectPreferredLeaders": {"partitions": [["t", 0]]}},
    {"ElectUncleanLeaders": {"partitions": [["t", 0]]}},
    {"Finalize": {"version": 3, "validate_only": false}},
    "DescribeQuorum",
    {"Unregister": {"broker": 2}},
    {"Reassign": {"keeps_replication_factor": true,
        "partitions": [{"topic": "t", "partition": 0, "brokers": [1]}]}}
]"#;

const REPLIES: &str = r#"["NotHere", {"Done": {"upto": 7, "outcome": [
    {"Ok": {"Created": {"topic_id": TOPIC_ID, "partitions": 1, "replication_factor": 3,
        "overrides": [["k", "v"]]}}},
    {"Ok": {"Deleted": {"topic_id": TOPIC_ID, "name": "t"}}},
    {"Ok": "Done"},
    {"Ok": {"HandedOver": {"topic": "t", "partition": 0}}},
    {"Ok": {"ProducerIds": {"first": 1, "count": 1000}}},
    {"Ok": {"Quorum": {"leader": 1, "epoch": 2, "high_watermark": 3, "log_end": 4, "at_ms": 5,
        "members": [{"node": 1, "disk": TOPIC_ID, "votes": true, "log_end": 4, "address": ["h", 9093]}],
        "elections_in_doubt": [{"topic": "t", "partition": 0, "epoch": 1, "at_ms": 5, "absent": [2]}]}}},
    {"Err": {"code": 3, "message": "m"}}
]}}]"#;

/// Returns how many calls the list has.
fn round_trip(channel: Channel, text: &str) -> usize {
    let text = text.replace("TOPIC_ID", &format!("{:?}", [7; 16]));
    let list: Vec<Value> = serde_json::from_str(&text).expect("it is JSON");
    for value in &list {
        let call = NodeCall::decode(channel, &json(value)).expect("the names are known");
        let (used, bytes) = call.encode();
        let again: Value = serde_json::from_slice(&bytes).expect("it is JSON");
        assert_eq!((used, &again), (channel, value));
    }
    list.len()
}

#[test]
fn console_messages_keep_their_prefix() {
    let (channel, bytes) = NodeCall::Console(vec![1]).encode();
    assert_eq!((channel, &bytes[..]), (Channel::Data, &[0xff, 0xff, 1][..]));
    assert!(matches!(NodeCall::decode(channel, &bytes), Ok(NodeCall::Console(it)) if it == [1]));
}

#[test]
fn an_invalid_change_is_not_quoted() {
    let error =
        NodeCall::decode(Channel::Request(1), br#"{"secret": 1}"#).expect_err("it is invalid");
    assert_eq!(error, "invalid change at column 9");
}

#[test]
fn changes_keep_their_names_on_the_wire() {
    assert_eq!(round_trip(Channel::Request(9), CHANGES), 14);
}

#[test]
fn outcomes_keep_their_names_on_the_wire() {
    assert_eq!(round_trip(Channel::Reply(9), REPLIES), 2);
}
