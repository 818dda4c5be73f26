//! Space that is only reserved gives way to records.

use highwater_base::Offset;
use highwater_base::volume::VolumeSpace;
use highwater_store::{LogConfig, StoreConfig};

use crate::support::disk::Keep;
use crate::support::{Batch, World, spec};

#[test]
fn an_idle_log_returns_its_reserved_space_when_little_is_free() {
    let config = StoreConfig {
        journal_bytes: 0,
        ..StoreConfig::default()
    };
    let set_free = |usable_bytes| {
        config.volume.write(VolumeSpace {
            total_bytes: 1 << 30,
            usable_bytes,
        })
    };
    let produce_5_mb = |world: &mut World, log| {
        for _ in 0..10 {
            world.append(log, &Batch::of(1, 500_000)).expect("room");
            world.settle();
        }
    };
    let allocated_mib = |world: &mut World| {
        world.outlast_removals();
        world.disk.allocated_bytes("topics") >> 20
    };

    set_free(1 << 30);
    let mut world = World::new(config.clone());
    let log = world.create(spec(0, LogConfig::default()));
    produce_5_mb(&mut world, log);
    assert_eq!(allocated_mib(&mut world), 40);

    set_free(10 << 20);
    assert_eq!(allocated_mib(&mut world), 5);
    produce_5_mb(&mut world, log);
    assert_eq!(allocated_mib(&mut world), 10);

    let image = world.restart(config.clone(), Keep::Nothing);
    let (_, report) = world
        .recover(&image, spec(0, LogConfig::default()))
        .expect("it recovers");
    assert_eq!((report.end, report.holes), (Offset(20), vec![]));
}
