//! Producer state stays within its memory, and snapshots do not repeat aborted ranges.

use highwater_base::account::{Account, Accounts, Party, Resource};
use highwater_base::allowance::{Allowance, NodeLimit};
use highwater_base::crc::crc32c;
use highwater_base::disk::BootDisk;
use highwater_base::limits::PRODUCERS_PER_PARTITION_MAX;
use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::transaction::{Marker, Outcome, ProducerEpoch};
use highwater_base::{BatchHeader, Epoch, Offset};
use highwater_store::log_file::LogFile;
use highwater_store::{
    AppendError, Appended, LogConfig, LogId, PartitionSpec, Quorum, Store, StoreConfig, StoreEvent,
};

use crate::support::disk::Keep;
use crate::support::{Batch, World, directory, spec, test_config};

const LIMIT: usize = 64 << 10;

pub fn limited() -> StoreConfig {
    StoreConfig {
        producer_bytes: NodeLimit::of_one_core(LIMIT),
        ..test_config()
    }
}

pub fn partition(index: i32) -> PartitionSpec {
    spec(
        index,
        LogConfig {
            retention_ms: -1,
            segment_bytes: 16 << 10,
            ..LogConfig::default()
        },
    )
}

pub fn first_batch(producer: i64) -> Batch {
    Batch::of(1, 10).by_producer(producer, 0, 0)
}

pub fn used(world: &World) -> usize {
    world.store.producer_memory().producers.used()
}

pub fn transactional_batch(world: &World, log: LogId, producer: i64) -> Vec<u8> {
    let sequence = world
        .store
        .describe_producers(log)
        .iter()
        .find(|it| it.producer.id == producer)
        .map_or(0, |it| it.last_sequence + 1);
    transactional_batch_at(producer, sequence)
}

