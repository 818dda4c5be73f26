"""Cuts the power under a broker, at random moments, and reads every acknowledged record.

The broker runs in a virtual machine (qemu, no KVM needed) on a drive of ours that has a
volatile cache and logs every command. Records are produced to 32 partitions, and each
acknowledgement is noted with its place in that log. Then the disk is made as of a random moment:
what a finished flush or a finished write-through (FUA) covers is there; every other write is there,
is not, or is torn at a sector of 512 bytes. It is mounted here, its journal is replayed, `highwater
log verify` looks at it, the broker is started on it, every partition is read, and idempotent
producers send their last batches again.

Set-ups, DISK[+STACK][/FILESYSTEM]:
  nvme         NVMe, volatile cache, FUA: the kernel turns O_DSYNC into one write with FUA
  virtio       virtio-blk, volatile cache, no FUA: O_DSYNC is a write and a flush
  nvme+lvm     LVM over the first; virtio+lvm, nvme+luks, virtio+luks likewise
  loop         the light form, without a virtual machine: a loop device of this machine
  nvme/xfs     another file system: ext4, xfs, xfs-reflink; with loop also btrfs, ext4-journal
               (data=journal), ext4-fscrypt

It needs Debian or Ubuntu. A seed gives the same load and the same choices; threads and the network
still order things differently, so a failed run is kept. -s shows the counts of each test.

  TEST_CUTS            cuts of each test
  TEST_LOAD_SECONDS    the duration of the load for each 100 cuts
  TEST_CUT_AGAIN       the directory of a kept run, which is cut again in the same way
  TEST_KVM=1           virtual machines use the hardware
"""

import pytest

from kit import apache_kafka
from power_cuts.compacted import Compacting
from power_cuts.cutting import MARKS, cut_power, on
from power_cuts.systems import Highwater, Kafka
from suite import needs

pytestmark = MARKS

SETUPS = [on("nvme+lvm"), on("virtio"), on("loop")]


@pytest.mark.parametrize("setup", [*SETUPS, on("nvme"), on("virtio+lvm")])
def test_power_cuts_plain(args, setup):
    cut_power(Highwater(args.binary), setup, args.seed, cuts=25, seconds=8)


@pytest.mark.parametrize("setup", SETUPS)
def test_power_cuts_epoll(args, setup):
    system = Highwater(args.binary, more_settings=["io_driver=epoll"])
    cut_power(system, setup, args.seed, cuts=25, seconds=8)


@pytest.mark.parametrize("setup", [on("loop"), on("loop/xfs"), on("nvme"), on("virtio")])
def test_power_cuts_journal_drive(args, setup):
    """`journal_dir` is on a second drive with its own cache, and both lose power at once.
    Beside data on NVMe that drive is virtio-blk, and the other way round."""
    cut_power(Highwater(args.binary), setup, args.seed, cuts=25, seconds=8, has_journal_drive=True)


@pytest.mark.parametrize("setup", [on("loop"), on("loop/xfs")])
def test_power_cuts_compacting(args, size, setup):
    """The broker runs passes of compaction all the time, and must lose no key."""
    cuts = size("TEST_CUTS", 50, 150)
    cut_power(Compacting(args.binary), setup, args.seed, cuts, seconds=20)


@pytest.mark.needs(*needs.JAVA_TOOLS)
@pytest.mark.parametrize("flushes", [False, True], ids=["defaults", "flush"])
def test_power_cuts_kafka(args, flushes):
    """The rig finds a loss where there is one: by default, Kafka acknowledges before it flushes."""
    apache_kafka.fetch()
    system = Kafka("Apache Kafka", "log.flush.interval.messages=1\n" if flushes else "")
    outcome, _ = cut_power(system, "loop", args.seed, cuts=5, seconds=20, may_lose=True)
    assert (outcome.lost == 0) == flushes
