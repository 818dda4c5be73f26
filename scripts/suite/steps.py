"""Every step of `scripts/test`, in the order in which they run."""

import os
from dataclasses import dataclass

from suite import needs
from suite.needs import Downloads, Need, Package

EPOLL = "scripts/without-io-uring"
PROFILES = ("mixed", "reconfiguration", "disks", "clocks", "endurance", "mirrors", "archive")
# The simulator adds no feature to a dependency, so both sets of packages share one build.
WITHOUT_SIMULATOR = "--workspace --exclude highwater-sim"
NEXTEST = f"cargo nextest run {WITHOUT_SIMULATOR}"
# Tests that run thousands of seeds, or whole simulated clusters.
SWEEPS = "binary(world) | test(/^(crashes|simulation)::/)"
# Its programs measure io_uring itself.
FLOOR = "package(highwater-floor)"

# The tier of the README. It compiles the workspace once, so the lints are in the middle tier.
DEFAULT_TIER = (
    "format", "rust", "floor", "interfaces", "reference", "stored-nodes", "kills", "cluster-kills",
    "readme",
)

LAST_RELEASE = "9ba6fd54"
OPENSSL = Package("openssl", "openssl")
PACKAGING = (
    Package("runc", "runc"), Package("umoci", "umoci"), Package("dpkg-shlibdeps", "dpkg-dev"),
    Package("mmdebstrap", "mmdebstrap"), Package("systemd-nspawn", "systemd-container"),
    Downloads("a minimal Debian", "debian-bookworm"), needs.VENV,
)


@dataclass(frozen=True)
class Step:
    """`command` is for a shell, in which $HIGHWATER is the binary and $TARGET cargo's directory."""

    name: str
    title: str
    command: str
    needs: tuple[Need, ...] = ()
    is_full_only: bool = False
    # It only computes, and runs in the time that the steps after it leave a processor idle.
    is_beside: bool = False

    @property
    def tier(self) -> str:
        return "full" if self.is_full_only else "default" if self.name in DEFAULT_TIER else "middle"


def _full(name: str, title: str, command: str, *wanted: Need) -> Step:
    return Step(name, title, command, wanted, is_full_only=True)


def _chaos(program: str, options: str = "") -> str:
    return f"scripts/chaos/{program} --binary $HIGHWATER {options}".strip()


def _interop(program: str) -> str:
    return f"scripts/interop/{program} --binary $HIGHWATER"


def _size(variable: str, short: int, full: int, is_full: bool) -> str:
    return os.environ.get(variable) or str(full if is_full else short)


def of_source(is_full: bool) -> list[Step]:
    """Lints, and the tests that cargo runs."""
    losses = _size("TEST_POWER_LOSSES", 500, 2000, is_full)
    seeds = int(_size("TEST_SEEDS", 40, 150, is_full))
    sweep = f"$TARGET/debug/highwater-sim --quiet --seeds 1..{seeds + 1} --profile"
    linters = (needs.VENV, Downloads("ruff", "ruff"), Downloads("mypy", "mypy"))
    return [
        Step("python", "Python: lint, types, unit tests", "scripts/python-checks", linters),
        Step("web", "the console's scripts: format, lint, types", "scripts/web-checks",
             (needs.NPM,)),
        Step("format", "Rust: format", "cargo fmt --all --check"),
        Step("clippy", "Rust: lint", "cargo clippy --workspace --all-targets -- -D warnings"),
        # Advisories come and go without a change of ours: scripts/release looks at those.
        Step("licences", "licences and sources of dependencies",
             "cargo deny --log-level error check bans licenses sources", (needs.CARGO_DENY,)),
        _full("fuzz", "the fuzz targets compile",
              "cargo check --quiet --manifest-path fuzz/Cargo.toml --target-dir $TARGET",
              needs.CXX),
        # Without --release-type, a step from 0.1 to 0.2 would allow every change.
        _full("client-api", "the Rust client's API of the last release",
              "cargo semver-checks --package highwater-client --all-features --release-type minor "
              f"--baseline-rev {LAST_RELEASE}", needs.SEMVER_CHECKS, needs.Commit(LAST_RELEASE)),
        Step("rust", "unit, integration and property tests",
             f"{NEXTEST} -E 'not ({FLOOR} | {SWEEPS})'", (needs.NEXTEST,)),
        Step("rust-sweeps", f"simulation tests ({losses} power losses)",
             f"TEST_POWER_LOSSES={losses} cargo nextest run --workspace "
             f"-E 'package(highwater-sim) | {SWEEPS}'", (needs.NEXTEST,)),
        Step("floor", "tests of the raw baselines", f"{NEXTEST} -E '{FLOOR}'",
             (needs.NEXTEST, needs.RING)),
        Step("reactor-epoll", "the reactor's tests without io_uring",
             f"{EPOLL} {NEXTEST} -E 'package(highwater-reactor)'", (needs.NEXTEST,)),
        Step("examples", "examples in Rust documentation", "cargo test --workspace --doc --quiet"),
        _full("instructions", "instruction counts of the hot path",
              "perf/count --binary $TARGET/dist/highwater-perf-micro",
              Package("valgrind", "valgrind"), needs.RING),
        Step("simulation", f"the simulator, {seeds} seeds of each profile",
             " && ".join(f"{sweep} {profile}" for profile in PROFILES), is_beside=True),
        Step("model", "the TLA+ models in small bounds", "scripts/model",
             (Package("java", "default-jre-headless"), needs.VENV), True, is_beside=True),
    ]


