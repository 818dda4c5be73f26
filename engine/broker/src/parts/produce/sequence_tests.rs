//! What an idempotent producer with several batches in flight gets after a rejection.

use highwater_base::ErrorCode;
use highwater_port::{ConnectionId, MemoryHost};
use highwater_wire::ApiKey;
use highwater_wire::api_versions::ApiVersionsRequest;
use highwater_wire::produce::{PartitionProduceData, ProduceRequest};
use highwater_wire::records::RecordBatchBuilder;

use crate::base::connection::{Connection, Travelling};
use crate::base::log_facts::Leadership;
use crate::testing::TestNode;

const NOT_LEADER: (i16, i64) = (ErrorCode::NotLeaderOrFollower as i16, -1);
const RETRY: (i16, i64) = (ErrorCode::NotEnoughReplicas as i16, -1);
const TIMED_OUT: (i16, i64) = (ErrorCode::RequestTimedOut as i16, -1);
const OUT_OF_ORDER: (i16, i64) = (ErrorCode::OutOfOrderSequenceNumber as i16, -1);

/// One producer, connected to core 0.
struct Test {
    node: TestNode,
    client: ConnectionId,
    partition: i32,
}

impl Test {
    /// Partition 0 is on the connection's core, partition 1 on the other core.
    fn on_each_core() -> impl Iterator<Item = Test> {
        (0..2).map(|partition| {
            let mut node = TestNode::new(2, &[("orders", 2)]);
            let client = node.connect(0);
            Test {
                node,
                client,
                partition,
            }
        })
    }

    /// Pipelines batches of one record, and returns the responses that are ready.
    fn send(&mut self, sequences: &[i32]) -> Vec<(i16, i64)> {
        for &sequence in sequences {
            let mut records = RecordBatchBuilder::new();
            records.set_producer(7, 0, sequence);
            records.append(self.node.now.wall_ms, None, Some(b"value"), &[]);
            self.node
                .produce(0, self.client, self.partition, -1, &records.finish());
        }
        self.node.settle();
        self.node.produced(0, self.client)
    }

    fn set_leadership(&mut self, leadership: Leadership) {
        let (core, log) = self.node.log_of("orders", self.partition);
        self.node.shard(core).core.logs[log].leadership = leadership;
    }

    fn send_while_not_leader(&mut self, sequence: i32) {
        self.set_leadership(Leadership::Follows);
        assert_eq!(self.send(&[sequence]), [NOT_LEADER]);
        self.set_leadership(Leadership::Leads);
    }

    /// Leadership is lost while the batch waits for the disk.
    fn send_and_lose_leadership(&mut self, sequence: i32) -> Vec<(i16, i64)> {
        let (core, log) = self.node.log_of("orders", self.partition);
        self.node.hold_disk(core);
        assert_eq!(self.send(&[sequence]), []);
        let MemoryHost { service, out, .. } = &mut self.node.cores[core].host;
        service
            .produces
            .lose_leadership(&mut service.core, log, out);
        self.node.release_disk(core);
        self.node.produced(0, self.client)
    }
}

/// librdkafka takes the acknowledgement of a batch for that of all earlier ones.
#[test]
fn a_second_batch_does_not_overtake_a_rejected_first_one() {
    for mut test in Test::on_each_core() {
        for _ in 0..2 {
            test.send_while_not_leader(0);
            assert_eq!(test.send(&[1, 2]), [RETRY; 2]);
        }
        test.client = test.node.connect(0);
        assert_eq!(test.send(&[3]), [RETRY], "on another connection");
        assert_eq!(test.send(&[0, 1, 2, 3]), [(0, 0), (0, 1), (0, 2), (0, 3)]);
    }
}

/// The partition has expired the producer, or the topic was deleted and created again.
#[test]
fn a_forgotten_producer_continues_with_its_oldest_batch() {
    for mut test in Test::on_each_core() {
        assert_eq!(test.send(&[40, 41, 42]), [RETRY; 3]);
        test.send_while_not_leader(40);
        assert_eq!(test.send(&[41, 42]), [RETRY; 2]);
        assert_eq!(test.send(&[40, 41, 42]), [(0, 0), (0, 1), (0, 2)]);
    }
}

