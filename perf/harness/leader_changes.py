"""How long stock clients wait when leaders change: failover, handoff, rolling restarts."""

import functools

from clusters.node_losses import loss_of
from timing.producers import (
    THROUGH_S, during, librdkafka, percentile, wait_until_through, waited_ms,
)
from timing.restarts import roll

from .changes import STOCK_CLIENTS, Figure, against_quiet, failed_sends
from .machine import say

ROUNDS, PAUSE_ROUNDS, ROLLING_ROUNDS = 5, 20, 3
PAUSE_MS_MAX = 2000
ROLLING_RATIO_MAX = 3
# By default a record that a former leader has refused waits 100 ms, whatever the cluster does.
NO_BACKOFF = ("retry.backoff.ms=1", "reconnect.backoff.ms=1", "reconnect.backoff.max.ms=10")


def measure_kill(stage):
    fail_over(stage, "kill", loss_of("kill"), stage.other_than_coordinator)


def measure_pause(stage):
    nodes = list(stage.cluster.nodes)
    fail_over(stage, "pause", loss_of("stop"), lambda at: nodes[at % len(nodes)], PAUSE_ROUNDS)


def measure_cut(stage):
    fail_over(stage, "cut", stage.cut, stage.other_than_coordinator)


def measure_coordinator(stage):
    fail_over(stage, "coordinator", loss_of("kill"), lambda _: stage.coordinator())


def fail_over(stage, part, loss, choose, rounds=ROUNDS):
    with stage.stock_clients() as of_round:
        for number in stage.rounds(part, rounds):
            with of_round() as producers:
                lose(stage, part, producers, loss, choose(number))


def measure_handoff(stage):
    with stage.stock_clients() as of_round:
        for number in stage.rounds("handoff", ROUNDS):
            with of_round() as producers:
                node = stage.other_than_coordinator(number)
                lose(stage, "sigterm", producers, loss_of("leave"), node)
            stage.live.wait_until_in_sync()
            with of_round() as producers:
                note_longest(stage, "election", during(producers, stage.live.elect_preferred))


def lose(stage, key, producers, loss, node):
    """The node is away until all clients are through without it."""
    away = [node]

    def take():
        loss.take(stage.cluster, node)
        try:
            wait_until_through(producers)
        except AssertionError:
            say(f"  clients are not through after {THROUGH_S} s: node {node} is given back")
            loss.give_back(stage.cluster, [away.pop()])

    note_longest(stage, key, during(producers, take))
    if away:
        loss.give_back(stage.cluster, away)


def note_longest(stage, key, busy):
    for name, records in busy.items():
        stage.note(f"{key}_{name}_ms", waited_ms(records, 100))
    stage.note_failed(key, busy)


def measure_rolling(stage):
    with stage.stock_clients() as of_round:
        for _ in stage.rounds("rolling", ROLLING_ROUNDS):
            with of_round() as producers:
                quiet = stage.quiet(producers)
                busy = during(producers, stage.timed("rolling_s")(roll), stage.live)
            stage.note_against_quiet("rolling", 99.9, quiet, busy)
    for _ in stage.rounds("rolling, without a backoff", ROLLING_ROUNDS):
        with stage.producer(librdkafka, *NO_BACKOFF) as producer:
            producers = {"eager": producer}
            quiet = stage.quiet(producers)
            busy = during(producers, roll, stage.live)
        stage.note_against_quiet("rolling", 99.9, quiet, busy)


def longest_waits(key, what, limit=None):
    p99 = functools.partial(percentile, percent=99)
    waits = [
        Figure(f"{key}_{name}_ms", f"{what}: {client} waits", "ms", p99, limit)
        for name, client in STOCK_CLIENTS.items()
    ]
    return [*waits, failed_sends(key)]


KILL = longest_waits("kill", "leader killed")
PAUSE = longest_waits("pause", "leader paused", PAUSE_MS_MAX)
CUT = longest_waits("cut", "leader cut off")
COORDINATOR = longest_waits("coordinator", "coordinator killed")
HANDOFF = longest_waits("sigterm", "SIGTERM") + longest_waits("election", "preferred election")
ROLLING = [
    Figure("rolling_s", "rolling restart of all nodes", "s"),
    *against_quiet("rolling_librdkafka", "  p99.9 of librdkafka meanwhile", ROLLING_RATIO_MAX),
    *against_quiet("rolling_java", "  p99.9 of Java meanwhile", ROLLING_RATIO_MAX),
    *against_quiet("rolling_eager", "  p99.9 of librdkafka without backoffs"),
    failed_sends("rolling"),
]
