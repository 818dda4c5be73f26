//! The cleaner over a store in memory: full disks, aborted records, backlogs and followers that lag.

#[path = "../../store/tests/support/mod.rs"]
mod support;

use highwater_base::record_batch::ATTRIBUTE_TRANSACTIONAL;
use highwater_base::transaction::{Marker, Outcome, ProducerEpoch};
use highwater_base::{BatchHeader, NodeId, Offset};
use highwater_compaction::{Cleaner, CleanerConfig, Follower, Host, Obstacle, Request, Settings};
use highwater_store::generation::DraftSpace;
use highwater_store::{LogConfig, LogId, PartitionSpec, Quorum, ScrubConfig, StoreEvent};
use highwater_wire::records::RecordBatchBuilder;
use support::disk::Keep;
use support::{World, directory, spec, test_config};

const MIB: u64 = 1 << 20;
const DAY_MS: i64 = 86_400_000;
const VALUE_BYTES: usize = 32 << 10;
const PRODUCER: i64 = 7;
const DEFAULTS: Settings = Settings {
    delete_retention_ms: DAY_MS,
    min_dirty_ratio: 0.5,
    min_lag_ms: 0,
    max_lag_ms: i64::MAX,
    segment_bytes: 1 << 30,
    segment_ms: i64::MAX,
};
const SMALL_SEGMENTS: Settings = Settings {
    segment_bytes: MIB,
    ..DEFAULTS
};
const PROMPT: Settings = Settings {
    max_lag_ms: 1,
    ..SMALL_SEGMENTS
};

#[derive(Default)]
struct Leader {
    follower: Option<Follower>,
    aged_elsewhere: Option<(Offset, NodeId)>,
}

impl Host for Leader {
    fn cleans(&self, _: LogId) -> bool {
        true
    }
    fn is_being_copied(&self, _: LogId) -> bool {
        false
    }
    fn followers(&self, _: LogId) -> Vec<Follower> {
        Vec::from_iter(self.follower)
    }
    fn aged_elsewhere(&self, _: LogId) -> Option<(Offset, NodeId)> {
        self.aged_elsewhere
    }
    fn is_replicated(&self, _: LogId, _: Offset) -> bool {
        true
    }
}

struct Test {
    world: World,
    log: LogId,
    cleaner: Cleaner,
    leader: Leader,
    sequence: i32,
}

fn log_config() -> LogConfig {
    LogConfig {
        segment_bytes: MIB,
        retention_ms: -1,
        ..LogConfig::default()
    }
}

impl Test {
    fn new(settings: Settings) -> Test {
        Test::of(settings, spec(0, log_config()))
    }

    fn of(settings: Settings, spec: PartitionSpec) -> Test {
        let mut world = World::new(test_config());
        world.now.wall_ms = 3 * DAY_MS;
        let log = world.create(spec);
        let mut cleaner = Cleaner::new(CleanerConfig {
            map_bytes: 1 << 20,
            check_interval_ms: 1000,
            seed: 1,
        });
        cleaner.configure(&mut world.store, log, Some(settings));
        Test {
            world,
            log,
            cleaner,
            leader: Leader::default(),
            sequence: 0,
        }
    }

    fn append(&mut self, batch: &[u8]) {
        let header = BatchHeader::parse(batch).expect("a batch");
        let world = &mut self.world;
        world
            .store
            .append(self.log, world.now, &header, batch, None)
            .expect("room");
        world.settle();
    }

    /// Appends a record for each key. Their timestamps are three days old.
    fn write(&mut self, keys: impl IntoIterator<Item = u32>) {
        for key in keys {
            self.append(&record(key).finish());
        }
    }

    fn write_in_transaction(&mut self, key: u32) {
        let mut builder = record(key);
        builder.set_producer(PRODUCER, 0, self.sequence);
        self.sequence += 1;
        let mut batch = builder.finish();
        let mut header = BatchHeader::parse(&batch).expect("a batch");
        header.attributes |= ATTRIBUTE_TRANSACTIONAL;
        let _ = header.seal(&mut batch);
        self.append(&batch);
    }

