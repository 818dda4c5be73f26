"""How long producers and consumers wait when a leader's host loses power.

Nothing closes a connection then, so each client has to notice by itself that the leader is gone.
"""

import contextlib
import functools
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from clusters.node_losses import Silence, loss_of
from kit.cluster import NODES
from kit.topic import Topic
from timing import producers
from timing.producers import Producer, TimedClient, percentile

from . import client, leader_changes
from .changes import Figure, Stage, failed_sends

ROUNDS = 6
# Up to twelve clients share the machine. A partition gets a record every 20 ms.
RECORDS_PER_S = 50 * NODES
OURS_MS_MAX = 1000
# The settings of a producer and of a consumer that docs/clients.md gives for this case.
LIBRDKAFKA_QUICK = (
    ("socket.timeout.ms=1000", "socket.connection.setup.timeout.ms=1000"),
    ("socket.timeout.ms=1500", "socket.connection.setup.timeout.ms=1000",
     "topic.metadata.refresh.interval.ms=1000"),
)
JAVA_QUICK = (("request.timeout.ms=1000", "socket.connection.setup.timeout.ms=1000"),) * 2

Program = Callable[[], Sequence[object]]


class Library(NamedTuple):
    key: str
    name: str
    # Its producer and its consumer. Without them it is the API of our client that `key` names.
    programs: tuple[Program, Program] | None = None
    settings: Sequence[Sequence[str]] = ((), ())

    @property
    def is_slow(self) -> bool:
        """Whether it waits so long that only the first round has it."""
        return bool(self.programs) and not any(self.settings)


LIBRDKAFKA = producers.librdkafka, producers.librdkafka_consumer
JAVA = producers.java, producers.java_consumer
LIBRARIES = (
    Library("async", "async API"),
    Library("polling", "polling client"),
    Library("librdkafka_quick", "librdkafka with short timeouts", LIBRDKAFKA, LIBRDKAFKA_QUICK),
    Library("java_quick", "Java with short timeouts", JAVA, JAVA_QUICK),
    Library("librdkafka", "librdkafka", LIBRDKAFKA),
    Library("java", "Java", JAVA),
)
ROLES = ("producer", "consumer")


def our_programs(loads: Path, api: str) -> tuple[Program, Program]:
    return lambda: [loads, "timed", api, "producer"], lambda: [loads, "timed", api, "consumer"]


@contextlib.contextmanager
def running(
    stage: Stage, loads: Path, libraries: Sequence[Library], fed: Topic,
) -> Iterator[dict[str, TimedClient]]:
    """New clients by their keys. All consumers read `fed`, which our async producer writes."""
    clients: dict[str, TimedClient] = {}
    try:
        for library in libraries:
            producer, consumer = library.programs or our_programs(loads, library.key)
            of_producer, of_consumer = library.settings
            topic = fed if library.key == "async" else stage.live
            clients[f"{library.key}_producer"] = Producer(
                producer, topic, *of_producer, records_per_s=RECORDS_PER_S
            )
            clients[f"{library.key}_consumer"] = TimedClient(consumer, fed, *of_consumer)
        yield clients
    finally:
        for one in clients.values():
            one.kill()


def measure_power(stage: Stage) -> None:
    loads = stage.bench.broker.with_name(client.OURS.name)
    if not loads.is_file():
        client.build_ours()
        loads = client.OURS

    silence = Silence(stage.cut.network, loss_of("kill"))
    for number in stage.rounds("power", ROUNDS):
        fed = stage.topic(f"fed-{number}", NODES)
        fed.elect_preferred()
        libraries = [it for it in LIBRARIES if number == 0 or not it.is_slow]
        with running(stage, loads, libraries, fed) as clients:
            # The nodes take turns, so that the active controller is among them.
            leader_changes.lose(stage, "power", clients, silence, 1 + number % NODES)


POWER = [
    *(
        Figure(
            f"power_{library.key}_{role}_ms", f"leader without power: {library.name}, {role}", "ms",
            functools.partial(percentile, percent=99), None if library.programs else OURS_MS_MAX,
        )
        for library in LIBRARIES for role in ROLES
    ),
    failed_sends("power"),
]
