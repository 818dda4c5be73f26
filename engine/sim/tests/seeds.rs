//! The simulated world for a moment; `cargo sim` runs it for as many seeds as anybody wants.

use std::collections::BTreeSet;

use clap::ValueEnum;
use highwater_sim::cluster;
use highwater_sim::cluster::profile::Profile;
use highwater_sim::counts::Counts;
use highwater_sim::parallel::run_all;
use highwater_sim::plan::{Kind, Plan};
use highwater_sim::world::run;

#[test]
fn promises_hold_whatever_fails() {
    let plans: Vec<Plan> = (1..30).map(Plan::of).collect();
    let mut counts = Counts::default();
    run_all(&plans, 2, run, |plan, report| {
        counts += report.unwrap_or_else(|| panic!("{plan}")).counts;
        true
    });
    assert_eq!(counts.missing(), Vec::<&str>::new(), "everything was tried");
}

#[test]
fn a_seed_repeats_itself() {
    let first = run(&Plan::of(3));
    assert!(first.totals.acknowledged > 0);
    assert_eq!(first, run(&Plan::of(3)));
    assert_ne!(first.trace_hash, run(&Plan::of(4)).trace_hash);
}

#[test]
fn a_world_without_faults_and_guests_comes_to_its_end() {
    let without: BTreeSet<Kind> = Kind::value_variants().iter().copied().collect();
    let until_ms = Some(50);
    let report = run(&Plan {
        without,
        until_ms,
        ..Plan::of(3)
    });
    assert!(report.totals.acknowledged > 0);
    assert_eq!(report.counts.kills + report.counts.flipped_bits, 0);
}

#[test]
fn what_is_left_out_does_not_happen() {
    let plan = Plan {
        without: BTreeSet::from([Kind::Kills, Kind::Members]),
        ..Plan::of(3)
    };
    let counts = run(&plan).counts;
    assert_eq!((counts.kills, counts.assignments), (0, 0));
}

#[test]
fn three_nodes_keep_their_promises_whatever_fails() {
    let seeds: Vec<u64> = (1..=20).collect();
    let mut counts = cluster::counts::Counts::default();
    for &profile in Profile::value_variants() {
        let run_one = |seed: &u64| cluster::world::run(profile, *seed, false);
        run_all(&seeds, 2, run_one, |seed, ended| {
            let again = format!("cargo sim -- --cluster --profile {profile} --seeds {seed}");
            counts += ended.expect(&again);
            true
        });
    }
    assert_eq!(counts.missing(), Vec::<&str>::new(), "everything was tried");
}

#[test]
fn a_seed_of_three_nodes_repeats_itself() {
    let run = || cluster::world::run(Profile::Mixed, 3, false);
    assert_eq!(run(), run());
}
