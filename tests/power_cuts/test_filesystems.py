"""Is the barrier right on every file system? Shown by what power cuts leave there.

On each, `highwater doctor` must choose the barrier that the table below expects, and 40 disks
are made as of random moments of a load, mounted and read. A shared barrier is right
only where direct writes are direct, blocks stay where they are, and a durable write flushes the
whole cache:

  nvme+lvm, nvme+luks    ext4 over LVM and LUKS, on a drive with FUA      each write by itself
  virtio+lvm             ext4 over LVM, on a drive without FUA            one barrier is shared
  loop                   ext4                                             shared
  loop/ext4-journal      data=journal: direct I/O is buffered             each write
  loop/ext4-fscrypt      an encrypted directory                           each write, if buffered
  loop/xfs               without reflink                                  shared
  loop/xfs-reflink       copies of the live directory made meanwhile      each write
  loop/btrfs             copy on write                                    each write
  tmpfs                  memory: nothing outlives a power cut, so only the advice is looked at

test_power_cuts.py describes the rig and its variables.
"""

import contextlib
import subprocess
import threading
from pathlib import Path

import pytest

from kit import machine
from power_cuts import disks
from power_cuts.cutting import MARKS, cut_power, on
from power_cuts.systems import Highwater
from suite import needs

pytestmark = MARKS

COPY_SECONDS = 0.3


@contextlib.contextmanager
def reflink_copies(mount_point):
    """Copies the live topics by reference again and again; each copy replaces the one before."""
    stop = threading.Event()
    made = []

    def copy():
        source, target = Path(mount_point, "highwater/topics"), Path(mount_point, "copy")
        while not stop.wait(COPY_SECONDS):
            # A file may go away meanwhile: what is copied counts.
            command = ["cp", "-r", "--reflink=always", source, target]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            made.append("not supported" not in done.stderr)
            subprocess.run(["rm", "-rf", target], check=True)

    thread = threading.Thread(target=copy)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert made and all(made), "no copy by reference could be made"


CASES = (
    on("nvme+lvm", "each write", None),
    on("nvme+luks", "each write", None),
    on("virtio+lvm", "shared", None),
    on("loop", "shared", None),
    on("loop/ext4-journal", "each write", None),
    on("loop/xfs", "shared", None),
    on("loop/xfs-reflink", "each write", reflink_copies),
    on("loop/btrfs", "each write", None),
)


@pytest.mark.parametrize(("setup", "expected", "beside"), CASES)
def test_the_barrier_is_right(args, setup, expected, beside):
    system = Highwater(args.binary)
    _, barrier = cut_power(system, setup, args.seed, cuts=40, seconds=10, beside=beside)
    assert barrier == expected


@pytest.mark.needs(needs.Package("fincore", "util-linux-extra"))
@pytest.mark.parametrize("setup", [on("loop/ext4-fscrypt")])
def test_the_barrier_is_right_with_encryption(args, setup):
    """Some kernels have direct I/O for encrypted files. The page cache shows that."""
    expected = set()

    def probe(mount_point):
        path = Path(mount_point, "highwater", "probe")
        machine.run("dd", "if=/dev/urandom", f"of={path}", "bs=4096", "count=1", "oflag=direct")
        # A buffered fallback drops its pages after a write, but not after a read.
        machine.run("dd", f"if={path}", "of=/dev/null", "bs=4096", "count=1", "iflag=direct")
        cached = int(subprocess.check_output(["fincore", "--noheadings", "--output=PAGES", path]))
        expected.add("each write" if cached else "shared")
        path.unlink()
        return contextlib.nullcontext()

    system = Highwater(args.binary)
    _, barrier = cut_power(system, setup, args.seed, cuts=40, seconds=10, beside=probe)
    assert {barrier} == expected


def test_doctor_says_that_tmpfs_is_memory(args, directory):
    machine.run("mount", "-t", "tmpfs", "none", directory)
    try:
        facts = Highwater(args.binary).facts(directory)
    finally:
        disks.unmount(directory)
    assert "kept in memory" in facts["doctor"]["filesystem"]
