//! A few seeds of the simulated world; `cargo sim` runs any number of them.

use std::collections::BTreeSet;

use clap::ValueEnum;
use highwater_sim::counts::Counts;
use highwater_sim::parallel::run_all;
use highwater_sim::plan::{Kind, Plan, Profile, Situation};
use highwater_sim::world::run;

fn on(nodes: usize, seed: u64) -> Plan {
    Plan {
        nodes: Some(nodes),
        ..Plan::of(seed)
    }
}

fn counts_of(plans: &[Plan]) -> Counts {
    let mut counts = Counts::default();
    run_all(plans, 2, run, |plan, report| {
        counts += report.unwrap_or_else(|| panic!("cargo sim {plan}")).counts;
        true
    });
    counts
}

#[test]
fn guarantees_hold_in_every_profile() {
    let seeds = |profile| {
        (1..=25).map(move |seed| Plan {
            profile,
            ..Plan::of(seed)
        })
    };
    let mut plans: Vec<Plan> = Profile::value_variants()
        .iter()
        .copied()
        .flat_map(seeds)
        .collect();
    // What is rare is chosen: each situation, and a seed with many partitions.
    for situation in Situation::value_variants() {
        let plays = |plan: &Plan| plan.situation() == Some(*situation);
        plans.extend((26..).map(Plan::of).filter(plays).take(2));
    }
    plans.extend((26..60).map(|seed| Plan {
        profile: Profile::Formation,
        ..Plan::of(seed)
    }));
    plans.push(Plan {
        profile: Profile::Disks,
        ..Plan::of(279)
    });
    assert_eq!(
        counts_of(&plans).missing(),
        Vec::<&str>::new(),
        "everything was tried"
    );
}

#[test]
fn a_sweep_of_mixed_requires_only_its_own_kinds() {
    let required = Counts::default().missing_of_mixed();
    assert!(required.contains(&"power losses"));
    assert!(!required.contains(&"migrations of applications"));
}

#[test]
fn a_seed_repeats_itself() {
    for nodes in [1, 3, 5] {
        let first = run(&on(nodes, 3));
        assert_eq!(first.nodes, nodes);
        assert!(first.totals.acknowledged > 0);
        assert_eq!(first, run(&on(nodes, 3)));
        assert_ne!(first.trace_hash, run(&on(nodes, 4)).trace_hash);
    }
}

#[test]
fn a_run_without_faults_and_other_clients_ends() {
    for nodes in [1, 3, 5] {
        let without: BTreeSet<Kind> = Kind::value_variants().iter().copied().collect();
        let report = run(&Plan {
            without,
            ..on(nodes, 3)
        });
        assert!(report.totals.acknowledged > 0);
        assert_eq!(report.counts.kills + report.counts.corrupt_segments, 0);
    }
}

#[test]
fn what_is_left_out_does_not_happen() {
    let without = BTreeSet::from([Kind::PowerLosses, Kind::Members]);
    let [with, without] = [BTreeSet::new(), without].map(|without| {
        let plan = |seed| Plan {
            without: without.clone(),
            ..on(1, seed)
        };
        counts_of(&Vec::from_iter((1..=10).map(plan)))
    });
    assert!(with.power_losses > 0 && with.assignments > 0);
    assert_eq!((without.power_losses, without.assignments), (0, 0));
}

#[test]
fn guarantees_hold_with_compaction() {
    let plan = |seed| Plan {
        profile: Profile::Compaction,
        ..Plan::of(seed)
    };
    let counts = counts_of(&Vec::from_iter(
        (26..60)
            .chain([11, 117, 348, 474, 898, 2494, 3744, 4041])
            .map(plan),
    ));
    assert!(counts.resets_to_generations > 0 && counts.purging_generations > 0);
}

#[test]
fn guarantees_hold_with_transactions() {
    let plan = |seed| Plan {
        profile: Profile::Transactions,
        ..Plan::of(seed)
    };
    assert!(
        counts_of(&Vec::from_iter(
            (26..35)
                .chain([
                    2, 12, 93, 167, 1644, 1686, 1821, 3127, 3234, 3482, 4796, 5072, 5088, 7938
                ])
                .map(plan)
        ))
        .committed_transactions
            > 0
    );
}

#[test]
fn guarantees_hold_with_queues() {
    let plan = |seed| Plan {
        profile: Profile::Queues,
        ..Plan::of(seed)
    };
    assert!(counts_of(&Vec::from_iter((1..9).map(plan))).acknowledged_by_workers > 0);
}

#[test]
fn guarantees_hold_with_tiering() {
    let plan = |seed| Plan {
        profile: Profile::Tiering,
        ..Plan::of(seed)
    };
    let counts = counts_of(&Vec::from_iter((26..40).chain([10, 108, 176]).map(plan)));
    assert!(counts.bucket_reads > 0 && counts.restored_records > 0);
}

#[test]
fn guarantees_hold_with_mirrors() {
    let plan = |seed| Plan {
        profile: Profile::Mirrors,
        ..Plan::of(seed)
    };
    let counts = counts_of(&Vec::from_iter((1..17).map(plan)));
    assert!(counts.mirrored_records > 0 && counts.rewinds > 0 && counts.recreated_sources > 0);
    assert!(counts.migrations > 0);
}

#[test]
fn guarantees_hold_with_an_erring_operator() {
    let plan = |seed| Plan {
        profile: Profile::Archive,
        ..Plan::of(seed)
    };
    let counts = counts_of(&Vec::from_iter((1..41).chain([182, 274, 286]).map(plan)));
    assert!(counts.dropped_records > 0 && counts.undone_mistakes > 0);
    assert!(counts.old_copies > 0 && counts.old_buckets > 0 && counts.claims > 0);
    assert!(counts.recoveries > 0 && counts.unclean_elections > 0 && counts.accepted_losses > 0);
}

#[test]
fn guarantees_hold_with_racks() {
    let plan = |seed| Plan {
        profile: Profile::Racks,
        ..Plan::of(seed)
    };
    let counts = counts_of(&Vec::from_iter((26..42).map(plan)));
    assert!(counts.failed_racks > 0 && counts.healed_nodes > 0 && counts.long_maintenances > 0);
}

#[test]
fn the_work_of_the_controller_grows_no_faster_than_the_nodes() {
    // The manual's 1,000 partitions per node. With a few dozen, a failover has fewer elections than the
    // cluster has nodes, and chance decides how many of them share a commit.
    let [small, large] = [9, 27].map(|nodes| highwater_sim::world::scale::run(nodes, 1_000, false));

    // Three times the nodes may cost three times as much. The square would be nine.
    for (phase, few, many) in [
        ("at rest", small.rest, large.rest),
        ("in a failover", small.node_failure, large.node_failure),
    ] {
        assert!(
            many.usage.sends <= 5 * few.usage.sends && many.usage.work <= 5 * few.usage.work,
            "{phase}:\n{small}{large}"
        );
    }
}
