//! The control groups of this process, of either version, and how they throttle its CPU time.

use std::fs;
use std::path::{Path, PathBuf};

/// What a control group's CPU limit has cost its processes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CpuThrottling {
    /// Periods of the limit in which the group has run.
    pub periods: u64,
    /// Those in which it has used up its quota.
    pub throttled_periods: u64,
    pub throttled_seconds: f64,
}

/// That of the nearest group with a limit, or else zeros; `None` if no group in sight reports any.
#[must_use]
pub fn cpu_throttling() -> Option<CpuThrottling> {
    throttling_of(Path::new("/"))
}

/// The same of a system whose files are below `root`.
fn throttling_of(root: &Path) -> Option<CpuThrottling> {
    let groups = directories(root, "cpu");
    let found = groups.iter().filter_map(|group| throttling_in(group));
    // A group without a limit counts no periods.
    found.min_by_key(|it| it.periods == 0)
}

fn throttling_in(group: &Path) -> Option<CpuThrottling> {
    let text = fs::read_to_string(group.join("cpu.stat")).ok()?;
    let field = |name: &str| -> Option<u64> {
        let mut fields = text.lines().filter_map(|line| line.split_once(' '));
        fields.find(|(key, _)| *key == name)?.1.parse().ok()
    };
    let throttled_seconds = match field("throttled_usec") {
        Some(microseconds) => microseconds as f64 / 1e6,
        // The first version counts nanoseconds.
        None => field("throttled_time")? as f64 / 1e9,
    };
    Some(CpuThrottling {
        periods: field("nr_periods")?,
        throttled_periods: field("nr_throttled")?,
        throttled_seconds,
    })
}

/// The process's own group and then each above it, in the hierarchies that may have `controller`.
pub(crate) fn directories(root: &Path, controller: &str) -> Vec<PathBuf> {
    let read = |name| fs::read_to_string(root.join(name)).unwrap_or_default();
    let (groups, mounts) = (read("proc/self/cgroup"), read("proc/self/mountinfo"));
    let mut directories = Vec::new();
    for mount in mounts
        .lines()
        .filter_map(|line| Mount::parse(line, controller))
    {
        let Some(group) = groups
            .lines()
            .find_map(|line| mount.group(line, controller))
        else {
            continue;
        };

        let top = root.join(mount.point.trim_start_matches('/'));
        // In a container the path may be one of the host's, of which only the end is mounted.
        let below = group.strip_prefix(mount.root).unwrap_or("");
        let own = top.join(below.trim_start_matches('/'));
        let own = if own.is_dir() { &own } else { &top };
        directories.extend(
            own.ancestors()
                .take_while(|it| it.starts_with(&top))
                .map(Path::to_owned),
        );
    }
    directories
}

/// A mounted hierarchy of groups that may have a certain controller.
struct Mount<'a> {
    /// The group that is mounted.
    root: &'a str,
    point: &'a str,
    is_unified: bool,
}

impl Mount<'_> {
    /// A line of mountinfo: number, parent, device, root, mount point, options, optional fields, a
    /// dash, file system, source, its options.
    fn parse<'a>(line: &'a str, controller: &str) -> Option<Mount<'a>> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3);
        let (root, point) = (mount.next()?, mount.next()?);
        let mut file_system = file_system.split(' ');
        let kind = file_system.next()?;
        let mut has_controller = || {
            let options = file_system.nth(1).unwrap_or_default();
            options.split(',').any(|option| option == controller)
        };
        let is_unified = kind == "cgroup2";
        let is_ours = is_unified || (kind == "cgroup" && has_controller());
        is_ours.then_some(Mount {
            root,
            point,
            is_unified,
        })
    }

    /// The process's group in this hierarchy, from a line such as `4:memory:/docker/1234`.
    fn group<'b>(&self, line: &'b str, controller: &str) -> Option<&'b str> {
        let (_, line) = line.split_once(':')?;
        let (controllers, path) = line.split_once(':')?;
        let is_this = if self.is_unified {
            controllers.is_empty()
        } else {
            controllers.split(',').any(|it| it == controller)
        };
        is_this.then_some(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIFIED: [(&str, &str); 2] = [
        ("proc/self/cgroup", "0::/pod/node\n"),
        (
            "proc/self/mountinfo",
            "24 1 0:20 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n",
        ),
    ];
    const THROTTLED: CpuThrottling = CpuThrottling {
        periods: 40,
        throttled_periods: 7,
        throttled_seconds: 1.5,
    };

    fn throttling(name: &str, files: &[&[(&str, &str)]]) -> Option<CpuThrottling> {
        let root =
            std::env::temp_dir().join(format!("highwater-cpu-{name}-{}", std::process::id()));
        for (path, text) in files.concat() {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let found = throttling_of(&root);
        fs::remove_dir_all(&root).unwrap();
        found
    }

    #[test]
    fn the_nearest_group_with_a_limit_counts() {
        let groups = [
            (
                "sys/fs/cgroup/pod/node/cpu.stat",
                "nr_periods 0\nnr_throttled 0\nthrottled_usec 0\n",
            ),
            (
                "sys/fs/cgroup/pod/cpu.stat",
                "nr_periods 40\nnr_throttled 7\nthrottled_usec 1500000\n",
            ),
            (
                "sys/fs/cgroup/cpu.stat",
                "nr_periods 9\nnr_throttled 0\nthrottled_usec 0\n",
            ),
        ];
        assert_eq!(throttling("nested", &[&UNIFIED, &groups]), Some(THROTTLED));
    }

    #[test]
    fn the_first_version_counts_nanoseconds() {
        let files = [
            (
                "proc/self/cgroup",
                "5:cpuset:/other\n4:cpu,cpuacct:/docker/12ab\n",
            ),
            (
                "proc/self/mountinfo",
                "36 32 0:33 /docker/12ab /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu,cpuacct\n",
            ),
            (
                "sys/fs/cgroup/cpu/cpu.stat",
                "nr_periods 40\nnr_throttled 7\nthrottled_time 1500000000\n",
            ),
        ];
        assert_eq!(throttling("first", &[&files]), Some(THROTTLED));
    }

    #[test]
    fn without_the_controller_it_is_unknown() {
        let group = [("sys/fs/cgroup/pod/node/cpu.stat", "usage_usec 12\n")];
        assert_eq!(throttling("none", &[&UNIFIED, &group]), None);
    }
}
