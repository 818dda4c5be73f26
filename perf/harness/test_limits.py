"""Keeps limits on what a request costs. `perf/run costs` prints all counts.

Counts are per request, but bytes are per byte of batches and page faults per MiB. An idle window of
the same length is subtracted, so the timer ticks of idle shards do not count. Each limit allows for
a machine so slow that no requests share a write. System calls and devices are counted only as root.
"""

import contextlib
import functools
from argparse import Namespace
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from harness import cost_paths, counters, volumes
from harness.cost_paths import Rig
from harness.counters import Counts
from harness.machine import CannotMeasure
from kit import commands, machine
from suite import needs

pytestmark = [
    pytest.mark.middle,
    pytest.mark.needs(needs.RING, needs.VALGRIND, needs.CC),
    pytest.mark.xdist_group("limits"),
]

# Three nodes share the volume and preallocate 672 MiB. The filesystem takes about 100 more.
VOLUME_MIB = 896


@pytest.fixture(scope="module")
def rig(args: Namespace) -> Iterator[Rig]:
    """On a loop device if possible, because the counts depend on a device's cache mode."""
    with volumes.restoring_mounts(), contextlib.ExitStack() as stack:
        work = stack.enter_context(machine.directory("limits"))
        volume = None
        try:
            volume = stack.enter_context(volumes.mounted("ext4-memory", work, VOLUME_MIB))
        except (CannotMeasure, OSError, RuntimeError) as failure:
            print(f"    no loop device: {failure}")
        yield Rig(args.binary, work, volume)


def require_volume(rig: Rig) -> None:
    if not rig.volume:
        pytest.skip("it needs a loop device, and root to mount it")


@functools.cache
def counted(path: Callable[..., Any], rig: Rig, *arguments: object) -> Any:
    return path(rig, *arguments)


def at_most(what: str, counts: Counts, **limits: float) -> None:
    exceeded = []
    for key, limit in limits.items():
        name = key.replace("_", " ")
        assert name in counts, f"the broker lacks {counters.METRICS.get(name, name)}"
        print(f"    {what}: {counts[name]:.3g} {name}, limit {limit:g}")
        if counts[name] > limit:
            exceeded.append(name)
    assert not exceeded, f"{what} exceeds the limit on {', '.join(exceeded)}"


def small_produce(rig: Rig) -> Counts:
    return counted(cost_paths.small_produce, rig, 500)


def waiting_consumer(rig: Rig, shards: int) -> list[Counts]:
    return counted(cost_paths.waiting_consumer, rig, shards, 2)


# These counts, and the copies of followers below, vary on a busy machine.
@pytest.mark.alone
def test_a_small_produce(rig: Rig) -> None:
    at_most("1 KiB", small_produce(rig), allocations=0.1, sleeps=8, copies=9)


def test_a_large_produce_needs_no_new_memory(rig: Rig) -> None:
    # The C library still zeroes padding: up to a block for the write, and two for the ledger.
    at_most("4 shards", counted(cost_paths.large_produce, rig, 4), copies=1.3,
            zeroed=0.1, reported_zeroed=0)
    at_most("4 shards", cost_paths.large_produce_page_faults(rig, 4), page_faults=1)
    at_most("4 shards", cost_paths.large_produce_allocations(rig, 4), allocations=0.05)


def test_large_batches_are_received_in_place(rig: Rig) -> None:
    at_most("1 MiB", counted(cost_paths.largest_produce, rig), copies=0.1)
    at_most("124 KiB, TLS", counted(cost_paths.large_produce, rig, 1, True), copies=3)


@pytest.mark.alone
def test_followers_receive_large_batches_in_place(rig: Rig) -> None:
    require_volume(rig)
    assert rig.volume
    for counts in cost_paths.replicated_produce(rig, [rig.volume] * 3, 80, 256)[1:]:
        at_most("256 KiB", counts, copies=0.1)


def test_default_batches_are_copied_and_written_twice(rig: Rig) -> None:
    require_volume(rig)
    at_most("15 KiB", counted(cost_paths.default_batches, rig, 8000), reported_copies=2.1,
            copies=2.1, device_bytes=2.1, commits=0.05)


def test_a_fetch_from_the_tail_cache_is_not_copied(rig: Rig) -> None:
    at_most("4 shards", counted(cost_paths.tail_fetch, rig, 4), copies=0.01)


# On a busy machine, the timers of 64 shards fall into most groups of records. `test_system_calls`
# reuses these counts.
@pytest.mark.alone
def test_a_waiting_consumer_involves_only_the_owner(rig: Rig) -> None:
    for shards in (8, 64):
        consumed, alone = waiting_consumer(rig, shards)
        assert alone.get("messages", 0) > 1, "forwarded produces count no cross-core messages"
        at_most(f"a record to a waiting consumer, cores={shards}", consumed, messages=4)
    # With fewer shards the journal takes some records, and its copies depend on timing.
    added = {name: count - alone[name] for name, count in consumed.items()}
    at_most("beyond the produce, cores=64", added, reported_copies=0.05)


@pytest.mark.gate
def test_instructions_of_a_small_produce(rig: Rig) -> None:
    if "not optimised" in commands.output(rig.binary, "--version"):
        pytest.skip("it needs an optimised build")
    count = counted(cost_paths.instructions_per_produce, rig, 5)
    at_most("1 KiB under epoll", {"instructions": count}, instructions=24_000)


def test_idle_partitions_in_a_session_cost_little(rig: Rig) -> None:
    one, many = counted(cost_paths.instructions_per_record, rig, 8)
    at_most(f"{many:,.0f} instructions over {one:,.0f}", {"times": many / one}, times=1.1)


def test_system_calls(rig: Rig) -> None:
    require_volume(rig)
    if obstacle := counters.tracing_obstacle():
        pytest.skip(obstacle)
    at_most("1 KiB", small_produce(rig), system_calls=7)
    for name, counts in zip(("first", "later"), counted(cost_paths.file_fetch, rig),
                            strict=True):
        at_most(f"1 MiB from a file, {name} read", counts, system_calls=15)
    for read_cache_mb in (0, 1024):
        at_most(f"1 MiB beside small records, read_cache_mb={read_cache_mb}",
                cost_paths.fetch_beside_small_records(rig, read_cache_mb), system_calls=12)
    at_most("64 connections", counted(cost_paths.simultaneous_produces, rig, 30),
            system_calls=0.2)
    for shards in (1, 8, 64):
        consumed, _ = waiting_consumer(rig, shards)
        at_most(f"a record to a waiting consumer, cores={shards}", consumed, system_calls=25)


def test_device_writes(rig: Rig) -> None:
    require_volume(rig)
    counts = cost_paths.large_produce(rig, 1, is_aligned=True)
    at_most("31 whole blocks on ext4", counts, device_bytes=1.3, device_writes=4, commits=1.1)

    # A partly filled last block is written from a copy, in a second durable write. ext4 commits
    # both together only if they end at about the same time. A commit takes two device writes, and
    # the ledger at most one per request.
    counts = cost_paths.large_produce(rig, 1)
    at_most("124 KiB on ext4", counts, device_bytes=1.3, device_writes=7, commits=2.1)
