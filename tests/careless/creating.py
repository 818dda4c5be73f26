"""Clients that create state without end. Some limits are lowered so that they are reached soon."""

import contextlib
import itertools
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Set
from dataclasses import dataclass, field

from kit.messages import Message, errors, values
from kit.protocol import Error
from kit.records import record_batch
from kit.waiting import until

from . import requests
from .client import RETRIED, TIMEOUT_S, Client, concurrently
from .requests import METADATA, Producer, Request
from .scenario import scenario
from .stage import EVENTS, PARTITIONS, Stage
from .stalling import EVERY_PARTITION

LIMIT, SESSIONS_MAX = 2000, 100
# Careless clients have to get this part of a limit, because nobody else needs it.
NEARLY_ALL = 0.75
# Requests that were admitted below a limit of memory may complete.
OVERFULL = 1.05
CREATING_S = 90
FEW_GROUPS, FEW_IDS = [f"groups_max={LIMIT}"], [f"transactional_ids_max={LIMIT}"]
GROUP_MEMORY_BYTES, STATE_BYTES = 8 << 20, 2 << 20
SMALL_GROUPS = [f"group_memory_bytes={GROUP_MEMORY_BYTES}"]

# The requests that create one thing. It is sent each response, and is dropped at the first error.
Steps = Generator[Request, Message, None]


@dataclass
class Created:
    names: list[str] = field(default_factory=list)
    rejections: Counter[int] = field(default_factory=Counter)

    def __str__(self) -> str:
        return f"{len(self.names)} created, rejected by code {dict(self.rejections)}"

    def check(self, capacity: float, may_evict: bool = False) -> None:
        assert len(self.names) >= NEARLY_ALL * capacity, f"room for {capacity:.0f}, but {self}"
        assert may_evict or self.rejections, f"no limit was reached: {self}"


def create(
    stage: Stage, attempts: int, script: Callable[[str], Steps], retried: Set[int] = RETRIED,
) -> Created:
    """Runs the script with so many new names. Each client has one request in flight."""
    names = (f"careless-{number}" for number in range(attempts))
    clients, created = stage.clients(), Created()
    running: dict[Client, tuple[str, Steps, Request]] = {}
    deadline = time.monotonic() + CREATING_S
    while time.monotonic() < deadline:
        idle = [client for client in clients if client not in running]
        for client, name in zip(idle, names, strict=False):
            steps = script(name)
            running[client] = name, steps, next(steps)
        if not running:
            return created

        for client, (_, _, request) in running.items():
            client.begin(request)
        for client, (name, steps, request) in list(running.items()):
            response = client.response_to(request)
            codes = errors(response) - {Error.MEMBER_ID_REQUIRED}
            if codes - retried:
                created.rejections.update(codes)
                del running[client]
            elif not codes:
                try:
                    running[client] = name, steps, steps.send(response)
                except StopIteration:
                    created.names.append(name)
                    del running[client]
    raise AssertionError(f"not all of {attempts} attempts have a final response: {created}")


