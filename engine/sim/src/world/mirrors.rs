//! Two clusters: the clients write to the first, and the second mirrors it. Faults hit both.

use highwater_base::prng::Prng;

use super::{Report, World};
use crate::plan::{Kind, Plan};
use crate::programs::mirroring::migrating::Migration;
use crate::programs::mirroring::switching::Operator;
use crate::programs::mirroring::{self, Ending, Site};
use crate::programs::transactional::{Habit, pay, process};
use crate::shape::{DiskFate, Shape, Transactional, pick};

const ENDINGS: [Ending; 5] = [
    Ending::Promotion,
    Ending::Promotion,
    Ending::Failover,
    Ending::Failover,
    Ending::RecreatedSource,
];

/// Two ready clusters of so many nodes.
fn start_sites(
    plan: &Plan,
    shape: Shape,
    (first, second): (usize, usize),
    prng: &mut Prng,
) -> (World, [Site; 2]) {
    let shape = Shape {
        nodes: first + second,
        replication_factor: first as i16,
        partitions: 2,
        offsets_partitions: 1,
        retention_ms: None,
        short_default: None,
        scrubs: false,
        has_wrong_rates: false,
        disk_fate: DiskFate::Intact,
        gap_ms: shape.gap_ms.max(160),
        transactions: Some(Transactional {
            cycle: 1000,
            disturbs_calls: false,
            has_jobs: false,
            is_compacted: prng.chance(1, 2),
        }),
        ..shape
    };
    let mut plan = plan.clone();
    plan.without.extend([
        Kind::Rot,
        Kind::CorruptTails,
        Kind::CorruptMetadata,
        Kind::LiveCorruption,
    ]);
    let mut world = World::new(&plan, shape, prng);
    let sites = [Site(0..first), Site(first..first + second)];
    for Site(machines) in &sites {
        for machine in machines.clone() {
            world.nodes[machine].founders = machines.clone().collect();
            world.nodes[machine].cores_max = 2;
        }
    }
    world.scene.borrow_mut().shape.nodes = first;
    world.heal();
    world.settle("both clusters are ready", World::are_all_ready);
    (world, sites)
}

/// Runs a script against two standalone nodes, without faults.
#[cfg(test)]
pub(crate) fn on_two_sites(script: impl AsyncFnOnce(crate::scene::Shared, [Site; 2]) + 'static) {
    let plan = Plan {
        profile: crate::plan::Profile::Mirrors,
        ..Plan::of(1)
    };
    let mut prng = plan.prng();
    let shape = Shape::draw(&plan, &mut prng);
    let (mut world, sites) = start_sites(&plan, shape, (1, 1), &mut prng);

    // While the scene is busy, the operator interrupts commands at random.
    world.scene.borrow_mut().is_busy = false;
    let running = |scene| async move { script(scene, sites).await };
    world.run_to_end("the script ends", running, 0);
}

pub(super) fn run(plan: &Plan, shape: Shape, mut prng: Prng) -> Report {
    let sizes = pick(&mut prng, &[(1, 1), (1, 1), (1, 3), (1, 3), (3, 1)]);
    let (mut world, sites) = start_sites(plan, shape, sizes, &mut prng);
    let ending = pick(&mut prng, &ENDINGS);
    world.note(|| format!("{sites:?}, {ending:?}"));
    let mut own = || Prng::new(prng.next_u64());
    for habit in [Habit::Reliable, Habit::Erratic] {
        world.add_program("payer", |it| pay(it, habit, own()));
    }
    world.add_program("processor", |it| process(it, own()));
    sites[1].start_copiers(own());
    world.add_program("mirror", |it| {
        mirroring::create_and_watch(it, sites.clone(), ending, own())
    });
    world.pass(400 * super::MS);
    let faults_ms = world.shape.faults_ms / 2;
    world.fail_for(faults_ms);
    world.heal();
    world.scene.borrow_mut().is_busy = false;
    world.settle("all clients are done", |it| {
        it.scene.borrow().unfinished.is_empty()
    });
    world.scene.borrow_mut().is_busy = true;
    world.run_to_end(
        "the mirror ends",
        |it| mirroring::end(it, sites.clone(), ending, own()),
        faults_ms.max(1),
    );
    switch_sites(&mut world, sites.clone(), ending, own());
    migrate(&mut world, sites, own());
    world.report(Default::default())
}

/// In half of the runs, another topic moves between the sites a few times, each under new faults.
fn switch_sites(world: &mut World, sites: [Site; 2], ending: Ending, mut prng: Prng) {
    if prng.chance(1, 2) {
        return;
    }
    // The way back after a failover has started them already.
    if ending != Ending::Failover {
        sites[0].start_copiers(Prng::new(prng.next_u64()));
    }

    let mut operator = Operator::new(world.scene.clone(), sites, Prng::new(prng.next_u64()));
    for _ in 0..pick(&mut prng, &[2, 2, 3, 4]) {
        world.scene.borrow_mut().is_busy = true;
        let faults_ms = 1 + prng.below(world.shape.faults_ms + 1);
        operator = world.run_to_end("the sites switch", |_| operator.switch(), faults_ms);
    }
}

/// In half of the runs, applications move to the second site one by one.
fn migrate(world: &mut World, sites: [Site; 2], mut prng: Prng) {
    if prng.chance(1, 2) {
        return;
    }
    let (is_single, own) = (sites[0].0.len() == 1, Prng::new(prng.next_u64()));
    let faults_ms = |world: &mut World, prng: &mut Prng| {
        world.scene.borrow_mut().is_busy = true;
        1 + prng.below(world.shape.faults_ms / 2 + 1)
    };

    let ms = faults_ms(world, &mut prng);
    let mut migration = world.run_to_end(
        "the migration begins",
        |it| Migration::begin(it, sites, own),
        ms,
    );
    if is_single && prng.chance(1, 4) {
        migration = truncate_source(world, migration);
    }
    let ms = faults_ms(world, &mut prng);
    world.run_to_end("the migration ends", |_| migration.switch(), ms);
}

/// The only node of the source goes back to a backup, and so loses records that were copied.
fn truncate_source(world: &mut World, migration: Migration) -> Migration {
    let restart = |world: &mut World| {
        world.heal();
        world.settle("both clusters are ready", World::are_all_ready);
    };
    world.machines.lose_power(0);
    let backup = world.machines.disk(0).clone();
    restart(world);
    let migration = world.run_to_end(
        "records are copied",
        |_| migration.write_doomed_records(),
        0,
    );

    world.machines.lose_power(0);
    *world.machines.disk(0) = backup;
    restart(world);
    world.scene.borrow_mut().counts.truncated_sources += 1;
    migration
}
