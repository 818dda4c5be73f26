"""Clients that stop reading their responses, or stop in the middle of a request."""

import contextlib
import itertools
import time
from collections.abc import Iterator, Sequence

from kit.messages import SCHEMAS, Schema, values
from kit.waiting import until
from security.requests import filled

from . import requests
from .client import TIMEOUT_S, Client, concurrently, flush
from .requests import Request
from .scenario import RECORDS, scenario
from .stage import CARELESS, EVENTS, HISTORY, HISTORY_BATCHES, PARTITIONS, Stage, large_batch

EVERY_PARTITION = range(PARTITIONS)
# What paused replays may add to a node with one shard and 512 MiB.
REPLAY_GROWTH_BYTES = 200 << 20
# So many replays read before they pause, unless the node stops serving their user earlier.
WARM_REPLAYS, UNSERVED_MAX = 100, 3
# A full response for so many fits into the cache of the bucket.
REPLAYED_PARTITIONS = 6
SETTLE_S = 0.5


def unread(clients: Sequence[Client]) -> str:
    """Waits until responses have reached some clients, and reach no further ones."""
    count = until(lambda: sum(map(Client.has_input, clients)), "an unread response", TIMEOUT_S)
    for _ in range(8):
        time.sleep(SETTLE_S)
        before, count = count, sum(map(Client.has_input, clients))
        if count == before:
            break
    return f"{count} of {len(clients)} clients have unread input"


def waves(stage: Stage, clients: Sequence[Client]) -> Iterator[tuple[int, Client]]:
    """Each client with the offset of fresh records. Together these exceed the tail caches."""
    count = stage.feeds_to_overflow()
    for wave in range(count):
        offset = stage.feed()
        for client in clients[wave::count]:
            yield offset, client
        # The node has to take up the fetches while these records are the newest.
        time.sleep(0.05)
    stage.feed()


def large_responses(stage: Stage, client: Client) -> list[bytes]:
    """Pipelines whose responses have 15 to 100 MB, and no records."""
    group = "careless-large"
    client.ask(requests.commit(group, requests.offsets(EVENTS, PARTITIONS, requests.METADATA)))
    client.ask(requests.sync(group, client.ask(requests.join(group)), bytes(100_000)))
    stage.create_topic("careless-many", 500)
    kinds = (
        Request("OffsetFetch", 5, group_id=group),
        Request("DescribeGroups", 4, groups=[group]),
        Request("Metadata", 8, topics=[{"name": "careless-many"}]),
    )
    return [request.frame * 1000 for request in kinds]


def wide_request(schema: Schema) -> Request:
    """Names many resources that do not exist, which most responses repeat."""
    version = schema.versions[0]
    samples = [filled(schema.request, version, f"{at:0200}", b"") for at in range(20)]
    fields = {
        name: [sample[name][0] for sample in samples] if isinstance(value, list) else value
        for name, value in (samples[0] or {}).items()}
    return Request(schema.name, version, **fields)


