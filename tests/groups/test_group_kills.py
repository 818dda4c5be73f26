"""Kills a broker with SIGKILL during rebalances and commits, and checks what groups promise.

A producer numbers the records of each partition; group members (confluent-kafka, unmodified) join
and leave all the time, by eager and by cooperative assignment, static and not, and commit what they
have read. After each kill the broker is started again on the same directory. Checked:

  - a committed offset that was acknowledged is never behind again in OffsetFetch
  - every group becomes Stable by itself in time, each partition owned exactly once
  - a member that takes over a partition starts at or after the last acknowledged commit and at or
    before the last one that was sent: nothing is skipped, and only what follows a commit comes
    twice
  - within one assignment offsets have no gap, and every record is what was produced at its offset
  - at the end every group has been given every acknowledged record

With --bootstrap it runs against a broker that runs already and kills nothing: the same churn and
the same checks, to compare with another broker. confluent-kafka comes from scripts/interop.
"""

import faulthandler
import os
import random
import sys
import time

from kit import binary, kafka, machine
from kit.checks import parser
from kit.connection import Connection
from kit.highwater import Highwater
from groups.group_members import Group, Numbers
from groups.group_promises import (
    check_commits,
    wait_for_all_records,
    wait_until_stable,
)

CYCLE_LIMIT_S = 180


def storm(rng, groups, seconds):
    """Members join and leave at random for that long."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        rng.choice(groups).join_or_leave(rng)
        time.sleep(rng.uniform(0.02, 0.25))


class Foreign:
    """Stands for a broker that is not ours: it can be neither killed nor stopped."""

    def __init__(self, address):
        self.address = address

    def kill(self):
        pass

    stop = start_again = kill


def run(args, rng, broker):
    topic, address = f"kill9-groups-{args.seed}", broker.address
    with Connection.to(address) as connection:
        kafka.create_topic(connection, topic, args.partitions)
    numbers = Numbers(address, topic, args.partitions)
    groups = [
        Group(f"{topic}-{kind}", kind, address, topic, args.partitions, args.members, numbers)
        for kind in ("eager", "cooperative", "static")
    ]
    for cycle in range(1, args.cycles + 1):
        # A client that holds Python's lock would stop everything, this script included.
        faulthandler.dump_traceback_later(CYCLE_LIMIT_S, exit=True)
        storm(rng, groups, rng.uniform(0.2, args.storm_ms_max / 1000))
        broker.kill()
        broker.start_again()
        commits = sum(check_commits(address, group, topic) for group in groups)
        slowest = max(wait_until_stable(address, group) for group in groups)
        for group in groups:
            group.raise_failure()
        numbers.raise_failure()
        print(
            f"  cycle {cycle}: {commits} committed partitions there, stable after "
            f"{slowest:.1f} s, {sum(numbers.acknowledged())} records acknowledged",
            flush=True,
        )
    faulthandler.cancel_dump_traceback_later()
    numbers.stop()
    wait_for_all_records(groups, numbers)
    for group in groups:
        group.stop()
        check_commits(address, group, topic)
        group.raise_failure()
    broker.stop()
    return groups, sum(numbers.acknowledged())


def arguments():
    words = parser(__doc__)
    target = words.add_mutually_exclusive_group(required=True)
    target.add_argument(
        "--binary", type=binary.existing, metavar="PATH", help="the highwater binary"
    )
    target.add_argument("--bootstrap", metavar="HOST:PORT", help="a broker that runs already")
    words.add_argument("--cycles", type=int, default=40, help="kills (default 40)")
    words.add_argument("--cores", type=int, default=2)
    words.add_argument("--partitions", type=int, default=4)
    words.add_argument("--members", type=int, default=3, help="most members of a group")
    words.add_argument("--seed", type=int, default=int(time.time()))
    words.add_argument("--storm-ms-max", type=int, default=3000, help="longest churn before a kill")
    words.add_argument("--set", action="append", default=[], help="broker setting KEY=VALUE")
    words.add_argument("--keep", action="store_true", help="keep the data directory")
    return words.parse_args()


def tested(args, broker):
    """What came of a run; a failure ends the program at once."""
    try:
        return run(args, random.Random(args.seed), broker)
    except BaseException as error:
        kept = ""
        if isinstance(broker, Highwater):
            print(broker.output.tail(30), file=sys.stderr)
            kept = f"; data kept in {broker.data_dir}"
        broker.kill()
        print(f"kill9_groups: FAILED with seed {args.seed}: {error}{kept}", file=sys.stderr)
        # Members may be in the middle of a call; nothing here is worth waiting for them.
        os._exit(1)


def main():
    args = arguments()
    print(f"kill9_groups: {args.cycles} cycles, seed {args.seed}", flush=True)
    if args.bootstrap:
        groups, records = tested(args, Foreign(args.bootstrap))
    else:
        with machine.directory("kill9-groups", keep=args.keep, keep_failed=True) as data_dir:
            broker = Highwater(args.binary, data_dir, cores=args.cores, sets=args.set)
            groups, records = tested(args, broker)
    kills = 0 if args.bootstrap else args.cycles
    print(
        f"kill9_groups: {kills} kills, {records} records to {len(groups)} groups, "
        f"{sum(g.commits for g in groups)} commits acknowledged, "
        f"{sum(g.assignments for g in groups)} assignments, "
        f"{sum(g.repeated for g in groups)} records repeated; no commit lost, none skipped"
    )


if __name__ == "__main__":
    main()
