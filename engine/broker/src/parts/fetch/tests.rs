//! Fetch over a node in memory.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_port::{ConnectionId, FrameVerdict, Input, MemoryHost, Service};
use highwater_wire::ApiKey;
use highwater_wire::array::Array;
use highwater_wire::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic,
};

use crate::testing::{TestNode, batch};

pub(super) const VERSION: i16 = 12;
pub(super) const WAIT_MS: i32 = 10_000;

/// What a client asks for.
#[derive(Clone, Debug)]
pub(super) struct Ask {
    pub topics: Vec<(&'static str, Vec<(i32, i64)>)>,
    pub wait_ms: i32,
    pub bytes_min: i32,
    pub bytes_max: i32,
    pub partition_bytes_max: i32,
    pub session: (i32, i32),
    pub forgotten: Vec<(&'static str, Vec<i32>)>,
}

impl Ask {
    /// Partitions of `orders` from the offsets given, with librdkafka's defaults.
    pub(super) fn of(partitions: &[(i32, i64)]) -> Ask {
        Ask {
            topics: vec![("orders", partitions.to_vec())],
            wait_ms: WAIT_MS,
            bytes_min: 1,
            bytes_max: 50 << 20,
            partition_bytes_max: 1 << 20,
            session: (0, -1),
            forgotten: Vec::new(),
        }
    }

    fn body(&self) -> Vec<u8> {
        let partitions: Vec<Vec<FetchPartition>> = self
            .topics
            .iter()
            .map(|(_, partitions)| {
                let named = partitions.iter().map(|(partition, offset)| FetchPartition {
                    partition: *partition,
                    fetch_offset: *offset,
                    partition_max_bytes: self.partition_bytes_max,
                    ..FetchPartition::default()
                });
                named.collect()
            })
            .collect();
        let topics: Vec<FetchTopic<'_>> = self
            .topics
            .iter()
            .zip(&partitions)
            .map(|((topic, _), partitions)| FetchTopic {
                topic,
                partitions: Array::from(&partitions[..]),
                ..FetchTopic::default()
            })
            .collect();
        let forgotten: Vec<ForgottenTopic<'_>> = self
            .forgotten
            .iter()
            .map(|(topic, partitions)| ForgottenTopic {
                topic,
                partitions: Array::from(&partitions[..]),
                ..ForgottenTopic::default()
            })
            .collect();
        let request = FetchRequest {
            max_wait_ms: self.wait_ms,
            min_bytes: self.bytes_min,
            max_bytes: self.bytes_max,
            session_id: self.session.0,
            session_epoch: self.session.1,
            topics: Array::from(&topics[..]),
            forgotten_topics_data: Array::from(&forgotten[..]),
            ..FetchRequest::default()
        };
        let mut body = Vec::new();
        request.encode(VERSION, &mut body).expect("encodes");
        body
    }
}

/// What one partition's part of an answer says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Got {
    pub topic: String,
    pub partition: i32,
    pub error: i16,
    pub high_watermark: i64,
    pub log_start: i64,
    pub bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FetchAnswer {
    pub error: i16,
    pub session: i32,
    pub partitions: Vec<Got>,
    /// Topics as the answer lists them.
    pub topics: usize,
}

impl FetchAnswer {
    pub(super) fn bytes(&self) -> usize {
        self.partitions.iter().map(|got| got.bytes).sum()
    }
}

fn decode(body: &[u8]) -> FetchAnswer {
    let response = FetchResponse::parse(VERSION, body).expect("a fetch response");
    let mut partitions = Vec::new();
    for topic in response.responses.iter() {
        for partition in topic.partitions.iter() {
            partitions.push(Got {
                topic: topic.topic.to_owned(),
                partition: partition.partition_index,
                error: partition.error_code,
                high_watermark: partition.high_watermark,
                log_start: partition.log_start_offset,
                bytes: partition.records.map_or(0, <[u8]>::len),
            });
        }
    }
    FetchAnswer {
        error: response.error_code,
        session: response.session_id,
        partitions,
        topics: response.responses.len(),
    }
}

impl TestNode {
    pub(super) fn fetch(&mut self, core: usize, id: ConnectionId, ask: &Ask) -> FrameVerdict {
        self.request(core, id, ApiKey::Fetch, VERSION, &ask.body())
    }

    pub(super) fn fetched(&mut self, core: usize, id: ConnectionId) -> Vec<FetchAnswer> {
        let bodies = self.answers(core, id, ApiKey::Fetch, VERSION);
        bodies.iter().map(|body| decode(body)).collect()
    }

    /// Reads the 400 batches of partition 0 once, so that later fetches get file ranges.
    fn verify_all(&mut self) {
        let (id, mut offset) = (self.connect(0), 0);
        while offset < 400 {
            let bytes = self.fetch_at_once(0, id, &Ask::of(&[(0, offset)])).bytes();
            assert!(bytes > 0, "nothing at offset {offset}");
            offset += bytes as i64 / 361;
        }
        // The store drops the verified bytes that it kept for the reader.
        for _ in 0..2 {
            self.pass_ms(2000);
        }
    }

    /// A fetch that is answered without time passing.
    pub(super) fn fetch_at_once(
        &mut self,
        core: usize,
        id: ConnectionId,
        ask: &Ask,
    ) -> FetchAnswer {
        self.fetch(core, id, ask);
        self.settle();
        let mut answers = self.fetched(core, id);
        assert_eq!(answers.len(), 1, "answered without waiting");
        answers.remove(0)
    }
}

#[test]
fn an_answer_over_many_cores_stays_within_its_bytes_max() {
    let mut node = TestNode::new(4, &[("orders", 8)]);
    for partition in 0..8 {
        for _ in 0..4 {
            node.append("orders", partition, &batch(10_000));
        }
    }
    let id = node.connect(0);
    let all: Vec<(i32, i64)> = (0..8).map(|partition| (partition, 0)).collect();
    let ask = Ask {
        bytes_max: 50_000,
        ..Ask::of(&all)
    };
    let answer = node.fetch_at_once(0, id, &ask);
    assert!(answer.bytes() <= 50_000, "{} bytes", answer.bytes());
    assert!(answer.bytes() > 30_000, "{} bytes", answer.bytes());
    assert!(answer.partitions.iter().all(|got| got.high_watermark == 4));
    let ask = Ask {
        bytes_max: 20,
        ..ask
    };
    let answer = node.fetch_at_once(0, id, &ask);
    assert_eq!(answer.bytes(), 10_061, "one batch of one partition");
    assert_eq!(answer.partitions[0].bytes, 10_061, "the first one's");
}

#[test]
fn a_big_batch_elsewhere_is_returned_when_its_turn_comes() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    node.append("orders", 0, &batch(1_000));
    node.append("orders", 1, &batch(100_000));
    let id = node.connect(0);
    let ask = Ask {
        bytes_max: 5_000,
        ..Ask::of(&[(1, 0), (0, 0)])
    };
    let answer = node.fetch_at_once(0, id, &ask);
    let bytes: Vec<usize> = answer.partitions.iter().map(|got| got.bytes).collect();
    assert_eq!(bytes, [100_061, 0], "the first in the client's order");
}

/// What broke: cold answers began at an index entry, up to an index interval below the offset asked
/// for, and some clients counted or delivered what came before it.
#[test]
fn a_cold_fetch_begins_with_the_batch_asked_for() {
    let mut node = TestNode::with_cache(2, &[("orders", 2)], 64 << 10);
    let records = 400;
    for _ in 0..records {
        node.append("orders", 0, &batch(300));
    }
    node.verify_all();
    for core in 0..2 {
        let id = node.connect(core);
        for offset in [0, 1, 22, 23, 39, 150, 151] {
            let answer = node.fetch_at_once(core, id, &Ask::of(&[(0, offset)]));
            let wanted = (records - offset as usize) * 361;
            assert_eq!(answer.bytes(), wanted, "from {offset} by core {core}");
        }
    }
    assert!(node.cores[0].file_bytes > 0, "they were cold");
}

#[test]
fn a_corrupt_range_fails_verification_and_becomes_a_hole_on_either_core() {
    for core in 0..2 {
        let mut node = TestNode::with_cache(2, &[("orders", 2)], 64 << 10);
        for _ in 0..400 {
            node.append("orders", 0, &batch(300));
        }
        let id = node.connect(core);
        node.verify_all();
        let paths = node.paths(0, "topics/orders");
        let path = paths.iter().find(|path| path.ends_with(".log"));
        let path = path.expect("a segment");
        node.damage(0, path, |bytes| bytes[4096 + 200] ^= 1);

        node.cores[core].file_ranges.clear();
        node.fetch_at_once(core, id, &Ask::of(&[(0, 0)]));
        let range = node.cores[core].file_ranges.remove(0);
        let bytes = &node.read_file(0, path)[4096..][..range.len()];
        assert_eq!(range.verify_file_bytes(bytes), Err(4096), "core {core}");

        let failure = Input::BadRange(range.file().expect("a file"), 4096);
        node.cores[core].host.step(node.now, failure);
        node.settle();
        let answer = node.fetch_at_once(core, id, &Ask::of(&[(0, 0)]));
        let error = ErrorCode::KafkaStorageError.code();
        assert_eq!((answer.partitions[0].error, answer.bytes()), (error, 0));
    }
}

/// What broke: it was answered without records when the read of another consumer ended before its own.
#[test]
fn a_fetch_that_is_due_waits_for_its_own_read_whatever_wakes_it() {
    let mut node = TestNode::with_cache(1, &[("orders", 1)], 64 << 10);
    for _ in 0..400 {
        node.append("orders", 0, &batch(300));
    }
    node.verify_all();
    node.hold_disk(0);
    let consumers = [22, 150].map(|offset| {
        let id = node.connect(0);
        node.fetch(0, id, &Ask::of(&[(0, offset)]));
        node.settle();
        id
    });
    node.pass_ms(WAIT_MS as u64);
    while node.release_one(0) {}
    let bytes = consumers.map(|id| node.fetched(0, id)[0].bytes());
    assert_eq!(bytes, [378 * 361, 250 * 361]);
}

impl TestNode {
    /// Core 0 takes turns while its log is looked at, when all records are too old. The others stand still.
    fn expire_records_of_core_0(&mut self) {
        let files_before = self.paths(0, "topics/orders");
        self.now.monotonic_ns += 3_600_000_000_000;
        self.now.wall_ms += 30 * 86_400_000;
        for _ in 0..20 {
            let MemoryHost { service, out, .. } = &mut self.cores[0].host;
            service.on_timer(self.now, out);
            self.turn(0);
        }
        assert_ne!(self.paths(0, "topics/orders"), files_before);
    }
}

/// What broke: the answer named a segment that was gone, and the connection was closed.
#[test]
fn retention_may_take_a_segment_while_another_core_reads_its_part() {
    let mut node = TestNode::with_cache(2, &[("orders", 2)], 64 << 10);
    for _ in 0..400 {
        node.append("orders", 0, &batch(300));
    }
    node.append("orders", 1, &batch(300));
    node.verify_all();
    let (id, ask) = (node.connect(0), Ask::of(&[(0, 0), (1, 0)]));
    node.fetch_at_once(0, id, &ask);
    node.fetch(0, id, &ask);
    node.expire_records_of_core_0();
    node.settle();
    let answers = node.fetched(0, id);
    let parts = answers[0].partitions.iter();
    let parts: Vec<(i16, usize)> = parts.map(|got| (got.error, got.bytes)).collect();
    let out_of_range = ErrorCode::OffsetOutOfRange.code();
    assert_eq!(parts, [(out_of_range, 0), (0, 361)]);
}

/// What broke: the same, while the answer waited for the one to an earlier request.
#[test]
fn retention_may_take_a_segment_while_an_answer_waits_for_its_turn() {
    let mut node = TestNode::with_cache(2, &[("orders", 2)], 64 << 10);
    for _ in 0..400 {
        node.append("orders", 0, &batch(300));
    }
    node.append("orders", 1, &batch(300));
    node.verify_all();
    let (id, ask) = (node.connect(0), Ask::of(&[(0, 0)]));
    let all = node.fetch_at_once(0, id, &ask).bytes();
    // Core 1 does not answer before it gets a turn.
    node.fetch(0, id, &Ask::of(&[(1, 0)]));
    node.fetch(0, id, &ask);
    node.expire_records_of_core_0();
    assert_eq!(node.fetched(0, id), []);
    node.settle();
    let answers = node.fetched(0, id);
    assert_eq!(answers[1].bytes(), all, "what was read is sent");
}

#[test]
fn bytes_min_is_waited_for_on_other_cores_too() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    node.append("orders", 1, &batch(100));
    let id = node.connect(0);
    let ask = Ask {
        bytes_min: 400,
        ..Ask::of(&[(0, 0), (1, 0)])
    };
    node.fetch(0, id, &ask);
    node.settle();
    node.append("orders", 1, &batch(100));
    assert_eq!(node.fetched(0, id), [], "too little still");
    node.append("orders", 1, &batch(100));
    let answers = node.fetched(0, id);
    assert_eq!(answers.len(), 1, "answered long before the deadline");
    assert_eq!(answers[0].bytes(), 483);
}

