//! Runs many plans on several cores. Each has a thread with its own name, which a panic tells.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::{Builder, Scope, scope};
use std::time::Duration;

/// A run takes less than a second. One that takes so long is named, again and again: it may never end.
const OVERDUE: Duration = Duration::from_secs(60);

/// Runs all plans, `at_once` of them at a time, and hands their reports over in order: none for one that
/// has failed. Ends early when `take` returns false.
pub fn run_all<P: Sync + Display, R: Send>(
    plans: &[P],
    at_once: usize,
    run: impl Fn(&P) -> R + Sync,
    mut take: impl FnMut(&P, Option<R>) -> bool,
) {
    let run = &run;
    let next = AtomicUsize::new(0);
    let (sender, receiver) = channel();
    scope(|scope| {
        for number in 0..at_once {
            let (next, sender) = (&next, sender.clone());
            let work = move || {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(plan) = plans.get(at) else { break };
                    if sender.send((at, run_named(scope, plan, run))).is_err() {
                        break;
                    }
                }
            };
            let worker = Builder::new().name(format!("worker {number}"));
            worker.spawn_scoped(scope, work).expect("threads start");
        }
        drop(sender);
        let (mut reports, mut due) = (BTreeMap::new(), 0);
        for (at, report) in receiver {
            reports.insert(at, report);
            while let Some(report) = reports.remove(&due) {
                if !take(&plans[due], report) {
                    next.store(plans.len(), Ordering::Relaxed);
                    return;
                }
                due += 1;
            }
        }
    });
}

fn run_named<'scope, P: Sync + Display, R: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    plan: &'scope P,
    run: &'scope (impl Fn(&P) -> R + Sync),
) -> Option<R> {
    let thread = Builder::new().name(plan.to_string());
    let (running, end) = channel::<()>();
    let thread = thread.spawn_scoped(scope, move || {
        let _running = running;
        run(plan)
    });
    while end.recv_timeout(OVERDUE) == Err(RecvTimeoutError::Timeout) {
        eprintln!("the run {plan} has not ended for another {OVERDUE:?}: does a core hang?");
    }
    thread.expect("threads start").join().ok()
}
