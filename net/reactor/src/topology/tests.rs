use std::path::PathBuf;

use highwater_base::prng::Prng;

use super::*;

/// A made-up sysfs. As on x86, the second threads of all cores follow the first ones.
struct Sysfs(PathBuf);

impl Sysfs {
    fn new(sockets: usize, cores_each: usize, threads: usize) -> Sysfs {
        let name = format!(
            "highwater-sysfs-{:x}",
            u64::from_le_bytes(crate::random_bytes())
        );
        let sysfs = Sysfs(std::env::temp_dir().join(name));
        let cores = sockets * cores_each;
        let list = |has: &dyn Fn(usize) -> bool| {
            Vec::from_iter(
                (0..cores * threads)
                    .filter(|cpu| has(cpu % cores))
                    .map(|cpu| cpu.to_string()),
            )
            .join(",")
        };
        sysfs.write("node/online", &format!("0-{}", sockets - 1));
        for node in 0..sockets {
            sysfs.write(
                &format!("node/node{node}/cpulist"),
                &list(&|core| core / cores_each == node),
            );
        }
        for cpu in 0..cores * threads {
            sysfs.write(
                &format!("cpu/cpu{cpu}/topology/thread_siblings_list"),
                &list(&|core| core == cpu % cores),
            );
        }
        sysfs
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.join("devices/system").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{text}\n")).unwrap();
    }

    fn allow(&self, cpus: &str) -> Topology {
        Topology::read(&self.0, &Vec::from_iter(parse_cpu_list(cpus).unwrap()))
    }

    fn default_plan(&self, cpus: &str) -> [String; 2] {
        shards_and_spare(&self.allow(cpus).plan(None, None))
    }
}

impl Drop for Sysfs {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn shards_and_spare(plan: &CpuPlan) -> [String; 2] {
    [format_cpu_list(&plan.shards), format_cpu_list(&plan.spare)]
}

#[test]
fn each_socket_keeps_one_core_and_siblings_get_no_shard() {
    let plan = Sysfs::new(2, 8, 2).allow("0-31").plan(None, None);
    assert_eq!(shards_and_spare(&plan), ["1-7,9-15", "0,8,16-31"]);
    assert_eq!([6, 7].map(|shard| plan.numa_node_of(shard)), [0, 1]);
    assert_eq!(format_cpu_list(&plan.helpers_on(1)), "8,24-31");
}

#[test]
fn a_small_machine_uses_all_of_its_cores() {
    assert_eq!(Sysfs::new(1, 1, 1).default_plan("0"), ["0", ""]);
    assert_eq!(Sysfs::new(1, 2, 2).default_plan("0-3"), ["0-1", "2-3"]);
    let plan = Sysfs::new(2, 4, 1).allow("0-7").plan(None, None);
    assert_eq!(shards_and_spare(&plan), ["0-7", ""]);
    assert_eq!(format_cpu_list(&plan.helpers_on(1)), "4-7");
}

#[test]
fn isolated_cpus_get_shards_and_no_helpers() {
    let sysfs = Sysfs::new(1, 8, 2);
    sysfs.write("cpu/isolated", "2-7,10-15");
    assert_eq!(sysfs.default_plan("0-15"), ["2-7", "0-1,8-9"]);
    assert_eq!(
        sysfs.default_plan("0-1,8-9"),
        ["0-1", "8-9"],
        "none is allowed"
    );
    assert_eq!(
        sysfs.default_plan("2-7"),
        ["3-7", "2"],
        "no other is allowed"
    );
    sysfs.write("cpu/isolated", "0,8");
    assert_eq!(
        sysfs.default_plan("0-15"),
        ["0,2-7", "1,9-15"],
        "few are isolated"
    );
}

#[test]
fn a_cpuset_with_gaps_counts_each_physical_core_once() {
    let plan = Sysfs::new(2, 8, 2).default_plan("1,3-6,12,17-18,28-29");
    assert_eq!(plan, ["3-6,12,18,29", "1,17,28"]);
}

#[test]
fn a_set_number_of_shards_takes_spare_cores_before_siblings() {
    let topology = Sysfs::new(2, 8, 2).allow("0-31");
    for (shards, cpus) in [(4, "1-4"), (16, "0-15"), (18, "0-17"), (128, "0-31")] {
        assert_eq!(
            format_cpu_list(&topology.plan(Some(shards), None).shards),
            cpus
        );
    }
}

#[test]
fn a_first_cpu_gives_consecutive_cpus_in_any_cpuset() {
    let sysfs = Sysfs::new(1, 8, 2);
    for (allowed, first, expected) in [
        ("0-15", 0, ["0-1", "2-15"]),
        ("4-7", 4, ["4-5", "6-7"]),
        ("0,8-9", 0, ["0,8", "9"]),
        ("4-7", 2, ["6-7", "4-5"]),
        ("0-1", 1, ["1", ""]),
        ("0-1", 9, ["", ""]),
    ] {
        assert_eq!(
            shards_and_spare(&sysfs.allow(allowed).plan(Some(2), Some(first))),
            expected
        );
    }
}

#[test]
fn missing_and_malformed_files_mean_separate_cores() {
    let sysfs = Sysfs::new(1, 1, 2);
    sysfs.write(
        "cpu/cpu1/topology/thread_siblings_list",
        "0-18446744073709551615",
    );
    sysfs.write("node/online", "(null)");
    assert_eq!(sysfs.default_plan("0-2"), ["0-2", ""]);
}

#[test]
fn any_machine_gets_shards_on_distinct_physical_cores() {
    for seed in 0..500 {
        let mut prng = Prng::new(seed);
        let mut below = |end: usize| prng.below(end as u64) as usize;
        let [cores, nodes, isolated_from] = [40, 4, 60].map(|end| 1 + below(end));
        let cpu = |id| Cpu {
            id,
            physical_core: id % cores,
            numa_node: id % cores % nodes,
            is_isolated: id >= isolated_from,
        };
        let cpus = Vec::from_iter(
            (0..2 * cores)
                .filter(|id| *id == cores || below(3) > 0)
                .map(cpu),
        );
        let ids = cpus.iter().map(|it| it.id).collect();
        assert_eq!(
            parse_cpu_list(&format_cpu_list(&cpus)),
            Some(ids),
            "seed {seed}"
        );
        let plan = Topology { cpus, quota: None }.plan(None, None);
        let physical = BTreeSet::from_iter(plan.shards.iter().map(|it| it.physical_core));
        assert!(
            !physical.is_empty() && physical.len() == plan.shards.len(),
            "seed {seed}"
        );
        assert!(
            plan.spare.iter().all(|it| !plan.shards.contains(it)),
            "seed {seed}"
        );
    }
}

#[test]
fn arbitrary_text_is_rejected_or_gives_a_bounded_list() {
    const PIECES: [&str; 10] = [
        "0",
        "7",
        "12",
        "8192",
        "99999999999999999999",
        "-",
        "-",
        ",",
        "\n",
        "é",
    ];
    let mut prng = Prng::new(1);
    let mut accepted = 0;
    for _ in 0..20_000 {
        let text = String::from_iter((0..prng.below(7)).map(|_| PIECES[prng.below(10) as usize]));
        if let Some(cpus) = parse_cpu_list(&text) {
            assert!(
                cpus.last() < Some(&CPUS_MAX) && !text.contains('é'),
                "{text:?}"
            );
            assert_eq!(cpus.is_empty(), text.trim().is_empty(), "{text:?}");
            accepted += usize::from(!cpus.is_empty());
        }
    }
    assert!(accepted > 1000, "{accepted}");
}