#[test]
fn bytes_min_beyond_what_an_answer_can_hold_is_not_waited_for() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    for partition in 0..2 {
        for _ in 0..3 {
            node.append("orders", partition, &batch(10_000));
        }
    }
    for core in 0..2 {
        let id = node.connect(core);
        let ask = Ask {
            bytes_min: 15_000,
            bytes_max: 11_000,
            ..Ask::of(&[(0, 0)])
        };
        assert_eq!(node.fetch_at_once(core, id, &ask).bytes(), 10_061);
        let ask = Ask {
            bytes_min: 15_000,
            partition_bytes_max: 15_000,
            ..Ask::of(&[(0, 0)])
        };
        assert_eq!(node.fetch_at_once(core, id, &ask).bytes(), 10_061);
    }
}

#[test]
fn a_fetch_without_partitions_is_answered_at_once() {
    let mut node = TestNode::new(1, &[("orders", 1)]);
    let id = node.connect(0);
    let open = Ask {
        session: (0, 0),
        ..Ask::of(&[(0, 0)])
    };
    node.append("orders", 0, &batch(10));
    let session = node.fetch_at_once(0, id, &open).session;
    let close = Ask {
        topics: Vec::new(),
        session: (session, -1),
        ..open
    };
    let answer = node.fetch_at_once(0, id, &close);
    assert_eq!((answer.error, answer.session), (0, 0));
}

