"""A memory limit that the kernel enforces on one node."""

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
# A node fits its defaults to a cgroup, but not to an rlimit. This is about what it would choose.
SMALL_POOLS = (
    "tail_cache_mb=16", "receive_buffers_mb=32", f"frame_bytes_max={16 << 20}", "tier_memory_mb=32",
    "mirror_memory_mb=8", f"compaction_map_bytes={4 << 20}",
    f"group_memory_bytes={64 << 20}", f"producer_memory_bytes={32 << 20}",
    f"transactional_id_memory_bytes={16 << 20}", f"aborted_transaction_memory_bytes={8 << 20}",
)


@dataclass(frozen=True)
class MemoryLimit:
    kind: str
    # The words in front of the node's command.
    prefix: tuple[str, ...]
    sets: tuple[str, ...] = ()


def own_cgroup() -> Path:
    """Of the memory controller, in version 1 or 2."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    paths = {controllers: path.lstrip("/") for _, controllers, path in rows}
    if "memory" in paths:
        return CGROUPS / "memory" / paths["memory"]
    return CGROUPS / paths.get("", "")


@contextlib.contextmanager
def cgroup(size: int) -> Iterator[MemoryLimit]:
    """A child of the test's own cgroup, so that all limits of the test still cover the node."""
    path = own_cgroup() / f"highwater-careless-{os.getpid()}"
    path.mkdir()
    try:
        memory = {"memory.limit_in_bytes": size, "memory.max": size}
        if not any((path / name).exists() for name in memory):
            raise FileNotFoundError(f"{path} has no memory controller")

        # Swap would hide the excess.
        for name, value in (memory | {"memory.swappiness": 0, "memory.swap.max": 0}).items():
            if (path / name).exists():
                (path / name).write_text(str(value))
        enter = ("sh", "-c", 'echo $$ > "$0" && exec "$@"', str(path / "cgroup.procs"))
        yield MemoryLimit("cgroup", enter)
    finally:
        path.rmdir()


@contextlib.contextmanager
def enforced(size: int, wants_rlimit: bool) -> Iterator[MemoryLimit]:
    """A cgroup where the test may create one, and otherwise RLIMIT_DATA."""
    limit = MemoryLimit("rlimit", ("prlimit", f"--data={size}"), SMALL_POOLS)
    with contextlib.ExitStack() as stack:
        if not wants_rlimit:
            with contextlib.suppress(OSError):
                limit = stack.enter_context(cgroup(size))
        yield limit
