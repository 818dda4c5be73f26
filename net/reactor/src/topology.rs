//! The CPUs that the process may use, and which of them get shards.
//!
//! By default each physical core gets one shard. A NUMA node with more than [`SMALL_NODE_CORES`] keeps its
//! first core for interrupts and helper threads. Where at least half of the cores are isolated from the
//! scheduler (`isolcpus`), only those get shards. Whatever sysfs does not show counts as separate cores on
//! NUMA node 0.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// On so few cores, a spare one would cost a quarter of the throughput or more.
const SMALL_NODE_CORES: usize = 4;
/// The kernel's largest `NR_CPUS`.
const CPUS_MAX: usize = 8192;

/// One hardware thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cpu {
    pub id: usize,
    /// The lowest id among the threads of its physical core.
    pub physical_core: usize,
    pub numa_node: usize,
    pub is_isolated: bool,
}

/// The CPUs that the process may use.
#[derive(Clone, Debug)]
pub struct Topology {
    /// Ordered by id.
    pub cpus: Vec<Cpu>,
    /// The CPUs' worth of time that a control group allows, if that is less than `cpus` offer.
    pub quota: Option<usize>,
}

/// Where the threads of a node run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CpuPlan {
    /// The CPU of each shard. Shards beyond the end are not pinned.
    pub shards: Vec<Cpu>,
    /// The CPUs of the other threads. If there are none, those run anywhere.
    pub spare: Vec<Cpu>,
}

/// The order in which CPUs get shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Default,
    SpareCore,
    Sibling,
}

/// Parses the kernel's list format, such as `0-3,8`. `None` if it is malformed.
#[must_use]
pub fn parse_cpu_list(text: &str) -> Option<BTreeSet<usize>> {
    let mut cpus = BTreeSet::new();
    for range in text.trim().split_terminator(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (usize, usize) = (first.parse().ok()?, last.parse().ok()?);
        if first > last || last >= CPUS_MAX {
            return None;
        }
        cpus.extend(first..=last);
    }
    Some(cpus)
}

/// Writes CPUs in the format of [`parse_cpu_list`].
#[must_use]
pub fn format_cpu_list(cpus: &[Cpu]) -> String {
    let mut ids = Vec::from_iter(cpus.iter().map(|cpu| cpu.id));
    ids.sort();
    let ranges = ids
        .chunk_by(|one, next| one + 1 == *next)
        .map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run[0].to_string(),
        });
    Vec::from_iter(ranges).join(",")
}

impl Topology {
    /// For a thread that still has the affinity with which the process was started.
    #[must_use]
    pub fn of_process() -> Topology {
        let mut allowed = crate::pinning::allowed_cpus();
        // The standard library takes the quotas of both versions of control groups into account.
        let usable = std::thread::available_parallelism().map_or(1, usize::from);
        if allowed.is_empty() {
            allowed.extend(0..usable);
        }
        Topology {
            quota: (usable < allowed.len()).then_some(usable),
            ..Topology::read(Path::new("/sys"), &allowed)
        }
    }

    /// Describes the `allowed` CPUs, in ascending order, from the sysfs at `sys`.
    #[must_use]
    pub fn read(sys: &Path, allowed: &[usize]) -> Topology {
        let list = |path: &str| {
            let text = fs::read_to_string(sys.join("devices/system").join(path));
            text.ok()
                .and_then(|it| parse_cpu_list(&it))
                .unwrap_or_default()
        };
        let isolated = list("cpu/isolated");
        let mut numa_nodes = BTreeMap::new();
        for node in list("node/online") {
            numa_nodes.extend(
                list(&format!("node/node{node}/cpulist"))
                    .into_iter()
                    .map(|cpu| (cpu, node)),
            );
        }
        let cpu = |&id: &usize| Cpu {
            id,
            physical_core: list(&format!("cpu/cpu{id}/topology/thread_siblings_list"))
                .pop_first()
                .unwrap_or(id),
            numa_node: numa_nodes.get(&id).copied().unwrap_or(0),
            is_isolated: isolated.contains(&id),
        };
        Topology {
            cpus: allowed.iter().map(cpu).collect(),
            quota: None,
        }
    }

    /// Chooses CPUs for so many shards, or for the default number.
    ///
    /// `first` is the lowest CPU to use if the process may use it, or else the number of CPUs to skip.
    /// An operator who sets both gets consecutive CPUs, whatever their topology.
    #[must_use]
    pub fn plan(&self, shards: Option<usize>, first: Option<usize>) -> CpuPlan {
        let start = first.map_or(0, |first| {
            self.cpus
                .iter()
                .position(|it| it.id == first)
                .unwrap_or(first)
        });
        let mut ranked = rank(self.cpus.get(start..).unwrap_or_default());
        if shards.is_none() || first.is_none() {
            ranked.sort_by_key(|(rank, cpu)| (*rank, cpu.numa_node));
        }
        let by_default = ranked
            .iter()
            .filter(|(rank, _)| *rank == Rank::Default)
            .count();
        let count = shards.unwrap_or(by_default.min(self.quota.unwrap_or(usize::MAX)));
        let shards = Vec::from_iter(ranked.into_iter().take(count).map(|(_, cpu)| cpu));
        // A shard without a CPU would inherit the spare ones.
        let is_spare = |cpu: &Cpu| shards.len() == count && !shards.contains(cpu);
        let mut spare = Vec::from_iter(self.cpus.iter().copied().filter(is_spare));
        if spare.iter().any(|cpu| !cpu.is_isolated) {
            spare.retain(|cpu| !cpu.is_isolated);
        }
        CpuPlan { shards, spare }
    }
}

fn rank(cpus: &[Cpu]) -> Vec<(Rank, Cpu)> {
    let mut seen = BTreeSet::new();
    let cores = Vec::from_iter(cpus.iter().filter(|cpu| seen.insert(cpu.physical_core)));
    let isolated = cores.iter().filter(|cpu| cpu.is_isolated).count();
    let is_spare = |cpu: &Cpu| {
        if (cores.len().div_ceil(2)..cores.len()).contains(&isolated) {
            return !cpu.is_isolated;
        }
        let local = cores.iter().filter(|it| it.numa_node == cpu.numa_node);
        local.clone().count() > SMALL_NODE_CORES
            && local.min_by_key(|it| it.is_isolated) == Some(&cpu)
    };
    let rank_of = |cpu| {
        if !cores.contains(&cpu) {
            Rank::Sibling
        } else if is_spare(cpu) {
            Rank::SpareCore
        } else {
            Rank::Default
        }
    };
    cpus.iter().map(|cpu| (rank_of(cpu), *cpu)).collect()
}

impl CpuPlan {
    /// The NUMA node of a shard; 0 if it is not pinned.
    #[must_use]
    pub fn numa_node_of(&self, shard: usize) -> usize {
        self.shards.get(shard).map_or(0, |cpu| cpu.numa_node)
    }

    /// The CPUs for a helper that must run on a NUMA node: its spare ones, or else those of its shards.
    #[must_use]
    pub fn helpers_on(&self, numa_node: usize) -> Vec<Cpu> {
        let is_local = |cpu: &Cpu| cpu.numa_node == numa_node;
        let cpus = if self.spare.iter().any(is_local) {
            &self.spare
        } else {
            &self.shards
        };
        cpus.iter().copied().filter(is_local).collect()
    }
}