/// After OUT_OF_ORDER_SEQUENCE_NUMBER librdkafka would resend batch 1 under a new epoch.
#[test]
fn a_gap_after_a_rejection_is_retriable() {
    for mut test in Test::on_each_core() {
        assert_eq!(test.send(&[0]), [(0, 0)]);
        assert_eq!(test.send_and_lose_leadership(1), [TIMED_OUT]);
        for _ in 0..2 {
            test.send_while_not_leader(2);
            assert_eq!(test.send(&[3, 4]), [RETRY; 2]);
        }
        assert_eq!(test.send(&[1, 2, 3, 4]), [(0, 1), (0, 2), (0, 3), (0, 4)]);
    }
}

#[test]
fn a_gap_that_the_producer_never_fills_is_out_of_order() {
    for mut test in Test::on_each_core() {
        assert_eq!(test.send(&[0]), [(0, 0)]);
        assert_eq!(test.send(&[2, 3]), [OUT_OF_ORDER; 2]);
        test.send_while_not_leader(1);
        assert_eq!(test.send(&[2]), [RETRY]);
        assert_eq!(test.send(&[2]), [OUT_OF_ORDER]);
    }
}

#[test]
fn rejections_move_with_their_connection() {
    for mut test in Test::on_each_core() {
        assert_eq!(test.send(&[0]), [(0, 0)]);
        test.send_while_not_leader(1);
        let connections = &mut test.node.shard(0).core.connections;
        let connection = connections.get_mut(test.client).expect("connected");
        let peer = connection.peer;
        let account = connection.account().clone();
        let left = std::mem::replace(connection, Connection::new(peer, &account));
        *connection = Connection::arrived(peer, &account, Travelling::from(left));
        assert_eq!(test.send(&[2]), [RETRY]);
    }
}

#[test]
fn the_java_client_gets_the_error_that_makes_it_follow_the_leader() {
    for mut test in Test::on_each_core() {
        let request = ApiVersionsRequest {
            client_software_name: "apache-kafka-java",
            client_software_version: "4.0.0",
        };
        let mut body = Vec::new();
        request.encode(3, &mut body).expect("encodes");
        test.node
            .request(0, test.client, ApiKey::ApiVersions, 3, &body);
        test.node.settle();
        test.node.answers(0, test.client, ApiKey::ApiVersions, 3);
        assert_eq!(test.send_and_lose_leadership(0), [NOT_LEADER]);
    }
}

/// Java sends new batches to a new leader while five wait at the old one. When the first of those
/// was rejected as out of order, it stored them again under a new epoch.
#[test]
fn a_batch_older_than_the_last_five_is_a_duplicate_once_it_is_stored() {
    let duplicate = (ErrorCode::DuplicateSequenceNumber as i16, -1);
    for mut test in Test::on_each_core() {
        let (core, _) = test.node.log_of("orders", test.partition);
        test.node.hold_disk(core);
        assert_eq!(test.send(&[0, 1, 2, 3, 4, 5, 6]), []);
        test.client = test.node.connect(0);
        assert_eq!(test.send(&[0]), [], "the original is not durable");
        test.node.release_disk(core);
        assert_eq!(
            test.send(&[1, 2, 7]),
            [duplicate, duplicate, (0, 2), (0, 7)]
        );
    }
}

#[test]
fn a_condition_is_checked_after_duplicates_and_sequences() {
    let mismatch = (ErrorCode::OffsetOutOfRange as i16, -1);
    for Test {
        mut node,
        client,
        partition: index,
    } in Test::on_each_core()
    {
        for (sequence, expected_offset, result) in [
            (0, 1, mismatch),
            (0, 0, (0, 0)),
            (0, 0, (0, 0)),
            (2, 2, OUT_OF_ORDER),
            (1, 0, mismatch),
            (1, 1, (0, 1)),
        ] {
            let mut records = RecordBatchBuilder::new();
            records.set_producer(7, 0, sequence);
            records.append(node.now.wall_ms, None, None, &[]);
            let (records, mut body) = (records.finish(), Vec::new());
            let data = [PartitionProduceData {
                index,
                records: Some(&records),
                expected_offset,
            }];
            let request = ProduceRequest {
                acks: -1,
                ..Default::default()
            };
            highwater_wire::produce_request::encode(
                &request,
                [("orders", data.into_iter())].into_iter(),
                9,
                &mut body,
            )
            .unwrap();
            node.request(0, client, ApiKey::Produce, 9, &body);
            node.settle();
            assert_eq!(node.produced(0, client), [result]);
        }
    }
}