    fn end_transaction(&mut self, outcome: Outcome) {
        let marker = Marker {
            producer: ProducerEpoch::new(PRODUCER, 0),
            outcome,
            coordinator_epoch: 0,
        };
        self.append(&marker.encode(0).1);
    }

    /// Lets time pass, and gives the cleaner one slice.
    fn step(&mut self, ms: u64) {
        let world = &mut self.world;
        world.pass_ms(ms);
        self.cleaner.step(
            world.now,
            &mut world.store,
            &self.leader,
            &mut world.pending,
        );
        world.settle();
        for event in world.events.drain(..) {
            if let StoreEvent::LookupRead { result, .. } = event {
                self.cleaner.take_read(result);
            }
        }
    }

    fn run_seconds(&mut self, seconds: u64) {
        (0..seconds * 200).for_each(|_| self.step(5));
    }

    fn compact(&mut self) {
        let upto = self.world.store.stable_end(self.log);
        self.cleaner.request(
            self.log,
            Request {
                upto,
                ..Request::default()
            },
        );
        self.run_seconds(5);
    }

    /// Only the reserve is left, of which drafts may take so much.
    fn fill_disk(&mut self, reclaiming_bytes: u64) {
        self.world.disk.full = true;
        self.world.disk.has_reserve = true;
        self.world.store.set_draft_space(DraftSpace {
            spare_bytes: 0,
            reclaiming_bytes,
        });
    }

    fn passes(&self) -> u64 {
        self.cleaner.totals().passes
    }

    fn dirty_bytes(&self) -> u64 {
        self.world.store.dirty_bytes(self.log)
    }

    /// The last offset of each batch, and whether it is a marker.
    fn batches(&mut self) -> Vec<(i64, bool)> {
        let headers = self.world.consume(self.log, 0, 1 << 20);
        Vec::from_iter(
            headers
                .iter()
                .map(|it| (it.last_offset().0, it.is_control())),
        )
    }
}

fn record(key: u32) -> RecordBatchBuilder {
    let mut builder = RecordBatchBuilder::new();
    builder.append(
        0,
        Some(&key.to_be_bytes()),
        Some(&vec![7; VALUE_BYTES]),
        &[],
    );
    builder
}

#[test]
fn a_full_disk_is_compacted_without_a_request() {
    let mut test = Test::new(DEFAULTS);
    test.write((0..200).map(|it| it % 2));
    test.run_seconds(2);
    assert_eq!(test.passes(), 0);
    test.fill_disk(MIB);
    test.run_seconds(5);
    assert_eq!(test.batches(), [(198, false), (199, false)]);
}

#[test]
fn a_pass_that_frees_nothing_leaves_the_headroom() {
    let mut test = Test::new(DEFAULTS);
    test.write(0..64);
    test.fill_disk(100 * MIB);
    test.compact();
    let status = test
        .cleaner
        .status(test.world.now, (&test.world.store, &test.leader), test.log);
    let obstacle = status.and_then(|it| it.obstacle);
    assert!(
        matches!(obstacle, Some((Obstacle::NoSpace(_), _))),
        "{obstacle:?}"
    );
    assert_eq!(test.passes(), 0);
}

#[test]
fn a_pass_whose_result_does_not_fit_takes_a_shorter_range() {
    let mut test = Test::new(DEFAULTS);
    test.write([0; 100].into_iter().chain(1..=100));
    test.fill_disk(MIB);
    test.compact();
    assert_eq!(
        test.batches(),
        Vec::from_iter((99..200).map(|it| (it, false)))
    );
}

#[test]
fn a_transaction_that_has_filled_the_disk_can_end() {
    let mut test = Test::new(DEFAULTS);
    test.write_in_transaction(0);
    test.write([1; 100]);
    test.fill_disk(MIB);
    let (now, bytes) = (test.world.now, record(1).finish().len());
    while test
        .world
        .store
        .keep_room_for_markers(now, test.log, bytes)
        .is_ok()
    {
        test.write([1]);
    }
    let marker = test.world.store.log_end(test.log).0;
    test.end_transaction(Outcome::Commit);
    test.run_seconds(5);
    assert_eq!(
        test.batches(),
        [(0, false), (marker - 1, false), (marker, true)]
    );
}

