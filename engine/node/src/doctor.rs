//! `highwater doctor`: checks the machine and prints what to change for safety and speed.

mod authorization;
mod bucket;
mod build;
mod device;
mod durability;
mod hiccups;
mod journal;
mod measure;
mod security;
mod trial;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use highwater_broker::memory_budget::{self, MemoryBudget};
use highwater_meta::config::NodeConfig;
use highwater_port::{MemoryLimit, VolumeSpace};
use highwater_reactor::{DescriptorBudget, DiskProbe};
use serde::Serialize;

use self::durability::{check_flushes, check_reserve};
use crate::cpus::CpuChoice;
use crate::{barrier, output};

/// Flags of `doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// The data directory to check, or where it will be.
    #[arg(long, value_name = "DIR", default_value = "highwater-data")]
    pub data_dir: PathBuf,
    /// Also check the CPU, journal and security settings of this configuration file.
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Also check a client's certificate chain, in PEM, against each listener with client_auth.
    #[arg(long, value_name = "FILE")]
    pub client_cert: Option<PathBuf>,
    /// One JSON object instead of a table.
    #[arg(long)]
    pub json: bool,
    /// Also measure scheduling hiccups, the device and a temporary broker. It puts the machine under load.
    #[arg(long)]
    pub measure: bool,
    /// The duration of each of the five measurements.
    #[arg(long, value_name = "S", default_value_t = 3, requires = "measure",
        value_parser = clap::value_parser!(u64).range(1..=60))]
    pub seconds: u64,
}

/// How a check came out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Ok,
    Advice,
    Problem,
}

#[derive(Debug, Serialize)]
struct Check {
    check: &'static str,
    verdict: Verdict,
    found: String,
    /// What to do; empty when all is well.
    remedy: String,
}

impl Check {
    /// One line, and one more with the remedy.
    fn text(&self) -> String {
        let mark = match self.verdict {
            Verdict::Ok => "ok     ",
            Verdict::Advice => "advice ",
            Verdict::Problem => "PROBLEM",
        };
        let remedy = match self.remedy.is_empty() {
            true => String::new(),
            false => format!("{:30}-> {}\n", "", self.remedy),
        };
        format!("{mark}  {:<20} {}\n{remedy}", self.check, self.found)
    }
}

fn ok(check: &'static str, found: impl Into<String>) -> Check {
    Check {
        check,
        verdict: Verdict::Ok,
        found: found.into(),
        remedy: String::new(),
    }
}

fn advice(check: &'static str, found: impl Into<String>, remedy: &str) -> Check {
    Check {
        check,
        verdict: Verdict::Advice,
        found: found.into(),
        remedy: remedy.to_string(),
    }
}

fn problem(check: &'static str, found: impl Into<String>, remedy: &str) -> Check {
    Check {
        check,
        verdict: Verdict::Problem,
        found: found.into(),
        remedy: remedy.to_string(),
    }
}

fn read_line(path: &str) -> Option<String> {
    std::fs::read_to_string(path)
        .ok()
        .map(|text| text.trim().to_string())
}

fn check_kernel() -> Check {
    let release = read_line("/proc/sys/kernel/osrelease").unwrap_or_default();
    let mut numbers = release
        .split(['.', '-'])
        .map_while(|part| part.parse::<u32>().ok());
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    if version >= (6, 1) {
        ok("kernel", release)
    } else {
        advice(
            "kernel",
            release,
            "use Linux 6.1 or later; older kernels are not tested, and may run on epoll only",
        )
    }
}

fn check_io_uring() -> Check {
    match highwater_reactor::check_io_uring() {
        Ok(()) => ok("io_uring", "available"),
        Err(error) => advice(
            "io_uring",
            error.to_string(),
            "nodes fall back to epoll, which is as durable and slower; enable io_uring as described",
        ),
    }
}

const KEPT_IN_MEMORY: [&str; 2] = ["tmpfs", "ramfs"];
const SLOWER: &str = "every write is its own barrier there, slower with many partitions but as safe; \
                      use ext4, or XFS made with -m reflink=0";

/// Whether files are written directly and in place, so that many writes can share one barrier.
fn check_filesystem(probe: &DiskProbe) -> Check {
    let found = format!("{} on {}", probe.filesystem, probe.device.name);
    if KEPT_IN_MEMORY.contains(&probe.filesystem.as_str()) {
        let found = format!("{found}: kept in memory");
        return advice(
            "filesystem",
            found,
            "nothing survives power loss there; use ext4 or XFS",
        );
    }
    if let Some(buffered) = &probe.buffered {
        let directory = buffered.directory.display();
        let found = format!("{found}: no direct I/O in {directory}: {}", buffered.why);
        return advice("filesystem", found, SLOWER);
    }
    match &probe.moves {
        None => ok("filesystem", format!("{found}: direct writes in place")),
        Some(why) => advice("filesystem", format!("{found}: {why}"), SLOWER),
    }
}

