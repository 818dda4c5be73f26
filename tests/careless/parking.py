"""Clients whose requests wait in the node. Responses keep their order, so later ones wait too."""

import itertools
from collections.abc import Iterator, Sequence

from kit.messages import errors, values
from kit.waiting import until

from . import requests
from .client import TIMEOUT_S, Client, flush
from .requests import FOREVER_MS, Request
from .scenario import RECORDS, scenario
from .stage import EVENTS, HISTORY, HISTORY_BATCHES, PARTITIONS, Stage
from .stalling import EVERY_PARTITION, large_responses, open_share_sessions, waves

QUIET = "careless-quiet"
WIDE_PARTITIONS = 500


def park(stage: Stage, waiting: dict[Client, Request]) -> str:
    """Sends the requests that wait, then fetches of fresh records, then other large responses."""
    clients = list(waiting)
    pipelines = large_responses(stage, clients[0])
    for client, request in waiting.items():
        client.post(request.frame)
    stage.feed()
    assert not any(map(Client.has_input, clients)), "a request that should wait has a response"

    for offset, client in waves(stage, clients):
        client.post(requests.fetch(EVENTS, EVERY_PARTITION, offset).frame)
    for client, pipeline in zip(clients, itertools.cycle(pipelines)):
        client.post(pipeline)
    flush(clients)
    return silent(clients)


def silent(clients: Sequence[Client]) -> str:
    return f"{sum(not client.has_input() for client in clients)} of {len(clients)} clients wait"


@scenario(*RECORDS, "request_bytes")
def responses_behind_fetches(stage: Stage) -> Iterator[str]:
    stage.create_topic(QUIET, PARTITIONS)
    request = requests.fetch(QUIET, EVERY_PARTITION, 0, max_wait_ms=FOREVER_MS)
    yield park(stage, dict.fromkeys(stage.clients(), request))


@scenario(*RECORDS, "request_bytes")
def responses_behind_share_fetches(stage: Stage) -> Iterator[str]:
    topic_id = stage.create_topic(QUIET, PARTITIONS)
    fetches = open_share_sessions(stage, stage.clients(), QUIET, topic_id, 1)
    yield park(stage, {client: planned[0] for client, planned in fetches.items()})


def join_as_follower(leader: Client, leader_id: str, follower: Client, group: str) -> Request:
    """Returns the follower's SyncGroup."""
    join, describe = requests.join(group), Request("DescribeGroups", 4, groups=[group])
    follower.begin(join)
    until(lambda: len(list(values(leader.ask(describe), "member_id"))) == 2, "a second member",
          TIMEOUT_S, 0.002)
    leader.ask(requests.join(group, member_id=leader_id))
    joined = follower.response_to(join)
    assert not errors(joined), joined
    return requests.sync(group, joined)


@scenario(*RECORDS, "request_bytes")
def responses_behind_rebalances(stage: Stage) -> Iterator[str]:
    """Half of the groups wait for their leader's JoinGroup, and half for its SyncGroup."""
    leader, waiting = stage.clients(1)[0], {}
    for number, client in enumerate(stage.clients()):
        group = f"careless-{number}"
        leader_id = leader.ask(requests.join(group))["member_id"]
        if number % 2:
            waiting[client] = join_as_follower(leader, leader_id, client, group)
        else:
            waiting[client] = requests.join(group)
    yield park(stage, waiting)


@scenario(*RECORDS, "request_bytes")
def tiered_records_behind_fetches(stage: Stage) -> Iterator[str]:
    stage.create_history()
    at_the_end = requests.fetch(HISTORY, EVERY_PARTITION, HISTORY_BATCHES, max_wait_ms=FOREVER_MS)
    replay = [requests.fetch(HISTORY, EVERY_PARTITION, offset, max_wait_ms=FOREVER_MS).frame
              for offset in range(HISTORY_BATCHES)]
    clients = stage.clients()
    for client in clients:
        client.post(at_the_end.frame + b"".join(replay) * 4)
    flush(clients)
    yield silent(clients)


@scenario()
def fetches_that_never_have_enough(stage: Stage) -> Iterator[str]:
    clients = stage.clients()
    for offset, client in waves(stage, clients):
        client.post(requests.fetch(EVENTS, EVERY_PARTITION, offset, max_wait_ms=FOREVER_MS,
                                   min_bytes=requests.RESPONSE_BYTES).frame)
    yield silent(clients)


@scenario("request_bytes", "response_bytes", "subscribed_partitions")
def many_wide_fetches(stage: Stage) -> Iterator[str]:
    stage.create_topic(QUIET, WIDE_PARTITIONS)
    # A connection may have more fetches in flight if they ask for few bytes.
    request = requests.fetch(QUIET, range(WIDE_PARTITIONS), 0, max_wait_ms=FOREVER_MS, max_bytes=1)
    pipeline, clients = request.frame * 1000, stage.clients()
    for client in clients:
        client.post(pipeline)
    flush(clients)
    yield silent(clients)