#[test]
fn an_aborted_tail_shrinks_to_its_last_marker() {
    let mut test = Test::new(DEFAULTS);
    // This key has the same bytes as that of an abort marker.
    test.write([0]);
    for marker in [40, 80] {
        for _ in 0..20 {
            test.write_in_transaction(0);
            test.end_transaction(Outcome::Abort);
        }
        test.compact();
        assert_eq!(test.batches(), [(0, false), (marker, true)]);
        assert_eq!(test.dirty_bytes(), 0);
        assert_eq!(test.world.store.aborted_count(test.log), 0);
    }
    let image = test.world.restart(test_config(), Keep::All);
    test.log = test
        .world
        .recover(&image, spec(0, log_config()))
        .expect("it recovers")
        .0;
    assert_eq!(test.batches(), [(0, false), (80, true)]);
}

#[test]
fn aborted_records_whose_marker_is_in_the_active_segment_are_read_once() {
    let mut test = Test::new(SMALL_SEGMENTS);
    (0..100).for_each(|key| test.write_in_transaction(key));
    test.end_transaction(Outcome::Abort);
    test.run_seconds(2);
    for _ in 0..10 {
        test.step(1000);
        assert_eq!(test.cleaner.current(), None);
    }
}

#[test]
fn old_timestamps_do_not_start_a_pass_at_every_check() {
    let mut test = Test::new(Settings {
        max_lag_ms: DAY_MS,
        ..DEFAULTS
    });
    test.write(0..100);
    for _ in 0..20 {
        test.run_seconds(1);
        test.write([0]);
    }
    assert_eq!(test.passes(), 1);
    test.run_seconds(20);
    assert_eq!((test.passes(), test.dirty_bytes()), (2, 0));
}

#[test]
fn a_producer_that_outruns_the_cleaner_is_slowed_to_a_bounded_backlog() {
    let mut test = Test::new(SMALL_SEGMENTS);
    let mut paused_until_ns = None;
    let (mut greatest, mut written) = (0, 0);
    for step in 0..3000 {
        // This is twelve times the speed of the cleaner. The backlog of the first pass takes 2,000 steps.
        for _ in 0..6 {
            let now = test.world.now;
            if paused_until_ns.is_none_or(|at_ns| now.reached(at_ns)) {
                test.write([0]);
                written += u64::from(step > 2000);
                paused_until_ns = test.cleaner.note_input(now, test.log, VALUE_BYTES);
                assert_eq!(test.cleaner.note_input(now, LogId(99), VALUE_BYTES), None);
            }
        }
        test.step(250);
        if step > 2000 {
            greatest = greatest.max(test.dirty_bytes());
        }
    }
    assert!(greatest < 10 * MIB, "{greatest} bytes were dirty");
    assert!(written > 100, "only {written} records were written");
}

/// A follower lacks 40 records, and gets so many a second while two are written. Returns the second of the
/// first pass.
fn first_pass_beside(follower_speed: i64, prepare: impl Fn(&mut Test)) -> Option<i64> {
    let mut test = Test::new(DEFAULTS);
    test.write([0; 41]);
    test.run_seconds(1);
    test.cleaner
        .configure(&mut test.world.store, test.log, Some(PROMPT));
    prepare(&mut test);
    (0..200).find(|second| {
        test.write([0; 2]);
        let end = Offset(1 + follower_speed * second);
        test.leader.follower = Some(Follower {
            node: NodeId(2),
            end,
            pieces: 0,
            is_throttled: true,
        });
        test.run_seconds(1);
        test.passes() > 0
    })
}

#[test]
fn a_pass_waits_until_a_faster_follower_has_caught_up() {
    let second = first_pass_beside(3, |_| {});
    assert!(matches!(second, Some(40..=42)), "{second:?}");
}

#[test]
fn a_stuck_or_slower_follower_does_not_stop_compaction() {
    assert_eq!(first_pass_beside(0, |_| {}), Some(2));
    assert!(first_pass_beside(1, |_| {}).is_some());
}

