"""Measures the most CPU time that a shard uses between two entries into its ring."""

import contextlib
import ctypes
import mmap
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from kit import commands, kafka, machine
from kit.cluster import Place, loopback_places
from kit.highwater import Highwater
from suite import needs

MARKS = [pytest.mark.full, pytest.mark.alone, pytest.mark.needs(needs.CC, needs.RING)]
TURN_MS_MAX, ATTEMPTS = 2, 5


@dataclass(frozen=True)
class TurnMeter:
    # For the brokers to watch.
    environment: dict[str, str]
    longest_ns: ctypes.c_int64

    def places(self) -> list[Place]:
        """For three nodes that this meter watches."""
        # A host may pause a guest whose CPUs are all busy, and the guest counts that as CPU time.
        one_cpu = ("taskset", "-c", str(max(os.sched_getaffinity(0))))
        places: list[Place] = loopback_places(machine.free_ports())
        for place in places:
            place.prefix = (*one_cpu, "env", *map("=".join, self.environment.items()))
        return places

    def longest_ms(self, broker: Highwater, action: Callable[[int], object]) -> float:
        """Interrupts and other guests only add time, so the best attempt counts."""
        found = []
        for attempt in range(ATTEMPTS):
            self.longest_ns.value = 0
            action(attempt)
            # The action's last turn has ended when the shard has served another connection.
            with broker.connect() as connection:
                kafka.api_versions(connection)
            found.append(self.longest_ns.value / 1e6)
        print(f"the longest turns took {found} ms")
        return min(found)


@contextlib.contextmanager
def turn_meter(binary: Path) -> Iterator[TurnMeter]:
    if "not optimised" in commands.output(binary, "--version"):
        pytest.skip("it needs an optimised build")

    with machine.directory("turns") as directory, open(os.memfd_create("turn"), "r+b") as shared:
        library, source = directory / "turn.so", Path(__file__).with_name("longest_turn.c")
        machine.run("cc", "-O2", "-shared", "-fPIC", source, "-o", library)

        shared.truncate(8)
        path = f"/proc/{os.getpid()}/fd/{shared.fileno()}"
        longest_ns = ctypes.c_int64.from_buffer(mmap.mmap(shared.fileno(), 8))
        yield TurnMeter({"LD_PRELOAD": str(library), "LONGEST_TURN": path}, longest_ns)


def check(longest_ms: float) -> None:
    assert 0 < longest_ms <= TURN_MS_MAX, f"a turn of {longest_ms:.1f} ms"
