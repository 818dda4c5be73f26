//! From the settings `cores`, `first_core` and `pin_cores` to the shards of this machine.

use std::path::Path;

use highwater_meta::config::NodeConfig;
use highwater_reactor::{CpuPlan, OsBootDisk, Topology, format_cpu_list};
use highwater_store::Superblock;

use crate::cluster_file::ClusterFile;

/// How many shards a node runs, and where.
#[derive(Debug)]
pub(crate) struct CpuChoice {
    pub cores: usize,
    /// `None` if the kernel schedules all threads freely.
    pub pinned: Option<CpuPlan>,
    pub topology: Topology,
}

impl CpuChoice {
    /// For the node in `data_dir` on this machine. The startup reports a directory that cannot be read.
    pub fn of_node(config: &NodeConfig, data_dir: &Path) -> CpuChoice {
        let disk = OsBootDisk::new(data_dir, false);
        let is_member = matches!(ClusterFile::read(&disk, data_dir), Ok(Some(_)));
        let superblock = Superblock::open(&disk).ok().filter(|_| is_member);
        CpuChoice::new(
            config,
            Topology::of_process(),
            superblock.map(|it| it.served_cores.into()),
        )
    }

    /// `former` is the number of shards with which a member of a cluster last served.
    fn new(config: &NodeConfig, topology: Topology, former: Option<usize>) -> CpuChoice {
        let is_set = |key| config.origins.contains_key(key);
        // Earlier releases used every CPU. A member keeps that: 62 shards beside 64 need 1,984 links for
        // modulo slots, and a node that is not upgraded yet accepts 1,024.
        let kept = former.filter(|it| *it == topology.quota.unwrap_or(topology.cpus.len()));
        let cores = Some(config.cores).filter(|cores| *cores > 0).or(kept);
        let first = (config.pin_cores && is_set("first_core")).then_some(config.first_core);
        let plan = topology.plan(cores, first);
        // Containers with quotas see the same CPUs, and would all choose the same ones.
        let may_pin = topology.quota.is_none() || is_set("pin_cores") || first.is_some();
        CpuChoice {
            cores: cores.unwrap_or(plan.shards.len().max(1)),
            pinned: (config.pin_cores && may_pin).then_some(plan),
            topology,
        }
    }

    /// The CPUs on which shards can run, and the spare ones.
    pub fn in_use(&self) -> CpuPlan {
        let all = || CpuPlan {
            shards: self.topology.cpus.clone(),
            spare: Vec::new(),
        };
        self.pinned.clone().unwrap_or_else(all)
    }
}

impl std::fmt::Display for CpuChoice {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{} shard(s), ", self.cores)?;
        match (&self.pinned, self.topology.quota) {
            (Some(plan), _) => {
                let [shards, spare] = [&plan.shards, &plan.spare].map(|it| format_cpu_list(it));
                write!(to, "pinned to CPUs [{shards}], spare CPUs [{spare}]")
            }
            (None, Some(quota)) => write!(to, "not pinned, under a quota of {quota} CPU(s)"),
            (None, None) => write!(to, "not pinned"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn under_a_quota_a_node_pins_only_on_request() {
        for (quota, set, expected) in [
            (
                None,
                None,
                "7 shard(s), pinned to CPUs [1-7], spare CPUs [0]",
            ),
            (None, Some(("pin_cores", "false")), "7 shard(s), not pinned"),
            (
                Some(2),
                None,
                "2 shard(s), not pinned, under a quota of 2 CPU(s)",
            ),
            (
                Some(2),
                Some(("cores", "3")),
                "3 shard(s), not pinned, under a quota of 2 CPU(s)",
            ),
            (
                Some(2),
                Some(("pin_cores", "true")),
                "2 shard(s), pinned to CPUs [1-2], spare CPUs [0,3-7]",
            ),
            (
                Some(2),
                Some(("first_core", "6")),
                "2 shard(s), pinned to CPUs [6-7], spare CPUs [0-5]",
            ),
        ] {
            let set = set.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let config = NodeConfig::load(None, [], set.as_slice()).expect("valid");
            let cpus = Topology::read("/nonexistent".as_ref(), &Vec::from_iter(0..8)).cpus;
            assert_eq!(
                CpuChoice::new(&config, Topology { cpus, quota }, None).to_string(),
                expected
            );
        }
    }

    #[test]
    fn a_member_that_ran_on_every_cpu_keeps_its_shards_unless_cores_is_set() {
        for (former, set, expected) in [(64, "0", 64), (16, "0", 63), (64, "32", 32)] {
            let config =
                NodeConfig::load(None, [], &[("cores".into(), set.into())]).expect("valid");
            let topology = Topology::read("/nonexistent".as_ref(), &Vec::from_iter(0..64));
            assert_eq!(
                CpuChoice::new(&config, topology, Some(former)).cores,
                expected
            );
        }
    }
}