def fill(
    stage: Stage, capacity: int, script: Callable[[str], Steps], may_evict: bool = False,
) -> Iterator[str]:
    """Tries to create half as much again as fits."""
    created = create(stage, capacity * 3 // 2, script)
    yield str(created)
    created.check(capacity, may_evict)


def fill_memory(
    stage: Stage, key: str, attempts: int, script: Callable[[str], Steps], may_evict: bool = False,
) -> Iterator[str]:
    """So many attempts need more memory than the setting `key` allows."""
    created = create(stage, attempts, script)
    used = stage.metrics().used_share(key)
    yield f"{created}, {used:.0%} of {key}"
    assert NEARLY_ALL <= used <= OVERFULL, f"they have filled {used:.0%} of {key}"
    assert may_evict or created.rejections, f"no limit was reached: {created}"


@scenario("groups", sets=FEW_GROUPS)
def groups_by_commits(stage: Stage) -> Iterator[str]:
    def script(name: str) -> Steps:
        yield requests.commit(name, requests.offsets(EVENTS))

    created = create(stage, LIMIT * 3 // 2, script)
    yield str(created)

    created.check(LIMIT)
    groups = [{"group_id": name} for name in created.names]
    response = stage.operator.ask(Request("OffsetFetch", 8, groups=groups))
    kept = list(values(response, "committed_offset")).count(1)
    assert kept == len(groups), f"only {kept} of {len(groups)} committed offsets are left"


@scenario("groups", sets=FEW_GROUPS)
def groups_by_transactional_commits(stage: Stage) -> Iterator[str]:
    def script(name: str) -> Steps:
        producer = Producer((yield requests.init_producer(name)), name)
        yield producer.add_group(name)
        yield producer.commit(name, requests.offsets(EVENTS))
        yield producer.end()

    return fill(stage, LIMIT, script)


@scenario("group_bytes", sets=SMALL_GROUPS)
def offsets_in_open_transactions(stage: Stage) -> Iterator[str]:
    def script(name: str) -> Steps:
        producer = Producer((yield requests.init_producer(name)), name)
        yield producer.add_group(name)
        yield producer.commit(name, requests.offsets(EVENTS, 4, METADATA))

    return fill_memory(stage, "group_memory_bytes", 600, script)


@scenario("groups", sets=FEW_GROUPS)
def groups_of_every_protocol(stage: Stage) -> Iterator[str]:
    """If any way to a new group escapes the account, its later attempts use up the reserve."""
    start = [{"topic_name": EVENTS, "partitions": [{"partition_index": 0}]}]
    ways: list[Callable[[str], Request]] = [
        requests.join,
        lambda name: requests.join(name, version=5),
        lambda name: requests.consumer_join(requests.new_member(name), EVENTS),
        lambda name: requests.share_join(requests.new_member(name), EVENTS),
        lambda name: requests.streams_join(requests.new_member(name), EVENTS),
        lambda name: Request("AlterShareGroupOffsets", 0, group_id=name, topics=start),
    ]
    turns, succeeded = itertools.cycle(ways), set()

    def script(name: str) -> Steps:
        way = next(turns)
        yield way(name)
        succeeded.add(way)

    created = create(stage, LIMIT * 2, script)
    yield str(created)
    created.check(LIMIT)
    assert len(succeeded) == len(ways), f"only {len(succeeded)} ways have created a group"


@scenario("group_bytes")
def offsets_with_metadata(stage: Stage) -> Iterator[str]:
    """The groups exist before they grow. The limit is the node's own choice."""
    count = stage.budget("groups") // (PARTITIONS * len(METADATA)) + 100

    def start(name: str) -> Steps:
        yield requests.commit(name, requests.offsets(EVENTS))

    def grow(name: str) -> Steps:
        yield requests.commit(name, requests.offsets(EVENTS, PARTITIONS, METADATA))

    create(stage, count, start)
    return fill_memory(stage, "group_memory_bytes", count, grow)


@scenario("group_bytes", sets=SMALL_GROUPS)
def assignments(stage: Stage) -> Iterator[str]:
    """The members have joined before any of them sends its assignment."""
    count, size, joined = 500, 20_000, {}

    def join(name: str) -> Steps:
        joined[name] = yield requests.join(name)

    def assign(name: str) -> Steps:
        yield requests.sync(name, joined[name], bytes(size))

    members = create(stage, count, join)
    assert not members.rejections, str(members)
    return fill_memory(stage, "group_memory_bytes", count, assign)


@scenario("group_bytes", sets=SMALL_GROUPS)
def members(stage: Stage) -> Iterator[str]:
    groups = itertools.cycle(range(100))
    topics = [f"careless-{number:0191}" for number in range(20)]

    def script(_: str) -> Steps:
        number = next(groups)
        join = requests.share_join if number % 2 else requests.consumer_join
        yield join(requests.new_member(f"careless-{number}"), *topics)

    return fill_memory(stage, "group_memory_bytes", 2000, script)


@scenario("share_sessions", sets=[f"group_share_max_share_sessions={SESSIONS_MAX}"])
def share_sessions(stage: Stage) -> Iterator[str]:
    groups = itertools.cycle(range(10 * stage.variant.scale))

    def open_session(client: Client) -> bool:
        member = requests.new_member(f"careless-{next(groups)}")
        client.ask(requests.share_join(member, EVENTS))
        response = client.attempt(requests.share_fetch(member, 0, stage.events_id, PARTITIONS, 0))
        return not errors(response)

    opened = sum(concurrently(open_session, stage.clients(SESSIONS_MAX + 20)))
    yield f"{opened} sessions"
    assert opened >= NEARLY_ALL * SESSIONS_MAX, f"only {opened} of {SESSIONS_MAX} sessions"


@scenario("group_bytes", sets=SMALL_GROUPS)
def unacknowledged_records(stage: Stage) -> Iterator[str]:
    """Share groups that exist already take records from ever more partitions."""
    topic, width, clients = "careless-queue", 200, stage.clients(60)
    topic_id = stage.create_topic(topic, width)
    stage.operator.ask(requests.produce(topic, range(width), record_batch([b"job"] * 2)))
    groups = [f"careless-{number}" for number in range(60)]
    stage.start_at_earliest(*groups)
    workers = dict(zip(clients, map(requests.new_member, itertools.cycle(groups)), strict=False))

    def join(client: Client) -> None:
        client.attempt(requests.share_join(workers[client], topic))

    def fetch_all(wave: list[Client], epoch: int) -> int:
        fetches = [requests.share_fetch(workers[client], epoch, topic_id, width, 100)
                   for client in wave]
        for client, request in zip(wave, fetches, strict=True):
            client.begin(request)
        responses = list(map(Client.response_to, wave, fetches, strict=True))
        return len(list(values(responses, "delivery_count")))

    # In waves, or members and sessions would take the memory before any record is delivered.
    first, later = clients[:len(groups)], clients[len(groups):]
    concurrently(join, first)
    acquired = sum(fetch_all(first[at:at + 5], epoch)
                   for at in range(0, len(first), 5) for epoch in range(3))
    concurrently(join, later)
    acquired += fetch_all(later, 0)

    used = stage.metrics().used_share("group_memory_bytes")
    yield f"{acquired} batches acquired, {used:.0%} of group_memory_bytes"
    assert NEARLY_ALL <= used <= OVERFULL, f"they have filled {used:.0%} of group_memory_bytes"
    assert acquired, "no worker got a record"


@scenario("fetch_sessions", sets=[f"fetch_sessions_max={SESSIONS_MAX}"])
def fetch_sessions(stage: Stage) -> Iterator[str]:
    request = requests.fetch(EVENTS, EVERY_PARTITION, 0, session_epoch=0, max_wait_ms=0)
    clients = stage.clients(SESSIONS_MAX + 20)
    opened = sum(concurrently(lambda client: client.ask(request)["session_id"] != 0, clients))
    yield f"{opened} sessions"
    assert opened >= NEARLY_ALL * SESSIONS_MAX, f"only {opened} of {SESSIONS_MAX} sessions"


@scenario("fetch_session_partitions")
def wide_fetch_sessions(stage: Stage) -> Iterator[str]:
    """Every other session names mostly partitions that do not exist."""
    stage.create_topic("careless-wide", 1000)
    kinds = [requests.fetch("careless-wide", range(width), 0, session_epoch=0, max_wait_ms=1)
             for width in (1000, 50_000)]
    served = 0
    for client, request in zip(stage.clients(), itertools.cycle(kinds)):
        with contextlib.suppress(ConnectionError):
            client.begin(request)
            served += len(client.receive())
    yield f"{served} full fetches"


@scenario("producer_bytes", sets=[f"producer_memory_bytes={STATE_BYTES}"])
def producers(stage: Stage) -> Iterator[str]:
    def script(_: str) -> Steps:
        yield Producer((yield requests.init_producer())).write(EVENTS, EVERY_PARTITION)

    return fill_memory(stage, "producer_memory_bytes", 700, script, may_evict=True)


@scenario("producer_bytes", sets=[f"producer_memory_bytes={STATE_BYTES}"])
def producers_in_open_transactions(stage: Stage) -> Iterator[str]:
    def script(name: str) -> Steps:
        producer = Producer((yield requests.init_producer(name)), name)
        yield producer.add(EVENTS, EVERY_PARTITION)
        yield producer.write(EVENTS, EVERY_PARTITION)

    return fill_memory(stage, "producer_memory_bytes", 700, script)


@scenario("producer_bytes", sets=[f"producer_memory_bytes={STATE_BYTES}"])
def aborts_of_rejected_transactions(stage: Stage) -> Iterator[str]:
    """Each abort adds its producer to all partitions, and then the producer tries again."""
    count, started = 700, {}

    def write(name: str) -> Steps:
        started[name] = Producer((yield requests.init_producer(name)), name)
        yield started[name].add(EVENTS, EVERY_PARTITION)
        yield started[name].write(EVENTS, EVERY_PARTITION)

    def abort_and_retry(name: str) -> Steps:
        yield started[name].add(EVENTS, EVERY_PARTITION)
        if name not in admitted:
            started[name].sequence = 0
            yield started[name].end(commits=False)
            yield started[name].add(EVENTS, EVERY_PARTITION)
            yield started[name].write(EVENTS, EVERY_PARTITION)

    admitted = set(create(stage, count, write).names)
    assert 0 < len(admitted) < count / 2, f"{len(admitted)} of {count} were admitted"
    return fill_memory(stage, "producer_memory_bytes", count, abort_and_retry)


@scenario("producer_bytes", sets=[f"producer_memory_bytes={STATE_BYTES}"])
def commits_for_many_groups(stage: Stage) -> Iterator[str]:
    """Each group adds the producer to another partition of __consumer_offsets."""
    groups = [f"careless-{number}" for number in range(8)]

    def script(name: str) -> Steps:
        producer = Producer((yield requests.init_producer(name)), name)
        for group in groups:
            yield producer.add_group(group)
            yield producer.commit(group, requests.offsets(EVENTS))

    # Clients would retry this rejection until a transaction ends.
    created = create(stage, 700, script, RETRIED - {Error.COORDINATOR_NOT_AVAILABLE})
    used = stage.metrics().used_share("producer_memory_bytes")
    yield f"{created}, {used:.0%} of producer_memory_bytes"
    assert NEARLY_ALL <= used < 0.98, f"they have filled {used:.0%} of producer_memory_bytes"
    assert set(created.rejections) == {Error.COORDINATOR_NOT_AVAILABLE}, str(created)


@scenario("producer_bytes")
def abandoned_commits(stage: Stage) -> Iterator[str]:
    """Each client leaves while the node verifies its commit. No producer may stay unpaid."""
    name, count = "careless", 100

    def unpaid() -> int:
        metrics = stage.metrics()
        used = metrics.total("bound_used", 'bound="producer_memory_bytes"')
        return used - metrics.total("party_held", 'resource="producer_bytes"')

    with stage.connect(stage.users[0]) as client:
        for number in range(count):
            response = client.ask(requests.init_producer(f"{name}-{number}"))
            producer = Producer(response, f"{name}-{number}")
            client.ask(producer.add_group(name))
            commit = producer.commit(name, requests.offsets(EVENTS))
            with stage.connect(stage.users[0]) as leaving:
                leaving.begin(commit)
        client.ask(commit)
    yield f"{count} commits were abandoned"

    until(lambda: unpaid() <= 0, lambda: f"a party for {unpaid()} bytes", TIMEOUT_S, 0.2)


@scenario("transactional_ids", sets=FEW_IDS)
def idle_transactional_ids(stage: Stage) -> Iterator[str]:
    def script(name: str) -> Steps:
        yield requests.init_producer(name)

    return fill(stage, LIMIT, script, may_evict=True)


@scenario("transactional_ids", sets=FEW_IDS)
def open_transactional_ids(stage: Stage) -> Iterator[str]:
    def script(name: str) -> Steps:
        yield Producer((yield requests.init_producer(name)), name).add(EVENTS, [0])

    return fill(stage, LIMIT, script)


@scenario("transactional_id_bytes", sets=[f"transactional_id_memory_bytes={STATE_BYTES}"])
def wide_transactions(stage: Stage) -> Iterator[str]:
    """The ids exist before their transactions grow."""
    count, started = 700, {}

    def start(name: str) -> Steps:
        started[name] = Producer((yield requests.init_producer(name)), name)
        yield started[name].add(EVENTS, [0])

    def grow(name: str) -> Steps:
        yield started[name].add(EVENTS, EVERY_PARTITION)

    ids = create(stage, count, start)
    assert not ids.rejections, str(ids)
    return fill_memory(stage, "transactional_id_memory_bytes", count, grow)


@scenario(sets=[f"aborted_transaction_memory_bytes={STATE_BYTES // 4}"])
def aborted_transactions(stage: Stage) -> Iterator[str]:
    def script(name: str) -> Steps:
        producer = Producer((yield requests.init_producer(name)), name)
        yield producer.add(EVENTS, EVERY_PARTITION)
        yield producer.write(EVENTS, EVERY_PARTITION)
        yield producer.end(commits=False)

    return fill_memory(stage, "aborted_transaction_memory_bytes", 1000, script)