#[test]
fn a_fetch_with_nothing_new_waits_for_its_deadline() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    let id = node.connect(0);
    node.fetch(0, id, &Ask::of(&[(0, 0), (1, 0)]));
    node.settle();
    node.pass_ms(WAIT_MS as u64 - 1);
    assert_eq!(node.fetched(0, id), []);
    node.pass_ms(1);
    assert_eq!(node.fetched(0, id).len(), 1);
}

/// What broke: the deadline of each long poll stayed on the list until its time, up to a minute,
/// though the poll was answered at once by new records.
#[test]
fn deadlines_of_answered_fetches_do_not_pile_up() {
    let mut node = TestNode::new(1, &[("orders", 1)]);
    let id = node.connect(0);
    for offset in 0..500 {
        node.fetch(0, id, &Ask::of(&[(0, offset)]));
        node.settle();
        node.append("orders", 0, &batch(10));
        assert_eq!(node.fetched(0, id).len(), 1);
    }
    let kept = node.cores[0].host.service.fetches.deadlines.len();
    assert!(kept < 100, "{kept} deadlines of no fetch");
}

#[test]
fn sessions_beyond_the_bound_are_not_opened_and_closing_makes_room() {
    let mut node = TestNode::new(1, &[("orders", 1)]);
    let config = &mut node.cores[0].host.service.core.node.config;
    Arc::make_mut(config).fetch_sessions_max = 1;
    node.append("orders", 0, &batch(10));
    let open = Ask {
        session: (0, 0),
        ..Ask::of(&[(0, 0)])
    };
    let (first, second) = (node.connect(0), node.connect(0));
    assert!(node.fetch_at_once(0, first, &open).session > 0);
    assert_eq!(node.cores[0].host.service.core.counters.fetch_sessions, 1);
    assert_eq!(node.fetch_at_once(0, second, &open).session, 0);
    assert_eq!(
        node.cores[0]
            .host
            .service
            .core
            .counters
            .fetch_sessions_refused,
        1
    );
    node.disconnect(0, first);
    assert!(node.fetch_at_once(0, second, &open).session > 0);
    assert_eq!(node.cores[0].host.service.core.counters.fetch_sessions, 1);
}

