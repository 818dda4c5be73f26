"""Is the barrier right on every file system? Shown by what power cuts leave there.

On each, `highwater doctor` must choose the barrier that the table below expects, and `--cuts` disks
are made as of random moments of a load, mounted and read (see power_cut). A shared barrier is right
only where direct writes are direct, blocks stay where they are, and a durable write flushes the
whole cache:

  nvme+lvm, nvme+luks    ext4 over LVM and LUKS, on a drive with FUA      each write by itself
  virtio+lvm             ext4 over LVM, on a drive without FUA            one barrier is shared
  loop                   ext4                                             shared
  loop/ext4-journal      data=journal: direct I/O is buffered             each write
  loop/ext4-fscrypt      an encrypted directory: buffered                 each write
  loop/xfs               without reflink                                  shared
  loop/xfs-reflink       copies of the live directory made meanwhile      each write
  loop/btrfs             copy on write                                    each write
  tmpfs                  memory: nothing outlives a power cut, so only the advice is looked at

  scripts/chaos/filesystems --binary target/release/highwater
  scripts/chaos/filesystems --binary target/release/highwater --only xfs --cuts 100
"""

import contextlib
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

from kit import binary, checks, machine
from power_cuts import disks, report
from power_cuts.command import barrier_of, install, measure, say
from power_cuts.systems import Highwater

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
    say(f"  {len(made)} copies by reference during the load")


CASES = (
    ("nvme+lvm", "each write", None),
    ("nvme+luks", "each write", None),
    ("virtio+lvm", "shared", None),
    ("loop", "shared", None),
    ("loop/ext4-journal", "each write", None),
    ("loop/ext4-fscrypt", "each write", None),
    ("loop/xfs", "shared", None),
    ("loop/xfs-reflink", "each write", reflink_copies),
    ("loop/btrfs", "each write", None),
)


def tmpfs(binary):
    """The row of a directory in memory: no cuts."""
    row = report.Row(Highwater.name, "tmpfs")
    with machine.directory("tmpfs") as directory:
        machine.run("mount", "-t", "tmpfs", "none", directory)
        try:
            row.facts = Highwater(binary).facts(directory)
        finally:
            disks.unmount(directory)
    row.barrier = barrier_of(row.facts)
    if "kept in memory" not in row.facts["doctor"].get("filesystem", ""):
        row.failures.append("doctor does not say that tmpfs is memory")
    return row


def parse():
    parser = checks.parser(__doc__)
    binary.add_option(parser)
    parser.add_argument("--only", help="set-ups whose name contains this")
    parser.add_argument("--cuts", type=int, default=40, help="of each (default 40)")
    parser.add_argument("--seconds", type=float, default=10, help="of load (default 10)")
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--keep", action="store_true", help="keep runs that went well, too")
    parser.add_argument("--kvm", action="store_true", help="virtual machines by hardware")
    parser.add_argument("--json", type=Path, help="write everything here")
    args = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("this mounts file systems and takes loop devices: run it as root")
    args.again, args.expect_loss = None, False
    return args


def main():
    args = parse()
    install()
    rows = []
    for name, expected, beside in CASES:
        if not args.only or args.only in name:
            row = measure(args, Highwater(args.binary), name, beside)
            if row.barrier != expected:
                row.failures.append(f"the barrier is {row.barrier!r} where {expected!r} is right")
            rows.append(row)
    if not args.only or args.only in "tmpfs":
        rows.append(tmpfs(args.binary))
    print(report.table(rows), flush=True)
    for row in rows:
        for failure in row.failures:
            say(f"{row.setup}: {failure}")
    if args.json:
        args.json.write_text(report.document(rows, args.seed))
    failed = any(row.failures or row.outcome.bad() for row in rows)
    if failed:
        say(f"filesystems: FAILED with seed {args.seed}")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