#[test]
fn a_follower_that_stores_nothing_more_starts_one_pass() {
    let mut test = Test::new(DEFAULTS);
    test.leader.follower = Some(Follower {
        node: NodeId(2),
        end: Offset(50),
        pieces: 0,
        is_throttled: false,
    });
    for passes in [0, 1, 1] {
        test.write([0; 60]);
        test.run_seconds(9);
        assert_eq!(test.passes(), passes);
    }
}

#[test]
fn a_full_disk_waits_for_no_follower() {
    assert_eq!(first_pass_beside(3, |test| test.fill_disk(MIB)), Some(0));
}

#[test]
fn a_tombstone_is_purged_only_when_it_has_aged_on_every_replica() {
    let mut test = Test::new(DEFAULTS);
    let mut tombstone = RecordBatchBuilder::new();
    tombstone.append(0, Some(b"deleted"), None, &[]);
    test.append(&tombstone.finish());
    test.write([0]);
    test.compact();

    for (aged_base, is_kept) in [(0, true), (2, false)] {
        test.leader.aged_elsewhere = Some((Offset(aged_base), NodeId(2)));
        test.step(2 * DAY_MS as u64);
        test.compact();
        let generation = test.world.store.generation(test.log);
        assert_eq!(generation.map(|it| it.has_tombstones), Some(is_kept));
    }
}

/// Compacts a log, gives it these settings, and asks for a replacement of its generation.
fn check_replacement(settings: Option<Settings>) {
    let mut test = Test::new(DEFAULTS);
    test.write([0, 0, 1]);
    test.compact();
    let former = test.world.store.generation_id(test.log).expect("a pass");

    test.cleaner
        .configure(&mut test.world.store, test.log, settings);
    test.cleaner.replace(test.log, former);
    test.run_seconds(5);
    let replacement = test.world.store.generation_id(test.log).expect("it stays");
    assert_eq!(replacement.base, former.base);
    assert!(replacement > former, "{replacement:?} after {former:?}");
}

/// Replicas take equal ids for equal bytes, and copy the greatest generation.
#[test]
fn a_generation_with_the_same_base_has_a_greater_id() {
    check_replacement(Some(DEFAULTS));
}

#[test]
fn a_generation_is_replaced_after_compaction_is_turned_off() {
    check_replacement(None);
}

impl Test {
    /// Corrupts the batch at an offset, lets the scrubber find it, and has no other replica supply it.
    fn lose(&mut self, offset: usize) {
        let world = &mut self.world;
        let paths = world.disk.paths(&directory(0));
        let segment = paths.iter().find(|path| path.ends_with(".log"));
        let position = offset * record(0).finish().len() + VALUE_BYTES / 2;
        world
            .disk
            .damage(segment.expect("a segment"), |bytes| bytes[position] ^= 1);

        world.store.set_scrub(ScrubConfig {
            bytes_per_second: 1 << 40,
            interval_ms: 0,
        });
        let passes = world.store.scrub_progress().passes;
        world.store.request_scrub(world.now.wall_ms + 1);
        while world.store.scrub_progress().passes == passes {
            world.pass_ms(1_100);
            world.settle();
        }
        world.store.set_lost(self.log, true);
    }

    fn compact_with_loss(&mut self) {
        let request = Request {
            upto: self.world.store.stable_end(self.log),
            accepts_loss: true,
            ..Request::default()
        };
        self.cleaner.request(self.log, request);
        self.run_seconds(5);
    }
}

#[test]
fn a_pass_drops_no_hole_that_is_younger_than_the_consent() {
    let replica = PartitionSpec {
        quorum: Quorum::OfSeveral,
        has_peers: true,
        ..spec(0, log_config())
    };
    let mut test = Test::of(DEFAULTS, replica);
    test.write(0..8);
    test.world
        .store
        .commit(test.log, Offset(8), &mut Vec::new());
    test.run_seconds(1);
    test.lose(1);
    test.cleaner
        .limit_accepted_loss(&test.world.store, test.log);

    test.lose(5);
    test.compact_with_loss();
    assert_eq!(test.passes(), 0);

    test.cleaner
        .limit_accepted_loss(&test.world.store, test.log);
    test.compact_with_loss();
    assert_eq!(test.passes(), 1);
}
