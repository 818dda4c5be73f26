"""What `serve` and `doctor` conclude about a device, compared with what reaches its drives.

It needs root. tests/node/test_flush_probe.py has the messages for barriers that are off.
"""

import contextlib
import json
from pathlib import Path

import pytest

from kit import commands
from kit.checks import running
from kit.highwater import refused_start
from kit.loop_devices import new_loop_device
from kit.machine import run
from kit.waiting import until
from power_cuts import disks
from power_cuts.cutting import PACKAGES, VIRTUAL_MACHINE
from power_cuts.md_array import ArrayNode, Member
from power_cuts.watched_drive import (
    RECORDS, SETTINGS, acknowledged_records, holding_records, watched_drive,
)
from suite import needs

pytestmark = [
    pytest.mark.gate,
    pytest.mark.needs(needs.ROOT_USER, needs.PRIVATE_NETWORK, needs.IP),
    pytest.mark.needs(needs.Package("/sbin/mkfs.ext4", "e2fsprogs")),
    pytest.mark.needs(*PACKAGES["xfs"], *PACKAGES["btrfs"]),
]
in_a_guest = pytest.mark.needs(*VIRTUAL_MACHINE, needs.Package("/sbin/mdadm", "mdadm"))

# The default of `barriers_in_flight_max`. Without a cache, each record gets a write of its own.
WRITES_WITH_A_CACHE = 2
ON_DRIVES = ["ext4", "xfs", "xfs-reflink", "btrfs", "overlay/ext4", "overlay/xfs"]


