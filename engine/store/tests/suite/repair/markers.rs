//! A repair brings back producers that the log knew only by their markers.

use super::{commit, peer_of, repair, replica, segments};
use crate::producer_memory::{append_marker, limited, used};
use crate::support::disk::Keep;
use crate::support::verification::{self, BLOCK};

#[test]
fn repaired_markers_stay_within_their_part_of_the_limit() {
    let mut world = verification::world();
    let log = world.create(replica());
    for producer in 0..120 {
        append_marker(&mut world, log, producer, 0);
        world.settle();
    }
    commit(&mut world, log, 120);
    world.pass_ms(100);
    world.settle();
    let config = limited();
    let limit = config.producer_bytes.max;
    assert!(used(&world) > limit * 3 / 4);

    let (peer, path) = (peer_of(&world, log), &segments(&world)[0]);
    world.disk.damage(path, |bytes| bytes[BLOCK..].fill(0));
    let image = world.restart(config, Keep::All);
    let (log, _) = world.recover(&image, replica()).expect("recovers");
    repair(&mut world, log, &peer, 7);

    assert!((limit * 45 / 100..=limit * 55 / 100).contains(&used(&world)));
}
