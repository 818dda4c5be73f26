//! Space that is only reserved gives way to records.

use highwater_base::Offset;
use highwater_base::volume::VolumeSpace;
use highwater_store::{AppendError, LogConfig, StoreConfig};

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

#[test]
fn an_overdrawn_volume_takes_only_essential_records() {
    const SINCE_MS: i64 = 1234;
    let config = StoreConfig::default();
    let mut world = World::new(config.clone());
    let [log, essential] =
        [0, 1].map(|partition| world.create(spec(partition, LogConfig::default())));
    world.store.set_essential(essential);
    let batch = Batch::of(1, 100);
    world.append(log, &batch).expect("room");
    world.settle();

    config.volume.set_overdrawn_since_ms(Some(SINCE_MS));
    assert_eq!(world.append(log, &batch).err(), Some(AppendError::DiskFull));
    world
        .append(essential, &batch)
        .expect("it may use the reserve");
    assert!(world.store.lacks_room());
    assert_eq!(world.store.disk_full_since_ms(log, 0), Some(SINCE_MS));

    config.volume.set_overdrawn_since_ms(None);
    world.append(log, &batch).expect("room");
    assert!(!world.store.lacks_room());
}
