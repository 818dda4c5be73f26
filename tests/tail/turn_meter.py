"""Counts the work of a shard's steps and turns, and judges the worst attempt.

A step handles one input, runs one slice of a job, or ends a turn. A turn has all the steps between
two waits for inputs, so it grows when a shard gets the CPU late. Most tests therefore judge steps.
net/reactor/tests/suite/slices.rs shows that a shard serves its inputs between two slices.

The counts are calls of the C library, which need no hardware counters and hardly depend on the
optimisation level. A loop that makes no such call is not counted: `perf/turns` times these tests.
"""

import contextlib
import ctypes
import json
import mmap
import os
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import pytest

from kit import kafka, machine
from kit.cluster import Place, loopback_places
from kit.highwater import Highwater
from suite import needs

MARKS = [pytest.mark.gate, pytest.mark.needs(needs.CC)]
ATTEMPTS = 5
# `perf/turns` names a file here, which gets the CPU time of each attempt's longest turn.
TIMES_FILE = os.environ.get("TURN_TIMES")


class Work(NamedTuple):
    """In the order of turn_meter.c."""

    allocations: int
    frees: int
    # In blocks below 1 MiB. These are filled, and on first use they cost page faults.
    allocated_bytes: int
    # Of names and keys, in sorts and lookups.
    comparisons: int
    # In runs of 1 KiB or more.
    copied_bytes: int
    # By system calls on sockets. A receive through io_uring is none.
    transferred_bytes: int


# A turn should take at most 2 ms. Each limit is about as much of its kind as fits into that time.
STEP_MAX = Work(
    allocations=12_000, frees=50_000, allocated_bytes=2 << 20, comparisons=50_000,
    copied_bytes=4 << 20, transferred_bytes=8 << 20,
)


class Highest(ctypes.Structure):
    """What the watched nodes have counted since the last reset."""

    _fields_ = (
        ("step", ctypes.c_int64 * len(Work._fields)),
        ("turn", ctypes.c_int64 * len(Work._fields)),
        ("turn_ns", ctypes.c_int64),
    )


class Worst(NamedTuple):
    """The highest counts of a step in each attempt, and of a turn in any of them."""

    attempts: list[Work]
    turn: Work


def highest_of(attempts: list[Work]) -> Work:
    return Work(*map(max, zip(*attempts, strict=True)))


@dataclass(frozen=True)
class TurnMeter:
    # For the brokers to watch.
    environment: dict[str, str]
    highest: Highest

    def places(self) -> list[Place]:
        """For three nodes that this meter watches."""
        # A host may pause a guest whose CPUs are all busy, and the guest counts that as CPU time.
        one_cpu = ("taskset", "-c", str(max(os.sched_getaffinity(0)))) if TIMES_FILE else ()
        places: list[Place] = loopback_places(machine.free_ports())
        for place in places:
            place.prefix = (*one_cpu, "env", *map("=".join, self.environment.items()))
        return places

    def reset(self) -> None:
        """An action calls this after preparations that do not count."""
        ctypes.memset(ctypes.byref(self.highest), 0, ctypes.sizeof(Highest))

    def measure(
        self, broker: Highwater | None, action: Callable[[int], object], name: str = "",
    ) -> Worst:
        """Runs the attempts. The first one counts like any other, so do not warm the action up.

        `broker` gets the action's requests. It is None if the action itself waits for its effects.
        """
        steps, turns, times_ms = [], [], []
        end_turn(broker)
        for attempt in range(ATTEMPTS):
            self.reset()
            action(attempt)
            end_turn(broker)
            steps.append(Work(*self.highest.step))
            turns.append(Work(*self.highest.turn))
            times_ms.append(self.highest.turn_ns / 1e6)

        if TIMES_FILE:
            test = os.environ["PYTEST_CURRENT_TEST"].partition("::")[2].removesuffix(" (call)")
            with Path(TIMES_FILE).open("a") as file:
                print(json.dumps([f"{test} {name}".strip(), times_ms]), file=file)

        print(f"{name or 'the action'}: the heaviest step of each attempt", *steps, sep="\n  ")
        assert all(it.allocations for it in steps), "the meter has not seen the shard"
        return Worst(steps, highest_of(turns))


def end_turn(broker: Highwater | None) -> None:
    """The shard's current turn has ended when it has served another connection."""
    if broker:
        with broker.connect() as connection:
            kafka.api_versions(connection)


@contextlib.contextmanager
def turn_meter() -> Iterator[TurnMeter]:
    # The counts stay in memory, so that a shard never waits for their page to be written.
    with machine.directory("turns") as directory, tempfile.TemporaryFile(dir="/dev/shm") as shared:
        library, source = directory / "turn.so", Path(__file__).with_suffix(".c")
        machine.run("cc", "-O2", "-fno-builtin", "-shared", "-fPIC", source, "-o", library)

        shared.truncate(ctypes.sizeof(Highest))
        path = f"/proc/{os.getpid()}/fd/{shared.fileno()}"
        highest = Highest.from_buffer(mmap.mmap(shared.fileno(), ctypes.sizeof(Highest)))
        yield TurnMeter({"LD_PRELOAD": str(library), "TURN_METER": path}, highest)


def excess(worst: Worst, width: float = 1) -> list[str]:
    """The counts of a step that exceed `width` times their limit."""
    counts = zip(Work._fields, highest_of(worst.attempts), STEP_MAX, strict=True)
    return [
        f"{count:,} {kind} in one step, and the limit is {limit * width:,.0f}"
        for kind, count, limit in counts if count > limit * width
    ]


def check(worst: Worst, width: float = 1) -> None:
    found = excess(worst, width)
    assert not found, "; ".join(found)