/// Room that producers use up in no time.
const SPACE_PLENTY_BYTES: u64 = 1 << 30;
/// Less than that and no new segment may find room.
const SPACE_MIN_BYTES: u64 = 32 << 20;

fn check_space(directory: &Path) -> Check {
    match highwater_reactor::watch_volume(directory).map(|volume| volume.read()) {
        Ok(Some(space)) => judge_space(space),
        Ok(None) => advice("disk space", "unknown", "look at `df`"),
        Err(error) => problem("disk space", error.to_string(), "check the volume"),
    }
}

fn judge_space(space: VolumeSpace) -> Check {
    let VolumeSpace {
        total_bytes,
        usable_bytes,
    } = space;
    let found = format!(
        "{} of {} MiB are free",
        usable_bytes >> 20,
        total_bytes >> 20
    );
    let remedy = "delete topics or shorten their retention, purge `highwater log quarantine`, or \
                  enlarge the volume";
    if usable_bytes < SPACE_MIN_BYTES {
        problem(
            "disk space",
            format!("{found}: producers are rejected"),
            remedy,
        )
    } else if usable_bytes < SPACE_PLENTY_BYTES || usable_bytes < total_bytes / 10 {
        advice("disk space", found, remedy)
    } else {
        ok("disk space", found)
    }
}

fn check_barrier(probe: &DiskProbe) -> Check {
    let choice = barrier::choose(probe);
    let found = format!(
        "{:?}, {}: {}",
        choice.barrier,
        barrier::describe(choice.barrier),
        choice.because
    );
    match choice.barrier {
        highwater_store::Barrier::DeviceFlush => advice(
            "durability barrier",
            found,
            "each acknowledgement costs a device cache flush; a drive with power-loss protection \
             is several times faster",
        ),
        highwater_store::Barrier::PerWrite | highwater_store::Barrier::WriteThrough => {
            ok("durability barrier", found)
        }
    }
}

fn check_journal(data_dir: &Path) -> Check {
    if let Err(error) = crate::journal_dir::check_offline(data_dir) {
        return problem(
            "journal",
            error.0,
            "see \"A lost journal\" in docs/operations.md",
        );
    }
    match crate::journal_dir::is_needed(data_dir) {
        false => ok("journal", "not in use: the segments hold every record"),
        true => ok(
            "journal",
            "in use: stop the node cleanly before you copy single partitions or downgrade",
        ),
    }
}

fn check_disk(data_dir: &Path) -> Vec<Check> {
    let existing = crate::configuration::nearest_existing(data_dir);
    let probe = match highwater_reactor::probe_disk(existing) {
        Ok(probe) => probe,
        Err(error) => {
            return vec![problem(
                "disk",
                error.to_string(),
                "choose a directory you may write to",
            )];
        }
    };
    let mut checks = vec![
        check_space(existing),
        check_filesystem(&probe),
        check_flushes(&probe),
        check_barrier(&probe),
    ];
    // The first startup makes the reserve.
    if data_dir.join("superblock").exists() {
        checks.push(check_reserve(&probe.reserve));
    }
    checks.push(check_journal(data_dir));
    if probe.device.rotational {
        checks.push(advice("disk kind", "rotating", "use a solid-state drive"));
    }
    checks
}

/// Open files with which a core reopens few: below the default bound, above what most topics need.
const FILES_PER_CORE_PLENTY: usize = 8192;

fn check_limits(cores: usize) -> Check {
    let limits = read_line("/proc/self/limits").unwrap_or_default();
    let name = "Max open files";
    let line = limits.lines().find_map(|line| line.strip_prefix(name));
    // The broker raises its soft limit to the hard one, which comes second.
    let hard = line.and_then(|line| line.split_whitespace().nth(1));
    let limit = match hard {
        Some("unlimited") => usize::MAX,
        Some(number) => number.parse().unwrap_or(0),
        None => 0,
    };
    match NodeConfig::load(None, [], &[]) {
        Ok(config) => {
            check_descriptors(limit, cores, config.connections_max, config.open_files_max)
        }
        Err(error) => problem("open files", error.to_string(), "reinstall this binary"),
    }
}

/// What the broker takes with the defaults, against what it may.
fn check_memory(cores: usize) -> Check {
    let config = match NodeConfig::load(None, [], &[]) {
        Ok(config) => config,
        Err(error) => return problem("memory", error.to_string(), "reinstall this binary"),
    };
    match highwater_reactor::memory_limit() {
        Some(limit) => judge_memory(&config, &limit, cores),
        None => advice(
            "memory",
            "unknown",
            "mount /proc, so that the budget can be checked",
        ),
    }
}

