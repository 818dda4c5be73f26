"""A node and `doctor` accept a filesystem only if its syncs flush the drive."""

import contextlib

import pytest

from kit import commands
from kit.checks import running
from kit.highwater import refused_start
from kit.hosts import Hosts
from kit.machine import run
from power_cuts import disks
from suite import needs

pytestmark = [
    pytest.mark.gate,
    pytest.mark.needs(needs.ROOT_USER, needs.PRIVATE_NETWORK, needs.IP),
    pytest.mark.needs(needs.Package("/sbin/mkfs.ext4", "e2fsprogs")),
    pytest.mark.needs(needs.Package("/sbin/mkfs.xfs", "xfsprogs")),
    pytest.mark.needs(needs.Package("/sbin/mkfs.btrfs", "btrfs-progs")),
]


@pytest.fixture(autouse=True)
def _own_mounts():
    Hosts()


@contextlib.contextmanager
def mounted(directory, *words):
    directory.mkdir()
    run("mount", *words, directory)
    try:
        yield directory
    finally:
        disks.unmount(directory)


def image(directory, filesystem):
    run("truncate", "--size=400M", path := directory / "image")
    run(f"mkfs.{filesystem}", "-q", path)
    return path


def check_accepted(args, data_dir):
    with running(args, data_dir, cores=1, sets=["journal_bytes=4MiB"]):
        pass
    assert commands.run(args.binary, "doctor", "--data-dir", data_dir).returncode == 0


def check_refused(args, data_dir, reason):
    refused_start(args.binary, data_dir, reason, "allow_no_barrier")
    done = commands.run(args.binary, "doctor", "--data-dir", data_dir)
    assert done.returncode == 1 and reason in " ".join(done.stdout.split()), done.stdout


@pytest.mark.parametrize("filesystem", ["ext4", "xfs", "btrfs"])
def test_a_filesystem_with_barriers_is_accepted(args, directory, filesystem):
    with mounted(directory / "volume", "-oloop", image(directory, filesystem)) as volume:
        check_accepted(args, volume / "data")


def test_a_filesystem_without_a_drive_is_accepted(args, directory):
    with mounted(directory / "memory", "-ttmpfs", "none") as memory:
        check_accepted(args, memory / "data")

        layers = {name: memory / name for name in ("lowerdir", "upperdir", "workdir")}
        for path in layers.values():
            path.mkdir()
        options = ",".join(f"{name}={path}" for name, path in layers.items())
        with mounted(directory / "overlay", "-toverlay", "-o", options, "none") as overlay:
            check_accepted(args, overlay / "data")


def test_barriers_that_the_superblock_turns_off_are_found(args, directory):
    run("tune2fs", "-o", "nobarrier", path := image(directory, "ext4"))
    with mounted(directory / "volume", "-oloop", path) as volume:
        check_refused(args, volume / "data", "has nobarrier in its superblock")

        # Without the filesystem's list of options, only the count of flushes shows it.
        run("mount", "-ttmpfs", "none", "/proc/fs/ext4")
        try:
            check_refused(args, volume / "data", "does not flush the cache")
        finally:
            disks.unmount("/proc/fs/ext4")
