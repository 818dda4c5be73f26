"""Many groups, and a group of many members.

  many groups: each commits an offset; all are listed and some described; the broker is killed and
  started again, and every offset that was acknowledged is still there. Prints memory per group.

  many members: they join, share one generation, heartbeat, half of them leave, the others share the
  next one. Other groups commit and read meanwhile; prints their longest wait.

  bounds: one member, or group, more than configured is refused with an error of its own.
"""

import asyncio
import random
import time

import pytest

from kit import groups, kafka, machine
from kit.group_member import HEARTBEAT_S, Member, Refused
from kit.highwater import Highwater
from kit.protocol import COORDINATOR_NOT_READY, Api, Error
from kit.waiting import until

pytestmark = pytest.mark.gate

GROUPS, MEMBERS = 100_000, 2_000
TOPIC, PARTITIONS = "load", 4
# Requests sent ahead of their answers on one connection.
PIPELINE = 200
# Whatever takes longer than this does not come any more.
LIMIT_S = 60
# A connection for each member, here and in the broker, which inherits the limit.
OPEN_FILES = 65_536


def pipelined(connection, api_key, version, bodies):
    """Yields the answers in the order of the requests."""
    bodies, under_way = iter(bodies), 0
    ended = False
    while not ended or under_way:
        while not ended and under_way < PIPELINE:
            body = next(bodies, None)
            ended = body is None
            if not ended:
                connection.send(api_key, version, body)
                under_way += 1
        for _, answer in connection.receive() if under_way else ():
            under_way -= 1
            yield answer


def name_of(number):
    return f"group-{number}"


def offset_of(number):
    return number * 7 + 1


def until_loaded(connection, api, version, body_of, answered, numbers):
    """Sends a request for each number, again where its group is still loading; `answered(number,
    answer)` gives the error."""
    left = list(numbers)
    deadline = time.monotonic() + LIMIT_S
    while left:
        assert time.monotonic() < deadline, f"{len(left)} groups still load after {LIMIT_S} s"
        answers = pipelined(connection, api, version, map(body_of, left))
        errors = [answered(number, answer) for number, answer in zip(left, answers, strict=True)]
        left = [one for one, error in zip(left, errors, strict=True)
                if error in COORDINATOR_NOT_READY]
        if left:
            time.sleep(0.2)


def commit_all(connection, numbers):
    """Errors by group number."""
    refused = {}

    def body(number):
        return groups.commit_body(
            name_of(number), TOPIC, number % PARTITIONS, offset_of(number)
        )

    def answered(number, answer):
        error = groups.commit_error(answer)
        if error and error not in COORDINATOR_NOT_READY:
            refused[number] = error
        return error

    until_loaded(connection, Api.OFFSET_COMMIT, groups.COMMIT_VERSION, body, answered, numbers)
    return refused


def read_all(connection, numbers):
    """Checks the committed offset of every group."""

    def body(number):
        return groups.offset_fetch_body(name_of(number), TOPIC, [number % PARTITIONS])

    def answered(number, answer):
        error, found = groups.parse_offset_fetch(answer)
        if error not in COORDINATOR_NOT_READY:
            assert error == 0, f"OffsetFetch of {name_of(number)}: error {error}"
            wanted = {number % PARTITIONS: offset_of(number)}
            assert found == wanted, f"{name_of(number)} has {found}, committed was {wanted}"
        return error

    version = groups.OFFSET_FETCH_VERSION
    until_loaded(connection, Api.OFFSET_FETCH, version, body, answered, numbers)


def resident_mb(broker):
    return broker.resident_bytes() / (1 << 20)


def create(connection):
    """Creates the topic, and by FindCoordinator that of the committed offsets."""
    kafka.create_topic(connection, TOPIC, PARTITIONS)
    until(
        lambda: groups.find_coordinator_error(connection, "any") == 0, "there is a coordinator",
        LIMIT_S,
    )


def test_many_groups(args, directory):
    with Highwater(args.binary, directory) as broker:
        connection = broker.connect(LIMIT_S)
        create(connection)
        before = resident_mb(broker)
        refused = commit_all(connection, range(GROUPS))
        assert not refused, f"commits refused: {sorted(refused.items())[:5]}"

        after = resident_mb(broker)
        each = (after - before) * 1024 * 1024 / GROUPS
        print(f"    memory {before:.0f} MB, then {after:.0f} MB: {each:.0f} bytes a group")
        listed = groups.list_groups(connection)
        assert listed == {name_of(n) for n in range(GROUPS)}, f"{len(listed)} groups are listed"

        for number in random.sample(range(GROUPS), 1000):
            found = groups.describe_group(connection, name_of(number))
            assert found == (0, "Empty", 0), f"{name_of(number)} is {found}"

        broker.kill()
        broker.start_again()

        connection = broker.connect(LIMIT_S)
        read_all(connection, range(GROUPS))

        assert len(groups.list_groups(connection)) == GROUPS
        print(f"    memory after the restart: {resident_mb(broker):.0f} MB", flush=True)


