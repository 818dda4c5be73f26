"""Three nodes with little memory, few descriptors and small disks, in private namespaces."""

import contextlib
import os
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path

from kit import commands, hosts, machine, operations
from kit.cluster import Cluster, loopback_places
from kit.highwater import Highwater
from kit.machine import run
from kit.waiting import until

MIB = 1 << 20
MEMORY_MIB = 256
DESCRIPTORS = 4096
WAIT_S = 120
SCRATCH = Path("/run")
SETTINGS = (
    "pin_cores=false", "auto_create_topics=false", "group_initial_rebalance_delay_ms=0",
    "delete_retention_hours=0", "journal_bytes=16MiB",
    # A busy machine must not look like a failed node.
    "node_timeout_ms=5000", "controller_election_timeout_ms=2500",
)


def isolate(binary: Path) -> Path:
    """Sets up the test's private network and mounts.

    Returns a copy of the binary, which a build during the run cannot replace.
    """
    assert hosts.MARKER in os.environ, "this hides /run and /proc/meminfo"
    run("ip", "link", "set", "lo", "up")
    run("mount", "-t", "tmpfs", "none", SCRATCH)
    # Nodes fit their budget to this. Nothing enforces it, so that an excess can be measured.
    (SCRATCH / "meminfo").write_text(f"MemTotal: {MEMORY_MIB * 1024} kB\n")
    run("mount", "--bind", SCRATCH / "meminfo", "/proc/meminfo")
    return Path(shutil.copy(binary, SCRATCH / "highwater"))


@contextlib.contextmanager
def small_cluster(
    binary: Path, disks_mib: Sequence[int], settings: Sequence[str]
) -> Iterator[Cluster]:
    """At the end the nodes are killed."""
    with contextlib.ExitStack() as stack:
        for node, size in enumerate(disks_mib, 1):
            disk = SCRATCH / str(node)
            disk.mkdir(exist_ok=True)
            run("mount", "-t", "tmpfs", "-o", f"size={size}M,mode=700", "none", disk)
            stack.callback(run, "umount", "--lazy", disk)
        places = loopback_places(machine.free_ports())
        for place in places:
            place.prefix = ("prlimit", f"--nofile={DESCRIPTORS}")
        cluster = Cluster(binary, SCRATCH, sets=[*SETTINGS, *settings], places=places)
        stack.callback(cluster.kill)
        yield cluster


def insist(cluster: Cluster, *words: object) -> None:
    """Repeats an idempotent command until it succeeds."""
    last = ""

    def succeeds() -> bool:
        nonlocal last
        done = commands.run(cluster.binary, *words, address=cluster.address, limit_s=WAIT_S)
        last = done.stdout + done.stderr
        return done.returncode == 0

    until(succeeds, lambda: f"{' '.join(map(str, words))}\n{last}", WAIT_S, 1)


def metrics(broker: Highwater) -> dict[str, float]:
    text = broker.attempt(lambda: operations.get(broker, "/metrics"), "serve metrics", WAIT_S, 1)
    return operations.samples(text)[0]


def memory_budget_mib(broker: Highwater) -> float:
    stated = operations.total(metrics(broker), "highwater_memory_budget_bytes") / MIB
    return min(stated, MEMORY_MIB)
