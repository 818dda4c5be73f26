"""Counts what a running broker does, less what it does when idle."""

import contextlib
import ctypes
import functools
import os
import platform
import re
import struct
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from kit import machine, operations, waiting
from kit.highwater import Highwater

from .machine import CannotMeasure
from .volumes import LIBC, MIB, Volume, make_mounts_private

Counts = dict[str, float]
METRICS = {
    "allocations": "highwater_allocations_total",
    "messages": "highwater_cross_core_messages_total",
    "reported copies": "highwater_copied_bytes_total",
    "reported zeroed": "highwater_zeroed_bytes_total",
}
TRACEPOINTS = {
    "system calls": "raw_syscalls/sys_enter", "ring operations": "io_uring/io_uring_submit_req",
}
PER_BYTE = ("copies", "zeroed", "reported copies", "reported zeroed", "device bytes")
# Timer ticks, heartbeats and the scrape cause these without any request.
ALSO_WHEN_IDLE = (*TRACEPOINTS, "sleeps", "allocations", "messages", "copies", "zeroed")
# The marks ledger follows the last request within this time.
AFTERMATH_S = 0.03
SYS_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
PERF_TYPE_TRACEPOINT, PERF_INHERIT, PERF_FLAG_FD_CLOEXEC = 2, 2, 8


@dataclass(frozen=True)
class Work:
    requests: int
    batch_bytes: int


def threads(broker: Highwater, name: str = "") -> list[Path]:
    """The directories in /proc of the threads whose names begin like this."""
    found = []
    for thread in Path(f"/proc/{broker.process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "comm").read_text().startswith(name):
                found.append(thread)
    return found


def shards(broker: Highwater) -> list[Path]:
    found = threads(broker, "core-")
    assert len(found) >= broker.cores, f"{len(found)} threads are named core-N"
    return found


def stat_of(thread: Path) -> list[bytes]:
    """The fields of proc_pid_stat(5), from the state on."""
    return (thread / "stat").read_bytes().rpartition(b")")[2].split()


def wait_until_asleep(some: Sequence[Path]) -> None:
    """Two passes, because a later thread may wake an earlier one."""
    for thread in [*some, *some]:
        waiting.until(lambda it=thread: stat_of(it)[0] == b"S", "a thread idles", interval_s=0.0002)


@functools.cache
def tracepoint_ids() -> dict[str, int]:
    make_mounts_private()
    with machine.directory("tracing") as path:
        machine.run("mount", "-t", "tracefs", "-o", "nodev", "tracefs", path)
        try:
            files = {name: path / "events" / event / "id" for name, event in TRACEPOINTS.items()}
            return {name: int(file.read_text()) for name, file in files.items() if file.exists()}
        finally:
            machine.run("umount", path)


def open_counter(tracepoint: int, thread: int) -> int:
    """A descriptor that counts for a thread, and for the threads that it starts."""
    attributes = struct.pack("=IIQ24xQ16x", PERF_TYPE_TRACEPOINT, 64, tracepoint, PERF_INHERIT)
    arguments = map(ctypes.c_long, (thread, -1, -1, PERF_FLAG_FD_CLOEXEC))
    descriptor = LIBC.syscall(SYS_PERF_EVENT_OPEN[platform.machine()], attributes, *arguments)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), f"perf_event_open: {os.strerror(ctypes.get_errno())}")
    return descriptor


@functools.cache
def tracing_obstacle() -> str | None:
    """Why system calls cannot be counted here."""
    try:
        os.close(open_counter(tracepoint_ids()["system calls"], 0))
    except (CannotMeasure, OSError, RuntimeError, KeyError) as failure:
        return f"the tracepoint raw_syscalls is unavailable ({failure})"
    return None


