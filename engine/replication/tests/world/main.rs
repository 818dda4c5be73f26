//! A cluster of machines in memory: cores with real stores, the frames that nodes send each other, a
//! metadata log whose voters elect its leader, partitions with replicas on some of the nodes. Processes
//! are killed and start again with another number of cores, power is lost, processes stand still,
//! connections break, ways are cut in one direction. Everything is drawn from a seed.
//!
//! The protocol of one partition alone is tried with many more seeds in `highwater-consensus`.

mod arbitrary;
mod batch;
mod core;
mod corruption;
mod failover;
mod in_sync;
mod node;
mod repair;
mod reset;
mod run;
#[path = "../../../consensus/tests/world/seeds.rs"]
mod seeds;

use run::{Counts, World};

#[test]
fn a_cluster_loses_nothing_that_it_has_acknowledged() {
    let mut sum = Counts::default();
    seeds::run_seeds(100, |seed| World::new(seed).run(), |counts| sum.add(counts));
    println!("{sum:?}");
    sum.check();
}
