//! How long a partition has no leader, in a cluster whose network and disks take their usual time. All of
//! it is virtual time, the same in every run.

use highwater_base::prng::Prng;
use highwater_base::{CoreId, Offset, PartitionIndex, TopicId};
use highwater_consensus::Partition;
use highwater_replication::ControlPlane;
use highwater_sim_machines::Place;

use crate::run::World;

const MS: u64 = 1_000_000;
const NODES: usize = 3;
const SEEDS: u64 = 12;
/// Shortest and longest way from one machine to another.
const WAY_NS: (u64, u64) = (50_000, 150_000);
/// No cluster takes that long for anything.
const GRACE_MS: u64 = 10_000;

/// What happens to a leader.
#[derive(Clone, Copy, Debug)]
enum Loss {
    /// Its process is killed: connections are reset, and new ones refused.
    Killed,
    /// Its machine loses power: nobody answers.
    PowerLost,
}

fn partition(number: usize) -> Partition {
    (TopicId([1; 16]), PartitionIndex(number as i32))
}

/// Who leads a partition, and up to where it is committed there.
fn leader(world: &World, number: usize) -> Option<(Place, Offset)> {
    let place = *world.leaders(partition(number)).last()?;
    let core = world.machines.service(place)?;
    Some((
        place,
        core.store.committed_end(core.logs[&partition(number)]),
    ))
}

/// Lets time pass until something is so; how long it took, in milliseconds.
pub fn wait(world: &mut World, is_so: impl Fn(&World) -> bool) -> u64 {
    let from_ns = world.machines.now().monotonic_ns;
    while !is_so(world) {
        world.pass(MS / 4);
        let took_ms = (world.machines.now().monotonic_ns - from_ns) / MS;
        assert!(took_ms < GRACE_MS, "it never happens:\n{world}");
    }
    (world.machines.now().monotonic_ns - from_ns) / MS
}

/// For how long nothing is committed in a partition whose leader is lost, in milliseconds. `None` when no
/// partition is led by the controller, or all are.
fn gap_ms(seed: u64, loss: Loss, is_controller: bool) -> Option<u64> {
    let mut world = World::with(Prng::new(seed), NODES, NODES, NODES as u32, WAY_NS);
    (0..NODES).for_each(|node| world.start(node));
    let is_led = |world: &World, number| leader(world, number).is_some_and(|it| it.1 > Offset(20));
    wait(&mut world, |world| {
        (0..NODES).all(|number| is_led(world, number))
    });
    let services = world.machines.services();
    let controls =
        |core: &crate::core::Core| core.replicator.control()?.is_controller().then_some(());
    let mut controllers = services.filter(|it| controls(it.1).is_some());
    let controller = controllers.next().expect("there is one").0.machine;
    drop(controllers);
    let led = (0..NODES).map(|number| (number, leader(&world, number).expect("it is led")));
    let mut led = led.filter(|(_, (place, _))| (place.machine == controller) == is_controller);
    let (number, (lost, committed)) = led.next()?;
    drop(led);
    match loss {
        Loss::Killed => world.kill(lost.machine),
        Loss::PowerLost => world.machines.lose_power(lost.machine),
    }
    let goes_on = |world: &World| leader(world, number).is_some_and(|it| it.1 > committed.plus(2));
    Some(wait(&mut world, goes_on))
}

/// The longest gap of several clusters.
fn longest_ms(loss: Loss, is_controller: bool) -> u64 {
    let gaps = (0..SEEDS).filter_map(|seed| gap_ms(seed, loss, is_controller));
    let mut gaps: Vec<u64> = gaps.collect();
    gaps.sort_unstable();
    assert!(gaps.len() > SEEDS as usize / 3, "{gaps:?}");
    let (median, last) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
    println!("{loss:?}, controller {is_controller}: median {median} ms, longest {last} ms");
    last
}

#[test]
fn a_partition_whose_leader_is_killed_goes_on_soon() {
    // A request of a disk may take 80 ms.
    assert!(longest_ms(Loss::Killed, false) <= 120);
    assert!(longest_ms(Loss::Killed, true) <= 240);
}

#[test]
fn a_partition_whose_leader_loses_power_goes_on_within_a_lease_and_an_election() {
    assert!(longest_ms(Loss::PowerLost, false) <= 700);
    assert!(longest_ms(Loss::PowerLost, true) <= 1_000);
}

/// The machine whose control plane is so.
fn machine_where(world: &World, is_so: impl Fn(&ControlPlane) -> bool) -> Option<usize> {
    let mut services = world.machines.services();
    let found = services.find(|(_, core)| core.replicator.control().is_some_and(&is_so));
    found.map(|(place, _)| place.machine)
}

#[test]
fn an_elected_node_that_cannot_apply_the_metadata_leaves_it_to_another() {
    let is_only_elected = |control: &ControlPlane| control.leads() && !control.is_controller();
    let mut world = World::with(Prng::new(1), NODES, NODES, NODES as u32, WAY_NS);
    (0..NODES).for_each(|node| world.start(node));
    wait(&mut world, |world| {
        (0..NODES).all(|number| leader(world, number).is_some())
    });

    let former = machine_where(&world, ControlPlane::is_controller).expect("there is one");
    world.kill(former);
    wait(&mut world, |world| {
        machine_where(world, is_only_elected).is_some()
    });
    let elected = machine_where(&world, is_only_elected).expect("it was just found");
    let place = Place {
        machine: elected,
        core: CoreId(0),
    };
    let core = world.machines.service_mut(place).expect("it runs");
    core.has_stopped_applying = true;
    world.start(former);

    world.pass(20_000 * MS);
    let controller = machine_where(&world, ControlPlane::is_controller);
    assert!(controller.is_some_and(|it| it != elected), "{world}");
}
