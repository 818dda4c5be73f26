//! `highwater tune`: prints the commands that prepare a machine for low latency. It only reads.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use highwater_reactor::{CpuPlan, Mount, format_cpu_list, parse_cpu_list};

use crate::configuration;
use crate::cpus::CpuChoice;

/// Idle states that take longer to leave are disabled on the CPUs of shards.
const WAKE_UP_US_MAX: u64 = 10;

/// Flags of `tune`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  highwater tune -c highwater.toml > tune.sh      read it, then run it as root after each boot")]
pub struct TuneArgs {
    /// The node's configuration file, for its CPUs and its data directory.
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory, or where it will be; overrides the configuration.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// The commands of one section, or why it does not apply to this machine.
type Commands = Result<Vec<String>, &'static str>;

/// Returns a shell script with the settings that this machine lacks.
///
/// # Errors
/// The configuration is invalid.
pub fn script(args: &TuneArgs) -> Result<String, String> {
    let config = configuration::load(args.config.as_deref(), &[]).map_err(|it| it.to_string())?;
    let data_dir = args.data_dir.as_ref().unwrap_or(&config.data_dir);
    let cpus = CpuChoice::of_node(&config, data_dir);
    let mount = highwater_reactor::mount_of(configuration::nearest_existing(data_dir));
    Ok(format!(
        "#!/bin/sh\n# For {cpus}.\n# Nothing has been changed. Run these commands as root; they last until \
         the next boot.\n{}",
        sections(Path::new("/"), &cpus.in_use(), mount.as_ref())
    ))
}

fn sections(root: &Path, plan: &CpuPlan, mount: Option<&Mount>) -> String {
    let sections = [
        (
            "CPU governor: keep the clock rate of shards up between requests",
            governor(root, plan),
        ),
        (
            "C-states: disable those that are slow to leave; this uses more power",
            idle_states(root, plan),
        ),
        (
            "Interrupts: move those of network cards to spare cores",
            interrupts(root, plan),
        ),
        (
            "Huge pages: allow them where a program asks for them",
            huge_pages(root),
        ),
        (
            "Mount options: avoid writes of file times; add them to /etc/fstab too",
            mount_options(mount),
        ),
    ];
    let render = |(title, commands): (&str, Commands)| match commands {
        Ok(commands) if commands.is_empty() => format!("\n# {title}.\n# Already set.\n"),
        Ok(commands) => format!("\n# {title}.\n{}\n", commands.join("\n")),
        Err(why) => format!("\n# {title}.\n# Skipped: {why}.\n"),
    };
    sections.map(render).concat()
}

fn read(root: &Path, path: &str) -> Option<String> {
    Some(fs::read_to_string(root.join(path)).ok()?.trim().to_owned())
}

fn entries(root: &Path, path: &str) -> BTreeSet<String> {
    let entries = fs::read_dir(root.join(path))
        .into_iter()
        .flatten()
        .flatten();
    entries
        .filter_map(|it| it.file_name().into_string().ok())
        .collect()
}

/// A file of the kernel that should have a value.
struct Setting {
    path: String,
    value: String,
    is_set: bool,
}

impl Setting {
    fn read(root: &Path, path: String, value: &str) -> Option<Setting> {
        Some(Setting {
            is_set: read(root, &path)? == value,
            path,
            value: value.to_owned(),
        })
    }
}

fn commands(settings: impl IntoIterator<Item = Setting>, if_none: &'static str) -> Commands {
    let mut settings = settings.into_iter().peekable();
    settings.peek().ok_or(if_none)?;
    Ok(settings
        .filter(|it| !it.is_set)
        .map(|it| format!("echo {} > /{}", it.value, it.path))
        .collect())
}

fn governor(root: &Path, plan: &CpuPlan) -> Commands {
    let settings = plan.shards.iter().filter_map(|cpu| {
        let path = format!(
            "sys/devices/system/cpu/cpu{}/cpufreq/scaling_governor",
            cpu.id
        );
        Setting::read(root, path, "performance")
    });
    commands(
        settings,
        "the firmware or the hypervisor controls the clock rate",
    )
}

fn idle_states(root: &Path, plan: &CpuPlan) -> Commands {
    let mut settings = Vec::new();
    for cpu in &plan.shards {
        for number in 0.. {
            let state = format!("sys/devices/system/cpu/cpu{}/cpuidle/state{number}", cpu.id);
            let Some(latency) = read(root, &format!("{state}/latency")) else {
                break;
            };
            if latency.parse().is_ok_and(|us: u64| us > WAKE_UP_US_MAX) {
                settings.extend(Setting::read(root, format!("{state}/disable"), "1"));
            }
        }
    }
    commands(settings, "the kernel uses no deep C-states here")
}

/// The kernel itself places the interrupts of NVMe queues, and rejects changes to them.
fn interrupts(root: &Path, plan: &CpuPlan) -> Commands {
    let mut free = plan.spare.clone();
    free.retain(|cpu| {
        plan.shards
            .iter()
            .all(|it| it.physical_core != cpu.physical_core)
    });
    if free.is_empty() {
        return Err("the node leaves no physical core free");
    }
    let mut settings = Vec::new();
    // A virtio card has its interrupts on the parent device.
    let devices = |card| ["device", "device/.."].map(|it| format!("sys/class/net/{card}/{it}"));
    let has_interrupts = |device: &String| root.join(device).join("msi_irqs").exists();
    for card in entries(root, "sys/class/net") {
        let Some(device) = devices(card).into_iter().find(has_interrupts) else {
            continue;
        };
        let node = read(root, &format!("{device}/numa_node")).and_then(|it| it.parse().ok());
        let local = Vec::from_iter(free.iter().copied().filter(|it| Some(it.numa_node) == node));
        let targets = if local.is_empty() { &free } else { &local };
        let ids = targets.iter().map(|cpu| cpu.id).collect();
        settings.extend(
            entries(root, &format!("{device}/msi_irqs"))
                .iter()
                .filter_map(|name| {
                    let path = format!("proc/irq/{}/smp_affinity_list", name.parse::<u32>().ok()?);
                    let is_set = parse_cpu_list(&read(root, &path)?)?.is_subset(&ids);
                    Some(Setting {
                        path,
                        value: format_cpu_list(targets),
                        is_set,
                    })
                }),
        );
    }
    let mut commands = commands(
        settings,
        "no network card with its own interrupts is visible",
    )?;
    if !commands.is_empty() {
        commands.insert(
            0,
            "systemctl stop irqbalance 2>/dev/null || true".to_owned(),
        );
    }
    Ok(commands)
}

fn huge_pages(root: &Path) -> Commands {
    // With defrag set to `always`, any page fault may wait for memory compaction.
    let settings = [("enabled", "[never]"), ("defrag", "[always]")].map(|(name, unwanted)| {
        let path = format!("sys/kernel/mm/transparent_hugepage/{name}");
        Some(Setting {
            is_set: !read(root, &path)?.contains(unwanted),
            path,
            value: "madvise".to_owned(),
        })
    });
    commands(
        settings.into_iter().flatten(),
        "the kernel has no transparent huge pages",
    )
}

/// Without `lazytime` a write updates its file's time, and a shard waits for the filesystem's journal.
pub fn warn_without_lazytime(data_dir: &Path) {
    let Some(mount) = highwater_reactor::mount_of(data_dir) else {
        return;
    };
    let is_affected = matches!(&*mount.filesystem, "ext4" | "xfs");
    if is_affected && !mount.options.iter().any(|it| it == "lazytime") {
        tracing::warn!(
            mount = %mount.point.display(),
            "the data directory is mounted without lazytime, which raises the tail latency; \
             `highwater tune` prints the command that adds it"
        );
    }
}

fn mount_options(mount: Option<&Mount>) -> Commands {
    let mount = mount.filter(|it| matches!(&*it.filesystem, "ext4" | "xfs"));
    let mount = mount.ok_or("the data directory is not on ext4 or XFS")?;
    let point = mount
        .point
        .to_str()
        .and_then(|it| shlex::try_quote(it).ok());
    let point = point.ok_or("the name of the mount point is not UTF-8")?;
    let wanted = ["noatime", "lazytime"];
    let is_set = wanted
        .iter()
        .all(|option| mount.options.iter().any(|it| it == option));
    Ok(Vec::from_iter((!is_set).then(|| {
        format!("mount -o remount,{} {point}", wanted.join(","))
    })))
}

#[cfg(test)]
mod tests {
    use highwater_reactor::Topology;