fn judge_memory(config: &NodeConfig, limit: &MemoryLimit, cores: usize) -> Check {
    let has = format!("{} MiB ({})", limit.bytes >> 20, limit.set_by);
    let fitted = match memory_budget::fit(config, cores, limit) {
        Ok(fitted) => fitted,
        Err(error) => return problem("memory", has, &error.to_string()),
    };
    let pools = MemoryBudget::of(&fitted, cores);
    let budget = pools.total_bytes() as u64;
    let found = format!(
        "{has}; the broker takes at most {} MiB with the defaults on {cores} core(s)",
        budget >> 20
    );
    if MemoryBudget::of(config, cores).total_bytes() as u64 > budget {
        let remedy = "the defaults are reduced to fit: fewer connections and groups, smaller \
                      requests, a smaller cache; add memory";
        return advice("memory", found, remedy);
    }
    // Readers of older records need the read cache and the page cache, which should get as much again.
    match (budget - pools.read_cache_bytes as u64) * 2 <= limit.bytes {
        true => ok("memory", found),
        false => advice(
            "memory",
            found,
            "lower tail_cache_mb or receive_buffers_mb, so that half is left for caches",
        ),
    }
}

fn check_descriptors(
    limit: usize,
    cores: usize,
    connections_max: usize,
    open_files_max: usize,
) -> Check {
    let budget = DescriptorBudget::of(limit, cores, connections_max, open_files_max);
    let hard = match limit {
        usize::MAX => "unlimited".to_string(),
        limit => format!("hard limit {limit}"),
    };
    let found = format!(
        "{hard}: enough for {} connections and {} open segment files on each of {cores} core(s)",
        budget.connections_max, budget.open_files_max
    );
    let remedy = |what: &str| {
        format!(
            "{what}; the defaults of connections_max and open_files_max need LimitNOFILE={} here",
            budget.wanted
        )
    };
    if budget.connections_max < connections_max {
        let what = "the broker rejects further connections";
        advice("open files", found, &remedy(what))
    } else if budget.open_files_max < open_files_max {
        let what = "sufficient unless a core uses more segments at once, which it then reopens \
                    for each use";
        match budget.open_files_max >= FILES_PER_CORE_PLENTY {
            true => ok("open files", found),
            false => advice("open files", found, &remedy(what)),
        }
    } else {
        ok("open files", found)
    }
}

fn check_cpu() -> Vec<Check> {
    let governor = read_line("/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor");
    let mut checks = vec![match governor.as_deref() {
        None => ok(
            "CPU governor",
            "not controlled here (virtual machine or firmware)",
        ),
        Some("performance") => ok("CPU governor", "performance"),
        Some(other) => advice(
            "CPU governor",
            other,
            "cpupower frequency-set -g performance keeps latency even",
        ),
    }];
    let pressure = read_line("/proc/pressure/io").is_some();
    if pressure {
        checks.push(ok(
            "I/O pressure",
            "a core that waits in its ring counts as waiting for I/O: pressure near 100 % on an \
             idle broker is not load",
        ));
    }
    checks
}

fn check_clock() -> Check {
    let source = read_line("/sys/devices/system/clocksource/clocksource0/current_clocksource");
    match source.as_deref() {
        Some(source @ ("tsc" | "kvm-clock" | "arch_sys_counter")) => ok("clock", source),
        Some(other) => advice(
            "clock",
            other,
            "reading this clock is slow; boot with a stable TSC (clocksource=tsc) if the CPU has it",
        ),
        None => advice("clock", "unknown", "check the kernel's clocksource"),
    }
}

/// Runs all checks and prints them. Fails when one is a problem.
pub fn run(args: &DoctorArgs) -> ExitCode {
    // The check of security reports an invalid configuration.
    let config = crate::configuration::load(args.config.as_deref(), &[])
        .or_else(|_| NodeConfig::load(None, [], &[]));
    let config = config.expect("the defaults are valid");
    let cpus = CpuChoice::of_node(&config, &args.data_dir);
    // Before any other thread starts, so that the measurement receives the signals.
    let measured = args
        .measure
        .then(|| measure::run(&args.data_dir, &cpus, Duration::from_secs(args.seconds)));
    let mut checks = vec![check_kernel(), check_io_uring()];
    checks.extend(check_disk(&args.data_dir));
    checks.extend(journal::checks(&config, &args.data_dir, cpus.cores));
    checks.push(check_limits(cpus.cores));
    checks.push(check_memory(cpus.cores));
    checks.push(ok("shards", cpus.to_string()));
    checks.extend(check_cpu());
    checks.push(check_clock());
    checks.push(build::check(highwater_base::IS_OPTIMISED_BUILD));
    checks.extend(security::checks(args));
    checks.extend(authorization::check(args));
    checks.extend(bucket::check(args));
    let mut json = serde_json::json!({});
    match measured {
        Some(Ok(measured)) => {
            checks.extend(measured.checks());
            json["measurements"] = serde_json::json!(measured);
        }
        Some(Err(error)) => checks.push(problem(
            "measurement",
            error.to_string(),
            "it needs a writable directory with 1 GiB free, on which no node runs",
        )),
        None => {}
    }
    let bad = checks.iter().any(|check| check.verdict == Verdict::Problem);
    json["healthy"] = (!bad).into();
    json["checks"] = serde_json::json!(checks);
    let text = match args.json {
        true => format!("{json}\n"),
        false => checks.iter().map(Check::text).collect(),
    };
    let printed = output::print(&text);
    if bad { ExitCode::FAILURE } else { printed }
}

