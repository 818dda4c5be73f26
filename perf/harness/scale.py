"""Very many partitions: their first writes, and the loss and return of a node."""

import os

from kit import kafka
from kit.records import record_batch
from kit.topic import Topic
from kit.waiting import until
from timing.producers import RECORD_BYTES, during, waited_ms

from .changes import Figure, Stage, failed_sends
from .disturbances import disturbance_figures, disturbances, lost_links

NEW_PARTITIONS, FIRST_WRITES_WAIT_MS_MAX = 2_000, 500
SIZES = (10_000, 100_000)
LED_S_MAX, IN_SYNC_S_MAX = 2, 60
# Describing so many partitions is load in itself.
INTERVAL_S = 0.5
SAMPLE_STEP = 200


def measure_first_writes(stage: Stage) -> None:
    batch = record_batch([os.urandom(RECORD_BYTES)])

    def write(topic: Topic) -> None:
        with stage.timed("first_writes_s"):
            topic.write(batch)

    for number in stage.rounds("first writes", 3):
        topic = stage.topic(f"new-{number}", NEW_PARTITIONS)
        with stage.live_load() as producers, disturbances(stage, "first_writes"):
            busy = during(producers, write, topic)
        stage.note("first_writes_wait_ms", max(waited_ms(it, 100) for it in busy.values()))
        stage.note_failed("first_writes", busy)
        topic.command("topic", "delete", topic.name, "--yes")


def wait_until_led(topic: Topic, partitions: list[int]) -> None:
    """Until a node has told where each ends. Metadata of the whole topic would take longer."""
    pending = set(partitions)

    def are_led() -> bool:
        for node in topic.running():
            with topic.connect(node) as connection:
                errors = kafka.list_offsets_errors(connection, topic.name, list(pending))
            pending.difference_update(it for it, error in errors.items() if not error)
            if not pending:
                break
        return not pending

    until(are_led, lambda: f"{len(pending)} partitions have no leader", IN_SYNC_S_MAX)


def lose_and_return(stage: Stage, key: str, topic: Topic, node: int) -> None:
    led = [partition for partition, one in topic.placements().items() if one.leader == node]
    assert led, f"node {node} leads nothing"
    with stage.timed(f"{key}_led_s"):
        stage.cluster[node].kill()
        # A sample first, to keep the polling light.
        wait_until_led(topic, led[::-SAMPLE_STEP])
        wait_until_led(topic, led)
    with stage.timed(f"{key}_in_sync_s"), lost_links(stage, key):
        stage.cluster.start_again([node])
        topic.wait_until_in_sync()


def measure_scale(stage: Stage) -> None:
    """The partitions are idle. Even rounds kill the controller, odd rounds another node."""
    for size in SIZES:
        key = f"scale_{size}"
        with stage.timed(f"{key}_create_s"):
            topic = stage.topic(key, size, interval_s=INTERVAL_S, at_once=size)
        for number in stage.rounds(f"{size:,} partitions", 2):
            topic.wait_until(lambda one: one.leader == one.replicas[0], "preferred replicas lead")
            topic.wait_until_in_sync()
            node = stage.other_than_coordinator(0) if number % 2 else stage.coordinator()
            lose_and_return(stage, key, topic, node)
        for one in stage.cluster.nodes.values():
            stage.note(f"{key}_memory_mb", one.resident_bytes_max() / 1e6)
        topic.command("topic", "delete", topic.name, "--yes")


def figures(key: str, size: int) -> list[Figure]:
    return [
        Figure(f"{key}_create_s", f"{size:,} idle partitions: created", "s"),
        Figure(f"{key}_led_s", "  a node is killed: all are led again", "s", max, LED_S_MAX),
        Figure(f"{key}_in_sync_s", "  from its start until in sync", "s", max, IN_SYNC_S_MAX),
        Figure(f"{key}_lost_links", "  links lost meanwhile", "", sum, limit=0),
        Figure(f"{key}_memory_mb", "  peak memory of a node", "MB", max),
    ]


FIRST_WRITES = [
    Figure("first_writes_s", f"the first writes to {NEW_PARTITIONS:,} partitions", "s"),
    Figure(
        "first_writes_wait_ms",
        "  longest wait on another topic",
        "ms",
        max,
        FIRST_WRITES_WAIT_MS_MAX,
    ),
    failed_sends("first_writes"),
    *disturbance_figures("first_writes"),
]
SCALE = [it for size in SIZES for it in figures(f"scale_{size}", size)]