def of_one_node(is_full: bool) -> list[Step]:
    kills = _size("TEST_KILLS", 10, 40, is_full)
    group_kills = _size("TEST_GROUP_KILLS", 3, 12, is_full)
    return [
        Step("interfaces", "flags, JSON fields, keys, routes and metrics of earlier releases",
             "scripts/interfaces --binary $HIGHWATER"),
        Step("reference", "generated pages of the manual are current",
             "scripts/reference --binary $HIGHWATER --check"),
        Step("stored-nodes", "data directories of earlier releases", _chaos("stored_standalone")),
        Step("stored-clusters", "clusters of earlier releases", _chaos("stored_formats")),
        Step("refusals", "invalid bytes, a full disk, wrong directories", _chaos("refusals")),
        Step("surroundings", "limits, signals and filters around a node", _chaos("surroundings")),
        _full("damage", "every kind of corruption, once", _chaos("damage", "--short")),
        Step("journal", "a journal after a kill, intact and corrupt", _chaos("journal")),
        Step("in-place", "large batches that stall, race or are corrupt", _chaos("in_place")),
        Step("storage-format", "files match their documented format", _chaos("storage_format")),
        Step("security", "TLS, logins, ACLs and quotas", _chaos("security"), (OPENSSL,)),
        Step("identities", "Kerberos and client credentials",
             _chaos("identities", "--only one_node"), (needs.KERBEROS, needs.NPM)),
        _full("identities-clients", "Java and librdkafka with tickets, groups and key stores",
              _chaos("identities", "--only three_nodes"), needs.KERBEROS, needs.NPM, needs.KCAT,
              OPENSSL, *needs.CONFLUENT, *needs.JAVA),
        _full("pipelined", "pipelined requests see earlier ones", _chaos("pipelined")),
        _full("set-aside", "quarantine and offline partitions", _chaos("set_aside")),
        _full("running-rot", "corruption under a running broker", _chaos("running_rot")),
        Step("careless", "a careless client hurts only itself",
             _chaos("careless", "--full" if is_full else ""),
             (*needs.CONFLUENT, *(needs.JAVA_TOOLS if is_full else ()))),
        Step("delegation", "the rights of mirrors and dead letters", _chaos("delegation")),
        _full("pressure", "overload and misbehaving clients", _chaos("pressure")),
        _full("metrics", "metrics under load", _chaos("metrics"), needs.PROMTOOL),
        _full("system-calls", "direct I/O, sendfile, one core per partition",
              _chaos("system_calls"), Package("strace", "strace"), needs.RING),
        Step("costs", "limits on system calls, copies and writes per request",
             "perf/limits --binary $HIGHWATER", (needs.RING, Package("valgrind", "valgrind"))),
        Step("kills", f"{kills} kills under load",
             _chaos("kill9", f"--cycles {kills} --partitions 12")),
        Step("group-kills", f"{group_kills} kills during rebalances and commits",
             _chaos("kill9_groups", f"--cycles {group_kills}")),
        _full("group-load", "100,000 groups, and a group of 2,000 members", _chaos("group_load")),
        _full("power-cuts", "power cuts in virtual machines and on a loop device",
              _chaos("power_cut", "--quick"), needs.ROOT_USER),
        _full("power-cuts-compacting", "power cuts during passes of compaction",
              _chaos("power_cut", "--system compacting --setup loop --cuts 150"), needs.ROOT_USER),
        _full("power-cuts-epoll", "power cuts without io_uring",
              _chaos("power_cut", "--quick --set io_driver=epoll"), needs.ROOT_USER),
    ]


