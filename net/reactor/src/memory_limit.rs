//! How much memory this process may take: what the machine has, or less where a control group
//! limits it (a container, a systemd unit). Beyond that the kernel ends processes, this one first.

use std::fs;
use std::path::{Path, PathBuf};

use highwater_port::MemoryLimit;

use crate::cgroup;

/// The tightest limit there is; `None` where `/proc` cannot be read.
#[must_use]
pub fn memory_limit() -> Option<MemoryLimit> {
    limit_of(Path::new("/"))
}

/// The same of a system whose files are below `root`.
fn limit_of(root: &Path) -> Option<MemoryLimit> {
    let machine = meminfo_bytes(root, "MemTotal:").map(|bytes| MemoryLimit {
        bytes,
        set_by: "the memory of this machine".to_owned(),
    });
    let groups = group_limits(root);
    machine
        .into_iter()
        .chain(groups)
        .min_by_key(|limit| limit.bytes)
}

/// `label` includes the colon.
pub(crate) fn meminfo_bytes(root: &Path, label: &str) -> Option<u64> {
    let info = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let value = info.lines().find_map(|line| line.strip_prefix(label))?;
    let kibibytes: u64 = value.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}

/// Files with a limit in bytes. Beyond `memory.high` a process is slowed to a standstill.
pub(crate) const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// Limits of the process's own group and of each above it.
fn group_limits(root: &Path) -> Vec<MemoryLimit> {
    let groups = cgroup::directories(root, "memory");
    let files = groups
        .iter()
        .flat_map(|group| LIMIT_FILES.map(|file| group.join(file)));
    files.filter_map(limit_in).collect()
}

fn limit_in(file: PathBuf) -> Option<MemoryLimit> {
    // "max" is none.
    let bytes = fs::read_to_string(&file).ok()?.trim().parse().ok()?;
    Some(MemoryLimit {
        bytes,
        set_by: file.display().to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// A system of a machine with 8 GiB and these files.
    fn limit(name: &str, files: &[(&str, &str)]) -> MemoryLimit {
        let root = std::env::temp_dir().join(format!("highwater-{name}-{}", std::process::id()));
        let machine = (
            "proc/meminfo",
            "MemTotal:        8388608 kB\nMemFree: 1 kB\n",
        );
        for (path, text) in files.iter().chain([&machine]) {
            let path = root.join(path);
            fs::create_dir_all(path.parent().expect("a directory")).expect("made");
            fs::write(path, text).expect("written");
        }
        let limit = limit_of(&root).expect("a limit");
        fs::remove_dir_all(&root).expect("removed");
        limit
    }

    const UNIFIED: &str = "24 1 0:20 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";

    #[test]
    fn without_a_group_it_is_the_machine() {
        let found = limit("no-group", &[]);
        assert_eq!(found.bytes, 8 * GIB);
        let none = [
            ("proc/self/cgroup", "0::/unit\n"),
            ("proc/self/mountinfo", UNIFIED),
            ("sys/fs/cgroup/unit/memory.max", "max\n"),
        ];
        assert_eq!(limit("unlimited", &none).bytes, 8 * GIB);
    }

    #[test]
    fn a_group_above_the_process_bounds_it_as_well() {
        let files = [
            ("proc/self/cgroup", "0::/system.slice/highwater.service\n"),
            ("proc/self/mountinfo", UNIFIED),
            ("sys/fs/cgroup/system.slice/memory.max", "1073741824\n"),
            (
                "sys/fs/cgroup/system.slice/highwater.service/memory.max",
                "2147483648\n",
            ),
            (
                "sys/fs/cgroup/system.slice/highwater.service/memory.high",
                "max\n",
            ),
        ];
        let found = limit("unified", &files);
        assert_eq!(found.bytes, GIB);
        assert!(
            found.set_by.ends_with("system.slice/memory.max"),
            "{found:?}"
        );
    }

    #[test]
    fn a_container_of_the_first_version_sees_only_its_own_group() {
        let files = [
            (
                "proc/self/cgroup",
                "4:cpu,memory:/docker/12ab\n1:name=systemd:/docker/12ab\n",
            ),
            (
                "proc/self/mountinfo",
                "36 32 0:33 /docker/12ab /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
            ),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "209715200\n"),
        ];
        assert_eq!(limit("first-version", &files).bytes, 200 << 20);
    }
}