#[test]
fn a_request_behind_fetches_that_wait_for_other_cores_hurries_them() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    let id = node.connect(0);
    for _ in 0..3 {
        node.fetch(0, id, &Ask::of(&[(0, 0), (1, 0)]));
    }
    node.request(0, id, ApiKey::ApiVersions, 0, &[]);
    node.settle();
    let answers = node.answers(0, id, ApiKey::Fetch, VERSION);
    assert_eq!(answers.len(), 4, "all three and the request behind them");
}

#[test]
fn a_request_behind_parked_fetches_hurries_all_of_them() {
    for (core, partition) in [(0, 0), (0, 1)] {
        let mut node = TestNode::new(2, &[("orders", 2)]);
        let id = node.connect(core);
        for _ in 0..3 {
            node.fetch(core, id, &Ask::of(&[(partition, 0)]));
        }
        node.settle();
        assert_eq!(node.fetched(core, id), []);
        node.request(core, id, ApiKey::ApiVersions, 0, &[]);
        node.settle();
        let answers = node.answers(core, id, ApiKey::Fetch, VERSION);
        assert_eq!(answers.len(), 4, "all three and the request behind them");
        assert_eq!(node.cores[core].host.service.fetches.pending.len(), 0);
    }
}

#[test]
fn fetches_of_a_closed_connection_are_forgotten() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    let id = node.connect(0);
    node.fetch(0, id, &Ask::of(&[(0, 0)]));
    node.settle();
    node.fetch(0, id, &Ask::of(&[(0, 0), (1, 0)]));
    node.fetch(0, id, &Ask::of(&[(1, 0)]));
    node.disconnect(0, id);
    assert_eq!(node.cores[0].host.service.fetches.pending.len(), 0);
    node.settle();
    let messages = node.messages;
    node.append("orders", 1, &batch(10));
    assert_eq!(node.messages, messages, "nobody is told");
    assert_eq!(node.shard(1).fetches.reader.watches.count(), 0);
}

