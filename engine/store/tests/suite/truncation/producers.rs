//! A log that is reset takes over its leader's producer state.

use highwater_base::prng::Prng;
use highwater_base::{Epoch, Offset};
use highwater_store::{LogId, StoreEvent};

use super::{Replica, config_of, recover, run_without_room};
use crate::support::disk::Keep;
use crate::support::{Batch, World};

/// The leader's first offset.
const FIRST: Offset = Offset(20);

fn batch(producer: i64, sequence: i32) -> Batch {
    Batch::of(1, 10).by_producer(producer, 0, sequence)
}

/// Producer 7 wrote offsets 18 and 19, and seven more that are not committed. Producer 8 wrote offset 20.
fn exported() -> Vec<u8> {
    let mut leader = Replica::new(config_of(0));
    leader.begin_epoch(Epoch(1));
    let first = (0..18).map(|_| Batch::of(1, 10));
    let committed = first.chain([batch(7, 0), batch(7, 1), batch(8, 0)]);
    for batch in committed.chain((2..9).map(|sequence| batch(7, sequence))) {
        leader.world.append(leader.log, &batch).expect("room");
    }
    let (store, log) = (&mut leader.world.store, leader.log);
    assert_eq!(
        store.export_producers(log, FIRST),
        None,
        "it is not committed"
    );
    store.commit(log, FIRST.plus(1), &mut Vec::new());
    store.export_producers(log, FIRST).expect("it is committed")
}

/// A follower with five committed records, whose reset has begun.
fn resetting() -> Replica {
    let mut follower = Replica::new(config_of(0));
    follower.begin_epoch(Epoch(1));
    assert!((0..5).all(|_| follower.append(&Batch::of(1, 900))));
    follower.commit(Offset(5));
    follower.world.settle();
    reset(&mut follower, &exported()).expect("it is valid");
    follower
}

fn reset(follower: &mut Replica, state: &[u8]) -> Result<(), &'static str> {
    let World { store, now, .. } = &mut follower.world;
    store.reset_with_producers(*now, follower.log, (FIRST, Epoch(1)), state)
}

fn assert_has_state(world: &mut World, log: LogId) {
    world.lead(log, Epoch(1));
    let resent = world.append(log, &batch(7, 0)).expect("it is known");
    assert_eq!((resent.duplicate, resent.base_offset), (true, Offset(18)));
    for next in [batch(8, 0), batch(7, 2)] {
        let appended = world.append(log, &next).expect("it is the next one");
        assert!(
            !appended.duplicate,
            "the state covers nothing from the log start on"
        );
    }
}

#[test]
fn no_power_loss_leaves_the_new_log_without_the_state() {
    let (mut old, mut new) = (0, 0);
    for seed in 0..8 {
        let (mut follower, mut prng) = (resetting(), Prng::new(seed));
        follower.world.end_turn();
        while !follower.world.pending.is_empty() {
            let next = prng.below(follower.world.pending.len() as u64);
            follower.world.execute(next as usize);
            follower.world.end_turn();
            for keep in [Keep::All, Keep::Nothing, Keep::Marks] {
                let mut disk = follower.world.disk.clone();
                disk.crash_with(keep, &follower.world.pending, &mut prng);
                let (mut world, log, report) = recover(disk, 0, 1);
                if report.log_start == FIRST {
                    assert_has_state(&mut world, log);
                    new += 1;
                } else {
                    assert_eq!(report.end, Offset(5));
                    old += 1;
                }
            }
        }
        assert_has_state(&mut follower.world, follower.log);
    }
    assert!(old > 0 && new > 0, "{old} {new}");
}

#[test]
fn a_full_disk_postpones_the_reset_and_frees_the_old_records() {
    let mut follower = resetting();
    let (world, log) = (&mut follower.world, follower.log);
    run_without_room(world);
    let has_ended = |event: &StoreEvent| matches!(event, StoreEvent::Truncated { .. });
    assert!(world.events.iter().any(has_ended));
    assert!(!world.store.is_reset_to(log, FIRST));
    assert_eq!(world.store.size_bytes(log), 0);
    reset(&mut follower, &exported()).expect("it is valid");
    follower.world.outlast_removals();
    assert!(follower.world.store.is_reset_to(log, FIRST));
    assert_has_state(&mut follower.world, log);
}

#[test]
fn changed_state_is_rejected_or_harmless() {
    let (good, mut prng, mut accepted) = (exported(), Prng::new(1), 0);
    for _ in 0..300 {
        let mut state = good.clone();
        for _ in 0..=prng.below(4) {
            state[16 + prng.below(good.len() as u64 - 16) as usize] = prng.below(256) as u8;
        }
        let mut follower = Replica::new(config_of(0));
        assert!(
            state == good || reset(&mut follower, &state).is_err(),
            "its CRC is wrong"
        );
        let crc = highwater_base::crc::crc32c(&state[16..]);
        state[8..12].copy_from_slice(&crc.to_le_bytes());
        if reset(&mut follower, &state).is_ok() {
            accepted += 1;
            follower.world.outlast_removals();
            follower.world.lead(follower.log, Epoch(1));
            for sequence in 0..3 {
                let _ = follower.world.append(follower.log, &batch(7, sequence));
            }
        }
    }
    assert!((1..300).contains(&accepted), "{accepted}");
}

/// The committed end jumps, and a consumer may wait at the former one.
#[test]
fn a_reset_wakes_the_readers_of_the_log() {
    let mut follower = resetting();
    follower.world.events.clear();
    follower.world.outlast_removals();
    assert!(follower.world.store.is_reset_to(follower.log, FIRST));
    assert_eq!(follower.world.located(), 1);
}