#[cfg(test)]
mod tests {
    use highwater_reactor::{Finding, WriteCache};

    use super::*;

    #[test]
    fn memory_is_judged_by_what_the_process_may_take() {
        let config = NodeConfig::load(None, [], &[]).expect("valid");
        let budget = MemoryBudget::of(&config, 1).total_bytes() as u64;
        let judge = |bytes| {
            let set_by = "/sys/fs/cgroup/memory.max".to_owned();
            judge_memory(&config, &MemoryLimit { bytes, set_by }, 1)
        };
        assert_eq!(judge(budget * 2).verdict, Verdict::Ok);
        let near = judge(budget * 2 - 1);
        assert_eq!(near.verdict, Verdict::Advice);
        assert!(near.found.contains("/sys/fs/cgroup/memory.max"), "{near:?}");
        let small = judge(200 << 20);
        assert_eq!(small.verdict, Verdict::Advice);
        assert!(small.remedy.contains("reduced to fit"), "{small:?}");
        let none = judge(100 << 20);
        assert_eq!(none.verdict, Verdict::Problem);
        assert!(
            none.remedy
                .contains("the limit is 100 MiB (/sys/fs/cgroup/memory.max)"),
            "{none:?}"
        );
    }

    #[test]
    fn a_filesystem_that_makes_each_write_its_own_barrier_is_reported() {
        let good = barrier::tests::probe(WriteCache::WriteBack, Some(false));
        assert_eq!(check_filesystem(&good).verdict, Verdict::Ok);
        let moves = DiskProbe {
            moves: Some("btrfs copies on write".to_string()),
            ..good.clone()
        };
        let buffered = DiskProbe {
            buffered: Some(Finding {
                directory: PathBuf::from("/data/topics"),
                why: "it is encrypted".to_string(),
            }),
            ..good.clone()
        };
        for (probe, reason) in [
            (&moves, "copies on write"),
            (&buffered, "/data/topics: it is encrypted"),
        ] {
            let check = check_filesystem(probe);
            assert_eq!(check.verdict, Verdict::Advice, "{check:?}");
            assert!(check.found.contains(reason), "{check:?}");
            assert!(
                check.remedy.contains("its own barrier") && check.remedy.contains("as safe"),
                "{check:?}"
            );
            let barrier = check_barrier(probe);
            assert!(barrier.found.contains(reason), "{barrier:?}");
        }
        let memory = DiskProbe {
            filesystem: "tmpfs".to_string(),
            ..good
        };
        let check = check_filesystem(&memory);
        assert!(check.remedy.contains("nothing survives"), "{check:?}");
    }

    #[test]
    fn a_full_disk_is_a_problem_and_one_that_fills_is_reported() {
        let judge = |usable_mb: u64| {
            judge_space(VolumeSpace {
                total_bytes: 100 << 30,
                usable_bytes: usable_mb << 20,
            })
        };
        assert_eq!(judge(50 << 10).verdict, Verdict::Ok);
        assert_eq!(judge(5 << 10).verdict, Verdict::Advice);
        let full = judge(1);
        assert_eq!(full.verdict, Verdict::Problem);
        assert!(full.found.contains("producers are rejected"), "{full:?}");
    }

    #[test]
    fn a_limit_below_the_bounds_is_reported_with_what_it_is_enough_for() {
        let full = check_descriptors(1 << 20, 4, 20_000, 65_536);
        assert_eq!(full.verdict, Verdict::Ok, "{full:?}");
        assert!(full.found.contains("20000 connections"), "{full:?}");
        assert!(full.found.contains("65536 open segment files"), "{full:?}");

        let low = check_descriptors(20_000, 4, 20_000, 65_536);
        assert_eq!(low.verdict, Verdict::Advice, "{low:?}");
        assert!(low.found.contains("14652 connections"), "{low:?}");
        assert!(low.found.contains("942 open segment files"), "{low:?}");
        let wanted = DescriptorBudget::of(0, 4, 20_000, 65_536).wanted;
        assert!(low.remedy.contains(&wanted.to_string()), "{low:?}");
    }
}
