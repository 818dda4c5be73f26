//! Batches that take long to unpack: a produced one whose records are checked, or one in which a
//! look-up by time searches. What is not through at once waits in line and is unpacked a part at a
//! time, so that no client holds the core for longer than others. Batches for the same partition stay
//! behind it, in their order; the bytes that wait count as unacknowledged, which bounds them. A batch
//! that finds the tail cache full waits in the same line, and no produce request is read meanwhile.

use highwater_base::Now;
use highwater_port::Outbox;

use crate::base::message::Message;
use crate::base::unpacking::Waiting;
use crate::shard::Shard;

impl Shard {
    /// Spends the rest of the turn's allowance on what waits in line.
    pub(crate) fn unpack_on(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.input(now);
        let core = &mut self.core;
        while !core.unpacking.lacks_memory()
            && let Some((first, left)) = core.unpacking.pop()
        {
            let rest = match first {
                Waiting::Produce(batch) => {
                    self.produces
                        .unpack_on(core, &mut self.policies, now, batch, left, out)
                }
                Waiting::Search(batch) => self.queries.search_on(core, batch, left, out),
            };
            if let Some(rest) = rest {
                return core.unpacking.push_front(rest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::ErrorCode;
    use highwater_port::ConnectionId;
    use highwater_wire::compression::Codec;
    use highwater_wire::list_offsets::{
        ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
    };
    use highwater_wire::records::RecordBatchBuilder;
    use highwater_wire::{ApiKey, Array};

    use crate::base::unpacking::TURN_WORK;
    use crate::testing::TestNode;

    const LIST_OFFSETS: i16 = 5;
    const LARGE_BYTES: usize = 24 * TURN_WORK;

    /// Three records a second apart, the middle one of so many zeros.
    fn batch(first_ms: i64, bytes: usize, codec: Codec) -> Vec<u8> {
        let mut builder = RecordBatchBuilder::new();
        for (at, value) in [b"a".to_vec(), vec![0; bytes], b"c".to_vec()]
            .iter()
            .enumerate()
        {
            builder.append(first_ms + at as i64 * 1000, None, Some(value), &[]);
        }
        builder.finish_compressed(codec).expect("packs")
    }

    fn produce(
        node: &mut TestNode,
        core: usize,
        client: ConnectionId,
        partition: i32,
        batch: &[u8],
    ) {
        node.produce(core, client, partition, -1, batch);
        (0..3).for_each(|_| take_turns(node));
    }

    /// No time passes.
    fn take_turns(node: &mut TestNode) {
        for core in 0..node.cores.len() {
            node.turn(core);
        }
    }

    /// The offset that a time leads to, and how many further turns that took.
    fn look_up(node: &mut TestNode, client: ConnectionId, timestamp: i64) -> (i64, usize) {
        let partitions = [ListOffsetsPartition {
            partition_index: 0,
            current_leader_epoch: -1,
            timestamp,
        }];
        let topics = [ListOffsetsTopic {
            name: "orders",
            partitions: Array::from(&partitions),
        }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: Array::from(&topics),
            ..Default::default()
        };
        let mut body = Vec::new();
        request.encode(LIST_OFFSETS, &mut body).expect("encodes");
        node.request(0, client, ApiKey::ListOffsets, LIST_OFFSETS, &body);
        take_turns(node);
        for calls in 0..100 {
            let answers = node.answers(0, client, ApiKey::ListOffsets, LIST_OFFSETS);
            if let Some(body) = answers.first() {
                let response = ListOffsetsResponse::parse(LIST_OFFSETS, body).expect("decodes");
                let topic = response.topics.iter().next().expect("one topic");
                let row = topic.partitions.iter().next().expect("one partition");
                assert_eq!(row.error_code, 0);
                return (row.offset, calls);
            }
            take_turns(node);
        }
        panic!("the look-up never ends");
    }

    #[test]
    fn a_batch_that_takes_long_to_unpack_keeps_its_place_and_only_its_partition_waits() {
        for partition in [0, 1] {
            let mut node = TestNode::new(2, &[("orders", 4)]);
            let client = node.connect(0);
            let now = node.now.wall_ms;
            let (large, small) = (
                batch(now, LARGE_BYTES, Codec::Zstd),
                batch(now, 1, Codec::None),
            );
            produce(&mut node, 0, client, partition, &large);
            produce(&mut node, 0, client, partition, &small);
            assert!(node.produced(0, client).is_empty());
            let other = node.connect(0);
            produce(&mut node, 0, other, partition + 2, &small);
            (0..3).for_each(|_| take_turns(&mut node));
            assert_eq!(node.produced(0, other), [(0, 0)]);
            let (core, log) = node.log_of("orders", partition);
            let mut calls = 0;
            while node.shard(core).core.store.committed_end(log).0 < 6 {
                take_turns(&mut node);
                calls += 1;
                assert!(calls < 100, "it never ends");
            }
            node.settle();
            assert!(calls >= 3, "it was unpacked in {calls} parts");
            assert_eq!(node.produced(0, client), [(0, 0), (0, 3)]);
            for core in 0..2 {
                assert_eq!(node.shard(core).produces.backlog().bytes(), 0);
                assert!(!node.shard(core).core.unpacking.is_waiting());
            }
        }
    }

    #[test]
    fn each_turn_decompresses_its_allowance_and_no_byte_twice() {
        const BATCHES: usize = 8;
        for (codec, cost) in [(Codec::Lz4, 1), (Codec::Zstd, 1), (Codec::Gzip, 4)] {
            let mut node = TestNode::new(1, &[("orders", 1)]);
            let client = node.connect(0);
            let large = batch(node.now.wall_ms, 2 * TURN_WORK, codec);
            for _ in 0..BATCHES {
                node.produce(0, client, 0, -1, &large);
            }
            let mut turns = 0;
            while node.shard(0).core.unpacking.is_waiting() {
                node.turn(0);
                turns += 1;
            }
            let least = 2 * BATCHES * cost;
            assert!(
                (least * 7 / 8..=least + 1).contains(&turns),
                "{codec:?}: {turns} turns"
            );
            node.settle();
            assert_eq!(
                node.produced(0, client),
                Vec::from_iter((0..BATCHES as i64).map(|at| (0, 3 * at)))
            );
        }
    }

    #[test]
    fn a_topic_deleted_while_its_batch_is_unpacked_is_unknown() {
        let mut node = TestNode::new(1, &[("orders", 1)]);
        let client = node.connect(0);
        let large = batch(node.now.wall_ms, LARGE_BYTES, Codec::Gzip);
        produce(&mut node, 0, client, 0, &large);
        let topic_id = node
            .shard(0)
            .core
            .table
            .by_name("orders")
            .expect("there")
            .id
            .0;
        node.apply(&[highwater_meta::MetadataRecord::TopicDeleted { topic_id }]);
        let unknown = ErrorCode::UnknownTopicOrPartition as i16;
        assert_eq!(node.produced(0, client), [(unknown, -1)]);
        assert_eq!(node.shard(0).produces.backlog().bytes(), 0);
    }

    #[test]
    fn a_look_up_by_time_goes_through_a_batch_that_takes_long_to_unpack() {
        let mut node = TestNode::new(1, &[("orders", 1)]);
        let client = node.connect(0);
        let now = node.now.wall_ms;
        node.append("orders", 0, &batch(now, LARGE_BYTES, Codec::Zstd));
        node.append("orders", 0, &batch(now + 9000, 1, Codec::Zstd));
        assert_eq!(look_up(&mut node, client, now - 1), (0, 0));
        let (second, calls) = look_up(&mut node, client, now + 1);
        assert!(second == 1 && calls >= 3, "{second} after {calls} calls");
        assert_eq!(look_up(&mut node, client, now + 1001).0, 2);
        assert_eq!(look_up(&mut node, client, now + 2001).0, 3);
        assert_eq!(look_up(&mut node, client, now + 20_000).0, -1);
    }
}
