"""New filesystems on loop devices, and the kernel's counts of their writes. Needs root."""

import contextlib
import ctypes
import functools
import os
import re
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from kit import machine, packages
from kit.loop_devices import new_loop_device

from .machine import CannotMeasure

NAMES = ("ext4-disk", "xfs-disk", "ext4-memory", "xfs-memory")
MIB = 1 << 20
LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_FS, CLONE_NEWNS = 0x200, 0x20000
# Neither may punch holes into the image, or initialise itself during a measurement.
MKFS = {
    "ext4": ("-b4096", "-Ohas_journal", "-Enodiscard,lazy_itable_init=0,lazy_journal_init=0"),
    "xfs": ("-K",),
}


@functools.cache
def make_mounts_private() -> None:
    """Later mounts end with this process and its children, even if they are killed."""
    if LIBC.unshare(CLONE_NEWNS) != 0:
        raise CannotMeasure(f"mounting needs root: {os.strerror(ctypes.get_errno())}")
    machine.run("mount", "--make-rprivate", "/")


@contextlib.contextmanager
def restoring_mounts() -> Iterator[None]:
    """Undoes `make_mounts_private`, whose copies would keep other processes' mounts busy."""
    directory = Path.cwd()
    with open("/proc/thread-self/ns/mnt", "rb") as original:
        try:
            yield
        finally:
            if make_mounts_private.cache_info().currsize:
                make_mounts_private.cache_clear()
                # setns rejects a thread that shares its working directory, and then resets it.
                if LIBC.unshare(CLONE_FS) or LIBC.setns(original.fileno(), CLONE_NEWNS):
                    raise OSError(ctypes.get_errno(), "cannot restore the mount namespace")
                os.chdir(directory)


@dataclass(frozen=True)
class Volume:
    name: str
    device: str
    path: Path

    def sync(self) -> None:
        descriptor = os.open(self.path, os.O_RDONLY)
        result = LIBC.syncfs(descriptor)
        os.close(descriptor)
        if result != 0:
            raise CannotMeasure(f"syncing {self.name}: {os.strerror(ctypes.get_errno())}")

    def mebibytes(self) -> int:
        return 512 * int(Path(f"/sys/block/{self.device}/size").read_text()) // MIB

    def read_bytes(self) -> int:
        return 512 * int(Path(f"/sys/block/{self.device}/stat").read_text().split()[2])

    def counts(self) -> dict[str, float]:
        """Commits are transactions of ext4's journal, or writes of XFS's log."""
        stat = Path(f"/sys/block/{self.device}/stat").read_text().split()
        if self.name.startswith("ext4"):
            commits = Path(f"/proc/fs/jbd2/{self.device}-8/info").read_text()
        else:
            commits = Path(f"/sys/fs/xfs/{self.device}/stats/stats").read_text().split("\nlog ")[1]
        return {"device writes": int(stat[4]), "device bytes": 512 * int(stat[6]),
                "commits": int(commits.split()[0])}

    def describe(self) -> str:
        if self.name.startswith("ext4"):
            header = machine.run("dumpe2fs", "-h", f"/dev/{self.device}")
            features = re.findall(r"Filesystem features: +(.*)", header)
        else:
            header = machine.run("xfs_info", self.path).split("\ndata")[0]
            features = re.findall(r"(\w+)=1\b", header)
        options = machine.run("findmnt", "--noheadings", "--output=OPTIONS", self.path)
        cache = Path(f"/sys/block/{self.device}/queue/write_cache").read_text().strip()
        return f"{self.name}: {cache}, mounted `{options}`, with `{' '.join(features)}`"


@contextlib.contextmanager
def mounted(name: str, work: Path, mebibytes: int) -> Iterator[Volume]:
    """One of `NAMES`. On disk, flushes reach the device below `work`."""
    make_mounts_private()
    filesystem, medium = name.split("-")
    packages.require(**{f"mkfs.{filesystem}": "xfsprogs" if filesystem == "xfs" else "e2fsprogs"})
    is_on_disk = medium == "disk"
    with new_loop_device() as device, machine.directory(name, work) as path:
        node = f"/dev/{device}"
        with tempfile.NamedTemporaryFile(dir=work if is_on_disk else "/dev/shm") as image:
            # Otherwise the first server would pay for allocating the image.
            machine.run("dd", "if=/dev/zero", f"of={image.name}", "bs=1M", f"count={mebibytes}",
                        *(["oflag=direct", "conv=fsync"] if is_on_disk else []))
            machine.run("losetup", *(["--direct-io=on"] if is_on_disk else []), node, image.name)
        try:
            if not is_on_disk:
                Path(f"/sys/block/{device}/queue/write_cache").write_text("write through")
            machine.run(f"mkfs.{filesystem}", "-q", *MKFS[filesystem], node)
            machine.run("mount", node, path)
        finally:
            # A mounted device is detached when it is unmounted.
            machine.run("losetup", "--detach", node)
        try:
            yield Volume(name, device, path)
        finally:
            machine.run("umount", "--lazy", path)


@contextlib.contextmanager
def cluster_directory(work: Path, devices: Sequence[Volume]) -> Iterator[Path]:
    """A directory for a cluster. Its nodes get one of the devices each, if there are any."""
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(machine.directory("cluster", work))
        for node, volume in enumerate(devices, 1):
            data = stack.enter_context(machine.directory("data", volume.path))
            (directory / str(node)).symlink_to(data)
        yield directory