    use super::*;
    use crate::dev::ThrowAway;

    /// Two sockets of five cores, with a network card on the second.
    const UNTUNED: [(&str, &str); 17] = [
        ("sys/devices/system/node/online", "0-1"),
        ("sys/devices/system/node/node1/cpulist", "5-9"),
        (
            "sys/devices/system/cpu/cpu0/cpufreq/scaling_governor",
            "powersave",
        ),
        (
            "sys/devices/system/cpu/cpu1/cpufreq/scaling_governor",
            "powersave",
        ),
        (
            "sys/devices/system/cpu/cpu2/cpufreq/scaling_governor",
            "performance",
        ),
        ("sys/devices/system/cpu/cpu1/cpuidle/state0/latency", "2"),
        ("sys/devices/system/cpu/cpu1/cpuidle/state0/disable", "0"),
        ("sys/devices/system/cpu/cpu1/cpuidle/state1/latency", "170"),
        ("sys/devices/system/cpu/cpu1/cpuidle/state1/disable", "0"),
        ("sys/class/net/eth0/device/numa_node", "1"),
        ("sys/class/net/eth0/device/msi_irqs/40", "msix"),
        ("sys/class/net/eth0/device/msi_irqs/41", "msix"),
        ("proc/irq/40/smp_affinity_list", "0-9"),
        ("proc/irq/41/smp_affinity_list", "5"),
        ("proc/irq/42/smp_affinity_list", "3"),
        (
            "sys/kernel/mm/transparent_hugepage/enabled",
            "always madvise [never]",
        ),
        (
            "sys/kernel/mm/transparent_hugepage/defrag",
            "always defer [madvise] never",
        ),
    ];