#[test]
fn an_incremental_fetch_tells_only_news_of_what_is_still_wanted() {
    let mut node = TestNode::new(2, &[("clicks", 2), ("orders", 4)]);
    let id = node.connect(0);
    node.append("orders", 0, &batch(10));
    let open = Ask {
        topics: vec![
            ("clicks", vec![(0, 0), (1, 0)]),
            ("orders", vec![(0, 0), (1, 0), (2, 0), (3, 0)]),
        ],
        session: (0, 0),
        ..Ask::of(&[])
    };
    let answer = node.fetch_at_once(0, id, &open);
    assert_eq!((answer.topics, answer.partitions.len()), (2, 6));
    let next = Ask {
        topics: vec![("orders", vec![(0, 1)])],
        forgotten: vec![("clicks", vec![0, 1]), ("orders", vec![1])],
        session: (answer.session, 1),
        ..open.clone()
    };
    node.fetch(0, id, &next);
    node.settle();
    assert_eq!(node.fetched(0, id), []);
    node.append("clicks", 0, &batch(10));
    node.append("orders", 1, &batch(10));
    assert_eq!(node.fetched(0, id), [], "both are forgotten");
    node.append("orders", 3, &batch(10));
    let answers = node.fetched(0, id);
    let told = |answer: &FetchAnswer| -> Vec<i32> {
        let partitions = answer.partitions.iter();
        partitions.map(|got| got.partition).collect()
    };
    assert_eq!(told(&answers[0]), [3]);
    assert_eq!(answers[0].error, 0);
}

