//! `cargo sim -- --seeds 1..300`: runs seeds of the simulated world, a line for each.

#![allow(clippy::disallowed_methods)] // How fast the simulation is, the real clock knows.

use std::collections::BTreeSet;
use std::iter::once;
use std::num::NonZero;
use std::ops::Range;
use std::panic::catch_unwind;
use std::process::ExitCode;
use std::thread::available_parallelism;
use std::time::Instant;

use clap::Parser;
use highwater_sim::cluster;
use highwater_sim::cluster::profile::Profile;
use highwater_sim::counts::Counts;
use highwater_sim::parallel::run_all;
use highwater_sim::plan::{Kind, Plan};
use highwater_sim::shrink::shrink;
use highwater_sim::world::run;

/// In so many seeds everything happens that can.
const SEEDS_OF_ALL_KINDS: u64 = 50;
/// Runs that have failed once, each with its cause.
const KEPT_SEEDS: &str = include_str!("../kept-seeds.txt");

/// Runs a node, its disk and its clients in a simulated world, once for each seed. The same seed is the
/// same run: one that fails is repeated with --seeds N, followed with --trace and made small with --shrink,
/// which prints the arguments that repeat the smallest run that still fails.
#[derive(Debug, Parser)]
#[command(name = "cargo sim --")]
struct Arguments {
    /// Seeds to run: one number, or a range without its end, as in 1..300. In front of a range all runs
    /// are repeated that have ever failed (engine/sim/kept-seeds.txt).
    #[arg(long, default_value = "1..100", value_parser = seeds)]
    seeds: Range<u64>,
    /// No fault begins from this moment of virtual time on, and no new record is sent.
    #[arg(long, value_name = "N")]
    until_ms: Option<u64>,
    /// Leaves out a kind of faults or clients; may be given several times. All other faults happen when
    /// they did before.
    #[arg(long, value_name = "KIND")]
    without: Vec<Kind>,
    /// Looks for the smallest run that still fails, for each seed that does.
    #[arg(long)]
    shrink: bool,
    /// Three nodes and their clients instead of one. Of the other options --seeds, --trace, --quiet and
    /// --fail-fast go with it.
    #[arg(long, conflicts_with_all = ["until_ms", "without", "shrink"])]
    cluster: bool,
    /// What runs of three nodes have most of.
    #[arg(long, default_value_t, requires = "cluster")]
    profile: Profile,
    /// Prints every event, and what nodes log.
    #[arg(long)]
    trace: bool,
    /// Prints only seeds that fail, and the sum.
    #[arg(long)]
    quiet: bool,
    /// Ends with the first seed that fails.
    #[arg(long)]
    fail_fast: bool,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| {
        text.trim()
            .parse::<u64>()
            .map_err(|error| error.to_string())
    };
    match text.split_once("..") {
        Some((from, to)) => Ok(number(from)?..number(to)?),
        None => number(text).map(|seed| seed..seed + 1),
    }
}

impl Arguments {
    fn plans(&self) -> impl Iterator<Item = Plan> {
        self.seeds.clone().map(|seed| Plan {
            seed,
            until_ms: self.until_ms,
            without: self.without.iter().copied().collect::<BTreeSet<Kind>>(),
            prints: self.trace,
        })
    }

    /// Whether everything has to happen that can.
    fn has_all_kinds(&self) -> bool {
        let seeds = self.seeds.end.saturating_sub(self.seeds.start);
        seeds >= SEEDS_OF_ALL_KINDS && self.until_ms.is_none() && self.without.is_empty()
    }
}

/// Runs that have failed once: a line of arguments for each, and the cause behind a `#`.
fn kept_runs() -> impl Iterator<Item = Arguments> {
    let lines = KEPT_SEEDS.lines();
    let lines = lines.map(|line| line.split('#').next().unwrap_or_default().trim());
    let lines = lines.filter(|line| !line.is_empty());
    lines.map(|line| Arguments::parse_from(once("").chain(line.split(' '))))
}

