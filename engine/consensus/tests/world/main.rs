//! A partition in a world of its own: replicas over logs in memory, a controller or none, connections that
//! break, processes that are killed, power that is lost. Every step is drawn from a seed.
//!
//! What must hold is checked as it happens: what was committed once is in the log of everybody who leads
//! later and of everybody who calls it committed, and is never cut. When the faults have ended all
//! replicas come to the same log, and new records are committed.

mod changes;
mod checks;
mod log;
mod metadata;
mod node;
mod run;
mod seeds;
mod stories;
mod voters;

use run::World;

fn run_seeds(elects_itself: bool) -> run::Counts {
    let mut sum = run::Counts::default();
    let run = |seed| World::new(seed, elects_itself).run();
    seeds::run_seeds(6_000, run, |counts| sum.add(&counts));
    println!("{sum:?}");
    sum
}

#[test]
fn what_is_committed_stays_and_replicas_end_up_equal() {
    run_seeds(false).check();
}

#[test]
fn replicas_that_elect_their_leader_themselves_lose_nothing_either() {
    let counts = run_seeds(true);
    let happened = [counts.leaders, counts.committed, counts.voters_changed];
    assert!(happened.iter().all(|count| *count > 0), "{counts:?}");
}
