"""A cluster whose nodes have different numbers of cores, and the connections between them."""

import contextlib
import itertools
import os
from collections.abc import Sequence
from pathlib import Path

from kit.cluster import Cluster, Place
from kit.highwater import Highwater

ESTABLISHED = "01"


class UnequalCluster(Cluster):
    """The shards share the CPUs of this machine."""

    def __init__(
        self, binary: str, directory: Path, sizes: Sequence[int], sets: Sequence[str] = ()
    ) -> None:
        self.sizes = dict(enumerate(sizes, 1))
        super().__init__(binary, directory, sets=["pin_cores=false", *sets])

    def begin(self, node: int, place: Place, data_dir: Path, cores: int | None = None) -> Highwater:
        return super().begin(node, place, data_dir, cores or self.sizes[node])

    def links(self) -> dict[tuple[int, int], int]:
        """The number of TCP connections between each two nodes, as the kernel has them."""
        ends = {node: _connections(one.process.pid) for node, one in self.nodes.items()}
        return {
            (one, other): sum((remote, local) in ends[other] for local, remote in ends[one])
            for one, other in itertools.combinations(ends, 2)
        }


def _connections(process_id: int) -> set[tuple[str, str]]:
    files = set()
    for path in Path(f"/proc/{process_id}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            files.add(os.readlink(path))
    rows = map(str.split, Path(f"/proc/{process_id}/net/tcp").read_text().splitlines())
    return {(it[1], it[2]) for it in rows if it[3] == ESTABLISHED and f"socket:[{it[9]}]" in files}
