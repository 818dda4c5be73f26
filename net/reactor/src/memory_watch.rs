//! Watches how much memory the machine and the process's control groups have left, so that the cores'
//! caches make way for other processes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use highwater_base::spare_memory::SpareMemory;

use crate::cgroup;
use crate::memory_limit::{LIMIT_FILES, meminfo_bytes};

const INTERVAL: Duration = Duration::from_millis(250);
/// The caches leave this fraction of each limit to others.
const RESERVE_SHARES: u64 = 8;
/// They take at most this fraction of the rest in an interval, since other nodes may see the same figure.
const GROWTH_SHARES: i64 = 4;

/// Measures once, and starts the thread that goes on until nobody reads the result.
///
/// # Errors
/// No thread can be started.
pub fn watch_memory(cores: usize) -> io::Result<SpareMemory> {
    let root = Path::new("/");
    let groups = cgroup::directories(root, "memory");
    let measure = move |spare: &SpareMemory| {
        // Without a figure the caches keep their size.
        let bytes = spare_bytes(root, &groups).unwrap_or(0);
        let bytes = if bytes > 0 {
            bytes / GROWTH_SHARES
        } else {
            bytes
        };
        spare.set_bytes_per_core(bytes / cores as i64);
    };

    let spare = SpareMemory::default();
    measure(&spare);
    let written = spare.clone();
    let watch = move || {
        while written.is_read() {
            std::thread::sleep(INTERVAL);
            measure(&written);
        }
    };
    std::thread::Builder::new()
        .name("memory-watch".to_owned())
        .spawn(watch)?;
    Ok(spare)
}

/// What the tightest limit leaves beyond its reserve, on a system whose files are below `root`.
fn spare_bytes(root: &Path, groups: &[PathBuf]) -> Option<i64> {
    let machine = meminfo_bytes(root, "MemTotal:").zip(meminfo_bytes(root, "MemAvailable:"))?;
    let all = groups
        .iter()
        .filter_map(|group| limit_and_available(group))
        .chain([machine]);
    all.map(|(limit, available)| available as i64 - (limit / RESERVE_SHARES) as i64)
        .min()
}

/// `None` for a group without a limit.
fn limit_and_available(group: &Path) -> Option<(u64, u64)> {
    let read = |name: &str| fs::read_to_string(group.join(name)).ok();
    let number = |name: &str| read(name)?.trim().parse::<u64>().ok();
    let limit = LIMIT_FILES.into_iter().filter_map(number).min()?;
    let used = number("memory.current").or_else(|| number("memory.usage_in_bytes"))?;

    // The kernel frees the page cache by itself. The first version has the group's sums under other names.
    let stat = read("memory.stat")?;
    let field = |name: &str| -> Option<u64> {
        let mut fields = stat.lines().filter_map(|line| line.split_once(' '));
        fields.find(|(key, _)| *key == name)?.1.parse().ok()
    };
    let sum = |name: &str| field(&format!("total_{name}")).or_else(|| field(name));
    let cached = sum("active_file")? + sum("inactive_file")?;
    Some((limit, limit.saturating_sub(used.saturating_sub(cached))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;
    /// 8 GiB, of which 3 are available.
    const MACHINE: (&str, &str) = (
        "proc/meminfo",
        "MemTotal: 8388608 kB\nMemAvailable: 3145728 kB\n",
    );

    fn spare(name: &str, files: &[(&str, &str)]) -> Option<i64> {
        let root = std::env::temp_dir().join(format!("highwater-{name}-{}", std::process::id()));
        for (path, text) in files {
            let path = root.join(path);
            fs::create_dir_all(path.parent().expect("a directory")).expect("made");
            fs::write(path, text).expect("written");
        }
        let spare = spare_bytes(&root, &[root.join("group")]);
        fs::remove_dir_all(&root).expect("removed");
        spare
    }

    #[test]
    fn the_machine_keeps_an_eighth() {
        let unlimited = [MACHINE, ("group/memory.max", "max\n")];
        assert_eq!(spare("spare-machine", &unlimited), Some(2048 * MIB));
        assert_eq!(spare("spare-unknown", &[("proc/meminfo", "")]), None);
    }

    #[test]
    fn a_full_group_wants_memory_back_but_not_for_its_page_cache() {
        let group = |stat| {
            [
                MACHINE,
                ("group/memory.max", "1073741824\n"),
                ("group/memory.current", "1073741824\n"),
                ("group/memory.stat", stat),
            ]
        };
        let full = group("active_file 0\ninactive_file 0\n");
        assert_eq!(spare("spare-full", &full), Some(-128 * MIB));
        let cached = group("active_file 268435456\ninactive_file 268435456\n");
        assert_eq!(spare("spare-cached", &cached), Some(384 * MIB));
    }

    #[test]
    fn a_group_of_the_first_version_counts_those_below_it() {
        let files = [
            MACHINE,
            ("group/memory.limit_in_bytes", "1073741824\n"),
            ("group/memory.usage_in_bytes", "1073741824\n"),
            (
                "group/memory.stat",
                "active_file 0\ntotal_active_file 134217728\ntotal_inactive_file 0\n",
            ),
        ];
        assert_eq!(spare("spare-first", &files), Some(0));
    }
}
