//! A few seeds of each strain and of each recovery command, as named tests.

use crate::plan::{Kind, Plan, Profile};
use crate::shape::{Command, Endurance, Shape, Strain};
use crate::world::run;

fn plans(is_wanted: impl Fn(Endurance) -> bool) -> impl Iterator<Item = Plan> {
    let plans = (1..).map(|seed| Plan {
        profile: Profile::Endurance,
        ..Plan::of(seed)
    });
    plans.filter(move |plan| {
        Shape::draw(plan, &mut plan.prng())
            .endurance
            .is_some_and(&is_wanted)
    })
}

fn check(plan: Plan) {
    println!("cargo sim {plan}");
    assert!(run(&plan).totals.acknowledged > 0);
}

fn check_strain(strain: Strain) {
    for plan in plans(|it| it.strain == strain).take(3) {
        check(Plan {
            without: [Kind::Situation].into(),
            ..plan
        });
    }
}

fn check_command(command: Command) {
    plans(|it| it.command == command && it.strain == Strain::Faults)
        .take(6)
        .for_each(check);
}

#[test]
fn disk_use_and_memory_stay_bounded() {
    check_strain(Strain::Faults);
}

#[test]
fn a_throttled_move_ends_under_load() {
    check_strain(Strain::ThrottledMove);
}

#[test]
fn a_disk_full_of_garbage_heals() {
    check_strain(Strain::Garbage);
}

#[test]
fn the_balancer_uses_only_disks_with_room() {
    check_strain(Strain::Balancer);
}

#[test]
fn quarantined_copies_give_way() {
    check_strain(Strain::Quarantine);
}

#[test]
fn transactions_are_safe_after_a_restore() {
    check_command(Command::RestoreTopic);
}

#[test]
fn transactions_are_safe_after_an_accepted_loss() {
    check_command(Command::AcceptLoss);
}

#[test]
fn transactions_are_safe_after_cluster_recover() {
    check_command(Command::RecoverCluster);
}

#[test]
fn transactions_are_safe_after_partition_recover() {
    check_command(Command::RecoverPartition);
}

#[test]
fn transactions_are_safe_after_a_replacement() {
    check_command(Command::ReplaceNode);
}
