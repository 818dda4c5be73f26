//! Makes a failing run small: fewer kinds of faults and clients, and a shorter time with faults, as long as
//! it still fails.

use clap::ValueEnum;

use crate::plan::{Kind, Plan};
use crate::shape::FAULTS_MS_MAX;

/// The time with faults is found up to this exactness.
const STEP_MS_MIN: u64 = 5;

/// The smallest plan that was found for which `fails` is true, as it is for `plan`.
pub fn shrink(plan: &Plan, mut fails: impl FnMut(&Plan) -> bool) -> Plan {
    let mut smallest = plan.clone();
    loop {
        let before = smallest.clone();
        shorten(&mut smallest, &mut fails);
        for kind in Kind::value_variants() {
            let mut smaller = smallest.clone();
            if smaller.without.insert(*kind) && fails(&smaller) {
                smallest = smaller;
            }
        }
        if smallest == before {
            return smallest;
        }
    }
}

fn shorten(plan: &mut Plan, fails: &mut impl FnMut(&Plan) -> bool) {
    let mut until_ms = plan.until_ms.unwrap_or(FAULTS_MS_MAX);
    let mut step_ms = until_ms / 2;
    while step_ms >= STEP_MS_MIN {
        let shorter = Plan {
            until_ms: Some(until_ms.saturating_sub(step_ms)),
            ..plan.clone()
        };
        if until_ms > step_ms && fails(&shorter) {
            until_ms -= step_ms;
            *plan = shorter;
        } else {
            step_ms /= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_failure_does_not_need_is_left_out() {
        let needs_kills = |plan: &Plan| {
            let until_ms = plan.until_ms.unwrap_or(FAULTS_MS_MAX);
            plan.has(Kind::Kills) && until_ms >= 700
        };
        let smallest = shrink(&Plan::of(17), needs_kills);
        assert!(smallest.until_ms.is_some_and(|it| (700..710).contains(&it)));
        let mut all: Vec<Kind> = Kind::value_variants().to_vec();
        all.retain(|kind| *kind != Kind::Kills);
        assert_eq!(smallest.without.into_iter().collect::<Vec<_>>(), all);
    }
}
