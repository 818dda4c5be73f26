//! Each party pays for exactly its own producers.

use highwater_base::account::{Account, Resource};
use highwater_base::allowance::NodeLimit;
use highwater_base::limits::PRODUCERS_PER_PARTITION_MAX;
use highwater_store::{LogConfig, StoreConfig};

use crate::producer_memory::{
    append_as, append_marker, first_batch, limited, partition, party, start_as,
    transactional_batch, used,
};
use crate::support::disk::Keep;
use crate::support::{Batch, World, spec, test_config};

const EXPIRATION_MS: u64 = 3_600_000;

fn expiring() -> StoreConfig {
    StoreConfig {
        producer_id_expiration_ms: EXPIRATION_MS as i64,
        ..test_config()
    }
}

/// Lets two thirds of the expiration pass, so a producer is gone after the second call.
fn age(world: &mut World) {
    world.pass_ms(EXPIRATION_MS * 2 / 3);
    world.settle();
}

fn held(party: &Account) -> usize {
    party.held(Resource::ProducerBytes)
}

#[test]
fn expired_producers_are_refunded_in_full_beside_markers() {
    let mut world = World::new(expiring());
    let (log, user) = (world.create(partition(0)), party("user"));
    for producer in 0..50 {
        start_as(&mut world, log, &user, producer).unwrap();
    }
    age(&mut world);
    for producer in 1000..1100 {
        append_marker(&mut world, log, producer, 0);
    }
    assert!(held(&user) > 0);

    age(&mut world);
    assert_eq!(world.store.describe_producers(log).len(), 100);
    assert_eq!(held(&user), 0);
}

#[test]
fn expired_producers_are_refunded_in_full_beside_recovered_ones() {
    let mut world = World::new(expiring());
    let (log, user) = (world.create(partition(0)), party("user"));
    for producer in 1000..1010 {
        world.append(log, &first_batch(producer)).unwrap();
    }
    world.shutdown();
    let image = world.restart(expiring(), Keep::Nothing);
    let (log, _) = world.recover(&image, partition(0)).unwrap();

    start_as(&mut world, log, &user, 0).unwrap();
    age(&mut world);
    for producer in 1000..1010 {
        let batch = Batch::of(1, 10).by_producer(producer, 0, 1);
        world.append(log, &batch).unwrap();
    }
    assert!(held(&user) > 0);

    age(&mut world);
    assert_eq!(world.store.describe_producers(log).len(), 10);
    assert_eq!(held(&user), 0);
}

#[test]
fn only_the_party_of_an_expired_producer_is_refunded() {
    let mut world = World::new(expiring());
    let log = world.create(partition(0));
    let [early, late] = ["early", "late"].map(party);
    start_as(&mut world, log, &early, 1).unwrap();
    let each = held(&early);
    age(&mut world);
    start_as(&mut world, log, &late, 2).unwrap();

    age(&mut world);
    assert_eq!([held(&early), held(&late)], [0, each]);

    world.drop_partition(log);
    assert_eq!(held(&late), 0);
}

#[test]
fn a_party_pays_for_exactly_its_producers_in_a_full_table() {
    let mut world = World::new(StoreConfig {
        producer_bytes: NodeLimit::of_one_core(1 << 30),
        ..test_config()
    });
    let (log, user) = (world.create(spec(0, LogConfig::default())), party("user"));
    for producer in 0..=PRODUCERS_PER_PARTITION_MAX as i64 {
        start_as(&mut world, log, &user, producer).unwrap();
    }

    assert!(world.store.describe_producers(log).len() < PRODUCERS_PER_PARTITION_MAX);
    assert_eq!(held(&user), used(&world));
}

#[test]
fn markers_that_make_room_refund_nothing() {
    let mut world = World::new(limited());
    let (log, careless) = (world.create(partition(0)), party("careless"));
    for producer in 0..150 {
        start_as(&mut world, log, &careless, producer).unwrap();
    }
    let held = careless.held(Resource::ProducerBytes);

    let other = world.create(partition(1));
    for producer in 1000..1200 {
        append_marker(&mut world, [log, other][producer as usize % 2], producer, 0);
        world.settle();
    }
    assert_eq!(careless.held(Resource::ProducerBytes), held);
}

#[test]
fn evicting_idle_markers_refunds_nothing() {
    let mut world = World::new(limited());
    let (log, careless) = (world.create(partition(0)), party("careless"));
    for producer in 1000..1070 {
        append_marker(&mut world, log, producer, 0);
    }
    world.settle();
    let of_markers = used(&world);
    world.pass_ms(61_000);

    start_as(&mut world, log, &careless, 0).unwrap();
    let each = used(&world) - of_markers;
    for producer in 1..150 {
        start_as(&mut world, log, &careless, producer).unwrap();
        world.pass_ms(100);
    }
    assert!(world.store.producer_memory().evicted > 0);
    assert_eq!(careless.held(Resource::ProducerBytes), 150 * each);
}

#[test]
fn the_first_batch_after_a_marker_costs_as_much_as_that_of_a_new_producer() {
    let mut world = World::new(limited());
    let (log, user) = (world.create(partition(0)), party("user"));
    let mut cost_of_batch = |has_marker: bool, producer| {
        if has_marker {
            append_marker(&mut world, log, producer, 0);
        }
        let (before, batch) = (held(&user), transactional_batch(&world, log, producer));
        append_as(&mut world, log, &user, &batch).unwrap();
        held(&user) - before
    };

    let of_new = cost_of_batch(false, 1);
    assert!(of_new > 0);
    assert_eq!(cost_of_batch(true, 2), of_new);
    assert_eq!(cost_of_batch(true, 2), 0, "its second batch");
}

#[test]
fn the_party_of_a_known_producer_pays_for_its_first_transaction() {
    for has_marker in [false, true] {
        let mut world = World::new(limited());
        let log = world.create(partition(0));
        let [first, second] = ["first", "second"].map(party);
        start_as(&mut world, log, &first, 1).unwrap();
        let idempotent = held(&first);
        if has_marker {
            append_marker(&mut world, log, 1, 0);
        }

        let batch = transactional_batch(&world, log, 1);
        append_as(&mut world, log, &second, &batch).unwrap();
        assert!(used(&world) > idempotent);
        assert_eq!([held(&first), held(&second)], [used(&world), 0]);
    }
}