#[test]
fn topics_are_counted_in_runs() {
    let mut node = TestNode::new(1, &[("clicks", 2), ("orders", 2)]);
    let id = node.connect(0);
    node.append("orders", 0, &batch(10));
    let ask = Ask {
        topics: vec![
            ("orders", vec![(0, 0)]),
            ("clicks", vec![(0, 0), (1, 0)]),
            ("orders", vec![(1, 0)]),
        ],
        ..Ask::of(&[])
    };
    let answer = node.fetch_at_once(0, id, &ask);
    assert_eq!((answer.topics, answer.partitions.len()), (3, 4));
}

#[test]
fn a_connection_with_many_large_fetches_under_way_is_not_read() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    let id = node.connect(0);
    let ask = Ask::of(&[(0, 0), (1, 0)]);
    assert_eq!(node.fetch(0, id, &ask), FrameVerdict::Continue);
    assert_eq!(node.fetch(0, id, &ask), FrameVerdict::Continue);
    assert_eq!(node.fetch(0, id, &ask), FrameVerdict::Pause);
    node.settle();
    assert!(node.cores[0].resumed.is_empty());
    node.append("orders", 1, &batch(100));
    assert_eq!(node.fetched(0, id).len(), 3);
    assert_eq!(node.cores[0].resumed, [id]);
    assert_eq!(node.fetch(0, id, &ask), FrameVerdict::Continue);
}

#[test]
fn fetches_that_ended_do_not_pile_up_on_an_idle_partition() {
    let mut node = TestNode::new(2, &[("orders", 2)]);
    let waiting = node.connect(0);
    node.fetch(0, waiting, &Ask::of(&[(0, 0), (1, 0)]));
    for _ in 0..100 {
        let id = node.connect(0);
        node.fetch(0, id, &Ask::of(&[(0, 0), (1, 0)]));
        node.settle();
        node.request(0, id, ApiKey::ApiVersions, 0, &[]);
        node.settle();
        node.disconnect(0, id);
    }
    assert_eq!(node.fetched(0, waiting), []);
    for core in 0..2 {
        let count = node.shard(core).fetches.reader.watches.count();
        assert!(count <= 6, "{count} watches for one fetch");
    }
    node.append("orders", 1, &batch(100));
    assert_eq!(node.fetched(0, waiting).len(), 1);
}

#[test]
fn every_consumer_is_woken_as_often_as_it_waits() {
    for order in [[0, 1, 0, 1], [1, 0, 1, 0]] {
        let mut node = TestNode::new(2, &[("orders", 2)]);
        let ids: Vec<(usize, ConnectionId)> =
            (0..20).map(|at| (at % 2, node.connect(at % 2))).collect();
        let ask = Ask {
            bytes_min: 3 * batch(100).len() as i32 + 1,
            ..Ask::of(&[(0, 0), (1, 0)])
        };
        for (core, id) in &ids {
            node.fetch(*core, *id, &ask);
        }
        node.settle();
        for (at, partition) in order.into_iter().enumerate() {
            node.append("orders", partition, &batch(100));
            for (core, id) in &ids {
                let expected = usize::from(at == 3);
                assert_eq!(node.fetched(*core, *id).len(), expected, "after {at}");
            }
        }
    }
}

#[test]
fn a_fetch_of_more_than_500_000_partitions_is_rejected_before_it_takes_memory() {
    let mut node = TestNode::new(1, &[("orders", 1)]);
    let id = node.connect(0);
    let verdict = node.fetch(0, id, &Ask::of(&vec![(0, 0); 500_001]));
    assert!(matches!(verdict, FrameVerdict::Close(_)), "{verdict:?}");
    assert_eq!(node.shard(0).fetches.subscriptions.count(), 0);
}
