//! When a node is said to be in sync.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_base::{NodeId, Offset};
use highwater_consensus::Partition;

use crate::failover::wait;
use crate::run::World;

const MS: u64 = 1_000_000;
const NODES: usize = 3;
const WAY_NS: (u64, u64) = (50_000, 150_000);

/// Whether every core of the other nodes takes this one for in sync, or none does.
fn is_in_sync(world: &World, node: usize, expected: bool) -> bool {
    let others = world.machines.services();
    let mut others = others.filter(|(place, _)| place.machine != node);
    others.all(|(_, core)| core.in_sync.contains(&NodeId(node as i32)) == expected)
}

/// How far each partition is on the disks of a node.
fn ends(world: &World, node: usize) -> BTreeMap<Partition, Offset> {
    let cores = world.machines.services();
    let cores = cores.filter(|(place, _)| place.machine == node);
    let ends = cores.flat_map(|(_, core)| {
        let logs = core.logs.iter();
        logs.map(|(partition, log)| (*partition, core.store.durable_end(*log)))
    });
    ends.collect()
}

#[test]
fn a_node_that_comes_back_is_in_sync_when_it_has_what_it_missed() {
    for seed in 0..6 {
        let (lost, partitions) = (seed as usize % NODES, 4);
        let mut world = World::with(Prng::new(seed), NODES, NODES, partitions, WAY_NS);
        (0..NODES).for_each(|node| world.start(node));
        wait(&mut world, |world| is_in_sync(world, lost, true));
        world.kill(lost);
        wait(&mut world, |world| is_in_sync(world, lost, false));
        world.pass(2_000 * MS);
        let missed = ends(&world, (lost + 1) % NODES);
        world.start(lost);
        let had = ends(&world, lost);
        assert!(missed.iter().all(|(partition, end)| had[partition] < *end));
        let took_ms = wait(&mut world, |world| is_in_sync(world, lost, true));
        println!("seed {seed}: in sync after {took_ms} ms");
        let has = ends(&world, lost);
        assert!(missed.iter().all(|(partition, end)| has[partition] >= *end));
    }
}