def of_clusters(is_full: bool) -> list[Step]:
    rounds = _size("TEST_CLUSTER_ROUNDS", 2, 4, is_full)
    kills = _chaos("cluster_kill9", f"--rounds {rounds}")
    histories = _chaos("cluster", "--clients librdkafka --workers 2")
    return [
        Step("cluster-kills", "three nodes, killed in turn and all at once", kills),
        Step("cluster-kills-epoll", "the same without io_uring", f"{EPOLL} {kills}"),
        _full("histories", "client histories under all faults",
              f"{histories} --scenario everything --seconds 20 --runs 2",
              needs.ROOT_USER, *needs.CONFLUENT),
        _full("pauses", "short-lived producers while followers pause",
              f"{histories} --scenario pause --scenario five-pause --seconds 5",
              needs.ROOT_USER, *needs.CONFLUENT),
        _full("standstill", "clients of a node that hangs", _chaos("standstill")),
        _full("changes", "a cluster that changes under load", _chaos("cluster_changes")),
        _full("many-cores", "large nodes, and clusters of unequal nodes", _chaos("many_cores")),
        _full("rolling", "a rolling restart, upgrade and rollback under load",
              _chaos("rolling", f"--rounds 2 --old-commit {LAST_RELEASE}"),
              needs.Commit(LAST_RELEASE)),
        _full("cluster-damage", "corruption in a cluster under load", _chaos("cluster_damage")),
        Step("shared-settings", "nodes with different defaults", _chaos("shared_settings")),
        _full("unclean-stops", "a corrupt tail beside a lagging node", _chaos("unclean_stops")),
        Step("cluster-of-one", "a standalone node becomes a cluster", _chaos("cluster_of_one")),
        Step("compaction", "compacted topics with absent replicas and corruption",
             _chaos("compaction")),
        Step("transactions", "error codes, restarts, corruption and commands of transactions",
             _chaos("transactions"), needs.CONFLUENT),
        _full("exactly-once", "three clients copy a topic through 200 kills",
              _chaos("exactly_once"), *needs.CONFLUENT, *needs.JAVA, needs.GO),
        Step("queues", "share groups: error codes, limits, rights and commands", _chaos("queues")),
        Step("tiering", "tiered storage in a directory, and restores", _chaos("tiering")),
        Step("archive", "old copies, claims, purges and attached topics", _chaos("archive")),
        Step("restores", "the checks, the cut and the losses of a restore", _chaos("restores")),
        Step("retention", "the retention floor, and previews of deletions", _chaos("retention")),
        Step("second-site", "switches between sites keep an archive", _chaos("second_site")),
        Step("mirrors", "conditional append, mirrors and the way back", _chaos("mirrors")),
        _full("mirror-kills", "a failover and the way back through 100 kills",
              _chaos("mirror_kills"), *needs.CONFLUENT),
        _full("mirror-kills-kafka", "a mirror of Apache Kafka through 100 kills",
              _chaos("mirror_kills", "--kafka"), *needs.CONFLUENT, *needs.APPLICATIONS),
        _full("tiering-s3", "tiered storage on SeaweedFS through faults and a disaster",
              _chaos("tiering_s3", "--rounds 5 --java"), needs.ROOT_USER, needs.SEAWEEDFS,
              Package("curl", "curl"), *needs.CONFLUENT, *needs.JAVA),
        _full("tiering-disasters", "an exactly-once job through 20 disasters and restores",
              _chaos("tiering_disasters"), needs.ROOT_USER, needs.SEAWEEDFS,
              Package("curl", "curl"), *needs.CONFLUENT),
        _full("archive-procedures", "repairs and backups keep tiered records",
              _chaos("archive_procedures")),
        _full("attach-s3", "the requests of attaching a topic on SeaweedFS", _chaos("attach_s3"),
              needs.ROOT_USER, needs.SEAWEEDFS, Package("curl", "curl")),
        _full("queue-kills", "three clients work off a queue through 200 kills",
              _chaos("queue_kills"), *needs.CONFLUENT, *needs.JAVA, needs.GO),
        _full("soak", "two minutes of client churn on small nodes",
              _chaos("soak", "--seconds 120 --output $TARGET/soak"),
              needs.ROOT_USER, *needs.CONFLUENT),
        _full("floods", "memory under each kind of churn at full speed",
              _chaos("soak", "--flood all --seconds 15 --output $TARGET/soak"),
              needs.ROOT_USER, *needs.CONFLUENT),
        _full("self-healing", "full disks, bad replicas, large batches", _chaos("self_healing")),
        Step("cluster-protocol", "connection limits and Kafka's responses",
             _chaos("cluster_protocol")),
        Step("operator-commands", "overlapping and cancelled moves", _chaos("operator_commands")),
        Step("secure-states", "no node acts on outdated users and ACLs", _chaos("secure_states")),
        _full("formation", "nodes with seeds form, replace and balance", _chaos("formation")),
        _full("secure-cluster", "an open cluster becomes secure, and rotates its keys",
              _chaos("secure_cluster"), OPENSSL, *needs.CONFLUENT),
        _full("growing", "the cluster guide on hosts whose addresses change",
              _chaos("growing_cluster", "--mebibytes 400 --quiet-seconds 2 --rest-seconds 40"),
              needs.ROOT_USER, *needs.CONFLUENT, *needs.JAVA),
        _full("containers", "open and secure clusters from the image and the Debian package",
              "scripts/containers --binary $HIGHWATER", needs.ROOT_USER, *PACKAGING),
        _full("chart", "the Helm chart installs, grows, shrinks and rolls under load",
              "scripts/chart --binary $HIGHWATER", needs.ROOT_USER, needs.KUBERNETES, OPENSSL,
              *needs.CONFLUENT, *PACKAGING),
        _full("packages", "the archive, the Debian package and the image install and start",
              'env "PATH=$PATH" "HOME=$HOME" CARGO_TARGET_DIR=$TARGET/packaging '
              "scripts/package --binary $HIGHWATER", needs.ROOT_USER, *PACKAGING),
        _full("from-git", "the README's installation from a git URL forms a secure cluster",
              'env "PATH=$PATH" "HOME=$HOME" scripts/from-git',
              needs.ROOT_USER, needs.Commit("HEAD")),
        Step("console", "the web console in Chromium, and its guards",
             f"TEST_ALL_LOOKS={int(is_full)} {_chaos('console')}", (*needs.BROWSER, OPENSSL)),
        Step("allocations", "a replicated produce allocates nothing", _chaos("allocations")),
        Step("recovery", "lost disks, recovery and backups", _chaos("cluster_recover")),
        Step("procedures", "the procedures and tours of the manual", _chaos("procedures")),
    ]