    #[test]
    fn it_prints_the_missing_settings_and_none_once_they_are_applied() {
        let root = ThrowAway(std::env::temp_dir().join(format!("tune-{}", std::process::id())));
        let write = |path: &str, text: &str| {
            let path = root.0.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        };
        UNTUNED.iter().for_each(|(path, text)| write(path, text));
        let plan = Topology::read(&root.0.join("sys"), &Vec::from_iter(0..10)).plan(None, None);
        let mut mount = Mount {
            id: 1,
            device: (8, 0),
            point: "/my data;".into(),
            filesystem: "xfs".into(),
            options: vec!["noatime".into()],
        };
        let script = sections(&root.0, &plan, Some(&mount));
        let commands = Vec::from_iter(
            script
                .lines()
                .filter(|it| !it.is_empty() && !it.starts_with('#')),
        );
        let expected = [
            "echo performance > /sys/devices/system/cpu/cpu1/cpufreq/scaling_governor",
            "echo 1 > /sys/devices/system/cpu/cpu1/cpuidle/state1/disable",
            "systemctl stop irqbalance 2>/dev/null || true",
            "echo 5 > /proc/irq/40/smp_affinity_list",
            "echo madvise > /sys/kernel/mm/transparent_hugepage/enabled",
            "mount -o remount,noatime,lazytime '/my data;'",
        ];
        assert_eq!(commands, expected);
        assert!(
            UNTUNED
                .iter()
                .all(|(path, text)| read(&root.0, path).unwrap() == *text)
        );
        for (value, path) in commands
            .iter()
            .filter_map(|it| it.strip_prefix("echo ")?.split_once(" > /"))
        {
            write(path, value);
        }
        mount.options.push("lazytime".into());
        assert_eq!(
            sections(&root.0, &plan, Some(&mount))
                .matches("Already set")
                .count(),
            5
        );
    }

    #[test]
    fn a_machine_without_these_controls_gets_reasons() {
        let root = Path::new("/nonexistent");
        let plan = Topology::read(root, &[0, 1]).plan(None, None);
        assert_eq!(
            sections(root, &plan, None).matches("# Skipped: ").count(),
            5
        );
    }
}
