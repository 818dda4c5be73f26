//! Batches that reach a follower corrupt.

use std::cell::Cell;
use std::rc::Rc;

use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, NodeId};
use highwater_peer::Frame;
use highwater_replication::Effect;

use crate::arbitrary::inject;
use crate::batch;
use crate::repair::{PARTITION, damage, repaired, replica, world};
use crate::run::World;

const MS: u64 = 1_000_000;

/// Flips a bit at this position of the next `times` pieces of the metadata log, or of the partition, that
/// reach a node. Returns how many are left.
fn corrupt(
    world: &mut World,
    node: usize,
    (is_metadata, at): (bool, usize),
    times: u64,
) -> Rc<Cell<u64>> {
    let left = Rc::new(Cell::new(times));
    let places: Vec<_> = world.machines.services().map(|it| it.0).collect();
    for place in places {
        let left = Rc::clone(&left);
        let tamper = move |frame: &mut [u8]| {
            let entry_bytes = u32::from_le_bytes(frame[4..8].try_into().expect("four"));
            let batches = &mut frame[8 + entry_bytes as usize..];
            let metadata_bytes = batch::of_metadata(0).len();
            let is_it = |it: BatchHeader| (it.total_bytes() == metadata_bytes) == is_metadata;
            if place.machine == node
                && left.get() > 0
                && BatchHeader::parse(batches).is_ok_and(is_it)
            {
                batches[at] ^= 1;
                left.set(left.get() - 1);
            }
        };
        world.machines.service_mut(place).expect("it runs").tamper = Some(Box::new(tamper));
    }
    left
}

fn faults(world: &World, is_it: impl Fn(&Effect) -> bool) -> usize {
    let faults = world.machines.services().flat_map(|it| &it.1.faults);
    faults.filter(|fault| is_it(fault)).count()
}

fn reports(world: &World) -> usize {
    faults(world, |it| matches!(it, Effect::CorruptionReported { .. }))
}

fn losses(world: &World) -> u64 {
    world.machines.services().map(|it| it.1.losses).sum()
}

/// Base offset, length and epoch are the first 16 bytes, and outside the CRC.
#[test]
fn a_corrupt_batch_is_reported_and_sent_again_on_the_same_link() {
    let mut world = world(1);
    let follower = (world.leaders(PARTITION)[0].machine + 1) % 3;
    let losses_before = losses(&world);
    for at in (0..=17).chain([HEADER_BYTES]) {
        let before = reports(&world);
        corrupt(&mut world, follower, (false, at), 1);
        // The log has room for ten lines a second.
        world.pass(125 * MS);
        assert_eq!(reports(&world), before + 1, "byte {at}");
    }
    let rejections = faults(&world, |it| matches!(it, Effect::Rejected(_)));
    assert_eq!(
        (rejections, losses(&world)),
        (reports(&world), losses_before)
    );
    world.finish();
}

#[test]
fn so_is_one_of_the_metadata_log() {
    for at in [6, 7, 11, 15, HEADER_BYTES] {
        let mut world = world(2);
        let controller = world
            .machines
            .services()
            .find(|it| it.1.replicator.is_controller());
        let follower = (controller.expect("there is one").0.machine + 1) % 3;
        world.kill(follower);
        world.start(follower);
        // Its registration is a record.
        corrupt(&mut world, follower, (true, at), 1);
        world.pass(500 * MS);
        assert_eq!(reports(&world), 1, "byte {at}");
        world.finish();
    }
}

#[test]
fn lasting_corruption_causes_no_busy_loop() {
    let mut world = world(3);
    let follower = (world.leaders(PARTITION)[0].machine + 1) % 3;
    let (left, losses_before) = (
        corrupt(&mut world, follower, (false, 7), u64::MAX),
        losses(&world),
    );
    // Nobody appends meanwhile, so every piece is one that is sent again.
    world.pass(20 * MS);
    let (until_ns, before) = (world.machines.now().monotonic_ns + 2_000 * MS, left.get());
    while world.machines.next(until_ns).is_some() {}
    let pieces = before - left.replace(0);
    assert!((1..=16).contains(&pieces), "{pieces} pieces in two seconds");
    assert_eq!(losses(&world), losses_before);
    world.finish();
}

#[test]
fn a_leader_repairs_the_place_that_a_follower_reports() {
    let mut world = world(4);
    let leader = world.leaders(PARTITION)[0].machine;
    corrupt(&mut world, leader, (false, 0), 0);
    damage(&mut world, leader, 0);
    let mut frame = Frame::default();
    frame.corrupt(PARTITION, highwater_base::Offset::ZERO);
    let (to, from) = (replica(&world, leader), NodeId((leader as i32 + 1) % 3));
    let mut bytes = Vec::new();
    frame.finish(&mut bytes);
    assert!(inject(&mut world, to, from, &bytes[4..]));
    world.pass(100 * MS);
    assert!(repaired(&world, leader) > 0);
    world.finish();
}