def of_clients(is_full: bool) -> list[Step]:
    # All eleven clients, some of which have to be compiled: scripts/interop/run --start BINARY
    run = f"scripts/interop/run --start $HIGHWATER {'' if is_full else '--quick '}--clients"
    python = (*needs.CONFLUENT, *needs.PURE_PYTHON)
    tools = [Package("jq", "jq"), Package("zsh", "zsh"), Package("fish", "fish")]
    return [
        Step("readme", "the commands of the README", _interop("readme-tour"),
             (needs.KCAT, *needs.CONFLUENT)),
        Step("python-clients", "librdkafka, kafka-python and aiokafka",
             f"{run} confluent,kafka-python,aiokafka", python),
        Step("java-client", "Kafka's Java client", f"{run} java", needs.JAVA),
        _full("consumer-protocol", "librdkafka and Java with group.protocol=consumer",
              f"{run} confluent,java --group-protocol consumer", *needs.CONFLUENT, *needs.JAVA),
        *(_full(f"clients-{method}", f"librdkafka and Java on three secure nodes: {method}",
                f"{run} confluent,java --security {method}", OPENSSL, *needs.CONFLUENT, *needs.JAVA)
          for method in ("sasl", "mtls", "oauth")),
        _full("acl-verdicts", "a million verdicts against Kafka's authorizer",
              "scripts/interop/acl-verdicts", *needs.JAVA),
        _full("kcat", "kcat", f"{run} kcat", needs.KCAT, *needs.CONFLUENT),
        _full("clients-epoll", "all of those clients without io_uring",
              f"{EPOLL} {run} kcat,confluent,kafka-python,aiokafka,java",
              needs.KCAT, *python, *needs.JAVA),
        Step("rust-client", "the Rust client on both runtimes", _interop("rust-client")),
        _full("bench", "every workload of `highwater bench`", _interop("bench-workloads")),
        Step("group-commands", "group commands beside confluent-kafka", _interop("highwater-cli"),
             needs.CONFLUENT),
        Step("schemas", "Avro, Protobuf and JSON Schema beside confluent-kafka",
             _interop("schemas"), (needs.VENV, needs.Downloads("serializers", "serializers"))),
        _full("mirrored", "all clients read across the gaps of a mirror", _interop("mirrored"),
              *python, *needs.APPLICATIONS, needs.GO, needs.NPM, needs.CXX),
        Step("replay", "replays of topics and files", _interop("replay")),
        Step("copies", "raw copies of transactional and emptied topics", _interop("raw-copies")),
        Step("commands", "other tools' files, tails, lags and dry runs",
             _interop("everyday-commands")),
        _full("command-line", "the command line in pipes and terminals", _interop("command-line"),
              *tools, Package("groff", "groff-base"), needs.VENV),
        _full("embedded", "a broker inside tests in Python, Java and Go", _interop("embedded"),
              *needs.CONFLUENT, *needs.JAVA, needs.GO),
    ]


