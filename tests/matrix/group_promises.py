"""What a broker or a cluster that was killed still owes its groups.

An address may be that of several nodes, separated by commas: each request goes to whichever answers
it.
"""

import contextlib
import time

from kit.connection import Connection
from kit.groups import describe_group, offset_fetch
from kit.waiting import until
from matrix.group_members import Failure

# Twice the members' longest wait for each other (REBALANCE_MS), and the session of a vanished one.
STABLE_LIMIT_S = 40
ANSWER_LIMIT_S = 30


def retried(address, ask):
    """Sends a request until the answer's error is 0: a coordinator may be loading or be another
    node, a connection break."""
    said = None

    def answer():
        nonlocal said
        for one in address.split(","):
            with contextlib.suppress(OSError), Connection.to(one) as connection:
                error, *rest = ask(connection)
                if error == 0:
                    return rest
                said = f"error {error}"
        return None

    return until(answer, lambda: f"a good answer, the last: {said}", ANSWER_LIMIT_S, 0.1)


def check_commits(address, group, topic):
    """Each acknowledged commit is still there."""
    # Taken first: what is acknowledged from now on can only be further on.
    acknowledged = group.acknowledged_commits()
    (found,) = retried(
        address, lambda c: offset_fetch(c, group.name, topic, list(acknowledged))
    )
    for partition, offset in acknowledged.items():
        if offset is not None and found.get(partition, -1) < offset:
            raise Failure(
                f"{group.name}: partition {partition} is committed at {found.get(partition)}, "
                f"but {offset} had been acknowledged"
            )


def wait_until_stable(address, group):
    began = time.monotonic()
    while True:
        state, members = retried(address, lambda c: describe_group(c, group.name))
        owned = group.owned()
        if state == "Stable" and owned == sorted(range(group.partitions)):
            return
        if time.monotonic() - began > STABLE_LIMIT_S:
            raise Failure(
                f"{group.name}: after {STABLE_LIMIT_S} s {state} with {members} members, of which "
                f"{group.size()} live; they own {owned} of {group.partitions} partitions"
            )
        group.raise_failure()
        time.sleep(0.05)


def wait_for_all_records(groups, numbers):
    """Every acknowledged record reaches every group."""
    for group in groups:

        def is_complete(group=group):
            group.raise_failure()
            return not group.missing(numbers.acknowledged())

        def missing(group=group):
            missing = group.missing(numbers.acknowledged())
            return f"{group.name} is delivered, by partition: {missing}"

        until(is_complete, missing, STABLE_LIMIT_S, 0.1)