def counting_copies(work: Path, name: str, bytes_min: int = 1024) -> tuple[str, ...]:
    """Words before a broker's command, which make `Meter` find its copies."""
    library, file = work / "count_copies.so", work / f"{name}.copies"
    if not library.exists():
        source = Path(__file__).with_name("count_copies.c")
        machine.run("cc", "-O2", "-fno-builtin", "-shared", "-fPIC", "-o", library, source, "-ldl")
    file.write_bytes(bytes(16))
    return "env", f"LD_PRELOAD={library}", f"COUNT_COPIES={file}", f"COUNT_BYTES_MIN={bytes_min}"


class Meter:
    """The counters of one broker. Those that the machine or the binary lacks are left out."""

    def __init__(self, broker: Highwater, volume: Volume | None) -> None:
        self.broker, self.volume, self.shards = broker, volume, shards(broker)
        self.descriptors: dict[str, list[int]] = {}
        maps = Path(f"/proc/{broker.process.pid}/maps").read_text()
        self.copies = re.search(r"/.*\.copies$", maps, re.MULTILINE)

    @contextlib.contextmanager
    def tracing(self, thread_name: str = "") -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for name, tracepoint in ({} if tracing_obstacle() else tracepoint_ids()).items():
                opened = self.descriptors[name] = []
                for thread in threads(self.broker, thread_name):
                    with contextlib.suppress(ProcessLookupError):
                        opened.append(open_counter(tracepoint, int(thread.name)))
                        stack.callback(os.close, opened[-1])
            yield

    def scrape(self) -> Counts:
        values, families = operations.samples(operations.get(self.broker, "/metrics"))
        return {name: operations.total(values, it) for name, it in METRICS.items()
                if it in families}

    def traced(self) -> Counts:
        return {name: sum(struct.unpack("Q", os.read(it, 8))[0] for it in descriptors)
                for name, descriptors in self.descriptors.items()}

    def observe(self) -> Counts:
        """The counts that are read without the broker's help."""
        counts = self.traced() | (self.volume.counts() if self.volume else {})
        status = "".join((it / "status").read_text() for it in self.shards)
        counts["sleeps"] = sum(map(int, re.findall(r"\nvoluntary_ctxt_switches:\s+(\d+)", status)))
        counts["page faults"] = sum(int(it[7]) + int(it[9]) for it in map(stat_of, self.shards))
        if self.copies:
            copied = Path(self.copies[0]).read_bytes()
            counts["copies"], counts["zeroed"] = struct.unpack("QQ", copied)
        return counts


@contextlib.contextmanager
def window(meters: Sequence[Meter]) -> Iterator[list[Counts]]:
    """Yields a list that afterwards has each meter's increase."""
    before = [it.scrape() for it in meters]
    for meter, counts in zip(meters, before, strict=True):
        wait_until_asleep(meter.shards)
        counts.update(meter.observe())
    increases: list[Counts] = []
    yield increases
    time.sleep(AFTERMATH_S)
    for meter, then, now in zip(meters, before, [it.observe() for it in meters], strict=True):
        increases.append({name: it - then[name] for name, it in (now | meter.scrape()).items()})


def per_unit(loaded: Counts, idle: Counts, work: Work) -> Counts:
    """Per request, but bytes per byte and page faults per MiB."""
    units = dict.fromkeys(PER_BYTE, work.batch_bytes) | {"page faults": work.batch_bytes / MIB}
    return {
        name: max(0, count - idle[name] * (name in ALSO_WHEN_IDLE)) / units.get(name, work.requests)
        for name, count in loaded.items()
    }


def count(meters: Sequence[Meter], load: Callable[[], Work]) -> list[Counts]:
    """The costs of a load on each broker. An idle window of the same length is subtracted."""
    with contextlib.ExitStack() as stack:
        for meter in meters:
            stack.enter_context(meter.tracing())
            # The first scrape allocates more than later ones.
            meter.scrape()
        with window(meters) as loaded:
            began = time.monotonic()
            work = load()
            seconds = time.monotonic() - began
        with window(meters) as idle:
            time.sleep(seconds)
    return [per_unit(one, other, work) for one, other in zip(loaded, idle, strict=True)]
