"""A real filesystem on a drive in slow motion, which has power-loss protection.

A latency divided by the drive's delay is the number of device operations in a row, the *steps*.
"""

import contextlib
import ctypes
import heapq
import itertools
import multiprocessing
import os
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from kit.loop_devices import new_loop_device
from kit.machine import run
from power_cuts import disks
from power_cuts.fuse_file import FuseFile

DRIVE_BYTES = 16 << 30
MAKE = {"ext4": "mkfs.ext4 -q -J size=64 -E lazy_journal_init=1", "xfs": "mkfs.xfs -q"}
# As `highwater tune` recommends. Zeroing inode tables would add writes of its own.
OPTIONS = {"ext4": "noatime,lazytime,noinit_itable", "xfs": "noatime,lazytime"}
# Every kernel logs file times here, as Linux 6.18 does on ext4 despite `lazytime`.
EAGER_EXT4 = "ext4-nolazytime"
MAKE[EAGER_EXT4], OPTIONS[EAGER_EXT4] = MAKE["ext4"], "noatime,nolazytime,noinit_itable"


def logs_file_times(filesystem: str) -> bool:
    """Whether an overwrite may wait for the commit of its file's time."""
    kernel = tuple(int(it) for it in re.findall(r"\d+", os.uname().release)[:2])
    return filesystem == EAGER_EXT4 or (filesystem == "ext4" and kernel < (7, 3))


class Controls(ctypes.Structure):
    """Shared with the drive's process. With a rate, writes pass through one queue."""

    _fields_ = (
        ("delay_s", ctypes.c_double),
        ("read_delay_s", ctypes.c_double),
        ("bytes_per_s", ctypes.c_double),
        # The most that any write has found in the queue.
        ("bytes_ahead_max", ctypes.c_double),
    )


class SlowDrive:
    """The drive of a `SlowFile`. Reads run in parallel, and hold up no write."""

    def __init__(self, image: int, controls: Controls) -> None:
        self.image, self.controls, self.bytes = image, controls, DRIVE_BYTES
        self.free_at, self.numbers = 0.0, itertools.count()
        self.due: list[tuple[float, int, Callable[[], None]]] = []

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self.image, size, offset)

    def write(self, offset: int, data: bytes, _fua: bool, done: Callable[[], None]) -> None:
        controls, at = self.controls, time.monotonic()
        os.pwrite(self.image, data, offset)

        if rate := controls.bytes_per_s:
            controls.bytes_ahead_max = max(controls.bytes_ahead_max, (self.free_at - at) * rate)
            at = self.free_at = max(self.free_at, at) + len(data) / rate
        self.finish_at(at + controls.delay_s, done)

    def finish_at(self, at: float, done: Callable[[], None]) -> None:
        heapq.heappush(self.due, (at, next(self.numbers), done))

    def flush(self, done: Callable[[], None]) -> None:
        done()

    def finish_due(self) -> float | None:
        """Returns the seconds until the next request ends."""
        while self.due and self.due[0][0] <= time.monotonic():
            heapq.heappop(self.due)[-1]()
        return max(0, self.due[0][0] - time.monotonic()) if self.due else None


class SlowFile(FuseFile):
    def finish_read(self, done: Callable[[], None]) -> None:
        self.drive.finish_at(time.monotonic() + self.drive.controls.read_delay_s, done)


def wake_on_time() -> None:
    """For a thread that mostly sleeps. Some containers forbid it."""
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(1))


def _serve(file: FuseFile) -> None:
    wake_on_time()
    parent = multiprocessing.parent_process()
    assert parent
    file.serve(parent.sentinel)


def _attach(stack: contextlib.ExitStack, file: Path) -> str:
    name = stack.enter_context(new_loop_device())
    device, queue = f"/dev/{name}", Path(f"/sys/block/{name}/queue")
    run("losetup", "--direct-io=on", device, file)
    stack.callback(run, "losetup", "--detach", device)
    (queue / "write_cache").write_text("write through")
    (queue / "scheduler").write_text("none")
    return device


@contextlib.contextmanager
def slow_volume(directory: Path, filesystem: str) -> Iterator[tuple[Path, Controls]]:
    """Yields the mount point. The drive is fast until its controls say otherwise."""
    processes = multiprocessing.get_context("fork")
    controls = processes.RawValue(Controls)
    drive, volume = directory / "drive", directory / "volume"
    drive.mkdir()
    volume.mkdir()

    with contextlib.ExitStack() as stack:
        # Portable builds of Python lack os.memfd_create.
        image = ctypes.CDLL(None).memfd_create(b"drive", 0)
        stack.callback(os.close, image)
        os.ftruncate(image, DRIVE_BYTES)
        run(*MAKE[filesystem].split(), f"/proc/{os.getpid()}/fd/{image}")

        file = SlowFile(SlowDrive(image, controls), drive, is_parallel=True)
        server = processes.Process(target=_serve, args=(file,), daemon=True)
        server.start()
        os.close(file.device)
        stack.callback(server.kill)
        stack.callback(disks.unmount, drive)

        run("mount", "-o", OPTIONS[filesystem], _attach(stack, drive / "disk"), volume)
        stack.callback(disks.unmount, volume)
        yield volume, controls