fn transactional_batch_at(producer: i64, sequence: i32) -> Vec<u8> {
    let mut bytes = Batch::of(1, 1000)
        .by_producer(producer, 0, sequence)
        .bytes();
    bytes[22] |= 0x10;
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

fn begin(world: &mut World, log: LogId, producer: i64) -> Result<(), AppendError> {
    let bytes = transactional_batch(world, log, producer);
    let header = BatchHeader::parse(&bytes).expect("valid");
    world
        .store
        .append(log, world.now, &header, &bytes, None)
        .map(drop)
}

fn abort_one(world: &mut World, log: LogId) -> Result<(), AppendError> {
    begin(world, log, 1)?;
    append_marker(world, log, 1, 0);
    world.settle();
    Ok(())
}

pub fn append_marker(world: &mut World, log: LogId, producer: i64, coordinator_epoch: i32) {
    let marker = Marker {
        producer: ProducerEpoch::new(producer, 0),
        outcome: Outcome::Abort,
        coordinator_epoch,
    };
    let (header, bytes) = marker.encode(1000);
    world
        .store
        .append(log, world.now, &header, &bytes, None)
        .expect("no limit rejects a marker");
}

fn aborted(world: &World, log: LogId) -> Vec<i64> {
    let ranges = world
        .store
        .aborted_in(log, Offset::ZERO, world.store.log_end(log));
    ranges.map(|it| it.first_offset).collect()
}

fn snapshots(world: &World) -> Vec<String> {
    let mut paths = world.disk.paths(&directory(0));
    paths.retain(|it| it.ends_with(".producers"));
    paths
}

#[test]
fn the_longest_idle_producers_give_way_also_after_a_restart() {
    let mut world = World::new(limited());
    let logs = Vec::from_iter((0..8).map(|index| world.create(partition(index))));
    begin(&mut world, logs[0], 5000).unwrap();
    for producer in 0..1000 {
        world
            .append(
                logs[producer as usize % 8],
                &first_batch(producer).at(world.now.wall_ms),
            )
            .unwrap();
        world.settle();
        world.pass_ms(1000);
        assert!(used(&world) <= LIMIT);
    }
    assert_eq!(world.store.producer_status(logs[0], 0).epoch, -1);
    assert_eq!(
        world.store.producer_status(logs[0], 5000).epoch,
        0,
        "its transaction is open"
    );
    let image = world.restart(limited(), Keep::Nothing);
    let logs = Vec::from_iter((0..8).map(|index| {
        let (log, _) = world.recover(&image, partition(index)).unwrap();
        assert!(used(&world) <= LIMIT);
        log
    }));
    for producer in 940..1000 {
        let retry = world.append(logs[producer as usize % 8], &first_batch(producer));
        assert!(retry.unwrap().duplicate, "producer {producer}");
    }
    logs.into_iter().for_each(|log| world.drop_partition(log));
    assert_eq!(used(&world), 0);
}

#[test]
fn new_producers_wait_while_all_others_may_still_retry() {
    let mut world = World::new(limited());
    let log = world.create(partition(0));
    let rejected = (0..1000).find_map(|producer| {
        world.settle();
        world.pass_ms(100);
        world.append(log, &first_batch(producer)).err()
    });
    assert_eq!(rejected, Some(AppendError::TooManyProducers));
    assert!(world.append(log, &first_batch(0)).unwrap().duplicate);
    world.pass_ms(60_000);
    world.append(log, &first_batch(1000)).unwrap();
}

#[test]
fn a_transactional_producer_takes_all_its_memory_with_its_first_batch() {
    let mut world = World::new(limited());
    let log = world.create(partition(0));
    begin(&mut world, log, 1).unwrap();
    let each = used(&world);

    abort_one(&mut world, log).unwrap();
    (1..=10).for_each(|producer| begin(&mut world, log, producer).unwrap());
    assert_eq!(used(&world), 10 * each, "before the batches are committed");

    world.settle();
    begin(&mut world, log, 1).unwrap();
    assert_eq!(used(&world), 10 * each, "with ten open transactions");

    world.shutdown();
    let image = world.restart(limited(), Keep::Nothing);
    let (log, _) = world.recover(&image, partition(0)).unwrap();
    begin(&mut world, log, 11).unwrap();
    assert_eq!(used(&world), 11 * each, "after a restart");
}

#[test]
fn a_snapshot_keeps_a_producer_whose_marker_has_no_coordinator_epoch() {
    let mut world = World::new(limited());
    let log = world.create(partition(0));
    begin(&mut world, log, 1).unwrap();
    append_marker(&mut world, log, 1, -1);
    world.settle();
    let before = used(&world);

    world.shutdown();
    let image = world.restart(limited(), Keep::Nothing);
    world.recover(&image, partition(0)).unwrap();
    assert_eq!(used(&world), before);
}

#[test]
fn a_full_table_does_not_keep_counting_the_producers_that_it_forgot() {
    let mut world = World::new(StoreConfig {
        producer_bytes: NodeLimit::of_one_core(1 << 30),
        ..test_config()
    });
    let log = world.create(spec(0, LogConfig::default()));
    append_marker(&mut world, log, 0, 0);
    let each = used(&world);

    for producer in 1..3 * PRODUCERS_PER_PARTITION_MAX as i64 {
        append_marker(&mut world, log, producer, 0);
        if producer % 100 == 0 {
            world.settle();
        }
    }
    assert!(used(&world) <= PRODUCERS_PER_PARTITION_MAX * each * 102 / 100);
}

/// A log whose open transactions have filled the limit up to its reserve, and how many those are.
fn filled_with_open_transactions() -> (World, LogId, i64) {
    let mut world = World::new(limited());
    let log = world.create(partition(0));
    let open = (0..1000).find(|producer| {
        world.settle();
        begin(&mut world, log, *producer).is_err()
    });
    (world, log, open.expect("the limit rejects one"))
}

/// Appends a batch of a party, as the broker does.
pub fn append_as(
    world: &mut World,
    log: LogId,
    party: &Account,
    bytes: &[u8],
) -> Result<Appended, AppendError> {
    let payable = |world: &World| world.store.producer_memory().payable_appends;
    let (before, now) = (payable(world), world.now);
    let header = BatchHeader::parse(bytes).expect("valid");

    let append = |store: &mut Store| store.append(log, now, &header, bytes, None);
    let result = world.store.with_producer_reserve(Some(party), append);
    if payable(world) > before {
        world.store.charge_producer(log, header.producer_id, party);
    }
    world.settle();
    result
}

/// Starts an idempotent producer for a party.
pub fn start_as(
    world: &mut World,
    log: LogId,
    party: &Account,
    producer: i64,
) -> Result<Appended, AppendError> {
    append_as(world, log, party, &first_batch(producer).bytes())
}

pub fn party(name: &str) -> Account {
    Accounts::of_one_core().of(Party::Principal(name.into()))
}

#[test]
fn markers_of_unknown_producers_leave_half_of_the_reserve() {
    let (mut world, ..) = filled_with_open_transactions();
    let logs = Vec::from_iter((1..=20).map(|index| world.create(partition(index))));
    let other = party("other");
    start_as(&mut world, logs[0], &other, 5000).unwrap();

    for producer in 1000..2000 {
        append_marker(&mut world, logs[producer as usize % 20], producer, 7);
        // Markers that are still pending give way too.
        if producer % 50 == 0 {
            world.settle();
            world.pass_ms(100);
        }
        assert!(used(&world) <= LIMIT * 96 / 100, "after {producer}");
    }

    assert!(
        start_as(&mut world, logs[0], &other, 5000)
            .unwrap()
            .duplicate
    );
    start_as(&mut world, logs[0], &other, 5001).expect("the reserve has room");
    let epochs = [1000, 1998, 1999].map(|producer| {
        let log = logs[producer as usize % 20];
        world.store.producer_status(log, producer).coordinator_epoch
    });
    assert_eq!(epochs, [-1, 7, 7]);
}

#[test]
fn markers_take_nothing_of_the_last_twentieth() {
    let (mut world, ..) = filled_with_open_transactions();
    let (log, second) = (world.create(partition(1)), party("second"));
    (2000..3000).find(|producer| start_as(&mut world, log, &second, *producer).is_err());
    let before = used(&world);
    assert!(before > LIMIT * 95 / 100);

    for producer in 1000..1100 {
        append_marker(&mut world, log, producer, 7);
    }
    assert!(used(&world) < before + 500, "only the latest one stays");
    assert_eq!(world.store.producer_status(log, 1099).coordinator_epoch, 7);
}

#[test]
fn replayed_markers_evict_no_producer_that_may_retry() {
    let mut world = World::new(limited());
    let logs = [0, 1].map(|index| world.create(spec(index, LogConfig::default())));
    for producer in 0..150 {
        world.append(logs[0], &first_batch(producer)).unwrap();
    }
    for producer in 1000..2000 {
        append_marker(&mut world, logs[1], producer, 0);
        world.settle();
    }
    let before = used(&world);

    let image = world.restart(limited(), Keep::Nothing);
    let logs = [0, 1].map(|index| {
        world
            .recover(&image, spec(index, LogConfig::default()))
            .unwrap()
            .0
    });
    assert_eq!(used(&world), before);
    for producer in 0..150 {
        assert!(
            world
                .append(logs[0], &first_batch(producer))
                .unwrap()
                .duplicate
        );
    }

    append_marker(&mut world, logs[1], 2000, 0);
    assert_eq!(used(&world), before, "a recovered one has made room");
}

#[test]
fn the_markers_that_a_reset_brings_are_limited() {
    let mut leader = World::new(test_config());
    let log = leader.create(partition(0));
    for producer in 0..300 {
        append_marker(&mut leader, log, producer, 0);
        leader.settle();
    }
    let state = leader.store.export_producers(log, Offset(300));
    assert!(used(&leader) > LIMIT);

    let mut world = World::new(limited());
    let log = world.store.create(PartitionSpec {
        quorum: Quorum::OfSeveral,
        ..partition(0)
    });
    let (to, state) = ((Offset(300), Epoch(0)), state.expect("committed"));
    world
        .store
        .reset_with_producers(world.now, log, to, &state)
        .unwrap();
    // Each step of a reset begins at the end of a turn.
    (0..8).for_each(|_| world.settle());
    assert!(world.store.is_reset_to(log, Offset(300)));
    let percent = used(&world) * 100 / LIMIT;
    assert!((45..=55).contains(&percent), "{percent}%");
}

#[test]
fn no_marker_is_forgotten_while_half_of_the_limit_is_free() {
    let mut world = World::new(limited());
    let log = world.create(partition(0));
    for producer in 0..70 {
        append_marker(&mut world, log, producer, 7);
    }
    world.settle();
    assert_eq!(world.store.describe_producers(log).len(), 70);
}

#[test]
fn a_marker_evicts_no_producer_that_has_written_since_its_own() {
    let mut world = World::new(limited());
    let log = world.create(partition(0));
    for producer in 100..250 {
        world.append(log, &first_batch(producer)).unwrap();
    }
    append_marker(&mut world, log, 1, 0);
    abort_one(&mut world, log).unwrap();

    for producer in 1000..2000 {
        append_marker(&mut world, log, producer, 0);
        world.settle();
    }
    assert_eq!(world.store.producer_status(log, 1000).epoch, -1);
    assert_eq!(world.store.producer_status(log, 1).epoch, 0);
}

#[test]
fn a_marker_evicts_no_producer_that_has_committed_offsets_since_its_own() {
    let (mut world, ..) = filled_with_open_transactions();
    let (log, producer, now) = (world.create(partition(1)), 5000, world.now);
    let second = party("second");
    (2000..3000).find(|producer| start_as(&mut world, log, &second, *producer).is_err());
    append_marker(&mut world, log, producer, 0);
    assert!(!world.store.admits_producer(log, producer, None));

    // Nobody pays, as on a follower.
    let commit = transactional_batch_at(producer, -1);
    let header = BatchHeader::parse(&commit).expect("valid");
    let append = |store: &mut Store| store.append(log, now, &header, &commit, None);
    world.store.with_producer_reserve(None, append).unwrap();
    append_marker(&mut world, log, producer, 0);

    for other in 1000..1100 {
        append_marker(&mut world, log, other, 0);
        world.settle();
    }
    assert_eq!(world.store.producer_status(log, 1000).epoch, -1);
    assert!(world.store.admits_producer(log, producer, None));
}

#[test]
fn an_abort_does_not_admit_a_rejected_producer() {
    let (mut world, log, rejected) = filled_with_open_transactions();
    append_marker(&mut world, log, rejected, 0);
    world.settle();
    let retry = begin(&mut world, log, rejected);
    assert_eq!(retry, Err(AppendError::TooManyProducers));

    append_marker(&mut world, log, 0, 0);
    begin(&mut world, log, 0).expect("an admitted producer goes on");
}

#[test]
fn offset_commits_of_a_large_party_use_a_part_of_the_reserve() {
    let mut world = World::new(limited());
    let (log, large) = (world.create(partition(0)), party("large"));
    let [unknown, of_marker, paid_since, of_earlier_leader] = [1001, 1002, 1003, 1004];
    append_marker(&mut world, log, paid_since, 0);
    world.store.charge_producer(log, paid_since, &large);
    begin(&mut world, log, of_earlier_leader).unwrap();
    assert!(world.store.admits_producer(log, unknown, None));

    (0..1000).find(|producer| start_as(&mut world, log, &large, *producer).is_err());
    let of_aborts = world.create(partition(1));
    (3000..3100).for_each(|producer| append_marker(&mut world, of_aborts, producer, 0));
    assert!(used(&world) > LIMIT * 95 / 100);
    assert!(world.store.admits_producer(log, unknown, Some(&large)));

    let second = party("second");
    (2000..3000).find(|producer| start_as(&mut world, log, &second, *producer).is_err());
    append_marker(&mut world, log, of_marker, 0);
    let admitted = [unknown, of_marker, paid_since, of_earlier_leader]
        .map(|producer| world.store.admits_producer(log, producer, Some(&large)));
    assert_eq!(admitted, [false, false, true, true]);

    let admitted = [Some(&party("small")), Some(&second), None]
        .map(|account| world.store.admits_producer(log, unknown, account));
    assert_eq!(admitted, [true, false, false]);
}

#[test]
fn a_core_keeps_its_few_active_producers_while_another_fills_the_limit() {
    let mut config = limited();
    config.producer_bytes.cores = 2;
    let mut other_core = Allowance::new(config.producer_bytes.clone());
    let mut world = World::new(config.clone());
    let log = world.create(partition(0));
    world.append(log, &first_batch(1)).unwrap();
    world.settle();
    let image = world.restart(config, Keep::Nothing);
    other_core.set(LIMIT);
    let (log, _) = world.recover(&image, partition(0)).unwrap();
    world.pass_ms(1000);
    assert!(world.append(log, &first_batch(1)).unwrap().duplicate);
}

#[test]
fn a_follower_takes_every_batch_and_stays_within_the_limit() {
    let mut world = World::new(limited());
    let log = world.store.create(PartitionSpec {
        quorum: Quorum::OfSeveral,
        ..partition(0)
    });
    for producer in 0..1000 {
        let mut bytes = first_batch(producer).bytes();
        patch_offset_and_epoch(&mut bytes, Offset(producer), Epoch(0));
        let header = BatchHeader::parse(&bytes).unwrap();
        world
            .store
            .append_replicated(log, world.now, &header, &bytes)
            .unwrap();
        world.settle();
        world.store.commit(log, Offset(producer), &mut Vec::new());
        world.pass_ms(1);
        assert!(used(&world) <= LIMIT);
    }
    assert_eq!(world.store.producer_status(log, 900).epoch, 0);
}

#[test]
fn aborted_ranges_at_their_limit_stop_transactions_until_records_are_deleted() {
    let mut world = World::new(StoreConfig {
        aborted_bytes: NodeLimit::of_one_core(4000),
        ..test_config()
    });
    let [log, other] = [0, 1].map(|index| world.create(partition(index)));
    let rejected = (0..200).find_map(|_| abort_one(&mut world, log).err());
    assert_eq!(rejected, Some(AppendError::TooManyTransactions));
    world.tick();
    assert!(
        world
            .events
            .iter()
            .any(|it| matches!(it, StoreEvent::ProducerMemoryShort))
    );
    world.append(log, &first_batch(2)).unwrap();
    begin(&mut world, other, 1).unwrap();
    world.store.delete_records(log, Offset(100)).unwrap();
    world.settle();
    abort_one(&mut world, log).unwrap();
}

#[test]
fn snapshots_do_not_grow_with_the_aborted_ranges_of_the_log() {
    let mut world = World::new(test_config());
    let mut log = world.create(partition(0));
    for round in 0..4 {
        (0..100).for_each(|_| abort_one(&mut world, log).unwrap());
        world.outlast_removals();
        if round % 2 == 0 {
            world.shutdown();
        }
        let image = world.restart(test_config(), Keep::Nothing);
        log = world.recover(&image, partition(0)).unwrap().0;
    }
    assert_eq!(aborted(&world, log).len(), 400);
    let files = world.disk.image();
    let sizes = Vec::from_iter(snapshots(&world).iter().map(|it| files[it].len()));
    assert!(
        sizes.len() > 20 && sizes.iter().all(|it| *it < 2048),
        "{sizes:?}"
    );
}

#[test]
fn no_loss_of_snapshots_loses_an_aborted_range() {
    for lost in 0..256 {
        let mut world = World::new(test_config());
        let mut log = world.create(partition(0));
        let first = if lost & 64 == 0 { 0 } else { 15 };
        for count in [70, 140] {
            (0..70).for_each(|_| abort_one(&mut world, log).unwrap());
            world.store.delete_records(log, Offset(2 * first)).unwrap();
            world.outlast_removals();
            if lost & 128 == 0 {
                world.shutdown();
            }
            let image = world.restart(test_config(), Keep::Nothing);
            for (at, path) in snapshots(&world).iter().enumerate().take(6) {
                if count == 70 && lost >> at & 1 == 1 {
                    world.disk.remove(path).unwrap();
                }
            }
            log = world.recover(&image, partition(0)).unwrap().0;
            let wanted = Vec::from_iter((first..count).map(|it| 2 * it));
            assert_eq!(aborted(&world, log), wanted, "lost: {lost:b}");
        }
    }
}

#[test]
fn the_largest_party_leaves_the_reserve_to_others_and_is_evicted_first() {
    let accounts = Accounts::of_one_core();
    let parties = ["other", "careless"].map(|name| accounts.of(Party::Principal(name.into())));
    let mut world = World::new(StoreConfig {
        producer_bytes: NodeLimit::of_one_core(8 * LIMIT),
        ..test_config()
    });
    let logs = [0, 1].map(|index| world.create(partition(index)));
    let start = |world: &mut World, party: usize, producer| {
        start_as(world, logs[party], &parties[party], producer)
    };

    start(&mut world, 0, 0).unwrap();
    world.pass_ms(1000);
    let rejection = (2..10_000).find_map(|producer| start(&mut world, 1, producer).err());
    assert_eq!(rejection, Some(AppendError::TooManyProducers));
    start(&mut world, 0, 1).expect("the reserve is left");

    let held = parties[1].held(Resource::ProducerBytes);
    world.pass_ms(61_000);
    world.tick();
    assert!(parties[1].held(Resource::ProducerBytes) < held);
    assert_eq!(world.store.describe_producers(logs[0]).len(), 2);
}

#[test]
fn a_log_with_many_unpaid_producers_does_not_expose_a_small_party_to_eviction() {
    let mut world = World::new(StoreConfig {
        producer_bytes: NodeLimit::of_one_core(8 * LIMIT),
        ..test_config()
    });
    let [own, mixed, of_large] = [0, 1, 2].map(|index| world.create(partition(index)));
    start_as(&mut world, own, &party("idle"), 0).unwrap();
    world.pass_ms(1000);
    for producer in 1000..1400 {
        append_marker(&mut world, mixed, producer, 0);
    }
    start_as(&mut world, mixed, &party("small"), 1).unwrap();
    world.pass_ms(61_000);

    let large = party("large");
    for producer in 2000..2900 {
        start_as(&mut world, of_large, &large, producer).unwrap();
        world.pass_ms(10);
    }
    assert!(world.store.producer_memory().evicted > 0);
    assert!(world.append(own, &first_batch(0)).unwrap().duplicate);
}

/// A log of twelve producers that has just rolled, and whether its second segment has a snapshot.
fn rolled_with_a_queued_snapshot() -> (World, LogId, impl Fn(&World) -> bool) {
    let mut world = World::new(test_config());
    world.store.shorten_snapshot_slices();
    let log = world.create(partition(0));
    for producer in 0..12 {
        let batch = Batch::of(1, 600).by_producer(producer, 0, 0);
        world.append(log, &batch).expect("appends");
    }
    world.settle();
    world.append(log, &Batch::of(1, 10 << 10)).expect("rolls");
    world.settle();

    let path = LogFile::Producers(Offset(12), world.store.epoch(log)).path(&directory(0));
    (world, log, move |world: &World| {
        world.disk.read(&path, 0, &mut [0]).is_ok()
    })
}

#[test]
fn a_deleted_segment_stays_until_the_last_slice_of_the_snapshot() {
    let (mut world, log, has_snapshot) = rolled_with_a_queued_snapshot();
    world
        .store
        .delete_records(log, Offset(12))
        .expect("in range");
    for _ in 0..3 {
        world.settle();
        assert!(!has_snapshot(&world));
        assert_eq!(world.store.segments(log).count(), 2);
        world.pass_ms(1);
    }

    world.settle();
    assert!(has_snapshot(&world));
    assert_eq!(world.store.segments(log).count(), 1);
}

#[test]
fn a_clean_stop_needs_no_tick_for_a_queued_snapshot() {
    let (mut world, _, has_snapshot) = rolled_with_a_queued_snapshot();
    world.shutdown();
    assert!(has_snapshot(&world));
}