def of_applications() -> list[Step]:
    titles = {
        "streams": "Kafka Streams restores its state",
        "streams-exactly-once": "Kafka Streams counts exactly once",
        "flink": "a Flink job counts exactly once",
        "connect": "Kafka Connect resumes after a restart",
        "migration": "a mirror moves topics, groups and Streams from Kafka",
        "mirror-maker": "MirrorMaker 2 migrates from Kafka",
    }
    found = [
        _full("streams-group", "three instances with group.protocol=streams, killed in turn",
              "examples/streams-exactly-once/run-group --binary $HIGHWATER --nodes 3",
              *needs.APPLICATIONS),
        _full("queue", "a worker takes jobs from a queue",
              "examples/queue/run --binary $HIGHWATER", *needs.APPLICATIONS),
    ]
    for name, title in titles.items():
        command = f"examples/{name}/run --binary $HIGHWATER"
        found += [
            _full(name, title, command, *needs.APPLICATIONS),
            _full(f"{name}-cluster", "the same on three nodes, killed in turn",
                  f"{command} --nodes 3", *needs.APPLICATIONS),
            _full(f"{name}-secure", "the same over SASL_SSL",
                  f"{command} --secure", OPENSSL, *needs.APPLICATIONS),
        ]
    return found


def everything(is_full: bool) -> list[Step]:
    """Of all tiers, with the sizes of one."""
    return [
        *of_source(is_full), *of_one_node(is_full), *of_clusters(is_full), *of_clients(is_full),
        *of_applications(),
    ]
