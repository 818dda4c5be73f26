"""The rig as its tests use it: what a set-up needs, and a series of runs that loses nothing."""

import os
from typing import Any

import pytest

from power_cuts.check import Outcome
from power_cuts.rig import Run, Setup
from suite.needs import ROOT_USER, Package

CUTS_OF_A_RUN_MAX = 100
# How a barrier is named here, and by which words it is known.
BARRIERS = {
    "shared": ("DeviceFlush", "share one flush"),
    "each write": ("PerWrite", "its own barrier"),
    "none needed": ("WriteThrough", "completed write is durable"),
}
VIRTUAL_MACHINE = (
    Package("qemu-system-x86_64", "qemu-system-x86"), Package("busybox", "busybox-static"),
    Package("/sbin/depmod", "kmod"), Package("zstd", "zstd"),
)
# By a part of the set-up's name.
PACKAGES = {
    "nvme": VIRTUAL_MACHINE,
    "virtio": VIRTUAL_MACHINE,
    "lvm": (Package("/sbin/lvm", "lvm2"),),
    "luks": (Package("/sbin/cryptsetup", "cryptsetup-bin"), Package("qemu-img", "qemu-utils")),
    "xfs": (Package("/sbin/mkfs.xfs", "xfsprogs"),),
    "btrfs": (Package("/sbin/mkfs.btrfs", "btrfs-progs"),),
}
# Each run keeps its disks in memory, so they take turns.
MARKS = [
    pytest.mark.gate, pytest.mark.xdist_group("power-cuts"), pytest.mark.timeout(3600),
    pytest.mark.needs(ROOT_USER, Package("/sbin/mkfs.ext4", "e2fsprogs")),
]


def on(setup: str, *more: object) -> Any:
    """The parameters of a test on this set-up, with its needs."""
    wanted = [need for part, packages in PACKAGES.items() if part in setup for need in packages]
    marks = [pytest.mark.needs(*wanted)]

    # On a busy machine, an emulated broker acknowledges nothing.
    if not setup.startswith("loop"):
        marks.append(pytest.mark.alone)
    return pytest.param(setup, *more, id=setup, marks=marks)


def cut_power(
    system: Any, setup_name: str, seed: int, cuts: int, seconds: int, beside: Any = None,
    may_lose: bool = False, has_journal_drive: bool = False,
) -> tuple[Outcome, str]:
    """Returns the sum of all runs, and the broker's barrier. For `beside` see `Run`."""
    cuts = int(os.environ.get("TEST_CUTS") or cuts)
    seconds = int(os.environ.get("TEST_LOAD_SECONDS") or seconds)
    again = os.environ.get("TEST_CUT_AGAIN")
    setup = Setup.named(setup_name, bool(os.environ.get("TEST_KVM")), has_journal_drive)
    total = Outcome()

    for number, done in enumerate(range(0, cuts, CUTS_OF_A_RUN_MAX)):
        run = Run(system, setup, seed + number, seconds, print, beside, again)
        recording = run.recorded() if again else run.record()
        count = min(CUTS_OF_A_RUN_MAX, cuts - done)
        total.add(run.cut(recording, count))

        # A failed run keeps its directory.
        hint = f"repeat it with TEST_CUT_AGAIN={run.directory} TEST_CUTS={count} --seed {run.seed}"
        assert may_lose or not (total.bad() or run.failures), "\n".join([*run.failures, hint])
        if not again:
            run.close()

    barrier = barrier_of(recording.facts)
    print(f"{system.name} on {setup_name}, barrier {barrier!r}: {total}")
    assert total.acknowledged, "no cut came after an acknowledgement; raise TEST_LOAD_SECONDS"
    return total, barrier


def barrier_of(facts: dict[str, Any]) -> str:
    """The barrier that the broker chose, by `highwater doctor`; nothing for others."""
    told = facts.get("doctor", {}).get("durability barrier", "")
    for barrier, words in BARRIERS.items():
        if any(word in told for word in words):
            return barrier
    return told