/// Those of them that ran one node.
fn kept_plans() -> Vec<Plan> {
    let of_one = kept_runs().filter(|run| !run.cluster);
    of_one
        .flat_map(|run| run.plans().collect::<Vec<_>>())
        .collect()
}

/// Makes a failing run small, without a word of the panics on the way.
fn print_smallest(plan: &Plan) {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let smallest = shrink(plan, |plan| catch_unwind(|| run(plan)).is_err());
    std::panic::set_hook(hook);
    println!("the smallest run that fails: cargo sim -- {smallest}");
}

/// Runs seeds of three nodes.
fn run_clusters(arguments: &Arguments) -> ExitCode {
    let profile = arguments.profile;
    let mut seeds: Vec<u64> = arguments.seeds.clone().collect();
    if seeds.len() > 1 {
        let kept = kept_runs().filter(|run| run.cluster && run.profile == profile);
        seeds.splice(0..0, kept.flat_map(|run| run.seeds));
    }
    let (started, mut failed, mut counts) = (
        Instant::now(),
        Vec::new(),
        cluster::counts::Counts::default(),
    );
    let at_once = available_parallelism().map_or(1, NonZero::get);
    let run_one = |seed: &u64| cluster::world::run(profile, *seed, arguments.trace);
    run_all(&seeds, at_once, run_one, |seed, ended| match ended {
        Some(ended) => {
            counts += ended;
            if !arguments.quiet {
                println!("seed {seed}: {ended}");
            }
            true
        }
        None => {
            println!(
                "seed {seed}: FAILED; repeat it: cargo sim -- --cluster --profile {profile} \
                 --seeds {seed}"
            );
            failed.push(*seed);
            !arguments.fail_fast
        }
    });
    let (runs, seconds) = (seeds.len(), started.elapsed().as_secs());
    println!("{runs} runs of three nodes in {seconds} s: {counts}");
    let untried = counts.missing();
    let is_tried = untried.is_empty() || !arguments.has_all_kinds() || profile != Profile::Mixed;
    if !is_tried {
        println!("never happened: {}", untried.join(", "));
    }
    if !failed.is_empty() {
        println!("{} failed: {failed:?}", failed.len());
    }
    ExitCode::from(u8::from(!failed.is_empty() || !is_tried))
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.trace {
        tracing_subscriber::fmt()
            .without_time()
            .with_ansi(false)
            .with_target(false)
            .init();
    }
    if arguments.cluster {
        return run_clusters(&arguments);
    }
    let mut plans: Vec<Plan> = arguments.plans().collect();
    if plans.len() > 1 {
        plans.splice(0..0, kept_plans());
    }
    let (started, mut failed) = (Instant::now(), Vec::new());
    let mut counts = Counts::default();
    let at_once = available_parallelism().map_or(1, NonZero::get);
    run_all(&plans, at_once, run, |plan, report| match report {
        Some(report) => {
            counts += report.counts;
            if !arguments.quiet {
                println!("seed {}: {report}", plan.seed);
            }
            true
        }
        None => {
            println!("seed {}: FAILED; repeat it: cargo sim -- {plan}", plan.seed);
            failed.push(plan.clone());
            !arguments.fail_fast
        }
    });
    let events_per_second = counts.events as f64 / started.elapsed().as_secs_f64().max(0.001);
    let runs = plans.len();
    println!("{runs} runs, {events_per_second:.0} events a second: {counts}");
    let untried = match arguments.has_all_kinds() && failed.is_empty() {
        true => counts.missing(),
        false => Vec::new(),
    };
    if !untried.is_empty() {
        println!("never happened: {}", untried.join(", "));
    }
    if !failed.is_empty() {
        let seeds: Vec<u64> = failed.iter().map(|plan| plan.seed).collect();
        println!("{} failed: {seeds:?}", failed.len());
    }
    if arguments.shrink {
        failed.iter().for_each(print_smallest);
    }
    ExitCode::from(u8::from(!failed.is_empty() || !untried.is_empty()))
}
