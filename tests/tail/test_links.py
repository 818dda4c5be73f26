"""Small records beside bulk, on a narrow and on a long link from the leader to its followers."""

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import mean, median
from typing import Any

import pytest

from kit import kafka, machine, procedures, topic
from kit.cluster import NODES, Cluster
from kit.highwater import Highwater
from kit.network import Network
from kit.waiting import until
from matrix.stage import PRIORITY, Shape, Stage
from tail.producers import producing

SHAPE = Shape(has_network=True)
pytestmark = [pytest.mark.gate, pytest.mark.alone, pytest.mark.needs(*SHAPE.needs())]

LEADER, FOLLOWERS = 1, NODES - 1
# Together about twice the window of a link.
BULK_PARTITIONS, BULK_BYTES = 32, 250_000
# tmpfs allocates all that a segment reserves.
SETTINGS = ("balancer_mode=off", "pin_cores=false", "topic.segment.bytes=4MiB")
QUEUE_MS = 20
# A card of 10 Gbit/s, a hundred times slower.
NARROW_MBIT = 100
# To fill this link, 625 kB have to be on their way to each follower.
LONG_MBIT, ROUND_TRIP_S = 200, 0.05


@dataclass
class Link:
    leader: Highwater
    network: Network
    megabits: int

    def share_of(self, bulk: list[float], seconds: float) -> float:
        """The share of the link that acknowledged bulk gets during the next seconds."""
        batches_before, sent_before = len(bulk), self.network.bytes_between_nodes()
        began = time.monotonic()
        time.sleep(seconds)

        acknowledged = (len(bulk) - batches_before) * BULK_BYTES * FOLLOWERS
        # An acknowledgement needs only one follower, so it does not prove that both got the batch.
        sent = self.network.bytes_between_nodes() - sent_before
        return 8 * min(acknowledged, sent) / (time.monotonic() - began) / (self.megabits * 1e6)


def create(leader: Highwater, name: str, partitions: int) -> None:
    with leader.connect() as connection:
        def is_led() -> bool:
            return not any(kafka.list_offsets_errors(connection, name, range(partitions)).values())

        topic.create_on(connection, name, range(LEADER, NODES + 1), partitions)
        until(is_led, f"node {LEADER} leads {name}")


@contextlib.contextmanager
def cluster_on_link(binary: Path, megabits: int, round_trip_s: float = 0) -> Iterator[Link]:
    """One node leads both topics. The data is in memory, so only the link is slow."""
    with machine.directory("links", "/dev/shm") as home, Stage(binary, home, SHAPE) as stage:
        network = stage.enter_context(Network(NODES))
        network.limit_sending(LEADER, megabits, QUEUE_MS)
        if round_trip_s:
            stage.enter_context(network.distant(LEADER, round_trip_s))

        places = [replace(it, prefix=(*PRIORITY, *it.prefix)) for it in network.places()]
        cluster = stage.enter_context(Cluster(binary, home, sets=SETTINGS, places=places))
        procedures.wait_until_whole(cluster)
        create(cluster[LEADER], "live", 1)
        create(cluster[LEADER], "bulk", BULK_PARTITIONS)
        yield Link(cluster[LEADER], network, megabits)
        cluster.kill()


def live(leader: Highwater) -> contextlib.AbstractContextManager[list[float]]:
    return producing(leader, "live", 100, pause_s=0.02)


@contextlib.contextmanager
def flooding(leader: Highwater) -> Iterator[list[float]]:
    """Yields the growing list of the bulk's latencies, once TCP has left its slow start."""
    with producing(leader, "bulk", BULK_BYTES, BULK_PARTITIONS) as bulk:
        until(lambda: len(bulk) >= 3 * BULK_PARTITIONS, "the bulk is acknowledged")
        yield bulk


def test_a_small_record_overtakes_bulk_on_a_narrow_link(args: Any) -> None:
    with (
        cluster_on_link(args.binary, NARROW_MBIT) as link,
        flooding(link.leader) as bulk, live(link.leader) as latencies,
    ):
        share = link.share_of(bulk, seconds=12)

    print(f"p50 is {1000 * median(latencies):.0f} ms, and bulk has {share:.2f} of the link")
    assert share >= 0.7
    # The card's queue takes 20 ms, and one bulk batch for each follower 40 ms.
    assert median(latencies) <= 0.15


def test_bulk_keeps_its_rate_beside_small_records_on_a_long_link(args: Any) -> None:
    with (
        cluster_on_link(args.binary, LONG_MBIT, ROUND_TRIP_S) as link,
        flooding(link.leader) as bulk,
    ):
        before = link.share_of(bulk, seconds=5)
        with live(link.leader) as latencies:
            beside = link.share_of(bulk, seconds=10)
        after = link.share_of(bulk, seconds=5)

    print(f"bulk has {beside:.2f} of the link; alone {before:.2f} before and {after:.2f} after")
    alone = mean((before, after))
    assert min(latencies) >= ROUND_TRIP_S, "the link has no delay"
    assert alone >= 0.7, "even alone, bulk does not fill the link"
    assert beside >= 0.9 * alone
