//! A replica's doubt about its log outlasts restarts and resets, until it has caught up with a leader.

use highwater_base::Offset;
use highwater_store::{LogConfig, LogId, PartitionSpec, Quorum, RecoveryReport};

use crate::support::disk::Keep;
use crate::support::{Batch, World, spec, test_config};

fn replica_spec() -> PartitionSpec {
    PartitionSpec {
        quorum: Quorum::OfSeveral,
        ..spec(0, LogConfig::default())
    }
}

fn replica() -> (World, LogId) {
    let mut world = World::new(test_config());
    let log = world.create(replica_spec());
    world.append(log, &Batch::of(2, 100)).expect("room");
    world.settle();
    (world, log)
}

fn restart_cleanly(world: &mut World) -> (LogId, RecoveryReport) {
    world.shutdown();
    let image = world.restart(test_config(), Keep::Nothing);
    world.recover(&image, replica_spec()).expect("recovers")
}

#[test]
fn a_clean_stop_does_not_end_the_doubt_about_a_tail() {
    let (mut world, log) = replica();
    let key = world.store.key(log).expect("it is there");
    world.store.doubt_tail(key);
    let (log, report) = restart_cleanly(&mut world);
    assert!(report.vouch && world.store.is_tail_in_doubt(log));
    world.store.vouch(log);
    let (log, _) = restart_cleanly(&mut world);
    assert!(!world.store.is_tail_in_doubt(log));
}

#[test]
fn a_reset_does_not_verify_a_log_whose_marks_were_lost() {
    let (mut world, log) = replica();
    let key = world.store.key(log).expect("it is there");
    world.store.doubt_log(key);
    world.store.reset(log, Offset(50));
    // Each step of a reset takes a turn.
    for _ in 0..10 {
        world.settle();
    }
    assert_eq!(world.store.log_start(log), Offset(50));
    let (log, report) = restart_cleanly(&mut world);
    assert_eq!((report.log_start, report.vouch), (Offset(50), false));
    world.store.vouch(log);
    assert!(restart_cleanly(&mut world).1.vouch);
}