class Volumes(contextlib.ExitStack):
    """Mounts one filesystem. `tally` is that of its drive."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory

    def _mount(self, name, *words):
        (point := self.directory / name).mkdir()
        run("mount", *words, point)
        self.callback(disks.unmount, point)
        return point

    def _device(self, has_cache):
        file, self.tally = self.enter_context(watched_drive(self.directory / "drive"))
        name = self.enter_context(new_loop_device())
        run("losetup", "--direct-io=on", f"/dev/{name}", file)
        self.callback(run, "losetup", "--detach", f"/dev/{name}")
        queue = Path(f"/sys/block/{name}/queue")
        (queue / "write_cache").write_text("write back" if has_cache else "write through")
        (queue / "scheduler").write_text("none")
        return f"/dev/{name}"

    def mount(self, filesystem, has_cache=True, option="defaults", in_superblock=None):
        """An overlay is named "overlay/ext4", and `option` is then its own."""
        if filesystem == "tmpfs":
            return self._mount("memory", "-ttmpfs", "none")
        if filesystem.startswith("overlay/"):
            kind = filesystem.removeprefix("overlay/")
            below = self.mount(kind, has_cache, in_superblock=in_superblock)
            layers = ("lowerdir", "upperdir", "workdir")
            for name in layers:
                (below / name).mkdir()
            options = ",".join([option, *(f"{name}={below / name}" for name in layers)])
            return self._mount("overlay", "-toverlay", "-o", options, "none")

        disks.make(device := self._device(has_cache), filesystem)
        if in_superblock:
            run("tune2fs", *in_superblock, device)
        return self._mount("volume", "-o", option, device)


@pytest.fixture(autouse=True)
def _loopback():
    run("ip", "link", "set", "lo", "up")


@pytest.fixture
def volumes(directory):
    with Volumes(directory) as volumes:
        yield volumes


def problems(report):
    return {check["check"] for check in report["checks"] if check["verdict"] == "problem"}


def problems_of(args, data_dir, *flags):
    done = commands.run(args.binary, "doctor", "--json", "--data-dir", data_dir, *flags)
    found = problems(json.loads(done.stdout))
    assert done.returncode == bool(found), done.stdout
    return found


def check_journal(broker, tallies, has_cache):
    """Each of the drives gets every record."""
    with holding_records(broker, tallies):
        least = 1 if has_cache else RECORDS
        until(lambda: all(it.received >= least for it in tallies),
              lambda: f"{least} writes in flight, of {[it.received for it in tallies]}")
        assert not has_cache or max(it.received for it in tallies) <= WRITES_WITH_A_CACHE


@pytest.mark.parametrize("filesystem", ON_DRIVES)
def test_an_accepted_filesystem_flushes_each_acknowledged_record(args, volumes, filesystem):
    data_dir = volumes.mount(filesystem) / "data"
    assert problems_of(args, data_dir) == set()
    with running(args, data_dir, cores=1, sets=SETTINGS) as broker:
        for count in acknowledged_records(broker):
            assert volumes.tally.flushed == count


def test_the_drive_sees_no_flush_without_barriers(args, volumes):
    data_dir = volumes.mount("ext4", option="nobarrier") / "data"
    with running(args, data_dir, cores=1, sets=[*SETTINGS, "allow_no_barrier=true"]) as broker:
        for count in acknowledged_records(broker):
            assert (volumes.tally.received, volumes.tally.flushed) == (count, 0)


# On btrfs a shard waits for its write, and so takes no further record while that is held.
@pytest.mark.parametrize("filesystem", ["ext4", "xfs", "xfs-reflink"])
@pytest.mark.parametrize("has_cache", [True, False], ids=["cache", "no-cache"])
def test_journal_writes_overlap_only_without_a_cache(args, volumes, filesystem, has_cache):
    data_dir = volumes.mount(filesystem, has_cache) / "data"
    assert problems_of(args, data_dir) == set()
    with running(args, data_dir, cores=1, sets=SETTINGS) as broker:
        check_journal(broker, [volumes.tally], has_cache)


WITHOUT_FLUSHES = {
    "ext4-mount-option": ("ext4", {"option": "nobarrier"}),
    "ext4-superblock-flag": ("ext4", {"in_superblock": ("-o", "nobarrier")}),
    "ext4-superblock-text": ("ext4", {"in_superblock": ("-E", "mount_opts=barrier=0")}),
    "btrfs": ("btrfs", {"option": "nobarrier"}),
    "volatile-overlay": ("overlay/ext4", {"option": "volatile"}),
    "overlay-on-ext4": ("overlay/ext4", {"in_superblock": ("-o", "nobarrier")}),
}


@pytest.mark.parametrize(("filesystem", "how"), WITHOUT_FLUSHES.values(), ids=WITHOUT_FLUSHES)
def test_a_filesystem_without_flushes_needs_the_operators_consent(args, volumes, filesystem, how):
    data_dir = volumes.mount(filesystem, **how) / "data"
    assert problems_of(args, data_dir) == {"flushes"}
    refused_start(args.binary, data_dir, "allow_no_barrier")
    with running(args, data_dir, cores=1, sets=[*SETTINGS, "allow_no_barrier=true"]) as broker:
        assert list(acknowledged_records(broker))[-1] == RECORDS


def test_the_journals_drive_is_probed_too(args, directory, volumes):
    (journal := volumes.mount("ext4", in_superblock=("-o", "nobarrier")) / "journal").mkdir()
    (config := directory / "node.toml").write_text(f'journal_dir = "{journal}"')
    data_dir = directory / "data"

    assert problems_of(args, data_dir, "--config", config) == {"journal flushes"}
    refused_start(args.binary, data_dir, "allow_no_barrier", sets=[f"journal_dir={journal}"])


@pytest.mark.parametrize("filesystem", [*ON_DRIVES, "tmpfs"])
def test_a_start_gives_a_sparse_reserve_its_blocks(args, volumes, filesystem):
    data_dir = volumes.mount(filesystem) / "data"
    reserve = data_dir / "reserve"

    def has_blocks():
        with contextlib.suppress(FileNotFoundError):
            return 0 < (status := reserve.stat()).st_size <= status.st_blocks * 512
        return False

    with running(args, data_dir, cores=1, sets=SETTINGS):
        until(has_blocks, "a new node has a reserve")
    run("fallocate", "--punch-hole", f"--length={reserve.stat().st_size}", reserve)
    assert not has_blocks()

    with running(args, data_dir, cores=1, sets=SETTINGS):
        until(has_blocks, "the reserve has its blocks again")
    assert problems_of(args, data_dir) == set()


@contextlib.contextmanager
def on_an_array(args, directory, caches, prepare=""):
    with contextlib.ExitStack() as stack:
        drives = [stack.enter_context(watched_drive(directory / it)) for it in ("first", "second")]
        members = [Member(file, cache) for (file, _), cache in zip(drives, caches, strict=True)]
        node = ArrayNode(args.binary, directory, "raid1", members, SETTINGS, prepare)
        stack.enter_context(node)

        reported = ["write back" if it else "write through" for it in (True, *caches)]
        assert node.fact("caches").split(",")[:-1] == reported, "md always reports a cache"
        yield node, [tally for _, tally in drives]


@in_a_guest
@pytest.mark.alone
@pytest.mark.parametrize(
    "caches", [(True, True), (False, True), (False, False)], ids=["both", "one", "none"]
)
def test_the_members_of_an_md_array_decide_whether_it_has_a_cache(args, directory, caches):
    with on_an_array(args, directory, caches) as (node, tallies):
        assert problems(node.doctor) == set()
        assert "ready on" in node.ready_line, node.output.tail()

        check_journal(node, tallies, has_cache=any(caches))
        for tally, has_cache in zip(tallies, caches, strict=True):
            assert not has_cache or tally.flushed == RECORDS


@in_a_guest
@pytest.mark.alone
def test_the_members_of_an_md_array_show_that_no_flush_arrives(args, directory):
    # Without the filesystem's list of options, only the members' counts of flushes show it.
    hidden = "tune2fs -o nobarrier /dev/md0; mount -t tmpfs none /proc/fs/ext4"
    with on_an_array(args, directory, (False, True), hidden) as (node, _):
        assert problems(node.doctor) == {"flushes"}
        assert node.fact("exit") == "1"
        assert "does not flush the cache of md0" in node.output.tail()