@scenario("response_bytes")
def unread_responses_of_every_api(stage: Stage) -> Iterator[str]:
    frames = [wide_request(schema).frame for schema in SCHEMAS.values()]
    pipelines = [frame * min(2000, (2 << 20) // len(frame)) for frame in frames]
    clients = stage.clients(len(pipelines))
    for client, pipeline in zip(clients, itertools.cycle(pipelines)):
        client.post(pipeline)
    flush(clients)
    yield unread(clients)


@scenario("response_bytes")
def unread_large_responses(stage: Stage) -> Iterator[str]:
    clients = stage.clients()
    for client, pipeline in zip(clients, itertools.cycle(large_responses(stage, clients[0]))):
        client.post(pipeline)
    flush(clients)
    yield unread(clients)


@scenario(*RECORDS)
def frozen_consumers(stage: Stage) -> Iterator[str]:
    """Some freeze at the end of the log, and others at records that have left the cache."""
    current, lagging = stage.clients(), stage.clients()
    for offset, client in waves(stage, current):
        client.post(requests.fetch(EVENTS, EVERY_PARTITION, offset, session_epoch=0).frame)
    for client in lagging:
        client.post(requests.fetch(EVENTS, EVERY_PARTITION, 0).frame * 5)
    yield unread(current + lagging)


def open_share_sessions(
    stage: Stage, clients: Sequence[Client], topic: str, topic_id: bytes, groups: int,
) -> dict[Client, list[Request]]:
    """Returns the next fetches of each worker, which wait for records without end."""
    names = [f"{CARELESS}-workers-{number}" for number in range(groups)]
    stage.start_at_earliest(*names)
    turns = itertools.cycle(names)

    def open_session(client: Client) -> list[Request]:
        member = requests.new_member(next(turns))
        client.ask(requests.share_join(member, topic))
        client.ask(requests.share_fetch(member, 0, topic_id, 0, wait_ms=0))
        return [requests.share_fetch(member, epoch, topic_id, PARTITIONS, requests.FOREVER_MS)
                for epoch in (1, 2, 3)]

    return dict(zip(clients, concurrently(open_session, clients), strict=True))


@scenario(*RECORDS)
def frozen_workers(stage: Stage) -> Iterator[str]:
    clients = stage.clients()
    fetches = open_share_sessions(stage, clients, EVENTS, stage.events_id, stage.variant.scale)
    for _, client in waves(stage, clients):
        client.post(fetches[client][0].frame)
    yield unread(clients)


@scenario(*RECORDS)
def frozen_workers_of_a_tiered_queue(stage: Stage) -> Iterator[str]:
    topic_id, clients = stage.create_history(), stage.clients(40)
    fetches = open_share_sessions(stage, clients, HISTORY, topic_id, len(clients) // 8)
    for client in clients:
        client.post(b"".join(request.frame for request in fetches[client]))
        # One after the other, so that the bucket's cache has moved on.
        time.sleep(2 / len(clients))
    yield unread(clients)


def replay_until_cached(client: Client, request: Request) -> bool:
    """Repeats a fetch until all partitions have records. False if the node withholds them."""
    client.socket.settimeout(2)
    with contextlib.suppress(OSError):
        for _ in range(20):
            client.begin(request)
            if all(values(client.response_to(request), "records")):
                return True
            time.sleep(0.05)
    return False


@scenario(*RECORDS)
def paused_replays(stage: Stage) -> Iterator[str]:
    """Java's classic consumer sends its next fetch, and reads nothing until the next poll."""
    stage.create_history()
    before, clients = stage.node.resident_bytes_max(), stage.clients(WARM_REPLAYS)
    unserved = 0
    for number, client in enumerate(clients):
        partitions = [(number * REPLAYED_PARTITIONS + at) % PARTITIONS
                      for at in range(REPLAYED_PARTITIONS)]
        request = requests.fetch(HISTORY, partitions, number * 6 % (HISTORY_BATCHES - 1))
        if number < WARM_REPLAYS and unserved < UNSERVED_MAX:
            unserved += not replay_until_cached(client, request)
        client.post(request.frame)
    yield f"{unread(clients)}, {unserved} went unserved"

    grown = stage.node.resident_bytes_max() - before
    if stage.variant.shards == 1:
        assert grown <= REPLAY_GROWTH_BYTES, f"resident memory grew by {grown >> 20} MiB"


@scenario()
def unread_lookups_in_the_bucket(stage: Stage) -> Iterator[str]:
    stage.create_history(batches=4)
    partitions = [{"partition_index": index, "timestamp": 1} for index in EVERY_PARTITION]
    request = Request("ListOffsets", 5, topics=[{"name": HISTORY, "partitions": partitions}])
    clients = stage.clients()
    clients[0].ask(request)
    for client in clients:
        client.post(request.frame * 500)
    flush(clients)
    yield unread(clients)


@scenario("request_bytes")
def unfinished_requests(stage: Stage) -> Iterator[str]:
    frames = [requests.produce(EVENTS, range(count), large_batch()).frame[:-1]
              for count in (PARTITIONS, PARTITIONS, 1)]
    clients = stage.clients(60)
    for client, frame in zip(clients, itertools.cycle(frames)):
        client.post(frame)
    flush(clients)
    yield f"{len(clients)} requests lack their last byte"
