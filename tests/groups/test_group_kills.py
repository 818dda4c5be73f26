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

TEST_GROUP_KILLS is the number of kills.
"""

import faulthandler
import random
import time

import pytest

from groups.group_members import Group, Numbers
from groups.group_promises import check_commits, wait_for_all_records, wait_until_stable
from kit import kafka, machine
from kit.checks import running
from suite import needs

# After a failure, members may be in the middle of a call. They end with the process.
pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OWN_PROCESS)]

PARTITIONS, MEMBERS_MAX = 4, 3
STORM_S_MAX, CYCLE_LIMIT_S = 3, 180


def storm(rng, groups, seconds):
    """Members join and leave at random for that long."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        rng.choice(groups).join_or_leave(rng)
        time.sleep(rng.uniform(0.02, 0.25))


def run(rng, broker, cycles):
    topic, address = "numbers", broker.address
    with broker.connect() as connection:
        kafka.create_topic(connection, topic, PARTITIONS)
    numbers = Numbers(address, topic, PARTITIONS)
    groups = [
        Group(f"{topic}-{kind}", kind, address, topic, PARTITIONS, MEMBERS_MAX, numbers)
        for kind in ("eager", "cooperative", "static")
    ]

    for _ in range(cycles):
        # A client that holds Python's lock would stop everything, pytest's time limit included.
        faulthandler.dump_traceback_later(CYCLE_LIMIT_S, exit=True)
        storm(rng, groups, rng.uniform(0.2, STORM_S_MAX))
        broker.kill()
        broker.start_again()

        for group in groups:
            check_commits(address, group, topic)
        for group in groups:
            wait_until_stable(address, group)
        for group in groups:
            group.raise_failure()
        numbers.raise_failure()

    faulthandler.dump_traceback_later(CYCLE_LIMIT_S, exit=True)
    numbers.stop()
    wait_for_all_records(groups, numbers)
    for group in groups:
        group.stop()
        check_commits(address, group, topic)
        group.raise_failure()


@pytest.mark.timeout(0)
def test_group_kills(args, size, capfd):
    # Captured output would be lost when a cycle's limit ends the process.
    with capfd.disabled(), machine.directory("group-kills", keep_failed=True) as data_dir:
        print(f"a failure keeps {data_dir}")
        with running(args, data_dir) as broker:
            run(random.Random(args.seed), broker, size("TEST_GROUP_KILLS", 3, 12))
