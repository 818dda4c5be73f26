//! `cargo sim --seeds 1..300`: runs seeds of the simulated world, a line for each.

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
use highwater_sim::counts::Counts;
use highwater_sim::parallel::run_all;
use highwater_sim::plan::{Kind, Plan, Profile, Situation};
use highwater_sim::shrink::shrink;
use highwater_sim::world::{run, scale};
use tracing_subscriber::fmt::format::Writer;

/// In so many seeds of the profile `mixed` everything happens that can.
const SEEDS_OF_ALL_KINDS: u64 = 1_000;
const SCALE_PARTITIONS_PER_NODE: i32 = 1_000;
/// Runs that have failed once, each with its cause.
const KEPT_SEEDS: &str = include_str!("../kept-seeds.txt");

/// Runs nodes, their disks and their clients in a simulated world, once for each seed. The same seed is the
/// same run: one that fails is repeated with --seeds N, followed with --trace and made small with --shrink,
/// which prints the arguments that repeat the smallest run that still fails.
#[derive(Debug, Parser)]
#[command(name = "cargo sim")]
struct Arguments {
    /// Seeds to run: one number, or a range without its end, as in 1..300. Before a range the runs of
    /// its profile in engine/sim/kept-seeds.txt are repeated.
    #[arg(long, default_value = "1..100", value_parser = seeds)]
    seeds: Range<u64>,
    /// Random faults last for so many milliseconds of virtual time at most.
    #[arg(long, value_name = "N")]
    until_ms: Option<u64>,
    /// Leaves out kinds of faults or clients, separated by commas; may be given several times. All other
    /// faults happen when they did before.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    without: Vec<Kind>,
    /// Looks for the smallest run that still fails, for each seed that does.
    #[arg(long)]
    shrink: bool,
    /// 1 for a standalone node, 3 or 5 for a cluster. Without it each seed chooses, mostly 3.
    #[arg(long, value_name = "N", value_parser = nodes)]
    nodes: Option<usize>,
    /// The same as --nodes 3.
    #[arg(long, conflicts_with = "nodes")]
    cluster: bool,
    /// What the runs have most of.
    #[arg(long, default_value_t)]
    profile: Profile,
    /// Runs only those seeds that play this directed situation.
    #[arg(long)]
    situation: Option<Situation>,
    /// Instead of seeds, runs one cluster of so many nodes with 1,000 partitions for each. Prints what the
    /// controller does at rest, and when a node and a rack fail.
    #[arg(long, value_name = "NODES", value_parser = clap::value_parser!(u8).range(6..=200))]
    scale: Option<u8>,
    /// Prints faults, the responses that raw clients get, and what nodes log.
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

fn nodes(text: &str) -> Result<usize, String> {
    let nodes = text.parse().ok().filter(|it| [1, 3, 5].contains(it));
    nodes.ok_or_else(|| "the number of nodes is 1, 3 or 5".to_owned())
}

impl Arguments {
    fn plans(&self) -> impl Iterator<Item = Plan> {
        self.seeds.clone().map(|seed| Plan {
            seed,
            profile: self.profile,
            nodes: self.nodes.or(self.cluster.then_some(3)),
            until_ms: self.until_ms,
            without: self.without.iter().copied().collect::<BTreeSet<Kind>>(),
            prints: self.trace,
        })
    }

    /// Whether everything has to happen that can.
    fn has_all_kinds(&self) -> bool {
        let seeds = self.seeds.end.saturating_sub(self.seeds.start);
        let whole = Plan::of(self.seeds.start);
        seeds >= SEEDS_OF_ALL_KINDS
            && self.plans().next() == Some(whole)
            && self.situation.is_none()
    }
}

/// Runs that have failed once: a line of arguments for each, and the cause behind a `#`.
fn kept_runs() -> impl Iterator<Item = Arguments> {
    let lines = KEPT_SEEDS.lines();
    let lines = lines.map(|line| line.split('#').next().unwrap_or_default().trim());
    let lines = lines.filter(|line| !line.is_empty());
    lines.map(|line| Arguments::parse_from(once("").chain(line.split(' '))))
}

/// Those of one profile.
fn kept_plans(profile: Profile) -> Vec<Plan> {
    let runs = kept_runs().filter(|run| run.profile == profile);
    runs.flat_map(|run| run.plans().collect::<Vec<_>>())
        .collect()
}

/// Makes a failing run small, without a word of the panics on the way.
fn print_smallest(plan: &Plan) {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let smallest = shrink(plan, |plan| catch_unwind(|| run(plan)).is_err());
    std::panic::set_hook(hook);
    println!("the smallest run that fails: cargo sim {smallest}");
}

/// Begins a log line with the virtual time and the core that writes it.
fn label(out: &mut Writer<'_>) -> std::fmt::Result {
    let Some((ns, place)) = highwater_sim_machines::last_turn() else {
        return Ok(());
    };
    let (us, node, core) = (ns / 1000, place.machine + 1, place.core.0);
    write!(out, "{us:>10} us  node {node} core {core}")
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.trace {
        tracing_subscriber::fmt()
            .with_timer(label as fn(&mut Writer<'_>) -> std::fmt::Result)
            .with_ansi(false)
            .with_target(false)
            .init();
    }
    if let Some(nodes) = arguments.scale {
        print!(
            "{}",
            scale::run(nodes.into(), SCALE_PARTITIONS_PER_NODE, arguments.trace)
        );
        return ExitCode::SUCCESS;
    }

    let mut plans: Vec<Plan> = arguments.plans().collect();
    if plans.len() > 1 {
        plans.splice(0..0, kept_plans(arguments.profile));
    }
    plans.retain(|plan| {
        arguments
            .situation
            .is_none_or(|it| plan.situation() == Some(it))
    });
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
            println!("seed {}: FAILED; repeat it: cargo sim {plan}", plan.seed);
            failed.push(plan.clone());
            !arguments.fail_fast
        }
    });
    let (runs, seconds) = (plans.len(), started.elapsed().as_secs_f64());
    println!("{runs} runs in {seconds:.1} s: {counts}");
    let untried = match arguments.has_all_kinds() && failed.is_empty() {
        true => counts.missing_of_mixed(),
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
