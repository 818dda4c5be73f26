"""Cuts the power under a broker, at random moments, and reads every acknowledged record.

The release binary runs in a virtual machine (qemu, no KVM needed) on a drive of ours that has a
volatile cache and logs every command. Records are produced to 24 partitions, and each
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

Systems: highwater; compacting, which runs passes of compaction all the time and must lose no key;
kafka and kafka-flush (flush.messages=1), Apache Kafka, in the light form only.

  scripts/chaos/power_cut --binary target/release/highwater --quick
  scripts/chaos/power_cut --binary target/release/highwater --cuts 300          all four machines
  scripts/chaos/power_cut --system kafka --setup loop --cuts 20
  scripts/chaos/power_cut --binary MUTANT --setup nvme --cuts 25 --expect-loss

Needs root (mounts, loop devices) and Debian or Ubuntu; fetches what is missing. A seed gives the
same load and the same choices; threads and the network still order things differently, so a failed
run is kept for `--again DIRECTORY`, which cuts it again in the same way.
"""

import os
import sys
import time
from pathlib import Path

from kit import binary, checks
from power_cuts import report
from power_cuts.command import install, measure, say
from power_cuts.compacted import Compacting
from power_cuts.systems import Highwater, Kafka

OURS = ("highwater", "compacting")
SYSTEMS = (*OURS, "kafka", "kafka-flush")
SETUPS = ("nvme", "virtio", "nvme+lvm", "virtio+lvm")
QUICK = ("nvme+lvm", "virtio", "loop")
QUICK_CUTS, QUICK_SECONDS = 25, 8


def system_named(name, binary, settings):
    if name == "kafka":
        return Kafka("Apache Kafka")
    if name == "kafka-flush":
        return Kafka("Apache Kafka, flush.messages=1", "log.flush.interval.messages=1\n")
    return (Compacting if name == "compacting" else Highwater)(binary, more_settings=settings)


def parse():
    parser = checks.parser(__doc__)
    parser.add_argument("--binary", type=binary.existing, metavar="PATH",
                        help="the highwater binary (release)")
    parser.add_argument("--system", action="append", choices=SYSTEMS,
                        help="may be repeated; default highwater")
    parser.add_argument("--setup", action="append", metavar="NAME",
                        help=f"may be repeated; default {' '.join(SETUPS)}")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE",
                        help="a setting of Highwater, such as io_driver=epoll; may be repeated")
    parser.add_argument("--cuts", type=int, default=300, help="of each set-up (default 300)")
    parser.add_argument("--seconds", type=float, default=20,
                        help="of load per 100 cuts (default 20)")
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--quick", action="store_true",
                        help=f"{QUICK_CUTS} cuts on each of {', '.join(QUICK)}: two minutes")
    parser.add_argument("--expect-loss", action="store_true",
                        help="fail unless something was lost: for a build with a barrier removed")
    parser.add_argument("--again", type=Path, metavar="DIRECTORY", help="cut a kept run again")
    parser.add_argument("--keep", action="store_true", help="keep runs that went well, too")
    parser.add_argument("--kvm", action="store_true", help="virtual machines by hardware")
    parser.add_argument("--json", type=Path, help="write everything here")
    args = parser.parse_args()
    args.system = args.system or ["highwater"]
    if args.quick:
        args.setup = args.setup or list(QUICK)
        args.cuts, args.seconds = QUICK_CUTS, QUICK_SECONDS
    args.setup = args.setup or list(SETUPS)
    if set(OURS) & set(args.system) and not args.binary:
        parser.error("--binary names what to test, for example target/release/highwater")
    if os.geteuid() != 0:
        parser.error("this mounts file systems and takes loop devices: run it as root")
    if any(name not in OURS for name in args.system) and args.setup != ["loop"]:
        parser.error("Apache Kafka takes the light form: --setup loop")
    return args


def main():
    args = parse()
    install()
    rows = []
    for name in args.system:
        system = system_named(name, args.binary, args.set)
        system.prepare()
        rows += [measure(args, system, setup) for setup in args.setup]
    print(report.table(rows), flush=True)
    for row in rows:
        for failure in row.failures:
            say(f"{row.system} on {row.setup}: {failure}")
        if row.system == Compacting.name:
            say(f"{row.system} on {row.setup}: {row.outcome.in_passes} cuts interrupted a pass")
        if row.outcome.ledgers:
            say(f"{row.system} on {row.setup}: log verify called the marks ledger damaged after "
                f"{row.outcome.ledgers} cuts")
    if args.json:
        args.json.write_text(report.document(rows, args.seed))
    bad = sum(row.outcome.bad() for row in rows)
    if args.expect_loss:
        say("something was lost, as it must be" if bad else "NOTHING was lost, which was expected")
        sys.exit(0 if bad else 1)
    ours = sum(row.outcome.bad() for row in rows if row.system.startswith(Highwater.name))
    if ours:
        say(f"power_cut: FAILED with seed {args.seed}")
    sys.exit(1 if ours else 0)


if __name__ == "__main__":
    main()