class Others:
    """Groups that commit and read while a big one rebalances, on several coordinators."""

    def __init__(self, broker):
        self.broker, self.longest_s, self.rounds = broker, 0.0, 0

    def go(self, ending):
        connection = self.broker.connect(LIMIT_S)
        while not ending.is_set():
            number = self.rounds % 16
            began = time.monotonic()
            assert not commit_all(connection, [number])
            read_all(connection, [number])
            self.longest_s = max(self.longest_s, time.monotonic() - began)
            self.rounds += 1
            time.sleep(0.01)
        connection.close()


def share_one_generation(members):
    """Whether all have an assignment of one generation, and no two the same."""
    assigned = {member.assignment for member in members}
    one = len({member.generation for member in members}) == 1
    return one and None not in assigned and len(assigned) == len(members)


async def settled(members, tasks):
    deadline = time.monotonic() + LIMIT_S
    while not share_one_generation(members):
        for task in tasks:
            if task.done():
                task.result()
        if time.monotonic() > deadline:
            have = sum(member.assignment is not None for member in members)
            raise AssertionError(f"{have} of {len(members)} have an assignment in {LIMIT_S} s")
        await asyncio.sleep(0.05)


async def crowd(broker):
    members = [Member("127.0.0.1", broker.port, "crowd") for _ in range(MEMBERS)]
    tasks = {member: asyncio.create_task(member.run()) for member in members}
    await settled(members, tasks.values())

    await asyncio.sleep(3 * HEARTBEAT_S)
    await settled(members, tasks.values())

    half = len(members) // 2
    for member in members[:half]:
        member.leaving.set()
    await asyncio.gather(*(tasks[member] for member in members[:half]))

    rest = members[half:]
    connection = broker.connect()
    deadline = time.monotonic() + LIMIT_S
    while (found := groups.describe_group(connection, "crowd")) != (0, "Stable", len(rest)):
        assert time.monotonic() < deadline, f"the group is {found}"
        await asyncio.sleep(0.2)
    await settled(rest, [tasks[member] for member in rest])

    for member in rest:
        member.leaving.set()
    await asyncio.gather(*(tasks[member] for member in rest))


async def many_members(args, directory):
    with Highwater(args.binary, directory) as broker:
        create(broker.connect(LIMIT_S))
        others, ending = Others(broker), asyncio.Event()
        aside = asyncio.create_task(asyncio.to_thread(others.go, ending))
        try:
            await crowd(broker)
        finally:
            ending.set()
            await aside
        print(
            f"    meanwhile {others.rounds} commits and reads of other groups, "
            f"the longest {others.longest_s * 1000:.0f} ms; memory {resident_mb(broker):.0f} MB",
            flush=True,
        )


async def bounds(args, directory):
    sets = ["group_members_max=5", "groups_max=10", "group_initial_rebalance_delay_ms=0"]
    with Highwater(args.binary, directory, cores=1, sets=sets) as broker:
        connection = broker.connect(LIMIT_S)
        create(connection)
        members = [Member("127.0.0.1", broker.port, "small") for _ in range(5)]
        tasks = [asyncio.create_task(member.run()) for member in members]
        await settled(members, tasks)
        try:
            await Member("127.0.0.1", broker.port, "small").run()
            raise AssertionError("a member beyond group_members_max was taken")
        except Refused as refusal:
            assert refusal.code == Error.GROUP_MAX_SIZE_REACHED, str(refusal)
        assert share_one_generation(members), "the refused join disturbed the group"

        refused = commit_all(connection, range(12))
        assert len(refused) == 3, f"nine more groups fit, refused were {refused}"
        members[0].leaving.set()
        await tasks[0]
        members[0] = Member("127.0.0.1", broker.port, "small")
        tasks[0] = asyncio.create_task(members[0].run())
        await settled(members, tasks)

        for member in members:
            member.leaving.set()
        await asyncio.gather(*tasks)


def test_many_members(args, directory):
    machine.raise_open_files(OPEN_FILES)
    asyncio.run(many_members(args, directory))


def test_bounds(args, directory):
    asyncio.run(bounds(args, directory))
